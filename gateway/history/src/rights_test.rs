//! History must not widen anyone's rights.

use std::sync::Arc;

use cairn_gateway_core::gate::owner::admit_to_version;
use cairn_gateway_core::identity::{Caller, Identity, Session};
use cairn_gateway_protocol::error::Code;
use cairn_gateway_protocol::operation::{Level, Operation, Version};
use cairn_gateway_protocol::table::ROWS;
use cairn_gateway_protocol::xml::read_replication;
use cairn_gateway_testing::{request_of, test_pass};
use cairn_storage_api::meta::query::Wanted;
use cairn_storage_api::meta::record::VersionSelector;
use cairn_storage_api::meta::{Answer, Command, Query};
use serde_json::{Value, json};

use super::testing::*;

const DENIED: Result<String, Code> = Err(Code::AccessDenied);
const SECRETS: &str = "arn:aws:s3:::bucket/secret/*";

/// Every route, with a valid body and the action that it needs.
fn routes() -> Vec<(&'static str, Value, &'static str)> {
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
async fn world() -> World {
    let mut world = World::new().await;
    world.put("k", "old").await;
    world.put("secret/k", "old").await;
    world.run("PUT /bucket/tagged", &[("x-amz-tagging", "class=secret")], "old").await;
    world.snapshot("old").await;
    world.put("k", "new").await;
    world.run("DELETE /bucket/secret/k", &[], "").await;
    world.run("DELETE /bucket/tagged", &[], "").await;
    world
}

fn old() -> Result<String, Code> {
    Ok("old".to_owned())
}

fn deny_by_tag(action: &str) -> Value {
    with(deny(action, OBJECTS), "Condition", json!({ "StringEquals": { "s3:ExistingObjectTag/class": "secret" } }))
}

async fn assert_no_history(world: &mut World, caller: &Caller) {
    for target in ["/bucket_at_old/k", "/bucket_at_old", "/bucket_at_old?versions", "/bucket_at_missing/k"] {
        assert_eq!(world.get(caller, target).await, DENIED, "{target}");
    }
    for (route, body, _) in routes() {
        assert_eq!(world.code(caller, route, body).await, Code::AccessDenied, "{route}");
    }
}

/// Returns the keys that the caller's dry run of a restore to `old` reports as denied.
async fn denied_keys(world: &World, caller: &Caller) -> Vec<String> {
    let step = world.call(caller, "POST bucket/restore", json!({ "to": "old", "dry_run": true })).await.unwrap();
    assert!(column(&step["failures"], "code").iter().all(|code| code == "AccessDenied"), "{step}");
    column(&step["failures"], "key")
}

#[tokio::test]
async fn a_public_policy_gives_nobody_the_history() {
    let mut world = world().await;
    world.set_policy(&[for_all(allow(&["s3:*", "s3:ReadSnapshot"]))]).await;
    let ben = world.user("ben", &[]).await;
    // A session is the one caller whose own policies an Allow for everyone overrides.
    let session = Session::default();
    let federated = Arc::new(ben.federated(("arn:aws:sts::000000000000:federated-user/b".into(), "b".into()), session));
    for caller in [Identity::anonymous(), ben, federated] {
        assert_eq!(world.get(&caller, "/bucket/k").await.unwrap(), "new");
        assert_no_history(&mut world, &caller).await;
    }
    assert_eq!(world.get(&world.ann.clone(), "/bucket_at_old/k").await, old());
}

#[tokio::test]
async fn an_acl_gives_nobody_the_history() {
    let mut world = World::new().await;
    world.enable_acls().await;
    let ben = world.user("ben", &[]).await;
    let full_control = format!("id={}", ben.id);
    let acl = [("x-amz-grant-full-control", full_control.as_str())];
    world.run("PUT /bucket?acl", &acl, "").await;
    world.run("PUT /bucket/k", &acl, "old").await;
    world.snapshot("old").await;
    assert_eq!(world.get(&ben, "/bucket/k").await, old());
    assert_no_history(&mut world, &ben).await;
}

#[tokio::test]
async fn each_route_needs_its_own_action() {
    let world = world().await;
    let ben = world.user("ben", &[]).await;
    let everything = json!({ "Effect": "Allow", "Action": "s3:*", "Resource": "*" });
    for (route, body, action) in routes() {
        let without = with_policy(&ben, &[everything.clone(), deny(action, BUCKET)]);
        assert_eq!(world.code(&without, route, body.clone()).await, Code::AccessDenied, "{route}");
        let on_bucket = allow(&[action, "s3:ListBucket", "s3:ReadSnapshot", "s3:*Object*"]);
        world.call(&with_policy(&ben, &[on_bucket]), route, body).await.expect(route);
    }
}

#[tokio::test]
async fn a_view_needs_read_snapshot_and_the_ordinary_permission() {
    let mut world = world().await;
    let ben = world.user("ben", &[]).await;
    for (actions, object, listing) in [
        (&["s3:GetObject", "s3:ListBucket"][..], false, false),
        (&["s3:ReadSnapshot"], false, false),
        (&["s3:ReadSnapshot", "s3:GetObject"], true, false),
        (&["s3:ReadSnapshot", "s3:ListBucket"], false, true),
    ] {
        let caller = with_policy(&ben, &[allow(actions)]);
        assert_eq!(world.get(&caller, "/bucket_at_old/k").await, if object { old() } else { DENIED }, "{actions:?}");
        assert_eq!(world.get(&caller, "/bucket_at_old").await.is_ok(), listing, "{actions:?}");
    }
    // The view's own name is no resource.
    let by_name = json!({ "Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::bucket_*" });
    assert_eq!(world.get(&with_policy(&ben, &[by_name]), "/bucket_at_old/k").await, DENIED);

    let named = json!({ "AWS": ben.arn() });
    world.set_policy(&[with(allow(&["s3:ReadSnapshot", "s3:GetObject"]), "Principal", named)]).await;
    assert_eq!(world.get(&ben, "/bucket_at_old/k").await, old());
    assert_eq!(world.get(&ben, "/bucket_at_old/missing").await, DENIED, "Ben may not list");
}

#[tokio::test]
async fn a_policy_set_after_the_snapshot_denies_by_prefix_and_by_tag() {
    let mut world = world().await;
    let ann = world.ann.clone();
    assert_eq!(world.get(&ann, "/bucket_at_old/secret/k").await, old());
    // Another gateway stores the policy, so this one's cache is stale.
    let policy = document(&[for_all(deny("s3:GetObject", SECRETS)), for_all(deny_by_tag("s3:GetObject"))]);
    let entry = world.cluster.gateway.directory_entry(test_pass(), "bucket").await.unwrap().unwrap();
    let setting = cairn_storage_api::meta::record::Setting::Policy;
    let command = Command::SetBucketSetting { bucket: entry.id, setting, value: Some(policy.into()) };
    world.cluster.gateway.client(test_pass()).command(entry.group, command).await.unwrap().unwrap();

    for key in ["secret/k", "tagged"] {
        assert_eq!(world.get(&ann, &format!("/bucket_at_old/{key}")).await, DENIED, "{key}");
        let source = format!("bucket_at_old/{key}");
        let copy = world.s3(&ann, "PUT /bucket/copy", &[("x-amz-copy-source", &source)], "").await;
        assert_eq!(copy.unwrap_err().code, Code::AccessDenied, "{key}");
    }
    assert_eq!(world.get(&ann, "/bucket_at_old/k").await, old());
    let listing = world.get(&ann, "/bucket_at_old?list-type=2&metadata=true").await.unwrap();
    assert!(listing.matches("<UserMetadata").count() == 1 && !listing.contains("class="), "{listing}");

    let step = world.ok("POST bucket/restore", json!({ "to": "old" })).await;
    assert_eq!(column(&step["failures"], "key"), ["secret/k", "tagged"]);
    assert_eq!(column(&step["changes"], "key"), ["k"]);
    assert!(!world.get(&ann, "/bucket").await.unwrap().contains("secret"));

    let step = world.ok("POST bucket/fork", json!({ "name": "fork", "at": "old" })).await;
    assert_eq!(
        (column(&step["failures"], "key"), &step["done"]),
        (vec!["secret/k".into(), "tagged".into()], &json!(false))
    );
    assert_eq!(world.get(&ann, "/fork/k").await, Err(Code::InvalidBucketState));
}

#[tokio::test]
async fn a_deny_of_reading_versions_covers_the_past() {
    let mut world = World::new().await;
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    world.run("PUT /bucket?versioning", &[], versioning).await;
    let leaked = world.run("PUT /bucket/leaked", &[], "old").await.header("x-amz-version-id").to_owned();
    for (content, snapshot) in [("old", "old"), ("new", "new")] {
        world.put("k", content).await;
        world.put("secret/k", content).await;
        world.snapshot(snapshot).await;
        world.put("leaked", "new").await;
    }
    let by_id = json!({ "StringEquals": { "s3:VersionId": leaked } });
    let denials =
        [deny("s3:GetObjectVersion", SECRETS), with(deny("s3:GetObjectVersion", OBJECTS), "Condition", by_id)];
    let caller = with_policy(&world.ann, &denials);

    assert_eq!(world.get(&caller, "/bucket_at_old/k").await, old());
    assert_eq!(world.get(&caller, "/bucket_at_new/leaked").await.unwrap(), "new");
    for key in ["leaked", "secret/k"] {
        assert_eq!(world.get(&caller, &format!("/bucket_at_old/{key}")).await, DENIED, "{key}");
    }
    assert_eq!(denied_keys(&world, &caller).await, ["leaked", "secret/k"]);
    let step = world.call(&caller, "POST bucket/fork", json!({ "name": "past", "at": "old" })).await.unwrap();
    assert_eq!(column(&step["failures"], "key"), ["leaked", "secret/k"]);
    let step = world.call(&caller, "POST bucket/fork", json!({ "name": "present" })).await.unwrap();
    assert_eq!(step["done"], true);
}

#[tokio::test]
async fn a_deny_of_deleting_a_key_covers_purging_it() {
    let mut world = world().await;
    for action in ["s3:DeleteObject", "s3:DeleteObjectVersion"] {
        let caller = with_policy(&world.ann, &[deny(action, SECRETS)]);
        assert_eq!(world.code(&caller, "POST bucket/purge", json!({ "key": "secret/k" })).await, Code::AccessDenied);
        world.call(&caller, "POST bucket/purge", json!({ "key": "k" })).await.unwrap();
    }
    assert_eq!(world.get(&world.ann.clone(), "/bucket_at_old/secret/k").await, old());
}

#[tokio::test]
async fn a_deny_of_a_copy_source_covers_its_views() {
    let mut world = world().await;
    let condition = json!({ "StringLike": { "s3:x-amz-copy-source": "bucket/secret/*" } });
    world.set_policy(&[for_all(with(deny("s3:PutObject", OBJECTS), "Condition", condition))]).await;
    let source = [("x-amz-copy-source", "bucket_at_old/secret/k")];
    let copy = world.s3(&world.ann.clone(), "PUT /bucket/copy", &source, "").await;
    assert_eq!(copy.unwrap_err().code, Code::AccessDenied);
}

#[tokio::test]
async fn the_owners_narrowed_keys_and_sessions_stay_narrowed() {
    let mut world = world().await;
    let ann = world.ann.clone();
    let narrowed = |actions: &[&str]| {
        ann.with_rights(ann.rights().narrowed(Some(&document(&[allow(actions)])), Vec::new(), "test"))
    };
    let plain = narrowed(&["s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:ListBucket"]);
    for caller in [Arc::new(plain.in_session(Session::default())), Arc::new(plain)] {
        assert_no_history(&mut world, &caller).await;
    }
    let reader = narrowed(&["s3:GetObject*", "s3:ListBucket", "s3:ReadSnapshot", "s3:RewindBucket", "s3:ForkBucket"]);
    for caller in [Arc::new(reader.in_session(Session::default())), Arc::new(reader)] {
        assert_eq!(world.get(&caller, "/bucket_at_old/k").await, old());
        assert_eq!(denied_keys(&world, &caller).await, ["k", "secret/k", "tagged"]);
        assert_eq!(world.code(&caller, "POST bucket/fork", json!({ "name": "fork" })).await, Code::AccessDenied);
    }
    assert_eq!(world.kinds().await, ["manual"]);
}

#[tokio::test]
async fn a_view_admits_only_reads_and_sends_no_command() {
    let mut world = world().await;
    let gateway = world.cluster.gateway.clone();
    let mut admitted = Vec::new();
    for row in ROWS.iter().filter(|row| row.is_built() && row.level != Level::Service) {
        let mut request = request_of(world.ann.clone());
        request.bucket = "bucket_at_old".to_owned();
        request.key = if row.level == Level::Object { "k" } else { "" }.to_owned();
        match cairn_gateway_core::gate::admit(&gateway, row, &request, &Version::Current).await {
            Ok(access) => {
                assert!(matches!(row.method, "GET" | "HEAD"), "{:?}", row.operation);
                let sent = access.command(|bucket| Command::SealBucket { bucket }).await;
                assert_eq!(sent.unwrap_err().code, Code::AccessDenied);
                admitted.push(row.operation);
            }
            Err(error) => assert!(error.message().contains("read-only view"), "{:?}: {error}", row.operation),
        }
    }
    assert!(admitted.contains(&Operation::GetObject) && !admitted.contains(&Operation::GetBucketPolicy));
    for route in ["GET bucket_at_old", "POST bucket_at_old/fork"] {
        assert_eq!(world.code(&world.ann, route, json!({ "name": "fork" })).await, Code::NoSuchBucket);
    }
    assert_eq!(world.get(&world.ann.clone(), "/bucket/k").await.unwrap(), "new");
}

#[tokio::test]
async fn key_names_and_the_past_need_their_permissions_on_every_route() {
    let world = world().await;
    let ben = world.user("ben", &[]).await;
    let outside = json!({ "StringNotLike": { "s3:prefix": "k*" } });
    let lister = with_policy(&ben, &[allow(&["s3:*"]), with(deny("s3:ListBucket", BUCKET), "Condition", outside)]);
    let changes = world.call(&lister, "GET bucket/diff?from=old&prefix=k", Value::Null).await.unwrap();
    assert_eq!(column(&changes["changes"], "key"), ["k"]);
    world.call(&lister, "POST bucket/restore", json!({ "to": "old", "prefix": "k", "dry_run": true })).await.unwrap();

    let of_present = with_policy(&ben, &[allow(&["s3:*"]), deny("s3:ReadSnapshot", BUCKET)]);
    for caller in [&lister, &of_present] {
        for (route, body) in [
            ("GET bucket/diff?from=old", Value::Null),
            ("POST bucket/restore", json!({ "to": "old", "dry_run": true })),
            ("POST bucket/fork", json!({ "name": "fork", "at": "old" })),
        ] {
            assert_eq!(world.code(caller, route, body).await, Code::AccessDenied, "{route}");
        }
    }
    let configurer = with_policy(&ben, &[allow(&["s3:ConfigureHistory"])]);
    let overview = world.call(&configurer, "PUT bucket/window", json!({ "window_ms": 0 })).await.unwrap();
    assert_eq!(overview["snapshots"], json!([]));
}

#[tokio::test]
async fn a_restore_authorizes_each_write_as_the_s3_request_would_be() {
    let mut world = world().await;
    world.put("added", "new").await;
    let request_tag = json!({ "StringEquals": { "s3:RequestObjectTag/class": "secret" } });
    let unencrypted = json!({ "Null": { "s3:x-amz-server-side-encryption": "true" } });
    for (statement, keys) in [
        (deny("s3:DeleteObject", OBJECTS), &["added"][..]),
        (deny("s3:PutObject", SECRETS), &["secret/k"]),
        (deny("s3:GetObjectTagging", OBJECTS), &["tagged"]),
        (deny("s3:PutObjectTagging", OBJECTS), &["tagged"]),
        (with(deny("s3:PutObject", OBJECTS), "Condition", request_tag), &["tagged"]),
        (with(deny("s3:PutObject", OBJECTS), "Condition", unencrypted), &["k", "secret/k", "tagged"]),
    ] {
        assert_eq!(
            denied_keys(&world, &with_policy(&world.ann, std::slice::from_ref(&statement))).await,
            keys,
            "{statement}"
        );
    }
}

#[tokio::test]
async fn a_restore_obeys_acls_and_block_public_access() {
    let mut world = World::new().await;
    world.enable_acls().await;
    let ben = world.user("ben", &[allow(&["s3:PutObject"])]).await;
    world.s3(&ben, "PUT /bucket/bens", &[], "old").await.unwrap();
    world.run("PUT /bucket/public", &[("x-amz-acl", "public-read")], "old").await;
    world.snapshot("old").await;
    world.put("bens", "new").await;
    world.put("public", "new").await;

    let ann = world.ann.clone();
    assert_eq!(world.get(&ann, "/bucket_at_old/bens").await, DENIED);
    assert_eq!(world.get(&Identity::anonymous(), "/bucket_at_old/public").await, DENIED);
    assert_eq!(denied_keys(&world, &ann).await, ["bens"]);
    assert_eq!(denied_keys(&world, &with_policy(&ann, &[deny("s3:PutObjectAcl", OBJECTS)])).await, ["bens", "public"]);
    let block =
        "<PublicAccessBlockConfiguration><BlockPublicAcls>true</BlockPublicAcls></PublicAccessBlockConfiguration>";
    world.run("PUT /bucket?publicAccessBlock", &[], block).await;
    assert_eq!(denied_keys(&world, &ann).await, ["bens", "public"]);
}

#[tokio::test]
async fn a_denied_kms_key_stops_a_fork() {
    let mut world = World::new().await;
    world.run("PUT /bucket/k", &[("x-amz-server-side-encryption", "aws:kms")], "old").await;
    let caller = with_policy(&world.ann, &[deny("kms:Decrypt", "*")]);
    assert_eq!(world.get(&caller, "/bucket/k").await, DENIED);
    let step = world.call(&caller, "POST bucket/fork", json!({ "name": "fork" })).await.unwrap();
    assert_eq!(column(&step["failures"], "key"), ["k"]);
}

#[tokio::test]
async fn a_fork_belongs_to_its_creator_alone() {
    let mut world = world().await;
    let (ann, fork) = (world.ann.clone(), json!({ "name": "fork", "at": "old" }));
    world.set_policy(&[for_all(allow(&["s3:GetObject"]))]).await;
    let ben = world.user("ben", &[allow(&["s3:*"]), deny("s3:GetObject", SECRETS)]).await;
    assert_eq!(world.call(&ben, "POST bucket/fork", fork.clone()).await.unwrap()["done"], false);

    // Ann may read the key that Ben may not, and must not copy it into his bucket.
    assert_eq!(world.code(&ann, "POST bucket/fork", fork.clone()).await, Code::BucketAlreadyExists);
    assert_eq!(world.code(&ann, "DELETE fork/fork", Value::Null).await, Code::AccessDenied);
    assert_eq!(world.get(&ann, "/fork/k").await, DENIED);

    let ben = with_policy(&ben, &[allow(&["s3:*"])]);
    assert_eq!(world.call(&ben, "POST bucket/fork", fork).await.unwrap()["done"], true);
    assert_eq!(world.get(&ben, "/fork/secret/k").await, old());
    for caller in [ann, Identity::anonymous()] {
        assert_eq!(world.get(&caller, "/fork/k").await, DENIED);
    }
    assert_eq!(world.code(&ben, "DELETE fork/fork", Value::Null).await, Code::InvalidBucketState);
}

#[tokio::test]
async fn replication_reads_only_what_no_policy_denies_to_the_owner() {
    let mut world = World::new().await;
    world.enable_acls().await;
    let ben = world.user("ben", &[allow(&["s3:PutObject"])]).await;
    world.s3(&ben, "PUT /bucket/bens", &[], "").await.unwrap();
    world.put("k", "").await;
    world.put("secret/k", "").await;
    world.run("PUT /bucket/tagged", &[("x-amz-tagging", "class=secret")], "").await;
    let gateway = world.cluster.gateway.clone();
    let entry = gateway.directory_entry(test_pass(), "bucket").await.unwrap().unwrap();
    let answer = gateway.client(test_pass()).query(entry.group, Query::Bucket { bucket: entry.id }).await.unwrap();
    let Answer::Bucket(Some((bucket, _))) = answer else { panic!("no bucket") };
    let read = async |key: &str| {
        let (which, wanted) = (VersionSelector::Null, Wanted::Nothing);
        let access = admit_to_version(&gateway, &bucket, key, Version::Null).await?;
        access.query(|bucket| Query::Object { bucket, key: key.to_owned(), which, wanted, limit: 0 }).await.map(drop)
    };
    for action in ["s3:GetObject", "s3:GetObjectVersion", "s3:GetObjectVersionForReplication"] {
        world.set_policy(&[for_all(deny(action, SECRETS)), for_all(deny_by_tag("s3:GetObject"))]).await;
        read("k").await.unwrap();
        for key in ["secret/k", "tagged", "bens"] {
            assert_eq!(read(key).await.unwrap_err().code, Code::AccessDenied, "{action} {key}");
        }
    }
}

#[tokio::test]
async fn replication_rules_need_permission_to_read_every_object_that_they_could_cover() {
    let world = World::new().await;
    let ben = world.user("ben", &[]).await;
    let row = ROWS.iter().find(|row| row.operation == Operation::PutBucketReplication).unwrap();
    let may_replicate = async |statements: &[Value], prefix: &str| {
        let statements = [&[allow(&["s3:PutReplicationConfiguration"])], statements].concat();
        let mut request = request_of(with_policy(&ben, &statements));
        request.bucket = "bucket".to_owned();
        let gateway = &world.cluster.gateway;
        let access = cairn_gateway_core::gate::admit(gateway, row, &request, &Version::Current).await.unwrap();
        let rules = format!(
            "<ReplicationConfiguration><Rule><Status>Enabled</Status><Prefix>{prefix}</Prefix><Destination>\
             <Bucket>arn:aws:s3:::copy</Bucket></Destination></Rule></ReplicationConfiguration>"
        );
        let configuration = read_replication(rules.as_bytes(), &["site"]).unwrap();
        access.admit_to_replicate(&access.found(), &configuration).is_ok()
    };
    let read = allow(&["s3:GetObject", "s3:GetObjectVersion"]);
    assert!(may_replicate(std::slice::from_ref(&read), "").await);
    assert!(!may_replicate(&[allow(&["s3:GetObject"])], "").await);
    assert!(!may_replicate(&[with(read.clone(), "Resource", json!("arn:aws:s3:::bucket/*/*"))], "").await);
    let unless_secret = json!({ "StringNotEquals": { "s3:ExistingObjectTag/class": "secret" } });
    assert!(!may_replicate(&[with(read.clone(), "Condition", unless_secret)], "").await);

    let two_tags = json!({ "StringEquals": { "s3:ExistingObjectTag/a": "1", "s3:ExistingObjectTag/b": "2" } });
    for (denial, spares_others) in [
        (deny("s3:GetObject", "arn:aws:s3:::bucket/secret/${aws:username}/*"), true),
        (deny("s3:GetObject", "arn:aws:s3:*:*:bucket/secret/*"), true),
        (with(deny("s3:GetObject", SECRETS), "Condition", two_tags), true),
        (deny("s3:GetObjectVersionForReplication", SECRETS), true),
        (deny("s3:GetObjectTagging", SECRETS), true),
        (deny("kms:Decrypt", "arn:aws:kms:*:*:key/hr"), false),
    ] {
        let statements = [read.clone(), denial.clone()];
        assert!(!may_replicate(&statements, "").await && !may_replicate(&statements, "secret/").await, "{denial}");
        assert_eq!(may_replicate(&statements, "other/").await, spares_others, "{denial}");
    }
}
