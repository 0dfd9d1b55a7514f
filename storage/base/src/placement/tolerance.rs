//! Counts the failures that a set of pieces or voters survives. Write quorums and status reports both use this.

use std::collections::BTreeMap;

use crate::types::{ClusterMap, DiskId, DiskState};

/// How many disks, nodes or racks may fail at once, whichever they are. Each count stands alone.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FailureTolerance {
    pub disks: usize,
    pub nodes: usize,
    pub racks: usize,
}

impl FailureTolerance {
    /// Returns the failures after which `needed` of the distinct `disks` remain: one copy, k shards, or a majority of
    /// voters. `None` if there are too few already. Disks that are not in the map do not count.
    pub fn for_disks(map: &ClusterMap, disks: &[DiskId], needed: usize) -> Option<Self> {
        let nodes: Vec<_> = disks.iter().filter_map(|disk| Some(map.disk(*disk)?.node)).collect();
        let spare = nodes.len().checked_sub(needed)?;
        let racks = nodes.iter().map(|node| map.node(*node).map(|entry| entry.rack.as_str()));
        Some(Self {
            disks: spare,
            nodes: survivable_domain_losses(nodes.iter(), spare),
            racks: survivable_domain_losses(racks, spare),
        })
    }

    /// Returns the failures that the cluster undertakes to survive: as many as the operator chose, if the metadata can
    /// keep a majority of its nodes. Disks that are out still count, so that an outage does not weaken the guarantee.
    /// Racks are used where possible, but never required.
    pub fn guaranteed(map: &ClusterMap) -> Self {
        let is_member = |state| matches!(state, DiskState::Active | DiskState::Out);
        let failures = usize::from(map.layout.failures);
        let mut nodes = Vec::new();
        let mut disks = 0usize;
        for disk in map.disks.iter().filter(|disk| disk.weight > 0 && is_member(disk.state)) {
            disks += 1;
            if !nodes.contains(&disk.node) {
                nodes.push(disk.node);
            }
            if nodes.len() > 2 * failures {
                break;
            }
        }
        Self { disks: failures.min(disks.saturating_sub(1)), nodes: nodes.len().saturating_sub(1) / 2, racks: 0 }
    }

    /// Whether `needed` of the distinct `disks` remain after the failures that the cluster undertakes to survive.
    pub fn meets_guarantee(map: &ClusterMap, disks: &[DiskId], needed: usize) -> bool {
        Self::for_disks(map, disks, needed).is_some_and(|tolerance| tolerance.is_at_least(Self::guaranteed(map)))
    }

    /// Whether this tolerance is at least `other` in every count.
    pub fn is_at_least(self, other: Self) -> bool {
        self.disks >= other.disks && self.nodes >= other.nodes && self.racks >= other.racks
    }

    /// Returns the lower of each count.
    #[must_use]
    pub fn weakest(self, other: Self) -> Self {
        let disks = self.disks.min(other.disks);
        let nodes = self.nodes.min(other.nodes);
        Self { disks, nodes, racks: self.racks.min(other.racks) }
    }
}

/// Returns how many failure domains, the largest first, together have at most `spare` of the `members`.
fn survivable_domain_losses<T: Ord>(members: impl Iterator<Item = T>, mut spare: usize) -> usize {
    let mut domains = BTreeMap::new();
    members.for_each(|domain| *domains.entry(domain).or_insert(0usize) += 1);
    let mut sizes: Vec<usize> = domains.into_values().collect();
    sizes.sort_unstable_by(|left, right| right.cmp(left));
    sizes.into_iter().map_while(|size| spare.checked_sub(size).map(|left| spare = left)).count()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::types::{DiskEntry, NodeId};

    proptest! {
        #[test]
        fn the_node_count_is_the_most_that_every_choice_of_nodes_survives(
            nodes in prop::collection::vec(0..5u64, 1..10), needed in 1..8usize,
        ) {
            let entry = |(node, number): (&u64, u8)| DiskEntry {
                id: DiskId([number; 16]), node: NodeId(*node), weight: 1, state: DiskState::Active,
            };
            let map = ClusterMap { disks: nodes.iter().zip(0..).map(entry).collect(), ..ClusterMap::default() };
            let disks: Vec<_> = map.disks.iter().map(|disk| disk.id).collect();
            let is_fatal = |lost: &u32| nodes.iter().filter(|node| lost >> **node & 1 == 0).count() < needed;
            let fewest_fatal = (0..32u32).filter(is_fatal).map(u32::count_ones).min().unwrap() as usize;
            prop_assert_eq!(FailureTolerance::for_disks(&map, &disks, needed).map(|tolerance| tolerance.nodes), fewest_fatal.checked_sub(1));
        }
    }
}
