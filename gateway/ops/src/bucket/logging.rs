//! GetBucketLogging and PutBucketLogging: configure a bucket's server access logging.

use std::sync::Arc;

use axum::body::Body;
use cairn_gateway_core::bucket::logging::LoggingConfiguration;
use cairn_gateway_core::gate::{self, BucketAccess};
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::acl::RequestedAcl;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::record::BucketSetting;
use cairn_storage_base::types::now_ms;
use http::{HeaderMap, Response};

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetBucketLogging.html>
pub async fn get(access: BucketAccess, _: GatewayRequest) -> HandlerResult {
    Ok(LoggingConfiguration::to_xml(access.refresh_bucket().await?.logging.as_ref()).into_response())
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutBucketLogging.html>
///
/// Logs are written as the bucket's owner, so the caller must also be allowed to write to the target bucket.
pub async fn put(access: BucketAccess, mut request: GatewayRequest) -> HandlerResult {
    let logging = {
        let document = request.read_verified_body(access.gateway()).await?;
        LoggingConfiguration::parse(&document)?
    };
    if let Some(logging) = &logging {
        // A sample log key to authorize against.
        let key = logging.log_object_key(access.directory_entry(), logging.partition_day(now_ms()), now_ms(), "0");
        let grants = logging
            .log_object_acl(access.directory_entry().owner)
            .map(|acl| acl.to_grant_headers())
            .unwrap_or_default();
        let requested_acl = RequestedAcl::from_headers(&grants)?;
        // Policies may have conditions on the grant headers.
        Arc::make_mut(&mut request.headers).extend(grants);
        let target = gate::authorize_delivery_target(&access, &logging.bucket, &key, &request, HeaderMap::new()).await;
        let Some(target) = target.ok().filter(|target| target.bucket_owner() == access.bucket_owner()) else {
            return Err(S3Error::from(Code::InvalidTargetBucketForLogging).with_detail("TargetBucket", &logging.bucket));
        };
        target.authorize_new_object_acl(&requested_acl).await?;
    }
    let value = logging.as_ref().map(LoggingConfiguration::encode).transpose()?;
    access.set_bucket_setting(BucketSetting::Logging, value, |_| Ok(())).await?;
    // Refresh the cached settings so that this gateway starts logging now. Other gateways start with the next request
    // for which they check the settings.
    access.refresh_bucket().await?;
    Ok(Response::new(Body::empty()))
}
