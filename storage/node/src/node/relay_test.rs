//! Tests of heartbeats through relays, and of fetching the cluster map, with real nodes.

use std::path::Path;
use std::time::Instant;

use cairn_storage_base::types::DiskId;
use cairn_storage_net::remote;
use tempfile::TempDir;

use super::tests::{start_node, test_options};
use super::*;

async fn start_joined_node(dir: &Path, first: &Node) -> Node {
    let join = vec![first.rpc_address().to_string()];
    let secret = Some(first.secret().clone());
    Node::start(NodeOptions { join, secret, segment_len: 16 << 20, ..test_options(dir, 1) }).await.unwrap()
}

async fn connect_gateway(node: &Node) -> Client {
    let credentials = ClusterCredentials::new(node.secret(), None).unwrap();
    let addresses = [node.rpc_address().to_string()];
    remote::connect_to_cluster(&addresses, credentials, wire::RpcProtocol::Http2, Duration::from_secs(20))
        .await
        .unwrap()
}

async fn wait_until(description: &str, condition: impl AsyncFn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition().await {
        assert!(Instant::now() < deadline, "timed out waiting until {description}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Commits a new cluster map without any node adopting it, and returns its epoch.
async fn commit_unannounced_map(node: &Node) -> Epoch {
    use cairn_storage_api::meta::{Command, CommandOutcome, RootCommand};
    loop {
        let map = form::refresh_map(&node.context).await.unwrap();
        let replace = Command::Root(RootCommand::ReplaceMap { expected: map.epoch, map });
        if let Ok(CommandOutcome::Map(map)) =
            node.client().command(cairn_storage_base::types::ROOT_GROUP, replace).await.unwrap()
        {
            return map.epoch;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refreshed_map_includes_the_last_commit_on_nodes_and_gateways() {
    let dir = TempDir::new().unwrap();
    let first = start_node(&dir.path().join("first"), 1).await;
    let second = start_joined_node(&dir.path().join("second"), &first).await;
    for client in [first.client(), second.client(), connect_gateway(&second).await] {
        let epoch = commit_unannounced_map(&first).await;
        assert!(client.refresh_map().await.epoch >= epoch);
    }
    second.shutdown().await;
    first.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_full_all_of_18_nodes_notice_that_one_has_stopped() {
    let dir = TempDir::new().unwrap();
    let mut nodes = vec![start_node(&dir.path().join("0"), 1).await];
    for number in 1..18 {
        nodes.push(start_joined_node(&dir.path().join(number.to_string()), &nodes[0]).await);
    }
    let disks: Vec<DiskId> = nodes.iter().map(|node| node.status().disks[0].id).collect();
    let depends_on_relays = |node: &Node| node.context.state.peers.lock().depends_on_relays();
    wait_until("all nodes use relays and see each other", async || {
        let sees_all = |node: &Node| node.map().nodes.len() == 18 && disks.iter().all(|it| node.client().is_up(*it));
        nodes.iter().all(sees_all) && nodes.iter().filter(|node| depends_on_relays(node)).count() >= 13
    })
    .await;
    let position = nodes.iter().rposition(depends_on_relays).unwrap();
    let stopped = nodes.remove(position);
    let lost = disks[position];
    let observer = nodes.iter().rfind(|node| depends_on_relays(node)).unwrap();
    let mut clients: Vec<Client> = nodes.iter().map(Node::client).collect();
    clients.push(connect_gateway(observer).await);
    stopped.shutdown().await;

    wait_until("exactly that node's disk is down everywhere", async || {
        clients.iter().all(|client| disks.iter().all(|disk| client.is_up(*disk) == (*disk != lost)))
    })
    .await;
    let epoch = commit_unannounced_map(observer).await;
    wait_until("a new map has spread", async || clients.iter().all(|client| client.map().epoch >= epoch)).await;
    wait_until("an ordinary node's overview has every node's epoch", async || {
        let overview = observer.client().fetch_overview().await.unwrap();
        overview.nodes.iter().filter(|node| node.up && node.epoch >= epoch).count() == 17
    })
    .await;
    join_all(nodes.into_iter().map(Node::shutdown)).await;
}
