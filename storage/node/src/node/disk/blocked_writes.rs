//! Detects a database whose writes wait for a flush that has failed for lack of space.
//!
//! RocksDB stops writes while all memtables of a column family are full. If the flush then fails, it passes the error
//! to the waiting writer, unless the error is a lack of space, from which it tries to recover. That recovery queues
//! behind the writer, so both wait forever, even after space has returned, and no call reports an error.

use parking_lot::Mutex;

use super::LocalDisk;

/// The failure's reason. Its wording makes it count as a full disk.
const FAILURE_REASON: &str = "writes waited for a flush or compaction that found no space left on the device";
/// How many checks in a row must agree. After any other error, the writer reports the true cause before the second.
const CHECKS_TO_CONFIRM: u32 = 2;

/// What the health checks have seen of one database.
#[derive(Default)]
struct DatabaseWatch {
    /// RocksDB's count of background errors at each of the last two checks that saw writes running, oldest first. New
    /// errors are counted from the older check, because the newer one may have run between an error and the write that
    /// it blocks.
    errors_while_running: [u64; 2],
    blocked_checks: u32,
}

impl DatabaseWatch {
    /// Returns how many checks in a row, including this one, saw writes stopped after a background error. `property`
    /// reads one of RocksDB's integer properties.
    fn check_and_count_blocked(&mut self, property: impl Fn(&str) -> u64) -> u32 {
        let errors = property("rocksdb.background-errors");
        let [older_errors, newer_errors] = self.errors_while_running;
        if property("rocksdb.is-write-stopped") == 0 {
            *self = Self { errors_while_running: [newer_errors, errors], blocked_checks: 0 };
        } else if errors > older_errors {
            self.blocked_checks = self.blocked_checks.saturating_add(1);
        }
        self.blocked_checks
    }
}

/// Watches both databases of a disk.
#[derive(Default)]
pub(super) struct BlockedWriteDetector {
    metadata: Mutex<DatabaseWatch>,
    chunk_index: Mutex<DatabaseWatch>,
}

impl LocalDisk {
    /// Marks a database whose writes are blocked as failed, and releases its writers with an error. Blocks the thread.
    pub(super) fn fail_if_writes_are_blocked(&self) {
        self.fail_databases_blocked_for(CHECKS_TO_CONFIRM);
    }

    /// Releases blocked writers at once, which would otherwise keep a failed disk from closing. Blocks the thread.
    pub fn release_blocked_writers(&self) {
        self.fail_databases_blocked_for(1);
    }

    fn fail_databases_blocked_for(&self, checks: u32) {
        let database = self.db.database();
        let property = |name: &str| database.property_int_value(name).ok().flatten().unwrap_or(0);
        if self.blocked_writes.metadata.lock().check_and_count_blocked(property) >= checks {
            self.db.mark_failed(FAILURE_REASON);
            database.cancel_all_background_work(false);
        }
        let index_property = |name: &str| self.store.index_property(name);
        if self.blocked_writes.chunk_index.lock().check_and_count_blocked(index_property) >= checks {
            self.store.fail_and_cancel_index_writes(FAILURE_REASON);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use cairn_storage_api::cluster::failure::{DiskFailure, DiskFailureKind};
    use cairn_storage_api::meta::Command;
    use rocksdb::WriteBatch;
    use tokio::time::timeout;

    use super::*;
    use crate::node::tests::{GROUP, create_test_bucket, start_node, wait_until};

    /// Returns the count after each check, which is given as its error count and whether writes are stopped.
    fn blocked_counts<const N: usize>(checks: [(u64, bool); N]) -> [u32; N] {
        let mut watch = DatabaseWatch::default();
        checks.map(|(errors, is_stopped)| {
            watch.check_and_count_blocked(|name| if name.ends_with("errors") { errors } else { is_stopped.into() })
        })
    }

    #[test]
    fn only_a_stop_that_outlasts_a_new_error_counts() {
        assert_eq!(blocked_counts([(0, true), (1, true), (1, true)]), [0, 1, 2]);
        assert_eq!(blocked_counts([(1, false), (1, true), (1, true)]), [0, 1, 2], "a stop just after the error");
        assert_eq!(blocked_counts([(1, false), (1, false), (1, true), (1, true)]), [0; 4], "an earlier error");
        assert_eq!(blocked_counts([(1, true), (1, false), (2, true)]), [1, 0, 1], "two short stops");
        assert_eq!(DiskFailure::from_system_error(FAILURE_REASON).kind, DiskFailureKind::Full);
    }

    #[cfg(target_os = "linux")]
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_disk_is_reopened_if_a_flush_finds_no_space_while_a_write_waits_for_it() {
        let dir = tempfile::tempdir().unwrap();
        let node = start_node(dir.path(), 1).await;
        let open_disk = || node.context.state.open_local_disks().first().map(Arc::downgrade);
        let first = open_disk().unwrap();
        let database = first.upgrade().unwrap().db.database().clone();
        for number in 1..100 {
            // A table file that exists already is left alone.
            let _ = std::os::unix::fs::symlink("/dev/full", database.path().join(format!("{number:06}.sst")));
        }
        #[expect(clippy::disallowed_methods, reason = "a blocked write must not keep the runtime from ending")]
        let writer = std::thread::spawn(move || {
            // The flush skips all these versions before it writes, which gives the next writes time to fill a memtable.
            let mut versions = WriteBatch::default();
            (0..200_000).for_each(|_| versions.put(b"key", b""));
            let value = vec![0; 1 << 20];
            database.write(versions).unwrap();
            (0..10).try_for_each(|_| database.put(b"key", &value))
        });
        wait_until("the write returns", async || writer.is_finished()).await;
        assert!(writer.join().unwrap().is_err());
        wait_until("the disk is reopened", async || {
            // If the flush failed before any write waited for it, the node learns of that from its own next write.
            let _ = timeout(Duration::from_millis(100), node.client().command(GROUP, Command::Nothing)).await;
            open_disk().is_some_and(|disk| !disk.ptr_eq(&first))
        })
        .await;
        create_test_bucket(&node.client(), "after").await;
        node.shutdown().await;
    }
}
