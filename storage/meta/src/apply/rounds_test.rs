use cairn_storage_api::meta::backup::BackupCommand;
use cairn_storage_api::meta::garbage::{GarbageQuery, GarbageState, MAX_COMMIT_AGE_ROUNDS};
use cairn_storage_api::meta::{Command, Query, QueryResponse};

use super::*;
use crate::check::check_invariants;
use crate::testing::{GroupRig, chunk_hash, chunked_body};

fn group_at_level_6() -> GroupRig {
    let mut rig = GroupRig::with_bucket();
    rig.apply_command(Command::SetLevel { level: ClusterLevel::V6 }).unwrap();
    rig
}

fn garbage_state(rig: &GroupRig) -> GarbageState {
    let QueryResponse::Garbage(state) = rig.query(Query::Garbage(GarbageQuery::State { manifests: Vec::new() })) else {
        panic!("not a state")
    };
    *state
}

fn run_garbage_command(rig: &mut GroupRig, command: GarbageCommand) -> CommandOutcome {
    rig.apply_command(Command::Garbage(command)).unwrap()
}

fn pass_rounds(rig: &mut GroupRig, count: u64) {
    for _ in 0..count {
        let current = garbage_state(rig).rounds.current;
        run_garbage_command(rig, GarbageCommand::NextRound { current });
    }
}

fn collect_after(rig: &mut GroupRig, rounds: u64) {
    pass_rounds(rig, rounds);
    let collect = GarbageCommand::Collect { before_ms: u64::MAX, limit: 10 };
    while matches!(run_garbage_command(rig, collect.clone()), CommandOutcome::Progress { more: true, .. }) {}
    check_invariants(&rig.store);
}

fn is_referenced(rig: &GroupRig, id: ManifestId) -> bool {
    rig.query(Query::Referenced { hashes: vec![chunk_hash(id, 0)] }) == QueryResponse::Referenced(vec![true])
}

#[test]
fn nothing_is_collected_early_or_stored_below_level_6() {
    let mut rig = GroupRig::with_bucket();
    rig.put_chunked_object("k", &[5]);
    rig.delete_object("k").unwrap();
    assert_eq!(rig.apply_command(Command::Garbage(GarbageCommand::RequestRounds)), Err(Rejection::LevelTooLow));
    rig.collect_all_garbage(10, 0);
    rig.now -= 3_600_000;
    rig.apply_command(Command::Nothing).unwrap();
    let view = rig.store.view();
    assert!(view.load::<GarbageRounds>(&view.keys.garbage_rounds()).unwrap().is_none());
}

#[test]
fn a_commit_in_the_old_format_is_fenced_too() {
    let mut rig = group_at_level_6();
    pass_rounds(&mut rig, MAX_COMMIT_AGE_ROUNDS);
    rig.put_chunked_object("k", &[5]);
    assert_eq!(
        rig.apply_command(Command::Garbage(GarbageCommand::NextRound { current: 0 })),
        Err(Rejection::PreconditionFailed)
    );
    pass_rounds(&mut rig, 1);
    let (body, size) = chunked_body(rig.next_manifest_id(), &[5]);
    assert_eq!(rig.put_object("k", body, size), Err(Rejection::TouchTooOld));
}

#[test]
fn each_deletion_waits_its_rounds_whatever_the_clock_does() {
    for step_ms in [0, -60_000, -3_600_000, 86_400_000] {
        let mut rig = group_at_level_6();
        let ids = ["old", "new"].map(|key| rig.put_chunked_object(key, &[5]));
        pass_rounds(&mut rig, REMOVAL_DELAY_ROUNDS);
        rig.now = rig.now.saturating_add_signed(step_ms);
        rig.delete_object("old").unwrap();
        collect_after(&mut rig, 1);
        rig.delete_object("new").unwrap();
        for (rounds, kept) in [(REMOVAL_DELAY_ROUNDS - 2, [true, true]), (1, [false, true]), (1, [false, false])] {
            collect_after(&mut rig, rounds);
            assert_eq!(ids.map(|id| is_referenced(&rig, id)), kept, "after a step of {step_ms} ms");
        }
        assert!(garbage_state(&rig).more_rounds_may_free_space(), "the disks have yet to sweep");
        pass_rounds(&mut rig, SWEEP_ROUNDS);
        assert!(!garbage_state(&rig).more_rounds_may_free_space());
    }
}

#[test]
fn a_hold_keeps_only_its_manifest_and_expires() {
    let mut rig = group_at_level_6();
    let [read, other] = ["read", "other"].map(|key| rig.put_chunked_object(key, &[5]));
    rig.delete_object("read").unwrap();
    rig.delete_object("other").unwrap();
    for _ in 0..5 {
        run_garbage_command(&mut rig, GarbageCommand::Hold { manifests: vec![read, ManifestId([0xee; 16])] });
        collect_after(&mut rig, REMOVAL_DELAY_ROUNDS - 1);
    }
    assert!(is_referenced(&rig, read) && !is_referenced(&rig, other));
    collect_after(&mut rig, 1);
    assert!(!is_referenced(&rig, read));
}

#[test]
fn a_manifest_whose_last_hold_precedes_another_deletion_is_collected() {
    let mut rig = group_at_level_6();
    let [read, other] = ["read", "other"].map(|key| rig.put_chunked_object(key, &[5]));
    rig.delete_object("read").unwrap();
    rig.now += 10;
    run_garbage_command(&mut rig, GarbageCommand::Hold { manifests: vec![read] });
    rig.now += 10;
    rig.delete_object("other").unwrap();
    collect_after(&mut rig, REMOVAL_DELAY_ROUNDS);
    assert!(!is_referenced(&rig, read) && !is_referenced(&rig, other));
}

#[test]
fn the_grace_time_counts_from_the_last_hold() {
    let mut rig = group_at_level_6();
    let id = rig.put_chunked_object("k", &[5]);
    rig.delete_object("k").unwrap();
    rig.now += 900;
    run_garbage_command(&mut rig, GarbageCommand::Hold { manifests: vec![id] });
    for (ms, is_kept) in [(999, true), (1, false)] {
        rig.now += ms;
        rig.collect_all_garbage(10, 1000);
        assert_eq!(is_referenced(&rig, id), is_kept);
    }
}

#[test]
fn a_request_waits_for_a_backup() {
    let mut rig = group_at_level_6();
    let id = rig.put_chunked_object("k", &[5]);
    rig.apply_command(Command::Backup(Box::new(BackupCommand::Hold { id: 1, lease_ms: 60_000, renew: false })))
        .unwrap();
    rig.delete_object("k").unwrap();
    run_garbage_command(&mut rig, GarbageCommand::RequestCollection);
    collect_after(&mut rig, REMOVAL_DELAY_ROUNDS);
    assert!(
        is_referenced(&rig, id)
            && garbage_state(&rig).rounds.requested_ms.is_some()
            && !garbage_state(&rig).more_rounds_may_free_space()
    );
    rig.apply_command(Command::Backup(Box::new(BackupCommand::Release { id: 1 }))).unwrap();
    collect_after(&mut rig, 0);
    assert!(!is_referenced(&rig, id) && garbage_state(&rig).rounds.requested_ms.is_none());
}
