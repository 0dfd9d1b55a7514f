use cairn_storage_api::meta::command::{Command, NewBody};
use cairn_storage_api::meta::query::{ByteSelection, ListFrom, Query, QueryResponse, UploadState};
use cairn_storage_api::meta::record::{BucketSetting, VersionSelector};
use cairn_storage_base::types::{ManifestId, UploadId};

use super::*;
use crate::check::check_invariants;
use crate::testing::{
    BUCKET, GroupRig, create_bucket_command, create_upload_command, delete_objects_command, put_command,
    put_part_command, setting_command,
};

fn begin_deletion(rig: &mut GroupRig) -> Result<CommandOutcome, Rejection> {
    rig.apply_command(Command::SealBucket { bucket: BUCKET })
}

fn purge(rig: &mut GroupRig, limit: u32) -> Result<CommandOutcome, Rejection> {
    rig.apply_command(Command::PurgeBucket { bucket: BUCKET, limit })
}

#[test]
fn creating_a_bucket_twice_returns_the_same_result() {
    let mut rig = GroupRig::new();
    let first = rig.apply_command(create_bucket_command(BUCKET)).unwrap();
    rig.now += 1000;
    assert_eq!(rig.apply_command(create_bucket_command(BUCKET)), Ok(first.clone()));
    let CommandOutcome::Bucket(record) = first else { panic!() };
    assert_eq!(record.created_ms, rig.now - 1000);
    assert_eq!(rig.query(Query::Bucket { bucket: BUCKET }), QueryResponse::Bucket(Some((record, 0))));
    assert_eq!(rig.statistics().buckets, 1);
}

#[test]
fn only_an_empty_bucket_can_be_deleted_and_open_uploads_do_not_matter() {
    let mut rig = GroupRig::with_bucket();
    rig.start_upload("k");
    rig.put_bytes("k", b"x");
    assert_eq!(begin_deletion(&mut rig), Err(Rejection::BucketNotEmpty));
    // Emptied in the same entry.
    let commands =
        [delete_objects_command(&["k"]), Command::SealBucket { bucket: BUCKET }, put_command("k", NewBody::Empty, 0)];
    let envelopes = commands.map(|command| rig.next_envelope(command)).to_vec();
    let results = rig.apply(envelopes);
    assert!(matches!(&results[1], Ok(CommandOutcome::Bucket(record)) if record.sealed));
    assert_eq!(results[2], Err(Rejection::UnknownBucket));
    check_invariants(&rig.store);
}

#[test]
fn a_bucket_written_to_in_the_same_entry_is_not_empty() {
    let mut rig = GroupRig::with_bucket();
    let commands = [put_command("k", NewBody::Empty, 0), Command::SealBucket { bucket: BUCKET }];
    let envelopes = commands.map(|command| rig.next_envelope(command)).to_vec();
    assert_eq!(rig.apply(envelopes)[1], Err(Rejection::BucketNotEmpty));
}

#[test]
fn a_deleted_bucket_is_unknown_to_every_command_and_query() {
    let mut rig = GroupRig::with_bucket();
    let upload = rig.start_upload("k");
    rig.set_setting(BucketSetting::Policy, Some(b"policy")).unwrap();
    begin_deletion(&mut rig).unwrap();
    let abort = Command::AbortUpload { bucket: BUCKET, key: "k".to_owned(), upload };
    let commands = [
        create_bucket_command(BUCKET),
        put_command("k", NewBody::Empty, 0),
        delete_objects_command(&["k"]),
        create_upload_command("k", UploadId([1; 16])),
        put_part_command("k", upload, 1, ManifestId([1; 16]), &[5]),
        abort,
        Command::SealBucket { bucket: BUCKET },
        setting_command(BucketSetting::Policy, None),
    ];
    for command in commands {
        assert_eq!(rig.apply_command(command), Err(Rejection::UnknownBucket));
    }
    assert_eq!(rig.query(Query::Bucket { bucket: BUCKET }), QueryResponse::Bucket(None));
    let none = QueryResponse::BucketSettings { settings: None, values: Vec::new() };
    assert_eq!(rig.query(Query::BucketSettings { bucket: BUCKET }), none);
    let bucket = BUCKET;
    let key = "k".to_owned();
    let query = Query::Object {
        bucket,
        key: key.clone(),
        which: VersionSelector::Current,
        wanted: ByteSelection::All,
        limit: 1,
    };
    assert_eq!(rig.query(query), QueryResponse::Object { settings: None, object: None, marker: None });
    let query = Query::List { bucket, prefix: String::new(), delimiter: None, from: ListFrom::Start, limit: 1 };
    assert_eq!(rig.query(query), QueryResponse::List { settings: None, entries: Vec::new(), more: false });
    let query = Query::Upload { bucket, key, upload };
    assert_eq!(rig.query(query), QueryResponse::Upload { settings: None, upload: UploadState::Unknown });
    assert_eq!(rig.query(Query::SealedBuckets), QueryResponse::SealedBuckets(vec![BUCKET]));
    check_invariants(&rig.store);
}

#[test]
fn a_purge_runs_in_bounded_steps_and_removes_everything() {
    let mut rig = GroupRig::with_bucket();
    assert_eq!(purge(&mut rig, 10), Err(Rejection::Invalid), "it is not sealed");
    for key in ["a", "b"] {
        let upload = rig.start_upload(key);
        for number in 1..=10 {
            rig.upload_part(key, upload, number, &[5]);
        }
    }
    let upload = rig.start_upload("c");
    let part = rig.upload_part("c", upload, 1, &[5]);
    rig.complete_upload("c", upload, vec![part], 5).unwrap();
    rig.delete_object("c").unwrap();
    rig.apply_command(Command::SetLevel { level: cairn_storage_base::types::ClusterLevel::V4 }).unwrap();
    // The state machine parses replication rules, whose own tests purge them.
    for setting in BucketSetting::ALL.into_iter().filter(|setting| *setting != BucketSetting::Replication) {
        rig.set_setting(setting, Some(b"Enabled")).unwrap();
    }
    rig.set_setting(BucketSetting::Acl, None).unwrap();
    begin_deletion(&mut rig).unwrap();

    let mut total = 0;
    loop {
        let Ok(CommandOutcome::Progress { taken, more }) = purge(&mut rig, 4) else { panic!() };
        assert!(taken <= 4);
        total += taken;
        check_invariants(&rig.store);
        if !more {
            break;
        }
    }
    let settings = u32::try_from(BucketSetting::ALL.len()).unwrap() - 2;
    assert_eq!(total, 20 + 2 + 1 + settings + 1, "parts, uploads, a completed upload, settings, the bucket");
    assert_eq!(rig.query(Query::SealedBuckets), QueryResponse::SealedBuckets(Vec::new()));
    assert_eq!(purge(&mut rig, 4), Err(Rejection::UnknownBucket));
    assert_eq!(
        rig.apply_command(create_bucket_command(BUCKET)),
        Err(Rejection::UnknownBucket),
        "an id is never used again"
    );
    assert_eq!(rig.statistics().open_uploads, 0);
    rig.collect_all_garbage(5, 0);
    assert_eq!(check_invariants(&rig.store), 0);
}
