//! Version ids in responses, and the errors for missing versions.
//!
//! Source: Amazon S3 API Reference, GetObject and DeleteObject; the S3 User Guide, "Working with delete markers".

use cairn_gateway_core::bucket::Bucket;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::{RequestedVersion, format_version_id};
use cairn_gateway_protocol::xml::format_http_date;
use cairn_storage_api::meta::query::DeleteMarker;
use cairn_storage_api::meta::record::{VersionRecord, Versioning};
use cairn_storage_base::types::VersionId;
use http::header::{ALLOW, HeaderName, LAST_MODIFIED};
use http::{HeaderMap, HeaderValue};

use super::metadata::no_such_key;

pub const VERSION_ID: HeaderName = HeaderName::from_static("x-amz-version-id");
pub const COPY_SOURCE_VERSION_ID: HeaderName = HeaderName::from_static("x-amz-copy-source-version-id");
const DELETE_MARKER: HeaderName = HeaderName::from_static("x-amz-delete-marker");

/// Adds a version id header, unless the bucket has never been versioned.
pub fn insert_version_header_if_versioned(
    headers: &mut HeaderMap,
    header: HeaderName,
    bucket: &Bucket,
    version: VersionId,
    is_null: bool,
) {
    if bucket.versioning != Versioning::Unversioned
        && let Ok(value) = HeaderValue::try_from(format_version_id(version, is_null))
    {
        headers.insert(header, value);
    }
}

/// Adds the id of a newly created version, unless it is the null version.
pub fn insert_version_id_unless_null(headers: &mut HeaderMap, version: VersionId, is_null: bool) {
    if !is_null && let Ok(value) = HeaderValue::try_from(version.to_string()) {
        headers.insert(VERSION_ID, value);
    }
}

/// Adds the id that a repeated replica got when it first arrived, if that is known.
pub(crate) fn insert_replica_version_id(headers: &mut HeaderMap, version: Option<VersionId>) {
    if let Some(version) = version {
        insert_version_id_unless_null(headers, version, false);
    }
}

/// Adds the id of the version that is being returned.
pub fn insert_version_id_if_versioned(headers: &mut HeaderMap, bucket: &Bucket, record: &VersionRecord) {
    insert_version_header_if_versioned(headers, VERSION_ID, bucket, record.version, record.null);
}

/// Adds `x-amz-delete-marker: true`.
pub fn insert_delete_marker_header(headers: &mut HeaderMap) {
    headers.insert(DELETE_MARKER, HeaderValue::from_static("true"));
}

/// Returns the error for a missing object, or for one hidden by the delete `marker`. A not-found error becomes
/// `AccessDenied` if the caller may not list the bucket.
pub async fn missing_version_or_denied_error(access: &BucketAccess, marker: Option<DeleteMarker>) -> S3Error {
    let mut headers = HeaderMap::new();
    if let Some(marker) = marker {
        insert_delete_marker_header(&mut headers);
        insert_version_header_if_versioned(
            &mut headers,
            VERSION_ID,
            &access.loaded_bucket(),
            marker.version,
            marker.null,
        );
    }
    let mut error = match (access.requested_version(), marker) {
        (RequestedVersion::Current, _) => access.no_such_key_or_access_denied(no_such_key(access.key())).await,
        (RequestedVersion::Null | RequestedVersion::Id(_), None) => {
            access.no_such_key_or_access_denied(no_such_version(access)).await
        }
        // A caller who has the marker's version id already knows that it exists.
        (RequestedVersion::Null | RequestedVersion::Id(_), Some(marker)) => {
            headers.insert(LAST_MODIFIED, format_http_date(marker.modified_ms));
            headers.insert(ALLOW, HeaderValue::from_static("DELETE"));
            Code::MethodNotAllowed.into()
        }
    };
    if error.code != Code::AccessDenied {
        error.headers.extend(headers.into_iter().filter_map(|(name, value)| Some((name?, value))));
    }
    error
}

fn no_such_version(access: &BucketAccess) -> S3Error {
    let version = match access.requested_version() {
        RequestedVersion::Id(id) => id.as_str(),
        RequestedVersion::Current | RequestedVersion::Null => "null",
    };
    S3Error::from(Code::NoSuchVersion).with_detail("Key", access.key()).with_detail("VersionId", version)
}
