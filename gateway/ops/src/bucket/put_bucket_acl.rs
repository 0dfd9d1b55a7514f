//! PutBucketAcl: replaces a bucket's ACL. If ACLs are disabled, only an ACL that gives the bucket owner sole control is
//! accepted.

use axum::body::Body;
use cairn_gateway_core::bucket::Bucket;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::acl::RequestedAcl;
use cairn_storage_api::meta::record::BucketSetting;
use http::Response;

use crate::acl;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutBucketAcl.html>
pub async fn handle(mut access: BucketAccess, mut request: GatewayRequest) -> HandlerResult {
    let (requested_acl, claimed_owner) = acl::read_requested_acl(&access, &mut request).await?;
    access.reauthorize_with_acl(&requested_acl).await?;
    let bucket = access.refresh_bucket().await?;
    let owner = bucket.entry.owner;
    if !bucket.ownership.enables_acls() {
        acl::check_owner_only_acl(&access, &requested_acl, claimed_owner.as_deref()).await?;
        return Ok(Response::new(Body::empty()));
    }
    let new_acl = acl::build_acl(&requested_acl, claimed_owner.as_deref(), owner, owner)?;
    access.gateway().check_grantees_exist(&new_acl).await?;
    let value = new_acl.encode_unless_default(owner);
    let requested_acl = RequestedAcl::Grants(new_acl);
    access
        .set_bucket_setting(BucketSetting::Acl, value, |bucket: &Bucket| bucket.check_acl_may_be_set(&requested_acl))
        .await?;
    Ok(Response::new(Body::empty()))
}
