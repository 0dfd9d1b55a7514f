//! Facts for a request's access log lines and for the list of refusals, collected along with its audit entry.

use cairn_gateway_protocol::error::Code;
use cairn_gateway_protocol::origin::ClientOrigin;

/// Facts for the access log that only authorization and the operation know. Both record them through the request's
/// audit trail.
#[derive(Default)]
pub struct AccessLogNotes {
    /// Whether the last action that was allowed needed an ACL to be allowed.
    pub by_acl: bool,
    pub deleted: Vec<LoggedDeletion>,
    /// The size of a copy's source in bytes, once the source has been opened.
    pub source_len: Option<u64>,
    /// The ARN of the owner of credentials that were rejected because they are disabled or have expired.
    pub rejected_arn: Option<String>,
}

/// One entry of a DeleteObjects request: the object key and version as the client named them, and any error.
pub struct LoggedDeletion {
    pub key: String,
    pub version: Option<String>,
    pub error: Option<Code>,
}

/// Why a request was refused, kept for a request that is neither logged nor traced. Unlike an audit entry, it costs
/// little unless an action is denied.
#[derive(Default)]
pub(super) struct RefusalNotes {
    pub origin: Option<ClientOrigin>,
    pub access_key: String,
    /// The source of a copy or rename.
    pub source: String,
    /// Set if the last action that was evaluated was denied.
    pub denial: Option<Denial>,
    pub rejection: Option<Rejection>,
}

pub(super) struct Denial {
    pub action: String,
    pub reason: String,
}

/// Credentials that no longer work.
pub(super) struct Rejection {
    pub user: String,
    pub cause: String,
}
