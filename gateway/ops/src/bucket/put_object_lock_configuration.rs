//! PutObjectLockConfiguration: enables Object Lock on a bucket and sets its default retention.

use axum::body::Body;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::lock::read_lock_configuration;
use cairn_storage_api::meta::record::{BucketSetting, Versioning};
use http::Response;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutObjectLockConfiguration.html>
pub async fn handle(access: BucketAccess, mut request: GatewayRequest) -> HandlerResult {
    let lock = {
        let document = request.read_verified_body(access.gateway()).await?;
        read_lock_configuration(&document)?
    };
    access
        .set_bucket_setting(BucketSetting::ObjectLock, Some(lock.encode()), |bucket| match bucket.versioning {
            Versioning::Enabled => Ok(()),
            Versioning::Unversioned | Versioning::Suspended => {
                let problem = "Versioning must be 'Enabled' on the bucket to apply a Object Lock configuration";
                Err(S3Error::with_message(Code::InvalidBucketState, problem))
            }
        })
        .await?;
    Ok(Response::new(Body::empty()))
}
