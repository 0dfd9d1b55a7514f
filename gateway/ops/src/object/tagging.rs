//! Helpers shared by the object tagging operations.

use cairn_gateway_core::gate::Access;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::limits;
use cairn_gateway_protocol::operation::Version;
use cairn_gateway_protocol::tags::Tags;
use cairn_storage_api::meta::Command;
use cairn_storage_api::meta::lineage::Lineage;
use cairn_storage_api::meta::query::Wanted;
use cairn_storage_api::meta::record::{Label, VersionRecord};
use cairn_storage_api::meta::replication::{Metadata, ReplicationCommand};
use http::{HeaderMap, HeaderName, HeaderValue};

use super::{group, replica, version};

const COUNT: HeaderName = HeaderName::from_static("x-amz-tagging-count");

/// Maximum attempts when the object changes concurrently.
const ATTEMPTS: usize = 8;

/// Replaces the tags of the requested object, and adds the version id to the response headers. If the object or the
/// bucket's settings change after authorization, authorizes and tries again. Tags from another site come with a
/// `lineage`, and do not replace later ones.
///
/// # Errors
/// `NoSuchKey`, `NoSuchVersion`, `AccessDenied`, or `OperationAborted` if the object keeps changing.
pub(super) async fn replace(
    access: &Access,
    tags: &Tags,
    lineage: Option<Lineage>,
    headers: &mut HeaderMap,
) -> Result<(), S3Error> {
    if lineage.is_some() {
        access.also(replica::REPLICATE_OBJECT, access.key()).await?;
    }
    let value = tags.encode();
    for _ in 0..ATTEMPTS {
        let (_, object) = group::get(access, Wanted::Nothing).await?;
        let found = access.found();
        let command = |bucket| {
            let (key, version, value) = (access.key().to_owned(), object.record.version, value.clone());
            let expected = object.record.attributes.label(Label::Tags).cloned();
            let Some(Lineage { tags: revision, .. }) = lineage else {
                return Command::SetLabel { bucket, key, version, label: Label::Tags, expected, value };
            };
            let value = Metadata::Tags { expected, value };
            Command::Replication(Box::new(ReplicationCommand::Merge { bucket, key, version, revision, value }))
        };
        limits::check_label_change(&object.record.attributes, Label::Tags, value.as_ref())?;
        if group::submit_change(access, &found, command).await? {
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
