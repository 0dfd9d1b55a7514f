//! Writes chunks to disks, as shards where the cluster's scheme applies and its disks allow, or else as copies. A chunk
//! is durable once a quorum of disks has fsynced its pieces. The remaining ones are written in the background, within a
//! memory budget.

mod copies;
mod naming;
mod pending;
mod puts;
mod shards;
mod stragglers;
mod touch;

use std::collections::HashSet;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::command::NewBody;
use cairn_storage_api::meta::record::ChunkEntry;
use cairn_storage_base::queue::{Permits, Size};
use cairn_storage_base::request_context::{Phase, Timer, inherit};
use cairn_storage_base::shard::payload_len;
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskId, Epoch, Form, ManifestId, now_ms};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use self::copies::FanOut;
use self::naming::{Piece, Placed, name_disks};
use self::pending::Confirmations;
pub use self::pending::PendingPieces;
use self::puts::Puts;
use self::stragglers::Stragglers;
pub(crate) use self::touch::Sought;
use crate::pool::{BLOCK, Reservation};
use crate::quorum::Durability;
use crate::rounds::KnownRounds;
use crate::settings::{DataSettings, PlacementFn};
use crate::since::Since;
use crate::slow_disks::SlowDisks;
use crate::space_wait::SpaceWait;

/// The most bytes of chunks that are written at once, apart from background writes. The upload pool can hold far more,
/// but a node refuses a chunk that has waited a few seconds for its memory, so the rest queues here.
const MAX_IN_FLIGHT: usize = 256 << 20;

/// Sends chunks to disks.
#[derive(Clone)]
pub(crate) struct Writer {
    client: Client,
    place: PlacementFn,
    timeout: Duration,
    /// How long after the last response the pending copies of a chunk count as late.
    late_after: Duration,
    /// The disks for whose shards a write recently stopped waiting.
    slow: Arc<SlowDisks>,
    /// The disks whose lack of space made a write give up its shards, and that have accepted none since.
    full: Arc<Mutex<HashSet<DiskId>>>,
    /// One permit per byte of [`MAX_IN_FLIGHT`], and how long a chunk may wait for its permits.
    in_flight: Arc<Permits>,
    queue_timeout: Duration,
    /// The memory budget for pieces that are written in the background, as one permit per byte.
    background: Arc<Semaphore>,
    /// How long a chunk waits for its last pieces when the memory budget `background` is used up.
    max_wait: Duration,
    stragglers: Arc<Mutex<Stragglers>>,
    confirmations: Arc<Mutex<Confirmations>>,
    pub(crate) rounds: Arc<KnownRounds>,
    pub(crate) space: Arc<SpaceWait>,
}

/// A chunk that a quorum of disks has fsynced.
pub(crate) struct Written {
    id: ChunkId,
    entry: ChunkEntry,
    /// The chunk's length after encryption or compression.
    stored_len: u32,
    form: Form,
    /// The form that the cluster map of `epoch` asked for.
    intended: Form,
    /// The disks assigned to `form`, according to the cluster map of `epoch`.
    homes: Vec<DiskId>,
    epoch: Epoch,
    /// The pieces that disks have acknowledged. Grows while more are in flight.
    stored: Arc<Mutex<Vec<Piece>>>,
    began: Since,
    /// A round of early garbage collection that had begun before the chunk was written.
    round: u64,
    rest: Option<JoinHandle<()>>,
    /// The disks that had a write in flight when the quorum was reached.
    pending: Vec<DiskId>,
}

impl Written {
    /// Records that the chunk's stored bytes are compressed.
    pub(crate) fn compressed(mut self) -> Self {
        let saved = self.entry.len.saturating_sub(self.stored_len);
        metrics::counter!("cairn_compression_saved_bytes_total").increment(saved.into());
        self.entry.compressed_len = NonZeroU32::new(self.stored_len);
        self
    }

    pub(crate) fn sought(&self) -> Sought {
        Sought { id: self.id, len: self.stored_len, recorded: self.stored.lock().clone() }
    }

    /// Returns the chunk's disks under `map`, or `None` if its acknowledgements no longer show that it is durable.
    fn placed(&self, map: &ClusterMap, place: PlacementFn) -> Option<Placed> {
        let stored = self.stored.lock().clone();
        if self.epoch == map.epoch {
            return Some((stored.into_iter().map(|(disk, _)| disk).collect(), self.homes.clone()));
        }
        let target = map.layout.form_for(self.stored_len);
        let is_retiring = self.form != Form::Copies && self.form != target;
        let has_lost_disks = stored.iter().any(|(disk, _)| !naming::exists(map, *disk));
        if is_retiring || has_lost_disks && naming::durability(map, self.form, &stored) == Durability::Insufficient {
            return None;
        }
        // After a change of scheme, no disk has a piece of the new form, which queues a repair.
        let form = if target == self.intended { self.form } else { target };
        Some((naming::holding(map, form, &stored), naming::assigned(map, place, &self.id, form)))
    }
}

/// Returns the disks that were outside a chunk's quorum and have not acknowledged their piece since.
fn pending_disks(chunks: &[Written]) -> Vec<DiskId> {
    let mut disks = Vec::new();
    for chunk in chunks {
        let stored = chunk.stored.lock();
        disks.extend(chunk.pending.iter().filter(|disk| stored.iter().all(|(holder, _)| holder != *disk)));
    }
    disks
}

/// The pieces of a durable chunk that are still to be written.
enum Rest {
    Copies(Box<FanOut>),
    Shards(Puts),
}

impl Rest {
    fn pending(&self) -> &[DiskId] {
        match self {
            Self::Copies(fan) => &fan.puts.pending,
            Self::Shards(puts) => &puts.pending,
        }
    }

    /// Writes the pieces. Cancel-safe.
    async fn finish(&mut self) {
        match self {
            Self::Copies(fan) => fan.finish().await,
            Self::Shards(puts) => while puts.next_response().await {},
        }
    }
}

impl Writer {
    pub(super) fn new(client: Client, place: PlacementFn, settings: &DataSettings) -> Self {
        let rounds = Arc::new(KnownRounds::new(client.clone()));
        Self {
            space: Arc::new(SpaceWait::new(client.clone(), rounds.clone())),
            rounds,
            client,
            place,
            timeout: settings.disk_timeout,
            late_after: settings.hedge_after,
            slow: Arc::default(),
            full: Arc::default(),
            confirmations: Arc::default(),
            in_flight: Permits::new(MAX_IN_FLIGHT),
            queue_timeout: settings.pool_wait,
            background: Arc::new(Semaphore::new(settings.background_bytes.min(Semaphore::MAX_PERMITS))),
            max_wait: settings.third_copy_patience,
            stragglers: Arc::new(Mutex::new(Stragglers::new(settings.hedge_after))),
        }
    }

    /// Fails with `ServiceUnavailable` if a new body could reach only one node of a cluster that requires two. This holds
    /// for inline bodies too, because voters also move off the disks that are out.
    pub(super) fn check_second_node(&self) -> Result<(), S3Error> {
        if self.client.map().lacks_second_node() {
            let message = "An upload must be stored on two nodes, and too many nodes are out. See `cairn status`.";
            return Err(S3Error::with(Code::ServiceUnavailable, message));
        }
        Ok(())
    }

    /// Stores the chunk made of `data`, which holds `len` bytes of the body. Without memory for its `parity`, it is
    /// stored as copies. Fails with `StorageFull` if disks are full, `SlowDown` if they are busy or garbage collection
    /// takes too long to free them, and `ServiceUnavailable` if too few are available.
    pub(super) async fn write(
        &self,
        id: ChunkId,
        data: Vec<Bytes>,
        len: u32,
        parity: Option<Reservation>,
        upload_began: Instant,
    ) -> Result<Written, S3Error> {
        let stored_len = u32::try_from(data.iter().map(Bytes::len).sum::<usize>()).map_err(|_| Code::InternalError)?;
        let _timer = Timer::start(Phase::Chunks);
        let queued = self.in_flight.acquire(stored_len, Size::of(stored_len.into()), stored_len as usize);
        let _permit = timeout(self.queue_timeout, queued).await.ok().flatten().ok_or(Code::SlowDown)?;
        let (began, round, mut map) = (Since::now(), self.rounds.of(id.group).current, self.client.map());
        let mut started = Instant::now();
        let mut coded = None;
        if let (Form::Shards(scheme), Some(parity)) = (map.layout.form_for(stored_len), parity) {
            let puts = Box::pin(self.write_shards(&map, (id, &data, stored_len), scheme, parity)).await;
            coded = puts.map(|puts| (scheme, puts));
            if coded.is_none() {
                metrics::counter!("cairn_shard_writes_given_up_total").increment(1);
                map = self.client.map();
            }
        }
        let (form, homes, stored, held, rest) = if let Some((scheme, puts)) = coded {
            drop(data);
            let (form, payload) = (Form::Shards(scheme), payload_len(scheme, stored_len));
            // A shard keeps alive the blocks at both of its ends.
            let held = puts.pending.len() as u32 * (payload + 2 * BLOCK as u32);
            let held = held.min(scheme.width() as u32 * payload);
            (form, naming::assigned(&map, self.place, &id, form), puts.stored.clone(), held, Rest::Shards(puts))
        } else {
            let mut full_since = self.space.queued_since(upload_began);
            let (homes, fan) = loop {
                if map.copies() == 0 {
                    return Err(Code::ServiceUnavailable.into());
                }
                let order = (self.place)(&id, &map);
                let homes = order.iter().take(map.copies()).copied().collect();
                let mut fan = FanOut::new(self.clone(), map.clone(), order, id, data.clone());
                match fan.reach_quorum().await {
                    Ok(()) => break (homes, fan),
                    Err(error) if error.code == Code::StorageFull => self.space.wait(&mut full_since).await?,
                    Err(error) => return Err(error),
                }
                (map, started) = (self.client.map(), Instant::now());
            };
            drop(data);
            (Form::Copies, homes, fan.puts.stored.clone(), len, Rest::Copies(Box::new(fan)))
        };
        metrics::counter!("cairn_chunks_written_total").increment(1);
        self.stragglers.lock().record_quorum(stored.lock().iter().map(|(disk, _)| *disk), started.elapsed());
        let pending = rest.pending().to_vec();
        let rest = self.complete(rest, held).await;
        let (entry, intended) = (ChunkEntry::new(id.hash, len), map.layout.form_for(stored_len));
        Ok(Written {
            id,
            entry,
            stored_len,
            form,
            intended,
            homes,
            epoch: map.epoch,
            stored,
            began,
            round,
            rest,
            pending,
        })
    }

    /// Writes the pieces of a chunk beyond its quorum, which hold `bytes` of memory, in a background task as soon as the
    /// memory budget allows. If they neither finish nor fit the budget in time, they are left to the repair process,
    /// because one slow disk must not stall all uploads.
    async fn complete(&self, mut rest: Rest, bytes: u32) -> Option<JoinHandle<()>> {
        let budget = tokio::select! {
            biased;
            () = rest.finish() => return None,
            budget = self.background.clone().acquire_many_owned(bytes) => budget.ok()?,
            () = sleep(self.max_wait) => {
                metrics::counter!("cairn_third_copies_given_up_total").increment(1);
                return None;
            }
        };
        Some(tokio::spawn(inherit(async move {
            rest.finish().await;
            drop(budget);
        })))
    }

    /// Returns how long the pieces in flight are worth waiting for.
    fn straggler_wait(&self, chunks: &[Written]) -> Duration {
        let pending = pending_disks(chunks);
        let are_up = pending.iter().all(|disk| self.client.is_up(*disk));
        if are_up { self.stragglers.lock().wait_for(&pending, Instant::now()) } else { Duration::ZERO }
    }

    /// Waits for the pieces that are still in flight, with a timeout of at least `min_wait`.
    async fn wait_for_stragglers(&self, chunks: &mut [Written], min_wait: Duration) {
        let rest: Vec<_> = chunks.iter_mut().filter_map(|chunk| chunk.rest.take()).collect();
        if rest.is_empty() {
            return;
        }
        let wait = self.straggler_wait(chunks);
        if timeout(wait.max(min_wait), futures::future::join_all(rest)).await.is_err() && !wait.is_zero() {
            let late = pending_disks(chunks);
            self.stragglers.lock().record_timeout(&late, Instant::now());
        }
    }

    /// Builds the body description for the metadata command from these chunks, after waiting briefly for in-flight
    /// pieces. Assigned disks come from the latest cluster map, so that repair adds any pieces that became necessary
    /// during a long upload. Fails with `ServiceUnavailable` if disk removals or a change of scheme have left a chunk
    /// without a quorum.
    pub(super) async fn body(&self, mut chunks: Vec<Written>, min_wait: Duration) -> Result<(NewBody, Since), S3Error> {
        self.wait_for_stragglers(&mut chunks, min_wait).await;
        self.describe(&chunks).await
    }

    async fn describe(&self, chunks: &[Written]) -> Result<(NewBody, Since), S3Error> {
        let map = self.client.map();
        let (mut placed, mut doubtful) = (Vec::with_capacity(chunks.len()), Vec::new());
        for chunk in chunks {
            match chunk.placed(&map, self.place) {
                Some(disks) => placed.push(disks),
                None => {
                    doubtful.push(placed.len());
                    placed.push(Placed::default());
                }
            }
        }
        if !doubtful.is_empty() {
            let sought: Vec<Sought> = doubtful.iter().map(|at| chunks[*at].sought()).collect();
            let found = Box::pin(self.find_and_touch(map, &sought)).await?;
            doubtful.into_iter().zip(found).for_each(|(at, disks)| placed[at] = disks);
        }
        let (disks, acknowledged, homes) = name_disks(&placed);
        let since = Since::now();
        let chunks_age_ms = chunks.iter().map(|chunk| chunk.began.age_ms()).max().unwrap_or(0);
        let body = NewBody::Chunks {
            id: ManifestId::ascending(now_ms()),
            round: chunks.iter().map(|chunk| chunk.round).min().unwrap_or(0),
            chunks: chunks.iter().map(|chunk| chunk.entry.clone()).collect(),
            disks,
            acknowledged,
            homes,
            oldest_touch_age_ms: chunks_age_ms,
            is_pending: false,
        };
        Ok((body, since))
    }
}

#[cfg(test)]
#[path = "write_test.rs"]
mod tests;
