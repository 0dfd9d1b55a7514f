//! Tests uploads that are committed while their third copy is in flight.

use std::time::{Duration, Instant};

use super::leases::leader_of;
use super::{Cluster, end};
use crate::harness::{body, eventually};

const TIMEOUT: Duration = Duration::from_secs(90);

/// Uploads `content` and kills the gateway after the commit. Returns the node that the chunk did not reach.
async fn kill_gateway_after_commit(content: &[u8]) -> (Cluster, usize) {
    let mut cluster = Cluster::start(3, &["--metadata-groups", "1"]).await;
    cluster.restart_gateway().await;
    let s3 = cluster.s3();
    s3.create_bucket("pending").await;
    // No election may delay the listing, so wait until the leaders are spread, and block the node that has none.
    let leaders = async || [leader_of(&cluster, 1).await, leader_of(&cluster, 0).await];
    eventually("the leaders are spread", TIMEOUT, async || matches!(leaders().await, [a, b] if a != b)).await;
    let [first, second] = leaders().await;
    let third = 3 - first - second;
    // After a slow quorum, the gateway waits up to a second for third copies.
    (0..3).for_each(|node| cluster.network.slow_down(node, Duration::from_millis(30)));
    s3.put("pending", "slow", body(2, 20_000)).await;
    cluster.network.heal();
    cluster.wait_until_healthy(TIMEOUT).await;
    // The listing below must not be the first to look up the bucket.
    s3.list("pending").await;
    cluster.network.firewall(third);
    // A GET might spend that time waiting for the blocked node's copy.
    let is_visible = async || s3.list("pending").await.iter().any(|key| key == "key");
    let begun = Instant::now();
    tokio::select! {
        status = s3.try_put("pending", "key", content.to_vec()) => {
            panic!("the upload ended with {status:?} after {:?}, before it was listed", begun.elapsed())
        }
        () = eventually("the object is committed", TIMEOUT, is_visible) => {}
    }
    end(&mut cluster.gateway.take().expect("a gateway"));
    cluster.network.reset();
    (cluster, third)
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_third_copy_that_dies_with_its_gateway_is_reported_and_repaired() {
    let content = body(1, 20_000);
    let (mut cluster, third) = kill_gateway_after_commit(&content).await;
    cluster.kill(third);
    cluster.restart_gateway().await;
    cluster.wait_until(TIMEOUT, |status| status["queued_repairs"] == 1).await;

    cluster.restart(third);
    cluster.wait_until_healthy(TIMEOUT).await;
    assert_eq!(cluster.chunks().await, [2; 3]);
    assert!(cluster.s3().get("pending", "key").await == Some(content));
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_status_is_not_healthy_while_a_pending_write_lacks_a_copy() {
    let (mut cluster, _) = kill_gateway_after_commit(&body(1, 20_000)).await;
    cluster.restart_gateway().await;
    let is_healthy = async || cluster.status().await.is_some_and(|status| status["health"] == "healthy");
    eventually("the cluster is healthy", TIMEOUT, is_healthy).await;
    let copies = cluster.command(&["explain", "s3://pending/key"]).await.unwrap();
    assert_eq!(copies.matches(" whole ").count(), 3, "{copies}");
}
