//! Decides whether a bucket may be sent to a destination with the target's keys, which reach further than its owner.
//!
//! A destination that is not [approved](cairn_gateway_core::replication::ReplicationTargets::is_destination_approved) must belong to the source's
//! owner. Owners are compared by their random ids, which only root can copy to another cluster.

use std::time::Duration;

use anyhow::Result;
use cairn_gateway_core::gate::EXPECTED_OWNER_HEADER;
use cairn_gateway_core::gate::owner::expected_owner_header;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_remote::{RemoteRequest, RemoteStore, is_permanent, s3_error_code};
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::record::{BucketRecord, BucketSetting};
use cairn_storage_api::meta::replication::{ReplicationConfig, ReplicationDestination};
use cairn_storage_base::types::{GroupId, UserId};
use http::Method;

use crate::route::SenderContext;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether `bucket` may write to the destination regardless of who owns that.
pub(crate) async fn fetch_is_destination_approved(
    context: &SenderContext,
    group: GroupId,
    bucket: &BucketRecord,
    destination: &ReplicationDestination,
) -> Result<bool, S3Error> {
    let is_owned_by_root = context.gateway.user_by_id(bucket.owner).await?.is_some_and(|owner| owner.is_root());
    let settings = context.client.read(group, queries::BucketSettings { bucket: bucket.id }).await?;
    let rules =
        settings.get(BucketSetting::Replication).and_then(|value| ReplicationConfig::decode(value)).unwrap_or_default();
    Ok(context.targets().is_destination_approved(bucket, is_owned_by_root, &rules, destination))
}

/// Whether the target proves that `owner` owns the destination. Many stores ignore `x-amz-expected-bucket-owner`, so the
/// target must also refuse a wrong owner.
///
/// # Errors
/// The target is unavailable, does not accept its keys, or lacks the bucket.
pub(crate) async fn probe_destination_owned_by(
    store: &RemoteStore,
    destination: &ReplicationDestination,
    owner: UserId,
) -> Result<bool> {
    Ok(probe_accepts_expected_owner(store, destination, owner).await?
        && !probe_accepts_expected_owner(store, destination, UserId::random()).await?)
}

/// Sends a listing, because the response to a HEAD has no error code.
async fn probe_accepts_expected_owner(
    store: &RemoteStore,
    destination: &ReplicationDestination,
    owner: UserId,
) -> Result<bool> {
    let query = vec![("list-type", "2".to_owned()), ("max-keys", "1".to_owned())];
    let mut request =
        RemoteRequest { method: Method::GET, bucket: &destination.bucket, query, ..RemoteRequest::default() };
    request.headers.insert(EXPECTED_OWNER_HEADER, expected_owner_header(owner)?);
    let mut result = store.send_once(&request, Vec::new(), RESPONSE_TIMEOUT).await;
    if result.as_ref().err().and_then(s3_error_code) == Some("AuthorizationHeaderMalformed") {
        result = store.send_once(&request, Vec::new(), RESPONSE_TIMEOUT).await;
    }
    match result {
        Ok(_) => Ok(true),
        Err(error) if s3_error_code(&error) == Some("AccessDenied") || is_permanent(&error) => Ok(false),
        Err(error) => Err(error),
    }
}
