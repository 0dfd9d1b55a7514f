//! Tests of cluster formation by identically started nodes with partial connectivity, and of an interrupted formation.

use std::path::Path;
use std::time::Duration;

use cairn_storage_api::cluster::Secret;
use cairn_storage_net::cluster::ballot::{Ballot, Candidate};
use cairn_storage_net::cluster::{Credentials, Founding, claim};
use cairn_storage_net::server::Sockets;
use cairn_storage_net::wire::Protocol;
use tempfile::TempDir;

use super::join::{check_cluster, found};
use super::options::NodeOptions;
use super::tests::{options, start};
use super::{Node, StartError};

/// Returns options and sockets for each node. `seen` lists the nodes whose addresses each one is given.
///
/// Each node listens on a unique IP address. On 127.0.0.1 another test's node could reuse the port of one that has
/// stopped, and reject the nodes that still poll it.
async fn node_setups(dir: &Path, world: u8, expected: usize, seen: &[&[usize]]) -> Vec<(NodeOptions, Sockets)> {
    let bind = async |node| Sockets::bind(&format!("127.1.{world}.{}:0", node + 1), Protocol::default()).await.unwrap();
    let listeners = futures::future::join_all((0..seen.len()).map(bind)).await;
    let addresses: Vec<_> = listeners.iter().map(|listener| listener.address.to_string()).collect();
    let nodes = listeners.into_iter().enumerate().map(|(number, listener)| {
        let join = seen[number].iter().map(|other| addresses[*other].clone()).collect();
        let bootstrap_expect = Some(expected);
        let options = NodeOptions { join, bootstrap_expect, ..options(&dir.join(number.to_string()), 1) };
        (options, listener)
    });
    nodes.collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_two_nodes_that_see_a_third_and_not_each_other_one_forms_a_cluster() {
    let credentials = Credentials::new(&Secret::new("the secret of nodes alike").unwrap(), None).unwrap();
    let mut worlds = tokio::task::JoinSet::new();
    for world in 0..8 {
        let credentials = credentials.clone();
        worlds.spawn(async move {
            let dir = TempDir::new().unwrap();
            let nodes = node_setups(dir.path(), world, 2, &[&[2], &[2], &[0, 1]]).await;
            // The third sees both, and is granted nothing.
            let ballot = Ballot { own: Candidate { node: u64::MAX, round: 0 }, granted: None };
            let third = &nodes[2].0.directories[0];
            cairn_storage_base::durable::create_dir(third).unwrap();
            ballot.store(third).unwrap();
            let mut waits = tokio::task::JoinSet::new();
            for (number, (options, listener)) in nodes.into_iter().enumerate() {
                let credentials = credentials.clone();
                waits.spawn(async move { (number, found(&options, &credentials, &listener).await.unwrap().0) });
            }
            let (first, founding) = waits.join_next().await.unwrap().unwrap();
            assert!(matches!(founding, Founding::Cluster { .. }) && first < 2, "{first} {founding:?}");
            let second = tokio::time::timeout(Duration::from_secs(3), waits.join_next()).await;
            assert!(second.is_err(), "{first}, and {second:?}");
        });
    }
    while let Some(world) = worlds.join_next().await {
        world.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_formation_is_not_completed_if_another_cluster_exists() {
    let dir = TempDir::new().unwrap();
    let options = options(&dir.path().join("begun"), 1);
    let begun = claim(&options.directories, Founding::Cluster { groups: 1 }).unwrap();
    assert!(begun.forming);
    drop(begun);
    let other = start(&dir.path().join("other"), 1).await;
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
    let takes = Node::start(options(dirs[0].path(), 1)).await.unwrap();
    let secret = Some(Secret::new("the secret of another cluster").unwrap());
    let refuses = Node::start(NodeOptions { secret, ..options(dirs[1].path(), 1) }).await.unwrap();
    let credentials = Credentials::new(takes.secret(), None).unwrap();
    for (nodes, starts) in [(&[&refuses][..], false), (&[&refuses, &takes][..], true)] {
        let join = nodes.iter().map(|node| node.rpc_address().to_string()).collect();
        let options = NodeOptions { join, ..options(dirs[0].path(), 1) };
        assert_eq!(check_cluster(&options, &credentials, takes.map().cluster, "").await.is_ok(), starts);
    }
    refuses.shutdown().await;
    takes.shutdown().await;
}
