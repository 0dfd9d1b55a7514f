use cairn_gateway_protocol::auth::sign::{RequestToSign, SigningCredentials, build_signature_headers};
use cairn_gateway_protocol::auth::{ParsedAuth, RequestHead, SignatureRules, parse_and_precheck_auth};
use cairn_gateway_protocol::checksum;
use http::{HeaderValue, Method};

use super::super::DataSettings;
use super::super::fake::{FakeDataCluster, GROUP};
use super::*;

const NOW: u64 = 1_700_000_000_000;

/// The intake of a request with an unsigned, chunked body and a CRC32 in its trailer.
fn chunked_body(decoded: usize, body: Vec<u8>) -> IncomingBody {
    let mut headers = HeaderMap::new();
    headers.insert("host", HeaderValue::from_static("localhost"));
    headers.insert("content-length", HeaderValue::from(body.len()));
    headers.insert("content-encoding", HeaderValue::from_static("aws-chunked"));
    headers.insert("x-amz-decoded-content-length", HeaderValue::from(decoded));
    headers.insert("x-amz-trailer", HeaderValue::from_static("x-amz-checksum-crc32"));
    let rules = SignatureRules::for_s3("us-east-1");
    let unsigned = RequestToSign { method: &Method::PUT, raw_path: "/b/k", raw_query: "", headers: &headers };
    let credentials = SigningCredentials { access_key: "key", secret_key: "secret" };
    let added =
        build_signature_headers(&unsigned, "STREAMING-UNSIGNED-PAYLOAD-TRAILER", credentials, &rules, NOW).unwrap();
    headers.extend(added);
    let head =
        RequestHead { method: &Method::PUT, raw_path: "/b/k", raw_query: "", headers: &headers, bucket_of_host: "" };
    let ParsedAuth::Signed(signed) = parse_and_precheck_auth(&head, &rules, NOW).unwrap() else { panic!("anonymous") };
    let payload = signed.verify("secret").unwrap();
    let pieces: Vec<_> = body.chunks(1_000).map(|piece| Ok::<_, S3Error>(Bytes::copy_from_slice(piece))).collect();
    IncomingBody::from_headers(&headers, payload, Body::from_stream(futures::stream::iter(pieces))).unwrap()
}

fn encode_aws_chunked(bytes: &[u8], checksum: &str) -> Vec<u8> {
    let mut body = Vec::new();
    for piece in bytes.chunks(3_333) {
        body.extend_from_slice(format!("{:x}\r\n", piece.len()).as_bytes());
        body.extend_from_slice(piece);
        body.extend_from_slice(b"\r\n");
    }
    body.extend_from_slice(format!("0\r\nx-amz-checksum-crc32:{checksum}\r\n\r\n").as_bytes());
    body
}

#[tokio::test]
async fn a_chunked_body_is_stored_without_framing_and_verified_by_its_trailer() {
    let fake = FakeDataCluster::new(3);
    let data_path = fake.data_path(DataSettings { chunk_size: 64 << 10, ..DataSettings::default() });
    for length in [1, 5_000, 16_385, 200_000] {
        let bytes: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
        let correct_checksum = checksum::compute(checksum::ALGORITHMS[0], &bytes);
        let encoded_checksum = checksum::format_checksum_base64(&correct_checksum, None);
        let stored = data_path
            .store_body(GROUP, chunked_body(length, encode_aws_chunked(&bytes, &encoded_checksum)))
            .await
            .unwrap();
        assert_eq!((stored.size, stored.checksum), (length as u64, Some(correct_checksum)));

        let mismatch_error = data_path
            .store_body(GROUP, chunked_body(length, encode_aws_chunked(&bytes, "AAAAAA==")))
            .await
            .unwrap_err();
        assert_eq!(mismatch_error.code, Code::BadDigest);
        let mut truncated = encode_aws_chunked(&bytes, &encoded_checksum);
        truncated.truncate(truncated.len() - 40);
        let truncated = data_path.store_body(GROUP, chunked_body(length, truncated)).await.unwrap_err();
        assert_eq!(truncated.code, Code::IncompleteBody, "{length}");
        let length_error = data_path
            .store_body(GROUP, chunked_body(length + 1, encode_aws_chunked(&bytes, &encoded_checksum)))
            .await
            .unwrap_err();
        assert_eq!(length_error.code, Code::IncompleteBody);
    }
}

#[tokio::test]
async fn a_slow_body_is_a_timeout_and_not_an_incomplete_body() {
    use cairn_gateway_protocol::body::BodyTooSlow;
    let fake = FakeDataCluster::new(1);
    for (error, code) in [
        (Box::<dyn std::error::Error + Send + Sync>::from(BodyTooSlow), Code::RequestTimeout),
        (Box::from("gone"), Code::IncompleteBody),
    ] {
        let pieces = futures::stream::iter([Ok(Bytes::from_static(b"1")), Err(error)]);
        let incoming = IncomingBody { body: Body::from_stream(pieces), ..empty_unsigned_body(100_000) };
        let error = fake.data_path(DataSettings::default()).store_body(GROUP, incoming).await.unwrap_err();
        assert_eq!(error.code, code);
    }
}

/// Returns the intake of an unsigned body that declares `length` bytes but is empty.
fn empty_unsigned_body(length: u64) -> IncomingBody {
    let headers = HeaderMap::from_iter([(header::CONTENT_LENGTH, HeaderValue::from(length))]);
    IncomingBody::from_headers(&headers, PayloadEncoding::Unsigned, Body::empty()).unwrap()
}

#[test]
fn frames_are_not_taken_for_a_body_of_unknown_length() {
    let limit = |name: &'static str, value: &'static str| {
        let mut headers = HeaderMap::new();
        headers.insert("transfer-encoding", HeaderValue::from_static("chunked"));
        headers.insert(name, HeaderValue::from_static(value));
        let incoming = IncomingBody::from_headers_with_limit(9, &headers, PayloadEncoding::Unsigned, Body::empty());
        incoming.map(|incoming| incoming.limit).map_err(|error| error.code.as_str())
    };
    assert_eq!(limit("content-encoding", "gzip"), Ok(Some(9)));
    assert_eq!(limit("content-encoding", "gzip, aws-chunked"), Err("MissingContentLength"));
    assert_eq!(limit("x-amz-decoded-content-length", "3"), Err("MissingContentLength"));
}
