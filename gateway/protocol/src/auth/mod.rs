//! Authentication: verifies the signatures of requests and bodies. Uses no clock, network or lookups of its own.
//!
//! [`parse_and_precheck_auth`] extracts the claimed access key from a request head, and the caller looks up its secret.
//! [`SignedRequest::verify`] then checks the signature, and returns how to check the body. An `aws-chunked` body goes
//! through an [`AwsChunkedDecoder`]. Client-side signing is in [`sign`], which uses the same canonical form.
//!
//! A valid signature is accepted, and is valid for no other request.
//!
//! Sources: Amazon S3 API Reference, "Authenticating Requests (AWS Signature Version 4)". The `version2` module lists
//! its own source.

mod canonical;
mod chunked;
mod content_sha256;
mod credential;
mod date;
mod error;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzz;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzz_head;
mod post;
mod query;
pub mod sign;
mod signature;
mod signed_headers;
mod verify;
mod version2;

#[cfg(any(test, feature = "fuzzing"))]
pub(crate) use chunked::target as chunked_target;
pub use chunked::{AwsChunkedDecoder, ChunkedPayload};
pub use credential::claimed_credential;
pub use error::{AuthError, SignatureLocation, SignatureMismatch};
pub use post::{FormSignatureError, SignedForm};
pub use signature::{SigningKeyCache, derive_signing_key};
pub use verify::{ParsedAuth, SignedRequest, parse_and_precheck_auth};

#[cfg(test)]
mod clients_test;
#[cfg(test)]
mod examples_test;
#[cfg(test)]
mod property_test;
#[cfg(test)]
mod suite_test;

/// The part of a request that is signed, as it came over the wire.
#[derive(Debug, Clone, Copy)]
pub struct RequestHead<'a> {
    pub method: &'a http::Method,
    /// The path, undecoded and without the query. `//`, `.` and `..` are kept as sent.
    pub raw_path: &'a str,
    /// The query, undecoded and without the `?`; empty if there is none.
    pub raw_query: &'a str,
    /// The headers, with `host` as it was sent, port included.
    pub headers: &'a http::HeaderMap,
    /// The bucket that the host names, or empty for path style. Signature Version 2 signs the bucket instead of the
    /// host.
    pub bucket_of_host: &'a str,
}

/// A service's requirements for signatures.
#[derive(Debug, Clone)]
pub struct SignatureRules {
    /// The region that signatures must name, unless `any_region` is set.
    pub region: String,
    /// Whether signatures may name any region.
    pub any_region: bool,
    /// Whether Signature Version 2 is also accepted.
    pub version2: bool,
    /// The service that signatures must name: `s3` for S3 and for Cairn's admin API.
    pub service: String,
    /// Whether `//`, `.` and `..` are removed from the path before signing. Never set for S3, where they are part of
    /// the object key. Configurable for AWS's general test suite.
    pub normalise_path: bool,
    /// For a service without `x-amz-content-sha256`: the body's hexadecimal SHA-256, computed in advance. `None` for
    /// S3, which requires that header. Configurable for AWS's general test suite.
    pub assumed_body_hash: Option<String>,
}

impl SignatureRules {
    /// Returns S3's rules for `region`, which accept only version 4 signatures that name that region.
    pub fn for_s3(region: impl Into<String>) -> Self {
        Self {
            region: region.into(),
            any_region: false,
            version2: false,
            service: "s3".to_owned(),
            normalise_path: false,
            assumed_body_hash: None,
        }
    }
}

/// How the body of a request is to be read and checked.
#[derive(Debug, Clone)]
pub enum PayloadEncoding {
    /// `UNSIGNED-PAYLOAD`, or a presigned request without a payload hash. The body is not checked.
    Unsigned,
    /// The SHA-256 of the whole body, as signed. An empty body has one too.
    Sha256([u8; 32]),
    /// The file of a POST form. No signature covers its content, and `Content-Length` is only an upper bound on its
    /// size.
    UpTo,
    /// An `aws-chunked` body, which must be read through an [`AwsChunkedDecoder`].
    Chunked(ChunkedPayload),
}
