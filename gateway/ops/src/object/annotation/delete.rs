//! DeleteObjectAnnotation: permanently deletes an annotation. Succeeds if the annotation does not exist.

use cairn_gateway_core::gate::Access;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_protocol::error::Code;
use cairn_storage_api::meta::Rejection;

use super::{ATTEMPTS, Change, insert_version};
use crate::no_content;
use crate::object::group;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_DeleteObjectAnnotation.html>
pub async fn handle(access: Access, request: Request) -> Reply {
    let change = Change::admit(&access, &request).await?;
    for _ in 0..ATTEMPTS {
        let object = change.object().await?;
        match access.submit_under(&access.found(), |bucket| change.command(bucket, &object, None)).await? {
            Ok(object) => {
                let mut response = no_content();
                insert_version(response.headers_mut(), &access, &object);
                return Ok(response);
            }
            Err(Rejection::SourceChanged | Rejection::SettingsChanged) => {}
            Err(rejection) => return Err(group::rejected(rejection, access.key())),
        }
    }
    Err(Code::OperationAborted.into())
}
