//! GetBucketLogging and PutBucketLogging: whether requests to a bucket are logged, and where.

use std::sync::Arc;

use axum::body::Body;
use cairn_storage::meta::record::Setting;
use cairn_storage::types::now_ms;
use http::{HeaderMap, Response};

use crate::access_log::Logging;
use crate::acl::Asked;
use crate::error::{Code, S3Error};
use crate::gate::{self, Access};
use crate::request::{Reply, Request};

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetBucketLogging.html>
pub async fn get(access: Access, _: Request) -> Reply {
    Ok(Logging::write(access.settings().await?.logging.as_ref()).reply())
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutBucketLogging.html>
///
/// Logs are put in the name of the bucket's owner, and so only where the caller could put them, too.
pub async fn put(access: Access, mut request: Request) -> Reply {
    let logging = {
        let document = request.read_document(access.gateway()).await?;
        Logging::parse(&document)?
    };
    if let Some(logging) = &logging {
        // One of those that there will be.
        let key = logging.key(access.entry(), logging.day(now_ms()), now_ms(), "0");
        let grants = logging.acl(access.entry().owner).map(|acl| acl.headers()).unwrap_or_default();
        let asked = Asked::from_headers(&grants)?;
        // Policies may ask for these.
        Arc::make_mut(&mut request.headers).extend(grants);
        let target = gate::admit_to_target(&access, (&logging.bucket, &key), &request, HeaderMap::new()).await;
        let Some(target) = target.ok().filter(|target| target.owner() == access.owner()) else {
            return Err(S3Error::from(Code::InvalidTargetBucketForLogging).detail("TargetBucket", &logging.bucket));
        };
        target.admit_acl(&asked).await?;
    }
    let value = logging.as_ref().map(Logging::encode).transpose()?;
    access.set(Setting::Logging, value, |_| Ok(())).await?;
    // This gateway logs from now on, and the others with the next request that they look at.
    access.settings().await?;
    Ok(Response::new(Body::empty()))
}
