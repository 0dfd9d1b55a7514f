//! The headers that tell a node whom an internal request serves: a client's request, for its log, or background work,
//! for its disks' schedulers.
//!
//! They are not signed, because older releases could not verify the signature otherwise.

use cairn_storage_base::disk_share::Priority;
use cairn_storage_base::request_context::{self, RequestId};
use http::{HeaderMap, HeaderName, HeaderValue};

const HEADER: HeaderName = HeaderName::from_static("x-cairn-request-id");
const PRIORITY_HEADER: HeaderName = HeaderName::from_static("x-cairn-priority");

/// Adds the request id and the priority of the current task, if it has them.
pub fn insert_current(headers: &mut HeaderMap) {
    if let Some(Ok(id)) = request_context::current_id().map(|id| HeaderValue::from_str(id.as_str())) {
        headers.insert(HEADER, id);
    }
    if let Some(priority) = Priority::current() {
        headers.insert(PRIORITY_HEADER, HeaderValue::from_static(priority.name()));
    }
}

pub fn read(headers: &HeaderMap) -> Option<RequestId> {
    RequestId::parse(headers.get(HEADER)?.as_bytes())
}

pub fn read_priority(headers: &HeaderMap) -> Option<Priority> {
    Priority::parse(headers.get(PRIORITY_HEADER)?.as_bytes())
}
