//! GetBucketPolicyStatus: returns whether the bucket's policy or ACL makes it public (S3 User Guide, "The meaning of
//! public").

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::xml::XmlDocument;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetBucketPolicyStatus.html>
pub async fn handle(access: BucketAccess, _: GatewayRequest) -> HandlerResult {
    let bucket = access.refresh_bucket().await?;
    let is_ignored = bucket.block.is_some_and(|block| block.ignore_public_acls);
    let by_acl = bucket.ownership.enables_acls() && !is_ignored && bucket.acl.is_public();
    let mut document = XmlDocument::new("PolicyStatus");
    document.display_element("IsPublic", bucket.is_public || by_acl);
    Ok(document.into_response())
}
