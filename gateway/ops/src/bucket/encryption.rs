//! GetBucketEncryption, PutBucketEncryption and DeleteBucketEncryption: manage a bucket's default encryption.

use axum::body::Body;
use cairn_gateway_core::encryption::{BucketEncryption, DefaultEncryptionKind};
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::error::Code;
use cairn_storage_api::meta::record::BucketSetting;
use http::Response;

use crate::no_content;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetBucketEncryption.html>
pub async fn get(access: BucketAccess, _: GatewayRequest) -> HandlerResult {
    let configured = access.refresh_bucket().await?.encryption.clone();
    let server_default = BucketEncryption { kind: DefaultEncryptionKind::S3, blocks_customers: false };
    let encryption = configured.or_else(|| access.gateway().settings().encrypt.then_some(server_default));
    Ok(encryption.ok_or(Code::ServerSideEncryptionConfigurationNotFoundError)?.to_xml().into_response())
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutBucketEncryption.html>
pub async fn put(access: BucketAccess, mut request: GatewayRequest) -> HandlerResult {
    let encryption = {
        let document = request.read_verified_body(access.gateway()).await?;
        BucketEncryption::parse(&document)?
    };
    access.set_bucket_setting(BucketSetting::Encryption, Some(encryption.encode()?), |_| Ok(())).await?;
    Ok(Response::new(Body::empty()))
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_DeleteBucketEncryption.html>
pub async fn delete(access: BucketAccess, _: GatewayRequest) -> HandlerResult {
    access.set_bucket_setting(BucketSetting::Encryption, None, |_| Ok(())).await?;
    Ok(no_content())
}
