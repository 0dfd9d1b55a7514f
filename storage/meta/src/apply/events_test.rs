use cairn_storage_api::meta::command::{CommandEnvelope, WriteCondition};
use cairn_storage_api::meta::query::{Query, QueryResponse};
use cairn_storage_api::meta::record::VersionSelector;
use cairn_storage_base::types::UserId;

use super::*;
use crate::testing::{BUCKET, GroupRig, create_upload_command, fresh_store, put_command, setting_command};

const RULES: &str = r#"[
    {"id": "all", "target": "t", "events": ["s3:ObjectCreated:*", "s3:ObjectRemoved:*", "s3:ObjectTagging:*"]},
    {"id": "jpg", "target": "other", "events": ["s3:LifecycleExpiration:*"], "filters": [["suffix", ".jpg"]]}
]"#;

fn group_with_rules() -> GroupRig {
    let mut rig = GroupRig::with_bucket();
    rig.set_setting(BucketSetting::Notification, Some(RULES.as_bytes())).unwrap();
    rig
}

/// Runs the command with an author.
fn authored_envelope(rig: &mut GroupRig, origin: EventOrigin, command: Command) -> CommandEnvelope {
    let author = EventAuthor { way: origin, user: "anna".to_owned(), ..EventAuthor::default() };
    CommandEnvelope { author: Some(Box::new(author)), ..rig.next_envelope(command) }
}

fn run_with_author(rig: &mut GroupRig, origin: EventOrigin, command: Command) -> Result<CommandOutcome, Rejection> {
    let envelope = authored_envelope(rig, origin, command);
    rig.apply(vec![envelope]).remove(0)
}

fn query_events(rig: &GroupRig, target: &str) -> (EventQueue, Vec<BucketEvent>) {
    match rig.query(Query::Events { target: target.to_owned(), limit: 10 }) {
        QueryResponse::Events { queue, events } => (queue, events),
        other => panic!("{other:?}"),
    }
}

fn emitted_events(rig: &GroupRig, target: &str) -> Vec<(&'static str, String)> {
    query_events(rig, target).1.into_iter().map(|event| (event.kind.name(), event.key)).collect()
}

fn delete_command(keys: &[&str]) -> Command {
    let target = |key: &&str| {
        let target =
            DeleteTarget { key: (*key).to_owned(), condition: WriteCondition::Always, modified_ms: None, size: None };
        (target, VersionSelector::Current)
    };
    let bucket = BUCKET;
    let owner = UserId([7; 16]);
    Command::DeleteVersions { bucket, owner, targets: keys.iter().map(target).collect(), bypass: false }
}

fn put_empty_command(key: &str) -> Command {
    put_command(key, cairn_storage_api::meta::command::NewBody::Empty, 0)
}

#[test]
fn an_event_is_written_once_and_atomically_with_its_change() {
    let mut rig = group_with_rules();
    rig.apply_command(put_empty_command("by nobody")).unwrap();
    assert_eq!(emitted_events(&rig, "t"), []);

    let envelope = authored_envelope(&mut rig, EventOrigin::Request, put_empty_command("k"));
    let Ok(CommandOutcome::Version(record)) = rig.apply(vec![envelope.clone()]).remove(0) else { panic!("a version") };
    rig.apply(vec![envelope]);
    let (queue, events) = query_events(&rig, "t");
    assert_eq!((queue.first, queue.next), (0, 1));
    let event = &events[0];
    assert_eq!((event.kind.clone(), event.key.as_str(), event.rule.as_str()), (EventKind::Put, "k", "all"));
    assert_eq!((event.place, event.at_ms, event.version), (record.version, record.modified_ms, None));
    assert_eq!((event.object, event.author.user.as_str()), (Some((0, record.etag)), "anna"));
    assert_eq!((event.bucket.as_str(), event.region.as_str()), ("bucket-7", "us-east-1"));

    let mut refused = put_empty_command("k");
    if let Command::PutObject { condition, .. } = &mut refused {
        *condition = WriteCondition::Absent;
    }
    assert_eq!(run_with_author(&mut rig, EventOrigin::Request, refused), Err(Rejection::PreconditionFailed));
    run_with_author(
        &mut rig,
        EventOrigin::Request,
        create_upload_command("k", cairn_storage_base::types::UploadId([1; 16])),
    )
    .unwrap();
    assert_eq!(emitted_events(&rig, "t").len(), 1);
}

#[test]
fn the_event_kind_follows_the_outcome_of_the_command() {
    let mut rig = group_with_rules();
    run_with_author(&mut rig, EventOrigin::Form, put_empty_command("a")).unwrap();
    run_with_author(&mut rig, EventOrigin::Copy, put_empty_command("b")).unwrap();
    run_with_author(&mut rig, EventOrigin::Request, delete_command(&["a", "gone"])).unwrap();
    rig.set_setting(BucketSetting::Versioning, Some(b"Enabled")).unwrap();
    run_with_author(&mut rig, EventOrigin::Request, delete_command(&["b"])).unwrap();
    let names = |names: &[(&'static str, &str)]| -> Vec<(&'static str, String)> {
        names.iter().map(|(name, key)| (*name, (*key).to_owned())).collect()
    };
    let expected = [
        ("s3:ObjectCreated:Post", "a"),
        ("s3:ObjectCreated:Copy", "b"),
        ("s3:ObjectRemoved:Delete", "a"),
        ("s3:ObjectRemoved:DeleteMarkerCreated", "b"),
    ];
    assert_eq!(emitted_events(&rig, "t"), names(&expected));
    assert!(query_events(&rig, "t").1[3].version.is_some());

    run_with_author(&mut rig, EventOrigin::Lifecycle, delete_command(&["c.jpg", "c.png"])).unwrap();
    assert_eq!(emitted_events(&rig, "other"), names(&[("s3:LifecycleExpiration:DeleteMarkerCreated", "c.jpg")]));

    let Ok(CommandOutcome::Version(record)) = run_with_author(&mut rig, EventOrigin::Request, put_empty_command("d"))
    else {
        panic!("a version")
    };
    let value = Some(bytes::Bytes::from_static(b"tags"));
    let key = "d".to_owned();
    let version = record.version;
    let label = VersionLabel::Tags;
    run_with_author(
        &mut rig,
        EventOrigin::Request,
        Command::SetLabel { bucket: BUCKET, key, version, label, expected: None, value },
    )
    .unwrap();
    assert_eq!(emitted_events(&rig, "t")[4..], names(&[("s3:ObjectCreated:Put", "d"), ("s3:ObjectTagging:Put", "d")]));
}

#[test]
fn each_target_gets_one_test_event() {
    let mut rig = GroupRig::with_bucket();
    let rules = RULES.replace("other", "t");
    run_with_author(
        &mut rig,
        EventOrigin::Request,
        setting_command(BucketSetting::Notification, Some(rules.as_bytes())),
    )
    .unwrap();
    assert_eq!(emitted_events(&rig, "t"), [("s3:TestEvent", String::new())]);
    run_with_author(&mut rig, EventOrigin::Request, setting_command(BucketSetting::Notification, None)).unwrap();
    assert_eq!(emitted_events(&rig, "t").len(), 1);
}

#[test]
fn one_process_at_a_time_delivers_and_removes_events() {
    let mut rig = group_with_rules();
    run_with_author(&mut rig, EventOrigin::Request, delete_command(&["none"])).unwrap();
    for key in ["a", "b", "c"] {
        run_with_author(&mut rig, EventOrigin::Request, put_empty_command(key)).unwrap();
    }
    let serve = |rig: &mut GroupRig, server, delivered| {
        rig.apply_command(Command::ServeEvents { target: "t".to_owned(), server, delivered })
    };
    assert_eq!(serve(&mut rig, 1, 0), Ok(CommandOutcome::Done));
    assert_eq!(serve(&mut rig, 2, 3), Err(Rejection::InUse));
    assert_eq!(serve(&mut rig, 1, 2), Ok(CommandOutcome::Done));
    assert_eq!(emitted_events(&rig, "t"), [("s3:ObjectCreated:Put", "c".to_owned())]);
    rig.now += DELIVERY_LEASE_MS;
    // Acknowledging old or nonexistent events does not remove undelivered ones.
    assert_eq!(serve(&mut rig, 2, 1), Ok(CommandOutcome::Done));
    assert_eq!((query_events(&rig, "t").0.first, query_events(&rig, "t").1.len()), (2, 1));
    assert_eq!(serve(&mut rig, 1, 3), Err(Rejection::InUse));
    assert_eq!(serve(&mut rig, 2, 9), Ok(CommandOutcome::Done));
    run_with_author(&mut rig, EventOrigin::Request, put_empty_command("d")).unwrap();
    assert_eq!(emitted_events(&rig, "t"), [("s3:ObjectCreated:Put", "d".to_owned())]);
}

#[test]
fn a_full_queue_drops_and_counts_the_oldest_events() {
    let mut rig = group_with_rules();
    rig.set_setting(BucketSetting::Versioning, Some(b"Enabled")).unwrap();
    let keys: Vec<String> = (0..1_000).map(|number| number.to_string()).collect();
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
    for _ in 0..MAX_QUEUED_EVENTS / 1_000 {
        run_with_author(&mut rig, EventOrigin::Request, delete_command(&keys)).unwrap();
    }
    assert_eq!(query_events(&rig, "t").0.lost, 0);
    run_with_author(&mut rig, EventOrigin::Request, delete_command(&["last", "last but one"])).unwrap();
    let (queue, events) = query_events(&rig, "t");
    assert_eq!(
        (queue.first, queue.lost, queue.waiting_count(), events[0].key.as_str()),
        (2, 2, MAX_QUEUED_EVENTS, "2")
    );
}

#[test]
fn events_expire_only_below_level_7() {
    let mut rig = group_with_rules();
    run_with_author(&mut rig, EventOrigin::Request, put_empty_command("a")).unwrap();
    run_with_author(&mut rig, EventOrigin::Request, put_empty_command("b")).unwrap();
    rig.now += MAX_EVENT_AGE_MS / 2;
    run_with_author(&mut rig, EventOrigin::Request, put_empty_command("c")).unwrap();
    assert_eq!(query_events(&rig, "t").0.lost, 0);
    rig.now += MAX_EVENT_AGE_MS / 2 + 60_000;
    run_with_author(&mut rig, EventOrigin::Request, put_empty_command("d")).unwrap();
    assert_eq!((query_events(&rig, "t").0.lost, emitted_events(&rig, "t")[0].1.as_str()), (2, "c"));
    rig.apply_command(Command::SetLevel { level: ClusterLevel::V7 }).unwrap();
    rig.now += 2 * MAX_EVENT_AGE_MS;
    run_with_author(&mut rig, EventOrigin::Request, put_empty_command("e")).unwrap();
    assert_eq!((query_events(&rig, "t").0.lost, emitted_events(&rig, "t").len()), (2, 3));
}

#[test]
fn removing_any_subset_keeps_the_other_events_in_order_and_counts_the_refused() {
    let keys = ["a", "b", "c", "d"];
    let mut rig = group_with_rules();
    rig.set_setting(BucketSetting::Versioning, Some(b"Enabled")).unwrap();
    let removal = |server, delivered, refused| {
        Command::RemoveEvents(Box::new(RemoveEvents { target: "t".to_owned(), server, delivered, refused }))
    };
    assert_eq!(rig.apply_command(removal(1, vec![], vec![])), Err(Rejection::LevelTooLow));
    rig.apply_command(Command::SetLevel { level: ClusterLevel::V7 }).unwrap();
    let mut lost = 0;
    // Each digit in base 3 says whether its event stays, was delivered or was refused.
    for digits in 0..3_usize.pow(4) {
        run_with_author(&mut rig, EventOrigin::Request, delete_command(&keys)).unwrap();
        let mut fates: [Vec<BucketEvent>; 3] = Default::default();
        for (index, event) in (0..).zip(query_events(&rig, "t").1) {
            fates[digits / 3_usize.pow(index) % 3].push(event);
        }
        let [staying, delivered, refused] =
            fates.each_ref().map(|events| events.iter().map(BucketEvent::id).collect::<Vec<_>>());
        lost += refused.len() as u64;
        for _ in 0..2 {
            assert_eq!(rig.apply_command(removal(1, delivered.clone(), refused.clone())), Ok(CommandOutcome::Done));
            assert_eq!(rig.apply_command(removal(2, staying.clone(), vec![])), Err(Rejection::InUse));
            let (queue, events) = query_events(&rig, "t");
            assert_eq!(
                (queue.waiting_count(), queue.lost, &events),
                (staying.len() as u64, lost, &fates[0]),
                "{digits}"
            );
        }
        rig.apply_command(removal(1, staying, vec![])).unwrap();
    }
}

#[test]
fn a_snapshot_carries_the_events() {
    let mut rig = group_with_rules();
    run_with_author(&mut rig, EventOrigin::Request, put_empty_command("k")).unwrap();
    let frames: Vec<_> = rig.store.snapshot_reader().unwrap().map(Result::unwrap).collect();
    let other = fresh_store();
    // The head names the group.
    assert!(other.install_snapshot(frames.iter().cloned().map(Ok), b"marker").is_err());
    let before = query_events(&rig, "t");
    rig.store.wipe().unwrap();
    assert_eq!(emitted_events(&rig, "t"), []);
    rig.store.install_snapshot(frames.into_iter().map(Ok), b"marker").unwrap();
    assert_eq!(query_events(&rig, "t"), before);
}
