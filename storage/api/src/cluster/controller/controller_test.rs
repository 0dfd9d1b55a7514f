use std::collections::{BTreeSet, HashSet};

use cairn_storage_base::placement::FailureTolerance;
use cairn_storage_base::types::{ClusterId, NodeEntry, ROOT_GROUP};
use cairn_storage_testing::fixtures::disk_id;
use proptest::prelude::*;

use super::*;

#[derive(Default)]
pub(super) struct FakeHealth {
    pub down: HashSet<DiskId>,
    pub out: HashSet<DiskId>,
    pub full: HashSet<DiskId>,
    pub lost: HashSet<(GroupId, ReplicaId)>,
    pub broken: HashSet<(GroupId, ReplicaId)>,
}

impl ObservedHealth for FakeHealth {
    fn is_up(&self, disk: DiskId) -> bool {
        !self.down.contains(&disk)
    }

    fn is_out(&self, disk: DiskId) -> bool {
        self.out.contains(&disk)
    }

    fn is_full(&self, disk: DiskId) -> bool {
        self.full.contains(&disk)
    }

    fn standing(&self, group: GroupId, replica: ReplicaId) -> ReplicaHealth {
        match (self.lost.contains(&(group, replica)), self.broken.contains(&(group, replica))) {
            (true, _) => ReplicaHealth::Lost,
            (false, true) => ReplicaHealth::Broken,
            (false, false) => ReplicaHealth::Runs,
        }
    }
}

/// A cluster whose disks are on the given nodes; every node is a rack of its own. All groups start on the first disk.
pub(super) fn cluster_map(nodes: &[u64], groups: u32) -> ClusterMap {
    let entry = |id: u64| NodeEntry { id: NodeId(id), address: format!("{id}"), rack: format!("rack {id}") };
    let distinct: BTreeSet<u64> = nodes.iter().copied().collect();
    ClusterMap {
        cluster: ClusterId([1; 16]),
        epoch: Epoch(1),
        nodes: distinct.into_iter().map(entry).collect(),
        disks: (1..).zip(nodes).map(|(number, node)| active_disk(number, *node)).collect(),
        groups: (0..=groups)
            .map(|group| GroupEntry::new(GroupId(group), vec![(ReplicaId(u64::from(group) + 1), disk_id(1))]))
            .collect(),
        ..ClusterMap::default()
    }
}

fn active_disk(number: u8, node: u64) -> DiskEntry {
    DiskEntry { id: disk_id(number), node: NodeId(node), weight: 1, state: DiskState::Active }
}

/// Applies plans as the group leaders would, until nothing changes.
pub(super) fn plan_until_stable(mut map: ClusterMap, health: &FakeHealth) -> ClusterMap {
    let mut used: HashSet<(GroupId, ReplicaId)> =
        map.groups.iter().flat_map(|group| group.all_replicas().map(|(replica, _)| (group.id, replica))).collect();
    for _ in 0..100 {
        let Some(next) = plan_next_map(&map, health) else { return map };
        map = ClusterMap { epoch: Epoch(map.epoch.0 + 1), ..next };
        for group in &mut map.groups {
            for joining in std::mem::take(&mut group.joining) {
                assert!(used.insert((group.id, joining.replica)), "a replica's id is used once");
                assert_eq!(joining.replica.0 >> REPLICA_SEQUENCE_BITS, map.epoch.0);
                group.replicas.retain(|(replica, _)| Some(*replica) != joining.replaces);
                group.replicas.push((joining.replica, joining.disk));
            }
            group.leaving.clear();
        }
    }
    panic!("the plans never end");
}

pub(super) fn voter_disks(map: &ClusterMap, group: GroupId) -> BTreeSet<DiskId> {
    map.group(group).unwrap().replicas.iter().map(|(_, disk)| *disk).collect()
}

pub(super) fn voter_nodes(map: &ClusterMap, group: GroupId) -> BTreeSet<NodeId> {
    voter_disks(map, group).iter().map(|id| map.disk(*id).unwrap().node).collect()
}

#[test]
fn a_group_goes_from_one_voter_to_three_in_one_change() {
    let map = cluster_map(&[1, 2, 3], 1);
    let next = plan_next_map(&map, &FakeHealth::default()).unwrap();
    assert_eq!(next.groups[0].joining.len(), 2);
    let settled = plan_until_stable(map, &FakeHealth::default());
    assert_eq!(voter_disks(&settled, ROOT_GROUP).len(), 3);
    assert_eq!(plan_next_map(&settled, &FakeHealth::default()), None);
}

#[test]
fn voters_spread_over_the_nodes_as_these_join() {
    let mut map = cluster_map(&[1, 1, 1], 3);
    map = plan_until_stable(map, &FakeHealth::default());
    assert_eq!(voter_nodes(&map, GroupId(1)).len(), 1);
    for (number, node) in [(4, 2), (5, 3)] {
        map.nodes.push(NodeEntry { id: NodeId(node), address: String::new(), rack: format!("rack {node}") });
        map.disks.push(active_disk(number, node));
        map = plan_until_stable(map, &FakeHealth::default());
    }
    for group in 0..=3 {
        assert_eq!(voter_nodes(&map, GroupId(group)).len(), 3, "group {group}");
        assert_eq!(voter_disks(&map, GroupId(group)).len(), 3);
    }
}

#[test]
fn replicas_are_spread_over_the_disks_of_a_node() {
    let map = plan_until_stable(cluster_map(&[1, 2, 3, 3, 3, 3], 7), &FakeHealth::default());
    for number in 3..=6 {
        let load =
            map.groups.iter().flat_map(GroupEntry::all_replicas).filter(|(_, id)| *id == disk_id(number)).count();
        assert_eq!(load, 2, "disk {number}");
    }
}

#[test]
fn an_unreachable_disk_is_marked_out_replaced_and_reactivated() {
    let mut map = plan_until_stable(cluster_map(&[1, 2, 3, 4], 1), &FakeHealth::default());
    let lost = *voter_disks(&map, ROOT_GROUP).first().unwrap();
    let only_down = FakeHealth { down: HashSet::from([lost]), ..FakeHealth::default() };
    assert_eq!(plan_next_map(&map, &only_down), None, "it may come back any moment");
    let out = FakeHealth { down: HashSet::from([lost]), out: HashSet::from([lost]), ..FakeHealth::default() };
    map = plan_until_stable(map, &out);
    assert_eq!(map.disk(lost).unwrap().state, DiskState::Out);
    assert_eq!(voter_disks(&map, ROOT_GROUP).len(), 3);
    assert!(!voter_disks(&map, ROOT_GROUP).contains(&lost));
    map = plan_until_stable(map, &FakeHealth::default());
    assert_eq!(map.disk(lost).unwrap().state, DiskState::Active);
}

#[test]
fn without_a_spare_disk_an_unreachable_voter_stays_and_a_removed_one_leaves() {
    let mut map = plan_until_stable(cluster_map(&[1, 2, 3], 1), &FakeHealth::default());
    let out =
        FakeHealth { down: HashSet::from([disk_id(3)]), out: HashSet::from([disk_id(3)]), ..FakeHealth::default() };
    map = plan_until_stable(map, &out);
    assert_eq!(voter_disks(&map, ROOT_GROUP).len(), 3);
    map.disks.iter_mut().find(|entry| entry.id == disk_id(3)).unwrap().state = DiskState::Removed;
    map = plan_until_stable(map, &out);
    assert_eq!(voter_disks(&map, ROOT_GROUP), BTreeSet::from([disk_id(1), disk_id(2)]));
}

#[test]
fn a_learner_that_is_lost_before_it_votes_is_abandoned() {
    let map = cluster_map(&[1, 2, 3], 1);
    let mut map = ClusterMap { epoch: Epoch(2), ..plan_next_map(&map, &FakeHealth::default()).unwrap() };
    map.disks[2].state = DiskState::Removed;
    let next = plan_next_map(&map, &FakeHealth::default()).unwrap();
    assert_eq!(next.groups[0].joining.len(), 1);
    assert_eq!(next.groups[0].leaving.len(), 1);
}

#[test]
fn an_earlier_map_does_not_know_replicas_allotted_by_a_later_one() {
    let map = cluster_map(&[1, 2, 3], 1);
    let next = plan_next_map(&map, &FakeHealth::default()).unwrap();
    let learner = next.groups[0].joining[0].replica;
    assert!(!is_replica_known_by(learner, &map));
    assert!(is_replica_known_by(learner, &ClusterMap { epoch: Epoch(2), ..next }));
    assert!(is_replica_known_by(ReplicaId(1), &map));
}

#[test]
fn leaders_are_spread_over_the_nodes_until_nobody_has_two_more_than_another() {
    let map = plan_until_stable(cluster_map(&[1, 2, 3, 3], 6), &FakeHealth::default());
    let mut leaders: Vec<_> =
        map.groups.iter().map(|group| (group.id, group.replicas[0].0, group.replicas[0].1)).collect();
    let mut moves = 0;
    while let Some((group, to)) = (1..=3)
        .find_map(|node| pick_leadership_transfer(&map, &FakeHealth::default(), &leaders, NodeId(node), |_, _| true))
    {
        let voter = *map.group(group).unwrap().replicas.iter().find(|(replica, _)| *replica == to).unwrap();
        *leaders.iter_mut().find(|leader| leader.0 == group).unwrap() = (group, voter.0, voter.1);
        moves += 1;
        assert!(moves < 10, "it comes to an end");
    }
    let led_by = |node: u64| leaders.iter().filter(|(.., disk)| map.disk(*disk).unwrap().node == NodeId(node)).count();
    let mut led = [led_by(1), led_by(2), led_by(3)];
    led.sort_unstable();
    assert_eq!(led, [2, 2, 3]);
}

#[test]
fn a_group_is_not_handed_over_to_a_disk_that_is_down_or_while_its_voters_change() {
    let map = plan_until_stable(cluster_map(&[1, 2, 3], 3), &FakeHealth::default());
    let leaders: Vec<_> = map.groups.iter().map(|group| (group.id, ReplicaId(1), disk_id(1))).collect();
    let down = FakeHealth { down: HashSet::from([disk_id(2), disk_id(3)]), ..FakeHealth::default() };
    assert_eq!(pick_leadership_transfer(&map, &down, &leaders, NodeId(1), |_, _| true), None);
    assert!(pick_leadership_transfer(&map, &FakeHealth::default(), &leaders, NodeId(1), |_, _| true).is_some());
    let none = |_: GroupId, _: ReplicaId| false;
    assert_eq!(pick_leadership_transfer(&map, &FakeHealth::default(), &leaders, NodeId(1), none), None);
    let mut changing = map;
    for group in &mut changing.groups {
        group.leaving.push((ReplicaId(99), disk_id(3)));
    }
    assert_eq!(pick_leadership_transfer(&changing, &FakeHealth::default(), &leaders, NodeId(1), |_, _| true), None);
}

/// The voter of a group on a disk.
fn voter_on(map: &ClusterMap, group: GroupId, on: DiskId) -> (GroupId, ReplicaId) {
    let (replica, _) = map.group(group).unwrap().replicas.iter().find(|(_, disk)| *disk == on).unwrap();
    (group, *replica)
}

#[test]
fn a_voter_lost_on_a_healthy_disk_is_replaced_there_if_no_other_disk_is_free() {
    let map = plan_until_stable(cluster_map(&[1, 2, 3], 1), &FakeHealth::default());
    let lost = voter_on(&map, ROOT_GROUP, disk_id(2));
    let health = FakeHealth { lost: HashSet::from([lost]), ..FakeHealth::default() };
    let after = plan_until_stable(map.clone(), &health);
    assert_eq!(voter_disks(&after, ROOT_GROUP), voter_disks(&map, ROOT_GROUP));
    assert_ne!(voter_on(&after, ROOT_GROUP, disk_id(2)), lost, "by another replica");
    assert_eq!(after.group(GroupId(1)), map.group(GroupId(1)), "nothing else moves");
    assert!(after.disks.iter().all(|disk| disk.state == DiskState::Active));
}

#[test]
fn a_new_replica_on_a_lost_voters_disk_replaces_that_voter() {
    let mut map = cluster_map(&[1, 2, 3, 4, 5], 0);
    let all = (1..=5).map(|number| (ReplicaId(u64::from(number)), disk_id(number))).collect();
    map.groups = vec![GroupEntry::new(ROOT_GROUP, all)];
    map.disks[3].state = DiskState::Out;
    map.disks[4].state = DiskState::Draining;
    let lost = HashSet::from([(ROOT_GROUP, ReplicaId(2))]);
    let health = FakeHealth { down: HashSet::from([disk_id(4), disk_id(5)]), lost, ..FakeHealth::default() };
    assert_eq!(plan_next_map(&map, &health), None, "two of five do not decide");
    let health = FakeHealth { down: HashSet::from([disk_id(4)]), ..health };
    let next = plan_next_map(&map, &health).unwrap();
    let joining = &next.groups[0].joining;
    assert_eq!(
        joining.iter().map(|one| (one.disk, one.replaces)).collect::<Vec<_>>(),
        [(disk_id(2), Some(ReplicaId(2)))]
    );
}

#[test]
fn nothing_is_replaced_without_a_running_majority() {
    let map = plan_until_stable(cluster_map(&[1, 2, 3], 0), &FakeHealth::default());
    let lost = |number| voter_on(&map, ROOT_GROUP, disk_id(number));
    let two = FakeHealth { lost: HashSet::from([lost(1), lost(2)]), ..FakeHealth::default() };
    assert_eq!(plan_next_map(&map, &two), None);
    let one_and_down =
        FakeHealth { lost: HashSet::from([lost(1)]), down: HashSet::from([disk_id(2)]), ..FakeHealth::default() };
    assert_eq!(plan_next_map(&map, &one_and_down), None);
    let mut alone = cluster_map(&[1], 0);
    alone.groups[0].replicas = vec![lost(1)].into_iter().map(|(_, replica)| (replica, disk_id(1))).collect();
    assert_eq!(plan_next_map(&alone, &two), None);
}

#[test]
fn voters_that_failed_on_replicated_data_are_not_replaced() {
    let map = plan_until_stable(cluster_map(&[1, 2, 3, 4], 1), &FakeHealth::default());
    let broken = map.group(GroupId(1)).unwrap().replicas.iter().map(|(replica, _)| (GroupId(1), *replica));
    let all = FakeHealth { broken: broken.clone().collect(), ..FakeHealth::default() };
    assert_eq!(plan_next_map(&map, &all), None);
    let one = FakeHealth { broken: broken.take(1).collect(), ..FakeHealth::default() };
    assert_eq!(plan_next_map(&map, &one), None);
}

#[test]
fn a_same_disk_replacement_is_abandoned_if_the_voter_runs_again() {
    let map = plan_until_stable(cluster_map(&[1, 2, 3], 0), &FakeHealth::default());
    let lost = voter_on(&map, ROOT_GROUP, disk_id(2));
    let health = FakeHealth { lost: HashSet::from([lost]), ..FakeHealth::default() };
    let next = plan_next_map(&map, &health).unwrap();
    let next = ClusterMap { epoch: Epoch(map.epoch.0 + 1), ..next };
    assert_eq!(plan_next_map(&next, &health), None, "it joins");
    let abandoned = plan_next_map(&next, &FakeHealth::default()).unwrap();
    assert!(abandoned.groups[0].joining.is_empty());
    assert_eq!(abandoned.groups[0].leaving.len(), 1);
    // A joining replica that is lost before it votes is abandoned too.
    let learner = (ROOT_GROUP, next.groups[0].joining[0].replica);
    let both = FakeHealth { lost: HashSet::from([lost, learner]), ..FakeHealth::default() };
    assert!(plan_next_map(&next, &both).unwrap().groups[0].joining.is_empty());
}

#[test]
fn a_drained_voter_leaves_without_a_successor_only_if_there_can_be_none() {
    let down = |number| FakeHealth { down: HashSet::from([disk_id(number)]), ..FakeHealth::default() };
    let mut map = plan_until_stable(cluster_map(&[1, 2, 3], 0), &FakeHealth::default());
    map.disks[2].state = DiskState::Draining;
    assert_eq!(
        voter_disks(&plan_until_stable(map.clone(), &FakeHealth::default()), ROOT_GROUP),
        BTreeSet::from([disk_id(1), disk_id(2)])
    );
    assert_eq!(plan_next_map(&map, &down(2)), None, "the two that stay must both run");
    map.disks.push(active_disk(4, 3));
    assert_eq!(plan_next_map(&map, &down(4)), None, "its successor is only down");
}

fn with_failures(mut map: ClusterMap, failures: u8) -> ClusterMap {
    map.layout.failures = failures;
    map
}

fn tolerance(map: &ClusterMap, disks: &[DiskId]) -> FailureTolerance {
    FailureTolerance::for_disks(map, disks, disks.len() / 2 + 1).unwrap()
}

fn group_tolerance(map: &ClusterMap, group: GroupId) -> FailureTolerance {
    tolerance(map, &Vec::from_iter(voter_disks(map, group)))
}

fn voter_count_on(map: &ClusterMap, node: NodeId) -> usize {
    map.groups
        .iter()
        .flat_map(GroupEntry::all_replicas)
        .filter(|(_, disk)| map.disk(*disk).unwrap().node == node)
        .count()
}

#[test]
fn two_failures_get_as_many_voters_as_help() {
    for (nodes, count, survived) in [
        (&[1, 1, 1, 1][..], 4, 0),
        (&[1; 6], 5, 0),
        (&[1, 2, 3, 4], 4, 1),
        (&[1, 1, 2, 2, 3, 3], 5, 1),
        (&[1, 1, 1, 2, 3], 3, 1),
        (&[1, 1, 2, 3, 4, 5, 6], 5, 2),
    ] {
        let map = plan_until_stable(with_failures(cluster_map(nodes, 1), 2), &FakeHealth::default());
        assert_eq!(
            (voter_disks(&map, ROOT_GROUP).len(), group_tolerance(&map, ROOT_GROUP).nodes),
            (count, survived),
            "{nodes:?}"
        );
    }
}

#[test]
fn a_group_neither_grows_nor_shrinks_into_a_weaker_one_while_a_disk_is_down() {
    let three = plan_until_stable(cluster_map(&[1, 1, 2, 2, 3], 0), &FakeHealth::default());
    let spare = (1..=5).map(disk_id).find(|disk| !voter_disks(&three, ROOT_GROUP).contains(disk)).unwrap();
    let down = FakeHealth { down: HashSet::from([spare]), ..FakeHealth::default() };
    assert_eq!(plan_next_map(&with_failures(three.clone(), 2), &down), None);
    let back = with_failures(plan_until_stable(with_failures(three, 2), &FakeHealth::default()), 1);
    assert_eq!(plan_next_map(&back, &down), None);
    let next = plan_next_map(&back, &FakeHealth::default()).unwrap();
    assert_eq!((next.groups[0].leaving.len(), group_tolerance(&next, ROOT_GROUP).nodes), (2, 1));
}

#[test]
fn five_voters_drop_those_that_are_out_and_grow_again() {
    let five = plan_until_stable(with_failures(cluster_map(&[1, 2, 3, 4, 5], 0), 2), &FakeHealth::default());
    let gone = HashSet::from([disk_id(4), disk_id(5)]);
    let three = plan_until_stable(five, &FakeHealth { down: gone.clone(), out: gone, ..FakeHealth::default() });
    assert_eq!(voter_disks(&three, ROOT_GROUP), BTreeSet::from([1, 2, 3].map(disk_id)));
    assert_eq!(voter_disks(&plan_until_stable(three, &FakeHealth::default()), ROOT_GROUP).len(), 5);
}

#[test]
fn a_group_without_a_majority_keeps_its_removed_voters_for_the_recovery() {
    let mut map = plan_until_stable(with_failures(cluster_map(&[1, 2, 3, 4], 0), 2), &FakeHealth::default());
    map.disks[2..].iter_mut().for_each(|disk| disk.state = DiskState::Removed);
    assert_eq!(
        plan_next_map(&map, &FakeHealth { down: HashSet::from([disk_id(3), disk_id(4)]), ..FakeHealth::default() }),
        None
    );
}

#[test]
fn no_voter_moves_within_a_node_or_to_a_full_disk_for_an_even_load() {
    let mut single = plan_until_stable(cluster_map(&[1, 1, 1], 4), &FakeHealth::default());
    single.disks.push(active_disk(4, 1));
    assert_eq!(plan_next_map(&single, &FakeHealth::default()), None);

    let full = FakeHealth { full: HashSet::from([disk_id(4)]), ..FakeHealth::default() };
    let mut map = cluster_map(&[1, 2, 3, 4], 4);
    map.groups = plan_until_stable(cluster_map(&[1, 2, 3], 4), &FakeHealth::default()).groups;
    assert_eq!(plan_next_map(&map, &full), None);
    assert_eq!(plan_next_map(&map, &FakeHealth { down: HashSet::from([disk_id(1)]), ..FakeHealth::default() }), None);
    let next = plan_next_map(&map, &FakeHealth::default()).unwrap();
    assert_eq!(next.groups.iter().map(|group| group.joining.len()).collect::<Vec<_>>(), [1, 1, 1, 0, 0]);
}

#[test]
fn in_full_voters_spread_over_a_thousand_nodes_in_twenty_racks() {
    let mut map = with_failures(cluster_map(&[0], 63), 2);
    let node = |id: u64| NodeEntry { id: NodeId(id), address: String::new(), rack: (id / 50).to_string() };
    map.nodes = (0..1000).map(node).collect();
    let entry = |number: u64| DiskEntry { id: DiskId(u128::from(number).to_be_bytes()), ..active_disk(0, number / 4) };
    map.disks.extend((1..4000).map(entry));
    let map = plan_until_stable(map, &FakeHealth::default());
    let mut racks = [0; 20];
    let nodes: BTreeSet<NodeId> = map.groups.iter().flat_map(|group| voter_nodes(&map, group.id)).collect();
    nodes.iter().for_each(|node| racks[node.0 as usize / 50] += 1);
    assert_eq!(racks, [16; 20]);
}

proptest! {
    #[test]
    fn growing_and_changing_the_setting_ends_in_the_best_placement(
        nodes in prop::collection::vec(1..7u64, 3..9), racks in 1..5u64, settings in prop::collection::vec(1..=2u8, 9),
    ) {
        let whole = cluster_map(&nodes, 3);
        let mut map = ClusterMap { disks: Vec::new(), ..whole.clone() };
        map.nodes.iter_mut().for_each(|node| node.rack = (node.id.0 % racks).to_string());
        for (disk, failures) in whole.disks.iter().zip(settings) {
            map.disks.push(disk.clone());
            map = plan_until_stable(with_failures(map, failures), &FakeHealth::default());
        }
        // Every set of voters that the setting allows, rated by nodes, then size, then racks.
        let rate = |disks: &[DiskId]| (tolerance(&map, disks).nodes, disks.len(), tolerance(&map, disks).racks);
        let subset = |bits: u32| (0..nodes.len()).filter(|at| bits >> at & 1 == 1).map(|at| map.disks[at].id).collect();
        let sizes = 3..=2 * usize::from(map.layout.failures) + 1;
        let all = (0..1 << nodes.len()).map(subset).filter(|disks: &Vec<_>| sizes.contains(&disks.len()));
        let best = all.map(|disks| rate(&disks)).max().unwrap();
        for group in &map.groups {
            prop_assert_eq!(rate(&Vec::from_iter(voter_disks(&map, group.id))), best);
        }
        if racks == 1 && map.nodes.len() >= 5 {
            let loads: BTreeSet<usize> = map.nodes.iter().map(|node| voter_count_on(&map, node.id)).collect();
            prop_assert!(loads.last().unwrap() - loads.first().unwrap() <= 1, "{loads:?}");
        }
    }

    #[test]
    fn no_plan_takes_a_running_majority_away_or_puts_two_replicas_on_a_disk(
        nodes in prop::collection::vec(1..7u64, 3..9), before in 1..=2u8, after in 1..=2u8,
        faults in prop::collection::vec(0..12u8, 9),
    ) {
        let mut map = with_failures(plan_until_stable(with_failures(cluster_map(&nodes, 0), before), &FakeHealth::default()), after);
        let mut health = FakeHealth::default();
        for (disk, fault) in map.disks.iter_mut().zip(faults) {
            let voter = map.groups[0].replicas.iter().find(|(_, on)| *on == disk.id);
            match fault {
                0 => _ = health.down.insert(disk.id),
                1 => _ = (health.down.insert(disk.id), health.out.insert(disk.id)),
                2 => disk.state = DiskState::Draining,
                3 => health.lost.extend(voter.map(|(replica, _)| (ROOT_GROUP, *replica))),
                _ => {}
            }
        }
        let has_majority = |map: &ClusterMap| {
            let runs = |(replica, disk): &&Voter| health.is_up(*disk) && !health.lost.contains(&(ROOT_GROUP, *replica));
            2 * map.groups[0].replicas.iter().filter(runs).count() > map.groups[0].replicas.len()
        };
        let end = plan_until_stable(map.clone(), &health);
        prop_assert!(!has_majority(&map) || has_majority(&end));
        prop_assert_eq!(voter_disks(&end, ROOT_GROUP).len(), end.groups[0].replicas.len());
    }
}

#[test]
fn a_voter_leaves_a_nearly_full_disk_only_for_one_on_which_it_fits() {
    use crate::cluster::space::DiskSpace;

    let mut map = plan_until_stable(cluster_map(&[1, 1, 1], 0), &FakeHealth::default());
    map.disks.push(active_disk(4, 1));
    let joining = |free_mib: [u64; 4]| {
        let space = |(number, free): (u8, u64)| {
            let file_system = number.into();
            let free = free << 20;
            let space =
                DiskSpace { file_system, capacity: 1 << 30, free, metadata_bytes: 300 << 20, ..DiskSpace::default() };
            (NodeId(1), disk_id(number), space)
        };
        let next = plan_next_map_with_space(
            &map,
            &FakeHealth::default(),
            &SpaceByDisk::from_disks((1..).zip(free_mib).map(space)),
        )?;
        Some(next.groups[0].joining.iter().map(|joining| joining.disk).collect::<Vec<_>>())
    };
    assert_eq!(joining([500, 500, 500, 1000]), None);
    assert_eq!(joining([500, 10, 500, 1000]), Some(vec![disk_id(4)]));
    assert_eq!(joining([500, 10, 500, 200]), None);
}

#[test]
fn voters_spread_over_the_metadata_devices_of_a_node() {
    use crate::cluster::space::DiskSpace;

    let mut map = plan_until_stable(cluster_map(&[1, 1, 1], 0), &FakeHealth::default());
    map.disks.extend([active_disk(4, 1), active_disk(5, 1)]);
    let planned = |devices: [u64; 5]| {
        let space =
            |(number, file_system)| (disk_id(number), DiskSpace { file_system, free: 1 << 40, ..DiskSpace::default() });
        let spaces = SpaceByDisk::default().with_metadata((1..).zip(devices).map(space));
        let joining = plan_next_map_with_space(&map, &FakeHealth::default(), &spaces)?.groups[0].joining[0];
        Some((map.groups[0].replicas.iter().find(|voter| Some(voter.0) == joining.replaces).unwrap().1, joining.disk))
    };
    let (from, to) = planned([1, 1, 2, 2, 3]).unwrap();
    assert!(from != disk_id(3) && to == disk_id(5), "from {from} to {to}");
    assert_eq!(planned([1, 2, 3, 1, 2]), None);
    assert_eq!(planned([1, 1, 2, 2, 2]), None);
}

/// Returns disks with this many free mebibytes, where `member` of the root group has no space for 300.
fn spaces_with_refused_snapshot(free_mib: &[u64], (replica, on): Voter) -> SpaceByDisk {
    use crate::cluster::report::{SnapshotShortage, SpaceShortage};
    use crate::cluster::space::DiskSpace;

    let space = |(number, free): (u8, &u64)| {
        let space =
            DiskSpace { file_system: number.into(), capacity: 1 << 30, free: free << 20, ..DiskSpace::default() };
        (NodeId(1), disk_id(number), space)
    };
    let snapshot = Some(SnapshotShortage { bytes: 300 << 20, missing_bytes: 1, fits_without_state: false });
    let shortage = SpaceShortage { group: ROOT_GROUP, replica, disk: on, snapshot };
    SpaceByDisk::from_disks((1..).zip(free_mib).map(space)).with_shortages([&shortage])
}

#[test]
fn a_voter_or_learner_without_space_for_its_snapshot_moves_to_a_disk_that_has_it() {
    let mut map = plan_until_stable(cluster_map(&[1, 1, 1], 0), &FakeHealth::default());
    map.disks.extend([active_disk(4, 1), active_disk(5, 1)]);
    let voter = *map.groups[0].replicas.iter().find(|(_, on)| *on == disk_id(2)).unwrap();
    let learners = |map: &ClusterMap, free_mib: [u64; 5], member| {
        let next =
            plan_next_map_with_space(map, &FakeHealth::default(), &spaces_with_refused_snapshot(&free_mib, member))?;
        Some(next.groups[0].joining.iter().map(|joining| (joining.disk, joining.replaces)).collect::<Vec<_>>())
    };
    assert_eq!(learners(&map, [900, 200, 900, 200, 200], voter), None);
    assert_eq!(learners(&map, [900, 200, 900, 200, 900], voter), Some(vec![(disk_id(5), Some(voter.0))]));

    let learner = JoiningReplica { replica: ReplicaId(77), disk: disk_id(4), replaces: Some(voter.0) };
    map.groups[0].joining.push(learner);
    assert_eq!(learners(&map, [900, 200, 900, 200, 200], (learner.replica, learner.disk)), None);
    let moved = learners(&map, [900, 200, 900, 200, 900], (learner.replica, learner.disk));
    assert_eq!(moved, Some(vec![(disk_id(5), Some(voter.0))]));
}

#[test]
fn a_move_that_cannot_finish_makes_way_for_the_replacement_of_a_lost_voter() {
    let mut map = plan_until_stable(cluster_map(&[1, 1, 1], 0), &FakeHealth::default());
    map.disks.push(active_disk(4, 1));
    let [moved, lost, _] = map.groups[0].replicas[..] else { panic!("three voters") };
    map.groups[0].joining.push(JoiningReplica { replica: ReplicaId(77), disk: disk_id(4), replaces: Some(moved.0) });
    let health = FakeHealth { lost: [(ROOT_GROUP, lost.0)].into(), ..FakeHealth::default() };
    let spaces = spaces_with_refused_snapshot(&[900, 900, 900, 200], (ReplicaId(77), disk_id(4)));
    assert_eq!(
        plan_next_map_with_space(&map, &health, &spaces).unwrap().groups[0].leaving,
        [(ReplicaId(77), disk_id(4))]
    );
}
