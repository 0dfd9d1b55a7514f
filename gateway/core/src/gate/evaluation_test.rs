use bytes::Bytes;
use cairn_gateway_policy::PolicyKind;
use cairn_gateway_protocol::acl::{Acl, CannedAcl, ObjectOwnership};
use cairn_storage_api::meta::record::{BucketSetting, UserRecord};
use cairn_storage_base::types::UserId;

use super::*;
use crate::bucket::grants::{self, ObjectGrant, ObjectGrantRight, ObjectGrants};
use crate::identity::rights::IdentityPolicies;

fn test_user(id: u8, name: &str, root: bool) -> CallerIdentity {
    CallerIdentity::from(&UserRecord {
        display_name: String::new(),
        root,
        ..UserRecord::new(UserId([id; 16]), name, "", "")
    })
}

/// Builds bucket `b`, owned by user 1.
fn bucket_with_policy(policy: Option<&str>, block: Option<&str>) -> Bucket {
    Bucket::for_test(UserId([1; 16]), policy, block)
}

fn is_allowed(caller: &CallerIdentity, action: &str, bucket: &Bucket, key: &str) -> bool {
    let context = ConditionContext::new();
    authorize_on_bucket(caller, action, bucket, key, || &context, None) == ActionVerdict::Allowed
}

const PUBLIC_POLICY: &str = r#"{"Statement": {"Effect": "Allow", "Principal": "*", "Action": "s3:*",
    "Resource": ["arn:aws:s3:::b", "arn:aws:s3:::b/*"]}}"#;

#[test]
fn without_a_policy_only_the_owner_and_root_have_access() {
    let bucket = bucket_with_policy(None, None);
    for action in ["s3:GetObject", "s3:DeleteObject", "s3:PutBucketPolicy"] {
        assert!(is_allowed(&test_user(1, "anna", false), action, &bucket, "k"));
        assert!(is_allowed(&test_user(3, "root", true), action, &bucket, "k"));
        assert!(!is_allowed(&test_user(2, "ben", false), action, &bucket, "k"));
        assert!(!is_allowed(&CallerIdentity::anonymous(), action, &bucket, "k"));
    }
}

#[test]
fn anonymous_callers_get_only_data_access_under_any_policy() {
    let bucket = bucket_with_policy(Some(PUBLIC_POLICY), None);
    for (action, key) in [("s3:GetObject", "k"), ("s3:PutObject", "k"), ("s3:ListBucket", ""), ("s3:DeleteObject", "")]
    {
        assert!(is_allowed(&CallerIdentity::anonymous(), action, &bucket, key), "{action}");
    }
    for action in [
        "s3:PutBucketPolicy",
        "s3:GetBucketPolicy",
        "s3:DeleteBucket",
        "s3:GetBucketAcl",
        "s3:PutObjectAcl",
        "s3:PutBucketObjectLockConfiguration",
    ] {
        assert!(!is_allowed(&CallerIdentity::anonymous(), action, &bucket, ""), "{action}");
        assert!(
            is_allowed(&test_user(2, "ben", false), action, &bucket, if action.contains("Object") { "k" } else { "" }),
            "{action}"
        );
    }
}

#[test]
fn a_public_bucket_that_is_restricted_is_open_to_users_only() {
    let bucket = bucket_with_policy(Some(PUBLIC_POLICY), Some(r#"{"RestrictPublicBuckets": true}"#));
    assert!(!is_allowed(&CallerIdentity::anonymous(), "s3:GetObject", &bucket, "k"));
    assert!(is_allowed(&test_user(2, "ben", false), "s3:GetObject", &bucket, "k"));
    // An unreadable configuration blocks all public access.
    assert!(!is_allowed(
        &CallerIdentity::anonymous(),
        "s3:GetObject",
        &bucket_with_policy(Some(PUBLIC_POLICY), Some("?")),
        "k"
    ));
}

#[test]
fn a_batch_delete_needs_permission_to_delete_some_key() {
    let text = r#"{"Statement": {"Effect": "Allow", "Principal": {"AWS": "arn:aws:iam::000000000000:user/ben"},
        "Action": "s3:DeleteObject", "Resource": "arn:aws:s3:::b/x/*"}}"#;
    let bucket = bucket_with_policy(Some(text), None);
    assert!(is_allowed(&test_user(2, "ben", false), "s3:DeleteObject", &bucket, ""));
    assert!(!is_allowed(&test_user(2, "ben", false), "s3:DeleteObject", &bucket, "k"));
    assert!(is_allowed(&test_user(2, "ben", false), "s3:DeleteObject", &bucket, "x/k"));
    assert!(!is_allowed(&test_user(4, "carl", false), "s3:DeleteObject", &bucket, ""));
    assert!(!is_allowed(&CallerIdentity::anonymous(), "s3:DeleteObject", &bucket, ""));
    assert!(is_allowed(&test_user(1, "anna", false), "s3:DeleteObject", &bucket, ""));
}

/// Returns the user with an identity policy, and optionally a narrowing policy.
fn with_policies(user: &CallerIdentity, text: &str, narrowing: Option<&str>) -> CallerIdentity {
    let parse_policy = |text: &str, kind| Arc::new(Policy::parse(text.as_bytes(), kind).unwrap());
    user.with_rights(IdentityPolicies {
        user: if text.is_empty() { Vec::new() } else { vec![parse_policy(text, PolicyKind::Identity)] },
        groups: Vec::new(),
        narrowing: narrowing.map(|text| vec![parse_policy(text, PolicyKind::Session)]).into_iter().collect(),
    })
}

fn allow_policy(action: &str) -> String {
    format!(r#"{{"Statement": {{"Effect": "Allow", "Action": "{action}", "Resource": "arn:aws:s3:::*"}}}}"#)
}

#[test]
fn identity_policies_can_allow_other_buckets_and_deny_owned_ones() {
    let bucket = bucket_with_policy(None, None);
    let ben = test_user(2, "ben", false);
    let reader = with_policies(&ben, &allow_policy("s3:GetObject"), None);
    assert!(is_allowed(&reader, "s3:GetObject", &bucket, "k") && !is_allowed(&reader, "s3:PutObject", &bucket, "k"));
    assert!(!is_allowed(&reader, "s3:DeleteObject", &bucket, ""), "no key can be allowed");
    assert!(is_allowed(&with_policies(&ben, &allow_policy("s3:Delete*"), None), "s3:DeleteObject", &bucket, ""));
    let denied = allow_policy("s3:GetObject").replace("Allow", "Deny");
    assert!(!is_allowed(&with_policies(&test_user(1, "anna", false), &denied, None), "s3:GetObject", &bucket, "k"));
    assert!(
        is_allowed(&with_policies(&test_user(1, "root", true), &denied, None), "s3:GetObject", &bucket, "k"),
        "they do not bind root"
    );
    let context = ConditionContext::new();
    let explained = explain_bucket_action(&reader, "s3:GetObject", &bucket, "k", None, &context);
    assert!(explained.allowed && explained.statement.unwrap().contains("s3:GetObject"), "{}", explained.because);
}

#[test]
fn a_restricted_key_needs_an_allow_from_both_policies() {
    let bucket = bucket_with_policy(None, None);
    let anna = test_user(1, "anna", false);
    let narrowed = with_policies(&anna, "", Some(&allow_policy("s3:GetObject")));
    assert!(
        is_allowed(&narrowed, "s3:GetObject", &bucket, "k") && !is_allowed(&narrowed, "s3:PutObject", &bucket, "k")
    );
    let non_owner = with_policies(&test_user(2, "ben", false), "", Some(&allow_policy("s3:*")));
    assert!(!is_allowed(&non_owner, "s3:GetObject", &bucket, "k"), "a narrowing policy grants nothing");
    let root = with_policies(&test_user(3, "root", true), "", Some(&allow_policy("s3:GetObject")));
    assert!(is_allowed(&root, "s3:GetObject", &bucket, "k") && !is_allowed(&root, "s3:PutObject", &bucket, "k"));
}

#[test]
fn users_can_create_buckets_and_anonymous_callers_cannot() {
    for action in ["s3:CreateBucket", "s3:ListAllMyBuckets"] {
        let context = ConditionContext::new();
        let is_permitted = |caller: &CallerIdentity| {
            authorize_service_action(caller, OwnBucketsSetting::ByDefault, action, "b", || &context, None)
        };
        assert!(is_permitted(&test_user(1, "anna", false)) && is_permitted(&test_user(1, "root", true)));
        assert!(!is_permitted(&CallerIdentity::anonymous()));
        let denied = allow_policy(action).replace("Allow", "Deny");
        assert!(!is_permitted(&with_policies(&test_user(1, "anna", false), &denied, None)));
        assert!(!is_permitted(&with_policies(&test_user(1, "anna", false), "", Some(&allow_policy("s3:GetObject")))));
    }
}

#[test]
fn with_own_buckets_off_only_root_creates_buckets_without_a_policy() {
    let context = ConditionContext::new();
    let is_permitted = |caller: &CallerIdentity, action| {
        authorize_service_action(caller, OwnBucketsSetting::ByPolicy, action, "b", || &context, None)
    };
    let anna = test_user(1, "anna", false);
    assert!(!is_permitted(&anna, "s3:CreateBucket") && is_permitted(&anna, "s3:ListAllMyBuckets"));
    assert!(is_permitted(&with_policies(&anna, &allow_policy("s3:CreateBucket"), None), "s3:CreateBucket"));
    assert!(is_permitted(&test_user(2, "root", true), "s3:CreateBucket"));
}

#[test]
fn root_only_operations_need_an_unrestricted_root_key() {
    let root = test_user(1, "root", true);
    let is_authorized = |caller: CallerIdentity| {
        crate::gate::authorize_root_only(&Arc::new(caller), "cairn:Admin", &AuditTrail::default()).is_ok()
    };
    assert!(is_authorized(root.clone()));
    assert!(!is_authorized(with_policies(&root, "", Some(&allow_policy("s3:*")))));
    assert!(!is_authorized(with_policies(&test_user(2, "ben", false), &allow_policy("*"), None)));
}

/// Builds bucket `b`, owned by user 1, with ACLs enabled and the bucket ACL `bucket_acl`.
fn bucket_with_acl(bucket_acl: CannedAcl, policy: Option<&str>, block: Option<&str>) -> Bucket {
    let owner = UserId([1; 16]);
    let settings = [
        (BucketSetting::OwnershipControls, ObjectOwnership::ObjectWriter.encode_unless_default()),
        (BucketSetting::Acl, bucket_acl.to_acl(owner, owner).encode_unless_default(owner)),
        (BucketSetting::Policy, policy.map(|text| text.to_owned().into())),
        (BucketSetting::PublicAccessBlock, block.map(|text| text.to_owned().into())),
    ];
    let values: Vec<_> = settings.into_iter().filter_map(|(setting, value)| Some((setting, value?))).collect();
    Bucket::with_settings(owner, &values)
}

/// Whether the caller may perform an action on an object with this owner and ACL.
fn is_allowed_with_acl(caller: &CallerIdentity, action: &str, bucket: &Bucket, owner: u8, acl: CannedAcl) -> bool {
    let context = ConditionContext::new();
    let owner = UserId([owner; 16]);
    let acl = acl.to_acl(owner, bucket.entry.owner);
    match authorize_on_bucket(caller, action, bucket, "k", || &context, None) {
        ActionVerdict::DependsOnObject => is_allowed_on_object(
            caller,
            action,
            bucket,
            "k",
            ObjectFacts { owner, acl: &acl, tags: &TagSet::default() },
            || &context,
            None,
        ),
        verdict => verdict == ActionVerdict::Allowed,
    }
}

#[test]
fn an_object_is_accessible_to_its_owner_and_its_acl_grantees() {
    let anna = test_user(1, "anna", false);
    let ben = test_user(2, "ben", false);
    let carl = test_user(4, "carl", false);
    let root = test_user(3, "root", true);
    let anonymous = CallerIdentity::anonymous();
    let bucket = bucket_with_acl(CannedAcl::Private, None, None);
    // Ben's object in Anna's bucket.
    let is_permitted = |caller: &CallerIdentity, action, acl| is_allowed_with_acl(caller, action, &bucket, 2, acl);
    for action in ["s3:GetObject", "s3:GetObjectAcl", "s3:PutObjectAcl"] {
        assert!(
            is_permitted(&ben, action, CannedAcl::Private) && is_permitted(&root, action, CannedAcl::Private),
            "{action}"
        );
        assert!(!is_permitted(&anna, action, CannedAcl::Private), "{action} must be denied to the bucket's owner");
        assert!(is_permitted(&anna, action, CannedAcl::BucketOwnerFullControl), "{action}");
        assert!(
            !is_permitted(&carl, action, CannedAcl::BucketOwnerFullControl)
                && !is_permitted(&anonymous, action, CannedAcl::Private)
        );
    }
    assert!(
        is_permitted(&anonymous, "s3:GetObject", CannedAcl::PublicRead)
            && is_permitted(&carl, "s3:GetObject", CannedAcl::AuthenticatedRead)
    );
    assert!(!is_permitted(&anonymous, "s3:GetObject", CannedAcl::AuthenticatedRead));
    assert!(
        !is_permitted(&anonymous, "s3:GetObjectAcl", CannedAcl::PublicRead)
            && !is_permitted(&carl, "s3:PutObjectAcl", CannedAcl::PublicRead)
    );
    let ignoring_bucket = bucket_with_acl(CannedAcl::Private, None, Some(r#"{"IgnorePublicAcls": true}"#));
    assert!(!is_allowed_with_acl(&anonymous, "s3:GetObject", &ignoring_bucket, 2, CannedAcl::PublicRead));
    assert!(is_allowed_with_acl(&ben, "s3:GetObject", &ignoring_bucket, 2, CannedAcl::PublicRead));
}

#[test]
fn a_bucket_policy_allows_only_the_owners_objects_but_can_deny_any() {
    let carl = test_user(4, "carl", false);
    let anonymous = CallerIdentity::anonymous();
    let bucket = bucket_with_acl(CannedAcl::Private, Some(PUBLIC_POLICY), None);
    assert!(is_allowed_with_acl(&anonymous, "s3:GetObject", &bucket, 1, CannedAcl::Private));
    assert!(!is_allowed_with_acl(&anonymous, "s3:GetObject", &bucket, 2, CannedAcl::Private));
    let deny_policy = PUBLIC_POLICY.replace("Allow", "Deny");
    let bucket = bucket_with_acl(CannedAcl::PublicReadWrite, Some(&deny_policy), None);
    assert!(!is_allowed_with_acl(&carl, "s3:GetObject", &bucket, 2, CannedAcl::PublicRead));
    assert!(
        !is_allowed_with_acl(&test_user(2, "ben", false), "s3:GetObject", &bucket, 2, CannedAcl::Private),
        "even the owner is denied"
    );
    assert!(!is_allowed(&carl, "s3:PutObject", &bucket, "k"));
}

#[test]
fn a_bucket_acl_applies_only_to_bucket_permissions() {
    let ben = test_user(2, "ben", false);
    let anonymous = CallerIdentity::anonymous();
    let bucket = bucket_with_acl(CannedAcl::PublicReadWrite, None, None);
    for (action, key) in
        [("s3:ListBucket", ""), ("s3:PutObject", "k"), ("s3:DeleteObject", "k"), ("s3:DeleteObject", "")]
    {
        assert!(is_allowed(&ben, action, &bucket, key) && is_allowed(&anonymous, action, &bucket, key), "{action}");
    }
    for action in ["s3:GetBucketAcl", "s3:PutBucketAcl", "s3:DeleteBucket", "s3:PutBucketPolicy"] {
        assert!(!is_allowed(&ben, action, &bucket, "") && !is_allowed(&anonymous, action, &bucket, ""), "{action}");
    }
    assert!(
        !is_allowed_with_acl(&ben, "s3:GetObject", &bucket, 1, CannedAcl::Private),
        "a bucket ACL grants no object reads"
    );
    // With ACLs disabled, a leftover ACL has no effect.
    let owner = UserId([1; 16]);
    let acl = CannedAcl::PublicReadWrite.to_acl(owner, owner).encode_unless_default(owner).unwrap();
    let plain_bucket = Bucket::with_settings(owner, &[(BucketSetting::Acl, acl)]);
    assert!(
        !is_allowed(&ben, "s3:ListBucket", &plain_bucket, "")
            && !is_allowed(&anonymous, "s3:PutObject", &plain_bucket, "k")
    );
}

/// Whether the caller may perform an action on Anna's object, which has an optional `security` tag.
fn is_allowed_with_tag(caller: &CallerIdentity, action: &str, bucket: &Bucket, value: Option<&str>) -> bool {
    let context = ConditionContext::new();
    let pairs = value.map(|value| ("security".to_owned(), value.to_owned()));
    let tags = TagSet::new(cairn_gateway_protocol::tags::TaggedResource::Object, pairs.into_iter().collect()).unwrap();
    let owner = bucket.entry.owner;
    let acl = Acl::owner_only(bucket.entry.owner);
    match authorize_on_bucket(caller, action, bucket, "k", || &context, None) {
        ActionVerdict::DependsOnObject => is_allowed_on_object(
            caller,
            action,
            bucket,
            "k",
            ObjectFacts { owner, acl: &acl, tags: &tags },
            || &context,
            None,
        ),
        verdict => verdict == ActionVerdict::Allowed,
    }
}

#[test]
fn object_tags_decide_where_a_policy_tests_them() {
    let anna = test_user(1, "anna", false);
    let ben = test_user(2, "ben", false);
    let policy = |effect: &str, operator: &str| {
        format!(
            r#"{{"Statement": {{"Effect": "{effect}", "Principal": "*", "Action": "s3:*Object*", "Resource": "arn:aws:s3:::b/*",
                "Condition": {{"{operator}": {{"s3:ExistingObjectTag/security": "public"}}}}}}}}"#
        )
    };
    let bucket = bucket_with_policy(Some(&policy("Allow", "StringEquals")), None);
    for action in ["s3:GetObject", "s3:GetObjectTagging", "s3:PutObjectTagging", "s3:GetObjectAcl"] {
        for (value, expected) in [(Some("public"), true), (Some("private"), false), (None, false)] {
            assert_eq!(is_allowed_with_tag(&ben, action, &bucket, value), expected, "{action} {value:?}");
        }
    }
    assert!(!is_allowed(&ben, "s3:PutObject", &bucket, "k"), "a new object has no existing tags");
    let context = ConditionContext::new();
    assert!(!is_allowed_on_new_object(&ben, "s3:PutObjectTagging", &bucket, "k", || &context));
    let bucket = bucket_with_policy(Some(&policy("Deny", "StringNotEquals")), None);
    assert!(is_allowed_with_tag(&anna, "s3:GetObject", &bucket, Some("public")));
    assert!(
        !is_allowed_with_tag(&anna, "s3:GetObject", &bucket, Some("private"))
            && !is_allowed_with_tag(&anna, "s3:GetObject", &bucket, None)
    );
    assert!(!is_allowed(&anna, "s3:PutObject", &bucket, "k"));
    // Identity policies and key policies can test the tags too.
    let identity_policy = policy("Allow", "StringEquals").replace(r#""Principal": "*","#, "");
    let plain_bucket = bucket_with_policy(None, None);
    let reader = with_policies(&ben, &identity_policy, None);
    assert!(is_allowed_with_tag(&reader, "s3:GetObject", &plain_bucket, Some("public")));
    assert!(!is_allowed_with_tag(&reader, "s3:GetObject", &plain_bucket, Some("private")));
    let narrowed = with_policies(&anna, "", Some(&identity_policy));
    assert!(is_allowed_with_tag(&narrowed, "s3:GetObject", &plain_bucket, Some("public")));
    assert!(!is_allowed_with_tag(&narrowed, "s3:GetObject", &plain_bucket, None));
}

#[test]
fn a_tag_variable_is_resolved_once_the_object_is_read() {
    let ben = test_user(2, "ben", false);
    let text = r#"{"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject",
        "Resource": "arn:aws:s3:::b/${s3:ExistingObjectTag/security}"}}"#;
    let bucket = bucket_with_policy(Some(text), None);
    assert!(is_allowed_with_tag(&ben, "s3:GetObject", &bucket, Some("k")));
    assert!(!is_allowed_with_tag(&ben, "s3:GetObject", &bucket, Some("other")));
}

/// Grants to user 2: write below `x/`, read `k`, and an expired write grant on `ended`.
fn grants_setting() -> (BucketSetting, Bytes) {
    let mut grants = ObjectGrants::default();
    let mut grant = |key, right, until_ms| {
        grants.set_or_remove(UserId([2; 16]), grants::GrantScope::parse(key), Some(ObjectGrant { right, until_ms }))
    };
    grant("x/*", ObjectGrantRight::Write, None);
    grant("k", ObjectGrantRight::Read, Some(u64::MAX));
    grant("ended", ObjectGrantRight::Write, Some(1));
    (BucketSetting::Grants, grants.encode().unwrap())
}

#[test]
fn a_grant_allows_access_unless_a_policy_denies_it() {
    let ben = test_user(2, "ben", false);
    let carl = test_user(4, "carl", false);
    let anonymous = CallerIdentity::anonymous();
    let owner = UserId([1; 16]);
    let bucket = Bucket::with_settings(owner, &[grants_setting()]);
    assert!(is_allowed(&ben, "s3:GetObject", &bucket, "k") && !is_allowed(&ben, "s3:PutObject", &bucket, "k"));
    assert!(is_allowed(&ben, "s3:PutObject", &bucket, "x/k") && is_allowed(&ben, "s3:DeleteObject", &bucket, ""));
    for (action, key) in [("s3:GetObject", "ended"), ("s3:GetObject", "x"), ("s3:ListBucket", ""), ("s3:GetObject", "")]
    {
        assert!(!is_allowed(&ben, action, &bucket, key), "{action} {key}");
    }
    for other in [&carl, &*anonymous] {
        assert!(!is_allowed(other, "s3:GetObject", &bucket, "k") && !is_allowed(other, "s3:DeleteObject", &bucket, ""));
    }
    let reason_for =
        |action, key| explain_bucket_action(&ben, action, &bucket, key, None, &ConditionContext::new()).because;
    assert_eq!(reason_for("s3:PutObject", "x/k"), "the grant of x/* allows it");
    assert!(reason_for("s3:DeleteObject", "").contains("some keys"));

    let narrowed = with_policies(&ben, "", Some(&allow_policy("s3:PutObject")));
    assert!(
        !is_allowed(&narrowed, "s3:GetObject", &bucket, "k") && is_allowed(&narrowed, "s3:PutObject", &bucket, "x/k")
    );
    let denied = with_policies(&ben, &allow_policy("s3:GetObject").replace("Allow", "Deny"), None);
    assert!(!is_allowed(&denied, "s3:GetObject", &bucket, "k") && is_allowed(&denied, "s3:PutObject", &bucket, "x/k"));
    let policy = (BucketSetting::Policy, Bytes::from(PUBLIC_POLICY.replace("Allow", "Deny")));
    assert!(!is_allowed(&ben, "s3:GetObject", &Bucket::with_settings(owner, &[policy, grants_setting()]), "k"));
    let unreadable = Bucket::with_settings(owner, &[(BucketSetting::Grants, Bytes::from_static(b"\x02"))]);
    assert!(!is_allowed(&ben, "s3:GetObject", &unreadable, "k"));
}

#[test]
fn with_acls_enabled_grants_do_not_cover_other_users_objects() {
    let ben = test_user(2, "ben", false);
    let acls_enabled =
        (BucketSetting::OwnershipControls, ObjectOwnership::ObjectWriter.encode_unless_default().unwrap());
    let bucket = Bucket::with_settings(UserId([1; 16]), &[acls_enabled, grants_setting()]);
    assert!(is_allowed_with_acl(&ben, "s3:GetObject", &bucket, 1, CannedAcl::Private));
    assert!(!is_allowed_with_acl(&ben, "s3:GetObject", &bucket, 4, CannedAcl::Private));
    assert!(is_allowed(&ben, "s3:PutObject", &bucket, "x/k") && !is_allowed(&ben, "s3:PutObject", &bucket, "k"));
}

#[test]
fn an_acl_allows_creating_uploads_but_not_adding_to_another_users() {
    use UploadInitiator::{Caller, OtherUser, Unknown};
    let ben = test_user(2, "ben", false);
    let anonymous = CallerIdentity::anonymous();
    let context = ConditionContext::new();
    let bucket = bucket_with_acl(CannedAcl::PublicReadWrite, None, None);
    let is_permitted = |caller: &CallerIdentity, bucket: &Bucket, action, initiator| {
        authorize_with_initiator(caller, action, bucket, "k", initiator, || &context, None) == ActionVerdict::Allowed
    };
    let put = "s3:PutObject";
    let abort = "s3:AbortMultipartUpload";
    assert!(
        is_permitted(&ben, &bucket, put, Unknown)
            && is_permitted(&ben, &bucket, put, Caller)
            && !is_permitted(&ben, &bucket, put, OtherUser)
    );
    assert!(is_permitted(&test_user(1, "anna", false), &bucket, put, OtherUser));
    let public_bucket = bucket_with_acl(CannedAcl::Private, Some(PUBLIC_POLICY), None);
    assert!(is_permitted(&ben, &public_bucket, put, OtherUser), "a policy can allow it");
    for bucket in [&bucket, &bucket_with_policy(None, None)] {
        assert!(is_permitted(&ben, bucket, abort, Caller) && !is_permitted(&ben, bucket, abort, OtherUser));
        assert!(!is_permitted(&ben, bucket, abort, Unknown) && !is_permitted(&anonymous, bucket, abort, Caller));
        assert!(!is_permitted(&ben, bucket, "s3:DeleteObject", Caller) || bucket.ownership.enables_acls());
    }
    let deny_policy = PUBLIC_POLICY.replace("Allow", "Deny");
    assert!(!is_permitted(&ben, &bucket_with_policy(Some(&deny_policy), None), abort, Caller));
}
