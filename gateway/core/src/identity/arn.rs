//! The ARNs of users, IAM groups, roles, policies and identity providers.

use std::borrow::Cow;

use cairn_storage_api::meta::record::IamEntityKind;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::identity::ACCOUNT_ID;

/// The characters that IAM forbids in a name.
const ESCAPED_IN_USER_NAME: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'+').remove(b'=').remove(b',').remove(b'.').remove(b'@').remove(b'_').remove(b'-');

/// Returns the ARN of an entity in this account. A user from MinIO can have almost any name, which is percent-encoded so
/// that the ARN is one word without wildcards.
pub fn entity_arn(entity: IamEntityKind, path: &str, name: &str) -> String {
    let name: Cow<str> = if entity == IamEntityKind::User {
        utf8_percent_encode(name, ESCAPED_IN_USER_NAME).into()
    } else {
        name.into()
    };
    format!("arn:aws:iam::{ACCOUNT_ID}:{}{path}{name}", entity.as_str())
}

/// Returns the name of the user that has this ARN.
pub fn user_name_in_arn(arn: &str) -> Cow<'_, str> {
    percent_decode_str(arn.rsplit('/').next().unwrap_or_default()).decode_utf8_lossy()
}

/// Returns the ARN of a built-in policy, which has the form of an AWS managed policy.
pub fn built_in_policy_arn(name: &str) -> String {
    format!("arn:aws:iam::aws:policy/{name}")
}

#[test]
fn a_user_name_is_one_literal_segment_of_its_arn() {
    for (name, encoded) in [("a+=,.@_-1", "a+=,.@_-1"), ("a b/ü*", "a%20b%2F%C3%BC%2A"), ("a%20b", "a%2520b")] {
        let arn = entity_arn(IamEntityKind::User, "/team/", name);
        assert_eq!(arn, format!("arn:aws:iam::000000000000:user/team/{encoded}"));
        assert_eq!(user_name_in_arn(&arn), name);
    }
}
