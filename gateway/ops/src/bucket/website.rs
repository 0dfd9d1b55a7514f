//! GetBucketWebsite, PutBucketWebsite and DeleteBucketWebsite: manage a bucket's static website configuration, which
//! the server's website API applies.

use axum::body::Body;
use cairn_gateway_core::gate::Access;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_protocol::error::Code;
use cairn_gateway_protocol::xml::{read_website, write_website};
use cairn_storage_api::meta::record::Setting;
use http::Response;

use crate::no_content;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetBucketWebsite.html>
pub async fn get(access: Access, _: Request) -> Reply {
    let found = access.settings().await?;
    Ok(write_website(found.website.as_ref().ok_or(Code::NoSuchWebsiteConfiguration)?).reply())
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutBucketWebsite.html>
pub async fn put(access: Access, mut request: Request) -> Reply {
    let website = {
        let document = request.read_document(access.gateway()).await?;
        read_website(&document)?
    };
    let value = serde_json::to_vec(&website).map_err(|_| Code::InternalError)?;
    access.set(Setting::Website, Some(value.into()), |_| Ok(())).await?;
    Ok(Response::new(Body::empty()))
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_DeleteBucketWebsite.html>
pub async fn delete(access: Access, _: Request) -> Reply {
    access.set(Setting::Website, None, |_| Ok(())).await?;
    Ok(no_content())
}
