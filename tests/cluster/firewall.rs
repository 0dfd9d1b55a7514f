//! A leader that can call the other nodes, but cannot be called.

use std::time::Duration;

use super::Cluster;
use super::leases::leader_of;
use crate::harness::{body, eventually};

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread")]
async fn a_root_leader_behind_a_one_way_firewall_hands_over() {
    let mut cluster = Cluster::start(3, &["--metadata-groups", "1"]).await;
    cluster.restart_gateway().await;
    let (s3, leader) = (cluster.s3(), leader_of(&cluster, 0).await);
    cluster.network.firewall(leader);
    cluster.nodes[leader].wait_for_log("other nodes cannot reach this one").await;
    for (path, len) in [("/new", 0), ("/new/key", 100_000)] {
        let put = async || s3.send("PUT", path, "", body(1, len)).await.is_ok_and(|it| it.status().is_success());
        eventually("the sound nodes serve requests", WAIT_TIMEOUT, put).await;
    }
    assert_ne!(leader_of(&cluster, 0).await, leader);
    cluster.network.heal();
    cluster.wait_until_healthy(WAIT_TIMEOUT).await;
}
