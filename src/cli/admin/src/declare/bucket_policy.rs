//! Validates, classifies and compares bucket policies.

use cairn_gateway_core::gate::is_known_condition_key;
use cairn_gateway_core::identity::ACCOUNT_ID;
use cairn_gateway_policy::{Policy, PolicyError, PolicyKind, Principal, is_policy_public};
use serde_json::Value;

/// Makes the checks of PutBucketPolicy.
pub(super) fn validate(text: &str, bucket: &str) -> Result<Policy, PolicyError> {
    let policy = Policy::parse(text.as_bytes(), PolicyKind::Bucket)?;
    policy.validate_for_bucket(bucket)?;
    policy.validate_principals(ACCOUNT_ID)?;
    policy.validate_condition_keys(is_known_condition_key)?;
    Ok(policy)
}

/// Returns whether a public statement may let anonymous callers read at least some objects.
pub(super) fn allows_public_reads(text: &str) -> bool {
    let policy = Policy::parse(text.as_bytes(), PolicyKind::Bucket);
    policy.is_ok_and(|policy| is_policy_public(&policy) && policy.could_allow(&Principal::Anonymous, "s3:GetObject"))
}

/// Returns whether Block Public Access counts the policy as public.
pub(super) fn is_public_policy(text: &str) -> bool {
    Policy::parse(text.as_bytes(), PolicyKind::Bucket).is_ok_and(|policy| is_policy_public(&policy))
}

/// Returns whether two JSON documents are equal but for white space and the order of fields.
pub(super) fn is_same_json(left: &str, right: &str) -> bool {
    let parse = |text: &str| serde_json::from_str::<Value>(text).ok();
    left == right || parse(left).is_some_and(|left| Some(left) == parse(right))
}
