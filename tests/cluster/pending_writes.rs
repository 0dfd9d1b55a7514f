//! Tests uploads that are committed while their third copy is in flight.

use std::time::Duration;

use super::Cluster;
use super::leases::leader;
use crate::harness::{body, eventually};

const TIMEOUT: Duration = Duration::from_secs(90);

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_third_copy_that_dies_with_its_gateway_is_reported_and_repaired() {
    let mut cluster = Cluster::start(3, &["--metadata-groups", "1"]).await;
    cluster.restart_gateway().await;
    let (s3, content) = (cluster.s3(), body(1, 20_000));
    s3.create_bucket("pending").await;
    s3.put("pending", "inline", body(0, 100)).await;
    let leader = leader(&cluster).await;
    let [second, third] = [1, 2].map(|by| (leader + by) % 3);
    // A slow quorum makes the gateway wait a whole second for the third copy.
    cluster.network.slow_down(second, Duration::from_millis(70));
    cluster.freeze(third);
    let is_visible = async || s3.get("pending", "key").await.is_some();
    tokio::select! {
        _ = s3.try_put("pending", "key", content.clone()) => panic!("the commit did not overlap the third copy"),
        () = eventually("the object is committed", TIMEOUT, is_visible) => {}
    }
    cluster.kill(third);
    cluster.restart_gateway().await;
    cluster.network.heal();
    cluster.wait_until(TIMEOUT, |status| status["queued_repairs"] == 1).await;

    cluster.restart(third);
    cluster.wait_until_healthy(TIMEOUT).await;
    assert_eq!(cluster.chunks().await, [1; 3]);
    assert!(s3.get("pending", "key").await == Some(content));
}
