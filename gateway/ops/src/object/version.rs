//! Version ids in responses, and the errors for missing versions.
//!
//! Source: Amazon S3 API Reference, GetObject and DeleteObject; the S3 User Guide, "Working with delete markers".

use cairn_gateway_core::bucket::Bucket;
use cairn_gateway_core::gate::Access;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::{Version, version_name};
use cairn_gateway_protocol::xml::http_date;
use cairn_storage_api::meta::query::DeleteMarker;
use cairn_storage_api::meta::record::{VersionRecord, Versioning};
use cairn_storage_base::types::VersionId;
use http::header::{ALLOW, HeaderName, LAST_MODIFIED};
use http::{HeaderMap, HeaderValue};

use super::group::no_such_key;

pub const VERSION_ID: HeaderName = HeaderName::from_static("x-amz-version-id");
pub const COPY_SOURCE_VERSION_ID: HeaderName = HeaderName::from_static("x-amz-copy-source-version-id");
const DELETE_MARKER: HeaderName = HeaderName::from_static("x-amz-delete-marker");

/// Adds a version id header, unless the bucket has never been versioned.
pub fn insert(headers: &mut HeaderMap, header: HeaderName, found: &Bucket, (version, null): (VersionId, bool)) {
    if found.versioning != Versioning::Unversioned
        && let Ok(value) = HeaderValue::try_from(version_name(version, null))
    {
        headers.insert(header, value);
    }
}

/// Adds the id of a newly created version, unless it is the null version.
pub fn insert_new(headers: &mut HeaderMap, (version, null): (VersionId, bool)) {
    if !null && let Ok(value) = HeaderValue::try_from(version.to_string()) {
        headers.insert(VERSION_ID, value);
    }
}

/// Adds the id that a repeated replica got when it first arrived, if that is known.
pub(crate) fn insert_replica(headers: &mut HeaderMap, version: Option<VersionId>) {
    if let Some(version) = version {
        insert_new(headers, (version, false));
    }
}

/// Adds the id of the version that is being returned.
pub fn insert_of(headers: &mut HeaderMap, found: &Bucket, record: &VersionRecord) {
    insert(headers, VERSION_ID, found, (record.version, record.null));
}

/// Adds `x-amz-delete-marker: true`.
pub fn insert_marker(headers: &mut HeaderMap) {
    headers.insert(DELETE_MARKER, HeaderValue::from_static("true"));
}

/// Returns the error for a missing object, or for one hidden by the delete `marker`. A not-found error becomes
/// `AccessDenied` if the caller may not list the bucket.
pub async fn missing(access: &Access, marker: Option<DeleteMarker>) -> S3Error {
    let mut headers = HeaderMap::new();
    if let Some(marker) = marker {
        insert_marker(&mut headers);
        insert(&mut headers, VERSION_ID, &access.found(), (marker.version, marker.null));
    }
    let mut error = match (access.version(), marker) {
        (Version::Current, _) => access.missing(no_such_key(access.key())).await,
        (Version::Null | Version::Id(_), None) => access.missing(no_such_version(access)).await,
        // A caller who has the marker's version id already knows that it exists.
        (Version::Null | Version::Id(_), Some(marker)) => {
            headers.insert(LAST_MODIFIED, http_date(marker.modified_ms));
            headers.insert(ALLOW, HeaderValue::from_static("DELETE"));
            Code::MethodNotAllowed.into()
        }
    };
    if error.code != Code::AccessDenied {
        error.headers.extend(headers.into_iter().filter_map(|(name, value)| Some((name?, value))));
    }
    error
}

fn no_such_version(access: &Access) -> S3Error {
    let version = match access.version() {
        Version::Id(id) => id.as_str(),
        Version::Current | Version::Null => "null",
    };
    S3Error::from(Code::NoSuchVersion).detail("Key", access.key()).detail("VersionId", version)
}
