//! Rebuilds a chunk that has fewer than k intact shards, from the good blocks of its damaged shards.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use cairn_storage_api::client::blocks::{BLOCK_LEN, read_by_block};
use cairn_storage_api::client::{DiskError, RepairService};
use cairn_storage_base::shard::{Trailer, trailer_offset};
use cairn_storage_base::types::{ChunkId, Scheme};
use cairn_storage_erasure::locate::off_thread;
use cairn_storage_erasure::stripe::restore_blocks;

use crate::rebuild::checked;

/// A shard on a disk, with its mask of known bad blocks.
struct Source {
    disk: Arc<dyn RepairService>,
    id: ChunkId,
    index: usize,
    bad_blocks: u128,
}

impl Source {
    fn has_block(&self, block: u32) -> bool {
        self.bad_blocks.checked_shr(block).is_none_or(|mask| mask & 1 == 0)
    }
}

/// Decodes each block of a chunk from any k shards in which it is good, and checks the result against the chunk's hash.
/// `holders` pairs each disk with the index of the shard that it may have.
///
/// # Errors
/// `NotFound` if no shard is known to be damaged, `Corrupt` if some block has fewer than k good shards, or a disk's error.
pub async fn rebuild_stripe(
    holders: Vec<(Arc<dyn RepairService>, usize)>,
    chunk: ChunkId,
    scheme: Scheme,
) -> Result<Vec<Bytes>, DiskError> {
    let (mut sources, mut shard_len) = (Vec::new(), None);
    for (disk, index) in holders {
        let Some(id) = scheme.shard(index).map(|shard| chunk.with_shard(shard)) else { continue };
        if let Ok([Some(damaged)]) = disk.damaged(vec![id]).await.as_deref() {
            shard_len = Some(damaged.len);
            sources.push(Source { disk, id, index, bad_blocks: damaged.bad_blocks });
        } else if let Ok([Some(_)]) = disk.stat(vec![id]).await.as_deref() {
            sources.push(Source { disk, id, index, bad_blocks: 0 });
        }
    }
    let shard_len = shard_len.ok_or(DiskError::NotFound)?;
    let payload_len = trailer_offset(shard_len);
    let blocks = 0..payload_len.div_ceil(BLOCK_LEN);
    let good_shards = |block| {
        let good = sources.iter().filter(|source| source.has_block(block));
        good.fold(0u32, |indexes, source| indexes | 1 << source.index).count_ones() as usize
    };
    // Check before reading: a chunk that cannot be rebuilt stays queued, and must not be read again in every round.
    if blocks.clone().any(|block| good_shards(block) < scheme.data()) {
        return Err(DiskError::Corrupt);
    }
    let places: Vec<usize> = (0..sources.len()).collect();
    let get = |place: usize, range| sources[place].disk.get(sources[place].id, range);
    let trailer = read_by_block(payload_len..shard_len, places, get).await?.concat();
    let trailer = Trailer::decode(scheme, &trailer).ok_or(DiskError::Corrupt)?;
    let mut padded = vec![0; payload_len as usize * scheme.data()];
    for block in blocks {
        let range = block * BLOCK_LEN..((block + 1) * BLOCK_LEN).min(payload_len);
        let (mut read, mut failure) = (Vec::<(usize, Vec<Bytes>)>::new(), DiskError::Corrupt);
        for source in &sources {
            if read.len() < scheme.data()
                && source.has_block(block)
                && read.iter().all(|(index, _)| *index != source.index)
            {
                match source.disk.get(source.id, range.clone()).await {
                    Ok(parts) => read.push((source.index, parts)),
                    Err(error) => failure = error,
                }
            }
        }
        if read.len() < scheme.data() {
            return Err(failure);
        }
        let (trailer, wanted) = (trailer.clone(), range.clone());
        let slices =
            off_thread(move || data_blocks(scheme, &trailer, &read, wanted)).await?.ok_or(DiskError::Corrupt)?;
        for (payload, slice) in padded.chunks_mut(payload_len as usize).zip(slices) {
            let target = payload.get_mut(range.start as usize..range.end as usize);
            target.filter(|target| target.len() == slice.len()).ok_or(DiskError::Corrupt)?.copy_from_slice(&slice);
        }
    }
    padded.truncate(trailer.chunk_len as usize);
    let data = checked(chunk, vec![padded.into()]).await?;
    metrics::counter!("cairn_chunks_rebuilt_total").increment(1);
    tracing::info!(%chunk, "a chunk was rebuilt from the good blocks of its damaged shards");
    Ok(data)
}

/// Returns the block `range` of each data shard, in index order, given that block of k distinct shards.
fn data_blocks(
    scheme: Scheme,
    trailer: &Trailer,
    read: &[(usize, Vec<Bytes>)],
    range: Range<u32>,
) -> Option<Vec<Bytes>> {
    let block = |wanted| match read.iter().find(|(index, _)| *index == wanted) {
        Some((_, parts)) => Some(Bytes::from(parts.concat())),
        None => restore_blocks(scheme, trailer, read, wanted, range.clone()).ok(),
    };
    (0..scheme.data()).map(block).collect()
}
