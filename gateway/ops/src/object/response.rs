//! Code shared by GetObject and HeadObject: selects the requested bytes and builds the response headers.

use axum::body::Body;
use cairn_gateway_core::bucket::Bucket;
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_core::{encryption, storage_class};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::RequestedVersion;
use cairn_gateway_protocol::params::RequestParams;
use cairn_gateway_protocol::url_encoding::push_url_encoded;
use cairn_gateway_protocol::xml::{MAX_PARTS, XmlDocument, format_http_date};
use cairn_gateway_protocol::{attributes, checksum, lock, replica};
use cairn_storage_api::meta::lifecycle::{self, LifecycleClock};
use cairn_storage_api::meta::query::{ByteSelection, SelectedPart};
use cairn_storage_api::meta::record::{Checksum, ChecksumKind, ETag, VersionLabel, VersionRecord};
use http::header::{ACCEPT_RANGES, CONTENT_LENGTH, CONTENT_RANGE, ETAG, HeaderName, LAST_MODIFIED, RANGE};
use http::{HeaderMap, HeaderValue, Response, StatusCode};

use super::conditions::quote_etag;
use super::range::{ByteSpan, format_content_range, parse_range};
use super::version;

const CHECKSUM_MODE: HeaderName = HeaderName::from_static("x-amz-checksum-mode");
const CHECKSUM_TYPE: HeaderName = HeaderName::from_static("x-amz-checksum-type");
const EXPIRATION: HeaderName = HeaderName::from_static("x-amz-expiration");
const PARTS_COUNT: HeaderName = HeaderName::from_static("x-amz-mp-parts-count");

/// The day length (24 hours) used to compute the lifecycle expiration and abort dates that are reported to clients.
const LIFECYCLE_CALENDAR: LifecycleClock = LifecycleClock { now_ms: 0, day_ms: 24 * 60 * 60 * 1000 };

/// The bytes that a request selects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestedBytes {
    Whole,
    /// A byte range: `ByteSelection::From`, `ByteSelection::Between` or `ByteSelection::Suffix`.
    Range(ByteSelection),
    Part(u16),
}

impl RequestedBytes {
    /// Parses the `Range` header and the `partNumber` parameter.
    ///
    /// # Errors
    /// `InvalidArgument` for an invalid part number, `InvalidRequest` if both a part and a range are requested.
    pub fn from_request(request: &GatewayRequest) -> Result<Self, S3Error> {
        let range = request.headers.get(RANGE);
        match (request.query.get("partNumber"), range) {
            (Some(_), Some(_)) => Err(S3Error::with_message(
                Code::InvalidRequest,
                "Cannot specify both Range header and partNumber query parameter",
            )),
            (Some(_), None) => Ok(Self::Part(parse_part_number(&request.query)?)),
            (None, range) => {
                Ok(range.and_then(|range| parse_range(range.to_str().ok()?)).map_or(Self::Whole, Self::Range))
            }
        }
    }

    /// Returns the error for a range or part that the object does not have.
    pub fn unsatisfiable_error(self, request: &GatewayRequest, record: &VersionRecord) -> S3Error {
        let size = record.size;
        match self {
            Self::Part(number) => no_such_part_error(number, record),
            Self::Whole | Self::Range(_) => {
                let range = request.headers.get(RANGE).and_then(|range| range.to_str().ok()).unwrap_or_default();
                let error = S3Error::from(Code::InvalidRange)
                    .with_detail("RangeRequested", range)
                    .with_detail("ActualObjectSize", size.to_string());
                match HeaderValue::try_from(format!("bytes */{size}")) {
                    Ok(value) => error.with_header(CONTENT_RANGE, value),
                    Err(_) => error,
                }
            }
        }
    }
}

/// Parses the `partNumber` query parameter: 1 to 10,000.
///
/// # Errors
/// `InvalidArgument`.
pub fn parse_part_number(query: &RequestParams) -> Result<u16, S3Error> {
    parse_part_number_up_to(query, MAX_PARTS)
}

/// Parses `partNumber` for a part that is being uploaded: 1 to `max_parts`.
///
/// # Errors
/// `InvalidArgument`.
pub fn parse_part_number_up_to(query: &RequestParams, max_parts: usize) -> Result<u16, S3Error> {
    let text = query.get("partNumber").unwrap_or_default();
    let number = text.parse().ok().filter(|number| (1..=max_parts).contains(&usize::from(*number)));
    number.ok_or_else(|| {
        S3Error::with_message(
            Code::InvalidArgument,
            format!("Part number must be an integer between 1 and {max_parts}, inclusive"),
        )
        .with_detail("ArgumentName", "partNumber")
        .with_detail("ArgumentValue", text)
    })
}

/// The bytes that a response covers: the whole object, a range or a part.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServedBytes {
    /// The offsets of the first and last byte served; `None` for an empty object or part.
    pub span: Option<ByteSpan>,
    pub part: Option<SelectedPart>,
}

/// Builds the status and headers of a GET or HEAD response. The caller adds the body of a GET.
pub fn build_object_response_head(
    request: &GatewayRequest,
    bucket: &Bucket,
    record: &VersionRecord,
    requested: RequestedBytes,
    served: &ServedBytes,
) -> Response<Body> {
    let mut response = Response::new(Body::empty());
    let headers = response.headers_mut();
    // The capacity also covers the headers that are later added to every response.
    headers.reserve(12);
    attributes::insert_attribute_headers(&record.attributes, headers);
    headers.insert(ACCEPT_RANGES, HeaderValue::from_static("bytes"));
    headers.insert(LAST_MODIFIED, format_http_date(record.modified_ms));
    insert_etag(&record.etag, headers);
    version::insert_version_id_if_versioned(headers, bucket, record);
    lock::insert_lock_headers(headers, record.attributes.label(VersionLabel::Lock));
    encryption::insert_encryption_headers(headers, &record.attributes, &request.headers);
    // As in S3, a request for a specific version gets no expiration date, even if that version is the current one.
    if request.version == RequestedVersion::Current {
        insert_expiration_header(headers, bucket, &request.key, record);
    }
    storage_class::insert_header_unless_standard(headers, &record.attributes);
    replica::insert_replication_status(headers, &record.attributes);
    let length = served.span.map_or(0, |(first, last)| last - first + 1);
    headers.insert(CONTENT_LENGTH, HeaderValue::from(length));
    insert_requested_checksum(&request.headers, record, requested, served, headers);
    if let (Some(part), Some(_)) = (&served.part, record.etag.parts) {
        headers.insert(PARTS_COUNT, HeaderValue::from(part.count));
    }
    if let (RequestedBytes::Range(_) | RequestedBytes::Part(_), Some(span)) = (requested, served.span)
        && let Ok(value) = HeaderValue::try_from(format_content_range(span, record.size))
    {
        headers.insert(CONTENT_RANGE, value);
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
    }
    response
}

/// Adds the date on which the bucket's lifecycle will abort an upload initiated at `initiated_ms`, and the rule's id.
pub fn insert_abort_date(headers: &mut HeaderMap, bucket: &Bucket, key: &str, initiated_ms: u64) {
    let due_dates = bucket
        .lifecycle
        .iter()
        .filter_map(|rule| Some((rule.abort_time(key, initiated_ms, LIFECYCLE_CALENDAR)?, rule)));
    let Some((due_ms, rule)) = due_dates.min_by_key(|(due_ms, _)| *due_ms) else { return };
    headers.insert("x-amz-abort-date", format_http_date(due_ms));
    if let Ok(id) = HeaderValue::from_str(&rule.id) {
        headers.insert("x-amz-abort-rule-id", id);
    }
}

/// Adds `x-amz-expiration`: the date on which the bucket's lifecycle expires the object, and the rule's id.
pub fn insert_expiration_header(headers: &mut HeaderMap, bucket: &Bucket, key: &str, record: &VersionRecord) {
    let tags = record.attributes.label(VersionLabel::Tags);
    let rules = bucket.lifecycle.iter().filter(|rule| lifecycle::has_all_tags(tags, &rule.tags));
    let due_dates = rules.filter_map(|rule| Some((rule.expiration_time(key, record, LIFECYCLE_CALENDAR)?, rule)));
    let Some((due_ms, rule)) = due_dates.min_by_key(|(due_ms, _)| *due_ms) else { return };
    let mut value = format!("expiry-date=\"{}\", rule-id=\"", format_http_date(due_ms).to_str().unwrap_or_default());
    push_url_encoded(&mut value, &rule.id);
    value.push('"');
    if let Ok(value) = HeaderValue::try_from(value) {
        headers.insert(EXPIRATION, value);
    }
}

/// Adds the checksum of the returned bytes, if the client requested a checksum and one exists. A range response never
/// carries the whole object's checksum.
fn insert_requested_checksum(
    request_headers: &HeaderMap,
    record: &VersionRecord,
    requested: RequestedBytes,
    served: &ServedBytes,
    headers: &mut HeaderMap,
) {
    if !request_headers.get(CHECKSUM_MODE).is_some_and(|mode| mode.as_bytes().eq_ignore_ascii_case(b"enabled")) {
        return;
    }
    match (requested, &served.part, &record.checksum) {
        (RequestedBytes::Whole, _, Some(object_checksum)) => {
            insert_checksum_headers(object_checksum, record.etag.parts, headers)
        }
        (RequestedBytes::Part(_), part, object_checksum) if record.etag.parts.is_some() => {
            if let Some(checksum) = part.as_ref().and_then(|part| part.checksum.as_ref()) {
                insert_checksum_headers(checksum, None, headers);
                // Report the object's checksum type, if any: it describes how the part checksums combine.
                let kind = object_checksum.as_ref().map_or(checksum.kind, |object_checksum| object_checksum.kind);
                headers.insert(CHECKSUM_TYPE, HeaderValue::from_static(checksum_type_name(kind)));
            }
        }
        // A single-part object is its own only part.
        (RequestedBytes::Part(_), _, Some(object_checksum)) => insert_checksum_headers(object_checksum, None, headers),
        (RequestedBytes::Range(_), ..) | (_, _, None) => {}
    }
}

/// Adds `x-amz-checksum-*` and `x-amz-checksum-type`.
pub fn insert_checksum_headers(checksum: &Checksum, parts: Option<u16>, headers: &mut HeaderMap) {
    insert_checksum_value(checksum, parts, headers);
    headers.insert(CHECKSUM_TYPE, HeaderValue::from_static(checksum_type_name(checksum.kind)));
}

/// Adds the `x-amz-checksum-*` header that holds the value, without `x-amz-checksum-type`.
pub fn insert_checksum_value(checksum: &Checksum, parts: Option<u16>, headers: &mut HeaderMap) {
    if let Ok(value) = HeaderValue::try_from(checksum::format_checksum_base64(checksum, parts)) {
        headers.insert(checksum::header_name(checksum.algorithm), value);
    }
}

/// Returns S3's name for a checksum type, as used in headers and XML.
pub fn checksum_type_name(kind: ChecksumKind) -> &'static str {
    match kind {
        ChecksumKind::FullObject => "FULL_OBJECT",
        ChecksumKind::Composite => "COMPOSITE",
    }
}

pub fn insert_etag(etag: &ETag, headers: &mut HeaderMap) {
    let mut plain = [b'"'; 34];
    let value = match (etag.parts, hex::encode_to_slice(etag.md5, &mut plain[1..33])) {
        (None, Ok(())) => HeaderValue::from_bytes(&plain),
        _ => HeaderValue::try_from(quote_etag(etag)),
    };
    if let Ok(value) = value {
        headers.insert(ETAG, value);
    }
}

/// Writes the checksum's element, such as `<ChecksumCRC32>`, and `<ChecksumType>` if `with_type` is set. A composite
/// checksum is suffixed with `parts`, if given.
pub fn write_checksum(document: &mut XmlDocument, checksum: &Checksum, parts: Option<u16>, with_type: bool) {
    document.text_element(
        checksum::xml_element_name(checksum.algorithm),
        &checksum::format_checksum_base64(checksum, parts),
    );
    if with_type {
        document.text_element("ChecksumType", checksum_type_name(checksum.kind));
    }
}

/// The error for a `partNumber` that an object does not have.
pub fn no_such_part_error(number: u16, record: &VersionRecord) -> S3Error {
    S3Error::from(Code::InvalidPartNumber)
        .with_detail("PartNumberRequested", number.to_string())
        .with_detail("ActualPartCount", record.etag.parts.unwrap_or(1).to_string())
}

#[cfg(test)]
#[path = "response_test.rs"]
mod tests;
