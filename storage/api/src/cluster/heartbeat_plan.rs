//! Chooses the nodes to which a node sends heartbeats. Pure.
//!
//! In a small cluster every node calls every other. In a large one a node calls the relays, its Raft peers and a few
//! random nodes. The relays are the nodes with a replica of the root group: they hear from everyone, and pass changes on.

use std::collections::{BTreeSet, HashSet};

use cairn_storage_base::types::{ClusterMap, DiskId, Level, NodeId, ROOT_GROUP};
use rand::Rng;
use rand::seq::IteratorRandom;

/// The largest cluster in which every node sends heartbeats to all others.
pub const FULL_MESH_NODES: usize = 16;
/// How many random nodes a node of a larger cluster calls in each round.
pub const RANDOM_TARGETS: usize = 3;

/// Whether every node sends heartbeats to all others. `level` is the node's active cluster level.
pub fn is_full_mesh(map: &ClusterMap, level: Level) -> bool {
    map.nodes.len() <= FULL_MESH_NODES || level.max(map.layout.level()) < Level::V3
}

/// Returns the nodes with a replica of the root group. Joining replicas count, so that a node has heard from everyone
/// by the time it can lead.
pub fn relays(map: &ClusterMap) -> BTreeSet<NodeId> {
    let replicas = map.group(ROOT_GROUP).into_iter().flat_map(|root| root.all());
    replicas.filter_map(|(_, disk)| Some(map.disk(disk)?.node)).collect()
}

/// Returns the other nodes that have a replica of a Raft group of which `own` has one.
pub fn raft_peers(map: &ClusterMap, own: NodeId) -> BTreeSet<NodeId> {
    let local: HashSet<DiskId> = map.disks.iter().filter(|disk| disk.node == own).map(|disk| disk.id).collect();
    let shared = map.groups.iter().filter(|group| group.all().any(|(_, disk)| local.contains(&disk)));
    let nodes = shared.flat_map(|group| group.all()).filter_map(|(_, disk)| Some(map.disk(disk)?.node));
    nodes.filter(|node| *node != own).collect()
}

/// Returns the nodes that `own` calls in one round of heartbeats.
pub fn targets(map: &ClusterMap, level: Level, own: NodeId, random: &mut impl Rng) -> BTreeSet<NodeId> {
    let others = map.nodes.iter().map(|node| node.id).filter(|node| *node != own);
    if is_full_mesh(map, level) {
        return others.collect();
    }
    let mut targets = relays(map);
    targets.remove(&own);
    targets.extend(raft_peers(map, own));
    let sampled = others.filter(|node| !targets.contains(node)).choose_multiple(random, RANDOM_TARGETS);
    targets.extend(sampled);
    targets
}

#[cfg(test)]
mod tests {
    use cairn_storage_base::types::{DiskEntry, DiskState, GroupEntry, GroupId, NodeEntry, ReplicaId};

    use super::*;

    /// The root group is on nodes 0 to 2, and group 1 on nodes 2 to 4.
    fn map(nodes: u8) -> ClusterMap {
        let node = |n: u8| NodeEntry { id: NodeId(n.into()), address: String::new(), rack: String::new() };
        let disk =
            |n: u8| DiskEntry { id: DiskId([n; 16]), node: NodeId(n.into()), weight: 1, state: DiskState::Active };
        let group = |id, on: [u8; 3]| GroupEntry::new(id, on.map(|n| (ReplicaId(n.into()), DiskId([n; 16]))).into());
        ClusterMap {
            nodes: (0..nodes).map(node).collect(),
            disks: (0..nodes).map(disk).collect(),
            groups: vec![group(ROOT_GROUP, [0, 1, 2]), group(GroupId(1), [2, 3, 4])],
            ..ClusterMap::default()
        }
    }

    #[test]
    fn small_clusters_and_those_below_level_3_call_everyone() {
        assert_eq!(targets(&map(16), Level::V3, NodeId(9), &mut rand::rng()).len(), 15);
        assert_eq!(targets(&map(100), Level::V2, NodeId(9), &mut rand::rng()).len(), 99);
    }

    #[test]
    fn a_node_of_a_large_cluster_calls_relays_raft_peers_and_three_others() {
        for nodes in [17, 200] {
            for (own, fixed) in [(9, vec![0, 1, 2]), (3, vec![0, 1, 2, 4]), (0, vec![1, 2]), (2, vec![0, 1, 3, 4])] {
                let targets = targets(&map(nodes), Level::V3, NodeId(own), &mut rand::rng());
                assert_eq!(targets.len(), fixed.len() + RANDOM_TARGETS);
                assert!(fixed.iter().all(|node| targets.contains(&NodeId(*node))) && !targets.contains(&NodeId(own)));
            }
        }
    }
}
