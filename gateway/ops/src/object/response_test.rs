use cairn_gateway_core::audit::AuditTrail;
use cairn_gateway_core::identity::CallerIdentity;
use cairn_gateway_core::request::UnreadBody;
use cairn_gateway_protocol::auth::PayloadEncoding;
use cairn_gateway_protocol::operation::RequestedVersion;
use cairn_gateway_testing::plain_bucket;
use cairn_storage_api::meta::record::{ChecksumAlgorithm, ObjectAttributes, StoredBody};
use cairn_storage_base::types::{UserId, VersionId};
use http::Method;

use super::*;

fn request(query: &[(&str, &str)], headers: &[(&'static str, &'static str)]) -> GatewayRequest {
    GatewayRequest {
        id: "0123456789ABCDEF".into(),
        caller: CallerIdentity::anonymous(),
        method: Method::GET,
        bucket: "bucket".into(),
        key: "key".into(),
        query: RequestParams(query.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect())
            .into(),
        version: RequestedVersion::Current,
        document_len: 0,
        virtual_host: false,
        headers: headers
            .iter()
            .map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)))
            .collect::<http::HeaderMap>()
            .into(),
        signature: None,
        peer: None,
        trail: AuditTrail::default(),
        payload: PayloadEncoding::Unsigned,
        body: UnreadBody::new(Body::empty()),
    }
}

fn record(size: u64, parts: Option<u16>) -> VersionRecord {
    let kind = if parts.is_some() { ChecksumKind::Composite } else { ChecksumKind::FullObject };
    VersionRecord {
        version: VersionId::default(),
        modified_ms: 784_111_777_500,
        size,
        etag: ETag { md5: [0xab; 16], parts },
        checksum: Some(Checksum { kind, ..checksum::compute(ChecksumAlgorithm::Crc32, b"object") }),
        owner: UserId::default(),
        attributes: ObjectAttributes::default(),
        body: StoredBody::Empty,
        null: true,
    }
}

fn response_for(request: &GatewayRequest, record: &VersionRecord, served: &ServedBytes) -> Response<Body> {
    let bucket = plain_bucket();
    build_object_response_head(request, &bucket, record, RequestedBytes::from_request(request).unwrap(), served)
}

const WITH_CHECKSUMS: (&str, &str) = ("x-amz-checksum-mode", "ENABLED");
const CRC32: &str = "x-amz-checksum-crc32";

#[test]
fn a_request_selects_the_whole_object_a_range_or_a_part() {
    let parse_selection = |query: &[(&str, &str)], headers: &[(&'static str, &'static str)]| {
        RequestedBytes::from_request(&request(query, headers)).map_err(|error| error.code)
    };
    assert_eq!(parse_selection(&[], &[]), Ok(RequestedBytes::Whole));
    assert_eq!(
        parse_selection(&[], &[("range", "bytes=1-2")]),
        Ok(RequestedBytes::Range(ByteSelection::Between(1, 2)))
    );
    assert_eq!(parse_selection(&[], &[("range", "bytes=1-2,4-5")]), Ok(RequestedBytes::Whole));
    assert_eq!(parse_selection(&[("partNumber", "7")], &[]), Ok(RequestedBytes::Part(7)));
    assert_eq!(parse_selection(&[("partNumber", "7")], &[("range", "bytes=1-2")]), Err(Code::InvalidRequest));
    for number in ["0", "10001", "-1", "x", ""] {
        assert_eq!(parse_selection(&[("partNumber", number)], &[]), Err(Code::InvalidArgument), "{number}");
    }
}

#[test]
fn a_whole_object_has_its_headers_and_a_200() {
    let request = request(&[], &[]);
    let response = response_for(&request, &record(11, None), &ServedBytes { span: Some((0, 10)), part: None });
    assert_eq!(response.status(), StatusCode::OK);
    let headers = response.headers();
    assert_eq!(headers[CONTENT_LENGTH], "11");
    assert_eq!(headers[ETAG], format!("\"{}\"", "ab".repeat(16)));
    assert_eq!(headers[LAST_MODIFIED], "Sun, 06 Nov 1994 08:49:37 GMT");
    assert_eq!(headers[ACCEPT_RANGES], "bytes");
    assert_eq!(headers["content-type"], "binary/octet-stream");
    assert!(!headers.contains_key(CONTENT_RANGE) && !headers.contains_key(CRC32));
}

#[test]
fn a_range_is_a_206_without_a_checksum() {
    let request = request(&[], &[("range", "bytes=4-7"), WITH_CHECKSUMS]);
    let response = response_for(&request, &record(11, None), &ServedBytes { span: Some((4, 7)), part: None });
    assert_eq!(response.status(), StatusCode::PARTIAL_CONTENT);
    assert_eq!(response.headers()[CONTENT_RANGE], "bytes 4-7/11");
    assert_eq!(response.headers()[CONTENT_LENGTH], "4");
    assert!(!response.headers().contains_key(CRC32));
}

#[test]
fn checksums_are_returned_when_requested() {
    let request = request(&[], &[WITH_CHECKSUMS]);
    let record = record(11, Some(3));
    let response = response_for(&request, &record, &ServedBytes { span: Some((0, 10)), part: None });
    let encoded = checksum::format_checksum_base64(record.checksum.as_ref().unwrap(), Some(3));
    assert!(encoded.ends_with("-3"));
    assert_eq!(response.headers()[CRC32], encoded);
    assert_eq!(response.headers()[CHECKSUM_TYPE], "COMPOSITE");
}

#[test]
fn a_part_comes_with_its_own_checksum_and_the_count() {
    let request = request(&[("partNumber", "2")], &[WITH_CHECKSUMS]);
    let part_checksum = checksum::compute(ChecksumAlgorithm::Crc32, b"part");
    let part = SelectedPart { number: 2, count: 3, checksum: Some(part_checksum.clone()) };
    let response = response_for(&request, &record(11, Some(3)), &ServedBytes { span: Some((5, 9)), part: Some(part) });
    assert_eq!(response.status(), StatusCode::PARTIAL_CONTENT);
    assert_eq!(response.headers()[CONTENT_RANGE], "bytes 5-9/11");
    assert_eq!(response.headers()[PARTS_COUNT], "3");
    assert_eq!(response.headers()[CRC32], checksum::format_checksum_base64(&part_checksum, None));
    assert_eq!(response.headers()[CHECKSUM_TYPE], "COMPOSITE");
}

#[test]
fn a_single_part_object_has_no_parts_count() {
    let request = request(&[("partNumber", "1")], &[WITH_CHECKSUMS]);
    let record = record(11, None);
    let part = SelectedPart { number: 1, count: 1, checksum: None };
    let response = response_for(&request, &record, &ServedBytes { span: Some((0, 10)), part: Some(part) });
    assert!(!response.headers().contains_key(PARTS_COUNT));
    assert_eq!(response.headers()[CRC32], checksum::format_checksum_base64(record.checksum.as_ref().unwrap(), None));
}

#[test]
fn an_empty_object_has_no_content_range() {
    let request = request(&[("partNumber", "1")], &[]);
    let response = response_for(&request, &record(0, None), &ServedBytes { span: None, part: None });
    assert_eq!(response.status(), StatusCode::OK);
    assert_eq!(response.headers()[CONTENT_LENGTH], "0");
    assert!(!response.headers().contains_key(CONTENT_RANGE));
}

#[test]
fn an_unsatisfiable_range_is_a_416_with_the_size() {
    let request = request(&[], &[("range", "bytes=40-50")]);
    let error = RequestedBytes::Range(ByteSelection::Between(40, 50)).unsatisfiable_error(&request, &record(11, None));
    assert_eq!(error.code, Code::InvalidRange);
    assert_eq!(error.headers, [(CONTENT_RANGE, HeaderValue::from_static("bytes */11"))]);
    assert!(error.details.contains(&("RangeRequested", "bytes=40-50".to_owned())));
    assert_eq!(
        RequestedBytes::Part(5).unsatisfiable_error(&request, &record(11, Some(4))).code,
        Code::InvalidPartNumber
    );
}
