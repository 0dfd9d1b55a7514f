//! Determines whether a bucket policy is public, for GetBucketPolicyStatus, BlockPublicPolicy and
//! RestrictPublicBuckets.
//!
//! S3 User Guide, "Blocking public access to your Amazon S3 storage", "The meaning of public": a policy is public
//! unless every Allow is limited to fixed principals, or by a condition that restricts one of certain keys to fixed
//! values. A fixed value has no wildcards and no variables.

use super::Policy;
use super::condition::{ConditionTest, PolicyCondition, SetOperator};
use super::network::{IpNetwork, are_ranges_public};
use super::principal::NamedPrincipal;
use super::statement::PolicyStatement;
use crate::effect::Effect;

/// The lowercase condition keys whose fixed values make a statement non-public, in addition to `aws:SourceIp` and
/// `s3:DataAccessPointArn`.
const RESTRICTING_KEYS: &[&str] = &[
    "aws:principalaccount",
    "aws:principalarn",
    "aws:principalorgid",
    "aws:principalservicename",
    "aws:sourceaccount",
    "aws:sourcearn",
    "aws:sourceowner",
    "aws:sourcevpc",
    "aws:sourcevpce",
    "aws:userid",
    "s3:dataaccesspointaccount",
    "s3:x-amz-server-side-encryption-aws-kms-key-id",
];

/// The value that condition keys such as `aws:userid` have for anonymous requests. Restricting a key to this value does
/// not make a statement non-public.
const ANONYMOUS: &str = "anonymous";

/// Whether this bucket policy allows anything to the public. The `aws:SourceIp` ranges of all statements are considered
/// together.
pub fn is_policy_public(policy: &Policy) -> bool {
    let source_ranges: Option<Vec<&[IpNetwork]>> = policy.statements.iter().map(public_source_ranges).collect();
    source_ranges.is_none_or(|networks| are_ranges_public(networks.into_iter().flatten()))
}

/// Returns the source IP ranges from which the statement allows everyone. Empty if it does not allow everyone, and
/// `None` if it allows everyone from anywhere.
fn public_source_ranges(statement: &PolicyStatement) -> Option<&[IpNetwork]> {
    // An identity provider is not a fixed principal: anyone may have an account with it.
    let is_fixed =
        |principal: &NamedPrincipal| !matches!(principal, NamedPrincipal::Everyone | NamedPrincipal::Federated(_));
    let has_fixed_principals = statement
        .principals
        .as_ref()
        .is_none_or(|principals| !principals.is_negated && principals.entries.iter().all(is_fixed));
    // A condition that is negated, or that holds when its key is absent, does not restrict access enough.
    let mut conditions = statement.conditions.iter().filter(|condition| {
        !condition.is_negated && !condition.if_exists && condition.set_operator != SetOperator::ForAllValues
    });
    if statement.effect == Effect::Deny || has_fixed_principals || conditions.clone().any(restricts_callers) {
        return Some(&[]);
    }
    conditions.find_map(|condition| match (&*condition.key, &condition.test) {
        ("aws:sourceip", ConditionTest::Address(networks)) if !are_ranges_public(networks) => Some(&**networks),
        _ => None,
    })
}

/// Whether the condition limits access to specific callers, regardless of their address.
fn restricts_callers(condition: &PolicyCondition) -> bool {
    match (&*condition.key, &condition.test) {
        ("s3:dataaccesspointarn", ConditionTest::Arn(arns)) => arns.iter().all(|arn| arn.has_fixed_account()),
        ("s3:dataaccesspointarn", ConditionTest::Text(texts)) => texts.iter().all(|text| text.is_literal()),
        (key, ConditionTest::Text(texts)) if RESTRICTING_KEYS.contains(&key) => {
            texts.iter().all(|text| text.is_literal() && !text.may_match(ANONYMOUS))
        }
        (key, ConditionTest::Arn(arns)) if RESTRICTING_KEYS.contains(&key) => arns.iter().all(|arn| arn.is_literal()),
        _ => false,
    }
}

#[cfg(test)]
#[path = "public_test.rs"]
mod tests;
