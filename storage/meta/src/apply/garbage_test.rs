use cairn_storage_api::meta::command::Command;
use cairn_storage_api::meta::query::{Query, QueryResponse};

use super::*;
use crate::check::check_invariants;
use crate::testing::{GroupRig, chunk_hash};

fn collect_garbage(rig: &mut GroupRig, limit: u32, grace_ms: u64) -> (u32, bool) {
    match rig.apply_command(Command::CollectGarbage { limit, grace_ms }) {
        Ok(CommandOutcome::Progress { taken, more }) => (taken, more),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_reference_remains_until_the_grace_period_ends() {
    let mut rig = GroupRig::with_bucket();
    let id = rig.put_chunked_object("k", &[5]);
    rig.delete_object("k").unwrap();
    let referenced = |rig: &GroupRig| {
        let hashes = vec![[0; 32], chunk_hash(id, 0), chunk_hash(id, 1), [0xff; 32]];
        rig.query(Query::Referenced { hashes })
    };
    rig.now += 999;
    assert_eq!(collect_garbage(&mut rig, 10, 1000), (0, false));
    assert_eq!(referenced(&rig), QueryResponse::Referenced(vec![false, true, false, false]));
    rig.now += 1;
    assert_eq!(collect_garbage(&mut rig, 10, 1000), (1, false));
    assert_eq!(referenced(&rig), QueryResponse::Referenced(vec![false; 4]));
    assert_eq!(check_invariants(&rig.store), 0);
}

#[test]
fn a_chunk_of_two_manifests_loses_one_reference_at_a_time() {
    let mut rig = GroupRig::with_bucket();
    let id = rig.put_chunked_object("one", &[5]);
    let (mut body, size) = crate::testing::chunked_body(rig.next_manifest_id(), &[5, 5]);
    if let cairn_storage_api::meta::command::NewBody::Chunks { chunks, .. } = &mut body {
        // The same chunk twice within one body, too.
        chunks.iter_mut().for_each(|chunk| chunk.hash = chunk_hash(id, 0));
    }
    rig.put_object("two", body, size).unwrap();
    assert_eq!(check_invariants(&rig.store), 2);
    let referenced = |rig: &GroupRig| rig.query(Query::Referenced { hashes: vec![chunk_hash(id, 0)] });
    rig.delete_object("two").unwrap();
    assert_eq!(collect_garbage(&mut rig, 1, 0), (1, true));
    check_invariants(&rig.store);
    assert_eq!(collect_garbage(&mut rig, 1, 0), (1, false));
    assert_eq!(referenced(&rig), QueryResponse::Referenced(vec![true]));
    rig.delete_object("one").unwrap();
    assert_eq!(collect_garbage(&mut rig, 1, 0), (1, false));
    assert_eq!(referenced(&rig), QueryResponse::Referenced(vec![false]));
}

#[test]
fn collection_steps_are_bounded_and_terminate() {
    let mut rig = GroupRig::with_bucket();
    for place in 0..100 {
        rig.put_chunked_object(&format!("k{place}"), &[1; 7]);
    }
    let keys = rig.list_keys();
    rig.apply_command(crate::testing::delete_objects_command(&keys.iter().map(String::as_str).collect::<Vec<_>>()))
        .unwrap();
    let mut left = 700;
    while left > 0 {
        let (taken, more) = collect_garbage(&mut rig, 90, 0);
        assert_eq!(taken, 90.min(left));
        left -= taken;
        assert_eq!(more, left > 0);
        assert_eq!(check_invariants(&rig.store) as u32, left);
    }
    assert_eq!(collect_garbage(&mut rig, 90, 0), (0, false));
}

#[test]
fn referenced_chunks_are_listed_once_each_in_hash_order() {
    let mut rig = GroupRig::with_bucket();
    let mut hashes = Vec::new();
    let mut manifests = Vec::new();
    for (key, chunks) in [("a", 3), ("b", 2)] {
        let id = rig.put_chunked_object(key, &vec![5; chunks]);
        manifests.push(id);
        hashes.extend((0..chunks).map(|chunk| chunk_hash(id, chunk)));
    }
    hashes.sort_unstable();
    let list_references = |after, limit| match rig.query(Query::References { after, limit }) {
        QueryResponse::References(listed) => listed,
        other => panic!("{other:?}"),
    };
    assert_eq!(list_references(None, 100), hashes);
    assert_eq!(list_references(None, 2), hashes[..2]);
    assert_eq!(list_references(Some(hashes[1]), 2), hashes[2..4]);
    assert_eq!(list_references(Some(hashes[4]), 2), [[0; 32]; 0]);

    let hashes_of_b = [chunk_hash(manifests[1], 0), chunk_hash(manifests[1], 1), [9; 32]];
    let referrers = |hashes: &[[u8; 32]], limit| rig.query(Query::Referrers { hashes: hashes.to_vec(), limit });
    assert_eq!(referrers(&hashes_of_b, 10), QueryResponse::Referrers([manifests[1]].into()));
    assert_eq!(referrers(&hashes, 10), QueryResponse::Referrers(manifests.into_iter().collect()));
    assert!(matches!(referrers(&hashes, 1), QueryResponse::Referrers(one) if one.len() == 1));
}

#[test]
fn garbage_from_a_fast_clock_is_collected_one_grace_period_after_the_correction() {
    let mut rig = GroupRig::with_bucket();
    let keys: Vec<String> = (0..2 * SCAN_BATCH_LEN).map(|number| format!("k{number}")).collect();
    for key in &keys {
        rig.put_chunked_object(key, &[5]);
    }
    let real_now = rig.now;
    rig.now += 30 * 60_000;
    for key in &keys {
        rig.delete_object(key).unwrap();
    }
    rig.now = real_now;
    while collect_garbage(&mut rig, 1000, 1000).1 {}
    assert_eq!(check_invariants(&rig.store), keys.len(), "the grace period is not over");
    rig.now += 1000;
    rig.collect_all_garbage(1000, 1000);
    assert_eq!(check_invariants(&rig.store), 0);
}

#[test]
fn garbage_is_not_collected_early_after_a_slow_clock_is_corrected() {
    const HOUR: u64 = 60 * 60_000;
    for behind in [HOUR, 25 * HOUR] {
        let mut rig = GroupRig::with_bucket();
        rig.put_chunked_object("k", &[5]);
        rig.delete_object("k").unwrap();
        let real_now = rig.now;
        rig.now = real_now - behind;
        assert_eq!(collect_garbage(&mut rig, 1000, 24 * HOUR), (0, false));
        // The clock jumps forward.
        rig.now = real_now + 60_000;
        rig.apply_stamped(rig.now, Vec::new());
        rig.collect_all_garbage(1000, 24 * HOUR);
        assert_eq!(check_invariants(&rig.store), 1, "it became garbage a minute ago");
        for _ in 0..24 * 12 - 1 {
            rig.now += 5 * 60_000;
            rig.collect_all_garbage(1000, 24 * HOUR);
        }
        assert_eq!(check_invariants(&rig.store), 1, "it became garbage less than a day ago");
        rig.now += 5 * 60_000;
        rig.collect_all_garbage(1000, 24 * HOUR);
        assert_eq!(check_invariants(&rig.store), 0);
    }
}
