//! GetBucketAbac and PutBucketAbac: control attribute-based access control (ABAC), which lets policies test a bucket's
//! tags.

use axum::body::Body;
use bytes::Bytes;
use cairn_gateway_core::bucket::Bucket;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::gate::abac::check_bucket_tag_keys_distinct;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::{XmlDocument, XmlReader, malformed_xml, set_once};
use cairn_storage_api::meta::record::BucketSetting;
use http::Response;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetBucketAbac.html>
pub async fn get(access: BucketAccess, _: GatewayRequest) -> HandlerResult {
    let status = if access.refresh_bucket().await?.abac { "Enabled" } else { "Disabled" };
    let mut document = XmlDocument::new("AbacStatus");
    document.text_element("Status", status);
    Ok(document.into_response())
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutBucketAbac.html>
pub async fn put(access: BucketAccess, mut request: GatewayRequest) -> HandlerResult {
    let is_enabled = parse_abac_status(&request.read_verified_body(access.gateway()).await?)?;
    let check = |bucket: &Bucket| if is_enabled { check_bucket_tag_keys_distinct(&bucket.tags) } else { Ok(()) };
    access.set_bucket_setting(BucketSetting::Abac, is_enabled.then(Bytes::new), check).await?;
    Ok(Response::new(Body::empty()))
}

/// Fails if ABAC is enabled, because `s3:PutBucketTagging` must not be enough to change tags that control access.
pub(super) fn require_abac_disabled(bucket: &Bucket) -> Result<(), S3Error> {
    let problem = "ABAC is enabled for this bucket: use TagResource and UntagResource to change its tags.";
    if bucket.abac { Err(S3Error::with_message(Code::InvalidRequest, problem)) } else { Ok(()) }
}

fn parse_abac_status(document: &[u8]) -> Result<bool, S3Error> {
    XmlReader::new(document, "AbacStatus")?.parse_with(|reader| {
        let mut is_enabled = None;
        while let Some(name) = reader.enter_next_child()? {
            match (name.as_str(), reader.read_text_and_leave()?.as_str()) {
                ("Status", "Enabled") => set_once(&mut is_enabled, true)?,
                ("Status", "Disabled") => set_once(&mut is_enabled, false)?,
                _ => return Err(malformed_xml()),
            }
        }
        reader.expect_end()?;
        is_enabled.ok_or_else(malformed_xml)
    })
}
