//! Known damage on one disk: corrupt copies, and segment files that were deleted or truncated.
//!
//! A damaged copy keeps its index entry and its bytes until a put replaces it or garbage collection drops it. Its good
//! blocks are still served, but it does not count as a copy. The list of damage is kept only in memory. After a
//! restart, the file lengths reveal the lost segments again, and the corrupt copies are verified again because they are
//! in the repair queue. With worklists, the index saves each segment's length, so that a truncated file is found without
//! a scan.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use cairn_storage_base::layout::{CHECKSUM_BLOCK_LEN, block_count, record_header_len};
use cairn_storage_base::types::{ChunkId, MAX_CHUNK_LEN};
use parking_lot::Mutex;

use crate::index::{ChunkIndexEntry, RecordLocation};

/// How many corrupt copies are remembered, in about 10 MiB. Further ones are found again by each read or put.
const MAX_CORRUPT_COPIES: usize = 100_000;

const _: () =
    assert!(MAX_CHUNK_LEN / CHECKSUM_BLOCK_LEN <= u128::BITS as usize, "a block mask has one bit for each block");

/// The known damage of this disk's copy of one chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CopyDamage {
    /// Bit `n` is set if block `n` cannot be served. Zero if the chunk's bytes are intact and only its record header is
    /// damaged.
    pub bad_blocks: u128,
    /// The number of the copy's segment, if that file was deleted or ends before the copy does.
    pub lost_segment: Option<u64>,
}

impl CopyDamage {
    /// Whether nothing is left of a copy of `len` bytes.
    pub fn is_gone(&self, len: u32) -> bool {
        self.lost_segment.is_some() && self.bad_blocks == all_blocks_mask(len)
    }
}

/// The mask of all blocks of a chunk of `len` bytes.
pub fn all_blocks_mask(len: u32) -> u128 {
    (0..block_count(len).min(u128::BITS as usize)).fold(0, |mask, block| mask | 1 << block)
}

/// The mask of the blocks of a copy that do not fit into a file of `file_len` bytes.
pub fn truncated_blocks_mask(entry: &ChunkIndexEntry, file_len: u64) -> u128 {
    let payload = entry.location.offset.saturating_add(record_header_len(entry.len) as u64);
    match u32::try_from(file_len.saturating_sub(payload)) {
        Ok(surviving_len) if surviving_len < entry.len => {
            all_blocks_mask(entry.len) & !all_blocks_mask(surviving_len - surviving_len % CHECKSUM_BLOCK_LEN as u32)
        }
        _ => 0,
    }
}

/// The copies that failed verification, each with the mask of its bad blocks.
#[derive(Default)]
pub struct CorruptCopies(Mutex<HashMap<ChunkId, (RecordLocation, u128)>>);

impl CorruptCopies {
    /// Records a corrupt copy, and returns whether it is newly found.
    pub fn insert(&self, id: ChunkId, at: RecordLocation, bad_blocks: u128) -> bool {
        let mut copies = self.0.lock();
        if copies.len() >= MAX_CORRUPT_COPIES && !copies.contains_key(&id) {
            return true;
        }
        copies.insert(id, (at, bad_blocks)).is_none_or(|(before, _)| before != at)
    }

    /// Forgets the corrupt copy at `at`, after it was replaced, deleted or found to be intact.
    pub fn remove(&self, id: &ChunkId, at: RecordLocation) {
        let mut copies = self.0.lock();
        if copies.get(id).is_some_and(|(known_location, _)| *known_location == at) {
            copies.remove(id);
        }
    }

    /// The bad blocks of the copy at `at`, if it is known to be corrupt.
    pub fn bad_blocks(&self, id: &ChunkId, at: RecordLocation) -> Option<u128> {
        self.0.lock().get(id).filter(|(known_location, _)| *known_location == at).map(|(_, bad_blocks)| *bad_blocks)
    }

    /// Returns the number of corrupt copies, and up to `limit` of their ids.
    pub fn count_and_sample(&self, limit: usize) -> (u64, Vec<ChunkId>) {
        let copies = self.0.lock();
        (copies.len() as u64, copies.keys().take(limit).copied().collect())
    }
}

/// The deleted or truncated segment files that held chunk copies which may still be needed.
#[derive(Default)]
pub struct LostSegments(Mutex<SegmentLosses>);

#[derive(Default)]
struct SegmentLosses {
    /// Each lost segment, with the value of `loss_count` after its file was last found deleted or truncated.
    segments: BTreeMap<u64, u64>,
    /// How many times a segment file was found deleted or truncated, and for how many of those an index scan has queued
    /// the chunks for repair.
    loss_count: u64,
    scanned_count: u64,
}

impl LostSegments {
    pub fn record_loss(&self, segment: u64) {
        let mut losses = self.0.lock();
        losses.loss_count += 1;
        let loss_count = losses.loss_count;
        losses.segments.insert(segment, loss_count);
    }

    /// Returns how many times a segment file was found deleted or truncated. Read it before an index scan, and pass it
    /// to [`LostSegments::finish_scan`]: the scan may miss the chunks of a file that is lost while it runs.
    pub fn loss_count(&self) -> u64 {
        self.0.lock().loss_count
    }

    /// Records that an index scan has finished, and forgets the segments that were lost before it began. `loss_count` is
    /// the count that [`LostSegments::loss_count`] returned before the scan. The segments in `needed` stay on record as
    /// lost, because they held chunk copies that are still needed and still missing.
    pub fn finish_scan(&self, loss_count: u64, needed: &BTreeSet<u64>) {
        let mut losses = self.0.lock();
        losses.scanned_count = loss_count;
        losses.segments.retain(|_, at| *at > loss_count);
        for segment in needed {
            losses.segments.entry(*segment).or_insert(loss_count);
        }
    }

    /// Whether a segment file was found deleted or truncated since the last complete scan began, so its chunks are not
    /// yet queued for repair.
    pub fn needs_scan(&self) -> bool {
        let losses = self.0.lock();
        losses.scanned_count < losses.loss_count
    }

    /// Lists the numbers of up to `limit` segments whose files were deleted or truncated.
    pub fn list(&self, limit: usize) -> Vec<u64> {
        self.0.lock().segments.keys().take(limit).copied().collect()
    }
}

#[cfg(test)]
#[path = "damage_test.rs"]
mod tests;
