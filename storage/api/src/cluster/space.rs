//! The free space of the disks, and the decisions that depend on it: how far background work may fill a disk, each
//! disk's share of the chunks, and whether data fits into a changed cluster. No I/O.
//!
//! A disk has three limits. Moves stop first, then repairs, and client writes last, at the reserve.

use std::collections::{BTreeMap, HashMap};

use cairn_storage_base::types::{
    ClusterMap, DataLayout, DiskId, GroupId, MAX_CHUNK_LEN, NodeId, ReplicaId, StorageForm,
};
use serde::{Deserialize, Serialize};

use super::report::{NodeReport, SpaceShortage};
use crate::status::ClusterOverview;

/// The bounds of the headroom, which is otherwise a twentieth of the disk or half of its reserve.
const MIN_HEADROOM: u64 = 32 << 20;
const MAX_HEADROOM: u64 = 64 << 30;

/// Why background work writes to a disk, which decides how far it may fill the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WritePurpose {
    /// Rebuilding or rebalancing ranges, or a conversion to a larger form. Leaves all the headroom to clients.
    Move,
    /// Completing single chunks, or a conversion that frees space. Leaves half of the headroom.
    Repair,
}

impl WritePurpose {
    /// Returns the bytes that must stay free on a disk of this `capacity` and `reserve`.
    pub fn min_free_bytes(self, capacity: u64, reserve: u64) -> u64 {
        let headroom = (capacity / 20).max(reserve / 2).clamp(MIN_HEADROOM, MAX_HEADROOM);
        reserve.saturating_add(if self == Self::Move { headroom } else { headroom / 2 })
    }
}

/// How a disk's space is used, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DiskSpace {
    /// The device number of the disk's file system; comparable only within a node.
    pub file_system: u64,
    pub capacity: u64,
    /// Includes the reserve.
    pub free: u64,
    pub reserve: u64,
    pub chunk_bytes: u64,
    pub metadata_bytes: u64,
}

impl DiskSpace {
    /// Whether the disk may refuse a client's chunk.
    pub fn is_full(&self) -> bool {
        self.free < self.reserve.saturating_add(MAX_CHUNK_LEN as u64)
    }

    /// Whether the disk may refuse a chunk that is moved to it.
    pub fn is_nearly_full(&self) -> bool {
        self.spare_for_moves() < MAX_CHUNK_LEN as i128
    }

    /// The bytes that moves may still use; negative beyond their limit.
    fn spare_for_moves(&self) -> i128 {
        i128::from(self.free) - i128::from(WritePurpose::Move.min_free_bytes(self.capacity, self.reserve))
    }
}

/// The space of the disks that are up and report it. Nodes of older releases do not.
#[derive(Debug, Clone, Default)]
pub struct SpaceByDisk {
    disks: HashMap<DiskId, DiskSpace>,
    /// The bytes of chunks that each disk can hold within the limit for moves. Moving chunks does not change it. Disks
    /// that share a file system each get an equal part.
    usable_bytes: HashMap<DiskId, u64>,
    /// The space of the separate metadata directories.
    metadata: HashMap<DiskId, DiskSpace>,
    /// The size of the snapshot for which each of these replicas has no space.
    refused_snapshots: HashMap<(GroupId, ReplicaId), u64>,
}

impl SpaceByDisk {
    pub fn new(overview: &ClusterOverview, reports: &[NodeReport]) -> Self {
        let is_up = |node: NodeId| overview.nodes.iter().any(|status| status.id == node && status.up);
        let reports = reports.iter().filter(|report| is_up(report.node));
        let disks = reports.clone().flat_map(|report| &report.disks);
        let metadata = disks.filter_map(|disk| Some((disk.disk?, disk.metadata.as_ref()?.space)));
        let shortages = reports.clone().flat_map(|report| &report.space_shortages);
        Self::from_disks(reports.flat_map(|report| {
            let up = report.disks.iter().filter(|disk| disk.down.is_none());
            up.filter_map(|disk| Some((report.node, disk.disk?, disk.space?)))
        }))
        .with_metadata(metadata)
        .with_shortages(shortages)
    }

    /// Adds the replicas that have no space for a snapshot.
    #[must_use]
    pub fn with_shortages<'a>(self, shortages: impl IntoIterator<Item = &'a SpaceShortage>) -> Self {
        let refused = shortages
            .into_iter()
            .filter_map(|shortage| Some(((shortage.group, shortage.replica), shortage.snapshot?.bytes)));
        Self { refused_snapshots: refused.collect(), ..self }
    }

    /// Returns the size of the snapshot that a replica needs, if it has no space for it.
    pub fn refused_snapshot_bytes(&self, group: GroupId, replica: ReplicaId) -> Option<u64> {
        self.refused_snapshots.get(&(group, replica)).copied()
    }

    pub fn has_refused_snapshots(&self) -> bool {
        !self.refused_snapshots.is_empty()
    }

    /// Whether a disk is known to have space for a snapshot of `bytes`.
    pub fn has_space_for_snapshot(&self, bytes: u64, disk: DiskId) -> bool {
        self.metadata_space(disk)
            .or(self.disk_space(disk))
            .is_some_and(|space| space.spare_for_moves() >= i128::from(bytes))
    }

    /// Adds the space of the disks' separate metadata directories.
    #[must_use]
    pub fn with_metadata(self, metadata: impl IntoIterator<Item = (DiskId, DiskSpace)>) -> Self {
        Self { metadata: metadata.into_iter().collect(), ..self }
    }

    /// Returns the space of the disk's metadata directory, if that is a separate one.
    pub fn metadata_space(&self, disk: DiskId) -> Option<&DiskSpace> {
        self.metadata.get(&disk)
    }

    /// Whether the disk or its metadata directory is nearly full. A voter stops growing when either is full.
    pub fn is_tight_for_voters(&self, disk: DiskId) -> bool {
        self.is_nearly_full(disk) || self.metadata_space(disk).is_some_and(DiskSpace::is_nearly_full)
    }

    pub fn from_disks(disks: impl IntoIterator<Item = (NodeId, DiskId, DiskSpace)>) -> Self {
        let mut file_systems: HashMap<(NodeId, u64), Vec<(DiskId, DiskSpace)>> = HashMap::new();
        for (node, disk, space) in disks {
            file_systems.entry((node, space.file_system)).or_default().push((disk, space));
        }
        let mut spaces = Self::default();
        for sharing_disks in file_systems.into_values() {
            let chunks: i128 = sharing_disks.iter().map(|(_, space)| i128::from(space.chunk_bytes)).sum();
            let spare = sharing_disks.iter().map(|(_, space)| space.spare_for_moves()).min().unwrap_or(0);
            let usable_per_disk =
                u64::try_from((chunks + spare).max(0) / sharing_disks.len() as i128).unwrap_or(u64::MAX);
            spaces.usable_bytes.extend(sharing_disks.iter().map(|(disk, _)| (*disk, usable_per_disk)));
            spaces.disks.extend(sharing_disks);
        }
        spaces
    }

    pub fn disk_space(&self, disk: DiskId) -> Option<&DiskSpace> {
        self.disks.get(&disk)
    }

    pub fn is_nearly_full(&self, disk: DiskId) -> bool {
        self.disk_space(disk).is_some_and(DiskSpace::is_nearly_full)
    }

    /// Returns the bytes that moves may still use where the disk keeps its metadata.
    pub fn spare_metadata_bytes(&self, disk: DiskId) -> Option<u64> {
        let space = self.metadata_space(disk).or(self.disk_space(disk))?;
        Some(u64::try_from(space.spare_for_moves()).unwrap_or(0))
    }

    /// Whether `to` has space for a voter of a group of `bytes`. It needs twice that, because its snapshot is stored
    /// before it is installed. `None` if the disk does not report its space.
    pub fn has_space_for_large_group(&self, bytes: u64, to: DiskId) -> Option<bool> {
        Some(self.spare_metadata_bytes(to)? / 2 >= bytes)
    }

    /// Whether `to` has space for a voter that is on `from` now. The map lacks the size of a small group, so this requires
    /// space for all the metadata of `from`. `None` if either disk does not report its space.
    pub fn has_space_for_voter(&self, from: DiskId, to: DiskId) -> Option<bool> {
        let from = self.disk_space(from)?;
        let to = self.metadata_space(to).or(self.disk_space(to))?;
        Some(to.spare_for_moves() >= i128::from(from.metadata_bytes) + MAX_CHUNK_LEN as i128)
    }

    /// Returns the next value of [`DataLayout::shares`], or `None` if it need not change.
    ///
    /// Shares follow the disks' usable space, once that would relieve a nearly full disk, or let a disk with a reduced
    /// share take a quarter more. Moves do not change the usable space, so they never cause further moves.
    pub fn next_shares_if_change_due(&self, map: &ClusterMap) -> Option<Vec<(DiskId, u16)>> {
        let accepting = map.disks.iter().filter(|disk| disk.accepts_chunks());
        let per_weight =
            accepting.map(|disk| Some((disk.id, self.usable_bytes.get(&disk.id)? / u64::from(disk.weight))));
        let per_weight: Vec<(DiskId, u64)> = per_weight.collect::<Option<_>>()?;
        let max_per_weight =
            per_weight.iter().map(|(_, bytes)| *bytes).max().filter(|max_per_weight| *max_per_weight > 0)?;
        let full = u128::from(DataLayout::FULL_SHARE);
        let mut shares = Vec::new();
        let mut is_due = false;
        for (disk, bytes) in per_weight {
            let ideal = (u128::from(bytes) * full / u128::from(max_per_weight)).max(1);
            let ideal = if ideal * 10 >= full * 9 { full } else { ideal };
            let current_share = u128::from(map.layout.disk_share(disk));
            is_due |= self.is_nearly_full(disk) && ideal * 10 < current_share * 9;
            is_due |= ideal > current_share && (ideal == full || ideal * 4 > current_share * 5 + 8);
            shares.extend(u16::try_from(ideal).ok().filter(|_| ideal < full).map(|ideal| (disk, ideal)));
        }
        is_due.then_some(shares)
    }

    /// Returns the bytes of all copies and shards on the disks that report their space.
    pub fn chunk_bytes(&self) -> u64 {
        self.disks.values().fold(0, |sum, space| sum.saturating_add(space.chunk_bytes))
    }

    /// Returns the bytes that moves may still use on the disks that accept chunks in `map`.
    pub fn free_bytes_for_moves(&self, map: &ClusterMap) -> u64 {
        let accepting = map.disks.iter().filter(|disk| disk.accepts_chunks());
        let (usable, used) = accepting.fold((0u64, 0u64), |(usable, used), disk| {
            let usable_and_used =
                (self.usable_bytes.get(&disk.id).copied(), self.disk_space(disk.id).map(|space| space.chunk_bytes));
            (usable.saturating_add(usable_and_used.0.unwrap_or(0)), used.saturating_add(usable_and_used.1.unwrap_or(0)))
        });
        usable.saturating_sub(used)
    }

    /// Returns how many of `total` bytes of pieces in `form` do not fit on the disks that accept chunks in `map`. A
    /// disk holds at most one piece of each chunk, and a node no more than an even spread gives it. A disk that is down
    /// counts as having no space.
    pub fn bytes_that_do_not_fit(&self, map: &ClusterMap, form: StorageForm, total: u64) -> u64 {
        let mut nodes: BTreeMap<NodeId, Vec<u64>> = BTreeMap::new();
        for disk in map.disks.iter().filter(|disk| disk.accepts_chunks()) {
            nodes.entry(disk.node).or_default().push(self.usable_bytes.get(&disk.id).copied().unwrap_or(0));
        }
        let width =
            if let StorageForm::Shards(scheme) = form { scheme.width() } else { map.achievable_copy_count().max(1) };
        let per_slot = total.div_ceil(width as u64);
        let holds_row = |slots: &usize| nodes.values().map(|disks| disks.len().min(*slots)).sum::<usize>() >= width;
        let slots_per_node = (1..width).find(holds_row).unwrap_or(width) as u64;
        let on_node = |disks: &Vec<u64>| {
            let all = disks.iter().fold(0u64, |sum, usable| sum.saturating_add(per_slot.min(*usable)));
            all.min(per_slot.saturating_mul(slots_per_node))
        };
        nodes.values().map(on_node).fold(total, u64::saturating_sub)
    }
}

/// Returns the placement weight of a disk with this capacity in bytes: its size in GiB, at least 1.
pub fn weight_for_capacity(bytes: u64) -> u32 {
    u32::try_from(bytes >> 30).unwrap_or(u32::MAX).max(1)
}

/// Updates the weights of the disks that have grown or shrunk by over a quarter. Smaller changes are ignored, because the
/// capacity of a dataset in a shared pool varies. Returns whether a weight changed.
pub fn update_weights_from_capacity(map: &mut ClusterMap, overview: &ClusterOverview) -> bool {
    let up = overview.nodes.iter().filter(|node| node.up).flat_map(|node| &node.disks);
    let capacities: HashMap<DiskId, u64> =
        up.filter(|disk| disk.up && disk.capacity > 0).map(|disk| (disk.id, disk.capacity)).collect();
    let mut has_changed = false;
    for disk in map.disks.iter_mut().filter(|disk| disk.accepts_chunks()) {
        let Some(weight) = capacities.get(&disk.id).copied().map(weight_for_capacity) else { continue };
        if u64::from(weight.max(disk.weight)) * 4 > u64::from(weight.min(disk.weight)) * 5 {
            (disk.weight, has_changed) = (weight, true);
        }
    }
    has_changed
}

#[cfg(test)]
#[path = "space_test.rs"]
mod tests;
