//! DeleteObjectTagging: removes all of an object's tags.

use cairn_gateway_core::gate::Access;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_protocol::tags::Tags;

use super::{replica, tagging};
use crate::no_content;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_DeleteObjectTagging.html>
pub async fn handle(access: Access, request: Request) -> Reply {
    let mut response = no_content();
    let lineage = replica::lineage_of_change(&access, &request)?;
    tagging::replace(&access, &Tags::default(), lineage, response.headers_mut()).await?;
    Ok(response)
}
