//! GetObjectAttributes: returns selected attributes of an object, including its parts.

use std::collections::BTreeSet;

use cairn_gateway_core::bucket::Bucket;
use cairn_gateway_core::encryption::CustomerKey;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_core::storage_class;
use cairn_gateway_protocol::error::{Code, S3Error, record_lost_race_error};
use cairn_gateway_protocol::xml::{XmlDocument, format_http_date};
use cairn_gateway_sse as sse;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::queries::ObjectPartsPage;
use cairn_storage_api::meta::query::{ByteSelection, ObjectPart};
use cairn_storage_api::meta::record::VersionRecord;
use http::HeaderMap;
use http::header::LAST_MODIFIED;

use super::response::write_checksum;
use super::{metadata, version};

/// Maximum parts per response.
const MAX_PARTS: u32 = 1_000;

/// Maximum attempts when the object changes between the query for its metadata and the query for its parts.
const MAX_ATTEMPTS: usize = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ObjectAttribute {
    ETag,
    Checksum,
    ObjectParts,
    StorageClass,
    ObjectSize,
}

/// The requested page of parts: up to `max_parts` parts with numbers above `after`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct PartsPageRequest {
    after: u16,
    max_parts: u32,
}

/// One page of an object's parts.
struct AttributePartsPage {
    page: PartsPageRequest,
    parts: Vec<ObjectPart>,
    is_truncated: bool,
    total: u16,
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetObjectAttributes.html>
pub async fn handle(access: BucketAccess, request: GatewayRequest) -> HandlerResult {
    let selector = request.version.to_selector()?;
    let requested = parse_requested_attributes(&request.headers)?;
    let page = PartsPageRequest::from_headers(&request.headers)?;
    let customer_key = CustomerKey::from_headers(&request.headers, || access.is_transport_confidential())?;
    for _ in 0..MAX_ATTEMPTS {
        let (_, object) = metadata::load_and_unseal(&access, ByteSelection::Nothing, customer_key.as_ref()).await?;
        let record = object.record;
        if !requested.contains(&ObjectAttribute::ObjectParts) || record.etag.parts.is_none() {
            return Ok(build_response(&requested, &access.loaded_bucket(), &record, None));
        }
        // Request one extra part, because a metadata query need not support a limit of zero.
        let key = || access.key().to_owned();
        let query = |bucket| queries::ObjectParts {
            bucket,
            key: key(),
            which: selector,
            after: page.after,
            limit: page.max_parts + 1,
        };
        if let Some(ObjectPartsPage {
            record: reread_record,
            page: queries::ListingPage { entries: mut parts, more },
            total,
        }) = access.query_bucket_group(query).await?.1
            && reread_record.version == record.version
        {
            parts.iter_mut().for_each(|part| sse::decrypt_or_clear_checksum(object.key.as_ref(), &mut part.checksum));
            let parts = AttributePartsPage::new(page, parts, more, total);
            return Ok(build_response(&requested, &access.loaded_bucket(), &record, Some(parts)));
        }
    }
    Err(record_lost_race_error(None))
}

impl PartsPageRequest {
    fn from_headers(headers: &HeaderMap) -> Result<Self, S3Error> {
        let max_parts = parse_number_header(headers, "x-amz-max-parts")?.unwrap_or(MAX_PARTS).min(MAX_PARTS);
        let after = parse_number_header(headers, "x-amz-part-number-marker")?.unwrap_or(0);
        Ok(Self { after: u16::try_from(after).unwrap_or(u16::MAX), max_parts })
    }
}

impl AttributePartsPage {
    fn new(page: PartsPageRequest, mut parts: Vec<ObjectPart>, more: bool, total: u16) -> Self {
        let max_parts = usize::try_from(page.max_parts).unwrap_or(usize::MAX);
        let more = more || parts.len() > max_parts;
        parts.truncate(max_parts);
        Self { page, parts, is_truncated: more, total }
    }
}

/// Parses `x-amz-object-attributes`, a comma-separated list that may be spread over several headers.
fn parse_requested_attributes(headers: &HeaderMap) -> Result<BTreeSet<ObjectAttribute>, S3Error> {
    const ATTRIBUTES_HEADER: &str = "x-amz-object-attributes";
    let mut requested = BTreeSet::new();
    let lists = headers.get_all(ATTRIBUTES_HEADER).iter().map(|value| value.to_str().unwrap_or("?"));
    for name in lists.flat_map(|list| list.split(',')).map(str::trim).filter(|name| !name.is_empty()) {
        requested.insert(match name {
            "ETag" => ObjectAttribute::ETag,
            "Checksum" => ObjectAttribute::Checksum,
            "ObjectParts" => ObjectAttribute::ObjectParts,
            "StorageClass" => ObjectAttribute::StorageClass,
            "ObjectSize" => ObjectAttribute::ObjectSize,
            other => {
                return Err(S3Error::with_message(Code::InvalidArgument, "Invalid attribute name specified.")
                    .with_detail("ArgumentName", ATTRIBUTES_HEADER)
                    .with_detail("ArgumentValue", other));
            }
        });
    }
    if requested.is_empty() {
        let message =
            "The x-amz-object-attributes header specifying the attributes to be retrieved is either missing or empty";
        return Err(
            S3Error::with_message(Code::InvalidArgument, message).with_detail("ArgumentName", ATTRIBUTES_HEADER)
        );
    }
    Ok(requested)
}

fn parse_number_header(headers: &HeaderMap, name: &'static str) -> Result<Option<u32>, S3Error> {
    let Some(value) = headers.get(name) else { return Ok(None) };
    let number = value.to_str().ok().and_then(|text| text.trim().parse::<u64>().ok());
    match number {
        Some(number) => Ok(Some(u32::try_from(number).unwrap_or(u32::MAX))),
        None => Err(S3Error::with_message(
            Code::InvalidArgument,
            format!("The value of {name} must be a non-negative integer."),
        )
        .with_detail("ArgumentName", name)
        .with_detail("ArgumentValue", String::from_utf8_lossy(value.as_bytes()))),
    }
}

fn build_response(
    requested: &BTreeSet<ObjectAttribute>,
    bucket: &Bucket,
    record: &VersionRecord,
    parts: Option<AttributePartsPage>,
) -> http::Response<axum::body::Body> {
    let mut document = XmlDocument::new("GetObjectAttributesResponse");
    for attribute in requested {
        match (attribute, &record.checksum, &parts) {
            // This is the only response in which S3 omits the ETag's quotes.
            (ObjectAttribute::ETag, ..) => {
                document.display_element("ETag", record.etag);
            }
            (ObjectAttribute::Checksum, Some(checksum), _) => {
                document.open("Checksum");
                // This is the only response in which a composite checksum has no part count.
                write_checksum(&mut document, checksum, None, true);
                document.close();
            }
            (ObjectAttribute::ObjectParts, _, Some(parts)) => write_parts(&mut document, parts),
            (ObjectAttribute::StorageClass, ..) => {
                document.text_element("StorageClass", storage_class::from_attributes(&record.attributes));
            }
            (ObjectAttribute::ObjectSize, ..) => {
                document.display_element("ObjectSize", record.size);
            }
            (ObjectAttribute::Checksum, None, _) | (ObjectAttribute::ObjectParts, _, None) => {}
        }
    }
    let mut response = document.into_response();
    response.headers_mut().insert(LAST_MODIFIED, format_http_date(record.modified_ms));
    version::insert_version_id_if_versioned(response.headers_mut(), bucket, record);
    response
}

fn write_parts(document: &mut XmlDocument, parts: &AttributePartsPage) {
    let next = parts.parts.last().map_or(parts.page.after, |part| part.number);
    document
        .open("ObjectParts")
        .display_element("IsTruncated", parts.is_truncated)
        .display_element("MaxParts", parts.page.max_parts)
        .display_element("NextPartNumberMarker", next)
        .display_element("PartNumberMarker", parts.page.after);
    for part in &parts.parts {
        document.open("Part").display_element("PartNumber", part.number).display_element("Size", part.size);
        if let Some(checksum) = &part.checksum {
            write_checksum(document, checksum, None, false);
        }
        document.close();
    }
    document.display_element("PartsCount", parts.total).close();
}

#[cfg(test)]
mod tests {

    use http::{HeaderName, HeaderValue};

    use super::*;

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.append(HeaderName::from_static(name), HeaderValue::from_static(value));
        }
        headers
    }

    #[test]
    fn attributes_come_in_one_header_or_several() {
        let both = headers(&[("x-amz-object-attributes", "ETag, ObjectSize"), ("x-amz-object-attributes", "Checksum")]);
        assert_eq!(
            parse_requested_attributes(&both).unwrap(),
            [ObjectAttribute::ETag, ObjectAttribute::Checksum, ObjectAttribute::ObjectSize].into()
        );
        for wrong in [headers(&[]), headers(&[("x-amz-object-attributes", "ETag,Colour")])] {
            assert_eq!(parse_requested_attributes(&wrong).unwrap_err().code, Code::InvalidArgument);
        }
    }

    #[test]
    fn a_page_of_parts_is_bounded() {
        assert_eq!(
            PartsPageRequest::from_headers(&headers(&[])).unwrap(),
            PartsPageRequest { after: 0, max_parts: 1_000 }
        );
        let request_headers = headers(&[("x-amz-max-parts", "5000"), ("x-amz-part-number-marker", "99999999")]);
        assert_eq!(
            PartsPageRequest::from_headers(&request_headers).unwrap(),
            PartsPageRequest { after: u16::MAX, max_parts: 1_000 }
        );
        assert!(PartsPageRequest::from_headers(&headers(&[("x-amz-max-parts", "-1")])).is_err());
    }

    #[test]
    fn a_page_is_truncated_to_the_requested_size() {
        let part = |number| ObjectPart { number, size: 1, checksum: None };
        let parts =
            AttributePartsPage::new(PartsPageRequest { after: 3, max_parts: 1 }, vec![part(4), part(5)], false, 6);
        assert!(parts.is_truncated);
        let mut document = XmlDocument::without_namespace("R");
        write_parts(&mut document, &parts);
        let xml = document.finish();
        assert!(xml.contains("<IsTruncated>true</IsTruncated><MaxParts>1</MaxParts><NextPartNumberMarker>4<"));
        assert!(xml.contains("<Part><PartNumber>4</PartNumber><Size>1</Size></Part><PartsCount>6</PartsCount>"));
    }
}
