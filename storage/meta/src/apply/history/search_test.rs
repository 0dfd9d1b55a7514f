//! Tests of gaps, and of the queries that find a change to undo.

use std::collections::{BTreeMap, BTreeSet};

use cairn_storage_api::meta::changes::{BucketActivity, DeletedKeys, PastState};
use cairn_storage_api::meta::query::ListEntry;

use super::*;
use crate::stored::history::{ActivityCounts, HistoryGap};
use crate::testing::delete_objects_command;

fn group_at_level_5() -> GroupRig {
    let mut rig = history_group();
    rig.apply_command(Command::SetLevel { level: ClusterLevel::V5 }).unwrap();
    rig
}

fn apply_all(rig: &mut GroupRig, commands: impl IntoIterator<Item = Command>) {
    let envelopes = commands.into_iter().map(|command| rig.next_envelope(command)).collect();
    assert!(rig.apply(envelopes).iter().all(Result::is_ok));
}

fn advance_one_second(rig: &mut GroupRig) -> HistoryPoint {
    rig.now += 1000;
    apply_all(rig, []);
    HistoryPoint::Time(rig.now / 1000 * 1000)
}

/// Returns the keys at a point, and the number of queries that listing them took.
fn list_at(rig: &GroupRig, point: &HistoryPoint) -> (Vec<String>, usize) {
    let mut keys = Vec::<String>::new();
    let mut queries = 0;
    let after = |key: Option<&String>| {
        let from = key.cloned().map_or(ListFrom::Start, ListFrom::AfterKey);
        let query = Query::List { bucket: BUCKET, prefix: String::new(), delimiter: None, from, limit: 1000 };
        query.at_point(point.clone()).unwrap()
    };
    let mut query = after(None);
    loop {
        queries += 1;
        match rig.query(query.clone()) {
            QueryResponse::List { entries, more, .. } => {
                keys.extend(entries.into_iter().map(|entry| match entry {
                    ListEntry::Key(key, _) | ListEntry::CommonPrefix(key) => key,
                }));
                if !more {
                    return (keys, queries);
                }
                query = after(keys.last());
            }
            other => assert!(query.advance_past_skipped(&other), "{other:?}"),
        }
    }
}

fn previous_state(rig: &GroupRig, key: &str) -> Option<PastState> {
    let query = HistoryQuery::Previous { bucket: BUCKET, key: key.to_owned() };
    let HistoryResponse::Previous { previous, .. } = query_history(rig, query) else { panic!() };
    previous
}

fn deleted_keys(rig: &GroupRig, prefix: &str, delimiter: Option<&str>) -> DeletedKeys {
    let mut all = DeletedKeys { next: Some(String::new()), ..DeletedKeys::default() };
    while let Some(start) = all.next {
        let prefix = prefix.to_owned();
        let delimiter = delimiter.map(str::to_owned);
        let query = HistoryQuery::DeletedKeys { bucket: BUCKET, prefix, delimiter, start, limit: 2 };
        let HistoryResponse::DeletedKeys { page, .. } = query_history(rig, query) else { panic!() };
        assert!(page.keys.len() + page.prefixes.len() <= 2);
        all.keys.extend(page.keys);
        all.prefixes.extend(page.prefixes);
        all.next = page.next;
    }
    all
}

fn activity(rig: &GroupRig, bins: u32) -> BucketActivity {
    let query = HistoryQuery::Activity { bucket: BUCKET, from_s: 0, to_s: rig.now / 1000 + 1, bins };
    let HistoryResponse::Activity { activity, .. } = query_history(rig, query) else { panic!() };
    activity
}

fn activity_counts(rig: &GroupRig, bins: u32) -> Vec<(u64, u64)> {
    activity(rig, bins).bins.iter().map(|bin| (bin.writes, bin.deletes)).collect()
}

/// Returns the kinds of record in `MetaTable::HistoryRecords`.
fn record_kinds(rig: &GroupRig) -> BTreeSet<u8> {
    let is_history =
        |(cf, key): &(u8, Vec<u8>)| *cf == MetaCf::General as u8 && key[0] == MetaTable::HistoryRecords as u8;
    dump_records(&rig.store).into_keys().filter(is_history).map(|(_, key)| key[1]).collect()
}

#[test]
fn a_listing_skips_later_keys_in_whatever_order_they_were_created() {
    const KEYS: usize = 2_000;
    for (stride, has_window) in [(1, false), (1, true), (KEYS - 1, true), (1_237, true)] {
        let mut rig = group_at_level_5();
        if has_window {
            set_window(&mut rig, HOUR_MS);
        }
        rig.put_bytes("1000-old", b"old");
        let time = advance_one_second(&mut rig);
        let snapshot = take_snapshot(&mut rig, "one");
        for first in (0..KEYS).step_by(100) {
            let keys = (first..first + 100).map(|number| format!("{:04}", number * stride % KEYS));
            apply_all(&mut rig, keys.map(|key| put_command(&key, NewBody::Empty, 0)));
            rig.now += 1000;
        }
        let assert_cheap = |rig: &GroupRig, point| {
            let (keys, queries) = list_at(rig, point);
            assert_eq!(keys, ["1000-old"]);
            // In tests, a query steps over two absent keys.
            assert!(2 * queries < KEYS / 10, "{queries} queries at stride {stride}");
        };
        assert_cheap(&rig, if has_window { &time } else { &snapshot });
        set_window(&mut rig, 0);
        rig.collect_all_garbage(10_000, 0);
        assert_cheap(&rig, &snapshot);
    }
}

#[test]
fn listings_and_deleted_keys_match_copies_of_a_bucket_whose_level_rises() {
    for seed in 0..cairn_storage_testing::default_or_full(2u8, 40) {
        let mut bytes = blake3::Hasher::new().update(&[seed]).finalize_xof();
        let mut random = |bound: usize| {
            let mut pair = [0; 2];
            bytes.fill(&mut pair);
            usize::from(u16::from_le_bytes(pair)) % bound
        };
        let name = |number: usize| format!("{}/{}\0{seed}", number % 7, number / 7);
        let mut rig = history_group();
        let mut present = BTreeSet::new();
        let mut copies: Vec<(HistoryPoint, BTreeSet<String>)> = Vec::new();
        for round in 0..16 {
            let mut commands = Vec::new();
            for key in (0..5 + 8 * round).map(|_| name(random(700))) {
                let is_new = !present.remove(&key) && present.insert(key.clone());
                commands.push(if is_new {
                    put_command(&key, NewBody::Empty, 0)
                } else {
                    delete_objects_command(&[&key])
                });
            }
            apply_all(&mut rig, commands);
            match round {
                0 => set_window(&mut rig, 5_000),
                2 => apply_all(&mut rig, [Command::SetLevel { level: ClusterLevel::V5 }]),
                _ if random(3) == 0 => copies.push((take_snapshot(&mut rig, &format!("s{round}")), present.clone())),
                _ => {}
            }
            for key in (0..5).map(|_| name(random(700))).filter(|key| !present.contains(key)) {
                copies.iter_mut().for_each(|(_, keys)| keys.retain(|other| *other != key));
                run_history(&mut rig, HistoryCommand::Purge { bucket: BUCKET, key, limit: 100 }).unwrap();
            }
            copies.push((advance_one_second(&mut rig), present.clone()));
            rig.apply_command(Command::CollectGarbage { limit: 1 + random(200) as u32, grace_ms: 0 }).unwrap();
            if round % 8 == 7 {
                copies.retain(|(point, _)| read_at(&rig, "none", point).is_ok());
                compare_with_copies(&rig, &copies, &present);
            }
        }
        snapshot_names(&rig).iter().for_each(|name| delete_snapshot(&mut rig, name));
        set_window(&mut rig, 0);
        rig.collect_all_garbage(500, 0);
        assert_eq!(record_kinds(&rig), BTreeSet::new());
    }
}

fn compare_with_copies(rig: &GroupRig, copies: &[(HistoryPoint, BTreeSet<String>)], present: &BTreeSet<String>) {
    check_invariants(&rig.store);
    let mut newest_points = BTreeMap::new();
    for (point, keys) in copies {
        assert_eq!(list_at(rig, point).0, Vec::from_iter(keys.clone()), "{point:?}");
        newest_points.extend(keys.difference(present).map(|key| (key.clone(), point.clone())));
    }
    let folders: BTreeSet<_> = newest_points.keys().map(|key| key[..2].to_owned()).collect();
    assert_eq!(deleted_keys(rig, "", Some("/")).prefixes, Vec::from_iter(folders));
    for prefix in ["", "3/"] {
        newest_points.retain(|key, _| key.starts_with(prefix));
        let actual: Vec<_> =
            deleted_keys(rig, prefix, None).keys.into_iter().map(|(key, state)| (key, state.point)).collect();
        assert_eq!(actual, Vec::from_iter(newest_points.clone()));
    }
}

#[test]
fn the_previous_state_is_the_newest_readable_one_that_differs() {
    let mut rig = group_at_level_5();
    let state =
        |rig: &GroupRig| previous_state(rig, "k").map(|state| (state.point, state.object.map(|object| object.size)));
    let empty = take_snapshot(&mut rig, "empty");
    assert_eq!(state(&rig), None);
    rig.put_bytes("k", b"1");
    assert_eq!(state(&rig), Some((empty.clone(), None)));
    set_window(&mut rig, HOUR_MS);
    let before = advance_one_second(&mut rig);
    let second = rig.now / 1000;
    for _ in 0..2 {
        rig.put_bytes("k", b"22");
        advance_one_second(&mut rig);
        assert_eq!(state(&rig), Some((before.clone(), Some(1))));
    }
    assert_eq!(previous_state(&rig, "k").unwrap().ended_s, Some(second));
    // The rows are still there, but no point shows them.
    set_window(&mut rig, 0);
    assert_eq!(previous_state(&rig, "k"), Some(PastState { point: empty, object: None, ended_s: None }));
}

#[test]
fn activity_counts_the_writes_and_deletes_within_the_window() {
    for is_versioned in [false, true] {
        let mut rig = group_at_level_5();
        if is_versioned {
            rig.set_setting(BucketSetting::Versioning, Some(b"Enabled")).unwrap();
        }
        rig.put_bytes("old", b"1");
        assert_eq!(activity_counts(&rig, 9), []);
        set_window(&mut rig, 30_000);
        ["a", "a", "b"].iter().for_each(|key| rig.put_bytes(key, b"1"));
        let before = advance_one_second(&mut rig);
        let second = rig.now / 1000;
        rig.apply_command(delete_objects_command(&["a", "old", "missing"])).unwrap();
        rig.put_bytes("c", b"1");
        advance_one_second(&mut rig);
        copy_all(&mut rig, &before, BUCKET);
        assert_eq!(activity_counts(&rig, 9), [(3, 0), (1, 2), (2, 1)]);
        assert_eq!(activity_counts(&rig, 2), [(4, 2), (2, 1)]);
        assert_eq!(activity(&rig, 1).bins[0].first_delete_s, Some(second));

        for _ in 0..25 {
            advance_one_second(&mut rig);
            rig.put_bytes("a", b"1");
        }
        assert_eq!(
            (activity_counts(&rig, 1), activity(&rig, 1).counted_from_s),
            (vec![(20, 0)], Some(rig.now / 1000 - 19))
        );
        rig.now += 300_000;
        rig.collect_all_garbage(4, 0);
        assert!(!record_kinds(&rig).contains(&0x21));
        check_invariants(&rig.store);
    }
}

#[test]
fn a_tick_maps_back_to_its_second_after_the_clock_went_back() {
    // At second 100, the clock went back to 90.
    let history = BucketHistory { shifts: vec![(90, 11)], ..BucketHistory::default() };
    let timeline = BucketTimeline::new(
        BUCKET,
        history,
        DefaultWindow::default(),
        HistoryClock { latest_ms: 95_000, expiry_ms: 0 },
    );
    assert_eq!(
        [80, 89, 90, 100, 101, 103, 999].map(|tick| timeline.tick_to_second(tick)),
        [80, 89, 89, 89, 90, 92, 95]
    );
}

#[test]
fn gaps_and_counts_are_stored_from_level_5_in_a_fixed_format() {
    for (mut rig, kinds) in [(history_group(), &[1, 2][..]), (group_at_level_5(), &[1, 2, 0x20, 0x21])] {
        set_window(&mut rig, HOUR_MS);
        apply_all(&mut rig, (0..200).map(|key| put_command(&key.to_string(), NewBody::Empty, 0)));
        assert_eq!(Vec::from_iter(record_kinds(&rig)), kinds);
    }
    assert_eq!(
        encode(&HistoryGap(vec![("a".to_owned(), HistoryMark { tick: 2, serial: 3 })])).unwrap(),
        [1, 1, 1, b'a', 2, 3]
    );
    assert_eq!(encode(&ActivityCounts { writes: 2, deletes: 3 }).unwrap(), [1, 2, 3]);
}
