//! Tests of what saved and restored versions keep: annotations, parts, locks, quotas and events.

use std::time::{Duration, Instant};

use super::*;

fn annotate(rig: &mut GroupRig, key: &str, name: &str, text: Option<&'static str>) {
    let content = text.map(|text| NewContent {
        size: text.len() as u64,
        etag: etag(0),
        checksum: None,
        attributes: ObjectAttributes::default(),
        body: NewBody::Inline { id: rig.next_manifest_id(), bytes: Bytes::from_static(text.as_bytes()) },
    });
    let version = current_record(rig, key).version;
    let key = key.to_owned();
    let name = name.to_owned();
    let command = SetAnnotation { bucket: BUCKET, key, version, while_current: true, name, content, bypass: false };
    rig.apply_command(Command::SetAnnotation(Box::new(command))).unwrap();
}

/// Returns the annotations of the key `k` as `NAME=TEXT`.
fn annotations_at(rig: &GroupRig, bucket: BucketId, point: &HistoryPoint) -> Vec<String> {
    let mut all = Vec::new();
    let mut after = String::new();
    loop {
        let key = "k".to_owned();
        let which = VersionSelector::Current;
        let prefix = String::new();
        let query = Query::Annotations { bucket, key, which, prefix, after, limit: 1, with_bytes: true };
        let QueryResponse::Annotations { mut entries, .. } = rig.query(query.at_point(point.clone()).unwrap()) else {
            panic!()
        };
        let Some((name, annotation)) = entries.pop() else { return all };
        all.push(format!("{name}={}", String::from_utf8_lossy(&inline_bytes(annotation.bytes))));
        after = name;
    }
}

#[test]
fn annotations_that_change_in_place_stay_as_they_were_in_snapshots_and_forks() {
    for versioning in [None, Some(b"Enabled".as_slice())] {
        let mut rig = history_group();
        if versioning.is_some() {
            rig.set_setting(BucketSetting::Versioning, versioning).unwrap();
        }
        rig.apply_command(create_bucket_command(FORK)).unwrap();
        rig.apply_command(Command::SetQuota { bucket: BUCKET, quota: Some(Quota::default()) }).unwrap();
        rig.put_bytes("k", b"body");
        annotate(&mut rig, "k", "a", Some("1"));
        annotate(&mut rig, "k", "b", Some("2"));
        let first = take_snapshot(&mut rig, "first");
        copy_all(&mut rig, &first, FORK);
        annotate(&mut rig, "k", "a", Some("3"));
        annotate(&mut rig, "k", "b", None);
        let second = take_snapshot(&mut rig, "second");
        rig.delete_object("k").unwrap();
        rig.collect_all_garbage(3, 0);
        check_invariants(&rig.store);
        assert_eq!(annotations_at(&rig, BUCKET, &second), ["a=3"]);

        copy_all(&mut rig, &first, BUCKET);
        assert_eq!(copy_all(&mut rig, &first, BUCKET), [], "a second restore has nothing to do");
        annotate(&mut rig, "k", "c", Some("4"));
        assert_eq!(annotations_at(&rig, BUCKET, &first), ["a=1", "b=2"]);
        delete_snapshot(&mut rig, "first");
        delete_snapshot(&mut rig, "second");
        rig.collect_all_garbage(3, 0);
        check_invariants(&rig.store);
        assert_eq!(annotations_at(&rig, BUCKET, &HistoryPoint::Now), ["a=1", "b=2", "c=4"]);
        assert_eq!(annotations_at(&rig, FORK, &HistoryPoint::Now), ["a=1", "b=2"]);
    }
}

#[test]
fn the_parts_of_a_deleted_object_are_needed_until_its_snapshot_is_collected() {
    let mut rig = history_group();
    let upload = rig.start_upload("k");
    let parts = vec![rig.upload_part("k", upload, 1, &[7]), rig.upload_part("k", upload, 2, &[2])];
    let hashes: Vec<_> = parts.iter().map(|part| chunk_hash(part.id, 0)).collect();
    rig.complete_upload("k", upload, parts, 9).unwrap();
    let version = current_record(&rig, "k").version;
    let point = take_snapshot(&mut rig, "kept");
    rig.delete_object("k").unwrap();
    rig.collect_all_garbage(10, 0);
    assert_eq!(rig.query(Query::Needed { hashes: hashes.clone() }), QueryResponse::Referenced(vec![true; 2]));
    for (which, expected) in [(VersionSelector::Id(version), 2), (VersionSelector::Id(VersionId::default()), 0)] {
        let query = Query::ObjectParts { bucket: BUCKET, key: "k".to_owned(), which, after: 0, limit: 9 };
        let QueryResponse::ObjectParts { parts, .. } = rig.query(query.at_point(point.clone()).unwrap()) else {
            panic!()
        };
        assert_eq!(parts.len(), expected);
    }
    let prefix = String::new();
    let from = ListFrom::Start;
    let query = Query::Versions { bucket: BUCKET, prefix, delimiter: None, from, after: None, limit: 9 };
    let QueryResponse::Versions { entries, .. } = rig.query(query.at_point(point).unwrap()) else { panic!() };
    assert!(
        matches!(&entries[..], [VersionEntry::Version { record, is_latest: true, .. }] if record.version == version)
    );

    delete_snapshot(&mut rig, "kept");
    rig.collect_all_garbage(10, HOUR_MS);
    assert_eq!(rig.query(Query::Needed { hashes: hashes.clone() }), QueryResponse::Referenced(vec![false; 2]));
    let QueryResponse::DueGarbage { hashes: due, .. } =
        rig.query(Query::DueGarbage { now_ms: 0, grace_ms: 0, limit: 9 })
    else {
        panic!()
    };
    assert_eq!(due, hashes);
}

#[test]
fn history_counts_toward_a_quota_but_never_prevents_a_delete() {
    let mut rig = history_group();
    rig.put_bytes("gone", b"12");
    rig.put_bytes("k", b"1234");
    let point = take_snapshot(&mut rig, "kept");
    rig.delete_object("gone").unwrap();
    rig.apply_command(Command::SetQuota { bucket: BUCKET, quota: Some(Quota { bytes: Some(7), objects: Some(1) }) })
        .unwrap();
    let overwrite = |rig: &mut GroupRig, bytes: &'static [u8]| {
        let body = NewBody::Inline { id: rig.next_manifest_id(), bytes: Bytes::from_static(bytes) };
        rig.put_object("k", body, bytes.len() as u64).map(drop)
    };
    assert_eq!(overwrite(&mut rig, b"12"), Err(Rejection::QuotaExceeded));
    assert_eq!(overwrite(&mut rig, b"1"), Ok(()));
    assert_eq!(copy_all(&mut rig, &point, BUCKET), vec![Err(Rejection::QuotaExceeded); 2]);
    rig.delete_object("k").unwrap();
    check_invariants(&rig.store);
    assert_eq!((overview(&rig).objects, overview(&rig).bytes), (2, 6));
    delete_snapshot(&mut rig, "kept");
    rig.collect_all_garbage(10, 0);
    assert_eq!(overwrite(&mut rig, b"1234567"), Ok(()));
}

fn put_labeled(rig: &mut GroupRig, key: &str, label: VersionLabel, value: Option<Bytes>) -> VersionRecord {
    let mut command = put_command(key, NewBody::Empty, 0);
    let Command::PutObject { attributes, .. } = &mut command else { panic!() };
    attributes.set_label(label, value);
    rig.apply_command(command).unwrap();
    current_record(rig, key)
}

#[test]
fn a_restore_keeps_locked_versions_applies_the_default_retention_and_emits_events() {
    let mut rig = history_group();
    rig.set_setting(BucketSetting::Versioning, Some(b"Enabled")).unwrap();
    rig.set_setting(BucketSetting::ObjectLock, Some(br#"{"default": {"mode": "Governance", "period": {"Days": 1}}}"#))
        .unwrap();
    let rules = br#"[{"id": "all", "target": "t", "events": ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"]}]"#;
    rig.set_setting(BucketSetting::Notification, Some(rules)).unwrap();
    let hold_label = VersionLock { legal_hold: Some(true), retention: None }.encode();
    put_labeled(&mut rig, "old", VersionLabel::Lock, hold_label.clone());
    let point = take_snapshot(&mut rig, "kept");
    rig.delete_object("old").unwrap();
    put_labeled(&mut rig, "new", VersionLabel::Lock, hold_label);

    let (command, _) = copy_page_command(&rig, &point, BUCKET, None);
    let envelope = CommandEnvelope { author: Some(Box::new(EventAuthor::default())), ..rig.next_envelope(command) };
    rig.apply(vec![envelope]).remove(0).unwrap();
    assert_eq!((rig.list_keys(), rig.statistics().objects), (vec!["old".to_owned()], 3));
    let lock = VersionLock::decode_or_lock_forever(current_record(&rig, "old").attributes.label(VersionLabel::Lock));
    assert_eq!((lock.legal_hold, lock.retention.map(|kept| kept.until_ms)), (None, Some(START_MS + 24 * HOUR_MS)));
    let QueryResponse::Events { events, .. } = rig.query(Query::Events { target: "t".to_owned(), limit: 9 }) else {
        panic!()
    };
    let events: Vec<_> = events.iter().map(|event| (event.kind.clone(), event.key.as_str())).collect();
    assert_eq!(events, [(EventKind::Mark, "new"), (EventKind::Copy, "old")]);
    assert_eq!(copy_all(&mut rig, &point, BUCKET), []);
}

#[test]
fn no_copy_inherits_a_replication_status() {
    let mut rig = history_group();
    rig.set_setting(BucketSetting::Versioning, Some(b"Enabled")).unwrap();
    let status = |record: VersionRecord| record.attributes.label(VersionLabel::Replication).cloned();
    assert_eq!(
        status(put_labeled(&mut rig, "sent", VersionLabel::Replication, Some(ReplicationStatus::Completed.encode()))),
        None
    );
    let origin = format!("cluster/1/{}", VersionId { log_index: 1, position: 0 });
    let replica = put_labeled(
        &mut rig,
        "k",
        VersionLabel::Replication,
        Some(ReplicaProvenance { origin, modified_ms: None }.encode()),
    );
    assert!(status(replica.clone()).is_some());

    let inline_id = rig.next_manifest_id();
    rig.apply_command(Command::CopyObject {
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
    let point = take_snapshot(&mut rig, "kept");
    rig.delete_object("k").unwrap();
    copy_all(&mut rig, &point, BUCKET);
    assert_eq!([status(current_record(&rig, "copy")), status(current_record(&rig, "k"))], [None, None]);
}

#[test]
fn a_listing_steps_over_a_bounded_number_of_later_keys_in_each_query() {
    let mut rig = history_group();
    rig.put_bytes("z", b"old");
    let point = take_snapshot(&mut rig, "kept");
    put_many(&mut rig, 10, 1);
    let query = Query::List { bucket: BUCKET, prefix: String::new(), delimiter: None, from: ListFrom::Start, limit: 9 };
    let mut query = query.at_point(point).unwrap();
    let mut queries = 1;
    while query.advance_past_skipped(&rig.query(query.clone())) {
        queries += 1;
    }
    let QueryResponse::List { entries, more, .. } = rig.query(query) else { panic!() };
    assert_eq!((queries, entries.len(), more), (6, 1, false));
}

#[test]
fn saved_states_are_listed_in_pages_until_a_purge_removes_even_the_name() {
    let saved_states = |rig: &GroupRig| {
        let mut all = Vec::new();
        let mut after = None;
        loop {
            let response = query_history(rig, HistoryQuery::Saved { bucket: BUCKET, after, limit: 2 });
            let HistoryResponse::Saved { entries, more, .. } = response else { panic!("{response:?}") };
            after = entries.last().map(|state| (state.key.clone(), state.position));
            all.extend(entries.into_iter().map(|state| (state.key, state.record.map(|record| record.size))));
            if !more {
                return all;
            }
        }
    };
    let mut rig = history_group();
    rig.put_bytes("other", b"1");
    for (name, text) in [("first", "12"), ("second", "123")] {
        take_snapshot(&mut rig, name);
        rig.put_bytes("k", text.as_bytes());
    }
    take_snapshot(&mut rig, "third");
    rig.delete_object("k").unwrap();
    rig.delete_object("other").unwrap();
    let state = |key: &str, size: Option<u64>| (key.to_owned(), size);
    assert_eq!(
        saved_states(&rig),
        [state("k", None), state("k", Some(2)), state("k", Some(3)), state("other", Some(1))]
    );
    run_history(&mut rig, HistoryCommand::Purge { bucket: BUCKET, key: "k".to_owned(), limit: 9 }).unwrap();
    assert_eq!(saved_states(&rig), [state("other", Some(1))]);
    check_invariants(&rig.store);
}

#[test]
#[ignore = "a measurement"]
fn a_large_bucket_is_forked_and_restored_and_its_space_returns() {
    const COUNT: usize = 100_000;
    let timed = |label: &str, rig: &mut GroupRig, work: &dyn Fn(&mut GroupRig)| {
        let started_at = Instant::now();
        work(rig);
        eprintln!("{label}: {:?}", started_at.elapsed());
    };
    let dir = tempfile::tempdir().unwrap();
    let store = crate::GroupStore::open(crate::testing::open_db(dir.path()), cairn_storage_base::types::GroupId(1));
    let mut rig = GroupRig::from_store(store.unwrap());
    rig.apply_command(Command::SetLevel { level: ClusterLevel::V4 }).unwrap();
    [BUCKET, FORK].into_iter().for_each(|bucket| drop(rig.apply_command(create_bucket_command(bucket)).unwrap()));
    let rig = &mut rig;
    let point = HistoryPoint::Snapshot("kept".to_owned());
    timed("put", rig, &|rig| put_many(rig, COUNT, 512));
    timed("overwrite", rig, &|rig| put_many(rig, COUNT, 513));
    timed("snapshot", rig, &|rig| drop(take_snapshot(rig, "kept")));
    timed("overwrite with history", rig, &|rig| put_many(rig, COUNT, 514));
    for (label, bucket) in [("fork", FORK), ("restore", BUCKET)] {
        let mut spent = Duration::ZERO;
        for first in (0..COUNT).step_by(1000) {
            let keys = (first..first + 1000).map(|number| format!("key-{number:07}")).map(|key| CopyKey {
                source: past_version(rig, &key, &point),
                replaces: (bucket == BUCKET).then(|| current_record(rig, &key).version),
                key,
            });
            let at = point.clone();
            let owner = UserId([6; 16]);
            let keys = keys.collect();
            let started_at = Instant::now();
            run_history(rig, HistoryCommand::Copy { source: BUCKET, at, bucket, owner, keys }).unwrap();
            spent += started_at.elapsed();
        }
        eprintln!("{label}: {spent:?}");
    }
    assert_eq!(rig.statistics().object_bytes, 2 * 513 * COUNT as u64);
    delete_snapshot(rig, "kept");
    timed("collect", rig, &|rig| assert!(rig.collect_all_garbage(1000, 0) >= 200));
    assert_eq!(overview(rig).bytes, 0);
    check_invariants(&rig.store);
}

fn past_version(rig: &GroupRig, key: &str, point: &HistoryPoint) -> Option<VersionId> {
    let key = key.to_owned();
    let which = VersionSelector::Current;
    let query = Query::Object { bucket: BUCKET, key, which, wanted: ByteSelection::Nothing, limit: 1 };
    let QueryResponse::Object { object, .. } = rig.query(query.at_point(point.clone()).unwrap()) else { panic!() };
    object.map(|object| object.record.version)
}
