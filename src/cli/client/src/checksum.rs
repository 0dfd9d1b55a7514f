//! S3 checksums, computed incrementally over streamed bytes.

use std::collections::VecDeque;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use cairn_gateway_protocol::checksum::Hasher;
use cairn_storage_api::meta::record::ChecksumAlgorithm;
use crc_fast::CrcAlgorithm;

use serde::Serialize;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Algorithm {
    Crc64Nvme,
    Crc32C,
    Crc32,
    Sha1,
    Sha256,
    Sha512,
    Md5,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Checksum {
    pub algorithm: Algorithm,
    /// The checksum in base64. A composite checksum, computed over the checksums of N parts, ends with `-N`.
    pub value: String,
}

#[derive(Debug, thiserror::Error)]
#[error("the checksum does not match: the data was damaged in transit or in the store; try again")]
pub struct Mismatch;

impl Checksum {
    pub fn of(algorithm: Algorithm, bytes: &[u8]) -> Self {
        let mut hasher = hasher(algorithm);
        hasher.update(bytes);
        Self { algorithm, value: BASE64_STANDARD.encode(hasher.finish().value) }
    }

    /// Returns the ETag as an MD5 checksum, or `None` unless the ETag is 32 hex digits.
    pub fn of_etag(etag: &str) -> Option<Self> {
        let md5 = hex::decode(etag.trim_matches('"')).ok().filter(|bytes| bytes.len() == 16)?;
        Some(Self { algorithm: Algorithm::Md5, value: BASE64_STANDARD.encode(md5) })
    }

    /// Returns the number of parts that a composite checksum covers, or `None` for a full-object checksum.
    pub fn parts(&self) -> Option<u16> {
        self.value.split_once('-')?.1.parse().ok()
    }

    pub fn crc64(&self) -> Option<Crc64> {
        Crc64::parse(&self.value).filter(|_| self.algorithm == Algorithm::Crc64Nvme)
    }
}

/// A CRC-64/NVME value. The default is the CRC of empty input.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Crc64(u64);

impl Crc64 {
    pub fn of(bytes: &[u8]) -> Self {
        Self(crc_fast::crc64_nvme(bytes))
    }

    /// Combines two CRCs: returns the CRC of the data that `self` covers, followed by `len` bytes whose CRC is `next`.
    pub fn then(self, next: Self, len: u64) -> Self {
        Self(crc_fast::checksum_combine(CrcAlgorithm::Crc64Nvme, self.0, next.0, len))
    }

    pub fn parse(base64: &str) -> Option<Self> {
        Some(Self(u64::from_be_bytes(BASE64_STANDARD.decode(base64).ok()?.try_into().ok()?)))
    }

    pub fn base64(self) -> String {
        BASE64_STANDARD.encode(self.0.to_be_bytes())
    }

    /// Compares two CRCs. Returns true if both are known and equal, and false if either is unknown.
    ///
    /// # Errors
    /// Both CRCs are known, and they differ.
    pub fn confirm(one: Option<Self>, other: Option<Self>) -> Result<bool, Mismatch> {
        match one.zip(other) {
            Some((one, other)) if one != other => Err(Mismatch),
            both => Ok(both.is_some()),
        }
    }
}

fn hasher(algorithm: Algorithm) -> Hasher {
    Hasher::new(match algorithm {
        Algorithm::Crc64Nvme => ChecksumAlgorithm::Crc64Nvme,
        Algorithm::Crc32C => ChecksumAlgorithm::Crc32c,
        Algorithm::Crc32 => ChecksumAlgorithm::Crc32,
        Algorithm::Sha1 => ChecksumAlgorithm::Sha1,
        Algorithm::Sha256 => ChecksumAlgorithm::Sha256,
        Algorithm::Sha512 => ChecksumAlgorithm::Sha512,
        Algorithm::Md5 => ChecksumAlgorithm::Md5,
    })
}

/// Verifies the checksum of a whole object, whose bytes are supplied in order and in pieces of any size.
pub struct Verifier {
    expected: Checksum,
    hasher: Hasher,
    /// For a composite checksum, the number of bytes still to be hashed in each unfinished part.
    parts: VecDeque<u64>,
    digests: Vec<u8>,
}

impl Verifier {
    /// Creates a verifier. `parts` holds the part lengths for a composite checksum, and is empty otherwise.
    pub fn new(expected: Checksum, parts: Vec<u64>) -> Self {
        Self { hasher: hasher(expected.algorithm), expected, parts: parts.into(), digests: Vec::new() }
    }

    pub fn update(&mut self, mut bytes: &[u8]) {
        while let Some(left) = self.parts.front_mut() {
            let Some((end, rest)) = usize::try_from(*left).ok().and_then(|left| bytes.split_at_checked(left)) else {
                *left -= bytes.len() as u64;
                break;
            };
            self.hasher.update(end);
            self.digests.extend(std::mem::replace(&mut self.hasher, hasher(self.expected.algorithm)).finish().value);
            self.parts.pop_front();
            bytes = rest;
        }
        self.hasher.update(bytes);
    }

    pub fn finish(mut self) -> Result<(), Mismatch> {
        // Finish any empty parts. Bytes beyond the last part stay in the hasher and cause a mismatch, as intended.
        self.update(&[]);
        self.hasher.update(&self.digests);
        let found = BASE64_STANDARD.encode(self.hasher.finish().value);
        if self.expected.value.split('-').next() == Some(&found) { Ok(()) } else { Err(Mismatch) }
    }
}
