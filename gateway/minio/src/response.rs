//! The results of the handlers.

use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::RootCommand;

/// The response to a call.
#[derive(Debug, PartialEq)]
pub enum MinioResponse {
    /// 200, without a body.
    EmptyOk,
    /// 204.
    NoContent,
    /// 200, with this JSON as the body.
    Json(String),
    /// 200, with this JSON encrypted with the caller's secret key.
    EncryptedJson(String),
}

/// A handler's result: the commands to apply, in order, and the response. Each command was validated against the user
/// table, so only a concurrent change can leave them partly applied.
pub(crate) struct MinioCallPlan {
    pub commands: Vec<RootCommand>,
    pub response: MinioResponse,
}

pub(crate) fn not_implemented(what: &str) -> S3Error {
    S3Error::with_message(Code::NotImplemented, format!("Cairn does not implement {what}."))
}
