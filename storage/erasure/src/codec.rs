//! Reed-Solomon arithmetic on the payloads of shards, in slices that fit the CPU cache.
//!
//! The code works on each 64-byte column of the shards separately, so any aligned range can be coded alone. It is also
//! linear: a lost shard is a weighted sum of any k others. The library's decoder is built for thousands of shards, and
//! is slow for a few, so it is used only to find the weights.

use std::collections::HashMap;
use std::sync::LazyLock;

use bytes::Bytes;
use cairn_storage_base::types::ErasureScheme;
use parking_lot::Mutex;
use reed_solomon_simd::engine::{DefaultEngine, Engine, tables};
use reed_solomon_simd::{Error, ReedSolomonDecoder, ReedSolomonEncoder};

use crate::parts::PartsCursor;

/// The library's unit of coding, in bytes: the low bytes of 32 field elements, then their high bytes.
pub(crate) const COLUMN_LEN: usize = 64;

/// How many bytes of each shard are encoded at a time.
const ENCODE_SLICE_LEN: usize = 32 << 10;
/// How many bytes of each shard are decoded at a time.
const DECODE_SLICE_LEN: usize = 8 << 10;

/// Maximum number of loss patterns whose weights are cached.
const MAX_CACHED_PATTERNS: usize = 4_096;

/// The inputs that determine the weights for restoring a data shard.
#[derive(PartialEq, Eq, Hash)]
struct LossPattern {
    scheme: ErasureScheme,
    /// The indexes of the shards that are read.
    sources: Vec<usize>,
    /// The index of the data shard to restore.
    lost_index: usize,
}

/// The logarithm of the weight of each shard that is read; `None` for a weight of zero.
type DecodeWeights = Vec<Option<u16>>;

static WEIGHT_CACHE: LazyLock<Mutex<HashMap<LossPattern, DecodeWeights>>> = LazyLock::new(Mutex::default);

/// Computes the parity of the k `payloads`, which have `len` bytes each, a multiple of [`COLUMN_LEN`]. Calls `emit` with
/// the number of a parity shard and its next bytes.
pub(crate) fn encode_parity(
    scheme: ErasureScheme,
    payloads: &[Vec<Bytes>],
    len: usize,
    mut emit: impl FnMut(usize, &[u8]),
) -> Result<(), Error> {
    let mut encoder = ReedSolomonEncoder::new(scheme.data_shards(), scheme.parity_shards(), len.min(ENCODE_SLICE_LEN))?;
    let mut cursors: Vec<PartsCursor<'_>> = payloads.iter().map(|payload| PartsCursor::new(payload)).collect();
    let mut scratch = Vec::new();
    for start in (0..len).step_by(ENCODE_SLICE_LEN) {
        let slice_len = (len - start).min(ENCODE_SLICE_LEN);
        if slice_len < ENCODE_SLICE_LEN {
            encoder.reset(scheme.data_shards(), scheme.parity_shards(), slice_len)?;
        }
        for cursor in &mut cursors {
            encoder.add_original_shard(cursor.read_next(slice_len, &mut scratch))?;
        }
        encoder.encode()?.recovery_iter().enumerate().for_each(|(number, parity)| emit(number, parity));
    }
    Ok(())
}

/// Restores `len` bytes, a multiple of [`COLUMN_LEN`], of data shard `lost_index` from the same bytes of k other shards.
pub(crate) fn restore_data_shard(
    scheme: ErasureScheme,
    sources: &[(usize, Vec<Bytes>)],
    lost_index: usize,
    len: usize,
) -> Result<Vec<u8>, Error> {
    let weights = cached_decode_weights(LossPattern {
        scheme,
        sources: sources.iter().map(|(index, _)| *index).collect(),
        lost_index,
    })?;
    let terms = sources.iter().zip(weights).filter_map(|((_, parts), weight)| Some((PartsCursor::new(parts), weight?)));
    let mut terms: Vec<_> = terms.collect();
    let engine = DefaultEngine::new();
    let mut product = vec![[0; COLUMN_LEN]; DECODE_SLICE_LEN / COLUMN_LEN];
    let mut restored = Vec::with_capacity(len);
    for start in (0..len).step_by(DECODE_SLICE_LEN) {
        let product = &mut product[..(len - start).min(DECODE_SLICE_LEN) / COLUMN_LEN];
        for (cursor, weight) in &mut terms {
            cursor.copy_to(product.as_flattened_mut());
            engine.mul(product, *weight);
            if restored.len() == start {
                restored.extend_from_slice(product.as_flattened());
            } else {
                xor_into(&mut restored[start..], product.as_flattened());
            }
        }
        restored.resize(start + product.len() * COLUMN_LEN, 0);
    }
    Ok(restored)
}

/// Adds field elements, which is an exclusive or.
fn xor_into(sum: &mut [u8], term: &[u8]) {
    for (sum, term) in sum.as_chunks_mut::<16>().0.iter_mut().zip(term.as_chunks::<16>().0) {
        *sum = (u128::from_ne_bytes(*sum) ^ u128::from_ne_bytes(*term)).to_ne_bytes();
    }
}

/// Finds the weights that restore the lost shard of `pattern` by decoding one column, in which source `n` has a one in
/// element `n` and zeros elsewhere.
fn cached_decode_weights(pattern: LossPattern) -> Result<DecodeWeights, Error> {
    if let Some(weights) = WEIGHT_CACHE.lock().get(&pattern) {
        return Ok(weights.clone());
    }
    let LossPattern { scheme, ref sources, lost_index } = pattern;
    let mut decoder = ReedSolomonDecoder::new(scheme.data_shards(), scheme.parity_shards(), COLUMN_LEN)?;
    for (element, index) in sources.iter().enumerate() {
        let column: [u8; COLUMN_LEN] = std::array::from_fn(|at| u8::from(at == element));
        match index.checked_sub(scheme.data_shards()) {
            Some(number) => decoder.add_recovery_shard(number, column)?,
            None => decoder.add_original_shard(*index, column)?,
        }
    }
    let decoded = decoder.decode()?;
    let invalid = Error::InvalidOriginalShardIndex { original_count: scheme.data_shards(), index: lost_index };
    let (low, high) = decoded.restored_original(lost_index).ok_or(invalid)?.split_at(COLUMN_LEN / 2);
    let elements = low.iter().zip(high).map(|(low, high)| usize::from(u16::from_le_bytes([*low, *high])));
    let logarithms = &tables::get_exp_log().log;
    let weights: DecodeWeights =
        elements.take(sources.len()).map(|weight| (weight != 0).then(|| logarithms[weight])).collect();
    let mut cache = WEIGHT_CACHE.lock();
    if cache.len() >= MAX_CACHED_PATTERNS {
        cache.clear();
    }
    cache.insert(pattern, weights.clone());
    Ok(weights)
}
