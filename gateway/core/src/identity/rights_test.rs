use cairn_gateway_policy::{ConditionContext, PolicyRequest, Principal, ResourceOwner, decide_request};
use proptest::prelude::*;

use super::*;

const USER: UserId = UserId([1; 16]);

fn allow_policy(action: &str) -> String {
    format!(r#"{{"Statement": {{"Effect": "Allow", "Action": "{action}", "Resource": "*"}}}}"#)
}

fn named_policy(name: &str, text: String) -> NamedPolicy {
    NamedPolicy { name: name.to_owned(), text, created_ms: 0, updated_ms: 0 }
}

fn group(name: &str, members: &[UserId], policies: &[&str]) -> IamGroup {
    let policies = policies.iter().map(|name| (*name).to_owned()).collect();
    IamGroup { name: name.to_owned(), created_ms: 0, members: members.to_vec(), policies, ..IamGroup::default() }
}

fn user_rights(policies: &[&str], inline: &[(&str, String)]) -> UserRights {
    UserRights {
        disabled: false,
        policies: policies.iter().map(|name| (*name).to_owned()).collect(),
        inline: inline.iter().map(|(name, text)| ((*name).to_owned(), text.clone())).collect(),
    }
}

/// Whether `rights` allow an action in another user's bucket.
fn is_allowed(rights: &IdentityPolicies, action: &str) -> bool {
    let identity = |canonical_id| cairn_gateway_policy::PrincipalIdentity {
        account: "000000000000",
        canonical_id,
        ..Default::default()
    };
    let principal = Principal::User(identity("1"));
    let context = ConditionContext::new();
    let policy_set =
        rights.policy_set_for_bucket(None, Some(ResourceOwner { account: "000000000000", canonical_id: "2" }));
    let request = PolicyRequest { principal: &principal, action, resource: "arn:aws:s3:::b/k", context: &context };
    decide_request(&request, &policy_set, || false).allowed
}

#[test]
fn a_user_has_its_own_policies_and_those_of_its_groups() {
    let policies =
        [named_policy("put", allow_policy("s3:PutObject")), named_policy("delete", allow_policy("s3:DeleteObject"))];
    let groups = [group("writers", &[USER], &["put"]), group("others", &[UserId([2; 16])], &["delete"])];
    let library = PolicyLibrary::new(&policies, &groups);
    let no_policies = library.policies_for_user(UserId([3; 16]), None);
    assert!(no_policies.is_empty());
    let user_policies =
        library.policies_for_user(USER, Some(&user_rights(&["readonly"], &[("own", allow_policy("s3:ListBucket"))])));
    for action in ["s3:GetObject", "s3:PutObject", "s3:ListBucket"] {
        assert!(is_allowed(&user_policies, action), "{action}");
    }
    assert!(!is_allowed(&user_policies, "s3:DeleteObject"));
}

#[test]
fn an_unparsable_policy_denies_all_access() {
    let library = PolicyLibrary::new(&[named_policy("future", "{}".to_owned())], &[group("g", &[USER], &["future"])]);
    for user_policies in [
        library.policies_for_user(USER, Some(&user_rights(&["readwrite"], &[]))),
        library.policies_for_user(UserId([3; 16]), Some(&user_rights(&["readwrite", "was-built-in"], &[]))),
        library
            .policies_for_user(UserId([3; 16]), Some(&user_rights(&["readwrite"], &[("own", "no policy".to_owned())]))),
    ] {
        assert!(!is_allowed(&user_policies, "s3:GetObject"));
    }
}

#[test]
fn a_key_policy_can_only_restrict_permissions() {
    let library = PolicyLibrary::new(&[], &[]);
    let user_policies = library.policies_for_user(USER, Some(&user_rights(&["readwrite"], &[])));
    let key = |policy: Option<String>| AccessKey { policy, ..AccessKey::new(USER, "KEY", "", 0) };
    let narrowed = user_policies.restricted_by_key(&key(Some(allow_policy("s3:GetObject"))));
    assert!(is_allowed(&narrowed, "s3:GetObject") && !is_allowed(&narrowed, "s3:PutObject"));
    assert!(is_allowed(&user_policies.restricted_by_key(&key(None)), "s3:PutObject"));
    let empty_policies = library.policies_for_user(USER, None).restricted_by_key(&key(Some(allow_policy("s3:*"))));
    assert!(!is_allowed(&empty_policies, "s3:GetObject"));
    assert!(!is_allowed(&user_policies.restricted_by_key(&key(Some("?".to_owned()))), "s3:GetObject"));
}

/// Generates a one-statement policy: whether it allows, and its action pattern.
fn statement_strategy() -> impl Strategy<Value = (bool, &'static str)> {
    (any::<bool>(), prop::sample::select(vec!["s3:*", "s3:Get*", "s3:PutObject"]))
}

fn policy_text((allows, action): (bool, &str)) -> String {
    if allows { allow_policy(action) } else { allow_policy(action).replace("Allow", "Deny") }
}

proptest! {
    /// For any policies, a session may do exactly what both its access key and its own policy allow.
    #[test]
    fn a_session_has_no_more_permissions_than_its_key(
        user in statement_strategy(),
        key in prop::option::of(statement_strategy()),
        session in prop::option::of(statement_strategy()),
    ) {
        let user_policies = PolicyLibrary::new(&[], &[]).policies_for_guest(&[], &[("own".to_owned(), policy_text(user))]);
let narrowed = |rights: &IdentityPolicies, text: Option<String>| text.map_or_else(|| rights.clone(), |text| rights.restricted_by_policies(Some(&text), Vec::new(), "a name"));
let key_policies = narrowed(&user_policies, key.map(policy_text));
        let session_policies = narrowed(&key_policies, session.map(policy_text));
        for action in ["s3:GetObject", "s3:PutObject", "s3:DeleteObject"] {
            let matches_action = |pattern: &str| pattern == action || action.starts_with(pattern.trim_end_matches('*'));
            let allows = session.is_none_or(|(allows, pattern)| allows && matches_action(pattern));
            prop_assert_eq!(is_allowed(&session_policies, action), is_allowed(&key_policies, action) && allows);
        }
    }
}

#[test]
fn a_new_library_parses_only_the_policies_that_changed() {
    let library = |action| {
        PolicyLibrary::new(
            &[named_policy("kept", allow_policy("s3:Kept")), named_policy("edited", allow_policy(action))],
            &[],
        )
    };
    let before = library("s3:Before");
    let after = library("s3:After");
    assert!(Arc::ptr_eq(&before.by_name["kept"], &after.by_name["kept"]));
    assert!(after.by_name["edited"].text().contains("s3:After"));
    let replaced = Arc::downgrade(&before.by_name["edited"]);
    drop(before);
    assert!(replaced.upgrade().is_none());
}
