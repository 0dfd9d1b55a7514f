//! Tests of cluster-wide state: voters, the grace time and the groups' clocks.

use std::path::Path;
use std::time::Instant;

use cairn_storage_api::meta::query::ByteSelection;
use cairn_storage_api::meta::record::VersionSelector;
use cairn_storage_api::meta::{Command, Query, QueryResponse, RootCommand};
use cairn_storage_base::types::{ClusterSettings, DiskId, DiskState, Epoch, JoiningReplica, ROOT_GROUP, ReplicaId};
use futures::FutureExt;

use super::tests::*;
use super::*;

/// Waits until all nodes see each other's disks, and no voter is moving or due to move. A join moves voters for seconds.
pub(super) async fn wait_until_voters_settle(nodes: &[&Node]) {
    let disks: Vec<_> =
        nodes.iter().flat_map(|node| node.context.state.open_local_disks()).map(|disk| disk.id()).collect();
    let is_settled = |node: &&Node| {
        let map = node.map();
        let state = &*node.context.state;
        let is_committed = |voters: &cairn_storage_api::cluster::report::CommittedVoters| {
            map.group(voters.group).unwrap().replicas.iter().all(|(replica, _)| voters.replicas.contains(replica))
        };
        disks.iter().all(|disk| map.disk(*disk).is_some() && ClusterDisks::is_up(state, *disk))
            && map.groups.iter().all(|group| group.joining.is_empty() && group.leaving.is_empty())
            && state.replicas.committed_voters().iter().all(is_committed)
            && cairn_storage_api::cluster::controller::plan_next_map(&map, state).is_none()
    };
    wait_until("the voters settle", async || nodes.iter().all(is_settled)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_grace_time_is_the_clusters_and_no_flag_changes_it() {
    let dir = tempfile::tempdir().unwrap();
    start_node(dir.path(), 1).await.shutdown().await;
    let other = ClusterSettings { gc_grace_ms: Some(9_000), out_after_ms: Some(9_000) };
    let node = Node::start(NodeOptions { settings: other, ..test_options(dir.path(), 1) }).await.unwrap();
    let client = node.client();
    let grace = async || match client.query(GROUP, Query::Clock).await.unwrap() {
        QueryResponse::Clock { grace_ms, .. } => grace_ms,
        other => panic!("{other:?}"),
    };
    let settings = node.map().settings.clone();
    assert_eq!((settings.gc_grace_ms, settings.out_after_ms), (Some(2_000), Some(600_000)));
    assert_eq!(grace().await, 2_000);

    // A change in the map reaches the groups, whoever made it.
    let mut map = (*node.map()).clone();
    map.settings.gc_grace_ms = Some(5_000);
    let replace = RootCommand::ReplaceMap { expected: map.epoch, map };
    client.command(ROOT_GROUP, Command::Root(replace)).await.unwrap().unwrap();
    wait_until("the grace time", async || grace().await == 5_000).await;
    node.shutdown().await;
}

/// Damages a disk's metadata. Returns whether all groups are affected.
type DamageFn = fn(&Path) -> bool;

fn delete_metadata(disk: &Path) -> bool {
    std::fs::remove_dir_all(disk.join("meta")).unwrap();
    true
}

/// Removes the database but keeps the record beside it, which shows that writes were lost.
fn delete_database_only(disk: &Path) -> bool {
    std::fs::remove_dir_all(disk.join("meta/db")).unwrap();
    true
}

fn damage_files(disk: &Path) -> bool {
    for entry in std::fs::read_dir(disk.join("meta/db")).unwrap() {
        let path = entry.unwrap().path();
        if path.file_name().unwrap().to_string_lossy().starts_with("MANIFEST") {
            std::fs::write(path, [7; 4096]).unwrap();
        }
    }
    true
}

/// Deletes the last entry of the last group's log.
fn truncate_last_log(disk: &Path) -> bool {
    let resources = DiskResources::new(&test_options(disk, 1));
    let db = resources.open_db(DiskId([1; 16]), &disk.join("meta")).unwrap();
    let log = db.database().cf_handle("raft_log").unwrap();
    let last = db.database().iterator_cf(&log, rocksdb::IteratorMode::End).next().unwrap().unwrap().0;
    db.database().delete_cf(&log, last).unwrap();
    false
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_healthy_disk_that_lost_its_metadata_gets_replacement_voters() {
    for damage in [delete_metadata, delete_database_only, damage_files, truncate_last_log] as [DamageFn; 4] {
        let dir = tempfile::tempdir().unwrap();
        let node = start_node(dir.path(), 3).await;
        let bucket = create_test_bucket(&node.client(), "bucket").await;
        put_object(&node.client(), bucket, "key", b"kept by two").await;
        let lost = node.status().disks[1].id;
        let before = node.map();
        node.shutdown().await;
        let affects_all = damage(&dir.path().join("disk2"));

        let node = start_node(dir.path(), 3).await;
        let voter = |map: &ClusterMap, group: GroupId| {
            let voters = &map.group(group).unwrap().replicas;
            voters.iter().find(|(_, disk)| *disk == lost).map(|(replica, _)| *replica)
        };
        let is_repaired = |map: &ClusterMap| {
            map.groups.iter().all(|group| {
                let is_lost = affects_all || map.groups.last().is_some_and(|last| last.id == group.id);
                let new = voter(map, group.id).filter(|new| !is_lost || Some(*new) != voter(&before, group.id));
                group.leaving.is_empty() && new.is_some_and(|new| node.context.state.replicas.is_running(group.id, new))
            })
        };
        let started = Instant::now();
        while !is_repaired(&node.map()) || !node.context.state.stopped_replicas(&node.map()).is_empty() {
            assert!(started.elapsed() < Duration::from_secs(60), "{:?}", node.map().groups);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert!(node.map().disks.iter().all(|disk| disk.state == DiskState::Active), "the disk stays active");
        let query = Query::Object {
            bucket,
            key: "key".to_owned(),
            which: VersionSelector::Current,
            wanted: ByteSelection::Nothing,
            limit: 1,
        };
        let response = node.client().query(GROUP, query).await.unwrap();
        assert!(matches!(response, QueryResponse::Object { object: Some(_), .. }), "{response:?}");
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_voter_is_removed_because_of_an_outdated_map() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_node(dir.path(), 3).await;
    let mut old = (*node.map()).clone();
    old.epoch = Epoch(old.epoch.0 - 1);
    old.groups.iter_mut().for_each(|group| group.replicas.truncate(2));
    node.context.state.revert_map_to(old.clone());
    control::reconcile_membership_one_step(&node.context, old.group(GROUP).unwrap()).await.unwrap();
    assert_eq!(node.context.state.replicas.group_status(GROUP).unwrap().voters.len(), 3);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_change_of_voters_does_not_leave_the_membership_joint() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_node(dir.path(), 3).await;
    let replicas = &node.context.state.replicas;
    let (leader, disk) = replicas.leader(GROUP).unwrap();
    wait_until("a joint membership", async || {
        // One poll proposes the joint membership. Dropping the future then omits the second step.
        let _ = replicas.set_voters_as_leader(GROUP, [(leader, disk)].into()).now_or_never();
        let joint = async {
            while !replicas.leads_joint_membership(GROUP) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(2), joint).await.is_ok()
    })
    .await;
    wait_until("the three voters of the map", async || {
        let status = replicas.group_status(GROUP).unwrap();
        let is_committed = status.leads && status.committed_index == status.last_index;
        is_committed && status.voters.len() == 3 && !replicas.leads_joint_membership(GROUP)
    })
    .await;

    // The joint membership had no majority without this replica.
    replicas.stop_replica(GROUP, leader).await;
    wait_until("a commit", async || node.client().command(GROUP, Command::Nothing).await.is_ok()).await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_wait_for_a_learner_ends_when_the_map_withdraws_it() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_node(dir.path(), 1).await;
    let mut old = (*node.map()).clone();
    old.epoch = Epoch(old.epoch.0 - 1);
    let unreachable = JoiningReplica { replica: ReplicaId(99), disk: DiskId([9; 16]), replaces: None };
    old.groups.iter_mut().find(|group| group.id == GROUP).unwrap().joining.push(unreachable);
    // The node soon fetches the current map, which lacks the learner.
    node.context.state.revert_map_to(old.clone());
    control::reconcile_membership_one_step(&node.context, old.group(GROUP).unwrap()).await.unwrap();
    wait_until("one member", async || node.context.state.replicas.group_status(GROUP).unwrap().members.len() == 1)
        .await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_full_lost_metadata_without_another_replica_is_not_moved_aside() {
    let dir = tempfile::tempdir().unwrap();
    start_node(dir.path(), 2).await.shutdown().await;
    delete_database_only(&dir.path().join("disk2"));
    let node = start_node(dir.path(), 2).await;
    let lost = node.map().disks.iter().map(|disk| disk.id).find(|id| node.status().disks[0].id != *id).unwrap();
    assert!(!supervise::probe_quorum_without_disk(&node.context, lost).await);
    assert!(!dir.path().join("disk2/meta.lost").exists());
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clock_that_was_hours_ahead_and_is_set_back_does_not_stop_writes() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_node(dir.path(), 3).await;
    let client = node.client();
    let now = cairn_storage_base::types::now_ms();
    for group in [ROOT_GROUP, GROUP] {
        for hours in [1, 3, 5, 5] {
            node.context.state.replicas.propose_stamped(group, now + hours * 3_600_000).await.expect("a commit");
        }
        // A command in flight while the clock goes back may be rejected. Later ones are not.
        let _ = client.command(group, Command::Nothing).await;
        client.command(group, Command::Nothing).await.unwrap().unwrap();
        let time = async || match client.query(group, Query::Clock).await.unwrap() {
            QueryResponse::Clock { time_ms, .. } => time_ms,
            other => panic!("{other:?}"),
        };
        assert!(time().await < now + 3_600_000);

        // An operator can reset a clock that is within the tolerated skew, or far behind.
        client.command(group, Command::ResetClock).await.unwrap().unwrap();
        let reset = time().await;
        assert!((now..=cairn_storage_base::types::now_ms()).contains(&reset), "{reset} {now}");
    }
    node.shutdown().await;
}
