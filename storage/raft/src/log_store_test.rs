//! Runs openraft's storage test suite, and tests what it does not cover: restarts, evictions and damage.

use std::collections::BTreeMap;
use std::path::Path;

use cairn_storage_api::meta::CommandBatch;
use cairn_storage_base::runtime;
use openraft::StorageError;
use openraft::storage::RaftLogStorageExt;
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::vote::RaftLeaderId;

use super::*;
use crate::consensus::codec::{self, join_batch};
use crate::consensus::{LeaderId, ProposedBatch};
use crate::state_machine::StateMachineAdapter;
use crate::testing::{disk, envelope, toy_store_factory, try_open_db};

struct TestStoreBuilder;

impl StoreBuilder<RaftTypes, RaftLogStore, StateMachineAdapter, tempfile::TempDir> for TestStoreBuilder {
    async fn build(&self) -> Result<(tempfile::TempDir, RaftLogStore, StateMachineAdapter), StorageError<RaftTypes>> {
        let dir = tempfile::tempdir().unwrap();
        let db = try_open_db(disk(1), dir.path()).unwrap();
        let store = toy_store_factory().open(db.database().clone(), GroupId(1)).unwrap();
        let log = RaftLogStore::open(db.clone(), GroupId(1), ReplicaId(0), &RaftSettings::default()).unwrap();
        Ok((dir, log, StateMachineAdapter::open(db, store).unwrap()))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn openrafts_own_suite_passes() {
    Suite::<RaftTypes, RaftLogStore, StateMachineAdapter, TestStoreBuilder, tempfile::TempDir>::test_all(
        TestStoreBuilder,
    )
    .await
    .unwrap();
}

fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(LeaderId::new(term, ReplicaId(1)), index)
}

/// An entry of about `len` bytes.
fn entry(term: u64, index: u64, len: usize) -> Entry {
    let envelope = envelope(index, len);
    let part = codec::encode_envelope(&envelope).unwrap();
    let proposal =
        ProposedBatch::new(CommandBatch { stamped_ms: 1, envelopes: vec![envelope] }, join_batch(1, &[part]).unwrap());
    Entry { log_id: log_id(term, index), payload: Payload::Normal(proposal) }
}

fn reopen(path: &Path, cache: u64) -> (Arc<DiskDb>, io::Result<RaftLogStore>) {
    let db = try_open_db(disk(1), path).unwrap();
    let settings = RaftSettings { log_cache_bytes: cache, append_bytes: 4096, ..RaftSettings::default() };
    (db.clone(), RaftLogStore::open(db, GroupId(1), ReplicaId(1), &settings))
}

async fn indexes(log: &mut RaftLogStore, range: Range<u64>) -> Vec<u64> {
    let entries = log.try_get_log_entries(range).await.unwrap();
    entries.iter().map(|entry| entry.log_id.index()).collect()
}

#[tokio::test]
async fn evicted_entries_are_read_from_disk() {
    let dir = tempfile::tempdir().unwrap();
    let (_db, log) = reopen(dir.path(), 10_000);
    let mut log = log.unwrap();
    for index in 0..100 {
        log.blocking_append([entry(1, index, 1000)]).await.unwrap();
    }
    assert!(log.shared.state.lock().cache.first_index() > 80);
    assert_eq!(indexes(&mut log, 0..200).await, (0..100).collect::<Vec<_>>());
    assert_eq!(indexes(&mut log, 50..99).await, (50..99).collect::<Vec<_>>());
    let some = log.limited_get_log_entries(10, 100).await.unwrap();
    assert!((2..10).contains(&some.len()) && some[0].log_id == log_id(1, 10), "{}", some.len());
    assert_eq!(log.limited_get_log_entries(99, 100).await.unwrap().len(), 1);
    let streamed: Vec<_> = log.entries_stream(3..100).await.collect().await;
    assert_eq!(streamed.len(), 97);
    assert_eq!(streamed.last().unwrap().as_ref().unwrap().log_id, log_id(1, 99));
}

#[tokio::test]
async fn an_append_exceeds_its_size_limit_only_with_a_single_entry() {
    for cache in [0, 1 << 20] {
        let dir = tempfile::tempdir().unwrap();
        let (_db, log) = reopen(dir.path(), cache);
        let mut log = log.unwrap();
        for (index, len) in (0..).zip([1500, 1500, 1500, 9000, 10]) {
            log.blocking_append([entry(1, index, len)]).await.unwrap();
        }
        for (start, expected) in [(0, 2), (2, 1), (3, 1), (4, 1)] {
            assert_eq!(log.limited_get_log_entries(start, 5).await.unwrap().len(), expected, "from {start}");
        }
    }
}

#[tokio::test]
async fn a_log_survives_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let vote = Vote { leader_id: LeaderId::new(3, ReplicaId(1)), committed: true };
    {
        let (db, log) = reopen(dir.path(), 1 << 20);
        let mut log = log.unwrap();
        assert!(log.is_empty());
        log.blocking_append((0..20).map(|index| entry(1, index, 0))).await.unwrap();
        log.truncate_after(Some(log_id(1, 14))).await.unwrap();
        log.blocking_append((15..18).map(|index| entry(2, index, 0))).await.unwrap();
        log.save_committed(Some(log_id(2, 16))).await.unwrap();
        log.purge(log_id(1, 4)).await.unwrap();
        log.save_vote(&vote).await.unwrap();
        assert!(log.state_for_reads().elected_vote(ReplicaId(1)).is_some());
        db.close();
    }
    let (_db, log) = reopen(dir.path(), 1 << 20);
    let mut log = log.unwrap();
    assert_eq!(log.vote(), Some(vote));
    assert!(log.state_for_reads().elected_vote(ReplicaId(1)).is_none(), "it was elected in an earlier run");
    assert_eq!(log.read_committed().await.unwrap(), Some(log_id(2, 16)));
    let state = log.get_log_state().await.unwrap();
    assert_eq!((state.last_purged_log_id, state.last_log_id), (Some(log_id(1, 4)), Some(log_id(2, 17))));
    let entries = log.try_get_log_entries(..).await.unwrap();
    let expected: Vec<_> = (5..15).map(|i| entry(1, i, 0)).chain((15..18).map(|i| entry(2, i, 0))).collect();
    assert_eq!(
        entries.iter().map(|entry| entry.log_id).collect::<Vec<_>>(),
        expected.iter().map(|entry| entry.log_id).collect::<Vec<_>>()
    );
}

#[tokio::test]
async fn a_snapshot_ahead_of_the_log_leaves_an_empty_log_behind_it() {
    let dir = tempfile::tempdir().unwrap();
    {
        let (_db, log) = reopen(dir.path(), 1 << 20);
        let mut log = log.unwrap();
        log.blocking_append((0..5).map(|index| entry(3, index, 0))).await.unwrap();
        log.purge(log_id(2, 40)).await.unwrap();
        log.blocking_append([entry(4, 41, 0)]).await.unwrap();
    }
    let (_db, log) = reopen(dir.path(), 1 << 20);
    let mut log = log.unwrap();
    assert_eq!(indexes(&mut log, 0..100).await, [41]);
    assert_eq!(log.get_log_state().await.unwrap().last_purged_log_id, Some(log_id(2, 40)));
}

#[tokio::test]
async fn uncached_entries_are_readable_after_a_purge() {
    let dir = tempfile::tempdir().unwrap();
    {
        let (_db, log) = reopen(dir.path(), 1 << 20);
        log.unwrap().blocking_append((0..10).map(|index| entry(1, index, 0))).await.unwrap();
    }
    let (_db, log) = reopen(dir.path(), 1 << 20);
    let mut log = log.unwrap();
    log.purge(log_id(1, 4)).await.unwrap();
    assert_eq!(indexes(&mut log, 0..20).await, [5, 6, 7, 8, 9]);
    log.truncate_after(Some(log_id(1, 7))).await.unwrap();
    assert_eq!(indexes(&mut log, 0..20).await, [5, 6, 7]);
    log.blocking_append([entry(2, 8, 0)]).await.unwrap();
    assert_eq!(indexes(&mut log, 0..20).await, [5, 6, 7, 8]);
}

/// Runs `test` on a log whose entries are not cached. With one blocking thread, a test can delay the scans.
fn with_ten_entries_on_disk(test: impl AsyncFnOnce(RaftLogStore)) {
    let dir = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).enable_all().build().unwrap();
    runtime.block_on(async {
        {
            let (_db, log) = reopen(dir.path(), 1 << 20);
            log.unwrap().blocking_append((0..10).map(|index| entry(1, index, 0))).await.unwrap();
        }
        let (_db, log) = reopen(dir.path(), 1 << 20);
        test(log.unwrap()).await;
    });
}

#[test]
fn a_read_that_a_truncation_overtakes_returns_the_remaining_entries() {
    with_ten_entries_on_disk(async |mut log| {
        // The read queues behind this.
        let (release, released) = std::sync::mpsc::channel::<()>();
        drop(runtime::spawn_blocking(move || released.recv()));
        let mut reader = log.clone();
        let mut read = std::pin::pin!(indexes(&mut reader, 0..10));
        assert!(futures::poll!(&mut read).is_pending());
        log.truncate_after(Some(log_id(1, 2))).await.unwrap();
        drop(release);
        assert_eq!(read.await, [0, 1, 2]);
        assert!(!log.is_damaged());
    });
}

#[test]
fn a_read_that_a_purge_overtakes_between_two_scans_returns_the_remaining_entries() {
    with_ten_entries_on_disk(async |mut log| {
        log.blocking_append((10..20).map(|index| entry(1, index, 0))).await.unwrap();
        let (release, released) = std::sync::mpsc::channel::<()>();
        drop(runtime::spawn_blocking(move || released.recv()));
        let mut reader = log.clone();
        let mut read = std::pin::pin!(indexes(&mut reader, 0..20));
        assert!(futures::poll!(&mut read).is_pending());
        drop(release);
        // The read's first scan finishes before this task does.
        runtime::spawn_blocking(|| ()).await.unwrap();
        log.purge(log_id(1, 14)).await.unwrap();
        assert_eq!(read.await, [15, 16, 17, 18, 19]);
        assert!(!log.is_damaged());
    });
}

#[tokio::test]
async fn an_entry_that_cannot_be_decoded_damages_the_log_when_it_is_read() {
    let dir = tempfile::tempdir().unwrap();
    {
        let (db, log) = reopen(dir.path(), 1 << 20);
        log.unwrap().blocking_append((0..10).map(|index| entry(1, index, 0))).await.unwrap();
        let (head, _) = codec::encode_entry_parts(&entry(1, 4, 0)).unwrap();
        db.database()
            .put_cf(&db.log_family().unwrap(), keys::log_entry_key(GroupId(1), ReplicaId(1), 4), head)
            .unwrap();
    }
    let (_db, log) = reopen(dir.path(), 1 << 20);
    let mut log = log.unwrap();
    assert_eq!(indexes(&mut log, 5..20).await, [5, 6, 7, 8, 9]);
    assert!(!log.is_damaged());
    assert!(log.try_get_log_entries(..).await.is_err() && log.is_damaged());
}

#[tokio::test]
async fn a_log_shorter_than_recorded_or_with_a_gap_is_refused() {
    for lost in [9, 4] {
        let dir = tempfile::tempdir().unwrap();
        {
            let (db, log) = reopen(dir.path(), 1 << 20);
            log.unwrap().blocking_append((0..10).map(|index| entry(1, index, 0))).await.unwrap();
            let family = db.log_family().unwrap();
            db.database().delete_cf(&family, keys::log_entry_key(GroupId(1), ReplicaId(1), lost)).unwrap();
        }
        let (_db, log) = reopen(dir.path(), 1 << 20);
        let error = log.err().expect("a refusal");
        assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{error}");
    }
}

#[tokio::test]
async fn replicas_of_one_disk_do_not_see_each_other() {
    let dir = tempfile::tempdir().unwrap();
    let db = try_open_db(disk(1), dir.path()).unwrap();
    let mut logs = BTreeMap::new();
    for (group, replica) in [(1, 1), (1, 2), (2, 1)] {
        let log = RaftLogStore::open(db.clone(), GroupId(group), ReplicaId(replica), &RaftSettings::default()).unwrap();
        logs.insert((group, replica), log);
    }
    let first = logs.get_mut(&(1, 1)).unwrap().clone();
    let others = logs;
    first.clone().blocking_append((0..10).map(|index| entry(1, index, 0))).await.unwrap();
    first.clone().truncate_after(None).await.unwrap();
    for ((group, replica), mut log) in others {
        log.blocking_append([entry(1, 0, 0)]).await.unwrap();
        drop(log);
        let mut log =
            RaftLogStore::open(db.clone(), GroupId(group), ReplicaId(replica), &RaftSettings::default()).unwrap();
        assert_eq!(indexes(&mut log, 0..9).await, [0]);
    }
}
