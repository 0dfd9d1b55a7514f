//! Client-side request signing, for the command line's admin commands and for tests. It does no I/O.

use http::header::{self, InvalidHeaderValue};
use http::{HeaderMap, HeaderName, HeaderValue, Method};

use super::canonical::CanonicalRequest;
use super::date::SigningTime;
use super::signature::{self, ALGORITHM, CredentialScope};
use super::{SignatureRules, query};

/// The payload hash of an unsigned body.
pub const UNSIGNED_PAYLOAD: &str = "UNSIGNED-PAYLOAD";

/// An access key and its secret.
#[derive(Clone, Copy)]
pub struct SigningCredentials<'a> {
    pub access_key: &'a str,
    pub secret_key: &'a str,
}

impl std::fmt::Debug for SigningCredentials<'_> {
    /// Omits the secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SigningCredentials").field("access_key", &self.access_key).finish_non_exhaustive()
    }
}

/// The hexadecimal SHA-256 of a body, as `x-amz-content-sha256` takes it.
pub fn payload_hash(body: &[u8]) -> String {
    signature::sha256_hex(body)
}

/// A request that is to be signed.
#[derive(Debug, Clone, Copy)]
pub struct RequestToSign<'a> {
    pub method: &'a Method,
    /// The path as it will be sent, percent-encoded.
    pub raw_path: &'a str,
    /// The query as it will be sent, without the `?`.
    pub raw_query: &'a str,
    /// The headers to sign, including `host`, exactly as the client will send them.
    pub headers: &'a HeaderMap,
}

/// Returns the headers to add to a request to sign it: `x-amz-date`, `x-amz-content-sha256` (if the service uses it)
/// and `authorization`. `payload_hash` is the body's hash, or [`UNSIGNED_PAYLOAD`].
///
/// Errors: the access key or the region is not valid in a header.
pub fn build_signature_headers(
    request: &RequestToSign,
    payload_hash: &str,
    credentials: SigningCredentials,
    rules: &SignatureRules,
    now_ms: u64,
) -> Result<Vec<(HeaderName, HeaderValue)>, InvalidHeaderValue> {
    let (timestamp, scope) = time_and_scope(rules, now_ms);
    let mut auth_headers = vec![(HeaderName::from_static("x-amz-date"), HeaderValue::from_str(&timestamp)?)];
    if rules.assumed_body_hash.is_none() {
        auth_headers.push((HeaderName::from_static("x-amz-content-sha256"), HeaderValue::from_str(payload_hash)?));
    }
    let mut headers = request.headers.clone();
    for (name, value) in &auth_headers {
        headers.insert(name, value.clone());
    }
    let signed_headers = signed_header_list(&headers);
    let canonical = CanonicalRequest {
        method: request.method.as_str(),
        raw_path: request.raw_path,
        normalise_path: rules.normalise_path,
        raw_query: request.raw_query,
        skip_parameter: None,
        headers: &headers,
        signed_headers: &signed_headers,
        body_hash: payload_hash,
    };
    let signature = compute_signature(&canonical, &timestamp, &scope, credentials);
    let mut value = HeaderValue::from_str(&format!(
        "{ALGORITHM} Credential={}/{scope}, SignedHeaders={signed_headers}, Signature={signature}",
        credentials.access_key
    ))?;
    value.set_sensitive(true);
    auth_headers.push((header::AUTHORIZATION, value));
    Ok(auth_headers)
}

/// Returns the full query of a presigned URL: the request's parameters, then the signature's. The URL is valid from
/// `now_ms` for `expires_seconds`, at most a week. The body is not signed, unless `rules.assumed_body_hash` is set.
pub fn presigned_query(
    request: &RequestToSign,
    credentials: SigningCredentials,
    rules: &SignatureRules,
    now_ms: u64,
    expires_seconds: u64,
) -> String {
    let (timestamp, scope) = time_and_scope(rules, now_ms);
    let signed_headers = signed_header_list(request.headers);
    let mut query = request.raw_query.to_owned();
    let credential = format!("{}/{scope}", credentials.access_key);
    let expires = expires_seconds.to_string();
    for (name, value) in [
        ("X-Amz-Algorithm", ALGORITHM),
        ("X-Amz-Credential", &credential),
        ("X-Amz-Date", &timestamp),
        ("X-Amz-Expires", &expires),
        ("X-Amz-SignedHeaders", &signed_headers),
    ] {
        append_parameter(&mut query, name, value);
    }
    let canonical = CanonicalRequest {
        method: request.method.as_str(),
        raw_path: request.raw_path,
        normalise_path: rules.normalise_path,
        raw_query: &query,
        skip_parameter: None,
        headers: request.headers,
        signed_headers: &signed_headers,
        body_hash: rules.assumed_body_hash.as_deref().unwrap_or(UNSIGNED_PAYLOAD),
    };
    let signature = compute_signature(&canonical, &timestamp, &scope, credentials);
    append_parameter(&mut query, "X-Amz-Signature", &signature);
    query
}

/// Percent-encodes `text` for use in a query or as a path segment.
pub fn uri_encode(text: &str) -> String {
    let mut out = Vec::with_capacity(text.len() + 8);
    text.bytes().for_each(|byte| query::write_uri_encoded(&mut out, byte));
    String::from_utf8_lossy(&out).into_owned()
}

fn append_parameter(query: &mut String, name: &str, value: &str) {
    if !query.is_empty() {
        query.push('&');
    }
    query.push_str(name);
    query.push('=');
    query.push_str(&uri_encode(value));
}

fn time_and_scope(rules: &SignatureRules, now_ms: u64) -> (String, CredentialScope) {
    // No signature is valid after the year 9999. An empty timestamp produces one that is rejected.
    let timestamp = SigningTime::from_ms(now_ms).map(SigningTime::to_iso_basic).unwrap_or_default();
    let date = timestamp.chars().take(8).collect();
    (timestamp, CredentialScope { date, region: rules.region.clone(), service: rules.service.clone() })
}

fn signed_header_list(headers: &HeaderMap) -> String {
    let mut names: Vec<&str> = headers.keys().map(HeaderName::as_str).collect();
    names.sort_unstable();
    names.join(";")
}

fn compute_signature(
    canonical: &CanonicalRequest,
    timestamp: &str,
    scope: &CredentialScope,
    credentials: SigningCredentials,
) -> String {
    let string_to_sign = signature::string_to_sign(timestamp, scope, &canonical.to_bytes());
    let signature = signature::sign_string(&scope.derive_key(credentials.secret_key), string_to_sign.as_bytes());
    signature.iter().map(|digit| char::from(*digit)).collect()
}
