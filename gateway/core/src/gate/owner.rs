//! Requests that Cairn makes itself because of a bucket's configuration. They run, and are authorized, as the bucket's
//! owner.

use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::RequestedVersion;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::record::{BucketRecord, BucketSetting};
use cairn_storage_base::types::{GroupId, UserId};
use http::HeaderValue;

use super::access::{AccessPurpose, AccessScope};
use super::request_context::AuthorizationContext;
use super::{AuthorizedPass, BucketAccess};
use crate::gateway::Gateway;

/// Returns the buckets that have `setting`, from all metadata groups that respond.
pub async fn list_buckets_with_setting(gateway: &Gateway, setting: BucketSetting) -> Vec<BucketRecord> {
    let mut buckets = Vec::new();
    for group in gateway.client(AuthorizedPass(())).map().metadata_groups() {
        match list_group_buckets_with_setting(gateway, group, setting).await {
            Ok(group_buckets) => buckets.extend(group_buckets),
            Err(error) => tracing::debug!(%group, %error, "failed to list the buckets of a metadata group"),
        }
    }
    buckets
}

async fn list_group_buckets_with_setting(
    gateway: &Gateway,
    group: GroupId,
    setting: BucketSetting,
) -> Result<Vec<BucketRecord>, S3Error> {
    let client = gateway.client(AuthorizedPass(()));
    let ids = client.read(group, queries::BucketsWith { setting }).await?;
    let mut buckets = Vec::new();
    for bucket in ids {
        if let Some((record, _)) = client.read(group, queries::Bucket { bucket }).await? {
            buckets.push(record);
        }
    }
    Ok(buckets)
}

/// Authorizes `actions` on a bucket as its owner.
///
/// # Errors
/// `NoSuchBucket`, or `AccessDenied` if a policy denies an action or another user's bucket has taken the name.
pub async fn authorize_as_owner(
    gateway: &Gateway,
    bucket: &BucketRecord,
    actions: &'static [&'static str],
) -> Result<BucketAccess, S3Error> {
    let caller = gateway.user_by_id(bucket.owner).await?.ok_or(Code::AccessDenied)?;
    let scope =
        AccessScope::new(actions, &bucket.name, "").with_expected_owner(Some(&expected_owner_header(bucket.owner)?));
    BucketAccess::load_and_authorize(gateway, &caller, AuthorizationContext::without_request(None), scope).await
}

/// Authorizes reading one version of an object as its bucket's owner, in order to replicate it. As for GetObject, the
/// object's tags and ACL are evaluated when [`BucketAccess::query_bucket_group`] returns the object.
///
/// # Errors
/// `NoSuchBucket`, or `AccessDenied` if the owner may not read the version, or if a policy denies `s3:GetObject`,
/// `s3:GetObjectVersion` or `s3:GetObjectVersionForReplication`.
pub async fn authorize_replication_read(
    gateway: &Gateway,
    bucket: &BucketRecord,
    key: &str,
    version: RequestedVersion,
) -> Result<BucketAccess, S3Error> {
    let caller = gateway.user_by_id(bucket.owner).await?.ok_or(Code::AccessDenied)?;
    let request_context = AuthorizationContext::without_request(None).for_source_read(version);
    let authorize = |actions| {
        let scope = AccessScope::new(actions, &bucket.name, key).with_purpose(AccessPurpose::Replication(bucket.id));
        Box::pin(BucketAccess::load_and_authorize(gateway, &caller, request_context.clone(), scope))
    };
    match authorize(&["s3:GetObjectVersion"]).await {
        Err(error) if error.code == Code::AccessDenied => authorize(&["s3:GetObjectVersionForReplication"]).await,
        result => result,
    }
}

/// Returns the value of `x-amz-expected-bucket-owner` for `owner`.
pub fn expected_owner_header(owner: UserId) -> Result<HeaderValue, S3Error> {
    HeaderValue::try_from(owner.to_string()).map_err(|_| Code::InternalError.into())
}
