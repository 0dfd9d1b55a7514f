use std::path::Path;

use cairn_storage_api::client::upgrade::{self, UpgradeError};
use cairn_storage_api::meta::{Command, Query, QueryResponse};
use cairn_storage_net::cluster::identity::{self, DirectoryContents};
use cairn_storage_net::cluster::{DiskIdentity, FirstStartMode, claim_directories};
use tempfile::TempDir;

use super::super::tests::{start_node, test_options, wait_until};
use super::super::{Node, NodeOptions, StartError};
use super::*;

/// A node whose cluster was founded at level 1.
async fn start_at_level_one(dir: &Path, disks: usize) -> Node {
    let options = test_options(dir, disks);
    for directory in claim_directories(&options.directories, FirstStartMode::Cluster { groups: 2 }).unwrap().present {
        DiskIdentity { levels: UpgradeLevels::settled_at(ClusterLevel::V1), ..directory.identity.clone() }
            .write(&directory.path)
            .unwrap();
    }
    Node::start(options).await.unwrap()
}

async fn start_joined_node(dir: &Path, first: &Node) -> Node {
    let join = vec![first.rpc_address().to_string()];
    let secret = Some(first.secret().clone());
    Node::start(NodeOptions { join, secret, ..test_options(dir, 1) }).await.unwrap()
}

/// The format of a disk's `cairn.json`, and its levels.
fn stored_format_and_levels(dir: &Path, disk: usize) -> (u64, UpgradeLevels) {
    let path = dir.join(format!("disk{disk}"));
    let json: serde_json::Value = serde_json::from_slice(&identity::read_bytes(&path).unwrap()).unwrap();
    let Ok(DirectoryContents::Disk(identity)) = identity::read(&path) else { panic!("{json}") };
    (json["format"].as_u64().unwrap(), identity.levels)
}

async fn assert_groups_are_at(node: &Node, level: ClusterLevel) {
    for group in &node.map().groups {
        assert_eq!(
            node.client().query(group.id, Query::Level).await.unwrap(),
            QueryResponse::Level(level),
            "{}",
            group.id
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_and_a_node_that_joins_it_start_at_the_newest_level() {
    let dir = TempDir::new().unwrap();
    let other = TempDir::new().unwrap();
    let node = start_node(dir.path(), 1).await;
    assert_groups_are_at(&node, ClusterLevel::NEWEST).await;
    let joined = start_joined_node(other.path(), &node).await;
    for (node, dir) in [(&node, &dir), (&joined, &other)] {
        assert_eq!(node.client().level(), ClusterLevel::NEWEST);
        assert_eq!(stored_format_and_levels(dir.path(), 1), (3, UpgradeLevels::settled_at(ClusterLevel::NEWEST)));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_finish_raises_the_level_of_an_existing_cluster() {
    let dir = TempDir::new().unwrap();
    let other = TempDir::new().unwrap();
    start_at_level_one(dir.path(), 1).await.shutdown().await;
    let node = start_node(dir.path(), 1).await;
    let joined = start_joined_node(other.path(), &node).await;
    assert_groups_are_at(&node, ClusterLevel::V1).await;
    for (node, dir) in [(&node, &dir), (&joined, &other)] {
        assert_eq!(node.client().level(), ClusterLevel::V1);
        assert_eq!(stored_format_and_levels(dir.path(), 1), (2, UpgradeLevels::settled_at(ClusterLevel::V1)));
    }

    for _ in 0..2 {
        assert_eq!(upgrade::raise_cluster_to_newest_level(&joined.client()).await.unwrap().level, ClusterLevel::NEWEST);
    }
    assert_groups_are_at(&node, ClusterLevel::NEWEST).await;
    for (node, dir) in [(&node, &dir), (&joined, &other)] {
        assert_eq!(node.client().level(), ClusterLevel::NEWEST);
        assert_eq!(stored_format_and_levels(dir.path(), 1), (3, UpgradeLevels::settled_at(ClusterLevel::NEWEST)));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_disk_or_an_old_gateway_blocks_finish_and_nothing_changes() {
    let dir = TempDir::new().unwrap();
    start_at_level_one(dir.path(), 3).await.shutdown().await;
    let node = start_node(dir.path(), 2).await;
    node.context.state.levels.check_level_and_track_old_gateway(ClusterLevel::V1, Some([10, 0, 0, 7].into())).unwrap();
    let Err(UpgradeError::Blocked(blockers)) = upgrade::raise_cluster_to_newest_level(&node.client()).await else {
        panic!("not blocked")
    };
    assert_eq!(blockers.len(), 2, "{blockers:?}");
    assert!(blockers[0].contains("is down") && blockers[0].contains("cairn disk remove"), "{blockers:?}");
    assert!(blockers[1].contains("a gateway at 10.0.0.7"), "{blockers:?}");
    assert_eq!(stored_format_and_levels(dir.path(), 1), (2, UpgradeLevels::settled_at(ClusterLevel::V1)));
    assert_groups_are_at(&node, ClusterLevel::V1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_finish_is_completed_only_once_the_root_group_has_decided() {
    let dir = TempDir::new().unwrap();
    let node = start_at_level_one(dir.path(), 1).await;
    let prepared = UpgradeLevels { required: ClusterLevel::NEWEST, active: ClusterLevel::V1 };
    report_or_raise_levels(&node.context.state, Some(prepared)).await.unwrap();
    node.shutdown().await;

    let node = start_node(dir.path(), 1).await;
    assert_eq!(
        node.context.state.levels.check_level_and_track_old_gateway(ClusterLevel::V1, None),
        Err(ClusterLevel::NEWEST)
    );
    complete_upgrade_if_decided(&node.context, ClusterLevel::NEWEST).await.unwrap();
    assert_eq!((node.client().level(), stored_format_and_levels(dir.path(), 1)), (ClusterLevel::V1, (3, prepared)));
    assert_groups_are_at(&node, ClusterLevel::V1).await;

    node.client().command(ROOT_GROUP, Command::SetLevel { level: ClusterLevel::NEWEST }).await.unwrap().unwrap();
    wait_until("the node activates the level", async || node.client().level() == ClusterLevel::NEWEST).await;
    assert_groups_are_at(&node, ClusterLevel::NEWEST).await;
    assert_eq!(stored_format_and_levels(dir.path(), 1), (3, UpgradeLevels::settled_at(ClusterLevel::NEWEST)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_level_above_the_newest_is_neither_stored_nor_opened() {
    let dir = TempDir::new().unwrap();
    let node = start_node(dir.path(), 1).await;
    let future = UpgradeLevels::settled_at(ClusterLevel(ClusterLevel::NEWEST.0 + 1));
    assert!(matches!(report_or_raise_levels(&node.context.state, Some(future)).await, Err(ServiceError::Refused(_))));
    assert_eq!(stored_format_and_levels(dir.path(), 1), (3, UpgradeLevels::settled_at(ClusterLevel::NEWEST)));
    let file = node.context.state.open_local_disks()[0].identity_file.clone();
    node.shutdown().await;
    file.update(|identity| identity.levels = future).unwrap();
    assert!(matches!(Node::start(test_options(dir.path(), 1)).await, Err(StartError::NewerLevel { .. })));
}
