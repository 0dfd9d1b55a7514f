//! GetObject: fetches the object's metadata and the location of its bytes in one query, then streams the bytes.

use cairn_gateway_core::encryption::CustomerKey;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_storage_api::meta::query::{ByteSelection, LocatedBytes};
use cairn_storage_base::types::now_ms;

use super::overrides::HeaderOverrides;
use super::response::{RequestedBytes, ServedBytes, build_object_response_head};
use super::{conditions, disclosure, lineage, locate, metadata, range, tagging};

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetObject.html>
///
/// Conditions are evaluated before any data is read.
pub async fn handle(access: BucketAccess, request: GatewayRequest) -> HandlerResult {
    let overrides = HeaderOverrides::from_request(&request, access.gateway().has_minio_defaults())?;
    let gateway = access.gateway();
    let mut requested = RequestedBytes::from_request(&request)?;
    let customer_key = CustomerKey::from_headers(&request.headers, || access.is_transport_confidential())?;
    let load_object = |selection| metadata::load_and_unseal(&access, selection, customer_key.as_ref());
    let selection = match requested {
        RequestedBytes::Whole => ByteSelection::All,
        RequestedBytes::Range(selection) => selection,
        RequestedBytes::Part(number) => ByteSelection::Part(number),
    };
    let (mut entry, mut object) = load_object(selection).await?;
    conditions::check_read_conditions(&request.headers, &object.record, now_ms())?;
    if matches!(requested, RequestedBytes::Range(_)) && !conditions::range_applies(&request.headers, &object.record) {
        // `If-Range` does not match, so the client's partial copy is stale: return the whole object.
        requested = RequestedBytes::Whole;
        (entry, object) = load_object(ByteSelection::All).await?;
        conditions::check_read_conditions(&request.headers, &object.record, now_ms())?;
    }
    if let RequestedBytes::Range(selection) = requested
        && range::is_suffix_of_empty_object(selection, object.record.size)
    {
        let served = ServedBytes { span: None, part: None };
        let mut response = build_object_response_head(
            &request,
            &access.loaded_bucket(),
            &object.record,
            RequestedBytes::Whole,
            &served,
        );
        overrides.apply(response.headers_mut())?;
        disclosure::redact_lock_headers(&access, &object.record, response.headers_mut());
        return Ok(response);
    }
    if object.bytes == LocatedBytes::Unsatisfiable {
        return Err(requested.unsatisfiable_error(&request, &object.record));
    }
    let located = locate::to_located_range(&object.record, object.bytes, object.key)?;
    let served = ServedBytes { span: located.span, part: located.part };
    let mut response =
        build_object_response_head(&request, &access.loaded_bucket(), &object.record, requested, &served);
    overrides.apply(response.headers_mut())?;
    disclosure::redact_lock_headers(&access, &object.record, response.headers_mut());
    lineage::insert_lineage_if_requested(&access, &request.headers, &object.record, response.headers_mut());
    tagging::insert_tag_count_if_readable(&access, &request.version, &object.record, response.headers_mut());
    *response.body_mut() = located.location.into_body(gateway.data_path(), entry.group).await?;
    Ok(response)
}
