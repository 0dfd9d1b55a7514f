//! The cluster of a drill: nodes with one small ext4 file system each, and the faults that they can suffer.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use rand::Rng;
use rand::rngs::StdRng;
use serde_json::Value;

use super::super::{Cluster, Node, log};
use super::restore::Restore;
use crate::full::take_space;
use crate::harness::{LoopDisk, cairn, eventually, extents, segments};

/// The shortest chunk that 4+2 encodes.
pub const CHUNK: usize = 256 << 10;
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
pub enum State {
    Running,
    /// The process is stopped, and can be started again.
    Stopped,
    /// The disk is lost for good.
    Destroyed,
    Removed,
}

/// A node and its only disk.
pub struct Member {
    pub state: State,
    pub node_id: String,
    pub disk_id: String,
    pub volume: LoopDisk,
}

impl Member {
    pub fn directory(&self) -> PathBuf {
        self.volume.path.join("disk")
    }

    fn filler(&self) -> PathBuf {
        self.volume.path.join("filler")
    }

    /// Fills the file system as another program would, to half of the reserve.
    pub fn fill(&self) {
        take_space(&self.filler(), 8 << 20);
    }

    pub fn free_space(&self) {
        let _ = fs::remove_file(self.filler());
    }

    pub fn delete_segments(&self) {
        segments(&self.directory()).into_iter().for_each(|path| drop(fs::remove_file(path)));
    }

    /// Flips a bit in each of a few pages of chunk data.
    pub fn flip_bits(&self, random: &mut StdRng) {
        for path in segments(&self.directory()) {
            let Ok(file) = File::options().read(true).write(true).open(path) else { continue };
            for extent in extents(&file).into_iter().filter(|extent| extent.end - extent.start > 64 << 10).take(4) {
                let (at, mut byte) = (random.random_range(extent.start + (16 << 10)..extent.end), [0]);
                if file.read_exact_at(&mut byte, at).is_ok() {
                    file.write_all_at(&[byte[0] ^ 1], at).expect("a bit is flipped");
                }
            }
        }
    }
}

/// The fields are dropped in this order, so that the processes end before their file systems are unmounted.
pub struct Site {
    pub cluster: Cluster,
    /// In the order of the cluster's nodes.
    pub members: Vec<Member>,
    images: tempfile::TempDir,
}

impl Site {
    /// Starts the nodes and a gateway, from the metadata of `restore` if there is one. Returns `None` if file systems
    /// cannot be mounted.
    pub async fn start(
        nodes: usize,
        redundancy: &[&str],
        prepare_node: fn(&mut Node),
        restore: Option<&Restore>,
    ) -> Option<Self> {
        let images = tempfile::tempdir().expect("a temporary directory");
        let cluster = Cluster::empty(&[redundancy, &SETTINGS].concat());
        let mut site = Self { cluster, members: Vec::new(), images };
        site.cluster.prepare_node = prepare_node;
        let first = site.mount()?;
        if let Some(restore) = restore {
            restore.begin(&first.path.join("disk"), redundancy).await;
        }
        site.add_on(first).await?;
        for _ in 1..nodes {
            site.add().await?;
        }
        let cluster = &mut site.cluster;
        let gateway = cairn()
            .args(["gateway", "--listen", &format!("127.0.0.1:{}", cluster.s3_port)])
            .args(["--join", &cluster.addresses().join(","), "--chunk-size", &CHUNK.to_string()])
            .stdout(Stdio::null())
            .stderr(log(&cluster.directory.path().join("gateway.log")))
            .spawn();
        cluster.gateway = Some(gateway.expect("the gateway starts"));
        cluster.wait_until_ready(START_TIMEOUT).await;
        if restore.is_none() {
            cluster.wait_until_healthy(START_TIMEOUT).await;
            return Some(site);
        }
        cluster.wait_until(START_TIMEOUT, only_awaits_restore).await;
        // A restored cluster has the default timers.
        for (setting, value) in [("gc-grace", GC_GRACE), ("out-after", OUT_AFTER)] {
            cluster.command(&["config", "set", setting, value]).await.expect("the timer is set");
        }
        Some(site)
    }

    pub async fn add(&mut self) -> Option<()> {
        self.add_on(self.mount()?).await
    }

    fn mount(&self) -> Option<LoopDisk> {
        LoopDisk::mount(&self.images, &format!("node{}", self.members.len()), DISK_MIB)
    }

    async fn add_on(&mut self, volume: LoopDisk) -> Option<()> {
        self.cluster.add_node_in(volume.path.clone(), &[]).await;
        let identity = || serde_json::from_slice::<Value>(&fs::read(volume.path.join("disk/cairn.json")).ok()?).ok();
        eventually("the node has joined", START_TIMEOUT, async || identity().is_some()).await;
        let identity = identity()?;
        let (node_id, disk_id) = (identity["node"].to_string(), identity["disk"].as_str()?.to_owned());
        self.members.push(Member { state: State::Running, node_id, disk_id, volume });
        Some(())
    }

    /// Returns the numbers of the members in this state.
    pub fn in_state(&self, state: State) -> Vec<usize> {
        (0..self.members.len()).filter(|number| self.members[*number].state == state).collect()
    }

    pub fn stop(&mut self, number: usize, state: State) {
        self.cluster.kill(number);
        self.members[number].state = state;
    }

    pub fn restart(&mut self, number: usize) {
        self.cluster.restart(number);
        self.members[number].state = State::Running;
    }
}
