//! The part of the cluster map that follows the growth of the metadata groups: which are large, which store small
//! objects as chunks, and which the operator keeps on chosen disks.

use serde::{Deserialize, Serialize};

use super::{DiskId, GroupId, MAX_INLINE_LEN};

/// The largest body, in bytes, that a group inlines after it has reached its inline limit (1 KiB). The records of a
/// chunk would save little of that.
pub const MAX_INLINE_LEN_AT_LIMIT: usize = 1 << 10;

/// Any value but the default needs cluster level 7. The lists are ordered by group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupLayout {
    /// The setting `inline-limit`: the bytes of inline bodies that each group may hold. `None` is automatic.
    pub inline_limit_bytes: Option<u64>,
    /// The groups that have reached the limit.
    pub at_inline_limit: Vec<GroupId>,
    /// The groups whose voters are placed by size, with that size in bytes to within a quarter.
    pub large_groups: Vec<(GroupId, u64)>,
    /// The disks that the operator has chosen for the voters of a group.
    pub pinned_disks: Vec<(GroupId, Vec<DiskId>)>,
}

impl GroupLayout {
    /// Returns the largest new body, in bytes, that a gateway stores in the group's metadata.
    #[inline]
    pub fn max_inline_len(&self, group: GroupId) -> usize {
        if self.at_inline_limit.contains(&group) { MAX_INLINE_LEN_AT_LIMIT } else { MAX_INLINE_LEN }
    }

    /// Returns the size of a group in bytes, if it is a large one.
    pub fn large_group_bytes(&self, group: GroupId) -> Option<u64> {
        self.large_groups.iter().find(|(large, _)| *large == group).map(|(_, bytes)| *bytes)
    }

    /// Returns the disks to which a group is pinned; empty if it is not pinned.
    pub fn pinned_disks_of(&self, group: GroupId) -> &[DiskId] {
        self.pinned_disks.iter().find(|(pinned, _)| *pinned == group).map_or(&[], |(_, disks)| disks)
    }

    /// Pins a group to `disks`, or unpins it if there are none.
    pub fn set_pinned_disks(&mut self, group: GroupId, disks: Vec<DiskId>) {
        self.pinned_disks.retain(|(pinned, _)| *pinned != group);
        if !disks.is_empty() {
            let position = self.pinned_disks.partition_point(|(pinned, _)| *pinned < group);
            self.pinned_disks.insert(position, (group, disks));
        }
    }
}
