use std::sync::Arc;

use cairn_storage_base::types::{DiskEntry, Epoch, GroupId, NodeEntry, ReplicaId};
use cairn_storage_testing::fixtures::disk;

use super::*;

/// Two nodes with one disk each. The first disk holds the only voter.
fn overview() -> Overview {
    let mut overview = cairn_storage_testing::fixtures::cluster(2);
    Arc::make_mut(&mut overview.map).groups = vec![GroupEntry::new(GroupId(0), vec![(ReplicaId(1), disk(1))])];
    Overview { leaders: vec![(GroupId(0), ReplicaId(1), disk(1))], ..overview }
}

fn refused(overview: &Overview, target: Target, change: Change) -> Code {
    changed(&overview.map, overview, target, change).unwrap_err().code
}

#[test]
fn a_removed_disk_is_taken_back_only_while_it_is_open() {
    let mut overview = overview();
    let target = Target::Disk(disk(2));
    overview.map = Arc::new(changed(&overview.map, &overview, target, Change::Remove { force: true }).unwrap());
    for target in [target, Target::Node(NodeId(2))] {
        assert_eq!(
            changed(&overview.map, &overview, target, Change::Undrain).unwrap().disks[1].state,
            DiskState::Active
        );
    }
    overview.nodes[1].up = false;
    assert_eq!(refused(&overview, target, Change::Undrain), Code::OperationAborted);
}

#[test]
fn a_disk_with_data_is_not_removed() {
    let mut overview = overview();
    let remove = Change::Remove { force: false };
    assert_eq!(refused(&overview, Target::Disk(disk(1)), remove), Code::OperationAborted);
    assert_eq!(refused(&overview, Target::Disk(disk(2)), remove), Code::OperationAborted);
    let drained = changed(&overview.map, &overview, Target::Node(NodeId(2)), Change::Drain).unwrap();
    assert_eq!(drained.disks[1].state, DiskState::Draining);
    overview.map = Arc::new(drained);
    overview.nodes[1].disks[0].misplaced = 5;
    assert_eq!(refused(&overview, Target::Node(NodeId(2)), remove), Code::OperationAborted);
    overview.nodes[1].disks[0].misplaced = 0;
    overview.nodes[1].epoch = Epoch(2);
    assert_eq!(refused(&overview, Target::Node(NodeId(2)), remove), Code::OperationAborted);
    overview.nodes[1].epoch = Epoch(3);
    overview.nodes[1].disks[0].settled = false;
    assert_eq!(refused(&overview, Target::Node(NodeId(2)), remove), Code::OperationAborted);
    overview.nodes[1].disks[0].settled = true;
    let removed = changed(&overview.map, &overview, Target::Node(NodeId(2)), remove).unwrap();
    assert_eq!((removed.disks[1].state, removed.nodes.len()), (DiskState::Removed, 1));
}

#[test]
fn only_a_forced_drain_lowers_the_number_of_copies() {
    let overview = overview();
    for (change, is_allowed) in [(Change::Drain, false), (Change::ForceDrain, true)] {
        let new = changed(&overview.map, &overview, Target::Disk(disk(2)), change).unwrap();
        assert_eq!(check_copies(&overview.map, &new, change).is_ok(), is_allowed);
    }
}

#[test]
fn the_last_disk_is_neither_drained_nor_removed() {
    let overview = overview();
    let alone = changed(&overview.map, &overview, Target::Node(NodeId(2)), Change::Remove { force: true }).unwrap();
    let alone = Overview { map: Arc::new(alone), ..overview };
    assert_eq!(refused(&alone, Target::Node(NodeId(1)), Change::Drain), Code::OperationAborted);
    assert_eq!(refused(&alone, Target::Disk(disk(1)), Change::Remove { force: true }), Code::OperationAborted);
}

#[test]
fn an_unknown_node_or_disk_is_an_invalid_argument() {
    let overview = overview();
    assert_eq!(refused(&overview, Target::Node(NodeId(7)), Change::Drain), Code::InvalidArgument);
    assert_eq!(refused(&overview, Target::Disk(disk(7)), Change::Undrain), Code::InvalidArgument);
}

#[test]
fn voters_that_will_share_one_of_several_machines_are_warned_of() {
    // `nodes` has the node of each disk.
    let warned = |nodes: &[u64], drained: u64| {
        let entry = |node: &u64| {
            let state = if *node == drained { DiskState::Draining } else { DiskState::Active };
            DiskEntry { id: DiskId::random(), node: NodeId(*node), weight: 1, state }
        };
        let node = |id| NodeEntry { id: NodeId(id), address: String::new(), rack: String::new() };
        let (disks, nodes) = (nodes.iter().map(entry).collect(), (1..=nodes[nodes.len() - 1]).map(node).collect());
        !layout::warnings(&ClusterMap { disks, nodes, ..ClusterMap::default() }).is_empty()
    };
    assert!(warned(&[1, 1, 2, 3], 3) && warned(&[1, 1, 2], 0));
    assert!(!warned(&[1, 1, 2, 3], 0) && !warned(&[1, 1, 2, 3, 4], 4));
    assert!(!warned(&[1, 2, 3], 3), "the voter stays where it is");
    assert!(!warned(&[1, 1, 1], 0));
}
