//! PutBucketTagging: replaces all of a bucket's tags. An empty set is equivalent to DeleteBucketTagging.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::tags::TaggedResource;
use cairn_gateway_protocol::xml::parse_tagging_xml;
use cairn_storage_api::meta::record::BucketSetting;

use super::abac;
use crate::no_content;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutBucketTagging.html>
pub async fn handle(access: BucketAccess, mut request: GatewayRequest) -> HandlerResult {
    let tags = {
        let document = request.read_verified_body(access.gateway()).await?;
        parse_tagging_xml(&document, TaggedResource::Bucket)?
    };
    access.set_bucket_setting(BucketSetting::Tagging, tags.encode_unless_empty(), abac::require_abac_disabled).await?;
    Ok(no_content())
}
