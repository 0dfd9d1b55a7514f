//! Known damage on one disk: corrupt copies, and segment files that were deleted or truncated.
//!
//! A damaged copy keeps its index entry and its bytes until a put replaces it or garbage collection drops it. Its good
//! blocks are still served, but it does not count as a copy. The list of damage is kept only in memory. After a
//! restart, the file lengths reveal the lost segments again, and the corrupt copies are verified again because they are
//! in the repair queue. With worklists, the index saves each segment's length, so that a truncated file is found without
//! a scan.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use cairn_storage_base::layout::{BLOCK, blocks, header_len};
use cairn_storage_base::types::{ChunkId, MAX_CHUNK_LEN};
use parking_lot::Mutex;

use crate::index::{Entry, Location};

/// How many corrupt copies are remembered, in about 10 MiB. Further ones are found again by each read or put.
const MAX_CORRUPT: usize = 100_000;

const _: () = assert!(MAX_CHUNK_LEN / BLOCK <= u128::BITS as usize, "a block mask has one bit for each block");

/// The known damage of this disk's copy of one chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Damage {
    /// Bit `n` is set if block `n` cannot be served. Zero if the chunk's bytes are intact and only its record header is
    /// damaged.
    pub bad_blocks: u128,
    /// The number of the copy's segment, if that file was deleted or ends before the copy does.
    pub lost_segment: Option<u64>,
}

impl Damage {
    /// Whether nothing is left of a copy of `len` bytes.
    pub fn is_gone(&self, len: u32) -> bool {
        self.lost_segment.is_some() && self.bad_blocks == all_blocks(len)
    }
}

/// The mask of all blocks of a chunk of `len` bytes.
pub fn all_blocks(len: u32) -> u128 {
    (0..blocks(len).min(u128::BITS as usize)).fold(0, |mask, block| mask | 1 << block)
}

/// The mask of the blocks of a copy that do not fit into a file of `file_len` bytes.
pub fn blocks_beyond(entry: &Entry, file_len: u64) -> u128 {
    let payload = entry.location.offset.saturating_add(header_len(entry.len) as u64);
    match u32::try_from(file_len.saturating_sub(payload)) {
        Ok(kept) if kept < entry.len => all_blocks(entry.len) & !all_blocks(kept - kept % BLOCK as u32),
        _ => 0,
    }
}

/// The copies that failed verification, each with the mask of its bad blocks.
#[derive(Default)]
pub struct CorruptCopies(Mutex<HashMap<ChunkId, (Location, u128)>>);

impl CorruptCopies {
    /// Records a corrupt copy, and returns whether it is newly found.
    pub fn insert(&self, id: ChunkId, at: Location, bad_blocks: u128) -> bool {
        let mut copies = self.0.lock();
        if copies.len() >= MAX_CORRUPT && !copies.contains_key(&id) {
            return true;
        }
        copies.insert(id, (at, bad_blocks)).is_none_or(|(before, _)| before != at)
    }

    /// Forgets the corrupt copy at `at`, after it was replaced, deleted or found to be intact.
    pub fn remove(&self, id: &ChunkId, at: Location) {
        let mut copies = self.0.lock();
        if copies.get(id).is_some_and(|(known, _)| *known == at) {
            copies.remove(id);
        }
    }

    /// The bad blocks of the copy at `at`, if it is known to be corrupt.
    pub fn get(&self, id: &ChunkId, at: Location) -> Option<u128> {
        self.0.lock().get(id).filter(|(known, _)| *known == at).map(|(_, bad_blocks)| *bad_blocks)
    }

    /// Returns the number of corrupt copies, and up to `limit` of their ids.
    pub fn sample(&self, limit: usize) -> (u64, Vec<ChunkId>) {
        let copies = self.0.lock();
        (copies.len() as u64, copies.keys().take(limit).copied().collect())
    }
}

/// The deleted or truncated segment files that held chunk copies which may still be needed.
#[derive(Default)]
pub struct LostSegments(Mutex<Losses>);

#[derive(Default)]
struct Losses {
    /// Each lost segment, with the value of `noticed` after its file was last found deleted or truncated.
    segments: BTreeMap<u64, u64>,
    /// How many times a segment file was found deleted or truncated, and for how many of those an index scan has queued
    /// the chunks for repair.
    noticed: u64,
    queued: u64,
}

impl LostSegments {
    pub fn record_loss(&self, segment: u64) {
        let mut losses = self.0.lock();
        losses.noticed += 1;
        let noticed = losses.noticed;
        losses.segments.insert(segment, noticed);
    }

    /// Returns how many times a segment file was found deleted or truncated. Read it before an index scan, and pass it
    /// to [`LostSegments::scanned`]: the scan may miss the chunks of a file that is lost while it runs.
    pub fn noticed(&self) -> u64 {
        self.0.lock().noticed
    }

    /// Records that an index scan has finished, and forgets the segments that were lost before it began. `noticed` is
    /// the count that [`LostSegments::noticed`] returned before the scan. The segments in `needed` stay on record as
    /// lost, because they held chunk copies that are still needed and still missing.
    pub fn scanned(&self, noticed: u64, needed: &BTreeSet<u64>) {
        let mut losses = self.0.lock();
        losses.queued = noticed;
        losses.segments.retain(|_, at| *at > noticed);
        for segment in needed {
            losses.segments.entry(*segment).or_insert(noticed);
        }
    }

    /// Whether a segment file was found deleted or truncated since the last complete scan began, so its chunks are not
    /// yet queued for repair.
    pub fn awaits_scan(&self) -> bool {
        let losses = self.0.lock();
        losses.queued < losses.noticed
    }

    /// Lists the numbers of up to `limit` segments whose files were deleted or truncated.
    pub fn list(&self, limit: usize) -> Vec<u64> {
        self.0.lock().segments.keys().take(limit).copied().collect()
    }
}

#[cfg(test)]
#[path = "damage_test.rs"]
mod tests;
