//! Tests of elections right after a restart. The timeouts are so long that no timer can start one.

use std::time::Instant;

use cairn_storage_base::lease::KEY_LEASE_DURATION;
use openraft::raft::VoteRequest;

use super::*;
use crate::consensus::Vote;
use crate::lease::MAX_CLOCK_DRIFT;
use crate::testing::*;
use crate::{RaftSettings, ReplicaOrigin};

const HOUR_MS: u64 = 60 * 60 * 1000;

/// Forms a group of `voters`, stores an operation, and restarts the process with only the replicas `started`.
async fn restarted_process(voters: &[u64], started: &[u64]) -> RaftTestProcess {
    let process = RaftTestProcess::with_group(voters, test_settings()).await;
    process.submit_operation(1).await;
    for voter in voters {
        process.wait_until_caught_up(*voter).await;
    }
    process.replicas.shutdown().await;
    let RaftTestProcess { cluster, dir, replicas, dbs } = process;
    drop((replicas, dbs));
    let slow = RaftSettings {
        heartbeat_ms: HOUR_MS,
        election_min_ms: 4 * HOUR_MS,
        election_max_ms: 5 * HOUR_MS,
        ..test_settings()
    };
    let mut process = RaftTestProcess::new(cluster, dir, None, slow);
    for number in started {
        process.start_replica(*number, ReplicaOrigin::Existing).await;
    }
    process
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_within_one_process_does_not_wait_for_an_election_timeout() {
    for voters in [&[1][..], &[1, 2], &[1, 2, 3]] {
        let process = restarted_process(voters, voters).await;
        process.replicas.elect_local_groups().await;
        process.submit_operation(2).await;
        assert!(process.has_operation(1).await && process.has_operation(2).await);
        assert!(
            !is_whole_restarted_group(&process.replicas.registry.group_replicas(GROUP)).await,
            "it has a leader now"
        );
        process.replicas.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_majority_without_the_remaining_voter_keeps_waiting() {
    let process = restarted_process(&[1, 2, 3], &[1, 2]).await;
    let replicas = process.replicas.registry.group_replicas(GROUP);
    assert!(!is_whole_restarted_group(&replicas).await);
    process.replicas.elect_local_groups().await;
    let is_follower = |replica: &&Arc<Replica>| replica.log.vote().unwrap().leader_id.node_id != replica.id;
    let follower = replicas.iter().find(is_follower).unwrap();
    let request = VoteRequest::new(Vote::new(1000, ReplicaId(9)), follower.log.last_log_id());
    assert!(!follower.raft.vote(request).await.unwrap().vote_granted, "its promise outlasts the restart");
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_that_restart_beside_a_running_leader_keep_waiting() {
    let mut process = RaftTestProcess::with_group(&[1, 2, 3], test_settings()).await;
    process.submit_operation(1).await;
    let leader = process.leader().unwrap();
    for follower in (1..=3).filter(|number| *number != leader) {
        process.wait_until_caught_up(follower).await;
        process.remove_disk(follower).await;
        process.start_replica(follower, ReplicaOrigin::Existing).await;
    }
    assert!(!is_whole_restarted_group(&process.replicas.registry.group_replicas(GROUP)).await);
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_restarts_on_an_open_database_waits_for_its_key_leases() {
    let process = RaftTestProcess::with_group(&[1], test_settings()).await;
    let id = process.replicas.registry.group_replicas(GROUP)[0].id;
    // Let a wait that is counted from the opening of the database expire.
    tokio::time::sleep(KEY_LEASE_DURATION * MAX_CLOCK_DRIFT).await;
    process.replicas.stop_replica(GROUP, id).await;
    let stopped = Instant::now();
    process.replicas.start_replica(process.dbs[&1].clone(), GROUP, id, ReplicaOrigin::Existing).await.unwrap();
    process.replicas.elect_local_groups().await;
    process.replicas.registry.group_replicas(GROUP)[0].log.leases().relinquish_and_await_expiry().await;
    assert!(stopped.elapsed() >= KEY_LEASE_DURATION * MAX_CLOCK_DRIFT);
    process.replicas.shutdown().await;
}
