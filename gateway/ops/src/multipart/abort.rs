//! AbortMultipartUpload: discards an open upload and its parts.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::error::{Code, no_such_upload};
use cairn_storage_api::meta::Command;

use super::parse_upload_id;
use crate::object::metadata;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_AbortMultipartUpload.html>
pub async fn handle(access: BucketAccess, request: GatewayRequest) -> HandlerResult {
    let upload = parse_upload_id(&request.query)?;
    let command = |bucket| Command::AbortUpload { bucket, key: request.key.clone(), upload };
    match access.submit_command(command).await?.1 {
        Ok(_) => Ok(crate::no_content()),
        Err(rejection) => match metadata::rejection_to_error(rejection, &request.key) {
            error if error.code == Code::NoSuchUpload => Err(no_such_upload(&upload.to_string())),
            error => Err(error),
        },
    }
}
