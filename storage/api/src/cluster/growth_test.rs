use cairn_storage_base::types::{DiskEntry, DiskState, ReplicaId};
use cairn_storage_testing::fixtures::disk_id;

use super::*;
use crate::cluster::space::DiskSpace;

const GIB: u64 = 1 << 30;
const NO_GROUP: [u32; 0] = [];

/// One node, with groups 1 and 2 on its first three disks.
struct GrowingCluster {
    map: ClusterMap,
    spaces: SpaceByDisk,
}

impl GrowingCluster {
    fn with_disks(capacities_gib: &[u64]) -> Self {
        let node = NodeId(1);
        let disks = (1..).zip(capacities_gib);
        let entry = |number| DiskEntry { id: disk_id(number), node, weight: 1, state: DiskState::Active };
        let voters: Vec<_> = (1..=3).map(|number| (ReplicaId(number.into()), disk_id(number))).collect();
        let map = ClusterMap {
            disks: disks.clone().map(|(number, _)| entry(number)).collect(),
            groups: (0..=2).map(|group| GroupEntry::new(GroupId(group), voters.clone())).collect(),
            ..ClusterMap::default()
        };
        let spaces = disks.map(|(number, gib)| (node, disk_id(number), volume(number.into(), *gib)));
        Self { map, spaces: SpaceByDisk::from_disks(spaces) }
    }

    /// Plans with these GiB of inline bodies in the groups from 1, and returns the groups at their limit.
    fn grow_to(&mut self, inline_gib: &[u64]) -> Vec<u32> {
        let size = |gib: &u64| GroupSize { total_bytes: gib * GIB, inline_bytes: gib * GIB };
        let sizes = (1..).map(GroupId).zip(inline_gib.iter().map(size)).collect();
        self.map.group_layout = plan_group_layout(&self.map, &sizes, &self.spaces);
        self.map.group_layout.at_inline_limit.iter().map(|group| group.0).collect()
    }
}

fn volume(file_system: u64, gib: u64) -> DiskSpace {
    DiskSpace { file_system, capacity: gib * GIB, ..DiskSpace::default() }
}

#[test]
fn a_group_stops_inlining_at_its_limit_and_resumes_below_half_of_it() {
    let mut cluster = GrowingCluster::with_disks(&[16_000; 4]);
    assert_eq!(cluster.grow_to(&[63, 1]), NO_GROUP);
    assert_eq!(cluster.grow_to(&[64, 1]), [1]);
    assert_eq!(cluster.grow_to(&[]), [1], "no group responds");
    assert_eq!(cluster.grow_to(&[32, 32]), [1]);
    assert_eq!(cluster.grow_to(&[31, 32]), NO_GROUP);
}

#[test]
fn the_groups_share_a_sixteenth_of_their_smallest_disk() {
    let mut cluster = GrowingCluster::with_disks(&[16_000, 160, 16_000, 16]);
    assert_eq!(cluster.grow_to(&[5, 4]), NO_GROUP);
    assert_eq!(cluster.grow_to(&[5, 5]), [1, 2]);
    assert_eq!(cluster.grow_to(&[1]), [1, 2], "the other group may still fill the disk");
    cluster.spaces = SpaceByDisk::default();
    assert_eq!(cluster.grow_to(&[5, 5]), [1, 2], "the disks do not respond");
}

#[test]
fn small_disks_limit_inlining_only_if_chunks_have_another_place() {
    let mut cluster = GrowingCluster::with_disks(&[100; 3]);
    assert_eq!(cluster.grow_to(&[40, 0]), NO_GROUP);
    cluster.spaces = cluster.spaces.with_metadata((1..=3).map(|number| (disk_id(number), volume(9, 600))));
    assert_eq!(cluster.grow_to(&[40, 9]), NO_GROUP);
    assert_eq!(cluster.grow_to(&[40, 10]), [1, 2], "three voters of each take a quarter of one SSD");
}

#[test]
fn the_operators_limit_replaces_both_automatic_ones() {
    let mut cluster = GrowingCluster::with_disks(&[160; 4]);
    cluster.map.group_layout.inline_limit_bytes = Some(100 * GIB);
    assert_eq!(cluster.grow_to(&[99, 100]), [2]);
    cluster.map.group_layout.inline_limit_bytes = Some(0);
    assert_eq!(cluster.grow_to(&[0, 0]), [1, 2]);
}

#[test]
fn a_group_that_grows_a_thousandfold_changes_the_map_under_thirty_times() {
    let mut cluster = GrowingCluster::with_disks(&[16_000; 4]);
    let mut recorded = Vec::new();
    for gib in 1..=1000 {
        cluster.grow_to(&[gib, 0]);
        let [(GroupId(1), bytes)] = cluster.map.group_layout.large_groups[..] else { panic!("one large group") };
        assert!((gib * GIB).abs_diff(bytes) <= bytes / 4);
        recorded.push(bytes);
    }
    recorded.dedup();
    assert!(recorded.len() < 30, "{recorded:?}");
}
