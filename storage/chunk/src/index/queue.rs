//! An in-memory copy of the front of a queue that is stored in the index.
//!
//! A finished item leaves a tombstone, and every RocksDB scan of the queue steps over it until a compaction removes it.
//! A cursor cannot avoid them, because items are added anywhere in the key order. With the copy, a queue of up to
//! [`MAX_CACHED_ITEMS`] items is scanned only once. A longer one is scanned beyond its front, where its many items share the
//! cost.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};

use parking_lot::Mutex;

use crate::error::ChunkError;

/// The most items in memory, at about 100 bytes each. Lower in tests.
const MAX_CACHED_ITEMS: usize = if cfg!(test) { 32 } else { 8_192 };

/// A key with its new value, or with `None` if it was removed.
pub(super) type QueueChange<K, V> = (K, Option<V>);

/// The first items of a queue. `K` must sort as its database key does.
pub(super) struct QueueCache<K, V> {
    /// Never locked during a scan, so that a slow scan delays no write.
    front: Mutex<QueueFront<K, V>>,
    /// Admits one reader at a time.
    reader_lock: Mutex<()>,
}

struct QueueFront<K, V> {
    /// All items before `uncached_from`.
    items: BTreeMap<K, V>,
    /// The least key that `items` does not cover, or `None` if it holds the whole queue.
    uncached_from: Option<K>,
    /// The changes since the running scan began, which it may miss. `None` if its result must not be cached.
    changes_during_scan: Option<Vec<QueueChange<K, V>>>,
}

impl<K: Ord + Copy, V: Copy> QueueCache<K, V> {
    /// Creates an empty cache. `min_key` is the least possible key.
    pub(super) fn new(min_key: K) -> Self {
        let front = QueueFront { items: BTreeMap::new(), uncached_from: Some(min_key), changes_during_scan: None };
        Self { front: Mutex::new(front), reader_lock: Mutex::new(()) }
    }

    /// Records changes after they were written to the database.
    pub(super) fn update(&self, changes: &[QueueChange<K, V>]) {
        if changes.is_empty() {
            return;
        }
        let mut front = self.front.lock();
        match &mut front.changes_during_scan {
            Some(concurrent) if concurrent.len() + changes.len() <= MAX_CACHED_ITEMS => concurrent.extend(changes),
            concurrent => *concurrent = None,
        }
        front.apply(changes.iter().copied());
    }

    /// Returns up to `limit` items from `start` on. `scan` does the same from the database, for the uncached items.
    pub(super) fn read_through(
        &self,
        start: Bound<K>,
        limit: usize,
        scan: impl FnOnce(Bound<K>, usize) -> Result<Vec<(K, V)>, ChunkError>,
    ) -> Result<Vec<(K, V)>, ChunkError> {
        let _reader = self.reader_lock.lock();
        let mut front = self.front.lock();
        let range = (start, Bound::Unbounded);
        let mut items: Vec<_> = front.items.range(range).take(limit).map(|(key, value)| (*key, *value)).collect();
        let missing = limit - items.len();
        let Some(from) = front.uncached_from.filter(|_| missing > 0) else { return Ok(items) };
        if !range.contains(&from) {
            drop(front);
            return scan(start, limit);
        }
        front.changes_during_scan = Some(Vec::new());
        drop(front);
        // One more item shows where the uncached part begins afterwards.
        let scanned = scan(Bound::Included(from), missing.saturating_add(1));

        let mut front = self.front.lock();
        let concurrent = front.changes_during_scan.take();
        let scanned = scanned?;
        // An eviction during the scan leaves a gap between the cached and the scanned items.
        if let Some(concurrent) = concurrent.filter(|_| front.uncached_from == Some(from)) {
            front.uncached_from = scanned.get(missing).map(|(key, _)| *key);
            front.apply(scanned.iter().map(|(key, value)| (*key, Some(*value))).chain(concurrent));
        }
        items.extend(scanned.into_iter().take(missing));
        Ok(items)
    }
}

impl<K: Ord + Copy, V> QueueFront<K, V> {
    /// Applies the changes that fall within the cached part, and evicts the items beyond [`MAX_CACHED_ITEMS`].
    fn apply(&mut self, changes: impl Iterator<Item = QueueChange<K, V>>) {
        for (key, value) in changes {
            match value.filter(|_| self.uncached_from.is_none_or(|from| key < from)) {
                Some(value) => self.items.insert(key, value),
                None => self.items.remove(&key),
            };
            if self.items.len() > MAX_CACHED_ITEMS {
                self.uncached_from = self.items.pop_last().map(|(key, _)| key);
            }
        }
    }
}

#[cfg(test)]
#[path = "queue_test.rs"]
mod tests;
