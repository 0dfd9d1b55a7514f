//! DeleteObjectAnnotation: permanently deletes an annotation. Succeeds if the annotation does not exist.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::error::Code;
use cairn_storage_api::meta::Rejection;

use super::{AnnotationChange, MAX_ATTEMPTS, insert_object_version_id};
use crate::no_content;
use crate::object::metadata;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_DeleteObjectAnnotation.html>
pub async fn handle(access: BucketAccess, request: GatewayRequest) -> HandlerResult {
    let change = AnnotationChange::parse_and_authorize(&access, &request).await?;
    for _ in 0..MAX_ATTEMPTS {
        let object = change.load_object_checking_etag().await?;
        match access
            .submit_unless_settings_changed(&access.loaded_bucket(), |bucket| change.to_command(bucket, &object, None))
            .await?
        {
            Ok(object) => {
                let mut response = no_content();
                insert_object_version_id(response.headers_mut(), &access, &object);
                return Ok(response);
            }
            Err(Rejection::SourceChanged | Rejection::SettingsChanged) => {}
            Err(rejection) => return Err(metadata::rejection_to_error(rejection, access.key())),
        }
    }
    Err(Code::OperationAborted.into())
}
