//! Relocates one batch of pieces. Lookups, confirmations and releases are batched for each disk.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use cairn_storage_api::client::{DiskError, MAX_PIECES, RepairService};
use cairn_storage_api::meta::{Command, queries};
use cairn_storage_api::status::{PieceInfo, Release};
use cairn_storage_base::disk_share::Priority;
use cairn_storage_base::memory;
use cairn_storage_base::shard::{Trailer, trailer_offset};
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskId, GroupId, Table};
use cairn_storage_erasure::locate::{Located, Search, locate, off_thread};
use futures::StreamExt;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::RangeDisk;
use super::decide::{Facts, Place, Plan, bound_gives_form, frees_space, max_chunk_len};
use super::transfer::{Failure, Transfer};

/// The most bytes of piece data in memory. A conversion holds up to three times its chunk's length.
const MEMORY_BYTES: usize = 32 << 20;
/// The most chunks that are transferred concurrently. Their puts share fsyncs.
const MAX_TRANSFERS: usize = 64;
/// Chunks of at least this many bytes wait for the repair rate one by one, and the others of a batch together.
const PACED_ALONE_BYTES: u32 = 1 << 20;
/// The most pieces that one call verifies. A loaded hard disk must finish them within the call's timeout.
const CONFIRMED_PER_CALL: usize = 32;
/// The most unconfirmed pieces of a batch that are checked for read errors.
const MAX_DIAGNOSED: usize = 16;
/// The most unreadable chunks that are logged.
const MAX_LOGGED: usize = 4096;

/// The result for one piece.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Done,
    /// The piece is left to garbage collection.
    Garbage,
    /// Another disk is expected to relocate the chunk, so this one waits.
    Deferred,
    /// The piece must be tried again.
    Blocked,
}

/// How the pieces of one `Source` are relocated.
#[derive(Debug, Clone, Copy)]
pub struct Rules {
    /// Whether the pieces' scheme is about to be removed from the cluster map, so that unreferenced chunks are
    /// converted too.
    pub is_retiring: bool,
    pub may_defer: bool,
}

/// A plan that is being carried out.
struct Job {
    /// The piece's position in the batch.
    at: usize,
    piece: PieceInfo,
    plan: Plan,
    located: Located,
}

pub struct Batch<'a> {
    pub disk: &'a RangeDisk,
    pub map: &'a ClusterMap,
    pub rules: Rules,
    /// The batch adds its waits for the repair rate to this.
    pub waited: &'a Mutex<Duration>,
}

impl Batch<'_> {
    /// Returns the outcome for each of `pieces`, which are this disk's and were looked up before this call. `logged`
    /// has the unreadable chunks that were logged already.
    pub async fn run(&self, pieces: &[PieceInfo], logged: &mut HashSet<ChunkId>) -> Vec<Outcome> {
        let mut outcomes = vec![Outcome::Blocked; pieces.len()];
        let jobs = self.plan(pieces, &mut outcomes).await;
        let mut complete = Vec::new();
        for (job, result) in self.store_missing(jobs).await {
            match result {
                Ok(()) if !job.plan.old.is_empty() => complete.push(job),
                Ok(()) if !job.plan.waits => outcomes[job.at] = Outcome::Done,
                Ok(()) => {}
                Err(Failure::Unreadable(found)) => {
                    outcomes[job.at] = self.handle_unreadable(job.piece.id, &found, logged).await;
                }
                Err(Failure::Disk(error)) => {
                    tracing::debug!(disk = %self.disk.id, piece = %job.piece.id, %error, "failed to relocate a piece; will retry");
                }
            }
        }
        let confirmed = self.confirm(complete).await;
        let proven = self.decode_on_trial(confirmed).await;
        let released = self.release(&proven).await;
        let mut moved = 0;
        for job in proven.iter().filter(|job| released.contains(&(self.disk.id, job.piece.id))) {
            outcomes[job.at] = Outcome::Done;
            moved += 1;
            if job.plan.converts() {
                metrics::counter!("cairn_chunks_converted_total").increment(1);
            }
        }
        if moved > 0 {
            metrics::counter!("cairn_chunks_moved_total").increment(moved);
            self.disk.world.pace().settled(moved);
        }
        let blocked = pieces.iter().zip(&outcomes).filter(|(_, outcome)| **outcome == Outcome::Blocked);
        let deleted = self.deleted(blocked.map(|(piece, _)| piece.id).collect()).await;
        for (piece, outcome) in pieces.iter().zip(&mut outcomes) {
            if deleted.contains(&piece.id) {
                *outcome = Outcome::Done;
            }
        }
        outcomes
    }

    /// Returns those of `ids` that this disk no longer has, usually because another disk converted their chunks. A
    /// piece whose lookup fails counts as present.
    async fn deleted(&self, ids: Vec<ChunkId>) -> HashSet<ChunkId> {
        if ids.is_empty() {
            return HashSet::new();
        }
        let store = self.disk.store.clone();
        let lookups = move || ids.into_iter().filter(|id| matches!(store.stat(id), Ok(None))).collect();
        off_thread(lookups).await.unwrap_or_default()
    }

    async fn drop_deleted(&self, jobs: &mut Vec<Job>) {
        let deleted = self.deleted(jobs.iter().map(|job| job.piece.id).collect()).await;
        jobs.retain(|job| !deleted.contains(&job.piece.id));
    }

    /// Returns the jobs, and sets the outcomes of the pieces that need none.
    async fn plan(&self, pieces: &[PieceInfo], outcomes: &mut [Outcome]) -> Vec<Job> {
        let world = &*self.disk.world;
        let wanted =
            if self.rules.is_retiring { (0..pieces.len()).collect() } else { self.referenced(pieces, outcomes).await };
        let chunks: Vec<ChunkId> = wanted.iter().map(|at| pieces[*at].id.chunk()).collect();
        let located = locate(world.client(), self.map, &chunks, Search::Rows).await;
        let is_up = |disk| world.client().is_up(disk);
        let mut jobs = Vec::new();
        for (at, located) in wanted.into_iter().zip(located) {
            let (map, disk, piece) = (self.map, self.disk.id, pieces[at]);
            let Some(chunk_len) = self.chunk_len(&piece, &located).await else { continue };
            let is_repair = map.layout.belongs_on(&piece.id, piece.len, disk) || frees_space(map, &piece, chunk_len);
            let has_room =
                |disk, len| if is_repair { world.has_room(disk, len) } else { world.has_space_for_move(disk, len) };
            let facts = Facts { map, disk, piece, chunk_len, located: &located, is_up: &is_up, has_room: &has_room };
            let plan = facts.plan();
            if self.rules.may_defer && facts.defers(&plan) {
                outcomes[at] = Outcome::Deferred;
            } else {
                jobs.push(Job { at, piece, plan, located });
            }
        }
        jobs
    }

    /// Returns the positions of the referenced pieces, and marks the unreferenced ones as garbage. Confirming those
    /// would touch them, and so delay their deletion.
    async fn referenced(&self, pieces: &[PieceInfo], outcomes: &mut [Outcome]) -> Vec<usize> {
        let mut by_group: BTreeMap<GroupId, Vec<usize>> = BTreeMap::new();
        for (at, piece) in pieces.iter().enumerate() {
            by_group.entry(piece.id.chunk().group).or_default().push(at);
        }
        let mut referenced = Vec::new();
        for (group, positions) in by_group {
            if !self.map.metadata_groups().any(|known| known == group) {
                positions.into_iter().for_each(|at| outcomes[at] = Outcome::Garbage);
                continue;
            }
            let hashes = positions.iter().map(|at| pieces[*at].id.hash).collect();
            let response = self.disk.world.client().read(group, queries::Referenced { hashes }).await;
            let Ok(flags) = response else {
                tracing::debug!(disk = %self.disk.id, %group, "failed to query references; will retry");
                continue;
            };
            for (at, is_referenced) in positions.into_iter().zip(flags) {
                if is_referenced {
                    referenced.push(at);
                } else {
                    outcomes[at] = Outcome::Garbage;
                }
            }
        }
        referenced
    }

    /// Returns the length of the piece's chunk, or an upper bound that leads to the same choice of copies or shards.
    async fn chunk_len(&self, piece: &PieceInfo, located: &Located) -> Option<u32> {
        let layout = &self.map.layout;
        let others = || located.pieces.iter().map(|(_, other)| other);
        if let Some(telling) = std::iter::once(piece).chain(others()).find(|piece| bound_gives_form(layout, piece)) {
            return Some(max_chunk_len(telling));
        }
        let own = (self.disk.id, *piece);
        for (disk, piece) in [&own].into_iter().chain(&located.pieces) {
            let Ok(service) = self.service(*disk) else { continue };
            let Ok(bytes) = service.get(piece.id, trailer_offset(piece.len)..piece.len).await else { continue };
            if let Some(trailer) = Trailer::decode(piece.id.shard()?.scheme(), &bytes.concat()) {
                return Some(trailer.chunk_len);
            }
        }
        // No shard is readable. The transfer reports that, and stores nothing in a wrong form.
        Some(max_chunk_len(piece))
    }

    async fn store_missing(&self, jobs: Vec<Job>) -> Vec<(Job, Result<(), Failure>)> {
        let bytes_of = |job: &Job| if job.plan.missing.is_empty() { 0 } else { max_chunk_len(&job.piece) };
        let (large, small): (Vec<Job>, Vec<Job>) = jobs.into_iter().partition(|job| bytes_of(job) >= PACED_ALONE_BYTES);
        let small_bytes = small.iter().map(bytes_of).fold(0, u32::saturating_add);
        let mut results = self.store_paced(small, small_bytes).await;
        let width = concurrency(&large);
        let transfers = futures::stream::iter(large).map(|job| {
            let bytes = bytes_of(&job);
            self.store_paced(vec![job], bytes)
        });
        results.extend(transfers.buffer_unordered(width).concat().await);
        results
    }

    /// Stores the missing pieces of `jobs`, whose chunks have `bytes` bytes, once the repair rate allows it. Omits the
    /// jobs whose pieces were deleted since they were planned.
    async fn store_paced(&self, mut jobs: Vec<Job>, bytes: u32) -> Vec<(Job, Result<(), Failure>)> {
        if bytes > 0 {
            self.drop_deleted(&mut jobs).await;
            if jobs.is_empty() {
                return Vec::new();
            }
            let started = Instant::now();
            self.disk.world.pace().take(bytes).await;
            *self.waited.lock() += started.elapsed();
            self.drop_deleted(&mut jobs).await;
        }
        let width = concurrency(&jobs);
        let transfers = futures::stream::iter(jobs).map(|mut job| async move {
            // A plan that releases nothing restores missing pieces.
            let priority = if job.plan.old.is_empty() { Priority::Repair } else { Priority::Low };
            let result = priority.scope(self.transfer(&job).store(&job.plan.missing, &mut job.located)).await;
            if result.is_ok() && !job.plan.converts() {
                metrics::counter!("cairn_chunks_repaired_total").increment(job.plan.missing.len() as u64);
            }
            (job, result)
        });
        transfers.buffer_unordered(width).collect().await
    }

    fn transfer(&self, job: &Job) -> Transfer<'_> {
        Transfer { client: self.disk.world.client(), map: self.map, disk: self.disk.id, piece: job.piece }
    }

    /// Touches and verifies the pieces that each job's chunk should have. Returns the jobs for which all are confirmed.
    async fn confirm(&self, mut jobs: Vec<Job>) -> Vec<Job> {
        let places: Vec<Place> = jobs.iter().flat_map(|job| job.plan.target.iter().copied()).collect();
        let requests = places.iter().map(|(disk, id)| (*disk, *id, (*id, self.map.layout.assignment_epoch(id))));
        let call = |disk: Arc<dyn RepairService>, pieces: Vec<_>| async move {
            let mut confirmed = Vec::new();
            for part in pieces.chunks(CONFIRMED_PER_CALL) {
                confirmed.extend(disk.ranges()?.confirm(part.to_vec()).await?);
            }
            Ok(confirmed)
        };
        let confirmed = self.call_disks(requests.collect(), call).await;
        let failed: Vec<Place> = places.into_iter().filter(|place| !confirmed.contains(place)).collect();
        for (disk, id) in failed.into_iter().take(MAX_DIAGNOSED) {
            // A disk keeps listing a piece that gives read errors, so only the repair queue replaces it.
            // A background read would time out on a slow bad sector.
            if let Ok(service) = self.service(disk)
                && matches!(
                    Priority::scope_if(None, async { service.verify(id).await }).await,
                    Err(DiskError::Unreadable(_))
                )
            {
                self.queue_repair(id.chunk()).await;
            }
        }
        jobs.retain(|job| job.plan.target.iter().all(|place| confirmed.contains(place)));
        jobs
    }

    /// Returns the jobs whose target is not shards of a new form, or decodes through its parity.
    async fn decode_on_trial(&self, jobs: Vec<Job>) -> Vec<Job> {
        let width = concurrency(&jobs);
        let trials = futures::stream::iter(jobs).map(|job| async move {
            if job.plan.converts()
                && let Err(error) = self.transfer(&job).decode_on_trial(&job.plan.target, &job.located).await
            {
                let (disk, chunk) = (self.disk.id, job.piece.id.chunk());
                tracing::warn!(%disk, %chunk, %error, "failed to decode a chunk's new shards; keeping its old form");
                return None;
            }
            Some(job)
        });
        trials.buffer_unordered(width).collect::<Vec<_>>().await.into_iter().flatten().collect()
    }

    /// Asks the disks to delete the jobs' old pieces, and returns those that were deleted.
    async fn release(&self, jobs: &[Job]) -> HashSet<Place> {
        let mut requests = Vec::new();
        for (disk, PieceInfo { id, touched_ms, .. }) in jobs.iter().flat_map(|job| job.plan.old.iter().copied()) {
            requests.push((disk, id, Release { id, epoch: self.map.layout.assignment_epoch(&id), touched_ms }));
        }
        let call = |disk: Arc<dyn RepairService>, pieces| async move { disk.ranges()?.release(pieces).await };
        self.call_disks(requests, call).await
    }

    /// Sends each disk its requests, and returns the pieces for which the result is true.
    async fn call_disks<T: Copy, F: Future<Output = Result<Vec<bool>, DiskError>>>(
        &self,
        requests: Vec<(DiskId, ChunkId, T)>,
        call: impl Fn(Arc<dyn RepairService>, Vec<T>) -> F,
    ) -> HashSet<Place> {
        let mut by_disk: BTreeMap<DiskId, Vec<(ChunkId, T)>> = BTreeMap::new();
        for (disk, id, request) in requests {
            by_disk.entry(disk).or_default().push((id, request));
        }
        let (mut calls, mut sent) = (Vec::new(), Vec::new());
        for (disk, requests) in by_disk {
            let Ok(service) = self.service(disk) else { continue };
            for part in requests.chunks(MAX_PIECES) {
                let (ids, arguments): (Vec<ChunkId>, Vec<T>) = part.iter().copied().unzip();
                calls.push(call(service.clone(), arguments));
                sent.push((disk, ids));
            }
        }
        let mut succeeded = HashSet::new();
        for (result, (disk, ids)) in join_all(calls).await.into_iter().zip(sent) {
            match result {
                Ok(flags) => succeeded.extend(ids.into_iter().zip(flags).filter(|it| it.1).map(|(id, _)| (disk, id))),
                Err(error) => tracing::debug!(%disk, %error, "failed to confirm or release pieces; will retry"),
            }
        }
        succeeded
    }

    /// Decides about a piece whose chunk has too few readable pieces on the disks that responded.
    async fn handle_unreadable(&self, id: ChunkId, found: &Located, logged: &mut HashSet<ChunkId>) -> Outcome {
        let chunk = id.chunk();
        let is_silent = |table: &Table| table.row_of(&id).holders().any(|(disk, _)| found.unreachable.contains(&disk));
        if self.map.layout.table(id.form()).is_some_and(is_silent) {
            return Outcome::Blocked;
        }
        match self.disk.world.client().needed(chunk.group, vec![chunk.hash]).await.as_deref() {
            Ok([false]) if self.rules.is_retiring && found.readable_forms().is_empty() => Outcome::Garbage,
            // The read errors may pass, and an upload may be about to commit the chunk.
            Ok([false]) if self.rules.is_retiring => Outcome::Blocked,
            // A deleted object still references the chunk. Garbage collection gets a hint when that ends.
            Ok([false]) => Outcome::Done,
            Ok(_) => {
                if logged.len() < MAX_LOGGED && logged.insert(chunk) {
                    tracing::warn!(disk = %self.disk.id, %chunk, "cannot move a chunk that has too few intact pieces; run `cairn fsck`");
                }
                self.queue_repair(chunk).await;
                Outcome::Blocked
            }
            Err(_) => Outcome::Blocked,
        }
    }

    /// Adds `chunk` to its group's repair queue. If the command is lost, the next pass repeats it.
    async fn queue_repair(&self, chunk: ChunkId) {
        let command = Command::QueueRepair { hashes: vec![chunk.hash], known: Vec::new() };
        if let Err(error) = self.disk.world.client().submit(chunk.group, command).await {
            tracing::debug!(%chunk, %error, "failed to queue a chunk for repair");
        }
    }

    fn service(&self, disk: DiskId) -> Result<Arc<dyn RepairService>, DiskError> {
        self.disk.world.repair_disk(disk).ok_or_else(|| DiskError::Unavailable("the disk is down".to_owned()))
    }
}

fn concurrency(jobs: &[Job]) -> usize {
    let longest = jobs.iter().map(|job| max_chunk_len(&job.piece) as usize).max().unwrap_or(0);
    (memory::scaled(MEMORY_BYTES, 0) / (3 * longest).max(1)).clamp(1, MAX_TRANSFERS)
}
