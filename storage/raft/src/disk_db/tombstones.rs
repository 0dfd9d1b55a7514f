//! Flushes memtables whose tombstones slow down listings. RocksDB compacts a table file that is dense with tombstones,
//! but those in a memtable stay until it fills up, and every listing of their range steps over each of them.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use rocksdb::perf::{PerfContext, PerfMetric};

use super::DiskDb;

/// Fewer tombstones cost a listing little, and would not cause a compaction of their table file.
const MIN_TOMBSTONES: u64 = 2048;
/// A flush is due when listings have skipped this many tombstones in all, so that one listing rarely causes a compaction.
const SKIPS_PER_FLUSH: u64 = 100_000;

#[derive(Default)]
pub(super) struct Tombstones {
    /// How many tombstones listings have skipped since the last flush.
    skipped: AtomicU64,
    flushing: Mutex<()>,
}

impl DiskDb {
    /// Runs a listing on this thread, and counts the tombstones that it skips.
    pub(crate) fn count_tombstones<T>(&self, list: impl FnOnce() -> T) -> T {
        let mut counters = PerfContext::default();
        counters.reset();
        let result = list();
        let skipped = counters.metric(PerfMetric::InternalDeleteSkippedCount);
        if skipped >= MIN_TOMBSTONES {
            self.tombstones.skipped.fetch_add(skipped, Ordering::Relaxed);
        }
        result
    }

    pub(crate) fn has_tombstones_to_flush(&self) -> bool {
        self.tombstones.skipped.load(Ordering::Relaxed) >= SKIPS_PER_FLUSH
            && self.is_compacting()
            && !self.writer.has_failed()
    }

    /// Flushes the state machines' memtables that hold many tombstones. The disk must have free space. Blocks the thread.
    pub(crate) fn flush_tombstones(&self) {
        // Do not queue behind an earlier call that hangs.
        let Some(_flushing) = self.tombstones.flushing.try_lock() else { return };
        self.tombstones.skipped.store(0, Ordering::Relaxed);
        for name in self.names.iter().filter(|name| !Self::is_raft_family(name) && !self.is_family_damaged(name)) {
            if self.size(name, "rocksdb.num-deletes-active-mem-table") >= MIN_TOMBSTONES
                && let Ok(family) = self.family(name)
                && let Err(error) = self.db.flush_cf(&family)
            {
                tracing::warn!(disk = %self.disk, name, %error, "failed to flush deleted metadata");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use rocksdb::{Cache, IteratorMode, WriteBufferManager};

    use super::*;
    use crate::DiskDbOptions;
    use crate::testing::disk;

    #[test]
    fn tombstones_that_listings_keep_skipping_are_compacted_away() {
        const DELETED: u64 = 5000;
        let (dir, cache) = (tempfile::tempdir().unwrap(), Cache::new_lru_cache(4 << 20));
        let write_buffers = WriteBufferManager::new_write_buffer_manager(64 << 20, false);
        let column_families = cairn_storage_meta::column_families(&cache);
        let options = DiskDbOptions { cache: &cache, write_buffers: &write_buffers, column_families, reserve: 1 << 20 };
        let db = DiskDb::open(disk(1), dir.path(), options).unwrap();
        let family = db.family("meta_current").unwrap();
        (0..=DELETED).for_each(|key| db.db.put_cf(&family, key.to_be_bytes(), b"").unwrap());
        (0..DELETED).for_each(|key| db.db.delete_cf(&family, key.to_be_bytes()).unwrap());
        // Every apply ends with its marker, and every query reads a snapshot. RocksDB needs both: it moves a file that
        // overlaps no other to the last level, and compacts it there when a newer snapshot is released.
        db.db.put_cf(&db.family("meta_general").unwrap(), b"marker", b"").unwrap();
        let list = || {
            let snapshot = db.db.snapshot();
            assert_eq!(db.count_tombstones(|| snapshot.iterator_cf(&family, IteratorMode::Start).count()), 1);
            PerfContext::default().metric(PerfMetric::InternalDeleteSkippedCount)
        };
        for _ in 0..SKIPS_PER_FLUSH / DELETED {
            assert!(!db.has_tombstones_to_flush());
            assert_eq!(list(), DELETED);
        }
        assert!(db.has_tombstones_to_flush());

        db.flush_tombstones();
        assert!(!db.has_tombstones_to_flush());
        let deadline = Instant::now() + Duration::from_secs(30);
        while list() > 0 {
            assert!(Instant::now() < deadline, "the tombstones were not compacted");
        }
    }
}
