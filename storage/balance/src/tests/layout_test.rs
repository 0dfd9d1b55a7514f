//! Tests of changes of placement and redundancy.

use super::*;
use crate::{check_scheme, disks_with_work, moved_by_ranges, with_ranges, with_redundancy};

fn change(map: &mut ClusterMap, redundancy: &str) {
    let new = with_redundancy(map, form(redundancy)).unwrap();
    commit(map, new);
}

fn forms(map: &ClusterMap) -> String {
    map.layout.tables().map(|(form, _)| form.to_string()).collect::<Vec<_>>().join(" ")
}

fn refusal(map: &ClusterMap, scheme: &str) -> Option<String> {
    let Form::Shards(scheme) = form(scheme) else { panic!("not a scheme") };
    check_scheme(map, scheme).err().map(|refusal| refusal.0)
}

#[test]
fn a_scheme_that_does_not_fit_is_refused_with_those_that_do() {
    let text = refusal(&hardware(1, 1, 4), "4+2").unwrap();
    assert!(text.contains("needs 6 disks") && text.ends_with("fits: 2+1, 3+1, 2+2"), "{text}");
    let text = refusal(&hardware(1, 3, 2), "5+1").unwrap();
    assert!(text.contains("loss of 1 node") && text.ends_with("fits: 2+1, 2+2, 3+2, 4+2, 2+3, 3+3, 2+4"), "{text}");
    assert!(refusal(&hardware(1, 1, 2), "2+1").unwrap().contains("no scheme fits"));
    assert!(refusal(&hardware(1, 12, 1), "12+4").unwrap().contains("2+3 to 9+3"));
    let mut map = hardware(1, 5, 2);
    assert_eq!(refusal(&map, "4+2"), None);
    map.layout.failures = 2;
    assert!(refusal(&map, "4+1").unwrap().contains("must survive the loss of 2 disks"));
    assert!(refusal(&map, "4+2").unwrap().contains("loss of 2 nodes"));
    assert_eq!(refusal(&map, "3+2"), None);
    assert_eq!(with_redundancy(&map, form("4+2")).unwrap_err().0, refusal(&map, "4+2").unwrap());
}

#[test]
fn a_scheme_waits_for_its_disks_and_can_be_replaced_meanwhile() {
    let mut map = formed(hardware(1, 1, 4), "4+2");
    assert_eq!((forms(&map).as_str(), map.layout.epoch), ("copies", Epoch(1)));
    assert!(with_redundancy(&map, form("4+2")).unwrap() == map);
    assert_eq!(forms(&with_redundancy(&map, form("2+2")).unwrap()), "2+2 copies");
    (0..2).for_each(|_| _ = add_disk(&mut map, 0, 0, 16_000));
    step(&mut map, &[]).unwrap();
    assert_eq!((forms(&map).as_str(), map.layout.epoch), ("4+2 copies", map.epoch));
}

#[test]
fn moving_to_ranges_leaves_no_work_in_the_table_and_is_estimated() {
    let old = hardware(1, 12, 1);
    assert!(plan(&old, &[]).is_none());
    assert!(with_redundancy(&old, Form::Copies).unwrap() == old);
    assert_eq!(forms(&with_redundancy(&old, form("4+2")).unwrap()), "4+2 copies");
    let new = with_ranges(&old);
    assert_eq!((new.layout.epoch, disks_with_work(&new)), (Epoch(2), vec![]));
    assert!(with_ranges(&new) == new);
    assert!((moved_by_ranges(&old) - 0.75).abs() < 0.03);
    assert_eq!((moved_by_ranges(&new), moved_by_ranges(&hardware(1, 3, 1))), (0.0, 0.0));
}

#[test]
fn one_scheme_retires_at_a_time_but_there_is_always_a_way_back() {
    let mut map = formed(hardware(1, 1, 6), "2+2");
    let first = map.layout.shards.clone();
    change(&mut map, "4+2");
    assert_eq!((forms(&map).as_str(), map.layout.epoch), ("4+2 copies 2+2", map.epoch));
    assert!(with_redundancy(&map, form("3+2")).unwrap_err().0.contains("from 2+2 to 4+2"));
    change(&mut map, "2+2");
    assert_eq!((forms(&map).as_str(), map.layout.epoch), ("2+2 copies 4+2", map.epoch));
    assert!(map.layout.shards == first);
    change(&mut map, "copies");
    assert_eq!((forms(&map).as_str(), map.layout.epoch), ("copies 4+2 2+2", map.epoch));
    assert!(with_redundancy(&map, form("3+2")).is_err());
    change(&mut map, "4+2");
    assert_eq!(forms(&map), "4+2 copies 2+2");
}

#[test]
fn a_scheme_is_forgotten_when_every_remaining_disk_reports_it_under_the_current_epoch() {
    let mut map = formed(hardware(1, 1, 6), "2+2");
    let scheme = map.layout.scheme().unwrap();
    change(&mut map, "copies");
    map.disks[5].state = DiskState::Out;
    settle(&mut map);
    let retired = |map: &ClusterMap, epoch| {
        let report = RangeReport { retired: vec![(scheme, epoch)], ..RangeReport::default() };
        disks_with_work(map).into_iter().map(|disk| (disk, report.clone())).collect::<Vec<_>>()
    };
    assert!(plan(&map, &retired(&map, map.layout.epoch)).is_none());
    map.disks[5].state = DiskState::Removed;
    settle(&mut map);
    assert!(plan(&map, &retired(&map, Epoch(1))).is_none());
    let new = plan(&map, &retired(&map, map.layout.epoch)).unwrap();
    assert_eq!((forms(&new).as_str(), new.layout.epoch), ("copies", map.layout.epoch));
}

#[test]
fn the_table_of_copies_follows_the_parity_of_the_scheme() {
    let mut map = formed(hardware(1, 12, 1), "8+3");
    for (scheme, copies) in [("8+3", 4), ("6+4", 5), ("8+3", 4), ("copies", 3)] {
        let mut new = with_redundancy(&map, form(scheme)).unwrap();
        crate::match_copies_to_parity(&mut new);
        commit(&mut map, new);
        while let Some(new) = plan(&map, &reports(&map, || true)) {
            commit(&mut map, new);
        }
        let is_complete = |row: &Row| row.slots.len() == copies && row.leaving.is_empty();
        assert!(map.layout.table(Form::Copies).unwrap().rows().iter().all(is_complete), "{scheme}");
    }
}

#[test]
fn a_disk_with_a_reduced_share_gets_fewer_ranges() {
    let mut map = formed(hardware(1, 6, 1), "copies");
    let full = map.disks[0].id;
    let ranges = |map: &ClusterMap| {
        map.layout.table(Form::Copies).unwrap().rows().iter().filter(|row| row.position(full).is_some()).count()
    };
    let before = ranges(&map);
    map.layout.shares = vec![(full, 250)];
    settle(&mut map);
    assert!((before / 5..before / 3).contains(&ranges(&map)), "{} of {before}", ranges(&map));
}
