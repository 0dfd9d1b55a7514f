//! PutObjectTagging: replaces all of an object's tags.

use axum::body::Body;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::tags::TaggedResource;
use cairn_gateway_protocol::xml::parse_tagging_xml;
use http::Response;

use super::{replica, tagging};

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutObjectTagging.html>
pub async fn handle(access: BucketAccess, mut request: GatewayRequest) -> HandlerResult {
    let tags = {
        let document = request.read_verified_body(access.gateway()).await?;
        parse_tagging_xml(&document, TaggedResource::Object)?
    };
    let access = access.reauthorized_with_tags(tags.clone()).await?;
    let mut response = Response::new(Body::empty());
    let lineage = replica::parse_change_lineage(&access, &request)?;
    tagging::replace_object_tags(&access, &tags, lineage, response.headers_mut()).await?;
    Ok(response)
}
