//! Tests uploads that are committed while their third copy is in flight.

use std::time::{Duration, Instant};

use super::leases::group_leader;
use super::{TestCluster, kill_and_wait};
use crate::harness::{eventually, seeded_body};

const TIMEOUT: Duration = Duration::from_secs(90);

/// Uploads `content` and kills the gateway after the commit. Returns the node that the chunk did not reach.
async fn kill_gateway_after_commit(content: &[u8]) -> (TestCluster, usize) {
    let mut cluster = TestCluster::start(3, &["--metadata-groups", "1"]).await;
    cluster.restart_gateway().await;
    let s3 = cluster.s3();
    s3.create_bucket("pending").await;
    // No election may delay the listing, so wait until the leaders are spread, and block the node that has none.
    let leaders = async || [group_leader(&cluster, 1).await, group_leader(&cluster, 0).await];
    eventually("the leaders are spread", TIMEOUT, async || matches!(leaders().await, [a, b] if a != b)).await;
    let [first, second] = leaders().await;
    let third = 3 - first - second;
    // After a slow quorum, the gateway waits up to a second for third copies.
    (0..3).for_each(|node| cluster.network.delay_traffic(node, Duration::from_millis(30)));
    s3.put("pending", "slow", seeded_body(2, 20_000)).await;
    cluster.network.heal();
    cluster.wait_until_healthy(TIMEOUT).await;
    // The listing below must not be the first to look up the bucket.
    s3.list("pending").await;
    cluster.network.block_inbound(third);
    // A GET might spend that time waiting for the blocked node's copy.
    let is_visible = async || s3.list("pending").await.iter().any(|key| key == "key");
    let started = Instant::now();
    tokio::select! {
        status = s3.try_put("pending", "key", content.to_vec()) => {
            panic!("the upload ended with {status:?} after {:?}, before it was listed", started.elapsed())
        }
        () = eventually("the object is committed", TIMEOUT, is_visible) => {}
    }
    kill_and_wait(&mut cluster.gateway.take().expect("a gateway"));
    cluster.network.heal_and_reset_connections();
    (cluster, third)
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_third_copy_that_dies_with_its_gateway_is_reported_and_repaired() {
    let content = seeded_body(1, 20_000);
    let (mut cluster, third) = kill_gateway_after_commit(&content).await;
    cluster.kill(third);
    cluster.restart_gateway().await;
    cluster.wait_for_status(TIMEOUT, |status| status["queued_repairs"] == 1).await;

    cluster.restart(third);
    cluster.wait_until_healthy(TIMEOUT).await;
    assert_eq!(cluster.chunk_counts().await, [2; 3]);
    assert!(cluster.s3().get("pending", "key").await == Some(content));
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_status_is_not_healthy_while_a_pending_write_lacks_a_copy() {
    let (mut cluster, _) = kill_gateway_after_commit(&seeded_body(1, 20_000)).await;
    cluster.restart_gateway().await;
    let is_healthy = async || cluster.status().await.is_some_and(|status| status["health"] == "healthy");
    eventually("the cluster is healthy", TIMEOUT, is_healthy).await;
    let copies = cluster.try_cli(&["explain", "s3://pending/key"]).await.unwrap();
    assert_eq!(copies.matches(" whole ").count(), 3, "{copies}");
}
