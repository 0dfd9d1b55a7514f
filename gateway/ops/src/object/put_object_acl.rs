//! PutObjectAcl: replaces an object's ACL. If ACLs are disabled, only an ACL that gives the bucket owner sole control
//! is accepted.

use axum::body::Body;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::acl::RequestedAcl;
use cairn_gateway_protocol::error::Code;
use cairn_storage_api::meta::query::ByteSelection;
use cairn_storage_api::meta::record::VersionLabel;
use http::Response;

use super::metadata;
use crate::acl;

/// Maximum attempts when the object is replaced concurrently.
const MAX_ATTEMPTS: usize = 4;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutObjectAcl.html>
pub async fn handle(mut access: BucketAccess, mut request: GatewayRequest) -> HandlerResult {
    let (requested_acl, claimed_owner) = acl::read_requested_acl(&access, &mut request).await?;
    access.reauthorize_with_acl(&requested_acl).await?;
    for _ in 0..MAX_ATTEMPTS {
        let (_, object) = metadata::load_version(&access, ByteSelection::Nothing).await?;
        let bucket = access.loaded_bucket();
        if !bucket.ownership.enables_acls() {
            acl::check_owner_only_acl(&access, &requested_acl, claimed_owner.as_deref()).await?;
            return Ok(Response::new(Body::empty()));
        }
        let owner = object.record.owner;
        let new_acl = acl::build_acl(&requested_acl, claimed_owner.as_deref(), owner, bucket.entry.owner)?;
        access.gateway().check_grantees_exist(&new_acl).await?;
        let value = new_acl.encode_unless_default(owner);
        bucket.check_acl_may_be_set(&RequestedAcl::Grants(new_acl))?;
        if metadata::compare_and_set_label(&access, &bucket, &object.record, VersionLabel::Acl, value).await? {
            return Ok(Response::new(Body::empty()));
        }
    }
    Err(Code::OperationAborted.into())
}
