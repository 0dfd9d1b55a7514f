//! GetBucketVersioning: returns a bucket's versioning status, which is omitted if the bucket was never versioned.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::xml::XmlDocument;
use cairn_storage_api::meta::record::Versioning;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetBucketVersioning.html>
pub async fn handle(access: BucketAccess, _: GatewayRequest) -> HandlerResult {
    let status = match access.refresh_bucket().await?.versioning {
        Versioning::Unversioned => None,
        Versioning::Enabled => Some("Enabled"),
        Versioning::Suspended => Some("Suspended"),
    };
    let mut document = XmlDocument::new("VersioningConfiguration");
    document.optional_element("Status", status);
    Ok(document.into_response())
}
