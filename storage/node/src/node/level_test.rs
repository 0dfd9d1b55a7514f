use std::path::Path;

use cairn_storage_api::client::upgrade::{self, UpgradeError};
use cairn_storage_api::meta::{Answer, Command, Query};
use cairn_storage_net::cluster::identity::{self, Found};
use cairn_storage_net::cluster::{Founding, Identity, claim};
use tempfile::TempDir;

use super::super::tests::{eventually, options, start};
use super::super::{Node, NodeOptions, StartError};
use super::*;

/// A node whose cluster was founded at level 1.
async fn start_at_level_one(dir: &Path, disks: usize) -> Node {
    let options = options(dir, disks);
    for directory in claim(&options.directories, Founding::Cluster { groups: 2 }).unwrap().present {
        Identity { levels: Levels::at(Level::V1), ..directory.identity.clone() }.write(&directory.path).unwrap();
    }
    Node::start(options).await.unwrap()
}

async fn join(dir: &Path, first: &Node) -> Node {
    let (join, secret) = (vec![first.rpc_address().to_string()], Some(first.secret().clone()));
    Node::start(NodeOptions { join, secret, ..options(dir, 1) }).await.unwrap()
}

/// The format of a disk's `cairn.json`, and its levels.
fn stored(dir: &Path, disk: usize) -> (u64, Levels) {
    let path = dir.join(format!("disk{disk}"));
    let json: serde_json::Value = serde_json::from_slice(&identity::read_bytes(&path).unwrap()).unwrap();
    let Ok(Found::Disk(identity)) = identity::read(&path) else { panic!("{json}") };
    (json["format"].as_u64().unwrap(), identity.levels)
}

async fn assert_groups_are_at(node: &Node, level: Level) {
    for group in &node.map().groups {
        assert_eq!(node.client().query(group.id, Query::Level).await.unwrap(), Answer::Level(level), "{}", group.id);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_and_a_node_that_joins_it_start_at_the_newest_level() {
    let (dir, other) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let node = start(dir.path(), 1).await;
    assert_groups_are_at(&node, Level::NEWEST).await;
    let joined = join(other.path(), &node).await;
    for (node, dir) in [(&node, &dir), (&joined, &other)] {
        assert_eq!(node.client().level(), Level::NEWEST);
        assert_eq!(stored(dir.path(), 1), (3, Levels::at(Level::NEWEST)));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_existing_cluster_rises_only_by_finish() {
    let (dir, other) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    start_at_level_one(dir.path(), 1).await.shutdown().await;
    let node = start(dir.path(), 1).await;
    let joined = join(other.path(), &node).await;
    assert_groups_are_at(&node, Level::V1).await;
    for (node, dir) in [(&node, &dir), (&joined, &other)] {
        assert_eq!(node.client().level(), Level::V1);
        assert_eq!(stored(dir.path(), 1), (2, Levels::at(Level::V1)));
    }

    for _ in 0..2 {
        assert_eq!(upgrade::finish(&joined.client()).await.unwrap().level, Level::NEWEST);
    }
    assert_groups_are_at(&node, Level::NEWEST).await;
    for (node, dir) in [(&node, &dir), (&joined, &other)] {
        assert_eq!(node.client().level(), Level::NEWEST);
        assert_eq!(stored(dir.path(), 1), (3, Levels::at(Level::NEWEST)));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_disk_or_an_old_gateway_blocks_finish_and_nothing_changes() {
    let dir = TempDir::new().unwrap();
    start_at_level_one(dir.path(), 3).await.shutdown().await;
    let node = start(dir.path(), 2).await;
    node.view.inner.levels.admit(Level::V1, Some([10, 0, 0, 7].into())).unwrap();
    let Err(UpgradeError::Blocked(blockers)) = upgrade::finish(&node.client()).await else { panic!("not blocked") };
    assert_eq!(blockers.len(), 2, "{blockers:?}");
    assert!(blockers[0].contains("is down") && blockers[0].contains("cairn disk remove"), "{blockers:?}");
    assert!(blockers[1].contains("a gateway at 10.0.0.7"), "{blockers:?}");
    assert_eq!(stored(dir.path(), 1), (2, Levels::at(Level::V1)));
    assert_groups_are_at(&node, Level::V1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_finish_is_completed_only_once_the_root_group_has_decided() {
    let dir = TempDir::new().unwrap();
    let node = start_at_level_one(dir.path(), 1).await;
    let prepared = Levels { required: Level::NEWEST, active: Level::V1 };
    report(&node.view.inner, Some(prepared)).await.unwrap();
    node.shutdown().await;

    let node = start(dir.path(), 1).await;
    assert_eq!(node.view.inner.levels.admit(Level::V1, None), Err(Level::NEWEST));
    complete_upgrade(&node.view, Level::NEWEST).await.unwrap();
    assert_eq!((node.client().level(), stored(dir.path(), 1)), (Level::V1, (3, prepared)));
    assert_groups_are_at(&node, Level::V1).await;

    node.client().command(ROOT_GROUP, Command::SetLevel { level: Level::NEWEST }).await.unwrap().unwrap();
    eventually("the node activates the level", async || node.client().level() == Level::NEWEST).await;
    assert_groups_are_at(&node, Level::NEWEST).await;
    assert_eq!(stored(dir.path(), 1), (3, Levels::at(Level::NEWEST)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_level_above_the_newest_is_neither_stored_nor_opened() {
    let dir = TempDir::new().unwrap();
    let node = start(dir.path(), 1).await;
    let future = Levels::at(Level(Level::NEWEST.0 + 1));
    assert!(matches!(report(&node.view.inner, Some(future)).await, Err(ServiceError::Refused(_))));
    assert_eq!(stored(dir.path(), 1), (3, Levels::at(Level::NEWEST)));
    let file = node.view.inner.local_disks()[0].identity_file.clone();
    node.shutdown().await;
    file.update(|identity| identity.levels = future).unwrap();
    assert!(matches!(Node::start(options(dir.path(), 1)).await, Err(StartError::NewerLevel { .. })));
}
