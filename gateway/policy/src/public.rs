//! Determines whether a bucket policy is public, for GetBucketPolicyStatus, BlockPublicPolicy and
//! RestrictPublicBuckets.
//!
//! S3 User Guide, "Blocking public access to your Amazon S3 storage", "The meaning of public": a policy is public
//! unless every Allow is limited to fixed principals, or by a condition that restricts one of certain keys to fixed
//! values. A fixed value has no wildcards and no variables.

use super::Policy;
use super::condition::{Condition, Set, Test};
use super::network::{Network, are_broad};
use super::principal::Named;
use super::statement::Statement;
use crate::effect::Effect;

/// The lowercase condition keys whose fixed values make a statement non-public, in addition to `aws:SourceIp` and
/// `s3:DataAccessPointArn`.
const NARROWING_KEYS: &[&str] = &[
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
pub fn is_public(policy: &Policy) -> bool {
    let allowed: Option<Vec<&[Network]>> = policy.statements.iter().map(allowed_from).collect();
    allowed.is_none_or(|networks| are_broad(networks.into_iter().flatten()))
}

/// Returns the source IP ranges from which the statement allows everyone. Empty if it does not allow everyone, and
/// `None` if it allows everyone from anywhere.
fn allowed_from(statement: &Statement) -> Option<&[Network]> {
    // An identity provider is not a fixed principal: anyone may have an account with it.
    let fixed = |named: &Named| !matches!(named, Named::Everyone | Named::Federated(_));
    let fixed_principals =
        statement.principals.as_ref().is_none_or(|principals| !principals.not && principals.named.iter().all(fixed));
    // A condition that is negated, or that holds when its key is absent, does not restrict access enough.
    let mut conditions = statement
        .conditions
        .iter()
        .filter(|condition| !condition.not && !condition.if_exists && condition.set != Set::All);
    if statement.effect == Effect::Deny || fixed_principals || conditions.clone().any(narrows) {
        return Some(&[]);
    }
    conditions.find_map(|condition| match (&*condition.key, &condition.test) {
        ("aws:sourceip", Test::Address(networks)) if !are_broad(networks) => Some(&**networks),
        _ => None,
    })
}

/// Whether the condition limits access to specific callers, regardless of their address.
fn narrows(condition: &Condition) -> bool {
    match (&*condition.key, &condition.test) {
        ("s3:dataaccesspointarn", Test::Arn(arns)) => arns.iter().all(|arn| arn.has_fixed_account()),
        ("s3:dataaccesspointarn", Test::Text(texts)) => texts.iter().all(|text| text.is_fixed()),
        (key, Test::Text(texts)) if NARROWING_KEYS.contains(&key) => {
            texts.iter().all(|text| text.is_fixed() && !text.may_match(ANONYMOUS))
        }
        (key, Test::Arn(arns)) if NARROWING_KEYS.contains(&key) => arns.iter().all(|arn| arn.is_fixed()),
        _ => false,
    }
}

#[cfg(test)]
#[path = "public_test.rs"]
mod tests;
