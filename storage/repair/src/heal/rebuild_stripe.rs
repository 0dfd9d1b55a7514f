//! Rebuilds a chunk that has fewer than k intact shards, from the good blocks of its damaged shards.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use cairn_storage_api::client::blocks::{BLOCK_LEN, read_blocks_from_any_source};
use cairn_storage_api::client::{DiskError, RepairService};
use cairn_storage_base::shard::{ShardTrailer, trailer_offset};
use cairn_storage_base::types::{ChunkId, ErasureScheme};
use cairn_storage_erasure::locate::run_blocking;
use cairn_storage_erasure::stripe::restore_and_verify_blocks;

use crate::rebuild::verify_chunk_hash;

/// A shard on a disk, with its mask of known bad blocks.
struct ShardSource {
    disk: Arc<dyn RepairService>,
    id: ChunkId,
    index: usize,
    bad_blocks: u128,
}

impl ShardSource {
    fn has_good_block(&self, block: u32) -> bool {
        self.bad_blocks.checked_shr(block).is_none_or(|mask| mask & 1 == 0)
    }
}

/// Decodes each block of a chunk from any k shards in which it is good, and checks the result against the chunk's hash.
/// `holders` pairs each disk with the index of the shard that it may have.
///
/// # Errors
/// `NotFound` if no shard is known to be damaged, `Corrupt` if some block has fewer than k good shards, or a disk's error.
pub async fn rebuild_from_damaged_shards(
    holders: Vec<(Arc<dyn RepairService>, usize)>,
    chunk: ChunkId,
    scheme: ErasureScheme,
) -> Result<Vec<Bytes>, DiskError> {
    let mut sources = Vec::new();
    let mut shard_len = None;
    for (disk, index) in holders {
        let Some(id) = scheme.shard(index).map(|shard| chunk.with_shard(shard)) else { continue };
        if let Ok([Some(damaged)]) = disk.damaged(vec![id]).await.as_deref() {
            shard_len = Some(damaged.len);
            sources.push(ShardSource { disk, id, index, bad_blocks: damaged.bad_blocks });
        } else if let Ok([Some(_)]) = disk.stat(vec![id]).await.as_deref() {
            sources.push(ShardSource { disk, id, index, bad_blocks: 0 });
        }
    }
    let shard_len = shard_len.ok_or(DiskError::NotFound)?;
    let payload_len = trailer_offset(shard_len);
    let blocks = 0..payload_len.div_ceil(BLOCK_LEN);
    let good_shards = |block| {
        let good = sources.iter().filter(|source| source.has_good_block(block));
        good.fold(0u32, |indexes, source| indexes | 1 << source.index).count_ones() as usize
    };
    // Check before reading: a chunk that cannot be rebuilt stays queued, and must not be read again in every round.
    if blocks.clone().any(|block| good_shards(block) < scheme.data_shards()) {
        return Err(DiskError::Corrupt);
    }
    let source_indexes: Vec<usize> = (0..sources.len()).collect();
    let get = |source_index: usize, range| sources[source_index].disk.get(sources[source_index].id, range);
    let trailer = read_blocks_from_any_source(payload_len..shard_len, source_indexes, get).await?.concat();
    let trailer = ShardTrailer::decode(scheme, &trailer).ok_or(DiskError::Corrupt)?;
    let mut padded = vec![0; payload_len as usize * scheme.data_shards()];
    for block in blocks {
        let range = block * BLOCK_LEN..((block + 1) * BLOCK_LEN).min(payload_len);
        let mut good_blocks = Vec::<(usize, Vec<Bytes>)>::new();
        let mut failure = DiskError::Corrupt;
        for source in &sources {
            if good_blocks.len() < scheme.data_shards()
                && source.has_good_block(block)
                && good_blocks.iter().all(|(index, _)| *index != source.index)
            {
                match source.disk.get(source.id, range.clone()).await {
                    Ok(parts) => good_blocks.push((source.index, parts)),
                    Err(error) => failure = error,
                }
            }
        }
        if good_blocks.len() < scheme.data_shards() {
            return Err(failure);
        }
        let trailer = trailer.clone();
        let block_range = range.clone();
        let slices = run_blocking(move || restore_data_blocks(scheme, &trailer, &good_blocks, block_range))
            .await?
            .ok_or(DiskError::Corrupt)?;
        for (payload, slice) in padded.chunks_mut(payload_len as usize).zip(slices) {
            let target = payload.get_mut(range.start as usize..range.end as usize);
            target.filter(|target| target.len() == slice.len()).ok_or(DiskError::Corrupt)?.copy_from_slice(&slice);
        }
    }
    padded.truncate(trailer.chunk_len as usize);
    let data = verify_chunk_hash(chunk, vec![padded.into()]).await?;
    metrics::counter!("cairn_chunks_rebuilt_total").increment(1);
    tracing::info!(%chunk, "a chunk was rebuilt from the good blocks of its damaged shards");
    Ok(data)
}

/// Returns the block `range` of each data shard, in index order, given that block of k distinct shards.
fn restore_data_blocks(
    scheme: ErasureScheme,
    trailer: &ShardTrailer,
    good_blocks: &[(usize, Vec<Bytes>)],
    range: Range<u32>,
) -> Option<Vec<Bytes>> {
    let block = |shard_index| match good_blocks.iter().find(|(index, _)| *index == shard_index) {
        Some((_, parts)) => Some(Bytes::from(parts.concat())),
        None => restore_and_verify_blocks(scheme, trailer, good_blocks, shard_index, range.clone()).ok(),
    };
    (0..scheme.data_shards()).map(block).collect()
}
