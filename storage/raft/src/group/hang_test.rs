//! Tests of disks that hang for long. openraft's notification channel is tiny here, so that it fills at once.

use std::sync::Arc;
use std::time::Duration;

use cairn_storage_api::client::MetaService;
use cairn_storage_base::types::ReplicaId;
use tokio::time::sleep;

use super::replica::MAX_UNAPPLIED_BYTES;
use crate::ReplicaOrigin;
use crate::disk_db::writer::RaftLogWriter;
use crate::testing::*;

/// The hang of a disk. It ends when this is dropped, so that a test that fails can still close the disk.
struct DiskHang(Arc<RaftLogWriter>);

impl Drop for DiskHang {
    fn drop(&mut self) {
        self.0.set_hung(false);
    }
}

/// Blocks the replica on a disk that hangs: it votes for a new candidate, and waits until the vote is saved.
fn hang_while_voting(process: &RaftTestProcess, number: u64) -> DiskHang {
    let writer = process.dbs[&number].writer().clone();
    writer.set_hung(true);
    let replica = process.replicas.registry.find_replica(GROUP, ReplicaId(number)).unwrap();
    let vote = crate::consensus::Vote::new(replica.status().term + 1, ReplicaId(9));
    let mut request = openraft::raft::VoteRequest::new(vote, replica.log.last_log_id());
    request.leadership_transfer_from = replica.log.vote();
    let raft = replica.raft.clone();
    tokio::spawn(async move { raft.vote(request).await });
    DiskHang(writer)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disks_that_were_abandoned_during_a_hang_open_again_after_it() {
    let mut process = RaftTestProcess::with_group(&[1, 2, 3], test_settings()).await;
    process.submit_operation(0).await;
    for number in 1..=3 {
        process.wait_until_caught_up(number).await;
    }
    let hangs = [1, 2, 3].map(|number| hang_while_voting(&process, number));
    // Let the timers fire for several election timeouts.
    sleep(Duration::from_millis(4 * test_settings().election_max_ms)).await;
    let mut closing = Vec::new();
    for number in std::mem::take(&mut process.dbs).into_keys() {
        let replicas = process.replicas.clone();
        closing.push(tokio::spawn(async move { replicas.stop_disk_replicas_and_close(disk(number)).await }));
    }
    process.wait_until("the replicas to be abandoned", |process| process.replicas.replica_statuses().is_empty()).await;
    drop(hangs);
    for close in closing {
        close.await.unwrap();
    }
    for number in 1..=3 {
        process.start_replica(number, ReplicaOrigin::Existing).await;
    }
    process.submit_operation(1).await;
    assert!(process.has_operation(0).await);
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_still_hangs_does_not_keep_its_leaders_disk_open() {
    let mut process = RaftTestProcess::with_group(&[1, 2, 3], test_settings()).await;
    process.submit_operation(0).await;
    let leader = process.leader().unwrap();
    let hung = leader % 3 + 1;
    process.wait_until_caught_up(hung).await;
    let hang = hang_while_voting(&process, hung);
    process.submit_operation(1).await;
    process.replicas.stop_replica(GROUP, ReplicaId(hung)).await;

    process.remove_disk(leader).await;
    process.start_replica(leader, ReplicaOrigin::Existing).await;
    process.submit_operation(2).await;
    drop(hang);
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_cannot_apply_accepts_a_bounded_backlog_and_catches_up_later() {
    const COMMAND_BYTES: usize = 512 << 10;
    let process = RaftTestProcess::with_group(&[1, 2, 3], test_settings()).await;
    process.submit_operation(0).await;
    let slow = process.leader().unwrap() % 3 + 1;
    let gate = process.replicas.registry.find_replica(GROUP, ReplicaId(slow)).unwrap().apply_gate.clone();
    gate.pause_for_export(1, 0, Duration::from_secs(3600)).unwrap();
    let commands = (2 * MAX_UNAPPLIED_BYTES / COMMAND_BYTES) as u64;
    for number in 1..=commands {
        process.replicas.command(GROUP, envelope(number, COMMAND_BYTES)).await.unwrap().unwrap();
    }
    let accepted_bytes = process.status(slow).log_bytes as usize;
    assert!(accepted_bytes < MAX_UNAPPLIED_BYTES * 7 / 4, "{accepted_bytes}");
    gate.resume(None);
    process.wait_until("all commands", |process| process.operation_count_on(slow) == commands + 1).await;
    process.replicas.shutdown().await;
}
