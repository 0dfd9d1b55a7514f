//! DeletePublicAccessBlock: removes a bucket's Block Public Access settings. Succeeds even if the bucket has none.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_storage_api::meta::record::BucketSetting;

use crate::no_content;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_DeletePublicAccessBlock.html>
pub async fn handle(access: BucketAccess, _: GatewayRequest) -> HandlerResult {
    access.set_bucket_setting(BucketSetting::PublicAccessBlock, None, |_| Ok(())).await?;
    Ok(no_content())
}
