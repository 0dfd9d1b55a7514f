use std::collections::BTreeSet;
use std::sync::Arc;

use cairn_storage_base::placement;
use cairn_storage_base::types::{
    ChunkId, Epoch, ErasureScheme, GroupEntry, Leaver, NodeEntry, NodeId, PlacementTable, ROOT_GROUP, ShardTable, Slot,
};
use cairn_storage_testing::fixtures::disk_id;
use proptest::prelude::*;

use super::*;

/// A cluster of one rack whose disks, numbered from zero, are on the given nodes. The first disks are the voters.
fn cluster_map(nodes: &[u64], voters: u8, failures: u8) -> ClusterMap {
    let node = |id: &u64| NodeEntry { id: NodeId(*id), address: String::new(), rack: String::new() };
    let entry = |(node, number): (&u64, u8)| DiskEntry {
        id: disk_id(number),
        node: NodeId(*node),
        weight: 1,
        state: DiskState::Active,
    };
    let voters = (0..voters).map(|number| (ReplicaId(number.into()), disk_id(number))).collect();
    let mut map = ClusterMap {
        nodes: nodes.iter().collect::<BTreeSet<_>>().into_iter().map(node).collect(),
        disks: nodes.iter().zip(0..).map(entry).collect(),
        groups: vec![GroupEntry::new(ROOT_GROUP, voters)],
        ..ClusterMap::default()
    };
    map.layout.failures = failures;
    map
}

fn row(width: u8) -> PlacementRow {
    let slots = (0..width).map(|number| Slot { disk: disk_id(number), filling: false }).collect();
    PlacementRow { epoch: Epoch(1), slots, leaving: Vec::new() }
}

fn with_erasure_coding(mut map: ClusterMap, data: u8, shards: PlacementRow) -> ClusterMap {
    let table = |row| Arc::new(PlacementTable::new(vec![row]).unwrap());
    let scheme = ErasureScheme::new(data, shards.slots.len() as u8 - data).unwrap();
    map.layout.copies = Some(table(row(3)));
    map.layout.shards = Some(ShardTable { scheme, table: table(shards) });
    map
}

fn tolerance_without(map: &ClusterMap, down: &[u8]) -> CurrentTolerance {
    current_tolerance(map, |id| !down.contains(&id.0[0]))
}

#[test]
fn the_text_names_the_largest_losses_that_are_survived() {
    let mut racks = cluster_map(&[1, 2, 3, 4, 5], 5, 2);
    racks.nodes.iter_mut().for_each(|node| node.rack = (node.id.0 % 3).to_string());
    for (map, text) in [
        (cluster_map(&[1], 1, 1), "survives no further failure"),
        (cluster_map(&[1, 1, 1], 3, 1), "survives the loss of any 1 disk"),
        (cluster_map(&[1, 2, 3], 3, 1), "survives the loss of any 1 node"),
        (cluster_map(&[1, 2, 3, 4, 5], 5, 2), "survives the loss of any 2 nodes"),
        (racks, "survives the loss of any 1 rack or any 2 nodes"),
        (
            with_erasure_coding(cluster_map(&[1; 6], 3, 1), 4, row(6)),
            "survives the loss of any 1 disk; stored data survives the loss of any 2 disks",
        ),
    ] {
        let current = tolerance_without(&map, &[]);
        assert_eq!((current.text.as_str(), current.shortfall), (text, None));
    }
    let map = with_erasure_coding(cluster_map(&[1, 2, 3, 1, 2, 3], 5, 2), 4, row(6));
    assert_eq!(tolerance_without(&map, &[]).text, "survives the loss of any 1 node or any 2 disks");
}

#[test]
fn a_shortfall_names_its_cause_and_the_remedy() {
    let five = cluster_map(&[1, 2, 3, 4, 5], 5, 2);
    for (map, down, parts) in [
        (cluster_map(&[1, 2, 3], 3, 2), &[][..], &["add 2 nodes", "margin of only one node"][..]),
        (cluster_map(&[1; 4], 4, 2), &[], &["takes 5 disks", "add 1 disk."]),
        (cluster_map(&[1, 2], 2, 1), &[], &["add 1 node."]),
        (five.clone(), &[4], &["1 disk is down"]),
        (five.clone(), &[2, 3, 4], &["3 disks are down", "margin of only one node"]),
        (cluster_map(&[1, 2, 3, 4, 5], 3, 2), &[], &["voters are incomplete"]),
        (with_erasure_coding(cluster_map(&[1, 2, 3, 4, 5, 5], 5, 2), 4, row(6)), &[], &["Scheme 4+2", "add nodes"]),
    ] {
        let shortfall = tolerance_without(&map, down).shortfall.unwrap();
        assert!(parts.iter().all(|part| shortfall.contains(part)), "{shortfall}");
        assert_eq!(shortfall.contains("margin"), parts.concat().contains("margin"), "{shortfall}");
    }
    assert_eq!(tolerance_without(&five, &[4]).tolerance.nodes, 1);
    assert_eq!(
        current_tolerance_with_voters(
            &five,
            |_| true,
            |_, replica| replica.0 > 1,
            &ChunkEvidence::default(),
            &SpaceByDisk::default()
        )
        .tolerance,
        FailureTolerance::default()
    );
}

#[test]
fn a_filling_slot_counts_only_through_the_leaver_of_its_position() {
    let survives = |position: u8, down: &[u8]| {
        let mut shards = row(6);
        shards.slots[5].filling = true;
        shards.leaving.push(Leaver { disk: disk_id(6), position });
        tolerance_without(&with_erasure_coding(cluster_map(&[1; 7], 5, 2), 4, shards), down).tolerance.disks
    };
    assert_eq!([survives(5, &[]), survives(5, &[6]), survives(4, &[])], [2, 1, 1]);
}

#[test]
fn a_retiring_scheme_counts() {
    let mut map = with_erasure_coding(cluster_map(&[1; 6], 5, 2), 4, row(5));
    map.layout.retiring.extend(map.layout.shards.take());
    assert_eq!(tolerance_without(&map, &[]).tolerance.disks, 1);
}

proptest! {
    #[test]
    fn no_chunk_survives_less_than_is_reported_under_rendezvous_hashing(
        nodes in prop::collection::vec(0..5u64, 1..9), racks in 1..5u64, down in prop::collection::vec(0..9u8, 0..3),
        hash: [u8; 32],
    ) {
        let mut map = cluster_map(&nodes, 1, 1);
        map.nodes.iter_mut().for_each(|node| node.rack = (node.id.0 % racks).to_string());
        let up = (0..nodes.len() as u8).map(|number| !down.contains(&number)).collect();
        let cluster = ToleranceModel { map: &map, topology: DiskTopology::from_map(&map), up };
        let mut disks = placement::assigned_disks(&ChunkId { group: GroupId(1), hash }, &map);
        disks.retain(|id| !down.contains(&id.0[0]));
        let actual = FailureTolerance::for_disks(&map, &disks, 1);
        let sites: Vec<DiskSite> = disks.iter().filter_map(|id| cluster.site_if_up(*id)).collect();
        prop_assert_eq!(tolerance_of_sites(&sites, 1), actual);
        prop_assert!(actual.unwrap_or_default().is_at_least(cluster.chunk_tolerance().unwrap_or_default()));
        prop_assert!(!down.is_empty() || actual == cluster.chunk_tolerance());
    }
}

#[test]
fn disks_that_share_a_metadata_device_count_as_one() {
    use crate::cluster::space::DiskSpace;

    let with_devices = |map: &ClusterMap, devices: &[u64]| {
        let space = |(device, number): (&u64, u8)| {
            (disk_id(number), DiskSpace { file_system: *device, ..DiskSpace::default() })
        };
        let spaces = SpaceByDisk::default().with_metadata(devices.iter().zip(0..).map(space));
        current_tolerance_with_voters(map, |_| true, |_, _| true, &ChunkEvidence::default(), &spaces).tolerance.disks
    };
    assert_eq!(with_devices(&cluster_map(&[1; 3], 3, 1), &[1, 2, 3]), 1);
    assert_eq!(with_devices(&cluster_map(&[1; 3], 3, 1), &[1, 1, 3]), 0);
    assert_eq!(with_devices(&cluster_map(&[1, 2, 3], 3, 1), &[1, 1, 1]), 1, "device numbers are local to a node");
    let wide = with_erasure_coding(cluster_map(&[1; 6], 3, 1), 4, row(6));
    assert_eq!(with_devices(&wide, &[1, 2, 3, 1, 2, 3]), 1);
    assert_eq!(with_devices(&wide, &[1, 2, 3, 1, 1, 3]), 0, "three shards lose their index together");
}
