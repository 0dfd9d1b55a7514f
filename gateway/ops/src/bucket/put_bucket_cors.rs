//! PutBucketCors: sets a bucket's CORS rules.

use axum::body::Body;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::error::Code;
use cairn_gateway_protocol::xml::parse_cors_xml;
use cairn_storage_api::meta::record::BucketSetting;
use http::Response;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutBucketCors.html>
pub async fn handle(access: BucketAccess, mut request: GatewayRequest) -> HandlerResult {
    let cors = {
        let document = request.read_verified_body(access.gateway()).await?;
        parse_cors_xml(&document)?
    };
    let value = serde_json::to_vec(&cors).map_err(|_| Code::InternalError)?;
    access.set_bucket_setting(BucketSetting::Cors, Some(value.into()), |_| Ok(())).await?;
    Ok(Response::new(Body::empty()))
}
