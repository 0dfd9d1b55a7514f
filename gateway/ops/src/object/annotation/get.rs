//! GetObjectAnnotation: fetches the version and its annotation in one query, then reads the text.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::error::Code;
use cairn_gateway_protocol::xml::format_http_date;
use cairn_gateway_sse::{self as sse, AnnotationEncryption, DecryptedObject};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, LAST_MODIFIED};
use http::{HeaderValue, Response};

use super::{AnnotationPage, insert_object_version_id, parse_annotation_name};
use crate::object::locate;
use crate::object::response::{insert_checksum_headers, insert_etag};

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetObjectAnnotation.html>
pub async fn handle(access: BucketAccess, request: GatewayRequest) -> HandlerResult {
    let name = parse_annotation_name(&request)?;
    let AnnotationPage { group, object, mut entries, .. } = AnnotationPage::read(&access, name, "", 1, true).await?;
    let (_, annotation) = entries.pop().filter(|(first, _)| first == name).ok_or(Code::NoSuchAnnotation)?;
    let encryption = AnnotationEncryption::unseal_for_stored_object(&access, &object).await?;
    let DecryptedObject { record, bytes, key: data_key, .. } =
        encryption.decrypt_annotation(&access, annotation).await?;
    let mut response = Response::new(
        locate::to_located_range(&record, bytes, data_key)?
            .location
            .into_body(access.gateway().data_path(), group)
            .await?,
    );
    let headers = response.headers_mut();
    headers.insert(CONTENT_LENGTH, record.size.into());
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    headers.insert(LAST_MODIFIED, format_http_date(record.modified_ms));
    insert_etag(&record.etag, headers);
    insert_object_version_id(headers, &access, &object);
    sse::insert_annotation_headers(headers, &object);
    let mode = request.headers.get("x-amz-checksum-mode");
    if let Some(checksum) = &record.checksum
        && mode.is_some_and(|mode| mode.as_bytes().eq_ignore_ascii_case(b"ENABLED"))
    {
        insert_checksum_headers(checksum, None, headers);
    }
    Ok(response)
}
