use std::collections::BTreeMap;

use cairn_storage_api::meta::command::{Command, RenameOverwrite, WriteCondition};
use cairn_storage_api::meta::query::{ByteSelection, Query, QueryResponse};
use cairn_storage_api::meta::record::{BucketSetting, ObjectAttributes, Quota, VersionSelector};
use proptest::prelude::*;

use super::*;
use crate::check::check_invariants;
use crate::testing::{BUCKET, GroupRig, chunked_body, etag};

/// The content is inline if its length is odd.
fn new_content(rig: &mut GroupRig, len: u32) -> NewContent {
    let id = rig.next_manifest_id();
    let inline = || NewBody::Inline { id, bytes: vec![b'x'; len as usize].into() };
    let body = if len % 2 == 1 { inline() } else { chunked_body(id, &[len]).0 };
    NewContent { size: len.into(), etag: etag(1), checksum: None, attributes: ObjectAttributes::default(), body }
}

fn current_version(rig: &GroupRig, key: &str) -> VersionId {
    rig.read_object(key, ByteSelection::Nothing, 0).map(|(record, _)| record.version).unwrap_or_default()
}

fn annotation_command(rig: &mut GroupRig, key: &str, name: &str, len: Option<u32>) -> Box<SetAnnotation> {
    let version = current_version(rig, key);
    let content = len.map(|len| new_content(rig, len));
    let key = key.to_owned();
    let name = name.to_owned();
    Box::new(SetAnnotation { bucket: BUCKET, key, version, while_current: true, name, content, bypass: false })
}

fn set_annotation(rig: &mut GroupRig, key: &str, name: &str, len: Option<u32>) -> Result<(), Rejection> {
    let command = annotation_command(rig, key, name, len);
    rig.apply_command(Command::SetAnnotation(command)).map(drop)
}

/// An object of one byte.
fn put_annotated(rig: &mut GroupRig, key: &str, annotations: &BTreeMap<String, u32>) -> Result<(), Rejection> {
    let annotations = annotations.iter().map(|(name, len)| (name.clone(), new_content(rig, *len))).collect();
    let key = key.to_owned();
    let condition = WriteCondition::Always;
    let object = new_content(rig, 1);
    let command =
        PutAnnotated { bucket: BUCKET, key, condition, owner: UserId::default(), object, read: None, annotations };
    rig.apply_command(Command::PutAnnotated(Box::new(command))).map(drop)
}

fn list_annotations(rig: &GroupRig, key: &str) -> Option<BTreeMap<String, u32>> {
    let key = key.to_owned();
    let which = VersionSelector::Current;
    let prefix = String::new();
    let after = String::new();
    let query = Query::Annotations { bucket: BUCKET, key, which, prefix, after, limit: 1000, with_bytes: false };
    let QueryResponse::Annotations { record, entries, .. } = rig.query(query) else {
        panic!("unexpected query result")
    };
    record.map(|_| entries.into_iter().map(|(name, entry)| (name, entry.record.size as u32)).collect())
}

#[test]
fn a_version_can_have_a_thousand_annotations_which_are_collected_in_steps() {
    let mut rig = GroupRig::with_bucket();
    put_annotated(&mut rig, "a", &(0..MAX_ANNOTATIONS).map(|name| (name.to_string(), 1)).collect()).unwrap();
    assert_eq!(set_annotation(&mut rig, "a", "one-more", Some(1)), Err(Rejection::LimitExceeded));
    assert_eq!(set_annotation(&mut rig, "a", "7", Some(3)), Ok(()));
    rig.delete_object("a").unwrap();
    for (taken, more) in [(600, true), (400, false)] {
        assert_eq!(
            rig.apply_command(Command::CollectGarbage { limit: 600, grace_ms: 0 }),
            Ok(CommandOutcome::Progress { taken, more })
        );
        check_invariants(&rig.store);
    }
}

#[test]
fn an_annotation_for_the_current_version_is_not_set_on_an_older_one() {
    let mut rig = GroupRig::with_bucket();
    rig.set_setting(BucketSetting::Versioning, Some(b"Enabled")).unwrap();
    rig.put_bytes("a", b"first");
    let mut late = annotation_command(&mut rig, "a", "n", Some(1));
    rig.put_bytes("a", b"second");
    assert_eq!(rig.apply_command(Command::SetAnnotation(late.clone())), Err(Rejection::SourceChanged));
    late.while_current = false;
    assert!(rig.apply_command(Command::SetAnnotation(late)).is_ok());
    assert_eq!(list_annotations(&rig, "a"), Some(BTreeMap::new()));
    check_invariants(&rig.store);
}

#[test]
fn a_self_copy_does_not_lose_concurrently_added_annotations() {
    let mut rig = GroupRig::with_bucket();
    rig.put_bytes("a", b"object");
    let bucket = BUCKET;
    let key = "a".to_owned();
    let condition = WriteCondition::Always;
    let owner = UserId::default();
    let shared = Command::CopyObject {
        source_bucket: bucket,
        source_key: key.clone(),
        source_version: current_version(&rig, "a"),
        bucket,
        key: key.clone(),
        condition: condition.clone(),
        owner,
        attributes: None,
        labels: Vec::new(),
        inline_id: rig.next_manifest_id(),
        checksum: None,
    };
    let object = new_content(&mut rig, 1);
    let copied = PutAnnotated { bucket, key, condition, owner, object, read: Some(None), annotations: Vec::new() };
    set_annotation(&mut rig, "a", "n", Some(1)).unwrap();
    for copy in [shared, Command::PutAnnotated(Box::new(copied))] {
        assert_eq!(rig.apply_command(copy), Err(Rejection::SourceChanged));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn annotations_are_a_map_of_their_object_within_its_buckets_quota(
        steps in proptest::collection::vec((0u8..9, 0usize..2, 0u8..4, 1u32..40), 1..60)
    ) {
        const QUOTA: u32 = 100;
        let mut rig = GroupRig::with_bucket();
        let quota = Some(Quota { bytes: Some(QUOTA.into()), objects: None });
        rig.apply_command(Command::SetQuota { bucket: BUCKET, quota }).unwrap();
        let mut model: [Option<BTreeMap<String, u32>>; 2] = [None, None];
        for (kind, at, name, len) in steps {
            let key = ["a", "b"][at];
            let other = ["b", "a"][at];
            let name = name.to_string();
            let mut next = model.clone();
            let result = match (kind, &mut next[at]) {
                (0..4, Some(set_of_key)) => {
                    set_of_key.insert(name.clone(), len);
                    set_annotation(&mut rig, key, &name, Some(len))
                }
                (4, Some(set_of_key)) => {
                    set_of_key.remove(&name);
                    set_annotation(&mut rig, key, &name, None)
                }
                (5, Some(_)) => {
                    next[1 - at] = next[at].take();
                    let source_version = current_version(&rig, key);
                    let replaces = RenameOverwrite::Anything;
                    let bucket = BUCKET;
                    let source_key = key.to_owned();
                    let key = other.to_owned();
                    rig.apply_command(Command::RenameObject { bucket, source_key, source_version, key, replaces, remembered: None })
                        .map(drop)
                }
                (6, object) => {
                    *object = None;
                    rig.delete_object(key).map(drop)
                }
                (7, _) => rig.apply_command(Command::CollectGarbage { limit: 2, grace_ms: 0 }).map(drop),
                (_, object) => put_annotated(&mut rig, key, object.insert(model[1 - at].clone().unwrap_or_default())),
            };
            let fits = next.iter().flatten().map(|set| 1 + set.values().sum::<u32>()).sum::<u32>() <= QUOTA;
            prop_assert_eq!(result, if fits { Ok(()) } else { Err(Rejection::QuotaExceeded) });
            model = if fits { next } else { model };
            prop_assert_eq!(&[list_annotations(&rig, "a"), list_annotations(&rig, "b")], &model);
            check_invariants(&rig.store);
        }
        rig.delete_object("a").and(rig.delete_object("b")).unwrap();
        rig.collect_all_garbage(3, 0);
        prop_assert_eq!(check_invariants(&rig.store), 0, "chunks are still referenced");
    }
}
