//! Diagnostic details that a node reports for `cairn status`: paths, and the reasons why something is down.
//!
//! A report travels as JSON, and every field has a default, so that fields can be added without a cluster level.

use cairn_storage_base::supervisor::TaskProblem;
use cairn_storage_base::types::{ChunkId, ClusterId, DiskId, GroupId, NodeId, ReplicaId};
use serde::{Deserialize, Serialize};

use super::failure::DiskFailureKind;
use super::older_peers;
use super::space::DiskSpace;
use crate::status::StoppedReplicaReport;

/// Internal route, GET: the node's own [`NodeReport`].
pub const NODE_REPORT_PATH: &str = "/v1/report";
/// Internal route, GET: an array of the reports of all nodes.
pub const ALL_REPORTS_PATH: &str = "/v1/reports";

/// The most incomplete chunks that the report of a disk names.
pub const MAX_NAMED_CHUNKS: u64 = 32;

/// The message that tells the operator that a disk is a stale copy.
pub const STALE_COPY_MESSAGE: &str = "it is an older copy of a disk that others have seen since; it neither votes nor takes data. \
    Empty the directory and start again: it comes back as a new disk";

/// The start of every message about a separate metadata directory that cannot be used.
pub const METADATA_DIRECTORY_PREFIX: &str = "the metadata directory";

/// One node's diagnostic report for `cairn status`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeReport {
    pub node: NodeId,
    pub disks: Vec<DiskReport>,
    /// The addresses at which the node's last heartbeat failed.
    pub unreachable: Vec<UnreachablePeer>,
    pub conflict: Option<AddressConflict>,
    /// The voters that lag in the Raft groups which this node leads.
    pub lagging: Vec<LaggingVoter>,
    pub stalled: Vec<StalledLeader>,
    /// The replicas of this node that cannot catch up for lack of space.
    pub space_shortages: Vec<SpaceShortage>,
    /// The voters of the Raft groups which this node leads. Older releases omit them.
    pub voters: Vec<CommittedVoters>,
    /// The nodes that respond to this one, but cannot reach it.
    pub unreached_by: Vec<NodeId>,
    /// The node's `--bootstrap-expect`, or 0.
    pub expected_nodes: usize,
    /// The background tasks that are stuck or keep panicking.
    pub tasks: Vec<TaskProblem>,
    /// The replicas on open disks that have lost their state. `None` from an older release.
    pub lost_replicas: Option<Vec<(GroupId, ReplicaId)>>,
    /// Whether `cairn recover` has run on the node, which has yet to check that the recovered metadata's chunks exist.
    pub is_audit_due: bool,
}

impl NodeReport {
    /// Whether a replica of this node that is not running has lost its state. Otherwise a restart may run it again.
    pub fn has_lost_replica(&self, stopped: &StoppedReplicaReport) -> bool {
        match &self.lost_replicas {
            Some(lost) => lost.contains(&(stopped.group, stopped.replica)),
            None => older_peers::is_replica_lost(&stopped.why),
        }
    }
}

/// The voters that a group has committed, according to its leader. The cluster map lists a new voter before that.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommittedVoters {
    pub group: GroupId,
    /// The leader's term.
    pub term: u64,
    /// Under a joint membership, the replicas that vote in both of its halves.
    pub replicas: Vec<ReplicaId>,
}

/// A leader that has had commands waiting for many seconds, and has applied none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StalledLeader {
    pub group: GroupId,
    pub replica: ReplicaId,
    pub seconds: u64,
}

/// A voter that has lacked committed entries for several seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LaggingVoter {
    pub group: GroupId,
    pub replica: ReplicaId,
    /// How many committed entries it lacks now.
    pub entries: u64,
    /// For how long it has lagged.
    pub seconds: u64,
}

/// A voter or learner that refuses its leader's data for lack of space.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpaceShortage {
    pub group: GroupId,
    pub replica: ReplicaId,
    pub disk: DiskId,
    /// `None` if the disk is too full for any data.
    pub snapshot: Option<SnapshotShortage>,
}

/// A Raft snapshot that does not fit on its receiver's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotShortage {
    pub bytes: u64,
    /// How much more free space the receiver needs.
    pub missing_bytes: u64,
    /// Whether the receiver's outdated state takes at least that much.
    pub fits_without_state: bool,
}

/// What a disk's unfinished work consists of, under placement by ranges.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DiskWork {
    /// The pieces whose chunks must change their form.
    pub converting: u64,
    /// The pieces whose chunks were found to lack another piece.
    pub incomplete: u64,
    /// Those chunks, and possibly some that were completed since. Empty if there are over [`MAX_NAMED_CHUNKS`].
    pub incomplete_chunks: Vec<ChunkId>,
    /// Whether the disk has a new chunk store or index, and may lack pieces of slots that are not filling.
    pub is_refilling: bool,
    /// The rows that the disk cannot fill, because some of their chunks cannot be read without disks that are down.
    pub stranded_rows: u64,
}

/// A disk of the node, or a data directory that holds none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DiskReport {
    pub disk: Option<DiskId>,
    /// The directory's current or last known path, with symbolic links resolved.
    pub path: String,
    /// Why the disk or directory is not in use; `None` if it is in use.
    pub down: Option<String>,
    /// The kind of `down`. Older releases omit it, so read it through [`Self::failure_kind`].
    pub down_kind: Option<DiskFailureKind>,
    /// The disk that has taken this disk's place at `path`.
    pub replaced_by: Option<DiskId>,
    /// Whether the disk may refuse chunks for lack of space.
    pub full: bool,
    /// `None` if the disk is not open, or its node runs an older release.
    pub space: Option<DiskSpace>,
    pub work: DiskWork,
    /// `None` if the disk is not open, or keeps its metadata in its data directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<MetadataDirectoryReport>,
}

/// A disk's separate metadata directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MetadataDirectoryReport {
    pub path: String,
    /// The space of its file system, with the reserves of all disks that share it.
    pub space: DiskSpace,
}

impl DiskReport {
    /// Returns why the disk is not in use; `None` if it is.
    pub fn failure_kind(&self) -> Option<DiskFailureKind> {
        self.down_kind.or_else(|| self.down.as_deref().map(older_peers::parse_disk_failure))
    }

    /// Whether the disk is present but cannot be opened because its metadata is damaged.
    pub fn has_damaged_metadata(&self) -> bool {
        self.failure_kind() == Some(DiskFailureKind::MetadataLost)
    }

    /// Whether the node has taken the disk offline briefly to repair it.
    pub fn is_being_repaired(&self) -> bool {
        self.failure_kind() == Some(DiskFailureKind::Repairing)
    }
}

/// An address at which a heartbeat failed, and the cause.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UnreachablePeer {
    pub address: String,
    pub why: String,
    /// A node of another cluster responded.
    pub other_cluster: bool,
    /// A node responded, and one side rejected the other's secret, certificate, clock or release.
    pub unauthorized: bool,
}

/// Reports that a node forms a cluster by itself, at the address of a member of another cluster with the same secret.
/// This happens when a first node is started on empty directories without `--join`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AddressConflict {
    pub cluster: ClusterId,
    /// The address of the other cluster's node that called.
    pub caller: String,
    /// The member that the other cluster expects at this node's address.
    pub expected: NodeId,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_and_missing_fields_are_accepted() {
        let report: NodeReport = serde_json::from_str(r#"{"node":7,"later":1,"disks":[{"path":"/d"}]}"#).unwrap();
        assert_eq!((report.node, report.disks[0].path.as_str(), report.conflict), (NodeId(7), "/d", None));
    }
}
