//! Tests of admin command output in a multi-node cluster.

use std::time::Duration;

use super::TestCluster;
use super::leases::metadata_leader;
use crate::harness::{eventually, seeded_body};

const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread")]
async fn third_copies_in_flight_leave_a_cluster_healthy() {
    let cluster = TestCluster::start(3, &["--metadata-groups", "1"]).await;
    let s3 = cluster.s3();
    s3.create_bucket("steady").await;
    eventually("healthy with a queue", WAIT_TIMEOUT, async || {
        cluster.wait_until_healthy(WAIT_TIMEOUT).await;
        let paused_node = (metadata_leader(&cluster).await + rand::random_range(1..3_usize)) % 3;
        cluster.pause(paused_node);
        // The PUT may hang if the paused node leads the root group or has just become the leader.
        drop(
            tokio::time::timeout(
                Duration::from_secs(1),
                s3.try_put("steady", "key", seeded_body(rand::random(), 20_000)),
            )
            .await,
        );
        cluster.resume(paused_node);
        cluster.status().await.is_some_and(|status| status["health"] == "healthy" && status["queued_repairs"] != 0)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_of_the_collector_reaches_all_nodes_or_fails() {
    let mut cluster = TestCluster::start(3, &["--metadata-groups", "1"]).await;
    let gc_reports = async |cluster: &TestCluster, code: i32, done_count: usize| {
        let (status, output) = cluster.run_cli(&["gc", "run"]).await;
        (status, output.matches(" done ").count(), output.matches("no response").count())
            == (code, done_count, 3 - done_count)
    };
    eventually("all disks are scanned", WAIT_TIMEOUT, || gc_reports(&cluster, 0, 3)).await;
    cluster.kill(2);
    eventually("the remaining disks are scanned", WAIT_TIMEOUT, || gc_reports(&cluster, 1, 2)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_drain_that_puts_two_voters_on_one_machine_warns() {
    let mut cluster = TestCluster::start_single_node(&["--metadata-groups", "1"]).await;
    let first_node = cluster.status().await.expect("a status")["nodes"][0]["id"].to_string();
    let second_disk = cluster.directory.path().join("second");
    cluster.add_node().await;
    cluster.add_node_with(&[second_disk.to_str().expect("text")]).await;
    cluster.wait_until_healthy(WAIT_TIMEOUT).await;
    let warns = async |arguments: &[&str], expected: bool| {
        let (code, output) = cluster.run_cli(arguments).await;
        code == 0 && output.contains("one machine gets two voters") == expected
    };
    for (action, expected) in [("drain", true), ("undrain", false)] {
        eventually(action, WAIT_TIMEOUT, async || warns(&["node", action, &first_node], expected).await).await;
        eventually("the status", WAIT_TIMEOUT, || warns(&["status"], expected)).await;
    }
}
