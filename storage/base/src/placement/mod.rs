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

pub use tolerance::FailureTolerance;

use crate::types::{ChunkId, ClusterMap, DiskEntry, DiskId, NodeId};

/// Ranks all disks that accept chunks, for a chunk's copies. The first [`ClusterMap::achievable_copy_count`] are its assigned disks,
/// and the next ones stand in for those that are down or full.
pub fn ranked_disks(chunk: &ChunkId, map: &ClusterMap) -> Vec<DiskId> {
    let mut ranking = disks_from_table(chunk, map);
    if ranking.is_empty() {
        return rendezvous_ranking(chunk, map);
    }
    let mut others = rendezvous_ranking(chunk, map);
    others.retain(|disk| !ranking.contains(disk));
    ranking.append(&mut others);
    ranking
}

/// Returns the disks that the table of copies assigns to the chunk and that accept chunks.
fn disks_from_table(chunk: &ChunkId, map: &ClusterMap) -> Vec<DiskId> {
    let slots = map.layout.copies.iter().flat_map(|table| &table.row_of(chunk).slots);
    slots.map(|slot| slot.disk).filter(|disk| map.disk(*disk).is_some_and(DiskEntry::accepts_chunks)).collect()
}

/// Ranks all disks that accept chunks by rendezvous hashing. The best disk of each rack comes first, then the best disk
/// of each remaining node, then the rest.
pub fn rendezvous_ranking(chunk: &ChunkId, map: &ClusterMap) -> Vec<DiskId> {
    let domains = FailureDomains::from_map(map);
    let mut candidates: Vec<ScoredDisk> = map
        .disks
        .iter()
        .filter(|disk| disk.accepts_chunks())
        .map(|disk| ScoredDisk {
            score: score::rendezvous_score(chunk, disk.id, disk.weight),
            disk: disk.id,
            domain: domains.domain_of(disk.node),
        })
        .collect();
    // The id breaks a tie of scores, so that the order does not depend on the order of disks in the map.
    candidates.sort_unstable_by_key(|candidate| (candidate.score, candidate.disk));

    let mut ranking = Vec::with_capacity(candidates.len());
    let mut rack_taken = vec![false; domains.rack_count];
    let mut node_taken = vec![false; domains.nodes.len() + 1];
    candidates.retain(|candidate| {
        let is_first = !std::mem::replace(&mut rack_taken[candidate.domain.rack], true);
        if is_first {
            node_taken[candidate.domain.node] = true;
            ranking.push(candidate.disk);
        }
        !is_first
    });
    candidates.retain(|candidate| {
        let is_first = !std::mem::replace(&mut node_taken[candidate.domain.node], true);
        if is_first {
            ranking.push(candidate.disk);
        }
        !is_first
    });
    ranking.extend(candidates.iter().map(|candidate| candidate.disk));
    ranking
}

/// Returns the chunk's assigned disks: the first [`ClusterMap::achievable_copy_count`] of [`ranked_disks`].
pub fn assigned_disks(chunk: &ChunkId, map: &ClusterMap) -> Vec<DiskId> {
    let mut assigned = disks_from_table(chunk, map);
    if assigned.len() < map.achievable_copy_count() {
        assigned = ranked_disks(chunk, map);
    }
    assigned.truncate(map.achievable_copy_count());
    assigned
}

struct ScoredDisk {
    score: u64,
    disk: DiskId,
    domain: FailureDomain,
}

/// A node and its rack, numbered from zero within one map.
#[derive(Clone, Copy)]
struct FailureDomain {
    node: usize,
    rack: usize,
}

/// The nodes of a cluster map, sorted by id, each with its node and rack number.
struct FailureDomains {
    nodes: Vec<(NodeId, FailureDomain)>,
    rack_count: usize,
}

impl FailureDomains {
    fn from_map(map: &ClusterMap) -> Self {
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
            nodes.push((id, FailureDomain { node: number, rack: racks - 1 }));
        }
        nodes.sort_unstable_by_key(|(id, _)| *id);
        // One more rack and node, for disks whose node the map does not have.
        Self { nodes, rack_count: racks + 1 }
    }

    fn domain_of(&self, node: NodeId) -> FailureDomain {
        match self.nodes.binary_search_by_key(&node, |(id, _)| *id) {
            Ok(index) => self.nodes[index].1,
            Err(_) => FailureDomain { node: self.nodes.len(), rack: self.rack_count - 1 },
        }
    }
}

#[cfg(test)]
#[path = "placement_test.rs"]
mod tests;
