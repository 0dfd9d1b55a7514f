use std::ops::Range;

use bytes::Bytes;
use cairn_storage_api::meta::command::{Command, CompletedPartRef, NewContent, PutAnnotated, WriteCondition};
use cairn_storage_api::meta::query::{ByteSelection, Query, QueryResponse};
use cairn_storage_api::meta::record::{ObjectAttributes, PartDigests, Quota, ShareableChunks};
use cairn_storage_base::types::{ClusterLevel, MAX_CHUNKS_PER_BODY, UserId};

use super::*;
use crate::check::check_invariants;
use crate::testing::{BUCKET, GroupRig, chunked_body, complete_upload_command, create_bucket_command, etag};

const DIGESTS: PartDigests = PartDigests { md5: [5; 16], crc64: Some([6; 8]) };

/// Returns a group with a multipart object "from", whose parts have chunks of these lengths.
fn group_with_source(parts: &[&[u32]]) -> GroupRig {
    let mut rig = GroupRig::with_bucket();
    rig.apply_command(Command::SetLevel { level: ClusterLevel::V6 }).unwrap();
    let upload = rig.start_upload("from");
    let part_refs = (1..).zip(parts).map(|(number, lens)| rig.upload_part("from", upload, number, lens)).collect();
    let manifest = rig.next_manifest_id();
    let size = parts.concat().into_iter().map(u64::from).sum();
    rig.apply_command(complete_upload_command("from", upload, part_refs, manifest, size)).unwrap();
    rig
}

fn shared_range(rig: &GroupRig, key: &str, range: Range<u64>) -> SharedChunks {
    let (record, _) = rig.read_object(key, ByteSelection::Nothing, 0).unwrap();
    let StoredBody::Manifest(manifest) = record.body else { panic!("{record:?}") };
    SharedChunks { bucket: BUCKET, key: key.to_owned(), version: record.version, manifest, range }
}

fn query_shareable(rig: &GroupRig, key: &str, range: Range<u64>) -> Option<ShareableChunks> {
    let SharedChunks { manifest, range, .. } = shared_range(rig, key, range);
    let QueryResponse::Shareable(shareable_chunks) = rig.query(Query::Shareable { manifest, range }) else {
        panic!("no response")
    };
    shareable_chunks.map(|shareable_chunks| *shareable_chunks)
}

fn copy_command(rig: &mut GroupRig, range: Range<u64>) -> Box<CopyChunks> {
    let size = range.end - range.start;
    let attributes = ObjectAttributes::default();
    let put = PutAnnotated {
        bucket: BUCKET,
        key: "to".to_owned(),
        condition: WriteCondition::Always,
        owner: UserId::default(),
        object: NewContent { size, etag: etag(1), checksum: None, attributes, body: NewBody::Empty },
        read: None,
        annotations: Vec::new(),
    };
    Box::new(CopyChunks { source: shared_range(rig, "from", range), id: rig.next_manifest_id(), put })
}

/// Returns a part with one written byte before `range`, and two after it.
fn store_part_command(rig: &mut GroupRig, range: Range<u64>) -> Box<StorePart> {
    Box::new(StorePart {
        bucket: BUCKET,
        key: "to".to_owned(),
        upload: rig.start_upload("to"),
        number: 1,
        id: rig.next_manifest_id(),
        size: range.end - range.start + 3,
        digests: DIGESTS,
        checksum: None,
        head: chunked_body(rig.next_manifest_id(), &[1]).0,
        shared: Some(shared_range(rig, "from", range)),
        tail: chunked_body(rig.next_manifest_id(), &[2]).0,
    })
}

#[test]
fn a_copy_keeps_its_chunks_after_the_source_is_collected() {
    // Both the parts and the first part's chunks fill several pages.
    let mut parts: Vec<&[u32]> = vec![&[1; 600], &[]];
    parts.extend([&[2_u32][..]; 300]);
    let mut rig = group_with_source(&parts);
    assert_eq!(
        query_shareable(&rig, "from", 1151..1199),
        Some(ShareableChunks { range: 1152..1198, chunks: 23, part: None })
    );
    let spans = rig.read_spans("from", ByteSelection::All, 1000);
    let command = copy_command(&mut rig, 0..1200);
    rig.apply_command(Command::CopyChunks(command)).unwrap();
    rig.delete_object("from").unwrap();
    rig.collect_all_garbage(1000, 0);
    assert_eq!(rig.read_spans("to", ByteSelection::Part(1), 1000), spans);
    let hashes = spans.iter().map(|span| span.hash).collect();
    assert_eq!(rig.query(Query::Referenced { hashes }), QueryResponse::Referenced(vec![true; 900]));
    rig.delete_object("to").unwrap();
    rig.collect_all_garbage(1000, 0);
    assert_eq!(check_invariants(&rig.store), 0);
}

#[test]
fn a_copy_of_a_replaced_or_deleted_version_is_rejected() {
    let mut rig = group_with_source(&[&[5], &[7]]);
    let commands =
        [Command::CopyChunks(copy_command(&mut rig, 0..12)), Command::StorePart(store_part_command(&mut rig, 0..5))];
    rig.put_chunked_object("from", &[5, 7]);
    for _ in 0..2 {
        for command in commands.clone() {
            assert_eq!(rig.apply_command(command), Err(Rejection::SourceChanged));
        }
        rig.delete_object("from").unwrap();
    }
    check_invariants(&rig.store);
}

#[test]
fn only_whole_chunks_that_fit_one_manifest_are_shared() {
    let max_chunks = MAX_CHUNKS_PER_BODY as u64;
    let mut rig = group_with_source(&[&[5], &vec![1; MAX_CHUNKS_PER_BODY]]);
    assert_eq!(query_shareable(&rig, "from", 1..4), None);
    assert_eq!(query_shareable(&rig, "from", 0..max_chunks + 5), None);
    assert_eq!(query_shareable(&rig, "from", 1..u64::MAX).unwrap().range, 5..max_chunks + 5);
    for range in [0..4, 1..6, 5..5, 0..max_chunks + 5, max_chunks..max_chunks + 6] {
        let command = copy_command(&mut rig, range);
        assert_eq!(rig.apply_command(Command::CopyChunks(command)), Err(Rejection::Invalid));
    }
}

#[test]
fn the_written_chunks_of_a_part_are_fenced_and_repaired() {
    let mut rig = group_with_source(&[&[5]]);
    for is_head in [true, false] {
        for (age_ms, claimed_round, is_accepted) in [(u64::MAX, 0, false), (0, 9, false), (0, 0, true)] {
            let mut command = store_part_command(&mut rig, 0..5);
            let body = if is_head { &mut command.head } else { &mut command.tail };
            let NewBody::Chunks { oldest_touch_age_ms, round, acknowledged, .. } = body else { panic!("{body:?}") };
            (*oldest_touch_age_ms, *round, acknowledged[0]) = (age_ms, claimed_round, 0);
            assert_eq!(
                rig.apply_command(Command::StorePart(command)).err(),
                (!is_accepted).then_some(Rejection::TouchTooOld)
            );
        }
    }
    assert_eq!(rig.statistics().queued_repairs, 2);
}

#[test]
fn a_completed_part_keeps_its_digests() {
    let mut rig = group_with_source(&[&[5, 6], &[7]]);
    assert_eq!(query_shareable(&rig, "from", 0..11).unwrap().part, None);
    let command = store_part_command(&mut rig, 5..18);
    let manifest = rig.next_manifest_id();
    rig.apply_command(Command::StorePart(command.clone())).unwrap();
    rig.apply_command(complete_upload_command(
        "to",
        command.upload,
        vec![CompletedPartRef { number: 1, id: command.id }],
        manifest,
        16,
    ))
    .unwrap();
    assert_eq!(
        rig.read_spans("to", ByteSelection::All, 9).iter().map(|span| span.len).collect::<Vec<_>>(),
        [1, 6, 7, 2]
    );
    assert_eq!(query_shareable(&rig, "to", 0..16).unwrap().part, Some((DIGESTS, None)));
    assert_eq!(query_shareable(&rig, "to", 0..14).unwrap().part, None);
    check_invariants(&rig.store);
}

#[test]
fn encrypted_chunks_stay_encrypted_and_in_their_bucket() {
    let mut rig = group_with_source(&[&[5]]);
    let other = BucketId(8);
    let label = VersionLabel::Encryption;
    let value = Some(Bytes::from_static(b"key"));
    rig.apply_command(create_bucket_command(other)).unwrap();
    let SharedChunks { bucket, key, version, .. } = shared_range(&rig, "from", 0..5);
    rig.apply_command(Command::SetLabel { bucket, key, version, label, expected: None, value: value.clone() }).unwrap();
    for (bucket, value, is_accepted) in [(BUCKET, None, false), (other, value.clone(), false), (BUCKET, value, true)] {
        let mut command = copy_command(&mut rig, 0..5);
        command.put.bucket = bucket;
        command.put.object.attributes.set_label(label, value);
        assert_eq!(rig.apply_command(Command::CopyChunks(command)).err(), (!is_accepted).then_some(Rejection::Invalid));
    }
    let command = store_part_command(&mut rig, 0..5);
    assert_eq!(rig.apply_command(Command::StorePart(command)), Err(Rejection::Invalid));
}

#[test]
fn shared_chunks_count_toward_a_quota() {
    let mut rig = group_with_source(&[&[5], &[7]]);
    rig.apply_command(Command::SetQuota { bucket: BUCKET, quota: Some(Quota { objects: None, bytes: Some(23) }) })
        .unwrap();
    let mut command = copy_command(&mut rig, 0..12);
    for refused in [Command::CopyChunks(command.clone()), Command::StorePart(store_part_command(&mut rig, 0..12))] {
        assert_eq!(rig.apply_command(refused), Err(Rejection::QuotaExceeded));
    }
    command.put.key = "from".to_owned();
    rig.apply_command(Command::CopyChunks(command)).unwrap();
    check_invariants(&rig.store);
}
