//! Reclaiming space in a real database with the state machine's column families.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use cairn_storage_base::types::{GroupId, ReplicaId};
use rocksdb::{Cache, WriteBufferManager};

use super::*;
use crate::DiskDbOptions;
use crate::disk_db::keys;
use crate::disk_db::writer::RaftDbChange;
use crate::testing::disk;

const INLINE: &str = "meta_inline";
const BODY: usize = 16 << 10;
const MIB: u64 = 1 << 20;

fn open(path: &Path) -> Arc<DiskDb> {
    let cache = Cache::new_lru_cache(4 << 20);
    let write_buffers = WriteBufferManager::new_write_buffer_manager(64 << 20, false);
    let column_families = cairn_storage_meta::column_families(&cache);
    let options = DiskDbOptions { cache: &cache, write_buffers: &write_buffers, column_families, reserve: 16 * MIB };
    DiskDb::open(disk(1), path, options).unwrap()
}

/// Spread over the key space, as the random ids of bodies are.
fn key(number: u32) -> [u8; 4] {
    number.reverse_bits().to_be_bytes()
}

fn put(db: &DiskDb, numbers: Range<u32>) {
    let family = db.column_family(INLINE).unwrap();
    numbers.for_each(|number| db.database().put_cf(&family, key(number), vec![number as u8; BODY]).unwrap());
    assert!(db.flush_memtables());
}

fn delete(db: &DiskDb, numbers: impl Iterator<Item = u32>) {
    let family = db.column_family(INLINE).unwrap();
    numbers.for_each(|number| db.database().delete_cf(&family, key(number)).unwrap());
}

fn bytes_with_extension(db: &DiskDb, extension: &str) -> u64 {
    let files = std::fs::read_dir(db.path.join("db")).unwrap().map(|file| file.unwrap().path());
    let files = files.filter(|file| file.extension().is_some_and(|actual| actual == extension));
    files.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
}

#[test]
fn blob_files_without_a_live_blob_are_deleted_without_a_rewrite() {
    let dir = tempfile::tempdir().unwrap();
    let db = open(dir.path());
    put(&db, 0..1024);
    delete(&db, 0..1024);
    db.reclaim_space_urgently(MIB);
    assert_eq!(db.int_property(INLINE, "rocksdb.live-blob-file-size"), 0);
}

#[test]
fn no_pass_moves_more_live_blobs_than_its_budget() {
    let dir = tempfile::tempdir().unwrap();
    let db = open(dir.path());
    // The oldest files hold no garbage, and have to be moved out of the way.
    put(&db, 0..256);
    put(&db, 256..1536);
    let is_kept = |number: &u32| *number < 256 || number.is_multiple_of(5);
    delete(&db, (0..1536).filter(|number| !is_kept(number)));

    let tiny = ReclaimPass { db: &db, urgency: ReclaimUrgency::Short, max_step_bytes: MIB };
    assert_eq!(tiny.run(), ReclaimProgress::Blocked, "the oldest file does not fit");
    let pass = ReclaimPass { max_step_bytes: 3 * MIB, ..tiny };
    loop {
        let newest = pass.blob_files(INLINE).last().unwrap().number;
        let result = pass.run();
        let written = pass.blob_files(INLINE).into_iter().filter(|file| file.number > newest);
        assert!(written.map(|file| file.bytes).sum::<u64>() <= pass.max_step_bytes);
        if result != ReclaimProgress::More {
            assert_eq!(result, ReclaimProgress::Done);
            break;
        }
    }
    assert!(db.int_property(INLINE, "rocksdb.live-blob-file-size") < 9 * MIB, "8 MiB are live");
    let family = db.column_family(INLINE).unwrap();
    for number in 0..1536 {
        let expected = is_kept(&number).then(|| vec![number as u8; BODY]);
        assert!(db.database().get_cf(&family, key(number)).unwrap() == expected, "{number}");
    }
}

#[test]
fn moving_the_oldest_blobs_rewrites_only_the_tables_that_have_their_keys() {
    let dir = tempfile::tempdir().unwrap();
    let db = open(dir.path());
    let family = db.column_family(INLINE).unwrap();
    let pass = ReclaimPass { db: &db, urgency: ReclaimUrgency::Idle, max_step_bytes: MIB };
    assert!(pass.set_options(INLINE, &[("target_file_size_base", "4096")]));
    // Two groups, whose ids ascend with the time. Long keys fill many tables.
    let key = |number: u32| {
        [&[number as u8 % 2][..], &number.to_be_bytes(), &blake3::hash(&number.to_be_bytes()).as_bytes().repeat(4)]
            .concat()
    };
    let is_kept = |number: &u32| number % 4 < 2;
    for number in 0..8192 {
        db.database().put_cf(&family, key(number), vec![number as u8; 2048]).unwrap();
        if number % 512 == 511 {
            db.database().flush_cf(&family).unwrap();
        }
    }
    (0..8192)
        .filter(|number| !is_kept(number))
        .for_each(|number| db.database().delete_cf(&family, key(number)).unwrap());
    assert!(pass.compact_if_fits(INLINE, None, BottommostLevelCompaction::ForceOptimized, 0));

    let table_names = || pass.table_files(INLINE).map(|table| table.name).collect::<Vec<_>>();
    let before = table_names();
    assert_eq!(pass.run(), ReclaimProgress::More);
    let rewritten = before.iter().filter(|name| !table_names().contains(name)).count();
    assert!((2..=before.len() / 3).contains(&rewritten), "{rewritten} of {}", before.len());
    while pass.run() == ReclaimProgress::More {}
    assert!(db.int_property(INLINE, "rocksdb.live-blob-file-garbage-size") < MIN_GAIN_BYTES);
    for number in 0..8192 {
        let expected = is_kept(&number).then(|| vec![number as u8; 2048]);
        assert!(db.database().get_cf(&family, key(number)).unwrap() == expected, "{number}");
    }
}

#[test]
fn a_busy_disk_tolerates_more_garbage_than_an_idle_one() {
    let dir = tempfile::tempdir().unwrap();
    let db = open(dir.path());
    put(&db, 0..1024);
    delete(&db, (0..1024).step_by(3));
    assert_eq!(db.reclaim_space(ReclaimUrgency::Busy), ReclaimProgress::Done);
    assert!(db.int_property(INLINE, "rocksdb.live-blob-file-size") > 16 * MIB);
    while db.reclaim_space(ReclaimUrgency::Idle) == ReclaimProgress::More {}
    assert!(db.int_property(INLINE, "rocksdb.live-blob-file-size") < 15 * MIB);
}

#[test]
fn a_damaged_column_family_is_not_compacted() {
    let dir = tempfile::tempdir().unwrap();
    let db = open(dir.path());
    put(&db, 0..256);
    delete(&db, 0..256);
    assert!(db.record_if_damage(DatabaseErrorKind::Corruption, "Corruption: Blob CRC mismatch"));
    assert_eq!(db.reclaim_space(ReclaimUrgency::Short), ReclaimProgress::Blocked);
    assert!(db.int_property(INLINE, "rocksdb.live-blob-file-size") > 4 * MIB);
}

#[tokio::test]
async fn a_purged_log_and_the_write_ahead_log_are_freed_with_less_space_than_they_take() {
    let dir = tempfile::tempdir().unwrap();
    let db = open(dir.path());
    let key = |index| keys::log_entry_key(GroupId(1), ReplicaId(1), index);
    for index in 0..64 {
        let entry = RaftDbChange::PutEntry { key: key(index), head: Vec::new(), commands: vec![7; 256 << 10].into() };
        db.writer().write(vec![entry], false).await.unwrap();
    }
    assert!(db.flush_memtables());
    db.writer().write(vec![RaftDbChange::DeleteEntries { from: key(0), to: key(62) }], true).await.unwrap();
    db.reclaim_space_urgently(2 * MIB);
    assert!(db.int_property(LOG_FAMILY, "rocksdb.live-sst-files-size") < MIB);
    assert!(bytes_with_extension(&db, "log") < 1 << 10);
    assert!(db.database().get_cf(&db.log_family().unwrap(), key(62)).unwrap().is_some());
}

#[tokio::test]
async fn the_files_of_a_purged_log_are_deleted_without_any_free_space() {
    use crate::consensus::codec::ReplicaRecord;
    use crate::consensus::{LogId, Vote};

    let dir = tempfile::tempdir().unwrap();
    let db = open(dir.path());
    let record =
        ReplicaRecord { cluster: Default::default(), group: GroupId(1), replica: ReplicaId(1), retired: false };
    let entry = |index| keys::log_entry_key(record.group, record.replica, index);
    let state = |kind| keys::state_key(record.group, record.replica, kind);
    let log = db.log_family().unwrap();
    (0..1024).for_each(|index| db.database().put_cf(&log, entry(index), vec![1; BODY]).unwrap());
    let mut options = CompactOptions::default();
    options.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
    db.database().compact_range_cf_opt(&log, None::<&[u8]>, None::<&[u8]>, &options);
    let purged = LogId::new(Vote::new(1, record.replica).leader_id, 900);
    let changes = vec![
        RaftDbChange::PutState { key: state(keys::REPLICA_RECORD), value: codec::encode_replica(&record).unwrap() },
        RaftDbChange::PutState { key: state(keys::PURGED), value: codec::encode_log_id(Some(&purged)).unwrap() },
        RaftDbChange::DeleteEntries { from: entry(0), to: entry(901) },
    ];
    db.writer().write(changes, false).await.unwrap();

    db.reclaim_space_urgently(0);
    assert!(db.int_property(LOG_FAMILY, "rocksdb.live-sst-files-size") < 5 * MIB);
    assert!((901..1024).all(|index| db.database().get_cf(&log, entry(index)).unwrap().is_some()));
}
