//! DeleteBucketTagging: removes all of a bucket's tags.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_storage_api::meta::record::BucketSetting;

use super::abac;
use crate::no_content;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_DeleteBucketTagging.html>
pub async fn handle(access: BucketAccess, _: GatewayRequest) -> HandlerResult {
    access.set_bucket_setting(BucketSetting::Tagging, None, abac::require_abac_disabled).await?;
    Ok(no_content())
}
