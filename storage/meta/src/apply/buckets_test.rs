use cairn_storage_api::meta::command::{Command, NewBody};
use cairn_storage_api::meta::query::{Answer, ListFrom, Query, UploadState, Wanted};
use cairn_storage_api::meta::record::{Setting, VersionSelector};
use cairn_storage_base::types::{ManifestId, UploadId};

use super::*;
use crate::check::check;
use crate::testing::{BUCKET, Rig, create_bucket, create_upload, delete, put, put_part, set};

fn seal(rig: &mut Rig) -> Result<Outcome, Rejection> {
    rig.run(Command::SealBucket { bucket: BUCKET })
}

fn purge(rig: &mut Rig, limit: u32) -> Result<Outcome, Rejection> {
    rig.run(Command::PurgeBucket { bucket: BUCKET, limit })
}

#[test]
fn creating_a_bucket_twice_returns_the_same_result() {
    let mut rig = Rig::new();
    let first = rig.run(create_bucket(BUCKET)).unwrap();
    rig.now += 1000;
    assert_eq!(rig.run(create_bucket(BUCKET)), Ok(first.clone()));
    let Outcome::Bucket(record) = first else { panic!() };
    assert_eq!(record.created_ms, rig.now - 1000);
    assert_eq!(rig.ask(Query::Bucket { bucket: BUCKET }), Answer::Bucket(Some((record, 0))));
    assert_eq!(rig.statistics().buckets, 1);
}

#[test]
fn only_an_empty_bucket_is_sealed_and_open_uploads_do_not_matter() {
    let mut rig = Rig::with_bucket();
    rig.create_upload("k");
    rig.put_bytes("k", b"x");
    assert_eq!(seal(&mut rig), Err(Rejection::BucketNotEmpty));
    // Emptied in the same entry.
    let commands = [delete(&["k"]), Command::SealBucket { bucket: BUCKET }, put("k", NewBody::Empty, 0)];
    let envelopes = commands.map(|command| rig.envelope(command)).to_vec();
    let results = rig.apply(envelopes);
    assert!(matches!(&results[1], Ok(Outcome::Bucket(record)) if record.sealed));
    assert_eq!(results[2], Err(Rejection::UnknownBucket));
    check(&rig.store);
}

#[test]
fn a_bucket_written_to_in_the_same_entry_is_not_empty() {
    let mut rig = Rig::with_bucket();
    let commands = [put("k", NewBody::Empty, 0), Command::SealBucket { bucket: BUCKET }];
    let envelopes = commands.map(|command| rig.envelope(command)).to_vec();
    assert_eq!(rig.apply(envelopes)[1], Err(Rejection::BucketNotEmpty));
}

#[test]
fn a_sealed_bucket_is_unknown_to_every_command_and_query() {
    let mut rig = Rig::with_bucket();
    let upload = rig.create_upload("k");
    rig.set(Setting::Policy, Some(b"policy")).unwrap();
    seal(&mut rig).unwrap();
    let abort = Command::AbortUpload { bucket: BUCKET, key: "k".to_owned(), upload };
    let commands = [
        create_bucket(BUCKET),
        put("k", NewBody::Empty, 0),
        delete(&["k"]),
        create_upload("k", UploadId([1; 16])),
        put_part("k", upload, 1, ManifestId([1; 16]), &[5]),
        abort,
        Command::SealBucket { bucket: BUCKET },
        set(Setting::Policy, None),
    ];
    for command in commands {
        assert_eq!(rig.run(command), Err(Rejection::UnknownBucket));
    }
    assert_eq!(rig.ask(Query::Bucket { bucket: BUCKET }), Answer::Bucket(None));
    let none = Answer::BucketSettings { settings: None, values: Vec::new() };
    assert_eq!(rig.ask(Query::BucketSettings { bucket: BUCKET }), none);
    let (bucket, key) = (BUCKET, "k".to_owned());
    let query =
        Query::Object { bucket, key: key.clone(), which: VersionSelector::Current, wanted: Wanted::All, limit: 1 };
    assert_eq!(rig.ask(query), Answer::Object { settings: None, object: None, marker: None });
    let query = Query::List { bucket, prefix: String::new(), delimiter: None, from: ListFrom::Start, limit: 1 };
    assert_eq!(rig.ask(query), Answer::List { settings: None, entries: Vec::new(), more: false });
    let query = Query::Upload { bucket, key, upload };
    assert_eq!(rig.ask(query), Answer::Upload { settings: None, upload: UploadState::Unknown });
    assert_eq!(rig.ask(Query::SealedBuckets), Answer::SealedBuckets(vec![BUCKET]));
    check(&rig.store);
}

#[test]
fn a_purge_runs_in_bounded_steps_and_removes_everything() {
    let mut rig = Rig::with_bucket();
    assert_eq!(purge(&mut rig, 10), Err(Rejection::Invalid), "it is not sealed");
    for key in ["a", "b"] {
        let upload = rig.create_upload(key);
        for number in 1..=10 {
            rig.put_part(key, upload, number, &[5]);
        }
    }
    let upload = rig.create_upload("c");
    let part = rig.put_part("c", upload, 1, &[5]);
    rig.complete("c", upload, vec![part], 5).unwrap();
    rig.delete("c").unwrap();
    rig.run(Command::SetLevel { level: cairn_storage_base::types::Level::V4 }).unwrap();
    // The state machine parses replication rules, whose own tests purge them.
    for setting in Setting::ALL.into_iter().filter(|setting| *setting != Setting::Replication) {
        rig.set(setting, Some(b"Enabled")).unwrap();
    }
    rig.set(Setting::Acl, None).unwrap();
    seal(&mut rig).unwrap();

    let mut total = 0;
    loop {
        let Ok(Outcome::Progress { taken, more }) = purge(&mut rig, 4) else { panic!() };
        assert!(taken <= 4);
        total += taken;
        check(&rig.store);
        if !more {
            break;
        }
    }
    let settings = u32::try_from(Setting::ALL.len()).unwrap() - 2;
    assert_eq!(total, 20 + 2 + 1 + settings + 1, "parts, uploads, a completed upload, settings, the bucket");
    assert_eq!(rig.ask(Query::SealedBuckets), Answer::SealedBuckets(Vec::new()));
    assert_eq!(purge(&mut rig, 4), Err(Rejection::UnknownBucket));
    assert_eq!(rig.run(create_bucket(BUCKET)), Err(Rejection::UnknownBucket), "an id is never used again");
    assert_eq!(rig.statistics().open_uploads, 0);
    rig.collect_all(5, 0);
    assert_eq!(check(&rig.store), 0);
}
