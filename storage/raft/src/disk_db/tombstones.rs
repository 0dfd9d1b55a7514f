//! Bounds the time that scans of the state machines spend on tombstones, so that a queue needs no cursor of its own.
//!
//! A scan steps over every tombstone in its range until a compaction removes it. All queries and applies count these
//! steps, and the count triggers two remedies once they cost less than the steps did:
//!
//! - A flush, after which RocksDB compacts a table file that is dense with tombstones, if its column family asks for it.
//! - A compaction of the whole column family by `DiskDb::reclaim_space`, which also removes the sparse tombstones.
//!
//! The cost of a scan therefore depends on the live data and the current load, but not on the database's age.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use rocksdb::perf::{PerfContext, PerfMetric};

use super::DiskDb;

/// Fewer tombstones would not cause a compaction of their table file.
const MIN_TOMBSTONES: u64 = 2048;
/// A flush is due when long scans have skipped this many tombstones in all, so that one scan rarely causes a compaction.
const SKIPS_PER_FLUSH: u64 = 100_000;
/// The fixed cost of a compaction with its flush and fsyncs, in skipped tombstones.
const SKIPS_PER_COMPACTION: u64 = 500_000;
/// How many bytes a compaction may rewrite per skipped tombstone. It is low because RocksDB does not count by column
/// family, so each skip is credited to all of them.
const BYTES_PER_SKIP: u64 = 4;

#[derive(Default)]
pub(super) struct TombstoneCounters {
    /// How many tombstones were skipped since the last flush, by calls that skipped at least [`MIN_TOMBSTONES`].
    skipped_since_flush: AtomicU64,
    /// How many tombstones were skipped since the database was opened.
    skipped_total: AtomicU64,
    /// For each column family, the part of `skipped_total` that has already paid for compactions.
    spent_credit: Mutex<BTreeMap<String, u64>>,
    flush_lock: Mutex<()>,
}

impl DiskDb {
    /// Runs a query or an apply on this thread, and counts the tombstones that it skips.
    pub(crate) fn with_tombstone_count<T>(&self, read: impl FnOnce() -> T) -> T {
        let counters = PerfContext::default();
        let before = counters.metric(PerfMetric::InternalDeleteSkippedCount);
        let result = read();
        let skipped = counters.metric(PerfMetric::InternalDeleteSkippedCount).saturating_sub(before);
        if skipped > 0 {
            self.tombstones.skipped_total.fetch_add(skipped, Ordering::Relaxed);
        }
        if skipped >= MIN_TOMBSTONES {
            self.tombstones.skipped_since_flush.fetch_add(skipped, Ordering::Relaxed);
        }
        result
    }

    /// Returns whether enough tombstones were skipped to pay for compacting a column family with `table_bytes` of table
    /// files. If so, its count starts again.
    pub(crate) fn take_compaction_credit(&self, name: &str, table_bytes: u64) -> bool {
        let total = self.tombstones.skipped_total.load(Ordering::Relaxed);
        let mut spent = self.tombstones.spent_credit.lock();
        let credit = total.saturating_sub(spent.get(name).copied().unwrap_or(0));
        let is_enough = credit >= SKIPS_PER_COMPACTION + table_bytes / BYTES_PER_SKIP;
        if is_enough {
            spent.insert(name.to_owned(), total);
        }
        is_enough
    }

    pub(crate) fn has_tombstones_to_flush(&self) -> bool {
        self.tombstones.skipped_since_flush.load(Ordering::Relaxed) >= SKIPS_PER_FLUSH
            && self.is_compaction_enabled()
            && !self.writer.has_failed()
    }

    /// Flushes the state machines' memtables that hold many tombstones. The disk must have free space. Blocks the thread.
    pub(crate) fn flush_tombstone_heavy_memtables(&self) {
        // Do not queue behind an earlier call that hangs.
        let Some(_flushing) = self.tombstones.flush_lock.try_lock() else { return };
        self.tombstones.skipped_since_flush.store(0, Ordering::Relaxed);
        for name in self.family_names.iter().filter(|name| !Self::is_raft_family(name) && !self.is_family_damaged(name))
        {
            if self.int_property(name, "rocksdb.num-deletes-active-mem-table") >= MIN_TOMBSTONES
                && let Ok(family) = self.column_family(name)
                && let Err(error) = self.db.flush_cf(&family)
            {
                tracing::warn!(disk = %self.disk, name, %error, "failed to flush deleted metadata");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;
    use std::time::{Duration, Instant};

    use cairn_storage_api::client::MetaService;
    use cairn_storage_api::meta::Query;
    use rocksdb::{Cache, IteratorMode, WriteBufferManager};

    use super::*;
    use crate::testing::{GROUP, RaftTestProcess, TOY_FAMILY, disk, test_settings};
    use crate::{DiskDbOptions, ReclaimUrgency};

    fn open(path: &Path) -> Arc<DiskDb> {
        let cache = Cache::new_lru_cache(4 << 20);
        let write_buffers = WriteBufferManager::new_write_buffer_manager(64 << 20, false);
        let column_families = cairn_storage_meta::column_families(&cache);
        let options = DiskDbOptions { cache: &cache, write_buffers: &write_buffers, column_families, reserve: 1 << 20 };
        DiskDb::open(disk(1), path, options).unwrap()
    }

    #[test]
    fn a_queue_in_any_column_family_costs_the_same_after_little_and_much_churn() {
        let dir = tempfile::tempdir().unwrap();
        let db = open(dir.path());
        let names = db.family_names.iter().filter(|name| !DiskDb::is_raft_family(name));
        let families: Vec<_> = names.map(|name| db.column_family(name).unwrap()).collect();
        let skipped_during = |items: std::ops::Range<u64>| {
            let mut counters = PerfContext::default();
            counters.reset();
            for item in items {
                let key = item.reverse_bits().to_be_bytes();
                for family in &families {
                    db.db.put_cf(family, key, b"").unwrap();
                    assert_eq!(db.with_tombstone_count(|| db.db.iterator_cf(family, IteratorMode::Start).count()), 1);
                    db.db.delete_cf(family, key).unwrap();
                }
                if item % 100 == 99 {
                    db.reclaim_space(ReclaimUrgency::Busy);
                }
            }
            counters.metric(PerfMetric::InternalDeleteSkippedCount)
        };
        let [early, _, late] = [0..400, 400..1600, 1600..2000].map(skipped_during);
        assert!(early > 0 && late <= early, "{early} tombstones were skipped at first, and {late} later");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn queries_other_than_listings_count_their_tombstones() {
        let process = RaftTestProcess::with_group(&[1], test_settings()).await;
        let db = &process.dbs[&1];
        // The toy's scan has no upper bound, so it reaches these keys.
        (0..10).for_each(|key| db.db.delete_cf(&db.column_family(TOY_FAMILY).unwrap(), [0xff, key]).unwrap());
        MetaService::query(&process.replicas, GROUP, Query::Statistics).await.unwrap();
        assert_eq!(db.tombstones.skipped_total.load(Ordering::Relaxed), 10);
    }

    #[test]
    fn a_larger_column_family_needs_more_skips_for_each_compaction() {
        let dir = tempfile::tempdir().unwrap();
        let db = open(dir.path());
        let take = || [("small", 0), ("large", 1 << 30)].map(|(name, bytes)| db.take_compaction_credit(name, bytes));
        db.tombstones.skipped_total.fetch_add(SKIPS_PER_COMPACTION, Ordering::Relaxed);
        assert_eq!([take(), take()], [[true, false], [false, false]]);
        db.tombstones.skipped_total.fetch_add((1 << 30) / BYTES_PER_SKIP, Ordering::Relaxed);
        assert_eq!([take(), take()], [[true, true], [false, false]]);
    }

    #[test]
    fn tombstones_that_listings_keep_skipping_are_compacted_away() {
        const DELETED: u64 = 5000;
        let dir = tempfile::tempdir().unwrap();
        let db = open(dir.path());
        let family = db.column_family("meta_current").unwrap();
        (0..=DELETED).for_each(|key| db.db.put_cf(&family, key.to_be_bytes(), b"").unwrap());
        (0..DELETED).for_each(|key| db.db.delete_cf(&family, key.to_be_bytes()).unwrap());
        // Every apply ends with its marker, and every query reads a snapshot. RocksDB needs both: it moves a file that
        // overlaps no other to the last level, and compacts it there when a newer snapshot is released.
        db.db.put_cf(&db.column_family("meta_general").unwrap(), b"marker", b"").unwrap();
        let list = || {
            PerfContext::default().reset();
            let snapshot = db.db.snapshot();
            assert_eq!(db.with_tombstone_count(|| snapshot.iterator_cf(&family, IteratorMode::Start).count()), 1);
            PerfContext::default().metric(PerfMetric::InternalDeleteSkippedCount)
        };
        for _ in 0..SKIPS_PER_FLUSH / DELETED {
            assert!(!db.has_tombstones_to_flush());
            assert_eq!(list(), DELETED);
        }
        assert!(db.has_tombstones_to_flush());

        db.flush_tombstone_heavy_memtables();
        assert!(!db.has_tombstones_to_flush());
        let deadline = Instant::now() + Duration::from_secs(30);
        while list() > 0 {
            assert!(Instant::now() < deadline, "the tombstones were not compacted");
        }
    }
}
