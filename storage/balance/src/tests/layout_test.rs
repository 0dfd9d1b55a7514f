//! Tests of changes of placement and redundancy.

use super::*;
use crate::{
    check_scheme_fits, disks_with_pending_moves, estimate_moved_fraction, with_range_placement, with_redundancy,
};

fn change_redundancy(map: &mut ClusterMap, redundancy: &str) {
    let new = with_redundancy(map, parse_form(redundancy)).unwrap();
    commit_map(map, new);
}

fn describe_forms(map: &ClusterMap) -> String {
    map.layout.tables().map(|(form, _)| form.to_string()).collect::<Vec<_>>().join(" ")
}

fn refusal_message(map: &ClusterMap, scheme: &str) -> Option<String> {
    let StorageForm::Shards(scheme) = parse_form(scheme) else { panic!("not a scheme") };
    check_scheme_fits(map, scheme).err().map(|refusal| refusal.0)
}

#[test]
fn a_scheme_that_does_not_fit_is_refused_with_those_that_do() {
    let text = refusal_message(&uniform_cluster(1, 1, 4), "4+2").unwrap();
    assert!(text.contains("needs 6 disks") && text.ends_with("fits: 2+1, 3+1, 2+2"), "{text}");
    let text = refusal_message(&uniform_cluster(1, 3, 2), "5+1").unwrap();
    assert!(text.contains("loss of 1 node") && text.ends_with("fits: 2+1, 2+2, 3+2, 4+2, 2+3, 3+3, 2+4"), "{text}");
    assert!(refusal_message(&uniform_cluster(1, 1, 2), "2+1").unwrap().contains("no scheme fits"));
    assert!(refusal_message(&uniform_cluster(1, 12, 1), "12+4").unwrap().contains("2+3 to 9+3"));
    let mut map = uniform_cluster(1, 5, 2);
    assert_eq!(refusal_message(&map, "4+2"), None);
    map.layout.failures = 2;
    assert!(refusal_message(&map, "4+1").unwrap().contains("must survive the loss of 2 disks"));
    assert!(refusal_message(&map, "4+2").unwrap().contains("loss of 2 nodes"));
    assert_eq!(refusal_message(&map, "3+2"), None);
    assert_eq!(with_redundancy(&map, parse_form("4+2")).unwrap_err().0, refusal_message(&map, "4+2").unwrap());
}

#[test]
fn a_scheme_waits_for_its_disks_and_can_be_replaced_meanwhile() {
    let mut map = with_tables(uniform_cluster(1, 1, 4), "4+2");
    assert_eq!((describe_forms(&map).as_str(), map.layout.epoch), ("copies", Epoch(1)));
    assert!(with_redundancy(&map, parse_form("4+2")).unwrap() == map);
    assert_eq!(describe_forms(&with_redundancy(&map, parse_form("2+2")).unwrap()), "2+2 copies");
    (0..2).for_each(|_| _ = add_disk(&mut map, 0, 0, 16_000));
    run_checked_step(&mut map, &[]).unwrap();
    assert_eq!((describe_forms(&map).as_str(), map.layout.epoch), ("4+2 copies", map.epoch));
}

#[test]
fn moving_to_ranges_leaves_no_work_in_the_table_and_is_estimated() {
    let old = uniform_cluster(1, 12, 1);
    assert!(plan_placement_step(&old, &[]).is_none());
    assert!(with_redundancy(&old, StorageForm::Copies).unwrap() == old);
    assert_eq!(describe_forms(&with_redundancy(&old, parse_form("4+2")).unwrap()), "4+2 copies");
    let new = with_range_placement(&old);
    assert_eq!((new.layout.epoch, disks_with_pending_moves(&new)), (Epoch(2), vec![]));
    assert!(with_range_placement(&new) == new);
    assert!((estimate_moved_fraction(&old) - 0.75).abs() < 0.03);
    assert_eq!((estimate_moved_fraction(&new), estimate_moved_fraction(&uniform_cluster(1, 3, 1))), (0.0, 0.0));
}

#[test]
fn one_scheme_retires_at_a_time_but_there_is_always_a_way_back() {
    let mut map = with_tables(uniform_cluster(1, 1, 6), "2+2");
    let first = map.layout.shards.clone();
    change_redundancy(&mut map, "4+2");
    assert_eq!((describe_forms(&map).as_str(), map.layout.epoch), ("4+2 copies 2+2", map.epoch));
    assert!(with_redundancy(&map, parse_form("3+2")).unwrap_err().0.contains("from 2+2 to 4+2"));
    change_redundancy(&mut map, "2+2");
    assert_eq!((describe_forms(&map).as_str(), map.layout.epoch), ("2+2 copies 4+2", map.epoch));
    assert!(map.layout.shards == first);
    change_redundancy(&mut map, "copies");
    assert_eq!((describe_forms(&map).as_str(), map.layout.epoch), ("copies 4+2 2+2", map.epoch));
    assert!(with_redundancy(&map, parse_form("3+2")).is_err());
    change_redundancy(&mut map, "4+2");
    assert_eq!(describe_forms(&map), "4+2 copies 2+2");
}

#[test]
fn a_scheme_is_forgotten_when_every_remaining_disk_reports_it_under_the_current_epoch() {
    let mut map = with_tables(uniform_cluster(1, 1, 6), "2+2");
    let scheme = map.layout.scheme().unwrap();
    change_redundancy(&mut map, "copies");
    map.disks[5].state = DiskState::Out;
    run_until_stable(&mut map);
    let retired = |map: &ClusterMap, epoch| {
        let report = RangeReport { retired: vec![(scheme, epoch)], ..RangeReport::default() };
        disks_with_pending_moves(map).into_iter().map(|disk| (disk, report.clone())).collect::<Vec<_>>()
    };
    assert!(plan_placement_step(&map, &retired(&map, map.layout.epoch)).is_none());
    map.disks[5].state = DiskState::Removed;
    run_until_stable(&mut map);
    assert!(plan_placement_step(&map, &retired(&map, Epoch(1))).is_none());
    let new = plan_placement_step(&map, &retired(&map, map.layout.epoch)).unwrap();
    assert_eq!((describe_forms(&new).as_str(), new.layout.epoch), ("copies", map.layout.epoch));
}

#[test]
fn the_table_of_copies_follows_the_parity_of_the_scheme() {
    let mut map = with_tables(uniform_cluster(1, 12, 1), "8+3");
    for (scheme, copies) in [("8+3", 4), ("6+4", 5), ("8+3", 4), ("copies", 3)] {
        let mut new = with_redundancy(&map, parse_form(scheme)).unwrap();
        crate::match_copies_to_parity(&mut new);
        commit_map(&mut map, new);
        while let Some(new) = plan_placement_step(&map, &completion_reports(&map, || true)) {
            commit_map(&mut map, new);
        }
        let is_complete = |row: &PlacementRow| row.slots.len() == copies && row.leaving.is_empty();
        assert!(map.layout.table(StorageForm::Copies).unwrap().rows().iter().all(is_complete), "{scheme}");
    }
}

#[test]
fn a_disk_with_a_reduced_share_gets_fewer_ranges() {
    let mut map = with_tables(uniform_cluster(1, 6, 1), "copies");
    let full = map.disks[0].id;
    let ranges = |map: &ClusterMap| {
        map.layout.table(StorageForm::Copies).unwrap().rows().iter().filter(|row| row.slot_of(full).is_some()).count()
    };
    let before = ranges(&map);
    map.layout.shares = vec![(full, 250)];
    run_until_stable(&mut map);
    assert!((before / 5..before / 3).contains(&ranges(&map)), "{} of {before}", ranges(&map));
}
