//! One step of garbage collection on a disk: marks the pieces that no manifest references, deletes those that have been
//! marked for their Raft group's grace time, and queues damaged ones for repair.
//!
//! A delayed commit never references a chunk that was garbage collected.

use std::collections::BTreeSet;
use std::time::Duration;

use cairn_storage_api::client::{DiskError, ServiceError};
use cairn_storage_api::meta::{Command, queries};
use cairn_storage_base::types::{DiskId, GroupId, now_ms};
use cairn_storage_chunk::{ChunkStore, StoredPiece};

use crate::plan::{GcVerdict, gc_verdict};
use crate::{MaintenanceNode, ScanProgress};

/// Time until all gateways use a new cluster map. They poll for it once a second.
pub const MAP_PROPAGATION_DELAY: Duration = Duration::from_secs(2);
/// Maximum number of concurrent deletions. They share an fsync.
const MAX_CONCURRENT_DELETES: usize = 256;

/// Why a step of a scan failed. The step is retried.
#[derive(Debug, thiserror::Error)]
pub enum ScanStepError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error(transparent)]
    Group(#[from] ServiceError),
    #[error("unexpected response from a metadata group")]
    UnexpectedResponse,
}

/// The result of [`mark_and_sweep`].
pub struct SweepResult {
    /// For each piece, whether a manifest references its chunk.
    pub referenced: Vec<bool>,
    /// Total size in bytes of the pieces that remain marked as garbage.
    pub marked_bytes: u64,
    /// The deleted or truncated segment files that held needed pieces.
    pub lost_segments: Vec<u64>,
}

/// Applies [`gc_verdict`] to `pieces`, whose chunks belong to `group`. The verdict's proof needs a disk to run one step
/// at a time, from reading the pieces to the end of this call.
pub async fn mark_and_sweep(
    node: &dyn MaintenanceNode,
    store: &ChunkStore,
    progress: &ScanProgress,
    group: GroupId,
    pieces: &[StoredPiece],
) -> Result<SweepResult, ScanStepError> {
    // Read the time before the query, so that a mark that has expired by `now` had also expired at the response.
    let now = now_ms();
    let (mut referenced, mut grace_ms) = query_referenced_and_grace(node, group, pieces).await?;
    if pieces
        .iter()
        .zip(&referenced)
        .any(|((_, info, _), is_referenced)| gc_verdict(info, *is_referenced, now, grace_ms) == GcVerdict::Sweep)
    {
        // The barrier that `gc_verdict` needs. A rejected command is in the log as well.
        drop(node.client().submit(group, Command::Nothing).await?);
        (referenced, grace_ms) = query_referenced_and_grace(node, group, pieces).await?;
    }
    let mut to_touch = Vec::new();
    let mut to_mark = Vec::new();
    let mut to_sweep = Vec::new();
    let mut damaged = Vec::new();
    let mut marked_bytes = 0;
    for ((id, info, damage), referenced) in pieces.iter().zip(&referenced) {
        let len = u64::from(info.len);
        match gc_verdict(info, *referenced, now, grace_ms) {
            GcVerdict::Keep if info.condemned_ms.is_some() => marked_bytes += len,
            GcVerdict::Keep => {}
            GcVerdict::Touch => to_touch.push(*id),
            GcVerdict::Mark => {
                marked_bytes += len;
                to_mark.push(*id);
            }
            GcVerdict::Sweep => to_sweep.push((*id, len)),
        }
        damaged.extend(damage.filter(|_| *referenced).map(|damage| (id.hash, damage.lost_segment)));
    }
    if !to_touch.is_empty() {
        store.touch(to_touch).await?;
    }
    if !to_mark.is_empty() {
        metrics::counter!("cairn_chunks_condemned_total").increment(to_mark.len() as u64);
        store.mark_garbage(to_mark).await?;
    }
    for batch in to_sweep.chunks(MAX_CONCURRENT_DELETES) {
        let deleted =
            futures::future::try_join_all(batch.iter().map(|(id, _)| store.delete_if_marked_past_grace(*id, grace_ms)));
        for ((_, len), _) in batch.iter().zip(deleted.await?).filter(|(_, deleted)| *deleted) {
            metrics::counter!("cairn_chunks_dropped_total").increment(1);
            // If the file system cannot punch holes, space is freed only with the whole segment, which the chunk store
            // counts itself.
            progress.add_checked_and_freed(0, if store.can_punch_holes() { *len } else { 0 });
        }
    }
    let lost_segments = queue_repair_of_needed_damaged(node, group, damaged).await?;
    Ok(SweepResult { referenced, marked_bytes, lost_segments })
}

/// Queries a Raft group for which of `pieces` a manifest references, and for how many milliseconds a piece must stay
/// marked as garbage before it is deleted.
async fn query_referenced_and_grace(
    node: &dyn MaintenanceNode,
    group: GroupId,
    pieces: &[StoredPiece],
) -> Result<(Vec<bool>, u64), ScanStepError> {
    let hashes = pieces.iter().map(|(id, ..)| id.hash).collect();
    match node.client().read(group, queries::Collectable { hashes }).await? {
        (referenced, grace_ms) if referenced.len() == pieces.len() => Ok((referenced, grace_ms)),
        _ => Err(ScanStepError::UnexpectedResponse),
    }
}

/// Queues for repair those chunks in `damaged` that an object or upload still needs, and returns their lost segments.
/// `damaged` has the hash of each chunk whose piece on this disk is damaged, and its segment if that file was deleted
/// or truncated. The disk itself forgets corrupt pieces at a restart.
async fn queue_repair_of_needed_damaged(
    node: &dyn MaintenanceNode,
    group: GroupId,
    damaged: Vec<([u8; 32], Option<u64>)>,
) -> Result<Vec<u64>, ScanStepError> {
    let needed =
        node.client().query_which_chunks_needed(group, damaged.iter().map(|(hash, _)| *hash).collect()).await?;
    let (hashes, segments): (Vec<[u8; 32]>, Vec<Option<u64>>) =
        damaged.into_iter().zip(needed).filter(|(_, needed)| *needed).map(|(damaged, _)| damaged).unzip();
    if !hashes.is_empty() {
        let command = Command::QueueRepair { hashes, known: Vec::new() };
        node.client().submit(group, command).await?.map_err(|_| ScanStepError::UnexpectedResponse)?;
    }
    Ok(segments.into_iter().flatten().collect())
}

/// Adds the segments that a step has `new_segments` to those `known` to its scan, and logs each new one.
pub fn record_lost_segments(disk: DiskId, known: &mut BTreeSet<u64>, new_segments: Vec<u64>) {
    for segment in new_segments {
        if known.insert(segment) {
            tracing::warn!(%disk, segment, "queueing the chunks of a deleted or truncated segment for repair");
        }
    }
}
