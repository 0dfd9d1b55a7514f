//! Facts for a request's access log lines, collected along with its audit entry.

use cairn_gateway_protocol::error::Code;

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
