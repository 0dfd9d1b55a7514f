use bytes::Bytes;
use cairn_storage_api::meta::command::{Command, Envelope, NewBody, NewContent, SetAnnotation, WriteCondition};
use cairn_storage_api::meta::history::{
    Copied, CopyKey, Difference, HistoryAnswer, HistoryOutcome, HistoryQuery, MAX_SNAPSHOTS, Overview, Point, Schedule,
    Snapshot, SnapshotKind,
};
use cairn_storage_api::meta::query::{Answer, ListFrom, Query, VersionEntry, Wanted, WantedBytes};
use cairn_storage_api::meta::record::{
    Attributes, Author, EventKind, Label, Lock, Quota, Setting, VersionRecord, VersionSelector,
};
use cairn_storage_api::meta::replication::{ReplicaOf, Status};
use cairn_storage_base::types::{Level, ManifestId, UserId, VersionId};

use super::*;
use crate::check::check;
use crate::schema::history::Mark;
use crate::schema::{Cf, Keys, PREFIX_LEN, Table};
use crate::stored::history::{Count, EncodedRow, Pass, Schedules, StoredSnapshot};
use crate::stored::{Stored, decode, encode};
use crate::testing::{BUCKET, Rig, START_MS, comparisons, create_bucket, dump, etag, hash, put};

#[path = "last_tags_test.rs"]
mod last_tags;

const FORK: BucketId = BucketId(8);
const HOUR_MS: u64 = 60 * 60 * 1000;

fn rig() -> Rig {
    let mut rig = Rig::with_bucket();
    rig.run(Command::SetLevel { level: Level::V4 }).unwrap();
    rig
}

fn run(rig: &mut Rig, command: HistoryCommand) -> Result<Outcome, Rejection> {
    rig.run(Command::History(Box::new(command)))
}

fn create(name: &str, lifetime_ms: Option<u64>) -> HistoryCommand {
    let (name, kind) = (name.to_owned(), SnapshotKind::Manual);
    HistoryCommand::CreateSnapshot { bucket: BUCKET, name, at: Point::Now, kind, lifetime_ms }
}

fn snapshot(rig: &mut Rig, name: &str) -> Point {
    run(rig, create(name, None)).unwrap();
    Point::Snapshot(name.to_owned())
}

fn forget(rig: &mut Rig, name: &str) {
    run(rig, HistoryCommand::DeleteSnapshot { bucket: BUCKET, name: name.to_owned() }).unwrap();
}

/// Sets the window, and advances to the first second that it covers.
fn window(rig: &mut Rig, window_ms: u64) {
    run(rig, HistoryCommand::SetWindow { bucket: BUCKET, window_ms: Some(window_ms) }).unwrap();
    rig.now += 1000;
}

fn schedule(name: &str, every_ms: u64, keep: u32) -> HistoryCommand {
    HistoryCommand::PutSchedule { bucket: BUCKET, schedule: Schedule { name: name.to_owned(), every_ms, keep } }
}

fn ask(rig: &Rig, query: HistoryQuery) -> HistoryAnswer {
    let Answer::History(answer) = rig.ask(Query::History(Box::new(query))) else { panic!() };
    *answer
}

fn overview(rig: &Rig) -> Overview {
    let HistoryAnswer::Overview { overview, .. } = ask(rig, HistoryQuery::Overview { bucket: BUCKET }) else {
        panic!()
    };
    overview
}

fn names(rig: &Rig) -> Vec<String> {
    overview(rig).snapshots.into_iter().map(|snapshot| snapshot.name).collect()
}

/// Reads an inline object at a point.
fn read(rig: &Rig, key: &str, point: &Point) -> Result<Option<Bytes>, HistoryError> {
    let (key, which) = (key.to_owned(), VersionSelector::Current);
    match rig
        .ask(Query::Object { bucket: BUCKET, key, which, wanted: Wanted::All, limit: 9 }.at(point.clone()).unwrap())
    {
        Answer::Object { object, .. } => Ok(object.map(|object| inline(object.bytes))),
        Answer::History(answer) => match *answer {
            HistoryAnswer::Failed { error, .. } => Err(error),
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    }
}

fn inline(bytes: WantedBytes) -> Bytes {
    let WantedBytes::Inline { bytes, .. } = bytes else { panic!("{bytes:?}") };
    bytes
}

fn found(text: &'static str) -> Result<Option<Bytes>, HistoryError> {
    Ok(Some(Bytes::from_static(text.as_bytes())))
}

fn current(rig: &Rig, key: &str) -> VersionRecord {
    rig.read(key, Wanted::Nothing, 1).unwrap().0
}

/// Returns the command that copies the next page of `at` into `bucket`, and the key after which the next page starts.
fn copy(rig: &Rig, at: &Point, bucket: BucketId, after: Option<String>) -> (Command, Option<String>) {
    let from = (bucket == BUCKET).then_some(Point::Now);
    let query = HistoryQuery::Diff { bucket: BUCKET, from, to: at.clone(), prefix: String::new(), after, limit: 1000 };
    let HistoryAnswer::Diff { entries, next, .. } = ask(rig, query) else { panic!() };
    let key = |Difference { key, from, to }| CopyKey {
        key,
        source: to.map(|record| record.version),
        replaces: from.map(|record| record.version),
    };
    let keys = entries.into_iter().map(key).collect();
    let command = HistoryCommand::Copy { source: BUCKET, at: at.clone(), bucket, owner: UserId([6; 16]), keys };
    (Command::History(Box::new(command)), next)
}

/// Restores [`BUCKET`] or forks it, and returns the result for each key.
fn copy_all(rig: &mut Rig, at: &Point, bucket: BucketId) -> Vec<Result<Copied, Rejection>> {
    let (mut all, mut after) = (Vec::new(), None);
    loop {
        let (command, next) = copy(rig, at, bucket, after);
        let Ok(Outcome::History(outcome)) = rig.run(command) else { panic!() };
        let HistoryOutcome::Copied(results) = *outcome else { panic!() };
        all.extend(results);
        after = next;
        if after.is_none() {
            return all;
        }
    }
}

/// Writes `count` objects of `size` bytes, a hundred to a log entry.
fn fill(rig: &mut Rig, count: usize, size: usize) {
    let bytes = Bytes::from(vec![7; size]);
    for first in (0..count).step_by(100) {
        let envelopes = (first..count.min(first + 100)).map(|number| {
            let body = NewBody::Inline { id: rig.id(), bytes: bytes.clone() };
            rig.envelope(put(&format!("key-{number:07}"), body, size as u64))
        });
        let envelopes = envelopes.collect();
        assert!(rig.apply(envelopes).iter().all(Result::is_ok));
    }
}

fn history_records(rig: &Rig) -> usize {
    let tables = Table::History as u8..=Table::HistoryWork as u8;
    dump(&rig.store).keys().filter(|(cf, key)| *cf == Cf::General as u8 && tables.contains(&key[0])).count()
}

#[path = "content_test.rs"]
mod content;

#[test]
fn a_bucket_without_history_stores_nothing_for_it() {
    let mut rig = rig();
    rig.put_bytes("k", b"one");
    rig.put_bytes("k", b"two");
    rig.delete("k").unwrap();
    rig.collect_all(10, 0);
    assert_eq!(history_records(&rig), 0);
}

#[test]
fn invalid_commands_are_rejected_and_write_nothing() {
    let mut rig = rig();
    let twice = vec![CopyKey { key: "k".to_owned(), source: None, replaces: None }; 2];
    let invalid = [
        create("now", None),
        create("Upper", None),
        schedule("fast", 999, 1),
        schedule("none", 1000, 0),
        HistoryCommand::SetWindow { bucket: BUCKET, window_ms: Some(MAX_WINDOW_MS + 1) },
        HistoryCommand::SetDefaultWindow { window_ms: u64::MAX },
        HistoryCommand::Copy { source: BUCKET, at: Point::Now, bucket: BUCKET, owner: UserId::default(), keys: twice },
    ];
    for command in invalid {
        assert_eq!(run(&mut rig, command.clone()), Err(Rejection::Invalid), "{command:?}");
    }
    let missing = HistoryCommand::DeleteSchedule { bucket: BUCKET, name: "daily".to_owned() };
    assert_eq!(run(&mut rig, missing), Err(HistoryError::NoSuchSchedule.into()));
    assert_eq!(run(&mut rig, schedule("many", 1000, u32::MAX)), Err(Rejection::LimitExceeded));
    assert_eq!(history_records(&rig), 0);
}

#[test]
fn a_snapshot_and_a_small_diff_cost_the_same_in_a_large_bucket() {
    let costs = [20, 4000].map(|count| {
        let dir = tempfile::tempdir().unwrap();
        let store = crate::GroupStore::open(crate::testing::open_db(dir.path()), cairn_storage_base::types::GroupId(1));
        let mut rig = Rig::over(store.unwrap());
        rig.run(create_bucket(BUCKET)).unwrap();
        rig.run(Command::SetLevel { level: Level::V4 }).unwrap();
        window(&mut rig, HOUR_MS);
        fill(&mut rig, count, 1);
        comparisons(|| {
            let before = snapshot(&mut rig, "before");
            rig.put_bytes("key-0000010", b"changed");
            assert_eq!(copy_all(&mut rig, &before, BUCKET).len(), 1);
        })
    });
    assert!(costs[1] < 4 * costs[0], "{costs:?}");
}

#[test]
fn only_times_within_the_window_can_be_read() {
    let mut rig = rig();
    rig.put_bytes("k", b"one");
    assert_eq!(read(&rig, "k", &Point::Time(START_MS)), Err(HistoryError::OutsideWindow { oldest_ms: None }));
    window(&mut rig, 10_000);
    rig.put_bytes("k", b"two");
    let outside = |oldest_ms| Err(HistoryError::OutsideWindow { oldest_ms: Some(oldest_ms) });
    assert_eq!(read(&rig, "k", &Point::Time(START_MS + 999)), outside(START_MS + 1000));
    assert_eq!(read(&rig, "k", &Point::Time(START_MS + 1999)), found("one"));
    assert_eq!(read(&rig, "k", &Point::Time(START_MS + 2000)), found("two"));
    assert_eq!(read(&rig, "k", &Point::Time(START_MS + HOUR_MS)), outside(START_MS + 1000));
    let (name, at) = ("future".to_owned(), Point::Time(rig.now + 1000));
    let early = HistoryCommand::CreateSnapshot { bucket: BUCKET, name, at, kind: SnapshotKind::Job, lifetime_ms: None };
    assert!(matches!(run(&mut rig, early), Err(Rejection::History(HistoryError::OutsideWindow { .. }))));

    rig.now += 11_000;
    rig.collect_all(10, 0);
    assert_eq!((overview(&rig).objects, check(&rig.store)), (0, 0));
    // A longer window does not reach what was collected.
    window(&mut rig, HOUR_MS);
    assert_eq!(read(&rig, "k", &Point::Time(START_MS + 1000)), outside(START_MS + 2000));
}

#[test]
fn a_clock_that_jumps_ahead_and_back_neither_erases_history_nor_stops_recording() {
    let mut rig = rig();
    // A new group accepts any clock.
    rig.now += 2 * HOUR_MS;
    window(&mut rig, HOUR_MS);
    run(&mut rig, create("undo", Some(HOUR_MS))).unwrap();
    rig.put_bytes("k", b"one");
    let (start, year_ms) = (rig.now, 365 * 24 * HOUR_MS);
    let body = NewBody::Inline { id: rig.id(), bytes: Bytes::from_static(b"two") };
    rig.now += year_ms;
    let commands = [put("k", body, 3), Command::CollectGarbage { limit: 100, grace_ms: HOUR_MS }];
    let envelopes = commands.map(|command| rig.envelope(command)).to_vec();
    assert!(rig.apply_stamped(rig.now, envelopes).iter().all(Result::is_ok));

    // The steady time moved by two minutes, so timestamps are right again after that.
    rig.now = start + 5 * 60_000;
    rig.apply_stamped(rig.now, Vec::new());
    rig.collect_all(100, HOUR_MS);
    for text in [b"333", b"444"] {
        rig.now += 1000;
        rig.put_bytes("k", text);
    }
    rig.collect_all(100, HOUR_MS);
    assert_eq!(read(&rig, "k", &Point::Time(start)), Ok(None));
    assert_eq!(read(&rig, "k", &Point::Time(start + 1000)), found("one"));
    assert_eq!(read(&rig, "k", &Point::Time(rig.now - 1000)), found("two"));
    assert_eq!(read(&rig, "k", &Point::Time(rig.now)), found("333"));
    assert_eq!(names(&rig), ["undo"]);

    rig.now += 2 * HOUR_MS;
    rig.collect_all(100, 0);
    check(&rig.store);
    assert_eq!((names(&rig), overview(&rig).objects), (Vec::new(), 0));
}

#[test]
fn a_schedule_takes_one_snapshot_in_each_period_and_keeps_the_newest() {
    let mut rig = rig();
    run(&mut rig, schedule("often", 10_000, 2)).unwrap();
    for text in [b"one", b"two", b"six"] {
        rig.put_bytes("k", text);
        for _ in 0..2 {
            rig.collect_all(10, 0);
            rig.now += 5_000;
        }
    }
    assert_eq!(names(&rig), ["often-20231114-221330", "often-20231114-221340"]);
    assert_eq!(read(&rig, "k", &Point::Snapshot(names(&rig).remove(0))), found("two"));
    assert_eq!(overview(&rig).objects, 1);

    run(&mut rig, schedule("often", 10_000, 1)).unwrap();
    run(&mut rig, HistoryCommand::DeleteSchedule { bucket: BUCKET, name: "often".to_owned() }).unwrap();
    rig.collect_all(10, 0);
    assert_eq!(names(&rig), ["often-20231114-221340"]);
    forget(&mut rig, "often-20231114-221340");
    rig.collect_all(10, 0);
    assert_eq!((check(&rig.store), history_records(&rig)), (0, 0));
}

#[test]
fn the_snapshot_limit_leaves_room_for_schedules() {
    let mut rig = rig();
    run(&mut rig, schedule("daily", 24 * HOUR_MS, MAX_SNAPSHOTS as u32 - 1)).unwrap();
    snapshot(&mut rig, "first");
    assert_eq!(run(&mut rig, create("second", None)), Err(Rejection::LimitExceeded));
    assert_eq!(run(&mut rig, schedule("hourly", HOUR_MS, 1)), Err(Rejection::LimitExceeded));
    rig.collect_all(10, 0);
    assert_eq!(names(&rig), ["first", "daily-20231114-221320"]);
    forget(&mut rig, "daily-20231114-221320");
    assert_eq!(run(&mut rig, create("second", None)), Err(Rejection::LimitExceeded));
    check(&rig.store);
}

#[test]
fn collection_reaches_every_bucket_in_bounded_steps() {
    let mut rig = rig();
    run(&mut rig, HistoryCommand::SetDefaultWindow { window_ms: 5_000 }).unwrap();
    rig.now += 1000;
    for id in (100..130).map(BucketId) {
        rig.run(create_bucket(id)).unwrap();
        let mut command = put("k", NewBody::Empty, 0);
        let Command::PutObject { bucket, .. } = &mut command else { panic!() };
        *bucket = id;
        rig.run(command).unwrap();
    }
    assert_eq!(ask(&rig, HistoryQuery::DefaultWindow), HistoryAnswer::DefaultWindow(5_000));
    rig.collect_all(4, 0);
    assert_eq!(history_records(&rig), 1 + 30 * 3, "the default, and a record, a row and its index for each bucket");
    run(&mut rig, HistoryCommand::SetDefaultWindow { window_ms: 0 }).unwrap();
    assert!(rig.collect_all(4, 0) >= 15);
    assert_eq!((check(&rig.store), history_records(&rig)), (0, 1));
}

#[test]
fn snapshots_prevent_the_deletion_of_a_bucket_but_the_window_does_not() {
    let mut rig = rig();
    window(&mut rig, HOUR_MS);
    for _ in 0..5 {
        rig.put_chunks("k", &[5]);
        rig.now += 1000;
    }
    snapshot(&mut rig, "kept");
    rig.delete("k").unwrap();
    assert_eq!(rig.run(Command::SealBucket { bucket: BUCKET }), Err(HistoryError::HasSnapshots { count: 1 }.into()));
    forget(&mut rig, "kept");
    run(&mut rig, schedule("often", 1000, 1)).unwrap();
    rig.run(Command::SealBucket { bucket: BUCKET }).unwrap();
    rig.run(Command::CollectGarbage { limit: 1, grace_ms: 0 }).unwrap();
    while let Outcome::Progress { more: true, .. } = rig.run(Command::PurgeBucket { bucket: BUCKET, limit: 2 }).unwrap()
    {
        check(&rig.store);
    }
    assert_eq!(history_records(&rig), 0);
    rig.collect_all(10, 0);
    assert_eq!(check(&rig.store), 0);
}

#[test]
fn a_purge_in_steps_never_shows_a_later_version_and_spares_the_current_one() {
    let mut rig = rig();
    let texts = ["one", "two", "six", "ten"];
    let points = texts.map(|text| {
        rig.put_bytes("k", text.as_bytes());
        snapshot(&mut rig, text)
    });
    for step in 1..=3 {
        let outcome = run(&mut rig, HistoryCommand::Purge { bucket: BUCKET, key: "k".to_owned(), limit: 1 });
        assert_eq!(outcome, Ok(Outcome::Progress { taken: 1, more: step < 3 }));
        for (place, (point, text)) in points.iter().zip(texts).enumerate() {
            assert_eq!(read(&rig, "k", point), if place < step || step == 3 { Ok(None) } else { found(text) });
        }
        check(&rig.store);
    }
    assert_eq!(read(&rig, "k", &Point::Now), found("ten"));
    rig.delete("k").unwrap();
    assert_eq!(overview(&rig).bytes, 0);
}

#[test]
fn stored_records_and_keys_keep_their_bytes() {
    fn pinned<T: Stored + PartialEq + std::fmt::Debug>(value: T, expected: &str) {
        let bytes = encode(&value).unwrap();
        assert_eq!(hex::encode(&bytes), expected.replace(' ', ""));
        assert_eq!(decode::<T>(&bytes, &[]).unwrap(), value);
    }
    let mark = |tick| Mark { tick, serial: tick + 1 };
    let history = History {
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
    pinned(history, "01 0101 02 03 04 010506 07 010809 0a0b 010c0d016b 0e 0f 01 0110 11 12");
    pinned(DefaultWindow { window_ms: 2, since_s: 3, generation: 4 }, "01 02 03 04");
    let (id, kind) = (VersionId { log_index: 5, position: 6 }, SnapshotKind::Scheduled("b".to_owned()));
    let snapshot = Snapshot { name: "a".to_owned(), at_ms: 4, id, kind, expires_ms: Some(7) };
    pinned(StoredSnapshot { mark: mark(2), snapshot }, "01 0203 0161 04 0506 010162 0107");
    pinned(
        Schedules(vec![(Schedule { name: "a".to_owned(), every_ms: 2, keep: 3 }, Some(4))]),
        "01 01 0161 02 03 0104",
    );
    pinned(Count(2), "01 02");
    pinned(Pass { next: BucketId(2), is_behind: true }, "01 02 01");
    assert_eq!(encode(&EncodedRow(vec![3, 9])).unwrap(), [1, 3, 9]);

    let (keys, bucket) = (Keys::new(cairn_storage_base::types::GroupId(1), 1), "0000000000000007");
    let at = "0000000000000002 0000000000000003";
    for (key, expected) in [
        (keys.history(BUCKET), format!("80 {bucket}")),
        (keys.default_window(), "81".to_owned()),
        (keys.shared_count(), "81 01".to_owned()),
        (keys.row(BUCKET, b"k\0", mark(2)), format!("82 01 {bucket} 6b00ff 0001 {at}")),
        (keys.row_index(BUCKET, mark(2), b"k\0"), format!("82 02 {bucket} {at} 6b00")),
        (keys.snapshot(BUCKET, "a"), format!("82 03 {bucket} 61")),
        (keys.snapshot_order(BUCKET, mark(2), "a"), format!("82 04 {bucket} fffffffffffffffd fffffffffffffffc 61")),
        (keys.schedules(BUCKET), format!("82 05 {bucket}")),
        (keys.shared_body(ManifestId([0xab; 16])), format!("82 06 {}", "ab".repeat(16))),
        (keys.shared_set(id), "82 07 0000000000000005 00000006".to_owned()),
        (keys.history_pass(), "83".to_owned()),
    ] {
        assert_eq!(hex::encode(&key.bytes[PREFIX_LEN..]), expected.replace(' ', ""));
    }
}

#[path = "limits_test.rs"]
mod limits;
#[path = "search_test.rs"]
mod search;
