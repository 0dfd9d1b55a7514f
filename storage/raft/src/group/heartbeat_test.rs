//! Tests of quiescence: which idle groups stop their heartbeats, and that they still work normally.

use std::collections::BTreeSet;

use cairn_storage_base::types::{ClusterId, ReplicaId};
use openraft::Instant;
use openraft::type_config::alias::InstantOf;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::*;
use crate::consensus::{RaftTypes, codec};
use crate::testing::*;
use crate::{RaftTransport, ReplicaOrigin};

fn leader(process: &RaftTestProcess) -> Arc<Replica> {
    process.replicas.registry.find_replica(GROUP, ReplicaId(process.leader().unwrap())).unwrap()
}

/// Returns when a majority last acknowledged the leader.
fn last_quorum_ack(leader: &Replica) -> Option<InstantOf<RaftTypes>> {
    leader.with_metrics(|now| now.last_quorum_acked.as_ref().map(|at| **at))
}

/// Returns a group that has been quiescent for longer than the election timeout, and its term.
async fn quiescent_group() -> (RaftTestProcess, u64) {
    // Make the quiescent interval longer than the heartbeat interval, as in production.
    let process = RaftTestProcess::with_group(
        &[1, 2, 3],
        RaftSettings { upkeep_every: Duration::from_millis(250), ..test_settings() },
    )
    .await;
    process.submit_operation(0).await;
    let is_quiescent =
        |replica: &Arc<Replica>| replica.heartbeat.idle_intervals.load(Relaxed) == IDLE_INTERVALS_TO_QUIESCE;
    process.wait_until("quiescence", |process| process.replicas.registry.all_replicas().iter().any(is_quiescent)).await;
    let leader = leader(&process);
    let term = leader.status().term;
    let silence = Duration::from_millis(3 * test_settings().election_max_ms);
    process.wait_until("silence", |_| last_quorum_ack(&leader).is_some_and(|at| at.elapsed() > silence)).await;
    assert_eq!(leader.term_if_leader(), Some(term));
    (process, term)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quiescent_group_serves_reads_and_accepts_a_command_at_the_first_attempt() {
    let (process, term) = quiescent_group().await;
    assert!(process.has_operation(0).await);
    let envelope = envelope(1, 0);
    let encoded = codec::encode_envelope(&envelope).unwrap();
    leader(&process)
        .propose_and_await_apply(envelope, encoded, cairn_storage_base::types::ClusterLevel::NEWEST)
        .await
        .unwrap()
        .unwrap();
    assert!(process.has_operation(1).await);
    assert_eq!(leader(&process).term_if_leader(), Some(term));
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quiescent_group_takes_a_new_member() {
    let (mut process, term) = quiescent_group().await;
    process.start_replica(4, ReplicaOrigin::New).await;
    process.replicas.add_learner(GROUP, ReplicaId(4), disk(4)).await.unwrap();
    process.wait_until_caught_up(4).await;
    assert_eq!((process.operation_count_on(4), process.status(4).term), (1, term));
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quiescent_group_that_loses_its_leader_elects_another_without_a_request() {
    let (process, _) = quiescent_group().await;
    let lost = process.leader().unwrap();
    process.dbs[&lost].mark_failed("it was pulled out");
    process.wait_until("another leader", |process| process.leader().is_some_and(|leader| leader != lost)).await;
    assert!(process.has_operation(0).await);
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quiescent_group_keeps_its_leader_when_it_loses_a_follower() {
    let (process, term) = quiescent_group().await;
    let lost = (1..=3).find(|number| Some(*number) != process.leader()).unwrap();
    process.dbs[&lost].mark_failed("it was pulled out");
    sleep(Duration::from_millis(4 * test_settings().election_max_ms)).await;
    assert_eq!(leader(&process).term_if_leader(), Some(term));
    process.submit_operation(1).await;
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quiescent_group_transfers_leadership() {
    let (process, _) = quiescent_group().await;
    let next = (1..=3).find(|number| Some(*number) != process.leader()).unwrap();
    process.replicas.transfer_leadership(GROUP, ReplicaId(next)).await;
    process.wait_until("the next leader", |process| process.leader() == Some(next)).await;
    process.submit_operation(1).await;
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quiescent_leader_that_hangs_is_replaced_on_the_next_request() {
    let (process, _) = quiescent_group().await;
    let hanging = leader(&process);
    let (release, released) = std::sync::mpsc::channel::<()>();
    let hang = move |_: &_| tokio::task::block_in_place(move || released.recv().unwrap_or(()));
    hanging.raft.external_request(hang).await.unwrap();
    process.submit_operation(1).await;
    assert_ne!(process.leader(), Some(hanging.id.0));
    drop((release, hanging));
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_with_a_member_elsewhere_keeps_its_heartbeats() {
    let network = Arc::new(TestNetwork::default());
    let cluster = ClusterId::random();
    let mut processes = Vec::new();
    for numbers in [&[1, 2][..], &[3]] {
        let transport: Arc<dyn RaftTransport> = network.clone();
        let mut process = RaftTestProcess::new(cluster, tempfile::tempdir().unwrap(), Some(transport), test_settings());
        for number in numbers {
            process.start_replica(*number, ReplicaOrigin::New).await;
            network.connect(disk(*number), &process.replicas);
        }
        processes.push(process);
    }
    processes[0].replicas.initialize_group(GROUP, members(&[1, 2, 3])).await.unwrap();
    processes[0].submit_operation(0).await;
    let replicas: Vec<_> = processes.iter().flat_map(|process| process.replicas.registry.all_replicas()).collect();
    sleep(Duration::from_millis(test_settings().heartbeat_ms * 2 * u64::from(IDLE_INTERVALS_TO_QUIESCE))).await;
    let ack_times = Mutex::new(BTreeSet::new());
    let is_confirmed_often = |_: &RaftTestProcess| {
        let mut ack_times = ack_times.lock();
        ack_times.extend(replicas.iter().filter_map(|replica| replica.term_if_leader().zip(last_quorum_ack(replica))));
        ack_times.last().is_some_and(|last| ack_times.iter().filter(|one| one.0 == last.0).count() >= 10)
    };
    processes[0].wait_until("ten acknowledgements in one term", is_confirmed_often).await;
    assert!(replicas.iter().all(|replica| replica.heartbeat.idle_intervals.load(Relaxed) == 0));
    drop(replicas);
    for process in processes {
        process.replicas.shutdown().await;
    }
}
