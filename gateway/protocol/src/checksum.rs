//! S3's additional checksums: parsing requests, computing checksums, and combining the checksums of parts. No I/O.
//!
//! Source: Amazon S3 User Guide, "Checking object integrity", and the API pages of PutObject, UploadPart and
//! CompleteMultipartUpload.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use cairn_storage_api::meta::record::{Checksum, ChecksumAlgorithm, ChecksumKind};
use cairn_storage_digest::{compute_crc, start_crc, update_crc, update_xxh3};
use crc_fast::CrcAlgorithm;
use http::{HeaderMap, HeaderName, HeaderValue};
use sha1::Digest;
use xxhash_rust::xxh3::Xxh3;
use xxhash_rust::xxh64::Xxh64;

use crate::error::{Code, S3Error};

/// All supported algorithms, in the order in which S3 lists them.
pub const ALGORITHMS: [ChecksumAlgorithm; 10] = [
    ChecksumAlgorithm::Crc32,
    ChecksumAlgorithm::Crc32c,
    ChecksumAlgorithm::Crc64Nvme,
    ChecksumAlgorithm::Sha1,
    ChecksumAlgorithm::Sha256,
    ChecksumAlgorithm::Sha512,
    ChecksumAlgorithm::Md5,
    ChecksumAlgorithm::XxHash64,
    ChecksumAlgorithm::XxHash3,
    ChecksumAlgorithm::XxHash128,
];

/// The algorithm that S3 uses when the client requests none; reads that request checksums return its value. It takes a
/// few percent of MD5's CPU time. [`RequestedChecksum::from_headers`] does not apply this default; each operation does.
pub const DEFAULT_ALGORITHM: ChecksumAlgorithm = ChecksumAlgorithm::Crc64Nvme;

const CRC32: CrcAlgorithm = CrcAlgorithm::Crc32IsoHdlc;
const CRC32C: CrcAlgorithm = CrcAlgorithm::Crc32Iscsi;
const CRC64NVME: CrcAlgorithm = CrcAlgorithm::Crc64Nvme;

const HEADER_PREFIX: &str = "x-amz-checksum-";
const SDK_ALGORITHM_HEADER: HeaderName = HeaderName::from_static("x-amz-sdk-checksum-algorithm");
const ALGORITHM_HEADER: HeaderName = HeaderName::from_static("x-amz-checksum-algorithm");
const TRAILER: HeaderName = HeaderName::from_static("x-amz-trailer");
const CONTENT_MD5: HeaderName = HeaderName::from_static("content-md5");

/// Returns the name of the header or trailer that carries a checksum of this algorithm.
pub const fn header_name(algorithm: ChecksumAlgorithm) -> HeaderName {
    match algorithm {
        ChecksumAlgorithm::Crc32 => HeaderName::from_static("x-amz-checksum-crc32"),
        ChecksumAlgorithm::Crc32c => HeaderName::from_static("x-amz-checksum-crc32c"),
        ChecksumAlgorithm::Crc64Nvme => HeaderName::from_static("x-amz-checksum-crc64nvme"),
        ChecksumAlgorithm::Sha1 => HeaderName::from_static("x-amz-checksum-sha1"),
        ChecksumAlgorithm::Sha256 => HeaderName::from_static("x-amz-checksum-sha256"),
        ChecksumAlgorithm::Sha512 => HeaderName::from_static("x-amz-checksum-sha512"),
        ChecksumAlgorithm::Md5 => HeaderName::from_static("x-amz-checksum-md5"),
        ChecksumAlgorithm::XxHash64 => HeaderName::from_static("x-amz-checksum-xxhash64"),
        ChecksumAlgorithm::XxHash3 => HeaderName::from_static("x-amz-checksum-xxhash3"),
        ChecksumAlgorithm::XxHash128 => HeaderName::from_static("x-amz-checksum-xxhash128"),
    }
}

/// Whether a header of this name carries a checksum.
pub fn is_header(name: &str) -> bool {
    name.starts_with(HEADER_PREFIX) && ALGORITHMS.into_iter().any(|algorithm| header_name(algorithm) == name)
}

/// The algorithm as S3 spells it in headers and XML.
pub const fn algorithm_name(algorithm: ChecksumAlgorithm) -> &'static str {
    match algorithm {
        ChecksumAlgorithm::Crc32 => "CRC32",
        ChecksumAlgorithm::Crc32c => "CRC32C",
        ChecksumAlgorithm::Crc64Nvme => "CRC64NVME",
        ChecksumAlgorithm::Sha1 => "SHA1",
        ChecksumAlgorithm::Sha256 => "SHA256",
        ChecksumAlgorithm::Sha512 => "SHA512",
        ChecksumAlgorithm::Md5 => "MD5",
        ChecksumAlgorithm::XxHash64 => "XXHASH64",
        ChecksumAlgorithm::XxHash3 => "XXHASH3",
        ChecksumAlgorithm::XxHash128 => "XXHASH128",
    }
}

/// The XML element that carries a checksum of this algorithm.
pub const fn xml_element_name(algorithm: ChecksumAlgorithm) -> &'static str {
    match algorithm {
        ChecksumAlgorithm::Crc32 => "ChecksumCRC32",
        ChecksumAlgorithm::Crc32c => "ChecksumCRC32C",
        ChecksumAlgorithm::Crc64Nvme => "ChecksumCRC64NVME",
        ChecksumAlgorithm::Sha1 => "ChecksumSHA1",
        ChecksumAlgorithm::Sha256 => "ChecksumSHA256",
        ChecksumAlgorithm::Sha512 => "ChecksumSHA512",
        ChecksumAlgorithm::Md5 => "ChecksumMD5",
        ChecksumAlgorithm::XxHash64 => "ChecksumXXHASH64",
        ChecksumAlgorithm::XxHash3 => "ChecksumXXHASH3",
        ChecksumAlgorithm::XxHash128 => "ChecksumXXHASH128",
    }
}

/// The inverse of [`algorithm_name`]; case-insensitive.
pub fn algorithm_from_name(text: &str) -> Option<ChecksumAlgorithm> {
    ALGORITHMS.into_iter().find(|algorithm| algorithm_name(*algorithm).eq_ignore_ascii_case(text))
}

/// The inverse of [`xml_element_name`].
pub fn algorithm_from_element(text: &str) -> Option<ChecksumAlgorithm> {
    ALGORITHMS.into_iter().find(|algorithm| xml_element_name(*algorithm) == text)
}

/// Parses `x-amz-checksum-algorithm`, which selects the checksum of a multipart upload or a copy.
///
/// # Errors
/// `InvalidRequest` for an unknown algorithm.
pub fn parse_algorithm_header(headers: &HeaderMap) -> Result<Option<ChecksumAlgorithm>, S3Error> {
    let Some(value) = headers.get(ALGORITHM_HEADER).filter(|value| !value.is_empty()) else { return Ok(None) };
    let message = "Checksum algorithm provided is unsupported. Please try again with any of the valid types: [CRC32, \
                   CRC32C, CRC64NVME, MD5, SHA1, SHA256, SHA512, XXHASH128, XXHASH3, XXHASH64]";
    let algorithm = value.to_str().ok().and_then(algorithm_from_name);
    algorithm.map(Some).ok_or_else(|| S3Error::with_message(Code::InvalidRequest, message))
}

/// Returns whether part checksums can be combined into a full-object checksum, which is true only for CRCs.
pub fn is_combinable(algorithm: ChecksumAlgorithm) -> bool {
    crc_algorithm(algorithm).is_some()
}

/// The length of a checksum, in bytes.
pub const fn digest_len(algorithm: ChecksumAlgorithm) -> usize {
    match algorithm {
        ChecksumAlgorithm::Crc32 | ChecksumAlgorithm::Crc32c => 4,
        ChecksumAlgorithm::Crc64Nvme | ChecksumAlgorithm::XxHash64 | ChecksumAlgorithm::XxHash3 => 8,
        ChecksumAlgorithm::Md5 | ChecksumAlgorithm::XxHash128 => 16,
        ChecksumAlgorithm::Sha1 => 20,
        ChecksumAlgorithm::Sha256 => 32,
        ChecksumAlgorithm::Sha512 => 64,
    }
}

/// Decodes a base64 checksum from a header or XML. Returns `None` if it is not valid for this algorithm.
pub fn decode_checksum(algorithm: ChecksumAlgorithm, text: &str) -> Option<Bytes> {
    let raw = BASE64.decode(text).ok()?;
    (raw.len() == digest_len(algorithm)).then(|| raw.into())
}

/// Formats a checksum as S3 does: base64, followed by `-` and the part count if it is composite.
pub fn format_checksum_base64(checksum: &Checksum, parts: Option<u16>) -> String {
    let mut text = BASE64.encode(&checksum.value);
    if let (ChecksumKind::Composite, Some(parts)) = (checksum.kind, parts) {
        text.push_str(&format!("-{parts}"));
    }
    text
}

/// The checksum that a request specifies for its body.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RequestedChecksum {
    /// The algorithm to compute and store, if any.
    pub algorithm: Option<ChecksumAlgorithm>,
    pub expected: ExpectedChecksum,
}

/// The value that the computed checksum must have.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum ExpectedChecksum {
    /// Any value: the client only wants the checksum computed.
    #[default]
    Anything,
    /// These raw bytes.
    Value(Bytes),
    /// The value in the body's trailer.
    Trailer,
}

impl RequestedChecksum {
    /// Requests a checksum that is computed and stored, but not verified.
    pub fn compute_only(algorithm: ChecksumAlgorithm) -> Self {
        Self { algorithm: Some(algorithm), expected: ExpectedChecksum::Anything }
    }

    /// Parses the checksum headers of a request with a body.
    ///
    /// Fails with `InvalidRequest` for a malformed checksum, multiple checksums, an unknown algorithm or contradictory
    /// headers.
    pub fn from_headers(headers: &HeaderMap) -> Result<Self, S3Error> {
        let mut requested = Self::default();
        for (name, value) in headers {
            let Some(suffix) = name.as_str().strip_prefix(HEADER_PREFIX) else { continue };
            if matches!(suffix, "algorithm" | "type" | "mode") {
                continue;
            }
            let algorithm = algorithm_from_name(suffix).ok_or_else(|| {
                S3Error::with_message(
                    Code::InvalidRequest,
                    "The algorithm type you specified in x-amz-checksum- header is invalid.",
                )
            })?;
            requested.set_once(algorithm, ExpectedChecksum::Value(parse_checksum_value(algorithm, value)?))?;
        }
        for value in headers.get_all(TRAILER) {
            let text = value.to_str().unwrap_or("");
            for name in text.split(',').map(str::trim).filter(|name| !name.is_empty()) {
                let algorithm =
                    name.get(..HEADER_PREFIX.len()).filter(|start| start.eq_ignore_ascii_case(HEADER_PREFIX));
                let algorithm =
                    algorithm.and_then(|_| algorithm_from_name(&name[HEADER_PREFIX.len()..])).ok_or_else(|| {
                        let message = "The value specified in the x-amz-trailer header is not supported";
                        S3Error::with_message(Code::InvalidRequest, message)
                    })?;
                requested.set_once(algorithm, ExpectedChecksum::Trailer)?;
            }
        }
        for header in [SDK_ALGORITHM_HEADER, ALGORITHM_HEADER] {
            let Some(value) = headers.get(&header).filter(|value| !value.is_empty()) else { continue };
            let algorithm = value.to_str().ok().and_then(algorithm_from_name);
            match (algorithm, requested.algorithm) {
                (Some(declared), None) => requested.algorithm = Some(declared),
                (Some(declared), Some(existing)) if declared == existing => {}
                _ => {
                    let message = format!("Value for {header} header is invalid.");
                    return Err(S3Error::with_message(Code::InvalidRequest, message));
                }
            }
        }
        Ok(requested)
    }

    /// Falls back to `algorithm` (the multipart upload's algorithm, or [`DEFAULT_ALGORITHM`]) if the request specified
    /// none.
    pub fn or_algorithm(mut self, algorithm: ChecksumAlgorithm) -> Self {
        self.algorithm.get_or_insert(algorithm);
        self
    }

    fn set_once(&mut self, algorithm: ChecksumAlgorithm, expected: ExpectedChecksum) -> Result<(), S3Error> {
        if self.algorithm.is_some() {
            let message = "Expecting a single x-amz-checksum- header. Multiple checksum Types are not allowed.";
            return Err(S3Error::with_message(Code::InvalidRequest, message));
        }
        *self = Self { algorithm: Some(algorithm), expected };
        Ok(())
    }

    /// Verifies the computed checksum. Fails with `BadDigest` on a mismatch, and with `InvalidRequest` if the declared
    /// trailer is missing or malformed.
    pub fn verify(&self, computed: Option<&Checksum>, trailers: &HeaderMap) -> Result<(), S3Error> {
        let Some(computed) = computed else { return Ok(()) };
        let expected = match &self.expected {
            ExpectedChecksum::Anything => return Ok(()),
            ExpectedChecksum::Value(value) => value.clone(),
            ExpectedChecksum::Trailer => {
                let header = header_name(computed.algorithm);
                let value = trailers.get(&header).ok_or_else(|| {
                    S3Error::with_message(
                        Code::InvalidRequest,
                        format!("The trailer {header} was declared but not sent."),
                    )
                })?;
                parse_checksum_value(computed.algorithm, value)?
            }
        };
        if expected == computed.value {
            return Ok(());
        }
        let name = algorithm_name(computed.algorithm);
        Err(S3Error::with_message(
            Code::BadDigest,
            format!("The {name} you specified did not match the calculated checksum."),
        ))
    }
}

/// Parses a checksum from a header or trailer. A malformed value is `InvalidRequest`.
fn parse_checksum_value(algorithm: ChecksumAlgorithm, value: &HeaderValue) -> Result<Bytes, S3Error> {
    value.to_str().ok().and_then(|text| decode_checksum(algorithm, text.trim())).ok_or_else(|| {
        let message = format!("Value for {} header is invalid.", header_name(algorithm));
        S3Error::with_message(Code::InvalidRequest, message)
    })
}

/// Parses `Content-MD5`. Fails with `InvalidDigest` unless the value is the base64 of 16 bytes.
pub fn parse_content_md5(headers: &HeaderMap) -> Result<Option<[u8; 16]>, S3Error> {
    let Some(value) = headers.get(CONTENT_MD5) else { return Ok(None) };
    let raw = BASE64.decode(value.as_bytes().trim_ascii()).ok();
    let md5 = raw.and_then(|raw| <[u8; 16]>::try_from(raw).ok());
    md5.map(Some)
        .ok_or_else(|| S3Error::with_message(Code::InvalidDigest, "The Content-MD5 you specified was invalid."))
}

/// Incremental state of one checksum.
#[derive(Clone)]
pub enum ChecksumHasher {
    Crc(ChecksumAlgorithm, crc_fast::Digest),
    Md5(md5::Md5),
    Sha1(sha1::Sha1),
    Sha256(sha2::Sha256),
    Sha512(sha2::Sha512),
    /// All XXHash variants use seed 0.
    XxHash64(Xxh64),
    XxHash3(Box<Xxh3>),
    XxHash128(Box<Xxh3>),
}

impl ChecksumHasher {
    pub fn new(algorithm: ChecksumAlgorithm) -> Self {
        let crc = |kind| Self::Crc(algorithm, start_crc(kind));
        match algorithm {
            ChecksumAlgorithm::Crc32 => crc(CRC32),
            ChecksumAlgorithm::Crc32c => crc(CRC32C),
            ChecksumAlgorithm::Crc64Nvme => crc(CRC64NVME),
            ChecksumAlgorithm::Sha1 => Self::Sha1(sha1::Sha1::new()),
            ChecksumAlgorithm::Sha256 => Self::Sha256(sha2::Sha256::new()),
            ChecksumAlgorithm::Sha512 => Self::Sha512(sha2::Sha512::new()),
            ChecksumAlgorithm::Md5 => Self::Md5(md5::Md5::new()),
            ChecksumAlgorithm::XxHash64 => Self::XxHash64(Xxh64::new(0)),
            ChecksumAlgorithm::XxHash3 => Self::XxHash3(Box::new(Xxh3::new())),
            ChecksumAlgorithm::XxHash128 => Self::XxHash128(Box::new(Xxh3::new())),
        }
    }

    pub fn update(&mut self, bytes: &[u8]) {
        match self {
            Self::Crc(_, digest) => update_crc(digest, bytes),
            Self::Md5(digest) => digest.update(bytes),
            Self::Sha1(digest) => digest.update(bytes),
            Self::Sha256(digest) => digest.update(bytes),
            Self::Sha512(digest) => digest.update(bytes),
            Self::XxHash64(digest) => digest.update(bytes),
            Self::XxHash3(digest) | Self::XxHash128(digest) => update_xxh3(digest, bytes),
        }
    }

    /// Returns the checksum. XXHash values are in their canonical, big-endian form.
    pub fn finish(self) -> Checksum {
        let copy_bytes = Bytes::copy_from_slice;
        let (algorithm, value) = match self {
            Self::Crc(algorithm, digest) => (algorithm, crc_bytes(algorithm, digest.finalize())),
            Self::Md5(digest) => (ChecksumAlgorithm::Md5, copy_bytes(&digest.finalize())),
            Self::Sha1(digest) => (ChecksumAlgorithm::Sha1, copy_bytes(&digest.finalize())),
            Self::Sha256(digest) => (ChecksumAlgorithm::Sha256, copy_bytes(&digest.finalize())),
            Self::Sha512(digest) => (ChecksumAlgorithm::Sha512, copy_bytes(&digest.finalize())),
            Self::XxHash64(digest) => (ChecksumAlgorithm::XxHash64, copy_bytes(&digest.digest().to_be_bytes())),
            Self::XxHash3(digest) => (ChecksumAlgorithm::XxHash3, copy_bytes(&digest.digest().to_be_bytes())),
            Self::XxHash128(digest) => (ChecksumAlgorithm::XxHash128, copy_bytes(&digest.digest128().to_be_bytes())),
        };
        Checksum { algorithm, kind: ChecksumKind::FullObject, value }
    }
}

/// The checksum of `bytes`.
pub fn compute(algorithm: ChecksumAlgorithm, bytes: &[u8]) -> Checksum {
    let mut hasher = ChecksumHasher::new(algorithm);
    hasher.update(bytes);
    hasher.finish()
}

/// The composite checksum of an object: the checksum of its parts' raw checksums, one after another.
pub fn combine_composite<'a>(algorithm: ChecksumAlgorithm, parts: impl IntoIterator<Item = &'a [u8]>) -> Checksum {
    let mut hasher = ChecksumHasher::new(algorithm);
    for part in parts {
        hasher.update(part);
    }
    Checksum { kind: ChecksumKind::Composite, ..hasher.finish() }
}

/// Combines the checksums and sizes (in bytes) of an object's parts into its full-object checksum. Returns `None` for
/// algorithms other than CRCs, or if a part's checksum has the wrong length.
pub fn combine_full_object<'a>(
    algorithm: ChecksumAlgorithm,
    parts: impl IntoIterator<Item = (&'a [u8], u64)>,
) -> Option<Checksum> {
    let kind = crc_algorithm(algorithm)?;
    let mut combined = compute_crc(kind, b"");
    for (value, size) in parts {
        if value.len() != digest_len(algorithm) {
            return None;
        }
        let part = value.iter().fold(0u64, |crc, byte| crc << 8 | u64::from(*byte));
        if size > 0 {
            combined = crc_fast::checksum_combine(kind, combined, part, size);
        }
    }
    Some(Checksum { algorithm, kind: ChecksumKind::FullObject, value: crc_bytes(algorithm, combined) })
}

fn crc_algorithm(algorithm: ChecksumAlgorithm) -> Option<CrcAlgorithm> {
    match algorithm {
        ChecksumAlgorithm::Crc32 => Some(CRC32),
        ChecksumAlgorithm::Crc32c => Some(CRC32C),
        ChecksumAlgorithm::Crc64Nvme => Some(CRC64NVME),
        ChecksumAlgorithm::Sha1
        | ChecksumAlgorithm::Sha256
        | ChecksumAlgorithm::Sha512
        | ChecksumAlgorithm::Md5
        | ChecksumAlgorithm::XxHash64
        | ChecksumAlgorithm::XxHash3
        | ChecksumAlgorithm::XxHash128 => None,
    }
}

fn crc_bytes(algorithm: ChecksumAlgorithm, crc: u64) -> Bytes {
    Bytes::copy_from_slice(&crc.to_be_bytes()[8 - digest_len(algorithm)..])
}

#[cfg(test)]
#[path = "checksum_test.rs"]
mod tests;
