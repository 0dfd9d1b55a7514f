//! Decides which sets of disks are spread well enough to form a row.
//!
//! The rule is a lower and an upper bound on the slots of each rack and each node. The rows within these bounds are the
//! bases of a matroid: any part of such a row can be completed by adding disks one at a time, in any order of
//! preference, and any other row can be corrected one slot at a time.
//!
//! Every settled row has the best node tolerance that the disks allow.

use cairn_storage_base::types::Scheme;

use crate::topology::Topology;

/// How many slots of one row a rack or a node may have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bounds {
    pub min: usize,
    pub max: usize,
}

/// Narrows `bounds` to the most even distributions of `total` slots.
fn even(bounds: &[Bounds], total: usize) -> Vec<Bounds> {
    let holds = |level: &usize| bounds.iter().map(|one| (*level).clamp(one.min, one.max)).sum::<usize>() >= total;
    let level = (0..total).find(holds).unwrap_or(total);
    let narrow = |one: &Bounds| Bounds {
        min: level.saturating_sub(1).clamp(one.min, one.max),
        max: level.clamp(one.min, one.max),
    };
    bounds.iter().map(narrow).collect()
}

fn even_over_nodes(topology: &Topology, width: usize) -> Vec<Bounds> {
    even(&topology.nodes.iter().map(|disks| Bounds { min: 0, max: disks.len() }).collect::<Vec<_>>(), width)
}

/// Returns the most node failures that a row of `width` slots can survive, if it can lose `spare` of them.
pub fn best_node_tolerance(topology: &Topology, width: usize, mut spare: usize) -> usize {
    let bounds = even_over_nodes(topology, width);
    let mut extra = width.saturating_sub(bounds.iter().map(|node| node.min).sum());
    let size = |node: &Bounds| {
        let more = extra.min(node.max - node.min);
        extra -= more;
        node.min + more
    };
    let mut sizes: Vec<usize> = bounds.iter().map(size).filter(|size| *size > 0).collect();
    sizes.sort_unstable_by(|left, right| right.cmp(left));
    sizes.into_iter().map_while(|size| spare.checked_sub(size).map(|left| spare = left)).count()
}

/// The bounds that spread a row over racks, then nodes, as evenly as the best node tolerance allows.
pub struct Spread<'a> {
    pub topology: &'a Topology,
    /// The number of slots that the disks can fill in each row.
    pub width: usize,
    pub nodes: Vec<Bounds>,
    pub racks: Vec<Bounds>,
    /// For each rack, the sum of its nodes' lower bounds.
    reserved: Vec<usize>,
    /// The slots of a row that no rack's lower bound claims.
    unclaimed: usize,
}

impl<'a> Spread<'a> {
    /// Returns the rule for rows of up to `width` slots, of which `needed` restore a chunk.
    pub fn new(topology: &'a Topology, width: usize, needed: usize) -> Self {
        let width = width.min(topology.disks.len());
        let spare = width.saturating_sub(needed);
        let mut nodes = even_over_nodes(topology, width);
        // If the upper bounds alone guarantee the node tolerance, the racks may decide which nodes are used.
        let largest = nodes.iter().map(|node| node.max).fold(1, usize::max);
        if spare / largest >= best_node_tolerance(topology, width, spare) {
            nodes.iter_mut().for_each(|node| node.min = 0);
        }
        let sum = |rack: &Vec<usize>| Bounds {
            min: rack.iter().map(|node| nodes[*node].min).sum(),
            max: rack.iter().map(|node| nodes[*node].max).sum(),
        };
        let racks = even(&topology.racks.iter().map(sum).collect::<Vec<_>>(), width);
        let mut reserved = Vec::with_capacity(racks.len());
        for (members, rack) in topology.racks.iter().zip(&racks) {
            let narrowed = even(&members.iter().map(|node| nodes[*node]).collect::<Vec<_>>(), rack.max);
            reserved.push(narrowed.iter().map(|node| node.min).sum());
            members.iter().zip(narrowed).for_each(|(node, bounds)| nodes[*node] = bounds);
        }
        let unclaimed = width.saturating_sub(racks.iter().map(|rack| rack.min).sum());
        Self { topology, width, nodes, racks, reserved, unclaimed }
    }

    /// Returns a largest subset of `disks` that can be part of a well-spread row.
    pub fn draft(&self, disks: impl IntoIterator<Item = usize>) -> Draft {
        let mut draft = Draft { members: [Member::default(); Scheme::MAX_WIDTH], len: 0, unclaimed: self.unclaimed };
        disks.into_iter().for_each(|disk| self.add(&mut draft, disk));
        draft
    }

    /// Whether `draft` with `disk` can still be completed to a well-spread row.
    pub fn admits(&self, draft: &Draft, disk: usize) -> bool {
        self.claim(draft, disk).is_some()
    }

    /// Adds `disk` to `draft`, if that admits it.
    pub fn add(&self, draft: &mut Draft, disk: usize) {
        let (Some(claim), Some(member)) = (self.claim(draft, disk), draft.members.get_mut(draft.len)) else { return };
        let place = &self.topology.disks[disk];
        *member = Member { disk, node: place.node, rack: place.rack, is_reserved: claim == Claim::Node };
        draft.len += 1;
        draft.unclaimed -= usize::from(claim == Claim::Row);
    }

    fn claim(&self, draft: &Draft, disk: usize) -> Option<Claim> {
        let (node, rack) = (self.topology.disks[disk].node, self.topology.disks[disk].rack);
        let (mut on_node, mut in_rack) = (0, self.reserved[rack]);
        for member in &draft.members[..draft.len] {
            if member.disk == disk {
                return None;
            }
            on_node += usize::from(member.node == node);
            in_rack += usize::from(member.rack == rack && !member.is_reserved);
        }
        if on_node < self.nodes[node].min {
            Some(Claim::Node)
        } else if on_node >= self.nodes[node].max || in_rack >= self.racks[rack].max {
            None
        } else if in_rack < self.racks[rack].min {
            Some(Claim::Rack)
        } else {
            (draft.unclaimed > 0).then_some(Claim::Row)
        }
    }
}

/// Which slot a disk takes: one set aside for its node, one set aside for its rack, or one that is open to all.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Claim {
    Node,
    Rack,
    Row,
}

#[derive(Clone, Copy, Default)]
struct Member {
    disk: usize,
    node: usize,
    rack: usize,
    is_reserved: bool,
}

/// A part of a well-spread row.
pub struct Draft {
    members: [Member; Scheme::MAX_WIDTH],
    len: usize,
    unclaimed: usize,
}

impl Draft {
    /// The number of disks.
    pub fn size(&self) -> usize {
        self.len
    }
}
