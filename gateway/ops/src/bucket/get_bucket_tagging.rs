//! GetBucketTagging: returns a bucket's tags.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::error::Code;
use cairn_gateway_protocol::tags::TagSet;
use cairn_gateway_protocol::xml::tagging_to_xml;
use cairn_storage_api::meta::record::BucketSetting;

use crate::setting::load_bucket_setting;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetBucketTagging.html>
pub async fn handle(access: BucketAccess, _: GatewayRequest) -> HandlerResult {
    let stored_tags = load_bucket_setting(&access, BucketSetting::Tagging).await?.ok_or(Code::NoSuchTagSet)?;
    Ok(tagging_to_xml(&TagSet::decode(Some(&stored_tags))?).into_response())
}
