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
use crate::shared::Shared;

/// The most ranges that a disk remembers, at four bytes each.
const SLOTS: usize = 1 << 14;
/// All ranges are forgotten at this interval, in milliseconds.
const PERIOD_MS: u64 = 30_000;

/// The ranges that were recently read from one disk.
pub struct HotReads {
    /// A hash table of fingerprints. A new range replaces the one in its slot.
    slots: Box<[AtomicU32]>,
    hasher: RandomState,
    reading: Mutex<()>,
}

impl HotReads {
    pub fn new() -> Self {
        let slots = (0..SLOTS).map(|_| AtomicU32::new(0)).collect();
        Self { slots, hasher: RandomState::new(), reading: Mutex::new(()) }
    }

    /// Records that a blocking read of this range has succeeded.
    pub fn insert(&self, shared: &Shared, id: &ChunkId, range: &Range<u32>) {
        if read::is_short(range) {
            let (slot, fingerprint) = self.slot(shared, id, range);
            slot.store(fingerprint, Ordering::Relaxed);
        }
    }

    /// Returns the verified range if it is in memory. Any failure is left for a blocking read to diagnose.
    pub fn read(&self, shared: &Shared, id: &ChunkId, range: &Range<u32>) -> Option<Bytes> {
        let (slot, fingerprint) = self.slot(shared, id, range);
        if slot.load(Ordering::Relaxed) != fingerprint {
            return None;
        }
        let _reading = self.reading.try_lock()?;
        let entry = shared.index.get_cached(id);
        let bytes = entry.and_then(|entry| read::read_cached(&shared.segments, &entry, range));
        if bytes.is_none() {
            slot.store(0, Ordering::Relaxed);
        }
        bytes
    }

    /// Returns the range's slot and its fingerprint, which is never zero.
    fn slot(&self, shared: &Shared, id: &ChunkId, range: &Range<u32>) -> (&AtomicU32, u32) {
        let hash = self.hasher.hash_one((id, range, shared.now_ms() / PERIOD_MS));
        (&self.slots[hash as usize % SLOTS], (hash >> 32) as u32 | 1)
    }
}

#[cfg(test)]
#[path = "hot_test.rs"]
mod tests;
