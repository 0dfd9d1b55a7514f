//! ListObjectAnnotations: lists a version's annotations in byte order of their names.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::checksum;
use cairn_gateway_protocol::error::Code;
use cairn_gateway_protocol::params::parse_capped_page_limit;
use cairn_gateway_protocol::xml::XmlDocument;
use cairn_storage_api::meta::query::{ListFrom, LocatedObject};
use cairn_storage_api::meta::record::MAX_ANNOTATION_NAME_LEN;

use super::{AnnotationPage, insert_object_version_id, is_printable};
use crate::token;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_ListObjectAnnotations.html>
pub async fn handle(access: BucketAccess, request: GatewayRequest) -> HandlerResult {
    let prefix = request.query.get("annotation-prefix");
    let token = request.query.get("continuation-token");
    if prefix.is_some_and(|prefix| prefix.len() > MAX_ANNOTATION_NAME_LEN || !is_printable(prefix)) {
        return Err(Code::InvalidPrefix.into());
    }
    let after = match token.map(token::decode_continuation_token).transpose()? {
        Some(ListFrom::AfterKey(name) | ListFrom::AfterPrefix(name)) => name,
        Some(ListFrom::Start) | None => String::new(),
    };
    let limit = parse_capped_page_limit(&request.query, "max-annotation-results")?;
    let page = AnnotationPage::read(&access, prefix.unwrap_or_default(), &after, limit, false).await?;

    let mut document = XmlDocument::new("ListObjectAnnotationsOutput");
    document.open("Annotations");
    for (name, LocatedObject { record, .. }) in &page.entries {
        let algorithm = record.checksum.as_ref().map(|checksum| checksum::algorithm_name(checksum.algorithm));
        document
            .open("AnnotationEntry")
            .text_element("AnnotationName", name)
            .time_element("LastModified", record.modified_ms);
        document
            .etag_element("ETag", record.etag)
            .optional_element("ChecksumAlgorithm", algorithm)
            .display_element("Size", record.size)
            .close();
    }
    let last = page.entries.last().filter(|_| page.is_truncated);
    let next = last.map(|(name, _)| token::encode_continuation_token(&ListFrom::AfterKey(name.clone())));
    document
        .close()
        .text_element("Bucket", access.bucket_name())
        .text_element("Key", access.key())
        .optional_element("AnnotationPrefix", prefix);
    document.display_element("MaxAnnotationResults", limit).display_element("AnnotationCount", page.entries.len());
    document.optional_element("ContinuationToken", token).optional_element("NextContinuationToken", next.as_deref());
    let mut response = document.into_response();
    insert_object_version_id(response.headers_mut(), &access, &page.object);
    Ok(response)
}
