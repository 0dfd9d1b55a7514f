//! Validates the `SignedHeaders` of a Signature Version 4 request.

use std::borrow::Cow;
use std::collections::BTreeSet;

use http::{HeaderMap, HeaderName, HeaderValue};

use super::error::{AuthError, SignatureLocation};
use crate::checksum;

/// Checks that all headers that affect the request's meaning are signed: the host, and every `x-amz-*` and replica
/// header present. Returns the list in lower case.
///
/// As in S3, the list may omit `x-amz-content-sha256` if its value is `body_hash`, the last line of the canonical
/// request. The signature then covers that value anyway.
pub(super) fn check_and_lowercase_signed_list(
    list: &str,
    headers: &HeaderMap,
    body_hash: &str,
    place: SignatureLocation,
) -> Result<String, AuthError> {
    let list = list.to_ascii_lowercase();
    // The list is copied into the canonical request, where a line break could forge further lines. Each listed header
    // is copied too, so duplicates would let a short list repeat a long header many times.
    let mut signed: Vec<&str> = list.split(';').collect();
    signed.sort_unstable();
    let is_common_header = |name: &str| matches!(name, "host" | "x-amz-content-sha256" | "x-amz-date");
    let is_name = |name: &&str| is_common_header(name) || HeaderName::from_bytes(name.as_bytes()).is_ok();
    if !signed.is_sorted_by(|one, next| one != next) || !signed.iter().all(is_name) {
        return Err(AuthError::malformed(
            place,
            "SignedHeaders is not a list of distinct header names separated by semicolons.",
        ));
    }
    let mut missing: Vec<&str> = headers
        .keys()
        .map(HeaderName::as_str)
        .filter(|name| {
            [
                "x-amz-",
                crate::replica::REPLICA_HEADER_PREFIX,
                crate::lineage::IMPORT_HEADER_PREFIX,
                crate::lineage::LINEAGE_HEADER,
            ]
            .iter()
            .any(|prefix| name.starts_with(prefix))
        })
        .filter(|name| signed.binary_search(name).is_err())
        .filter(|name| *name != "x-amz-content-sha256" || headers.get_all(*name).iter().ne([body_hash]))
        .collect();
    if !signed.contains(&"host") {
        missing.push("host");
    }
    drop(signed);
    if missing.is_empty() {
        return Ok(list);
    }
    missing.sort_unstable();
    Err(AuthError::HeadersNotSigned(missing.join(", ")))
}

/// Returns the headers of a presigned request as they were signed. Version 2 of the AWS SDK for JavaScript lists
/// `x-amz-*` headers in `list`, but moves their values into the query, from which `parameters` were read.
///
/// A listed checksum must still be sent as a header, because one in the query is not compared with the body.
pub(super) fn with_signed_query_headers<'a>(
    list: &str,
    headers: &'a HeaderMap,
    parameters: &[(HeaderName, HeaderValue)],
) -> Result<Cow<'a, HeaderMap>, AuthError> {
    let list = list.to_ascii_lowercase();
    let listed: BTreeSet<&str> = list.split(';').collect();
    let mut headers = Cow::Borrowed(headers);
    for (name, value) in parameters {
        if listed.contains(name.as_str()) && !headers.contains_key(name) && !checksum::is_header(name.as_str()) {
            headers.to_mut().try_insert(name, value.clone()).map_err(|_| AuthError::BadHeader(name.to_string()))?;
        }
    }
    Ok(headers)
}
