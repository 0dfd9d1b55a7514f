//! Tests of admin command output in a multi-node cluster.

use std::time::Duration;

use super::Cluster;
use super::leases::leader;
use crate::harness::{body, eventually};

const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread")]
async fn third_copies_in_flight_leave_a_cluster_healthy() {
    let cluster = Cluster::start(3, &["--metadata-groups", "1"]).await;
    let s3 = cluster.s3();
    s3.create_bucket("steady").await;
    eventually("healthy with a queue", WAIT_TIMEOUT, async || {
        cluster.wait_until_healthy(WAIT_TIMEOUT).await;
        let late = (leader(&cluster).await + rand::random_range(1..3_usize)) % 3;
        cluster.freeze(late);
        // The PUT may hang if the paused node leads the root group or has just become the leader.
        drop(
            tokio::time::timeout(Duration::from_secs(1), s3.try_put("steady", "key", body(rand::random(), 20_000)))
                .await,
        );
        cluster.thaw(late);
        cluster.status().await.is_some_and(|status| status["health"] == "healthy" && status["queued_repairs"] != 0)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_of_the_collector_reaches_all_nodes_or_fails() {
    let mut cluster = Cluster::start(3, &["--metadata-groups", "1"]).await;
    let says = async |cluster: &Cluster, code: i32, done: usize| {
        let (status, said) = cluster.run(&["gc", "run"]).await;
        (status, said.matches(" done ").count(), said.matches("no response").count()) == (code, done, 3 - done)
    };
    eventually("all disks are scanned", WAIT_TIMEOUT, || says(&cluster, 0, 3)).await;
    cluster.kill(2);
    eventually("the remaining disks are scanned", WAIT_TIMEOUT, || says(&cluster, 1, 2)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_drain_that_puts_two_voters_on_one_machine_warns() {
    let mut cluster = Cluster::first(&["--metadata-groups", "1"]).await;
    let first = cluster.status().await.expect("a status")["nodes"][0]["id"].to_string();
    let second_disk = cluster.directory.path().join("second");
    cluster.add_node().await;
    cluster.add_node_with(&[second_disk.to_str().expect("text")]).await;
    cluster.wait_until_healthy(WAIT_TIMEOUT).await;
    let warns = async |arguments: &[&str], expected: bool| {
        let (code, said) = cluster.run(arguments).await;
        code == 0 && said.contains("one machine gets two voters") == expected
    };
    for (action, expected) in [("drain", true), ("undrain", false)] {
        eventually(action, WAIT_TIMEOUT, async || warns(&["node", action, &first], expected).await).await;
        eventually("the status", WAIT_TIMEOUT, || warns(&["status"], expected)).await;
    }
}
