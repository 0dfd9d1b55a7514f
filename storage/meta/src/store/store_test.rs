use cairn_storage_api::meta::command::{Command, NewBody};
use cairn_storage_api::meta::query::ByteSelection;
use cairn_storage_api::meta::record::{BucketSetting, VersionSelector};
use cairn_storage_base::types::{BucketId, ROOT_GROUP};

use super::*;
use crate::check::check_invariants;
use crate::overlay::StateReader;
use crate::testing::{BUCKET, GroupRig, create_bucket_command, dump_records, fresh_store, open_db, put_command};

#[test]
fn a_reopened_store_has_the_same_state() {
    let dir = tempfile::tempdir().unwrap();
    let store = GroupStore::open(open_db(dir.path()), GroupId(1)).unwrap();
    assert_eq!(store.applied_marker(), None);
    let mut rig = GroupRig::from_store(store);
    rig.apply_command(create_bucket_command(BUCKET)).unwrap();
    rig.put_bytes("k", b"bytes");
    rig.put_chunked_object("large", &[5, 6]);
    let before = dump_records(&rig.store);
    let marker = rig.store.applied_marker();
    let log = rig.log.clone();
    drop(rig);

    let store = GroupStore::open(open_db(dir.path()), GroupId(1)).unwrap();
    assert_eq!(store.applied_marker(), marker);
    assert_eq!(dump_records(&store), before);

    // Raft replays the entries after the marker. The state in memory and on disk must stay consistent.
    let mut rig = GroupRig::from_store(store);
    rig.log = log.clone();
    rig.put_object("more", NewBody::Empty, 0).unwrap();
    let whole = fresh_store();
    whole.apply(&rig.log, &4u64.to_be_bytes()).unwrap();
    assert_eq!(dump_records(&whole), dump_records(&rig.store));
    check_invariants(&rig.store);
}

#[test]
fn a_log_that_lost_its_unsynced_end_is_applied_again_from_the_marker() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = dir.path().join("home");
    let mut rig = GroupRig::from_store(GroupStore::open(open_db(&data_dir), GroupId(1)).unwrap());
    rig.apply_command(create_bucket_command(BUCKET)).unwrap();
    for place in 0..30 {
        rig.put_chunked_object("k", &[1 + place; 3]);
        rig.put_bytes(&format!("small-{place}"), b"bytes");
        let upload = rig.start_upload("parts");
        let part = rig.upload_part("parts", upload, 1, &[5]);
        rig.complete_upload("parts", upload, vec![part], 5).unwrap();
        rig.apply_command(Command::CollectGarbage { limit: 2, grace_ms: 0 }).unwrap();
    }
    let whole = dump_records(&rig.store);

    for cut in 0..12 {
        // Simulate a power cut: all files intact, except for a truncated write-ahead log.
        let copy = dir.path().join(format!("copy-{cut}"));
        std::fs::create_dir(&copy).unwrap();
        for file in std::fs::read_dir(&data_dir).unwrap().map(Result::unwrap) {
            std::fs::copy(file.path(), copy.join(file.file_name())).unwrap();
        }
        let log = std::fs::read_dir(&copy).unwrap().map(|file| file.unwrap().path());
        let log = log.filter(|path| path.extension().is_some_and(|ext| ext == "log")).max().unwrap();
        let file = std::fs::OpenOptions::new().write(true).open(log).unwrap();
        file.set_len(file.metadata().unwrap().len() * (12 - cut) / 12).unwrap();

        let store = GroupStore::open(open_db(&copy), GroupId(1)).unwrap();
        check_invariants(&store);
        let applied = store.applied_marker().map_or(0, |marker| u64::from_be_bytes(marker.try_into().unwrap()));
        assert!(applied <= rig.log.len() as u64);
        assert!(cut == 0 || applied < rig.log.len() as u64);
        let rest = &rig.log[usize::try_from(applied).unwrap()..];
        store.apply(rest, &(rig.log.len() as u64).to_be_bytes()).unwrap();
        assert_eq!(dump_records(&store), whole);
    }
}

#[test]
fn a_marker_alone_changes_nothing_else() {
    let mut rig = GroupRig::with_bucket();
    rig.put_bytes("k", b"bytes");
    let before = dump_records(&rig.store);
    assert!(rig.store.apply::<CommandBatch>(&[], b"membership").unwrap().is_empty());
    assert_eq!(rig.store.applied_marker().as_deref(), Some(&b"membership"[..]));
    let mut after = dump_records(&rig.store);
    after.retain(|key, value| before.get(key) != Some(value));
    assert_eq!(after.len(), 1);
}

#[test]
fn the_state_of_a_newer_release_is_refused_untouched() {
    let dir = tempfile::tempdir().unwrap();
    let db = open_db(dir.path());
    let key = schema::generation_pointer_key(GroupId(1));
    let newer = stored::encode(&GenerationPointer { schema: SCHEMA_VERSION + 1, generation: 1 }).unwrap();
    db.put_cf(&cf_handle(&db, key.cf).unwrap(), &key.bytes, &newer).unwrap();
    let refused = GroupStore::open(db.clone(), GroupId(1));
    assert!(matches!(refused, Err(MetaError::NewerSchema { found: 2, known: 1 })));
    assert_eq!(db.get_cf(&cf_handle(&db, key.cf).unwrap(), &key.bytes).unwrap(), Some(newer));
    assert!(GroupStore::open(db, GroupId(2)).is_ok());
}

#[test]
fn a_database_without_the_column_families_is_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let mut options = rocksdb::Options::default();
    options.create_if_missing(true);
    let db = Arc::new(DB::open(&options, dir.path()).unwrap());
    assert!(matches!(GroupStore::open(db, ROOT_GROUP), Err(MetaError::MissingColumnFamily(_))));
}

#[test]
fn corrupt_values_are_errors_and_an_apply_that_meets_one_writes_nothing() {
    let mut rig = GroupRig::with_bucket();
    rig.put_chunked_object("k", &[5]);
    rig.put_bytes("other", b"other");
    let keys = rig.store.view().keys;
    let before = dump_records(&rig.store);
    let db = rig.store.db.clone();
    for key in [keys.current_version(BUCKET, b"k"), keys.bucket(BUCKET)] {
        let cf = cf_handle(&db, key.cf).unwrap();
        let original = rig.store.view().get(&key).unwrap().unwrap();
        for wrong in [&b""[..], b"\x01", b"\xff\xff\xff", &original[..original.len() / 2], &[9; 100]] {
            db.put_cf(&cf, &key.bytes, wrong).unwrap();
            let good = put_command("new", NewBody::Empty, 0);
            let bad = put_command("k", NewBody::Empty, 0);
            let envelopes = [good, bad].map(|command| rig.next_envelope(command)).to_vec();
            let batch = CommandBatch { stamped_ms: rig.now, envelopes };
            assert!(matches!(rig.store.apply(&[(9, batch)], b"m"), Err(MetaError::Corrupt { .. })));
            let query = Query::List {
                bucket: BUCKET,
                prefix: String::new(),
                delimiter: None,
                from: cairn_storage_api::meta::query::ListFrom::Start,
                limit: 10,
            };
            assert!(matches!(rig.store.query(&query), Err(MetaError::Corrupt { .. })));
        }
        db.put_cf(&cf, &key.bytes, original).unwrap();
    }
    assert_eq!(dump_records(&rig.store), before);
    rig.put_bytes("k", b"again");
    check_invariants(&rig.store);
}

#[test]
fn cached_epochs_match_the_view_after_any_bucket_change() {
    let dir = tempfile::tempdir().unwrap();
    let mut rig = GroupRig::from_store(GroupStore::open(open_db(dir.path()), GroupId(1)).unwrap());
    let epoch = |rig: &GroupRig| rig.store.view().cached_settings_epoch(BUCKET).unwrap();
    assert_eq!(epoch(&rig), None);
    rig.apply_command(create_bucket_command(BUCKET)).unwrap();
    assert_eq!(epoch(&rig), Some(0));
    let frames: Vec<_> = rig.store.snapshot_reader().unwrap().map(Result::unwrap).collect();
    let install = |rig: &GroupRig| rig.store.install_snapshot(frames.iter().cloned().map(Ok), b"m").unwrap();
    rig.set_setting(BucketSetting::Policy, Some(b"policy")).unwrap();
    assert_eq!(epoch(&rig), Some(1));

    rig.set_setting(BucketSetting::Policy, None).unwrap();
    let old = rig.store.view();
    install(&rig);
    assert_eq!(old.cached_settings_epoch(BUCKET).unwrap(), Some(2));
    assert_eq!(epoch(&rig), Some(0), "a late read by an old view does not reach newer views");
    drop(old);

    rig.apply_command(Command::SealBucket { bucket: BUCKET }).unwrap();
    assert_eq!(epoch(&rig), None);
    install(&rig);
    assert_eq!(epoch(&rig), Some(0));
    rig.store.wipe().unwrap();
    assert_eq!(epoch(&rig), None);
}

#[test]
fn synthetic_load_applies_without_a_refusal() {
    let store = fresh_store();
    let mut load = crate::synthetic::SyntheticLoad::new(BUCKET, 7);
    store.apply(&[(1, load.bucket_creation_batch())], b"1").unwrap();
    for index in 2..20 {
        let results = store.apply(&[(index, load.next_inline_put_batch(32, 4096))], b"m").unwrap();
        assert!(results[0].iter().all(Result::is_ok));
    }
    check_invariants(&store);
}

#[test]
fn an_in_memory_query_returns_the_right_result_or_none() {
    let dir = tempfile::tempdir().unwrap();
    let group = GroupId(3);
    let mut rig = GroupRig::from_store(GroupStore::open(open_db(dir.path()), group).unwrap());
    rig.apply_command(create_bucket_command(BUCKET)).unwrap();
    rig.put_chunked_object("chunks", &[5; 900]);
    rig.put_bytes("inline", b"bytes");
    rig.set_setting(BucketSetting::Policy, Some(b"policy")).unwrap();
    rig.apply_command(create_bucket_command(BucketId(8))).unwrap();
    let upload = rig.start_upload("parts");
    let parts = vec![rig.upload_part("parts", upload, 1, &[7; 300]), rig.upload_part("parts", upload, 2, &[7; 300])];
    rig.complete_upload("parts", upload, parts, 4200).unwrap();
    let object = |key: &str, wanted| Query::Object {
        bucket: BUCKET,
        key: key.to_owned(),
        which: VersionSelector::Current,
        wanted,
        limit: 10_000,
    };
    let queries = [
        object("chunks", ByteSelection::All),
        object("chunks", ByteSelection::From(4000)),
        object("inline", ByteSelection::All),
        object("parts", ByteSelection::All),
        object("parts", ByteSelection::Part(2)),
        object("missing", ByteSelection::All),
        Query::Bucket { bucket: BUCKET },
        Query::BucketSettings { bucket: BUCKET },
        Query::BucketSettings { bucket: BucketId(8) },
        Query::Statistics,
        Query::Clock,
    ];
    let responses: Vec<_> = queries.iter().map(|query| rig.query(query.clone())).collect();
    for (query, answer) in queries.iter().zip(&responses) {
        assert_eq!(
            rig.store.try_query_without_disk_io(query).unwrap().as_ref(),
            Some(answer),
            "recent writes are in memory"
        );
    }
    for cf in MetaCf::ALL {
        rig.store.db.flush_cf(&cf_handle(&rig.store.db, cf).unwrap()).unwrap();
    }
    drop(rig);

    let store = GroupStore::open(open_db(dir.path()), group).unwrap();
    assert_eq!(store.try_query_without_disk_io(&queries[0]).unwrap(), None, "nothing was read yet");
    for (query, answer) in queries.iter().zip(&responses) {
        let response = store.try_query_without_disk_io(query).unwrap();
        assert!(response.is_none() || response.as_ref() == Some(answer), "{query:?}");
        // A compaction may evict the cached blocks in between.
        let after_a_read = || {
            assert_eq!(store.query(query).unwrap(), *answer);
            store.try_query_without_disk_io(query).unwrap()
        };
        assert_eq!((0..100).find_map(|_| after_a_read()).as_ref(), Some(answer), "{query:?}");
    }
    let list = Query::Referenced { hashes: vec![[0; 32]] };
    assert_eq!(store.try_query_without_disk_io(&list).unwrap(), None, "this query may read many keys");
}
