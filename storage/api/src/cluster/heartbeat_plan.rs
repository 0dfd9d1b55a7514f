//! Chooses the nodes to which a node sends heartbeats. Pure.
//!
//! In a small cluster every node calls every other. In a large one a node calls the relays, its Raft peers and a few
//! random nodes. The relays are the nodes with a replica of the root group: they hear from everyone, and pass changes on.

use std::collections::{BTreeSet, HashSet};

use cairn_storage_base::types::{ClusterLevel, ClusterMap, DiskId, NodeId, ROOT_GROUP};
use rand::Rng;
use rand::seq::IteratorRandom;

/// The largest cluster in which every node sends heartbeats to all others.
pub const FULL_MESH_NODES: usize = 16;
/// How many random nodes a node of a larger cluster calls in each round.
pub const RANDOM_TARGET_COUNT: usize = 3;

/// Whether every node sends heartbeats to all others. `level` is the node's active cluster level.
pub fn is_full_mesh(map: &ClusterMap, level: ClusterLevel) -> bool {
    map.nodes.len() <= FULL_MESH_NODES || level.max(map.layout.required_level()) < ClusterLevel::V3
}

/// Returns the nodes with a replica of the root group. Joining replicas count, so that a node has heard from everyone
/// by the time it can lead.
pub fn relay_nodes(map: &ClusterMap) -> BTreeSet<NodeId> {
    let replicas = map.group(ROOT_GROUP).into_iter().flat_map(|root| root.all_replicas());
    replicas.filter_map(|(_, disk)| Some(map.disk(disk)?.node)).collect()
}

/// Returns the other nodes that have a replica of a Raft group of which `local_node` has one.
pub fn raft_peers(map: &ClusterMap, local_node: NodeId) -> BTreeSet<NodeId> {
    let local_disks: HashSet<DiskId> =
        map.disks.iter().filter(|disk| disk.node == local_node).map(|disk| disk.id).collect();
    let shared_groups =
        map.groups.iter().filter(|group| group.all_replicas().any(|(_, disk)| local_disks.contains(&disk)));
    let nodes = shared_groups.flat_map(|group| group.all_replicas()).filter_map(|(_, disk)| Some(map.disk(disk)?.node));
    nodes.filter(|node| *node != local_node).collect()
}

/// Returns the nodes that `local_node` calls in one round of heartbeats.
pub fn heartbeat_targets(
    map: &ClusterMap,
    level: ClusterLevel,
    local_node: NodeId,
    rng: &mut impl Rng,
) -> BTreeSet<NodeId> {
    let others = map.nodes.iter().map(|node| node.id).filter(|node| *node != local_node);
    if is_full_mesh(map, level) {
        return others.collect();
    }
    let mut targets = relay_nodes(map);
    targets.remove(&local_node);
    targets.extend(raft_peers(map, local_node));
    let sampled = others.filter(|node| !targets.contains(node)).choose_multiple(rng, RANDOM_TARGET_COUNT);
    targets.extend(sampled);
    targets
}

#[cfg(test)]
mod tests {
    use cairn_storage_base::types::{DiskEntry, DiskState, GroupEntry, GroupId, NodeEntry, ReplicaId};

    use super::*;

    /// The root group is on nodes 0 to 2, and group 1 on nodes 2 to 4.
    fn cluster_map(nodes: u8) -> ClusterMap {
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
        assert_eq!(heartbeat_targets(&cluster_map(16), ClusterLevel::V3, NodeId(9), &mut rand::rng()).len(), 15);
        assert_eq!(heartbeat_targets(&cluster_map(100), ClusterLevel::V2, NodeId(9), &mut rand::rng()).len(), 99);
    }

    #[test]
    fn a_node_of_a_large_cluster_calls_relays_raft_peers_and_three_others() {
        for nodes in [17, 200] {
            for (local_node, fixed) in
                [(9, vec![0, 1, 2]), (3, vec![0, 1, 2, 4]), (0, vec![1, 2]), (2, vec![0, 1, 3, 4])]
            {
                let targets =
                    heartbeat_targets(&cluster_map(nodes), ClusterLevel::V3, NodeId(local_node), &mut rand::rng());
                assert_eq!(targets.len(), fixed.len() + RANDOM_TARGET_COUNT);
                assert!(
                    fixed.iter().all(|node| targets.contains(&NodeId(*node))) && !targets.contains(&NodeId(local_node))
                );
            }
        }
    }
}
