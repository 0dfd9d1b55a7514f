//! The history API and views, from request to state machine.

use cairn_gateway_admin::api::quota;
use cairn_gateway_core::gate::authorize_bucket_listener;
use cairn_gateway_protocol::error::Code;
use cairn_gateway_testing::{request_from, root_test_pass};
use cairn_storage_api::meta::Command;
use cairn_storage_api::meta::record::{BucketSetting, Quota};
use serde_json::{Value, json};

use super::testing::*;

#[tokio::test]
async fn a_view_shows_the_snapshot_under_its_own_name() {
    let mut fixture = HistoryFixture::new().await;
    let ann = fixture.ann.clone();
    fixture.put_object("k", "old").await;
    let snapshot = fixture.history_ok("POST bucket/snapshots", json!({ "name": "old" })).await;
    assert_eq!((&snapshot["bucket"], &snapshot["kind"]), (&json!("bucket_at_old"), &json!("manual")));
    fixture.put_object("k", "new").await;
    fixture.put_object("later", "new").await;

    for query in ["", "?list-type=2", "?versions"] {
        let listing = fixture.s3_ok(&format!("GET /bucket_at_old{query}"), &[], "").await;
        assert_eq!((listing.xml_element_text("Name"), listing.xml_element_text("Key")), ("bucket_at_old", "k"));
        assert!(!listing.text().contains("later"));
    }
    assert_eq!(fixture.get_text(&ann, "/bucket_at_old/later").await, Err(Code::NoSuchKey));
    fixture.s3_ok("HEAD /bucket_at_old", &[], "").await;
    for view in ["bucket_at_missing", "bucket_at_20200101T000000Z", "bucket_at_29990101T000000Z", "other_at_old"] {
        for request in [format!("HEAD /{view}"), format!("GET /{view}?versioning"), format!("GET /{view}/k")] {
            let error = fixture.send_s3(&ann, &request, &[], "").await.unwrap_err();
            assert_eq!((error.code, error.details), (Code::NoSuchBucket, vec![("BucketName", view.to_owned())]));
        }
    }
    fixture.s3_ok("PUT /bucket/k", &[("x-amz-copy-source", "bucket_at_old/k")], "").await;
    assert_eq!(fixture.get_text(&ann, "/bucket/k").await.unwrap(), "old");
}

#[tokio::test]
async fn a_restore_can_be_previewed_repeated_and_undone() {
    let mut fixture = HistoryFixture::new().await;
    let ann = fixture.ann.clone();
    fixture.put_object("changed", "old").await;
    fixture.put_object("deleted", "old").await;
    fixture.put_object("same", "old").await;
    fixture.create_snapshot("old").await;
    fixture.put_object("added", "new").await;
    fixture.put_object("changed", "new").await;
    fixture.s3_ok("DELETE /bucket/deleted", &[], "").await;

    let diff = fixture.history_ok("GET bucket/diff?from=old&to=now", Value::Null).await;
    assert_eq!(field_values(&diff["changes"], "change"), ["added", "modified", "removed"]);
    let preview = fixture.history_ok("POST bucket/restore", json!({ "to": "old", "dry_run": true })).await;
    assert_eq!(field_values(&preview["changes"], "action"), ["delete", "restore", "restore"]);
    assert_eq!(fixture.snapshot_kinds().await, ["manual"]);

    let step = fixture.history_ok("POST bucket/restore", json!({ "to": "old" })).await;
    assert_eq!((&step["changes"], &step["cursor"]), (&preview["changes"], &Value::Null));
    assert_eq!(fixture.get_text(&ann, "/bucket/changed").await.unwrap(), "old");
    assert_eq!(fixture.get_text(&ann, "/bucket/added").await, Err(Code::NoSuchKey));
    let repeated = fixture.history_ok("POST bucket/restore", json!({ "to": "old" })).await;
    assert_eq!(repeated, json!({ "changes": [], "failures": [], "undo": null, "cursor": null }));
    assert_eq!(fixture.snapshot_kinds().await, ["manual", "undo"]);

    let undone = fixture.history_ok("POST bucket/restore", json!({ "to": step["undo"] })).await;
    assert_ne!(undone["undo"], step["undo"]);
    assert_eq!(fixture.get_text(&ann, "/bucket/added").await.unwrap(), "new");
}

#[tokio::test]
async fn a_key_that_changes_during_a_restore_is_compared_again() {
    let mut fixture = HistoryFixture::new().await;
    fixture.put_object("k", "old").await;
    fixture.create_snapshot("old").await;
    fixture.put_object("k", "new").await;
    // The first command pins the source, after the keys have been compared.
    let pause = fixture.cluster.pause_after_next_command();
    let write = async {
        pause.wait().await;
        fixture.cluster.send("PUT", "/bucket/k", &[], "newer").await.unwrap();
        pause.wait().await;
    };
    let (step, ()) = tokio::join!(fixture.history_ok("POST bucket/restore", json!({ "to": "old" })), Box::pin(write));
    assert_eq!((field_values(&step["changes"], "key"), &step["failures"]), (vec!["k".to_owned()], &json!([])));
    assert_eq!(fixture.s3_ok("GET /bucket/k", &[], "").await.text(), "old");
}

#[tokio::test]
async fn a_policy_that_arrives_during_a_restore_applies_to_it() {
    let mut fixture = HistoryFixture::new().await;
    fixture.put_object("k", "old").await;
    fixture.create_snapshot("old").await;
    fixture.put_object("k", "new").await;
    let gateway = &fixture.cluster.gateway;
    let entry = gateway.read_directory_entry(root_test_pass(), "bucket").await.unwrap().unwrap();
    let pause = fixture.cluster.pause_after_next_command();
    let set_policy = async {
        pause.wait().await;
        let value = Some(policy_document(&[for_all_principals(deny("s3:PutObject", OBJECTS_ARN))]).into());
        let command = Command::SetBucketSetting { bucket: entry.id, setting: BucketSetting::Policy, value };
        gateway.client(root_test_pass()).command(entry.group, command).await.unwrap().unwrap();
        pause.wait().await;
    };
    // Without an undo snapshot, the copy is the first command that can notice the new policy.
    let restore = fixture.history_ok("POST bucket/restore", json!({ "to": "old", "no_undo": true }));
    let (step, ()) = tokio::join!(restore, set_policy);
    assert_eq!(field_values(&step["failures"], "code"), ["AccessDenied"]);
    assert_eq!(fixture.s3_ok("GET /bucket/k", &[], "").await.text(), "new");
}

#[tokio::test]
async fn a_long_restore_takes_steps_with_a_cursor_that_fits_no_other_request() {
    let mut fixture = HistoryFixture::new().await;
    fixture.create_snapshot("empty").await;
    let count = 1_100;
    for number in 0..count {
        fixture.put_object(&format!("{number:01000}"), "").await;
    }
    let mut request = json!({ "to": "empty" });
    let mut step = fixture.history_ok("POST bucket/restore", request.clone()).await;
    assert_eq!(fixture.snapshot_kinds().await, ["job", "job", "manual", "undo"]);

    let ben = fixture.add_user("ben", &[allow(&["s3:*"])]).await;
    let cursor = &step["cursor"];
    for (caller, body) in [
        (&ben, json!({ "to": "empty", "cursor": cursor })),
        (&fixture.ann, json!({ "to": "empty", "prefix": "0", "cursor": cursor })),
        (&fixture.ann, json!({ "to": "empty", "cursor": "AAAA" })),
    ] {
        assert_eq!(fixture.history_error_code(caller, "POST bucket/restore", body).await, Code::InvalidArgument);
    }
    let undo = step["undo"].clone();
    let mut deleted = field_values(&step["changes"], "key").len();
    while !step["cursor"].is_null() {
        request["cursor"] = step["cursor"].clone();
        step = fixture.history_ok("POST bucket/restore", request.clone()).await;
        deleted += field_values(&step["changes"], "key").len();
        assert_eq!(step["undo"], undo);
    }
    assert_eq!(deleted, count);
    assert_eq!(fixture.snapshot_kinds().await, ["manual", "undo"]);
}

#[tokio::test]
async fn a_fork_of_an_encrypted_bucket_is_independent() {
    let mut fixture = HistoryFixture::new().await;
    let rule =
        "<ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault>";
    let default = format!("<ServerSideEncryptionConfiguration><Rule>{rule}</Rule></ServerSideEncryptionConfiguration>");
    fixture.s3_ok("PUT /bucket?encryption", &[], &default).await;
    let long = "x".repeat(100_000);
    fixture.put_object("short", "old").await;
    fixture.put_object("long", &long).await;
    let step = fixture.history_ok("POST bucket/fork", json!({ "name": "fork" })).await;
    assert_eq!(step, json!({ "bucket": "fork", "copied": 2, "bytes": 100_003, "failures": [], "done": true }));
    assert_eq!(fixture.history_ok("GET fork", Value::Null).await["window_ms"], Value::Null);
    assert_eq!(
        fixture.history_error_code(&fixture.ann, "POST bucket/fork", json!({ "name": "fork" })).await,
        Code::BucketAlreadyOwnedByYou
    );

    for request in ["DELETE /bucket/short", "DELETE /bucket/long", "DELETE /bucket"] {
        fixture.s3_ok(request, &[], "").await;
    }
    assert_eq!(fixture.s3_ok("GET /fork/short", &[], "").await.text(), "old");
    assert_eq!(fixture.s3_ok("GET /fork/long", &[], "").await.text(), long);
    assert_eq!(fixture.s3_ok("PUT /fork/new", &[], "new").await.header("x-amz-server-side-encryption"), "AES256");
}

/// Returns a world with the unfinished fork `fork`, which has only the first of two keys because of its quota.
async fn fixture_with_unfinished_fork() -> HistoryFixture {
    let mut fixture = HistoryFixture::new().await;
    fixture.put_object("a", "1").await;
    fixture.put_object("b", "2").await;
    let denied = with_policy(&fixture.ann, &[deny("s3:GetObject", OBJECTS_ARN)]);
    fixture.call_history(&denied, "POST bucket/fork", json!({ "name": "fork" })).await.unwrap();
    let quota = Quota { bytes: None, objects: Some(1) };
    quota::set_bucket_quota(fixture.cluster.gateway.client(root_test_pass()), "fork", Some(quota)).await.unwrap();
    let step = fixture.history_ok("POST bucket/fork", json!({ "name": "fork" })).await;
    assert_eq!(
        (&step["copied"], field_values(&step["failures"], "code")),
        (&json!(1), vec!["QuotaExceeded".to_owned()])
    );
    fixture
}

#[tokio::test]
async fn an_unfinished_fork_is_closed_and_resumes_at_its_first_moment() {
    let mut fixture = fixture_with_unfinished_fork().await;
    let ann = fixture.ann.clone();
    for request in ["GET /fork/a", "PUT /fork/c", "GET /fork", "PUT /fork", "DELETE /fork", "GET /fork_at_any/a"] {
        let error = fixture.send_s3(&ann, request, &[], "").await.unwrap_err();
        assert!(error.code == Code::InvalidBucketState && error.message().contains("--abort"), "{request}: {error}");
    }
    assert_eq!(
        fixture.history_error_code(&ann, "POST fork/fork", json!({ "name": "next" })).await,
        Code::InvalidBucketState
    );
    // Requests on all buckets pass over it.
    let gateway = &fixture.cluster.gateway;
    cairn_gateway_iam::grants::handle(gateway, request_from(ann.clone())).await.unwrap();
    assert_eq!(
        authorize_bucket_listener(gateway, &request_from(ann.clone()), "fork").await.unwrap_err().code,
        Code::NoSuchBucket
    );
    fixture.create_snapshot("other").await;
    let other = json!({ "name": "fork", "at": "other" });
    assert_eq!(fixture.history_error_code(&ann, "POST bucket/fork", other).await, Code::InvalidBucketState);

    fixture.put_object("b", "changed").await;
    quota::set_bucket_quota(fixture.cluster.gateway.client(root_test_pass()), "fork", None).await.unwrap();
    let step = fixture.history_ok("POST bucket/fork", json!({ "name": "fork" })).await;
    assert_eq!((&step["copied"], &step["done"]), (&json!(1), &json!(true)));
    assert_eq!(
        fixture.get_text(&ann, "/fork/a").await.unwrap() + &fixture.get_text(&ann, "/fork/b").await.unwrap(),
        "12"
    );
    assert_eq!(fixture.snapshot_kinds().await, ["manual"]);
}

#[tokio::test]
async fn an_aborted_fork_leaves_nothing_and_cannot_be_resumed_halfway() {
    let mut fixture = fixture_with_unfinished_fork().await;
    let pause = fixture.cluster.pause_after_next_command();
    let resume = async {
        pause.wait().await;
        let error =
            fixture.call_history(&fixture.ann, "POST bucket/fork", json!({ "name": "fork" })).await.unwrap_err();
        pause.wait().await;
        error
    };
    let (step, error) = tokio::join!(fixture.history_ok("DELETE fork/fork", Value::Null), resume);
    assert!(error.message().contains("being deleted"), "{error}");
    assert_eq!(step["done"], true);
    assert!(fixture.snapshot_kinds().await.is_empty());
    assert_eq!(fixture.get_text(&fixture.ann.clone(), "/fork").await, Err(Code::NoSuchBucket));
    assert_eq!(
        fixture.history_error_code(&fixture.ann, "DELETE bucket/fork", Value::Null).await,
        Code::InvalidBucketState
    );
}

#[tokio::test]
async fn a_fork_of_a_missing_snapshot_takes_no_name() {
    let fixture = HistoryFixture::new().await;
    let request = json!({ "name": "fork", "at": "missing" });
    assert_eq!(fixture.history_error_code(&fixture.ann, "POST bucket/fork", request).await, Code::NoSuchSnapshot);
    assert_eq!(fixture.cluster.gateway.read_directory_entry(root_test_pass(), "fork").await.unwrap(), None);
}

#[tokio::test]
async fn snapshots_prevent_bucket_deletion_and_a_purge_empties_them() {
    let mut fixture = HistoryFixture::new().await;
    let ann = fixture.ann.clone();
    fixture.put_object("k", "old").await;
    fixture.create_snapshot("old").await;
    fixture.s3_ok("DELETE /bucket/k", &[], "").await;
    let error = fixture.send_s3(&ann, "DELETE /bucket", &[], "").await.unwrap_err();
    assert!(error.code == Code::BucketNotEmpty && error.message().contains("1 snapshot."), "{error}");

    assert_eq!(fixture.history_ok("GET bucket", Value::Null).await["usage"], json!({ "objects": 1, "bytes": 3 }));
    assert_eq!(
        fixture.history_ok("POST bucket/purge", json!({ "key": "k" })).await,
        json!({ "removed": 1, "done": true })
    );
    assert_eq!(fixture.get_text(&ann, "/bucket_at_old/k").await, Err(Code::NoSuchKey));
    fixture.history_ok("DELETE bucket/snapshots/old", Value::Null).await;
    fixture.s3_ok("DELETE /bucket", &[], "").await;
}

#[tokio::test]
async fn bad_requests_get_the_error_that_names_their_cause() {
    let fixture = HistoryFixture::new().await;
    fixture.create_snapshot("old").await;
    for (route, body, code) in [
        ("POST bucket/snapshots", json!({ "name": "old" }), Code::SnapshotAlreadyExists),
        ("POST bucket/snapshots", json!({ "name": "now" }), Code::InvalidArgument),
        ("POST bucket/snapshots", json!({ "name": "20261227t101500z" }), Code::InvalidArgument),
        ("POST bucket/snapshots", json!({ "name": "a_b" }), Code::InvalidArgument),
        ("POST bucket/snapshots", json!({ "name": "a", "at": "20200101T000000Z" }), Code::OutsideHistoryWindow),
        ("DELETE bucket/snapshots/missing", Value::Null, Code::NoSuchSnapshot),
        ("PUT bucket/window", json!({}), Code::InvalidArgument),
        ("PUT bucket/window", json!({ "window_ms": u64::MAX }), Code::InvalidArgument),
        ("PUT bucket/schedules/a", json!({ "every_ms": 1, "keep": 1 }), Code::InvalidArgument),
        ("PUT bucket/schedules/a", json!({ "every_ms": 1000, "keep": 0 }), Code::InvalidArgument),
        ("DELETE bucket/schedules/missing", Value::Null, Code::NoSuchSchedule),
        ("GET bucket/diff", Value::Null, Code::InvalidArgument),
        ("GET bucket/diff?from=old&limit=0", Value::Null, Code::InvalidArgument),
        ("POST bucket/restore", json!({ "to": "missing" }), Code::NoSuchSnapshot),
        ("POST bucket/restore", json!({ "to": "old", "dryrun": true }), Code::InvalidArgument),
        ("POST bucket/fork", json!({ "name": "bucket_at_old" }), Code::InvalidBucketName),
        ("POST bucket/fork", json!({ "name": "bucket" }), Code::BucketAlreadyOwnedByYou),
        ("POST bucket/purge", json!({ "key": "" }), Code::InvalidArgument),
        ("GET bucket/restore", Value::Null, Code::MethodNotAllowed),
        ("GET missing", Value::Null, Code::NoSuchBucket),
    ] {
        assert_eq!(fixture.history_error_code(&fixture.ann, route, body.clone()).await, code, "{route} {body}");
    }
}
