//! Tests that quotas and the limit on snapshots never block an undo.

use cairn_storage_api::meta::command::RenameOverwrite;

use super::*;
use crate::apply::history::snapshots::RESERVED_PER_KIND;
use crate::testing::chunked_body;

fn raise_level(rig: &mut GroupRig) {
    rig.apply_command(Command::SetLevel { level: ClusterLevel::V5 }).unwrap();
}

fn set_byte_quota(rig: &mut GroupRig, bytes: u64) {
    rig.apply_command(Command::SetQuota { bucket: BUCKET, quota: Some(Quota { bytes: Some(bytes), objects: None }) })
        .unwrap();
}

/// Returns the bytes in use, once all are counted.
fn used_bytes(rig: &GroupRig) -> Option<u64> {
    check_invariants(&rig.store);
    let QueryResponse::Usage(Some(usage)) = rig.query(Query::Usage { bucket: BUCKET }) else { panic!() };
    usage.counts_from.is_none().then_some(usage.bytes)
}

fn append(rig: &mut GroupRig, key: &str, len: u32) {
    let (body, size) = chunked_body(rig.next_manifest_id(), &[len]);
    let manifest = rig.next_manifest_id();
    let command = Command::AppendObject {
        bucket: BUCKET,
        key: key.to_owned(),
        condition: WriteCondition::Always,
        version: current_record(rig, key).version,
        moved: None,
        size,
        part_checksum: None,
        body,
        manifest,
        etag: etag(size),
        checksum: None,
    };
    rig.apply_command(command).unwrap();
}

#[test]
fn a_level_4_bucket_is_counted_again_while_it_changes() {
    let mut rig = history_group();
    set_byte_quota(&mut rig, 1_000_000);
    for number in 0..1_100 {
        rig.put_bytes(&format!("m{number:04}"), b"1");
    }
    rig.put_chunked_object("a", &[10_000]);
    let point = take_snapshot(&mut rig, "kept");
    append(&mut rig, "a", 1);
    assert_eq!(used_bytes(&rig), Some(21_101));

    raise_level(&mut rig);
    let source_key = "a".to_owned();
    let key = "z".to_owned();
    let source_version = current_record(&rig, "a").version;
    let bucket = BUCKET;
    let replaces = RenameOverwrite::Anything;
    rig.apply_command(Command::RenameObject { bucket, source_key, source_version, key, replaces, remembered: None })
        .unwrap();
    append(&mut rig, "z", 2);
    assert_eq!(used_bytes(&rig), None);
    rig.collect_all_garbage(50, 0);
    assert_eq!(used_bytes(&rig), Some(11_103));
    set_byte_quota(&mut rig, 1);
    assert!(copy_all(&mut rig, &point, BUCKET).iter().all(Result::is_ok));
    assert_eq!(used_bytes(&rig), Some(11_100));
}

#[test]
fn appends_that_branch_from_a_restored_object_count_once_each() {
    let mut rig = history_group();
    raise_level(&mut rig);
    set_byte_quota(&mut rig, 1_000_000);
    rig.put_chunked_object("log", &[100]);
    let parts = crate::paging::ENTRIES_PER_PAGE as u64 + 2;
    (0..parts).for_each(|_| append(&mut rig, "log", 1));
    let trunk = take_snapshot(&mut rig, "trunk");
    append(&mut rig, "log", 1_000);
    take_snapshot(&mut rig, "branch");
    copy_all(&mut rig, &trunk, BUCKET);
    append(&mut rig, "log", 20);
    append(&mut rig, "log", 30);
    assert_eq!(used_bytes(&rig), Some(1_150 + parts));
    delete_snapshot(&mut rig, "trunk");
    delete_snapshot(&mut rig, "branch");
    rig.collect_all_garbage(100, 0);
    assert_eq!(used_bytes(&rig), Some(150 + parts));
    rig.delete_object("log").unwrap();
    assert_eq!(used_bytes(&rig), Some(0));
}

#[test]
fn replacing_an_annotation_that_history_keeps_needs_quota() {
    let mut rig = history_group();
    raise_level(&mut rig);
    set_byte_quota(&mut rig, 10);
    rig.put_bytes("k", b"body");
    let annotate = |rig: &mut GroupRig| {
        let body = NewBody::Inline { id: rig.next_manifest_id(), bytes: Bytes::from_static(b"123") };
        let content =
            Some(NewContent { size: 3, etag: etag(0), checksum: None, attributes: ObjectAttributes::default(), body });
        let version = current_record(rig, "k").version;
        let key = "k".to_owned();
        let name = "a".to_owned();
        let command = SetAnnotation { bucket: BUCKET, key, version, while_current: true, name, content, bypass: false };
        rig.apply_command(Command::SetAnnotation(Box::new(command))).map(|_| used_bytes(rig))
    };
    assert_eq!(annotate(&mut rig), Ok(Some(7)));
    let first = take_snapshot(&mut rig, "first");
    assert_eq!([annotate(&mut rig), annotate(&mut rig)], [Ok(Some(10)), Ok(Some(10))]);
    take_snapshot(&mut rig, "second");
    assert_eq!(annotate(&mut rig), Err(Rejection::QuotaExceeded));
    copy_all(&mut rig, &first, BUCKET);
    assert_eq!((used_bytes(&rig), annotate(&mut rig)), (Some(10), Err(Rejection::QuotaExceeded)));
}

#[test]
fn undo_and_job_snapshots_have_a_reserve_and_then_replace_their_oldest() {
    let mut rig = history_group();
    let take = |rig: &mut GroupRig, name: &str, kind, at| {
        let name = name.to_owned();
        let lifetime_ms = Some(HOUR_MS);
        run_history(rig, HistoryCommand::CreateSnapshot { bucket: BUCKET, name, at, kind, lifetime_ms }).map(drop)
    };
    take_snapshot(&mut rig, "manual");
    run_history(&mut rig, schedule_command("daily", 24 * HOUR_MS, MAX_SNAPSHOTS as u32 - 1)).unwrap();
    assert_eq!(take(&mut rig, "undo", SnapshotKind::Undo, HistoryPoint::Now), Err(Rejection::LimitExceeded));
    raise_level(&mut rig);
    for number in 0..RESERVED_PER_KIND {
        take(&mut rig, &format!("undo-{number}"), SnapshotKind::Undo, HistoryPoint::Now).unwrap();
    }
    take(&mut rig, "job", SnapshotKind::Job, HistoryPoint::Snapshot("undo-0".to_owned())).unwrap();
    let mut removed = snapshot_names(&rig);
    take(&mut rig, "undo", SnapshotKind::Undo, HistoryPoint::Now).unwrap();
    let remaining = snapshot_names(&rig);
    removed.retain(|name| !remaining.contains(name));
    assert_eq!(removed, ["undo-1"], "the source of a running restore stays");
    assert_eq!(run_history(&mut rig, create_snapshot_command("other", None)), Err(Rejection::LimitExceeded));
    check_invariants(&rig.store);
}
