//! Helpers shared by the object tagging operations.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::limits;
use cairn_gateway_protocol::operation::RequestedVersion;
use cairn_gateway_protocol::tags::TagSet;
use cairn_storage_api::meta::Command;
use cairn_storage_api::meta::lineage::Lineage;
use cairn_storage_api::meta::query::ByteSelection;
use cairn_storage_api::meta::record::{VersionLabel, VersionRecord};
use cairn_storage_api::meta::replication::{ReplicatedMetadata, ReplicationCommand};
use http::{HeaderMap, HeaderName, HeaderValue};

use super::{metadata, replica, version};

const TAGGING_COUNT_HEADER: HeaderName = HeaderName::from_static("x-amz-tagging-count");

/// Maximum attempts when the object changes concurrently.
const MAX_ATTEMPTS: usize = 8;

/// Replaces the tags of the requested object, and adds the version id to the response headers. If the object or the
/// bucket's settings change after authorization, authorizes and tries again. Tags from another site come with a
/// `lineage`, and do not replace later ones.
///
/// # Errors
/// `NoSuchKey`, `NoSuchVersion`, `AccessDenied`, or `OperationAborted` if the object keeps changing.
pub(super) async fn replace_object_tags(
    access: &BucketAccess,
    tags: &TagSet,
    lineage: Option<Lineage>,
    headers: &mut HeaderMap,
) -> Result<(), S3Error> {
    if lineage.is_some() {
        access.authorize_extra_action_on(replica::REPLICATE_OBJECT, access.key()).await?;
    }
    let value = tags.encode_unless_empty();
    for _ in 0..MAX_ATTEMPTS {
        let (_, object) = metadata::load_version(access, ByteSelection::Nothing).await?;
        let bucket_state = access.loaded_bucket();
        let command = |bucket| {
            let key = access.key().to_owned();
            let version = object.record.version;
            let value = value.clone();
            let expected = object.record.attributes.label(VersionLabel::Tags).cloned();
            let Some(Lineage { tags: revision, .. }) = lineage else {
                return Command::SetLabel { bucket, key, version, label: VersionLabel::Tags, expected, value };
            };
            let value = ReplicatedMetadata::Tags { expected, value };
            Command::Replication(Box::new(ReplicationCommand::Merge { bucket, key, version, revision, value }))
        };
        limits::check_label_change_size(&object.record.attributes, VersionLabel::Tags, value.as_ref())?;
        if metadata::try_submit_label_change(access, &bucket_state, command).await? {
            version::insert_version_id_if_versioned(headers, &bucket_state, &object.record);
            return Ok(());
        }
    }
    Err(Code::OperationAborted.into())
}

/// Returns whether the caller may read the object's tags, in addition to the action that was already authorized.
pub fn may_read_tags(access: &BucketAccess, version: &RequestedVersion, object: &VersionRecord) -> bool {
    let action = match version {
        RequestedVersion::Current => "s3:GetObjectTagging",
        RequestedVersion::Null | RequestedVersion::Id(_) => "s3:GetObjectVersionTagging",
    };
    access.is_also_allowed(action, object)
}

/// Adds `x-amz-tagging-count` if the caller may read the object's tags.
pub fn insert_tag_count_if_readable(
    access: &BucketAccess,
    version: &RequestedVersion,
    object: &VersionRecord,
    headers: &mut HeaderMap,
) {
    let Some(label) = object.attributes.label(VersionLabel::Tags) else { return };
    if may_read_tags(access, version, object)
        && let Ok(tags) = TagSet::decode(Some(label))
    {
        headers.insert(TAGGING_COUNT_HEADER, HeaderValue::from(tags.len()));
    }
}

#[cfg(test)]
#[path = "tagging_test.rs"]
mod tests;
