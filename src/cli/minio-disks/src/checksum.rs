//! Decodes the S3 checksum that MinIO stores with an object: flags, the digest, and then those of any parts.

use anyhow::{Context, Result, ensure};

/// The flag, S3's name and the digest's length of each algorithm.
const ALGORITHMS: [(u64, &str, usize); 5] = [
    (1 << 1, "sha256", 32),
    (1 << 2, "sha1", 20),
    (1 << 3, "crc32", 4),
    (1 << 4, "crc32c", 4),
    (1 << 8, "crc64nvme", 8),
];
const TRAILER_FLAG: u64 = 1;
const MULTIPART_FLAG: u64 = 1 << 6;
const PART_DIGESTS_FLAG: u64 = 1 << 7;
const FULL_OBJECT_FLAG: u64 = 1 << 9;

#[derive(Debug, PartialEq, Eq)]
pub struct StoredChecksum<'a> {
    /// The end of the name of its `x-amz-checksum-` header.
    pub algorithm: &'static str,
    pub digest: &'a [u8],
    /// The number of parts, if the digest is that of their digests.
    pub composite_parts: Option<u64>,
    part_digests: &'a [u8],
}

impl<'a> StoredChecksum<'a> {
    pub(crate) fn parse(mut bytes: &'a [u8]) -> Result<Self> {
        let flags = take_varint(&mut bytes)?;
        let algorithm_flag = flags & !(TRAILER_FLAG | MULTIPART_FLAG | PART_DIGESTS_FLAG | FULL_OBJECT_FLAG);
        let algorithm = ALGORITHMS.into_iter().find(|(flag, ..)| *flag == algorithm_flag);
        let (_, algorithm, len) = algorithm.context("unknown checksum algorithm")?;
        let digest = bytes.split_off(..len).context("truncated checksum")?;
        let parts = (flags & MULTIPART_FLAG != 0).then(|| take_varint(&mut bytes)).transpose()?;
        ensure!(bytes.is_empty() || parts == Some((bytes.len() / len) as u64), "unknown data after a checksum");
        // S3 has no composite form of CRC64NVME.
        let is_composite = flags & FULL_OBJECT_FLAG == 0 && algorithm != "crc64nvme";
        Ok(Self { algorithm, digest, composite_parts: parts.filter(|_| is_composite), part_digests: bytes })
    }

    /// Returns the digest of a part, counted from 0.
    pub fn part_digest(&self, index: usize) -> Option<&'a [u8]> {
        self.part_digests.chunks_exact(self.digest.len()).nth(index)
    }
}

/// Splits off a number of up to three bytes, with seven bits in each and the lowest first.
fn take_varint(bytes: &mut &[u8]) -> Result<u64> {
    let last = bytes.iter().take(3).position(|byte| byte & 0x80 == 0).context("invalid number in a checksum")?;
    let digits = bytes.split_off(..=last).unwrap_or_default();
    Ok(digits.iter().rev().fold(0, |number, digit| number << 7 | u64::from(digit & 0x7f)))
}
