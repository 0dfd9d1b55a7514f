//! Tests of recovery from a survivor whose state is ahead of its log.

use super::*;
use crate::ReplicaOrigin;
use crate::consensus::codec::FormatError;
use crate::testing::*;

#[test]
fn an_unknown_error_is_not_damage() {
    let is_damage = |error: io::Error| SoleVoterError::from_io(GroupId(0), ReplicaId(1), &error).is_damage();
    assert!(is_damage(FormatError::new("the log", "a key is damaged").into()));
    assert!(!is_damage(io::Error::other("Resource busy")) && !is_damage(io::ErrorKind::OutOfMemory.into()));
}

/// A group of which replica 1 alone survives. It has applied `lost_entries` more entries than its log holds.
struct Survivor {
    process: RaftTestProcess,
    log: RaftLogStore,
    applied: LogId,
}

impl Survivor {
    /// The last three entries are a joint membership, the membership of replicas 1 to 3, and operation 1.
    async fn with_short_log(lost_entries: u64) -> Self {
        let mut process = RaftTestProcess::with_group(&[1, 2], test_settings()).await;
        process.start_replica(3, ReplicaOrigin::New).await;
        process.submit_operation(0).await;
        process.replicas.change_membership(GROUP, members(&[1, 2, 3])).await.unwrap();
        process.submit_operation(1).await;
        process.wait_until("the operations", |process| process.operation_count_on(1) == 2).await;
        process.replicas.registry.stop_replicas(|_| true).await;
        let stopped =
            StoppedReplica::open(process.dbs[&1].clone(), &*toy_store_factory(), GROUP, ReplicaId(1)).unwrap();
        let (mut log, applied) = (stopped.log, stopped.applied.unwrap());
        let index = applied.index() - lost_entries;
        let last = log.try_get_log_entries(index..=index).await.unwrap()[0].log_id;
        log.save_committed(Some(last)).await.unwrap();
        log.truncate_after(Some(last)).await.unwrap();
        Self { process, log, applied }
    }

    async fn assert_recovers(self) {
        let Self { process, applied, .. } = self;
        let (db, stores) = (process.dbs[&1].clone(), toy_store_factory());
        let view = read_replica_view(db.clone(), &*stores, GROUP, ReplicaId(1)).await.unwrap();
        assert_eq!(
            (view.last, view.voters, view.is_joint),
            (term_and_index(Some(applied)), members(&[1, 2, 3]), false)
        );
        for _ in 0..2 {
            make_only_voter(db.clone(), &*stores, GROUP, ReplicaId(1)).await.unwrap();
        }
        process.replicas.start_replica(db, GROUP, ReplicaId(1), ReplicaOrigin::Existing).await.unwrap();
        process.submit_operation(2).await;
        assert_eq!((process.status(1).voters, process.operation_count_on(1)), (vec![ReplicaId(1)], 3));
        process.replicas.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_survivor_that_applied_more_than_its_log_holds_leads_its_group() {
    for lost_entries in 0..=3 {
        Survivor::with_short_log(lost_entries).await.assert_recovers().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovery_that_left_its_membership_below_the_applied_index_can_be_repeated() {
    for lost_entries in [1, 3] {
        let mut survivor = Survivor::with_short_log(lost_entries).await;
        let vote = Vote::new(TERM_GAP, ReplicaId(1));
        let alone = Membership::new(vec![BTreeSet::from([ReplicaId(1)])], members(&[1])).unwrap();
        let log_id = LogId::new(vote.leader_id, survivor.applied.index() - lost_entries + 1);
        survivor.log.append([Entry { log_id, payload: Payload::Membership(alone) }], IOFlushed::noop()).await.unwrap();
        survivor.log.save_vote(&vote).await.unwrap();
        survivor.assert_recovers().await;
    }
}
