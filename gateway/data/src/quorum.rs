//! The write quorum: which acknowledgements make a chunk durable, as copies or as shards. No I/O.

use cairn_storage_base::placement::FailureTolerance;
use cairn_storage_base::types::{ClusterMap, DiskId, DiskState, StorageForm};

/// Whether the disks that have acknowledged a chunk are enough to make it durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Durability {
    Insufficient,
    /// Enough only if no further disk can take the chunk: two copies where the cluster should survive two failures, or
    /// copies on one node in a cluster of two. Shards have no such margin.
    Fallback,
    Sufficient,
}

/// The rule for how many disks must acknowledge a chunk in one form, under one cluster map.
///
/// The acknowledged pieces must survive the failures that the cluster guarantees to survive, and at least the loss of
/// one disk unless it has only one. If several nodes take chunks, or the cluster has three counting those that are out,
/// copies must also be on two nodes. Rather than refuse writes that the metadata groups accept, copies may fall back to
/// surviving one failure, and to a single node in a cluster of only two.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WriteQuorum<'a> {
    map: &'a ClusterMap,
    /// How many pieces a read needs.
    pieces_to_read: usize,
    sufficient: FailureTolerance,
    fallback: FailureTolerance,
}

impl<'a> WriteQuorum<'a> {
    pub(super) fn for_form(map: &'a ClusterMap, form: StorageForm) -> Self {
        let promised_at_least = |minimum: FailureTolerance| {
            let promised = FailureTolerance::guaranteed(map);
            FailureTolerance {
                disks: promised.disks.max(minimum.disks),
                nodes: promised.nodes.max(minimum.nodes),
                ..promised
            }
        };
        if let StorageForm::Shards(scheme) = form {
            let sufficient = promised_at_least(FailureTolerance { disks: 1, ..FailureTolerance::default() });
            return Self { map, pieces_to_read: scheme.data_shards(), sufficient, fallback: sufficient };
        }
        // A node that is temporarily out is still a member, so the durability guarantee does not weaken.
        let members = map.count_nodes_up_to_three(&[DiskState::Active, DiskState::Out]);
        let needs_two_nodes = members > 2 || map.count_nodes_up_to_three(&[DiskState::Active]) > 1;
        let needs_two_disks = needs_two_nodes || map.achievable_copy_count() > 1;
        let one_failure = FailureTolerance { disks: needs_two_disks.into(), nodes: needs_two_nodes.into(), racks: 0 };
        let fallback = if members == 2 { FailureTolerance { nodes: 0, ..one_failure } } else { one_failure };
        let sufficient = if map.layout.failures > 1 { promised_at_least(one_failure) } else { one_failure };
        Self { map, pieces_to_read: 1, sufficient, fallback }
    }

    /// Returns how durable a chunk is once these disks have acknowledged it. `disks` must be distinct, and have
    /// distinct shards.
    pub(super) fn durability(&self, disks: &[DiskId]) -> Durability {
        if disks.len() < self.pieces_to_read + self.fallback.disks {
            return Durability::Insufficient;
        }
        match FailureTolerance::for_disks(self.map, disks, self.pieces_to_read) {
            Some(tolerance) if tolerance.is_at_least(self.sufficient) => Durability::Sufficient,
            Some(tolerance) if tolerance.is_at_least(self.fallback) => Durability::Fallback,
            _ => Durability::Insufficient,
        }
    }
}

#[cfg(test)]
mod tests {

    use cairn_storage_base::types::{DiskEntry, NodeId};

    use super::Durability::{Fallback, Insufficient, Sufficient};
    use super::*;

    /// The node of each disk, the nodes that are out, the disks that acknowledged.
    type QuorumCase = (&'static [u64], &'static [u64], &'static [u8], Durability);

    fn assert_durability(failures: u8, form: &str, cases: &[QuorumCase]) {
        for (nodes, out, acknowledged, expected) in cases {
            let entry = |(node, number): (&u64, u8)| {
                let state = if out.contains(node) { DiskState::Out } else { DiskState::Active };
                DiskEntry { id: DiskId([number; 16]), node: NodeId(*node), weight: 1, state }
            };
            let mut map = ClusterMap { disks: nodes.iter().zip(0..).map(entry).collect(), ..ClusterMap::default() };
            map.layout.failures = failures;
            let disks: Vec<DiskId> = acknowledged.iter().map(|number| DiskId([*number; 16])).collect();
            let actual = WriteQuorum::for_form(&map, form.parse().unwrap()).durability(&disks);
            assert_eq!(actual, *expected, "{nodes:?}, {out:?} out, {acknowledged:?}");
        }
    }

    #[test]
    fn two_nodes_are_required_wherever_the_cluster_has_three() {
        let cases: [QuorumCase; 11] = [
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
        assert_durability(1, "copies", &cases);
    }

    #[test]
    fn nodes_that_are_out_do_not_lower_the_quorum_of_three_members() {
        let cases: [QuorumCase; 3] = [
            (&[1, 2, 3], &[2, 3], &[0], Insufficient),
            (&[1, 1, 1, 2, 3], &[2, 3], &[0, 1, 2], Insufficient),
            (&[1, 2, 3, 4, 5], &[2, 3, 4, 5], &[0], Insufficient),
        ];
        assert_durability(1, "copies", &cases);
        assert_durability(2, "copies", &cases);
        assert_durability(1, "copies", &[(&[1, 2], &[2], &[0], Sufficient)]);
    }

    #[test]
    fn two_failures_need_three_copies_and_fall_back_to_two() {
        let cases: [QuorumCase; 9] = [
            (&[1], &[], &[0], Sufficient),
            (&[1, 1, 1, 1], &[], &[0, 1], Fallback),
            (&[1, 1, 1, 1], &[], &[0, 1, 2], Sufficient),
            (&[1, 1, 2, 3], &[], &[0, 1, 2], Sufficient),
            (&[1, 1, 2, 3, 4, 5], &[], &[0, 1], Insufficient),
            (&[1, 1, 2, 3, 4, 5], &[], &[0, 2], Fallback),
            (&[1, 1, 2, 3, 4, 5], &[], &[0, 1, 2], Fallback),
            (&[1, 1, 2, 3, 4, 5], &[4, 5], &[0, 1, 2], Fallback),
            (&[1, 1, 2, 3, 4, 5], &[], &[0, 2, 3], Sufficient),
        ];
        assert_durability(2, "copies", &cases);
    }

    #[test]
    fn k_shards_must_remain_after_the_promised_failures() {
        let cases: [QuorumCase; 5] = [
            (&[1; 6], &[], &[0, 1, 2, 3], Insufficient),
            (&[1; 6], &[], &[0, 1, 2, 3, 5], Sufficient),
            (&[1, 1, 2, 2, 3, 3], &[], &[0, 1, 2, 3, 4], Insufficient),
            (&[1, 1, 2, 2, 3, 3], &[], &[0, 1, 2, 3, 4, 5], Sufficient),
            (&[1, 2, 3, 4, 5, 6], &[], &[0, 1, 2, 3, 4], Sufficient),
        ];
        assert_durability(1, "4+2", &cases);
        let cases: [QuorumCase; 2] = [
            (&[1, 2, 3, 4, 5, 6], &[], &[0, 1, 2, 3, 4], Insufficient),
            (&[1, 2, 3, 4, 5, 6], &[], &[0, 1, 2, 3, 4, 5], Sufficient),
        ];
        assert_durability(2, "4+2", &cases);
    }
}
