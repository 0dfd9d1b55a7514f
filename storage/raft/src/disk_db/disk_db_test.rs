//! Tests of the metadata database: format checks, the watermark file, and write failures.

use cairn_storage_base::types::{GroupId, ReplicaId};

use super::writer::RaftDbChange;
use super::*;
use crate::testing::{disk, try_open_db};

fn vote_change(number: u8) -> RaftDbChange {
    RaftDbChange::PutState { key: keys::state_key(GroupId(1), ReplicaId(1), keys::VOTE), value: vec![number] }
}

#[tokio::test]
async fn a_synced_write_survives_reopening() {
    let dir = tempfile::tempdir().unwrap();
    {
        let db = try_open_db(disk(1), dir.path()).unwrap();
        db.writer().write(vec![vote_change(7)], true).await.unwrap();
        db.close();
        assert!(db.writer().write(vec![vote_change(8)], true).await.is_err(), "it is closed");
    }
    let db = try_open_db(disk(1), dir.path()).unwrap();
    assert_eq!(db.read_state_record(&keys::state_key(GroupId(1), ReplicaId(1), keys::VOTE)).unwrap(), Some(vec![7]));
}

#[tokio::test]
async fn large_memtables_are_flushed_on_close() {
    let dir = tempfile::tempdir().unwrap();
    let key = keys::log_entry_key(GroupId(1), ReplicaId(1), 0);
    let commands = bytes::Bytes::from(vec![7; MIN_FLUSH_BYTES as usize]);
    {
        let db = try_open_db(disk(1), dir.path()).unwrap();
        let entry = RaftDbChange::PutEntry { key, head: Vec::new(), commands: commands.clone() };
        db.writer().write(vec![vote_change(7), entry], true).await.unwrap();
        assert!(db.int_property(LOG_FAMILY, "rocksdb.cur-size-all-mem-tables") >= MIN_FLUSH_BYTES);
        db.set_compaction_enabled(true);
        db.flush_and_close();
    }
    let files = std::fs::read_dir(dir.path().join("db")).unwrap().map(|file| file.unwrap().path());
    let logs = files.filter(|file| file.extension().is_some_and(|extension| extension == "log"));
    assert!(logs.map(|log| log.metadata().unwrap().len()).sum::<u64>() < 1 << 10);
    let db = try_open_db(disk(1), dir.path()).unwrap();
    assert!(db.database().get_cf(&db.log_family().unwrap(), key).unwrap().unwrap() == commands);
    assert_eq!(db.read_state_record(&keys::state_key(GroupId(1), ReplicaId(1), keys::VOTE)).unwrap(), Some(vec![7]));
}

#[test]
fn an_unknown_format_is_refused_and_left_as_it_is() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("format"), b"cairn metadata 2\n").unwrap();
    assert!(matches!(try_open_db(disk(1), dir.path()), Err(DiskDbOpenError::Format(_))));
    assert!(!dir.path().join("db").exists());
    std::fs::remove_file(dir.path().join("format")).unwrap();
    std::fs::create_dir(dir.path().join("db")).unwrap();
    assert!(matches!(try_open_db(disk(1), dir.path()), Err(DiskDbOpenError::Format(_))));
}

#[tokio::test]
async fn a_database_that_lost_acknowledged_writes_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let old = tempfile::tempdir().unwrap();
    {
        let db = try_open_db(disk(1), dir.path()).unwrap();
        db.writer().write(vec![vote_change(1)], true).await.unwrap();
        db.close();
    }
    // Restore an old copy of the database under a newer watermark file.
    let copy = |from: &Path, to: &Path| {
        let status = std::process::Command::new("cp").arg("-r").arg(from).arg(to).status().unwrap();
        assert!(status.success());
    };
    copy(&dir.path().join("db"), old.path());
    {
        let db = try_open_db(disk(1), dir.path()).unwrap();
        for number in 0..10 {
            db.writer().write(vec![vote_change(number)], true).await.unwrap();
        }
        db.close();
    }
    assert!(try_open_db(disk(1), dir.path()).is_ok());
    std::fs::remove_dir_all(dir.path().join("db")).unwrap();
    copy(&old.path().join("db"), dir.path());
    assert!(matches!(try_open_db(disk(1), dir.path()), Err(DiskDbOpenError::LostWrites { .. })));
}

#[tokio::test]
async fn no_write_succeeds_after_a_failed_one() {
    let dir = tempfile::tempdir().unwrap();
    let db = try_open_db(disk(1), dir.path()).unwrap();
    db.writer().write(vec![vote_change(1)], true).await.unwrap();
    db.writer().fail_next_write();
    assert!(db.writer().write(vec![vote_change(2)], true).await.is_err());
    assert!(db.writer().write(vec![vote_change(3)], false).await.is_err());
    assert!(db.watch_failure().borrow().is_some());
    assert_eq!(db.read_state_record(&keys::state_key(GroupId(1), ReplicaId(1), keys::VOTE)).unwrap(), Some(vec![1]));
}

#[tokio::test]
async fn writes_that_wait_together_share_an_fsync() {
    let dir = tempfile::tempdir().unwrap();
    let db = try_open_db(disk(1), dir.path()).unwrap();
    let before = db.writer_statistics().syncs.load(Ordering::Relaxed);
    let writes: Vec<_> = (0..200).map(|number| db.writer().write(vec![vote_change(number)], true)).collect();
    for result in futures::future::join_all(writes).await {
        result.unwrap();
    }
    let syncs = db.writer_statistics().syncs.load(Ordering::Relaxed) - before;
    assert!(syncs < 50, "{syncs}");
}

#[tokio::test]
async fn only_a_new_database_starts_with_compactions_enabled() {
    let dir = tempfile::tempdir().unwrap();
    for is_new in [true, false] {
        let db = try_open_db(disk(1), dir.path()).unwrap();
        assert_eq!(db.is_compaction_enabled(), is_new);
        let files = std::fs::read_dir(dir.path().join("db")).unwrap().map(|file| file.unwrap().path());
        let newest = files.filter(|file| file.to_string_lossy().contains("/OPTIONS-")).max().unwrap();
        let stored = std::fs::read_to_string(newest).unwrap();
        assert_eq!(stored.matches(&format!("disable_auto_compactions={}", !is_new)).count(), db.family_names.len());
    }
}

#[test]
fn a_rocksdb_error_about_a_path_named_corruption_is_not_damage() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("Corruption: a study");
    fs::write(&path, b"a file where the directory should be").unwrap();
    let source = DB::list_cf(&Options::default(), &path).unwrap_err();
    assert!(source.as_ref().contains("Corruption: "), "{source}");

    assert!(!damage::classify_io_error(&io::Error::other(source.clone())).is_damage());
    let store_error = cairn_storage_api::meta::StoreError::from(cairn_storage_meta::MetaError::from(source.clone()));
    assert!(!store_error.database_error_kind().is_damage());
    assert!(!DiskDbOpenError::Database { path, source }.is_data_loss());
}

#[test]
fn real_corruption_keeps_its_kind_through_every_wrapper() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("CURRENT"), b"no newline").unwrap();
    let source = DB::open_default(dir.path()).unwrap_err();

    assert_eq!(damage::classify_io_error(&io::Error::other(source.clone())), DatabaseErrorKind::Corruption);
    let store_error = cairn_storage_api::meta::StoreError::from(cairn_storage_meta::MetaError::from(source.clone()));
    assert_eq!(store_error.database_error_kind(), DatabaseErrorKind::Corruption);
    let cause = openraft::errors::ErrorSource::from_error(&io::Error::other(store_error));
    let fatal = openraft::errors::Fatal::from(openraft::StorageError::<crate::consensus::RaftTypes>::read_vote(cause));
    let group = GroupId(0);
    let replica = ReplicaId(1);
    let start_error = crate::ReplicaStartError::Failed { group, replica, why: fatal.to_string() };
    assert_eq!(start_error.database_error_kind(), DatabaseErrorKind::Corruption, "{start_error}");
    assert!(DiskDbOpenError::Database { path: dir.path().to_owned(), source }.is_data_loss());
}
