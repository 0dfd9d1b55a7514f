//! Rebuilds a chunk that has no intact copy from the good blocks of its damaged copies.

use std::sync::Arc;

use bytes::Bytes;
use cairn_storage_api::client::blocks::{can_rebuild, read_blocks_from_any_source};
use cairn_storage_api::client::{DiskError, RepairService};
use cairn_storage_api::status::DamagedCopy;
use cairn_storage_base::runtime;
use cairn_storage_base::types::ChunkId;
use cairn_storage_chunk::matches_chunk_id;

/// Assembles a chunk from the good blocks of its copies on `disks`, and checks the result against the chunk's hash.
///
/// # Errors
/// `NotFound` if none of `disks` has a copy, `Corrupt` if some block has no good copy, or a disk's error.
pub async fn rebuild_from_damaged_copies(
    disks: Vec<Arc<dyn RepairService>>,
    chunk: ChunkId,
) -> Result<Vec<Bytes>, DiskError> {
    let mut sources = Vec::new();
    let mut copies = Vec::new();
    for disk in disks {
        if let Some(copy) = verify_copy_and_get_damage(&*disk, chunk).await {
            sources.push(disk);
            copies.push(copy);
        }
    }
    let len = copies.first().ok_or(DiskError::NotFound)?.len;
    // Check before reading: a chunk that cannot be rebuilt stays in the repair queue, and must not be read again in
    // every round.
    if !can_rebuild(copies.iter().map(|copy| copy.bad_blocks)) {
        return Err(DiskError::Corrupt);
    }
    let source_indexes: Vec<usize> = (0..sources.len()).collect();
    let data = read_blocks_from_any_source(0..len, source_indexes, |source_index, range| {
        sources[source_index].get(chunk, range)
    })
    .await?;
    let data = verify_chunk_hash(chunk, data).await?;
    metrics::counter!("cairn_chunks_rebuilt_total").increment(1);
    tracing::info!(%chunk, "a chunk was rebuilt from the good blocks of its damaged copies");
    Ok(data)
}

/// Returns `data` if it has the chunk's hash, and `Corrupt` otherwise.
pub async fn verify_chunk_hash(chunk: ChunkId, data: Vec<Bytes>) -> Result<Vec<Bytes>, DiskError> {
    let result = runtime::spawn_blocking(move || matches_chunk_id(&chunk, &data).then_some(data)).await;
    result.map_err(|error| DiskError::Unavailable(error.to_string()))?.ok_or(DiskError::Corrupt)
}

/// Returns the length and the known bad blocks of the disk's copy of a chunk, if the disk has a copy.
async fn verify_copy_and_get_damage(disk: &dyn RepairService, chunk: ChunkId) -> Option<DamagedCopy> {
    if let Some(stat) = disk.stat(vec![chunk]).await.ok()?.pop()? {
        // Verification exposes a copy whose blocks match their checksums and are wrong all the same.
        if !matches!(disk.verify(chunk).await, Err(DiskError::Corrupt)) {
            return Some(DamagedCopy { len: stat.len, bad_blocks: 0 });
        }
        let damaged = disk.damaged(vec![chunk]).await.ok()?.pop()?;
        return damaged.or(Some(DamagedCopy { len: stat.len, bad_blocks: 0 }));
    }
    disk.damaged(vec![chunk]).await.ok()?.pop()?
}
