use std::sync::Arc;

use cairn_gateway_protocol::error::Code;
use cairn_storage_api::meta::record::{DirectoryState, Setting, UserRecord};
use cairn_storage_api::meta::{Command, Outcome, Rejection};
use http::HeaderValue;

use super::*;
use crate::identity::Identity;
use crate::testing::{Fake, request_of};

async fn code<T>(result: impl Future<Output = Result<T, S3Error>>) -> Code {
    result.await.err().unwrap().code
}

async fn open(gateway: &Gateway, user: &UserRecord, bucket: &str) -> Result<Access, S3Error> {
    open_as(gateway, &Arc::new(Identity::from(user)), bucket, None).await
}

async fn open_as(
    gateway: &Gateway,
    caller: &Caller,
    bucket: &str,
    expected_owner: Option<&HeaderValue>,
) -> Result<Access, S3Error> {
    let request_context = RequestContext::of(&request_of(caller.clone()), Version::Current);
    let scope = AccessScope::new(&["s3:GetObject"], bucket, "k").with_expected_owner(expected_owner);
    Access::authorize(gateway, caller, request_context, scope).await
}

/// Builds a bucket policy with one statement.
fn policy(effect: &str, principal: &str, action: &str, resource: &str) -> String {
    format!(
        r#"{{"Statement": {{"Effect": "{effect}", "Principal": {principal}, "Action": "{action}",
            "Resource": "arn:aws:s3:::{resource}"}}}}"#
    )
}

async fn query(gateway: &Gateway, user: &UserRecord, bucket: &str) -> Result<(Arc<DirectoryEntry>, Answer), S3Error> {
    open(gateway, user, bucket).await?.query(|bucket| Query::Bucket { bucket }).await
}

async fn seal(
    gateway: &Gateway,
    user: &UserRecord,
    bucket: &str,
) -> Result<(Arc<DirectoryEntry>, Result<Outcome, Rejection>), S3Error> {
    open(gateway, user, bucket).await?.command(|bucket| Command::SealBucket { bucket }).await
}

#[tokio::test]
async fn only_the_owner_and_root_may_use_a_bucket() {
    let fake = Fake::default();
    let gateway = fake.gateway();
    let (anna, ben, root) = (fake.add_user("anna", false), fake.add_user("ben", false), fake.add_user("root", true));
    fake.add_bucket("b", anna.id);
    for user in [&anna, &root] {
        assert_eq!(open(&gateway, user, "b").await.unwrap().entry().owner, anna.id);
    }
    assert_eq!(code(open(&gateway, &ben, "b")).await, Code::AccessDenied);
    assert_eq!(code(query(&gateway, &ben, "b")).await, Code::AccessDenied);
    assert_eq!(code(open(&gateway, &ben, "other")).await, Code::NoSuchBucket);
}

#[tokio::test]
async fn a_bucket_recreated_elsewhere_is_found_at_its_new_id() {
    let fake = Fake::default();
    let gateway = fake.gateway();
    let anna = fake.add_user("anna", false);
    let old = fake.add_bucket("b", anna.id);
    query(&gateway, &anna, "b").await.unwrap();
    let asked = fake.0.lock().root_queries;
    query(&gateway, &anna, "b").await.unwrap();
    assert_eq!(fake.0.lock().root_queries, asked, "the directory is cached");

    fake.0.lock().buckets.remove(&old);
    let new = fake.add_bucket("b", anna.id);
    let (entry, answer) = query(&gateway, &anna, "b").await.unwrap();
    assert_eq!(entry.id, new);
    assert!(matches!(answer, Answer::Bucket(Some((record, _))) if record.id == new));

    fake.0.lock().buckets.remove(&new);
    let newer = fake.add_bucket("b", anna.id);
    let (entry, result) = seal(&gateway, &anna, "b").await.unwrap();
    assert_eq!((entry.id, result.is_ok()), (newer, true));
}

#[tokio::test]
async fn a_sealed_bucket_is_missing_even_if_the_directory_still_lists_it() {
    let fake = Fake::default();
    let gateway = fake.gateway();
    let anna = fake.add_user("anna", false);
    let id = fake.add_bucket("b", anna.id);
    open(&gateway, &anna, "b").await.unwrap();
    fake.0.lock().buckets.remove(&id);
    assert_eq!(code(query(&gateway, &anna, "b")).await, Code::NoSuchBucket);
    assert_eq!(code(query(&gateway, &anna, "b")).await, Code::NoSuchBucket);
    assert_eq!(code(seal(&gateway, &anna, "b")).await, Code::NoSuchBucket);
}

#[tokio::test]
async fn a_cached_entry_of_the_previous_owner_does_not_deny_the_new_owner() {
    let fake = Fake::default();
    let gateway = fake.gateway();
    let (anna, ben) = (fake.add_user("anna", false), fake.add_user("ben", false));
    let old = fake.add_bucket("b", anna.id);
    open(&gateway, &anna, "b").await.unwrap();
    fake.0.lock().buckets.remove(&old);
    let new = fake.add_bucket("b", ben.id);
    assert_eq!(open(&gateway, &ben, "b").await.unwrap().entry().id, new);
    assert_eq!(code(open(&gateway, &anna, "b")).await, Code::AccessDenied);
}

#[tokio::test]
async fn a_reserved_bucket_does_not_exist_yet() {
    let fake = Fake::default();
    let gateway = fake.gateway();
    let anna = fake.add_user("anna", false);
    fake.add_bucket("b", anna.id);
    fake.0.lock().directory.get_mut("b").unwrap().state = DirectoryState::Creating;
    assert_eq!(code(open(&gateway, &anna, "b")).await, Code::NoSuchBucket);
}

#[tokio::test]
async fn a_reloaded_bucket_is_reused_by_later_commands() {
    let fake = Fake::default();
    let gateway = fake.gateway();
    let anna = fake.add_user("anna", false);
    let old = fake.add_bucket("b", anna.id);
    let access = open(&gateway, &anna, "b").await.unwrap();
    fake.0.lock().buckets.remove(&old);
    let new = fake.add_bucket("b", anna.id);
    assert_eq!(access.query(|bucket| Query::Bucket { bucket }).await.unwrap().0.id, new);
    let asked = fake.0.lock().root_queries;
    let (entry, sealed) = access.command(|bucket| Command::SealBucket { bucket }).await.unwrap();
    assert_eq!((entry.id, sealed.is_ok()), (new, true));
    assert_eq!(fake.0.lock().root_queries, asked, "the deleted bucket is not looked up again");
}

#[tokio::test]
async fn the_expected_owner_is_checked_again_after_a_reload() {
    let fake = Fake::default();
    let gateway = fake.gateway();
    let (anna, root) = (fake.add_user("anna", false), fake.add_user("root", true));
    let old = fake.add_bucket("b", anna.id);
    let caller = Arc::new(Identity::from(&*root));
    let expected = HeaderValue::try_from(anna.id.to_string()).unwrap();
    let access = open_as(&gateway, &caller, "b", Some(&expected)).await.unwrap();
    fake.0.lock().buckets.remove(&old);
    fake.add_bucket("b", root.id);
    assert_eq!(code(access.query(|bucket| Query::Bucket { bucket })).await, Code::AccessDenied);
    assert_eq!(code(open_as(&gateway, &caller, "b", Some(&expected))).await, Code::AccessDenied);
}

#[tokio::test]
async fn a_locked_write_fails_in_a_bucket_recreated_without_object_lock() {
    let fake = Fake::default();
    let gateway = fake.gateway();
    let anna = fake.add_user("anna", false);
    let old = fake.add_bucket("b", anna.id);
    assert_eq!(code(open(&gateway, &anna, "b").await.unwrap().admit_lock()).await, Code::InvalidRequest);
    fake.0.lock().set(old, Setting::ObjectLock, Some("{}"));
    let access = open(&gateway, &anna, "b").await.unwrap();
    access.admit_lock().await.unwrap();
    fake.0.lock().buckets.remove(&old);
    let new = fake.add_bucket("b", anna.id);
    assert_eq!(code(access.command(|bucket| Command::SealBucket { bucket })).await, Code::InvalidRequest);
    assert!(fake.0.lock().buckets.contains_key(&new), "the new bucket received no command");
}

/// Builds a listing query, as an arbitrary query that reaches the group.
fn list(bucket: BucketId) -> Query {
    let (prefix, from) = (String::new(), cairn_storage_api::meta::query::ListFrom::Start);
    Query::List { bucket, prefix, delimiter: None, from, limit: 1 }
}

#[tokio::test]
async fn a_policy_set_on_another_gateway_applies_to_the_next_response() {
    let fake = Fake::default();
    let gateway = fake.gateway();
    let (anna, ben) = (fake.add_user("anna", false), fake.add_user("ben", false));
    let id = fake.add_bucket("b", anna.id);
    let access = open(&gateway, &anna, "b").await.unwrap();
    let set = |text: Option<String>| fake.0.lock().set(id, Setting::Policy, text.as_deref());

    set(Some(policy("Deny", "\"*\"", "s3:GetObject", "b/*")));
    assert_eq!(code(access.query(list)).await, Code::AccessDenied, "the policy changed after authorization");
    assert_eq!(code(open(&gateway, &anna, "b")).await, Code::AccessDenied);
    let seal = |bucket| Command::SealBucket { bucket };
    assert_eq!(code(access.command(seal)).await, Code::AccessDenied);
    assert!(fake.0.lock().buckets.contains_key(&id), "a denied command changes nothing");

    set(Some(policy("Allow", r#"{"AWS": "arn:aws:iam::000000000000:user/ben"}"#, "s3:GetObject", "b/k")));
    assert!(open(&gateway, &ben, "b").await.is_ok(), "a stale cache entry must not deny");
    assert!(access.query(list).await.is_ok());
    let of_ben = open(&gateway, &ben, "b").await.unwrap();
    set(None);
    assert_eq!(code(of_ben.query(list)).await, Code::AccessDenied, "a stale cache entry must not allow");
    assert_eq!(code(of_ben.command(seal)).await, Code::AccessDenied);
}

#[tokio::test]
async fn each_allowed_key_is_reauthorized_after_a_policy_change() {
    let fake = Fake::default();
    let gateway = fake.gateway();
    let (anna, ben) = (fake.add_user("anna", false), fake.add_user("ben", false));
    let id = fake.add_bucket("b", anna.id);
    let set = |text: String| fake.0.lock().set(id, Setting::Policy, Some(&text));
    set(policy("Allow", "\"*\"", "s3:*", "b/*"));
    let access = open(&gateway, &ben, "b").await.unwrap();
    access.allow("s3:DeleteObject", "other", &Version::Current).unwrap();
    assert!(access.allow("s3:PutBucketPolicy", "", &Version::Current).is_err(), "the policy covers only objects");
    set(policy("Allow", "\"*\"", "s3:*", "b/k"));
    let command = |bucket| Command::SealBucket { bucket };
    assert_eq!(code(access.command(command)).await, Code::AccessDenied, "the other key is denied by now");
}

#[tokio::test]
async fn anonymous_callers_get_public_access_and_rate_limited_lookups() {
    let fake = Fake::default();
    let gateway = fake.gateway();
    let anna = fake.add_user("anna", false);
    let (id, _) = (fake.add_bucket("b", anna.id), fake.add_bucket("private", anna.id));
    fake.0.lock().set(id, Setting::Policy, Some(&policy("Allow", "\"*\"", "s3:GetObject", "b/*")));
    let nobody = Identity::anonymous();
    for _ in 0..1_000 {
        assert!(open_as(&gateway, &nobody, "b", None).await.is_ok());
    }
    let before = fake.0.lock().root_queries;
    let mut told = std::collections::BTreeMap::new();
    for number in 0..1_000 {
        for name in [format!("made-up-{}", number % 500), "private".to_owned()] {
            *told.entry(code(open_as(&gateway, &nobody, &name, None)).await.as_str()).or_insert(0) += 1;
        }
    }
    assert!(fake.0.lock().root_queries - before < 500, "made-up names do not keep the root group busy");
    assert_eq!(told["AccessDenied"] + told["SlowDown"] + told["NoSuchBucket"], 2_000, "{told:?}");
    assert_eq!(code(open_as(&gateway, &nobody, &"n".repeat(64), None)).await, Code::NoSuchBucket);
    assert!(gateway.known_bucket("private").is_some());
    assert!(open_as(&gateway, &nobody, "b", None).await.is_ok(), "the public bucket stays accessible");
}

#[tokio::test]
async fn a_missing_key_is_reported_only_to_callers_who_may_list() {
    let fake = Fake::default();
    let gateway = fake.gateway();
    let (anna, ben) = (fake.add_user("anna", false), fake.add_user("ben", false));
    let id = fake.add_bucket("b", anna.id);
    let missing = || S3Error::from(Code::NoSuchKey);
    fake.0.lock().set(id, Setting::Policy, Some(&policy("Allow", "\"*\"", "s3:GetObject", "b/*")));
    let access = open(&gateway, &ben, "b").await.unwrap();
    assert_eq!(access.missing(missing()).await.code, Code::AccessDenied);
    assert_eq!(open(&gateway, &anna, "b").await.unwrap().missing(missing()).await.code, Code::NoSuchKey);
    let both = r#"{"Statement": {"Effect": "Allow", "Principal": "*", "Action": ["s3:GetObject", "s3:ListBucket"],
        "Resource": ["arn:aws:s3:::b", "arn:aws:s3:::b/*"]}}"#;
    fake.0.lock().set(id, Setting::Policy, Some(both));
    assert_eq!(access.missing(missing()).await.code, Code::NoSuchKey);
}

#[tokio::test]
async fn a_setting_is_checked_again_after_a_concurrent_change() {
    let fake = Fake::default();
    let gateway = fake.gateway();
    let anna = fake.add_user("anna", false);
    let id = fake.add_bucket("b", anna.id);
    let access = open(&gateway, &anna, "b").await.unwrap();
    let text = policy("Allow", "\"*\"", "s3:GetObject", "b/*");
    let checks = std::cell::Cell::new(0);
    // Between the check and the command another gateway blocks public policies.
    let check = |bucket: &Bucket| {
        checks.set(checks.get() + 1);
        if bucket.block.is_some_and(|block| block.block_public_policy) {
            return Err(Code::AccessDenied.into());
        }
        if checks.get() == 1 {
            fake.0.lock().set(id, Setting::PublicAccessBlock, Some(r#"{"BlockPublicPolicy": true}"#));
        }
        Ok(())
    };
    assert_eq!(code(access.set(Setting::Policy, Some(text.into()), check)).await, Code::AccessDenied);
    assert_eq!(checks.get(), 2);
    assert!(!fake.0.lock().settings.contains_key(&(id, Setting::Policy)));
}

#[tokio::test]
async fn the_owner_can_always_replace_the_bucket_policy() {
    let fake = Fake::default();
    let gateway = fake.gateway();
    let (anna, root) = (fake.add_user("anna", false), fake.add_user("root", true));
    let id = fake.add_bucket("b", anna.id);
    let both = r#"{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "s3:*",
        "Resource": ["arn:aws:s3:::b", "arn:aws:s3:::b/*"]}}"#;
    for text in [both, "no policy at all"] {
        fake.0.lock().set(id, Setting::Policy, Some(text));
        for user in [&anna, &root] {
            let caller = Arc::new(Identity::from(&**user));
            assert_eq!(code(open_as(&gateway, &caller, "b", None)).await, Code::AccessDenied);
            for action in [&["s3:GetBucketPolicy"], &["s3:PutBucketPolicy"], &["s3:DeleteBucketPolicy"]] {
                let request_context = RequestContext::of(&request_of(caller.clone()), Version::Current);
                let opened =
                    Access::authorize(&gateway, &caller, request_context, AccessScope::new(action, "b", "")).await;
                assert!(opened.is_ok(), "{text} {action:?}");
            }
        }
    }
}

#[tokio::test]
async fn new_public_access_applies_within_a_second_despite_other_lookups() {
    let fake = Fake::default();
    let gateway = fake.gateway();
    let anna = fake.add_user("anna", false);
    let id = fake.add_bucket("b", anna.id);
    let nobody = Identity::anonymous();
    assert_eq!(code(open_as(&gateway, &nobody, "b", None)).await, Code::AccessDenied);
    fake.0.lock().set(id, Setting::Policy, Some(&policy("Allow", "\"*\"", "s3:GetObject", "b/*")));
    let until = std::time::Instant::now() + std::time::Duration::from_millis(1_050);
    while std::time::Instant::now() < until {
        drop(open_as(&gateway, &nobody, "made-up", None).await);
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    assert!(open_as(&gateway, &nobody, "b", None).await.is_ok());
}

#[tokio::test]
async fn a_copy_source_is_authorized_at_commit() {
    let fake = Fake::default();
    let gateway = fake.gateway();
    let anna = fake.add_user("anna", false);
    let (from, _) = (fake.add_bucket("from", anna.id), fake.add_bucket("to", anna.id));
    let (source, target) = (open(&gateway, &anna, "from").await.unwrap(), open(&gateway, &anna, "to").await.unwrap());
    let seal = |bucket| Command::SealBucket { bucket };
    fake.0.lock().set(from, Setting::Policy, Some(&policy("Deny", "\"*\"", "s3:GetObject", "from/*")));
    let (_, result) = target.command_from(&source, seal).await.unwrap();
    assert_eq!(result, Err(Rejection::SourceChanged), "the source must be read and authorized again");
    assert_eq!(code(source.query(list)).await, Code::AccessDenied);
    fake.0.lock().set(from, Setting::Policy, None);
    source.query(list).await.unwrap();
    assert!(target.command_from(&source, seal).await.unwrap().1.is_ok());
}

#[tokio::test]
async fn conditions_see_the_version_of_each_key() {
    let fake = Fake::default();
    let gateway = fake.gateway();
    let anna = fake.add_user("anna", false);
    let id = fake.add_bucket("b", anna.id);
    let deny = policy("Deny", "\"*\"", "s3:DeleteObjectVersion", "b/*");
    let text = deny.replacen("}", r#", "Condition": {"StringEquals": {"s3:VersionId": "null"}}}"#, 1);
    fake.0.lock().set(id, Setting::Policy, Some(&text));
    let access = open(&gateway, &anna, "b").await.unwrap();
    let allow = |version| access.allow("s3:DeleteObjectVersion", "k", &version);
    assert!(allow(Version::Id("other".to_owned())).is_ok() && allow(Version::Current).is_ok());
    assert_eq!(allow(Version::Null).unwrap_err().code, Code::AccessDenied);
}

#[tokio::test]
async fn large_settings_are_loaded_once_per_change() {
    let fake = Fake::default();
    let gateway = fake.gateway();
    let anna = fake.add_user("anna", false);
    let id = fake.add_bucket("b", anna.id);
    let entry = Arc::new(fake.0.lock().directory["b"].clone());
    let find = async || Bucket::of(&gateway, entry.clone()).await.unwrap();
    let long = policy(
        "Allow",
        &format!("{{\"AWS\": \"arn:aws:iam::000000000000:user/{}\"}}", "a".repeat(4_000)),
        "s3:*",
        "b/*",
    );
    for text in [policy("Allow", "\"*\"", "s3:*", "b/*"), long] {
        fake.0.lock().set(id, Setting::Policy, Some(&text));
        let (first, second) = (find().await, find().await);
        assert_eq!(first.policy.as_ref().unwrap().text(), text);
        assert_eq!(Arc::ptr_eq(&first, &second), text.len() > 4_000);
    }
    fake.0.lock().set(id, Setting::Policy, None);
    assert!(find().await.policy.is_none());
}
