use cairn_storage_base::types::{DiskEntry, DiskState};

use super::*;

const GIB: u64 = 1 << 30;

fn disk_id(number: usize) -> DiskId {
    DiskId([number as u8; 16])
}

/// Disks of 100 GiB, of which moves must leave 6 free. Each is given as its node, GiB of chunks and free GiB.
fn cluster_with_space(disks: &[(u64, u64, u64)]) -> (ClusterMap, SpaceByDisk) {
    let mut map = ClusterMap::default();
    let mut spaces = Vec::new();
    for (number, (node, chunks, free)) in disks.iter().copied().enumerate() {
        map.disks.push(DiskEntry { id: disk_id(number), node: NodeId(node), weight: 100, state: DiskState::Active });
        let file_system = number as u64;
        let chunk_bytes = chunks * GIB;
        let free = free * GIB;
        let space = DiskSpace { file_system, capacity: 100 * GIB, free, reserve: GIB, chunk_bytes, metadata_bytes: 0 };
        spaces.push((NodeId(node), disk_id(number), space));
    }
    (map, SpaceByDisk::from_disks(spaces))
}

#[test]
fn moves_stop_before_repairs_and_repairs_before_a_disk_counts_as_full() {
    for (capacity, reserve) in [(128 << 20, 0), (256 << 20, 64 << 20), (100 * GIB, GIB), (20_000 * GIB, GIB)] {
        let [moves, repairs] =
            [WritePurpose::Move, WritePurpose::Repair].map(|purpose| purpose.min_free_bytes(capacity, reserve));
        assert!(moves > repairs);
        assert!(!DiskSpace { capacity, reserve, free: repairs, ..DiskSpace::default() }.is_full());
    }
}

#[test]
fn a_disk_that_others_have_filled_gets_a_smaller_share_until_it_has_space_again() {
    let (mut map, spaces) = cluster_with_space(&[(1, 20, 80), (1, 20, 80), (1, 20, 80), (1, 20, 30)]);
    assert_eq!(spaces.next_shares_if_change_due(&map), None, "no disk is near its limit");
    let (_, filled) = cluster_with_space(&[(1, 20, 80), (1, 20, 80), (1, 20, 80), (1, 20, 1)]);
    map.layout.shares = filled.next_shares_if_change_due(&map).unwrap();
    assert_eq!(map.layout.shares, [(disk_id(3), 159)]);
    let (_, moved) = cluster_with_space(&[(1, 25, 75), (1, 25, 75), (1, 26, 74), (1, 4, 17)]);
    assert_eq!((filled.next_shares_if_change_due(&map), moved.next_shares_if_change_due(&map)), (None, None));
    let (_, freed) = cluster_with_space(&[(1, 25, 75), (1, 25, 75), (1, 26, 74), (1, 4, 96)]);
    assert_eq!(freed.next_shares_if_change_due(&map), Some(Vec::new()));
}

#[test]
fn disks_that_fill_up_together_keep_their_shares() {
    let (map, spaces) = cluster_with_space(&[(1, 99, 1), (1, 97, 2), (1, 95, 4), (1, 90, 9)]);
    assert_eq!(spaces.next_shares_if_change_due(&map), None);
}

#[test]
fn data_fits_only_if_each_disk_and_node_can_take_its_part() {
    let missing = |disks: &[(u64, u64, u64)], form: &str, total: u64| {
        let (map, spaces) = cluster_with_space(disks);
        spaces.bytes_that_do_not_fit(&map, form.parse().unwrap(), total * GIB) / GIB
    };
    let six = [(1, 50, 50); 6];
    assert_eq!([missing(&six, "copies", 564), missing(&six, "copies", 600)], [0, 36]);
    let one_full = [&six[1..], &[(1, 4, 6)]].concat();
    assert_eq!([missing(&one_full, "copies", 300), missing(&one_full, "4+2", 60)], [0, 6]);
    let small_node = [(1, 0, 100), (1, 0, 100), (2, 0, 100), (2, 0, 100), (3, 0, 100)];
    assert_eq!(missing(&small_node, "copies", 300), 6);
}

#[test]
fn a_shared_file_system_counts_once() {
    let space = DiskSpace { capacity: 100 * GIB, free: 36 * GIB, reserve: GIB, chunk_bytes: GIB, ..Default::default() };
    let (map, _) = cluster_with_space(&[(1, 0, 0); 3]);
    let spaces = SpaceByDisk::from_disks((0..3).map(|number| (NodeId(1), disk_id(number), space)));
    assert_eq!(spaces.free_bytes_for_moves(&map), 30 * GIB);
}
