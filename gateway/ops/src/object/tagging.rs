//! Helpers shared by the object tagging operations.

use cairn_gateway_core::gate::Access;
use cairn_gateway_protocol::error::{self, Code, S3Error};
use cairn_gateway_protocol::operation::Version;
use cairn_gateway_protocol::tags::Tags;
use cairn_storage_api::meta::query::Wanted;
use cairn_storage_api::meta::record::{Label, VersionRecord};
use cairn_storage_api::meta::{Command, Outcome, Rejection};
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
        let expected = object.record.attributes.label(Label::Tags).cloned();
        cairn_gateway_protocol::limits::check_label_change(&object.record.attributes, Label::Tags, value.as_ref())?;
        let command = |bucket| Command::SetLabel {
            bucket,
            key: access.key().to_owned(),
            version: object.record.version,
            label: Label::Tags,
            expected: expected.clone(),
            value: value.clone(),
        };
        match access.command_as(&found, command).await? {
            Ok(Outcome::Done) => {
                version::insert_of(headers, &found, &object.record);
                return Ok(());
            }
            Err(Rejection::SourceChanged | Rejection::SettingsChanged) => {}
            Ok(outcome) => return Err(error::unexpected_response(&outcome)),
            Err(Rejection::NoSuchKey) => return Err(version::missing(access, None).await),
            Err(rejection) => return Err(group::rejected(rejection, access.key())),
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
