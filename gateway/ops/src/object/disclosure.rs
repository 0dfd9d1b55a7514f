//! Hides the Object Lock headers of GetObject and HeadObject, which need more than the permission to read the object.
//!
//! Source: Amazon S3 API Reference, GetObject and HeadObject.

use cairn_gateway_core::gate::BucketAccess;
use cairn_storage_api::meta::record::{VersionLabel, VersionRecord};
use http::HeaderMap;

/// The Object Lock response headers, grouped by the IAM action required to see them.
const LOCK_HEADERS: [(&str, &[&str]); 2] = [
    ("s3:GetObjectRetention", &["x-amz-object-lock-mode", "x-amz-object-lock-retain-until-date"]),
    ("s3:GetObjectLegalHold", &["x-amz-object-lock-legal-hold"]),
];

/// Removes the Object Lock headers that the caller may not read.
pub fn redact_lock_headers(access: &BucketAccess, object: &VersionRecord, headers: &mut HeaderMap) {
    if object.attributes.label(VersionLabel::Lock).is_none() {
        return;
    }
    for (_, names) in LOCK_HEADERS.into_iter().filter(|(action, _)| !access.is_also_allowed(action, object)) {
        for name in names {
            headers.remove(*name);
        }
    }
}
