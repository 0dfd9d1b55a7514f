//! Multipart upload operations, one per file.

pub mod abort;
pub mod complete;
pub mod create;
pub mod list_parts;
pub mod list_uploads;
pub mod upload_part;
pub mod upload_part_copy;

mod assemble;
mod checksum;
mod condition;
#[cfg(test)]
mod flow_test;
mod part;
mod recompute;
mod replace;

use std::sync::Arc;

use cairn_gateway_core::gate::{BucketAccess, upload};
use cairn_gateway_protocol::error::{Code, S3Error, no_such_upload};
use cairn_gateway_protocol::params::RequestParams;
use cairn_storage_api::meta::query::UploadState;
use cairn_storage_api::meta::record::{DirectoryEntry, UploadRecord, VersionLabel};
use cairn_storage_base::types::UploadId;

/// Parses the `uploadId` query parameter.
///
/// # Errors
/// `NoSuchUpload` if the id is malformed.
fn parse_upload_id(query: &RequestParams) -> Result<UploadId, S3Error> {
    let text = query.get("uploadId").unwrap_or_default();
    text.parse().map_err(|_| no_such_upload(text))
}

/// Fetches an open upload and checks that the caller may add parts to it.
///
/// # Errors
/// `NoSuchUpload` if the upload is unknown or completed; `AccessDenied`.
async fn load_and_authorize_open_upload(
    access: &BucketAccess,
    id: UploadId,
) -> Result<(Arc<DirectoryEntry>, UploadRecord), S3Error> {
    match upload::fetch_upload_state(access, id).await? {
        (entry, UploadState::Open(upload)) => {
            access.authorize_adding_to_upload(&upload)?;
            // No quota limits the parts of a replacement, and only its initiator is known to be an importer.
            if upload.attributes.label(VersionLabel::Replaces).is_some()
                && upload::upload_initiator(&upload) != access.caller().id
            {
                return Err(Code::AccessDenied.into());
            }
            Ok((entry, *upload))
        }
        (_, UploadState::Unknown | UploadState::Completed(_)) => Err(no_such_upload(&id.to_string())),
    }
}
