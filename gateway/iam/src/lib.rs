//! Identities and their rights: the IAM and STS APIs, a bucket's grants, and the checks that every API which changes
//! users, groups, keys or policies shares ([`identities`]).

mod form;
pub mod grants;
pub mod iam;
pub mod identities;
pub mod sts;
