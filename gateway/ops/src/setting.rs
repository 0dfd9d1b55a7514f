//! Reads a bucket's settings in their stored form.

use bytes::Bytes;
use cairn_gateway_core::gate::Access;
use cairn_gateway_protocol::error::S3Error;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::record::Setting;

/// Fetches the stored value of one bucket setting from the bucket's Raft group.
pub(crate) async fn setting(access: &Access, wanted: Setting) -> Result<Option<Bytes>, S3Error> {
    Ok(access.read(|bucket| queries::BucketSettings { bucket }).await?.1.get(wanted).cloned())
}
