//! The inner loops of checksums and MD5.
//!
//! Their libraries are generic or inlined, so each calling crate would compile them again at its own optimization level.
//! The quick build optimizes this crate but few of its callers, so its functions must be neither generic nor inlined.
//! The callers test them.

pub mod md5_lanes;

use crc_fast::CrcAlgorithm;
use xxhash_rust::xxh3::Xxh3;

/// Returns the CRC-32C of `bytes`.
#[inline(never)]
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, bytes) as u32
}

/// Returns the CRC of `bytes`. A 32-bit CRC is in the low half.
#[inline(never)]
pub fn compute_crc(algorithm: CrcAlgorithm, bytes: &[u8]) -> u64 {
    crc_fast::checksum(algorithm, bytes)
}

/// Starts an incremental CRC. A digest from `Digest::new` would point to the caller's own copy of the loops.
#[inline(never)]
pub fn start_crc(algorithm: CrcAlgorithm) -> crc_fast::Digest {
    crc_fast::Digest::new(algorithm)
}

#[inline(never)]
pub fn update_crc(digest: &mut crc_fast::Digest, bytes: &[u8]) {
    digest.update(bytes);
}

#[inline(never)]
pub fn update_xxh3(digest: &mut Xxh3, bytes: &[u8]) {
    digest.update(bytes);
}
