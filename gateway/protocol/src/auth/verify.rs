//! Server-side signature parsing and verification. The caller supplies the secret and the current time.
//!
//! Sources: Amazon S3 API Reference, "Authenticating Requests: Using the Authorization Header" and "Authenticating
//! Requests: Using Query Parameters".

use std::borrow::Cow;

use http::{HeaderMap, HeaderName, HeaderValue, header};
use subtle::ConstantTimeEq;

use super::canonical::{CanonicalRequest, CanonicalVariants};
use super::chunked::SignatureChain;
use super::content_sha256::{ContentSha256, content_sha256_text, parse_content_sha256, parse_unchained_payload};
use super::credential::{check_scope_date, parse_credential, split_authorization};
use super::date::SigningTime;
use super::error::{AuthError, SignatureLocation, SignatureMismatch};
use super::sign::UNSIGNED_PAYLOAD;
use super::signature::{self, ALGORITHM, CredentialScope, EMPTY_SHA256, HexSignature, SigningKeyCache};
use super::signed_headers::{check_and_lowercase_signed_list, with_signed_query_headers};
use super::{PayloadEncoding, RequestHead, SignatureRules, query, version2};

/// Maximum difference between a request's time and the server's, in either direction.
pub(super) const MAX_SKEW_MS: u64 = 15 * 60 * 1000;
/// Maximum lifetime of a presigned URL: one week.
pub(super) const MAX_EXPIRES_SECONDS: u64 = 7 * 24 * 60 * 60;

const CONTENT_SHA256: HeaderName = HeaderName::from_static("x-amz-content-sha256");
const DATE: HeaderName = HeaderName::from_static("x-amz-date");

/// A request's claimed authentication, before verification.
#[derive(Debug)]
pub enum ParsedAuth {
    /// The request is unsigned. The value says how to check its body.
    Anonymous(PayloadEncoding),
    /// The request has a signature that has not been verified yet.
    Signed(Box<SignedRequest>),
}

/// A parsed, unverified signature. It owns its data, so that it can be held while the secret is looked up.
pub struct SignedRequest {
    access_key: String,
    signature: String,
    signed_data: SignedData,
    content_sha256: ContentSha256,
    presigned_headers: Vec<(HeaderName, HeaderValue)>,
    location: SignatureLocation,
}

/// The data that a signature covers.
enum SignedData {
    Version4 {
        scope: CredentialScope,
        timestamp: String,
        variants: CanonicalVariants,
    },
    /// The candidate strings to sign. The signature may cover any one of them.
    Version2(Vec<Vec<u8>>),
}

/// The components of a signature, as received.
#[derive(Default)]
struct SignatureComponents<'a> {
    credential: Option<Cow<'a, str>>,
    signed_headers: Option<Cow<'a, str>>,
    signature: Option<Cow<'a, str>>,
}

/// The authentication parameters of a query.
#[derive(Default)]
struct PresignedParams<'a> {
    algorithm: Option<Cow<'a, str>>,
    components: SignatureComponents<'a>,
    date: Option<Cow<'a, str>>,
    expires: Option<Cow<'a, str>>,
    content_sha256: Option<Cow<'a, str>>,
    headers: Vec<(HeaderName, HeaderValue)>,
}

/// Parses a request's authentication, and runs all checks that do not need the secret. `now_ms` is in Unix
/// milliseconds.
pub fn parse_and_precheck_auth(
    head: &RequestHead,
    rules: &SignatureRules,
    now_ms: u64,
) -> Result<ParsedAuth, AuthError> {
    let authorization = match head.headers.get(header::AUTHORIZATION) {
        // S3 treats an empty header as absent.
        Some(value) => Some(str::from_utf8(value.as_bytes()).map_err(|_| AuthError::UnknownMechanism)?.trim_ascii())
            .filter(|v| !v.is_empty()),
        None => None,
    };
    let mechanism = query_signature_version(head.raw_query);
    let signed = match (authorization, mechanism) {
        (None, None) => {
            return Ok(ParsedAuth::Anonymous(
                parse_unchained_payload(head.headers.get(CONTENT_SHA256), head.headers)?.to_payload(None),
            ));
        }
        (Some(_), Some(_)) => return Err(AuthError::TwoMechanisms),
        (None, Some(SignatureVersion::Version2)) if rules.version2 => {
            from_version2(version2::parse_query(head, now_ms)?, head.headers)?
        }
        (None, Some(SignatureVersion::Version2)) => return Err(AuthError::UnsupportedMechanism),
        (None, Some(SignatureVersion::Version4)) => parse_presigned_auth(head, rules, now_ms)?,
        (Some(authorization), None) => parse_header_auth(head, authorization, rules, now_ms)?,
    };
    Ok(ParsedAuth::Signed(Box::new(signed)))
}

enum SignatureVersion {
    Version2,
    Version4,
}

/// Returns the signature version that a query carries, if any.
fn query_signature_version(raw_query: &str) -> Option<SignatureVersion> {
    let mut key = false;
    let mut signature = false;
    let mut expires = false;
    for (name, _) in query::decoded_pairs(raw_query) {
        match &*name {
            b"X-Amz-Algorithm" | b"X-Amz-Credential" | b"X-Amz-Signature" => return Some(SignatureVersion::Version4),
            b"AWSAccessKeyId" => key = true,
            b"Signature" => signature = true,
            b"Expires" => expires = true,
            _ => {}
        }
    }
    (key || signature && expires).then_some(SignatureVersion::Version2)
}

fn parse_header_auth(
    head: &RequestHead,
    authorization: &str,
    rules: &SignatureRules,
    now_ms: u64,
) -> Result<SignedRequest, AuthError> {
    let (algorithm, rest) = authorization.split_once([' ', '\t', ',']).unwrap_or((authorization, ""));
    let malformed = |problem: &str| AuthError::malformed(SignatureLocation::Header, problem);
    if head.headers.get_all(header::AUTHORIZATION).iter().count() > 1 {
        return Err(malformed("there is more than one authorization header."));
    }
    match algorithm {
        ALGORITHM => {}
        version2::SCHEME if rules.version2 => {
            return from_version2(version2::parse_header(head, rest, now_ms)?, head.headers);
        }
        version2::SCHEME | "AWS4-ECDSA-P256-SHA256" => return Err(AuthError::UnsupportedMechanism),
        _ => return Err(AuthError::UnknownMechanism),
    }
    let mut claim = SignatureComponents::default();
    for component in split_authorization(rest) {
        let (name, value) = component.split_once('=').unwrap_or((component, ""));
        let slot = match name {
            "Credential" => &mut claim.credential,
            "SignedHeaders" => &mut claim.signed_headers,
            "Signature" => &mut claim.signature,
            _ => return Err(malformed("the authorization header has an unknown component.")),
        };
        if slot.replace(Cow::Borrowed(value)).is_some() {
            return Err(malformed("a component of the authorization header is specified twice."));
        }
    }
    let (Some(credential), Some(signed_headers), Some(signature)) =
        (claim.credential, claim.signed_headers, claim.signature)
    else {
        return Err(malformed(
            "the authorization header requires three components: Credential, SignedHeaders, and Signature.",
        ));
    };
    let signing_time = header_timestamp(head.headers).ok_or(AuthError::NoDate)?;
    let (access_key, scope) = parse_credential(&credential, SignatureLocation::Header, rules)?;
    check_scope_date(&scope, signing_time, SignatureLocation::Header)?;
    if signing_time.unix_ms().abs_diff(now_ms) > MAX_SKEW_MS {
        return Err(AuthError::TimeTooSkewed { request_ms: signing_time.unix_ms(), now_ms });
    }
    let body_hash = match (head.headers.get(CONTENT_SHA256), &rules.assumed_body_hash) {
        (Some(value), _) if !value.is_empty() => content_sha256_text(value)?,
        (_, Some(assumed)) => assumed,
        // S3 requires the header even without a body, but curl before 8 never sends it, and signs this hash.
        _ if has_no_body(head.headers) => EMPTY_SHA256,
        _ => return Err(AuthError::NoContentSha256),
    };
    let signed_headers =
        check_and_lowercase_signed_list(&signed_headers, head.headers, body_hash, SignatureLocation::Header)?;
    let canonical = canonical_request(head, rules, &signed_headers, body_hash);
    Ok(SignedRequest {
        signed_data: SignedData::Version4 {
            scope,
            timestamp: signing_time.to_iso_basic(),
            variants: canonical.variants(),
        },
        access_key,
        signature: require_signature(&signature, SignatureLocation::Header)?,
        content_sha256: parse_content_sha256(body_hash, head.headers)?,
        presigned_headers: Vec::new(),
        location: SignatureLocation::Header,
    })
}

fn parse_presigned_auth(head: &RequestHead, rules: &SignatureRules, now_ms: u64) -> Result<SignedRequest, AuthError> {
    let malformed = |problem: &str| AuthError::malformed(SignatureLocation::Query, problem);
    let presigned = parse_presigned_params(head.raw_query)?;
    let (Some(algorithm), Some(credential), Some(signed_headers), Some(signature), Some(date), Some(expires)) = (
        presigned.algorithm,
        presigned.components.credential,
        presigned.components.signed_headers,
        presigned.components.signature,
        presigned.date,
        presigned.expires,
    ) else {
        return Err(malformed(
            "Query-string authentication version 4 requires the X-Amz-Algorithm, X-Amz-Credential, X-Amz-Signature, \
             X-Amz-Date, X-Amz-SignedHeaders, and X-Amz-Expires parameters.",
        ));
    };
    if algorithm != ALGORITHM {
        return Err(malformed("X-Amz-Algorithm only supports \"AWS4-HMAC-SHA256\"."));
    }
    let signing_time = SigningTime::from_iso_basic(&date)
        .ok_or_else(|| malformed("X-Amz-Date must be in the ISO8601 Long Format \"yyyyMMdd'T'HHmmss'Z'\"."))?;
    let (access_key, scope) = parse_credential(&credential, SignatureLocation::Query, rules)?;
    check_scope_date(&scope, signing_time, SignatureLocation::Query)?;
    let expires_seconds = parse_expires(&expires)?;
    if signing_time.unix_ms() > now_ms.saturating_add(MAX_SKEW_MS) {
        return Err(AuthError::NotYetValid { request_ms: signing_time.unix_ms(), now_ms });
    }
    let expires_at_ms = signing_time.unix_ms() + expires_seconds * 1000;
    if now_ms > expires_at_ms {
        return Err(AuthError::Expired { expires_seconds: Some(expires_seconds), expires_at_ms, now_ms });
    }
    let headers = with_signed_query_headers(&signed_headers, head.headers, &presigned.headers)?;
    let head = &RequestHead { headers: &headers, ..*head };
    let body_hash = match (&presigned.content_sha256, head.headers.get(CONTENT_SHA256), &rules.assumed_body_hash) {
        (Some(value), ..) if !value.is_empty() => value,
        (_, Some(value), _) if !value.is_empty() => content_sha256_text(value)?,
        (.., Some(assumed)) => assumed,
        _ => UNSIGNED_PAYLOAD,
    };
    let signed_headers =
        check_and_lowercase_signed_list(&signed_headers, head.headers, body_hash, SignatureLocation::Query)?;
    let canonical = CanonicalRequest {
        skip_parameter: Some("X-Amz-Signature"),
        ..canonical_request(head, rules, &signed_headers, body_hash)
    };
    Ok(SignedRequest {
        signed_data: SignedData::Version4 {
            scope,
            timestamp: signing_time.to_iso_basic(),
            variants: canonical.variants(),
        },
        access_key,
        signature: require_signature(&signature, SignatureLocation::Query)?,
        content_sha256: parse_content_sha256(body_hash, head.headers)?,
        presigned_headers: presigned.headers,
        location: SignatureLocation::Query,
    })
}

fn from_version2(claim: version2::V2Signature, headers: &HeaderMap) -> Result<SignedRequest, AuthError> {
    let query_hash = claim.headers.iter().find(|(name, _)| *name == CONTENT_SHA256).map(|(_, value)| value);
    let body = parse_unchained_payload(headers.get(CONTENT_SHA256).or(query_hash), headers)?;
    let version2::V2Signature { access_key, signature, strings_to_sign: strings, headers, location } = claim;
    Ok(SignedRequest {
        access_key,
        signature,
        signed_data: SignedData::Version2(strings),
        content_sha256: body,
        presigned_headers: headers,
        location,
    })
}

fn parse_presigned_params(raw_query: &str) -> Result<PresignedParams<'_>, AuthError> {
    let mut presigned = PresignedParams::default();
    for (name, value) in query::decoded_pairs(raw_query) {
        let slot = match &*name {
            b"X-Amz-Algorithm" => &mut presigned.algorithm,
            b"X-Amz-Credential" => &mut presigned.components.credential,
            b"X-Amz-SignedHeaders" => &mut presigned.components.signed_headers,
            b"X-Amz-Signature" => &mut presigned.components.signature,
            b"X-Amz-Date" => &mut presigned.date,
            b"X-Amz-Expires" => &mut presigned.expires,
            b"X-Amz-Content-Sha256" => &mut presigned.content_sha256,
            b"X-Amz-Security-Token" => continue,
            other => {
                if other.get(..6).is_some_and(|start| start.eq_ignore_ascii_case(b"x-amz-")) {
                    let bad_header = || AuthError::BadHeader(String::from_utf8_lossy(other).into_owned());
                    let name = HeaderName::from_bytes(other).map_err(|_| bad_header())?;
                    let value = HeaderValue::from_bytes(&value).map_err(|_| bad_header())?;
                    presigned.headers.push((name, value));
                }
                continue;
            }
        };
        if slot.replace(into_text(value)?).is_some() {
            return Err(AuthError::malformed(
                SignatureLocation::Query,
                "an authentication parameter is specified twice.",
            ));
        }
    }
    Ok(presigned)
}

fn into_text(bytes: Cow<'_, [u8]>) -> Result<Cow<'_, str>, AuthError> {
    let text = match bytes {
        Cow::Borrowed(bytes) => std::str::from_utf8(bytes).ok().map(Cow::Borrowed),
        Cow::Owned(bytes) => String::from_utf8(bytes).ok().map(Cow::Owned),
    };
    text.ok_or_else(|| AuthError::malformed(SignatureLocation::Query, "an authentication parameter is not UTF-8."))
}

/// Whether the headers indicate that no body follows (RFC 9112, 6.3).
fn has_no_body(headers: &HeaderMap) -> bool {
    !headers.contains_key(header::TRANSFER_ENCODING)
        && headers.get(header::CONTENT_LENGTH).is_none_or(|length| length.as_bytes() == b"0")
}

/// Parses the request's time from `x-amz-date`, or from `Date` only if `x-amz-date` is absent. Both accept either
/// format.
pub(super) fn header_timestamp(headers: &HeaderMap) -> Option<SigningTime> {
    let value = headers.get(DATE).or_else(|| headers.get(header::DATE))?;
    SigningTime::from_iso_or_http_date(value.to_str().ok()?.trim())
}

fn parse_expires(expires: &str) -> Result<u64, AuthError> {
    let malformed = |problem: &str| AuthError::malformed(SignatureLocation::Query, problem);
    let seconds: i64 = expires.parse().map_err(|_| malformed("X-Amz-Expires should be a number"))?;
    let seconds = u64::try_from(seconds).map_err(|_| malformed("X-Amz-Expires must be non-negative"))?;
    if seconds > MAX_EXPIRES_SECONDS {
        return Err(malformed(
            "X-Amz-Expires must be less than a week (in seconds); that is, the given X-Amz-Expires must be less than \
             604800 seconds",
        ));
    }
    Ok(seconds)
}

fn require_signature(signature: &str, location: SignatureLocation) -> Result<String, AuthError> {
    if signature.is_empty() {
        return Err(AuthError::malformed(location, "a non-empty Signature must be provided."));
    }
    Ok(signature.to_owned())
}

impl SignedRequest {
    /// The access key that the request claims to be signed with.
    pub fn access_key(&self) -> &str {
        &self.access_key
    }

    /// Whether the signature is in the `Authorization` header or in the query.
    pub fn signature_location(&self) -> SignatureLocation {
        self.location
    }

    /// Whether the request uses Signature Version 2.
    pub fn is_version2(&self) -> bool {
        matches!(self.signed_data, SignedData::Version2(_))
    }

    /// The `x-amz-*` parameters of a presigned URL that count as headers, excluding the authentication parameters. They
    /// are authentic once [`SignedRequest::verify`] succeeds. Empty if the signature is in the header.
    pub fn presigned_headers(&self) -> &[(HeaderName, HeaderValue)] {
        &self.presigned_headers
    }

    /// Verifies the signature with `secret`, and returns how to check the body.
    pub fn verify(&self, secret: &str) -> Result<PayloadEncoding, AuthError> {
        self.verify_with_signing_key_cache(secret, &SigningKeyCache::default())
    }

    /// Verifies the signature as [`Self::verify`] does, using the signing key cache that belongs to this secret.
    pub fn verify_with_signing_key_cache(
        &self,
        secret: &str,
        cache: &SigningKeyCache,
    ) -> Result<PayloadEncoding, AuthError> {
        let mut chain_seed = None;
        match &self.signed_data {
            SignedData::Version4 { scope, timestamp, variants } => {
                let key = cache.get_or_derive(scope, secret);
                let sign = |form: &[u8]| {
                    let string_to_sign = signature::string_to_sign(timestamp, scope, form);
                    (signature::sign_string(&key, string_to_sign.as_bytes()), string_to_sign)
                };
                let (mut expected, string_to_sign) = sign(&variants.canonical);
                if !self.matches_signature(&expected) {
                    let raw_signature = variants.raw_variant.as_ref().map(|form| sign(form).0);
                    expected = raw_signature
                        .filter(|other| self.matches_signature(other))
                        .ok_or_else(|| self.mismatch_error(string_to_sign, Some(&variants.canonical)))?;
                }
                chain_seed = Some((key, timestamp, scope, expected));
            }
            SignedData::Version2(strings) => {
                if !version2::is_valid_signature(&self.signature, strings, secret) {
                    let first = strings.first().map(|string| String::from_utf8_lossy(string).into_owned());
                    return Err(self.mismatch_error(first.unwrap_or_default(), None));
                }
            }
        }
        let has_signed_chunks = matches!(self.content_sha256, ContentSha256::Chunked { signed: true, .. });
        let chain = chain_seed
            .filter(|_| has_signed_chunks)
            .map(|(key, timestamp, scope, expected)| SignatureChain::new(key, timestamp, scope, expected));
        Ok(self.content_sha256.to_payload(chain))
    }

    /// The signing time in Unix milliseconds, if the signature has one.
    pub fn signed_ms(&self, headers: &HeaderMap) -> Option<u64> {
        match &self.signed_data {
            SignedData::Version4 { timestamp, .. } => SigningTime::from_iso_or_http_date(timestamp),
            SignedData::Version2(_) if self.location == SignatureLocation::Header => header_timestamp(headers),
            SignedData::Version2(_) => None,
        }
        .map(SigningTime::unix_ms)
    }

    fn matches_signature(&self, expected: &HexSignature) -> bool {
        expected.as_slice().ct_eq(self.signature.as_bytes()).into()
    }

    fn mismatch_error(&self, string_to_sign: String, canonical: Option<&[u8]>) -> AuthError {
        AuthError::SignatureDoesNotMatch(Box::new(SignatureMismatch {
            access_key: self.access_key.clone(),
            signature_provided: self.signature.clone(),
            string_to_sign,
            canonical_request: canonical.map(|form| String::from_utf8_lossy(form).into_owned()),
        }))
    }
}

impl std::fmt::Debug for SignedRequest {
    /// Omits the signature, because a presigned URL's signature is a credential.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SignedRequest")
            .field("access_key", &self.access_key)
            .field("place", &self.location)
            .finish_non_exhaustive()
    }
}

fn canonical_request<'a>(
    head: &RequestHead<'a>,
    rules: &SignatureRules,
    signed_headers: &'a str,
    body_hash: &'a str,
) -> CanonicalRequest<'a> {
    let RequestHead { raw_path, raw_query, headers, .. } = *head;
    let method = head.method.as_str();
    let normalise_path = rules.normalise_path;
    CanonicalRequest {
        method,
        raw_path,
        normalise_path,
        raw_query,
        skip_parameter: None,
        headers,
        signed_headers,
        body_hash,
    }
}

#[cfg(test)]
#[path = "verify_test.rs"]
mod tests;
