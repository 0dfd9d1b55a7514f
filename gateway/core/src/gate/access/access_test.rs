use std::sync::Arc;

use cairn_gateway_protocol::error::Code;
use cairn_storage_api::meta::record::{BucketSetting, DirectoryState, UserRecord};
use cairn_storage_api::meta::{Command, CommandOutcome, Rejection};
use http::HeaderValue;

use super::*;
use crate::identity::CallerIdentity;
use crate::testing::{FakeCluster, request_from};

async fn error_code<T>(result: impl Future<Output = Result<T, S3Error>>) -> Code {
    result.await.err().unwrap().code
}

async fn authorize_user(gateway: &Gateway, user: &UserRecord, bucket: &str) -> Result<BucketAccess, S3Error> {
    authorize_caller(gateway, &Arc::new(CallerIdentity::from(user)), bucket, None).await
}

async fn authorize_caller(
    gateway: &Gateway,
    caller: &Caller,
    bucket: &str,
    expected_owner: Option<&HeaderValue>,
) -> Result<BucketAccess, S3Error> {
    let request_context = AuthorizationContext::from_request(&request_from(caller.clone()), RequestedVersion::Current);
    let scope = AccessScope::new(&["s3:GetObject"], bucket, "k").with_expected_owner(expected_owner);
    BucketAccess::load_and_authorize(gateway, caller, request_context, scope).await
}

/// Builds a bucket policy with one statement.
fn bucket_policy(effect: &str, principal: &str, action: &str, resource: &str) -> String {
    format!(
        r#"{{"Statement": {{"Effect": "{effect}", "Principal": {principal}, "Action": "{action}",
            "Resource": "arn:aws:s3:::{resource}"}}}}"#
    )
}

async fn query_as_user(
    gateway: &Gateway,
    user: &UserRecord,
    bucket: &str,
) -> Result<(Arc<DirectoryEntry>, QueryResponse), S3Error> {
    authorize_user(gateway, user, bucket).await?.query(|bucket| Query::Bucket { bucket }).await
}

async fn begin_deletion_as_user(
    gateway: &Gateway,
    user: &UserRecord,
    bucket: &str,
) -> Result<(Arc<DirectoryEntry>, Result<CommandOutcome, Rejection>), S3Error> {
    authorize_user(gateway, user, bucket).await?.command(|bucket| Command::SealBucket { bucket }).await
}

#[tokio::test]
async fn only_the_owner_and_root_may_use_a_bucket() {
    let fake = FakeCluster::default();
    let gateway = fake.gateway();
    let anna = fake.add_user("anna", false);
    let ben = fake.add_user("ben", false);
    let root = fake.add_user("root", true);
    fake.add_bucket("b", anna.id);
    for user in [&anna, &root] {
        assert_eq!(authorize_user(&gateway, user, "b").await.unwrap().directory_entry().owner, anna.id);
    }
    assert_eq!(error_code(authorize_user(&gateway, &ben, "b")).await, Code::AccessDenied);
    assert_eq!(error_code(query_as_user(&gateway, &ben, "b")).await, Code::AccessDenied);
    assert_eq!(error_code(authorize_user(&gateway, &ben, "other")).await, Code::NoSuchBucket);
}

#[tokio::test]
async fn a_bucket_recreated_elsewhere_is_found_at_its_new_id() {
    let fake = FakeCluster::default();
    let gateway = fake.gateway();
    let anna = fake.add_user("anna", false);
    let old = fake.add_bucket("b", anna.id);
    query_as_user(&gateway, &anna, "b").await.unwrap();
    let queries_before = fake.0.lock().root_queries;
    query_as_user(&gateway, &anna, "b").await.unwrap();
    assert_eq!(fake.0.lock().root_queries, queries_before, "the directory is cached");

    fake.0.lock().buckets.remove(&old);
    let new = fake.add_bucket("b", anna.id);
    let (entry, response) = query_as_user(&gateway, &anna, "b").await.unwrap();
    assert_eq!(entry.id, new);
    assert!(matches!(response, QueryResponse::Bucket(Some((record, _))) if record.id == new));

    fake.0.lock().buckets.remove(&new);
    let newer = fake.add_bucket("b", anna.id);
    let (entry, result) = begin_deletion_as_user(&gateway, &anna, "b").await.unwrap();
    assert_eq!((entry.id, result.is_ok()), (newer, true));
}

#[tokio::test]
async fn a_bucket_being_deleted_is_missing_even_if_the_directory_lists_it() {
    let fake = FakeCluster::default();
    let gateway = fake.gateway();
    let anna = fake.add_user("anna", false);
    let id = fake.add_bucket("b", anna.id);
    authorize_user(&gateway, &anna, "b").await.unwrap();
    fake.0.lock().buckets.remove(&id);
    assert_eq!(error_code(query_as_user(&gateway, &anna, "b")).await, Code::NoSuchBucket);
    assert_eq!(error_code(query_as_user(&gateway, &anna, "b")).await, Code::NoSuchBucket);
    assert_eq!(error_code(begin_deletion_as_user(&gateway, &anna, "b")).await, Code::NoSuchBucket);
}

#[tokio::test]
async fn a_cached_entry_of_the_previous_owner_does_not_deny_the_new_owner() {
    let fake = FakeCluster::default();
    let gateway = fake.gateway();
    let anna = fake.add_user("anna", false);
    let ben = fake.add_user("ben", false);
    let old = fake.add_bucket("b", anna.id);
    authorize_user(&gateway, &anna, "b").await.unwrap();
    fake.0.lock().buckets.remove(&old);
    let new = fake.add_bucket("b", ben.id);
    assert_eq!(authorize_user(&gateway, &ben, "b").await.unwrap().directory_entry().id, new);
    assert_eq!(error_code(authorize_user(&gateway, &anna, "b")).await, Code::AccessDenied);
}

#[tokio::test]
async fn a_reserved_bucket_does_not_exist_yet() {
    let fake = FakeCluster::default();
    let gateway = fake.gateway();
    let anna = fake.add_user("anna", false);
    fake.add_bucket("b", anna.id);
    fake.0.lock().directory.get_mut("b").unwrap().state = DirectoryState::Creating;
    assert_eq!(error_code(authorize_user(&gateway, &anna, "b")).await, Code::NoSuchBucket);
}

#[tokio::test]
async fn a_reloaded_bucket_is_reused_by_later_commands() {
    let fake = FakeCluster::default();
    let gateway = fake.gateway();
    let anna = fake.add_user("anna", false);
    let old = fake.add_bucket("b", anna.id);
    let access = authorize_user(&gateway, &anna, "b").await.unwrap();
    fake.0.lock().buckets.remove(&old);
    let new = fake.add_bucket("b", anna.id);
    assert_eq!(access.query(|bucket| Query::Bucket { bucket }).await.unwrap().0.id, new);
    let queries_before = fake.0.lock().root_queries;
    let (entry, result) = access.command(|bucket| Command::SealBucket { bucket }).await.unwrap();
    assert_eq!((entry.id, result.is_ok()), (new, true));
    assert_eq!(fake.0.lock().root_queries, queries_before, "the deleted bucket is not looked up again");
}

#[tokio::test]
async fn the_expected_owner_is_checked_again_after_a_reload() {
    let fake = FakeCluster::default();
    let gateway = fake.gateway();
    let anna = fake.add_user("anna", false);
    let root = fake.add_user("root", true);
    let old = fake.add_bucket("b", anna.id);
    let caller = Arc::new(CallerIdentity::from(&*root));
    let expected = HeaderValue::try_from(anna.id.to_string()).unwrap();
    let access = authorize_caller(&gateway, &caller, "b", Some(&expected)).await.unwrap();
    fake.0.lock().buckets.remove(&old);
    fake.add_bucket("b", root.id);
    assert_eq!(error_code(access.query(|bucket| Query::Bucket { bucket })).await, Code::AccessDenied);
    assert_eq!(error_code(authorize_caller(&gateway, &caller, "b", Some(&expected))).await, Code::AccessDenied);
}

#[tokio::test]
async fn a_locked_write_fails_in_a_bucket_recreated_without_object_lock() {
    let fake = FakeCluster::default();
    let gateway = fake.gateway();
    let anna = fake.add_user("anna", false);
    let old = fake.add_bucket("b", anna.id);
    assert_eq!(
        error_code(authorize_user(&gateway, &anna, "b").await.unwrap().require_object_lock()).await,
        Code::InvalidRequest
    );
    fake.0.lock().set_bucket_setting(old, BucketSetting::ObjectLock, Some("{}"));
    let access = authorize_user(&gateway, &anna, "b").await.unwrap();
    access.require_object_lock().await.unwrap();
    fake.0.lock().buckets.remove(&old);
    let new = fake.add_bucket("b", anna.id);
    assert_eq!(error_code(access.command(|bucket| Command::SealBucket { bucket })).await, Code::InvalidRequest);
    assert!(fake.0.lock().buckets.contains_key(&new), "the new bucket received no command");
}

/// Builds a listing query, as an arbitrary query that reaches the group.
fn list_query(bucket: BucketId) -> Query {
    let prefix = String::new();
    let from = cairn_storage_api::meta::query::ListFrom::Start;
    Query::List { bucket, prefix, delimiter: None, from, limit: 1 }
}

#[tokio::test]
async fn a_policy_set_on_another_gateway_applies_to_the_next_response() {
    let fake = FakeCluster::default();
    let gateway = fake.gateway();
    let anna = fake.add_user("anna", false);
    let ben = fake.add_user("ben", false);
    let id = fake.add_bucket("b", anna.id);
    let access = authorize_user(&gateway, &anna, "b").await.unwrap();
    let set_policy =
        |text: Option<String>| fake.0.lock().set_bucket_setting(id, BucketSetting::Policy, text.as_deref());

    set_policy(Some(bucket_policy("Deny", "\"*\"", "s3:GetObject", "b/*")));
    assert_eq!(
        error_code(access.query(list_query)).await,
        Code::AccessDenied,
        "the policy changed after authorization"
    );
    assert_eq!(error_code(authorize_user(&gateway, &anna, "b")).await, Code::AccessDenied);
    let begin_deletion = |bucket| Command::SealBucket { bucket };
    assert_eq!(error_code(access.command(begin_deletion)).await, Code::AccessDenied);
    assert!(fake.0.lock().buckets.contains_key(&id), "a denied command changes nothing");

    set_policy(Some(bucket_policy("Allow", r#"{"AWS": "arn:aws:iam::000000000000:user/ben"}"#, "s3:GetObject", "b/k")));
    assert!(authorize_user(&gateway, &ben, "b").await.is_ok(), "a stale cache entry must not deny");
    assert!(access.query(list_query).await.is_ok());
    let bens_access = authorize_user(&gateway, &ben, "b").await.unwrap();
    set_policy(None);
    assert_eq!(
        error_code(bens_access.query(list_query)).await,
        Code::AccessDenied,
        "a stale cache entry must not allow"
    );
    assert_eq!(error_code(bens_access.command(begin_deletion)).await, Code::AccessDenied);
}

#[tokio::test]
async fn each_allowed_key_is_reauthorized_after_a_policy_change() {
    let fake = FakeCluster::default();
    let gateway = fake.gateway();
    let anna = fake.add_user("anna", false);
    let ben = fake.add_user("ben", false);
    let id = fake.add_bucket("b", anna.id);
    let set_policy = |text: String| fake.0.lock().set_bucket_setting(id, BucketSetting::Policy, Some(&text));
    set_policy(bucket_policy("Allow", "\"*\"", "s3:*", "b/*"));
    let access = authorize_user(&gateway, &ben, "b").await.unwrap();
    access.authorize_batch_entry("s3:DeleteObject", "other", &RequestedVersion::Current).unwrap();
    assert!(
        access.authorize_batch_entry("s3:PutBucketPolicy", "", &RequestedVersion::Current).is_err(),
        "the policy covers only objects"
    );
    set_policy(bucket_policy("Allow", "\"*\"", "s3:*", "b/k"));
    let command = |bucket| Command::SealBucket { bucket };
    assert_eq!(error_code(access.command(command)).await, Code::AccessDenied, "the other key is denied by now");
}

#[tokio::test]
async fn anonymous_callers_get_public_access_and_rate_limited_lookups() {
    let fake = FakeCluster::default();
    let gateway = fake.gateway();
    let anna = fake.add_user("anna", false);
    let id = fake.add_bucket("b", anna.id);
    fake.add_bucket("private", anna.id);
    fake.0.lock().set_bucket_setting(
        id,
        BucketSetting::Policy,
        Some(&bucket_policy("Allow", "\"*\"", "s3:GetObject", "b/*")),
    );
    let anonymous = CallerIdentity::anonymous();
    for _ in 0..1_000 {
        assert!(authorize_caller(&gateway, &anonymous, "b", None).await.is_ok());
    }
    let before = fake.0.lock().root_queries;
    let mut error_counts = std::collections::BTreeMap::new();
    for number in 0..1_000 {
        for name in [format!("made-up-{}", number % 500), "private".to_owned()] {
            *error_counts
                .entry(error_code(authorize_caller(&gateway, &anonymous, &name, None)).await.as_str())
                .or_insert(0) += 1;
        }
    }
    assert!(fake.0.lock().root_queries - before < 500, "made-up names do not keep the root group busy");
    assert_eq!(
        error_counts["AccessDenied"] + error_counts["SlowDown"] + error_counts["NoSuchBucket"],
        2_000,
        "{error_counts:?}"
    );
    assert_eq!(error_code(authorize_caller(&gateway, &anonymous, &"n".repeat(64), None)).await, Code::NoSuchBucket);
    assert!(gateway.cached_bucket("private").is_some());
    assert!(authorize_caller(&gateway, &anonymous, "b", None).await.is_ok(), "the public bucket stays accessible");
}

#[tokio::test]
async fn a_missing_key_is_reported_only_to_callers_who_may_list() {
    let fake = FakeCluster::default();
    let gateway = fake.gateway();
    let anna = fake.add_user("anna", false);
    let ben = fake.add_user("ben", false);
    let id = fake.add_bucket("b", anna.id);
    let no_such_key = || S3Error::from(Code::NoSuchKey);
    fake.0.lock().set_bucket_setting(
        id,
        BucketSetting::Policy,
        Some(&bucket_policy("Allow", "\"*\"", "s3:GetObject", "b/*")),
    );
    let access = authorize_user(&gateway, &ben, "b").await.unwrap();
    assert_eq!(access.no_such_key_or_access_denied(no_such_key()).await.code, Code::AccessDenied);
    assert_eq!(
        authorize_user(&gateway, &anna, "b").await.unwrap().no_such_key_or_access_denied(no_such_key()).await.code,
        Code::NoSuchKey
    );
    let policy_text = r#"{"Statement": {"Effect": "Allow", "Principal": "*", "Action": ["s3:GetObject", "s3:ListBucket"],
        "Resource": ["arn:aws:s3:::b", "arn:aws:s3:::b/*"]}}"#;
    fake.0.lock().set_bucket_setting(id, BucketSetting::Policy, Some(policy_text));
    assert_eq!(access.no_such_key_or_access_denied(no_such_key()).await.code, Code::NoSuchKey);
}

#[tokio::test]
async fn a_setting_is_checked_again_after_a_concurrent_change() {
    let fake = FakeCluster::default();
    let gateway = fake.gateway();
    let anna = fake.add_user("anna", false);
    let id = fake.add_bucket("b", anna.id);
    let access = authorize_user(&gateway, &anna, "b").await.unwrap();
    let text = bucket_policy("Allow", "\"*\"", "s3:GetObject", "b/*");
    let checks = std::cell::Cell::new(0);
    // Between the check and the command another gateway blocks public policies.
    let check = |bucket: &Bucket| {
        checks.set(checks.get() + 1);
        if bucket.block.is_some_and(|block| block.block_public_policy) {
            return Err(Code::AccessDenied.into());
        }
        if checks.get() == 1 {
            fake.0.lock().set_bucket_setting(
                id,
                BucketSetting::PublicAccessBlock,
                Some(r#"{"BlockPublicPolicy": true}"#),
            );
        }
        Ok(())
    };
    assert_eq!(
        error_code(access.set_bucket_setting(BucketSetting::Policy, Some(text.into()), check)).await,
        Code::AccessDenied
    );
    assert_eq!(checks.get(), 2);
    assert!(!fake.0.lock().settings.contains_key(&(id, BucketSetting::Policy)));
}

#[tokio::test]
async fn the_owner_can_always_replace_the_bucket_policy() {
    let fake = FakeCluster::default();
    let gateway = fake.gateway();
    let anna = fake.add_user("anna", false);
    let root = fake.add_user("root", true);
    let id = fake.add_bucket("b", anna.id);
    let policy_text = r#"{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "s3:*",
        "Resource": ["arn:aws:s3:::b", "arn:aws:s3:::b/*"]}}"#;
    for text in [policy_text, "no policy at all"] {
        fake.0.lock().set_bucket_setting(id, BucketSetting::Policy, Some(text));
        for user in [&anna, &root] {
            let caller = Arc::new(CallerIdentity::from(&**user));
            assert_eq!(error_code(authorize_caller(&gateway, &caller, "b", None)).await, Code::AccessDenied);
            for action in [&["s3:GetBucketPolicy"], &["s3:PutBucketPolicy"], &["s3:DeleteBucketPolicy"]] {
                let request_context =
                    AuthorizationContext::from_request(&request_from(caller.clone()), RequestedVersion::Current);
                let result = BucketAccess::load_and_authorize(
                    &gateway,
                    &caller,
                    request_context,
                    AccessScope::new(action, "b", ""),
                )
                .await;
                assert!(result.is_ok(), "{text} {action:?}");
            }
        }
    }
}

#[tokio::test]
async fn new_public_access_applies_within_a_second_despite_other_lookups() {
    let fake = FakeCluster::default();
    let gateway = fake.gateway();
    let anna = fake.add_user("anna", false);
    let id = fake.add_bucket("b", anna.id);
    let anonymous = CallerIdentity::anonymous();
    assert_eq!(error_code(authorize_caller(&gateway, &anonymous, "b", None)).await, Code::AccessDenied);
    fake.0.lock().set_bucket_setting(
        id,
        BucketSetting::Policy,
        Some(&bucket_policy("Allow", "\"*\"", "s3:GetObject", "b/*")),
    );
    let until = std::time::Instant::now() + std::time::Duration::from_millis(1_050);
    while std::time::Instant::now() < until {
        drop(authorize_caller(&gateway, &anonymous, "made-up", None).await);
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    assert!(authorize_caller(&gateway, &anonymous, "b", None).await.is_ok());
}

#[tokio::test]
async fn a_copy_source_is_authorized_at_commit() {
    let fake = FakeCluster::default();
    let gateway = fake.gateway();
    let anna = fake.add_user("anna", false);
    let from = fake.add_bucket("from", anna.id);
    fake.add_bucket("to", anna.id);
    let source = authorize_user(&gateway, &anna, "from").await.unwrap();
    let target = authorize_user(&gateway, &anna, "to").await.unwrap();
    let begin_deletion = |bucket| Command::SealBucket { bucket };
    fake.0.lock().set_bucket_setting(
        from,
        BucketSetting::Policy,
        Some(&bucket_policy("Deny", "\"*\"", "s3:GetObject", "from/*")),
    );
    let (_, result) = target.command_from(&source, begin_deletion).await.unwrap();
    assert_eq!(result, Err(Rejection::SourceChanged), "the source must be read and authorized again");
    assert_eq!(error_code(source.query(list_query)).await, Code::AccessDenied);
    fake.0.lock().set_bucket_setting(from, BucketSetting::Policy, None);
    source.query(list_query).await.unwrap();
    assert!(target.command_from(&source, begin_deletion).await.unwrap().1.is_ok());
}

#[tokio::test]
async fn conditions_see_the_version_of_each_key() {
    let fake = FakeCluster::default();
    let gateway = fake.gateway();
    let anna = fake.add_user("anna", false);
    let id = fake.add_bucket("b", anna.id);
    let deny = bucket_policy("Deny", "\"*\"", "s3:DeleteObjectVersion", "b/*");
    let text = deny.replacen("}", r#", "Condition": {"StringEquals": {"s3:VersionId": "null"}}}"#, 1);
    fake.0.lock().set_bucket_setting(id, BucketSetting::Policy, Some(&text));
    let access = authorize_user(&gateway, &anna, "b").await.unwrap();
    let authorize_version = |version| access.authorize_batch_entry("s3:DeleteObjectVersion", "k", &version);
    assert!(
        authorize_version(RequestedVersion::Id("other".to_owned())).is_ok()
            && authorize_version(RequestedVersion::Current).is_ok()
    );
    assert_eq!(authorize_version(RequestedVersion::Null).unwrap_err().code, Code::AccessDenied);
}

#[tokio::test]
async fn large_settings_are_loaded_once_per_change() {
    let fake = FakeCluster::default();
    let gateway = fake.gateway();
    let anna = fake.add_user("anna", false);
    let id = fake.add_bucket("b", anna.id);
    let entry = Arc::new(fake.0.lock().directory["b"].clone());
    let load_bucket = async || Bucket::load_from_entry_and_cache(&gateway, entry.clone()).await.unwrap();
    let long_policy = bucket_policy(
        "Allow",
        &format!("{{\"AWS\": \"arn:aws:iam::000000000000:user/{}\"}}", "a".repeat(4_000)),
        "s3:*",
        "b/*",
    );
    for text in [bucket_policy("Allow", "\"*\"", "s3:*", "b/*"), long_policy] {
        fake.0.lock().set_bucket_setting(id, BucketSetting::Policy, Some(&text));
        let first = load_bucket().await;
        let second = load_bucket().await;
        assert_eq!(first.policy.as_ref().unwrap().text(), text);
        assert_eq!(Arc::ptr_eq(&first, &second), text.len() > 4_000);
    }
    fake.0.lock().set_bucket_setting(id, BucketSetting::Policy, None);
    assert!(load_bucket().await.policy.is_none());
}
