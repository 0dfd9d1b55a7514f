//! Chunk placement: a pure function of the chunk id and the cluster map. It uses no clock, network or floating point,
//! so every process computes the same result on any platform.
//!
//! Where the map has a placement table, a chunk's row names its disks. Rendezvous hashing ranks the remaining disks,
//! and all disks of a cluster without a table.
//!
//! Weighted rendezvous hashing (Thaler and Ravishankar, 1996): each disk draws an exponentially distributed score from
//! the chunk's id and its own, with its weight as the rate, and the lowest score wins. A disk that joins or leaves
//! thereby moves only the chunks that it gains or loses.
//!
//! Changing anything here moves the data of every cluster; a test holds golden values.

mod score;
mod tolerance;

pub use tolerance::Tolerance;

use crate::types::{ChunkId, ClusterMap, DiskEntry, DiskId, NodeId};

/// Ranks all disks that accept chunks, for a chunk's copies. The first [`ClusterMap::copies`] are its assigned disks,
/// and the next ones stand in for those that are down or full.
pub fn order(chunk: &ChunkId, map: &ClusterMap) -> Vec<DiskId> {
    let mut order = from_table(chunk, map);
    if order.is_empty() {
        return rendezvous(chunk, map);
    }
    let mut others = rendezvous(chunk, map);
    others.retain(|disk| !order.contains(disk));
    order.append(&mut others);
    order
}

/// Returns the disks that the table of copies assigns to the chunk and that accept chunks.
fn from_table(chunk: &ChunkId, map: &ClusterMap) -> Vec<DiskId> {
    let slots = map.layout.copies.iter().flat_map(|table| &table.row_of(chunk).slots);
    slots.map(|slot| slot.disk).filter(|disk| map.disk(*disk).is_some_and(DiskEntry::accepts_chunks)).collect()
}

/// Ranks all disks that accept chunks by rendezvous hashing. The best disk of each rack comes first, then the best disk
/// of each remaining node, then the rest.
pub fn rendezvous(chunk: &ChunkId, map: &ClusterMap) -> Vec<DiskId> {
    let places = Places::of(map);
    let mut candidates: Vec<Candidate> = map
        .disks
        .iter()
        .filter(|disk| disk.accepts_chunks())
        .map(|disk| Candidate {
            score: score::score(chunk, disk.id, disk.weight),
            disk: disk.id,
            place: places.place(disk.node),
        })
        .collect();
    // The id breaks a tie of scores, so that the order does not depend on the order of disks in the map.
    candidates.sort_unstable_by_key(|candidate| (candidate.score, candidate.disk));

    let mut order = Vec::with_capacity(candidates.len());
    let mut rack_taken = vec![false; places.racks];
    let mut node_taken = vec![false; places.nodes.len() + 1];
    candidates.retain(|candidate| {
        let first = !std::mem::replace(&mut rack_taken[candidate.place.rack], true);
        if first {
            node_taken[candidate.place.node] = true;
            order.push(candidate.disk);
        }
        !first
    });
    candidates.retain(|candidate| {
        let first = !std::mem::replace(&mut node_taken[candidate.place.node], true);
        if first {
            order.push(candidate.disk);
        }
        !first
    });
    order.extend(candidates.iter().map(|candidate| candidate.disk));
    order
}

/// Returns the chunk's assigned disks: the first [`ClusterMap::copies`] of [`order`].
pub fn homes(chunk: &ChunkId, map: &ClusterMap) -> Vec<DiskId> {
    let mut homes = from_table(chunk, map);
    if homes.len() < map.copies() {
        homes = order(chunk, map);
    }
    homes.truncate(map.copies());
    homes
}

struct Candidate {
    score: u64,
    disk: DiskId,
    place: Place,
}

/// A node and its rack, numbered from zero within one map.
#[derive(Clone, Copy)]
struct Place {
    node: usize,
    rack: usize,
}

/// The nodes of a cluster map, sorted by id, each with its node and rack number.
struct Places {
    nodes: Vec<(NodeId, Place)>,
    racks: usize,
}

impl Places {
    fn of(map: &ClusterMap) -> Self {
        let mut by_rack: Vec<(&str, NodeId)> = map.nodes.iter().map(|node| (node.rack.as_str(), node.id)).collect();
        by_rack.sort_unstable();
        let mut nodes = Vec::with_capacity(by_rack.len());
        let mut racks = 0;
        let mut previous = None;
        for (number, (rack, id)) in by_rack.into_iter().enumerate() {
            if previous != Some(rack) {
                racks += 1;
                previous = Some(rack);
            }
            nodes.push((id, Place { node: number, rack: racks - 1 }));
        }
        nodes.sort_unstable_by_key(|(id, _)| *id);
        // One more rack and node, for disks whose node the map does not have.
        Self { nodes, racks: racks + 1 }
    }

    fn place(&self, node: NodeId) -> Place {
        match self.nodes.binary_search_by_key(&node, |(id, _)| *id) {
            Ok(at) => self.nodes[at].1,
            Err(_) => Place { node: self.nodes.len(), rack: self.racks - 1 },
        }
    }
}

#[cfg(test)]
#[path = "placement_test.rs"]
mod tests;
