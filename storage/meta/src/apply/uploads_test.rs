use bytes::Bytes;
use cairn_storage_api::meta::command::Command;
use cairn_storage_api::meta::query::{ByteSelection, Query, QueryResponse, UploadState};
use cairn_storage_api::meta::record::{
    BucketObjectLock, BucketSetting, DefaultRetention, LockMode, Retention, RetentionPeriod, VersionLock,
};
use cairn_storage_base::types::ClusterLevel;

use super::*;
use crate::check::check_invariants;
use crate::testing::{
    BUCKET, GroupRig, chunked_body, complete_upload_command, create_upload_command, put_part_command,
};

fn upload_state(rig: &GroupRig, key: &str, upload: UploadId) -> UploadState {
    match rig.query(Query::Upload { bucket: BUCKET, key: key.to_owned(), upload }) {
        QueryResponse::Upload { upload, .. } => upload,
        other => panic!("{other:?}"),
    }
}

fn part_numbers(rig: &GroupRig, upload: UploadId, after: u16, limit: u32) -> (Vec<u16>, bool) {
    match rig.query(Query::Parts { bucket: BUCKET, key: "k".to_owned(), upload, after, limit }) {
        QueryResponse::Parts { parts, more, .. } => (parts.iter().map(|part| part.number).collect(), more),
        other => panic!("{other:?}"),
    }
}

#[test]
fn parts_are_listed_by_number_and_a_second_one_replaces_the_first() {
    let mut rig = GroupRig::with_bucket();
    let upload = rig.start_upload("k");
    for number in [300, 2, 10_000, 1, 2] {
        rig.upload_part("k", upload, number, &[5]);
    }
    assert_eq!(part_numbers(&rig, upload, 0, 10), (vec![1, 2, 300, 10_000], false));
    assert_eq!(part_numbers(&rig, upload, 1, 2), (vec![2, 300], true));
    assert_eq!(part_numbers(&rig, upload, 300, 1), (vec![10_000], false));
    assert_eq!(part_numbers(&rig, upload, 0, 0), (vec![], false));
    assert_eq!(rig.statistics().garbage_manifests, 1);
    check_invariants(&rig.store);
}

#[test]
fn a_part_is_refused_without_its_upload_or_out_of_bounds() {
    let mut rig = GroupRig::with_bucket();
    let upload = rig.start_upload("k");
    let id = rig.next_manifest_id();
    assert_eq!(rig.apply_command(put_part_command("other", upload, 1, id, &[5])), Err(Rejection::NoSuchUpload));
    assert_eq!(rig.apply_command(put_part_command("k", UploadId([1; 16]), 1, id, &[5])), Err(Rejection::NoSuchUpload));
    assert_eq!(rig.apply_command(put_part_command("k", upload, 0, id, &[5])), Err(Rejection::Invalid));
    assert_eq!(rig.apply_command(put_part_command("k", upload, 10_001, id, &[5])), Err(Rejection::Invalid));
    let with_body = |body| {
        let mut command = put_part_command("k", upload, 1, id, &[5]);
        if let Command::PutPart { body: slot, .. } = &mut command {
            *slot = body;
        }
        command
    };
    let inline = NewBody::Inline { id, bytes: vec![0; 5].into() };
    assert_eq!(rig.apply_command(with_body(inline)), Err(Rejection::Invalid));
    let (other, _) = chunked_body(ManifestId([3; 16]), &[5]);
    assert_eq!(rig.apply_command(with_body(other)), Err(Rejection::Invalid), "the id differs from the body's");
    assert!(rig.apply_command(put_part_command("k", upload, 1, id, &[5])).is_ok());
    assert_eq!(rig.apply_command(create_upload_command("k", upload)), Err(Rejection::Exists));
    check_invariants(&rig.store);
}

#[test]
fn complete_takes_over_the_listed_parts_and_releases_the_others() {
    let mut rig = GroupRig::with_bucket();
    rig.put_chunked_object("k", &[1]);
    let upload = rig.start_upload("k");
    let first = rig.upload_part("k", upload, 1, &[5, 6]);
    rig.upload_part("k", upload, 2, &[9]);
    let third = rig.upload_part("k", upload, 3, &[7]);
    let Ok(CommandOutcome::Version(record)) = rig.complete_upload("k", upload, vec![first, third], 18) else {
        panic!()
    };
    assert_eq!((record.size, record.owner), (18, UserId([9; 16])));
    assert_eq!(rig.read_spans("k", ByteSelection::All, 10).len(), 3);
    let statistics = rig.statistics();
    assert_eq!((statistics.open_uploads, statistics.garbage_manifests), (0, 2));
    let UploadState::Completed(completed) = upload_state(&rig, "k", upload) else { panic!() };
    assert_eq!((completed.version, completed.size), (record.version, 18));
    check_invariants(&rig.store);

    rig.now += 1;
    rig.collect_all_garbage(100, 0);
    assert_eq!(check_invariants(&rig.store), 3);
    rig.delete_object("k").unwrap();
    rig.collect_all_garbage(1, 0);
    assert_eq!(check_invariants(&rig.store), 0);
}

#[test]
fn complete_with_a_changed_part_leaves_the_upload_open() {
    let mut rig = GroupRig::with_bucket();
    let upload = rig.start_upload("k");
    let old = rig.upload_part("k", upload, 1, &[5]);
    let new = rig.upload_part("k", upload, 1, &[5]);
    let second = rig.upload_part("k", upload, 2, &[6]);
    let missing = CompletedPartRef { number: 3, id: second.id };
    for (parts, size) in [(vec![old], 5), (vec![old, second], 11), (vec![new, second, missing], 17)] {
        assert_eq!(rig.complete_upload("k", upload, parts, size), Err(Rejection::UploadChanged));
    }
    assert_eq!(rig.complete_upload("k", upload, vec![new, second], 10), Err(Rejection::Invalid), "a wrong size");
    assert_eq!(rig.complete_upload("k", upload, vec![second, new], 11), Err(Rejection::Invalid), "a wrong order");
    assert_eq!(rig.complete_upload("k", upload, vec![new, new], 10), Err(Rejection::Invalid), "a part twice");
    assert_eq!(rig.complete_upload("k", upload, vec![], 0), Err(Rejection::Invalid));
    assert!(matches!(upload_state(&rig, "k", upload), UploadState::Open(_)));
    assert!(rig.list_keys().is_empty());
    check_invariants(&rig.store);
    assert!(rig.complete_upload("k", upload, vec![new, second], 11).is_ok());
    assert_eq!(rig.complete_upload("k", upload, vec![new, second], 11), Err(Rejection::NoSuchUpload));
}

#[test]
fn a_condition_that_fails_at_complete_leaves_the_upload_open() {
    let mut rig = GroupRig::with_bucket();
    rig.put_bytes("k", b"here");
    let upload = rig.start_upload("k");
    let part = rig.upload_part("k", upload, 1, &[5]);
    let mut command = complete_upload_command("k", upload, vec![part], ManifestId([9; 16]), 5);
    if let Command::CompleteUpload { condition, .. } = &mut command {
        *condition = WriteCondition::Absent;
    }
    assert_eq!(rig.apply_command(command), Err(Rejection::PreconditionFailed));
    assert!(matches!(upload_state(&rig, "k", upload), UploadState::Open(_)));
    check_invariants(&rig.store);
}

#[test]
fn an_upload_of_one_empty_part_makes_an_empty_object() {
    let mut rig = GroupRig::with_bucket();
    let upload = rig.start_upload("k");
    let part = rig.upload_part("k", upload, 1, &[]);
    rig.complete_upload("k", upload, vec![part], 0).unwrap();
    assert!(rig.read_spans("k", ByteSelection::All, 10).is_empty());
    assert!(rig.read_spans("k", ByteSelection::Part(1), 10).is_empty());
    check_invariants(&rig.store);
    rig.delete_object("k").unwrap();
    rig.collect_all_garbage(10, 0);
    assert_eq!(rig.statistics().manifests, 0);
}

#[test]
fn the_initiator_is_kept_until_the_upload_completes() {
    let mut rig = GroupRig::with_bucket();
    let upload = rig.next_upload_id();
    let mut create = create_upload_command("k", upload);
    let Command::CreateUpload { attributes, .. } = &mut create else { panic!() };
    attributes.set_label(VersionLabel::Acl, Some(Bytes::from_static(b"acl")));
    attributes.set_label(VersionLabel::Initiator, Some(Bytes::from_static(b"who")));
    rig.apply_command(create).unwrap();
    let UploadState::Open(open) = upload_state(&rig, "k", upload) else { panic!() };
    assert_eq!(open.attributes.label(VersionLabel::Initiator), Some(&Bytes::from_static(b"who")));
    let part = rig.upload_part("k", upload, 1, &[5]);
    let Ok(CommandOutcome::Version(record)) = rig.complete_upload("k", upload, vec![part], 5) else { panic!() };
    assert_eq!(record.attributes.labels, [(VersionLabel::Acl, Bytes::from_static(b"acl"))]);
}

fn create_upload_if(rig: &mut GroupRig, label: Option<Bytes>) -> Result<UploadId, Rejection> {
    let upload = rig.next_upload_id();
    let mut create = create_upload_command("k", upload);
    let Command::CreateUpload { attributes, .. } = &mut create else { panic!() };
    attributes.set_label(VersionLabel::Condition, label);
    rig.apply_command(create).map(|_| upload)
}

#[test]
fn the_condition_of_an_upload_is_evaluated_at_completion() {
    let mut rig = GroupRig::with_bucket();
    rig.apply_command(Command::SetLevel { level: ClusterLevel::V7 }).unwrap();
    let [first, second] = [(); 2].map(|()| create_upload_if(&mut rig, WriteCondition::Absent.to_label()).unwrap());
    let [first_part, second_part] = [first, second].map(|upload| rig.upload_part("k", upload, 1, &[5]));
    let Ok(CommandOutcome::Version(record)) = rig.complete_upload("k", first, vec![first_part], 5) else { panic!() };
    assert_eq!(record.attributes.labels, []);

    assert_eq!(rig.complete_upload("k", second, vec![second_part], 5), Err(Rejection::PreconditionFailed));
    assert!(matches!(upload_state(&rig, "k", second), UploadState::Open(_)));
    rig.delete_object("k").unwrap();
    rig.complete_upload("k", second, vec![second_part], 5).unwrap();
    check_invariants(&rig.store);
}

#[test]
fn the_condition_of_an_upload_needs_level_7_and_a_known_format() {
    let mut rig = GroupRig::with_bucket();
    rig.apply_command(Command::SetLevel { level: ClusterLevel::V6 }).unwrap();
    assert!(create_upload_if(&mut rig, WriteCondition::Absent.to_label()).is_err());
    rig.apply_command(Command::SetLevel { level: ClusterLevel::V7 }).unwrap();
    assert_eq!(create_upload_if(&mut rig, Some(Bytes::from_static(&[2, 1]))), Err(Rejection::Invalid));
    assert!(create_upload_if(&mut rig, Some(Bytes::from_static(&[1, 1]))).is_ok());
}

#[test]
fn abort_releases_all_parts() {
    let mut rig = GroupRig::with_bucket();
    let upload = rig.start_upload("k");
    for number in 1..=5 {
        rig.upload_part("k", upload, number, &[5]);
    }
    let abort = Command::AbortUpload { bucket: BUCKET, key: "k".to_owned(), upload };
    assert_eq!(rig.apply_command(abort.clone()), Ok(CommandOutcome::Done));
    assert_eq!(rig.apply_command(abort), Err(Rejection::NoSuchUpload));
    assert_eq!(upload_state(&rig, "k", upload), UploadState::Unknown);
    let statistics = rig.statistics();
    assert_eq!((statistics.open_uploads, statistics.garbage_manifests), (0, 5));
    check_invariants(&rig.store);
    rig.collect_all_garbage(2, 0);
    assert_eq!(check_invariants(&rig.store), 0);
}

#[test]
fn a_completed_upload_is_remembered_for_a_day() {
    let mut rig = GroupRig::with_bucket();
    let upload = rig.start_upload("k");
    let part = rig.upload_part("k", upload, 1, &[5]);
    rig.complete_upload("k", upload, vec![part], 5).unwrap();
    let day = 24 * 60 * 60 * 1000;
    rig.now += day - 1;
    rig.collect_all_garbage(10, day);
    assert!(matches!(upload_state(&rig, "k", upload), UploadState::Completed(_)));
    rig.now += 1;
    rig.collect_all_garbage(10, day);
    assert_eq!(upload_state(&rig, "k", upload), UploadState::Unknown);
    check_invariants(&rig.store);
}

/// As for any version, the default retention at the time of its creation applies.
#[test]
fn a_multipart_object_gets_the_default_retention_in_force_at_completion() {
    let mut rig = GroupRig::with_bucket();
    rig.set_setting(BucketSetting::Versioning, Some(b"Enabled")).unwrap();
    let complete_with = |rig: &mut GroupRig, explicit: Option<Retention>, default: Option<DefaultRetention>| {
        let upload = rig.next_upload_id();
        let mut create = create_upload_command("k", upload);
        if let Command::CreateUpload { attributes, .. } = &mut create {
            attributes.set_label(VersionLabel::Lock, VersionLock { legal_hold: None, retention: explicit }.encode());
        }
        rig.apply_command(create).unwrap();
        rig.now += 5_000;
        let part = rig.upload_part("k", upload, 1, &[5]);
        rig.set_setting(BucketSetting::ObjectLock, Some(&BucketObjectLock { default }.encode())).unwrap();
        let Ok(CommandOutcome::Version(record)) = rig.complete_upload("k", upload, vec![part], 5) else { panic!() };
        VersionLock::decode_or_lock_forever(record.attributes.label(VersionLabel::Lock)).retention
    };
    let default = DefaultRetention { mode: LockMode::Governance, period: RetentionPeriod::Days(2) };
    assert_eq!(complete_with(&mut rig, None, None), None);
    let by_default = complete_with(&mut rig, None, Some(default));
    assert_eq!(by_default, Some(Retention { mode: LockMode::Governance, until_ms: rig.now + 2 * 86_400_000 }));
    let explicit = Some(Retention { mode: LockMode::Compliance, until_ms: rig.now + 60_000 });
    assert_eq!(complete_with(&mut rig, explicit, Some(default)), explicit);
    assert_eq!(complete_with(&mut rig, None, None), None, "the default was removed meanwhile");
    check_invariants(&rig.store);
}

#[test]
fn the_uploads_of_a_user_are_bounded_until_one_is_closed() {
    let mut rig = GroupRig::with_bucket();
    let create_by_user = |user: u8, upload: u8, max_uploads| Command::CreateUploadBy {
        bucket: BUCKET,
        key: "k".to_owned(),
        upload: UploadId([upload; 16]),
        owner: UserId([9; 16]),
        attributes: ObjectAttributes::default(),
        checksum: None,
        most: max_uploads,
        user: UserId([user; 16]),
        most_of_user: 2,
    };
    let abort = |upload| Command::AbortUpload { bucket: BUCKET, key: "k".to_owned(), upload };
    let uncounted = rig.start_upload("k");
    rig.apply_command(create_by_user(9, 101, 0)).unwrap();
    assert_eq!(
        rig.apply_command(create_by_user(9, 102, 2)),
        Err(Rejection::LimitExceeded),
        "an upload rejected by the bucket's limit does not count"
    );
    rig.apply_command(create_by_user(9, 102, 0)).unwrap();
    rig.apply_command(abort(uncounted)).unwrap();
    assert_eq!(rig.apply_command(create_by_user(9, 103, 0)), Err(Rejection::TooManyUploads));
    rig.apply_command(create_by_user(8, 104, 0)).unwrap();
    rig.apply_command(abort(UploadId([101; 16]))).unwrap();
    rig.apply_command(create_by_user(9, 103, 0)).unwrap();
    check_invariants(&rig.store);
    rig.apply_command(Command::SealBucket { bucket: BUCKET }).unwrap();
    rig.apply_command(Command::PurgeBucket { bucket: BUCKET, limit: 100 }).unwrap();
    check_invariants(&rig.store);
}
