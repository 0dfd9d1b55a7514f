//! The IAM policy language: parsing, evaluation, and the combined decision of several policies. It uses no clock,
//! network or lookups of its own.
//!
//! [`Policy::parse`] compiles a policy and locates any error. [`Policy::evaluate`] evaluates one policy, and [`decide`]
//! combines all that apply, as described in `decide.rs`. A request is an [`Asked`]: a [`Principal`], an action, a
//! resource, and a [`Context`] with the values of the condition keys.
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
mod context;
mod date;
mod decide;
mod effect;
mod every;
mod explicit;
mod fault;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzz;
mod json;
mod kind;
mod kms;
pub mod minio;
mod network;
mod parse;
mod pattern;
mod policy;
mod principal;
mod public;
pub mod public_read;
mod results;
mod shared;
mod statement;
mod trust;
mod value;

pub use actions::is_s3_action;
pub use context::{Asked, Context, Lookup};
pub use date::parse_ms as parse_date_ms;
pub use decide::{Because, Decision, Owner, PolicySet, Source, decide, decide_with_grants};
pub use fault::Fault;
pub use kind::{Kind, MAX_LEN};
pub use kms::{key_id_for_conditions, key_name, key_resource};
pub use network::Network;
pub use policy::{Policy, StatementRef, Verdict};
pub use principal::{Grantee, Identity, Principal, Session};
pub use public::is_public;
pub use results::ConditionResults;
pub use value::Value;

#[cfg(test)]
mod examples_test;
#[cfg(test)]
mod property_test;
#[cfg(test)]
mod testing;
