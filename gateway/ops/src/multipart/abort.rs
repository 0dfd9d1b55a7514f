//! AbortMultipartUpload: discards an open upload and its parts.

use cairn_gateway_core::gate::Access;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_protocol::error::{Code, no_such_upload};
use cairn_storage_api::meta::Command;

use super::upload_id;
use crate::object::group;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_AbortMultipartUpload.html>
pub async fn handle(access: Access, request: Request) -> Reply {
    let upload = upload_id(&request.query)?;
    let command = |bucket| Command::AbortUpload { bucket, key: request.key.clone(), upload };
    match access.submit(command).await?.1 {
        Ok(_) => Ok(crate::no_content()),
        Err(rejection) => match group::rejected(rejection, &request.key) {
            error if error.code == Code::NoSuchUpload => Err(no_such_upload(&upload.to_string())),
            error => Err(error),
        },
    }
}
