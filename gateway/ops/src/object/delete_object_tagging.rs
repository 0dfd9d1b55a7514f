//! DeleteObjectTagging: removes all of an object's tags.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::tags::TagSet;

use super::{replica, tagging};
use crate::no_content;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_DeleteObjectTagging.html>
pub async fn handle(access: BucketAccess, request: GatewayRequest) -> HandlerResult {
    let mut response = no_content();
    let lineage = replica::parse_change_lineage(&access, &request)?;
    tagging::replace_object_tags(&access, &TagSet::default(), lineage, response.headers_mut()).await?;
    Ok(response)
}
