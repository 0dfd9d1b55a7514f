//! The state of the nodes and their disks, as known from heartbeats and level reports.

use std::net::IpAddr;
use std::sync::Arc;

use cairn_storage_base::types::{
    ClusterId, ClusterLevel, ClusterMap, DiskId, Epoch, GroupId, Incarnation, NodeId, ReplicaId, UpgradeLevels,
};
use serde::{Deserialize, Serialize};

/// The cluster, as one node sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterOverview {
    pub map: Arc<ClusterMap>,
    /// The last reported state of each node. Omits nodes not heard from since this one started.
    pub nodes: Vec<NodeHeartbeatState>,
    /// The leader of each Raft group that has one.
    pub leaders: Vec<(GroupId, ReplicaId, DiskId)>,
    /// The nodes that claim to be members of the cluster, but whose heartbeats or disks are rejected.
    pub refused: Vec<RefusedNode>,
}

/// The last reported state of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeHeartbeatState {
    pub id: NodeId,
    /// Whether the node responds.
    pub up: bool,
    /// The node's software version.
    pub version: String,
    /// The epoch of the node's cluster map at its last heartbeat.
    pub epoch: Epoch,
    /// How many chunks the node repaired or moved in the last minute.
    pub settled_per_minute: u64,
    /// The node's open disks at its last heartbeat.
    pub disks: Vec<DiskHeartbeatState>,
}

/// A node whose heartbeats or disks are rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedNode {
    pub node: NodeId,
    pub address: String,
    pub why: String,
}

/// The state of a disk, as reported in a heartbeat.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskHeartbeatState {
    pub id: DiskId,
    /// The disk's recent incarnations, the current one last.
    pub lives: Vec<Incarnation>,
    /// The write position of the disk's metadata database when it was opened. `synced` is the position that is durable
    /// now. Positions only grow.
    pub began: u64,
    pub synced: u64,
    /// Whether the disk serves reads and writes of chunks.
    pub up: bool,
    /// The size of the disk's file system, in bytes.
    pub capacity: u64,
    /// Bytes that are free for chunks.
    pub free: u64,
    pub chunks: u64,
    /// Number of chunks that the last scan found to be assigned to other disks.
    pub misplaced: u64,
    /// Whether all the disk's chunks were found on all their assigned disks since the last cluster change.
    pub settled: bool,
    /// The replicas that the cluster map places on the disk but that are not running.
    pub ended: Vec<StoppedReplicaReport>,
}

/// Why a replica does not run on a disk that is up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoppedReplicaReport {
    pub group: GroupId,
    pub replica: ReplicaId,
    /// Whether the replica failed on data that its whole Raft group shares. Otherwise only this replica is lost.
    pub broken: bool,
    /// The reason for an operator, in at most [`MAX_REASON_LEN`] bytes.
    pub why: String,
}

/// Maximum length of [`StoppedReplicaReport::why`], in bytes.
pub const MAX_REASON_LEN: usize = 256;

/// The cluster levels that a node supports and uses. Every release must understand this message, so its encoding never
/// changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LevelReport {
    pub cluster: ClusterId,
    pub node: NodeId,
    /// The highest level that the node's binary supports.
    pub supported: ClusterLevel,
    pub levels: UpgradeLevels,
    /// The node's open disks, each with the level that the disk's `cairn.json` requires.
    pub disks: Vec<(DiskId, ClusterLevel)>,
    /// The gateways that called recently and support a lower level than this node, each with its highest level.
    pub old_gateways: Vec<(IpAddr, ClusterLevel)>,
}
