//! Keeps the write-ahead log short under a light load.
//!
//! RocksDB deletes a log file only once every column family in it is flushed. A family that is rarely written never
//! fills its memtable, so the log would grow for hours, up to its limit in `tuning`. A start after a crash reads all of it.

use cairn_storage_base::database_opening;

use super::{DiskDb, MIN_FLUSH_BYTES};

impl DiskDb {
    /// Returns the size of the write-ahead log's files. Blocks the thread.
    pub(super) fn write_ahead_log_bytes(&self) -> u64 {
        let logs = database_opening::list_write_ahead_logs(&self.path.join("db")).unwrap_or_default();
        logs.iter().filter_map(|log| log.metadata().ok()).map(|log| log.len()).sum()
    }

    /// Flushes all memtables if that frees enough of the write-ahead log. The disk must have free space. Blocks the thread.
    pub(crate) fn flush_if_write_ahead_log_is_long(&self) {
        // Do not queue behind an earlier call that hangs.
        let Some(_flushing) = self.periodic_flush_lock.try_lock() else { return };
        // Without compactions, the small table files would pile up.
        let can_compact =
            self.is_compaction_enabled() && !self.family_names.iter().any(|name| self.is_family_damaged(name));
        if can_compact && !self.writer.has_failed() && self.write_ahead_log_bytes() >= MIN_FLUSH_BYTES {
            self.flush_memtables();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::settings::RaftSettings;
    use crate::testing::{RaftTestProcess, TOY_FAMILY, disk, test_settings, try_open_db};

    fn write_bytes(db: &DiskDb, len: u64) {
        db.db.put_cf(&db.column_family(TOY_FAMILY).unwrap(), b"\xff", vec![0; len as usize]).unwrap();
        db.db.flush_wal(false).unwrap();
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_long_write_ahead_log_is_freed_although_no_memtable_is_full() {
        let settings = RaftSettings { upkeep_every: Duration::from_millis(2), ..test_settings() };
        let process = RaftTestProcess::with_group(&[1], settings).await;
        let db = &process.dbs[&1];
        write_bytes(db, MIN_FLUSH_BYTES);
        process.wait_until("a short write-ahead log", |_| db.write_ahead_log_bytes() < MIN_FLUSH_BYTES / 4).await;
    }

    #[test]
    fn only_a_long_log_is_flushed_and_only_while_compactions_run() {
        let dir = tempfile::tempdir().unwrap();
        let db = try_open_db(disk(1), dir.path()).unwrap();
        let bytes_after_flush = || {
            db.flush_if_write_ahead_log_is_long();
            db.write_ahead_log_bytes()
        };
        write_bytes(&db, MIN_FLUSH_BYTES / 2);
        assert!(bytes_after_flush() >= MIN_FLUSH_BYTES / 2);

        write_bytes(&db, MIN_FLUSH_BYTES / 2);
        db.set_compaction_enabled(false);
        assert!(bytes_after_flush() >= MIN_FLUSH_BYTES);

        db.set_compaction_enabled(true);
        db.flush_if_write_ahead_log_is_long();
        assert_eq!(db.int_property(TOY_FAMILY, "rocksdb.num-entries-active-mem-table"), 0);
    }
}
