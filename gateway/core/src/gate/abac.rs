//! Attribute-based access control: the condition keys for tags of principals, requests and resources. Does no I/O.
//!
//! Session tags come only from a caller with `sts:TagSession` or from the operator's identity provider.
//!
//! Source: IAM User Guide, "Controlling access to AWS resources using tags"; S3 User Guide, "Using tags with S3 general
//! purpose buckets".

use std::collections::HashSet;

use cairn_gateway_policy::ConditionValue;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::tags::TagSet;

use crate::identity::rights::IdentityPolicies;

/// The condition key that lists the tag keys which a request sets or removes.
pub const TAG_KEYS: &str = "aws:tagkeys";
/// The condition key that lists the session tag keys which are passed on to the next session in a role chain.
pub const TRANSITIVE_TAG_KEYS: &str = "sts:transitivetagkeys";

// Each of these prefixes is followed by a tag key.
pub(super) const REQUEST_TAG_PREFIX: &str = "aws:requesttag/";
const PRINCIPAL_TAG_PREFIX: &str = "aws:principaltag/";
const ENTITY_TAG_PREFIXES: [&str; 2] = ["aws:resourcetag/", "iam:resourcetag/"];
const BUCKET_TAG_PREFIXES: [&str; 2] = ["aws:resourcetag/", "s3:buckettag/"];

/// Condition keys with their values.
pub type ConditionFacts = Vec<(String, String)>;

/// Whether a lowercase condition key is one of the ABAC keys.
pub(super) fn is_abac_key(key: &str) -> bool {
    let mut prefixes =
        [REQUEST_TAG_PREFIX, PRINCIPAL_TAG_PREFIX].into_iter().chain(ENTITY_TAG_PREFIXES).chain(BUCKET_TAG_PREFIXES);
    [TAG_KEYS, TRANSITIVE_TAG_KEYS].contains(&key)
        || prefixes.any(|prefix| key.len() > prefix.len() && key.starts_with(prefix))
}

/// Rejects, with `code`, tag keys that differ only in case. They would become two values of one condition key, and
/// either value could satisfy an Allow or avoid a Deny.
pub fn check_distinct_tag_keys<'a>(mut keys: impl Iterator<Item = &'a str>, code: Code) -> Result<(), S3Error> {
    let mut seen = HashSet::new();
    match keys.find(|key| !seen.insert(key.to_ascii_lowercase())) {
        Some(key) => {
            Err(S3Error::with_message(code, format!("The tag key {key} differs from another tag key only in case.")))
        }
        None => Ok(()),
    }
}

/// Applies [`check_distinct_tag_keys`] to a bucket's tags.
pub fn check_bucket_tag_keys_distinct(tags: &TagSet) -> Result<(), S3Error> {
    check_distinct_tag_keys(tags.iter().map(|(key, _)| key), Code::InvalidTag)
}

/// Returns the condition keys of a request that sets `tags`.
pub fn request_tag_facts(tags: &[(String, String)]) -> ConditionFacts {
    tags.iter()
        .flat_map(|(key, value)| {
            [(format!("{REQUEST_TAG_PREFIX}{key}"), value.clone()), (TAG_KEYS.to_owned(), key.clone())]
        })
        .collect()
}

/// Returns the condition keys of a request on a user, role, policy or identity provider that has `tags`.
pub fn entity_tag_facts(tags: &[(String, String)]) -> ConditionFacts {
    tags.iter()
        .flat_map(|(key, value)| ENTITY_TAG_PREFIXES.map(|prefix| (format!("{prefix}{key}"), value.clone())))
        .collect()
}

/// Whether any policy in `rights` mentions the condition keys that [`entity_tag_facts`] returns.
pub fn uses_entity_tags(rights: &IdentityPolicies) -> bool {
    let mut policies = rights.user.iter().chain(&rights.groups).chain(rights.narrowing.iter().flatten());
    policies.any(|policy| ENTITY_TAG_PREFIXES.iter().any(|prefix| policy.uses_key_prefix(prefix)))
}

/// Returns the values that a bucket's tags give to the condition key `key`.
pub(super) fn bucket_tag_values(tags: &TagSet, key: &str) -> Vec<ConditionValue<'static>> {
    let Some(tag_key) = BUCKET_TAG_PREFIXES.iter().find_map(|prefix| key.strip_prefix(prefix)) else {
        return Vec::new();
    };
    tags.iter().filter(|(key, _)| key.eq_ignore_ascii_case(tag_key)).map(|(_, value)| value.to_owned().into()).collect()
}
