//! The sizes in a chunk's record: its header and bytes in a segment file. They are part of the segment format, and
//! senders align their buffers by them.

use crate::types::ChunkId;

/// The alignment of chunks' records in a segment file, in bytes: the smallest unit that a disk writes or a file system
/// frees.
pub const SEGMENT_PAGE_LEN: u64 = 4096;
/// The bytes covered by one checksum, and so the smallest unit that a read verifies (64 KiB).
pub const CHECKSUM_BLOCK_LEN: usize = 64 << 10;
/// The length of the keyed hash that ends a chunk's on-disk header, in bytes.
pub const MAC_LEN: usize = 16;
/// The length of the fixed fields of a chunk's on-disk header, in bytes: magic, version, length, time and chunk id.
pub const FIXED_HEADER_LEN: usize = 8 + 4 + 4 + 8 + ChunkId::LEN;

/// How many blocks a chunk of `len` bytes has.
#[inline]
pub fn block_count(len: u32) -> usize {
    (len as usize).div_ceil(CHECKSUM_BLOCK_LEN)
}

/// The length of the on-disk header of a chunk of `len` bytes, in bytes: where the chunk's bytes begin. A multiple of a
/// cache line, so that copies of the bytes are aligned; less than a page.
#[inline]
pub fn record_header_len(len: u32) -> usize {
    (FIXED_HEADER_LEN + 4 * block_count(len) + MAC_LEN).next_multiple_of(64)
}
