//! The APIs that manage a cluster and its identities: Cairn's admin API, MinIO's, IAM and STS. Also the
//! APIs for a bucket's grants and history.

pub mod api;
mod form;
pub mod grants;
pub mod history;
pub mod iam;
mod identities;
pub mod minio;
mod response;
pub mod sts;
mod trace;

pub use cairn_gateway_core::identity::new_user;
