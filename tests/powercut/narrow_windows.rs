//! Repeatable tests of faults that the drill hits only with a rare timing.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cairn_storage::durable;
use cairn_storage::raft::{DatabaseErrorKind, DiskDb, DiskDbOptions};
use cairn_storage::types::DiskId;
use rocksdb::{Cache, WriteBufferManager};

use super::faults::{IoFailure, IoOperation};
use super::mount::{MountedVolume, can_mount_volumes};
use super::volume::{FsError, MemoryVolume};
use crate::harness::{TestServer, eventually, seeded_body};

const TIMEOUT: Duration = Duration::from_secs(20);

fn open_metadata(path: &Path) -> Arc<DiskDb> {
    let options = DiskDbOptions {
        cache: &Cache::new_lru_cache(4 << 20),
        write_buffers: &WriteBufferManager::new_write_buffer_manager(64 << 20, false),
        column_families: Vec::new(),
        reserve: 0,
    };
    DiskDb::open(DiskId::random(), path, options).expect("the metadata opens")
}

/// Fails the fsyncs of a flush from the given one on, changes an option, and checks that the metadata reopens. Returns
/// the file whose fsync failed first.
fn reopen_after_failed_flush(after_calls: u32) -> Option<PathBuf> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mounted = MountedVolume::mount(MemoryVolume::default(), directory.path()).expect("a mount");
    let path = directory.path().join("meta");
    let db = open_metadata(&path);
    db.database().put(b"key", b"value").expect("a write");
    db.database().flush_wal(true).expect("an fsync");
    let failure = IoFailure { operation: IoOperation::Fsync, error: FsError::Io, after_calls, repeats: true };
    mounted.faults().set_failure(Some(failure));
    let _ = db.database().flush();
    let failed_calls = mounted.faults().take_failed_calls();
    let failed_file = failed_calls.first().and_then(|call| mounted.lock_volume().find_path(call.inode));
    db.set_compaction_enabled(false);
    drop(db);
    mounted.faults().set_failure(None);
    assert_eq!(open_metadata(&path).database().get(b"key"), Ok(Some(b"value".to_vec())), "{failed_file:?}");
    mounted.unmount();
    failed_file
}

#[test]
fn the_metadata_reopens_if_its_options_change_after_any_fsync_of_a_flush_has_failed() {
    if !can_mount_volumes() {
        eprintln!("skipped: file systems cannot be mounted here");
        return;
    }
    // RocksDB sleeps for a second after a failed flush, so the cases run at once.
    let failed_files: Vec<_> = std::thread::scope(|scope| {
        let cases: Vec<_> = (0..8).map(|calls| scope.spawn(move || reopen_after_failed_flush(calls))).collect();
        cases.into_iter().filter_map(|case| case.join().expect("the case passes")).collect()
    });
    assert!(failed_files.iter().any(|file| file.to_string_lossy().contains("MANIFEST")), "{failed_files:?}");
}

#[test]
fn a_failed_log_counts_as_full_until_the_writer_that_knows_the_cause_reports_another() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let Some(mounted) = MountedVolume::mount(MemoryVolume::default(), directory.path()) else {
        eprintln!("skipped: file systems cannot be mounted here");
        return;
    };
    for (error, cause) in [(FsError::NoSpace, "no space left"), (FsError::Io, "Input/output error")] {
        let db = open_metadata(&directory.path().join(format!("{error:?}")));
        let report = |error: rocksdb::Error| {
            db.mark_failed_with_kind(DatabaseErrorKind::from_status(&error), error.as_ref());
            db.watch_failure().borrow().clone().expect("a failure")
        };
        db.database().put(b"key", b"value").expect("a write");
        let failure = IoFailure { operation: IoOperation::Write, error, after_calls: 0, repeats: true };
        mounted.faults().set_failure(Some(failure));
        let first = db.database().flush_wal(false).expect_err("the write fails");
        let second = db.database().flush_wal(false).expect_err("the log has failed");
        mounted.faults().set_failure(None);

        let reason = report(second);
        assert!(reason.contains("no space left"), "{reason}");
        let reason = report(first);
        assert!(reason.contains(cause), "{reason}");
    }
    mounted.unmount();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_is_reopened_if_its_directory_returns_before_the_health_check_misses_it() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (parent, aside) = (directory.path().join("volumes"), directory.path().join("aside"));
    let Some(mounted) = MountedVolume::mount(MemoryVolume::default(), &parent.join("power")) else {
        eprintln!("skipped: file systems cannot be mounted here");
        return;
    };
    let mut server = TestServer::start_on(directory, vec![parent.join("power/disk")], &[]).await;
    let s3 = server.s3();
    s3.create_bucket("away").await;

    let hang = mounted.hang_reads();
    eventually("the health check has opened the identity", TIMEOUT, async || mounted.faults().has_held_calls()).await;
    durable::rename(&parent, &aside).expect("the directory is moved");
    eventually("the chunk store fails", TIMEOUT, async || server.has_logged("it takes no more writes")).await;
    durable::rename(&aside, &parent).expect("the directory is moved back");
    drop(hang);

    eventually("uploads resume", TIMEOUT, async || {
        s3.try_put("away", "key", seeded_body(1, 100_000)).await.is_ok_and(|status| status.is_success())
    })
    .await;
    server.kill();
    mounted.unmount();
}
