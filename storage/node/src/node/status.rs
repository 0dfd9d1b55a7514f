//! Status of a node, for operators and tests.

use std::path::PathBuf;

use cairn_storage_api::client::ClusterDisks;
use cairn_storage_base::types::{ClusterId, DiskId, Epoch, GroupId, NodeId};
use cairn_storage_chunk::ChunkStoreUsage;
use cairn_storage_raft::ReplicaStatus;

use super::state::NodeState;

/// The current status of a node's disks, Raft groups and replicas.
#[derive(Debug, Clone)]
pub struct NodeStatus {
    pub cluster: ClusterId,
    pub node: NodeId,
    pub epoch: Epoch,
    pub disks: Vec<DiskStatus>,
    /// The configured data directories that are not in use, each with the reason.
    pub absent: Vec<(PathBuf, String)>,
    /// Each Raft group, and whether it has a leader and a majority of its voters is running.
    pub groups: Vec<(GroupId, bool)>,
    /// The replicas that run here.
    pub replicas: Vec<ReplicaStatus>,
}

/// The status of an open disk.
#[derive(Debug, Clone)]
pub struct DiskStatus {
    pub id: DiskId,
    pub path: PathBuf,
    /// Whether the disk serves reads and writes of chunks.
    pub up: bool,
    pub usage: ChunkStoreUsage,
}

pub fn node_status(state: &NodeState) -> NodeStatus {
    let disks = state.open_local_disks();
    NodeStatus {
        cluster: state.cluster,
        node: state.node_id,
        epoch: state.map().epoch,
        disks: disks
            .iter()
            .map(|disk| DiskStatus {
                id: disk.id(),
                path: disk.path().to_owned(),
                up: disk.is_up(),
                usage: disk.store.usage(),
            })
            .collect(),
        absent: state.absent_disks().into_iter().map(|(path, failure)| (path, failure.why)).collect(),
        groups: state.group_readiness(),
        replicas: state.replicas.replica_statuses(),
    }
}

/// Exports `cairn_disk_up 0` for the disks of this node that were not opened, if the cluster map still assigns them to
/// this node.
pub fn export_absent_disks(state: &NodeState) {
    let map = state.map();
    for disk in &state.own_disk_ids {
        if !state.is_disk_removed(*disk) && map.disk(*disk).is_some_and(|entry| entry.node == state.node_id) {
            // Adding zero preserves the 1 of a disk that is open or is just returning.
            metrics::gauge!("cairn_disk_up", "disk" => disk.to_string()).increment(0.0);
        }
    }
}
