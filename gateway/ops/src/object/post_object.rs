//! PostObject: upload from an HTML form. The form is converted to PutObject headers before authorization.

use cairn_gateway_core::gate::Access;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_protocol::error::{Code, S3Error};

use super::put_object;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/RESTObjectPOST.html>
pub async fn handle(access: Access, request: Request) -> Reply {
    if access.key().is_empty() {
        access.settings().await?;
        let problem = "Bucket POST must be of the enclosure-type multipart/form-data";
        return Err(S3Error::with(Code::PreconditionFailed, problem).detail("Condition", problem));
    }
    put_object::handle(access, request).await
}
