//! The headers that tell a node whom an internal request serves: a client's request, for its log, or background work,
//! for its disks' schedulers.
//!
//! They are not signed, because older releases could not verify the signature otherwise.

use cairn_storage_base::disk_share::IoPriority;
use cairn_storage_base::request_context::{self, RequestId};
use http::{HeaderMap, HeaderName, HeaderValue};

const REQUEST_ID_HEADER: HeaderName = HeaderName::from_static("x-cairn-request-id");
const PRIORITY_HEADER: HeaderName = HeaderName::from_static("x-cairn-priority");

/// Adds the request id and the priority of the current task, if it has them.
pub fn insert_id_and_priority(headers: &mut HeaderMap) {
    if let Some(Ok(id)) = request_context::current_request_id().map(|id| HeaderValue::from_str(id.as_str())) {
        headers.insert(REQUEST_ID_HEADER, id);
    }
    if let Some(priority) = IoPriority::current() {
        headers.insert(PRIORITY_HEADER, HeaderValue::from_static(priority.name()));
    }
}

pub fn from_headers(headers: &HeaderMap) -> Option<RequestId> {
    RequestId::parse(headers.get(REQUEST_ID_HEADER)?.as_bytes())
}

pub fn priority_from_headers(headers: &HeaderMap) -> Option<IoPriority> {
    IoPriority::parse(headers.get(PRIORITY_HEADER)?.as_bytes())
}
