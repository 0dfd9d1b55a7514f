//! The entries of a body's chunk list.
//!
//! Both lengths of a chunk are encoded in one variable-length integer, the compressed one in the upper 32 bits. An
//! uncompressed chunk therefore has the bytes of cluster level 1, and an older release rejects a compressed one.

use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

/// One chunk of a body, in the order of the bytes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "EncodedChunkEntry", into = "EncodedChunkEntry")]
pub struct ChunkEntry {
    /// The BLAKE3 hash of the stored bytes, after any compression or encryption.
    pub hash: [u8; 32],
    /// The number of the body's bytes in the chunk, from 1 byte to 8 MiB.
    pub len: u32,
    /// The stored length if the chunk is compressed, which is less than `len`. Needs cluster level 4.
    pub compressed_len: Option<NonZeroU32>,
}

/// A chunk and its position within an object or part. See [`ChunkEntry`] for the other fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "(u64, ChunkEntry)", into = "(u64, ChunkEntry)")]
pub struct ChunkSpan {
    /// The offset of the chunk's first byte from the start of the object.
    pub offset: u64,
    pub hash: [u8; 32],
    pub len: u32,
    pub compressed_len: Option<NonZeroU32>,
}

impl ChunkEntry {
    /// Returns the entry of a chunk that is not compressed.
    pub const fn new(hash: [u8; 32], len: u32) -> Self {
        Self { hash, len, compressed_len: None }
    }

    /// Returns an entry for the chunk's bytes without decompression, for code that only copies chunks.
    #[must_use]
    pub fn to_entry_with_stored_len(&self) -> Self {
        Self::new(self.hash, self.compressed_len.map_or(self.len, NonZeroU32::get))
    }

    pub fn to_span(&self, offset: u64) -> ChunkSpan {
        ChunkSpan { offset, hash: self.hash, len: self.len, compressed_len: self.compressed_len }
    }
}

impl ChunkSpan {
    pub fn to_entry(&self) -> ChunkEntry {
        ChunkEntry { hash: self.hash, len: self.len, compressed_len: self.compressed_len }
    }
}

#[derive(Serialize, Deserialize)]
struct EncodedChunkEntry {
    hash: [u8; 32],
    len: u64,
}

impl From<ChunkEntry> for EncodedChunkEntry {
    fn from(entry: ChunkEntry) -> Self {
        let compressed_len = entry.compressed_len.map_or(0, NonZeroU32::get);
        Self { hash: entry.hash, len: (u64::from(compressed_len) << 32) | u64::from(entry.len) }
    }
}

impl From<EncodedChunkEntry> for ChunkEntry {
    fn from(EncodedChunkEntry { hash, len }: EncodedChunkEntry) -> Self {
        Self { hash, len: len as u32, compressed_len: NonZeroU32::new((len >> 32) as u32) }
    }
}

impl From<ChunkSpan> for (u64, ChunkEntry) {
    fn from(span: ChunkSpan) -> Self {
        (span.offset, span.to_entry())
    }
}

impl From<(u64, ChunkEntry)> for ChunkSpan {
    fn from((offset, entry): (u64, ChunkEntry)) -> Self {
        entry.to_span(offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Level1Span = (u64, [u8; 32], u32);

    fn encode(value: &impl Serialize) -> Vec<u8> {
        postcard::to_extend(value, Vec::new()).unwrap()
    }

    #[test]
    fn an_uncompressed_chunk_keeps_the_encoding_of_level_1() {
        for len in [1, 128, 8 << 20, u32::MAX] {
            let span = ChunkEntry::new([7; 32], len).to_span(5);
            let old = encode(&(5u64, [7u8; 32], len));
            assert_eq!(encode(&span), old);
            assert_eq!(postcard::from_bytes(&old), Ok(span));
        }
    }

    #[test]
    fn a_compressed_chunk_has_a_frozen_encoding_that_older_releases_reject() {
        let span = ChunkEntry { hash: [7; 32], len: 300, compressed_len: NonZeroU32::new(1) }.to_span(5);
        let bytes = encode(&span);
        assert_eq!(bytes[33..], [0xac, 0x82, 0x80, 0x80, 0x10]);
        assert!(postcard::from_bytes::<Level1Span>(&bytes).is_err());
        assert_eq!(postcard::from_bytes(&bytes), Ok(span));
    }
}
