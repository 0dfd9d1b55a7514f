//! Parses `x-amz-content-sha256` and `x-amz-trailer`, which say how a request's body is encoded and checked.

use http::{HeaderMap, HeaderName, HeaderValue};

use super::PayloadEncoding;
use super::chunked::{ChunkedPayload, SignatureChain};
use super::error::AuthError;
use super::sign::UNSIGNED_PAYLOAD;

/// Maximum number of declared trailers. Real clients declare at most one.
const MAX_TRAILERS: usize = 16;

const TRAILER: HeaderName = HeaderName::from_static("x-amz-trailer");

/// The parsed `x-amz-content-sha256`.
pub(super) enum ContentSha256 {
    Unsigned,
    Sha256([u8; 32]),
    Chunked { signed: bool, trailers: Option<Vec<HeaderName>> },
}

impl ContentSha256 {
    /// Returns how to check the body. `chain` is seeded with the request's signature.
    pub(super) fn to_payload(&self, chain: Option<SignatureChain>) -> PayloadEncoding {
        match self {
            Self::Unsigned => PayloadEncoding::Unsigned,
            Self::Sha256(hash) => PayloadEncoding::Sha256(*hash),
            Self::Chunked { signed, trailers } => {
                PayloadEncoding::Chunked(ChunkedPayload::new(chain.filter(|_| *signed), trailers.clone()))
            }
        }
    }
}

/// Parses the payload hash of a request without a version 4 signature. Rejects signed chunks, because their signatures
/// are chained to a version 4 request signature.
pub(super) fn parse_unchained_payload(
    hash: Option<&HeaderValue>,
    headers: &HeaderMap,
) -> Result<ContentSha256, AuthError> {
    let hash = match hash {
        Some(value) if !value.is_empty() => content_sha256_text(value)?,
        _ => UNSIGNED_PAYLOAD,
    };
    match parse_content_sha256(hash, headers)? {
        ContentSha256::Chunked { signed: true, .. } => Err(AuthError::BadContentSha256(hash.to_owned())),
        body => Ok(body),
    }
}

pub(super) fn content_sha256_text(value: &HeaderValue) -> Result<&str, AuthError> {
    value.to_str().map_err(|_| AuthError::BadContentSha256(String::from_utf8_lossy(value.as_bytes()).into_owned()))
}

pub(super) fn parse_content_sha256(body_hash: &str, headers: &HeaderMap) -> Result<ContentSha256, AuthError> {
    let body = match body_hash {
        "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER" => {
            return Ok(ContentSha256::Chunked { signed: true, trailers: Some(declared_trailers(headers)?) });
        }
        "STREAMING-UNSIGNED-PAYLOAD-TRAILER" => {
            return Ok(ContentSha256::Chunked { signed: false, trailers: Some(declared_trailers(headers)?) });
        }
        "STREAMING-AWS4-HMAC-SHA256-PAYLOAD" => ContentSha256::Chunked { signed: true, trailers: None },
        UNSIGNED_PAYLOAD => ContentSha256::Unsigned,
        other => {
            let mut hash = [0; 32];
            hex::decode_to_slice(other, &mut hash).map_err(|_| AuthError::BadContentSha256(other.to_owned()))?;
            ContentSha256::Sha256(hash)
        }
    };
    if headers.contains_key(TRAILER) {
        // A checksum that is declared but never sent must not go unnoticed.
        return Err(AuthError::MalformedTrailer(
            "x-amz-trailer is set, but x-amz-content-sha256 does not allow trailers",
        ));
    }
    Ok(body)
}

/// Parses the names in `x-amz-trailer`, in lower case.
fn declared_trailers(headers: &HeaderMap) -> Result<Vec<HeaderName>, AuthError> {
    let bad_header = || AuthError::BadHeader("x-amz-trailer".to_owned());
    let mut names = Vec::new();
    for value in headers.get_all(TRAILER) {
        for name in value.as_bytes().split(|byte| *byte == b',').map(<[u8]>::trim_ascii) {
            if name.is_empty() {
                continue;
            }
            names.push(HeaderName::from_bytes(name).map_err(|_| bad_header())?);
            if names.len() > MAX_TRAILERS {
                return Err(bad_header());
            }
        }
    }
    Ok(names)
}
