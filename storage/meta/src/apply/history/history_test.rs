use bytes::Bytes;
use cairn_storage_api::meta::command::{Command, CommandEnvelope, NewBody, NewContent, SetAnnotation, WriteCondition};
use cairn_storage_api::meta::history::{
    BucketHistoryOverview, BucketSnapshot, CopyKey, HistoryOutcome, HistoryPoint, HistoryQuery, HistoryResponse,
    KeyCopyOutcome, MAX_SNAPSHOTS, SnapshotKind, SnapshotSchedule, VersionDifference,
};
use cairn_storage_api::meta::query::{ByteSelection, ListFrom, LocatedBytes, Query, QueryResponse, VersionEntry};
use cairn_storage_api::meta::record::{
    BucketSetting, EventAuthor, EventKind, ObjectAttributes, Quota, VersionLabel, VersionLock, VersionRecord,
    VersionSelector,
};
use cairn_storage_api::meta::replication::{ReplicaProvenance, ReplicationStatus};
use cairn_storage_base::types::{ClusterLevel, ManifestId, UserId, VersionId};

use super::*;
use crate::check::check_invariants;
use crate::schema::history::HistoryMark;
use crate::schema::{KEY_PREFIX_LEN, KeyBuilder, MetaCf, MetaTable};
use crate::stored::history::{EncodedHistoryRow, HistorySweepPass, HolderCount, StoredSchedules, StoredSnapshot};
use crate::stored::{StoredValue, decode, encode};
use crate::testing::{
    BUCKET, GroupRig, START_MS, chunk_hash, count_key_comparisons, create_bucket_command, dump_records, etag,
    put_command,
};

#[path = "last_tags_test.rs"]
mod last_tags;

const FORK: BucketId = BucketId(8);
const HOUR_MS: u64 = 60 * 60 * 1000;

fn history_group() -> GroupRig {
    let mut rig = GroupRig::with_bucket();
    rig.apply_command(Command::SetLevel { level: ClusterLevel::V4 }).unwrap();
    rig
}

fn run_history(rig: &mut GroupRig, command: HistoryCommand) -> Result<CommandOutcome, Rejection> {
    rig.apply_command(Command::History(Box::new(command)))
}

fn create_snapshot_command(name: &str, lifetime_ms: Option<u64>) -> HistoryCommand {
    let name = name.to_owned();
    let kind = SnapshotKind::Manual;
    HistoryCommand::CreateSnapshot { bucket: BUCKET, name, at: HistoryPoint::Now, kind, lifetime_ms }
}

fn take_snapshot(rig: &mut GroupRig, name: &str) -> HistoryPoint {
    run_history(rig, create_snapshot_command(name, None)).unwrap();
    HistoryPoint::Snapshot(name.to_owned())
}

fn delete_snapshot(rig: &mut GroupRig, name: &str) {
    run_history(rig, HistoryCommand::DeleteSnapshot { bucket: BUCKET, name: name.to_owned() }).unwrap();
}

/// Sets the window, and advances to the first second that it covers.
fn set_window(rig: &mut GroupRig, window_ms: u64) {
    run_history(rig, HistoryCommand::SetWindow { bucket: BUCKET, window_ms: Some(window_ms) }).unwrap();
    rig.now += 1000;
}

fn schedule_command(name: &str, every_ms: u64, keep: u32) -> HistoryCommand {
    HistoryCommand::PutSchedule { bucket: BUCKET, schedule: SnapshotSchedule { name: name.to_owned(), every_ms, keep } }
}

fn query_history(rig: &GroupRig, query: HistoryQuery) -> HistoryResponse {
    let QueryResponse::History(response) = rig.query(Query::History(Box::new(query))) else { panic!() };
    *response
}

fn overview(rig: &GroupRig) -> BucketHistoryOverview {
    let HistoryResponse::Overview { overview, .. } = query_history(rig, HistoryQuery::Overview { bucket: BUCKET })
    else {
        panic!()
    };
    overview
}

fn snapshot_names(rig: &GroupRig) -> Vec<String> {
    overview(rig).snapshots.into_iter().map(|snapshot| snapshot.name).collect()
}

/// Reads an inline object at a point.
fn read_at(rig: &GroupRig, key: &str, point: &HistoryPoint) -> Result<Option<Bytes>, HistoryError> {
    let key = key.to_owned();
    let which = VersionSelector::Current;
    match rig.query(
        Query::Object { bucket: BUCKET, key, which, wanted: ByteSelection::All, limit: 9 }
            .at_point(point.clone())
            .unwrap(),
    ) {
        QueryResponse::Object { object, .. } => Ok(object.map(|object| inline_bytes(object.bytes))),
        QueryResponse::History(response) => match *response {
            HistoryResponse::Failed { error, .. } => Err(error),
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    }
}

fn inline_bytes(bytes: LocatedBytes) -> Bytes {
    let LocatedBytes::Inline { bytes, .. } = bytes else { panic!("{bytes:?}") };
    bytes
}

fn ok_text(text: &'static str) -> Result<Option<Bytes>, HistoryError> {
    Ok(Some(Bytes::from_static(text.as_bytes())))
}

fn current_record(rig: &GroupRig, key: &str) -> VersionRecord {
    rig.read_object(key, ByteSelection::Nothing, 1).unwrap().0
}

/// Returns the command that copies the next page of `at` into `bucket`, and the key after which the next page starts.
fn copy_page_command(
    rig: &GroupRig,
    at: &HistoryPoint,
    bucket: BucketId,
    after: Option<String>,
) -> (Command, Option<String>) {
    let from = (bucket == BUCKET).then_some(HistoryPoint::Now);
    let query = HistoryQuery::Diff { bucket: BUCKET, from, to: at.clone(), prefix: String::new(), after, limit: 1000 };
    let HistoryResponse::Diff { entries, next, .. } = query_history(rig, query) else { panic!() };
    let key = |VersionDifference { key, from, to }| CopyKey {
        key,
        source: to.map(|record| record.version),
        replaces: from.map(|record| record.version),
    };
    let keys = entries.into_iter().map(key).collect();
    let command = HistoryCommand::Copy { source: BUCKET, at: at.clone(), bucket, owner: UserId([6; 16]), keys };
    (Command::History(Box::new(command)), next)
}

/// Restores [`BUCKET`] or forks it, and returns the result for each key.
fn copy_all(rig: &mut GroupRig, at: &HistoryPoint, bucket: BucketId) -> Vec<Result<KeyCopyOutcome, Rejection>> {
    let mut all = Vec::new();
    let mut after = None;
    loop {
        let (command, next) = copy_page_command(rig, at, bucket, after);
        let Ok(CommandOutcome::History(outcome)) = rig.apply_command(command) else { panic!() };
        let HistoryOutcome::Copied(results) = *outcome else { panic!() };
        all.extend(results);
        after = next;
        if after.is_none() {
            return all;
        }
    }
}

/// Writes `count` objects of `size` bytes, a hundred to a log entry.
fn put_many(rig: &mut GroupRig, count: usize, size: usize) {
    let bytes = Bytes::from(vec![7; size]);
    for first in (0..count).step_by(100) {
        let envelopes = (first..count.min(first + 100)).map(|number| {
            let body = NewBody::Inline { id: rig.next_manifest_id(), bytes: bytes.clone() };
            rig.next_envelope(put_command(&format!("key-{number:07}"), body, size as u64))
        });
        let envelopes = envelopes.collect();
        assert!(rig.apply(envelopes).iter().all(Result::is_ok));
    }
}

fn count_history_records(rig: &GroupRig) -> usize {
    let tables = MetaTable::History as u8..=MetaTable::HistoryWork as u8;
    dump_records(&rig.store).keys().filter(|(cf, key)| *cf == MetaCf::General as u8 && tables.contains(&key[0])).count()
}

#[path = "content_test.rs"]
mod content;

#[test]
fn a_bucket_without_history_stores_nothing_for_it() {
    let mut rig = history_group();
    rig.put_bytes("k", b"one");
    rig.put_bytes("k", b"two");
    rig.delete_object("k").unwrap();
    rig.collect_all_garbage(10, 0);
    assert_eq!(count_history_records(&rig), 0);
}

#[test]
fn invalid_commands_are_rejected_and_write_nothing() {
    let mut rig = history_group();
    let twice = vec![CopyKey { key: "k".to_owned(), source: None, replaces: None }; 2];
    let invalid = [
        create_snapshot_command("now", None),
        create_snapshot_command("Upper", None),
        schedule_command("fast", 999, 1),
        schedule_command("none", 1000, 0),
        HistoryCommand::SetWindow { bucket: BUCKET, window_ms: Some(MAX_HISTORY_WINDOW_MS + 1) },
        HistoryCommand::SetDefaultWindow { window_ms: u64::MAX },
        HistoryCommand::Copy {
            source: BUCKET,
            at: HistoryPoint::Now,
            bucket: BUCKET,
            owner: UserId::default(),
            keys: twice,
        },
    ];
    for command in invalid {
        assert_eq!(run_history(&mut rig, command.clone()), Err(Rejection::Invalid), "{command:?}");
    }
    let missing = HistoryCommand::DeleteSchedule { bucket: BUCKET, name: "daily".to_owned() };
    assert_eq!(run_history(&mut rig, missing), Err(HistoryError::NoSuchSchedule.into()));
    assert_eq!(run_history(&mut rig, schedule_command("many", 1000, u32::MAX)), Err(Rejection::LimitExceeded));
    assert_eq!(count_history_records(&rig), 0);
}

#[test]
fn a_snapshot_and_a_small_diff_cost_the_same_in_a_large_bucket() {
    let costs = [20, 4000].map(|count| {
        let dir = tempfile::tempdir().unwrap();
        let store = crate::GroupStore::open(crate::testing::open_db(dir.path()), cairn_storage_base::types::GroupId(1));
        let mut rig = GroupRig::from_store(store.unwrap());
        rig.apply_command(create_bucket_command(BUCKET)).unwrap();
        rig.apply_command(Command::SetLevel { level: ClusterLevel::V4 }).unwrap();
        set_window(&mut rig, HOUR_MS);
        put_many(&mut rig, count, 1);
        count_key_comparisons(|| {
            let before = take_snapshot(&mut rig, "before");
            rig.put_bytes("key-0000010", b"changed");
            assert_eq!(copy_all(&mut rig, &before, BUCKET).len(), 1);
        })
    });
    assert!(costs[1] < 4 * costs[0], "{costs:?}");
}

#[test]
fn only_times_within_the_window_can_be_read() {
    let mut rig = history_group();
    rig.put_bytes("k", b"one");
    assert_eq!(read_at(&rig, "k", &HistoryPoint::Time(START_MS)), Err(HistoryError::OutsideWindow { oldest_ms: None }));
    set_window(&mut rig, 10_000);
    rig.put_bytes("k", b"two");
    let outside = |oldest_ms| Err(HistoryError::OutsideWindow { oldest_ms: Some(oldest_ms) });
    assert_eq!(read_at(&rig, "k", &HistoryPoint::Time(START_MS + 999)), outside(START_MS + 1000));
    assert_eq!(read_at(&rig, "k", &HistoryPoint::Time(START_MS + 1999)), ok_text("one"));
    assert_eq!(read_at(&rig, "k", &HistoryPoint::Time(START_MS + 2000)), ok_text("two"));
    assert_eq!(read_at(&rig, "k", &HistoryPoint::Time(START_MS + HOUR_MS)), outside(START_MS + 1000));
    let name = "future".to_owned();
    let at = HistoryPoint::Time(rig.now + 1000);
    let early = HistoryCommand::CreateSnapshot { bucket: BUCKET, name, at, kind: SnapshotKind::Job, lifetime_ms: None };
    assert!(matches!(run_history(&mut rig, early), Err(Rejection::History(HistoryError::OutsideWindow { .. }))));

    rig.now += 11_000;
    rig.collect_all_garbage(10, 0);
    assert_eq!((overview(&rig).objects, check_invariants(&rig.store)), (0, 0));
    // A longer window does not reach what was collected.
    set_window(&mut rig, HOUR_MS);
    assert_eq!(read_at(&rig, "k", &HistoryPoint::Time(START_MS + 1000)), outside(START_MS + 2000));
}

#[test]
fn a_clock_that_jumps_ahead_and_back_neither_erases_history_nor_stops_recording() {
    let mut rig = history_group();
    // A new group accepts any clock.
    rig.now += 2 * HOUR_MS;
    set_window(&mut rig, HOUR_MS);
    run_history(&mut rig, create_snapshot_command("undo", Some(HOUR_MS))).unwrap();
    rig.put_bytes("k", b"one");
    let start = rig.now;
    let year_ms = 365 * 24 * HOUR_MS;
    let body = NewBody::Inline { id: rig.next_manifest_id(), bytes: Bytes::from_static(b"two") };
    rig.now += year_ms;
    let commands = [put_command("k", body, 3), Command::CollectGarbage { limit: 100, grace_ms: HOUR_MS }];
    let envelopes = commands.map(|command| rig.next_envelope(command)).to_vec();
    assert!(rig.apply_stamped(rig.now, envelopes).iter().all(Result::is_ok));

    // The steady time moved by two minutes, so timestamps are right again after that.
    rig.now = start + 5 * 60_000;
    rig.apply_stamped(rig.now, Vec::new());
    rig.collect_all_garbage(100, HOUR_MS);
    for text in [b"333", b"444"] {
        rig.now += 1000;
        rig.put_bytes("k", text);
    }
    rig.collect_all_garbage(100, HOUR_MS);
    assert_eq!(read_at(&rig, "k", &HistoryPoint::Time(start)), Ok(None));
    assert_eq!(read_at(&rig, "k", &HistoryPoint::Time(start + 1000)), ok_text("one"));
    assert_eq!(read_at(&rig, "k", &HistoryPoint::Time(rig.now - 1000)), ok_text("two"));
    assert_eq!(read_at(&rig, "k", &HistoryPoint::Time(rig.now)), ok_text("333"));
    assert_eq!(snapshot_names(&rig), ["undo"]);

    rig.now += 2 * HOUR_MS;
    rig.collect_all_garbage(100, 0);
    check_invariants(&rig.store);
    assert_eq!((snapshot_names(&rig), overview(&rig).objects), (Vec::new(), 0));
}

#[test]
fn a_schedule_takes_one_snapshot_in_each_period_and_keeps_the_newest() {
    let mut rig = history_group();
    run_history(&mut rig, schedule_command("often", 10_000, 2)).unwrap();
    for text in [b"one", b"two", b"six"] {
        rig.put_bytes("k", text);
        for _ in 0..2 {
            rig.collect_all_garbage(10, 0);
            rig.now += 5_000;
        }
    }
    assert_eq!(snapshot_names(&rig), ["often-20231114-221330", "often-20231114-221340"]);
    assert_eq!(read_at(&rig, "k", &HistoryPoint::Snapshot(snapshot_names(&rig).remove(0))), ok_text("two"));
    assert_eq!(overview(&rig).objects, 1);

    run_history(&mut rig, schedule_command("often", 10_000, 1)).unwrap();
    run_history(&mut rig, HistoryCommand::DeleteSchedule { bucket: BUCKET, name: "often".to_owned() }).unwrap();
    rig.collect_all_garbage(10, 0);
    assert_eq!(snapshot_names(&rig), ["often-20231114-221340"]);
    delete_snapshot(&mut rig, "often-20231114-221340");
    rig.collect_all_garbage(10, 0);
    assert_eq!((check_invariants(&rig.store), count_history_records(&rig)), (0, 0));
}

#[test]
fn the_snapshot_limit_reserves_capacity_for_schedules() {
    let mut rig = history_group();
    run_history(&mut rig, schedule_command("daily", 24 * HOUR_MS, MAX_SNAPSHOTS as u32 - 1)).unwrap();
    take_snapshot(&mut rig, "first");
    assert_eq!(run_history(&mut rig, create_snapshot_command("second", None)), Err(Rejection::LimitExceeded));
    assert_eq!(run_history(&mut rig, schedule_command("hourly", HOUR_MS, 1)), Err(Rejection::LimitExceeded));
    rig.collect_all_garbage(10, 0);
    assert_eq!(snapshot_names(&rig), ["first", "daily-20231114-221320"]);
    delete_snapshot(&mut rig, "daily-20231114-221320");
    assert_eq!(run_history(&mut rig, create_snapshot_command("second", None)), Err(Rejection::LimitExceeded));
    check_invariants(&rig.store);
}

#[test]
fn collection_reaches_every_bucket_in_bounded_steps() {
    let mut rig = history_group();
    run_history(&mut rig, HistoryCommand::SetDefaultWindow { window_ms: 5_000 }).unwrap();
    rig.now += 1000;
    for id in (100..130).map(BucketId) {
        rig.apply_command(create_bucket_command(id)).unwrap();
        let mut command = put_command("k", NewBody::Empty, 0);
        let Command::PutObject { bucket, .. } = &mut command else { panic!() };
        *bucket = id;
        rig.apply_command(command).unwrap();
    }
    assert_eq!(query_history(&rig, HistoryQuery::DefaultWindow), HistoryResponse::DefaultWindow(5_000));
    rig.collect_all_garbage(4, 0);
    assert_eq!(
        count_history_records(&rig),
        1 + 30 * 3,
        "the default, and a record, a row and its index for each bucket"
    );
    run_history(&mut rig, HistoryCommand::SetDefaultWindow { window_ms: 0 }).unwrap();
    assert!(rig.collect_all_garbage(4, 0) >= 15);
    assert_eq!((check_invariants(&rig.store), count_history_records(&rig)), (0, 1));
}

#[test]
fn snapshots_prevent_the_deletion_of_a_bucket_but_the_window_does_not() {
    let mut rig = history_group();
    set_window(&mut rig, HOUR_MS);
    for _ in 0..5 {
        rig.put_chunked_object("k", &[5]);
        rig.now += 1000;
    }
    take_snapshot(&mut rig, "kept");
    rig.delete_object("k").unwrap();
    assert_eq!(
        rig.apply_command(Command::SealBucket { bucket: BUCKET }),
        Err(HistoryError::HasSnapshots { count: 1 }.into())
    );
    delete_snapshot(&mut rig, "kept");
    run_history(&mut rig, schedule_command("often", 1000, 1)).unwrap();
    rig.apply_command(Command::SealBucket { bucket: BUCKET }).unwrap();
    rig.apply_command(Command::CollectGarbage { limit: 1, grace_ms: 0 }).unwrap();
    while let CommandOutcome::Progress { more: true, .. } =
        rig.apply_command(Command::PurgeBucket { bucket: BUCKET, limit: 2 }).unwrap()
    {
        check_invariants(&rig.store);
    }
    assert_eq!(count_history_records(&rig), 0);
    rig.collect_all_garbage(10, 0);
    assert_eq!(check_invariants(&rig.store), 0);
}

#[test]
fn a_purge_in_steps_never_shows_a_later_version_and_spares_the_current_one() {
    let mut rig = history_group();
    let texts = ["one", "two", "six", "ten"];
    let points = texts.map(|text| {
        rig.put_bytes("k", text.as_bytes());
        take_snapshot(&mut rig, text)
    });
    for step in 1..=3 {
        let outcome = run_history(&mut rig, HistoryCommand::Purge { bucket: BUCKET, key: "k".to_owned(), limit: 1 });
        assert_eq!(outcome, Ok(CommandOutcome::Progress { taken: 1, more: step < 3 }));
        for (place, (point, text)) in points.iter().zip(texts).enumerate() {
            assert_eq!(read_at(&rig, "k", point), if place < step || step == 3 { Ok(None) } else { ok_text(text) });
        }
        check_invariants(&rig.store);
    }
    assert_eq!(read_at(&rig, "k", &HistoryPoint::Now), ok_text("ten"));
    rig.delete_object("k").unwrap();
    assert_eq!(overview(&rig).bytes, 0);
}

#[test]
fn stored_records_and_keys_keep_their_bytes() {
    fn assert_encoding<T: StoredValue + PartialEq + std::fmt::Debug>(value: T, expected: &str) {
        let bytes = encode(&value).unwrap();
        assert_eq!(hex::encode(&bytes), expected.replace(' ', ""));
        assert_eq!(decode::<T>(&bytes, &[]).unwrap(), value);
    }
    let mark = |tick| HistoryMark { tick, serial: tick + 1 };
    let history = BucketHistory {
        window_ms: Some(1),
        floor_s: 2,
        default_seen: 3,
        clock: 4,
        shifts: vec![(5, 6)],
        serial: 7,
        newest_snapshot: Some(mark(8)),
        top: mark(10),
        sweep: Some((mark(12), "k".to_owned())),
        snapshots: 14,
        reserved: 15,
        has_schedules: true,
        next_expiry_ms: Some(16),
        objects: 17,
        bytes: 18,
    };
    assert_encoding(history, "01 0101 02 03 04 010506 07 010809 0a0b 010c0d016b 0e 0f 01 0110 11 12");
    assert_encoding(DefaultWindow { window_ms: 2, since_s: 3, generation: 4 }, "01 02 03 04");
    let id = VersionId { log_index: 5, position: 6 };
    let kind = SnapshotKind::Scheduled("b".to_owned());
    let snapshot = BucketSnapshot { name: "a".to_owned(), at_ms: 4, id, kind, expires_ms: Some(7) };
    assert_encoding(StoredSnapshot { mark: mark(2), snapshot }, "01 0203 0161 04 0506 010162 0107");
    assert_encoding(
        StoredSchedules(vec![(SnapshotSchedule { name: "a".to_owned(), every_ms: 2, keep: 3 }, Some(4))]),
        "01 01 0161 02 03 0104",
    );
    assert_encoding(HolderCount(2), "01 02");
    assert_encoding(HistorySweepPass { next: BucketId(2), is_behind: true }, "01 02 01");
    assert_eq!(encode(&EncodedHistoryRow(vec![3, 9])).unwrap(), [1, 3, 9]);

    let keys = KeyBuilder::new(cairn_storage_base::types::GroupId(1), 1);
    let bucket = "0000000000000007";
    let at = "0000000000000002 0000000000000003";
    for (key, expected) in [
        (keys.history(BUCKET), format!("80 {bucket}")),
        (keys.default_window(), "81".to_owned()),
        (keys.shared_count_key(), "81 01".to_owned()),
        (keys.history_row(BUCKET, b"k\0", mark(2)), format!("82 01 {bucket} 6b00ff 0001 {at}")),
        (keys.row_index_key(BUCKET, mark(2), b"k\0"), format!("82 02 {bucket} {at} 6b00")),
        (keys.snapshot(BUCKET, "a"), format!("82 03 {bucket} 61")),
        (keys.snapshot_order_key(BUCKET, mark(2), "a"), format!("82 04 {bucket} fffffffffffffffd fffffffffffffffc 61")),
        (keys.schedules(BUCKET), format!("82 05 {bucket}")),
        (keys.body_holder_count_key(ManifestId([0xab; 16])), format!("82 06 {}", "ab".repeat(16))),
        (keys.annotation_holder_count_key(id), "82 07 0000000000000005 00000006".to_owned()),
        (keys.history_sweep_position_key(), "83".to_owned()),
    ] {
        assert_eq!(hex::encode(&key.bytes[KEY_PREFIX_LEN..]), expected.replace(' ', ""));
    }
}

#[path = "limits_test.rs"]
mod limits;
#[path = "search_test.rs"]
mod search;
