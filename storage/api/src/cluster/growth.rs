//! Derives the [`GroupLayout`] from the sizes of the metadata groups: which groups stop inlining bodies, and which are
//! large enough to be placed by size. No I/O.
//!
//! Each decision has a margin, so that a size near a threshold does not change the cluster map again and again.

use std::collections::HashMap;

use cairn_storage_base::types::{ClusterMap, DiskId, GroupEntry, GroupId, GroupLayout, NodeId, ROOT_GROUP};

use super::space::SpaceByDisk;
use crate::meta::load::GroupSize;

/// The inline bodies that a group may hold unless the operator sets a limit.
pub const AUTOMATIC_INLINE_LIMIT_BYTES: u64 = 64 << 30;
/// Under the automatic limit, the inline bodies of all groups may take this fraction of a disk, or of a separate
/// metadata directory's file system.
pub const INLINE_DIVISOR_OF_DISK: u64 = 16;
const INLINE_DIVISOR_OF_METADATA_VOLUME: u64 = 4;
/// A group is large from this size, or from this fraction of a voter's disk.
const LARGE_GROUP_BYTES: u64 = 1 << 30;
const LARGE_GROUP_DIVISOR: u64 = 32;

/// A file system of a node.
type VolumeId = (NodeId, u64);

/// The file system that holds a voter.
#[derive(Clone, Copy)]
struct VoterVolume {
    id: VolumeId,
    capacity: u64,
    inline_allowance: u64,
}

/// How much of a limit is used.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum LimitUse {
    UnderHalf,
    OverHalfOrUnknown,
    Reached,
}

impl LimitUse {
    fn classify(used: u64, limit: u64) -> Self {
        match used {
            _ if used >= limit => Self::Reached,
            _ if used < limit / 2 => Self::UnderHalf,
            _ => Self::OverHalfOrUnknown,
        }
    }
}

/// Returns the layout that follows from `sizes`. A group without a size keeps its entries.
pub fn plan_group_layout(map: &ClusterMap, sizes: &HashMap<GroupId, GroupSize>, spaces: &SpaceByDisk) -> GroupLayout {
    let planner = GrowthPlanner { map, sizes, spaces };
    let groups = map.groups.iter().filter(|entry| entry.id != ROOT_GROUP);
    let at_limit = groups.clone().filter(|entry| planner.is_at_inline_limit(entry));
    GroupLayout {
        at_inline_limit: at_limit.map(|entry| entry.id).collect(),
        large_groups: groups.filter_map(|entry| Some((entry.id, planner.bytes_if_large(entry)?))).collect(),
        ..map.group_layout.clone()
    }
}

/// Returns by how many bytes the free space of a disk must change before a group may have crossed a threshold unseen.
pub fn significant_change_bytes(layout: &GroupLayout, capacity: u64) -> u64 {
    let limit = layout.inline_limit_bytes.unwrap_or(AUTOMATIC_INLINE_LIMIT_BYTES);
    (limit.min(capacity / INLINE_DIVISOR_OF_DISK) / 8).max(256 << 10)
}

struct GrowthPlanner<'a> {
    map: &'a ClusterMap,
    sizes: &'a HashMap<GroupId, GroupSize>,
    spaces: &'a SpaceByDisk,
}

impl GrowthPlanner<'_> {
    fn is_at_inline_limit(&self, entry: &GroupEntry) -> bool {
        let layout = &self.map.group_layout;
        let limit = layout.inline_limit_bytes.unwrap_or(AUTOMATIC_INLINE_LIMIT_BYTES);
        let size = self.sizes.get(&entry.id);
        let mut worst = size.map_or(LimitUse::OverHalfOrUnknown, |size| LimitUse::classify(size.inline_bytes, limit));
        if layout.inline_limit_bytes.is_none() {
            worst = worst.max(self.use_of_fullest_volume(entry));
        }
        match worst {
            LimitUse::Reached => true,
            LimitUse::OverHalfOrUnknown => layout.at_inline_limit.contains(&entry.id),
            LimitUse::UnderHalf => false,
        }
    }

    fn use_of_fullest_volume(&self, entry: &GroupEntry) -> LimitUse {
        let volumes: Vec<_> = entry.replicas.iter().map(|(_, disk)| self.voter_volume(*disk)).collect();
        let has_no_voter = |id: VolumeId| volumes.iter().flatten().all(|volume| volume.id != id);
        let mut chunk_disks = self.map.disks.iter().filter(|disk| disk.accepts_chunks());
        let can_spread = chunk_disks.any(|disk| {
            self.spaces.disk_space(disk.id).is_some_and(|space| has_no_voter((disk.node, space.file_system)))
        });
        let volume_use = |volume: &Option<VoterVolume>| match volume {
            None => LimitUse::OverHalfOrUnknown,
            // Chunks would land on the same disks, and take more space.
            Some(_) if !can_spread => LimitUse::UnderHalf,
            Some(volume) => self.inline_use_of(volume),
        };
        volumes.iter().map(volume_use).max().unwrap_or(LimitUse::UnderHalf)
    }

    fn inline_use_of(&self, volume: &VoterVolume) -> LimitUse {
        let mut bytes = 0u64;
        let mut at_least = LimitUse::UnderHalf;
        for entry in self.map.groups.iter().filter(|entry| entry.id != ROOT_GROUP) {
            for _ in
                entry.replicas.iter().filter_map(|(_, disk)| self.voter_volume(*disk)).filter(|it| it.id == volume.id)
            {
                match self.sizes.get(&entry.id) {
                    Some(size) => bytes = bytes.saturating_add(size.inline_bytes),
                    None => at_least = LimitUse::OverHalfOrUnknown,
                }
            }
        }
        LimitUse::classify(bytes, volume.inline_allowance).max(at_least)
    }

    fn bytes_if_large(&self, entry: &GroupEntry) -> Option<u64> {
        let recorded = self.map.group_layout.large_group_bytes(entry.id);
        let Some(bytes) = self.sizes.get(&entry.id).map(|size| size.total_bytes) else { return recorded };
        if recorded.is_some_and(|recorded| bytes.abs_diff(recorded) <= recorded / 4) {
            return recorded;
        }
        let volumes = entry.replicas.iter().filter_map(|(_, disk)| self.voter_volume(*disk));
        let threshold = volumes.map(|volume| volume.capacity / LARGE_GROUP_DIVISOR).fold(LARGE_GROUP_BYTES, u64::min);
        (bytes >= threshold).then_some(bytes)
    }

    /// `None` if the disk is down, or does not know its capacity.
    fn voter_volume(&self, disk: DiskId) -> Option<VoterVolume> {
        let (space, divisor) = match self.spaces.metadata_space(disk) {
            Some(space) => (space, INLINE_DIVISOR_OF_METADATA_VOLUME),
            None => (self.spaces.disk_space(disk)?, INLINE_DIVISOR_OF_DISK),
        };
        let id = (self.map.disk(disk)?.node, space.file_system);
        let capacity = space.capacity;
        (capacity > 0).then_some(VoterVolume { id, capacity, inline_allowance: capacity / divisor })
    }
}

#[cfg(test)]
#[path = "growth_test.rs"]
mod tests;
