//! The cluster map: all nodes, disks and Raft groups. Plain data; `placement` derives chunk locations from it.

use serde::{Deserialize, Serialize};

use super::{
    ClusterGeneration, ClusterId, ClusterLevel, DataLayout, DiskId, Epoch, GenerationRelation, GroupId, GroupLayout,
    NodeId, ReplicaId, StorageRule,
};

/// Everything that placement and routing need to know about the cluster. Its epoch only grows. This is the current
/// format; [`ClusterMapV1`] is the previous one. `map_codec` encodes it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterMap {
    pub cluster: ClusterId,
    pub epoch: Epoch,
    pub nodes: Vec<NodeEntry>,
    pub disks: Vec<DiskEntry>,
    /// Every Raft group with its replicas, the root group first.
    pub groups: Vec<GroupEntry>,
    pub generation: ClusterGeneration,
    pub settings: ClusterSettings,
    pub layout: DataLayout,
    /// How objects are stored where their bucket has no rule of its own.
    pub storage_rule: StorageRule,
    /// Whether gateways allow every CORS origin and ignore canned ACLs where a bucket has no setting of its own.
    pub minio_defaults: bool,
    /// Whether every user but root needs a policy to create a bucket: the setting `own-buckets` is off.
    pub new_buckets_need_policy: bool,
    pub group_layout: GroupLayout,
}

/// Cluster-wide settings that affect data. A field is `None` in a map from release 0.1.0, which did not store it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSettings {
    /// The time within which deleted data frees its space, in milliseconds; see [`super::GcGrace`].
    pub gc_grace_ms: Option<u64>,
    /// How long a disk may be unreachable before other disks take over its chunks, in milliseconds.
    pub out_after_ms: Option<u64>,
}

impl ClusterSettings {
    pub fn gc_grace_ms(&self) -> u64 {
        self.gc_grace_ms.unwrap_or(24 * 60 * 60 * 1000)
    }

    pub fn out_after_ms(&self) -> u64 {
        self.out_after_ms.unwrap_or(10 * 60 * 1000)
    }

    /// Returns the names of the settings for which `other` has a different value, for use in a warning.
    pub fn differing_names(&self, other: &Self) -> Vec<&'static str> {
        let differs = |other: Option<u64>, current: u64| other.is_some_and(|other| other != current);
        let grace = differs(other.gc_grace_ms, self.gc_grace_ms()).then_some("gc-grace");
        let out = differs(other.out_after_ms, self.out_after_ms()).then_some("out-after");
        grace.into_iter().chain(out).collect()
    }

    /// Returns these settings, with unset values taken from `fallback`.
    pub fn with_fallback(&self, fallback: &Self) -> Self {
        Self {
            gc_grace_ms: self.gc_grace_ms.or(fallback.gc_grace_ms),
            out_after_ms: self.out_after_ms.or(fallback.out_after_ms),
        }
    }

    /// Returns the effective settings, with defaults filled in.
    pub fn with_defaults(&self) -> Self {
        Self { gc_grace_ms: Some(self.gc_grace_ms()), out_after_ms: Some(self.out_after_ms()) }
    }
}

/// The cluster map format of release 0.1.0. Frozen, because logs, stored state and files contain it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterMapV1 {
    cluster: ClusterId,
    epoch: Epoch,
    nodes: Vec<NodeEntry>,
    disks: Vec<DiskEntry>,
    groups: Vec<GroupEntry>,
}

impl From<ClusterMapV1> for ClusterMap {
    fn from(map: ClusterMapV1) -> Self {
        let ClusterMapV1 { cluster, epoch, nodes, disks, groups } = map;
        Self { cluster, epoch, nodes, disks, groups, ..Self::default() }
    }
}

/// A node in the cluster map: one storage process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeEntry {
    pub id: NodeId,
    /// The `host:port` of the node's internal HTTP server. Only a hint: the nodes' address table takes precedence.
    pub address: String,
    pub rack: String,
}

/// A disk in the cluster map.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskEntry {
    pub id: DiskId,
    pub node: NodeId,
    /// The disk's relative share of the chunks; 0 while the disk is being drained.
    pub weight: u32,
    pub state: DiskState,
}

impl DiskEntry {
    /// Whether the disk takes new copies and shards.
    #[inline]
    pub fn accepts_chunks(&self) -> bool {
        self.state == DiskState::Active && self.weight > 0
    }
}

/// A disk's state, which decides whether it stores and serves chunks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum DiskState {
    /// Accepts and serves chunks.
    Active,
    /// Serves chunks but accepts none, while its chunks move to other disks.
    Draining,
    /// Unreachable for too long. Other disks take over its chunks until it returns.
    Out,
    /// Removed by the operator or replaced. Its id is never given to another disk.
    Removed,
}

/// A Raft group and its assigned replicas.
///
/// A replica moves from `joining` to `replicas` to `leaving`; its id is then dropped and never reused. It may start
/// with empty state only while joining, because it has not voted yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupEntry {
    pub id: GroupId,
    /// The voters, including those that become voters once the group applies the membership change.
    pub replicas: Vec<(ReplicaId, DiskId)>,
    pub joining: Vec<JoiningReplica>,
    /// Voters and learners to be removed from the group.
    pub leaving: Vec<(ReplicaId, DiskId)>,
}

/// A replica that is to become a voter once it has caught up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoiningReplica {
    pub replica: ReplicaId,
    pub disk: DiskId,
    /// The voter that this replica replaces.
    pub replaces: Option<ReplicaId>,
}

impl GroupEntry {
    /// Creates a group with these voters.
    pub fn new(id: GroupId, replicas: Vec<(ReplicaId, DiskId)>) -> Self {
        Self { id, replicas, joining: Vec::new(), leaving: Vec::new() }
    }

    /// Returns all replicas of the group: voters, joining and leaving.
    pub fn all_replicas(&self) -> impl Iterator<Item = (ReplicaId, DiskId)> + '_ {
        let joining = self.joining.iter().map(|joining| (joining.replica, joining.disk));
        self.replicas.iter().copied().chain(joining).chain(self.leaving.iter().copied())
    }
}

impl ClusterMap {
    /// The lowest cluster level at which this map may be stored or sent.
    pub fn required_level(&self) -> ClusterLevel {
        if self.new_buckets_need_policy || self.group_layout != GroupLayout::default() {
            return ClusterLevel::V7;
        }
        if self.minio_defaults {
            return ClusterLevel::V5;
        }
        self.layout.required_level().max(if self.storage_rule == StorageRule::default() {
            ClusterLevel::V1
        } else {
            ClusterLevel::V4
        })
    }

    /// The target number of copies of each chunk: [`DataLayout::target_copy_count`], or fewer if fewer disks accept chunks.
    #[inline]
    pub fn achievable_copy_count(&self) -> usize {
        self.disks.iter().filter(|disk| disk.accepts_chunks()).take(self.layout.target_copy_count()).count()
    }

    /// Whether the cluster has three or more nodes, so that new data must reach two, but disks that are out leave fewer
    /// than two that accept chunks. Nodes that are draining or removed do not count.
    pub fn outages_leave_under_two_nodes(&self) -> bool {
        self.count_nodes_up_to_three(&[DiskState::Active]) < 2
            && self.count_nodes_up_to_three(&[DiskState::Active, DiskState::Out]) > 2
    }

    /// Counts the nodes that have a disk with a weight in one of `states`, saturating at three.
    pub fn count_nodes_up_to_three(&self, states: &[DiskState]) -> usize {
        let mut nodes =
            self.disks.iter().filter(|disk| disk.weight > 0 && states.contains(&disk.state)).map(|disk| disk.node);
        let Some(first) = nodes.next() else { return 0 };
        let Some(second) = nodes.find(|node| *node != first) else { return 1 };
        if nodes.any(|node| node != first && node != second) { 3 } else { 2 }
    }

    /// Whether `disk` must keep pieces that are assigned elsewhere, because it is out and they would otherwise end up on
    /// a single node.
    pub fn out_disk_must_keep_pieces(&self, disk: DiskId) -> bool {
        self.outages_leave_under_two_nodes() && self.disk(disk).is_some_and(|entry| entry.state == DiskState::Out)
    }

    /// Returns `new` as the successor of this map, with the next epoch. Only `cairn recover` skips epochs, so that no
    /// epoch is used twice, even by nodes that missed the recovery. Returns `None` if `new` belongs to another cluster,
    /// or to an older or diverged generation (history of recoveries).
    pub fn to_successor(&self, new: Self) -> Option<Self> {
        let next = Epoch(self.epoch.0.checked_add(1)?);
        let epoch = match self.generation.compare_peer(&new.generation) {
            GenerationRelation::Same => next,
            GenerationRelation::Newer => next.max(new.epoch),
            GenerationRelation::Older | GenerationRelation::Foreign => return None,
        };
        (self.cluster == new.cluster).then_some(Self { epoch, ..new })
    }

    /// Whether this map replaces `other`: it has a later epoch, or follows a `cairn recover` that `other` has missed.
    pub fn supersedes(&self, other: &Self) -> bool {
        match other.generation.compare_peer(&self.generation) {
            GenerationRelation::Newer => true,
            GenerationRelation::Same => self.epoch > other.epoch,
            GenerationRelation::Older | GenerationRelation::Foreign => false,
        }
    }

    /// The metadata groups, without the root group.
    pub fn metadata_groups(&self) -> impl Iterator<Item = GroupId> {
        self.groups.iter().map(|group| group.id).filter(|id| *id != super::ROOT_GROUP)
    }

    /// Whether both maps assign chunks to the same disks.
    pub fn has_same_placement(&self, other: &Self) -> bool {
        let racks = |map: &Self| map.nodes.iter().map(|node| (node.id, node.rack.clone())).collect::<Vec<_>>();
        self.disks == other.disks && racks(self) == racks(other) && self.layout == other.layout
    }

    #[inline]
    pub fn group(&self, id: GroupId) -> Option<&GroupEntry> {
        self.groups.iter().find(|group| group.id == id)
    }

    #[inline]
    pub fn disk(&self, id: DiskId) -> Option<&DiskEntry> {
        self.disks.iter().find(|disk| disk.id == id)
    }

    #[inline]
    pub fn node(&self, id: NodeId) -> Option<&NodeEntry> {
        self.nodes.iter().find(|node| node.id == id)
    }
}
