//! Serves repeated short reads from memory on the caller's thread, which saves two hand-offs between threads.
//!
//! The caller is a runtime worker, and must not wait for a disk that hangs. `RWF_NOWAIT` alone does not ensure that: on
//! a miss the kernel starts readahead, which may wait for the file's extents or the device's queue. So only ranges that
//! were just read are tried, which are almost always cached, and by only one worker for each disk at a time.

use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use cairn_storage_base::types::ChunkId;
use parking_lot::Mutex;

use crate::read;
use crate::shared::ChunkStoreState;

/// The most ranges that a disk remembers, at four bytes each.
const FINGERPRINT_SLOTS: usize = 1 << 14;
/// All ranges are forgotten at this interval, in milliseconds.
const HISTORY_RESET_INTERVAL_MS: u64 = 30_000;

/// The ranges that were recently read from one disk.
pub struct HotReads {
    /// A hash table of fingerprints. A new range replaces the one in its slot.
    slots: Box<[AtomicU32]>,
    hasher: RandomState,
    read_lock: Mutex<()>,
}

impl HotReads {
    pub fn new() -> Self {
        let slots = (0..FINGERPRINT_SLOTS).map(|_| AtomicU32::new(0)).collect();
        Self { slots, hasher: RandomState::new(), read_lock: Mutex::new(()) }
    }

    /// Records that a blocking read of this range has succeeded.
    pub fn record_read(&self, shared: &ChunkStoreState, id: &ChunkId, range: &Range<u32>) {
        if read::is_short_range(range) {
            let (slot, fingerprint) = self.slot_and_fingerprint(shared, id, range);
            slot.store(fingerprint, Ordering::Relaxed);
        }
    }

    /// Returns the verified range if it is in memory. Any failure is left for a blocking read to diagnose.
    pub fn read_if_hot(&self, shared: &ChunkStoreState, id: &ChunkId, range: &Range<u32>) -> Option<Bytes> {
        let (slot, fingerprint) = self.slot_and_fingerprint(shared, id, range);
        if slot.load(Ordering::Relaxed) != fingerprint {
            return None;
        }
        let _reading = self.read_lock.try_lock()?;
        let entry = shared.index.get_cached(id);
        let bytes = entry.and_then(|entry| read::read_verified_if_in_page_cache(&shared.segments, &entry, range));
        if bytes.is_none() {
            slot.store(0, Ordering::Relaxed);
        }
        bytes
    }

    /// Returns the range's slot and its fingerprint, which is never zero.
    fn slot_and_fingerprint(&self, shared: &ChunkStoreState, id: &ChunkId, range: &Range<u32>) -> (&AtomicU32, u32) {
        let hash = self.hasher.hash_one((id, range, shared.now_ms() / HISTORY_RESET_INTERVAL_MS));
        (&self.slots[hash as usize % FINGERPRINT_SLOTS], (hash >> 32) as u32 | 1)
    }
}

#[cfg(test)]
#[path = "hot_test.rs"]
mod tests;
