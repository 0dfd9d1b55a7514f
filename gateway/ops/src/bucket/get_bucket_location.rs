//! GetBucketLocation: returns the bucket's region. As in S3, the value is empty for us-east-1.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::xml::XmlDocument;

use super::require_bucket_record;

pub async fn handle(access: BucketAccess, _: GatewayRequest) -> HandlerResult {
    let record = require_bucket_record(&access).await?;
    let mut document = XmlDocument::new("LocationConstraint");
    if record.region != "us-east-1" {
        document.write_text(&record.region);
    }
    Ok(document.into_response())
}
