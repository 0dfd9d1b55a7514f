//! GetBucketPolicy: returns the policy exactly as it was uploaded.

use axum::body::Body;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::error::Code;
use cairn_storage_api::meta::record::BucketSetting;
use http::{HeaderValue, Response, header};

use crate::setting::load_bucket_setting;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetBucketPolicy.html>
pub async fn handle(access: BucketAccess, _: GatewayRequest) -> HandlerResult {
    let text = load_bucket_setting(&access, BucketSetting::Policy).await?.ok_or(Code::NoSuchBucketPolicy)?;
    let mut response = Response::new(Body::from(text));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Ok(response)
}
