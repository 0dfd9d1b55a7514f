//! Relocates one batch of pieces. Lookups, confirmations and releases are batched for each disk.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use cairn_storage_api::client::{DiskError, MAX_PIECES_PER_CALL, RepairService};
use cairn_storage_api::meta::{Command, queries};
use cairn_storage_api::status::{PieceRelease, PieceStat};
use cairn_storage_base::disk_share::IoPriority;
use cairn_storage_base::memory;
use cairn_storage_base::shard::{ShardTrailer, trailer_offset};
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskId, GroupId, PlacementTable};
use cairn_storage_erasure::locate::{LocatedPieces, SearchScope, query_disks_for_pieces, run_blocking};
use futures::StreamExt;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::RangeDisk;
use super::decide::{
    PieceLocation, RelocationPlan, RelocationPlanner, conversion_frees_space, is_form_unambiguous, max_chunk_len,
};
use super::transfer::{ChunkTransfer, TransferError};

/// The most bytes of piece data in memory. A conversion holds up to three times its chunk's length.
const MAX_MEMORY_BYTES: usize = 32 << 20;
/// The most chunks that are transferred concurrently. Their puts share fsyncs.
const MAX_TRANSFERS: usize = 64;
/// Chunks of at least this many bytes wait for the repair rate one by one, and the others of a batch together.
const THROTTLE_ALONE_BYTES: u32 = 1 << 20;
/// The most pieces that one call verifies. A loaded hard disk must finish them within the call's timeout.
const CONFIRMED_PER_CALL: usize = 32;
/// The most unconfirmed pieces of a batch that are checked for read errors.
const MAX_DIAGNOSED_PIECES: usize = 16;
/// The most unreadable chunks that are logged.
const MAX_LOGGED_CHUNKS: usize = 4096;

/// The result for one piece.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RelocationOutcome {
    Done,
    /// The piece is left to garbage collection.
    Garbage,
    /// Another disk is expected to relocate the chunk, so this one waits.
    Deferred,
    /// The piece must be tried again.
    Blocked,
}

/// How the pieces of one `RelocationSource` are relocated.
#[derive(Debug, Clone, Copy)]
pub struct RelocationOptions {
    /// Whether the pieces' scheme is about to be removed from the cluster map, so that unreferenced chunks are
    /// converted too.
    pub is_retiring: bool,
    pub may_defer: bool,
}

/// A plan that is being carried out.
struct RelocationJob {
    /// The piece's position in the batch.
    batch_index: usize,
    piece: PieceStat,
    plan: RelocationPlan,
    located: LocatedPieces,
}

pub struct RelocationBatch<'a> {
    pub disk: &'a RangeDisk,
    pub map: &'a ClusterMap,
    pub options: RelocationOptions,
    /// The batch adds its waits for the repair rate to this.
    pub throttled_time: &'a Mutex<Duration>,
}

impl RelocationBatch<'_> {
    /// Returns the outcome for each of `pieces`, which are this disk's and were looked up before this call. `logged`
    /// has the unreadable chunks that were logged already.
    pub async fn relocate(&self, pieces: &[PieceStat], logged: &mut HashSet<ChunkId>) -> Vec<RelocationOutcome> {
        let mut outcomes = vec![RelocationOutcome::Blocked; pieces.len()];
        let jobs = self.plan_jobs(pieces, &mut outcomes).await;
        let mut complete = Vec::new();
        for (job, result) in self.store_missing(jobs).await {
            match result {
                Ok(()) if !job.plan.to_release.is_empty() => complete.push(job),
                Ok(()) if !job.plan.must_wait => outcomes[job.batch_index] = RelocationOutcome::Done,
                Ok(()) => {}
                Err(TransferError::Unreadable(located)) => {
                    outcomes[job.batch_index] = self.handle_unreadable(job.piece.id, &located, logged).await;
                }
                Err(TransferError::Disk(error)) => {
                    tracing::debug!(disk = %self.disk.id, piece = %job.piece.id, %error, "failed to relocate a piece; will retry");
                }
            }
        }
        let confirmed = self.touch_and_verify_targets(complete).await;
        let decodable = self.verify_and_retain_decodable(confirmed).await;
        let released = self.delete_old_pieces(&decodable).await;
        let mut moved = 0;
        for job in decodable.iter().filter(|job| released.contains(&(self.disk.id, job.piece.id))) {
            outcomes[job.batch_index] = RelocationOutcome::Done;
            moved += 1;
            if job.plan.changes_form() {
                metrics::counter!("cairn_chunks_converted_total").increment(1);
            }
        }
        if moved > 0 {
            metrics::counter!("cairn_chunks_moved_total").increment(moved);
            self.disk.node.pace().record_repaired(moved);
        }
        let blocked = pieces.iter().zip(&outcomes).filter(|(_, outcome)| **outcome == RelocationOutcome::Blocked);
        let deleted = self.find_deleted(blocked.map(|(piece, _)| piece.id).collect()).await;
        for (piece, outcome) in pieces.iter().zip(&mut outcomes) {
            if deleted.contains(&piece.id) {
                *outcome = RelocationOutcome::Done;
            }
        }
        outcomes
    }

    /// Returns those of `ids` that this disk no longer has, usually because another disk converted their chunks. A
    /// piece whose lookup fails counts as present.
    async fn find_deleted(&self, ids: Vec<ChunkId>) -> HashSet<ChunkId> {
        if ids.is_empty() {
            return HashSet::new();
        }
        let store = self.disk.store.clone();
        let lookups = move || ids.into_iter().filter(|id| matches!(store.stat(id), Ok(None))).collect();
        run_blocking(lookups).await.unwrap_or_default()
    }

    async fn drop_jobs_of_deleted_pieces(&self, jobs: &mut Vec<RelocationJob>) {
        let deleted = self.find_deleted(jobs.iter().map(|job| job.piece.id).collect()).await;
        jobs.retain(|job| !deleted.contains(&job.piece.id));
    }

    /// Returns the jobs, and sets the outcomes of the pieces that need none.
    async fn plan_jobs(&self, pieces: &[PieceStat], outcomes: &mut [RelocationOutcome]) -> Vec<RelocationJob> {
        let node = &*self.disk.node;
        let indexes = if self.options.is_retiring {
            (0..pieces.len()).collect()
        } else {
            self.split_referenced_from_garbage(pieces, outcomes).await
        };
        let chunks: Vec<ChunkId> = indexes.iter().map(|batch_index| pieces[*batch_index].id.chunk_id()).collect();
        let located = query_disks_for_pieces(node.client(), self.map, &chunks, SearchScope::Rows).await;
        let is_up = |disk| node.client().is_up(disk);
        let mut jobs = Vec::new();
        for (batch_index, located) in indexes.into_iter().zip(located) {
            let map = self.map;
            let disk = self.disk.id;
            let piece = pieces[batch_index];
            let Some(chunk_len) = self.infer_or_fetch_chunk_len(&piece, &located).await else { continue };
            let is_repair =
                map.layout.belongs_on(&piece.id, piece.len, disk) || conversion_frees_space(map, &piece, chunk_len);
            let has_space =
                |disk, len| if is_repair { node.has_room(disk, len) } else { node.has_space_for_move(disk, len) };
            let planner = RelocationPlanner {
                map,
                disk,
                piece,
                chunk_len,
                located: &located,
                is_up: &is_up,
                has_space: &has_space,
            };
            let plan = planner.plan();
            if self.options.may_defer && planner.should_defer(&plan) {
                outcomes[batch_index] = RelocationOutcome::Deferred;
            } else {
                jobs.push(RelocationJob { batch_index, piece, plan, located });
            }
        }
        jobs
    }

    /// Returns the positions of the referenced pieces, and marks the unreferenced ones as garbage. Confirming those
    /// would touch them, and so delay their deletion.
    async fn split_referenced_from_garbage(
        &self,
        pieces: &[PieceStat],
        outcomes: &mut [RelocationOutcome],
    ) -> Vec<usize> {
        let mut by_group: BTreeMap<GroupId, Vec<usize>> = BTreeMap::new();
        for (batch_index, piece) in pieces.iter().enumerate() {
            by_group.entry(piece.id.chunk_id().group).or_default().push(batch_index);
        }
        let mut referenced = Vec::new();
        for (group, positions) in by_group {
            if !self.map.metadata_groups().any(|known| known == group) {
                positions.into_iter().for_each(|batch_index| outcomes[batch_index] = RelocationOutcome::Garbage);
                continue;
            }
            let hashes = positions.iter().map(|batch_index| pieces[*batch_index].id.hash).collect();
            let response = self.disk.node.client().read(group, queries::Referenced { hashes }).await;
            let Ok(flags) = response else {
                tracing::debug!(disk = %self.disk.id, %group, "failed to query references; will retry");
                continue;
            };
            for (batch_index, is_referenced) in positions.into_iter().zip(flags) {
                if is_referenced {
                    referenced.push(batch_index);
                } else {
                    outcomes[batch_index] = RelocationOutcome::Garbage;
                }
            }
        }
        referenced
    }

    /// Returns the length of the piece's chunk, or an upper bound that leads to the same choice of copies or shards.
    async fn infer_or_fetch_chunk_len(&self, piece: &PieceStat, located: &LocatedPieces) -> Option<u32> {
        let layout = &self.map.layout;
        let others = || located.pieces.iter().map(|(_, other)| other);
        if let Some(decisive) = std::iter::once(piece).chain(others()).find(|piece| is_form_unambiguous(layout, piece))
        {
            return Some(max_chunk_len(decisive));
        }
        let own_piece = (self.disk.id, *piece);
        for (disk, piece) in [&own_piece].into_iter().chain(&located.pieces) {
            let Ok(service) = self.disk_service(*disk) else { continue };
            let Ok(bytes) = service.get(piece.id, trailer_offset(piece.len)..piece.len).await else { continue };
            if let Some(trailer) = ShardTrailer::decode(piece.id.shard()?.scheme(), &bytes.concat()) {
                return Some(trailer.chunk_len);
            }
        }
        // No shard is readable. The transfer reports that, and stores nothing in a wrong form.
        Some(max_chunk_len(piece))
    }

    async fn store_missing(&self, jobs: Vec<RelocationJob>) -> Vec<(RelocationJob, Result<(), TransferError>)> {
        let bytes_of = |job: &RelocationJob| if job.plan.missing.is_empty() { 0 } else { max_chunk_len(&job.piece) };
        let (large, small): (Vec<RelocationJob>, Vec<RelocationJob>) =
            jobs.into_iter().partition(|job| bytes_of(job) >= THROTTLE_ALONE_BYTES);
        let small_bytes = small.iter().map(bytes_of).fold(0, u32::saturating_add);
        let mut results = self.store_throttled(small, small_bytes).await;
        let max_in_flight = transfer_concurrency(&large);
        let transfers = futures::stream::iter(large).map(|job| {
            let bytes = bytes_of(&job);
            self.store_throttled(vec![job], bytes)
        });
        results.extend(transfers.buffer_unordered(max_in_flight).concat().await);
        results
    }

    /// Stores the missing pieces of `jobs`, whose chunks have `bytes` bytes, once the repair rate allows it. Omits the
    /// jobs whose pieces were deleted since they were planned.
    async fn store_throttled(
        &self,
        mut jobs: Vec<RelocationJob>,
        bytes: u32,
    ) -> Vec<(RelocationJob, Result<(), TransferError>)> {
        if bytes > 0 {
            self.drop_jobs_of_deleted_pieces(&mut jobs).await;
            if jobs.is_empty() {
                return Vec::new();
            }
            let started = Instant::now();
            self.disk.node.pace().throttle(bytes).await;
            *self.throttled_time.lock() += started.elapsed();
            self.drop_jobs_of_deleted_pieces(&mut jobs).await;
        }
        let max_in_flight = transfer_concurrency(&jobs);
        let transfers = futures::stream::iter(jobs).map(|mut job| async move {
            // A plan that releases nothing restores missing pieces.
            let priority = if job.plan.to_release.is_empty() { IoPriority::Repair } else { IoPriority::Low };
            let result =
                priority.scope(self.transfer_for(&job).store_missing(&job.plan.missing, &mut job.located)).await;
            if result.is_ok() && !job.plan.changes_form() {
                metrics::counter!("cairn_chunks_repaired_total").increment(job.plan.missing.len() as u64);
            }
            (job, result)
        });
        transfers.buffer_unordered(max_in_flight).collect().await
    }

    fn transfer_for(&self, job: &RelocationJob) -> ChunkTransfer<'_> {
        ChunkTransfer { client: self.disk.node.client(), map: self.map, disk: self.disk.id, piece: job.piece }
    }

    /// Touches and verifies the pieces that each job's chunk should have. Returns the jobs for which all are confirmed.
    async fn touch_and_verify_targets(&self, mut jobs: Vec<RelocationJob>) -> Vec<RelocationJob> {
        let targets: Vec<PieceLocation> = jobs.iter().flat_map(|job| job.plan.target.iter().copied()).collect();
        let requests = targets.iter().map(|(disk, id)| (*disk, *id, (*id, self.map.layout.assignment_epoch(id))));
        let call = |disk: Arc<dyn RepairService>, pieces: Vec<_>| async move {
            let mut confirmed = Vec::new();
            for part in pieces.chunks(CONFIRMED_PER_CALL) {
                confirmed.extend(disk.ranges()?.confirm(part.to_vec()).await?);
            }
            Ok(confirmed)
        };
        let confirmed = self.call_disks_and_collect_successes(requests.collect(), call).await;
        let failed: Vec<PieceLocation> = targets.into_iter().filter(|target| !confirmed.contains(target)).collect();
        for (disk, id) in failed.into_iter().take(MAX_DIAGNOSED_PIECES) {
            // A disk keeps listing a piece that gives read errors, so only the repair queue replaces it.
            // A background read would time out on a slow bad sector.
            if let Ok(service) = self.disk_service(disk)
                && matches!(
                    IoPriority::scope_optional(None, async { service.verify(id).await }).await,
                    Err(DiskError::Unreadable(_))
                )
            {
                self.queue_repair(id.chunk_id()).await;
            }
        }
        jobs.retain(|job| job.plan.target.iter().all(|target| confirmed.contains(target)));
        jobs
    }

    /// Returns the jobs whose target is not shards of a new form, or decodes through its parity.
    async fn verify_and_retain_decodable(&self, jobs: Vec<RelocationJob>) -> Vec<RelocationJob> {
        let max_in_flight = transfer_concurrency(&jobs);
        let trials = futures::stream::iter(jobs).map(|job| async move {
            if job.plan.changes_form()
                && let Err(error) = self.transfer_for(&job).verify_parity_decodes(&job.plan.target, &job.located).await
            {
                let disk = self.disk.id;
                let chunk = job.piece.id.chunk_id();
                tracing::warn!(%disk, %chunk, %error, "failed to decode a chunk's new shards; keeping its old form");
                return None;
            }
            Some(job)
        });
        trials.buffer_unordered(max_in_flight).collect::<Vec<_>>().await.into_iter().flatten().collect()
    }

    /// Has the disks delete the jobs' old pieces, and returns those that were deleted.
    async fn delete_old_pieces(&self, jobs: &[RelocationJob]) -> HashSet<PieceLocation> {
        let mut requests = Vec::new();
        for (disk, PieceStat { id, touched_ms, .. }) in jobs.iter().flat_map(|job| job.plan.to_release.iter().copied())
        {
            requests.push((disk, id, PieceRelease { id, epoch: self.map.layout.assignment_epoch(&id), touched_ms }));
        }
        let call = |disk: Arc<dyn RepairService>, pieces| async move { disk.ranges()?.release(pieces).await };
        self.call_disks_and_collect_successes(requests, call).await
    }

    /// Sends each disk its requests, and returns the pieces for which the result is true.
    async fn call_disks_and_collect_successes<T: Copy, F: Future<Output = Result<Vec<bool>, DiskError>>>(
        &self,
        requests: Vec<(DiskId, ChunkId, T)>,
        call: impl Fn(Arc<dyn RepairService>, Vec<T>) -> F,
    ) -> HashSet<PieceLocation> {
        let mut by_disk: BTreeMap<DiskId, Vec<(ChunkId, T)>> = BTreeMap::new();
        for (disk, id, request) in requests {
            by_disk.entry(disk).or_default().push((id, request));
        }
        let mut calls = Vec::new();
        let mut sent_ids = Vec::new();
        for (disk, requests) in by_disk {
            let Ok(service) = self.disk_service(disk) else { continue };
            for part in requests.chunks(MAX_PIECES_PER_CALL) {
                let (ids, arguments): (Vec<ChunkId>, Vec<T>) = part.iter().copied().unzip();
                calls.push(call(service.clone(), arguments));
                sent_ids.push((disk, ids));
            }
        }
        let mut succeeded = HashSet::new();
        for (result, (disk, ids)) in join_all(calls).await.into_iter().zip(sent_ids) {
            match result {
                Ok(flags) => {
                    succeeded.extend(ids.into_iter().zip(flags).filter(|pair| pair.1).map(|(id, _)| (disk, id)))
                }
                Err(error) => tracing::debug!(%disk, %error, "failed to confirm or release pieces; will retry"),
            }
        }
        succeeded
    }

    /// Decides about a piece whose chunk has too few readable pieces on the disks that responded.
    async fn handle_unreadable(
        &self,
        id: ChunkId,
        located: &LocatedPieces,
        logged: &mut HashSet<ChunkId>,
    ) -> RelocationOutcome {
        let chunk = id.chunk_id();
        let has_unreachable = |table: &PlacementTable| {
            table.row_of(&id).assigned_and_leaving_disks().any(|(disk, _)| located.unreachable.contains(&disk))
        };
        if self.map.layout.table(id.form()).is_some_and(has_unreachable) {
            return RelocationOutcome::Blocked;
        }
        match self.disk.node.client().query_which_chunks_needed(chunk.group, vec![chunk.hash]).await.as_deref() {
            Ok([false]) if self.options.is_retiring && located.readable_forms().is_empty() => {
                RelocationOutcome::Garbage
            }
            // The read errors may pass, and an upload may be about to commit the chunk.
            Ok([false]) if self.options.is_retiring => RelocationOutcome::Blocked,
            // A deleted object still references the chunk. Garbage collection gets a hint when that ends.
            Ok([false]) => RelocationOutcome::Done,
            Ok(_) => {
                if logged.len() < MAX_LOGGED_CHUNKS && logged.insert(chunk) {
                    tracing::warn!(
                        disk = %self.disk.id,
                        %chunk,
                        "cannot move a chunk that has too few intact copies or shards; run `cairn fsck`"
                    );
                }
                self.queue_repair(chunk).await;
                RelocationOutcome::Blocked
            }
            Err(_) => RelocationOutcome::Blocked,
        }
    }

    /// Adds `chunk` to its group's repair queue. If the command is lost, the next pass repeats it.
    async fn queue_repair(&self, chunk: ChunkId) {
        let command = Command::QueueRepair { hashes: vec![chunk.hash], known: Vec::new() };
        if let Err(error) = self.disk.node.client().submit(chunk.group, command).await {
            tracing::debug!(%chunk, %error, "failed to queue a chunk for repair");
        }
    }

    fn disk_service(&self, disk: DiskId) -> Result<Arc<dyn RepairService>, DiskError> {
        self.disk.node.repair_disk(disk).ok_or_else(|| DiskError::Unavailable("the disk is down".to_owned()))
    }
}

fn transfer_concurrency(jobs: &[RelocationJob]) -> usize {
    let longest = jobs.iter().map(|job| max_chunk_len(&job.piece) as usize).max().unwrap_or(0);
    (memory::scale_to_budget(MAX_MEMORY_BYTES, 0) / (3 * longest).max(1)).clamp(1, MAX_TRANSFERS)
}
