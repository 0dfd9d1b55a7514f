//! Tests of single behaviours of the queue and of receiving replicas.

use bytes::Bytes;
use cairn_storage_api::meta::command::{Command, CommandOutcome, DeleteOutcome, LockChange, Rejection, WriteCondition};
use cairn_storage_api::meta::history::{CopyKey, HistoryCommand, HistoryPoint, SnapshotKind};
use cairn_storage_api::meta::record::{BucketSetting, EventOrigin, VersionLabel, VersionSelector};
use cairn_storage_api::meta::replication::{
    REPLICATION_LEASE_MS, ReplicaProvenance, ReplicationChange, ReplicationCommand, ReplicationRule, ReplicationStatus,
    SendOutcome,
};
use cairn_storage_base::types::{UserId, VersionId};

use super::testing::{TestSourceBucket, labelled_put_command, new_send_report, rule, success_report};
use crate::check::check_invariants;
use crate::schema::{MetaCf, MetaTable};
use crate::testing::{BUCKET, GroupRig, count_key_comparisons, create_upload_command, dump_records};

fn count_replication_records(source: &TestSourceBucket) -> usize {
    let tables = [MetaTable::Replicated as u8, MetaTable::ReplicationRecords as u8];
    dump_records(&source.0.store)
        .keys()
        .filter(|(cf, key)| *cf == MetaCf::General as u8 && tables.contains(&key[0]))
        .count()
}

fn replica_provenance(source: &str, log_index: u64) -> ReplicaProvenance {
    ReplicaProvenance { origin: format!("{source}/{}", VersionId { log_index, position: 0 }), modified_ms: Some(5) }
}

fn receive_replica(source: &mut TestSourceBucket, replica: &ReplicaProvenance) -> Result<CommandOutcome, Rejection> {
    let command = labelled_put_command(&mut source.0, "k", vec![(VersionLabel::Replication, replica.encode())]);
    source.0.apply_command(command)
}

#[test]
fn rules_need_versioning_and_keep_it_enabled() {
    let mut source = TestSourceBucket::new(&[rule("t", "")]);
    assert_eq!(source.0.set_setting(BucketSetting::Versioning, Some(b"Suspended")), Err(Rejection::Invalid));
    assert_eq!(source.0.set_setting(BucketSetting::Replication, Some(b"garbage")), Err(Rejection::Invalid));
    source.configure(&[]).unwrap();
    source.0.set_setting(BucketSetting::Versioning, Some(b"Suspended")).unwrap();
    assert_eq!(source.configure(&[rule("t", "")]), Err(Rejection::Invalid));
    source.put("k");
    assert_eq!(count_replication_records(&source), 0);
}

#[test]
fn a_replica_needs_cluster_level_4() {
    let mut source = TestSourceBucket(GroupRig::with_bucket());
    assert_eq!(receive_replica(&mut source, &replica_provenance("s", 1)), Err(Rejection::LevelTooLow));
}

#[test]
fn one_process_holds_the_lease_until_it_lapses() {
    let mut source = TestSourceBucket::new(&[rule("t", "")]);
    let other = ReplicationCommand::Serve { bucket: BUCKET, server: 2, reports: Vec::new() };
    source.submit_reports(Vec::new());
    assert_eq!(source.run(other.clone()), Err(Rejection::InUse));
    source.0.now += REPLICATION_LEASE_MS;
    assert_eq!(source.run(other), Ok(CommandOutcome::Done));
}

#[test]
fn a_lock_that_changes_during_an_attempt_is_sent_afterwards() {
    let mut source =
        TestSourceBucket::new(&[ReplicationRule { storage_class: Some("GLACIER".into()), ..rule("t", "") }]);
    source.0.set_setting(BucketSetting::ObjectLock, Some(b"{}")).unwrap();
    let version = source.put("k");
    let first = source.queue_entries("t").remove(0);
    assert_eq!(first.storage_class.as_deref(), Some("GLACIER"));
    let change = LockChange::LegalHold(true);
    source
        .0
        .apply_command(Command::SetLock { bucket: BUCKET, key: "k".into(), version, change, bypass: false })
        .unwrap();
    source.submit_reports(vec![success_report(&first), success_report(&first)]);
    let second = source.queue_entries("t").remove(0);
    assert_eq!(
        (second.change, &second.remote_version),
        (ReplicationChange::Metadata, &Some(format!("remote {version}")))
    );
    assert_eq!(source.status("k", version), Some(ReplicationStatus::Pending));
    source.submit_reports(vec![success_report(&second)]);
    assert_eq!(source.status("k", version), Some(ReplicationStatus::Completed));
}

#[test]
fn a_version_that_exists_cannot_be_reported_as_gone() {
    let mut source = TestSourceBucket::new(&[rule("t", "")]);
    let version = source.put("k");
    source.submit_reports(vec![new_send_report(&source.queue_entries("t")[0], SendOutcome::Gone)]);
    assert_eq!((source.queue_entries("t").len(), source.status("k", version)), (1, Some(ReplicationStatus::Failed)));
}

#[test]
fn versions_with_a_customer_key_and_a_lifecycles_markers_are_not_queued() {
    let mut source = TestSourceBucket::new(&[rule("t", "")]);
    source.put_with("k", vec![(VersionLabel::Encryption, Bytes::from_static(&[1, 2]))]);
    let marked = source.delete("k", VersionSelector::Current, EventOrigin::Lifecycle);
    assert!(matches!(marked, Ok(DeleteOutcome::Marked { .. })));
    assert_eq!(source.queue_entries("t"), []);
    source.put("k");
    assert_eq!(source.delete("k", VersionSelector::Current, EventOrigin::Lifecycle), Err(Rejection::InUse));
}

#[test]
fn a_lifecycle_spares_an_existing_version_until_it_is_scanned_and_sent() {
    let mut source = TestSourceBucket::new(&[]);
    let old = VersionSelector::Noncurrent(source.put("k"));
    source.put("k");
    source.configure(&[ReplicationRule { existing_objects: true, ..rule("t", "") }]).unwrap();
    loop {
        assert_eq!(source.delete("k", old, EventOrigin::Lifecycle), Err(Rejection::InUse));
        if !source.scan_step(1) {
            break;
        }
    }
    source.submit_reports(source.queue_entries("t").iter().map(success_report).collect());
    assert!(matches!(source.delete("k", old, EventOrigin::Lifecycle), Ok(DeleteOutcome::Removed { .. })));
}

#[test]
fn a_replica_is_refused_unless_versioning_is_enabled() {
    let mut source = TestSourceBucket::new(&[]);
    source.0.set_setting(BucketSetting::Versioning, Some(b"Suspended")).unwrap();
    let null = source.put("k");
    let owner = UserId::default();
    let marker = replica_provenance("s", 2);
    let mark = ReplicationCommand::Mark { bucket: BUCKET, key: "k".into(), owner, replica: marker };
    assert_eq!(receive_replica(&mut source, &replica_provenance("s", 1)), Err(Rejection::Invalid));
    assert_eq!(source.run(mark), Err(Rejection::Invalid));
    assert!(source.record("k", null).is_some());
}

#[test]
fn copies_and_completed_uploads_are_queued_and_inherit_no_status() {
    let mut source = TestSourceBucket::new(&[rule("t", "in/")]);
    let original = source.put("in/a");
    let upload = source.0.start_upload("in/b");
    let part = source.0.upload_part("in/b", upload, 1, &[5]);
    source.0.complete_upload("in/b", upload, vec![part], 5).unwrap();
    for (key, status) in [("in/c", Some(ReplicationStatus::Pending)), ("out", None)] {
        let copy = Command::CopyObject {
            source_bucket: BUCKET,
            source_key: "in/a".into(),
            source_version: original,
            bucket: BUCKET,
            key: key.into(),
            condition: WriteCondition::Always,
            owner: UserId::default(),
            attributes: None,
            labels: vec![(VersionLabel::Replication, ReplicationStatus::Completed.encode())],
            inline_id: source.0.next_manifest_id(),
            checksum: None,
        };
        let Ok(CommandOutcome::Version(record)) = source.0.apply_command(copy) else { panic!("the copy failed") };
        assert_eq!(source.status(key, record.version), status);
    }
    assert!(source.queue_entries("t").iter().map(|entry| &entry.id.key).eq(["in/a", "in/b", "in/c"]));
}

#[test]
fn a_restore_queues_its_versions_and_markers() {
    let mut source = TestSourceBucket::new(&[]);
    let old = source.put("a");
    let name = "s".to_owned();
    let kind = SnapshotKind::Manual;
    let snapshot =
        HistoryCommand::CreateSnapshot { bucket: BUCKET, name, at: HistoryPoint::Now, kind, lifetime_ms: None };
    source.0.apply_command(Command::History(Box::new(snapshot))).unwrap();
    let keys = [("a", Some(old)), ("b", None)]
        .map(|(key, old)| CopyKey { key: key.into(), source: old, replaces: Some(source.put(key)) })
        .to_vec();
    source.configure(&[rule("t", "")]).unwrap();
    let at = HistoryPoint::Snapshot("s".into());
    let owner = UserId::default();
    let restore = HistoryCommand::Copy { source: BUCKET, at, bucket: BUCKET, owner, keys };
    source.0.apply_command(Command::History(Box::new(restore))).unwrap();
    let entries = source.queue_entries("t");
    assert!(entries.iter().map(|entry| entry.change).eq([ReplicationChange::Version, ReplicationChange::DeleteMarker]));
    assert_eq!(source.status("a", entries[0].id.version), Some(ReplicationStatus::Pending));
}

#[test]
fn no_record_outlives_the_rules_or_the_bucket() {
    for deletes_rules in [true, false] {
        let mut source = TestSourceBucket::new(&[rule("t", "")]);
        let versions = ["a", "b", "c"].map(|key| (key, source.put(key)));
        source.submit_reports(vec![success_report(&source.queue_entries("t")[0])]);
        if deletes_rules {
            source.configure(&[]).unwrap();
            assert!(source.backlogs().iter().map(|backlog| (backlog.entries, backlog.scanning)).eq([(0, true)]));
            while source.scan_step(1) {}
            assert_eq!(
                versions.map(|(key, id)| source.status(key, id)),
                [Some(ReplicationStatus::Completed), None, None]
            );
        } else {
            for (key, version) in versions {
                source.delete(key, VersionSelector::Id(version), EventOrigin::Request).unwrap();
            }
            source.0.apply_command(Command::SealBucket { bucket: BUCKET }).unwrap();
            let purge = Command::PurgeBucket { bucket: BUCKET, limit: 1 };
            while matches!(source.0.apply_command(purge.clone()).unwrap(), CommandOutcome::Progress { more: true, .. })
            {
            }
        }
        assert_eq!((count_replication_records(&source), source.backlogs()), (0, Vec::new()));
    }
}

#[test]
fn reading_the_queue_does_not_scan_tombstones_of_sent_entries() {
    let mut source = TestSourceBucket::new(&[rule("t", "")]);
    // This entry is never sent, so the queue is never empty and its first entry never moves.
    source.put("0");
    for round in 0..30 {
        let put = |number| {
            let command = labelled_put_command(&mut source.0, &format!("k{number}-{round}"), Vec::new());
            source.0.next_envelope(command)
        };
        let envelopes = (0..200).map(put).collect();
        source.0.apply(envelopes);
        source.submit_reports(source.queue_page("t", None, 1_000).0.iter().skip(1).map(success_report).collect());
    }
    let cost =
        count_key_comparisons(|| assert_eq!((source.queue_entries("t").len(), source.backlogs()[0].entries), (1, 1)));
    assert!(cost < 3_000, "{cost} comparisons after 6,000 entries");
}

#[test]
fn a_replica_is_stored_once_and_not_forwarded() {
    let mut source = TestSourceBucket::new(&[ReplicationRule { existing_objects: true, ..rule("t", "") }]);
    let Ok(CommandOutcome::Version(first)) = receive_replica(&mut source, &replica_provenance("s", 2)) else {
        panic!("not stored")
    };
    let status = Some(ReplicationStatus::Replica { origin: replica_provenance("s", 2).origin });
    assert_eq!((first.modified_ms, source.status("k", first.version)), (5, status.clone()));
    let mark = ReplicationCommand::Mark {
        bucket: BUCKET,
        key: "k".into(),
        owner: UserId::default(),
        replica: replica_provenance("s", 3),
    };
    let Ok(CommandOutcome::Deletions(marked)) = source.run(mark.clone()) else { panic!("not marked") };
    let [Ok(DeleteOutcome::Marked { version: marker, .. })] = marked[..] else { panic!("{marked:?}") };
    // Another source's version numbers are unrelated.
    assert!(matches!(receive_replica(&mut source, &replica_provenance("other", 1)), Ok(CommandOutcome::Version(_))));

    assert_eq!(source.run(mark), Ok(CommandOutcome::AlreadyReplicated(Some(marker))));
    assert_eq!(
        receive_replica(&mut source, &replica_provenance("s", 2)),
        Ok(CommandOutcome::AlreadyReplicated(Some(first.version)))
    );
    assert_eq!(receive_replica(&mut source, &replica_provenance("s", 1)), Ok(CommandOutcome::AlreadyReplicated(None)));
    assert_eq!(receive_replica(&mut source, &replica_provenance("", 9)), Err(Rejection::Invalid));
    source.toggle_tag("k", first.version);
    while source.scan_step(10) {}
    assert_eq!((source.queue_entries("t"), source.status("k", first.version)), (Vec::new(), status));
    assert_eq!(source.0.statistics().objects, 2);
}

#[test]
fn the_upload_of_a_repeated_replica_is_aborted() {
    let mut source = TestSourceBucket::new(&[]);
    let outcomes = [(); 2].map(|()| {
        let upload = source.0.next_upload_id();
        let mut create = create_upload_command("k", upload);
        let Command::CreateUpload { attributes, .. } = &mut create else { panic!("{create:?}") };
        attributes.set_label(VersionLabel::Replication, Some(replica_provenance("s", 1).encode()));
        source.0.apply_command(create).unwrap();
        let part = source.0.upload_part("k", upload, 1, &[5]);
        source.0.complete_upload("k", upload, vec![part], 5).unwrap()
    });
    let [CommandOutcome::Version(first), second] = &outcomes else { panic!("{outcomes:?}") };
    assert_eq!(*second, CommandOutcome::AlreadyReplicated(Some(first.version)));
    assert_eq!(source.status("k", first.version).map(|status| status.header_value()), Some("REPLICA"));
    assert_eq!((source.0.statistics().objects, source.0.statistics().open_uploads), (1, 0));
    check_invariants(&source.0.store);
}
