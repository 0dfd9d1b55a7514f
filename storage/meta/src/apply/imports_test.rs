use bytes::Bytes;
use cairn_storage_api::meta::command::{Command, CommandEnvelope, LockChange, WriteCondition};
use cairn_storage_api::meta::history::{HistoryCommand, HistoryPoint, SnapshotKind};
use cairn_storage_api::meta::query::{ByteSelection, Query, QueryResponse};
use cairn_storage_api::meta::record::{BucketSetting, ETag, EventAuthor, Quota};
use cairn_storage_base::types::{ClusterLevel, UserId};

use super::*;
use crate::check::check_invariants;
use crate::testing::{BUCKET, GroupRig, etag};

fn group_at_level_8() -> GroupRig {
    let mut rig = GroupRig::with_bucket();
    rig.apply_command(Command::SetLevel { level: ClusterLevel::V8 }).unwrap();
    rig
}

fn current(rig: &GroupRig) -> VersionRecord {
    rig.read_object("k", ByteSelection::Nothing, 0).unwrap().0
}

fn put_version(rig: &mut GroupRig) -> VersionRecord {
    rig.put_chunked_object("k", &[4, 5]);
    current(rig)
}

/// Uploads one part of `size` bytes to replace `old`, and returns the completion.
fn upload_replacement(rig: &mut GroupRig, old: &VersionRecord, size: u32, kind: ReplacementKind) -> CompleteImport {
    let (bucket, key, upload) = (BUCKET, "k".to_owned(), rig.next_upload_id());
    let mut attributes = ObjectAttributes::default();
    attributes.set_label(VersionLabel::Replaces, Some(ReplacedVersion::from_record(old).encode()));
    let owner = UserId([1; 16]);
    rig.apply_command(Command::CreateUpload { bucket, key: key.clone(), upload, owner, attributes, checksum: None })
        .unwrap();
    CompleteImport {
        bucket,
        key,
        upload,
        condition: WriteCondition::Always,
        parts: vec![rig.upload_part("k", upload, 1, &[size])],
        manifest: rig.next_manifest_id(),
        size: size.into(),
        etag: old.etag,
        checksum: None,
        request_digest: [0; 32],
        has_foreign_etag: false,
        replacement: Some(kind),
    }
}

fn complete(rig: &mut GroupRig, import: CompleteImport) -> Result<VersionRecord, Rejection> {
    let author = Some(Box::new(EventAuthor::default()));
    let envelope = CommandEnvelope { author, ..rig.next_envelope(Command::CompleteImport(Box::new(import))) };
    let result = rig.apply(vec![envelope]).remove(0);
    check_invariants(&rig.store);
    result.map(|outcome| if let CommandOutcome::Version(record) = outcome { *record } else { panic!("{outcome:?}") })
}

#[test]
fn a_replacement_changes_only_the_body_at_a_full_quota_and_emits_no_event() {
    for (is_current, has_snapshot) in [(true, false), (true, true), (false, false), (false, true)] {
        let mut rig = group_at_level_8();
        let old = put_version(&mut rig);
        if has_snapshot {
            let (name, at, kind) = ("s".to_owned(), HistoryPoint::Now, SnapshotKind::Manual);
            let snapshot = HistoryCommand::CreateSnapshot { bucket: BUCKET, name, at, kind, lifetime_ms: None };
            rig.apply_command(Command::History(Box::new(snapshot))).unwrap();
        }
        if !is_current {
            rig.set_setting(BucketSetting::Versioning, Some(b"Enabled")).unwrap();
            put_version(&mut rig);
        }
        let quota = Some(Quota { bytes: Some(1), objects: Some(1) });
        rig.apply_command(Command::SetQuota { bucket: BUCKET, quota }).unwrap();
        let rules = br#"[{"id": "all", "target": "t", "events": ["s3:ObjectCreated:*"]}]"#;
        rig.set_setting(BucketSetting::Notification, Some(rules)).unwrap();
        let (newest, manifests) = (current(&rig), rig.statistics().manifests);

        let import = upload_replacement(&mut rig, &old, 9, ReplacementKind::Overwrite);
        let expected = VersionRecord { body: StoredBody::Manifest(import.manifest), ..old };
        assert_eq!(complete(&mut rig, import), Ok(expected.clone()));
        assert_eq!(current(&rig), if is_current { expected } else { newest });
        assert_eq!(rig.query(Query::EventQueues), QueryResponse::EventQueues(Vec::new()));
        rig.collect_all_garbage(10, 0);
        check_invariants(&rig.store);
        // The new body and its part, less the old body unless the snapshot holds it.
        assert_eq!(rig.statistics().manifests, manifests + 2 - u64::from(!has_snapshot));
    }
}

#[test]
fn a_version_that_changed_after_the_upload_began_is_left_alone() {
    let changes: [fn(&mut GroupRig); 3] = [
        |rig| drop(rig.delete_object("k").unwrap()),
        |rig| drop(put_version(rig)),
        |rig| {
            let old = current(rig);
            let other = upload_replacement(rig, &old, 9, ReplacementKind::Repair);
            complete(rig, other).unwrap();
        },
    ];
    for change in changes {
        let mut rig = group_at_level_8();
        let old = put_version(&mut rig);
        let import = upload_replacement(&mut rig, &old, 9, ReplacementKind::Repair);
        change(&mut rig);
        let before = rig.read_object("k", ByteSelection::All, 9);
        assert_eq!(complete(&mut rig, import), Err(Rejection::PreconditionFailed));
        assert_eq!(rig.read_object("k", ByteSelection::All, 9), before);
    }
}

#[test]
fn a_replacement_has_the_same_size_and_never_becomes_a_new_version() {
    let mut rig = group_at_level_8();
    let old = put_version(&mut rig);
    let import = upload_replacement(&mut rig, &old, 8, ReplacementKind::Repair);
    assert_eq!(complete(&mut rig, import.clone()), Err(Rejection::Invalid));
    assert_eq!(rig.complete_upload("k", import.upload, import.parts, 8), Err(Rejection::Invalid));
}

#[test]
fn only_a_repair_replaces_a_locked_version() {
    let mut rig = group_at_level_8();
    rig.set_setting(BucketSetting::Versioning, Some(b"Enabled")).unwrap();
    rig.set_setting(BucketSetting::ObjectLock, Some(b"{}")).unwrap();
    let old = put_version(&mut rig);
    let import = upload_replacement(&mut rig, &old, 9, ReplacementKind::Overwrite);
    let (key, change) = ("k".to_owned(), LockChange::LegalHold(true));
    rig.apply_command(Command::SetLock { bucket: BUCKET, key, version: old.version, change, bypass: false }).unwrap();
    let locked = current(&rig).attributes;
    assert_eq!(complete(&mut rig, import.clone()), Err(Rejection::Locked));
    let repair = CompleteImport { replacement: Some(ReplacementKind::Repair), ..import };
    assert_eq!(complete(&mut rig, repair).unwrap().attributes, locked);
}

#[test]
fn a_new_etag_keeps_the_lineage_and_the_last_replacement_decides_whether_it_is_foreign() {
    let mut rig = group_at_level_8();
    let lineage = Lineage::from_record(&put_version(&mut rig));
    for has_foreign_etag in [true, false] {
        let old = current(&rig);
        let import = upload_replacement(&mut rig, &old, 9, ReplacementKind::Overwrite);
        let etag = ETag { md5: [7; 16], ..etag(0) };
        let new = complete(&mut rig, CompleteImport { etag, has_foreign_etag, ..import }).unwrap();
        assert_eq!((new.etag, Lineage::from_record(&new)), (etag, lineage));
        assert_eq!(new.attributes.label(VersionLabel::ForeignETag).cloned(), has_foreign_etag.then(Bytes::new));
    }
}
