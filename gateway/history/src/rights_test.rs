//! History must not widen anyone's rights.

use std::sync::Arc;

use cairn_gateway_core::gate::owner::authorize_replication_read;
use cairn_gateway_core::identity::{Caller, CallerIdentity, CallerSession};
use cairn_gateway_protocol::error::Code;
use cairn_gateway_protocol::operation::{Operation, RequestedVersion, ResourceLevel};
use cairn_gateway_protocol::table::OPERATION_TABLE;
use cairn_gateway_protocol::xml::parse_replication_xml;
use cairn_gateway_testing::{request_from, root_test_pass};
use cairn_storage_api::meta::query::ByteSelection;
use cairn_storage_api::meta::record::VersionSelector;
use cairn_storage_api::meta::{Command, Query, QueryResponse};
use serde_json::{Value, json};

use super::testing::*;

const DENIED: Result<String, Code> = Err(Code::AccessDenied);
const SECRETS: &str = "arn:aws:s3:::bucket/secret/*";

/// Every route, with a valid body and the action that it needs.
fn routes_with_actions() -> Vec<(&'static str, Value, &'static str)> {
    vec![
        ("GET bucket", Value::Null, "s3:ListSnapshots"),
        ("POST bucket/snapshots", json!({ "name": "new" }), "s3:CreateSnapshot"),
        ("DELETE bucket/snapshots/new", Value::Null, "s3:DeleteSnapshot"),
        ("PUT bucket/window", json!({ "window_ms": 60_000 }), "s3:ConfigureHistory"),
        ("PUT bucket/schedules/daily", json!({ "every_ms": 86_400_000, "keep": 2 }), "s3:ConfigureHistory"),
        ("DELETE bucket/schedules/daily", Value::Null, "s3:ConfigureHistory"),
        ("GET bucket/diff?from=old", Value::Null, "s3:ReadSnapshot"),
        ("GET bucket/activity", Value::Null, "s3:ListSnapshots"),
        ("GET bucket/deleted-keys", Value::Null, "s3:ListSnapshots"),
        ("GET bucket/previous?key=k", Value::Null, "s3:ListSnapshots"),
        ("POST bucket/restore", json!({ "to": "old" }), "s3:RewindBucket"),
        ("POST bucket/fork", json!({ "name": "fork" }), "s3:ForkBucket"),
        ("POST bucket/purge", json!({ "key": "k" }), "s3:PurgeHistory"),
    ]
}

/// Returns a bucket whose snapshot `old` has `k`, `secret/k` and `tagged`, of which only `k` is left, with new
/// contents.
async fn fixture_with_snapshot() -> HistoryFixture {
    let mut fixture = HistoryFixture::new().await;
    fixture.put_object("k", "old").await;
    fixture.put_object("secret/k", "old").await;
    fixture.s3_ok("PUT /bucket/tagged", &[("x-amz-tagging", "class=secret")], "old").await;
    fixture.create_snapshot("old").await;
    fixture.put_object("k", "new").await;
    fixture.s3_ok("DELETE /bucket/secret/k", &[], "").await;
    fixture.s3_ok("DELETE /bucket/tagged", &[], "").await;
    fixture
}

fn old_contents() -> Result<String, Code> {
    Ok("old".to_owned())
}

fn deny_by_tag(action: &str) -> Value {
    with_element(
        deny(action, OBJECTS_ARN),
        "Condition",
        json!({ "StringEquals": { "s3:ExistingObjectTag/class": "secret" } }),
    )
}

async fn assert_no_history(fixture: &mut HistoryFixture, caller: &Caller) {
    for target in ["/bucket_at_old/k", "/bucket_at_old", "/bucket_at_old?versions", "/bucket_at_missing/k"] {
        assert_eq!(fixture.get_text(caller, target).await, DENIED, "{target}");
    }
    for (route, body, _) in routes_with_actions() {
        assert_eq!(fixture.history_error_code(caller, route, body).await, Code::AccessDenied, "{route}");
    }
}

/// Returns the keys that the caller's dry run of a restore to `old` reports as denied.
async fn denied_keys(fixture: &HistoryFixture, caller: &Caller) -> Vec<String> {
    let step =
        fixture.call_history(caller, "POST bucket/restore", json!({ "to": "old", "dry_run": true })).await.unwrap();
    assert!(field_values(&step["failures"], "code").iter().all(|code| code == "AccessDenied"), "{step}");
    field_values(&step["failures"], "key")
}

#[tokio::test]
async fn a_public_policy_gives_nobody_the_history() {
    let mut fixture = fixture_with_snapshot().await;
    fixture.set_policy(&[for_all_principals(allow(&["s3:*", "s3:ReadSnapshot"]))]).await;
    let ben = fixture.add_user("ben", &[]).await;
    // A session is the one caller whose own policies an Allow for everyone overrides.
    let session = CallerSession::default();
    let federated =
        Arc::new(ben.to_federated_user("arn:aws:sts::000000000000:federated-user/b".into(), "b".into(), session));
    for caller in [CallerIdentity::anonymous(), ben, federated] {
        assert_eq!(fixture.get_text(&caller, "/bucket/k").await.unwrap(), "new");
        assert_no_history(&mut fixture, &caller).await;
    }
    assert_eq!(fixture.get_text(&fixture.ann.clone(), "/bucket_at_old/k").await, old_contents());
}

#[tokio::test]
async fn an_acl_gives_nobody_the_history() {
    let mut fixture = HistoryFixture::new().await;
    fixture.enable_acls().await;
    let ben = fixture.add_user("ben", &[]).await;
    let full_control = format!("id={}", ben.id);
    let acl = [("x-amz-grant-full-control", full_control.as_str())];
    fixture.s3_ok("PUT /bucket?acl", &acl, "").await;
    fixture.s3_ok("PUT /bucket/k", &acl, "old").await;
    fixture.create_snapshot("old").await;
    assert_eq!(fixture.get_text(&ben, "/bucket/k").await, old_contents());
    assert_no_history(&mut fixture, &ben).await;
}

#[tokio::test]
async fn each_route_needs_its_own_action() {
    let fixture = fixture_with_snapshot().await;
    let ben = fixture.add_user("ben", &[]).await;
    let everything = json!({ "Effect": "Allow", "Action": "s3:*", "Resource": "*" });
    for (route, body, action) in routes_with_actions() {
        let denied_caller = with_policy(&ben, &[everything.clone(), deny(action, BUCKET_ARN)]);
        assert_eq!(
            fixture.history_error_code(&denied_caller, route, body.clone()).await,
            Code::AccessDenied,
            "{route}"
        );
        let on_bucket = allow(&[action, "s3:ListBucket", "s3:ReadSnapshot", "s3:*Object*"]);
        fixture.call_history(&with_policy(&ben, &[on_bucket]), route, body).await.expect(route);
    }
}

#[tokio::test]
async fn a_view_needs_read_snapshot_and_the_ordinary_permission() {
    let mut fixture = fixture_with_snapshot().await;
    let ben = fixture.add_user("ben", &[]).await;
    for (actions, object, listing) in [
        (&["s3:GetObject", "s3:ListBucket"][..], false, false),
        (&["s3:ReadSnapshot"], false, false),
        (&["s3:ReadSnapshot", "s3:GetObject"], true, false),
        (&["s3:ReadSnapshot", "s3:ListBucket"], false, true),
    ] {
        let caller = with_policy(&ben, &[allow(actions)]);
        assert_eq!(
            fixture.get_text(&caller, "/bucket_at_old/k").await,
            if object { old_contents() } else { DENIED },
            "{actions:?}"
        );
        assert_eq!(fixture.get_text(&caller, "/bucket_at_old").await.is_ok(), listing, "{actions:?}");
    }
    // The view's own name is no resource.
    let by_name = json!({ "Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::bucket_*" });
    assert_eq!(fixture.get_text(&with_policy(&ben, &[by_name]), "/bucket_at_old/k").await, DENIED);

    let principal = json!({ "AWS": ben.arn() });
    fixture.set_policy(&[with_element(allow(&["s3:ReadSnapshot", "s3:GetObject"]), "Principal", principal)]).await;
    assert_eq!(fixture.get_text(&ben, "/bucket_at_old/k").await, old_contents());
    assert_eq!(fixture.get_text(&ben, "/bucket_at_old/missing").await, DENIED, "Ben may not list");
}

#[tokio::test]
async fn a_policy_set_after_the_snapshot_denies_by_prefix_and_by_tag() {
    let mut fixture = fixture_with_snapshot().await;
    let ann = fixture.ann.clone();
    assert_eq!(fixture.get_text(&ann, "/bucket_at_old/secret/k").await, old_contents());
    // Another gateway stores the policy, so this one's cache is stale.
    let policy = policy_document(&[
        for_all_principals(deny("s3:GetObject", SECRETS)),
        for_all_principals(deny_by_tag("s3:GetObject")),
    ]);
    let entry = fixture.cluster.gateway.read_directory_entry(root_test_pass(), "bucket").await.unwrap().unwrap();
    let setting = cairn_storage_api::meta::record::BucketSetting::Policy;
    let command = Command::SetBucketSetting { bucket: entry.id, setting, value: Some(policy.into()) };
    fixture.cluster.gateway.client(root_test_pass()).command(entry.group, command).await.unwrap().unwrap();

    for key in ["secret/k", "tagged"] {
        assert_eq!(fixture.get_text(&ann, &format!("/bucket_at_old/{key}")).await, DENIED, "{key}");
        let source = format!("bucket_at_old/{key}");
        let copy = fixture.send_s3(&ann, "PUT /bucket/copy", &[("x-amz-copy-source", &source)], "").await;
        assert_eq!(copy.unwrap_err().code, Code::AccessDenied, "{key}");
    }
    assert_eq!(fixture.get_text(&ann, "/bucket_at_old/k").await, old_contents());
    let listing = fixture.get_text(&ann, "/bucket_at_old?list-type=2&metadata=true").await.unwrap();
    assert!(listing.matches("<UserMetadata").count() == 1 && !listing.contains("class="), "{listing}");

    let step = fixture.history_ok("POST bucket/restore", json!({ "to": "old" })).await;
    assert_eq!(field_values(&step["failures"], "key"), ["secret/k", "tagged"]);
    assert_eq!(field_values(&step["changes"], "key"), ["k"]);
    assert!(!fixture.get_text(&ann, "/bucket").await.unwrap().contains("secret"));

    let step = fixture.history_ok("POST bucket/fork", json!({ "name": "fork", "at": "old" })).await;
    assert_eq!(
        (field_values(&step["failures"], "key"), &step["done"]),
        (vec!["secret/k".into(), "tagged".into()], &json!(false))
    );
    assert_eq!(fixture.get_text(&ann, "/fork/k").await, Err(Code::InvalidBucketState));
}

#[tokio::test]
async fn a_deny_of_reading_versions_covers_the_past() {
    let mut fixture = HistoryFixture::new().await;
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    fixture.s3_ok("PUT /bucket?versioning", &[], versioning).await;
    let leaked = fixture.s3_ok("PUT /bucket/leaked", &[], "old").await.header("x-amz-version-id").to_owned();
    for (content, snapshot) in [("old", "old"), ("new", "new")] {
        fixture.put_object("k", content).await;
        fixture.put_object("secret/k", content).await;
        fixture.create_snapshot(snapshot).await;
        fixture.put_object("leaked", "new").await;
    }
    let by_id = json!({ "StringEquals": { "s3:VersionId": leaked } });
    let denials = [
        deny("s3:GetObjectVersion", SECRETS),
        with_element(deny("s3:GetObjectVersion", OBJECTS_ARN), "Condition", by_id),
    ];
    let caller = with_policy(&fixture.ann, &denials);

    assert_eq!(fixture.get_text(&caller, "/bucket_at_old/k").await, old_contents());
    assert_eq!(fixture.get_text(&caller, "/bucket_at_new/leaked").await.unwrap(), "new");
    for key in ["leaked", "secret/k"] {
        assert_eq!(fixture.get_text(&caller, &format!("/bucket_at_old/{key}")).await, DENIED, "{key}");
    }
    assert_eq!(denied_keys(&fixture, &caller).await, ["leaked", "secret/k"]);
    let step = fixture.call_history(&caller, "POST bucket/fork", json!({ "name": "past", "at": "old" })).await.unwrap();
    assert_eq!(field_values(&step["failures"], "key"), ["leaked", "secret/k"]);
    let step = fixture.call_history(&caller, "POST bucket/fork", json!({ "name": "present" })).await.unwrap();
    assert_eq!(step["done"], true);
}

#[tokio::test]
async fn a_deny_of_deleting_a_key_covers_purging_it() {
    let mut fixture = fixture_with_snapshot().await;
    for action in ["s3:DeleteObject", "s3:DeleteObjectVersion"] {
        let caller = with_policy(&fixture.ann, &[deny(action, SECRETS)]);
        assert_eq!(
            fixture.history_error_code(&caller, "POST bucket/purge", json!({ "key": "secret/k" })).await,
            Code::AccessDenied
        );
        fixture.call_history(&caller, "POST bucket/purge", json!({ "key": "k" })).await.unwrap();
    }
    assert_eq!(fixture.get_text(&fixture.ann.clone(), "/bucket_at_old/secret/k").await, old_contents());
}

#[tokio::test]
async fn a_deny_of_a_copy_source_covers_its_views() {
    let mut fixture = fixture_with_snapshot().await;
    let condition = json!({ "StringLike": { "s3:x-amz-copy-source": "bucket/secret/*" } });
    fixture
        .set_policy(&[for_all_principals(with_element(deny("s3:PutObject", OBJECTS_ARN), "Condition", condition))])
        .await;
    let source = [("x-amz-copy-source", "bucket_at_old/secret/k")];
    let copy = fixture.send_s3(&fixture.ann.clone(), "PUT /bucket/copy", &source, "").await;
    assert_eq!(copy.unwrap_err().code, Code::AccessDenied);
}

#[tokio::test]
async fn the_owners_narrowed_keys_and_sessions_stay_narrowed() {
    let mut fixture = fixture_with_snapshot().await;
    let ann = fixture.ann.clone();
    let narrowed = |actions: &[&str]| {
        ann.with_rights(ann.rights().restricted_by_policies(
            Some(&policy_document(&[allow(actions)])),
            Vec::new(),
            "test",
        ))
    };
    let plain = narrowed(&["s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:ListBucket"]);
    for caller in [Arc::new(plain.with_session(CallerSession::default())), Arc::new(plain)] {
        assert_no_history(&mut fixture, &caller).await;
    }
    let reader = narrowed(&["s3:GetObject*", "s3:ListBucket", "s3:ReadSnapshot", "s3:RewindBucket", "s3:ForkBucket"]);
    for caller in [Arc::new(reader.with_session(CallerSession::default())), Arc::new(reader)] {
        assert_eq!(fixture.get_text(&caller, "/bucket_at_old/k").await, old_contents());
        assert_eq!(denied_keys(&fixture, &caller).await, ["k", "secret/k", "tagged"]);
        assert_eq!(
            fixture.history_error_code(&caller, "POST bucket/fork", json!({ "name": "fork" })).await,
            Code::AccessDenied
        );
    }
    assert_eq!(fixture.snapshot_kinds().await, ["manual"]);
}

#[tokio::test]
async fn a_view_authorizes_only_reads_and_sends_no_command() {
    let mut fixture = fixture_with_snapshot().await;
    let gateway = fixture.cluster.gateway.clone();
    let mut authorized = Vec::new();
    for row in OPERATION_TABLE.iter().filter(|row| row.is_implemented() && row.level != ResourceLevel::Service) {
        let mut request = request_from(fixture.ann.clone());
        request.bucket = "bucket_at_old".to_owned();
        request.key = if row.level == ResourceLevel::Object { "k" } else { "" }.to_owned();
        match cairn_gateway_core::gate::authorize_bucket_request(&gateway, row, &request, &RequestedVersion::Current)
            .await
        {
            Ok(access) => {
                assert!(matches!(row.method, "GET" | "HEAD"), "{:?}", row.operation);
                let result = access.command(|bucket| Command::SealBucket { bucket }).await;
                assert_eq!(result.unwrap_err().code, Code::AccessDenied);
                authorized.push(row.operation);
            }
            Err(error) => assert!(error.message().contains("read-only view"), "{:?}: {error}", row.operation),
        }
    }
    assert!(authorized.contains(&Operation::GetObject) && !authorized.contains(&Operation::GetBucketPolicy));
    for route in ["GET bucket_at_old", "POST bucket_at_old/fork"] {
        assert_eq!(
            fixture.history_error_code(&fixture.ann, route, json!({ "name": "fork" })).await,
            Code::NoSuchBucket
        );
    }
    assert_eq!(fixture.get_text(&fixture.ann.clone(), "/bucket/k").await.unwrap(), "new");
}

#[tokio::test]
async fn key_names_and_the_past_need_their_permissions_on_every_route() {
    let fixture = fixture_with_snapshot().await;
    let ben = fixture.add_user("ben", &[]).await;
    let outside = json!({ "StringNotLike": { "s3:prefix": "k*" } });
    let lister =
        with_policy(&ben, &[allow(&["s3:*"]), with_element(deny("s3:ListBucket", BUCKET_ARN), "Condition", outside)]);
    let changes = fixture.call_history(&lister, "GET bucket/diff?from=old&prefix=k", Value::Null).await.unwrap();
    assert_eq!(field_values(&changes["changes"], "key"), ["k"]);
    fixture
        .call_history(&lister, "POST bucket/restore", json!({ "to": "old", "prefix": "k", "dry_run": true }))
        .await
        .unwrap();

    let present_only = with_policy(&ben, &[allow(&["s3:*"]), deny("s3:ReadSnapshot", BUCKET_ARN)]);
    for caller in [&lister, &present_only] {
        for (route, body) in [
            ("GET bucket/diff?from=old", Value::Null),
            ("POST bucket/restore", json!({ "to": "old", "dry_run": true })),
            ("POST bucket/fork", json!({ "name": "fork", "at": "old" })),
        ] {
            assert_eq!(fixture.history_error_code(caller, route, body).await, Code::AccessDenied, "{route}");
        }
    }
    let configurer = with_policy(&ben, &[allow(&["s3:ConfigureHistory"])]);
    let overview = fixture.call_history(&configurer, "PUT bucket/window", json!({ "window_ms": 0 })).await.unwrap();
    assert_eq!(overview["snapshots"], json!([]));
}

#[tokio::test]
async fn a_restore_authorizes_each_write_as_the_s3_request_would_be() {
    let mut fixture = fixture_with_snapshot().await;
    fixture.put_object("added", "new").await;
    let request_tag = json!({ "StringEquals": { "s3:RequestObjectTag/class": "secret" } });
    let unencrypted = json!({ "Null": { "s3:x-amz-server-side-encryption": "true" } });
    for (statement, keys) in [
        (deny("s3:DeleteObject", OBJECTS_ARN), &["added"][..]),
        (deny("s3:PutObject", SECRETS), &["secret/k"]),
        (deny("s3:GetObjectTagging", OBJECTS_ARN), &["tagged"]),
        (deny("s3:PutObjectTagging", OBJECTS_ARN), &["tagged"]),
        (with_element(deny("s3:PutObject", OBJECTS_ARN), "Condition", request_tag), &["tagged"]),
        (with_element(deny("s3:PutObject", OBJECTS_ARN), "Condition", unencrypted), &["k", "secret/k", "tagged"]),
    ] {
        assert_eq!(
            denied_keys(&fixture, &with_policy(&fixture.ann, std::slice::from_ref(&statement))).await,
            keys,
            "{statement}"
        );
    }
}

#[tokio::test]
async fn a_restore_obeys_acls_and_block_public_access() {
    let mut fixture = HistoryFixture::new().await;
    fixture.enable_acls().await;
    let ben = fixture.add_user("ben", &[allow(&["s3:PutObject"])]).await;
    fixture.send_s3(&ben, "PUT /bucket/bens", &[], "old").await.unwrap();
    fixture.s3_ok("PUT /bucket/public", &[("x-amz-acl", "public-read")], "old").await;
    fixture.create_snapshot("old").await;
    fixture.put_object("bens", "new").await;
    fixture.put_object("public", "new").await;

    let ann = fixture.ann.clone();
    assert_eq!(fixture.get_text(&ann, "/bucket_at_old/bens").await, DENIED);
    assert_eq!(fixture.get_text(&CallerIdentity::anonymous(), "/bucket_at_old/public").await, DENIED);
    assert_eq!(denied_keys(&fixture, &ann).await, ["bens"]);
    assert_eq!(
        denied_keys(&fixture, &with_policy(&ann, &[deny("s3:PutObjectAcl", OBJECTS_ARN)])).await,
        ["bens", "public"]
    );
    let block =
        "<PublicAccessBlockConfiguration><BlockPublicAcls>true</BlockPublicAcls></PublicAccessBlockConfiguration>";
    fixture.s3_ok("PUT /bucket?publicAccessBlock", &[], block).await;
    assert_eq!(denied_keys(&fixture, &ann).await, ["bens", "public"]);
}

#[tokio::test]
async fn a_denied_kms_key_stops_a_fork() {
    let mut fixture = HistoryFixture::new().await;
    fixture.s3_ok("PUT /bucket/k", &[("x-amz-server-side-encryption", "aws:kms")], "old").await;
    let caller = with_policy(&fixture.ann, &[deny("kms:Decrypt", "*")]);
    assert_eq!(fixture.get_text(&caller, "/bucket/k").await, DENIED);
    let step = fixture.call_history(&caller, "POST bucket/fork", json!({ "name": "fork" })).await.unwrap();
    assert_eq!(field_values(&step["failures"], "key"), ["k"]);
}

#[tokio::test]
async fn a_fork_belongs_to_its_creator_alone() {
    let mut fixture = fixture_with_snapshot().await;
    let ann = fixture.ann.clone();
    let fork = json!({ "name": "fork", "at": "old" });
    fixture.set_policy(&[for_all_principals(allow(&["s3:GetObject"]))]).await;
    let ben = fixture.add_user("ben", &[allow(&["s3:*"]), deny("s3:GetObject", SECRETS)]).await;
    assert_eq!(fixture.call_history(&ben, "POST bucket/fork", fork.clone()).await.unwrap()["done"], false);

    // Ann may read the key that Ben may not, and must not copy it into his bucket.
    assert_eq!(fixture.history_error_code(&ann, "POST bucket/fork", fork.clone()).await, Code::BucketAlreadyExists);
    assert_eq!(fixture.history_error_code(&ann, "DELETE fork/fork", Value::Null).await, Code::AccessDenied);
    assert_eq!(fixture.get_text(&ann, "/fork/k").await, DENIED);

    let ben = with_policy(&ben, &[allow(&["s3:*"])]);
    assert_eq!(fixture.call_history(&ben, "POST bucket/fork", fork).await.unwrap()["done"], true);
    assert_eq!(fixture.get_text(&ben, "/fork/secret/k").await, old_contents());
    for caller in [ann, CallerIdentity::anonymous()] {
        assert_eq!(fixture.get_text(&caller, "/fork/k").await, DENIED);
    }
    assert_eq!(fixture.history_error_code(&ben, "DELETE fork/fork", Value::Null).await, Code::InvalidBucketState);
}

#[tokio::test]
async fn replication_reads_only_what_no_policy_denies_to_the_owner() {
    let mut fixture = HistoryFixture::new().await;
    fixture.enable_acls().await;
    let ben = fixture.add_user("ben", &[allow(&["s3:PutObject"])]).await;
    fixture.send_s3(&ben, "PUT /bucket/bens", &[], "").await.unwrap();
    fixture.put_object("k", "").await;
    fixture.put_object("secret/k", "").await;
    fixture.s3_ok("PUT /bucket/tagged", &[("x-amz-tagging", "class=secret")], "").await;
    let gateway = fixture.cluster.gateway.clone();
    let entry = gateway.read_directory_entry(root_test_pass(), "bucket").await.unwrap().unwrap();
    let response =
        gateway.client(root_test_pass()).query(entry.group, Query::Bucket { bucket: entry.id }).await.unwrap();
    let QueryResponse::Bucket(Some((bucket, _))) = response else { panic!("no bucket") };
    let read = async |key: &str| {
        let which = VersionSelector::Null;
        let wanted = ByteSelection::Nothing;
        let access = authorize_replication_read(&gateway, &bucket, key, RequestedVersion::Null).await?;
        access.query(|bucket| Query::Object { bucket, key: key.to_owned(), which, wanted, limit: 0 }).await.map(drop)
    };
    for action in ["s3:GetObject", "s3:GetObjectVersion", "s3:GetObjectVersionForReplication"] {
        fixture
            .set_policy(&[for_all_principals(deny(action, SECRETS)), for_all_principals(deny_by_tag("s3:GetObject"))])
            .await;
        read("k").await.unwrap();
        for key in ["secret/k", "tagged", "bens"] {
            assert_eq!(read(key).await.unwrap_err().code, Code::AccessDenied, "{action} {key}");
        }
    }
}

#[tokio::test]
async fn replication_rules_need_permission_to_read_every_object_that_they_could_cover() {
    let fixture = HistoryFixture::new().await;
    let ben = fixture.add_user("ben", &[]).await;
    let row = OPERATION_TABLE.iter().find(|row| row.operation == Operation::PutBucketReplication).unwrap();
    let may_replicate = async |statements: &[Value], prefix: &str| {
        let statements = [&[allow(&["s3:PutReplicationConfiguration"])], statements].concat();
        let mut request = request_from(with_policy(&ben, &statements));
        request.bucket = "bucket".to_owned();
        let gateway = &fixture.cluster.gateway;
        let access =
            cairn_gateway_core::gate::authorize_bucket_request(gateway, row, &request, &RequestedVersion::Current)
                .await
                .unwrap();
        let rules = format!(
            "<ReplicationConfiguration><Rule><Status>Enabled</Status><Prefix>{prefix}</Prefix><Destination>\
             <Bucket>arn:aws:s3:::copy</Bucket></Destination></Rule></ReplicationConfiguration>"
        );
        let configuration = parse_replication_xml(rules.as_bytes(), &["site"]).unwrap();
        access.authorize_reads_covered_by_rules(&access.loaded_bucket(), &configuration).is_ok()
    };
    let read = allow(&["s3:GetObject", "s3:GetObjectVersion"]);
    assert!(may_replicate(std::slice::from_ref(&read), "").await);
    assert!(!may_replicate(&[allow(&["s3:GetObject"])], "").await);
    assert!(!may_replicate(&[with_element(read.clone(), "Resource", json!("arn:aws:s3:::bucket/*/*"))], "").await);
    let unless_secret = json!({ "StringNotEquals": { "s3:ExistingObjectTag/class": "secret" } });
    assert!(!may_replicate(&[with_element(read.clone(), "Condition", unless_secret)], "").await);

    let two_tags = json!({ "StringEquals": { "s3:ExistingObjectTag/a": "1", "s3:ExistingObjectTag/b": "2" } });
    for (denial, spares_others) in [
        (deny("s3:GetObject", "arn:aws:s3:::bucket/secret/${aws:username}/*"), true),
        (deny("s3:GetObject", "arn:aws:s3:*:*:bucket/secret/*"), true),
        (with_element(deny("s3:GetObject", SECRETS), "Condition", two_tags), true),
        (deny("s3:GetObjectVersionForReplication", SECRETS), true),
        (deny("s3:GetObjectTagging", SECRETS), true),
        (deny("kms:Decrypt", "arn:aws:kms:*:*:key/hr"), false),
    ] {
        let statements = [read.clone(), denial.clone()];
        assert!(!may_replicate(&statements, "").await && !may_replicate(&statements, "secret/").await, "{denial}");
        assert_eq!(may_replicate(&statements, "other/").await, spares_others, "{denial}");
    }
}
