//! GetObjectAcl: returns the object's ACL, or only the bucket owner's grant if ACLs are disabled.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::acl::Acl;
use cairn_storage_api::meta::query::ByteSelection;
use cairn_storage_api::meta::record::VersionLabel;

use super::metadata;
use crate::acl;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetObjectAcl.html>
pub async fn handle(access: BucketAccess, _: GatewayRequest) -> HandlerResult {
    let (_, object) = metadata::load_version(&access, ByteSelection::Nothing).await?;
    let bucket = access.loaded_bucket();
    let (owner, label) = match bucket.ownership.enables_acls() {
        true => (object.record.owner, object.record.attributes.label(VersionLabel::Acl)),
        false => (bucket.entry.owner, None),
    };
    acl::acl_response(access.gateway(), owner, &Acl::decode_or_owner_only_if_absent(label, owner)).await
}
