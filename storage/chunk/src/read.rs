//! Reads and verifies a chunk's bytes. Changes nothing, and blocks unless stated otherwise.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use cairn_storage_base::buffer::{BUFFER_LEN, PooledBuffer};
use cairn_storage_base::layout::{CHECKSUM_BLOCK_LEN, record_header_len};
use cairn_storage_base::shard::PieceVerifier;
use cairn_storage_base::types::{ChunkId, MAX_CHUNK_LEN};

use crate::format::block_checksum;
use crate::index::ChunkIndexEntry;
use crate::scan::{read_record_header, read_segment_header};
use crate::segments::SegmentTable;

/// The maximum size of one disk read whose bytes are only verified, in bytes.
const CHECK_READ_BYTES: usize = 4 * BUFFER_LEN;
/// The same for a full verification. Each read queues behind the clients', so with shorter ones the scrub of a large,
/// busy disk would fall behind.
pub const VERIFY_READ_BYTES: usize = 16 * BUFFER_LEN;

/// Why this disk's copy of a chunk cannot be read.
#[derive(Debug)]
pub enum ReadFault {
    /// The bytes differ from what was written.
    Corrupt,
    /// Every block matches its checksum, but the whole chunk does not hash to the chunk's id.
    WrongHash,
    /// The file system returned an error. The bytes may be intact.
    Unreadable(io::Error),
}

impl From<io::Error> for ReadFault {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => ReadFault::Corrupt,
            _ => ReadFault::Unreadable(error),
        }
    }
}

/// Returns a range of the chunk's bytes as verified pieces. Reads whole blocks, and only those that the range touches.
/// The range must lie within the chunk.
pub fn read_range(
    segments: &SegmentTable,
    entry: &ChunkIndexEntry,
    range: Range<u32>,
) -> Result<Vec<Bytes>, ReadFault> {
    let mut out = Vec::new();
    read_verified_blocks(segments, entry, range, MAX_CHUNK_LEN, |part| out.push(part))?;
    Ok(out)
}

/// Whether the range is not empty, and its blocks fit into one buffer.
pub fn is_short_range(range: &Range<u32>) -> bool {
    !range.is_empty() && range.len() + range.start as usize % CHECKSUM_BLOCK_LEN <= BUFFER_LEN
}

/// Returns a short range of the chunk's bytes, if it is in the page cache and verifies. Does not wait for a read.
pub fn read_verified_if_in_page_cache(
    segments: &SegmentTable,
    entry: &ChunkIndexEntry,
    range: &Range<u32>,
) -> Option<Bytes> {
    if !is_short_range(range) || range.end > entry.len {
        return None;
    }
    let file = segments.file_if_open(entry.location.segment)?;
    let start = range.start as usize;
    let end = range.end as usize;
    let from = start - start % CHECKSUM_BLOCK_LEN;
    let to = end.next_multiple_of(CHECKSUM_BLOCK_LEN).min(entry.len as usize);
    let offset = entry.location.offset + (record_header_len(entry.len) + from) as u64;
    let bytes = read_into_buffer(to - from, |buffer| file.read_cached(buffer, offset)).ok()?;
    matches_checksums(entry, from, &bytes).then(|| bytes.slice(start - from..end - from))
}

/// Reads and verifies all of the chunk's bytes, and discards them.
pub fn verify_checksums(segments: &SegmentTable, entry: &ChunkIndexEntry) -> Result<(), ReadFault> {
    read_verified_blocks(segments, entry, 0..entry.len, CHECK_READ_BYTES, drop)
}

/// The mask of the blocks that do not match their checksums. Excludes unreadable blocks, which may be intact.
pub fn find_bad_blocks(segments: &SegmentTable, entry: &ChunkIndexEntry) -> u128 {
    let is_bad = |start: u32| {
        let block = start..entry.len.min(start + CHECKSUM_BLOCK_LEN as u32);
        matches!(read_verified_blocks(segments, entry, block, CHECK_READ_BYTES, drop), Err(ReadFault::Corrupt))
    };
    let blocks = (0..u128::BITS).zip((0..entry.len).step_by(CHECKSUM_BLOCK_LEN));
    blocks.fold(0, |mask, (block, start)| mask | u128::from(is_bad(start)) << block)
}

fn read_verified_blocks(
    segments: &SegmentTable,
    entry: &ChunkIndexEntry,
    range: Range<u32>,
    stride: usize,
    mut consume: impl FnMut(Bytes),
) -> Result<(), ReadFault> {
    if range.is_empty() {
        return Ok(());
    }
    let file = segments.open_file(entry.location.segment)?;
    let payload_offset = entry.location.offset + record_header_len(entry.len) as u64;
    let start = range.start as usize;
    let end = range.end as usize;
    let blocks_end = end.next_multiple_of(CHECKSUM_BLOCK_LEN).min(entry.len as usize);
    for from in (start - start % CHECKSUM_BLOCK_LEN..blocks_end).step_by(stride) {
        let to = blocks_end.min(from + stride);
        let cold = if to - from > BUFFER_LEN { file.read_cold(payload_offset + from as u64, to - from) } else { None };
        let mut cold = cold.into_iter().flatten();
        for at in (from..to).step_by(BUFFER_LEN) {
            let len = (to - at).min(BUFFER_LEN);
            let buffered = || read_into_buffer(len, |buffer| file.read_at(buffer, payload_offset + at as u64));
            let bytes = cold.next().map_or_else(buffered, Ok)?;
            if bytes.len() != len || !matches_checksums(entry, at, &bytes) {
                return Err(ReadFault::Corrupt);
            }
            consume(bytes.slice(start.saturating_sub(at)..len.min(end - at)));
        }
    }
    Ok(())
}

/// Whether `bytes`, which are whole blocks from byte `at` of the chunk, all match their checksums.
fn matches_checksums(entry: &ChunkIndexEntry, at: usize, bytes: &[u8]) -> bool {
    bytes
        .chunks(CHECKSUM_BLOCK_LEN)
        .zip(at / CHECKSUM_BLOCK_LEN..)
        .all(|(block, number)| entry.checksums.get(number) == Some(&block_checksum(block)))
}

/// Reads at most [`BUFFER_LEN`] bytes, without verifying them.
fn read_into_buffer(len: usize, fill: impl FnOnce(&mut [u8]) -> io::Result<()>) -> io::Result<Bytes> {
    if len <= CHECKSUM_BLOCK_LEN {
        let mut small = vec![0; len];
        fill(&mut small)?;
        return Ok(small.into());
    }
    let mut buffer = PooledBuffer::from_pool();
    fill(&mut buffer.as_mut()[..len])?;
    Ok(buffer.freeze().slice(..len))
}

/// The result of fully verifying a copy whose bytes are intact.
#[derive(Debug, PartialEq, Eq)]
pub enum VerifiedCopy {
    /// The whole segment record is intact, including its header.
    Intact,
    /// The record's header is damaged, so a rebuilt index would miss the chunk. Holds the chunk's bytes for rewriting.
    HeaderDamaged(Vec<Bytes>),
}

/// Fully verifies a copy: its block checksums, its hash and its record's header.
pub fn verify_copy_and_headers(
    segments: &SegmentTable,
    id: &ChunkId,
    entry: &ChunkIndexEntry,
) -> Result<VerifiedCopy, ReadFault> {
    let file = segments.open_file(entry.location.segment)?;
    // Treat an unreadable header like a damaged one.
    let segment = read_segment_header(&*file).ok().flatten();
    if entry.len as usize <= BUFFER_LEN {
        // Short records are verified concurrently. Cache this one in one read, or its header and bytes cost a seek each.
        let _ = file.read_at(&mut vec![0; record_header_len(entry.len) + entry.len as usize], entry.location.offset);
    }
    // The header precedes the bytes, so reading it first saves a seek.
    let header =
        segment.as_ref().and_then(|segment| read_record_header(&*file, &segment.salt, entry.location.offset).ok()?);
    let mut check = PieceVerifier::new(id, entry.len as usize);
    read_verified_blocks(segments, entry, 0..entry.len, VERIFY_READ_BYTES, |part| check.update(&part))?;
    if !check.is_intact() {
        return Err(ReadFault::WrongHash);
    }
    if segment.is_none() {
        // Stop appending to this segment: the replacement record must go to one with a valid header.
        segments.stop_appending_to(entry.location.segment);
    }
    match header {
        Some(header) if header.id == *id && header.len == entry.len && header.checksums == entry.checksums => {
            Ok(VerifiedCopy::Intact)
        }
        _ => Ok(VerifiedCopy::HeaderDamaged(read_range(segments, entry, 0..entry.len)?)),
    }
}
