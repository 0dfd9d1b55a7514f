//! GetBucketAcl: returns the bucket's ACL, or only the owner's grant if ACLs are disabled.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::acl::Acl;

use crate::acl;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetBucketAcl.html>
pub async fn handle(access: BucketAccess, _: GatewayRequest) -> HandlerResult {
    let bucket = access.refresh_bucket().await?;
    let owner = bucket.entry.owner;
    let owner_acl = Acl::owner_only(owner);
    acl::acl_response(access.gateway(), owner, if bucket.ownership.enables_acls() { &bucket.acl } else { &owner_acl })
        .await
}
