//! A leader that can call the other nodes, but cannot be called.

use std::time::Duration;

use super::TestCluster;
use super::leases::{free_address, group_leader};
use crate::harness::{ROOT_ACCESS_KEY, ROOT_SECRET_KEY, TestS3Client, eventually, seeded_body};

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread")]
async fn a_root_leader_behind_a_one_way_firewall_hands_over_and_follows_its_successor() {
    let mut cluster = TestCluster::without_nodes(&["--metadata-groups", "1"]);
    let addresses = [free_address(), free_address(), free_address()];
    for listen in &addresses {
        cluster.add_node_with(&["--listen", listen]).await;
    }
    cluster.restart_gateway().await;
    cluster.wait_until_healthy(WAIT_TIMEOUT).await;
    let leader = group_leader(&cluster, 0).await;
    cluster.network.block_inbound(leader);
    // The unreachable node comes last, so that its requests need the new leader.
    for node in [1, 2, 0].map(|offset| (leader + offset) % 3) {
        let s3 = TestS3Client::new(format!("http://{}", addresses[node]), ROOT_ACCESS_KEY, ROOT_SECRET_KEY);
        for (path, len) in [(format!("/bucket-{node}"), 0), (format!("/bucket-{node}/key"), 100_000)] {
            let put = async || {
                s3.send("PUT", &path, "", seeded_body(1, len))
                    .await
                    .is_ok_and(|response| response.status().is_success())
            };
            eventually("each node serves requests", WAIT_TIMEOUT, put).await;
        }
    }
    cluster.nodes[leader].wait_for_log("other nodes cannot reach this one").await;
    assert_ne!(group_leader(&cluster, 0).await, leader);
    cluster.network.heal();
    cluster.wait_until_healthy(WAIT_TIMEOUT).await;
}
