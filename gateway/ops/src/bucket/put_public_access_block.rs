//! PutPublicAccessBlock: replaces a bucket's Block Public Access settings. Omitted settings default to false.

use axum::body::Body;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::error::Code;
use cairn_gateway_protocol::public_access::PublicAccessBlock;
use cairn_gateway_protocol::xml::read_public_access_block;
use cairn_storage_api::meta::record::BucketSetting;
use http::Response;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutPublicAccessBlock.html>
pub async fn handle(access: BucketAccess, mut request: GatewayRequest) -> HandlerResult {
    let block: PublicAccessBlock = {
        let document = request.read_verified_body(access.gateway()).await?;
        read_public_access_block(&document)?
    };
    let value = serde_json::to_vec(&block).map_err(|_| Code::InternalError)?;
    access.set_bucket_setting(BucketSetting::PublicAccessBlock, Some(value.into()), |_| Ok(())).await?;
    Ok(Response::new(Body::empty()))
}
