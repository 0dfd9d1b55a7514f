use bytes::Bytes;
use cairn_storage_api::meta::command::{Command, DeleteTarget};
use cairn_storage_api::meta::query::{
    ByteSelection, ListEntry, ListFrom, LocatedBytes, Query, QueryResponse, UploadState, VersionEntry,
};
use cairn_storage_api::meta::record::{ChunkSpan, MAX_LABELS_LEN};
use cairn_storage_base::types::{MAX_CHUNK_LEN, MAX_CHUNKS_PER_BODY, MAX_INLINE_LEN};

use super::*;
use crate::check::check_invariants;
use crate::testing::{BUCKET, GroupRig, chunk_hash, chunked_body, delete_objects_command, etag, put_command};

fn put_if(rig: &mut GroupRig, condition: WriteCondition) -> Result<CommandOutcome, Rejection> {
    let mut command = put_command("k", NewBody::Empty, 0);
    if let Command::PutObject { condition: slot, .. } = &mut command {
        *slot = condition;
    }
    rig.apply_command(command)
}

fn delete_if(
    rig: &mut GroupRig,
    condition: WriteCondition,
    modified_ms: Option<u64>,
    size: Option<u64>,
) -> Result<bool, Rejection> {
    let target = DeleteTarget { key: "k".to_owned(), condition, modified_ms, size };
    match rig.apply_command(Command::DeleteObjects { bucket: BUCKET, targets: vec![target] }) {
        Ok(CommandOutcome::Deleted(mut results)) => results.remove(0),
        other => panic!("{other:?}"),
    }
}

/// Copies `from` onto `to` with the version that is current.
fn copy(rig: &mut GroupRig, from: &str, to: &str) -> Result<CommandOutcome, Rejection> {
    let source_version =
        rig.read_object(from, ByteSelection::Nothing, 0).map(|(record, _)| record.version).unwrap_or_default();
    let inline_id = rig.next_manifest_id();
    rig.apply_command(crate::testing::copy_object_command((from, source_version), to, UserId([8; 16]), inline_id))
}

#[test]
fn put_conditions_are_evaluated_against_the_current_version() {
    let mut rig = GroupRig::with_bucket();
    let matching = WriteCondition::ETag(etag(0));
    assert_eq!(put_if(&mut rig, WriteCondition::Exists), Err(Rejection::NoSuchKey));
    assert_eq!(put_if(&mut rig, matching.clone()), Err(Rejection::NoSuchKey));
    assert!(put_if(&mut rig, WriteCondition::Absent).is_ok());
    assert_eq!(put_if(&mut rig, WriteCondition::Absent), Err(Rejection::PreconditionFailed));
    assert!(put_if(&mut rig, WriteCondition::Exists).is_ok());
    assert!(put_if(&mut rig, matching).is_ok());
    assert_eq!(put_if(&mut rig, WriteCondition::ETag(etag(1))), Err(Rejection::PreconditionFailed));
}

#[test]
fn delete_conditions_are_evaluated_per_target() {
    let mut rig = GroupRig::with_bucket();
    assert_eq!(delete_if(&mut rig, WriteCondition::Always, None, None), Ok(false));
    assert_eq!(delete_if(&mut rig, WriteCondition::Exists, None, None), Err(Rejection::NoSuchKey));
    assert_eq!(delete_if(&mut rig, WriteCondition::Always, None, Some(1)), Err(Rejection::NoSuchKey));
    rig.put_bytes("k", b"12345");
    let time = rig.now;
    assert_eq!(delete_if(&mut rig, WriteCondition::Absent, None, None), Err(Rejection::Invalid));
    let failed = Err(Rejection::PreconditionFailed);
    assert_eq!(delete_if(&mut rig, WriteCondition::ETag(etag(1)), None, None), failed);
    assert_eq!(delete_if(&mut rig, WriteCondition::Always, None, Some(4)), failed);
    assert_eq!(delete_if(&mut rig, WriteCondition::Always, Some(time + 1000), Some(5)), failed);
    assert_eq!(delete_if(&mut rig, WriteCondition::ETag(etag(5)), Some(time / 1000 * 1000), Some(5)), Ok(true));
    check_invariants(&rig.store);
}

#[test]
fn a_thousand_targets_are_deleted_at_once_and_not_one_more() {
    let mut rig = GroupRig::with_bucket();
    let keys: Vec<String> = (0..1001).map(|index| format!("k{index}")).collect();
    for key in &keys {
        rig.put_bytes(key, b"x");
    }
    let mut targets: Vec<&str> = keys.iter().map(String::as_str).collect();
    assert_eq!(rig.apply_command(delete_objects_command(&targets)), Err(Rejection::Invalid));
    targets[999] = targets[0];
    targets.truncate(1000);
    let Ok(CommandOutcome::Deleted(results)) = rig.apply_command(delete_objects_command(&targets)) else { panic!() };
    assert_eq!(results.len(), 1000);
    assert!(results[..999].iter().all(|result| *result == Ok(true)));
    assert_eq!(results[999], Ok(false));
    let mut left = rig.list_keys();
    left.sort();
    assert_eq!(left, ["k1000", "k999"]);
    check_invariants(&rig.store);
}

#[test]
fn overwriting_an_object_releases_its_body() {
    let mut rig = GroupRig::with_bucket();
    rig.put_bytes("k", b"one");
    rig.put_bytes("k", b"two");
    assert_eq!(check_invariants(&rig.store), 0);
    rig.put_chunked_object("k", &[5, 5]);
    assert_eq!(check_invariants(&rig.store), 2);
    rig.put_bytes("k", b"three");
    let statistics = rig.statistics();
    assert_eq!((statistics.objects, statistics.object_bytes), (1, 5));
    assert_eq!((statistics.manifests, statistics.garbage_manifests), (1, 1));
    assert_eq!(check_invariants(&rig.store), 2, "references stand until the manifest is collected");
}

#[test]
fn versions_carry_their_log_position_and_the_state_machine_time() {
    let mut rig = GroupRig::with_bucket();
    let commands = ["a", "b"].map(|key| rig.next_envelope(put_command(key, NewBody::Empty, 0)));
    let results = rig.apply(commands.to_vec());
    let at = |result: &Result<CommandOutcome, Rejection>| match result {
        Ok(CommandOutcome::Version(record)) => (record.version.log_index, record.version.position, record.modified_ms),
        other => panic!("{other:?}"),
    };
    assert_eq!(at(&results[0]), (2, 0, rig.now));
    assert_eq!(at(&results[1]), (2, 1, rig.now));

    // A leader whose clock is behind does not turn the time back.
    let time = rig.now;
    rig.now -= 5000;
    let late = rig.put_object("c", NewBody::Empty, 0);
    assert_eq!(at(&late), (3, 0, time));
}

#[test]
fn a_copy_shares_the_manifest_until_both_are_gone() {
    let mut rig = GroupRig::with_bucket();
    let id = rig.put_chunked_object("k", &[5, 6]);
    copy(&mut rig, "k", "copy").unwrap();
    rig.delete_object("k").unwrap();
    assert_eq!(rig.statistics().garbage_manifests, 0);
    let spans: Vec<_> =
        rig.read_spans("copy", ByteSelection::All, 10).into_iter().map(|ChunkSpan { hash, .. }| hash).collect();
    assert_eq!(spans, [chunk_hash(id, 0), chunk_hash(id, 1)]);
    assert_eq!(check_invariants(&rig.store), 2);
    rig.delete_object("copy").unwrap();
    assert_eq!(rig.statistics().garbage_manifests, 1);
    check_invariants(&rig.store);
}

#[test]
fn a_copy_onto_itself_keeps_the_body() {
    let mut rig = GroupRig::with_bucket();
    rig.put_chunked_object("large", &[5]);
    rig.put_bytes("small", b"small");
    for key in ["large", "small"] {
        copy(&mut rig, key, key).unwrap();
    }
    check_invariants(&rig.store);
    assert_eq!(rig.statistics().garbage_manifests, 0);
    let bytes = rig.read_object("small", ByteSelection::All, 0).unwrap().1;
    assert!(matches!(bytes, LocatedBytes::Inline { bytes, .. } if bytes == Bytes::from_static(b"small")));
}

#[test]
fn a_copy_is_rejected_if_the_source_version_changed() {
    let mut rig = GroupRig::with_bucket();
    assert_eq!(copy(&mut rig, "missing", "copy"), Err(Rejection::SourceChanged));
    rig.put_bytes("k", b"one");
    let seen_version = rig.read_object("k", ByteSelection::Nothing, 0).unwrap().0.version;
    rig.put_bytes("k", b"two");
    let inline_id = rig.next_manifest_id();
    let stale = crate::testing::copy_object_command(("k", seen_version), "copy", UserId([8; 16]), inline_id);
    assert_eq!(rig.apply_command(stale), Err(Rejection::SourceChanged));
    assert_eq!(rig.list_keys(), ["k"]);
}

#[test]
fn chunks_that_were_touched_too_long_ago_are_refused() {
    let mut rig = GroupRig::with_bucket();
    rig.apply_command(Command::SetGrace { grace_ms: 1000 }).unwrap();
    let id = rig.next_manifest_id();
    let put_with_age = |age| {
        let (mut body, size) = chunked_body(id, &[5]);
        if let NewBody::Chunks { oldest_touch_age_ms, .. } = &mut body {
            *oldest_touch_age_ms = age;
        }
        put_command("k", body, size)
    };
    assert_eq!(rig.apply_command(put_with_age(501)), Err(Rejection::TouchTooOld));
    assert_eq!(check_invariants(&rig.store), 0);
    assert!(rig.apply_command(put_with_age(500)).is_ok());
}

#[test]
fn an_invalid_body_is_rejected_and_leaves_nothing() {
    type Change = fn(&mut NewBody);
    fn change(
        change: impl Fn(&mut Vec<u32>, &mut Vec<u32>, &mut Vec<cairn_storage_base::types::DiskId>),
        body: &mut NewBody,
    ) {
        if let NewBody::Chunks { acknowledged, homes, disks, .. } = body {
            change(acknowledged, homes, disks);
        }
    }
    let mut rig = GroupRig::with_bucket();
    let changes: [Change; 6] = [
        |body| change(|acknowledged, _, _| acknowledged.truncate(1), body),
        |body| change(|_, homes, _| homes.push(1), body),
        |body| change(|acknowledged, _, _| acknowledged[0] = 0b1000, body),
        |body| change(|_, homes, _| homes[1] = 1 << 31, body),
        |body| change(|_, _, disks| *disks = vec![cairn_storage_base::types::DiskId([1; 16]); 33], body),
        |body| {
            if let NewBody::Chunks { chunks, .. } = body {
                chunks[0].len -= 1;
            }
        },
    ];
    for change in changes {
        let (mut body, size) = chunked_body(rig.next_manifest_id(), &[5, 6]);
        change(&mut body);
        assert_eq!(rig.put_object("k", body, size), Err(Rejection::Invalid));
    }
    for lens in [vec![], vec![0], vec![MAX_CHUNK_LEN as u32 + 1], vec![1; MAX_CHUNKS_PER_BODY + 1]] {
        let (body, size) = chunked_body(rig.next_manifest_id(), &lens);
        assert_eq!(rig.put_object("k", body, size), Err(Rejection::Invalid));
    }
    for (length, size) in [(0, 0), (5, 6), (MAX_INLINE_LEN + 1, MAX_INLINE_LEN as u64 + 1)] {
        let body = NewBody::Inline { id: rig.next_manifest_id(), bytes: vec![0; length].into() };
        assert_eq!(rig.put_object("k", body, size), Err(Rejection::Invalid));
    }
    assert_eq!(rig.put_object("k", NewBody::Empty, 1), Err(Rejection::Invalid));
    assert_eq!(rig.put_object("", NewBody::Empty, 0), Err(Rejection::Invalid));
    assert_eq!(rig.put_object(&"k".repeat(1025), NewBody::Empty, 0), Err(Rejection::Invalid));
    assert!(rig.put_object(&"k".repeat(1024), NewBody::Empty, 0).is_ok());
    assert_eq!(check_invariants(&rig.store), 0);

    let (body, size) = chunked_body(rig.next_manifest_id(), &vec![1; MAX_CHUNKS_PER_BODY]);
    assert!(rig.put_object("most", body.clone(), size).is_ok());
    assert_eq!(rig.put_object("again", body, size), Err(Rejection::Invalid), "an id is used once");
    assert_eq!(check_invariants(&rig.store), MAX_CHUNKS_PER_BODY);
}

#[test]
fn a_chunk_missing_from_an_assigned_disk_is_queued_for_repair() {
    let mut rig = GroupRig::with_bucket();
    let id = rig.next_manifest_id();
    let (mut body, size) = chunked_body(id, &[1, 2, 3]);
    if let NewBody::Chunks { acknowledged, homes, .. } = &mut body {
        *acknowledged = vec![0b011, 0b111, 0b110];
        *homes = vec![0b111, 0b011, 0b110];
    }
    rig.put_object("k", body, size).unwrap();
    let cairn_storage_api::meta::QueryResponse::Repairs(queue) = rig.query(Query::Repairs { limit: 10 }) else {
        panic!()
    };
    assert_eq!(queue.len(), 1);
    assert_eq!((queue[0].hash, queue[0].queued_ms), (chunk_hash(id, 0), rig.now));
    assert_eq!(
        queue[0].known,
        [cairn_storage_base::types::DiskId([1; 16]), cairn_storage_base::types::DiskId([2; 16])]
    );
    check_invariants(&rig.store);
}

#[test]
fn a_label_is_set_on_the_authorized_version_and_is_not_copied() {
    let mut rig = GroupRig::with_bucket();
    rig.put_bytes("k", b"one");
    let version = rig.read_object("k", ByteSelection::Nothing, 0).unwrap().0.version;
    let set = |version, expected: Option<&'static [u8]>, value: Option<Vec<u8>>| Command::SetLabel {
        bucket: BUCKET,
        key: "k".to_owned(),
        version,
        label: VersionLabel::Acl,
        expected: expected.map(Bytes::from_static),
        value: value.map(Bytes::from),
    };
    let label = |rig: &GroupRig, key: &str| {
        let record = rig.read_object(key, ByteSelection::Nothing, 0).unwrap().0;
        assert_eq!(record.attributes.labels.len(), usize::from(record.attributes.label(VersionLabel::Acl).is_some()));
        record.attributes.label(VersionLabel::Acl).map(|value| value.to_vec())
    };
    assert_eq!(rig.apply_command(set(version, None, Some(b"acl".to_vec()))), Ok(CommandOutcome::Done));
    let stale = set(version, None, Some(b"judged by the one before".to_vec()));
    assert_eq!(rig.apply_command(stale), Err(Rejection::SourceChanged));
    assert_eq!(label(&rig, "k"), Some(b"acl".to_vec()));
    assert_eq!(rig.read_object("k", ByteSelection::Nothing, 0).unwrap().0.version, version, "it is the same version");
    copy(&mut rig, "k", "copy").unwrap();
    assert_eq!(label(&rig, "copy"), None);
    let too_long = vec![7; MAX_LABELS_LEN + 1];
    assert_eq!(rig.apply_command(set(version, Some(b"acl"), Some(too_long))), Err(Rejection::Invalid));
    assert_eq!(label(&rig, "k"), Some(b"acl".to_vec()));
    rig.put_bytes("k", b"two");
    assert_eq!(label(&rig, "k"), None, "another version has its own");
    assert_eq!(rig.apply_command(set(version, None, None)), Err(Rejection::SourceChanged));
    let missing = Command::SetLabel {
        bucket: BUCKET,
        key: "none".to_owned(),
        version,
        label: VersionLabel::Acl,
        expected: None,
        value: None,
    };
    assert_eq!(rig.apply_command(missing), Err(Rejection::NoSuchKey));
}

/// Renames with the versions that are current, unless another source version is given.
fn rename(
    rig: &mut GroupRig,
    (from, to): (&str, &str),
    replaces: RenameOverwrite,
    id: Option<UploadId>,
) -> Result<CommandOutcome, Rejection> {
    let source_version =
        rig.read_object(from, ByteSelection::Nothing, 0).map(|(record, _)| record.version).unwrap_or_default();
    rig.apply_command(Command::RenameObject {
        bucket: BUCKET,
        source_key: from.to_owned(),
        source_version,
        key: to.to_owned(),
        replaces,
        remembered: id.map(|id| (id, [7; 32])),
    })
}

#[test]
fn a_renamed_object_is_unchanged_under_its_new_key() {
    let mut rig = GroupRig::with_bucket();
    rig.put_chunked_object("a", &[5, 5]);
    rig.put_bytes("b", b"in the way");
    let (before, body) = rig.read_object("a", ByteSelection::All, 9).unwrap();
    rig.now += 5_000;
    assert!(rename(&mut rig, ("a", "b"), RenameOverwrite::Anything, None).is_ok());
    assert_eq!(rig.list_keys(), ["b"]);
    let (after, same) = rig.read_object("b", ByteSelection::All, 9).unwrap();
    assert_eq!(same, body);
    assert_ne!(after.version, before.version);
    assert_eq!(VersionRecord { version: before.version, ..after }, before, "the modification time is kept");
    let statistics = rig.statistics();
    assert_eq!((statistics.objects, statistics.object_bytes, statistics.garbage_manifests), (1, 10, 0));
    check_invariants(&rig.store);
}

#[test]
fn a_rename_is_rejected_if_the_source_or_destination_changed() {
    let mut rig = GroupRig::with_bucket();
    rig.put_bytes("a", b"a");
    rig.put_bytes("b", b"b");
    let seen_version = rig.read_object("b", ByteSelection::Nothing, 0).unwrap().0.version;
    let changed = Err(Rejection::SourceChanged);
    assert_eq!(rename(&mut rig, ("none", "c"), RenameOverwrite::Anything, None), changed);
    assert_eq!(rename(&mut rig, ("a", "b"), RenameOverwrite::Nothing, None), changed);
    assert_eq!(rename(&mut rig, ("a", "c"), RenameOverwrite::Version(seen_version), None), changed);
    assert_eq!(rename(&mut rig, ("a", "a"), RenameOverwrite::Anything, None), Err(Rejection::Invalid));
    assert!(rename(&mut rig, ("a", "b"), RenameOverwrite::Version(seen_version), None).is_ok());
    rig.set_setting(cairn_storage_api::meta::record::BucketSetting::Versioning, Some(b"Suspended")).unwrap();
    assert_eq!(rename(&mut rig, ("b", "c"), RenameOverwrite::Nothing, None), Err(Rejection::Invalid));
    assert_eq!(rig.list_keys(), ["b"]);
    check_invariants(&rig.store);
}

#[test]
fn a_rename_is_remembered_by_its_id_for_a_day() {
    let mut rig = GroupRig::with_bucket();
    rig.put_bytes("a", b"a");
    let id = rig.next_upload_id();
    assert!(rename(&mut rig, ("a", "b"), RenameOverwrite::Nothing, Some(id)).is_ok());
    assert_eq!(rename(&mut rig, ("b", "a"), RenameOverwrite::Nothing, Some(id)), Err(Rejection::Exists));
    let query_upload =
        |rig: &GroupRig| match rig.query(Query::Upload { bucket: BUCKET, key: String::new(), upload: id }) {
            QueryResponse::Upload { upload: UploadState::Completed(completed), .. } => Some(completed.request_digest),
            QueryResponse::Upload { .. } => None,
            other => panic!("{other:?}"),
        };
    assert_eq!(query_upload(&rig), Some([7; 32]));
    check_invariants(&rig.store);
    rig.now += 25 * 60 * 60 * 1000;
    rig.collect_all_garbage(100, 0);
    assert_eq!(query_upload(&rig), None);
    check_invariants(&rig.store);
}

#[test]
fn listings_include_the_storage_class_and_no_other_attribute() {
    let mut rig = GroupRig::with_bucket();
    let class = Some(Bytes::from_static(b"REDUCED_REDUNDANCY"));
    let mut attributes = ObjectAttributes { content_type: Some("t".to_owned()), ..ObjectAttributes::default() };
    attributes.user.push(("k".to_owned(), "v".to_owned()));
    attributes.set_label(VersionLabel::Tags, Some(Bytes::from_static(b"tags")));
    for class in [None, class] {
        attributes.set_label(VersionLabel::StorageClass, class.clone());
        let mut command = put_command("k", NewBody::Empty, 0);
        if let Command::PutObject { attributes: slot, .. } = &mut command {
            slot.clone_from(&attributes);
        }
        rig.apply_command(command).unwrap();
        let prefix = String::new();
        let delimiter = None;
        let from = ListFrom::Start;
        let objects = Query::List { bucket: BUCKET, prefix, delimiter, from, limit: 9 };
        let QueryResponse::List { entries, .. } = rig.query(objects) else { panic!() };
        let ListEntry::Key(_, record) = &entries[0] else { panic!() };
        let mut listed_attributes = ObjectAttributes::default();
        listed_attributes.set_label(VersionLabel::StorageClass, class);
        assert_eq!(record.attributes, listed_attributes);
        let prefix = String::new();
        let delimiter = None;
        let from = ListFrom::Start;
        let versions = Query::Versions { bucket: BUCKET, prefix, delimiter, from, after: None, limit: 9 };
        let QueryResponse::Versions { entries, .. } = rig.query(versions) else { panic!() };
        let VersionEntry::Version { record, .. } = &entries[0] else { panic!() };
        assert_eq!(record.attributes, listed_attributes);
    }
}
