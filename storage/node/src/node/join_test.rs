//! Tests of cluster formation by identically started nodes with partial connectivity, and of an interrupted formation.

use std::path::Path;
use std::time::Duration;

use cairn_storage_api::cluster::ClusterSecret;
use cairn_storage_net::cluster::ballot::{FormationBallot, FounderCandidate};
use cairn_storage_net::cluster::{ClusterCredentials, FirstStartMode, claim_directories};
use cairn_storage_net::server::RpcSockets;
use cairn_storage_net::wire::RpcProtocol;
use tempfile::TempDir;

use super::join::{poll_seeds_for_same_cluster, wait_for_join_or_form_decision};
use super::options::NodeOptions;
use super::tests::{start_node, test_options};
use super::{Node, StartError};

/// Returns options and sockets for each node. `visible_nodes` lists the nodes whose addresses each one is given.
///
/// Each node listens on a unique IP address. On 127.0.0.1 another test's node could reuse the port of one that has
/// stopped, and reject the nodes that still poll it.
async fn node_setups(
    dir: &Path,
    subnet: u8,
    expected: usize,
    visible_nodes: &[&[usize]],
) -> Vec<(NodeOptions, RpcSockets)> {
    let bind =
        async |node| RpcSockets::bind(&format!("127.1.{subnet}.{}:0", node + 1), RpcProtocol::default()).await.unwrap();
    let listeners = futures::future::join_all((0..visible_nodes.len()).map(bind)).await;
    let addresses: Vec<_> = listeners.iter().map(|listener| listener.address.to_string()).collect();
    let nodes = listeners.into_iter().enumerate().map(|(number, listener)| {
        let join = visible_nodes[number].iter().map(|other| addresses[*other].clone()).collect();
        let bootstrap_expect = Some(expected);
        let options = NodeOptions { join, bootstrap_expect, ..test_options(&dir.join(number.to_string()), 1) };
        (options, listener)
    });
    nodes.collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_of_two_nodes_that_see_only_a_third_forms_the_cluster() {
    let credentials = ClusterCredentials::new(&ClusterSecret::new("the secret of nodes alike").unwrap(), None).unwrap();
    let mut scenarios = tokio::task::JoinSet::new();
    for subnet in 0..8 {
        let credentials = credentials.clone();
        scenarios.spawn(async move {
            let dir = TempDir::new().unwrap();
            let nodes = node_setups(dir.path(), subnet, 2, &[&[2], &[2], &[0, 1]]).await;
            // The third sees both, and is granted nothing.
            let ballot = FormationBallot { own: FounderCandidate { node: u64::MAX, round: 0 }, granted: None };
            let third = &nodes[2].0.directories[0];
            cairn_storage_base::durable::create_dir(third).unwrap();
            ballot.save(third).unwrap();
            let mut waits = tokio::task::JoinSet::new();
            for (number, (options, listener)) in nodes.into_iter().enumerate() {
                let credentials = credentials.clone();
                waits.spawn(async move {
                    (number, wait_for_join_or_form_decision(&options, &credentials, &listener).await.unwrap().0)
                });
            }
            let (first, mode) = waits.join_next().await.unwrap().unwrap();
            assert!(matches!(mode, FirstStartMode::Cluster { .. }) && first < 2, "{first} {mode:?}");
            let second = tokio::time::timeout(Duration::from_secs(3), waits.join_next()).await;
            assert!(second.is_err(), "{first}, and {second:?}");
        });
    }
    while let Some(subnet) = scenarios.join_next().await {
        subnet.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_formation_is_not_completed_if_another_cluster_exists() {
    let dir = TempDir::new().unwrap();
    let options = test_options(&dir.path().join("begun"), 1);
    let partial_claim = claim_directories(&options.directories, FirstStartMode::Cluster { groups: 1 }).unwrap();
    assert!(partial_claim.forming);
    drop(partial_claim);
    let other = start_node(&dir.path().join("other"), 1).await;
    let join = vec![other.rpc_address().to_string()];
    let secret = Some(other.secret().clone());
    let joining = NodeOptions { join, secret, bootstrap_expect: Some(2), ..options.clone() };
    let refused = Node::start(joining).await;
    assert!(matches!(refused, Err(StartError::Join(_))), "it formed a second cluster");
    other.shutdown().await;
    // If no other cluster exists, it completes the formation.
    Node::start(options).await.unwrap().shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_rejecting_peer_does_not_block_a_start_that_another_accepts() {
    let dirs = [TempDir::new().unwrap(), TempDir::new().unwrap()];
    let accepting = Node::start(test_options(dirs[0].path(), 1)).await.unwrap();
    let secret = Some(ClusterSecret::new("the secret of another cluster").unwrap());
    let rejecting = Node::start(NodeOptions { secret, ..test_options(dirs[1].path(), 1) }).await.unwrap();
    let credentials = ClusterCredentials::new(accepting.secret(), None).unwrap();
    for (nodes, starts) in [(&[&rejecting][..], false), (&[&rejecting, &accepting][..], true)] {
        let join = nodes.iter().map(|node| node.rpc_address().to_string()).collect();
        let options = NodeOptions { join, ..test_options(dirs[0].path(), 1) };
        assert_eq!(
            poll_seeds_for_same_cluster(&options, &credentials, accepting.map().cluster, "").await.is_ok(),
            starts
        );
    }
    rejecting.shutdown().await;
    accepting.shutdown().await;
}
