//! The IAM policy language: parsing, evaluation, and the combined decision of several policies. It uses no clock,
//! network or lookups of its own.
//!
//! [`Policy::parse`] compiles a policy and locates any error. [`Policy::evaluate`] evaluates one policy, and
//! [`decide_request`] combines all that apply, as described in `decide.rs`. A request is a [`PolicyRequest`]: a
//! [`Principal`], an action, a resource, and a [`ConditionContext`] with the values of the condition keys.
//!
//! Sources: IAM User Guide, "IAM JSON policy elements reference", "Grammar of the IAM JSON policy language", "Policy
//! evaluation logic"; S3 User Guide, "Policies and permissions in Amazon S3", "Blocking public access to your Amazon S3
//! storage". Where IAM is ambiguous, the more restrictive reading is used.

mod actions;
mod arn;
mod bucket;
pub mod bucket_scope;
pub mod builtin;
mod condition;
mod condition_cache;
mod context;
mod date;
mod decide;
mod deprecated;
mod effect;
mod error;
mod explicit;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzz;
mod json;
mod kind;
mod kms;
pub mod minio;
pub mod names;
mod network;
mod parse;
mod pattern;
mod policy;
mod principal;
mod public;
pub mod public_read;
mod resource_set;
mod shared;
mod statement;
mod trust;
mod value;

pub use actions::is_s3_action;
pub use condition_cache::ConditionCache;
pub use context::{ConditionContext, ConditionLookup, PolicyRequest};
pub use date::parse_date_ms;
pub use decide::{
    AccessDecision, DecisionReason, PolicySet, PolicySource, ResourceOwner, decide_request, decide_with_grants,
};
pub use error::PolicyError;
pub use kind::{MAX_POLICY_LEN, PolicyKind};
pub use kms::{key_id_for_conditions, kms_key_arn, kms_key_name};
pub use network::IpNetwork;
pub use policy::{Policy, PolicyVerdict, StatementRef};
pub use principal::{Principal, PrincipalIdentity, PrincipalMatch, PrincipalSession};
pub use public::is_policy_public;
pub use value::ConditionValue;

#[cfg(test)]
mod examples_test;
#[cfg(test)]
mod property_test;
#[cfg(test)]
mod testing;
