//! Reads and decodes an incoming request body, buffer by buffer.

use std::collections::VecDeque;

use axum::body::{Body, HttpBody};
use bytes::Bytes;
use cairn_gateway_protocol::auth::{AwsChunkedDecoder, PayloadEncoding};
use cairn_gateway_protocol::body::body_read_error;
use cairn_gateway_protocol::checksum::{self, RequestedChecksum};
use cairn_gateway_protocol::error::{Code, S3Error};
use futures::StreamExt;
use futures::stream::BoxStream;
use http::{HeaderMap, HeaderName, HeaderValue, header};
use http_body_util::BodyExt;

use super::cipher::DataKey;
use crate::hash::BodyHashes;

const DECODED_LENGTH: HeaderName = HeaderName::from_static("x-amz-decoded-content-length");

/// A request body, with the length and checksums that its headers declare.
pub struct IncomingBody {
    pub body: Body,
    /// How the body is encoded and what its signature covers.
    pub payload: PayloadEncoding,
    /// Length of the decoded body in bytes; an upper bound with [`PayloadEncoding::UpTo`].
    pub length: u64,
    /// For a body of unknown length (`length` is 0), the maximum number of bytes to accept.
    pub limit: Option<u64>,
    pub content_md5: Option<[u8; 16]>,
    pub checksum: RequestedChecksum,
    /// Whether a body of at most `inline_max` bytes may be stored inline, in the metadata command itself, instead of in
    /// chunks.
    pub may_inline: bool,
    /// The data key to encrypt the body with. Checksums are verified against the plaintext.
    pub key: Option<DataKey>,
}

impl IncomingBody {
    /// Takes the length and checksums from the headers. By default a short body may be inlined, and no checksum is
    /// computed unless requested; callers can change both.
    ///
    /// Fails with `MissingContentLength`, `InvalidDigest` or `InvalidRequest`.
    pub fn from_headers(headers: &HeaderMap, payload: PayloadEncoding, body: Body) -> Result<Self, S3Error> {
        let length = match &payload {
            PayloadEncoding::Unsigned | PayloadEncoding::UpTo | PayloadEncoding::Sha256(_) => {
                headers.get(header::CONTENT_LENGTH)
            }
            PayloadEncoding::Chunked(_) => headers.get(DECODED_LENGTH),
        };
        let length = length.ok_or(Code::MissingContentLength)?;
        let length =
            length.to_str().ok().and_then(|text| text.trim().parse().ok()).ok_or_else(|| {
                S3Error::with_message(Code::InvalidRequest, "The length of the body is not a number.")
            })?;
        Self::new(headers, payload, body, length)
    }

    /// Takes the body's length and checksums from the headers. Unlike in [`Self::from_headers`], a body with chunked
    /// transfer encoding needs no length. Reading such a body fails with `EntityTooLarge` after `limit` bytes.
    pub fn from_headers_with_limit(
        limit: u64,
        headers: &HeaderMap,
        payload: PayloadEncoding,
        body: Body,
    ) -> Result<Self, S3Error> {
        let is_chunked = |coding: &HeaderValue| coding.as_bytes().eq_ignore_ascii_case(b"chunked");
        let codings = headers.get_all(header::TRANSFER_ENCODING);
        // `aws-chunked` framing that the signature does not declare would be stored as content.
        let names_aws_chunked = |value: &HeaderValue| {
            let mut codings = value.as_bytes().split(|byte| *byte == b',');
            codings.any(|coding| coding.trim_ascii().eq_ignore_ascii_case(b"aws-chunked"))
        };
        let is_framed = headers.contains_key(DECODED_LENGTH)
            || headers.get_all(header::CONTENT_ENCODING).iter().any(names_aws_chunked);
        let is_plain = !is_framed && matches!(payload, PayloadEncoding::Unsigned | PayloadEncoding::Sha256(_));
        if is_plain && !headers.contains_key(header::CONTENT_LENGTH) && codings.iter().map(is_chunked).eq([true]) {
            return Ok(Self { limit: Some(limit), ..Self::new(headers, payload, body, 0)? });
        }
        Self::from_headers(headers, payload, body)
    }

    /// Like [`Self::from_headers_with_limit`], but a request with neither a length nor a body counts as empty.
    pub fn from_headers_or_empty(
        limit: u64,
        headers: &HeaderMap,
        payload: PayloadEncoding,
        body: Body,
    ) -> Result<Self, S3Error> {
        let has_length = headers.contains_key(header::CONTENT_LENGTH) || headers.contains_key(DECODED_LENGTH);
        if !has_length
            && body.is_end_stream()
            && matches!(payload, PayloadEncoding::Unsigned | PayloadEncoding::Sha256(_))
        {
            return Self::new(headers, payload, body, 0);
        }
        Self::from_headers_with_limit(limit, headers, payload, body)
    }

    fn new(headers: &HeaderMap, payload: PayloadEncoding, body: Body, length: u64) -> Result<Self, S3Error> {
        Ok(Self {
            body,
            payload,
            length,
            limit: None,
            content_md5: checksum::parse_content_md5(headers)?,
            checksum: RequestedChecksum::from_headers(headers)?,
            may_inline: true,
            key: None,
        })
    }
}

impl IncomingBody {
    pub(super) fn into_source_and_spec(self) -> (BodySource, BodySpec) {
        let Self { body, payload, length, limit, content_md5, checksum, may_inline, key } = self;
        let is_exact = limit.is_none() && !matches!(payload, PayloadEncoding::UpTo);
        let length = limit.unwrap_or(length);
        let (sha256, source) = match payload {
            PayloadEncoding::Unsigned | PayloadEncoding::UpTo => (None, BodySource::Plain(body)),
            PayloadEncoding::Sha256(hash) => (Some(hash), BodySource::Plain(body)),
            PayloadEncoding::Chunked(chunked) => (
                None,
                BodySource::Chunked {
                    body,
                    decoder: Box::new(AwsChunkedDecoder::new(chunked)),
                    decoded_buffers: VecDeque::new(),
                },
            ),
        };
        (source, BodySpec { length, is_exact, sha256, md5: content_md5, checksum, may_inline, key })
    }
}

/// Where a body's bytes come from.
pub(crate) enum BodySource {
    Plain(Body),
    Chunked {
        body: Body,
        decoder: Box<AwsChunkedDecoder>,
        /// Decoded buffers that have not been consumed yet.
        decoded_buffers: VecDeque<Bytes>,
    },
    /// Data read from within the cluster.
    Stream(BoxStream<'static, Result<Bytes, S3Error>>),
}

impl BodySource {
    /// Returns the next decoded bytes, or `None` at the end. Cancel-safe. A truncated body is `IncompleteBody`.
    pub(super) async fn next_bytes(&mut self) -> Result<Option<Bytes>, S3Error> {
        match self {
            Self::Plain(body) => next_data(body).await,
            Self::Chunked { body, decoder, decoded_buffers: ready } => loop {
                if let Some(bytes) = ready.pop_front() {
                    return Ok(Some(bytes));
                }
                let Some(raw) = next_data(body).await? else { return Ok(None) };
                let mut decoded = Vec::new();
                decoder.decode_into(raw, &mut decoded)?;
                ready.extend(decoded);
            },
            Self::Stream(stream) => stream.next().await.transpose(),
        }
    }

    /// Validates and returns the trailers, if any. Call it after the end of the body, which the trailers follow.
    pub(super) fn into_trailers(self) -> Result<HeaderMap, S3Error> {
        match self {
            Self::Plain(_) | Self::Stream(_) => Ok(HeaderMap::new()),
            Self::Chunked { decoder, .. } => Ok(decoder.finish_and_verify_trailers()?),
        }
    }

    /// Returns the error for a source that has been idle for too long.
    pub(super) fn timeout_error(&self) -> S3Error {
        match self {
            Self::Plain(_) | Self::Chunked { .. } => Code::RequestTimeout.into(),
            Self::Stream(_) => Code::ServiceUnavailable.into(),
        }
    }
}

async fn next_data(body: &mut Body) -> Result<Option<Bytes>, S3Error> {
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| body_read_error(&error))?;
        if let Ok(bytes) = frame.into_data() {
            return Ok(Some(bytes));
        }
    }
    Ok(None)
}

/// The expected length and hashes of a body, and how to store it.
pub(crate) struct BodySpec {
    /// The expected length of the decoded body, in bytes.
    pub length: u64,
    /// Whether the body must have exactly `length` bytes. If false, `length` is only an upper bound.
    pub is_exact: bool,
    pub sha256: Option<[u8; 32]>,
    pub md5: Option<[u8; 16]>,
    pub checksum: RequestedChecksum,
    pub may_inline: bool,
    /// The data key, if the body is to be encrypted.
    pub key: Option<DataKey>,
}

impl BodySpec {
    /// Verifies the complete body against its declared hashes and checksum.
    pub(crate) fn verify(&self, source: BodySource, hashes: &BodyHashes) -> Result<(), S3Error> {
        let trailers = source.into_trailers()?;
        if self.sha256.is_some() && self.sha256 != hashes.sha256 {
            return Err(Code::XAmzContentSHA256Mismatch.into());
        }
        if self.md5.is_some_and(|md5| md5 != hashes.md5) {
            return Err(S3Error::with_message(
                Code::BadDigest,
                "The Content-MD5 you specified did not match what we received.",
            ));
        }
        self.checksum.verify(hashes.checksum.as_ref(), &trailers)
    }
}

#[cfg(test)]
#[path = "incoming_body_test.rs"]
mod tests;
