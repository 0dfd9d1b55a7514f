//! Tests uploads that are committed while their third copy is in flight.

use std::time::{Duration, Instant};

use super::Cluster;
use super::leases::leader_of;
use crate::harness::{body, eventually};

const TIMEOUT: Duration = Duration::from_secs(90);

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_third_copy_that_dies_with_its_gateway_is_reported_and_repaired() {
    let mut cluster = Cluster::start(3, &["--metadata-groups", "1"]).await;
    cluster.restart_gateway().await;
    let (s3, content) = (cluster.s3(), body(1, 20_000));
    s3.create_bucket("pending").await;
    // No election may delay the listing, so wait until the leaders are spread, and freeze the node that has none.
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
    cluster.freeze(third);
    // A GET might spend that time waiting for the frozen node's copy.
    let is_visible = async || s3.list("pending").await.iter().any(|key| key == "key");
    let begun = Instant::now();
    tokio::select! {
        status = s3.try_put("pending", "key", content.clone()) => {
            panic!("the upload ended with {status:?} after {:?}, before it was listed", begun.elapsed())
        }
        () = eventually("the object is committed", TIMEOUT, is_visible) => {}
    }
    cluster.kill(third);
    cluster.restart_gateway().await;
    cluster.wait_until(TIMEOUT, |status| status["queued_repairs"] == 1).await;

    cluster.restart(third);
    cluster.wait_until_healthy(TIMEOUT).await;
    assert_eq!(cluster.chunks().await, [2; 3]);
    assert!(s3.get("pending", "key").await == Some(content));
}
