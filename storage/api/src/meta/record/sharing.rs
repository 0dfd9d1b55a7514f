//! Records that let a copy reuse the chunks and digests of its source (cluster level 6).

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::Checksum;

/// The digests that a copy of an unencrypted part needs by default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartDigests {
    pub md5: [u8; 16],
    /// The CRC64NVME in big-endian order, if it is known.
    pub crc64: Option<[u8; 8]>,
}

/// The whole chunks within a requested range of a body.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareableChunks {
    /// Their byte offsets in the body. Never empty.
    pub range: Range<u64>,
    /// Their number, at most `MAX_CHUNKS_PER_BODY`.
    pub chunks: u32,
    /// If the requested range is exactly one part that has kept its digests: those, and the part's checksum.
    pub part: Option<(PartDigests, Option<Checksum>)>,
}
