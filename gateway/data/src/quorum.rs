//! The write quorum: which acknowledgements make a chunk durable. No I/O.

use cairn_storage_base::types::{ClusterMap, DiskId, DiskState, NodeId};

/// Whether the disks that have acknowledged a chunk are enough to make it durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Durability {
    Insufficient,
    /// Two disks on the same node, in a cluster of two nodes. That is enough only if the other node cannot take the
    /// chunk.
    Fallback,
    Sufficient,
}

/// The rule for how many disks must acknowledge a chunk, under one cluster map.
///
/// A chunk needs two disks, or one where the cluster keeps one copy. If several nodes take chunks, the disks must be on
/// two nodes. A cluster of only two nodes does not claim to survive the loss of one, and may fall back to a single node
/// rather than refuse writes that its metadata groups accept.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Quorum<'a> {
    map: &'a ClusterMap,
    disks: usize,
    /// The durability of a chunk that is on enough disks, if all of them belong to one node.
    on_one_node: Durability,
}

impl<'a> Quorum<'a> {
    pub(super) fn of(map: &'a ClusterMap) -> Self {
        let nodes = |states: &[DiskState]| {
            let disks = map.disks.iter().filter(|disk| disk.weight > 0 && states.contains(&disk.state));
            count_up_to_three(disks.map(|disk| disk.node))
        };
        // A node that is temporarily out is still a member, so the durability guarantee does not weaken.
        let on_one_node = match (nodes(&[DiskState::Active]), nodes(&[DiskState::Active, DiskState::Out])) {
            (..=1, _) => Durability::Sufficient,
            (_, 2) => Durability::Fallback,
            _ => Durability::Insufficient,
        };
        Self { map, disks: map.copies().clamp(1, 2), on_one_node }
    }

    /// Returns how durable a chunk is once these disks have acknowledged it. `disks` must be distinct.
    pub(super) fn durability(&self, disks: &[DiskId]) -> Durability {
        if disks.len() < self.disks {
            return Durability::Insufficient;
        }
        let nodes = disks.iter().filter_map(|disk| Some(self.map.disk(*disk)?.node));
        if count_up_to_three(nodes) > 1 { Durability::Sufficient } else { self.on_one_node }
    }
}

/// Counts distinct nodes, saturating at three.
fn count_up_to_three(mut nodes: impl Iterator<Item = NodeId>) -> usize {
    let Some(first) = nodes.next() else { return 0 };
    let Some(second) = nodes.find(|node| *node != first) else { return 1 };
    if nodes.any(|node| node != first && node != second) { 3 } else { 2 }
}

#[cfg(test)]
mod tests {

    use cairn_storage_base::types::DiskEntry;

    use super::Durability::{Fallback, Insufficient, Sufficient};
    use super::*;

    #[test]
    fn two_nodes_are_required_wherever_the_cluster_has_three() {
        // The node of each disk, the nodes that are out, the disks that acknowledged.
        type Case = (&'static [u64], &'static [u64], &'static [u8], Durability);
        let cases: [Case; 11] = [
            (&[], &[], &[], Insufficient),
            (&[1], &[], &[0], Sufficient),
            (&[1, 1, 1], &[], &[0], Insufficient),
            (&[1, 1, 1], &[], &[0, 2], Sufficient),
            (&[1, 1, 2], &[], &[0, 1], Fallback),
            (&[1, 1, 2], &[], &[0, 2], Sufficient),
            (&[1, 1, 2], &[2], &[0, 1], Sufficient),
            (&[1, 1, 1, 2, 3], &[], &[0, 1, 2], Insufficient),
            (&[1, 1, 1, 2, 3], &[], &[0, 4], Sufficient),
            (&[1, 1, 2, 3], &[3], &[0, 1], Insufficient),
            (&[1, 1, 2, 3], &[3], &[0, 2], Sufficient),
        ];
        for (nodes, out, acknowledged, expected) in cases {
            let entry = |(node, number): (&u64, u8)| {
                let state = if out.contains(node) { DiskState::Out } else { DiskState::Active };
                DiskEntry { id: DiskId([number; 16]), node: NodeId(*node), weight: 1, state }
            };
            let map = ClusterMap { disks: nodes.iter().zip(0..).map(entry).collect(), ..ClusterMap::default() };
            let disks: Vec<DiskId> = acknowledged.iter().map(|number| DiskId([*number; 16])).collect();
            assert_eq!(Quorum::of(&map).durability(&disks), expected, "{nodes:?}, {out:?} out, {acknowledged:?}");
        }
    }
}
