//! PutObjectTagging: replaces all of an object's tags.

use axum::body::Body;
use cairn_gateway_core::gate::Access;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_protocol::tags::Of;
use cairn_gateway_protocol::xml::read_tagging;
use http::Response;

use super::{replica, tagging};

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutObjectTagging.html>
pub async fn handle(access: Access, mut request: Request) -> Reply {
    let tags = {
        let document = request.read_document(access.gateway()).await?;
        read_tagging(&document, Of::Object)?
    };
    let access = access.with_tags(tags.clone()).await?;
    let mut response = Response::new(Body::empty());
    let lineage = replica::lineage_of_change(&access, &request)?;
    tagging::replace(&access, &tags, lineage, response.headers_mut()).await?;
    Ok(response)
}
