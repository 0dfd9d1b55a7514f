//! The ARNs of users, IAM groups, roles, policies and identity providers.

use cairn_storage_api::meta::record::IamEntityKind;

use crate::identity::ACCOUNT_ID;

/// Returns the ARN of an entity in this account.
pub fn entity_arn(entity: IamEntityKind, path: &str, name: &str) -> String {
    format!("arn:aws:iam::{ACCOUNT_ID}:{}{path}{name}", entity.as_str())
}

/// Returns the ARN of a built-in policy, which has the form of an AWS managed policy.
pub fn built_in_policy_arn(name: &str) -> String {
    format!("arn:aws:iam::aws:policy/{name}")
}
