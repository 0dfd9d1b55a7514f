//! Fuzz targets for signatures: a signed request is accepted, and its signature is valid for no other request.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use cairn_storage_testing::inputs::apply_edit_script;
use hmac::{Hmac, KeyInit, Mac};
use http::{HeaderMap, HeaderName, HeaderValue, header};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use sha1::Sha1;

use super::canonical::{CanonicalRequest, CanonicalVariants};
use super::sign::{RequestToSign, SigningCredentials, build_signature_headers, presigned_query, uri_encode};
use super::{AuthError, ParsedAuth, PayloadEncoding, SignatureRules, SignedRequest, parse_and_precheck_auth, version2};
use crate::auth::fuzz_head::{self, FuzzHead, decode_parameters, split_at_nul};
use crate::operation::RequestTarget;

pub(super) const ACCESS_KEY: &str = "key/with/slashes";
const SECRET: &str = "a secret";
const CREDENTIALS: SigningCredentials = SigningCredentials { access_key: ACCESS_KEY, secret_key: SECRET };
/// The fixed current time of the fuzz targets: 2023-11-14T22:13:20Z.
pub(super) const NOW_MS: u64 = 1_700_000_000_000;
const MINUTE_MS: u64 = 60_000;
/// The characters that a canonical request percent-encodes: all but the unreserved ones.
const ENCODED_CHARACTERS: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// The lifetime of a presigned URL.
const EXPIRES_SECONDS: u64 = 60;
/// Headers that belong to the authentication itself.
const AUTH_HEADERS: &[&str] =
    &["authorization", "x-amz-date", "x-amz-content-sha256", "x-amz-trailer", "x-amz-security-token"];
/// Query parameters that belong to the authentication itself, in lower case.
const AUTH_PARAMETERS: &[&[u8]] = &[b"awsaccesskeyid", b"signature", b"expires"];

/// Returns the seed inputs. Each is a request head, followed by a script of edits to apply after signing.
pub fn seeds() -> Vec<Vec<u8>> {
    let heads = [
        "GET /\nhost: localhost:9000",
        "GET /bucket?list-type=2&prefix=a%2Fb+c&delimiter=/\nhost: localhost\nx-amz-meta-a: b  c\nx-amz-meta-a: d",
        "PUT /b/a//b/../c%20d%C3%A9?partNumber=1&uploadId=abc\nhost: localhost\ncontent-type: text/plain\nexpect: 100-continue",
        "POST /?delete\nhost: bucket.localhost\ncontent-md5: 1B2M2Y8AsgTpgAmY7PhCfg==\nx-amz-acl: private",
        "PUT /b/k?Content-Type=a&content-md5=b\nhost: localhost\nexpires: Tue, 14 Nov 2023 22:13:20 GMT",
        "GET /bucket?acl\nhost: localhost\ndate: Tue, 14 Nov 2023 22:13:20 GMT",
        "GET /b/k?response-content-type=text/plain%26x&response-expires=0&versionId=null\nhost: localhost",
        "GET /b/k?x-amz-meta-a=1&X-Amz-Checksum-Mode=ENABLED\nhost: localhost\nrange: bytes=0-1",
        "GET /b/k?AWSAccessKeyId=key&Expires=1700000060&Signature=abc%3D\nhost: localhost",
        "GET /b/k\nhost: localhost\ndate: Tue, 14 Nov 2023 22:13:20 GMT\nauthorization: AWS key:abc=",
        "GET /b/k\nhost: localhost\nx-amz-date: 20231114T221320Z\nx-amz-content-sha256: UNSIGNED-PAYLOAD\nauthorization: \
         AWS4-HMAC-SHA256 Credential=key/20231114/us-east-1/s3/aws4_request, SignedHeaders=host;x-amz-content-sha256;x-amz-date, Signature=00",
        "GET /b/k?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=key%2F20231114%2Fus-east-1%2Fs3%2Faws4_request&\
         X-Amz-Date=20231114T221320Z&X-Amz-Expires=60&X-Amz-SignedHeaders=host&X-Amz-Signature=00\nhost: localhost",
    ];
    let scripts: [&[u8]; 5] =
        [b"", b"\0", b"\0\x04\0\x06\0\0", b"\0\0\0\x05x\0\x01\0\x20\0\0", b"\0\x05\0\x08\x40\x07"];
    heads.iter().flat_map(|head| scripts.map(|script| [head.as_bytes(), script].concat())).collect()
}

fn rules() -> SignatureRules {
    SignatureRules { version2: true, ..SignatureRules::for_s3("us-east-1") }
}

/// Everything that a version 4 signature covers, in separate fields so that different requests never compare equal.
#[derive(Debug, PartialEq, Eq)]
struct SignedFieldsV4 {
    method: String,
    path: Vec<u8>,
    parameters: Vec<(Vec<u8>, Vec<u8>)>,
    headers: Vec<(String, Vec<u8>)>,
}

impl SignedFieldsV4 {
    fn from_head<'a>(head: &FuzzHead, names: impl IntoIterator<Item = &'a str>, skip: Option<&str>) -> Self {
        let mut parameters = decode_parameters(head.query());
        parameters.retain(|(name, _)| skip.is_none_or(|skip| name != skip.as_bytes()));
        parameters.sort();
        let path = if head.path().is_empty() { "/" } else { head.path() };
        Self {
            method: head.method.to_string(),
            path: fuzz_head::percent_decode(path),
            parameters,
            headers: names
                .into_iter()
                .map(|name| (name.to_owned(), fuzz_head::canonical_header_value(&head.headers, name)))
                .collect(),
        }
    }

    /// Builds the canonical request exactly as documented, without optimizations.
    fn canonical(&self) -> Vec<u8> {
        let encode = |bytes: &[u8]| percent_encode(bytes, ENCODED_CHARACTERS).to_string();
        let mut query: Vec<_> = self.parameters.iter().map(|(name, value)| (encode(name), encode(value))).collect();
        query.sort();
        let query: Vec<String> = query.into_iter().map(|(name, value)| format!("{name}={value}")).collect();
        let path = encode(&self.path).replace("%2F", "/");
        let mut out = [self.method.as_str(), &path, &query.join("&"), ""].join("\n").into_bytes();
        for (name, value) in &self.headers {
            out.extend([name.as_bytes(), b":", value, b"\n"].concat());
        }
        let names: Vec<&str> = self.headers.iter().map(|(name, _)| name.as_str()).collect();
        out.extend_from_slice(format!("\n{}\nUNSIGNED-PAYLOAD", names.join(";")).as_bytes());
        out
    }
}

/// The names of all headers, in order.
fn sorted_header_names(headers: &HeaderMap) -> Vec<&str> {
    let mut names: Vec<&str> = headers.keys().map(HeaderName::as_str).collect();
    names.sort_unstable();
    names
}

fn canonical_variants(head: &FuzzHead, names: &[&str], skip: Option<&str>) -> CanonicalVariants {
    let canonical = CanonicalRequest {
        method: head.method.as_str(),
        raw_path: head.path(),
        normalise_path: false,
        raw_query: head.query(),
        skip_parameter: skip,
        headers: &head.headers,
        signed_headers: &names.join(";"),
        body_hash: "UNSIGNED-PAYLOAD",
    };
    canonical.variants()
}

/// Checks that the canonical form is as documented, that two requests share it if and only if they are equivalent, and
/// that a request's as-sent form is not the canonical form of another.
pub fn canonical_request(data: &[u8]) -> bool {
    let (text, script) = split_at_nul(data);
    let Some(one) = FuzzHead::parse(text) else { return false };
    let skip = (script.len() % 2 == 1).then_some("X-Amz-Signature");
    let one_names = sorted_header_names(&one.headers);
    if one_names.is_empty() {
        // A list of signed headers always includes the host.
        return false;
    }
    let one_forms = canonical_variants(&one, &one_names, skip);
    let signed_fields = SignedFieldsV4::from_head(&one, one_names.iter().copied(), skip);
    let text_of = |forms: &CanonicalVariants| String::from_utf8_lossy(&forms.canonical).into_owned();
    assert_eq!(text_of(&one_forms), String::from_utf8_lossy(&signed_fields.canonical()));

    // Canonicalization is idempotent.
    let text = text_of(&one_forms);
    let mut lines = text.split('\n').skip(1);
    let path = lines.next().unwrap_or_default();
    let query = lines.next().unwrap_or_default();
    let target = if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") };
    if path.starts_with('/')
        && let Ok(uri) = target.parse()
    {
        let recanonicalized = canonical_variants(&FuzzHead { uri, ..one.clone() }, &one_names, skip);
        assert_eq!(text_of(&recanonicalized), text);
        assert!(recanonicalized.raw_variant.is_none());
    }

    let mut other = split_at_nul(data).0.to_vec();
    apply_edit_script(&mut other, script);
    if let Some(other) = FuzzHead::parse(&other) {
        let other_names = sorted_header_names(&other.headers);
        let forms = canonical_variants(&other, &other_names, skip);
        let same = SignedFieldsV4::from_head(&other, other_names.iter().copied(), skip) == signed_fields;
        assert_eq!(forms.canonical == one_forms.canonical, same, "{}\n{}", text_of(&forms), text);
        assert!(forms.raw_variant.is_none() || same || forms.raw_variant != one_forms.raw_variant);
        assert_ne!(forms.raw_variant.as_ref(), Some(&one_forms.canonical));
        assert_ne!(one_forms.raw_variant.as_ref(), Some(&forms.canonical));
    }
    true
}

/// Parses the head's signature. Returns `None` for an anonymous request.
fn parse_signature(head: &FuzzHead, bucket: &str, now_ms: u64) -> Result<Option<SignedRequest>, AuthError> {
    match parse_and_precheck_auth(&head.as_request_head(bucket), &rules(), now_ms)? {
        ParsedAuth::Signed(signed) => Ok(Some(*signed)),
        ParsedAuth::Anonymous(_) => Ok(None),
    }
}

/// Verifies the head's signature against the test access key and secret.
pub(super) fn verify_head(head: &FuzzHead, bucket: &str, now_ms: u64) -> Result<PayloadEncoding, AuthError> {
    match parse_signature(head, bucket, now_ms)? {
        Some(claim) if claim.access_key() == ACCESS_KEY => claim.verify(SECRET),
        _ => Err(AuthError::Truncated),
    }
}

/// Returns the head without authentication, ready to sign. Returns `None` if it cannot be signed.
pub(super) fn strip_authentication(data: &[u8]) -> Option<FuzzHead> {
    let mut head = FuzzHead::parse(split_at_nul(data).0)?;
    // No input can carry a valid signature for an unknown secret.
    if let Ok(Some(claim)) = parse_signature(&head, "", NOW_MS) {
        assert!(claim.verify("a secret that nobody told").is_err());
    }
    AUTH_HEADERS.iter().for_each(|name| drop(head.headers.remove(*name)));
    head.headers.entry(header::HOST).or_insert(HeaderValue::from_static("localhost:9000"));
    let is_auth_parameter = |name: &[u8]| {
        let name = name.to_ascii_lowercase();
        AUTH_PARAMETERS.contains(&name.as_slice())
            || name.starts_with(b"x-amz-") && HeaderName::from_bytes(&name).is_err()
    };
    let signature_params: &[&[u8]] = &[
        b"x-amz-algorithm",
        b"x-amz-credential",
        b"x-amz-signedheaders",
        b"x-amz-signature",
        b"x-amz-date",
        b"x-amz-expires",
        b"x-amz-content-sha256",
    ];
    let is_signable = |(name, value): &(Vec<u8>, Vec<u8>)| {
        !is_auth_parameter(name)
            && !signature_params.contains(&name.to_ascii_lowercase().as_slice())
            && HeaderValue::from_bytes(value).is_ok()
    };
    decode_parameters(head.query()).iter().all(is_signable).then_some(head)
}

/// Applies the input's edit script to the head. Returns `None` if the result is not valid HTTP.
fn apply_edits(head: &FuzzHead, data: &[u8]) -> Option<FuzzHead> {
    let mut text = head.to_bytes();
    apply_edit_script(&mut text, split_at_nul(data).1);
    FuzzHead::parse(&text)
}

/// Signs the head, with `body` as the payload hash.
#[allow(clippy::expect_used, reason = "this is a test")]
pub(super) fn sign_head(head: &mut FuzzHead, body: &str) {
    let request =
        RequestToSign { method: &head.method, raw_path: head.path(), raw_query: head.query(), headers: &head.headers };
    let added = build_signature_headers(&request, body, CREDENTIALS, &rules(), NOW_MS)
        .expect("the credentials are valid in a header");
    head.headers.extend(added);
}

#[allow(clippy::expect_used, reason = "this is a test")]
pub fn sigv4_header(data: &[u8]) -> bool {
    let Some(mut head) = strip_authentication(data) else { return false };
    let bodies = [
        "UNSIGNED-PAYLOAD",
        "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855",
        "STREAMING-AWS4-HMAC-SHA256-PAYLOAD",
        "STREAMING-UNSIGNED-PAYLOAD-TRAILER",
        "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER",
    ];
    sign_head(&mut head, bodies[data.len() % bodies.len()]);

    let payload = verify_head(&head, "", NOW_MS).expect("a signed request must be accepted");
    let kind = match payload {
        PayloadEncoding::Unsigned | PayloadEncoding::UpTo => 0,
        PayloadEncoding::Sha256(_) => 1,
        PayloadEncoding::Chunked(payload) => {
            if payload.is_signed() {
                2
            } else {
                3
            }
        }
    };
    assert_eq!(kind, [0, 1, 2, 3, 2][data.len() % bodies.len()]);
    for skew in [16 * MINUTE_MS, 24 * 60 * MINUTE_MS] {
        assert!(verify_head(&head, "", NOW_MS + skew).is_err() && verify_head(&head, "", NOW_MS - skew).is_err());
    }

    let signed: Vec<&str> =
        sorted_header_names(&head.headers).into_iter().filter(|name| *name != "authorization").collect();
    if let Some(other) = apply_edits(&head, data)
        && verify_head(&other, "", NOW_MS).is_ok()
    {
        let signed_fields = |head| SignedFieldsV4::from_head(head, signed.iter().copied(), None);
        assert_eq!(signed_fields(&other), signed_fields(&head), "more than one request for one signature");
        let added = sorted_header_names(&other.headers)
            .into_iter()
            .find(|name| name.starts_with("x-amz-") && !signed.contains(name));
        assert_eq!(added, None, "a header that is not signed");
    }
    true
}

pub fn sigv4_query(data: &[u8]) -> bool {
    let Some(head) = strip_authentication(data) else { return false };
    let request =
        RequestToSign { method: &head.method, raw_path: head.path(), raw_query: head.query(), headers: &head.headers };
    let query = presigned_query(&request, CREDENTIALS, &rules(), NOW_MS, EXPIRES_SECONDS);
    let Some(head) = head.with_query(&query) else { return false };

    assert!(
        matches!(verify_head(&head, "", NOW_MS), Ok(PayloadEncoding::Unsigned)),
        "a signed request must be accepted: {head:?}"
    );
    let last_ms = NOW_MS + EXPIRES_SECONDS * 1000;
    assert!(verify_head(&head, "", last_ms).is_ok());
    assert!(matches!(verify_head(&head, "", last_ms + 1), Err(AuthError::Expired { .. })));
    assert!(matches!(verify_head(&head, "", NOW_MS - 16 * MINUTE_MS), Err(AuthError::NotYetValid { .. })));

    let signed = sorted_header_names(&head.headers);
    if let Some(other) = apply_edits(&head, data)
        && verify_head(&other, "", NOW_MS).is_ok()
    {
        let signed_fields = |head| SignedFieldsV4::from_head(head, signed.iter().copied(), Some("X-Amz-Signature"));
        assert_eq!(signed_fields(&other), signed_fields(&head), "more than one request for one signature");
        let added = sorted_header_names(&other.headers)
            .into_iter()
            .find(|name| name.starts_with("x-amz-") && !signed.contains(name));
        assert_eq!(added, None, "a header that is not signed");
        let headers = |head| {
            parse_signature(head, "", NOW_MS).ok().flatten().map(|claim| sorted_headers(claim.presigned_headers()))
        };
        assert_eq!(headers(&other), headers(&head));
    }
    true
}

fn sorted_headers(headers: &[(HeaderName, HeaderValue)]) -> Vec<(String, Vec<u8>)> {
    let mut all: Vec<_> =
        headers.iter().map(|(name, value)| (name.as_str().to_owned(), value.as_bytes().to_vec())).collect();
    all.sort();
    all
}

/// Everything that a version 2 signature covers.
#[derive(Debug, PartialEq, Eq)]
struct SignedFieldsV2 {
    method: String,
    bucket: String,
    key: String,
    lines: [Vec<u8>; 3],
    amz: BTreeMap<String, Vec<u8>>,
    subresources: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

/// Returns the bucket that the host names, as the middleware determines it, and the request's target.
fn parse_target(head: &FuzzHead) -> Option<(String, RequestTarget)> {
    let host = head.headers.get(header::HOST)?.to_str().ok()?;
    let target = RequestTarget::parse(host, head.path(), head.uri.query(), &["localhost".to_owned()]).ok()?;
    Some((if target.virtual_host { target.bucket.clone() } else { String::new() }, target))
}

impl SignedFieldsV2 {
    /// Collects the signed fields of `head`. `in_query` is set for a presigned URL.
    fn from_head(head: &FuzzHead, target: &RequestTarget, in_query: bool) -> Self {
        let mut amz: BTreeMap<String, Vec<u8>> = BTreeMap::new();
        let query_params: Vec<_> = decode_parameters(if in_query { head.query() } else { "" });
        // This is the query parameter, not the `Expires` caching header.
        let expires = query_params.iter().find(|(name, _)| name == b"Expires").map(|(_, value)| value.clone());
        let query_params = query_params.iter().filter_map(|(name, value)| {
            let sent = std::str::from_utf8(name).ok()?;
            // Only `x-amz-*` parameters map to headers case-insensitively.
            let name = Some(sent.to_ascii_lowercase()).filter(|name| name == sent || name.starts_with("x-amz-"))?;
            (!head.headers.contains_key(&name)).then_some((name, value.as_slice()))
        });
        let head_headers = head.headers.iter().map(|(name, value)| (name.as_str().to_owned(), value.as_bytes()));
        for (name, value) in head_headers.chain(query_params.clone()).filter(|(name, _)| name.starts_with("x-amz-")) {
            match amz.get_mut(&name) {
                Some(joined) => *joined = [joined, &b","[..], value.trim_ascii()].concat(),
                None => drop(amz.insert(name, value.trim_ascii().to_vec())),
            }
        }
        let line = |name: &str| {
            let sent = head.headers.get(name).map(HeaderValue::as_bytes);
            let query_params = query_params.clone().find(|(param_name, _)| param_name == name).map(|(_, value)| value);
            sent.or(query_params).unwrap_or_default().trim_ascii().to_vec()
        };
        let date = match head.headers.get("x-amz-date") {
            _ if in_query => expires.unwrap_or_default(),
            Some(date) if !date.is_empty() => Vec::new(),
            _ => line("date"),
        };
        let mut subresources: Vec<_> = head
            .query()
            .split('&')
            .filter(|piece| !piece.is_empty())
            .collect::<Vec<_>>()
            .iter()
            .map(|piece| match piece.split_once('=') {
                Some((name, value)) => (name, Some(value)),
                None => (*piece, None),
            })
            .map(|(name, value)| (decode_parameter(name), value.map(decode_parameter)))
            .filter(|(name, _)| std::str::from_utf8(name).is_ok_and(version2::is_subresource))
            .collect();
        subresources.sort_by(|(one, _), (other, _)| one.cmp(other));
        Self {
            method: head.method.to_string(),
            bucket: target.bucket.clone(),
            key: target.key.clone(),
            lines: [line("content-md5"), line("content-type"), date],
            amz,
            subresources,
        }
    }

    /// Builds the string to sign, as the Developer Guide describes it.
    fn string_to_sign(&self, bucket_of_host: &str, raw_path: &str) -> Vec<u8> {
        let mut out = [self.method.as_bytes(), &self.lines[0], &self.lines[1], &self.lines[2], b""].join(&b'\n');
        for (name, value) in &self.amz {
            out.extend([name.as_bytes(), b":", value, b"\n"].concat());
        }
        if !bucket_of_host.is_empty() {
            out.extend_from_slice(format!("/{bucket_of_host}").as_bytes());
        }
        out.extend_from_slice(raw_path.as_bytes());
        for (index, (name, value)) in self.subresources.iter().enumerate() {
            out.push(if index == 0 { b'?' } else { b'&' });
            out.extend_from_slice(name);
            if let Some(value) = value {
                out.extend_from_slice(&[b"=", &value[..]].concat());
            }
        }
        out
    }

    /// Normalises for comparison: a client may omit the `=` of an empty value.
    fn without_equals(mut self) -> Self {
        self.subresources.iter_mut().for_each(|(_, value)| *value = value.take().filter(|value| !value.is_empty()));
        self
    }
}

fn decode_parameter(raw: &str) -> Vec<u8> {
    fuzz_head::percent_decode(&raw.replace('+', "%20"))
}

fn sign_v2(string: &[u8]) -> String {
    let mut mac = Hmac::<Sha1>::new_from_slice(SECRET.as_bytes()).unwrap_or_else(|_| Hmac::new(&Default::default()));
    mac.update(string);
    BASE64.encode(mac.finalize().into_bytes())
}

/// Checks that an edited head whose signature is still accepted is equivalent to the original.
fn check_edits_are_rejected(head: &FuzzHead, data: &[u8], target_of_head: &RequestTarget, in_query: bool) {
    let Some(other) = apply_edits(head, data) else { return };
    let Some((bucket, target_of_other)) = parse_target(&other) else { return };
    let Ok(Some(claim)) = parse_signature(&other, &bucket, NOW_MS) else { return };
    if claim.is_version2() && claim.access_key() == ACCESS_KEY && claim.verify(SECRET).is_ok() {
        let is_in_query = claim.signature_location() == super::SignatureLocation::Query;
        let signed_fields = |head, target, in_query| SignedFieldsV2::from_head(head, target, in_query).without_equals();
        let expected = signed_fields(head, target_of_head, in_query);
        assert_eq!(
            signed_fields(&other, &target_of_other, is_in_query),
            expected,
            "more than one request for one signature"
        );
    }
}

pub fn sigv2_header(data: &[u8]) -> bool {
    let Some(mut head) = strip_authentication(data) else { return false };
    let name = if data.len().is_multiple_of(2) { "x-amz-date" } else { "date" };
    head.headers.insert(name, HeaderValue::from_static("Tue, 14 Nov 2023 22:13:20 GMT"));
    let Some((bucket, target)) = parse_target(&head) else { return false };
    let string = SignedFieldsV2::from_head(&head, &target, false).string_to_sign(&bucket, head.path());
    let Ok(value) = HeaderValue::from_str(&format!("AWS {ACCESS_KEY}:{}", sign_v2(&string))) else { return false };
    head.headers.insert(header::AUTHORIZATION, value);

    if let Err(error) = verify_head(&head, &bucket, NOW_MS) {
        assert!(is_ambiguous(&head), "a signed request must be accepted: {error}, {head:?}");
        return false;
    }
    assert!(verify_head(&head, &bucket, NOW_MS + 16 * MINUTE_MS).is_err());
    check_edits_are_rejected(&head, data, &target, false);
    true
}

pub fn sigv2_query(data: &[u8]) -> bool {
    let Some(head) = strip_authentication(data) else { return false };
    let expires = NOW_MS / 1000 + EXPIRES_SECONDS;
    let separator = if head.query().is_empty() { "" } else { "&" };
    let query = format!("{}{separator}AWSAccessKeyId={}&Expires={expires}", head.query(), uri_encode(ACCESS_KEY));
    let Some(head) = head.with_query(&query) else { return false };
    let Some((bucket, target)) = parse_target(&head) else { return false };
    let string = SignedFieldsV2::from_head(&head, &target, true).string_to_sign(&bucket, head.path());
    let query = format!("{query}&Signature={}", uri_encode(&sign_v2(&string)));
    let Some(head) = head.with_query(&query) else { return false };

    if let Err(error) = verify_head(&head, &bucket, NOW_MS) {
        assert!(is_ambiguous(&head), "a signed request must be accepted: {error}, {head:?}");
        return false;
    }
    let last_ms = expires * 1000 + 999;
    assert!(verify_head(&head, &bucket, last_ms).is_ok());
    assert!(matches!(verify_head(&head, &bucket, last_ms + 1), Err(AuthError::Expired { .. })));
    check_edits_are_rejected(&head, data, &target, true);
    true
}

/// Whether a subresource's value contains `&` and another subresource's name, and so would look like two parameters in
/// the string to sign. Such requests are rejected.
fn is_ambiguous(head: &FuzzHead) -> bool {
    let is_subresource = |name: &[u8]| std::str::from_utf8(name).is_ok_and(version2::is_subresource);
    let mut decoded = decode_parameters(head.query()).into_iter().filter(|(name, _)| is_subresource(name));
    decoded.any(|(_, value)| {
        let names = value.split(|byte| *byte == b'&').skip(1).map(|piece| piece.split(|byte| *byte == b'=').next());
        names.flatten().any(is_subresource)
    })
}
