//! Encodes a whole chunk into its shards (a stripe), and decodes it, or some of its blocks, from any k of them. Pure,
//! and takes milliseconds of CPU time for a chunk of 8 MiB. Only parity and restored shards take new memory.
//!
//! A reconstructed block is verified before it is served.

use std::ops::Range;

use bytes::Bytes;
use cairn_storage_base::layout::{CHECKSUM_BLOCK_LEN, SEGMENT_PAGE_LEN, block_count};
use cairn_storage_base::shard::{ShardTrailer, is_piece_intact, shard_len, shard_payload_len, trailer_offset};
use cairn_storage_base::types::{ChunkId, ErasureScheme, MAX_CHUNK_LEN};

use crate::codec;
use crate::parts::{self, PartsCursor};

/// The padding of data shards. A chunk is padded by less than a page for each data shard.
static ZEROS: [u8; ErasureScheme::MAX_WIDTH * SEGMENT_PAGE_LEN as usize] =
    [0; ErasureScheme::MAX_WIDTH * SEGMENT_PAGE_LEN as usize];

/// Why a chunk cannot be encoded or decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StripeError {
    #[error("{found} shards are available, and {needed} are needed")]
    TooFew { found: usize, needed: usize },
    #[error("the shards do not decode to the chunk")]
    Mismatch,
    #[error("the erasure codec failed: {0}")]
    Codec(String),
}

impl From<reed_solomon_simd::Error> for StripeError {
    fn from(error: reed_solomon_simd::Error) -> Self {
        Self::Codec(error.to_string())
    }
}

/// The memory that receives the payload of one parity shard.
pub trait ParityBuffer {
    fn append(&mut self, bytes: &[u8]);

    /// Returns the appended bytes, in one or more buffers.
    fn finish(self) -> Vec<Bytes>;
}

impl ParityBuffer for Vec<u8> {
    fn append(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }

    fn finish(self) -> Vec<Bytes> {
        vec![self.into()]
    }
}

/// Returns all shards of the chunk whose bytes are the concatenation of `data`, in index order, each as a list of
/// buffers. The data shards are slices of `data`.
pub fn encode_shards(chunk: ChunkId, scheme: ErasureScheme, data: &[Bytes]) -> Result<Vec<Vec<Bytes>>, StripeError> {
    encode_shards_into(chunk, scheme, data, Vec::<u8>::with_capacity)
}

/// Like [`encode`], but stores each parity payload in a buffer that `allocate` returns for the given length.
pub fn encode_shards_into<B: ParityBuffer>(
    chunk: ChunkId,
    scheme: ErasureScheme,
    data: &[Bytes],
    mut allocate: impl FnMut(usize) -> B,
) -> Result<Vec<Vec<Bytes>>, StripeError> {
    let chunk_len = parts::total_len(data);
    if !(1..=MAX_CHUNK_LEN).contains(&chunk_len) {
        return Err(StripeError::Codec(format!("a chunk cannot have {chunk_len} bytes")));
    }
    let len = shard_payload_len(scheme, chunk_len as u32) as usize;
    let padded = [data, &[Bytes::from_static(&ZEROS)]].concat();
    let mut shards: Vec<Vec<Bytes>> =
        (0..scheme.data_shards()).map(|index| parts::slice(&padded, index * len..(index + 1) * len)).collect();
    let checksums = shards.iter().flat_map(|payload| block_checksums(payload, len)).collect();
    let trailer = ShardTrailer { chunk_len: chunk_len as u32, checksums };
    let mut parity: Vec<B> = (0..scheme.parity_shards()).map(|_| allocate(len)).collect();
    codec::encode_parity(scheme, &shards, len, |number, bytes| parity[number].append(bytes))?;
    shards.extend(parity.into_iter().map(B::finish));
    for (shard, payload) in scheme.shards().zip(&mut shards) {
        if parts::total_len(payload) != len {
            return Err(StripeError::Codec("a parity buffer is too small".to_owned()));
        }
        payload.push(trailer.encode(&chunk.with_shard(shard), payload));
    }
    Ok(shards)
}

/// Returns the CRC-32C of each block of the first `len` bytes of `payload`.
fn block_checksums(payload: &[Bytes], len: usize) -> impl Iterator<Item = u32> {
    let mut cursor = PartsCursor::new(payload);
    let mut scratch = Vec::new();
    (0..len).step_by(CHECKSUM_BLOCK_LEN).map(move |start| {
        let block = cursor.read_next((len - start).min(CHECKSUM_BLOCK_LEN), &mut scratch);
        cairn_storage_digest::crc32c(block)
    })
}

/// Returns the first k of `shards`, if they all have `len` bytes.
fn first_k_shards(
    scheme: ErasureScheme,
    shards: &[(usize, Vec<Bytes>)],
    len: usize,
) -> Result<&[(usize, Vec<Bytes>)], StripeError> {
    let too_few = StripeError::TooFew { found: shards.len(), needed: scheme.data_shards() };
    let shards = shards.get(..scheme.data_shards()).ok_or(too_few)?;
    if shards.iter().all(|(_, shard)| parts::total_len(shard) == len) { Ok(shards) } else { Err(StripeError::Mismatch) }
}

/// Decodes a chunk from the first k of `shards`, which are whole shards with their distinct indexes, and checks its hash.
pub fn decode_and_verify_chunk(
    chunk: ChunkId,
    scheme: ErasureScheme,
    shards: &[(usize, Vec<Bytes>)],
) -> Result<Vec<Bytes>, StripeError> {
    let whole_len = shards.first().map_or(0, |(_, shard)| parts::total_len(shard));
    let shards = first_k_shards(scheme, shards, whole_len)?;
    let len = trailer_offset(u32::try_from(whole_len).map_err(|_| StripeError::Mismatch)?) as usize;
    let trailer = ShardTrailer::decode(scheme, &parts::slice(&shards[0].1, len..whole_len).concat());
    let chunk_len = trailer.ok_or(StripeError::Mismatch)?.chunk_len;
    if whole_len != shard_len(scheme, chunk_len) as usize {
        return Err(StripeError::Mismatch);
    }
    let mut data = Vec::new();
    for index in 0..scheme.data_shards() {
        let used = (chunk_len as usize).saturating_sub(index * len).min(len);
        match shards.iter().find(|(other, _)| *other == index) {
            Some((_, shard)) => data.extend(parts::slice(shard, 0..used)),
            None => data.push(Bytes::from(codec::restore_data_shard(scheme, shards, index, len)?).slice(..used)),
        }
    }
    if is_piece_intact(&chunk, &data) { Ok(data) } else { Err(StripeError::Mismatch) }
}

/// Restores a range of the payload of data shard `lost_index` from the same range of the first k `sources`, which are other
/// shards with their distinct indexes, and verifies each block against `trailer`. The range must consist of whole
/// blocks, though the payload's last block may be short.
pub fn restore_and_verify_blocks(
    scheme: ErasureScheme,
    trailer: &ShardTrailer,
    sources: &[(usize, Vec<Bytes>)],
    lost_index: usize,
    range: Range<u32>,
) -> Result<Bytes, StripeError> {
    let payload = shard_payload_len(scheme, trailer.chunk_len);
    let is_boundary =
        |offset: u32| offset == payload || (offset < payload && (offset as usize).is_multiple_of(CHECKSUM_BLOCK_LEN));
    if range.is_empty() || !is_boundary(range.start) || !is_boundary(range.end) {
        return Err(StripeError::Mismatch);
    }
    let restored = Bytes::from(codec::restore_data_shard(
        scheme,
        first_k_shards(scheme, sources, range.len())?,
        lost_index,
        range.len(),
    )?);
    let first = lost_index * block_count(payload);
    let expected = trailer.checksums.get(first + block_count(range.start)..first + block_count(range.end));
    let actual: Vec<u32> = block_checksums(std::slice::from_ref(&restored), range.len()).collect();
    if expected == Some(actual.as_slice()) { Ok(restored) } else { Err(StripeError::Mismatch) }
}

#[cfg(test)]
#[path = "stripe_test.rs"]
mod tests;
