//! HeadObject: returns GetObject's headers without the body. Reads no chunks.

use cairn_gateway_core::encryption::Customer;
use cairn_gateway_core::gate::Access;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_protocol::error;
use cairn_gateway_protocol::lineage::{FIND_COPY, from_header};
use cairn_storage_api::meta::query::{Wanted, WantedBytes};
use cairn_storage_base::types::now_ms;

use super::overrides::HeaderOverrides;
use super::response::{RequestedBytes, ServedBytes, build_response};
use super::{conditions, disclosure, group, lineage, range, tagging};

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_HeadObject.html>
pub async fn handle(access: Access, request: Request) -> Reply {
    if let Some(wanted) = from_header(&request.headers, FIND_COPY)?.filter(|_| lineage::is_ordered(&access)) {
        return Box::pin(lineage::find_copy(&access, wanted)).await;
    }
    let overrides = HeaderOverrides::from_request(&request, access.gateway().has_minio_defaults())?;
    let mut asked = RequestedBytes::from_request(&request)?;
    let wanted = match asked {
        RequestedBytes::Part(number) => Wanted::PartHead(number),
        RequestedBytes::Whole | RequestedBytes::Range(_) => Wanted::Nothing,
    };
    let customer = Customer::from_headers(&request.headers, || access.is_confidential())?;
    let mode = request.headers.get("x-amz-checksum-mode");
    let object = match mode.is_some_and(|mode| mode.as_bytes().eq_ignore_ascii_case(b"enabled")) {
        true => group::open(&access, wanted, customer.as_ref()).await?.1,
        false => group::open_metadata(&access, wanted, customer.as_ref()).await?,
    };
    let record = object.record;
    conditions::check_read_conditions(&request.headers, &record, now_ms())?;
    if let RequestedBytes::Range(wanted) = asked
        && (!conditions::range_applies(&request.headers, &record)
            || range::is_suffix_of_empty_object(wanted, record.size))
    {
        asked = RequestedBytes::Whole;
    }
    let given = match (asked, object.bytes) {
        (RequestedBytes::Whole, _) => ServedBytes { span: range::resolve(Wanted::All, record.size), part: None },
        (RequestedBytes::Range(wanted), _) => match range::resolve(wanted, record.size) {
            Some(span) => ServedBytes { span: Some(span), part: None },
            None => return Err(asked.unsatisfiable(&request, &record)),
        },
        (
            RequestedBytes::Part(_),
            WantedBytes::Inline { first, last, part, .. } | WantedBytes::Chunks { first, last, part, .. },
        ) => ServedBytes { span: (first <= last).then_some((first, last)), part },
        (RequestedBytes::Part(_), WantedBytes::Unsatisfiable) => return Err(asked.unsatisfiable(&request, &record)),
        (RequestedBytes::Part(_), bytes @ WantedBytes::Nothing) => return Err(error::unexpected_response(&bytes)),
    };
    let mut response = build_response(&request, &access.found(), &record, asked, &given);
    overrides.apply(response.headers_mut())?;
    disclosure::hide_lock(&access, &record, response.headers_mut());
    lineage::insert(&access, &request.headers, &record, response.headers_mut());
    tagging::insert_count(&access, &request.version, &record, response.headers_mut());
    Ok(response)
}
