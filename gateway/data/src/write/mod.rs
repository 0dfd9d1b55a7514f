//! Writes chunks to disks, as shards where the cluster's scheme applies and its disks allow, or else as copies. A chunk
//! is durable once a quorum of disks has fsynced its pieces. The remaining ones are written in the background, within a
//! memory budget.

mod copies;
mod locations;
mod pending;
mod puts;
mod shards;
mod stragglers;
mod touch;
mod window;

use std::collections::HashSet;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::command::NewBody;
use cairn_storage_api::meta::record::ChunkEntry;
use cairn_storage_base::queue::{FairSemaphore, SizeClass};
use cairn_storage_base::request_context::{PhaseTimer, WaitPhase, inherit_context};
use cairn_storage_base::runtime;
use cairn_storage_base::shard::shard_payload_len;
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskId, Epoch, ManifestId, StorageForm, now_ms};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use self::copies::CopyFanOut;
use self::locations::{AckedPlacement, DiskMasks, PieceOnDisk, encode_disk_masks};
use self::pending::PendingConfirmations;
pub use self::pending::PendingPieces;
use self::puts::PiecePuts;
use self::stragglers::StragglerTracker;
pub(crate) use self::touch::TouchTarget;
use self::window::{BASE_WINDOW_BYTES, WriteWindow};
use crate::age_timer::AgeTimer;
use crate::pool::{UPLOAD_BLOCK_LEN, UploadBufferReservation};
use crate::quorum::Durability;
use crate::rounds::GcRoundCache;
use crate::settings::{DataSettings, PlacementFn};
use crate::slow_disks::SlowDisks;
use crate::space_wait::FreeSpaceWaiter;

/// Sends chunks to disks.
#[derive(Clone)]
pub(crate) struct ChunkSender {
    client: Client,
    placement_fn: PlacementFn,
    disk_timeout: Duration,
    /// How long after the last response the pending copies of a chunk count as late.
    late_after: Duration,
    /// The disks for whose shards a write recently stopped waiting.
    slow_disks: Arc<SlowDisks>,
    /// The disks whose lack of space made a write give up its shards, and that have accepted none since.
    full_disks: Arc<Mutex<HashSet<DiskId>>>,
    /// Converts bytes into permits of `in_flight_budget` and `background_budget`.
    window: Arc<Mutex<WriteWindow>>,
    /// Limits the chunks that have not reached their quorum. A chunk may wait `queue_timeout` for its permits.
    in_flight_budget: Arc<FairSemaphore>,
    queue_timeout: Duration,
    /// The memory budget for pieces that are written in the background.
    background_budget: Arc<Semaphore>,
    /// How long a chunk waits for its last pieces when the memory budget `background_budget` is used up.
    background_timeout: Duration,
    stragglers: Arc<Mutex<StragglerTracker>>,
    confirmations: Arc<Mutex<PendingConfirmations>>,
    pub(crate) gc_rounds: Arc<GcRoundCache>,
    pub(crate) space_waiter: Arc<FreeSpaceWaiter>,
}

/// A stored body, as its metadata command describes it.
pub(crate) struct DescribedBody {
    pub(crate) body: NewBody,
    /// Started when `body` was built. The commit adds the elapsed time to the age of the body's chunks.
    pub(crate) age_timer: AgeTimer,
}

impl DescribedBody {
    /// Describes an empty or inline body.
    pub(crate) fn without_chunks(body: NewBody) -> Self {
        Self { body, age_timer: AgeTimer::start() }
    }
}

/// A chunk that a quorum of disks has fsynced.
pub(crate) struct WrittenChunk {
    id: ChunkId,
    entry: ChunkEntry,
    /// The chunk's length after encryption or compression.
    stored_len: u32,
    form: StorageForm,
    /// The form that the cluster map of `epoch` prescribed.
    intended_form: StorageForm,
    /// The disks assigned to `form`, according to the cluster map of `epoch`.
    assigned_disks: Vec<DiskId>,
    epoch: Epoch,
    /// The pieces that disks have acknowledged. Grows while more are in flight.
    stored_pieces: Arc<Mutex<Vec<PieceOnDisk>>>,
    age_timer: AgeTimer,
    /// A round of early garbage collection that had begun before the chunk was written.
    gc_round: u64,
    background_task: Option<JoinHandle<()>>,
    /// The disks that had a write in flight when the quorum was reached.
    pending_disks: Vec<DiskId>,
}

impl WrittenChunk {
    /// Records that the chunk's stored bytes are compressed.
    pub(crate) fn into_compressed(mut self) -> Self {
        let saved = self.entry.len.saturating_sub(self.stored_len);
        metrics::counter!("cairn_compression_saved_bytes_total").increment(saved.into());
        self.entry.compressed_len = NonZeroU32::new(self.stored_len);
        self
    }

    pub(crate) fn to_touch_target(&self) -> TouchTarget {
        TouchTarget { id: self.id, len: self.stored_len, recorded_pieces: self.stored_pieces.lock().clone() }
    }

    /// Returns the chunk's disks under `map`, or `None` if its acknowledgements no longer show that it is durable.
    fn placement_if_still_durable(&self, map: &ClusterMap, placement_fn: PlacementFn) -> Option<AckedPlacement> {
        let stored_pieces = self.stored_pieces.lock().clone();
        if self.epoch == map.epoch {
            return Some(AckedPlacement {
                acknowledged: stored_pieces.into_iter().map(|(disk, _)| disk).collect(),
                assigned: self.assigned_disks.clone(),
            });
        }
        let target_form = map.layout.form_for(self.stored_len);
        let is_retiring = self.form != StorageForm::Copies && self.form != target_form;
        let has_lost_disks = stored_pieces.iter().any(|(disk, _)| !locations::is_member_disk(map, *disk));
        if is_retiring
            || has_lost_disks
                && locations::durability_in_form(map, self.form, &stored_pieces) == Durability::Insufficient
        {
            return None;
        }
        // After a change of scheme, no disk has a piece of the new form, which queues a repair.
        let form = if target_form == self.intended_form { self.form } else { target_form };
        Some(AckedPlacement {
            acknowledged: locations::disks_with_piece(map, form, &stored_pieces),
            assigned: locations::assigned_disks(map, placement_fn, &self.id, form),
        })
    }
}

/// Returns the disks that were outside a chunk's quorum and have not acknowledged their piece since.
fn pending_disks(chunks: &[WrittenChunk]) -> Vec<DiskId> {
    let mut disks = Vec::new();
    for chunk in chunks {
        let stored_pieces = chunk.stored_pieces.lock();
        disks.extend(chunk.pending_disks.iter().filter(|disk| stored_pieces.iter().all(|(holder, _)| holder != *disk)));
    }
    disks
}

/// The pieces of a durable chunk that are still to be written.
enum UnwrittenPieces {
    Copies(Box<CopyFanOut>),
    Shards(PiecePuts),
}

impl UnwrittenPieces {
    fn pending_disks(&self) -> &[DiskId] {
        match self {
            Self::Copies(fan_out) => &fan_out.puts.pending_disks,
            Self::Shards(puts) => &puts.pending_disks,
        }
    }

    /// Writes the pieces. Cancel-safe.
    async fn write_remaining(&mut self) {
        match self {
            Self::Copies(fan_out) => fan_out.write_remaining().await,
            Self::Shards(puts) => while puts.await_and_record_next_put().await {},
        }
    }
}

impl ChunkSender {
    pub(super) fn new(client: Client, placement_fn: PlacementFn, settings: &DataSettings) -> Self {
        let gc_rounds = Arc::new(GcRoundCache::new(client.clone()));
        Self {
            space_waiter: Arc::new(FreeSpaceWaiter::new(client.clone(), gc_rounds.clone())),
            gc_rounds,
            client,
            placement_fn,
            disk_timeout: settings.disk_timeout,
            late_after: settings.hedge_after,
            slow_disks: Arc::default(),
            full_disks: Arc::default(),
            confirmations: Arc::default(),
            window: Arc::new(Mutex::new(WriteWindow::for_upload_pool(settings.pool_bytes, Instant::now()))),
            in_flight_budget: FairSemaphore::new(BASE_WINDOW_BYTES),
            queue_timeout: settings.pool_wait,
            background_budget: Arc::new(Semaphore::new(settings.background_bytes.min(Semaphore::MAX_PERMITS))),
            background_timeout: settings.third_copy_patience,
            stragglers: Arc::new(Mutex::new(StragglerTracker::new(settings.hedge_after))),
        }
    }

    /// Fails with `ServiceUnavailable` if a new body could reach only one node of a cluster that requires two. This
    /// holds for inline bodies too, because voters also move off the disks that are out.
    pub(super) fn require_second_node(&self) -> Result<(), S3Error> {
        if self.client.map().outages_leave_under_two_nodes() {
            let message = "An upload must be stored on two nodes, and too many nodes are out. See `cairn status`.";
            return Err(S3Error::with_message(Code::ServiceUnavailable, message));
        }
        Ok(())
    }

    /// Stores the chunk made of `data`, which holds `len` bytes of the body. Without memory for its `parity`, it is
    /// stored as copies. Fails with `StorageFull` if disks are full, `SlowDown` if they are busy or garbage collection
    /// takes too long to free them, and `ServiceUnavailable` if too few are available.
    pub(super) async fn write_chunk(
        &self,
        id: ChunkId,
        data: Vec<Bytes>,
        len: u32,
        parity: Option<UploadBufferReservation>,
        upload_started: Instant,
    ) -> Result<WrittenChunk, S3Error> {
        let stored_len = u32::try_from(data.iter().map(Bytes::len).sum::<usize>()).map_err(|_| Code::InternalError)?;
        let _timer = PhaseTimer::start(WaitPhase::Chunks);
        let permits = self.window.lock().permits_for(stored_len, Instant::now());
        let queued = self.in_flight_budget.acquire(permits, SizeClass::for_len(stored_len.into()), stored_len as usize);
        let _permit = timeout(self.queue_timeout, queued).await.ok().flatten().ok_or(Code::SlowDown)?;
        let age_timer = AgeTimer::start();
        let gc_round = self.gc_rounds.cached_rounds(id.group).current;
        let mut map = self.client.map();
        let mut started = Instant::now();
        let mut shard_puts = None;
        if let (StorageForm::Shards(scheme), Some(parity)) = (map.layout.form_for(stored_len), parity) {
            let puts = Box::pin(self.encode_and_write_shard_quorum(&map, id, &data, stored_len, scheme, parity)).await;
            shard_puts = puts.map(|puts| (scheme, puts));
            if shard_puts.is_none() {
                metrics::counter!("cairn_shard_writes_given_up_total").increment(1);
                map = self.client.map();
            }
        }
        let (form, assigned_disks, stored_pieces, held_bytes, remaining) = if let Some((scheme, puts)) = shard_puts {
            drop(data);
            let form = StorageForm::Shards(scheme);
            let payload = shard_payload_len(scheme, stored_len);
            // A shard keeps alive the blocks at both of its ends.
            let held_bytes = puts.pending_disks.len() as u32 * (payload + 2 * UPLOAD_BLOCK_LEN as u32);
            let held_bytes = held_bytes.min(scheme.width() as u32 * payload);
            (
                form,
                locations::assigned_disks(&map, self.placement_fn, &id, form),
                puts.stored_pieces.clone(),
                held_bytes,
                UnwrittenPieces::Shards(puts),
            )
        } else {
            let mut full_since = self.space_waiter.inherited_wait_start(upload_started);
            let (assigned_disks, fan_out) = loop {
                if map.achievable_copy_count() == 0 {
                    return Err(Code::ServiceUnavailable.into());
                }
                let assigned_disks = locations::assigned_disks(&map, self.placement_fn, &id, StorageForm::Copies);
                let mut fan_out = CopyFanOut::new(self.clone(), map.clone(), assigned_disks.clone(), id, data.clone());
                match fan_out.write_to_quorum().await {
                    Ok(()) => break (assigned_disks, fan_out),
                    Err(error) if error.code == Code::StorageFull => {
                        self.space_waiter.pause_if_gc_may_free_space(&mut full_since).await?
                    }
                    Err(error) => return Err(error),
                }
                (map, started) = (self.client.map(), Instant::now());
            };
            drop(data);
            (
                StorageForm::Copies,
                assigned_disks,
                fan_out.puts.stored_pieces.clone(),
                len,
                UnwrittenPieces::Copies(Box::new(fan_out)),
            )
        };
        metrics::counter!("cairn_chunks_written_total").increment(1);
        self.stragglers.lock().record_quorum(stored_pieces.lock().iter().map(|(disk, _)| *disk), started.elapsed());
        self.window.lock().record_stored(stored_len, Instant::now());
        let pending = remaining.pending_disks().to_vec();
        let remaining = self.finish_in_background_or_give_up(remaining, held_bytes).await;
        let entry = ChunkEntry::new(id.hash, len);
        let intended_form = map.layout.form_for(stored_len);
        Ok(WrittenChunk {
            id,
            entry,
            stored_len,
            form,
            intended_form,
            assigned_disks,
            epoch: map.epoch,
            stored_pieces,
            age_timer,
            gc_round,
            background_task: remaining,
            pending_disks: pending,
        })
    }

    /// Writes the pieces of a chunk beyond its quorum, which hold `bytes` of memory, in a background task as soon as
    /// the memory budget allows. If they neither finish nor fit the budget in time, they are left to the repair
    /// process, because one slow disk must not stall all uploads.
    async fn finish_in_background_or_give_up(
        &self,
        mut remaining: UnwrittenPieces,
        bytes: u32,
    ) -> Option<JoinHandle<()>> {
        let permits = self.window.lock().permits_for(bytes, Instant::now());
        let reservation = tokio::select! {
            biased;
            () = remaining.write_remaining() => return None,
            reservation = self.background_budget.clone().acquire_many_owned(permits) => reservation.ok()?,
            () = sleep(self.background_timeout) => {
                metrics::counter!("cairn_third_copies_given_up_total").increment(1);
                return None;
            }
        };
        Some(runtime::spawn(inherit_context(async move {
            remaining.write_remaining().await;
            drop(reservation);
        })))
    }

    /// Returns how long the pieces in flight are worth waiting for.
    fn straggler_timeout(&self, chunks: &[WrittenChunk]) -> Duration {
        let pending = pending_disks(chunks);
        let are_up = pending.iter().all(|disk| self.client.is_up(*disk));
        if are_up { self.stragglers.lock().timeout_for(&pending, Instant::now()) } else { Duration::ZERO }
    }

    /// Waits for the pieces that are still in flight, with a timeout of at least `min_wait`.
    async fn wait_for_stragglers(&self, chunks: &mut [WrittenChunk], min_wait: Duration) {
        let tasks: Vec<_> = chunks.iter_mut().filter_map(|chunk| chunk.background_task.take()).collect();
        if tasks.is_empty() {
            return;
        }
        let wait = self.straggler_timeout(chunks);
        if timeout(wait.max(min_wait), futures::future::join_all(tasks)).await.is_err() && !wait.is_zero() {
            let late = pending_disks(chunks);
            self.stragglers.lock().record_timeout(&late, Instant::now());
        }
    }

    /// Builds the body description for the metadata command from these chunks, after waiting briefly for in-flight
    /// pieces. Assigned disks come from the latest cluster map, so that repair adds any pieces that became necessary
    /// during a long upload. Fails with `ServiceUnavailable` if disk removals or a change of scheme have left a chunk
    /// without a quorum.
    pub(super) async fn await_stragglers_and_build_body(
        &self,
        mut chunks: Vec<WrittenChunk>,
        min_wait: Duration,
    ) -> Result<DescribedBody, S3Error> {
        self.wait_for_stragglers(&mut chunks, min_wait).await;
        self.verify_chunks_and_build_body(&chunks).await
    }

    async fn verify_chunks_and_build_body(&self, chunks: &[WrittenChunk]) -> Result<DescribedBody, S3Error> {
        let map = self.client.map();
        let mut placements = Vec::with_capacity(chunks.len());
        let mut unverified = Vec::new();
        for chunk in chunks {
            match chunk.placement_if_still_durable(&map, self.placement_fn) {
                Some(disks) => placements.push(disks),
                None => {
                    unverified.push(placements.len());
                    placements.push(AckedPlacement::default());
                }
            }
        }
        if !unverified.is_empty() {
            let targets: Vec<TouchTarget> = unverified.iter().map(|at| chunks[*at].to_touch_target()).collect();
            let verified = Box::pin(self.find_and_touch_quorums(map, &targets)).await?;
            unverified.into_iter().zip(verified).for_each(|(at, disks)| placements[at] = disks);
        }
        let DiskMasks { disks, acknowledged, assigned } = encode_disk_masks(&placements);
        let age_timer = AgeTimer::start();
        let chunks_age_ms = chunks.iter().map(|chunk| chunk.age_timer.age_ms()).max().unwrap_or(0);
        let body = NewBody::Chunks {
            id: ManifestId::time_ordered(now_ms()),
            round: chunks.iter().map(|chunk| chunk.gc_round).min().unwrap_or(0),
            chunks: chunks.iter().map(|chunk| chunk.entry.clone()).collect(),
            disks,
            acknowledged,
            homes: assigned,
            oldest_touch_age_ms: chunks_age_ms,
            is_pending: false,
        };
        Ok(DescribedBody { body, age_timer })
    }
}

#[cfg(test)]
#[path = "write_test.rs"]
mod tests;
