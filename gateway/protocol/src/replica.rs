//! The headers with which another Cairn cluster marks a write as a replica, and `x-amz-replication-status`.

use cairn_storage_api::meta::record::ObjectAttributes;
use cairn_storage_api::meta::replication::{MAX_ORIGIN_LEN, ReplicaProvenance, ReplicationStatus, split_origin};
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::error::{Code, S3Error};

/// The start of the names of [`REPLICA_OF_HEADER`] and [`REPLICA_MODIFIED_HEADER`]. A signature must cover such headers.
pub const REPLICA_HEADER_PREFIX: &str = "x-cairn-replica-";
/// The source bucket and version of a replica, as `SOURCE/VERSION`.
pub const REPLICA_OF_HEADER: HeaderName = HeaderName::from_static("x-cairn-replica-of");
/// The source version's modification time, in Unix milliseconds.
pub const REPLICA_MODIFIED_HEADER: HeaderName = HeaderName::from_static("x-cairn-replica-modified");

const REPLICATION_STATUS_HEADER: HeaderName = HeaderName::from_static("x-amz-replication-status");

/// Parses the headers of a replica. Returns `None` for an ordinary write.
///
/// # Errors
/// `InvalidArgument`.
pub fn parse_replica_headers(headers: &HeaderMap) -> Result<Option<ReplicaProvenance>, S3Error> {
    let invalid = |name: HeaderName, problem: &str| {
        S3Error::with_message(Code::InvalidArgument, format!("{name} {problem}."))
            .with_detail("ArgumentName", name.as_str())
    };
    let modified = headers.get(REPLICA_MODIFIED_HEADER);
    let Some(origin) = headers.get(REPLICA_OF_HEADER) else {
        return modified.map_or(Ok(None), |_| Err(invalid(REPLICA_MODIFIED_HEADER, "requires x-cairn-replica-of")));
    };
    let origin = origin.to_str().ok().filter(|origin| split_origin(origin).is_some()).ok_or_else(|| {
        invalid(
            REPLICA_OF_HEADER,
            &format!("must be SOURCE/VERSION with a Cairn version id, at most {MAX_ORIGIN_LEN} bytes"),
        )
    })?;
    let time = |value: &HeaderValue| {
        let time = value.to_str().ok().and_then(|text| text.parse().ok());
        time.ok_or_else(|| invalid(REPLICA_MODIFIED_HEADER, "must be a time in milliseconds since 1970"))
    };
    Ok(Some(ReplicaProvenance { origin: origin.to_owned(), modified_ms: modified.map(time).transpose()? }))
}

/// Adds `x-amz-replication-status`, if the version has a status.
pub fn insert_replication_status(headers: &mut HeaderMap, attributes: &ObjectAttributes) {
    if let Some(status) = ReplicationStatus::from_attributes(attributes) {
        headers.insert(REPLICATION_STATUS_HEADER, HeaderValue::from_static(status.header_value()));
    }
}
