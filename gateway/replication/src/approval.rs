//! Decides whether a bucket may be sent to a destination with the target's keys, which reach further than its owner.
//!
//! A destination that is not [approved](cairn_gateway_core::replication::Targets::approves) must belong to the source's
//! owner. Owners are compared by their random ids, which only root can copy to another cluster.

use std::time::Duration;

use anyhow::Result;
use cairn_gateway_core::gate::EXPECTED_OWNER;
use cairn_gateway_core::gate::owner::expected_owner;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_remote::{S3Request, Store, code_of, is_permanent};
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::record::{BucketRecord, Setting};
use cairn_storage_api::meta::replication::{Configuration, Destination};
use cairn_storage_base::types::{GroupId, UserId};
use http::Method;

use crate::route::Shared;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether `bucket` may write to the destination regardless of who owns that.
pub(crate) async fn is_approved(
    shared: &Shared,
    group: GroupId,
    bucket: &BucketRecord,
    to: &Destination,
) -> Result<bool, S3Error> {
    let is_roots = shared.gateway.user_by_id(bucket.owner).await?.is_some_and(|owner| owner.is_root());
    let settings = shared.client.read(group, queries::BucketSettings { bucket: bucket.id }).await?;
    let rules = settings.get(Setting::Replication).and_then(|value| Configuration::decode(value)).unwrap_or_default();
    Ok(shared.targets().approves(bucket, is_roots, &rules, to))
}

/// Whether the target proves that `owner` owns the destination. Many stores ignore `x-amz-expected-bucket-owner`, so the
/// target must also refuse a wrong owner.
///
/// # Errors
/// The target is unavailable, does not accept its keys, or lacks the bucket.
pub(crate) async fn has_owner(store: &Store, to: &Destination, owner: UserId) -> Result<bool> {
    Ok(accepts_owner(store, to, owner).await? && !accepts_owner(store, to, UserId::random()).await?)
}

/// Sends a listing, because the response to a HEAD has no error code.
async fn accepts_owner(store: &Store, to: &Destination, owner: UserId) -> Result<bool> {
    let query = vec![("list-type", "2".to_owned()), ("max-keys", "1".to_owned())];
    let mut request = S3Request { method: Method::GET, bucket: &to.bucket, query, ..S3Request::default() };
    request.headers.insert(EXPECTED_OWNER, expected_owner(owner)?);
    let mut result = store.send_once(&request, Vec::new(), RESPONSE_TIMEOUT).await;
    if result.as_ref().err().and_then(code_of) == Some("AuthorizationHeaderMalformed") {
        result = store.send_once(&request, Vec::new(), RESPONSE_TIMEOUT).await;
    }
    match result {
        Ok(_) => Ok(true),
        Err(error) if code_of(&error) == Some("AccessDenied") || is_permanent(&error) => Ok(false),
        Err(error) => Err(error),
    }
}
