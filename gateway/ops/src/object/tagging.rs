//! Helpers shared by the object tagging operations.

use cairn_gateway_core::gate::Access;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::Version;
use cairn_gateway_protocol::tags::Tags;
use cairn_storage_api::meta::query::Wanted;
use cairn_storage_api::meta::record::{Label, VersionRecord};
use http::{HeaderMap, HeaderName, HeaderValue};

use super::{group, version};

const COUNT: HeaderName = HeaderName::from_static("x-amz-tagging-count");

/// Maximum attempts when the object changes concurrently.
const ATTEMPTS: usize = 8;

/// Replaces the tags of the requested object, and adds the version id to the response headers. If the object or the
/// bucket's settings change after authorization, authorizes and tries again.
///
/// # Errors
/// `NoSuchKey`, `NoSuchVersion`, `AccessDenied`, or `OperationAborted` if the object keeps changing.
pub async fn replace(access: &Access, tags: &Tags, headers: &mut HeaderMap) -> Result<(), S3Error> {
    let value = tags.encode();
    for _ in 0..ATTEMPTS {
        let (_, object) = group::get(access, Wanted::Nothing).await?;
        let found = access.found();
        if group::set_label(access, &found, &object.record, Label::Tags, value.clone()).await? {
            version::insert_of(headers, &found, &object.record);
            return Ok(());
        }
    }
    Err(Code::OperationAborted.into())
}

/// Returns whether the caller may read the object's tags, in addition to the action that was already authorized.
pub fn may_read(access: &Access, version: &Version, object: &VersionRecord) -> bool {
    let action = match version {
        Version::Current => "s3:GetObjectTagging",
        Version::Null | Version::Id(_) => "s3:GetObjectVersionTagging",
    };
    access.may_also(action, object)
}

/// Adds `x-amz-tagging-count` if the caller may read the object's tags.
pub fn insert_count(access: &Access, version: &Version, object: &VersionRecord, headers: &mut HeaderMap) {
    let Some(label) = object.attributes.label(Label::Tags) else { return };
    if may_read(access, version, object)
        && let Ok(tags) = Tags::decode(Some(label))
    {
        headers.insert(COUNT, HeaderValue::from(tags.len()));
    }
}

#[cfg(test)]
#[path = "tagging_test.rs"]
mod tests;
