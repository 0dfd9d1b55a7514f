use cairn_storage_api::meta::command::{Command, CompletedPartRef};
use cairn_storage_api::meta::query::{ByteSelection, LocatedBytes, ObjectPart, Query, QueryResponse};
use cairn_storage_api::meta::record::{BucketSetting, Quota, VersionSelector};

use super::*;
use crate::check::check_invariants;
use crate::testing::{BUCKET, GroupRig, chunk_hash, chunked_body, etag, put_part_command};

/// Appends to the current version.
fn append(rig: &mut GroupRig, key: &str, lens: &[u32]) -> Result<CommandOutcome, Rejection> {
    let command = append_command(rig, key, lens);
    rig.apply_command(command)
}

fn append_command(rig: &mut GroupRig, key: &str, lens: &[u32]) -> Command {
    let (record, _) = rig.read_object(key, ByteSelection::Nothing, 0).unwrap();
    let moved = matches!(record.body, StoredBody::Inline(_))
        .then(|| chunked_body(rig.next_manifest_id(), &[record.size as u32]).0);
    let (body, size) = if lens.is_empty() { (NewBody::Empty, 0) } else { chunked_body(rig.next_manifest_id(), lens) };
    Command::AppendObject {
        bucket: BUCKET,
        key: key.to_owned(),
        condition: WriteCondition::Always,
        version: record.version,
        moved,
        size,
        part_checksum: None,
        body,
        manifest: rig.next_manifest_id(),
        etag: etag(record.size + size + 1_000),
        checksum: None,
    }
}

/// Returns the part numbers and sizes.
fn list_parts(rig: &GroupRig, key: &str) -> Vec<(u16, u64)> {
    let bucket = BUCKET;
    let key = key.to_owned();
    match rig.query(Query::ObjectParts { bucket, key, which: VersionSelector::Current, after: 0, limit: 20_000 }) {
        QueryResponse::ObjectParts { parts, total, .. } => {
            assert_eq!(parts.len(), usize::from(total));
            parts.iter().map(|ObjectPart { number, size, .. }| (*number, *size)).collect()
        }
        other => panic!("{other:?}"),
    }
}

fn object_size(rig: &GroupRig, key: &str) -> u64 {
    rig.read_object(key, ByteSelection::Nothing, 0).unwrap().0.size
}

#[test]
fn an_object_of_any_kind_grows_by_parts_and_leaves_nothing_behind() {
    let mut rig = GroupRig::with_bucket();
    rig.put_object("empty", NewBody::Empty, 0).unwrap();
    rig.put_bytes("short", b"12345");
    let long = rig.put_chunked_object("long", &[10, 10]);
    let upload = rig.start_upload("parts");
    let part_refs = vec![rig.upload_part("parts", upload, 3, &[7]), rig.upload_part("parts", upload, 9, &[8])];
    rig.complete_upload("parts", upload, part_refs, 15).unwrap();
    for key in ["empty", "short", "long", "parts"] {
        append(&mut rig, key, &[4, 5]).unwrap();
        append(&mut rig, key, &[]).unwrap();
        append(&mut rig, key, &[6]).unwrap();
        check_invariants(&rig.store);
    }
    assert_eq!(list_parts(&rig, "empty"), [(1, 0), (2, 9), (3, 0), (4, 6)]);
    assert_eq!(list_parts(&rig, "short"), [(1, 5), (2, 9), (3, 0), (4, 6)]);
    assert_eq!(list_parts(&rig, "long"), [(1, 20), (2, 9), (3, 0), (4, 6)]);
    assert_eq!(list_parts(&rig, "parts"), [(3, 7), (9, 8), (10, 9), (11, 0), (12, 6)]);
    let spans = rig.read_spans("long", ByteSelection::Between(10, 34), 10);
    assert_eq!(
        spans.iter().map(|span| (span.offset, span.len)).collect::<Vec<_>>(),
        [(10, 10), (20, 4), (24, 5), (29, 6)]
    );
    assert_eq!(spans[0].hash, chunk_hash(long, 1), "existing data does not move");
    assert_eq!(rig.statistics().object_bytes, 15 + 20 + 35 + 30);

    for key in ["empty", "short", "long", "parts"] {
        rig.delete_object(key).unwrap();
    }
    rig.now += 1;
    rig.collect_all_garbage(100, 0);
    assert_eq!(check_invariants(&rig.store), 0, "no reference is left");
    assert_eq!(rig.statistics().manifests, 0);
}

#[test]
fn only_one_of_two_concurrent_appends_succeeds() {
    let mut rig = GroupRig::with_bucket();
    rig.put_chunked_object("k", &[10]);
    let one = append_command(&mut rig, "k", &[1]);
    let other = append_command(&mut rig, "k", &[2]);
    let one = rig.next_envelope(one);
    assert!(rig.apply(vec![one.clone()]).remove(0).is_ok());
    assert_eq!(rig.apply_command(other), Err(Rejection::SourceChanged));
    assert!(rig.apply(vec![one]).remove(0).is_ok(), "a retry returns the same result");
    assert_eq!(object_size(&rig, "k"), 11, "a retry appends nothing");
    rig.delete_object("k").unwrap();
    rig.put_chunked_object("k", &[11]);
    let mut late = append_command(&mut rig, "k", &[1]);
    rig.delete_object("k").unwrap();
    assert_eq!(rig.apply_command(late.clone()), Err(Rejection::SourceChanged));
    if let Command::AppendObject { condition, .. } = &mut late {
        *condition = WriteCondition::ETag(etag(11));
    }
    assert_eq!(rig.apply_command(late), Err(Rejection::NoSuchKey));
    check_invariants(&rig.store);
}

#[test]
fn a_copy_does_not_grow_with_its_source() {
    let mut rig = GroupRig::with_bucket();
    rig.put_chunked_object("k", &[10]);
    append(&mut rig, "k", &[1]).unwrap();
    let (record, _) = rig.read_object("k", ByteSelection::Nothing, 0).unwrap();
    let copy = crate::testing::copy_object_command(("k", record.version), "copy", record.owner, rig.next_manifest_id());
    rig.apply_command(copy).unwrap();
    append(&mut rig, "k", &[2]).unwrap();
    append(&mut rig, "k", &[3]).unwrap();
    append(&mut rig, "copy", &[7]).unwrap();
    check_invariants(&rig.store);
    assert_eq!(list_parts(&rig, "k"), [(1, 10), (2, 1), (3, 2), (4, 3)]);
    assert_eq!(list_parts(&rig, "copy"), [(1, 10), (2, 1), (3, 7)]);
    rig.delete_object("k").unwrap();
    rig.now += 1;
    rig.collect_all_garbage(100, 0);
    check_invariants(&rig.store);
    assert_eq!(rig.read_spans("copy", ByteSelection::All, 10).len(), 3);
}

#[test]
fn parts_are_found_however_many_were_appended() {
    let mut rig = GroupRig::with_bucket();
    rig.put_chunked_object("k", &[1]);
    for _ in 1..600 {
        append(&mut rig, "k", &[1]).unwrap();
    }
    check_invariants(&rig.store);
    assert_eq!(list_parts(&rig, "k"), (1..=600).map(|number| (number, 1)).collect::<Vec<_>>());
    for at in [0, 255, 256, 511, 512, 599] {
        let spans = rig.read_spans("k", ByteSelection::Between(at, at), 10);
        assert_eq!(spans.iter().map(|span| span.offset).collect::<Vec<_>>(), [at]);
    }
    let Some((_, LocatedBytes::Chunks { first, last, .. })) = rig.read_object("k", ByteSelection::Part(300), 1) else {
        panic!()
    };
    assert_eq!((first, last), (299, 299));
}

#[test]
fn an_object_has_ten_thousand_parts_at_most() {
    let mut rig = GroupRig::with_bucket();
    let upload = rig.start_upload("k");
    let part_refs: Vec<_> = (1..10_000).map(|number| CompletedPartRef { number, id: rig.next_manifest_id() }).collect();
    let put = part_refs.iter().map(|part| put_part_command("k", upload, part.number, part.id, &[]));
    let envelopes = put.map(|command| rig.next_envelope(command)).collect();
    assert!(rig.apply(envelopes).iter().all(Result::is_ok));
    rig.complete_upload("k", upload, part_refs, 0).unwrap();
    append(&mut rig, "k", &[1]).unwrap();
    assert_eq!(append(&mut rig, "k", &[1]), Err(Rejection::LimitExceeded));
    check_invariants(&rig.store);
}

#[test]
fn invalid_appends_are_rejected() {
    let mut rig = GroupRig::with_bucket();
    rig.put_bytes("short", b"12345");
    let mut command = append_command(&mut rig, "short", &[1]);
    let Command::AppendObject { moved, body, .. } = &mut command else { panic!() };
    let valid_moved = moved.take();
    let original_body = body.clone();
    assert_eq!(rig.apply_command(command.clone()), Err(Rejection::Invalid), "its bytes would be lost");
    let command_with = |new_moved, new_body| {
        let mut command = command.clone();
        let Command::AppendObject { moved, body, part_checksum, checksum, .. } = &mut command else { panic!() };
        (*moved, *body, *part_checksum, *checksum) = (Some(new_moved), new_body, None, None);
        command
    };
    let inline = NewBody::Inline { id: ManifestId([0xee; 16]), bytes: bytes::Bytes::from_static(b"1") };
    let valid_moved = valid_moved.unwrap();
    for command in [
        command_with(original_body.clone(), original_body.clone()),
        command_with(valid_moved.clone(), inline.clone()),
        command_with(inline, original_body.clone()),
    ] {
        assert_eq!(rig.apply_command(command), Err(Rejection::Invalid));
    }
    let quota = Quota { bytes: Some(6), objects: Some(1) };
    rig.apply_command(Command::SetQuota { bucket: BUCKET, quota: Some(quota) }).unwrap();
    assert_eq!(append(&mut rig, "short", &[2]), Err(Rejection::QuotaExceeded));
    append(&mut rig, "short", &[1]).unwrap();
    check_invariants(&rig.store);
    rig.set_setting(BucketSetting::Versioning, Some(b"Suspended")).unwrap();
    assert_eq!(append(&mut rig, "short", &[]), Err(Rejection::Invalid));
    check_invariants(&rig.store);
}
