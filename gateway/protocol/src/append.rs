//! The header that turns PutObject into an append.

use http::HeaderMap;

pub const WRITE_OFFSET_HEADER: &str = "x-amz-write-offset-bytes";

/// Whether a PutObject with these headers is an append.
pub fn is_append(headers: &HeaderMap) -> bool {
    headers.contains_key(WRITE_OFFSET_HEADER)
}
