//! PutBucketOwnershipControls: sets whether ACLs are enabled, and who owns objects uploaded by other users.

use axum::body::Body;
use cairn_gateway_core::bucket::Bucket;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::acl::{Acl, ObjectOwnership};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::{invalid_element_error, read_object_ownership};
use cairn_storage_api::meta::record::BucketSetting;
use http::Response;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutBucketOwnershipControls.html>
pub async fn handle(access: BucketAccess, mut request: GatewayRequest) -> HandlerResult {
    let ownership = {
        let document = request.read_verified_body(access.gateway()).await?;
        ObjectOwnership::from_name(&read_object_ownership(&document)?)
            .ok_or_else(|| invalid_element_error("ObjectOwnership"))?
    };
    access
        .set_bucket_setting(BucketSetting::OwnershipControls, ownership.encode_unless_default(), |bucket| {
            check_ownership_change(ownership, bucket)
        })
        .await?;
    Ok(Response::new(Body::empty()))
}

/// Allows disabling ACLs only if the bucket ACL has no grants besides the owner's. Object ACLs are kept but ignored.
fn check_ownership_change(ownership: ObjectOwnership, bucket: &Bucket) -> Result<(), S3Error> {
    let is_owner_only = bucket.acl == Acl::owner_only(bucket.entry.owner);
    if ownership.enables_acls() || !bucket.ownership.enables_acls() || is_owner_only {
        return Ok(());
    }
    Err(Code::InvalidBucketAclWithObjectOwnership.into())
}
