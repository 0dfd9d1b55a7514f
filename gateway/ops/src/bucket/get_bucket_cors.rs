//! GetBucketCors: returns a bucket's CORS rules.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::cors::CorsConfiguration;
use cairn_gateway_protocol::error::Code;
use cairn_gateway_protocol::xml::cors_to_xml;
use cairn_storage_api::meta::record::BucketSetting;

use crate::setting::load_bucket_setting;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetBucketCors.html>
pub async fn handle(access: BucketAccess, _: GatewayRequest) -> HandlerResult {
    let stored_cors = load_bucket_setting(&access, BucketSetting::Cors).await?.ok_or(Code::NoSuchCORSConfiguration)?;
    Ok(cors_to_xml(&CorsConfiguration::decode(&stored_cors)).into_response())
}
