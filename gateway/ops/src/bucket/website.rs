//! GetBucketWebsite, PutBucketWebsite and DeleteBucketWebsite: manage a bucket's static website configuration, which
//! the server's website API applies.

use axum::body::Body;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::error::Code;
use cairn_gateway_protocol::xml::{parse_website_xml, website_to_xml};
use cairn_storage_api::meta::record::BucketSetting;
use http::Response;

use crate::no_content;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetBucketWebsite.html>
pub async fn get(access: BucketAccess, _: GatewayRequest) -> HandlerResult {
    let bucket = access.refresh_bucket().await?;
    Ok(website_to_xml(bucket.website.as_ref().ok_or(Code::NoSuchWebsiteConfiguration)?).into_response())
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutBucketWebsite.html>
pub async fn put(access: BucketAccess, mut request: GatewayRequest) -> HandlerResult {
    let website = {
        let document = request.read_verified_body(access.gateway()).await?;
        parse_website_xml(&document)?
    };
    let value = serde_json::to_vec(&website).map_err(|_| Code::InternalError)?;
    access.set_bucket_setting(BucketSetting::Website, Some(value.into()), |_| Ok(())).await?;
    Ok(Response::new(Body::empty()))
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_DeleteBucketWebsite.html>
pub async fn delete(access: BucketAccess, _: GatewayRequest) -> HandlerResult {
    access.set_bucket_setting(BucketSetting::Website, None, |_| Ok(())).await?;
    Ok(no_content())
}
