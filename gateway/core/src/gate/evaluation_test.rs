use bytes::Bytes;
use cairn_gateway_policy::Kind;
use cairn_gateway_protocol::acl::{Acl, Canned, Ownership};
use cairn_storage_api::meta::record::{Setting, UserRecord};
use cairn_storage_base::types::UserId;

use super::*;
use crate::bucket::grants::{self, Grant, Grants, Right};
use crate::identity::rights::Rights;

fn user(id: u8, name: &str, root: bool) -> Identity {
    Identity::from(&UserRecord { display_name: String::new(), root, ..UserRecord::new(UserId([id; 16]), name, "", "") })
}

/// Builds bucket `b`, owned by user 1.
fn bucket(policy: Option<&str>, block: Option<&str>) -> Bucket {
    Bucket::of_user(UserId([1; 16]), policy, block)
}

fn may(caller: &Identity, action: &str, found: &Bucket, key: &str) -> bool {
    let context = Context::new();
    of_bucket(caller, action, found, key, || &context, None) == Verdict::Allowed
}

const PUBLIC: &str = r#"{"Statement": {"Effect": "Allow", "Principal": "*", "Action": "s3:*",
    "Resource": ["arn:aws:s3:::b", "arn:aws:s3:::b/*"]}}"#;

#[test]
fn without_a_policy_only_the_owner_and_root_have_access() {
    let found = bucket(None, None);
    for action in ["s3:GetObject", "s3:DeleteObject", "s3:PutBucketPolicy"] {
        assert!(may(&user(1, "anna", false), action, &found, "k"));
        assert!(may(&user(3, "root", true), action, &found, "k"));
        assert!(!may(&user(2, "ben", false), action, &found, "k"));
        assert!(!may(&Identity::anonymous(), action, &found, "k"));
    }
}

#[test]
fn anonymous_callers_get_only_data_access_under_any_policy() {
    let found = bucket(Some(PUBLIC), None);
    for (action, key) in [("s3:GetObject", "k"), ("s3:PutObject", "k"), ("s3:ListBucket", ""), ("s3:DeleteObject", "")]
    {
        assert!(may(&Identity::anonymous(), action, &found, key), "{action}");
    }
    for action in [
        "s3:PutBucketPolicy",
        "s3:GetBucketPolicy",
        "s3:DeleteBucket",
        "s3:GetBucketAcl",
        "s3:PutObjectAcl",
        "s3:PutBucketObjectLockConfiguration",
    ] {
        assert!(!may(&Identity::anonymous(), action, &found, ""), "{action}");
        assert!(
            may(&user(2, "ben", false), action, &found, if action.contains("Object") { "k" } else { "" }),
            "{action}"
        );
    }
}

#[test]
fn a_public_bucket_that_is_restricted_is_open_to_users_only() {
    let found = bucket(Some(PUBLIC), Some(r#"{"RestrictPublicBuckets": true}"#));
    assert!(!may(&Identity::anonymous(), "s3:GetObject", &found, "k"));
    assert!(may(&user(2, "ben", false), "s3:GetObject", &found, "k"));
    // An unreadable configuration blocks all public access.
    assert!(!may(&Identity::anonymous(), "s3:GetObject", &bucket(Some(PUBLIC), Some("?")), "k"));
}

#[test]
fn a_batch_delete_needs_permission_to_delete_some_key() {
    let text = r#"{"Statement": {"Effect": "Allow", "Principal": {"AWS": "arn:aws:iam::000000000000:user/ben"},
        "Action": "s3:DeleteObject", "Resource": "arn:aws:s3:::b/x/*"}}"#;
    let found = bucket(Some(text), None);
    assert!(may(&user(2, "ben", false), "s3:DeleteObject", &found, ""));
    assert!(!may(&user(2, "ben", false), "s3:DeleteObject", &found, "k"));
    assert!(may(&user(2, "ben", false), "s3:DeleteObject", &found, "x/k"));
    assert!(!may(&user(4, "carl", false), "s3:DeleteObject", &found, ""));
    assert!(!may(&Identity::anonymous(), "s3:DeleteObject", &found, ""));
    assert!(may(&user(1, "anna", false), "s3:DeleteObject", &found, ""));
}

/// Returns the user with an identity policy, and optionally a narrowing policy.
fn with(user: &Identity, text: &str, narrowing: Option<&str>) -> Identity {
    let read = |text: &str, kind| Arc::new(Policy::parse(text.as_bytes(), kind).unwrap());
    user.with_rights(Rights {
        user: if text.is_empty() { Vec::new() } else { vec![read(text, Kind::Identity)] },
        groups: Vec::new(),
        narrowing: narrowing.map(|text| vec![read(text, Kind::Session)]).into_iter().collect(),
    })
}

fn allows(action: &str) -> String {
    format!(r#"{{"Statement": {{"Effect": "Allow", "Action": "{action}", "Resource": "arn:aws:s3:::*"}}}}"#)
}

#[test]
fn identity_policies_can_allow_other_buckets_and_deny_owned_ones() {
    let (found, ben) = (bucket(None, None), user(2, "ben", false));
    let reader = with(&ben, &allows("s3:GetObject"), None);
    assert!(may(&reader, "s3:GetObject", &found, "k") && !may(&reader, "s3:PutObject", &found, "k"));
    assert!(!may(&reader, "s3:DeleteObject", &found, ""), "no key can be allowed");
    assert!(may(&with(&ben, &allows("s3:Delete*"), None), "s3:DeleteObject", &found, ""));
    let denied = allows("s3:GetObject").replace("Allow", "Deny");
    assert!(!may(&with(&user(1, "anna", false), &denied, None), "s3:GetObject", &found, "k"));
    assert!(may(&with(&user(1, "root", true), &denied, None), "s3:GetObject", &found, "k"), "they do not bind root");
    let context = Context::new();
    let explained = explain(&reader, "s3:GetObject", &found, "k", None, &context);
    assert!(explained.allowed && explained.statement.unwrap().contains("s3:GetObject"), "{}", explained.because);
}

#[test]
fn a_key_that_is_narrowed_does_what_both_allow() {
    let (found, anna) = (bucket(None, None), user(1, "anna", false));
    let narrowed = with(&anna, "", Some(&allows("s3:GetObject")));
    assert!(may(&narrowed, "s3:GetObject", &found, "k") && !may(&narrowed, "s3:PutObject", &found, "k"));
    let stranger = with(&user(2, "ben", false), "", Some(&allows("s3:*")));
    assert!(!may(&stranger, "s3:GetObject", &found, "k"), "a narrowing policy grants nothing");
    let root = with(&user(3, "root", true), "", Some(&allows("s3:GetObject")));
    assert!(may(&root, "s3:GetObject", &found, "k") && !may(&root, "s3:PutObject", &found, "k"));
}

#[test]
fn users_can_create_buckets_and_anonymous_callers_cannot() {
    for action in ["s3:CreateBucket", "s3:ListAllMyBuckets"] {
        let context = Context::new();
        let may = |caller: &Identity| of_service(caller, BucketCreation::ByDefault, action, "b", || &context, None);
        assert!(may(&user(1, "anna", false)) && may(&user(1, "root", true)));
        assert!(!may(&Identity::anonymous()));
        let denied = allows(action).replace("Allow", "Deny");
        assert!(!may(&with(&user(1, "anna", false), &denied, None)));
        assert!(!may(&with(&user(1, "anna", false), "", Some(&allows("s3:GetObject")))));
    }
}

#[test]
fn with_own_buckets_off_only_root_creates_buckets_without_a_policy() {
    let context = Context::new();
    let may = |caller: &Identity, action| of_service(caller, BucketCreation::ByPolicy, action, "b", || &context, None);
    let anna = user(1, "anna", false);
    assert!(!may(&anna, "s3:CreateBucket") && may(&anna, "s3:ListAllMyBuckets"));
    assert!(may(&with(&anna, &allows("s3:CreateBucket"), None), "s3:CreateBucket"));
    assert!(may(&user(2, "root", true), "s3:CreateBucket"));
}

#[test]
fn root_only_operations_need_an_unrestricted_root_key() {
    let root = user(1, "root", true);
    let admit =
        |caller: Identity| crate::gate::admit_to_admin(&Arc::new(caller), "cairn:Admin", &Trail::default()).is_ok();
    assert!(admit(root.clone()));
    assert!(!admit(with(&root, "", Some(&allows("s3:*")))));
    assert!(!admit(with(&user(2, "ben", false), &allows("*"), None)));
}

/// Builds bucket `b`, owned by user 1, with ACLs enabled and the bucket ACL `own`.
fn listed(own: Canned, policy: Option<&str>, block: Option<&str>) -> Bucket {
    let owner = UserId([1; 16]);
    let set = [
        (Setting::OwnershipControls, Ownership::ObjectWriter.encode()),
        (Setting::Acl, own.list(owner, owner).encode(owner)),
        (Setting::Policy, policy.map(|text| text.to_owned().into())),
        (Setting::PublicAccessBlock, block.map(|text| text.to_owned().into())),
    ];
    let values: Vec<_> = set.into_iter().filter_map(|(setting, value)| Some((setting, value?))).collect();
    Bucket::with(owner, &values)
}

/// Whether the caller may perform an action on an object with this owner and ACL.
fn may_object(caller: &Identity, action: &str, found: &Bucket, owner: u8, list: Canned) -> bool {
    let context = Context::new();
    let owner = UserId([owner; 16]);
    let list = list.list(owner, found.entry.owner);
    match of_bucket(caller, action, found, "k", || &context, None) {
        Verdict::OfObject => of_object(
            caller,
            action,
            found,
            "k",
            ObjectFacts { owner, acl: &list, tags: &Tags::default() },
            || &context,
            None,
        ),
        verdict => verdict == Verdict::Allowed,
    }
}

#[test]
fn an_object_is_accessible_to_its_owner_and_its_acl_grantees() {
    let (anna, ben, carl) = (user(1, "anna", false), user(2, "ben", false), user(4, "carl", false));
    let (root, nobody) = (user(3, "root", true), Identity::anonymous());
    let found = listed(Canned::Private, None, None);
    // Ben's object in Anna's bucket.
    let may = |caller: &Identity, action, list| may_object(caller, action, &found, 2, list);
    for action in ["s3:GetObject", "s3:GetObjectAcl", "s3:PutObjectAcl"] {
        assert!(may(&ben, action, Canned::Private) && may(&root, action, Canned::Private), "{action}");
        assert!(!may(&anna, action, Canned::Private), "{action} must be denied to the bucket's owner");
        assert!(may(&anna, action, Canned::BucketOwnerFullControl), "{action}");
        assert!(!may(&carl, action, Canned::BucketOwnerFullControl) && !may(&nobody, action, Canned::Private));
    }
    assert!(may(&nobody, "s3:GetObject", Canned::PublicRead) && may(&carl, "s3:GetObject", Canned::AuthenticatedRead));
    assert!(!may(&nobody, "s3:GetObject", Canned::AuthenticatedRead));
    assert!(!may(&nobody, "s3:GetObjectAcl", Canned::PublicRead) && !may(&carl, "s3:PutObjectAcl", Canned::PublicRead));
    let ignoring = listed(Canned::Private, None, Some(r#"{"IgnorePublicAcls": true}"#));
    assert!(!may_object(&nobody, "s3:GetObject", &ignoring, 2, Canned::PublicRead));
    assert!(may_object(&ben, "s3:GetObject", &ignoring, 2, Canned::PublicRead));
}

#[test]
fn a_bucket_policy_allows_only_the_owners_objects_but_can_deny_any() {
    let (carl, nobody) = (user(4, "carl", false), Identity::anonymous());
    let found = listed(Canned::Private, Some(PUBLIC), None);
    assert!(may_object(&nobody, "s3:GetObject", &found, 1, Canned::Private));
    assert!(!may_object(&nobody, "s3:GetObject", &found, 2, Canned::Private));
    let denying = PUBLIC.replace("Allow", "Deny");
    let found = listed(Canned::PublicReadWrite, Some(&denying), None);
    assert!(!may_object(&carl, "s3:GetObject", &found, 2, Canned::PublicRead));
    assert!(
        !may_object(&user(2, "ben", false), "s3:GetObject", &found, 2, Canned::Private),
        "even the owner is denied"
    );
    assert!(!may(&carl, "s3:PutObject", &found, "k"));
}

#[test]
fn a_bucket_acl_applies_only_to_bucket_permissions() {
    let (ben, nobody) = (user(2, "ben", false), Identity::anonymous());
    let found = listed(Canned::PublicReadWrite, None, None);
    for (action, key) in
        [("s3:ListBucket", ""), ("s3:PutObject", "k"), ("s3:DeleteObject", "k"), ("s3:DeleteObject", "")]
    {
        assert!(may(&ben, action, &found, key) && may(&nobody, action, &found, key), "{action}");
    }
    for action in ["s3:GetBucketAcl", "s3:PutBucketAcl", "s3:DeleteBucket", "s3:PutBucketPolicy"] {
        assert!(!may(&ben, action, &found, "") && !may(&nobody, action, &found, ""), "{action}");
    }
    assert!(!may_object(&ben, "s3:GetObject", &found, 1, Canned::Private), "a bucket ACL grants no object reads");
    // With ACLs disabled, a leftover ACL has no effect.
    let owner = UserId([1; 16]);
    let list = Canned::PublicReadWrite.list(owner, owner).encode(owner).unwrap();
    let without = Bucket::with(owner, &[(Setting::Acl, list)]);
    assert!(!may(&ben, "s3:ListBucket", &without, "") && !may(&nobody, "s3:PutObject", &without, "k"));
}

/// Whether the caller may perform an action on Anna's object, which has an optional `security` tag.
fn may_tagged(caller: &Identity, action: &str, found: &Bucket, value: Option<&str>) -> bool {
    let context = Context::new();
    let pairs = value.map(|value| ("security".to_owned(), value.to_owned()));
    let tags = Tags::new(cairn_gateway_protocol::tags::Of::Object, pairs.into_iter().collect()).unwrap();
    let (owner, list) = (found.entry.owner, Acl::of_owner(found.entry.owner));
    match of_bucket(caller, action, found, "k", || &context, None) {
        Verdict::OfObject => {
            of_object(caller, action, found, "k", ObjectFacts { owner, acl: &list, tags: &tags }, || &context, None)
        }
        verdict => verdict == Verdict::Allowed,
    }
}

#[test]
fn object_tags_decide_where_a_policy_tests_them() {
    let (anna, ben) = (user(1, "anna", false), user(2, "ben", false));
    let policy = |effect: &str, operator: &str| {
        format!(
            r#"{{"Statement": {{"Effect": "{effect}", "Principal": "*", "Action": "s3:*Object*", "Resource": "arn:aws:s3:::b/*",
                "Condition": {{"{operator}": {{"s3:ExistingObjectTag/security": "public"}}}}}}}}"#
        )
    };
    let found = bucket(Some(&policy("Allow", "StringEquals")), None);
    for action in ["s3:GetObject", "s3:GetObjectTagging", "s3:PutObjectTagging", "s3:GetObjectAcl"] {
        for (value, expected) in [(Some("public"), true), (Some("private"), false), (None, false)] {
            assert_eq!(may_tagged(&ben, action, &found, value), expected, "{action} {value:?}");
        }
    }
    assert!(!may(&ben, "s3:PutObject", &found, "k"), "a new object has no existing tags");
    let context = Context::new();
    assert!(!of_new(&ben, "s3:PutObjectTagging", &found, "k", || &context));
    let found = bucket(Some(&policy("Deny", "StringNotEquals")), None);
    assert!(may_tagged(&anna, "s3:GetObject", &found, Some("public")));
    assert!(
        !may_tagged(&anna, "s3:GetObject", &found, Some("private")) && !may_tagged(&anna, "s3:GetObject", &found, None)
    );
    assert!(!may(&anna, "s3:PutObject", &found, "k"));
    // Identity policies and key policies can test the tags too.
    let own = policy("Allow", "StringEquals").replace(r#""Principal": "*","#, "");
    let without = bucket(None, None);
    let reader = with(&ben, &own, None);
    assert!(may_tagged(&reader, "s3:GetObject", &without, Some("public")));
    assert!(!may_tagged(&reader, "s3:GetObject", &without, Some("private")));
    let narrowed = with(&anna, "", Some(&own));
    assert!(may_tagged(&narrowed, "s3:GetObject", &without, Some("public")));
    assert!(!may_tagged(&narrowed, "s3:GetObject", &without, None));
}

#[test]
fn a_tag_variable_is_resolved_once_the_object_is_read() {
    let ben = user(2, "ben", false);
    let text = r#"{"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject",
        "Resource": "arn:aws:s3:::b/${s3:ExistingObjectTag/security}"}}"#;
    let found = bucket(Some(text), None);
    assert!(may_tagged(&ben, "s3:GetObject", &found, Some("k")));
    assert!(!may_tagged(&ben, "s3:GetObject", &found, Some("other")));
}

/// Grants to user 2: write below `x/`, read `k`, and an expired write grant on `ended`.
fn granted() -> (Setting, Bytes) {
    let mut grants = Grants::default();
    let mut grant =
        |key, right, until_ms| grants.set(UserId([2; 16]), grants::Of::named(key), Some(Grant { right, until_ms }));
    grant("x/*", Right::Write, None);
    grant("k", Right::Read, Some(u64::MAX));
    grant("ended", Right::Write, Some(1));
    (Setting::Grants, grants.encode().unwrap())
}

#[test]
fn a_grant_allows_access_unless_a_policy_denies_it() {
    let (ben, carl, nobody) = (user(2, "ben", false), user(4, "carl", false), Identity::anonymous());
    let owner = UserId([1; 16]);
    let found = Bucket::with(owner, &[granted()]);
    assert!(may(&ben, "s3:GetObject", &found, "k") && !may(&ben, "s3:PutObject", &found, "k"));
    assert!(may(&ben, "s3:PutObject", &found, "x/k") && may(&ben, "s3:DeleteObject", &found, ""));
    for (action, key) in [("s3:GetObject", "ended"), ("s3:GetObject", "x"), ("s3:ListBucket", ""), ("s3:GetObject", "")]
    {
        assert!(!may(&ben, action, &found, key), "{action} {key}");
    }
    for other in [&carl, &*nobody] {
        assert!(!may(other, "s3:GetObject", &found, "k") && !may(other, "s3:DeleteObject", &found, ""));
    }
    let why = |action, key| explain(&ben, action, &found, key, None, &Context::new()).because;
    assert_eq!(why("s3:PutObject", "x/k"), "the grant of x/* allows it");
    assert!(why("s3:DeleteObject", "").contains("some keys"));

    let narrowed = with(&ben, "", Some(&allows("s3:PutObject")));
    assert!(!may(&narrowed, "s3:GetObject", &found, "k") && may(&narrowed, "s3:PutObject", &found, "x/k"));
    let denied = with(&ben, &allows("s3:GetObject").replace("Allow", "Deny"), None);
    assert!(!may(&denied, "s3:GetObject", &found, "k") && may(&denied, "s3:PutObject", &found, "x/k"));
    let policy = (Setting::Policy, Bytes::from(PUBLIC.replace("Allow", "Deny")));
    assert!(!may(&ben, "s3:GetObject", &Bucket::with(owner, &[policy, granted()]), "k"));
    let unreadable = Bucket::with(owner, &[(Setting::Grants, Bytes::from_static(b"\x02"))]);
    assert!(!may(&ben, "s3:GetObject", &unreadable, "k"));
}

#[test]
fn with_acls_enabled_grants_do_not_cover_other_users_objects() {
    let ben = user(2, "ben", false);
    let lists = (Setting::OwnershipControls, Ownership::ObjectWriter.encode().unwrap());
    let found = Bucket::with(UserId([1; 16]), &[lists, granted()]);
    assert!(may_object(&ben, "s3:GetObject", &found, 1, Canned::Private));
    assert!(!may_object(&ben, "s3:GetObject", &found, 4, Canned::Private));
    assert!(may(&ben, "s3:PutObject", &found, "x/k") && !may(&ben, "s3:PutObject", &found, "k"));
}

#[test]
fn an_acl_allows_creating_uploads_but_not_adding_to_another_users() {
    use UploadInitiator::{Caller, OtherUser, Unknown};
    let (ben, nobody, context) = (user(2, "ben", false), Identity::anonymous(), Context::new());
    let found = listed(Canned::PublicReadWrite, None, None);
    let may = |caller: &Identity, found: &Bucket, action, initiator| {
        of_upload(caller, action, found, "k", initiator, || &context, None) == Verdict::Allowed
    };
    let (put, abort) = ("s3:PutObject", "s3:AbortMultipartUpload");
    assert!(may(&ben, &found, put, Unknown) && may(&ben, &found, put, Caller) && !may(&ben, &found, put, OtherUser));
    assert!(may(&user(1, "anna", false), &found, put, OtherUser));
    let open = listed(Canned::Private, Some(PUBLIC), None);
    assert!(may(&ben, &open, put, OtherUser), "a policy can allow it");
    for found in [&found, &bucket(None, None)] {
        assert!(may(&ben, found, abort, Caller) && !may(&ben, found, abort, OtherUser));
        assert!(!may(&ben, found, abort, Unknown) && !may(&nobody, found, abort, Caller));
        assert!(!may(&ben, found, "s3:DeleteObject", Caller) || found.ownership.has_acls());
    }
    let denying = PUBLIC.replace("Allow", "Deny");
    assert!(!may(&ben, &bucket(Some(&denying), None), abort, Caller));
}
