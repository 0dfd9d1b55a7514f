//! Rolling upgrades from earlier releases under load: old, new, old, new, finished, with kills at each step.
//!
//! They build the old binaries, so only `make test-full` runs them.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use cairn_storage::meta::GroupStore;
use cairn_storage::types::{ClusterLevel, GroupId};
use serde_json::Value;

use super::TestCluster;
use super::versions::VersionsWorkload;
use super::workload::{KeyWorkload, retry_until_ok};
use crate::harness::{cairn_command_for, eventually, free_port, seeded_body};

pub(super) const RELEASE_0_2: OldRelease = OldRelease { commit: "f172897", level: ClusterLevel::V1 };
const RELEASE_0_3: OldRelease = OldRelease { commit: "af31652", level: ClusterLevel::V5 };
const RELEASE_0_4: OldRelease = OldRelease { commit: "ca6c5ad4", level: ClusterLevel::V6 };
const RELEASE_0_5: OldRelease = OldRelease { commit: "e72f1aa5", level: ClusterLevel::V7 };
const TIMEOUT: Duration = Duration::from_secs(120);
const NODES: usize = 3;
/// Number of groups in addition to the root group.
const METADATA_GROUPS: u32 = 2;
const BUCKET: &str = "steps";

pub(super) struct OldRelease {
    commit: &'static str,
    level: ClusterLevel,
}

pub(super) fn build_old_binary(release: &OldRelease) -> PathBuf {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/build-old-release");
    let build = Command::new(script).arg(release.commit).output().expect("the script starts");
    assert!(build.status.success(), "{}", String::from_utf8_lossy(&build.stderr));
    String::from_utf8_lossy(&build.stdout).trim().into()
}

/// A cluster under load, with one more acknowledged object after each step.
struct UpgradeDrill {
    cluster: TestCluster,
    workload: KeyWorkload,
    steps: u64,
}

impl UpgradeDrill {
    /// Kills a node and starts `binary` in its place; `None` is this build.
    async fn replace_node(&mut self, node: usize, binary: Option<&Path>) {
        self.cluster.kill(node);
        self.cluster.nodes[node].binary = binary.map(Path::to_owned);
        self.cluster.restart(node);
        self.cluster.wait_until_all_up(TIMEOUT).await;
        self.write_step_object().await;
    }

    async fn replace_gateway(&mut self, binary: Option<&Path>) {
        self.cluster.binary = binary.map(Path::to_owned);
        self.cluster.restart_gateway().await;
        self.write_step_object().await;
    }

    async fn write_step_object(&mut self) {
        let s3 = self.cluster.s3();
        let step = self.steps;
        let put = async || s3.try_put(BUCKET, &step.to_string(), seeded_body(step, 200_000)).await;
        eventually("a write is acknowledged", TIMEOUT, async || put().await.is_ok_and(|status| status.is_success()))
            .await;
        self.steps += 1;
        let before = self.workload.completed_requests();
        eventually("the workload continues", TIMEOUT, async || self.workload.completed_requests() > before + 50).await;
    }

    /// Waits until `upgrade status` names the cause, then checks that `finish` is refused for it and changes nothing.
    async fn assert_finish_is_refused(&self, cause: &str) {
        let levels = || -> Vec<_> {
            let identities = self.cluster.nodes.iter().map(|node| read_disk_identity(&node.directory));
            identities.map(|identity| [identity["format"].clone(), identity["levels"].clone()]).collect()
        };
        let before = levels();
        let is_named = async || self.cluster.try_cli(&["upgrade", "status"]).await.is_ok_and(|out| out.contains(cause));
        eventually(cause, TIMEOUT, is_named).await;
        // While the root group elects a leader, it is refused for that instead.
        let refusal = async || self.cluster.try_cli(&["upgrade", "finish"]).await.expect_err("finish is refused");
        eventually(cause, TIMEOUT, async || refusal().await.contains(cause)).await;
        assert_eq!(levels(), before);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_of_0_2_upgrades_one_node_at_a_time_and_can_go_back_until_finish() {
    Box::pin(run_upgrade_drill(RELEASE_0_2)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_of_0_3_upgrades_one_node_at_a_time_and_can_go_back_until_finish() {
    Box::pin(run_upgrade_drill(RELEASE_0_3)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_of_0_4_upgrades_one_node_at_a_time_and_can_go_back_until_finish() {
    Box::pin(run_upgrade_drill(RELEASE_0_4)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_of_0_5_upgrades_one_node_at_a_time_and_can_go_back_until_finish() {
    Box::pin(run_upgrade_drill(RELEASE_0_5)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_raft_snapshots_pass_between_0_3_and_this_release() {
    Box::pin(super::catch_up::check_snapshots_between_releases(&build_old_binary(&RELEASE_0_3))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_raft_snapshots_pass_between_0_5_and_this_release() {
    Box::pin(super::catch_up::check_snapshots_between_releases(&build_old_binary(&RELEASE_0_5))).await;
}

async fn run_upgrade_drill(release: OldRelease) {
    let old_binary = build_old_binary(&release);
    // If both releases have the same level, there is nothing to finish, and the way back stays open.
    let raises_level = release.level < ClusterLevel::NEWEST;
    let groups = METADATA_GROUPS.to_string();
    let cluster = TestCluster::start_release(&old_binary, NODES, &["--metadata-groups", &groups]).await;
    let s3 = cluster.s3();
    s3.create_bucket(BUCKET).await;
    VersionsWorkload::create_bucket(&s3).await;
    let versions = VersionsWorkload::start(s3.clone(), 1);
    let mut drill = UpgradeDrill { cluster, workload: KeyWorkload::start(s3.clone(), 1).await, steps: 0 };

    // Nodes first, behind an old gateway.
    for node in 0..NODES {
        drill.replace_node(node, None).await;
    }
    drill.replace_gateway(None).await;
    let status = drill.cluster.try_cli(&["status"]).await.expect("a status");
    let advises_finish =
        status.contains(&format!("level {} of", release.level)) && status.contains("cairn upgrade finish");
    assert_eq!(advises_finish, raises_level, "{status}");

    // And back, behind the new gateway.
    for node in 0..NODES {
        drill.replace_node(node, Some(&old_binary)).await;
        if raises_level {
            drill.assert_finish_is_refused("runs an older release").await;
        }
    }
    drill.replace_gateway(Some(&old_binary)).await;

    // The gateway first this time.
    drill.replace_gateway(None).await;
    drill.replace_node(0, None).await;
    let UpgradeDrill { cluster, workload, steps } = drill;
    let (values, _) = tokio::join!(workload.verify_final_values(), versions.stop_and_verify());
    assert_replicas_are_equal(&cluster).await;
    let versions = VersionsWorkload::start(s3.clone(), 2);
    let mut drill = UpgradeDrill { cluster, workload: KeyWorkload::resume(s3.clone(), 2, values), steps };
    for node in 1..NODES {
        drill.replace_node(node, None).await;
    }

    if raises_level {
        finish_upgrade_and_reject_old(&mut drill, &old_binary, release.level).await;
    } else {
        let finish = async || drill.cluster.try_cli(&["upgrade", "finish"]).await.is_ok();
        eventually("finish has nothing to do", TIMEOUT, finish).await;
        drill.replace_node(0, Some(&old_binary)).await;
    }
    let UpgradeDrill { cluster, workload, steps } = drill;
    tokio::join!(workload.verify_final_values(), versions.stop_and_verify());
    for step in 0..steps {
        let stored = retry_until_ok(async || s3.try_get(BUCKET, &step.to_string()).await).await;
        assert!(stored == Some(seeded_body(step, 200_000)), "the object of step {step}");
    }
    assert_replicas_are_equal(&cluster).await;
    eventually("fsck is clean", TIMEOUT, async || cluster.run_cli(&["fsck", "--verify"]).await.0 == 0).await;
}

/// Finishes the upgrade, which waits for every node and gateway, and checks that the `old_binary` binary is refused afterwards.
async fn finish_upgrade_and_reject_old(drill: &mut UpgradeDrill, old_binary: &Path, old_level: ClusterLevel) {
    drill.cluster.kill(2);
    drill.assert_finish_is_refused("does not respond").await;
    drill.cluster.restart(2);
    drill.cluster.wait_until_all_up(TIMEOUT).await;

    let old_gateway = || {
        let mut command = cairn_command_for(old_binary);
        command.arg("gateway").args(["--listen", &format!("127.0.0.1:{}", free_port())]);
        command.args(["--join", &drill.cluster.addresses().join(",")]);
        let mut command = tokio::process::Command::from(command);
        command.kill_on_drop(true);
        command
    };
    let gateway = old_gateway().stderr(std::process::Stdio::null()).stdout(std::process::Stdio::null()).spawn();
    let gateway = gateway.expect("the old gateway starts");
    drill.assert_finish_is_refused("a gateway at 127.0.0.1 runs an older release").await;
    drop(gateway);

    eventually("the upgrade is finished", TIMEOUT, async || {
        drill.cluster.try_cli(&["upgrade", "finish"]).await.is_ok()
    })
    .await;
    let output = tokio::time::timeout(TIMEOUT, old_gateway().output()).await.expect("it exits").expect("it runs");
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && log.contains(&format!("this release supports level {old_level}: upgrade it")),
        "{log}"
    );
    let status = drill.cluster.try_cli(&["status"]).await.expect("a status");
    assert!(!status.contains("cairn upgrade finish"), "{status}");

    for node in 0..NODES {
        drill.cluster.kill(node);
        assert_refuses_directory(old_binary, old_level, &drill.cluster.nodes[node].directory.join("disk"));
        drill.replace_node(node, None).await;
    }
}

fn read_disk_identity(node: &Path) -> Value {
    serde_json::from_slice(&std::fs::read(node.join("disk/cairn.json")).expect("an identity")).expect("JSON")
}

/// Asserts that the old binary exits with the reason and changes no file.
fn assert_refuses_directory(old_binary: &Path, old_level: ClusterLevel, disk: &Path) {
    let files = || {
        let entries = walkdir::WalkDir::new(disk).sort_by_file_name().into_iter();
        let describe = |entry: walkdir::Result<walkdir::DirEntry>| {
            let entry = entry.expect("an entry");
            let metadata = entry.metadata().expect("its metadata");
            (entry.into_path(), metadata.len(), metadata.modified().expect("its time"))
        };
        entries.map(describe).collect::<Vec<_>>()
    };
    let before = files();
    let rpc = format!("127.0.0.1:{}", free_port());
    let output =
        cairn_command_for(old_binary).arg("storage").arg(disk).args(["--rpc", &rpc]).output().expect("it runs");
    let log = String::from_utf8_lossy(&output.stderr);
    let reason =
        if old_level == ClusterLevel::V1 { "has format 3, which is newer" } else { "belongs to a cluster at level" };
    assert!(!output.status.success() && log.contains(reason), "{log}");
    assert_eq!(files(), before);
}

/// Every group has the same bytes on all nodes, at a moment when they have applied the same entries.
async fn assert_replicas_are_equal(cluster: &TestCluster) {
    eventually("all replicas have applied the same entries", TIMEOUT, async || {
        let copies = tempfile::tempdir().expect("a temporary directory");
        (0..NODES).for_each(|node| cluster.pause(node));
        for node in &cluster.nodes {
            let mut copy = Command::new("cp");
            copy.arg("-r").arg(node.directory.join("disk/meta/db")).arg(copies.path().join(node.index.to_string()));
            assert!(copy.status().expect("cp runs").success());
        }
        (0..NODES).for_each(|node| cluster.resume(node));
        let states: Vec<_> = (0..NODES).map(|node| hash_group_states(&copies.path().join(node.to_string()))).collect();
        let mut is_compared = true;
        for other in &states[1..] {
            for (group, (first, other)) in states[0].iter().zip(other).enumerate() {
                is_compared &= first.0 == other.0;
                assert!(first.0 != other.0 || first.1 == other.1, "the replicas of group {group} differ");
            }
        }
        is_compared
    })
    .await;
}

/// For each group in a metadata database: its last applied entry, and a hash of all its records.
fn hash_group_states(path: &Path) -> Vec<(Vec<u8>, blake3::Hash)> {
    let options = rocksdb::Options::default();
    let families = rocksdb::DB::list_cf(&options, path).expect("the column families");
    let db = Arc::new(rocksdb::DB::open_cf(&options, path, families).expect("the database opens"));
    let state = |group| {
        let store = GroupStore::open(db.clone(), GroupId(group)).expect("the group opens");
        let mut hasher = blake3::Hasher::new();
        for frame in store.snapshot_reader().expect("a snapshot") {
            hasher.update(&frame.expect("a frame"));
        }
        (store.applied_marker().expect("the group has applied entries"), hasher.finalize())
    };
    (0..=METADATA_GROUPS).map(state).collect()
}
