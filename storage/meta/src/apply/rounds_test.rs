use cairn_storage_api::meta::backup::BackupCommand;
use cairn_storage_api::meta::garbage::{COMMIT_ROUNDS, GarbageQuery, GarbageState};
use cairn_storage_api::meta::{Answer, Command, Query};

use super::*;
use crate::check::check;
use crate::testing::{Rig, chunks, hash};

fn at_level_6() -> Rig {
    let mut rig = Rig::with_bucket();
    rig.run(Command::SetLevel { level: Level::V6 }).unwrap();
    rig
}

fn state(rig: &Rig) -> GarbageState {
    let Answer::Garbage(state) = rig.ask(Query::Garbage(GarbageQuery::State { manifests: Vec::new() })) else {
        panic!("not a state")
    };
    *state
}

fn send(rig: &mut Rig, command: GarbageCommand) -> Outcome {
    rig.run(Command::Garbage(command)).unwrap()
}

fn pass_rounds(rig: &mut Rig, count: u64) {
    for _ in 0..count {
        let current = state(rig).rounds.current;
        send(rig, GarbageCommand::NextRound { current });
    }
}

fn collect_after(rig: &mut Rig, rounds: u64) {
    pass_rounds(rig, rounds);
    let collect = GarbageCommand::Collect { before_ms: u64::MAX, limit: 10 };
    while matches!(send(rig, collect.clone()), Outcome::Progress { more: true, .. }) {}
    check(&rig.store);
}

fn is_referenced(rig: &Rig, id: ManifestId) -> bool {
    rig.ask(Query::Referenced { hashes: vec![hash(id, 0)] }) == Answer::Referenced(vec![true])
}

#[test]
fn nothing_is_collected_early_or_stored_below_level_6() {
    let mut rig = Rig::with_bucket();
    rig.put_chunks("k", &[5]);
    rig.delete("k").unwrap();
    assert_eq!(rig.run(Command::Garbage(GarbageCommand::RequestRounds)), Err(Rejection::LevelTooLow));
    rig.collect_all(10, 0);
    rig.now -= 3_600_000;
    rig.run(Command::Nothing).unwrap();
    let view = rig.store.view();
    assert!(view.load::<Rounds>(&view.keys.rounds()).unwrap().is_none());
}

#[test]
fn a_commit_in_the_old_format_is_fenced_too() {
    let mut rig = at_level_6();
    pass_rounds(&mut rig, COMMIT_ROUNDS);
    rig.put_chunks("k", &[5]);
    assert_eq!(rig.run(Command::Garbage(GarbageCommand::NextRound { current: 0 })), Err(Rejection::PreconditionFailed));
    pass_rounds(&mut rig, 1);
    let (body, size) = chunks(rig.id(), &[5]);
    assert_eq!(rig.put("k", body, size), Err(Rejection::TouchTooOld));
}

#[test]
fn each_deletion_waits_its_rounds_whatever_the_clock_does() {
    for step_ms in [0, -60_000, -3_600_000, 86_400_000] {
        let mut rig = at_level_6();
        let ids = ["old", "new"].map(|key| rig.put_chunks(key, &[5]));
        pass_rounds(&mut rig, WAIT_ROUNDS);
        rig.now = rig.now.saturating_add_signed(step_ms);
        rig.delete("old").unwrap();
        collect_after(&mut rig, 1);
        rig.delete("new").unwrap();
        for (rounds, kept) in [(WAIT_ROUNDS - 2, [true, true]), (1, [false, true]), (1, [false, false])] {
            collect_after(&mut rig, rounds);
            assert_eq!(ids.map(|id| is_referenced(&rig, id)), kept, "after a step of {step_ms} ms");
        }
        assert!(state(&rig).may_free_space(), "the disks have yet to sweep");
        pass_rounds(&mut rig, SWEEP_ROUNDS);
        assert!(!state(&rig).may_free_space());
    }
}

#[test]
fn a_hold_keeps_only_its_manifest_and_expires() {
    let mut rig = at_level_6();
    let [read, other] = ["read", "other"].map(|key| rig.put_chunks(key, &[5]));
    rig.delete("read").unwrap();
    rig.delete("other").unwrap();
    for _ in 0..5 {
        send(&mut rig, GarbageCommand::Hold { manifests: vec![read, ManifestId([0xee; 16])] });
        collect_after(&mut rig, WAIT_ROUNDS - 1);
    }
    assert!(is_referenced(&rig, read) && !is_referenced(&rig, other));
    collect_after(&mut rig, 1);
    assert!(!is_referenced(&rig, read));
}

#[test]
fn a_manifest_whose_last_hold_precedes_another_deletion_is_collected() {
    let mut rig = at_level_6();
    let [read, other] = ["read", "other"].map(|key| rig.put_chunks(key, &[5]));
    rig.delete("read").unwrap();
    rig.now += 10;
    send(&mut rig, GarbageCommand::Hold { manifests: vec![read] });
    rig.now += 10;
    rig.delete("other").unwrap();
    collect_after(&mut rig, WAIT_ROUNDS);
    assert!(!is_referenced(&rig, read) && !is_referenced(&rig, other));
}

#[test]
fn the_grace_time_counts_from_the_last_hold() {
    let mut rig = at_level_6();
    let id = rig.put_chunks("k", &[5]);
    rig.delete("k").unwrap();
    rig.now += 900;
    send(&mut rig, GarbageCommand::Hold { manifests: vec![id] });
    for (ms, is_kept) in [(999, true), (1, false)] {
        rig.now += ms;
        rig.collect_all(10, 1000);
        assert_eq!(is_referenced(&rig, id), is_kept);
    }
}

#[test]
fn a_request_waits_for_a_backup() {
    let mut rig = at_level_6();
    let id = rig.put_chunks("k", &[5]);
    rig.run(Command::Backup(Box::new(BackupCommand::Hold { id: 1, lease_ms: 60_000, renew: false }))).unwrap();
    rig.delete("k").unwrap();
    send(&mut rig, GarbageCommand::RequestCollection);
    collect_after(&mut rig, WAIT_ROUNDS);
    assert!(is_referenced(&rig, id) && state(&rig).rounds.requested_ms.is_some() && !state(&rig).may_free_space());
    rig.run(Command::Backup(Box::new(BackupCommand::Release { id: 1 }))).unwrap();
    collect_after(&mut rig, 0);
    assert!(!is_referenced(&rig, id) && state(&rig).rounds.requested_ms.is_none());
}
