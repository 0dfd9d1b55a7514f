//! GetPublicAccessBlock: returns a bucket's Block Public Access settings.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::error::Code;
use cairn_gateway_protocol::xml::XmlDocument;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetPublicAccessBlock.html>
pub async fn handle(access: BucketAccess, _: GatewayRequest) -> HandlerResult {
    let block = access.refresh_bucket().await?.block.ok_or(Code::NoSuchPublicAccessBlockConfiguration)?;
    let mut document = XmlDocument::new("PublicAccessBlockConfiguration");
    document
        .display_element("BlockPublicAcls", block.block_public_acls)
        .display_element("IgnorePublicAcls", block.ignore_public_acls)
        .display_element("BlockPublicPolicy", block.block_public_policy)
        .display_element("RestrictPublicBuckets", block.restrict_public_buckets);
    Ok(document.into_response())
}
