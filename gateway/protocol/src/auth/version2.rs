//! Signature Version 2, which some clients still use by default for presigned URLs: in the query (`AWSAccessKeyId`,
//! `Expires`, `Signature`) or the header (`Authorization: AWS KEY:SIGNATURE`). The caller supplies secret and time.
//!
//! The host is not signed, but the bucket that it names is: the canonical resource starts with the bucket, whether it
//! comes from the host or the path. Only the query's subresources are signed, so every parameter that selects a
//! different operation must be treated as a subresource.
//!
//! Source: Amazon S3 Developer Guide, "Signing and Authenticating REST Requests".

use std::borrow::Cow;
use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use hmac::{Hmac, KeyInit, Mac};
use http::{HeaderMap, HeaderName, HeaderValue, header};
use sha1::Sha1;
use subtle::ConstantTimeEq;

use super::date::SigningTime;
use super::error::{AuthError, SignatureLocation};
use super::verify::{MAX_SKEW_MS, header_timestamp};
use super::{RequestHead, query};

/// The authentication scheme that starts a version 2 `Authorization` header.
pub(super) const SCHEME: &str = "AWS";

const ACCESS_KEY_PARAM: &str = "AWSAccessKeyId";
const EXPIRES_PARAM: &str = "Expires";
const SIGNATURE_PARAM: &str = "Signature";

/// Parameters that are part of the signed resource: those in the guide, and those that S3 has added since. The
/// `response-*` header overrides are sorted together with the others.
const SUBRESOURCES: &[&str] = &[
    "abac",
    "accelerate",
    "acl",
    "analytics",
    "annotation",
    "annotationName",
    "attributes",
    "cors",
    "default-storage-class",
    "defaultObjectAcl",
    "delete",
    "encryption",
    "events",
    "intelligent-tiering",
    "inventory",
    "legal-hold",
    "lifecycle",
    "location",
    "logging",
    "metadataAnnotationTable",
    "metadataConfiguration",
    "metadataInventoryTable",
    "metadataJournalTable",
    "metadataTable",
    "metrics",
    "notification",
    "object-lock",
    "ownershipControls",
    "partNumber",
    "policy",
    "policyStatus",
    "publicAccessBlock",
    "renameObject",
    "replication",
    "requestPayment",
    "response-cache-control",
    "response-content-disposition",
    "response-content-encoding",
    "response-content-language",
    "response-content-type",
    "response-expires",
    "resourceTags",
    "restore",
    "retention",
    "select",
    "select-type",
    "session",
    "storageClass",
    "tagKeys",
    "tagging",
    "torrent",
    "uploadId",
    "uploads",
    "versionId",
    "versioning",
    "versions",
    "website",
];

/// A parsed, unverified version 2 signature.
pub(super) struct V2Signature {
    pub access_key: String,
    pub signature: String,
    /// Candidate strings to sign. Clients differ on the `=` of an empty subresource and on the slash after a bucket.
    pub strings_to_sign: Vec<Vec<u8>>,
    /// Parameters of a presigned query that count as headers.
    pub headers: Vec<(HeaderName, HeaderValue)>,
    pub location: SignatureLocation,
}

/// Whether a parameter is signed as part of the resource.
pub(super) fn is_subresource(name: &str) -> bool {
    SUBRESOURCES.contains(&name)
}

/// Parses a signature from the `Authorization` header. `credentials` is the text after `AWS `.
pub(super) fn parse_header(head: &RequestHead, credentials: &str, now_ms: u64) -> Result<V2Signature, AuthError> {
    let (access_key, signature) = credentials.trim().rsplit_once(':').ok_or(AuthError::InvalidVersion2)?;
    if access_key.is_empty() || signature.is_empty() {
        return Err(AuthError::InvalidVersion2);
    }
    let signing_time = header_timestamp(head.headers).ok_or(AuthError::NoDate)?;
    if signing_time.unix_ms().abs_diff(now_ms) > MAX_SKEW_MS {
        return Err(AuthError::TimeTooSkewed { request_ms: signing_time.unix_ms(), now_ms });
    }
    reject_ambiguous_subresources(head.raw_query, SignatureLocation::Header)?;
    // `x-amz-date` is signed with the other `x-amz-*` headers instead.
    let date =
        if head.headers.contains_key("x-amz-date") { &b""[..] } else { header_bytes(head.headers, header::DATE) };
    Ok(V2Signature {
        access_key: access_key.to_owned(),
        signature: signature.to_owned(),
        strings_to_sign: candidate_strings_to_sign(head, date, &[]),
        headers: Vec::new(),
        location: SignatureLocation::Header,
    })
}

pub(super) fn parse_query(head: &RequestHead, now_ms: u64) -> Result<V2Signature, AuthError> {
    let mut access_key = None;
    let mut signature = None;
    let mut expires = None;
    let mut headers = Vec::new();
    for (name, value) in query::decoded_pairs(head.raw_query) {
        let Ok(name) = std::str::from_utf8(&name) else { continue };
        let slot = match name {
            ACCESS_KEY_PARAM => &mut access_key,
            SIGNATURE_PARAM => &mut signature,
            EXPIRES_PARAM => &mut expires,
            name => {
                headers.extend(parameter_to_header(name, &value)?);
                continue;
            }
        };
        if slot.replace(String::from_utf8_lossy(&value).into_owned()).is_some() {
            return Err(AuthError::malformed(
                SignatureLocation::Query,
                "an authentication parameter is specified twice.",
            ));
        }
    }
    let (Some(access_key), Some(signature), Some(expires)) = (access_key, signature, expires) else {
        return Err(AuthError::IncompleteVersion2);
    };
    reject_ambiguous_subresources(head.raw_query, SignatureLocation::Query)?;
    if !expires.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(AuthError::InvalidExpires(expires));
    }
    let expires_at = expires.parse::<u64>().map_err(|_| AuthError::InvalidExpires(expires.clone()))?;
    if now_ms / 1000 > expires_at {
        let expires_at_ms = SigningTime::from_ms(expires_at.saturating_mul(1000)).map_or(0, SigningTime::unix_ms);
        return Err(AuthError::Expired { expires_seconds: None, expires_at_ms, now_ms });
    }
    Ok(V2Signature {
        strings_to_sign: candidate_strings_to_sign(head, expires.as_bytes(), &headers),
        access_key,
        signature,
        headers,
        location: SignatureLocation::Query,
    })
}

/// Converts a presigned URL's parameter to a header, if it represents one.
fn parameter_to_header(name: &str, value: &[u8]) -> Result<Option<(HeaderName, HeaderValue)>, AuthError> {
    let is_amz = name.get(..6).is_some_and(|start| start.eq_ignore_ascii_case("x-amz-"));
    if !is_amz && !matches!(name, "content-type" | "content-md5") {
        return Ok(None);
    }
    let bad_header = || AuthError::BadHeader(name.to_owned());
    let header = HeaderName::from_bytes(name.as_bytes()).map_err(|_| bad_header())?;
    Ok(Some((header, HeaderValue::from_bytes(value).map_err(|_| bad_header())?)))
}

/// Whether `signature` is valid under `secret` for one of the candidate strings to sign.
pub(super) fn is_valid_signature(signature: &str, strings: &[Vec<u8>], secret: &str) -> bool {
    strings.iter().any(|string| {
        let Ok(mut mac) = Hmac::<Sha1>::new_from_slice(secret.as_bytes()) else { return false };
        mac.update(string);
        let expected = BASE64.encode(mac.finalize().into_bytes());
        expected.as_bytes().ct_eq(signature.as_bytes()).into()
    })
}

fn candidate_strings_to_sign(
    head: &RequestHead,
    date: &[u8],
    query_headers: &[(HeaderName, HeaderValue)],
) -> Vec<Vec<u8>> {
    let mut common_prefix = Vec::with_capacity(256);
    let header_or_param = |name: HeaderName| match head.headers.get(&name) {
        Some(_) => header_bytes(head.headers, name),
        None => query_headers
            .iter()
            .find(|(param_name, _)| *param_name == name)
            .map_or(&b""[..], |(_, value)| value.as_bytes()),
    };
    let content_md5 = header_or_param(HeaderName::from_static("content-md5"));
    let content_type = header_or_param(header::CONTENT_TYPE);
    for line in [head.method.as_str().as_bytes(), content_md5, content_type, date] {
        common_prefix.extend_from_slice(line.trim_ascii());
        common_prefix.push(b'\n');
    }
    for (name, value) in amz_headers(head.headers, query_headers) {
        common_prefix.extend_from_slice(name.as_bytes());
        common_prefix.push(b':');
        common_prefix.extend_from_slice(&value);
        common_prefix.push(b'\n');
    }
    if !head.bucket_of_host.is_empty() {
        common_prefix.push(b'/');
        common_prefix.extend_from_slice(head.bucket_of_host.as_bytes());
    }
    common_prefix.extend_from_slice(head.raw_path.as_bytes());

    let mut strings = Vec::with_capacity(4);
    let ends = if is_bare_bucket_path(head) { &["", "/"][..] } else { &[""] };
    for end in ends {
        for keeps_equals in [true, false] {
            let mut string = common_prefix.clone();
            string.extend_from_slice(end.as_bytes());
            write_subresources(&mut string, head.raw_query, keeps_equals);
            if !strings.contains(&string) {
                strings.push(string);
            }
        }
    }
    strings
}

/// Whether the path is a bucket without a trailing slash. Clients may sign such a path with the slash added, which
/// names the same resource.
fn is_bare_bucket_path(head: &RequestHead) -> bool {
    match head.raw_path.strip_prefix('/') {
        Some(bucket) => head.bucket_of_host.is_empty() && !bucket.is_empty() && !bucket.contains(['/', '%']),
        None => head.raw_path.is_empty(),
    }
}

/// Returns all `x-amz-*` headers, including those given in the query, sorted by name and with their values joined.
fn amz_headers<'a>(
    headers: &'a HeaderMap,
    query_headers: &'a [(HeaderName, HeaderValue)],
) -> BTreeMap<&'a str, Vec<u8>> {
    let mut by_name: BTreeMap<&str, Vec<u8>> = BTreeMap::new();
    let head_headers = headers.iter();
    let query_headers =
        query_headers.iter().map(|(name, value)| (name, value)).filter(|(name, _)| !headers.contains_key(*name));
    for (name, value) in head_headers.chain(query_headers).filter(|(name, _)| name.as_str().starts_with("x-amz-")) {
        let value = value.as_bytes().trim_ascii();
        by_name
            .entry(name.as_str())
            .and_modify(|joined| {
                joined.push(b',');
                joined.extend_from_slice(value);
            })
            .or_insert_with(|| value.to_vec());
    }
    by_name
}

/// The subresources of a query, decoded.
fn subresources(raw_query: &str) -> impl Iterator<Item = (Cow<'_, [u8]>, Option<Cow<'_, [u8]>>)> {
    query::pairs_with_optional_values(raw_query).filter(|(name, _)| is_subresource_bytes(name))
}

fn is_subresource_bytes(name: &[u8]) -> bool {
    std::str::from_utf8(name).is_ok_and(is_subresource)
}

/// Rejects a value that contains what looks like another subresource. Subresources are signed decoded, so an escaped
/// `&` or `=` signs like a separator, and the signature could otherwise be reused for a different request.
fn reject_ambiguous_subresources(raw_query: &str, location: SignatureLocation) -> Result<(), AuthError> {
    let names_subresource = |piece: &[u8]| piece.split(|byte| *byte == b'=').next().is_some_and(is_subresource_bytes);
    let is_ambiguous = |value: Cow<'_, [u8]>| value.split(|byte| *byte == b'&').skip(1).any(names_subresource);
    if subresources(raw_query).filter_map(|(_, value)| value).any(is_ambiguous) {
        return Err(AuthError::malformed(
            location,
            "a parameter value contains '&' and a subresource name, which is ambiguous when signed.",
        ));
    }
    Ok(())
}

/// Writes the query's subresources as `?name=value&...`, decoded and sorted by name. An empty value keeps its `=` only
/// if `keeps_equals` is set.
fn write_subresources(out: &mut Vec<u8>, raw_query: &str, keeps_equals: bool) {
    let mut sorted: Vec<_> = subresources(raw_query).collect();
    sorted.sort_by(|(one, _), (other, _)| one.cmp(other));
    for (index, (name, value)) in sorted.iter().enumerate() {
        out.push(if index == 0 { b'?' } else { b'&' });
        out.extend_from_slice(name);
        if let Some(value) = value.as_ref().filter(|value| keeps_equals || !value.is_empty()) {
            out.push(b'=');
            out.extend_from_slice(value);
        }
    }
}

fn header_bytes(headers: &HeaderMap, name: HeaderName) -> &[u8] {
    headers.get(name).map(HeaderValue::as_bytes).unwrap_or_default()
}

#[cfg(test)]
#[path = "version2_test.rs"]
mod tests;
