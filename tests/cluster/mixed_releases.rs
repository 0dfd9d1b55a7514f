//! A rolling upgrade from release f172897 under load: old, new, old, new, finished, with kills at each step.
//!
//! It builds the old binary, so only `make test-full` runs it.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use cairn_storage::meta::GroupStore;
use cairn_storage::types::GroupId;
use serde_json::Value;

use super::Cluster;
use super::versions::Versions;
use super::workload::{Workload, retry_until_ok};
use crate::harness::{body, cairn_at, eventually, free_port};

const OLD_RELEASE: &str = "f172897";
const TIMEOUT: Duration = Duration::from_secs(120);
const NODES: usize = 3;
/// Number of groups in addition to the root group.
const METADATA_GROUPS: u32 = 2;
const BUCKET: &str = "steps";

pub(super) fn old_binary() -> PathBuf {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/build-old-release");
    let built = Command::new(script).arg(OLD_RELEASE).output().expect("the script starts");
    assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
    String::from_utf8_lossy(&built.stdout).trim().into()
}

/// A cluster under load, with one more acknowledged object after each step.
struct Drill {
    cluster: Cluster,
    workload: Workload,
    steps: u64,
}

impl Drill {
    /// Kills a node and starts `binary` in its place; `None` is this build.
    async fn replace_node(&mut self, node: usize, binary: Option<&Path>) {
        self.cluster.kill(node);
        self.cluster.nodes[node].binary = binary.map(Path::to_owned);
        self.cluster.restart(node);
        self.cluster.wait_until_all_up(TIMEOUT).await;
        self.step().await;
    }

    async fn replace_gateway(&mut self, binary: Option<&Path>) {
        self.cluster.binary = binary.map(Path::to_owned);
        self.cluster.restart_gateway().await;
        self.step().await;
    }

    async fn step(&mut self) {
        let (s3, step) = (self.cluster.s3(), self.steps);
        let put = async || s3.try_put(BUCKET, &step.to_string(), body(step, 200_000)).await;
        eventually("a write is acknowledged", TIMEOUT, async || put().await.is_ok_and(|status| status.is_success()))
            .await;
        self.steps += 1;
        let before = self.workload.done();
        eventually("the workload continues", TIMEOUT, async || self.workload.done() > before + 50).await;
    }

    /// Waits until `upgrade status` names the cause, then checks that `finish` is refused for it and changes nothing.
    async fn assert_finish_is_refused(&self, cause: &str) {
        let is_named = async || self.cluster.command(&["upgrade", "status"]).await.is_ok_and(|out| out.contains(cause));
        eventually(cause, TIMEOUT, is_named).await;
        // While the root group elects a leader, it is refused for that instead.
        let refusal = async || self.cluster.command(&["upgrade", "finish"]).await.expect_err("finish is refused");
        eventually(cause, TIMEOUT, async || refusal().await.contains(cause)).await;
        for node in &self.cluster.nodes {
            assert_eq!(identity(&node.directory)["format"], 2);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_upgrades_one_node_at_a_time_and_can_go_back_until_finish() {
    let old = old_binary();
    let groups = METADATA_GROUPS.to_string();
    let cluster = Cluster::start_release(&old, NODES, &["--metadata-groups", &groups]).await;
    let s3 = cluster.s3();
    s3.create_bucket(BUCKET).await;
    Versions::create_bucket(&s3).await;
    let versions = Versions::start(s3.clone(), 1);
    let mut drill = Drill { cluster, workload: Workload::start(s3.clone(), 1).await, steps: 0 };

    // Nodes first, behind an old gateway.
    for node in 0..NODES {
        drill.replace_node(node, None).await;
    }
    drill.replace_gateway(None).await;
    let status = drill.cluster.command(&["status"]).await.expect("a status");
    assert!(status.contains("level 1 of") && status.contains("cairn upgrade finish"), "{status}");

    // And back, behind the new gateway.
    for node in 0..NODES {
        drill.replace_node(node, Some(&old)).await;
        drill.assert_finish_is_refused("runs an older release").await;
    }
    drill.replace_gateway(Some(&old)).await;

    // The gateway first this time.
    drill.replace_gateway(None).await;
    drill.replace_node(0, None).await;
    let Drill { cluster, workload, steps } = drill;
    let (values, _) = tokio::join!(workload.end(), versions.end());
    assert_replicas_are_equal(&cluster).await;
    let versions = Versions::start(s3.clone(), 2);
    let mut drill = Drill { cluster, workload: Workload::resume(s3.clone(), 2, values), steps };
    for node in 1..NODES {
        drill.replace_node(node, None).await;
    }

    drill.cluster.kill(2);
    drill.assert_finish_is_refused("does not respond").await;
    drill.cluster.restart(2);
    drill.cluster.wait_until_all_up(TIMEOUT).await;

    let old_gateway = || {
        let mut command = cairn_at(&old);
        command.arg("gateway").args(["--listen", &format!("127.0.0.1:{}", free_port())]);
        command.args(["--join", &drill.cluster.addresses().join(",")]);
        let mut command = tokio::process::Command::from(command);
        command.kill_on_drop(true);
        command
    };
    let running = old_gateway().stderr(std::process::Stdio::null()).stdout(std::process::Stdio::null()).spawn();
    let running = running.expect("the old gateway starts");
    drill.assert_finish_is_refused("a gateway at 127.0.0.1 runs an older release").await;
    drop(running);

    eventually("the upgrade is finished", TIMEOUT, async || {
        drill.cluster.command(&["upgrade", "finish"]).await.is_ok()
    })
    .await;
    let refused = tokio::time::timeout(TIMEOUT, old_gateway().output()).await.expect("it exits").expect("it runs");
    let log = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && log.contains("this release supports level 1: upgrade it"), "{log}");
    let status = drill.cluster.command(&["status"]).await.expect("a status");
    assert!(!status.contains("cairn upgrade finish"), "{status}");

    for node in 0..NODES {
        drill.cluster.kill(node);
        assert_refuses_directory(&old, &drill.cluster.nodes[node].directory.join("disk"));
        drill.replace_node(node, None).await;
    }
    let Drill { cluster, workload, steps } = drill;
    tokio::join!(workload.end(), versions.end());
    for step in 0..steps {
        let found = retry_until_ok(async || s3.try_get(BUCKET, &step.to_string()).await).await;
        assert!(found == Some(body(step, 200_000)), "the object of step {step}");
    }
    assert_replicas_are_equal(&cluster).await;
    eventually("fsck is clean", TIMEOUT, async || cluster.run(&["fsck", "--verify"]).await.0 == 0).await;
}

fn identity(node: &Path) -> Value {
    serde_json::from_slice(&std::fs::read(node.join("disk/cairn.json")).expect("an identity")).expect("JSON")
}

/// Asserts that the old binary exits with the reason and changes no file.
fn assert_refuses_directory(old: &Path, disk: &Path) {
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
    let refused = cairn_at(old).arg("storage").arg(disk).args(["--rpc", &rpc]).output().expect("it runs");
    let log = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && log.contains("has format 3, which is newer"), "{log}");
    assert_eq!(files(), before);
}

/// Every group has the same bytes on all nodes, at a moment when they have applied the same entries.
async fn assert_replicas_are_equal(cluster: &Cluster) {
    eventually("all replicas have applied the same entries", TIMEOUT, async || {
        let copies = tempfile::tempdir().expect("a temporary directory");
        (0..NODES).for_each(|node| cluster.freeze(node));
        for node in &cluster.nodes {
            let mut copy = Command::new("cp");
            copy.arg("-r").arg(node.directory.join("disk/meta/db")).arg(copies.path().join(node.index.to_string()));
            assert!(copy.status().expect("cp runs").success());
        }
        (0..NODES).for_each(|node| cluster.thaw(node));
        let states: Vec<_> = (0..NODES).map(|node| group_states(&copies.path().join(node.to_string()))).collect();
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
fn group_states(path: &Path) -> Vec<(Vec<u8>, blake3::Hash)> {
    let options = rocksdb::Options::default();
    let families = rocksdb::DB::list_cf(&options, path).expect("the column families");
    let db = Arc::new(rocksdb::DB::open_cf(&options, path, families).expect("the database opens"));
    let state = |group| {
        let store = GroupStore::open(db.clone(), GroupId(group)).expect("the group opens");
        let mut hasher = blake3::Hasher::new();
        for frame in store.snapshot_reader().expect("a snapshot") {
            hasher.update(&frame.expect("a frame"));
        }
        (store.applied().expect("the group has applied entries"), hasher.finalize())
    };
    (0..=METADATA_GROUPS).map(state).collect()
}
