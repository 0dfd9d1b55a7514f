//! Authentication errors and their S3 error codes. They never contain secrets.

use thiserror::Error;

use super::date::SigningTime;
use super::verify::MAX_SKEW_MS;
use crate::error::{Code, S3Error};

const MALFORMED_HEADER_PREFIX: &str = "The authorization header is malformed; ";
/// Message prefix for an invalid credential in a presigned URL.
pub(super) const BAD_CREDENTIAL_PREFIX: &str = "Error parsing the X-Amz-Credential parameter; ";

/// Where a request carries its signature.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SignatureLocation {
    /// The `Authorization` header.
    Header,
    /// The parameters of a presigned URL.
    Query,
}

/// A request or its body is not authentic, or cannot be verified.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum AuthError {
    #[error(
        "Only one auth mechanism allowed; only the X-Amz-Algorithm query parameter, Signature query string parameter \
         or the Authorization header should be specified"
    )]
    TwoMechanisms,
    #[error("The authorization mechanism you have provided is not supported. Please use AWS4-HMAC-SHA256.")]
    UnsupportedMechanism,
    #[error("Unsupported Authorization Type")]
    UnknownMechanism,
    #[error("AWS authorization header is invalid.  Expected AwsAccessKeyId:signature")]
    InvalidVersion2,
    #[error("Query-string authentication requires the Signature, Expires and AWSAccessKeyId parameters")]
    IncompleteVersion2,
    /// The `Expires` parameter of a version 2 presigned URL is not a number of seconds. Holds the invalid value.
    #[error("Invalid date (should be seconds since epoch): {0}")]
    InvalidExpires(String),
    /// The header or the query parameters are malformed, as `problem` describes.
    #[error("{}{problem}", if *place == SignatureLocation::Header { MALFORMED_HEADER_PREFIX } else { "" })]
    Malformed { place: SignatureLocation, problem: String },
    #[error("{}the region '{given}' is wrong; expecting '{expected}'", if *place == SignatureLocation::Header { MALFORMED_HEADER_PREFIX } else { BAD_CREDENTIAL_PREFIX })]
    WrongRegion { place: SignatureLocation, given: String, expected: String },
    #[error("AWS authentication requires a valid Date or x-amz-date header")]
    NoDate,
    #[error("Access Denied: directory buckets and Object Lambda access points are not supported")]
    ClosedService,
    #[error("The difference between the request time and the current time is too large.")]
    TimeTooSkewed { request_ms: u64, now_ms: u64 },
    #[error("Request is not yet valid")]
    NotYetValid { request_ms: u64, now_ms: u64 },
    #[error("Request has expired")]
    Expired { expires_seconds: Option<u64>, expires_at_ms: u64, now_ms: u64 },
    /// Headers that must be signed are not. Holds their names, separated by commas.
    #[error("There were headers present in the request which were not signed")]
    HeadersNotSigned(String),
    /// The message's first sentence is S3's own. The rest has no quotation marks, which XML would escape.
    #[error(
        "Missing required header for this request: x-amz-content-sha256. Set it to the SHA-256 of the body in \
         hexadecimal, or leave the body unsigned with x-amz-content-sha256: UNSIGNED-PAYLOAD. With curl, add \
         -H x-amz-content-sha256:UNSIGNED-PAYLOAD"
    )]
    NoContentSha256,
    /// `x-amz-content-sha256` is invalid. Holds its value.
    #[error(
        "x-amz-content-sha256 must be UNSIGNED-PAYLOAD, STREAMING-UNSIGNED-PAYLOAD-TRAILER, \
         STREAMING-AWS4-HMAC-SHA256-PAYLOAD, STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER, or a valid sha256 value."
    )]
    BadContentSha256(String),
    /// An `x-amz-*` query parameter or `x-amz-trailer` does not describe a valid header. Holds its name.
    #[error("The value of {0} is not valid.")]
    BadHeader(String),
    #[error(
        "The request signature we calculated does not match the signature you provided. Check your key and signing \
         method."
    )]
    SignatureDoesNotMatch(Box<SignatureMismatch>),
    /// The signature of a chunk or of the trailers is wrong.
    #[error("{}", Code::SignatureDoesNotMatch.message())]
    BodySignatureDoesNotMatch,
    #[error("The request body terminated unexpectedly")]
    Truncated,
    /// The framing of an `aws-chunked` body is invalid. Holds the reason.
    #[error("The chunked body is malformed: {0}")]
    MalformedChunk(&'static str),
    #[error("The request contained trailing data that was not well-formed: {0}")]
    MalformedTrailer(&'static str),
}

/// The details that a client needs to debug a signature mismatch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignatureMismatch {
    pub access_key: String,
    pub signature_provided: String,
    pub string_to_sign: String,
    /// The canonical request that the server computed; `None` for Signature Version 2 and POST forms, which have none.
    pub canonical_request: Option<String>,
}

impl SignatureMismatch {
    /// Returns the names of the signed headers, in lower case, or `None` if there is no canonical request.
    pub fn signed_headers(&self) -> Option<Vec<&str>> {
        // A canonical request ends with this list and the hash of the body.
        Some(self.canonical_request.as_ref()?.rsplit('\n').nth(1)?.split(';').collect())
    }

    /// Returns the names of the signed headers for which the request has no value.
    pub fn headers_without_value(&self) -> impl Iterator<Item = &str> {
        // The headers follow the method, the path and the query, and end with an empty line.
        let lines = self.canonical_request.iter().flat_map(|request| request.split('\n')).skip(3);
        lines
            .take_while(|line| !line.is_empty())
            .filter_map(|line| line.strip_suffix(':').filter(|name| !name.contains(':')))
    }
}

fn malformed_code_for(place: SignatureLocation) -> Code {
    match place {
        SignatureLocation::Header => Code::AuthorizationHeaderMalformed,
        SignatureLocation::Query => Code::AuthorizationQueryParametersError,
    }
}

impl AuthError {
    pub(super) fn malformed(place: SignatureLocation, problem: impl Into<String>) -> Self {
        Self::Malformed { place, problem: problem.into() }
    }

    fn code(&self) -> Code {
        match self {
            Self::TwoMechanisms
            | Self::UnknownMechanism
            | Self::InvalidVersion2
            | Self::BadContentSha256(_)
            | Self::BadHeader(_) => Code::InvalidArgument,
            Self::UnsupportedMechanism | Self::NoContentSha256 => Code::InvalidRequest,
            Self::Malformed { place, .. } | Self::WrongRegion { place, .. } => malformed_code_for(*place),
            Self::NoDate
            | Self::ClosedService
            | Self::NotYetValid { .. }
            | Self::Expired { .. }
            | Self::IncompleteVersion2
            | Self::InvalidExpires(_)
            | Self::HeadersNotSigned(_) => Code::AccessDenied,
            Self::TimeTooSkewed { .. } => Code::RequestTimeTooSkewed,
            Self::SignatureDoesNotMatch(_) | Self::BodySignatureDoesNotMatch => Code::SignatureDoesNotMatch,
            Self::Truncated | Self::MalformedChunk(_) => Code::IncompleteBody,
            Self::MalformedTrailer(_) => Code::MalformedTrailerError,
        }
    }
}

impl From<AuthError> for S3Error {
    fn from(error: AuthError) -> Self {
        let s3_error = S3Error::with_message(error.code(), error.to_string());
        match error {
            AuthError::TwoMechanisms | AuthError::UnknownMechanism | AuthError::InvalidVersion2 => {
                s3_error.with_detail("ArgumentName", "Authorization")
            }
            AuthError::BadContentSha256(given) => {
                s3_error.with_detail("ArgumentName", "x-amz-content-sha256").with_detail("ArgumentValue", given)
            }
            AuthError::BadHeader(name) => s3_error.with_detail("ArgumentName", name),
            AuthError::WrongRegion { expected, .. } => s3_error.with_detail("Region", expected),
            AuthError::TimeTooSkewed { request_ms, now_ms } => s3_error
                .with_detail("RequestTime", format_iso_time(request_ms))
                .with_detail("ServerTime", format_iso_time(now_ms))
                .with_detail("MaxAllowedSkewMilliseconds", MAX_SKEW_MS.to_string()),
            AuthError::NotYetValid { request_ms, now_ms } => s3_error
                .with_detail("RequestTime", format_iso_time(request_ms))
                .with_detail("ServerTime", format_iso_time(now_ms)),
            AuthError::Expired { expires_seconds, expires_at_ms, now_ms } => {
                let s3_error = match expires_seconds {
                    Some(seconds) => s3_error.with_detail("X-Amz-Expires", seconds.to_string()),
                    None => s3_error,
                };
                s3_error
                    .with_detail("Expires", format_iso_time(expires_at_ms))
                    .with_detail("ServerTime", format_iso_time(now_ms))
            }
            AuthError::HeadersNotSigned(names) => s3_error.with_detail("HeadersNotSigned", names),
            AuthError::SignatureDoesNotMatch(mismatch) => {
                let s3_error = s3_error
                    .with_detail("AWSAccessKeyId", mismatch.access_key)
                    .with_detail("StringToSign", mismatch.string_to_sign)
                    .with_detail("SignatureProvided", mismatch.signature_provided);
                match mismatch.canonical_request {
                    Some(canonical) => s3_error.with_detail("CanonicalRequest", canonical),
                    None => s3_error,
                }
            }
            _ => s3_error,
        }
    }
}

fn format_iso_time(unix_ms: u64) -> String {
    SigningTime::from_ms(unix_ms).map(SigningTime::to_iso_extended).unwrap_or_default()
}
