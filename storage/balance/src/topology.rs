//! The disks, nodes and racks of a cluster map, numbered so that the planner never searches the map.

use std::collections::{BTreeMap, HashMap};

use cairn_storage_base::types::{ClusterMap, DataLayout, DiskId, DiskState, NodeId};

/// What a disk can do for a row. Slots whose disks have a later role are replaced first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskRole {
    /// The disk accepts chunks, and has this index in [`Topology::disks`].
    Accepting(usize),
    Draining,
    Out,
    Removed,
}

/// A disk that accepts chunks.
pub struct TopologyDisk {
    pub id: DiskId,
    pub weight: u32,
    pub node: usize,
    pub rack: usize,
}

/// The disks that accept chunks, with their nodes and racks. The numbering does not depend on the order in the map.
pub struct Topology {
    pub disks: Vec<TopologyDisk>,
    /// The disks of each node.
    pub nodes: Vec<Vec<usize>>,
    /// The nodes of each rack.
    pub racks: Vec<Vec<usize>>,
    /// The slots of a full row in the table of copies.
    pub copies: usize,
    roles: HashMap<DiskId, DiskRole>,
}

impl Topology {
    pub fn from_map(map: &ClusterMap) -> Self {
        let rack_of: HashMap<NodeId, &str> = map.nodes.iter().map(|node| (node.id, node.rack.as_str())).collect();
        let mut roles = HashMap::with_capacity(map.disks.len());
        let mut tree: BTreeMap<Option<&str>, BTreeMap<NodeId, BTreeMap<DiskId, u32>>> = BTreeMap::new();
        let shares: HashMap<DiskId, u16> = map.layout.shares.iter().copied().collect();
        // Without shares the weights are not scaled, so that all releases plan the same tables.
        let full_share = if shares.is_empty() { 1 } else { DataLayout::FULL_SHARE };
        for disk in &map.disks {
            let role = match disk.state {
                _ if disk.accepts_chunks() => {
                    let rack = tree.entry(rack_of.get(&disk.node).copied()).or_default();
                    let share = shares.get(&disk.id).map_or(full_share, |share| (*share).max(1));
                    rack.entry(disk.node).or_default().insert(disk.id, disk.weight.saturating_mul(share.into()));
                    continue;
                }
                DiskState::Active | DiskState::Draining => DiskRole::Draining,
                DiskState::Out => DiskRole::Out,
                DiskState::Removed => DiskRole::Removed,
            };
            roles.insert(disk.id, role);
        }
        let mut disks = Vec::new();
        let mut nodes = Vec::new();
        let mut racks = Vec::new();
        for rack in tree.into_values() {
            let first_node = nodes.len();
            for node in rack.into_values() {
                let first_disk = disks.len();
                for (id, weight) in node {
                    roles.insert(id, DiskRole::Accepting(disks.len()));
                    disks.push(TopologyDisk { id, weight, node: nodes.len(), rack: racks.len() });
                }
                nodes.push((first_disk..disks.len()).collect());
            }
            racks.push((first_node..nodes.len()).collect());
        }
        Self { disks, nodes, racks, copies: map.layout.target_copy_count(), roles }
    }

    /// A disk that is not in the map counts as removed.
    pub fn role(&self, disk: DiskId) -> DiskRole {
        self.roles.get(&disk).copied().unwrap_or(DiskRole::Removed)
    }

    /// Returns the index of a disk that accepts chunks.
    pub fn accepting_disk_index(&self, disk: DiskId) -> Option<usize> {
        if let DiskRole::Accepting(index) = self.role(disk) { Some(index) } else { None }
    }
}
