//! The bytes of a shard, and the integrity check of any piece. Pure; the format needs cluster level 3.
//!
//! A shard is a payload followed by a trailer. All shards of a chunk have the same length. The payload of data shard `i`
//! is the `i`-th slice of the chunk, padded with zeros to [`shard_payload_len`]. Integers are little-endian.
//!
//! | Trailer field | Bytes |
//! | --- | --- |
//! | Format version (1) | 4 |
//! | The chunk's length | 4 |
//! | CRC-32C of each 64 KiB block of each data shard's payload, which verify a reconstructed block | 4 each |
//! | BLAKE3 of all earlier bytes of the shard, keyed by the BLAKE3 of the shard's id | 32 |

use bytes::Bytes;

use crate::layout::{SEGMENT_PAGE_LEN, block_count};
use crate::types::{ChunkId, ErasureScheme, MAX_CHUNK_LEN};

const SHARD_FORMAT_VERSION: u32 = 1;
const HASH_LEN: usize = 32;

/// Returns the length in bytes of each shard's payload, for a chunk of `chunk_len` bytes. A multiple of 4 KiB.
#[inline]
pub fn shard_payload_len(scheme: ErasureScheme, chunk_len: u32) -> u32 {
    chunk_len.div_ceil(scheme.data_shards() as u32).next_multiple_of(SEGMENT_PAGE_LEN as u32)
}

/// Returns the length in bytes of each whole shard of a chunk of `chunk_len` bytes.
#[inline]
pub fn shard_len(scheme: ErasureScheme, chunk_len: u32) -> u32 {
    let payload = shard_payload_len(scheme, chunk_len);
    payload + (8 + 4 * scheme.data_shards() * block_count(payload) + HASH_LEN) as u32
}

/// Returns the offset of the trailer in a shard of `shard_len` bytes. A trailer is shorter than 4 KiB.
#[inline]
pub fn trailer_offset(shard_len: u32) -> u32 {
    shard_len - shard_len % SEGMENT_PAGE_LEN as u32
}

/// The fields that all shards of a chunk have in common.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShardTrailer {
    pub chunk_len: u32,
    /// The checksums of the blocks of data shard 0, then those of data shard 1, and so on.
    pub checksums: Vec<u32>,
}

impl ShardTrailer {
    /// Encodes the trailer of the shard `id`, whose payload is the concatenation of `payload`.
    pub fn encode(&self, id: &ChunkId, payload: &[Bytes]) -> Bytes {
        let fields = [SHARD_FORMAT_VERSION, self.chunk_len].into_iter().chain(self.checksums.iter().copied());
        let mut out: Vec<u8> = fields.flat_map(u32::to_le_bytes).collect();
        let mut hasher = shard_hasher(id);
        for part in payload {
            hasher.update(part);
        }
        let hash = hasher.update(&out).finalize();
        out.extend_from_slice(hash.as_bytes());
        out.into()
    }

    /// Decodes a trailer, without checking its hash. `None` if it is malformed or has another version.
    pub fn decode(scheme: ErasureScheme, bytes: &[u8]) -> Option<Self> {
        let (fields, _) = bytes.split_last_chunk::<HASH_LEN>()?;
        let mut fields = fields.as_chunks::<4>().0.iter().map(|field| u32::from_le_bytes(*field));
        let version = fields.next()?;
        let chunk_len = fields.next()?;
        let is_valid = version == SHARD_FORMAT_VERSION
            && chunk_len as usize <= MAX_CHUNK_LEN
            && bytes.len() == (shard_len(scheme, chunk_len) - shard_payload_len(scheme, chunk_len)) as usize;
        is_valid.then(|| Self { chunk_len, checksums: fields.collect() })
    }
}

fn shard_hasher(id: &ChunkId) -> blake3::Hasher {
    blake3::Hasher::new_keyed(blake3::hash(&id.to_bytes()).as_bytes())
}

/// Checks a piece's bytes as they arrive: a copy against the hash in its id, a shard against the hash that ends it.
pub struct PieceVerifier {
    hasher: blake3::Hasher,
    /// How many more bytes go into the hash.
    remaining_len: usize,
    expected_hash: Vec<u8>,
}

impl PieceVerifier {
    /// Starts the check of the piece `id`, which should have `len` bytes.
    pub fn new(id: &ChunkId, len: usize) -> Self {
        match id.shard() {
            Some(_) => Self {
                hasher: shard_hasher(id),
                remaining_len: len.saturating_sub(HASH_LEN),
                expected_hash: Vec::new(),
            },
            None => Self { hasher: blake3::Hasher::new(), remaining_len: len, expected_hash: id.hash.to_vec() },
        }
    }

    pub fn update(&mut self, bytes: &[u8]) {
        let (hashed, rest) = bytes.split_at(bytes.len().min(self.remaining_len));
        self.hasher.update(hashed);
        self.remaining_len -= hashed.len();
        // One excess byte is enough to fail the check.
        self.expected_hash.extend(rest.iter().take((HASH_LEN + 1).saturating_sub(self.expected_hash.len())));
    }

    /// Whether the bytes so far are the whole, intact piece.
    pub fn is_intact(&self) -> bool {
        self.remaining_len == 0 && self.hasher.finalize().as_bytes()[..] == self.expected_hash[..]
    }
}

/// Whether the concatenation of `data` is the intact piece `id`. Takes milliseconds of CPU time for 8 MiB.
pub fn is_piece_intact(id: &ChunkId, data: &[Bytes]) -> bool {
    let mut verifier = PieceVerifier::new(id, data.iter().map(Bytes::len).sum());
    data.iter().for_each(|part| verifier.update(part));
    verifier.is_intact()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::GroupId;

    #[test]
    fn a_shard_is_intact_only_unchanged_and_under_its_own_id() {
        let scheme = ErasureScheme::new(2, 1).unwrap();
        let chunk = ChunkId::from_content(GroupId(1), b"x");
        let ids: Vec<_> = scheme.shards().map(|shard| chunk.with_shard(shard)).collect();
        let trailer = ShardTrailer { chunk_len: 100, checksums: vec![1, 2] };
        let payload = Bytes::from(vec![7; 4096]);
        let encoded = trailer.encode(&ids[0], std::slice::from_ref(&payload));
        assert_eq!(ShardTrailer::decode(scheme, &encoded), Some(trailer));
        let whole = [payload, encoded].concat();
        assert_eq!((whole.len(), trailer_offset(whole.len() as u32)), (shard_len(scheme, 100) as usize, 4096));
        let parts = |bytes: &[u8]| bytes.chunks(7).map(Bytes::copy_from_slice).collect::<Vec<_>>();
        assert!(is_piece_intact(&ids[0], &parts(&whole)));
        assert!(!is_piece_intact(&ids[1], &parts(&whole)) && !is_piece_intact(&chunk, &parts(&whole)));
        assert!(!is_piece_intact(&ids[0], &parts(&whole[1..])) && !is_piece_intact(&ids[0], &[]));
        for at in [0, 4096, 4104, whole.len() - 1] {
            let mut damaged = whole.clone();
            damaged[at] ^= 1;
            assert!(!is_piece_intact(&ids[0], &parts(&damaged)), "byte {at}");
        }
    }
}
