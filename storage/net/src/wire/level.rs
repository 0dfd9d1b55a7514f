//! The request header that carries the highest cluster level that the caller supports.

use cairn_storage_base::types::ClusterLevel;
use http::{HeaderMap, HeaderName};

/// Every request has this header, with the highest cluster level that the caller supports. Release f172897 does not
/// send it.
pub(crate) const LEVEL_HEADER: HeaderName = HeaderName::from_static("x-cairn-level");

/// Returns the highest cluster level that the sender of a request supports, or level 1 if the header is missing.
pub(crate) fn caller_level(headers: &HeaderMap) -> ClusterLevel {
    headers.get(LEVEL_HEADER).and_then(|value| value.to_str().ok()?.parse().ok()).map_or(ClusterLevel::V1, ClusterLevel)
}
