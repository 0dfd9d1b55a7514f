//! Bucket lookup for anonymous requests. It is rate-limited, because anyone can request any name.

use std::sync::Arc;

use cairn_gateway_protocol::error::{Code, S3Error, no_such_bucket};

use crate::bucket::Bucket;
use crate::gateway::Gateway;

/// Maximum length of a bucket name, in bytes. Longer names are never looked up or cached.
pub(super) const MAX_BUCKET_NAME_LEN: usize = 63;

/// Looks up a bucket for an anonymous request, and briefly caches the absence of a missing one.
pub(super) async fn load_bucket_caching_absence(gateway: &Gateway, bucket_name: &str) -> Result<Arc<Bucket>, S3Error> {
    let result = Bucket::load_by_name(gateway, bucket_name).await;
    if result.as_ref().is_err_and(|error| error.code == Code::NoSuchBucket) {
        gateway.cache_missing_bucket(bucket_name);
    }
    result
}

/// Looks up a bucket for a browser's unsigned request, such as a CORS preflight. The result is at most one second old,
/// unless the lookup rate limit has been reached.
///
/// # Errors
/// `NoSuchBucket`, `SlowDown`, or an error if a metadata group is unavailable.
pub async fn get_or_load_bucket_rate_limited(gateway: &Gateway, bucket_name: &str) -> Result<Arc<Bucket>, S3Error> {
    if bucket_name.len() > MAX_BUCKET_NAME_LEN {
        return Err(no_such_bucket(bucket_name));
    }
    match gateway.cached_bucket(bucket_name) {
        Some(cached) if cached.is_fresh() || !gateway.admit_anonymous_reload() => return Ok(cached),
        None if !gateway.admit_anonymous_lookup(bucket_name)? => return Err(Code::SlowDown.into()),
        _ => {}
    }
    load_bucket_caching_absence(gateway, bucket_name).await
}
