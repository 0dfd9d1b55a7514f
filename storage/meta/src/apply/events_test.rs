use cairn_storage_api::meta::command::{Envelope, WriteCondition};
use cairn_storage_api::meta::query::{Answer, Query};
use cairn_storage_api::meta::record::VersionSelector;
use cairn_storage_base::types::UserId;

use super::*;
use crate::testing::{BUCKET, Rig, create_upload, fresh_store, put, set};

const RULES: &str = r#"[
    {"id": "all", "target": "t", "events": ["s3:ObjectCreated:*", "s3:ObjectRemoved:*", "s3:ObjectTagging:*"]},
    {"id": "jpg", "target": "other", "events": ["s3:LifecycleExpiration:*"], "filters": [["suffix", ".jpg"]]}
]"#;

fn rig() -> Rig {
    let mut rig = Rig::with_bucket();
    rig.set(Setting::Notification, Some(RULES.as_bytes())).unwrap();
    rig
}

/// Runs the command with an author.
fn by(rig: &mut Rig, way: Origin, command: Command) -> Envelope {
    let author = Author { way, user: "anna".to_owned(), ..Author::default() };
    Envelope { author: Some(Box::new(author)), ..rig.envelope(command) }
}

fn run(rig: &mut Rig, way: Origin, command: Command) -> Result<Outcome, Rejection> {
    let envelope = by(rig, way, command);
    rig.apply(vec![envelope]).remove(0)
}

fn events(rig: &Rig, target: &str) -> (EventQueue, Vec<Event>) {
    match rig.ask(Query::Events { target: target.to_owned(), limit: 10 }) {
        Answer::Events { queue, events } => (queue, events),
        other => panic!("{other:?}"),
    }
}

fn emitted(rig: &Rig, target: &str) -> Vec<(&'static str, String)> {
    events(rig, target).1.into_iter().map(|event| (event.kind.name(), event.key)).collect()
}

fn delete(keys: &[&str]) -> Command {
    let target = |key: &&str| {
        let target =
            DeleteTarget { key: (*key).to_owned(), condition: WriteCondition::Always, modified_ms: None, size: None };
        (target, VersionSelector::Current)
    };
    let (bucket, owner) = (BUCKET, UserId([7; 16]));
    Command::DeleteVersions { bucket, owner, targets: keys.iter().map(target).collect(), bypass: false }
}

fn empty(key: &str) -> Command {
    put(key, cairn_storage_api::meta::command::NewBody::Empty, 0)
}

#[test]
fn an_event_is_written_once_and_atomically_with_its_change() {
    let mut rig = rig();
    rig.run(empty("by nobody")).unwrap();
    assert_eq!(emitted(&rig, "t"), []);

    let envelope = by(&mut rig, Origin::Request, empty("k"));
    let Ok(Outcome::Version(record)) = rig.apply(vec![envelope.clone()]).remove(0) else { panic!("a version") };
    rig.apply(vec![envelope]);
    let (queue, events) = events(&rig, "t");
    assert_eq!((queue.first, queue.next), (0, 1));
    let event = &events[0];
    assert_eq!((event.kind.clone(), event.key.as_str(), event.rule.as_str()), (EventKind::Put, "k", "all"));
    assert_eq!((event.place, event.at_ms, event.version), (record.version, record.modified_ms, None));
    assert_eq!((event.object, event.author.user.as_str()), (Some((0, record.etag)), "anna"));
    assert_eq!((event.bucket.as_str(), event.region.as_str()), ("bucket-7", "us-east-1"));

    let mut refused = empty("k");
    if let Command::PutObject { condition, .. } = &mut refused {
        *condition = WriteCondition::Absent;
    }
    assert_eq!(run(&mut rig, Origin::Request, refused), Err(Rejection::PreconditionFailed));
    run(&mut rig, Origin::Request, create_upload("k", cairn_storage_base::types::UploadId([1; 16]))).unwrap();
    assert_eq!(emitted(&rig, "t").len(), 1);
}

#[test]
fn the_event_kind_follows_the_outcome_of_the_command() {
    let mut rig = rig();
    run(&mut rig, Origin::Form, empty("a")).unwrap();
    run(&mut rig, Origin::Copy, empty("b")).unwrap();
    run(&mut rig, Origin::Request, delete(&["a", "gone"])).unwrap();
    rig.set(Setting::Versioning, Some(b"Enabled")).unwrap();
    run(&mut rig, Origin::Request, delete(&["b"])).unwrap();
    let names = |names: &[(&'static str, &str)]| -> Vec<(&'static str, String)> {
        names.iter().map(|(name, key)| (*name, (*key).to_owned())).collect()
    };
    let expected = [
        ("s3:ObjectCreated:Post", "a"),
        ("s3:ObjectCreated:Copy", "b"),
        ("s3:ObjectRemoved:Delete", "a"),
        ("s3:ObjectRemoved:DeleteMarkerCreated", "b"),
    ];
    assert_eq!(emitted(&rig, "t"), names(&expected));
    assert!(events(&rig, "t").1[3].version.is_some());

    run(&mut rig, Origin::Lifecycle, delete(&["c.jpg", "c.png"])).unwrap();
    assert_eq!(emitted(&rig, "other"), names(&[("s3:LifecycleExpiration:DeleteMarkerCreated", "c.jpg")]));

    let Ok(Outcome::Version(record)) = run(&mut rig, Origin::Request, empty("d")) else { panic!("a version") };
    let value = Some(bytes::Bytes::from_static(b"tags"));
    let (key, version, label) = ("d".to_owned(), record.version, Label::Tags);
    run(&mut rig, Origin::Request, Command::SetLabel { bucket: BUCKET, key, version, label, expected: None, value })
        .unwrap();
    assert_eq!(emitted(&rig, "t")[4..], names(&[("s3:ObjectCreated:Put", "d"), ("s3:ObjectTagging:Put", "d")]));
}

#[test]
fn each_target_gets_one_test_event() {
    let mut rig = Rig::with_bucket();
    let rules = RULES.replace("other", "t");
    run(&mut rig, Origin::Request, set(Setting::Notification, Some(rules.as_bytes()))).unwrap();
    assert_eq!(emitted(&rig, "t"), [("s3:TestEvent", String::new())]);
    run(&mut rig, Origin::Request, set(Setting::Notification, None)).unwrap();
    assert_eq!(emitted(&rig, "t").len(), 1);
}

#[test]
fn one_process_at_a_time_delivers_and_removes_events() {
    let mut rig = rig();
    run(&mut rig, Origin::Request, delete(&["none"])).unwrap();
    for key in ["a", "b", "c"] {
        run(&mut rig, Origin::Request, empty(key)).unwrap();
    }
    let serve =
        |rig: &mut Rig, server, delivered| rig.run(Command::ServeEvents { target: "t".to_owned(), server, delivered });
    assert_eq!(serve(&mut rig, 1, 0), Ok(Outcome::Done));
    assert_eq!(serve(&mut rig, 2, 3), Err(Rejection::InUse));
    assert_eq!(serve(&mut rig, 1, 2), Ok(Outcome::Done));
    assert_eq!(emitted(&rig, "t"), [("s3:ObjectCreated:Put", "c".to_owned())]);
    rig.now += DELIVERY_LEASE_MS;
    // Acknowledging old or nonexistent events does not remove undelivered ones.
    assert_eq!(serve(&mut rig, 2, 1), Ok(Outcome::Done));
    assert_eq!((events(&rig, "t").0.first, events(&rig, "t").1.len()), (2, 1));
    assert_eq!(serve(&mut rig, 1, 3), Err(Rejection::InUse));
    assert_eq!(serve(&mut rig, 2, 9), Ok(Outcome::Done));
    run(&mut rig, Origin::Request, empty("d")).unwrap();
    assert_eq!(emitted(&rig, "t"), [("s3:ObjectCreated:Put", "d".to_owned())]);
}

#[test]
fn a_full_queue_drops_and_counts_the_oldest_events() {
    let mut rig = rig();
    rig.set(Setting::Versioning, Some(b"Enabled")).unwrap();
    let keys: Vec<String> = (0..1_000).map(|number| number.to_string()).collect();
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
    for _ in 0..MAX_EVENTS / 1_000 {
        run(&mut rig, Origin::Request, delete(&keys)).unwrap();
    }
    assert_eq!(events(&rig, "t").0.lost, 0);
    run(&mut rig, Origin::Request, delete(&["last", "last but one"])).unwrap();
    let (queue, events) = events(&rig, "t");
    assert_eq!((queue.first, queue.lost, queue.waiting(), events[0].key.as_str()), (2, 2, MAX_EVENTS, "2"));
}

#[test]
fn events_expire_only_below_level_7() {
    let mut rig = rig();
    run(&mut rig, Origin::Request, empty("a")).unwrap();
    run(&mut rig, Origin::Request, empty("b")).unwrap();
    rig.now += MAX_AGE_MS / 2;
    run(&mut rig, Origin::Request, empty("c")).unwrap();
    assert_eq!(events(&rig, "t").0.lost, 0);
    rig.now += MAX_AGE_MS / 2 + 60_000;
    run(&mut rig, Origin::Request, empty("d")).unwrap();
    assert_eq!((events(&rig, "t").0.lost, emitted(&rig, "t")[0].1.as_str()), (2, "c"));
    rig.run(Command::SetLevel { level: Level::V7 }).unwrap();
    rig.now += 2 * MAX_AGE_MS;
    run(&mut rig, Origin::Request, empty("e")).unwrap();
    assert_eq!((events(&rig, "t").0.lost, emitted(&rig, "t").len()), (2, 3));
}

#[test]
fn removing_any_subset_keeps_the_other_events_in_order_and_counts_the_refused() {
    let keys = ["a", "b", "c", "d"];
    let mut rig = rig();
    rig.set(Setting::Versioning, Some(b"Enabled")).unwrap();
    let removal = |server, delivered, refused| {
        Command::RemoveEvents(Box::new(RemoveEvents { target: "t".to_owned(), server, delivered, refused }))
    };
    assert_eq!(rig.run(removal(1, vec![], vec![])), Err(Rejection::LevelTooLow));
    rig.run(Command::SetLevel { level: Level::V7 }).unwrap();
    let mut lost = 0;
    // Each digit in base 3 says whether its event stays, was delivered or was refused.
    for digits in 0..3_usize.pow(4) {
        run(&mut rig, Origin::Request, delete(&keys)).unwrap();
        let mut fates: [Vec<Event>; 3] = Default::default();
        for (index, event) in (0..).zip(events(&rig, "t").1) {
            fates[digits / 3_usize.pow(index) % 3].push(event);
        }
        let [staying, delivered, refused] =
            fates.each_ref().map(|events| events.iter().map(Event::id).collect::<Vec<_>>());
        lost += refused.len() as u64;
        for _ in 0..2 {
            assert_eq!(rig.run(removal(1, delivered.clone(), refused.clone())), Ok(Outcome::Done));
            assert_eq!(rig.run(removal(2, staying.clone(), vec![])), Err(Rejection::InUse));
            let (queue, events) = events(&rig, "t");
            assert_eq!((queue.waiting(), queue.lost, &events), (staying.len() as u64, lost, &fates[0]), "{digits}");
        }
        rig.run(removal(1, staying, vec![])).unwrap();
    }
}

#[test]
fn a_snapshot_carries_the_events() {
    let mut rig = rig();
    run(&mut rig, Origin::Request, empty("k")).unwrap();
    let frames: Vec<_> = rig.store.snapshot_reader().unwrap().map(Result::unwrap).collect();
    let other = fresh_store();
    // The head names the group.
    assert!(other.install(frames.iter().cloned().map(Ok), b"marker").is_err());
    let before = events(&rig, "t");
    rig.store.wipe().unwrap();
    assert_eq!(emitted(&rig, "t"), []);
    rig.store.install(frames.into_iter().map(Ok), b"marker").unwrap();
    assert_eq!(events(&rig, "t"), before);
}
