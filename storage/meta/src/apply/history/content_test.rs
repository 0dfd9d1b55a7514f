//! Tests of what saved and restored versions keep: annotations, parts, locks, quotas and events.

use std::time::{Duration, Instant};

use super::*;

fn annotate(rig: &mut Rig, key: &str, name: &str, text: Option<&'static str>) {
    let content = text.map(|text| NewContent {
        size: text.len() as u64,
        etag: etag(0),
        checksum: None,
        attributes: Attributes::default(),
        body: NewBody::Inline { id: rig.id(), bytes: Bytes::from_static(text.as_bytes()) },
    });
    let (version, key, name) = (current(rig, key).version, key.to_owned(), name.to_owned());
    let command = SetAnnotation { bucket: BUCKET, key, version, while_current: true, name, content, bypass: false };
    rig.run(Command::SetAnnotation(Box::new(command))).unwrap();
}

/// Returns the annotations of the key `k` as `NAME=TEXT`.
fn annotations(rig: &Rig, bucket: BucketId, point: &Point) -> Vec<String> {
    let (mut all, mut after) = (Vec::new(), String::new());
    loop {
        let (key, which, prefix) = ("k".to_owned(), VersionSelector::Current, String::new());
        let query = Query::Annotations { bucket, key, which, prefix, after, limit: 1, with_bytes: true };
        let Answer::Annotations { mut entries, .. } = rig.ask(query.at(point.clone()).unwrap()) else { panic!() };
        let Some((name, annotation)) = entries.pop() else { return all };
        all.push(format!("{name}={}", String::from_utf8_lossy(&inline(annotation.bytes))));
        after = name;
    }
}

#[test]
fn annotations_that_change_in_place_stay_as_they_were_in_snapshots_and_forks() {
    for versioning in [None, Some(b"Enabled".as_slice())] {
        let mut rig = rig();
        if versioning.is_some() {
            rig.set(Setting::Versioning, versioning).unwrap();
        }
        rig.run(create_bucket(FORK)).unwrap();
        rig.run(Command::SetQuota { bucket: BUCKET, quota: Some(Quota::default()) }).unwrap();
        rig.put_bytes("k", b"body");
        annotate(&mut rig, "k", "a", Some("1"));
        annotate(&mut rig, "k", "b", Some("2"));
        let first = snapshot(&mut rig, "first");
        copy_all(&mut rig, &first, FORK);
        annotate(&mut rig, "k", "a", Some("3"));
        annotate(&mut rig, "k", "b", None);
        let second = snapshot(&mut rig, "second");
        rig.delete("k").unwrap();
        rig.collect_all(3, 0);
        check(&rig.store);
        assert_eq!(annotations(&rig, BUCKET, &second), ["a=3"]);

        copy_all(&mut rig, &first, BUCKET);
        assert_eq!(copy_all(&mut rig, &first, BUCKET), [], "a second restore has nothing to do");
        annotate(&mut rig, "k", "c", Some("4"));
        assert_eq!(annotations(&rig, BUCKET, &first), ["a=1", "b=2"]);
        forget(&mut rig, "first");
        forget(&mut rig, "second");
        rig.collect_all(3, 0);
        check(&rig.store);
        assert_eq!(annotations(&rig, BUCKET, &Point::Now), ["a=1", "b=2", "c=4"]);
        assert_eq!(annotations(&rig, FORK, &Point::Now), ["a=1", "b=2"]);
    }
}

#[test]
fn the_parts_of_a_deleted_object_are_needed_until_its_snapshot_is_collected() {
    let mut rig = rig();
    let upload = rig.create_upload("k");
    let parts = vec![rig.put_part("k", upload, 1, &[7]), rig.put_part("k", upload, 2, &[2])];
    let hashes: Vec<_> = parts.iter().map(|part| hash(part.id, 0)).collect();
    rig.complete("k", upload, parts, 9).unwrap();
    let version = current(&rig, "k").version;
    let point = snapshot(&mut rig, "kept");
    rig.delete("k").unwrap();
    rig.collect_all(10, 0);
    assert_eq!(rig.ask(Query::Needed { hashes: hashes.clone() }), Answer::Referenced(vec![true; 2]));
    for (which, expected) in [(VersionSelector::Id(version), 2), (VersionSelector::Id(VersionId::default()), 0)] {
        let query = Query::ObjectParts { bucket: BUCKET, key: "k".to_owned(), which, after: 0, limit: 9 };
        let Answer::ObjectParts { parts, .. } = rig.ask(query.at(point.clone()).unwrap()) else { panic!() };
        assert_eq!(parts.len(), expected);
    }
    let (prefix, from) = (String::new(), ListFrom::Start);
    let query = Query::Versions { bucket: BUCKET, prefix, delimiter: None, from, after: None, limit: 9 };
    let Answer::Versions { entries, .. } = rig.ask(query.at(point).unwrap()) else { panic!() };
    assert!(
        matches!(&entries[..], [VersionEntry::Version { record, is_latest: true, .. }] if record.version == version)
    );

    forget(&mut rig, "kept");
    rig.collect_all(10, HOUR_MS);
    assert_eq!(rig.ask(Query::Needed { hashes: hashes.clone() }), Answer::Referenced(vec![false; 2]));
    let Answer::DueGarbage { hashes: due, .. } = rig.ask(Query::DueGarbage { now_ms: 0, grace_ms: 0, limit: 9 }) else {
        panic!()
    };
    assert_eq!(due, hashes);
}

#[test]
fn history_counts_toward_a_quota_but_never_prevents_a_delete() {
    let mut rig = rig();
    rig.put_bytes("gone", b"12");
    rig.put_bytes("k", b"1234");
    let point = snapshot(&mut rig, "kept");
    rig.delete("gone").unwrap();
    rig.run(Command::SetQuota { bucket: BUCKET, quota: Some(Quota { bytes: Some(7), objects: Some(1) }) }).unwrap();
    let overwrite = |rig: &mut Rig, bytes: &'static [u8]| {
        let body = NewBody::Inline { id: rig.id(), bytes: Bytes::from_static(bytes) };
        rig.put("k", body, bytes.len() as u64).map(drop)
    };
    assert_eq!(overwrite(&mut rig, b"12"), Err(Rejection::QuotaExceeded));
    assert_eq!(overwrite(&mut rig, b"1"), Ok(()));
    assert_eq!(copy_all(&mut rig, &point, BUCKET), vec![Err(Rejection::QuotaExceeded); 2]);
    rig.delete("k").unwrap();
    check(&rig.store);
    assert_eq!((overview(&rig).objects, overview(&rig).bytes), (2, 6));
    forget(&mut rig, "kept");
    rig.collect_all(10, 0);
    assert_eq!(overwrite(&mut rig, b"1234567"), Ok(()));
}

fn put_labeled(rig: &mut Rig, key: &str, label: Label, value: Option<Bytes>) -> VersionRecord {
    let mut command = put(key, NewBody::Empty, 0);
    let Command::PutObject { attributes, .. } = &mut command else { panic!() };
    attributes.set_label(label, value);
    rig.run(command).unwrap();
    current(rig, key)
}

#[test]
fn a_restore_keeps_locked_versions_applies_the_default_retention_and_emits_events() {
    let mut rig = rig();
    rig.set(Setting::Versioning, Some(b"Enabled")).unwrap();
    rig.set(Setting::ObjectLock, Some(br#"{"default": {"mode": "Governance", "period": {"Days": 1}}}"#)).unwrap();
    let rules = br#"[{"id": "all", "target": "t", "events": ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"]}]"#;
    rig.set(Setting::Notification, Some(rules)).unwrap();
    let held = Lock { legal_hold: Some(true), retention: None }.encode();
    put_labeled(&mut rig, "old", Label::Lock, held.clone());
    let point = snapshot(&mut rig, "kept");
    rig.delete("old").unwrap();
    put_labeled(&mut rig, "new", Label::Lock, held);

    let (command, _) = copy(&rig, &point, BUCKET, None);
    let envelope = Envelope { author: Some(Box::new(Author::default())), ..rig.envelope(command) };
    rig.apply(vec![envelope]).remove(0).unwrap();
    assert_eq!((rig.keys(), rig.statistics().objects), (vec!["old".to_owned()], 3));
    let lock = Lock::decode(current(&rig, "old").attributes.label(Label::Lock));
    assert_eq!((lock.legal_hold, lock.retention.map(|kept| kept.until_ms)), (None, Some(START_MS + 24 * HOUR_MS)));
    let Answer::Events { events, .. } = rig.ask(Query::Events { target: "t".to_owned(), limit: 9 }) else { panic!() };
    let events: Vec<_> = events.iter().map(|event| (event.kind.clone(), event.key.as_str())).collect();
    assert_eq!(events, [(EventKind::Mark, "new"), (EventKind::Copy, "old")]);
    assert_eq!(copy_all(&mut rig, &point, BUCKET), []);
}

#[test]
fn no_copy_inherits_a_replication_status() {
    let mut rig = rig();
    rig.set(Setting::Versioning, Some(b"Enabled")).unwrap();
    let status = |record: VersionRecord| record.attributes.label(Label::Replication).cloned();
    assert_eq!(status(put_labeled(&mut rig, "sent", Label::Replication, Some(Status::Completed.encode()))), None);
    let origin = format!("cluster/1/{}", VersionId { log_index: 1, position: 0 });
    let replica =
        put_labeled(&mut rig, "k", Label::Replication, Some(ReplicaOf { origin, modified_ms: None }.encode()));
    assert!(status(replica.clone()).is_some());

    let inline_id = rig.id();
    rig.run(Command::CopyObject {
        source_bucket: BUCKET,
        source_key: "k".to_owned(),
        source_version: replica.version,
        bucket: BUCKET,
        key: "copy".to_owned(),
        condition: WriteCondition::Always,
        owner: replica.owner,
        attributes: Some(replica.attributes),
        labels: Vec::new(),
        inline_id,
        checksum: None,
    })
    .unwrap();
    let point = snapshot(&mut rig, "kept");
    rig.delete("k").unwrap();
    copy_all(&mut rig, &point, BUCKET);
    assert_eq!([status(current(&rig, "copy")), status(current(&rig, "k"))], [None, None]);
}

#[test]
fn a_listing_steps_over_a_bounded_number_of_later_keys_in_each_query() {
    let mut rig = rig();
    rig.put_bytes("z", b"old");
    let point = snapshot(&mut rig, "kept");
    fill(&mut rig, 10, 1);
    let query = Query::List { bucket: BUCKET, prefix: String::new(), delimiter: None, from: ListFrom::Start, limit: 9 };
    let (mut query, mut queries) = (query.at(point).unwrap(), 1);
    while query.resume(&rig.ask(query.clone())) {
        queries += 1;
    }
    let Answer::List { entries, more, .. } = rig.ask(query) else { panic!() };
    assert_eq!((queries, entries.len(), more), (6, 1, false));
}

#[test]
fn saved_states_are_listed_in_pages_until_a_purge_removes_even_the_name() {
    let saved = |rig: &Rig| {
        let (mut all, mut after) = (Vec::new(), None);
        loop {
            let answer = ask(rig, HistoryQuery::Saved { bucket: BUCKET, after, limit: 2 });
            let HistoryAnswer::Saved { entries, more, .. } = answer else { panic!("{answer:?}") };
            after = entries.last().map(|state| (state.key.clone(), state.position));
            all.extend(entries.into_iter().map(|state| (state.key, state.record.map(|record| record.size))));
            if !more {
                return all;
            }
        }
    };
    let mut rig = rig();
    rig.put_bytes("other", b"1");
    for (name, text) in [("first", "12"), ("second", "123")] {
        snapshot(&mut rig, name);
        rig.put_bytes("k", text.as_bytes());
    }
    snapshot(&mut rig, "third");
    rig.delete("k").unwrap();
    rig.delete("other").unwrap();
    let state = |key: &str, size: Option<u64>| (key.to_owned(), size);
    assert_eq!(saved(&rig), [state("k", None), state("k", Some(2)), state("k", Some(3)), state("other", Some(1))]);
    run(&mut rig, HistoryCommand::Purge { bucket: BUCKET, key: "k".to_owned(), limit: 9 }).unwrap();
    assert_eq!(saved(&rig), [state("other", Some(1))]);
    check(&rig.store);
}

#[test]
#[ignore = "a measurement"]
fn a_large_bucket_is_forked_and_restored_and_its_space_returns() {
    const COUNT: usize = 100_000;
    let timed = |what: &str, rig: &mut Rig, work: &dyn Fn(&mut Rig)| {
        let begun = Instant::now();
        work(rig);
        eprintln!("{what}: {:?}", begun.elapsed());
    };
    let dir = tempfile::tempdir().unwrap();
    let store = crate::GroupStore::open(crate::testing::open_db(dir.path()), cairn_storage_base::types::GroupId(1));
    let mut rig = Rig::over(store.unwrap());
    rig.run(Command::SetLevel { level: Level::V4 }).unwrap();
    [BUCKET, FORK].into_iter().for_each(|bucket| drop(rig.run(create_bucket(bucket)).unwrap()));
    let rig = &mut rig;
    let point = Point::Snapshot("kept".to_owned());
    timed("put", rig, &|rig| fill(rig, COUNT, 512));
    timed("overwrite", rig, &|rig| fill(rig, COUNT, 513));
    timed("snapshot", rig, &|rig| drop(snapshot(rig, "kept")));
    timed("overwrite with history", rig, &|rig| fill(rig, COUNT, 514));
    for (what, bucket) in [("fork", FORK), ("restore", BUCKET)] {
        let mut spent = Duration::ZERO;
        for first in (0..COUNT).step_by(1000) {
            let keys = (first..first + 1000).map(|number| format!("key-{number:07}")).map(|key| CopyKey {
                source: past_version(rig, &key, &point),
                replaces: (bucket == BUCKET).then(|| current(rig, &key).version),
                key,
            });
            let (at, owner, keys) = (point.clone(), UserId([6; 16]), keys.collect());
            let begun = Instant::now();
            run(rig, HistoryCommand::Copy { source: BUCKET, at, bucket, owner, keys }).unwrap();
            spent += begun.elapsed();
        }
        eprintln!("{what}: {spent:?}");
    }
    assert_eq!(rig.statistics().object_bytes, 2 * 513 * COUNT as u64);
    forget(rig, "kept");
    timed("collect", rig, &|rig| assert!(rig.collect_all(1000, 0) >= 200));
    assert_eq!(overview(rig).bytes, 0);
    check(&rig.store);
}

fn past_version(rig: &Rig, key: &str, point: &Point) -> Option<VersionId> {
    let (key, which) = (key.to_owned(), VersionSelector::Current);
    let query = Query::Object { bucket: BUCKET, key, which, wanted: Wanted::Nothing, limit: 1 };
    let Answer::Object { object, .. } = rig.ask(query.at(point.clone()).unwrap()) else { panic!() };
    object.map(|object| object.record.version)
}
