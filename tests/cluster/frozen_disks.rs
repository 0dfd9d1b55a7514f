//! Freezes the file systems of a cluster for minutes, under load, and checks that no restart is needed afterwards.

use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;

use super::TestCluster;
use crate::harness::{LoopDisk, eventually, seeded_body};
use crate::hung::FrozenFileSystem;

const NODES: usize = 3;
const CLIENTS: u64 = 4;
const BUCKET: &str = "frozen";
/// Long enough to fill a queue of thousands of slots at the rate of Raft's timers.
const FREEZE_TIME: Duration = Duration::from_secs(220);
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);

/// Returns an inline or a chunked object.
fn body(number: u64) -> Vec<u8> {
    seeded_body(number, if number.is_multiple_of(3) { 200_000 } else { 1_000 })
}

async fn assert_recovers_from_long_freeze(frozen_nodes: usize) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let disks = (0..NODES).map(|node| LoopDisk::mount(&directory, &format!("node{node}"), 1024));
    let Some(disks) = disks.collect::<Option<Vec<_>>>() else {
        return eprintln!("skipped: a file system of its own cannot be mounted here");
    };
    let mut cluster = TestCluster::start_in(disks.iter().map(|disk| disk.path.clone()).collect(), &[]).await;
    let s3 = cluster.s3();
    s3.create_bucket(BUCKET).await;
    let acknowledged = Mutex::new(Vec::new());
    let write = async |client: u64| {
        for number in (client..).step_by(CLIENTS as usize) {
            if s3.try_put(BUCKET, &number.to_string(), body(number)).await.is_ok_and(|status| status.is_success()) {
                acknowledged.lock().push(number);
            }
            // Pace the writes, so that the backlog to repair does not depend on the machine's speed.
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    };
    let wait_for_writes = async || {
        let goal = acknowledged.lock().len() + 20;
        eventually("writes succeed", RECOVERY_TIMEOUT, async || acknowledged.lock().len() >= goal).await;
    };
    let freeze_and_thaw = async {
        wait_for_writes().await;
        let frozen: Vec<_> = disks.iter().take(frozen_nodes).map(FrozenFileSystem::freeze).collect();
        if frozen_nodes < NODES {
            // A healthy node hands over its groups, so that the frozen replicas block while they save their votes.
            cluster.terminate(NODES - 1).await;
            cluster.restart(NODES - 1);
        }
        tokio::time::sleep(FREEZE_TIME).await;
        drop(frozen);
        eventually("every disk is back", RECOVERY_TIMEOUT, async || cluster.count_disks_up().await == NODES).await;
        wait_for_writes().await;
    };
    tokio::select! {
        _ = join_all((0..CLIENTS).map(&write)) => {}
        () = freeze_and_thaw => {}
    }

    for number in acknowledged.into_inner() {
        assert!(s3.get(BUCKET, &number.to_string()).await == Some(body(number)), "object {number}");
    }
    cluster.wait_until_healthy(RECOVERY_TIMEOUT).await;
    cluster.try_cli(&["fsck", "--verify"]).await.expect("it is clean");
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_disk_that_was_frozen_for_minutes_returns_without_a_restart() {
    assert_recovers_from_long_freeze(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_cluster_whose_disks_were_all_frozen_for_minutes_returns_without_a_restart() {
    assert_recovers_from_long_freeze(NODES).await;
}
