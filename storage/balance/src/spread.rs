//! Decides which sets of disks are spread well enough to form a row.
//!
//! The rule is a lower and an upper bound on the slots of each rack and each node. The rows within these bounds are the
//! bases of a matroid: any part of such a row can be completed by adding disks one at a time, in any order of
//! preference, and any other row can be corrected one slot at a time.
//!
//! Every settled row has the best node tolerance that the disks allow.

use cairn_storage_base::types::ErasureScheme;

use crate::topology::Topology;

/// How many slots of one row a rack or a node may have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SlotBounds {
    pub min: usize,
    pub max: usize,
}

/// Narrows `bounds` to the most even distributions of `total` slots.
fn narrow_to_even(bounds: &[SlotBounds], total: usize) -> Vec<SlotBounds> {
    let is_enough =
        |level: &usize| bounds.iter().map(|bound| (*level).clamp(bound.min, bound.max)).sum::<usize>() >= total;
    let level = (0..total).find(is_enough).unwrap_or(total);
    let narrow = |bound: &SlotBounds| SlotBounds {
        min: level.saturating_sub(1).clamp(bound.min, bound.max),
        max: level.clamp(bound.min, bound.max),
    };
    bounds.iter().map(narrow).collect()
}

fn even_node_bounds(topology: &Topology, width: usize) -> Vec<SlotBounds> {
    narrow_to_even(
        &topology.nodes.iter().map(|disks| SlotBounds { min: 0, max: disks.len() }).collect::<Vec<_>>(),
        width,
    )
}

/// Returns the most node failures that a row of `width` slots can survive, if it can lose `spare` of them.
pub fn best_node_tolerance(topology: &Topology, width: usize, mut spare: usize) -> usize {
    let bounds = even_node_bounds(topology, width);
    let mut extra = width.saturating_sub(bounds.iter().map(|node| node.min).sum());
    let size = |node: &SlotBounds| {
        let added = extra.min(node.max - node.min);
        extra -= added;
        node.min + added
    };
    let mut sizes: Vec<usize> = bounds.iter().map(size).filter(|size| *size > 0).collect();
    sizes.sort_unstable_by(|left, right| right.cmp(left));
    sizes.into_iter().map_while(|size| spare.checked_sub(size).map(|left| spare = left)).count()
}

/// The bounds that spread a row over racks, then nodes, as evenly as the best node tolerance allows.
pub struct SpreadRule<'a> {
    pub topology: &'a Topology,
    /// The number of slots that the disks can fill in each row.
    pub width: usize,
    pub node_bounds: Vec<SlotBounds>,
    pub rack_bounds: Vec<SlotBounds>,
    /// For each rack, the sum of its nodes' lower bounds.
    reserved_for_nodes: Vec<usize>,
    /// The slots of a row that no rack's lower bound claims.
    unreserved_slots: usize,
}

impl<'a> SpreadRule<'a> {
    /// Returns the rule for rows of up to `width` slots, of which `needed` restore a chunk.
    pub fn new(topology: &'a Topology, width: usize, needed: usize) -> Self {
        let width = width.min(topology.disks.len());
        let spare = width.saturating_sub(needed);
        let mut nodes = even_node_bounds(topology, width);
        // If the upper bounds alone guarantee the node tolerance, the racks may decide which nodes are used.
        let largest = nodes.iter().map(|node| node.max).fold(1, usize::max);
        if spare / largest >= best_node_tolerance(topology, width, spare) {
            nodes.iter_mut().for_each(|node| node.min = 0);
        }
        let sum = |rack: &Vec<usize>| SlotBounds {
            min: rack.iter().map(|node| nodes[*node].min).sum(),
            max: rack.iter().map(|node| nodes[*node].max).sum(),
        };
        let racks = narrow_to_even(&topology.racks.iter().map(sum).collect::<Vec<_>>(), width);
        let mut reserved = Vec::with_capacity(racks.len());
        for (members, rack) in topology.racks.iter().zip(&racks) {
            let narrowed = narrow_to_even(&members.iter().map(|node| nodes[*node]).collect::<Vec<_>>(), rack.max);
            reserved.push(narrowed.iter().map(|node| node.min).sum());
            members.iter().zip(narrowed).for_each(|(node, bounds)| nodes[*node] = bounds);
        }
        let unreserved_slots = width.saturating_sub(racks.iter().map(|rack| rack.min).sum());
        Self { topology, width, node_bounds: nodes, rack_bounds: racks, reserved_for_nodes: reserved, unreserved_slots }
    }

    /// Returns a largest subset of `disks` that can be part of a well-spread row.
    pub fn draft_row(&self, disks: impl IntoIterator<Item = usize>) -> RowDraft {
        let mut draft = RowDraft {
            members: [DraftMember::default(); ErasureScheme::MAX_WIDTH],
            len: 0,
            unreserved_slots: self.unreserved_slots,
        };
        disks.into_iter().for_each(|disk| self.add_to_draft_if_allowed(&mut draft, disk));
        draft
    }

    /// Whether `draft` with `disk` can still be completed to a well-spread row.
    pub fn can_add(&self, draft: &RowDraft, disk: usize) -> bool {
        self.reservation_for(draft, disk).is_some()
    }

    /// Adds `disk` to `draft`, if that admits it.
    pub fn add_to_draft_if_allowed(&self, draft: &mut RowDraft, disk: usize) {
        let (Some(reservation), Some(member)) = (self.reservation_for(draft, disk), draft.members.get_mut(draft.len))
        else {
            return;
        };
        let location = &self.topology.disks[disk];
        *member = DraftMember {
            disk,
            node: location.node,
            rack: location.rack,
            is_reserved: reservation == SlotReservation::Node,
        };
        draft.len += 1;
        draft.unreserved_slots -= usize::from(reservation == SlotReservation::Row);
    }

    fn reservation_for(&self, draft: &RowDraft, disk: usize) -> Option<SlotReservation> {
        let node = self.topology.disks[disk].node;
        let rack = self.topology.disks[disk].rack;
        let mut on_node = 0;
        let mut in_rack = self.reserved_for_nodes[rack];
        for member in &draft.members[..draft.len] {
            if member.disk == disk {
                return None;
            }
            on_node += usize::from(member.node == node);
            in_rack += usize::from(member.rack == rack && !member.is_reserved);
        }
        if on_node < self.node_bounds[node].min {
            Some(SlotReservation::Node)
        } else if on_node >= self.node_bounds[node].max || in_rack >= self.rack_bounds[rack].max {
            None
        } else if in_rack < self.rack_bounds[rack].min {
            Some(SlotReservation::Rack)
        } else {
            (draft.unreserved_slots > 0).then_some(SlotReservation::Row)
        }
    }
}

/// Which slot a disk takes: one set aside for its node, one set aside for its rack, or one that is open to all.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SlotReservation {
    Node,
    Rack,
    Row,
}

#[derive(Clone, Copy, Default)]
struct DraftMember {
    disk: usize,
    node: usize,
    rack: usize,
    is_reserved: bool,
}

/// A part of a well-spread row.
pub struct RowDraft {
    members: [DraftMember; ErasureScheme::MAX_WIDTH],
    len: usize,
    unreserved_slots: usize,
}

impl RowDraft {
    /// The number of disks.
    pub fn disk_count(&self) -> usize {
        self.len
    }
}
