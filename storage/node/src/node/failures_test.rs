//! Tests of clusters that are to survive two failures: their formation, and recovery with four voters.

use std::path::Path;

use cairn_storage_api::meta::{Query, QueryResponse};
use cairn_storage_base::types::{ROOT_GROUP, StorageForm};

use super::tests::*;
use super::*;

fn two_failure_options(dir: &Path, disks: usize) -> NodeOptions {
    NodeOptions { failures: Some(2), metadata_groups: 1, ..test_options(dir, disks) }
}

async fn has_voters(node: &Node, count: usize) -> bool {
    let is_settled = |group: &cairn_storage_base::types::GroupEntry| {
        group.replicas.len() == count && group.joining.is_empty() && group.leaving.is_empty()
    };
    let has_changed = |replica: &cairn_storage_raft::ReplicaStatus| replica.voters.len() == count;
    node.map().groups.iter().all(is_settled) && node.context.state.replicas.replica_statuses().iter().all(has_changed)
}

async fn bucket_exists(node: &Node, name: &str) -> bool {
    let entry = node.client().query(ROOT_GROUP, Query::Directory { name: name.to_owned() }).await;
    matches!(entry, Ok(QueryResponse::Directory(Some(_))))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn impossible_settings_are_refused_before_a_directory_is_created() {
    let dir = tempfile::tempdir().unwrap();
    for (failures, redundancy, part) in [(3, "copies", "1 or 2"), (0, "copies", "1 or 2"), (2, "4+1", "parity")] {
        let redundancy: Option<StorageForm> = redundancy.parse().ok();
        let refused =
            Node::start(NodeOptions { failures: Some(failures), redundancy, ..test_options(dir.path(), 5) }).await;
        assert!(refused.err().unwrap().to_string().contains(part));
    }
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_full_four_disks_are_formed_with_four_voters_and_recover_from_the_one_that_is_not_behind() {
    let dir = tempfile::tempdir().unwrap();
    let all = two_failure_options(dir.path(), 4);
    let directories_of = |disks: &[usize]| disks.iter().map(|disk| all.directories[*disk].clone()).collect::<Vec<_>>();
    let node = Node::start(all.clone()).await.unwrap();
    assert!(has_voters(&node, 4).await && node.map().layout.failures == 2);
    node.shutdown().await;
    let node = Node::start(NodeOptions { directories: directories_of(&[0, 1, 2]), ..all.clone() }).await.unwrap();
    create_test_bucket(&node.client(), "late").await;
    node.shutdown().await;

    directories_of(&[0, 1]).iter().for_each(|path| std::fs::remove_dir_all(path).unwrap());
    let recovering = PlannedRecovery::plan(directories_of(&[2, 3])).await.unwrap();
    let survivors: Vec<_> = recovering.changes().survivors.values().map(|one| (&one.path, one.is_complete)).collect();
    assert_eq!(survivors, [(&all.directories[2], true); 2]);
    recovering.execute().await.unwrap();
    let node =
        Node::start(NodeOptions { directories: directories_of(&[2, 3]), failures: Some(1), ..all }).await.unwrap();
    assert!(bucket_exists(&node, "late").await);
    wait_until("both disks vote", async || has_voters(&node, 2).await).await;
    assert_eq!(node.map().layout.failures, 2);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovery_is_applied_once_even_if_a_group_stays_unavailable() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(test_options(dir.path(), 1)).await.unwrap();
    let group = node.map().groups[1].clone();
    node.context.state.replicas.stop_replica(group.id, group.replicas[0].0).await;
    let mut recovery = Some(RecoveryRecord::default());
    let attempt =
        tokio::time::timeout(Duration::from_secs(2), form::try_register_node(&node.context, None, &mut recovery)).await;
    assert!(!matches!(attempt, Ok(Ok(()))) && recovery.is_none());
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_full_recovery_is_left_to_the_node_that_has_the_most_complete_log() {
    let dir = tempfile::tempdir().unwrap();
    let mut all: Vec<_> = (0..4).map(|node| two_failure_options(&dir.path().join(node.to_string()), 1)).collect();
    let mut nodes = vec![Node::start(all[0].clone()).await.unwrap()];
    let secret = Some(nodes[0].secret().clone());
    for options in &mut all[1..] {
        (options.join, options.secret) = (vec![nodes[0].rpc_address().to_string()], secret.clone());
        nodes.push(Node::start(options.clone()).await.unwrap());
    }
    for (node, options) in nodes.iter().zip(&mut all) {
        wait_until("four voters", async || has_voters(node, 4).await).await;
        options.rpc = node.rpc_address().to_string();
    }
    wait_until("the last node saves the map", async || {
        SavedClusterState::load(&all[3].directories).is_some_and(|kept| kept.map.nodes.len() == 4)
    })
    .await;
    nodes.remove(3).shutdown().await;
    create_test_bucket(&nodes[0].client(), "late").await;
    // Stop the current survivor too, so that the other cannot catch up from it.
    join_all(nodes.into_iter().map(Node::shutdown)).await;
    let plan =
        async |node: usize| PlannedRecovery::plan_with_secret(all[node].directories.clone(), secret.clone()).await;
    let start = |node: usize| tokio::spawn(Node::start(all[node].clone()));
    let responds = async |node: usize| {
        let remote = RpcClient::new(
            ClusterCredentials::new(secret.as_ref().unwrap(), None).unwrap(),
            "test",
            all[node].protocol,
        );
        remote.set_cluster_stamp(&SavedClusterState::load(&all[node].directories).unwrap().map);
        let is_open = |report: &cairn_storage_api::status::NodeHeartbeatState| !report.disks.is_empty();
        let is_up =
            async || remote.fetch_overview(&all[node].rpc).await.is_ok_and(|it| it.nodes.first().is_some_and(is_open));
        wait_until("the node responds", is_up).await;
    };

    let current = start(0);
    responds(0).await;
    let refusal = plan(3).await.err().unwrap().to_string();
    assert!(refusal.contains(&format!("{} has a more complete log", all[0].rpc)), "{refusal}");
    current.await.unwrap().unwrap().shutdown().await;

    let behind = start(3);
    responds(3).await;
    let recovering = plan(0).await.unwrap();
    let plan_summary = recovering.changes();
    assert_eq!((plan_summary.alone.len(), plan_summary.lost_nodes.len()), (2, 2));
    assert!(plan_summary.survivors.values().all(|survivor| survivor.is_complete));
    recovering.execute().await.unwrap();
    let nodes = [start(0).await.unwrap().unwrap(), behind.await.unwrap().unwrap()];
    for node in &nodes {
        wait_until("both survivors vote", async || has_voters(node, 2).await).await;
        assert!(bucket_exists(node, "late").await);
    }
    join_all(nodes.map(Node::shutdown)).await;
}
