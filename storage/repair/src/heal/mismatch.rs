//! Finds the wrong shards of a stripe in which each shard passes its own hash. That happens if bytes changed in memory
//! before they were hashed. Only the chunk's hash shows which shards are right.

use bytes::Bytes;
use cairn_storage_api::client::{Client, DiskError};
use cairn_storage_base::types::{ChunkId, DiskId, ErasureScheme, StorageForm};
use cairn_storage_erasure::locate::{LocatedPieces, read_verified_piece, run_blocking};
use cairn_storage_erasure::stripe;

/// The most sets of shards that are tried. This covers any three wrong shards of the widest scheme.
const MAX_TRIALS: usize = 700;

/// A shard that was read.
struct LoadedShard {
    disk: DiskId,
    index: usize,
    bytes: Vec<Bytes>,
}

/// A chunk, and the right bytes of each of its shards that a disk has wrong.
pub struct StripeCheck {
    pub data: Vec<Bytes>,
    pub corrections: Vec<(DiskId, ChunkId, Vec<Bytes>)>,
}

/// Reads all shards of `scheme` in `located`, and compares them with the chunk that some of them decode to.
///
/// # Errors
/// `Corrupt` if no set of the shards decodes to the chunk, or the error of a disk that does not respond.
pub async fn read_and_compare_stripe(
    client: &Client,
    chunk: ChunkId,
    scheme: ErasureScheme,
    located: &LocatedPieces,
) -> Result<StripeCheck, DiskError> {
    let mut loaded: Vec<LoadedShard> = Vec::new();
    for (disk, piece) in located.pieces_in_form(StorageForm::Shards(scheme)) {
        match (piece.id.shard(), read_verified_piece(client, *disk, piece).await) {
            (Some(shard), Ok(bytes)) => loaded.push(LoadedShard { disk: *disk, index: shard.index(), bytes }),
            (_, Err(error @ (DiskError::Busy | DiskError::Unavailable(_)))) => return Err(error),
            _ => {}
        }
    }
    run_blocking(move || find_wrong_shards(chunk, scheme, &loaded)).await?.ok_or(DiskError::Corrupt)
}

fn find_wrong_shards(chunk: ChunkId, scheme: ErasureScheme, loaded: &[LoadedShard]) -> Option<StripeCheck> {
    let data = decode_from_any_subset(chunk, scheme, loaded)?;
    let expected = stripe::encode_shards(chunk, scheme, &data).ok()?;
    let mut corrections = Vec::new();
    for LoadedShard { disk, index, bytes } in loaded {
        let expected = expected.get(*index)?;
        if expected.concat() != bytes.concat() {
            corrections.push((*disk, chunk.piece_id(StorageForm::Shards(scheme), *index)?, expected.clone()));
        }
    }
    Some(StripeCheck { data, corrections })
}

/// Decodes the chunk without ever more of the shards, until the result has the chunk's hash.
fn decode_from_any_subset(chunk: ChunkId, scheme: ErasureScheme, loaded: &[LoadedShard]) -> Option<Vec<Bytes>> {
    let loaded = &loaded[..loaded.len().min(ErasureScheme::MAX_WIDTH + 2)];
    let spare = loaded.len().checked_sub(scheme.data_shards())? as u32;
    let omission_masks = |count: u32| (0..1u32 << loaded.len()).filter(move |omitted| omitted.count_ones() == count);
    (0..=spare).flat_map(omission_masks).take(MAX_TRIALS).find_map(|omitted| {
        let subset = loaded.iter().enumerate().filter(|(position, _)| omitted >> position & 1 == 0);
        let mut shards: Vec<_> = subset.map(|(_, shard)| (shard.index, shard.bytes.clone())).collect();
        shards.dedup_by_key(|(index, _)| *index);
        stripe::decode_and_verify_chunk(chunk, scheme, &shards).ok()
    })
}
