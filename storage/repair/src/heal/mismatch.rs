//! Finds the wrong shards of a stripe in which each shard passes its own hash. That happens if bytes changed in memory
//! before they were hashed. Only the chunk's hash shows which shards are right.

use bytes::Bytes;
use cairn_storage_api::client::{Client, DiskError};
use cairn_storage_base::types::{ChunkId, DiskId, Form, Scheme};
use cairn_storage_erasure::locate::{Located, off_thread, read_piece};
use cairn_storage_erasure::stripe;

/// The most sets of shards that are tried. This covers any three wrong shards of the widest scheme.
const MAX_TRIALS: usize = 700;

/// A shard that was read, with its disk and index.
type Read = (DiskId, usize, Vec<Bytes>);

/// A chunk, and the right bytes of each of its shards that a disk has wrong.
pub struct Checked {
    pub data: Vec<Bytes>,
    pub corrections: Vec<(DiskId, ChunkId, Vec<Bytes>)>,
}

/// Reads all shards of `scheme` in `located`, and compares them with the chunk that some of them decode to.
///
/// # Errors
/// `Corrupt` if no set of the shards decodes to the chunk, or the error of a disk that does not respond.
pub async fn check_stripe(
    client: &Client,
    chunk: ChunkId,
    scheme: Scheme,
    located: &Located,
) -> Result<Checked, DiskError> {
    let mut read: Vec<Read> = Vec::new();
    for (disk, piece) in located.of(Form::Shards(scheme)) {
        match (piece.id.shard(), read_piece(client, *disk, piece).await) {
            (Some(shard), Ok(bytes)) => read.push((*disk, shard.index(), bytes)),
            (_, Err(error @ (DiskError::Busy | DiskError::Unavailable(_)))) => return Err(error),
            _ => {}
        }
    }
    off_thread(move || compare(chunk, scheme, &read)).await?.ok_or(DiskError::Corrupt)
}

fn compare(chunk: ChunkId, scheme: Scheme, read: &[Read]) -> Option<Checked> {
    let data = decode_any(chunk, scheme, read)?;
    let right = stripe::encode(chunk, scheme, &data).ok()?;
    let mut corrections = Vec::new();
    for (disk, index, bytes) in read {
        let right = right.get(*index)?;
        if right.concat() != bytes.concat() {
            corrections.push((*disk, chunk.piece(Form::Shards(scheme), *index)?, right.clone()));
        }
    }
    Some(Checked { data, corrections })
}

/// Decodes the chunk without ever more of the shards, until the result has the chunk's hash.
fn decode_any(chunk: ChunkId, scheme: Scheme, read: &[Read]) -> Option<Vec<Bytes>> {
    let read = &read[..read.len().min(Scheme::MAX_WIDTH + 2)];
    let spare = read.len().checked_sub(scheme.data())? as u32;
    let with = |count: u32| (0..1u32 << read.len()).filter(move |omitted| omitted.count_ones() == count);
    (0..=spare).flat_map(with).take(MAX_TRIALS).find_map(|omitted| {
        let kept = read.iter().enumerate().filter(|(at, _)| omitted >> at & 1 == 0);
        let mut shards: Vec<_> = kept.map(|(_, (_, index, bytes))| (*index, bytes.clone())).collect();
        shards.dedup_by_key(|(index, _)| *index);
        stripe::decode(chunk, scheme, &shards).ok()
    })
}
