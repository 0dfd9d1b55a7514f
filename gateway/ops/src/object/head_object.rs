//! HeadObject: returns GetObject's headers without the body. Reads no chunks.

use cairn_gateway_core::encryption::CustomerKey;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::error;
use cairn_gateway_protocol::lineage::{
    CONTENT_ETAG_HEADER, FIND_COPY_HEADER, READ_CONTENT_ETAG_HEADER, insert_header, parse_lineage_header,
};
use cairn_storage_api::meta::query::{ByteSelection, LocatedBytes};
use cairn_storage_base::types::now_ms;

use super::overrides::HeaderOverrides;
use super::response::{RequestedBytes, ServedBytes, build_object_response_head};
use super::{conditions, disclosure, lineage, metadata, range, replica, tagging};

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_HeadObject.html>
pub async fn handle(access: BucketAccess, request: GatewayRequest) -> HandlerResult {
    if let Some(selection) =
        parse_lineage_header(&request.headers, FIND_COPY_HEADER)?.filter(|_| lineage::orders_by_lineage(&access))
    {
        return Box::pin(lineage::handle_find_copy(&access, selection)).await;
    }
    let overrides = HeaderOverrides::from_request(&request, access.gateway().has_minio_defaults())?;
    let mut requested = RequestedBytes::from_request(&request)?;
    let selection = match requested {
        RequestedBytes::Part(number) => ByteSelection::PartHead(number),
        RequestedBytes::Whole | RequestedBytes::Range(_) => ByteSelection::Nothing,
    };
    let customer_key = CustomerKey::from_headers(&request.headers, || access.is_transport_confidential())?;
    let mode = request.headers.get("x-amz-checksum-mode");
    let object = match mode.is_some_and(|mode| mode.as_bytes().eq_ignore_ascii_case(b"enabled")) {
        true => metadata::load_and_unseal(&access, selection, customer_key.as_ref()).await?.1,
        false => metadata::load_and_unseal_metadata(&access, selection, customer_key.as_ref()).await?,
    };
    let record = object.record;
    conditions::check_read_conditions(&request.headers, &record, now_ms())?;
    if let RequestedBytes::Range(selection) = requested
        && (!conditions::range_applies(&request.headers, &record)
            || range::is_suffix_of_empty_object(selection, record.size))
    {
        requested = RequestedBytes::Whole;
    }
    let served = match (requested, object.bytes) {
        (RequestedBytes::Whole, _) => {
            ServedBytes { span: range::resolve_range(ByteSelection::All, record.size), part: None }
        }
        (RequestedBytes::Range(selection), _) => match range::resolve_range(selection, record.size) {
            Some(span) => ServedBytes { span: Some(span), part: None },
            None => return Err(requested.unsatisfiable_error(&request, &record)),
        },
        (
            RequestedBytes::Part(_),
            LocatedBytes::Inline { first, last, part, .. } | LocatedBytes::Chunks { first, last, part, .. },
        ) => ServedBytes { span: (first <= last).then_some((first, last)), part },
        (RequestedBytes::Part(_), LocatedBytes::Unsatisfiable) => {
            return Err(requested.unsatisfiable_error(&request, &record));
        }
        (RequestedBytes::Part(_), bytes @ LocatedBytes::Nothing) => return Err(error::log_unexpected_response(&bytes)),
    };
    let mut response = build_object_response_head(&request, &access.loaded_bucket(), &record, requested, &served);
    overrides.apply(response.headers_mut())?;
    disclosure::redact_lock_headers(&access, &record, response.headers_mut());
    lineage::insert_lineage_if_requested(&access, &request.headers, &record, response.headers_mut());
    tagging::insert_tag_count_if_readable(&access, &request.version, &record, response.headers_mut());
    // This costs a query for each part, so only an importer may request it.
    if request.headers.contains_key(READ_CONTENT_ETAG_HEADER)
        && lineage::should_include_lineage(&access, &request.headers)
        && replica::authorize_import(&access, &request).is_ok()
        && let Some(etag) = Box::pin(lineage::query_content_etag(&access, &record)).await?
    {
        insert_header(response.headers_mut(), CONTENT_ETAG_HEADER, etag);
    }
    Ok(response)
}
