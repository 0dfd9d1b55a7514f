//! Tests of which slots move, and how many.

use cairn_storage_base::placement::FailureTolerance;
use cairn_storage_base::types::MAX_COMMAND_LEN;

use super::*;
use crate::table::MAX_LEAVERS;
use crate::{disks_with_pending_moves, refill_returned_disks, with_redundancy};

fn chosen_table(map: &ClusterMap) -> &PlacementTable {
    map.layout.table(map.layout.redundancy).unwrap()
}

/// Checks that each disk has its part of the first slots and of the data shards, give or take `slack` of all its slots.
fn assert_even_duties(map: &ClusterMap, slack: f64) {
    let table = chosen_table(map);
    for end in [1, pieces_needed(map.layout.redundancy)] {
        let duties = count_slots(table, 0..end);
        for (disk, all) in count_slots(table, 0..16) {
            let part = *duties.get(&disk).unwrap_or(&0) as f64 / all as f64;
            let even = end as f64 / table.rows()[0].slots.len() as f64;
            assert!((part - even).abs() <= slack, "{part} of a disk's slots are before position {end}");
        }
    }
}

#[test]
fn shares_follow_the_weights_as_far_as_the_spread_allows() {
    let shares_of = |disks: &[(u64, u32)]| {
        let mut map = uniform_cluster(1, 0, 1);
        let ids: Vec<_> = disks.iter().map(|(node, weight)| add_disk(&mut map, 0, *node, *weight)).collect();
        let shares = feasible_shares(&map, StorageForm::Copies);
        ids.iter().map(|id| (shares[id] * 100.0).round() as u32).collect::<Vec<_>>()
    };
    assert_eq!(shares_of(&[(0, 1), (1, 1), (2, 2), (3, 3), (4, 3)]), [30, 30, 60, 90, 90]);
    assert_eq!(shares_of(&[(0, u32::MAX), (1, 1), (2, 1), (3, 2)]), [100, 50, 50, 100]);
    assert_eq!(shares_of(&[(0, 1), (1, 5), (2, 10), (2, 30)]), [100, 100, 25, 75]);
    assert_eq!(shares_of(&[(0, 1), (1, 50), (1, 50), (1, 100)]), [100, 50, 50, 100]);
}

#[test]
fn adding_or_losing_one_of_twelve_disks_moves_little_more_than_the_minimum() {
    for (nodes, redundancy) in [1, 3, 4, 6, 12].into_iter().flat_map(|nodes| [(nodes, "copies"), (nodes, "4+2")]) {
        let start = with_tables(uniform_cluster(1, nodes, 12 / nodes), redundancy);
        assert_even_duties(&start, 0.03);
        for new_node in [0, nodes] {
            let mut map = start.clone();
            let added = add_disk(&mut map, 0, new_node, 16_000);
            let minimum = feasible_shares(&map, parse_form(redundancy))[&added];
            let moved = run_until_stable(&mut map).1;
            assert!(moved <= 1.2 * minimum, "{nodes} nodes, {redundancy}: {moved} against {minimum}");
            assert_balanced(&map);
            assert_even_duties(&map, 0.12);
        }
        let mut map = start.clone();
        map.disks[5].state = DiskState::Out;
        let minimum = feasible_shares(&start, parse_form(redundancy))[&map.disks[5].id];
        let moved = run_until_stable(&mut map).1;
        assert!(moved <= 1.2 * minimum, "{nodes} nodes, {redundancy}: {moved} against {minimum}");
        assert_balanced(&map);
    }
}

#[test]
fn a_single_node_grows_to_three_in_few_steps() {
    for (disks, redundancy, most) in [(1, "copies", 2), (4, "copies", 4), (2, "4+2", 4), (6, "4+2", 7)] {
        let mut map = with_tables(uniform_cluster(1, 1, disks), redundancy);
        (0..2 * disks).for_each(|disk| _ = add_disk(&mut map, 0, 1 + disk % 2, 16_000));
        let (steps, _) = run_until_stable(&mut map);
        assert!(steps <= most, "{disks} disks, {redundancy}: {steps} steps");
        assert_even_duties(&map, 0.15);
        for disks in disk_sets(chosen_table(&map)) {
            assert!(
                FailureTolerance::for_disks(&map, &disks, pieces_needed(parse_form(redundancy))).unwrap().nodes >= 1
            );
        }
    }
}

#[test]
fn many_disks_rebuild_a_lost_one_from_many_others() {
    let mut map = with_tables(uniform_cluster(5, 25, 4), "copies");
    map.disks[7].state = DiskState::Removed;
    run_checked_step(&mut map, &[]).unwrap();
    assert!(disks_with_pending_moves(&map).len() >= 50);
    let rows = chosen_table(&map).rows().iter().filter(|row| row.epoch == map.epoch);
    let sources: BTreeSet<_> = rows.flat_map(|row| &row.slots).filter(|slot| !slot.filling).map(|s| s.disk).collect();
    assert!(sources.len() >= 50);
}

#[test]
fn a_disk_that_returns_gets_its_own_slots_back() {
    for (nodes, redundancy) in [(4, "copies"), (3, "4+2"), (12, "4+2")] {
        let start = with_tables(uniform_cluster(1, nodes, 12 / nodes), redundancy);
        let mut map = start.clone();
        let disk = start.disks[0].id;
        map.disks[0].state = DiskState::Out;
        run_until_stable(&mut map);
        assert_eq!(disks_with_pending_moves(&map), []);
        map.disks[0].state = DiskState::Active;
        // The step that marks a disk active has no report from it.
        run_checked_step(&mut map, &[]).unwrap();
        run_until_stable(&mut map);
        let rows = chosen_table(&start).rows().iter().zip(chosen_table(&map).rows());
        let own_slots = rows.filter(|(old, new)| old.slot_of(disk).is_some() && new.slot_of(disk).is_some()).count();
        assert!(
            own_slots * 10 >= count_slots(chosen_table(&map), 0..16)[&disk] * 8,
            "{nodes} nodes, {redundancy}: {own_slots}"
        );
    }
}

#[test]
fn an_undrained_disk_takes_over_from_its_lost_replacement() {
    let start = with_tables(uniform_cluster(1, 1, 8), "4+2");
    let mut map = start.clone();
    let drained = start.disks[0].id;
    map.disks[0].state = DiskState::Draining;
    run_checked_step(&mut map, &[]).unwrap();
    let replaced = map.clone();
    (map.disks[0].state, map.disks[1].state) = (DiskState::Active, DiskState::Out);
    run_checked_step(&mut map, &[]).unwrap();
    let mut checked = 0;
    for (number, row) in chosen_table(&start).rows().iter().enumerate() {
        let position = row.slot_of(drained);
        if position.is_some() && chosen_table(&replaced).rows()[number].slot_of(map.disks[1].id) == position {
            assert_eq!(chosen_table(&map).rows()[number].slot_of(drained), position);
            checked += 1;
        }
    }
    assert!(checked > 0);
}

#[test]
fn only_reports_on_the_current_version_of_a_row_count() {
    let mut map = with_tables(uniform_cluster(1, 4, 1), "copies");
    map.disks[0].state = DiskState::Draining;
    run_checked_step(&mut map, &[]).unwrap();
    let changes: [fn(&mut RowVersion); 4] =
        [|it| it.epoch.0 -= 1, |it| it.rows *= 2, |it| it.number += 256, |it| it.form = parse_form("2+1")];
    for _ in ["filled", "released"] {
        let current = completion_reports(&map, || true);
        for change in changes {
            let mut stale = current.clone();
            stale.iter_mut().flat_map(|(_, it)| it.filled.iter_mut().chain(&mut it.released)).for_each(change);
            assert!(plan_placement_step(&map, &stale).is_none());
        }
        run_checked_step(&mut map, &current).unwrap();
        assert!(plan_placement_step(&map, &current).is_none());
    }
    assert_eq!(disks_with_pending_moves(&map), []);
}

#[test]
fn a_disk_that_kept_its_slots_while_away_fills_them_again() {
    for state in [DiskState::Out, DiskState::Draining] {
        let mut map = with_tables(uniform_cluster(1, 1, 4), "2+2");
        map.disks[0].state = state;
        run_until_stable(&mut map);
        let earlier = map.clone();
        let old_reports = {
            map.disks[0].state = DiskState::Active;
            completion_reports(&map, || true)
        };
        refill_returned_disks(&earlier, &mut map);
        let map = plan_placement_step(&map, &old_reports).unwrap();
        let is_filling = |row: &PlacementRow| row.slots[row.slot_of(map.disks[0].id).unwrap()].filling;
        assert!(chosen_table(&map).rows().iter().all(is_filling));
    }
}

#[test]
fn the_rows_double_as_the_cluster_grows_and_only_the_new_share_moves() {
    let mut map = with_tables(uniform_cluster(1, 10, 1), "copies");
    assert_eq!(chosen_table(&map).rows().len(), 256);
    add_disk(&mut map, 0, 10, 16_000);
    let (_, moved) = run_until_stable(&mut map);
    assert_eq!(chosen_table(&map).rows().len(), 512);
    assert!(moved <= 3.0 / 11.0, "{moved}");
}

#[test]
fn in_full_a_map_of_4000_disks_with_three_tables_and_moves_fits_into_a_command() {
    // These schemes have the largest tables, and these epochs take four bytes.
    let mut map = with_tables(ClusterMap { epoch: Epoch(200_000_000), ..uniform_cluster(20, 1000, 4) }, "2+1");
    assert!(plan_placement_step(&map, &[]).is_none());
    for (number, disk) in map.disks.iter_mut().enumerate() {
        disk.state = [DiskState::Out, DiskState::Draining, DiskState::Active, DiskState::Active][number % 4];
    }
    let new = plan_placement_step(&map, &[]).unwrap();
    commit_map(&mut map, new);
    map.disks.iter_mut().for_each(|disk| disk.state = DiskState::Active);
    let mut map = with_redundancy(&map, parse_form("6+3")).unwrap();
    for (number, disk) in map.disks.iter_mut().enumerate() {
        disk.state = [DiskState::Out, DiskState::Draining, DiskState::Active, DiskState::Active][number % 4];
    }
    let map = plan_placement_step(&map, &[]).unwrap();
    let leavers = |table: &PlacementTable| table.rows().iter().map(|row| row.leaving.len()).sum::<usize>();
    assert_eq!(map.layout.tables().map(|(_, table)| leavers(table)).collect::<Vec<_>>(), [MAX_LEAVERS; 3]);
    let len = postcard::to_stdvec(&map).unwrap().len();
    assert!(len + (16 << 10) < MAX_COMMAND_LEN, "{len} bytes leave no space for the Raft groups");
}
