//! The cluster of a drill: nodes with one small ext4 file system each, and the faults that they can suffer.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use rand::Rng;
use rand::rngs::StdRng;
use serde_json::Value;

use super::super::{NodeProcess, TestCluster, open_log_file};
use super::restore::PendingRestore;
use crate::full::fill_free_space;
use crate::harness::{LoopDisk, cairn_command, data_extents, eventually, segment_files};

/// The shortest chunk that 4+2 encodes.
pub const CHUNK_LEN: usize = 256 << 10;
const DISK_MIB: u64 = 192;
const START_TIMEOUT: Duration = Duration::from_secs(120);
const GC_GRACE: &str = "20s";
const OUT_AFTER: &str = "15s";
const SETTINGS: [&str; 6] = ["--metadata-groups", "1", "--gc-grace", GC_GRACE, "--out-after", OUT_AFTER];

/// Whether the cluster would be healthy without its unfinished restore.
pub fn only_awaits_restore(status: &Value) -> bool {
    let harmless = ["restore-unfinished", "low-redundancy", "disk-nearly-full"];
    let kinds = || status["problems"].as_array().into_iter().flatten().filter_map(|problem| problem["kind"].as_str());
    kinds().any(|kind| kind == "restore-unfinished") && kinds().all(|kind| harmless.contains(&kind))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DrillNodeState {
    Running,
    /// The process is stopped, and can be started again.
    Stopped,
    /// The disk is lost for good.
    Destroyed,
    Removed,
}

/// A node and its only disk.
pub struct DrillNode {
    pub state: DrillNodeState,
    pub node_id: String,
    pub disk_id: String,
    pub volume: LoopDisk,
}

impl DrillNode {
    pub fn directory(&self) -> PathBuf {
        self.volume.path.join("disk")
    }

    fn filler_path(&self) -> PathBuf {
        self.volume.path.join("filler")
    }

    /// Fills the file system as another program would, to half of the reserve.
    pub fn fill_disk(&self) {
        fill_free_space(&self.filler_path(), 8 << 20);
    }

    pub fn remove_filler(&self) {
        let _ = fs::remove_file(self.filler_path());
    }

    pub fn delete_segments(&self) {
        segment_files(&self.directory()).into_iter().for_each(|path| drop(fs::remove_file(path)));
    }

    /// Flips a bit in each of a few pages of chunk data.
    pub fn flip_bits(&self, rng: &mut StdRng) {
        for path in segment_files(&self.directory()) {
            let Ok(file) = File::options().read(true).write(true).open(path) else { continue };
            for extent in data_extents(&file).into_iter().filter(|extent| extent.end - extent.start > 64 << 10).take(4)
            {
                let offset = rng.random_range(extent.start + (16 << 10)..extent.end);
                let mut byte = [0];
                if file.read_exact_at(&mut byte, offset).is_ok() {
                    file.write_all_at(&[byte[0] ^ 1], offset).expect("a bit is flipped");
                }
            }
        }
    }
}

/// The fields are dropped in this order, so that the processes end before their file systems are unmounted.
pub struct DrillSite {
    pub cluster: TestCluster,
    /// In the order of the cluster's nodes.
    pub members: Vec<DrillNode>,
    images: tempfile::TempDir,
}

impl DrillSite {
    /// Starts the nodes and a gateway, from the metadata of `restore` if there is one. Returns `None` if file systems
    /// cannot be mounted.
    pub async fn start(
        nodes: usize,
        redundancy: &[&str],
        prepare_node: fn(&mut NodeProcess),
        restore: Option<&PendingRestore>,
    ) -> Option<Self> {
        let images = tempfile::tempdir().expect("a temporary directory");
        let cluster = TestCluster::without_nodes(&[redundancy, &SETTINGS].concat());
        let mut site = Self { cluster, members: Vec::new(), images };
        site.cluster.prepare_node = prepare_node;
        let first = site.mount_next_volume()?;
        if let Some(restore) = restore {
            restore.restore_metadata(&first.path.join("disk"), redundancy).await;
        }
        site.add_node_on(first).await?;
        for _ in 1..nodes {
            site.add_node().await?;
        }
        let cluster = &mut site.cluster;
        let gateway = cairn_command()
            .args(["gateway", "--listen", &format!("127.0.0.1:{}", cluster.s3_port)])
            .args(["--join", &cluster.addresses().join(","), "--chunk-size", &CHUNK_LEN.to_string()])
            .stdout(Stdio::null())
            .stderr(open_log_file(&cluster.directory.path().join("gateway.log")))
            .spawn();
        cluster.gateway = Some(gateway.expect("the gateway starts"));
        cluster.wait_until_ready(START_TIMEOUT).await;
        if restore.is_none() {
            cluster.wait_until_healthy(START_TIMEOUT).await;
            return Some(site);
        }
        cluster.wait_for_status(START_TIMEOUT, only_awaits_restore).await;
        // A restored cluster has the default timers.
        for (setting, value) in [("gc-grace", GC_GRACE), ("out-after", OUT_AFTER)] {
            cluster.try_cli(&["config", "set", setting, value]).await.expect("the timer is set");
        }
        Some(site)
    }

    pub async fn add_node(&mut self) -> Option<()> {
        self.add_node_on(self.mount_next_volume()?).await
    }

    fn mount_next_volume(&self) -> Option<LoopDisk> {
        LoopDisk::mount(&self.images, &format!("node{}", self.members.len()), DISK_MIB)
    }

    async fn add_node_on(&mut self, volume: LoopDisk) -> Option<()> {
        self.cluster.add_node_in(volume.path.clone(), &[]).await;
        let identity = || serde_json::from_slice::<Value>(&fs::read(volume.path.join("disk/cairn.json")).ok()?).ok();
        eventually("the node has joined", START_TIMEOUT, async || identity().is_some()).await;
        let identity = identity()?;
        let node_id = identity["node"].to_string();
        let disk_id = identity["disk"].as_str()?.to_owned();
        self.members.push(DrillNode { state: DrillNodeState::Running, node_id, disk_id, volume });
        Some(())
    }

    /// Returns the numbers of the members in this state.
    pub fn members_in_state(&self, state: DrillNodeState) -> Vec<usize> {
        (0..self.members.len()).filter(|index| self.members[*index].state == state).collect()
    }

    pub fn stop_node(&mut self, index: usize, state: DrillNodeState) {
        self.cluster.kill(index);
        self.members[index].state = state;
    }

    pub fn restart_node(&mut self, index: usize) {
        self.cluster.restart(index);
        self.members[index].state = DrillNodeState::Running;
    }
}
