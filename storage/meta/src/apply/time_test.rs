use std::collections::HashMap;

use cairn_storage_api::meta::command::{
    Command, CommandBatch, CommandEnvelope, CommandOutcome, DeleteTarget, LockChange, NewBody, Rejection,
    WriteCondition,
};
use cairn_storage_api::meta::query::{Query, QueryResponse};
use cairn_storage_api::meta::record::{BucketSetting, LockMode, Retention, VersionSelector};
use cairn_storage_base::types::{OperationId, UserId};
use proptest::prelude::*;

use super::*;
use crate::check::check_invariants;
use crate::testing::{
    BUCKET, GroupRig, START_MS, chunked_body, create_bucket_command, dump_records, fresh_store, put_command,
};

const MINUTE: u64 = 60 * 1000;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

fn group_time(rig: &GroupRig) -> UnixMillis {
    rig.store.in_memory.lock().state.time_ms
}

/// Applies one command, issued with a correct clock, through a leader whose clock shows `stamped`.
fn run_with_leader_time(
    rig: &mut GroupRig,
    stamped: UnixMillis,
    command: Command,
) -> Result<CommandOutcome, Rejection> {
    let envelope = rig.next_envelope(command);
    rig.apply_stamped(stamped, vec![envelope]).remove(0)
}

#[test]
fn disks_collect_nothing_until_the_time_has_caught_up() {
    let mut rig = established_group();
    // The cluster was off for three hours. Then a clock is wrong for one entry.
    let now = rig.now + 3 * HOUR;
    for (stamp, grace_ms) in [(now, u64::MAX), (now, u64::MAX), (now, DAY), (u64::MAX, u64::MAX), (now, DAY)] {
        rig.apply_stamped(stamp, Vec::new());
        let response = rig.query(Query::Collectable { hashes: vec![[1; 32]] });
        assert_eq!(response, QueryResponse::Collectable { referenced: vec![false], grace_ms });
    }
}

#[test]
fn one_timestamp_advances_the_time_by_at_most_an_hour() {
    let mut rig = established_group();
    for ahead in [DAY, 400 * DAY, u64::MAX - rig.now] {
        let before = group_time(&rig);
        rig.apply_stamped(rig.now + ahead, Vec::new());
        assert_eq!(group_time(&rig), before + MAX_TIME_STEP_MS);
    }
    check_invariants(&rig.store);
}

#[test]
fn a_clock_that_was_ahead_for_one_command_or_for_hours_stops_nothing_once_it_is_set_back() {
    for commands in [1, 2, 100] {
        let mut rig = GroupRig::with_bucket();
        rig.put_object("before", NewBody::Empty, 0).unwrap();
        for _ in 0..commands {
            rig.apply_stamped(rig.now + 5 * HOUR, Vec::new());
        }
        rig.now += MINUTE;
        rig.put_object("after", NewBody::Empty, 0).unwrap();
        assert_eq!(group_time(&rig), rig.now);
        rig.put_object("later", NewBody::Empty, 0).unwrap();
        check_invariants(&rig.store);
    }
}

#[test]
fn correcting_fast_clocks_rejects_only_operations_in_flight() {
    let mut rig = GroupRig::with_bucket();
    let real_now = rig.now;
    for minutes in 0..120 {
        rig.now = real_now + 5 * HOUR + minutes * MINUTE;
        rig.put_object(&format!("ahead {minutes}"), NewBody::Empty, 0).unwrap();
    }
    rig.now = real_now + 120 * MINUTE;
    let in_flight = rig.next_envelope(put_command("k", NewBody::Empty, 0));
    rig.now += 20;
    assert_eq!(rig.apply(vec![in_flight]), [Err(Rejection::OperationTooOld)]);
    rig.put_object("k", NewBody::Empty, 0).unwrap();
    assert_eq!(group_time(&rig), rig.now);
    check_invariants(&rig.store);
}

#[test]
fn an_operation_is_not_repeated_because_the_time_went_ahead_and_back() {
    let mut rig = GroupRig::with_bucket();
    let first = rig.next_envelope(put_command("k", NewBody::Empty, 0));
    let result_before = rig.apply(vec![first.clone()]);
    rig.delete_object("k").unwrap();
    for commands in 0..7 {
        rig.apply_stamped(rig.now + 5 * HOUR + commands, Vec::new());
    }
    rig.now += 1000;
    assert_eq!(rig.apply(vec![first.clone()]), result_before);
    assert_eq!(group_time(&rig), rig.now);
    assert!(rig.list_keys().is_empty());
}

#[test]
fn tolerated_clock_skew_neither_stops_nor_reverses_the_time() {
    let mut rig = GroupRig::with_bucket();
    rig.apply_stamped(rig.now + MAX_CLOCK_SKEW_MS, Vec::new());
    rig.put_object("k", NewBody::Empty, 0).unwrap();
    assert_eq!(group_time(&rig), rig.now + MAX_CLOCK_SKEW_MS);
}

#[test]
fn a_slow_leader_sets_the_time_back_and_the_next_leader_restores_it() {
    let mut rig = GroupRig::with_bucket();
    rig.now += 5 * HOUR;
    rig.put_object("a", NewBody::Empty, 0).unwrap();
    rig.apply_stamped(START_MS, Vec::new());
    assert_eq!(group_time(&rig), START_MS);
    rig.now += 10;
    run_with_leader_time(&mut rig, START_MS + 5 * HOUR + 10, put_command("c", NewBody::Empty, 0)).unwrap();
    assert_eq!(group_time(&rig), rig.now);
    // A clock that was never set is ignored.
    run_with_leader_time(&mut rig, 1000, put_command("d", NewBody::Empty, 0)).unwrap();
    assert_eq!(group_time(&rig), rig.now);
    check_invariants(&rig.store);
}

#[test]
fn a_group_formed_with_an_unset_clock_adopts_the_right_time_immediately() {
    let mut rig = GroupRig::from_store(fresh_store());
    let created = CommandEnvelope {
        operation: OperationId { issued_ms: 7, random: 1 },
        command: create_bucket_command(BUCKET),
        judged: Vec::new(),
        author: None,
    };
    rig.apply_stamped(10, vec![created])[0].as_ref().unwrap();
    assert_eq!(group_time(&rig), 10);
    run_with_leader_time(&mut rig, START_MS, put_command("k", NewBody::Empty, 0)).unwrap();
    assert_eq!(group_time(&rig), START_MS);
}

#[test]
fn records_created_while_the_time_catches_up_use_the_leaders_clock() {
    let mut rig = established_group();
    rig.now += 30 * DAY;
    let now = rig.now;
    let outcome = run_with_leader_time(&mut rig, now, put_command("k", NewBody::Empty, 0)).unwrap();
    assert!(group_time(&rig) < rig.now);
    assert!(
        matches!(outcome, CommandOutcome::Version(record) if record.modified_ms == rig.now),
        "as an S3 client expects it"
    );
}

#[test]
fn an_operator_can_reset_the_time_both_ways_in_every_group() {
    let dir = tempfile::tempdir().unwrap();
    for mut rig in [GroupRig::with_bucket(), GroupRig::for_root_group(dir.path())] {
        for minute in 0..=60 {
            rig.apply_stamped(START_MS + minute * MINUTE, Vec::new());
        }
        rig.now += 30 * DAY;
        run_with_leader_time(&mut rig, START_MS + 30 * DAY, Command::ResetClock).unwrap();
        assert_eq!(group_time(&rig), START_MS + 30 * DAY, "after a month in which the cluster was off");
        rig.now = START_MS + DAY;
        run_with_leader_time(&mut rig, START_MS + DAY, Command::ResetClock).unwrap();
        assert_eq!(group_time(&rig), START_MS + DAY);
        rig.apply_stamped(START_MS + 30 * DAY, Vec::new());
        assert_eq!(
            group_time(&rig),
            START_MS + DAY + MAX_TIME_STEP_MS,
            "after a reset, the time does not jump to its earlier wrong value"
        );
        check_invariants(&rig.store);
    }
}

#[test]
fn garbage_from_before_and_after_a_backward_clock_jump_is_collected() {
    let mut rig = GroupRig::with_bucket();
    rig.put_chunked_object("a", &[5]);
    rig.put_chunked_object("b", &[5]);
    rig.now += 5 * HOUR;
    rig.delete_object("a").unwrap();
    rig.collect_all_garbage(10, 0);
    rig.now -= 4 * HOUR;
    rig.delete_object("b").unwrap();
    rig.collect_all_garbage(10, 0);
    assert_eq!(check_invariants(&rig.store), 0);
}

#[test]
fn a_longer_grace_period_applies_only_to_chunks_touched_since() {
    let mut rig = GroupRig::with_bucket();
    let commit = |rig: &mut GroupRig, key: &str, age: u64| {
        let id = rig.next_manifest_id();
        let (mut body, size) = chunked_body(id, &[5]);
        if let NewBody::Chunks { oldest_touch_age_ms, .. } = &mut body {
            *oldest_touch_age_ms = age;
        }
        rig.put_object(key, body, size).map(drop)
    };
    let too_old = Err(Rejection::TouchTooOld);
    rig.apply_command(Command::SetGrace { grace_ms: 10 * MINUTE }).unwrap();
    assert_eq!(commit(&mut rig, "a", 5 * MINUTE), Ok(()));
    assert_eq!(commit(&mut rig, "b", 5 * MINUTE + 1), too_old, "a shorter one applies immediately");
    rig.apply_command(Command::SetGrace { grace_ms: DAY }).unwrap();
    assert_eq!(commit(&mut rig, "b", 5 * MINUTE + 1), too_old, "its chunks may have been dropped before");
    rig.now += 30 * MINUTE;
    rig.apply_command(Command::SetGrace { grace_ms: DAY }).unwrap();
    assert_eq!(commit(&mut rig, "b", 15 * MINUTE + 1), too_old);
    assert_eq!(commit(&mut rig, "b", 15 * MINUTE), Ok(()), "setting it again does not restart the ramp");
    rig.apply_command(Command::SetGrace { grace_ms: 20 * MINUTE }).unwrap();
    rig.apply_command(Command::SetGrace { grace_ms: DAY }).unwrap();
    assert_eq!(commit(&mut rig, "c", 10 * MINUTE + 1), too_old);
    assert_eq!(commit(&mut rig, "c", 10 * MINUTE), Ok(()));
    rig.now += 2 * DAY;
    assert_eq!(commit(&mut rig, "d", DAY / 2), Ok(()));
    assert_eq!(commit(&mut rig, "e", DAY / 2 + 1), too_old);
}

fn expiry_time(rig: &GroupRig) -> UnixMillis {
    rig.store.in_memory.lock().state.expiry_time_ms()
}

/// A group that is not new any more.
fn established_group() -> GroupRig {
    let mut rig = GroupRig::with_bucket();
    rig.now += 2 * HOUR;
    rig.apply(Vec::new());
    assert_eq!(expiry_time(&rig), rig.now);
    rig
}

#[test]
fn a_clock_that_leaps_ahead_ends_no_retention_however_many_commands_come() {
    let mut rig = established_group();
    rig.set_setting(BucketSetting::Versioning, Some(b"Enabled")).unwrap();
    rig.set_setting(BucketSetting::ObjectLock, Some(b"{}")).unwrap();
    let Ok(CommandOutcome::Version(record)) = rig.put_object("k", NewBody::Empty, 0) else { panic!() };
    let retention = Retention { mode: LockMode::Compliance, until_ms: rig.now + DAY };
    let bucket = BUCKET;
    let key = "k".to_owned();
    let version = record.version;
    let change = LockChange::Retention(Some(retention));
    rig.apply_command(Command::SetLock { bucket, key: key.clone(), version, change, bypass: false }).unwrap();
    let delete = |rig: &mut GroupRig, stamp: UnixMillis| {
        let target =
            DeleteTarget { key: key.clone(), condition: WriteCondition::Always, modified_ms: None, size: None };
        let owner = UserId::default();
        let targets = vec![(target, VersionSelector::Id(version))];
        rig.now = stamp;
        match run_with_leader_time(rig, stamp, Command::DeleteVersions { bucket, owner, targets, bypass: true })
            .unwrap()
        {
            CommandOutcome::Deletions(mut deletions) => deletions.remove(0).map(drop),
            other => panic!("{other:?}"),
        }
    };
    let real_now = rig.now;
    for command in 0..1000 {
        assert_eq!(delete(&mut rig, real_now + 365 * DAY + command), Err(Rejection::Locked));
    }
    assert!(expiry_time(&rig) < real_now + 3 * MINUTE);
    assert_eq!(delete(&mut rig, real_now + MINUTE), Err(Rejection::Locked));
    assert_eq!(expiry_time(&rig), real_now + MINUTE, "it is right as soon as the clock is");
    // The cluster was off for a month, and an operator confirms the clock.
    assert_eq!(delete(&mut rig, real_now + 30 * DAY), Err(Rejection::Locked));
    run_with_leader_time(&mut rig, real_now + 30 * DAY, Command::ResetClock).unwrap();
    assert_eq!(delete(&mut rig, real_now + 30 * DAY), Ok(()));
}

#[test]
fn a_group_formed_with_a_wrong_clock_uses_the_corrected_one() {
    for offset in [-(1000 * DAY as i64), 5 * HOUR as i64, 1000 * DAY as i64] {
        let mut rig = GroupRig::from_store(fresh_store());
        let real_now = rig.now + 1000 * DAY;
        rig.apply_stamped(real_now.saturating_add_signed(offset), Vec::new());
        rig.apply_stamped(real_now, Vec::new());
        assert_eq!((expiry_time(&rig), group_time(&rig)), (real_now, real_now), "{offset}");
    }
}

/// How long a clock is wrong, and by how much.
fn clock_shifts() -> impl Strategy<Value = Vec<(u64, i64)>> {
    let offset = prop_oneof![Just(0i64), Just(400 * DAY as i64), -(3 * DAY as i64)..3 * DAY as i64];
    prop::collection::vec((0..2 * HOUR, offset), 1..12)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_wrong_clock_expires_things_early_by_at_most_the_time_it_was_wrong(shifts in clock_shifts()) {
        let mut rig = established_group();
        let mut real_now = rig.now;
        let mut early = MAX_CLOCK_SKEW_MS;
        let mut wrong = 0;
        for (mut lasts, offset) in shifts {
            early += 2 * MINUTE + if offset > 0 { lasts } else { 0 };
            wrong += lasts + 2 * MINUTE;
            while lasts > 0 {
                let passes = lasts.min(MINUTE);
                (lasts, real_now) = (lasts - passes, real_now + passes);
                rig.apply_stamped(real_now.saturating_add_signed(offset), Vec::new());
                prop_assert!(expiry_time(&rig) <= real_now + early, "{} {early}", expiry_time(&rig) - real_now);
            }
        }
        // Expiry is also late for at most three times that duration.
        for _ in 0..3 * wrong / MINUTE + 10 {
            real_now += MINUTE;
            rig.apply_stamped(real_now, Vec::new());
        }
        prop_assert_eq!(expiry_time(&rig), real_now);
    }
}

/// One step: real time passes, a clock is set to some offset, and then operations are sent. Some of them are retried
/// immediately or up to a minute later.
type ClockStep = (u64, i64, Vec<(u8, bool)>);

fn clock_step() -> impl Strategy<Value = ClockStep> {
    let offset = prop_oneof![
        6 => Just(0i64),
        1 => Just(20 * MINUTE as i64),
        1 => Just(5 * HOUR as i64),
        1 => Just(3 * DAY as i64),
        1 => Just(-(2 * HOUR as i64)),
    ];
    let passes = prop_oneof![4 => 0..2000u64, 2 => 0..MINUTE, 1 => 9 * MINUTE..15 * MINUTE, 1 => HOUR..2 * DAY];
    (passes, offset, prop::collection::vec((any::<u8>(), any::<bool>()), 0..6))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn no_clock_makes_a_command_apply_twice_or_blocks_a_correct_clock(
        turns in prop::collection::vec(clock_step(), 1..40),
        cut in 1..9usize,
    ) {
        let mut rig = established_group();
        let mut real_now = rig.now;
        let mut sent: Vec<(u64, CommandEnvelope)> = Vec::new();
        let mut first_results: HashMap<u64, Result<CommandOutcome, Rejection>> = HashMap::new();
        for (passes, offset, operations) in turns {
            real_now += passes;
            let clock = real_now.saturating_add_signed(offset);
            rig.now = clock;
            let mut envelopes = Vec::new();
            for (pick, again) in operations {
                let late = sent.iter().filter(|(at, _)| real_now - at <= MINUTE).count();
                let envelope = match late {
                    1.. if again => sent[sent.len() - 1 - usize::from(pick) % late].1.clone(),
                    _ => {
                        let id = rig.next_manifest_id();
                        let mut command = put_command(&hex::encode(id.0), NewBody::Empty, 0);
                        if let Command::PutObject { condition, .. } = &mut command {
                            *condition = WriteCondition::Absent;
                        }
                        let envelope = rig.next_envelope(command);
                        sent.push((real_now, envelope.clone()));
                        envelope
                    }
                };
                envelopes.push(envelope);
            }
            let before = rig.store.in_memory.lock().state.max_time_ms;
            let results = rig.apply_stamped(clock, envelopes.clone());
            prop_assert!(group_time(&rig) <= before + MAX_TIME_STEP_MS);
            for (result, envelope) in results.into_iter().zip(envelopes) {
                let result_before = first_results.entry(envelope.operation.random).or_insert_with(|| result.clone());
                prop_assert!(result == *result_before || result == Err(Rejection::OperationTooOld), "{result:?} {result_before:?}");
            }
        }
        // Two commands later, operations succeed again.
        rig.apply_stamped(real_now, Vec::new());
        rig.now = real_now + 1;
        prop_assert!(run_with_leader_time(&mut rig, real_now + 1, put_command("k", NewBody::Empty, 0)).is_ok());
        check_invariants(&rig.store);

        let again = fresh_store();
        for entries in rig.log.chunks(cut) {
            let (last, _) = entries.last().unwrap();
            again.apply::<CommandBatch>(entries, &last.to_be_bytes()).unwrap();
        }
        prop_assert_eq!(dump_records(&again), dump_records(&rig.store));
    }
}
