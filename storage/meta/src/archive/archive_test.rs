//! Tests of exporting a group and loading it, and of the other backup commands.

use std::collections::BTreeSet;

use cairn_storage_api::meta::backup::{MAX_BACKUP_DESTINATIONS, MAX_BACKUP_HOLDS, MAX_HOLD_MS};
use cairn_storage_api::meta::command::{CommandOutcome, Rejection, RootCommand, WriteCondition};
use cairn_storage_api::meta::history::{HistoryCommand, HistoryPoint, SnapshotKind};
use cairn_storage_api::meta::query::ByteSelection;
use cairn_storage_api::meta::record::{BucketSetting, Quota, UserRecord, VersionSelector};
use cairn_storage_base::types::{BucketId, ManifestId, ROOT_GROUP, UserId, VersionId};
use tempfile::TempDir;

use super::*;
use crate::check::check_invariants;
use crate::schema::backup::belongs_in_backup;
use crate::testing::{
    BUCKET, GroupRig, RecordDump, START_MS, chunk_hash, create_bucket_command, dump_records, open_db,
};

const MINUTE_MS: u64 = 60 * 1000;

fn run_backup_command(rig: &mut GroupRig, command: BackupCommand) -> Result<(), Rejection> {
    rig.apply_command(Command::Backup(Box::new(command))).map(drop)
}

fn raise_to_level_4(mut rig: GroupRig) -> GroupRig {
    rig.apply_command(Command::SetLevel { level: ClusterLevel::V4 }).unwrap();
    rig
}

/// The same group in a new cluster.
fn new_cluster(dir: &TempDir, group: GroupId) -> GroupRig {
    raise_to_level_4(GroupRig::from_store(GroupStore::open(open_db(dir.path()), group).unwrap()))
}

fn export_frames(rig: &GroupRig) -> Vec<Vec<u8>> {
    rig.store.export_reader().collect::<Result<_, _>>().unwrap()
}

fn load_frame(rig: &mut GroupRig, frame: &[u8]) -> Result<(), Rejection> {
    run_backup_command(rig, BackupCommand::Load { frame: Bytes::copy_from_slice(frame) })
}

fn restore(rig: &mut GroupRig, frames: &[Vec<u8>]) {
    run_backup_command(rig, BackupCommand::BeginLoad).unwrap();
    for frame in frames {
        load_frame(rig, frame).unwrap();
    }
    run_backup_command(rig, BackupCommand::FinishLoad).unwrap();
}

fn portable_contents(rig: &GroupRig) -> RecordDump {
    let mut all = dump_records(&rig.store);
    all.retain(|(cf, key), _| belongs_in_backup(MetaCf::from_tag(*cf).unwrap(), key));
    all
}

fn current_version(rig: &GroupRig, key: &str) -> VersionId {
    rig.read_object(key, ByteSelection::Nothing, 0).unwrap().0.version
}

/// Puts an object of single-chunk parts, and returns the hashes of its chunks.
fn put_parts(rig: &mut GroupRig, key: &str, count: u16) -> Vec<[u8; 32]> {
    let upload = rig.start_upload(key);
    let parts: Vec<_> = (1..=count).map(|number| rig.upload_part(key, upload, number, &[6 << 20])).collect();
    let hashes = parts.iter().map(|part| chunk_hash(part.id, 0)).collect();
    rig.complete_upload(key, upload, parts, u64::from(count) * (6 << 20)).unwrap();
    hashes
}

/// Appends a part to a copy of a multipart object. The copy gets a new manifest, which shares the parts.
fn copy_and_append(rig: &mut GroupRig, source: &str, key: &str) -> ManifestId {
    let copy = crate::testing::copy_object_command(
        (source, current_version(rig, source)),
        key,
        UserId([9; 16]),
        rig.next_manifest_id(),
    );
    rig.apply_command(copy).unwrap();
    let id = rig.next_manifest_id();
    let append = Command::AppendObject {
        bucket: BUCKET,
        key: key.to_owned(),
        condition: WriteCondition::Always,
        version: current_version(rig, key),
        moved: None,
        size: 3,
        part_checksum: None,
        body: crate::testing::chunked_body(id, &[3]).0,
        manifest: rig.next_manifest_id(),
        etag: crate::testing::etag(1),
        checksum: None,
    };
    rig.apply_command(append).unwrap();
    id
}

/// A group with every kind of body, live and deleted, and the chunks that it needs.
fn populated_group() -> (GroupRig, BTreeSet<[u8; 32]>) {
    let mut rig = raise_to_level_4(GroupRig::with_bucket());
    let mut needed = BTreeSet::new();
    rig.put_chunked_object("deleted", &[5, 6]);
    put_parts(&mut rig, "deleted parts", 11);
    needed.extend(put_parts(&mut rig, "shared parts", 3));
    needed.insert(chunk_hash(copy_and_append(&mut rig, "shared parts", "appended"), 0));
    needed.extend(put_parts(&mut rig, "parts", 2));
    put_parts(&mut rig, "half collected", 6);
    rig.delete_object("half collected").unwrap();
    rig.apply_command(Command::CollectGarbage { limit: 2, grace_ms: 0 }).unwrap();
    for key in ["deleted", "deleted parts", "shared parts"] {
        rig.delete_object(key).unwrap();
    }

    rig.set_setting(BucketSetting::Versioning, Some(b"Enabled")).unwrap();
    let long = rig.put_chunked_object("long", &[7; 9_000]);
    needed.extend((0..9_000).map(|place| chunk_hash(long, place)));
    rig.put_bytes("long", b"a newer version");
    rig.put_bytes("hidden", b"behind a marker");
    rig.delete_object("hidden").unwrap();
    let upload = rig.start_upload("open");
    needed.insert(chunk_hash(rig.upload_part("open", upload, 1, &[8]).id, 0));
    rig.apply_command(Command::QueueRepair { hashes: vec![chunk_hash(long, 0)], known: Vec::new() }).unwrap();
    (rig, needed)
}

#[test]
fn a_loaded_chunk_is_awaited_until_it_arrives_or_a_client_writes_it() {
    use cairn_storage_api::meta::command::NewBody;
    use cairn_storage_api::meta::query::{Query, QueryResponse};

    let mut source = raise_to_level_4(GroupRig::with_bucket());
    let loaded = source.put_chunked_object("loaded", &[5, 6, 7]);
    let dir = tempfile::tempdir().unwrap();
    let mut rig = new_cluster(&dir, source.store.group());
    assert_eq!(run_backup_command(&mut rig, BackupCommand::TrackAwaitedChunks), Err(Rejection::LevelTooLow));
    rig.apply_command(Command::SetLevel { level: ClusterLevel::V7 }).unwrap();
    run_backup_command(&mut rig, BackupCommand::TrackAwaitedChunks).unwrap();
    restore(&mut rig, &export_frames(&source));
    let hashes = [chunk_hash(loaded, 0), chunk_hash(loaded, 1), chunk_hash(loaded, 2), [0; 32]];
    let assert_awaited = |rig: &GroupRig, expected: Option<&[[u8; 32]]>| {
        let response = rig.query(Query::AwaitedChunks { hashes: hashes.to_vec() });
        assert_eq!(response, QueryResponse::AwaitedChunks(expected.map(<[_]>::to_vec)));
    };
    assert_awaited(&rig, Some(&hashes[..3]));
    assert_eq!(portable_contents(&rig), portable_contents(&source), "a backup would carry the list");

    // A copy that shares a chunk names no disks.
    for (number, is_written, expected) in [(0xf0, false, &hashes[..3]), (0xf1, true, &hashes[1..3])] {
        let (mut body, size) = crate::testing::chunked_body(loaded, &[5]);
        let NewBody::Chunks { id, disks, acknowledged, homes, .. } = &mut body else { unreachable!() };
        *id = ManifestId([number; 16]);
        if !is_written {
            disks.clear();
            acknowledged.fill(0);
            homes.fill(0);
        }
        rig.put_object("same bytes", body, size).unwrap();
        assert_awaited(&rig, Some(expected));
    }
    run_backup_command(&mut rig, BackupCommand::StopAwaiting { hashes: vec![hashes[1]] }).unwrap();
    assert_awaited(&rig, Some(&hashes[2..3]));

    run_backup_command(&mut rig, BackupCommand::ForgetAwaitedChunks).unwrap();
    assert_awaited(&rig, None);
    run_backup_command(&mut rig, BackupCommand::TrackAwaitedChunks).unwrap();
    assert_awaited(&rig, Some(&[]));
}

#[test]
fn deleting_the_first_object_changes_few_frames_of_an_export() {
    let mut rig = raise_to_level_4(GroupRig::with_bucket());
    for number in 0..=255 {
        rig.put_bytes(&format!("key-{number:03}"), vec![number; 12_000].leak());
    }
    let blocks =
        |rig: &GroupRig| export_frames(rig).iter().map(|frame| split_frame(frame).unwrap().1.to_vec()).collect();
    let before: BTreeSet<_> = blocks(&rig);
    rig.delete_object("key-000").unwrap();
    let added: usize = blocks(&rig).difference(&before).map(Vec::len).sum();
    assert!(added < 2 * crate::TARGET_FRAME_LEN, "{added} of 3 MB");
}

#[test]
fn an_export_lists_exactly_the_needed_chunks_and_ignores_later_changes() {
    let (mut rig, needed) = populated_group();
    let frames = export_frames(&rig);
    assert!(frames.len() > 4, "one manifest must span several frames");
    let mut scanner = ChunkScanner::default();
    let mut listed = BTreeSet::new();
    for frame in &frames {
        assert!(scanner.require_last_frame_seen().is_err() && frame.len() < 2 * crate::TARGET_FRAME_LEN);
        assert_eq!(scanner.verify_frame_and_list_chunks(frame).unwrap(), list_frame_chunks(frame).unwrap());
        listed.extend(list_frame_chunks(frame).unwrap().iter().map(|chunk| chunk.hash));
    }
    scanner.require_last_frame_seen().unwrap();
    assert_eq!(listed, needed);
    assert!(ChunkScanner::default().verify_frame_and_list_chunks(&frames[1]).is_err());

    let other = GroupStore::open(rig.store.db.clone(), rig.store.group()).unwrap();
    let reader = other.export_reader();
    rig.put_bytes("later", b"later");
    rig.collect_all_garbage(1_000, 0);
    assert!(reader.map(Result::unwrap).eq(frames));
}

#[test]
fn a_loaded_group_equals_the_old_one_after_collection_and_issues_greater_versions() {
    let (mut old, needed) = populated_group();
    old.apply_command(Command::Listen { buckets: vec![BUCKET] }).unwrap();
    run_backup_command(&mut old, BackupCommand::Hold { id: 1, lease_ms: 1, renew: false }).unwrap();
    let dir = TempDir::new().unwrap();
    let mut new = new_cluster(&dir, old.store.group());
    new.apply_command(Command::SetGrace { grace_ms: 5 }).unwrap();
    restore(&mut new, &export_frames(&old));
    assert_eq!(check_invariants(&new.store), needed.len());

    old.now += 2;
    old.collect_all_garbage(1_000, 0);
    assert!(portable_contents(&new) == portable_contents(&old));
    let statistics = cairn_storage_api::meta::query::GroupStatistics { queued_repairs: 0, ..old.statistics() };
    assert_eq!(new.statistics(), statistics);
    assert_eq!(new.query(Query::Clock), QueryResponse::Clock { time_ms: START_MS, grace_ms: 5 });
    assert_eq!(new.query(Query::Backup), QueryResponse::Backup(Box::default()));
    let QueryResponse::BucketSettings { values, .. } = new.query(Query::BucketSettings { bucket: BUCKET }) else {
        panic!()
    };
    assert_eq!(values.iter().map(|(setting, _)| *setting).collect::<Vec<_>>(), [BucketSetting::Versioning]);

    old.put_bytes("long", b"written after the backup");
    let mut newest = current_version(&old, "long");
    for _ in 0..2 {
        new.put_bytes("long", b"written after the restore");
        assert!(current_version(&new, "long") > newest);
        newest = current_version(&new, "long");
        check_invariants(&new.store);
        new.store = GroupStore::open(new.store.db.clone(), new.store.group()).unwrap();
    }
    let dir = TempDir::new().unwrap();
    let mut third = new_cluster(&dir, new.store.group());
    restore(&mut third, &export_frames(&new));
    third.put_bytes("long", b"written after a second restore");
    assert!(current_version(&third, "long") > newest);
}

#[test]
fn a_loaded_root_group_keeps_its_users_and_never_reuses_a_bucket_id() {
    let dirs = [TempDir::new().unwrap(), TempDir::new().unwrap()];
    let [mut old, mut new] = [&dirs[0], &dirs[1]].map(|dir| new_cluster(dir, ROOT_GROUP));
    let owner = UserId([1; 16]);
    let text = str::to_owned;
    let user = UserRecord { display_name: text("Anna"), ..UserRecord::new(owner, "anna", "AK", "secret") };
    let reserve = |rig: &mut GroupRig, name: &str| {
        let command = RootCommand::ReserveBucket { name: text(name), owner, region: text("r"), group: GroupId(1) };
        let Ok(CommandOutcome::Directory(entry)) = rig.apply_command(Command::Root(command)) else {
            panic!("not reserved")
        };
        entry.id
    };
    old.now += 3 * MINUTE_MS;
    old.apply_command(Command::Root(RootCommand::AddUser { user })).unwrap();
    assert_eq!(run_backup_command(&mut old, BackupCommand::BeginLoad), Err(Rejection::InUse));
    assert_eq!(reserve(&mut old, "first"), BucketId(1));

    restore(&mut new, &export_frames(&old));
    assert_eq!(new.query(Query::Users), old.query(Query::Users));
    let epoch = new.log.len() as u64;
    assert_eq!(new.query(Query::UserEpoch { known: 0 }), QueryResponse::UserTable { epoch, table: None });
    assert_eq!(new.query(Query::Clock), old.query(Query::Clock), "the time does not go back");
    assert_eq!(reserve(&mut new, "second"), BucketId(2));
}

#[test]
fn a_load_takes_only_a_whole_stream_in_order_into_an_unused_group() {
    let (mut old, _) = populated_group();
    let frames = export_frames(&old);
    assert_eq!(run_backup_command(&mut old, BackupCommand::BeginLoad), Err(Rejection::InUse));
    assert_eq!(load_frame(&mut old, &frames[0]), Err(Rejection::InUse));
    assert_eq!(run_backup_command(&mut old, BackupCommand::FinishLoad), Err(Rejection::InUse));

    let dir = TempDir::new().unwrap();
    let mut new = new_cluster(&dir, old.store.group());
    run_backup_command(&mut new, BackupCommand::BeginLoad).unwrap();
    let local = vec![(MetaCf::General as u8, Bytes::from_static(&[0x04]), Bytes::from_static(&[1, 9]))];
    let local = BackupFrame {
        schema: 1,
        group: old.store.group(),
        after: FrameChain::default(),
        content: FrameContent::Records(local),
    };
    let foreign = export_frames(&GroupRig::with_bucket());
    for invalid in [&[][..], &frames[0][..100], &foreign[0], &local.encode().unwrap()] {
        assert_eq!(load_frame(&mut new, invalid), Err(Rejection::Invalid));
    }
    assert_eq!(load_frame(&mut new, &frames[1]), Err(Rejection::PreconditionFailed));
    for frame in &frames[..frames.len() - 1] {
        assert_eq!((load_frame(&mut new, frame), load_frame(&mut new, frame)), (Ok(()), Ok(())));
        assert_eq!(run_backup_command(&mut new, BackupCommand::FinishLoad), Err(Rejection::PreconditionFailed));
    }
    old.put_bytes("another moment", b"bytes");
    assert_eq!(load_frame(&mut new, export_frames(&old).last().unwrap()), Err(Rejection::PreconditionFailed));

    new.store = GroupStore::open(new.store.db.clone(), new.store.group()).unwrap();
    for command in [create_bucket_command(BucketId(8)), Command::CollectGarbage { limit: 10, grace_ms: 0 }] {
        assert_eq!(new.apply_command(command), Err(Rejection::InUse));
    }
    restore(&mut new, &frames);
    check_invariants(&new.store);
    assert_eq!(run_backup_command(&mut new, BackupCommand::FinishLoad), Ok(()));
    assert_eq!(run_backup_command(&mut new, BackupCommand::BeginLoad), Err(Rejection::InUse));
    assert_eq!(load_frame(&mut new, &frames[0]), Err(Rejection::InUse));
    new.apply_command(create_bucket_command(BucketId(8))).unwrap();
}

#[test]
fn an_archive_serves_queries_and_keeps_nothing_of_a_truncated_stream() {
    let (rig, _) = populated_group();
    let group = rig.store.group();
    let frames = export_frames(&rig);
    let dir = TempDir::new().unwrap();
    let archive = MetadataArchive::open(dir.path()).unwrap();
    let key = "appended".to_owned();
    let selector = VersionSelector::Current;
    let query = Query::Object { bucket: BUCKET, key, which: selector, wanted: ByteSelection::All, limit: 10 };
    archive.install_group(group, frames.iter().cloned().map(Ok)).unwrap();
    assert_eq!(archive.query(group, &query).unwrap(), rig.query(query.clone()));
    assert!(archive.install_group(GroupId(u32::MAX >> 8), frames.iter().cloned().map(Ok)).is_err());
    assert!(archive.install_group(group, frames[..frames.len() - 1].iter().cloned().map(Ok)).is_err());
    assert_eq!(
        archive.query(group, &query).unwrap(),
        QueryResponse::Object { settings: None, object: None, marker: None }
    );
}

#[test]
fn a_hold_stops_collection_until_it_is_released_or_lapses_for_good() {
    let mut rig = raise_to_level_4(GroupRig::with_bucket());
    let hold = |id, renew| BackupCommand::Hold { id, lease_ms: 5 * MINUTE_MS, renew };
    let garbage_after_collection = |rig: &mut GroupRig| {
        rig.put_chunked_object("key", &[5]);
        rig.delete_object("key").unwrap();
        rig.collect_all_garbage(100, 0);
        rig.statistics().garbage_manifests
    };
    assert_eq!(run_backup_command(&mut rig, hold(1, true)), Err(Rejection::PreconditionFailed));
    run_backup_command(&mut rig, hold(1, false)).unwrap();
    run_backup_command(&mut rig, hold(2, false)).unwrap();
    run_backup_command(&mut rig, BackupCommand::Release { id: 2 }).unwrap();
    for garbage in 1..=2 {
        rig.now += 4 * MINUTE_MS;
        assert_eq!(garbage_after_collection(&mut rig), garbage);
        run_backup_command(&mut rig, hold(1, true)).unwrap();
    }
    rig.now += 5 * MINUTE_MS;
    assert_eq!(garbage_after_collection(&mut rig), 0);
    rig.now -= 10 * MINUTE_MS;
    assert_eq!(run_backup_command(&mut rig, hold(1, true)), Err(Rejection::PreconditionFailed), "the clock went back");

    for id in 0..MAX_BACKUP_HOLDS as u64 {
        run_backup_command(&mut rig, hold(id, false)).unwrap();
    }
    assert_eq!(run_backup_command(&mut rig, hold(99, false)), Err(Rejection::LimitExceeded));
    assert_eq!(run_backup_command(&mut rig, hold(0, true)), Ok(()));
    let endless = BackupCommand::Hold { id: 0, lease_ms: MAX_HOLD_MS + 1, renew: true };
    assert_eq!(run_backup_command(&mut rig, endless), Err(Rejection::Invalid));
}

#[test]
fn only_a_backup_that_still_holds_the_root_group_is_recorded_as_completed() {
    let dir = TempDir::new().unwrap();
    let mut root = new_cluster(&dir, ROOT_GROUP);
    let complete = |id, name: &str| BackupCommand::Complete { id, name: name.to_owned() };
    assert_eq!(run_backup_command(&mut root, complete(1, "first")), Err(Rejection::PreconditionFailed));
    run_backup_command(&mut root, BackupCommand::Hold { id: 1, lease_ms: MINUTE_MS, renew: false }).unwrap();
    assert_eq!(run_backup_command(&mut root, complete(1, "")), Err(Rejection::Invalid));
    for _ in 0..2 {
        run_backup_command(&mut root, complete(1, "first")).unwrap();
        root.now += 1;
    }
    let QueryResponse::Backup(status) = root.query(Query::Backup) else { panic!("not a status") };
    let last = status.last_completed.unwrap();
    assert_eq!((status.holds.len(), last.name.as_str(), last.time_ms), (0, "first", START_MS));
}

#[test]
fn the_most_recently_used_destinations_are_remembered() {
    let dir = TempDir::new().unwrap();
    let mut root = new_cluster(&dir, ROOT_GROUP);
    root.apply_command(Command::SetLevel { level: ClusterLevel::V5 }).unwrap();
    for number in (0..MAX_BACKUP_DESTINATIONS).chain([0, MAX_BACKUP_DESTINATIONS]) {
        let name = number.to_string();
        let location = *blake3::hash(name.as_bytes()).as_bytes();
        run_backup_command(&mut root, BackupCommand::RecordDestination { location, name, lost_chunks: 0 }).unwrap();
    }
    let QueryResponse::BackupDestinations(all) = root.query(Query::BackupDestinations) else {
        panic!("not destinations")
    };
    let expected = (2..MAX_BACKUP_DESTINATIONS).chain([0, MAX_BACKUP_DESTINATIONS]).map(|number| number.to_string());
    assert!(all.into_iter().map(|destination| destination.name).eq(expected));
}

#[test]
fn the_time_of_any_version_can_be_set_but_not_to_the_future() {
    let mut rig = raise_to_level_4(GroupRig::with_bucket());
    rig.set_setting(BucketSetting::Versioning, Some(b"Enabled")).unwrap();
    let versions = [(); 2].map(|()| {
        rig.put_bytes("key", b"bytes");
        current_version(&rig, "key")
    });
    let set =
        |version, modified_ms| BackupCommand::SetModified { bucket: BUCKET, key: "key".into(), version, modified_ms };
    for (version, modified_ms) in versions.into_iter().zip([5, 6]) {
        run_backup_command(&mut rig, set(version, modified_ms)).unwrap();
        let key = "key".to_owned();
        let selector = VersionSelector::Id(version);
        let response =
            rig.query(Query::Object { bucket: BUCKET, key, which: selector, wanted: ByteSelection::Nothing, limit: 0 });
        assert!(
            matches!(response, QueryResponse::Object { object: Some(object), .. } if object.record.modified_ms == modified_ms)
        );
    }
    assert_eq!(run_backup_command(&mut rig, set(VersionId::default(), 5)), Err(Rejection::NoSuchKey));
    assert_eq!(run_backup_command(&mut rig, set(versions[0], START_MS + 60 * MINUTE_MS)), Err(Rejection::Invalid));
    check_invariants(&rig.store);
}

#[test]
fn the_usage_in_a_backup_of_level_4_is_counted_again_at_level_5() {
    let used = |rig: &GroupRig| match rig.query(Query::Usage { bucket: BUCKET }) {
        QueryResponse::Usage(Some(usage)) => (usage.quota, usage.bytes),
        other => panic!("{other:?}"),
    };
    let mut old = raise_to_level_4(GroupRig::with_bucket());
    let quota = Quota { bytes: Some(250), objects: None };
    old.apply_command(Command::SetQuota { bucket: BUCKET, quota: Some(quota) }).unwrap();
    old.put_chunked_object("key", &[100]);
    let name = "kept".to_owned();
    let kind = SnapshotKind::Manual;
    let snapshot =
        HistoryCommand::CreateSnapshot { bucket: BUCKET, name, at: HistoryPoint::Now, kind, lifetime_ms: None };
    old.apply_command(Command::History(Box::new(snapshot))).unwrap();
    let copy = crate::testing::copy_object_command(
        ("key", current_version(&old, "key")),
        "key",
        UserId([9; 16]),
        old.next_manifest_id(),
    );
    old.apply_command(copy).unwrap();
    assert_eq!(used(&old), (quota, 200));

    let frames = export_frames(&old).into_iter().map(|frame| BackupCommand::Load { frame: frame.into() });
    let steps = [BackupCommand::BeginLoad].into_iter().chain(frames).chain([BackupCommand::FinishLoad]);
    let steps: Vec<_> = steps.map(Box::new).map(Command::Backup).collect();
    // The level rises before, during or after the load.
    for position in 0..=steps.len() {
        let dir = TempDir::new().unwrap();
        let mut new = new_cluster(&dir, old.store.group());
        let mut commands = steps.clone();
        commands.insert(position, Command::SetLevel { level: ClusterLevel::V5 });
        for command in commands {
            new.apply_command(command).unwrap();
        }
        assert_eq!(used(&new), (quota, 100), "position {position}");
        check_invariants(&new.store);
    }
}
