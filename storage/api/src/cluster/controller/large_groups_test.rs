//! The placement of large and of pinned groups.

use std::collections::{BTreeSet, HashSet};

use cairn_storage_testing::fixtures::disk_id;
use proptest::prelude::*;

use super::tests::{FakeHealth, cluster_map, plan_until_stable, voter_disks, voter_nodes};
use super::*;
use crate::cluster::space::DiskSpace;

const GIB: u64 = 1 << 30;
const GROUP: GroupId = GroupId(1);

fn settle(map: ClusterMap) -> ClusterMap {
    plan_until_stable(map, &FakeHealth::default())
}

fn pin(mut map: ClusterMap, disks: &[u8]) -> ClusterMap {
    map.group_layout.set_pinned_disks(GROUP, disks.iter().copied().map(disk_id).collect());
    map
}

fn obstacle(map: &ClusterMap, health: &FakeHealth, spaces: &SpaceByDisk) -> Option<PinObstacle> {
    find_pin_obstacle(map, map.group(GROUP).unwrap(), health, spaces)
}

/// Returns the space of disks that have 1,000 GiB free, except for `tight` with 100.
fn spaces_with_tight_disks(map: &ClusterMap, tight: impl Fn(DiskId) -> bool) -> SpaceByDisk {
    SpaceByDisk::from_disks(map.disks.iter().zip(0..).map(|(disk, file_system)| {
        let free = if tight(disk.id) { 100 } else { 1000 } * GIB;
        (disk.node, disk.id, DiskSpace { file_system, capacity: 1000 * GIB, free, ..DiskSpace::default() })
    }))
}

#[test]
fn two_large_groups_leave_their_shared_disks_one_voter_at_a_time_and_only_for_disks_with_space() {
    let mut map = settle(cluster_map(&[1, 1, 2, 2, 3, 3], 8));
    let shared = voter_disks(&map, GROUP);
    let other = (2..=8).map(GroupId).find(|group| voter_disks(&map, *group) == shared).unwrap();
    map.group_layout.large_groups = vec![(GROUP, 100 * GIB), (other, 90 * GIB)];
    let spaces = spaces_with_tight_disks(&map, |disk| !shared.contains(&disk));
    assert_eq!(plan_next_map_with_space(&map, &FakeHealth::default(), &spaces), None);
    let next = plan_next_map(&map, &FakeHealth::default()).unwrap();
    assert_eq!(next.groups.iter().map(|entry| entry.joining.len()).sum::<usize>(), 1);
    map = settle(map);
    assert!(voter_disks(&map, GROUP).is_disjoint(&voter_disks(&map, other)));
    assert_eq!([GROUP, other].map(|group| voter_nodes(&map, group).len()), [3, 3]);
}

#[test]
fn a_pinned_voter_is_replaced_while_its_disk_is_out_and_then_returns() {
    let pinned = BTreeSet::from([2, 4, 6].map(disk_id));
    let mut map = settle(pin(settle(cluster_map(&[1, 1, 2, 2, 3, 3], 4)), &[2, 4, 6]));
    assert_eq!(voter_disks(&map, GROUP), pinned);
    let lost = HashSet::from([disk_id(4)]);
    let health = FakeHealth { down: lost.clone(), out: lost, ..FakeHealth::default() };
    map = plan_until_stable(map, &health);
    assert_eq!(voter_disks(&map, GROUP), BTreeSet::from([2, 3, 6].map(disk_id)));
    assert_eq!(obstacle(&map, &health, &SpaceByDisk::default()), Some(PinObstacle::NotInService(disk_id(4))));
    assert_eq!(voter_disks(&settle(map), GROUP), pinned);
}

#[test]
fn a_voter_leaves_a_full_pinned_disk_and_stays_away_while_it_is_full() {
    let map = settle(pin(settle(cluster_map(&[1, 1, 2, 2, 3, 3], 1)), &[1, 3, 5]));
    let spaces = SpaceByDisk::from_disks(map.disks.iter().zip(0..).map(|(disk, file_system)| {
        let free = if disk.id == disk_id(3) { 0 } else { 1000 * GIB };
        let space = DiskSpace { file_system, capacity: 1000 * GIB, free, reserve: GIB, ..DiskSpace::default() };
        (disk.node, disk.id, space)
    }));
    let health = FakeHealth::default();
    let mut moved = plan_next_map_with_space(&map, &health, &spaces).unwrap();
    let entry = moved.groups.iter_mut().find(|entry| entry.id == GROUP).unwrap();
    let learner = entry.joining.pop().unwrap();
    entry.replicas.iter_mut().find(|(replica, _)| Some(*replica) == learner.replaces).unwrap().1 = learner.disk;
    assert_eq!(voter_disks(&moved, GROUP), BTreeSet::from([1, 4, 5].map(disk_id)));
    assert_eq!(obstacle(&moved, &health, &spaces), Some(PinObstacle::TooFull(disk_id(3))));
    let next = plan_next_map_with_space(&moved, &health, &spaces).unwrap_or(moved);
    assert!(next.group(GROUP).unwrap().joining.is_empty());
}

#[test]
fn an_obstacle_to_a_pin_is_named() {
    let mut map = settle(pin(settle(cluster_map(&[1, 1, 2, 2, 3, 3], 1)), &[1, 3, 5]));
    map.group_layout.large_groups = vec![(GROUP, 100 * GIB)];
    let spaces = spaces_with_tight_disks(&map, |disk| disk == disk_id(6));
    let obstacle = |disks| obstacle(&pin(map.clone(), disks), &FakeHealth::default(), &spaces);
    assert_eq!(obstacle(&[2, 4]), Some(PinObstacle::TooFewDisks { voters: 3 }));
    assert_eq!(obstacle(&[1, 2, 3]), Some(PinObstacle::Crowding));
    assert_eq!(obstacle(&[2, 4, 6]), Some(PinObstacle::TooFull(disk_id(6))));
    assert_eq!((obstacle(&[2, 4, 5, 6]), obstacle(&[])), (None, None));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn moves_end_without_crowding_a_group_and_honour_exactly_the_pins_without_an_obstacle(
        nodes in prop::collection::vec(1..6u64, 3..10),
        sizes in prop::collection::vec(prop::option::of(1..500u64), 5),
        pinned in prop::collection::btree_set(1..10u8, 0..6),
    ) {
        let before = settle(cluster_map(&nodes, 5));
        let pinned: Vec<u8> = pinned.into_iter().filter(|disk| usize::from(*disk) <= nodes.len()).collect();
        let mut map = pin(before.clone(), &pinned);
        map.group_layout.large_groups = (1..).zip(sizes).filter_map(|(id, gib)| Some((GroupId(id), gib? * GIB))).collect();
        let predicted = obstacle(&map, &FakeHealth::default(), &SpaceByDisk::default());
        let after = settle(map);
        for group in before.metadata_groups() {
            prop_assert_eq!(voter_nodes(&after, group).len(), voter_nodes(&before, group).len());
        }
        let is_honoured = voter_disks(&after, GROUP).is_subset(&pinned.iter().copied().map(disk_id).collect());
        prop_assert_eq!(predicted.is_none(), is_honoured || pinned.is_empty(), "{:?}", predicted);
    }
}
