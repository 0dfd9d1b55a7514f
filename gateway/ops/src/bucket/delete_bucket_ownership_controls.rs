//! DeleteBucketOwnershipControls: removes a bucket's Object Ownership setting. As in S3, this enables ACLs and makes
//! the uploader the owner of an object.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::acl::ObjectOwnership;
use cairn_storage_api::meta::record::BucketSetting;

use crate::no_content;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_DeleteBucketOwnershipControls.html>
pub async fn handle(access: BucketAccess, _: GatewayRequest) -> HandlerResult {
    access
        .set_bucket_setting(
            BucketSetting::OwnershipControls,
            ObjectOwnership::Unset.encode_unless_default(),
            |_| Ok(()),
        )
        .await?;
    Ok(no_content())
}
