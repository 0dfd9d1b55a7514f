//! Keeps transparent huge pages out of all memory that does not request them.
//!
//! With the kernel's setting at `always`, touching one byte makes 2 MiB resident, which doubles the size of the
//! process. `PR_SET_THP_DISABLE`, which is mimalloc's remedy, would also take huge pages from the upload buffers; it can
//! exempt them only since Linux 6.18. mimalloc maps memory before `main` and has no hook for later mappings, so the
//! binary replaces `mmap`, as it replaces `malloc`. That covers RocksDB's cache table too.
#![expect(unsafe_code, reason = "replaces a function of the C library")]

use libc::{c_int, c_void, off_t, size_t};

/// Like mmap(2), but anonymous memory has small pages until its owner calls `madvise` with `MADV_HUGEPAGE`.
///
/// # Safety
/// That of mmap(2). The allocator calls this function, so it must not allocate.
#[unsafe(no_mangle)]
unsafe extern "C" fn mmap(
    address: *mut c_void,
    len: size_t,
    protection: c_int,
    flags: c_int,
    descriptor: c_int,
    offset: off_t,
) -> *mut c_void {
    // SAFETY: `mmap64` is glibc's other name for the replaced function, and gets the caller's arguments.
    let mapping = unsafe { libc::mmap64(address, len, protection, flags, descriptor, offset) };
    if mapping != libc::MAP_FAILED && flags & libc::MAP_ANONYMOUS != 0 {
        // SAFETY: The range was just mapped, and the advice changes no contents. A kernel without huge pages rejects it.
        unsafe { libc::madvise(mapping, len, libc::MADV_NOHUGEPAGE) };
    }
    mapping
}
