//! Operations that S3 also rejects: restoring an object that is not archived, and features closed to new accounts.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_core::storage_class;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::query::ByteSelection;

use super::metadata;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_RestoreObject.html>
pub async fn reject_restore(access: BucketAccess, _: GatewayRequest) -> HandlerResult {
    let (_, object) = metadata::load_version(&access, ByteSelection::Nothing).await?;
    Err(S3Error::new(Code::InvalidObjectState)
        .with_detail("StorageClass", storage_class::from_attributes(&object.record.attributes)))
}

/// Rejects SelectObjectContent and GetObjectTorrent with `MethodNotAllowed`, after checking that the object exists.
pub async fn reject_retired_operation(access: BucketAccess, request: GatewayRequest) -> HandlerResult {
    metadata::load_version(&access, ByteSelection::Nothing).await?;
    Err(S3Error::new(Code::MethodNotAllowed)
        .with_detail("Method", request.method.as_str())
        .with_detail("ResourceType", "OBJECT"))
}
