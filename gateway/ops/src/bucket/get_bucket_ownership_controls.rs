//! GetBucketOwnershipControls: returns a bucket's Object Ownership setting.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::error::Code;
use cairn_gateway_protocol::xml::XmlDocument;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetBucketOwnershipControls.html>
pub async fn handle(access: BucketAccess, _: GatewayRequest) -> HandlerResult {
    let bucket = access.refresh_bucket().await?;
    let name = bucket.ownership.name().ok_or(Code::OwnershipControlsNotFoundError)?;
    let mut document = XmlDocument::new("OwnershipControls");
    document.open("Rule").text_element("ObjectOwnership", name).close();
    Ok(document.into_response())
}
