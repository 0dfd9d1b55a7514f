//! Looks up multipart uploads, whose initiators have rights of their own.

use std::sync::Arc;

use cairn_gateway_protocol::error::S3Error;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::query::UploadState;
use cairn_storage_api::meta::record::{DirectoryEntry, UploadRecord, VersionLabel};
use cairn_storage_base::types::{UploadId, UserId};

use crate::gate::BucketAccess;

/// Fetches the state of an upload.
pub async fn fetch_upload_state(
    access: &BucketAccess,
    upload: UploadId,
) -> Result<(Arc<DirectoryEntry>, UploadState), S3Error> {
    access.query_bucket_group(|bucket| queries::Upload { bucket, key: access.key().to_owned(), upload }).await
}

/// Returns the user who initiated an upload.
pub fn upload_initiator(upload: &UploadRecord) -> UserId {
    let id = upload.attributes.label(VersionLabel::Initiator).and_then(|id| <[u8; 16]>::try_from(&**id).ok());
    id.map_or(upload.owner, UserId)
}
