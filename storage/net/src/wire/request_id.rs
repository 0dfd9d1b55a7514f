//! The header that tells a node which client request an internal request serves, for its log.
//!
//! It is not signed, because older releases could not verify the signature otherwise.

use cairn_storage_base::request_context::{self, RequestId};
use http::{HeaderMap, HeaderName, HeaderValue};

const HEADER: HeaderName = HeaderName::from_static("x-cairn-request-id");

/// Adds the id of the request that the current task works for, if any.
pub fn insert_current(headers: &mut HeaderMap) {
    if let Some(Ok(id)) = request_context::current_id().map(|id| HeaderValue::from_str(id.as_str())) {
        headers.insert(HEADER, id);
    }
}

pub fn read(headers: &HeaderMap) -> Option<RequestId> {
    RequestId::parse(headers.get(HEADER)?.as_bytes())
}
