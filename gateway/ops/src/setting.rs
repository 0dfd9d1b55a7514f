//! Reads a bucket's settings in their stored form.

use bytes::Bytes;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_protocol::error::S3Error;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::record::BucketSetting;

/// Fetches the stored value of one bucket setting from the bucket's Raft group.
pub(crate) async fn load_bucket_setting(
    access: &BucketAccess,
    setting: BucketSetting,
) -> Result<Option<Bytes>, S3Error> {
    Ok(access.query_bucket_group(|bucket| queries::BucketSettings { bucket }).await?.1.get(setting).cloned())
}
