//! DeleteBucketCors: removes a bucket's CORS rules, which disables cross-origin access.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_storage_api::meta::record::BucketSetting;

use crate::no_content;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_DeleteBucketCors.html>
pub async fn handle(access: BucketAccess, _: GatewayRequest) -> HandlerResult {
    access.set_bucket_setting(BucketSetting::Cors, None, |_| Ok(())).await?;
    Ok(no_content())
}
