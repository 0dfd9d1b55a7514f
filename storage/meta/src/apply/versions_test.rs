use cairn_storage_api::meta::command::Command;
use cairn_storage_api::meta::query::{ByteSelection, ListFrom, Query, QueryResponse, VersionEntry};
use cairn_storage_api::meta::record::{LockMode, Retention};
use cairn_storage_base::types::UnixMillis;

use super::*;
use crate::check::check_invariants;
use crate::testing::{BUCKET, GroupRig};

fn bucket_with_versioning(versioning: &[u8]) -> GroupRig {
    let mut rig = GroupRig::with_bucket();
    rig.set_setting(BucketSetting::Versioning, Some(versioning)).unwrap();
    rig
}

fn delete(rig: &mut GroupRig, selector: VersionSelector) -> DeleteOutcome {
    let target = DeleteTarget { key: "k".to_owned(), condition: WriteCondition::Always, modified_ms: None, size: None };
    let command = Command::DeleteVersions {
        bucket: BUCKET,
        owner: UserId([7; 16]),
        targets: vec![(target, selector)],
        bypass: false,
    };
    let deletion = match rig.apply_command(command) {
        Ok(CommandOutcome::Deletions(mut deletions)) => deletions.remove(0).unwrap(),
        other => panic!("{other:?}"),
    };
    check_invariants(&rig.store);
    deletion
}

/// Returns the key's versions, newest first: the size (none for a delete marker) and whether it is the null version.
fn list_versions(rig: &GroupRig) -> Vec<(Option<u64>, bool)> {
    let prefix = String::new();
    let from = ListFrom::Start;
    let query = Query::Versions { bucket: BUCKET, prefix, delimiter: None, from, after: None, limit: 100 };
    let QueryResponse::Versions { entries, .. } = rig.query(query) else { panic!() };
    let summarize = |entry| match entry {
        VersionEntry::Version { record, .. } => ((!record.is_delete_marker()).then_some(record.size), record.null),
        VersionEntry::CommonPrefix(prefix) => panic!("{prefix}"),
    };
    entries.into_iter().map(summarize).collect()
}

/// Lists the key's versions after the given one: each version, and whether it is the latest.
fn list_versions_after(rig: &GroupRig, version: VersionId) -> Vec<(VersionId, bool)> {
    let prefix = String::new();
    let from = ListFrom::AfterKey("k".to_owned());
    let after = Some(VersionSelector::Id(version));
    let query = Query::Versions { bucket: BUCKET, prefix, delimiter: None, from, after, limit: 100 };
    let QueryResponse::Versions { entries, .. } = rig.query(query) else { panic!() };
    let summarize = |entry| match entry {
        VersionEntry::Version { record, is_latest, .. } => (record.version, is_latest),
        VersionEntry::CommonPrefix(prefix) => panic!("{prefix}"),
    };
    entries.into_iter().map(summarize).collect()
}

fn current_size(rig: &GroupRig) -> Option<u64> {
    rig.read_object("k", ByteSelection::Nothing, 1).map(|(record, _)| record.size)
}

#[test]
fn a_delete_hides_the_key_and_removing_the_marker_brings_it_back() {
    let mut rig = bucket_with_versioning(b"Enabled");
    rig.put_bytes("k", b"1");
    rig.put_bytes("k", b"22");
    let DeleteOutcome::Marked { version, null: false } = delete(&mut rig, VersionSelector::Current) else { panic!() };
    assert_eq!((current_size(&rig), rig.list_keys()), (None, Vec::new()));
    assert_eq!(list_versions(&rig), [(None, false), (Some(2), false), (Some(1), false)]);
    assert_eq!(rig.apply_command(Command::SealBucket { bucket: BUCKET }), Err(Rejection::BucketNotEmpty));
    assert_eq!(
        delete(&mut rig, VersionSelector::Id(version)),
        DeleteOutcome::Removed { version, null: false, marker: true }
    );
    assert_eq!(current_size(&rig), Some(2));
    assert_eq!(delete(&mut rig, VersionSelector::Id(version)), DeleteOutcome::Nothing, "it is gone");
}

#[test]
fn removing_the_current_version_promotes_the_previous_one() {
    let mut rig = bucket_with_versioning(b"Enabled");
    for bytes in [&b"1"[..], b"22", b"333"] {
        rig.put_bytes("k", bytes);
    }
    for left in [Some(2), Some(1), None] {
        let (record, _) = rig.read_object("k", ByteSelection::Nothing, 1).unwrap();
        delete(&mut rig, VersionSelector::Id(record.version));
        assert_eq!(current_size(&rig), left);
    }
    assert_eq!((list_versions(&rig), rig.statistics().objects), (Vec::new(), 0));
    assert!(rig.apply_command(Command::SealBucket { bucket: BUCKET }).is_ok());
}

#[test]
fn a_version_that_became_the_newest_between_two_pages_is_the_latest() {
    let mut rig = bucket_with_versioning(b"Enabled");
    rig.put_bytes("k", b"1");
    let oldest = rig.read_object("k", ByteSelection::Nothing, 1).unwrap().0.version;
    let DeleteOutcome::Marked { version: marker, .. } = delete(&mut rig, VersionSelector::Current) else { panic!() };
    rig.put_bytes("k", b"22");
    let visible = rig.read_object("k", ByteSelection::Nothing, 1).unwrap().0.version;
    assert_eq!(list_versions_after(&rig, visible), [(marker, false), (oldest, false)]);
    delete(&mut rig, VersionSelector::Id(visible));
    assert_eq!(list_versions_after(&rig, visible), [(marker, true), (oldest, false)]);
    assert_eq!(list_versions_after(&rig, marker), [(oldest, false)]);
    delete(&mut rig, VersionSelector::Id(marker));
    assert_eq!(list_versions_after(&rig, marker), [(oldest, true)]);
}

/// A command steps over earlier tombstones once, not once per target.
#[test]
fn ten_thousand_delete_markers_of_one_key_are_deleted_at_a_linear_cost() {
    let mut rig = bucket_with_versioning(b"Enabled");
    rig.put_bytes("k", b"1");
    let bucket = BUCKET;
    let owner = UserId([7; 16]);
    let target = DeleteTarget { key: "k".to_owned(), condition: WriteCondition::Always, modified_ms: None, size: None };
    let run = |selector: VersionSelector| Command::DeleteVersions {
        bucket,
        owner,
        targets: vec![(target.clone(), selector)],
        bypass: false,
    };
    let mut markers = Vec::new();
    for _ in 0..10 {
        let envelopes = (0..1000).map(|_| rig.next_envelope(run(VersionSelector::Current))).collect();
        for outcome in rig.apply(envelopes) {
            let Ok(CommandOutcome::Deletions(deletions)) = outcome else { panic!() };
            let Ok(DeleteOutcome::Marked { version, .. }) = deletions[0] else { panic!() };
            markers.push(version);
        }
    }
    markers.reverse();
    let cost = crate::testing::count_key_comparisons(|| {
        for markers in markers.chunks(1000) {
            let targets = markers.iter().map(|version| (target.clone(), VersionSelector::Id(*version))).collect();
            let result = rig.apply_command(Command::DeleteVersions { bucket, owner, targets, bypass: false });
            let Ok(CommandOutcome::Deletions(deletions)) = result else { panic!() };
            assert!(
                deletions.iter().all(|deletion| matches!(deletion, Ok(DeleteOutcome::Removed { marker: true, .. })))
            );
        }
    });
    assert!(cost < 10_000 * 1_000);
    assert_eq!((current_size(&rig), list_versions(&rig)), (Some(1), vec![(Some(1), false)]));
}

#[test]
fn an_unversioned_object_is_the_null_version_and_a_suspended_bucket_replaces_it() {
    let mut rig = GroupRig::with_bucket();
    rig.put_bytes("k", b"1");
    rig.set_setting(BucketSetting::Versioning, Some(b"Enabled")).unwrap();
    rig.put_bytes("k", b"22");
    assert_eq!(list_versions(&rig), [(Some(2), false), (Some(1), true)]);
    rig.set_setting(BucketSetting::Versioning, Some(b"Suspended")).unwrap();
    rig.put_bytes("k", b"333");
    check_invariants(&rig.store);
    assert_eq!(list_versions(&rig), [(Some(3), true), (Some(2), false)], "there is one null version");
    assert!(matches!(delete(&mut rig, VersionSelector::Current), DeleteOutcome::Marked { null: true, .. }));
    assert_eq!(list_versions(&rig), [(None, true), (Some(2), false)], "the marker is the null version now");
    assert!(matches!(delete(&mut rig, VersionSelector::Null), DeleteOutcome::Removed { null: true, marker: true, .. }));
    assert_eq!(current_size(&rig), Some(2));
}

#[test]
fn a_bucket_never_becomes_unversioned_again() {
    let mut rig = bucket_with_versioning(b"Enabled");
    for value in [None, Some(&b""[..]), Some(b"enabled")] {
        assert_eq!(rig.set_setting(BucketSetting::Versioning, value), Err(Rejection::Invalid));
    }
    rig.put_bytes("k", b"1");
    rig.put_bytes("k", b"22");
    assert_eq!(list_versions(&rig).len(), 2);
}

#[test]
fn a_locked_version_cannot_be_deleted_but_can_be_hidden() {
    let mut rig = bucket_with_versioning(b"Enabled");
    rig.put_bytes("k", b"1");
    let (record, _) = rig.read_object("k", ByteSelection::Nothing, 1).unwrap();
    let version = record.version;
    let lock = |rig: &mut GroupRig, change, bypass| {
        rig.apply_command(Command::SetLock { bucket: BUCKET, key: "k".to_owned(), version, change, bypass })
    };
    let until = |rig: &GroupRig, mode, ms| LockChange::Retention(Some(Retention { mode, until_ms: rig.now + ms }));
    let remove = |rig: &mut GroupRig, bypass| {
        let key = "k".to_owned();
        let condition = WriteCondition::Always;
        let targets =
            vec![(DeleteTarget { key, condition, modified_ms: None, size: None }, VersionSelector::Id(version))];
        let command = Command::DeleteVersions { bucket: BUCKET, owner: UserId::default(), targets, bypass };
        let Ok(CommandOutcome::Deletions(mut deletions)) = rig.apply_command(command) else { panic!() };
        deletions.remove(0)
    };
    let governed = until(&rig, LockMode::Governance, 60_000);
    assert_eq!(lock(&mut rig, governed, false), Err(Rejection::Invalid), "the bucket has no lock");
    rig.set_setting(BucketSetting::ObjectLock, Some(b"{}")).unwrap();
    for (setting, value) in [(BucketSetting::Versioning, Some(&b"Suspended"[..])), (BucketSetting::ObjectLock, None)] {
        assert_eq!(rig.set_setting(setting, value), Err(Rejection::Invalid));
    }

    lock(&mut rig, governed, false).unwrap();
    assert_eq!(remove(&mut rig, false), Err(Rejection::Locked));
    let strict = until(&rig, LockMode::Compliance, 60_000);
    assert_eq!(lock(&mut rig, strict, false), Err(Rejection::Locked), "another mode requires the bypass permission");
    lock(&mut rig, strict, true).unwrap();
    let shorter = until(&rig, LockMode::Compliance, 59_999);
    for change in [governed, shorter, LockChange::Retention(None)] {
        assert_eq!(lock(&mut rig, change, true), Err(Rejection::Locked));
    }
    assert_eq!(remove(&mut rig, true), Err(Rejection::Locked));
    assert!(
        matches!(delete(&mut rig, VersionSelector::Current), DeleteOutcome::Marked { .. }),
        "a marker deletes nothing"
    );

    rig.now += 60_000;
    lock(&mut rig, LockChange::LegalHold(true), false).unwrap();
    assert_eq!(remove(&mut rig, true), Err(Rejection::Locked));
    lock(&mut rig, LockChange::LegalHold(false), false).unwrap();
    assert!(matches!(remove(&mut rig, false), Ok(DeleteOutcome::Removed { .. })));
    assert_eq!(list_versions(&rig), [(None, false)]);
}

#[test]
fn expiration_by_tags_requires_the_tags_to_be_unchanged() {
    let mut rig = bucket_with_versioning(b"Enabled");
    rig.put_bytes("k", b"1");
    let version = rig.read_object("k", ByteSelection::Nothing, 1).unwrap().0.version;
    let tags = Some(Bytes::from_static(b"[]"));
    let bucket = BUCKET;
    let key = "k".to_owned();
    let expire = |rig: &mut GroupRig, tags: &Option<Bytes>| {
        let target =
            DeleteTarget { key: key.clone(), condition: WriteCondition::Always, modified_ms: None, size: None };
        let owner = UserId::default();
        let targets = vec![(target, VersionSelector::Current, tags.clone())];
        let Ok(CommandOutcome::Deletions(mut deletions)) =
            rig.apply_command(Command::ExpireVersions { bucket, owner, targets })
        else {
            panic!()
        };
        deletions.remove(0)
    };
    assert_eq!(expire(&mut rig, &tags), Err(Rejection::PreconditionFailed));
    let label = VersionLabel::Tags;
    let expected = None;
    let value = tags.clone();
    rig.apply_command(Command::SetLabel { bucket, key: key.clone(), version, label, expected, value }).unwrap();
    assert_eq!(expire(&mut rig, &None), Err(Rejection::PreconditionFailed));
    assert_eq!(current_size(&rig), Some(1));
    assert!(matches!(expire(&mut rig, &tags), Ok(DeleteOutcome::Marked { .. })));
}

#[test]
fn an_unreadable_lock_holds_forever() {
    let lock = VersionLock {
        legal_hold: Some(true),
        retention: Some(Retention { mode: LockMode::Governance, until_ms: 300 }),
    };
    let label = lock.encode().unwrap();
    assert_eq!(VersionLock::decode_or_lock_forever(Some(&label)), lock);
    assert_eq!(VersionLock::decode_or_lock_forever(None).encode(), None);
    for damaged in [&b""[..], &label[..10], b"\x02\0\0\0\0\0\0\0\0\0\0", b"\x01\0\x03\0\0\0\0\0\0\0\0"] {
        let lock = VersionLock::decode_or_lock_forever(Some(&bytes::Bytes::copy_from_slice(damaged)));
        assert!(!lock.allows_delete(UnixMillis::MAX - 1, true), "{damaged:?}");
    }
}

#[test]
fn a_key_is_read_and_listed_without_stepping_over_its_versions() {
    let mut rig = bucket_with_versioning(b"Enabled");
    let target = DeleteTarget { key: "k".to_owned(), condition: WriteCondition::Always, modified_ms: None, size: None };
    let bucket = BUCKET;
    let owner = UserId([7; 16]);
    let hide = || Command::DeleteVersions {
        bucket,
        owner,
        targets: vec![(target.clone(), VersionSelector::Current)],
        bypass: false,
    };
    for _ in 0..10 {
        let envelopes = (0..1000).map(|_| rig.next_envelope(hide())).collect();
        assert!(rig.apply(envelopes).iter().all(|outcome| matches!(outcome, Ok(CommandOutcome::Deletions(_)))));
    }
    rig.put_bytes("k", b"1");
    let cost = crate::testing::count_key_comparisons(|| {
        assert_eq!((current_size(&rig), rig.list_keys().len(), list_versions(&rig).len()), (Some(1), 1, 100));
    });
    assert!(cost < 10_000, "fewer than one for each version");
}
