//! S3 checksums, computed incrementally over streamed bytes.

use std::collections::VecDeque;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use cairn_gateway_protocol::checksum::ChecksumHasher;
use cairn_storage_api::meta::record::ChecksumAlgorithm;
use crc_fast::CrcAlgorithm;

use serde::Serialize;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum ClientChecksumAlgorithm {
    Crc64Nvme,
    Crc32C,
    Crc32,
    Sha1,
    Sha256,
    Sha512,
    Md5,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ClientChecksum {
    pub algorithm: ClientChecksumAlgorithm,
    /// The checksum in base64. A composite checksum, computed over the checksums of N parts, ends with `-N`.
    pub value: String,
}

#[derive(Debug, thiserror::Error)]
#[error("the checksum does not match: the data was damaged in transit or in the store; try again")]
pub struct ChecksumMismatch;

impl ClientChecksum {
    pub fn compute(algorithm: ClientChecksumAlgorithm, bytes: &[u8]) -> Self {
        let mut hasher = new_hasher(algorithm);
        hasher.update(bytes);
        Self { algorithm, value: BASE64_STANDARD.encode(hasher.finish().value) }
    }

    /// Returns the ETag as an MD5 checksum, or `None` unless the ETag is 32 hex digits.
    pub fn from_etag(etag: &str) -> Option<Self> {
        let md5 = hex::decode(etag.trim_matches('"')).ok().filter(|bytes| bytes.len() == 16)?;
        Some(Self { algorithm: ClientChecksumAlgorithm::Md5, value: BASE64_STANDARD.encode(md5) })
    }

    /// Returns the number of parts that a composite checksum covers, or `None` for a full-object checksum.
    pub fn part_count(&self) -> Option<u16> {
        self.value.split_once('-')?.1.parse().ok()
    }

    pub fn crc64(&self) -> Option<Crc64> {
        Crc64::parse(&self.value).filter(|_| self.algorithm == ClientChecksumAlgorithm::Crc64Nvme)
    }
}

/// A CRC-64/NVME value. The default is the CRC of empty input.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Crc64(u64);

impl Crc64 {
    pub fn compute(bytes: &[u8]) -> Self {
        Self(cairn_storage_digest::compute_crc(CrcAlgorithm::Crc64Nvme, bytes))
    }

    /// Combines two CRCs: returns the CRC of the data that `self` covers, followed by `len` bytes whose CRC is `next`.
    pub fn combine(self, next: Self, len: u64) -> Self {
        Self(crc_fast::checksum_combine(CrcAlgorithm::Crc64Nvme, self.0, next.0, len))
    }

    pub fn parse(base64: &str) -> Option<Self> {
        Some(Self(u64::from_be_bytes(BASE64_STANDARD.decode(base64).ok()?.try_into().ok()?)))
    }

    pub fn to_base64(self) -> String {
        BASE64_STANDARD.encode(self.0.to_be_bytes())
    }

    /// Compares two CRCs. Returns true if both are known and equal, and false if either is unknown.
    ///
    /// # Errors
    /// Both CRCs are known, and they differ.
    pub fn verify_if_known(one: Option<Self>, other: Option<Self>) -> Result<bool, ChecksumMismatch> {
        match one.zip(other) {
            Some((one, other)) if one != other => Err(ChecksumMismatch),
            both => Ok(both.is_some()),
        }
    }
}

fn new_hasher(algorithm: ClientChecksumAlgorithm) -> ChecksumHasher {
    ChecksumHasher::new(match algorithm {
        ClientChecksumAlgorithm::Crc64Nvme => ChecksumAlgorithm::Crc64Nvme,
        ClientChecksumAlgorithm::Crc32C => ChecksumAlgorithm::Crc32c,
        ClientChecksumAlgorithm::Crc32 => ChecksumAlgorithm::Crc32,
        ClientChecksumAlgorithm::Sha1 => ChecksumAlgorithm::Sha1,
        ClientChecksumAlgorithm::Sha256 => ChecksumAlgorithm::Sha256,
        ClientChecksumAlgorithm::Sha512 => ChecksumAlgorithm::Sha512,
        ClientChecksumAlgorithm::Md5 => ChecksumAlgorithm::Md5,
    })
}

/// Verifies the checksum of a whole object, whose bytes are supplied in order and in pieces of any size.
pub struct DownloadVerifier {
    expected: ClientChecksum,
    hasher: ChecksumHasher,
    /// For a composite checksum, the number of bytes still to be hashed in each unfinished part.
    remaining_part_lens: VecDeque<u64>,
    part_digests: Vec<u8>,
}

impl DownloadVerifier {
    /// Creates a verifier. `parts` holds the part lengths for a composite checksum, and is empty otherwise.
    pub fn new(expected: ClientChecksum, parts: Vec<u64>) -> Self {
        Self {
            hasher: new_hasher(expected.algorithm),
            expected,
            remaining_part_lens: parts.into(),
            part_digests: Vec::new(),
        }
    }

    pub fn update(&mut self, mut bytes: &[u8]) {
        while let Some(remaining) = self.remaining_part_lens.front_mut() {
            let Some((part_tail, rest)) =
                usize::try_from(*remaining).ok().and_then(|remaining| bytes.split_at_checked(remaining))
            else {
                *remaining -= bytes.len() as u64;
                break;
            };
            self.hasher.update(part_tail);
            self.part_digests
                .extend(std::mem::replace(&mut self.hasher, new_hasher(self.expected.algorithm)).finish().value);
            self.remaining_part_lens.pop_front();
            bytes = rest;
        }
        self.hasher.update(bytes);
    }

    pub fn verify(mut self) -> Result<(), ChecksumMismatch> {
        // Finish any empty parts. Bytes beyond the last part stay in the hasher and cause a mismatch, as intended.
        self.update(&[]);
        self.hasher.update(&self.part_digests);
        let actual = BASE64_STANDARD.encode(self.hasher.finish().value);
        if self.expected.value.split('-').next() == Some(&actual) { Ok(()) } else { Err(ChecksumMismatch) }
    }
}
