//! The simulation's clocks and entropy. These functions replace those of the C library in this executable, and so reach
//! every dependency. RocksDB's background threads get the real ones.

#![expect(unsafe_code, reason = "the functions have the C library's names and contracts")]

use std::cell::{Cell, RefCell};
use std::task::Waker;
use std::time::Duration;

use libc::{c_int, c_uint, c_void};

/// The readings of a host's clocks.
#[derive(Clone, Copy)]
pub struct HostClocks {
    pub monotonic: Duration,
    pub wall: Duration,
}

thread_local! {
    /// The clocks of the running host. `None` on other threads.
    pub static CLOCKS: Cell<Option<HostClocks>> = const { Cell::new(None) };
    /// The seed, and the number of requests for entropy.
    static ENTROPY: Cell<Option<[u64; 2]>> = const { Cell::new(None) };
    /// Taken and woken when the running Tokio runtime would sleep.
    pub static ON_IDLE: RefCell<Option<Waker>> = const { RefCell::new(None) };
    /// The time until that runtime's next timer, if it has one.
    pub static NEXT_TIMER: Cell<Option<Duration>> = const { Cell::new(None) };
}

/// Puts the calling thread under simulation.
pub fn enable_on_this_thread(seed: u64) {
    ENTROPY.set(Some([seed, 0]));
    CLOCKS.set(Some(HostClocks { monotonic: Duration::ZERO, wall: Duration::ZERO }));
}

/// Ends the process without running the destructors that RocksDB's threads depend on.
pub fn exit(status: i32) -> ! {
    // SAFETY: the function has no preconditions.
    unsafe { libc::_exit(status) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, out: *mut libc::timespec) -> c_int {
    let time = match (CLOCKS.get(), clock) {
        (Some(clocks), libc::CLOCK_MONOTONIC) => clocks.monotonic,
        (Some(clocks), libc::CLOCK_REALTIME) => clocks.wall,
        // SAFETY: the arguments are passed on unchanged.
        _ => return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, out) } as c_int,
    };
    // SAFETY: the caller passes a writable `timespec`.
    unsafe { out.write(libc::timespec { tv_sec: time.as_secs().cast_signed(), tv_nsec: time.subsec_nanos().into() }) };
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(out: *mut c_void, len: usize, flags: c_uint) -> isize {
    let Some([seed, requests]) = ENTROPY.get().filter(|_| len > 0) else {
        // SAFETY: the arguments are passed on unchanged.
        return unsafe { libc::syscall(libc::SYS_getrandom, out, len, flags) } as isize;
    };
    ENTROPY.set(Some([seed, requests + 1]));
    let mut bytes = vec![0; len];
    blake3::Hasher::new().update(&seed.to_le_bytes()).update(&requests.to_le_bytes()).finalize_xof().fill(&mut bytes);
    // SAFETY: the caller passes `len` writable bytes.
    unsafe { out.cast::<u8>().copy_from_nonoverlapping(bytes.as_ptr(), len) };
    len.cast_signed()
}

/// RocksDB names the thread in its error about a held lock, and the length of that text reaches the network.
#[unsafe(no_mangle)]
extern "C" fn gettid() -> libc::pid_t {
    // SAFETY: the system call has no arguments.
    if CLOCKS.get().is_some() { 1 } else { unsafe { libc::syscall(libc::SYS_gettid) as libc::pid_t } }
}

/// Tokio sleeps here, which is the only place where it reveals its next timer. No socket is ever ready.
#[unsafe(no_mangle)]
extern "C" fn epoll_wait(_epoll: c_int, _events: *mut c_void, _capacity: c_int, timeout_ms: c_int) -> c_int {
    if timeout_ms != 0 {
        NEXT_TIMER.set(u64::try_from(timeout_ms).ok().map(Duration::from_millis));
        ON_IDLE.take().into_iter().for_each(Waker::wake);
    }
    0
}

/// RocksDB preallocates its logs, and on tmpfs that clears megabytes of memory for each.
#[unsafe(no_mangle)]
extern "C" fn fallocate(_file: c_int, _mode: c_int, _offset: libc::off_t, _len: libc::off_t) -> c_int {
    0
}
