//! Tests of quiescence: which idle groups stop their heartbeats, and that they still work normally.

use std::collections::BTreeSet;

use cairn_storage_base::types::{ClusterId, ReplicaId};
use openraft::Instant;
use openraft::type_config::alias::InstantOf;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::*;
use crate::consensus::{Consensus, codec};
use crate::testing::*;
use crate::{Origin, RemoteTransport};

fn leader(process: &Process) -> Arc<Replica> {
    process.replicas.inner.find(GROUP, ReplicaId(process.leader().unwrap())).unwrap()
}

/// Returns when a majority last acknowledged the leader.
fn confirmed(leader: &Replica) -> Option<InstantOf<Consensus>> {
    leader.metrics(|now| now.last_quorum_acked.as_ref().map(|at| **at))
}

/// Returns a group that has been quiescent for longer than the election timeout, and its term.
async fn quiescent() -> (Process, u64) {
    // Make the quiescent interval longer than the heartbeat interval, as in production.
    let process =
        Process::formed(&[1, 2, 3], Settings { upkeep_every: Duration::from_millis(250), ..settings() }).await;
    process.put(0).await;
    let is_quiescent = |replica: &Arc<Replica>| replica.pulse.quiet.load(Relaxed) == QUIET;
    process.until("quiescence", |process| process.replicas.inner.all().iter().any(is_quiescent)).await;
    let leader = leader(&process);
    let (term, silence) = (leader.status().term, Duration::from_millis(3 * settings().election_max_ms));
    process.until("silence", |_| confirmed(&leader).is_some_and(|at| at.elapsed() > silence)).await;
    assert_eq!(leader.leads(), Some(term));
    (process, term)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quiescent_group_serves_reads_and_accepts_a_command_at_the_first_attempt() {
    let (process, term) = quiescent().await;
    assert!(process.holds(0).await);
    let envelope = envelope(1, 0);
    let encoded = codec::encode_envelope(&envelope).unwrap();
    leader(&process).propose(envelope, encoded, cairn_storage_base::types::Level::NEWEST).await.unwrap().unwrap();
    assert!(process.holds(1).await);
    assert_eq!(leader(&process).leads(), Some(term));
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quiescent_group_takes_a_new_member() {
    let (mut process, term) = quiescent().await;
    process.start(4, Origin::New).await;
    process.replicas.add_learner(GROUP, ReplicaId(4), disk(4)).await.unwrap();
    process.until_caught_up(4).await;
    assert_eq!((process.count_on(4), process.status(4).term), (1, term));
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quiescent_group_that_loses_its_leader_elects_another_without_a_request() {
    let (process, _) = quiescent().await;
    let lost = process.leader().unwrap();
    process.dbs[&lost].fail("it was pulled out");
    process.until("another leader", |process| process.leader().is_some_and(|leader| leader != lost)).await;
    assert!(process.holds(0).await);
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quiescent_group_keeps_its_leader_when_it_loses_a_follower() {
    let (process, term) = quiescent().await;
    let lost = (1..=3).find(|number| Some(*number) != process.leader()).unwrap();
    process.dbs[&lost].fail("it was pulled out");
    sleep(Duration::from_millis(4 * settings().election_max_ms)).await;
    assert_eq!(leader(&process).leads(), Some(term));
    process.put(1).await;
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quiescent_group_transfers_leadership() {
    let (process, _) = quiescent().await;
    let next = (1..=3).find(|number| Some(*number) != process.leader()).unwrap();
    process.replicas.hand_over(GROUP, ReplicaId(next)).await;
    process.until("the next leader", |process| process.leader() == Some(next)).await;
    process.put(1).await;
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quiescent_leader_that_hangs_is_replaced_on_the_next_request() {
    let (process, _) = quiescent().await;
    let hanging = leader(&process);
    let (release, released) = std::sync::mpsc::channel::<()>();
    let hang = move |_: &_| tokio::task::block_in_place(move || released.recv().unwrap_or(()));
    hanging.raft.external_request(hang).await.unwrap();
    process.put(1).await;
    assert_ne!(process.leader(), Some(hanging.id.0));
    drop((release, hanging));
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_with_a_member_elsewhere_keeps_its_heartbeats() {
    let (wires, cluster) = (Arc::new(TestNetwork::default()), ClusterId::random());
    let mut processes = Vec::new();
    for numbers in [&[1, 2][..], &[3]] {
        let transport: Arc<dyn RemoteTransport> = wires.clone();
        let mut process = Process::of(cluster, tempfile::tempdir().unwrap(), Some(transport), settings());
        for number in numbers {
            process.start(*number, Origin::New).await;
            wires.connect(disk(*number), &process.replicas);
        }
        processes.push(process);
    }
    processes[0].replicas.initialize(GROUP, members(&[1, 2, 3])).await.unwrap();
    processes[0].put(0).await;
    let replicas: Vec<_> = processes.iter().flat_map(|process| process.replicas.inner.all()).collect();
    for replica in &replicas {
        // Otherwise the ticks that run briefly after each election could be mistaken for these heartbeats.
        replica.raft.runtime_config().heartbeat(false);
    }
    sleep(Duration::from_millis(settings().heartbeat_ms * 2 * u64::from(QUIET))).await;
    let seen = Mutex::new(BTreeSet::new());
    let is_confirmed_often = |_: &Process| {
        let mut seen = seen.lock();
        seen.extend(replicas.iter().filter_map(|replica| replica.leads().zip(confirmed(replica))));
        seen.last().is_some_and(|last| seen.iter().filter(|one| one.0 == last.0).count() >= 10)
    };
    processes[0].until("ten acknowledgements in one term", is_confirmed_often).await;
    assert!(replicas.iter().all(|replica| replica.pulse.quiet.load(Relaxed) == 0));
    drop(replicas);
    for process in processes {
        process.replicas.shutdown().await;
    }
}
