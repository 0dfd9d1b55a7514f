//! Properties of the balancer on random hardware, under random events.

use cairn_storage_base::placement::FailureTolerance;
use proptest::prelude::*;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::*;

/// Generates up to `max_disks` disks of unequal weights, on unequal nodes in unequal racks.
fn any_cluster(max_disks: usize) -> impl Strategy<Value = ClusterMap> {
    let disks =
        prop::collection::vec((0..64u64, 0..64u64, prop::sample::select(&[1, 4, 4, 4, 8, 16][..])), 1..=max_disks);
    (1..5u64, 1..10u64, disks).prop_map(|(racks, nodes, disks)| {
        let mut map = uniform_cluster(1, 0, 1);
        for (rack, node, weight) in disks {
            add_disk(&mut map, rack % racks, node % nodes, weight * 1000);
        }
        map
    })
}

fn any_redundancy() -> impl Strategy<Value = &'static str> {
    prop::sample::select(&["copies", "2+1", "2+2", "4+2", "4+3", "8+3"][..])
}

/// Returns the best node tolerance of any row, by taking disks from the nodes in turn.
fn best_possible_node_tolerance(map: &ClusterMap, width: usize, needed: usize) -> Option<usize> {
    let mut taken: BTreeMap<NodeId, usize> = BTreeMap::new();
    let mut disks: Vec<_> = map.disks.iter().filter(|disk| disk.accepts_chunks()).collect();
    disks.sort_by_cached_key(|disk| *taken.entry(disk.node).and_modify(|count| *count += 1).or_default());
    let row: Vec<DiskId> = disks.iter().map(|disk| disk.id).collect();
    Some(FailureTolerance::for_disks(map, row.get(..width)?, needed)?.nodes)
}

fn assert_settled(map: &ClusterMap) {
    assert_balanced(map);
    for (form, table) in map.layout.tables_for_new_pieces() {
        let Some(best) = best_possible_node_tolerance(map, table.rows()[0].slots.len(), pieces_needed(form)) else {
            continue;
        };
        assert!(table.rows().iter().flat_map(|row| &row.slots).all(|slot| !slot.filling));
        for disks in disk_sets(table) {
            assert_eq!(FailureTolerance::for_disks(map, &disks, pieces_needed(form)).unwrap().nodes, best, "{form}");
        }
    }
}

fn apply_random_event(map: &mut ClusterMap, rng: &mut StdRng) {
    let chosen = rng.random_range(0..map.disks.len());
    let id = map.disks[chosen].id;
    let node = map.disks[chosen].node;
    let state = match rng.random_range(0..8) {
        0 | 1 => {
            add_disk(map, rng.random_range(0..4), rng.random_range(0..12), rng.random_range(1..16) * 1000);
            return;
        }
        2 | 3 => DiskState::Out,
        4 => DiskState::Draining,
        5 => DiskState::Removed,
        _ => DiskState::Active,
    };
    let is_whole_node = rng.random_bool(0.3);
    for disk in map.disks.iter_mut().filter(|disk| disk.state != DiskState::Removed) {
        if disk.id == id || is_whole_node && disk.node == node || state == DiskState::Active && rng.random() {
            disk.state = state;
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(std::env::var("PROPTEST_CASES").map_or(32, |n| n.parse().unwrap())))]

    #[test]
    fn first_tables_are_settled_whatever_the_order_of_the_map(map in any_cluster(24), redundancy in any_redundancy()) {
        let mut reversed = map.clone();
        reversed.disks.reverse();
        reversed.nodes.reverse();
        let map = with_tables(map, redundancy);
        assert_settled(&map);
        prop_assert!(plan_placement_step(&map, &[]).is_none());
        prop_assert!(with_tables(reversed, redundancy).layout == map.layout);
    }

    #[test]
    fn no_row_survives_more_racks_at_the_same_node_tolerance(map in any_cluster(9), parity in 1..3u8) {
        let map = with_tables(map, &format!("{}+{parity}", 2 * parity));
        for (form, table) in map.layout.tables_for_new_pieces() {
            let score = |disks: &[DiskId]| FailureTolerance::for_disks(&map, disks, pieces_needed(form)).map(|it| (it.nodes, it.racks));
            let subsets = (0..1u32 << map.disks.len()).filter(|set| set.count_ones() as usize == table.rows()[0].slots.len());
            let disks = |set: u32| map.disks.iter().zip(0..).filter(move |(_, bit)| (set >> bit) & 1u32 == 1);
            let best = subsets.map(|set| score(&disks(set).map(|(disk, _)| disk.id).collect::<Vec<_>>())).max();
            for disks in disk_sets(table) {
                prop_assert_eq!(Some(score(&disks)), best);
            }
        }
    }

    #[test]
    fn tables_stay_safe_and_settle_after_any_events(map in any_cluster(16), redundancy in any_redundancy(), seed: u64) {
        let mut map = with_tables(map, redundancy);
        let mut rng = StdRng::seed_from_u64(seed);
        for _ in 0..6 {
            apply_random_event(&mut map, &mut rng);
            for _ in 0..rng.random_range(0..3) {
                let reports = completion_reports(&map, || rng.random());
                run_checked_step(&mut map, &reports);
            }
        }
        run_until_stable(&mut map);
        assert_settled(&map);
    }
}
