//! The two clusters on which the fault rounds run: three nodes with one disk each and three copies, or with two disks
//! each and erasure coding.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::{CHUNK_LEN, COPIES, NodeProcess, TestCluster, open_log_file};
use crate::harness::{cairn_command, eventually};

/// The scheme of [`ClusterShape::Coded`], and its numbers of data shards and of all shards.
pub const SCHEME: &str = "4+2";
pub const DATA_SHARDS: usize = 4;
pub const TOTAL_SHARDS: usize = 6;
/// The chunk size of [`ClusterShape::Coded`]: the shortest that is coded. Each shard is as long as a chunk of other clusters.
pub const CODED_CHUNK_LEN: usize = DATA_SHARDS * CHUNK_LEN;
const SECOND_DISK: &str = "second";
const START_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterShape {
    Copies,
    Coded,
}

impl ClusterShape {
    /// Returns the shape that `CAIRN_FAULT_REDUNDANCY` selects.
    pub fn from_environment() -> Self {
        match std::env::var("CAIRN_FAULT_REDUNDANCY").as_deref() {
            Ok("copies") | Err(_) => Self::Copies,
            Ok(SCHEME) => Self::Coded,
            Ok(other) => panic!("CAIRN_FAULT_REDUNDANCY is {other}, but must be copies or {SCHEME}"),
        }
    }

    pub fn disks_per_node(self) -> usize {
        if self == Self::Coded { 2 } else { 1 }
    }

    pub fn chunk_len(self) -> usize {
        if self == Self::Coded { CODED_CHUNK_LEN } else { CHUNK_LEN }
    }

    /// Returns how many copies and shards an object of `len` bytes has, if it is not inline.
    pub fn piece_count(self, len: usize) -> usize {
        let full = len / self.chunk_len();
        let short = usize::from(!len.is_multiple_of(self.chunk_len()));
        full * if self == Self::Coded { TOTAL_SHARDS } else { COPIES } + short * COPIES
    }

    /// Returns the additional arguments of the node in `directory`.
    pub fn node_arguments(self, directory: &Path) -> Vec<String> {
        match self {
            Self::Copies => Vec::new(),
            Self::Coded => {
                vec![directory.join(SECOND_DISK).display().to_string(), "--redundancy".to_owned(), SCHEME.to_owned()]
            }
        }
    }

    /// Starts a node in each directory and a gateway, and waits until the cluster is healthy and has this shape.
    pub async fn start_cluster(self, directories: Vec<PathBuf>, arguments: &[&str]) -> TestCluster {
        if self == Self::Copies {
            return TestCluster::start_in(directories, arguments).await;
        }
        let mut cluster = TestCluster::without_nodes(arguments);
        for directory in directories {
            let node_arguments = self.node_arguments(&directory);
            cluster.add_node_in(directory, &node_arguments.iter().map(String::as_str).collect::<Vec<_>>()).await;
        }
        let gateway = cairn_command()
            .args(["gateway", "--listen", &format!("127.0.0.1:{}", cluster.s3_port)])
            .args(["--join", &cluster.addresses().join(","), "--chunk-size", &CODED_CHUNK_LEN.to_string()])
            .stdout(Stdio::null())
            .stderr(open_log_file(&cluster.directory.path().join("gateway.log")))
            .spawn();
        cluster.gateway = Some(gateway.expect("the gateway starts"));
        cluster.wait_until_ready(START_TIMEOUT).await;
        eventually("the scheme takes effect", START_TIMEOUT, async || {
            cluster.status().await.is_some_and(|status| status["redundancy_in_effect"] == SCHEME)
        })
        .await;
        cluster.wait_until_healthy(START_TIMEOUT).await;
        cluster
    }
}

impl NodeProcess {
    /// Returns the node's data directories.
    pub fn disks(&self) -> Vec<PathBuf> {
        let second = self.directory.join(SECOND_DISK);
        let has_second = self.arguments.iter().any(|argument| Path::new(argument) == second);
        [self.directory.join("disk")].into_iter().chain(has_second.then_some(second)).collect()
    }

    /// Returns one of the node's data directories. Draws no random number if there is only one.
    pub fn random_disk(&self, rng: &mut StdRng) -> PathBuf {
        match self.disks().as_slice() {
            [only] => only.clone(),
            disks => disks.choose(rng).expect("a node has a disk").clone(),
        }
    }
}
