use cairn_storage_api::cluster::report::AddressConflict;
use cairn_storage_base::types::{
    ClusterId, ClusterMap, DiskEntry, DiskId, DiskState, GroupEntry, NodeEntry, NodeId, ROOT_GROUP, RecoveryEvent,
    ReplicaId,
};

use super::*;

/// Builds a seed of `cluster`, whose `nodes` each have one voter and an address that depends only on their number.
fn seed(cluster: u8, nodes: &[u8], up: &[u8], formation: FormationStatus) -> SeedNode {
    let mut map = ClusterMap { cluster: ClusterId([cluster; 16]), epoch: Epoch(1), ..ClusterMap::default() };
    let mut voters = Vec::new();
    for &number in nodes {
        let node = NodeId(number.into());
        let id = DiskId([number; 16]);
        map.nodes.push(NodeEntry { id: node, address: format!("n{number}"), rack: String::new() });
        map.disks.push(DiskEntry { id, node, weight: 1, state: DiskState::Active });
        voters.push((ReplicaId(number.into()), id));
    }
    map.groups.push(GroupEntry::new(ROOT_GROUP, voters));
    let up = up.iter().map(|number| DiskId([*number; 16])).collect();
    SeedNode {
        address: format!("seed{cluster}"),
        view: RoutingView { map: Arc::new(map), up, places: Vec::new() },
        formation,
    }
}

#[test]
fn a_single_node_yields_only_if_it_is_not_established_and_the_evidence_is_against_it() {
    use FormationStatus::{Established, Mistaken, Provisional, Restored, Unknown};
    let other = |nodes: &[u8], up: &[u8]| seed(2, nodes, up, Established);
    for (case, formation, other, is_mistake, best) in [
        ("a lost volume", Provisional, other(&[1, 2, 3], &[2, 3]), true, "seed2"),
        ("an earlier release", Unknown, other(&[1, 2, 3], &[2, 3]), true, "seed2"),
        ("its own report", Mistaken(AddressConflict::default()), other(&[1, 2], &[2]), true, "seed2"),
        ("the lost node was removed", Provisional, other(&[2, 3], &[2, 3]), false, "seed2"),
        ("an old mistake", Established, other(&[1, 2, 3], &[2, 3]), false, "seed2"),
        ("a restore", Restored, other(&[1, 2, 3], &[2, 3]), false, "seed1"),
        ("no majority", Provisional, other(&[1, 2, 3], &[2]), true, "seed2"),
        ("one stale node", Established, other(&[1, 2, 3], &[2]), false, "seed1"),
        ("another single node", Provisional, seed(2, &[1], &[1], Provisional), false, "seed1"),
    ] {
        let seeds = SeedResponses { members: vec![seed(1, &[1], &[1], formation), other], failures: Vec::new() };
        assert_eq!(seeds.formation_mistake(&seeds.members[0]).is_some(), is_mistake, "{case}");
        assert!(seeds.formation_mistake(&seeds.members[1]).is_none(), "{case}");
        assert_eq!(seeds.best_seed().unwrap().address, best, "{case}");
        assert!(seeds.wrong_cluster_problem(seeds.best_seed().unwrap(), &[]).is_none(), "{case}");
        let gateway_leaves = best == "seed2" && !seeds.members[0].formation.is_established();
        assert_eq!(seeds.wrong_cluster_problem(&seeds.members[0], &[]).is_some(), gateway_leaves, "{case}");
    }
}

#[test]
fn a_recovered_node_is_preferred_to_the_old_majority_of_its_own_cluster() {
    for (cluster, nodes_of_best) in [(1, 1), (2, 3)] {
        let mut recovered = seed(cluster, &[1], &[1], FormationStatus::Established);
        let map = Arc::make_mut(&mut recovered.view.map);
        map.generation = map.generation.with_recovery(RecoveryEvent { id: 7, last: Epoch(1), first: Epoch(10) });
        let majority = seed(1, &[1, 2, 3], &[2, 3], FormationStatus::Established);
        let seeds = SeedResponses { members: vec![majority, recovered], failures: Vec::new() };
        assert_eq!(seeds.best_seed().unwrap().view.map.nodes.len(), nodes_of_best);
    }
}
