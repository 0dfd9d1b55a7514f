use cairn_gateway_policy::{Asked, Context, Owner, Principal, decide};
use proptest::prelude::*;

use super::*;

const USER: UserId = UserId([1; 16]);

fn allow(action: &str) -> String {
    format!(r#"{{"Statement": {{"Effect": "Allow", "Action": "{action}", "Resource": "*"}}}}"#)
}

fn named(name: &str, text: String) -> NamedPolicy {
    NamedPolicy { name: name.to_owned(), text, created_ms: 0, updated_ms: 0 }
}

fn group(name: &str, members: &[UserId], policies: &[&str]) -> Group {
    let policies = policies.iter().map(|name| (*name).to_owned()).collect();
    Group { name: name.to_owned(), created_ms: 0, members: members.to_vec(), policies, ..Group::default() }
}

fn rights(policies: &[&str], inline: &[(&str, String)]) -> UserRights {
    UserRights {
        disabled: false,
        policies: policies.iter().map(|name| (*name).to_owned()).collect(),
        inline: inline.iter().map(|(name, text)| ((*name).to_owned(), text.clone())).collect(),
    }
}

/// Whether `rights` allow an action in another user's bucket.
fn may(rights: &Rights, action: &str) -> bool {
    let of =
        |canonical_id| cairn_gateway_policy::Identity { account: "000000000000", canonical_id, ..Default::default() };
    let (principal, context) = (Principal::User(of("1")), Context::new());
    let grounds = rights.with_bucket(None, Some(Owner { account: "000000000000", canonical_id: "2" }));
    let asked = Asked { principal: &principal, action, resource: "arn:aws:s3:::b/k", context: &context };
    decide(&asked, &grounds, || false).allowed
}

#[test]
fn a_user_has_its_own_policies_and_those_of_its_groups() {
    let policies = [named("put", allow("s3:PutObject")), named("delete", allow("s3:DeleteObject"))];
    let groups = [group("writers", &[USER], &["put"]), group("others", &[UserId([2; 16])], &["delete"])];
    let library = Library::new(&policies, &groups);
    let none = library.rights(UserId([3; 16]), None);
    assert!(none.is_empty());
    let of_user = library.rights(USER, Some(&rights(&["readonly"], &[("own", allow("s3:ListBucket"))])));
    for action in ["s3:GetObject", "s3:PutObject", "s3:ListBucket"] {
        assert!(may(&of_user, action), "{action}");
    }
    assert!(!may(&of_user, "s3:DeleteObject"));
}

#[test]
fn a_policy_that_cannot_be_read_denies_whoever_has_it() {
    let library = Library::new(&[named("future", "{}".to_owned())], &[group("g", &[USER], &["future"])]);
    for of_user in [
        library.rights(USER, Some(&rights(&["readwrite"], &[]))),
        library.rights(UserId([3; 16]), Some(&rights(&["readwrite", "was-built-in"], &[]))),
        library.rights(UserId([3; 16]), Some(&rights(&["readwrite"], &[("own", "no policy".to_owned())]))),
    ] {
        assert!(!may(&of_user, "s3:GetObject"));
    }
}

#[test]
fn a_key_narrows_and_never_widens() {
    let library = Library::new(&[], &[]);
    let of_user = library.rights(USER, Some(&rights(&["readwrite"], &[])));
    let key = |policy: Option<String>| AccessKey { policy, ..AccessKey::new(USER, "KEY", "", 0) };
    let narrowed = of_user.narrowed_by(&key(Some(allow("s3:GetObject"))));
    assert!(may(&narrowed, "s3:GetObject") && !may(&narrowed, "s3:PutObject"));
    assert!(may(&of_user.narrowed_by(&key(None)), "s3:PutObject"));
    let of_nobody = library.rights(USER, None).narrowed_by(&key(Some(allow("s3:*"))));
    assert!(!may(&of_nobody, "s3:GetObject"));
    assert!(!may(&of_user.narrowed_by(&key(Some("?".to_owned()))), "s3:GetObject"));
}

/// Generates a one-statement policy: whether it allows, and its action pattern.
fn statement() -> impl Strategy<Value = (bool, &'static str)> {
    (any::<bool>(), prop::sample::select(vec!["s3:*", "s3:Get*", "s3:PutObject"]))
}

fn text((allows, action): (bool, &str)) -> String {
    if allows { allow(action) } else { allow(action).replace("Allow", "Deny") }
}

proptest! {
    /// For any policies, a session may do exactly what both its access key and its own policy allow.
    #[test]
    fn a_session_has_no_more_permissions_than_its_key(
        user in statement(),
        key in prop::option::of(statement()),
        session in prop::option::of(statement()),
    ) {
        let of_user = Library::new(&[], &[]).rights_of(&[], &[("own".to_owned(), text(user))]);
let narrowed = |rights: &Rights, text: Option<String>| text.map_or_else(|| rights.clone(), |text| rights.narrowed(Some(&text), Vec::new(), "a name"));
let of_key = narrowed(&of_user, key.map(text));
        let of_session = narrowed(&of_key, session.map(text));
        for action in ["s3:GetObject", "s3:PutObject", "s3:DeleteObject"] {
            let is_about = |pattern: &str| pattern == action || action.starts_with(pattern.trim_end_matches('*'));
            let allows = session.is_none_or(|(allows, pattern)| allows && is_about(pattern));
            prop_assert_eq!(may(&of_session, action), may(&of_key, action) && allows);
        }
    }
}

#[test]
fn a_new_library_parses_only_the_policies_that_changed() {
    let library = |action| Library::new(&[named("kept", allow("s3:Kept")), named("edited", allow(action))], &[]);
    let (before, after) = (library("s3:Before"), library("s3:After"));
    assert!(Arc::ptr_eq(&before.named["kept"], &after.named["kept"]));
    assert!(after.named["edited"].text().contains("s3:After"));
    let replaced = Arc::downgrade(&before.named["edited"]);
    drop(before);
    assert!(replaced.upgrade().is_none());
}
