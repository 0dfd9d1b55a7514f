use cairn_storage_api::meta::command::Command;
use cairn_storage_api::meta::query::{Query, QueryResponse};
use cairn_storage_api::meta::record::{BucketSetting, QuotaShare, QuotaShareChange};

use super::*;
use crate::check::check_invariants;
use crate::testing::{BUCKET, GroupRig, create_bucket_command};

/// Objects and bytes, as records and commands hold them.
type ObjectsAndBytes = (u64, u64);

fn set_quota(rig: &mut GroupRig, quota: Option<Quota>) {
    assert_eq!(rig.apply_command(Command::SetQuota { bucket: BUCKET, quota }), Ok(CommandOutcome::Done));
    check_invariants(&rig.store);
}

fn quota(objects: u64, bytes: u64) -> Option<Quota> {
    Some(Quota { objects: Some(objects), bytes: Some(bytes) })
}

/// Objects, bytes, and whether all are counted.
fn usage(rig: &GroupRig) -> Option<(u64, u64, bool)> {
    match rig.query(Query::Usage { bucket: BUCKET }) {
        QueryResponse::Usage(usage) => usage.map(|usage| (usage.objects, usage.bytes, usage.counts_from.is_none())),
        other => panic!("{other:?}"),
    }
}

fn put(rig: &mut GroupRig, key: &str, len: u32) -> Result<(), Rejection> {
    let (body, size) = crate::testing::chunked_body(rig.next_manifest_id(), &[len]);
    rig.put_object(key, body, size).map(drop)
}

#[test]
fn a_write_that_exceeds_the_quota_is_rejected() {
    let mut rig = GroupRig::with_bucket();
    put(&mut rig, "a", 50).unwrap();
    set_quota(&mut rig, quota(2, 100));
    assert_eq!(usage(&rig), Some((1, 50, true)));
    let exceeded = Err(Rejection::QuotaExceeded);
    assert_eq!(put(&mut rig, "b", 51), exceeded);
    assert!(put(&mut rig, "b", 50).is_ok(), "to the last byte");
    assert_eq!(put(&mut rig, "c", 0x10), exceeded);
    assert_eq!(put(&mut rig, "a", 51), exceeded);
    assert!(put(&mut rig, "a", 49).is_ok(), "replaces a larger object");
    rig.delete_object("b").unwrap();
    assert!(put(&mut rig, "c", 51).is_ok());
    set_quota(&mut rig, quota(1, 10));
    assert!(put(&mut rig, "c", 51).is_ok(), "usage does not grow");
    assert_eq!(put(&mut rig, "c", 52), exceeded);
    set_quota(&mut rig, None);
    assert!(put(&mut rig, "d", 1_000).is_ok());
    assert_eq!(usage(&rig), None);
    check_invariants(&rig.store);
}

#[test]
fn versions_and_parts_count_toward_the_quota_until_deleted() {
    let mut rig = GroupRig::with_bucket();
    set_quota(&mut rig, quota(3, 100));
    let upload = rig.start_upload("k");
    let first = rig.upload_part("k", upload, 1, &[40]);
    let again = rig.upload_part("k", upload, 1, &[60]);
    assert_ne!(first, again);
    assert_eq!((usage(&rig), put(&mut rig, "x", 41)), (Some((0, 60, true)), Err(Rejection::QuotaExceeded)));
    rig.complete_upload("k", upload, vec![again], 60).unwrap();
    assert_eq!(usage(&rig), Some((1, 60, true)));
    rig.set_setting(BucketSetting::Versioning, Some(b"Enabled")).unwrap();
    assert_eq!(put(&mut rig, "k", 50), Err(Rejection::QuotaExceeded), "the older version stays");
    assert!(put(&mut rig, "k", 30).is_ok());
    rig.set_setting(BucketSetting::Versioning, Some(b"Suspended")).unwrap();
    assert!(put(&mut rig, "k", 70).is_ok(), "replaces the null version");
    assert_eq!(usage(&rig), Some((2, 100, true)));
    let upload = rig.start_upload("k");
    rig.apply_command(Command::AbortUpload { bucket: BUCKET, key: "k".to_owned(), upload }).unwrap();
    check_invariants(&rig.store);
}

#[test]
fn existing_contents_are_counted_in_steps_while_they_change() {
    let mut rig = GroupRig::with_bucket();
    rig.set_setting(BucketSetting::Versioning, Some(b"Enabled")).unwrap();
    for number in 0..1_500 {
        put(&mut rig, &format!("k{number:04}"), 1).unwrap();
    }
    let upload = rig.start_upload("k1400");
    rig.upload_part("k1400", upload, 1, &[7]);
    set_quota(&mut rig, quota(10, 10));
    assert_eq!(usage(&rig), Some((1_000, 1_000, false)));
    for key in ["k0001", "k1200", "a", "z"] {
        assert!(put(&mut rig, key, 5).is_ok(), "the quota is not enforced yet");
        check_invariants(&rig.store);
    }
    rig.delete_object("k0002").unwrap();
    rig.upload_part("k1400", upload, 1, &[9]);
    let id = rig.start_upload("k0003");
    let part = [3];
    rig.upload_part("k0003", id, 1, &part);
    check_invariants(&rig.store);
    rig.collect_all_garbage(100, 0);
    assert_eq!(usage(&rig), Some((1_504, 1_532, true)));
    assert_eq!(put(&mut rig, "k0001", 1), Err(Rejection::QuotaExceeded));
    check_invariants(&rig.store);
}

#[test]
fn a_key_with_more_versions_than_are_counted_at_once_is_counted_whole() {
    let mut rig = GroupRig::with_bucket();
    rig.set_setting(BucketSetting::Versioning, Some(b"Enabled")).unwrap();
    for _ in 0..2_100 {
        put(&mut rig, "k", 1).unwrap();
    }
    put(&mut rig, "l", 1).unwrap();
    set_quota(&mut rig, quota(10, 10));
    assert_eq!(usage(&rig), Some((2_100, 2_100, false)), "the same command counts no other key");
    rig.collect_all_garbage(100, 0);
    assert_eq!(usage(&rig), Some((2_101, 2_101, true)));
    check_invariants(&rig.store);
}

fn change_share(rig: &mut GroupRig, change: QuotaShareChange) -> Result<Option<QuotaShare>, Rejection> {
    let Command::CreateBucket { bucket } = create_bucket_command(BUCKET) else { panic!("unexpected command") };
    let outcome = rig.apply_command(Command::Share { user: bucket.owner, change });
    check_invariants(&rig.store);
    let CommandOutcome::Share(share) = outcome? else { panic!("unexpected outcome") };
    Ok(share.map(|share| *share))
}

fn lower_allotment(rig: &mut GroupRig, ticket: u64, spare: ObjectsAndBytes) -> QuotaShare {
    change_share(rig, QuotaShareChange::Lower { ticket, spare }).unwrap().unwrap()
}

fn allot(rig: &mut GroupRig, ticket: u64, allotted: ObjectsAndBytes) -> Result<(), Rejection> {
    change_share(rig, QuotaShareChange::Allot { ticket, allotted, is_provisional: false }).map(drop)
}

#[test]
fn a_users_buckets_grow_only_up_to_the_latest_allotment() {
    let mut rig = GroupRig::with_bucket();
    put(&mut rig, "a", 50).unwrap();
    change_share(&mut rig, QuotaShareChange::Quota(quota(9, 900))).unwrap();
    assert_eq!(put(&mut rig, "a", 60), Err(Rejection::ShareExceeded(0, 10)));
    assert_eq!(lower_allotment(&mut rig, 1, (5, 5)).allotted, (0, 0), "lowering never raises");
    assert_eq!(lower_allotment(&mut rig, 2, (0, 0)).held, (1, 50));
    assert_eq!(allot(&mut rig, 1, (9, 900)), Err(Rejection::SourceChanged));
    allot(&mut rig, 2, (5, 200)).unwrap();
    assert_eq!(lower_allotment(&mut rig, 3, (1, 50)).allotted, (2, 100));
    assert_eq!(put(&mut rig, "b", 51), Err(Rejection::ShareExceeded(1, 51)));
    put(&mut rig, "b", 50).unwrap();
    change_share(&mut rig, QuotaShareChange::Quota(quota(1, 1))).unwrap();
    assert_eq!(allot(&mut rig, 3, (9, 900)), Err(Rejection::SourceChanged), "the allotment was based on the old quota");
    assert!(put(&mut rig, "b", 40).is_ok(), "usage shrinks");
}

#[test]
fn a_bucket_is_counted_once_while_it_or_its_owner_has_a_quota() {
    let mut rig = GroupRig::with_bucket();
    set_quota(&mut rig, quota(5, 500));
    let upload = rig.start_upload("k");
    rig.upload_part("k", upload, 1, &[40]);
    change_share(&mut rig, QuotaShareChange::Quota(quota(9, 900))).unwrap();
    set_quota(&mut rig, None);
    assert_eq!((lower_allotment(&mut rig, 1, (0, 0)).held, usage(&rig)), ((0, 40), Some((0, 40, true))));
    change_share(&mut rig, QuotaShareChange::Quota(None)).unwrap();
    assert_eq!(usage(&rig), None);
    change_share(&mut rig, QuotaShareChange::Quota(quota(9, 900))).unwrap();
    rig.apply_command(Command::SealBucket { bucket: BUCKET }).unwrap();
    assert_eq!(lower_allotment(&mut rig, 1, (0, 0)).held, (0, 0));
}

#[test]
fn a_provisional_allotment_lapses() {
    let mut rig = GroupRig::with_bucket();
    for number in 0..=INITIAL_COUNT_ROWS {
        rig.put_bytes(&number.to_string(), b"x");
    }
    change_share(&mut rig, QuotaShareChange::Quota(quota(5_000, 5_000))).unwrap();
    assert_eq!(lower_allotment(&mut rig, 1, (0, 0)).uncounted, 1);
    change_share(&mut rig, QuotaShareChange::Allot { ticket: 1, allotted: (5_000, 5_000), is_provisional: true })
        .unwrap();
    rig.collect_all_garbage(100, 0);
    let share = lower_allotment(&mut rig, 2, (9, 9));
    assert_eq!((share.held, share.uncounted), ((1_001, 1_001), 0));
    let end = share.lapses_ms.unwrap();
    assert!(
        share.allows_growth(UsageAmount::one_object(1), end - 1)
            && !share.allows_growth(UsageAmount::one_object(1), end)
    );
    assert!(!share.allows_growth(UsageAmount::one_object(1), end - 60_000), "it was made by a clock that was ahead");
}

#[test]
fn the_stored_encoding_of_a_share_is_frozen() {
    let quota = Quota { bytes: Some(2), objects: None };
    let share = QuotaShare { quota, held: (3, 4), allotted: (5, 6), lapses_ms: Some(7), uncounted: 8, ticket: Some(9) };
    assert_eq!(stored::encode(&share).unwrap(), [1, 1, 2, 0, 3, 4, 5, 6, 1, 7, 8, 1, 9]);
}
