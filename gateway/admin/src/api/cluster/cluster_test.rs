use std::sync::Arc;

use cairn_storage_base::types::{DiskEntry, Epoch, GroupId, NodeEntry, ReplicaId};
use cairn_storage_testing::fixtures::disk_id;

use super::*;

/// Two nodes with one disk each. The first disk holds the only voter.
fn two_node_overview() -> ClusterOverview {
    let mut overview = cairn_storage_testing::fixtures::healthy_cluster(2);
    Arc::make_mut(&mut overview.map).groups = vec![GroupEntry::new(GroupId(0), vec![(ReplicaId(1), disk_id(1))])];
    ClusterOverview { leaders: vec![(GroupId(0), ReplicaId(1), disk_id(1))], ..overview }
}

fn rejection_code(overview: &ClusterOverview, target: DiskChangeTarget, change: DiskStateChange) -> Code {
    map_after_change(&overview.map, overview, target, change).unwrap_err().code
}

#[test]
fn a_removed_disk_is_taken_back_only_while_it_is_open() {
    let mut overview = two_node_overview();
    let target = DiskChangeTarget::Disk(disk_id(2));
    overview.map =
        Arc::new(map_after_change(&overview.map, &overview, target, DiskStateChange::Remove { force: true }).unwrap());
    for target in [target, DiskChangeTarget::Node(NodeId(2))] {
        assert_eq!(
            map_after_change(&overview.map, &overview, target, DiskStateChange::Undrain).unwrap().disks[1].state,
            DiskState::Active
        );
    }
    overview.nodes[1].up = false;
    assert_eq!(rejection_code(&overview, target, DiskStateChange::Undrain), Code::OperationAborted);
}

#[test]
fn a_disk_with_data_is_not_removed() {
    let mut overview = two_node_overview();
    let remove = DiskStateChange::Remove { force: false };
    assert_eq!(rejection_code(&overview, DiskChangeTarget::Disk(disk_id(1)), remove), Code::OperationAborted);
    assert_eq!(rejection_code(&overview, DiskChangeTarget::Disk(disk_id(2)), remove), Code::OperationAborted);
    let drained =
        map_after_change(&overview.map, &overview, DiskChangeTarget::Node(NodeId(2)), DiskStateChange::Drain).unwrap();
    assert_eq!(drained.disks[1].state, DiskState::Draining);
    overview.map = Arc::new(drained);
    overview.nodes[1].disks[0].misplaced = 5;
    assert_eq!(rejection_code(&overview, DiskChangeTarget::Node(NodeId(2)), remove), Code::OperationAborted);
    overview.nodes[1].disks[0].misplaced = 0;
    overview.nodes[1].epoch = Epoch(2);
    assert_eq!(rejection_code(&overview, DiskChangeTarget::Node(NodeId(2)), remove), Code::OperationAborted);
    overview.nodes[1].epoch = Epoch(3);
    overview.nodes[1].disks[0].settled = false;
    assert_eq!(rejection_code(&overview, DiskChangeTarget::Node(NodeId(2)), remove), Code::OperationAborted);
    overview.nodes[1].disks[0].settled = true;
    let removed = map_after_change(&overview.map, &overview, DiskChangeTarget::Node(NodeId(2)), remove).unwrap();
    assert_eq!((removed.disks[1].state, removed.nodes.len()), (DiskState::Removed, 1));
}

#[test]
fn only_a_forced_drain_lowers_the_number_of_copies() {
    let overview = two_node_overview();
    for (change, is_allowed) in [(DiskStateChange::Drain, false), (DiskStateChange::ForceDrain, true)] {
        let new = map_after_change(&overview.map, &overview, DiskChangeTarget::Disk(disk_id(2)), change).unwrap();
        assert_eq!(check_drain_redundancy(&overview.map, &new, change).is_ok(), is_allowed);
    }
}

#[test]
fn the_last_disk_is_neither_drained_nor_removed() {
    let overview = two_node_overview();
    let single_disk = map_after_change(
        &overview.map,
        &overview,
        DiskChangeTarget::Node(NodeId(2)),
        DiskStateChange::Remove { force: true },
    )
    .unwrap();
    let single_disk = ClusterOverview { map: Arc::new(single_disk), ..overview };
    assert_eq!(
        rejection_code(&single_disk, DiskChangeTarget::Node(NodeId(1)), DiskStateChange::Drain),
        Code::OperationAborted
    );
    assert_eq!(
        rejection_code(&single_disk, DiskChangeTarget::Disk(disk_id(1)), DiskStateChange::Remove { force: true }),
        Code::OperationAborted
    );
}

#[test]
fn an_unknown_node_or_disk_is_an_invalid_argument() {
    let overview = two_node_overview();
    assert_eq!(
        rejection_code(&overview, DiskChangeTarget::Node(NodeId(7)), DiskStateChange::Drain),
        Code::InvalidArgument
    );
    assert_eq!(
        rejection_code(&overview, DiskChangeTarget::Disk(disk_id(7)), DiskStateChange::Undrain),
        Code::InvalidArgument
    );
}

#[test]
fn a_warning_appears_if_voters_will_share_one_of_several_machines() {
    // `nodes` has the node of each disk.
    let has_warning = |nodes: &[u64], drained: u64| {
        let entry = |node: &u64| {
            let state = if *node == drained { DiskState::Draining } else { DiskState::Active };
            DiskEntry { id: DiskId::random(), node: NodeId(*node), weight: 1, state }
        };
        let node = |id| NodeEntry { id: NodeId(id), address: String::new(), rack: String::new() };
        let disks = nodes.iter().map(entry).collect();
        let nodes = (1..=nodes[nodes.len() - 1]).map(node).collect();
        !layout::layout_warnings(&ClusterMap { disks, nodes, ..ClusterMap::default() }).is_empty()
    };
    assert!(has_warning(&[1, 1, 2, 3], 3) && has_warning(&[1, 1, 2], 0));
    assert!(!has_warning(&[1, 1, 2, 3], 0) && !has_warning(&[1, 1, 2, 3, 4], 4));
    assert!(!has_warning(&[1, 2, 3], 3), "the voter stays where it is");
    assert!(!has_warning(&[1, 1, 1], 0));
}
