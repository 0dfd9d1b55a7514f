//! Encodes a whole chunk into its shards (a stripe), and decodes it from any k of them. Pure, and takes milliseconds of
//! CPU time for a chunk of 8 MiB.

use bytes::Bytes;
use cairn_storage_base::layout::BLOCK;
use cairn_storage_base::shard::{Trailer, is_intact, payload_len, shard_len, trailer_offset};
use cairn_storage_base::types::{ChunkId, Scheme};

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

/// Returns all shards of the chunk whose bytes are the concatenation of `data`, in index order, each in parts.
pub fn encode(chunk: ChunkId, scheme: Scheme, data: &[Bytes]) -> Result<Vec<Vec<Bytes>>, StripeError> {
    let mut padded = data.concat();
    let chunk_len = padded.len() as u32;
    let len = payload_len(scheme, chunk_len) as usize;
    padded.resize(len * scheme.data(), 0);
    let padded = Bytes::from(padded);
    let mut payloads: Vec<Bytes> =
        (0..scheme.data()).map(|index| padded.slice(index * len..(index + 1) * len)).collect();
    let blocks = payloads.iter().flat_map(|payload| payload.chunks(BLOCK));
    let checksums = blocks.map(|block| crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, block) as u32).collect();
    let trailer = Trailer { chunk_len, checksums };
    let parity = reed_solomon_simd::encode(scheme.data(), scheme.parity(), &payloads);
    payloads.extend(parity.map_err(|error| StripeError::Codec(error.to_string()))?.into_iter().map(Bytes::from));
    let shards = scheme.shards().zip(payloads).map(|(shard, payload)| {
        let trailer = trailer.encode(&chunk.with_shard(shard), std::slice::from_ref(&payload));
        vec![payload, trailer]
    });
    Ok(shards.collect())
}

/// Decodes a chunk from the first k of `shards`, which are whole shards with their distinct indexes, and checks its hash.
pub fn decode(chunk: ChunkId, scheme: Scheme, shards: &[(usize, Vec<Bytes>)]) -> Result<Vec<Bytes>, StripeError> {
    let too_few = StripeError::TooFew { found: shards.len(), needed: scheme.data() };
    let shards = shards.get(..scheme.data()).ok_or(too_few)?;
    let shards: Vec<(usize, Bytes)> = shards.iter().map(|(index, parts)| (*index, parts.concat().into())).collect();
    let first = &shards[0].1;
    let len = trailer_offset(first.len() as u32) as usize;
    let chunk_len = Trailer::decode(scheme, &first[len..]).ok_or(StripeError::Mismatch)?.chunk_len;
    if shards.iter().any(|(_, shard)| shard.len() != shard_len(scheme, chunk_len) as usize) {
        return Err(StripeError::Mismatch);
    }
    let payloads = shards.iter().map(|(index, shard)| (*index, shard.slice(..len)));
    let (mut data, parity): (Vec<_>, Vec<_>) = payloads.partition(|(index, _)| *index < scheme.data());
    if !parity.is_empty() {
        let parity = parity.into_iter().map(|(index, payload)| (index - scheme.data(), payload));
        let restored = reed_solomon_simd::decode(scheme.data(), scheme.parity(), data.clone(), parity);
        let restored = restored.map_err(|error| StripeError::Codec(error.to_string()))?;
        data.extend(restored.into_iter().map(|(index, payload)| (index, payload.into())));
    }
    data.sort_unstable_by_key(|(index, _)| *index);
    let used = |index: usize| (chunk_len as usize).saturating_sub(index * len).min(len);
    let data: Vec<Bytes> = data.into_iter().map(|(index, payload)| payload.slice(..used(index))).collect();
    if is_intact(&chunk, &data) { Ok(data) } else { Err(StripeError::Mismatch) }
}
