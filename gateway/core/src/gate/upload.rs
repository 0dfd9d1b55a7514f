//! Looks up multipart uploads, whose initiators have rights of their own.

use std::sync::Arc;

use cairn_gateway_protocol::error::S3Error;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::query::UploadState;
use cairn_storage_api::meta::record::{DirectoryEntry, Label, UploadRecord};
use cairn_storage_base::types::{UploadId, UserId};

use crate::gate::Access;

/// Fetches the state of an upload.
pub async fn upload(access: &Access, upload: UploadId) -> Result<(Arc<DirectoryEntry>, UploadState), S3Error> {
    access.read(|bucket| queries::Upload { bucket, key: access.key().to_owned(), upload }).await
}

/// Returns the user who initiated an upload.
pub fn initiator(upload: &UploadRecord) -> UserId {
    let id = upload.attributes.label(Label::Initiator).and_then(|id| <[u8; 16]>::try_from(&**id).ok());
    id.map_or(upload.owner, UserId)
}
