//! A leader that can call the other nodes, but cannot be called.

use std::time::Duration;

use super::Cluster;
use super::leases::{address, leader_of};
use crate::harness::{ROOT_ACCESS_KEY, ROOT_SECRET_KEY, S3, body, eventually};

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread")]
async fn a_root_leader_behind_a_one_way_firewall_hands_over_and_follows_its_successor() {
    let mut cluster = Cluster::empty(&["--metadata-groups", "1"]);
    let addresses = [address(), address(), address()];
    for listen in &addresses {
        cluster.add_node_with(&["--listen", listen]).await;
    }
    cluster.restart_gateway().await;
    cluster.wait_until_healthy(WAIT_TIMEOUT).await;
    let leader = leader_of(&cluster, 0).await;
    cluster.network.firewall(leader);
    // The unreachable node comes last, so that its requests need the new leader.
    for node in [1, 2, 0].map(|by| (leader + by) % 3) {
        let s3 = S3::new(format!("http://{}", addresses[node]), ROOT_ACCESS_KEY, ROOT_SECRET_KEY);
        for (path, len) in [(format!("/bucket-{node}"), 0), (format!("/bucket-{node}/key"), 100_000)] {
            let put = async || s3.send("PUT", &path, "", body(1, len)).await.is_ok_and(|it| it.status().is_success());
            eventually("each node serves requests", WAIT_TIMEOUT, put).await;
        }
    }
    cluster.nodes[leader].wait_for_log("other nodes cannot reach this one").await;
    assert_ne!(leader_of(&cluster, 0).await, leader);
    cluster.network.heal();
    cluster.wait_until_healthy(WAIT_TIMEOUT).await;
}
