//! GetBucketLogging and PutBucketLogging: configure a bucket's server access logging.

use std::sync::Arc;

use axum::body::Body;
use cairn_gateway_core::bucket::logging::Logging;
use cairn_gateway_core::gate::{self, Access};
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_protocol::acl::Asked;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::record::Setting;
use cairn_storage_base::types::now_ms;
use http::{HeaderMap, Response};

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetBucketLogging.html>
pub async fn get(access: Access, _: Request) -> Reply {
    Ok(Logging::write(access.settings().await?.logging.as_ref()).reply())
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutBucketLogging.html>
///
/// Logs are written as the bucket's owner, so the caller must also be allowed to write to the target bucket.
pub async fn put(access: Access, mut request: Request) -> Reply {
    let logging = {
        let document = request.read_document(access.gateway()).await?;
        Logging::parse(&document)?
    };
    if let Some(logging) = &logging {
        // A sample log key to authorize against.
        let key = logging.key(access.entry(), logging.day(now_ms()), now_ms(), "0");
        let grants = logging.acl(access.entry().owner).map(|acl| acl.headers()).unwrap_or_default();
        let asked = Asked::from_headers(&grants)?;
        // Policies may have conditions on the grant headers.
        Arc::make_mut(&mut request.headers).extend(grants);
        let target = gate::authorize_delivery_target(&access, &logging.bucket, &key, &request, HeaderMap::new()).await;
        let Some(target) = target.ok().filter(|target| target.owner() == access.owner()) else {
            return Err(S3Error::from(Code::InvalidTargetBucketForLogging).detail("TargetBucket", &logging.bucket));
        };
        target.admit_acl(&asked).await?;
    }
    let value = logging.as_ref().map(Logging::encode).transpose()?;
    access.set(Setting::Logging, value, |_| Ok(())).await?;
    // Refresh the cached settings so that this gateway starts logging now. Other gateways start with the next request
    // for which they check the settings.
    access.settings().await?;
    Ok(Response::new(Body::empty()))
}
