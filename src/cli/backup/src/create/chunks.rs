//! Copies the chunks that the repository lacks.

use anyhow::Result;
use cairn_storage_base::types::GroupId;
use futures::{StreamExt, TryStreamExt, stream};

use super::session::BackupSessionClient;
use crate::progress::ByteProgress;
use crate::repository::{CheckDepth, NeededChunk, NeededChunkSet, Repository, RepositoryFault};

/// The chunks that one run copied.
#[derive(Debug, Default)]
pub(crate) struct CopiedChunks {
    pub chunks: u64,
    pub bytes: u64,
    /// Of `chunks`, those that replaced a damaged one.
    pub repaired: u64,
}

/// The distinct chunks of a backup.
#[derive(Debug, Default)]
pub(super) struct BackupChunkTotals {
    pub chunks: u64,
    pub bytes: u64,
    /// Of `chunks`, those that neither the cluster nor the repository has.
    pub lost: u64,
}

/// Stores every needed chunk that fails a check of the given depth.
pub(super) async fn copy_missing_or_damaged(
    session: &BackupSessionClient,
    repository: &Repository,
    mut needed: NeededChunkSet,
    depth: CheckDepth,
    workers: usize,
) -> Result<(BackupChunkTotals, CopiedChunks)> {
    let mut inventory = repository.list_stored_chunks().await?;
    let is_pending = |chunk: &NeededChunk| chunk.fault.is_some() || depth == CheckDepth::Data;
    let mut totals = BackupChunkTotals::default();
    let mut pending_bytes = 0;
    for chunk in needed.compare_with(&mut inventory)? {
        let chunk = chunk?;
        totals.chunks += 1;
        totals.bytes += u64::from(chunk.entry.len);
        pending_bytes += if is_pending(&chunk) { u64::from(chunk.entry.len) } else { 0 };
    }

    let progress = ByteProgress::new("Copying chunks", Some(pending_bytes));
    let pending = needed.compare_with(&mut inventory)?.filter(|chunk| chunk.as_ref().map_or(true, is_pending));
    let mut results = stream::iter(pending)
        .map(|chunk| async move {
            let chunk = repository.verify_chunk_if_deep_check(chunk, depth).await?;
            let is_stored = chunk.fault.is_none() || copy_chunk(session, repository, &chunk).await?;
            anyhow::Ok((chunk, is_stored))
        })
        .buffer_unordered(workers);
    let mut copied = CopiedChunks::default();
    while let Some((NeededChunk { entry, fault, .. }, is_stored)) = results.try_next().await? {
        progress.add_bytes(entry.len.into());
        if !is_stored {
            totals.lost += 1;
        } else if let Some(fault) = fault {
            copied.chunks += 1;
            copied.bytes += u64::from(entry.len);
            copied.repaired += u64::from(matches!(fault, RepositoryFault::Damaged(_)));
        }
    }
    Ok((totals, copied))
}

/// Copies a chunk from the first group that can supply it. Returns false if none can.
async fn copy_chunk(session: &BackupSessionClient, repository: &Repository, chunk: &NeededChunk) -> Result<bool> {
    for group in &chunk.owners {
        if let Some(bytes) = session.fetch_chunk(GroupId(*group), &chunk.entry).await? {
            repository.write_chunk(&chunk.entry, bytes).await?;
            return Ok(true);
        }
    }
    Ok(false)
}
