//! Tests of single behaviours of the queue and of receiving replicas.

use bytes::Bytes;
use cairn_storage_api::meta::command::{Command, Deletion, LockChange, Outcome, Rejection, WriteCondition};
use cairn_storage_api::meta::history::{CopyKey, HistoryCommand, Point, SnapshotKind};
use cairn_storage_api::meta::record::{Label, Origin, Setting, VersionSelector};
use cairn_storage_api::meta::replication::{Change, LEASE_MS, ReplicaOf, ReplicationCommand, Rule, Sent, Status};
use cairn_storage_base::types::{UserId, VersionId};

use super::testing::{Source, done, put_labelled, report, rule};
use crate::check::check;
use crate::schema::{Cf, Table};
use crate::testing::{BUCKET, Rig, comparisons, create_upload, dump};

fn records(source: &Source) -> usize {
    let tables = [Table::Replicated as u8, Table::ReplicationRecords as u8];
    dump(&source.0.store).keys().filter(|(cf, key)| *cf == Cf::General as u8 && tables.contains(&key[0])).count()
}

fn replica(source: &str, log_index: u64) -> ReplicaOf {
    ReplicaOf { origin: format!("{source}/{}", VersionId { log_index, position: 0 }), modified_ms: Some(5) }
}

fn receive(source: &mut Source, replica: &ReplicaOf) -> Result<Outcome, Rejection> {
    let command = put_labelled(&mut source.0, "k", vec![(Label::Replication, replica.encode())]);
    source.0.run(command)
}

#[test]
fn rules_need_versioning_and_keep_it_enabled() {
    let mut source = Source::new(&[rule("t", "")]);
    assert_eq!(source.0.set(Setting::Versioning, Some(b"Suspended")), Err(Rejection::Invalid));
    assert_eq!(source.0.set(Setting::Replication, Some(b"garbage")), Err(Rejection::Invalid));
    source.configure(&[]).unwrap();
    source.0.set(Setting::Versioning, Some(b"Suspended")).unwrap();
    assert_eq!(source.configure(&[rule("t", "")]), Err(Rejection::Invalid));
    source.put("k");
    assert_eq!(records(&source), 0);
}

#[test]
fn a_replica_needs_cluster_level_4() {
    let mut source = Source(Rig::with_bucket());
    assert_eq!(receive(&mut source, &replica("s", 1)), Err(Rejection::LevelTooLow));
}

#[test]
fn one_process_holds_the_lease_until_it_lapses() {
    let mut source = Source::new(&[rule("t", "")]);
    let other = ReplicationCommand::Serve { bucket: BUCKET, server: 2, reports: Vec::new() };
    source.serve(Vec::new());
    assert_eq!(source.run(other.clone()), Err(Rejection::InUse));
    source.0.now += LEASE_MS;
    assert_eq!(source.run(other), Ok(Outcome::Done));
}

#[test]
fn a_lock_that_changes_during_an_attempt_is_sent_afterwards() {
    let mut source = Source::new(&[Rule { storage_class: Some("GLACIER".into()), ..rule("t", "") }]);
    source.0.set(Setting::ObjectLock, Some(b"{}")).unwrap();
    let version = source.put("k");
    let first = source.entries("t").remove(0);
    assert_eq!(first.storage_class.as_deref(), Some("GLACIER"));
    let change = LockChange::LegalHold(true);
    source.0.run(Command::SetLock { bucket: BUCKET, key: "k".into(), version, change, bypass: false }).unwrap();
    source.serve(vec![done(&first), done(&first)]);
    let second = source.entries("t").remove(0);
    assert_eq!((second.change, &second.remote_version), (Change::Metadata, &Some(format!("remote {version}"))));
    assert_eq!(source.status("k", version), Some(Status::Pending));
    source.serve(vec![done(&second)]);
    assert_eq!(source.status("k", version), Some(Status::Completed));
}

#[test]
fn a_version_that_exists_cannot_be_reported_as_gone() {
    let mut source = Source::new(&[rule("t", "")]);
    let version = source.put("k");
    source.serve(vec![report(&source.entries("t")[0], Sent::Gone)]);
    assert_eq!((source.entries("t").len(), source.status("k", version)), (1, Some(Status::Failed)));
}

#[test]
fn versions_with_a_customer_key_and_a_lifecycles_markers_are_not_queued() {
    let mut source = Source::new(&[rule("t", "")]);
    source.put_with("k", vec![(Label::Encryption, Bytes::from_static(&[1, 2]))]);
    let marked = source.delete("k", VersionSelector::Current, Origin::Lifecycle);
    assert!(matches!(marked, Ok(Deletion::Marked { .. })));
    assert_eq!(source.entries("t"), []);
    source.put("k");
    assert_eq!(source.delete("k", VersionSelector::Current, Origin::Lifecycle), Err(Rejection::InUse));
}

#[test]
fn a_lifecycle_spares_an_existing_version_until_it_is_scanned_and_sent() {
    let mut source = Source::new(&[]);
    let old = VersionSelector::Noncurrent(source.put("k"));
    source.put("k");
    source.configure(&[Rule { existing_objects: true, ..rule("t", "") }]).unwrap();
    loop {
        assert_eq!(source.delete("k", old, Origin::Lifecycle), Err(Rejection::InUse));
        if !source.scan(1) {
            break;
        }
    }
    source.serve(source.entries("t").iter().map(done).collect());
    assert!(matches!(source.delete("k", old, Origin::Lifecycle), Ok(Deletion::Removed { .. })));
}

#[test]
fn a_replica_is_refused_unless_versioning_is_enabled() {
    let mut source = Source::new(&[]);
    source.0.set(Setting::Versioning, Some(b"Suspended")).unwrap();
    let null = source.put("k");
    let (owner, marker) = (UserId::default(), replica("s", 2));
    let mark = ReplicationCommand::Mark { bucket: BUCKET, key: "k".into(), owner, replica: marker };
    assert_eq!(receive(&mut source, &replica("s", 1)), Err(Rejection::Invalid));
    assert_eq!(source.run(mark), Err(Rejection::Invalid));
    assert!(source.record("k", null).is_some());
}

#[test]
fn copies_and_completed_uploads_are_queued_and_inherit_no_status() {
    let mut source = Source::new(&[rule("t", "in/")]);
    let original = source.put("in/a");
    let upload = source.0.create_upload("in/b");
    let part = source.0.put_part("in/b", upload, 1, &[5]);
    source.0.complete("in/b", upload, vec![part], 5).unwrap();
    for (key, status) in [("in/c", Some(Status::Pending)), ("out", None)] {
        let copy = Command::CopyObject {
            source_bucket: BUCKET,
            source_key: "in/a".into(),
            source_version: original,
            bucket: BUCKET,
            key: key.into(),
            condition: WriteCondition::Always,
            owner: UserId::default(),
            attributes: None,
            labels: vec![(Label::Replication, Status::Completed.encode())],
            inline_id: source.0.id(),
            checksum: None,
        };
        let Ok(Outcome::Version(record)) = source.0.run(copy) else { panic!("the copy failed") };
        assert_eq!(source.status(key, record.version), status);
    }
    assert!(source.entries("t").iter().map(|entry| &entry.id.key).eq(["in/a", "in/b", "in/c"]));
}

#[test]
fn a_restore_queues_its_versions_and_markers() {
    let mut source = Source::new(&[]);
    let old = source.put("a");
    let (name, kind) = ("s".to_owned(), SnapshotKind::Manual);
    let snapshot = HistoryCommand::CreateSnapshot { bucket: BUCKET, name, at: Point::Now, kind, lifetime_ms: None };
    source.0.run(Command::History(Box::new(snapshot))).unwrap();
    let keys = [("a", Some(old)), ("b", None)]
        .map(|(key, old)| CopyKey { key: key.into(), source: old, replaces: Some(source.put(key)) })
        .to_vec();
    source.configure(&[rule("t", "")]).unwrap();
    let (at, owner) = (Point::Snapshot("s".into()), UserId::default());
    let restore = HistoryCommand::Copy { source: BUCKET, at, bucket: BUCKET, owner, keys };
    source.0.run(Command::History(Box::new(restore))).unwrap();
    let entries = source.entries("t");
    assert!(entries.iter().map(|entry| entry.change).eq([Change::Version, Change::DeleteMarker]));
    assert_eq!(source.status("a", entries[0].id.version), Some(Status::Pending));
}

#[test]
fn no_record_outlives_the_rules_or_the_bucket() {
    for deletes_rules in [true, false] {
        let mut source = Source::new(&[rule("t", "")]);
        let versions = ["a", "b", "c"].map(|key| (key, source.put(key)));
        source.serve(vec![done(&source.entries("t")[0])]);
        if deletes_rules {
            source.configure(&[]).unwrap();
            assert!(source.backlogs().iter().map(|backlog| (backlog.entries, backlog.scanning)).eq([(0, true)]));
            while source.scan(1) {}
            assert_eq!(versions.map(|(key, id)| source.status(key, id)), [Some(Status::Completed), None, None]);
        } else {
            for (key, version) in versions {
                source.delete(key, VersionSelector::Id(version), Origin::Request).unwrap();
            }
            source.0.run(Command::SealBucket { bucket: BUCKET }).unwrap();
            let purge = Command::PurgeBucket { bucket: BUCKET, limit: 1 };
            while matches!(source.0.run(purge.clone()).unwrap(), Outcome::Progress { more: true, .. }) {}
        }
        assert_eq!((records(&source), source.backlogs()), (0, Vec::new()));
    }
}

#[test]
fn reading_the_queue_does_not_step_over_what_was_sent() {
    let mut source = Source::new(&[rule("t", "")]);
    // This entry is never sent, so the queue is never empty and its first entry never moves.
    source.put("0");
    for round in 0..30 {
        let put = |number| {
            let command = put_labelled(&mut source.0, &format!("k{number}-{round}"), Vec::new());
            source.0.envelope(command)
        };
        let envelopes = (0..200).map(put).collect();
        source.0.apply(envelopes);
        source.serve(source.page("t", None, 1_000).0.iter().skip(1).map(done).collect());
    }
    let cost = comparisons(|| assert_eq!((source.entries("t").len(), source.backlogs()[0].entries), (1, 1)));
    assert!(cost < 3_000, "{cost} comparisons after 6,000 entries");
}

#[test]
fn a_replica_is_stored_once_and_not_sent_on() {
    let mut source = Source::new(&[Rule { existing_objects: true, ..rule("t", "") }]);
    let Ok(Outcome::Version(first)) = receive(&mut source, &replica("s", 2)) else { panic!("not stored") };
    let status = Some(Status::Replica { origin: replica("s", 2).origin });
    assert_eq!((first.modified_ms, source.status("k", first.version)), (5, status.clone()));
    let mark = ReplicationCommand::Mark {
        bucket: BUCKET,
        key: "k".into(),
        owner: UserId::default(),
        replica: replica("s", 3),
    };
    let Ok(Outcome::Deletions(marked)) = source.run(mark.clone()) else { panic!("not marked") };
    let [Ok(Deletion::Marked { version: marker, .. })] = marked[..] else { panic!("{marked:?}") };
    // Another source's version numbers are unrelated.
    assert!(matches!(receive(&mut source, &replica("other", 1)), Ok(Outcome::Version(_))));

    assert_eq!(source.run(mark), Ok(Outcome::AlreadyReplicated(Some(marker))));
    assert_eq!(receive(&mut source, &replica("s", 2)), Ok(Outcome::AlreadyReplicated(Some(first.version))));
    assert_eq!(receive(&mut source, &replica("s", 1)), Ok(Outcome::AlreadyReplicated(None)));
    assert_eq!(receive(&mut source, &replica("", 9)), Err(Rejection::Invalid));
    source.toggle_tag("k", first.version);
    while source.scan(10) {}
    assert_eq!((source.entries("t"), source.status("k", first.version)), (Vec::new(), status));
    assert_eq!(source.0.statistics().objects, 2);
}

#[test]
fn the_upload_of_a_repeated_replica_is_aborted() {
    let mut source = Source::new(&[]);
    let outcomes = [(); 2].map(|()| {
        let upload = source.0.upload_id();
        let mut create = create_upload("k", upload);
        let Command::CreateUpload { attributes, .. } = &mut create else { panic!("{create:?}") };
        attributes.set_label(Label::Replication, Some(replica("s", 1).encode()));
        source.0.run(create).unwrap();
        let part = source.0.put_part("k", upload, 1, &[5]);
        source.0.complete("k", upload, vec![part], 5).unwrap()
    });
    let [Outcome::Version(first), second] = &outcomes else { panic!("{outcomes:?}") };
    assert_eq!(*second, Outcome::AlreadyReplicated(Some(first.version)));
    assert_eq!(source.status("k", first.version).map(|status| status.name()), Some("REPLICA"));
    assert_eq!((source.0.statistics().objects, source.0.statistics().open_uploads), (1, 0));
    check(&source.0.store);
}
