//! GetObject: fetches the object's metadata and the location of its bytes in one query, then streams the bytes.

use cairn_gateway_core::encryption::Customer;
use cairn_gateway_core::gate::Access;
use cairn_gateway_core::request::{Reply, Request};
use cairn_storage_api::meta::query::{Wanted, WantedBytes};
use cairn_storage_base::types::now_ms;

use super::overrides::HeaderOverrides;
use super::response::{RequestedBytes, ServedBytes, build_response};
use super::{conditions, disclosure, group, lineage, locate, range, tagging};

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetObject.html>
///
/// Conditions are evaluated before any data is read.
pub async fn handle(access: Access, request: Request) -> Reply {
    let overrides = HeaderOverrides::from_request(&request, access.gateway().has_minio_defaults())?;
    let gateway = access.gateway();
    let mut asked = RequestedBytes::from_request(&request)?;
    let customer = Customer::from_headers(&request.headers, || access.is_confidential())?;
    let get = |wanted| group::open(&access, wanted, customer.as_ref());
    let wanted = match asked {
        RequestedBytes::Whole => Wanted::All,
        RequestedBytes::Range(wanted) => wanted,
        RequestedBytes::Part(number) => Wanted::Part(number),
    };
    let (mut entry, mut object) = get(wanted).await?;
    conditions::check_read_conditions(&request.headers, &object.record, now_ms())?;
    if matches!(asked, RequestedBytes::Range(_)) && !conditions::range_applies(&request.headers, &object.record) {
        // `If-Range` does not match, so the client's partial copy is stale: return the whole object.
        asked = RequestedBytes::Whole;
        (entry, object) = get(Wanted::All).await?;
        conditions::check_read_conditions(&request.headers, &object.record, now_ms())?;
    }
    if let RequestedBytes::Range(wanted) = asked
        && range::is_suffix_of_empty_object(wanted, object.record.size)
    {
        let given = ServedBytes { span: None, part: None };
        let mut response = build_response(&request, &access.found(), &object.record, RequestedBytes::Whole, &given);
        overrides.apply(response.headers_mut())?;
        disclosure::hide_lock(&access, &object.record, response.headers_mut());
        return Ok(response);
    }
    if object.bytes == WantedBytes::Unsatisfiable {
        return Err(asked.unsatisfiable(&request, &object.record));
    }
    let found = locate::find(&object.record, object.bytes, object.key)?;
    let given = ServedBytes { span: found.span, part: found.part };
    let mut response = build_response(&request, &access.found(), &object.record, asked, &given);
    overrides.apply(response.headers_mut())?;
    disclosure::hide_lock(&access, &object.record, response.headers_mut());
    lineage::insert(&access, &request.headers, &object.record, response.headers_mut());
    tagging::insert_count(&access, &request.version, &object.record, response.headers_mut());
    *response.body_mut() = found.place.open(gateway.data(), entry.group).await?;
    Ok(response)
}
