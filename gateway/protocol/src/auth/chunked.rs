//! Decodes `aws-chunked` bodies and verifies the signatures of chunks and trailers. It does no I/O.
//!
//! Sources: Amazon S3 API Reference, "Transferring Payload in Multiple Chunks (Chunked Upload)" and "Signature
//! calculations for trailing headers (chunked uploads)".

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use subtle::ConstantTimeEq;

use super::error::AuthError;
use super::signature::{self, CredentialScope, EMPTY_SHA256, HexSignature, SigningKey};
use crate::payload_hash::PayloadHasher;

/// Maximum length of a chunk's header line: a size, a signature, and any extensions.
const MAX_LINE_BYTES: usize = 1024;
/// Maximum length of everything after the last chunk.
const MAX_TRAILER_BYTES: usize = 8 * 1024;
const TRAILER_SIGNATURE: &str = "x-amz-trailer-signature";

/// Describes how to check the chunks and trailers of an `aws-chunked` body. The caller must compare the decoded length
/// with `x-amz-decoded-content-length`.
#[derive(Clone)]
pub struct ChunkedPayload {
    /// The signature chain that verifies the chunks; `None` for `STREAMING-UNSIGNED-PAYLOAD-TRAILER`.
    chain: Option<Box<SignatureChain>>,
    /// The declared trailer names; `None` if this kind of body allows no trailers.
    trailers: Option<Vec<HeaderName>>,
}

impl ChunkedPayload {
    pub(super) fn new(chain: Option<SignatureChain>, trailers: Option<Vec<HeaderName>>) -> Self {
        Self { chain: chain.map(Box::new), trailers }
    }

    /// Whether each chunk has a signature. If not, only a checksum in the trailers protects the content.
    pub fn is_signed(&self) -> bool {
        self.chain.is_some()
    }

    /// The trailers declared in `x-amz-trailer`. No others are accepted.
    pub fn trailers(&self) -> &[HeaderName] {
        self.trailers.as_deref().unwrap_or_default()
    }
}

impl std::fmt::Debug for ChunkedPayload {
    /// Omits the signing key.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ChunkedPayload")
            .field("signed", &self.is_signed())
            .field("trailers", &self.trailers)
            .finish_non_exhaustive()
    }
}

/// The state of a body's chain of signatures. Each signature covers the previous one, starting from the request's own
/// signature.
#[derive(Clone)]
pub(super) struct SignatureChain {
    key: SigningKey,
    /// The timestamp and scope, which are common to all strings to sign in the chain.
    context: String,
    previous: HexSignature,
}

impl SignatureChain {
    pub(super) fn new(key: SigningKey, timestamp: &str, scope: &CredentialScope, seed: HexSignature) -> Self {
        Self { key, context: format!("{timestamp}\n{scope}"), previous: seed }
    }

    /// Returns the signature of the next chunk, given the SHA-256 of its bytes, and advances the chain.
    pub(super) fn sign_next_chunk(&mut self, hash: PayloadHasher) -> HexSignature {
        self.sign_and_advance("AWS4-HMAC-SHA256-PAYLOAD", &format!("{EMPTY_SHA256}\n{}", hex::encode(hash.finish())))
    }

    /// The signature of the trailers, given their canonical form: `name:value\n` for each.
    pub(super) fn sign_trailers(&mut self, canonical: &[u8]) -> HexSignature {
        self.sign_and_advance("AWS4-HMAC-SHA256-TRAILER", &signature::sha256_hex(canonical))
    }

    fn sign_and_advance(&mut self, algorithm: &str, suffix: &str) -> HexSignature {
        let mut text = Vec::with_capacity(360);
        for (index, part) in
            [algorithm.as_bytes(), self.context.as_bytes(), self.previous.as_slice(), suffix.as_bytes()]
                .iter()
                .enumerate()
        {
            if index > 0 {
                text.push(b'\n');
            }
            text.extend_from_slice(part);
        }
        self.previous = signature::sign_string(&self.key, &text);
        self.previous
    }
}

/// Removes the framing from an `aws-chunked` body. It buffers at most one line, however the body is split.
///
/// The bytes of a signed chunk are returned as they arrive, before its signature is checked. The caller must not make
/// anything visible until [`AwsChunkedDecoder::finish_and_verify_trailers`] succeeds.
///
/// Known client variations are accepted: `\n` instead of `\r\n` at the end of a line, any number of line ends after the
/// last chunk or trailer, a blank line before the trailers, and extra parameters in a chunk's header line.
pub struct AwsChunkedDecoder {
    payload: ChunkedPayload,
    state: DecoderState,
    /// The start of an incomplete line.
    line: Vec<u8>,
    /// The running hash of the current chunk, if chunks are signed.
    hash: PayloadHasher,
    /// The signature from the current chunk's header line.
    claimed_signature: Vec<u8>,
    trailer_bytes: usize,
    trailers: HeaderMap,
    trailer_signature: Option<Vec<u8>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum DecoderState {
    /// Before a chunk's header line.
    ChunkHeader,
    /// Inside a chunk, with `remaining` bytes remaining.
    Data { remaining: u64 },
    /// Between a chunk's bytes and the line end after them.
    DataEnd,
    /// After the header line of the final, empty chunk.
    Trailers,
    /// An error occurred, and no further input is accepted.
    Failed,
}

impl AwsChunkedDecoder {
    pub fn new(payload: ChunkedPayload) -> Self {
        Self {
            payload,
            state: DecoderState::ChunkHeader,
            line: Vec::new(),
            hash: PayloadHasher::default(),
            claimed_signature: Vec::new(),
            trailer_bytes: 0,
            trailers: HeaderMap::new(),
            trailer_signature: None,
        }
    }

    /// Consumes the next piece of the body, and appends its payload bytes to `out` without copying. After an error,
    /// every further call fails too.
    pub fn decode_into(&mut self, input: Bytes, out: &mut Vec<Bytes>) -> Result<(), AuthError> {
        let result = self.decode_and_verify_input(input, out);
        if result.is_err() {
            self.state = DecoderState::Failed;
        }
        result
    }

    fn decode_and_verify_input(&mut self, mut input: Bytes, out: &mut Vec<Bytes>) -> Result<(), AuthError> {
        while !input.is_empty() {
            match self.state {
                DecoderState::ChunkHeader => {
                    let line = self.take_line(
                        &mut input,
                        MAX_LINE_BYTES,
                        AuthError::MalformedChunk("a chunk header is too long"),
                    )?;
                    if let Some(line) = line {
                        self.begin_chunk(strip_line_ending(&line))?;
                    }
                }
                DecoderState::Data { remaining: left } => {
                    let take_len = usize::try_from(left).unwrap_or(usize::MAX).min(input.len());
                    let payload = input.split_to(take_len);
                    if self.payload.is_signed() {
                        self.hash.update(&payload);
                    }
                    out.push(payload);
                    // `take_len` is at most `left`, which is 64 bits wide.
                    let left = left - take_len as u64;
                    self.state = DecoderState::Data { remaining: left };
                    if left == 0 {
                        self.verify_chunk_signature()?;
                        self.state = DecoderState::DataEnd;
                    }
                }
                DecoderState::DataEnd => {
                    let problem = AuthError::MalformedChunk("a chunk is longer than its declared size");
                    match self.take_line(&mut input, 2, problem.clone())? {
                        Some(line) if line == b"\r\n" => self.state = DecoderState::ChunkHeader,
                        Some(_) => return Err(problem),
                        None => {}
                    }
                }
                DecoderState::Trailers => {
                    let remaining = MAX_TRAILER_BYTES - self.trailer_bytes;
                    let line = self.take_line(
                        &mut input,
                        remaining,
                        AuthError::MalformedTrailer("the trailers are too long"),
                    )?;
                    if let Some(line) = line {
                        self.trailer_bytes += line.len();
                        self.record_trailer_line(strip_line_ending(&line))?;
                    }
                }
                DecoderState::Failed => return Err(AuthError::Truncated),
            }
        }
        Ok(())
    }

    /// Takes a line of at most `max` bytes, including its terminator. Returns `None` if the line is incomplete.
    fn take_line(&mut self, input: &mut Bytes, max: usize, too_long: AuthError) -> Result<Option<Vec<u8>>, AuthError> {
        let remaining = max.saturating_sub(self.line.len());
        let end = input.iter().take(remaining).position(|byte| *byte == b'\n');
        match end {
            Some(end) => {
                self.line.extend_from_slice(&input.split_to(end + 1));
                Ok(Some(std::mem::take(&mut self.line)))
            }
            None if input.len() >= remaining => Err(too_long),
            None => {
                self.line.extend_from_slice(&std::mem::take(input));
                Ok(None)
            }
        }
    }

    /// Parses a chunk's header line, such as `10000;chunk-signature=...`: a size in hexadecimal, then parameters.
    fn begin_chunk(&mut self, line: &[u8]) -> Result<(), AuthError> {
        let mut parts = line.split(|byte| *byte == b';').map(<[u8]>::trim_ascii);
        let size =
            parts.next().and_then(parse_chunk_size).ok_or(AuthError::MalformedChunk("a chunk without a size"))?;
        if self.payload.is_signed() {
            let signature = parts
                .find_map(|part| part.strip_prefix(b"chunk-signature="))
                .ok_or(AuthError::MalformedChunk("a chunk without a signature"))?;
            self.claimed_signature.clear();
            self.claimed_signature.extend_from_slice(signature);
        }
        if size == 0 {
            self.verify_chunk_signature()?;
            self.state = DecoderState::Trailers;
        } else {
            self.state = DecoderState::Data { remaining: size };
        }
        Ok(())
    }

    fn verify_chunk_signature(&mut self) -> Result<(), AuthError> {
        let hash = std::mem::take(&mut self.hash);
        match &mut self.payload.chain {
            Some(chain) => verify_body_signature(&chain.sign_next_chunk(hash), &self.claimed_signature),
            None => Ok(()),
        }
    }

    /// Parses a trailer line, `name:value`. Blank lines are skipped, because HTTP framing marks the end of the body.
    fn record_trailer_line(&mut self, line: &[u8]) -> Result<(), AuthError> {
        if line.is_empty() {
            return Ok(());
        }
        let Some(declared) = &self.payload.trailers else {
            return Err(AuthError::MalformedTrailer("no trailers were expected"));
        };
        if self.trailer_signature.is_some() {
            return Err(AuthError::MalformedTrailer("something follows the signature"));
        }
        let malformed = AuthError::MalformedTrailer("a line is not a valid header");
        let colon = line.iter().position(|byte| *byte == b':').ok_or_else(|| malformed.clone())?;
        let name = &line[..colon];
        let value = line[colon + 1..].trim_ascii();
        let name = HeaderName::from_bytes(name).map_err(|_| malformed.clone())?;
        if name == TRAILER_SIGNATURE && self.payload.is_signed() {
            self.trailer_signature = Some(value.to_vec());
            return Ok(());
        }
        if !declared.contains(&name) {
            return Err(AuthError::MalformedTrailer("a trailer was not declared in x-amz-trailer"));
        }
        let value = HeaderValue::from_bytes(value).map_err(|_| malformed)?;
        if self.trailers.insert(name, value).is_some() {
            return Err(AuthError::MalformedTrailer("a trailer is specified twice"));
        }
        Ok(())
    }

    /// Ends the body and returns the trailers, which are exactly those declared. If the chunks are signed, the
    /// trailers' signature has been verified too.
    ///
    /// Errors: the body ended before its last chunk, a declared trailer is missing, or the trailer signature is wrong.
    pub fn finish_and_verify_trailers(mut self) -> Result<HeaderMap, AuthError> {
        if self.state != DecoderState::Trailers {
            return Err(AuthError::Truncated);
        }
        // The last line's terminator may be missing or incomplete.
        let line = std::mem::take(&mut self.line);
        self.record_trailer_line(strip_line_ending(&line))?;
        let Some(declared) = &self.payload.trailers else {
            return Ok(self.trailers);
        };
        if declared.iter().any(|name| !self.trailers.contains_key(name)) {
            return Err(AuthError::MalformedTrailer("a declared trailer is missing"));
        }
        if let Some(chain) = &mut self.payload.chain {
            let claimed_signature =
                self.trailer_signature.ok_or(AuthError::MalformedTrailer("the signature is missing"))?;
            verify_body_signature(&chain.sign_trailers(&canonical_trailers(&self.trailers)), &claimed_signature)?;
        }
        Ok(self.trailers)
    }
}

fn strip_line_ending(line: &[u8]) -> &[u8] {
    let line = line.strip_suffix(b"\n").unwrap_or(line);
    line.strip_suffix(b"\r").unwrap_or(line)
}

/// Returns the form of the trailers that is signed: each as `name:value\n`, sorted by name.
fn canonical_trailers(trailers: &HeaderMap) -> Vec<u8> {
    let mut sorted: Vec<_> = trailers.iter().collect();
    sorted.sort_unstable_by_key(|(name, _)| name.as_str());
    let mut out = Vec::new();
    for (name, value) in sorted {
        out.extend_from_slice(name.as_str().as_bytes());
        out.push(b':');
        out.extend_from_slice(value.as_bytes());
        out.push(b'\n');
    }
    out
}

fn verify_body_signature(expected: &HexSignature, claimed_signature: &[u8]) -> Result<(), AuthError> {
    if bool::from(expected.as_slice().ct_eq(claimed_signature)) {
        Ok(())
    } else {
        Err(AuthError::BodySignatureDoesNotMatch)
    }
}

/// Parses a chunk size of 1 to 16 hexadecimal digits.
fn parse_chunk_size(digits: &[u8]) -> Option<u64> {
    if digits.is_empty() || digits.len() > 16 {
        return None;
    }
    digits.iter().try_fold(0, |size, digit| Some(size << 4 | u64::from(char::from(*digit).to_digit(16)?)))
}

#[cfg(any(test, feature = "fuzzing"))]
#[path = "chunked_fuzz.rs"]
pub(crate) mod target;

#[cfg(test)]
#[path = "chunked_test.rs"]
mod tests;
