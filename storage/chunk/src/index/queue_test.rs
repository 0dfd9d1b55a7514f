//! Compares the cache with a model, and counts the tombstones that reads of a real index skip.

use cairn_storage_base::types::{ChunkId, GroupId};
use proptest::collection::vec;
use proptest::prelude::*;
use rocksdb::perf::{PerfContext, PerfMetric};

use super::*;
use crate::index::{ChunkIndex, IndexChanges, RecordLocation, Worklist};

fn changes() -> impl Strategy<Value = Vec<QueueChange<u8, u8>>> {
    let change = || (0..70u8, any::<Option<u8>>());
    prop_oneof![vec(change(), 0..4), vec(change(), 0..MAX_CACHED_ITEMS + 8)]
}

fn write(stored: &mut BTreeMap<u8, u8>, cache: &QueueCache<u8, u8>, changes: &[QueueChange<u8, u8>]) {
    for (key, value) in changes {
        match value {
            Some(value) => stored.insert(*key, *value),
            None => stored.remove(key),
        };
    }
    cache.update(changes);
}

fn page(stored: &BTreeMap<u8, u8>, start: Bound<u8>, limit: usize) -> Vec<(u8, u8)> {
    stored.range((start, Bound::Unbounded)).take(limit).map(|(key, value)| (*key, *value)).collect()
}

proptest! {
    #[test]
    fn reads_match_the_database_despite_evictions_and_writes_during_scans(
        steps in vec((changes(), changes(), 0..3usize, 0..70u8, 0..50usize), 1..40),
    ) {
        let mut stored = BTreeMap::new();
        let cache = QueueCache::new(0);
        for (before, during, kind, key, limit) in steps {
            write(&mut stored, &cache, &before);
            let start = [Bound::Unbounded, Bound::Included(key), Bound::Excluded(key)][kind];
            let expected = page(&stored, start, limit);
            let actual = cache.read_through(start, limit, |start, limit| {
                let scanned = page(&stored, start, limit);
                write(&mut stored, &cache, &during);
                Ok(scanned)
            });
            prop_assert_eq!(actual.unwrap(), expected);
            prop_assert!(cache.front.lock().items.len() <= MAX_CACHED_ITEMS);
        }
    }
}

/// Adds items to every queue, or removes them. Their keys are spread over the key space.
fn set_queued(index: &ChunkIndex, numbers: std::ops::Range<u64>, is_queued: bool) {
    let mut changes = IndexChanges::default();
    for number in numbers {
        let id = ChunkId::from_content(GroupId(1), &number.to_le_bytes());
        let location = RecordLocation { segment: 1, offset: number.reverse_bits() };
        if is_queued {
            changes.queue_hole_punch(location, 0, &id);
        } else {
            changes.dequeue_hole_punch(location);
        }
        Worklist::ALL.into_iter().for_each(|list| changes.set_work_item(list, &id, is_queued.then_some(number)));
    }
    index.write(changes, false).unwrap();
}

/// Reads every range of the index, whose queues must have `len` items. Returns the number of skipped tombstones.
fn count_skipped_tombstones(index: &ChunkIndex, len: usize) -> u64 {
    let mut counters = PerfContext::default();
    counters.reset();
    assert_eq!(index.list_awaiting_hole_punch(RecordLocation::default(), 256).unwrap().len(), len);
    for list in Worklist::ALL {
        assert_eq!(index.list_work(list, None, 256).unwrap().len(), len);
    }
    assert!(index.list(None, 256).unwrap().is_empty() && index.list_live_totals().unwrap().is_empty());
    counters.metric(PerfMetric::InternalDeleteSkippedCount)
}

#[test]
fn reads_skip_no_tombstones_after_little_or_much_churn() {
    let dir = tempfile::tempdir().unwrap();
    let index = ChunkIndex::open_or_create(dir.path(), &crate::ChunkStoreOptions::default()).unwrap();
    set_queued(&index, 0..10, true);
    for first in (10..11_000).step_by(10) {
        set_queued(&index, first..first + 10, true);
        assert_eq!(count_skipped_tombstones(&index, 20), 0, "after {first} items");
        set_queued(&index, first..first + 10, false);
    }
}

#[test]
fn the_tombstones_of_a_backlog_are_skipped_only_once() {
    let dir = tempfile::tempdir().unwrap();
    let index = ChunkIndex::open_or_create(dir.path(), &crate::ChunkStoreOptions::default()).unwrap();
    set_queued(&index, 0..1000, true);
    assert_eq!(count_skipped_tombstones(&index, 256), 0);
    set_queued(&index, 10..1000, false);
    assert!((1..=4 * 990).contains(&count_skipped_tombstones(&index, 10)));
    assert_eq!(count_skipped_tombstones(&index, 10), 0);

    drop(index);
    let index = ChunkIndex::open_or_create(dir.path(), &crate::ChunkStoreOptions::default()).unwrap();
    count_skipped_tombstones(&index, 10);
    assert_eq!(count_skipped_tombstones(&index, 10), 0);
}
