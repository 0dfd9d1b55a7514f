use std::ops::Range;

use bytes::Bytes;
use cairn_storage_api::meta::command::{Command, NamedPart, NewContent, PutAnnotated, WriteCondition};
use cairn_storage_api::meta::query::{Answer, Query, Wanted};
use cairn_storage_api::meta::record::{Attributes, PartDigests, Quota, Shareable};
use cairn_storage_base::types::{Level, MAX_CHUNKS_PER_BODY, UserId};

use super::*;
use crate::check::check;
use crate::testing::{BUCKET, Rig, chunks, complete, create_bucket, etag};

const DIGESTS: PartDigests = PartDigests { md5: [5; 16], crc64: Some([6; 8]) };

/// Returns a group with a multipart object "from", whose parts have chunks of these lengths.
fn with_source(parts: &[&[u32]]) -> Rig {
    let mut rig = Rig::with_bucket();
    rig.run(Command::SetLevel { level: Level::V6 }).unwrap();
    let upload = rig.create_upload("from");
    let named = (1..).zip(parts).map(|(number, lens)| rig.put_part("from", upload, number, lens)).collect();
    let (manifest, size) = (rig.id(), parts.concat().into_iter().map(u64::from).sum());
    rig.run(complete("from", upload, named, manifest, size)).unwrap();
    rig
}

fn source(rig: &Rig, key: &str, range: Range<u64>) -> SharedChunks {
    let (record, _) = rig.read(key, Wanted::Nothing, 0).unwrap();
    let Body::Manifest(manifest) = record.body else { panic!("{record:?}") };
    SharedChunks { bucket: BUCKET, key: key.to_owned(), version: record.version, manifest, range }
}

fn shareable(rig: &Rig, key: &str, range: Range<u64>) -> Option<Shareable> {
    let SharedChunks { manifest, range, .. } = source(rig, key, range);
    let Answer::Shareable(found) = rig.ask(Query::Shareable { manifest, range }) else { panic!("no response") };
    found.map(|found| *found)
}

fn copy(rig: &mut Rig, range: Range<u64>) -> Box<CopyChunks> {
    let (size, attributes) = (range.end - range.start, Attributes::default());
    let put = PutAnnotated {
        bucket: BUCKET,
        key: "to".to_owned(),
        condition: WriteCondition::Always,
        owner: UserId::default(),
        object: NewContent { size, etag: etag(1), checksum: None, attributes, body: NewBody::Empty },
        read: None,
        annotations: Vec::new(),
    };
    Box::new(CopyChunks { source: source(rig, "from", range), id: rig.id(), put })
}

/// Returns a part with one written byte before `range`, and two after it.
fn part(rig: &mut Rig, range: Range<u64>) -> Box<StorePart> {
    Box::new(StorePart {
        bucket: BUCKET,
        key: "to".to_owned(),
        upload: rig.create_upload("to"),
        number: 1,
        id: rig.id(),
        size: range.end - range.start + 3,
        digests: DIGESTS,
        checksum: None,
        head: chunks(rig.id(), &[1]).0,
        shared: Some(source(rig, "from", range)),
        tail: chunks(rig.id(), &[2]).0,
    })
}

#[test]
fn a_copy_keeps_its_chunks_after_the_source_is_collected() {
    // Both the parts and the first part's chunks fill several pages.
    let mut parts: Vec<&[u32]> = vec![&[1; 600], &[]];
    parts.extend([&[2_u32][..]; 300]);
    let mut rig = with_source(&parts);
    assert_eq!(shareable(&rig, "from", 1151..1199), Some(Shareable { range: 1152..1198, chunks: 23, part: None }));
    let (spans, command) = (rig.spans("from", Wanted::All, 1000), copy(&mut rig, 0..1200));
    rig.run(Command::CopyChunks(command)).unwrap();
    rig.delete("from").unwrap();
    rig.collect_all(1000, 0);
    assert_eq!(rig.spans("to", Wanted::Part(1), 1000), spans);
    let hashes = spans.iter().map(|span| span.hash).collect();
    assert_eq!(rig.ask(Query::Referenced { hashes }), Answer::Referenced(vec![true; 900]));
    rig.delete("to").unwrap();
    rig.collect_all(1000, 0);
    assert_eq!(check(&rig.store), 0);
}

#[test]
fn a_copy_of_a_replaced_or_deleted_version_is_rejected() {
    let mut rig = with_source(&[&[5], &[7]]);
    let commands = [Command::CopyChunks(copy(&mut rig, 0..12)), Command::StorePart(part(&mut rig, 0..5))];
    rig.put_chunks("from", &[5, 7]);
    for _ in 0..2 {
        for command in commands.clone() {
            assert_eq!(rig.run(command), Err(Rejection::SourceChanged));
        }
        rig.delete("from").unwrap();
    }
    check(&rig.store);
}

#[test]
fn only_whole_chunks_that_fit_one_manifest_are_shared() {
    let most = MAX_CHUNKS_PER_BODY as u64;
    let mut rig = with_source(&[&[5], &vec![1; MAX_CHUNKS_PER_BODY]]);
    assert_eq!(shareable(&rig, "from", 1..4), None);
    assert_eq!(shareable(&rig, "from", 0..most + 5), None);
    assert_eq!(shareable(&rig, "from", 1..u64::MAX).unwrap().range, 5..most + 5);
    for range in [0..4, 1..6, 5..5, 0..most + 5, most..most + 6] {
        let command = copy(&mut rig, range);
        assert_eq!(rig.run(Command::CopyChunks(command)), Err(Rejection::Invalid));
    }
}

#[test]
fn the_written_chunks_of_a_part_are_fenced_and_repaired() {
    let mut rig = with_source(&[&[5]]);
    for is_head in [true, false] {
        for (age_ms, claimed_round, is_accepted) in [(u64::MAX, 0, false), (0, 9, false), (0, 0, true)] {
            let mut command = part(&mut rig, 0..5);
            let body = if is_head { &mut command.head } else { &mut command.tail };
            let NewBody::Chunks { oldest_touch_age_ms, round, acknowledged, .. } = body else { panic!("{body:?}") };
            (*oldest_touch_age_ms, *round, acknowledged[0]) = (age_ms, claimed_round, 0);
            assert_eq!(rig.run(Command::StorePart(command)).err(), (!is_accepted).then_some(Rejection::TouchTooOld));
        }
    }
    assert_eq!(rig.statistics().queued_repairs, 2);
}

#[test]
fn a_completed_part_keeps_its_digests() {
    let mut rig = with_source(&[&[5, 6], &[7]]);
    assert_eq!(shareable(&rig, "from", 0..11).unwrap().part, None);
    let (command, manifest) = (part(&mut rig, 5..18), rig.id());
    rig.run(Command::StorePart(command.clone())).unwrap();
    rig.run(complete("to", command.upload, vec![NamedPart { number: 1, id: command.id }], manifest, 16)).unwrap();
    assert_eq!(rig.spans("to", Wanted::All, 9).iter().map(|span| span.len).collect::<Vec<_>>(), [1, 6, 7, 2]);
    assert_eq!(shareable(&rig, "to", 0..16).unwrap().part, Some((DIGESTS, None)));
    assert_eq!(shareable(&rig, "to", 0..14).unwrap().part, None);
    check(&rig.store);
}

#[test]
fn encrypted_chunks_stay_encrypted_and_in_their_bucket() {
    let mut rig = with_source(&[&[5]]);
    let (other, label, value) = (BucketId(8), Label::Encryption, Some(Bytes::from_static(b"key")));
    rig.run(create_bucket(other)).unwrap();
    let SharedChunks { bucket, key, version, .. } = source(&rig, "from", 0..5);
    rig.run(Command::SetLabel { bucket, key, version, label, expected: None, value: value.clone() }).unwrap();
    for (bucket, value, is_accepted) in [(BUCKET, None, false), (other, value.clone(), false), (BUCKET, value, true)] {
        let mut command = copy(&mut rig, 0..5);
        command.put.bucket = bucket;
        command.put.object.attributes.set_label(label, value);
        assert_eq!(rig.run(Command::CopyChunks(command)).err(), (!is_accepted).then_some(Rejection::Invalid));
    }
    let command = part(&mut rig, 0..5);
    assert_eq!(rig.run(Command::StorePart(command)), Err(Rejection::Invalid));
}

#[test]
fn shared_chunks_count_toward_a_quota() {
    let mut rig = with_source(&[&[5], &[7]]);
    rig.run(Command::SetQuota { bucket: BUCKET, quota: Some(Quota { objects: None, bytes: Some(23) }) }).unwrap();
    let mut command = copy(&mut rig, 0..12);
    for refused in [Command::CopyChunks(command.clone()), Command::StorePart(part(&mut rig, 0..12))] {
        assert_eq!(rig.run(refused), Err(Rejection::QuotaExceeded));
    }
    command.put.key = "from".to_owned();
    rig.run(Command::CopyChunks(command)).unwrap();
    check(&rig.store);
}
