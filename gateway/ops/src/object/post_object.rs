//! PostObject: upload from an HTML form. The form is converted to PutObject headers before authorization.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::error::{Code, S3Error};

use super::put_object;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/RESTObjectPOST.html>
pub async fn handle(access: BucketAccess, request: GatewayRequest) -> HandlerResult {
    if access.key().is_empty() {
        access.refresh_bucket().await?;
        let problem = "Bucket POST must be of the enclosure-type multipart/form-data";
        return Err(S3Error::with_message(Code::PreconditionFailed, problem).with_detail("Condition", problem));
    }
    put_object::handle(access, request).await
}
