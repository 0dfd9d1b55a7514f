//! Writes chunks to disks. A chunk is durable once a [`Quorum`] of disks has fsynced it. The remaining copies are
//! written in the background, within a memory budget.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::client::{Client, DiskError};
use cairn_storage_api::meta::command::NewBody;
use cairn_storage_api::meta::record::ChunkEntry;
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskId, DiskState, Epoch, Grace, GroupId, ManifestId};
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::quorum::{Durability, Quorum};
use super::{DataSettings, PlacementFn, Since};

/// Maximum number of disks that a metadata command can list as holding a body's chunks; see `NewBody::Chunks`.
const MAX_NAMED_DISKS: usize = 32;

/// Maximum attempts to write one chunk to a busy disk.
const BUSY_ATTEMPTS: u32 = 4;
/// The delay before the first retry of a write on a busy disk.
const BUSY_PAUSE: Duration = Duration::from_millis(20);

/// Timeout for a write to a disk that is not reported as up.
const DOWN_DISK_TIMEOUT: Duration = Duration::from_secs(3);

/// In a cluster of two nodes, how often a write that waits only for the second node checks whether that node is still
/// up.
const FALLBACK_POLL: Duration = Duration::from_millis(200);

/// Maximum number of chunks in one call that renews their protection from garbage collection (a touch).
const TOUCH_BATCH: usize = 1_024;

/// Maximum number of disks that are asked concurrently to renew chunks' protection from garbage collection.
const CONCURRENT_TOUCHES: usize = 32;

/// Sends chunks to disks.
#[derive(Clone)]
pub(crate) struct Writer {
    client: Client,
    place: PlacementFn,
    timeout: Duration,
    /// The memory budget for third copies of chunks that are written in the background, as one permit per byte.
    background: Arc<Semaphore>,
    /// How long a chunk waits for its third copy when the memory budget `background` is used up.
    max_wait: Duration,
}

/// A chunk that a quorum of disks has fsynced.
pub(crate) struct Written {
    id: ChunkId,
    entry: ChunkEntry,
    /// The chunk's assigned disks, according to the cluster map of `epoch`.
    homes: Vec<DiskId>,
    epoch: Epoch,
    /// The disks that have acknowledged the chunk. Grows while copies are in flight.
    acknowledged: Arc<Mutex<Vec<DiskId>>>,
    began: Since,
    rest: Option<JoinHandle<()>>,
}

impl Writer {
    pub(super) fn new(client: Client, place: PlacementFn, settings: &DataSettings) -> Self {
        Self {
            client,
            place,
            timeout: settings.disk_timeout,
            background: Arc::new(Semaphore::new(settings.background_bytes.min(Semaphore::MAX_PERMITS))),
            max_wait: settings.third_copy_patience,
        }
    }

    /// Stores the chunk made of `pieces`, which holds `len` bytes of the body. Fails with `StorageFull` if disks are
    /// full, `SlowDown` if they are busy, and `ServiceUnavailable` if too few are available.
    pub(super) async fn write(&self, id: ChunkId, pieces: Vec<Bytes>, len: u32) -> Result<Written, S3Error> {
        let began = Since::now();
        let map = self.client.map();
        let copies = map.copies();
        if copies == 0 {
            return Err(Code::ServiceUnavailable.into());
        }
        let order = (self.place)(&id, &map);
        let homes = order.iter().take(copies).copied().collect();
        let mut fan = FanOut {
            id,
            pieces,
            copies,
            map: map.clone(),
            order: order.into(),
            reported_down: VecDeque::new(),
            calls: FuturesUnordered::new(),
            pending: Vec::with_capacity(copies),
            acknowledged: Arc::new(Mutex::new(Vec::with_capacity(copies))),
            worst: None,
            client: self.client.clone(),
            timeout: self.timeout,
        };
        let acknowledged = fan.acknowledged.clone();
        if !fan.reach_quorum().await {
            return Err(fan.failure());
        }
        metrics::counter!("cairn_chunks_written_total").increment(1);
        let rest = self.complete(fan, len).await;
        Ok(Written { id, entry: ChunkEntry { hash: id.hash, len }, homes, epoch: map.epoch, acknowledged, began, rest })
    }

    /// Writes the copies of a chunk beyond its quorum, in a background task as soon as the memory budget allows. If the
    /// copies neither finish nor fit the budget in time, they are left to the repair process, because one slow disk
    /// must not stall all uploads.
    async fn complete(&self, mut fan: FanOut, len: u32) -> Option<JoinHandle<()>> {
        let budget = tokio::select! {
            biased;
            () = fan.finish() => return None,
            budget = self.background.clone().acquire_many_owned(len) => budget.ok()?,
            () = sleep(self.max_wait) => {
                metrics::counter!("cairn_third_copies_given_up_total").increment(1);
                return None;
            }
        };
        Some(tokio::spawn(async move {
            fan.finish().await;
            drop(budget);
        }))
    }

    /// Builds the body description for the metadata command from these chunks, after waiting briefly for in-flight
    /// copies. Assigned disks come from the latest cluster map, so that repair adds any copies that became necessary
    /// during a long upload. Fails with `ServiceUnavailable` if disk removals have left a chunk without a quorum.
    pub(super) async fn body(&self, mut chunks: Vec<Written>, max_wait: Duration) -> Result<(NewBody, Since), S3Error> {
        let rest: Vec<_> = chunks.iter_mut().filter_map(|chunk| chunk.rest.take()).collect();
        if !rest.is_empty() {
            let _ = timeout(max_wait, futures::future::join_all(rest)).await;
        }
        let map = self.client.map();
        let homes = |chunk: &Written| {
            if chunk.epoch == map.epoch {
                return chunk.homes.clone();
            }
            (self.place)(&chunk.id, &map).into_iter().take(map.copies()).collect()
        };
        let is_there = |disk: &DiskId| map.disk(*disk).is_some_and(|entry| entry.state != DiskState::Removed);
        let quorum = Quorum::of(&map);
        let mut placed = Vec::with_capacity(chunks.len());
        for chunk in &chunks {
            let mut acknowledged = chunk.acknowledged.lock().clone();
            let before = acknowledged.len();
            acknowledged.retain(is_there);
            if acknowledged.len() < before && quorum.durability(&acknowledged) == Durability::Insufficient {
                return Err(Code::ServiceUnavailable.into());
            }
            placed.push((acknowledged, homes(chunk)));
        }
        let (disks, acknowledged, homes) = name_disks(&placed);
        let since = Since::now();
        let chunks_age_ms = chunks.iter().map(|chunk| chunk.began.age_ms()).max().unwrap_or(0);
        let body = NewBody::Chunks {
            id: ManifestId::random(),
            chunks: chunks.into_iter().map(|chunk| chunk.entry).collect(),
            disks,
            acknowledged,
            homes,
            oldest_touch_age_ms: chunks_age_ms,
        };
        Ok((body, since))
    }

    /// Renews the protection of a body's chunks from garbage collection; see `DataPath::retouch`. Tries the disks that
    /// the body lists and the currently assigned disks first, then all others for chunks that still lack a quorum,
    /// because a body spread over many disks does not list them all.
    pub(super) async fn retouch(&self, group: GroupId, body: &mut NewBody) -> Result<Since, S3Error> {
        let NewBody::Chunks { chunks, disks, acknowledged, homes, oldest_touch_age_ms, .. } = body else {
            return Ok(Since::now());
        };
        let began = Since::now();
        let map = self.client.map();
        let quorum = Quorum::of(&map);
        let ids: Vec<ChunkId> = chunks.iter().map(|chunk| ChunkId { group, hash: chunk.hash }).collect();
        // For each chunk: the disks that have touched it, and its assigned disks.
        let mut placed: Vec<(Vec<DiskId>, Vec<DiskId>)> = ids
            .iter()
            .map(|id| (Vec::new(), (self.place)(id, &map).into_iter().take(map.copies()).collect()))
            .collect();
        let mut likely: HashMap<DiskId, Vec<usize>> = HashMap::new();
        for (chunk, (_, homes)) in placed.iter().enumerate() {
            let bits = acknowledged.get(chunk).copied().unwrap_or(0);
            let named = disks.iter().take(MAX_NAMED_DISKS).enumerate().filter(|(place, _)| bits >> place & 1 == 1);
            let named: Vec<DiskId> = named.map(|(_, disk)| *disk).collect();
            let others = homes.iter().filter(|home| !named.contains(home));
            for disk in named.iter().chain(others) {
                likely.entry(*disk).or_default().push(chunk);
            }
        }
        self.touch_all(&likely, &ids, &mut placed).await;
        let lacking: Vec<usize> =
            (0..ids.len()).filter(|chunk| quorum.durability(&placed[*chunk].0) != Durability::Sufficient).collect();
        let unasked = map.disks.iter().filter(|disk| disk.state != DiskState::Removed).filter_map(|disk| {
            let asked = likely.get(&disk.id).map(Vec::as_slice).unwrap_or_default();
            let chunks: Vec<usize> =
                lacking.iter().copied().filter(|chunk| asked.binary_search(chunk).is_err()).collect();
            (!chunks.is_empty()).then_some((disk.id, chunks))
        });
        let unasked: HashMap<DiskId, Vec<usize>> = unasked.collect();
        self.touch_all(&unasked, &ids, &mut placed).await;
        if placed.iter().any(|(touched, _)| quorum.durability(touched) == Durability::Insufficient) {
            tracing::warn!(%group, "too few copies of an upload's chunks remain to commit it");
            return Err(Code::ServiceUnavailable.into());
        }
        (*disks, *acknowledged, *homes) = name_disks(&placed);
        *oldest_touch_age_ms = 0;
        Ok(began)
    }

    /// Returns the interval at which an upload calls [`Writer::keep`], in milliseconds.
    pub(super) fn touch_interval_ms(&self) -> u64 {
        Grace(self.client.map().settings.gc_grace_ms()).touch_every_ms()
    }

    /// Renews the protection of an ongoing upload's chunks from garbage collection, in the background. This is best
    /// effort, so the chunks' age that is reported at commit still counts from when they were written.
    pub(super) fn keep<'a>(&self, chunks: impl Iterator<Item = &'a Written>) -> JoinHandle<()> {
        let mut by_disk: HashMap<DiskId, Vec<ChunkId>> = HashMap::new();
        for chunk in chunks {
            chunk.acknowledged.lock().iter().for_each(|disk| by_disk.entry(*disk).or_default().push(chunk.id));
        }
        let writer = self.clone();
        tokio::spawn(futures::stream::iter(by_disk).for_each_concurrent(CONCURRENT_TOUCHES, move |(disk, ids)| {
            let writer = writer.clone();
            async move { drop(writer.touch(disk, ids).await) }
        }))
    }

    /// Renews the protection of the given chunks (indexes into `ids`) from garbage collection on each disk, and records
    /// in `placed` which disks have them.
    async fn touch_all(
        &self,
        asked: &HashMap<DiskId, Vec<usize>>,
        ids: &[ChunkId],
        placed: &mut [(Vec<DiskId>, Vec<DiskId>)],
    ) {
        let touches = asked.iter().map(|(disk, chunks)| {
            let ids: Vec<ChunkId> = chunks.iter().map(|chunk| ids[*chunk]).collect();
            async move { (*disk, chunks, self.touch(*disk, ids).await) }
        });
        let touches: Vec<_> = touches.collect();
        let mut touches = futures::stream::iter(touches).buffer_unordered(CONCURRENT_TOUCHES);
        while let Some((disk, chunks, there)) = touches.next().await {
            for (chunk, _) in chunks.iter().zip(there).filter(|(_, there)| *there) {
                placed[*chunk].0.push(disk);
            }
        }
    }

    /// Renews the chunks' protection from garbage collection on one disk, and returns for each chunk whether the disk
    /// has it. The list ends early if a call fails.
    async fn touch(&self, disk: DiskId, ids: Vec<ChunkId>) -> Vec<bool> {
        let mut there = Vec::with_capacity(ids.len());
        let Some(service) = self.client.disk(disk) else { return there };
        for batch in ids.chunks(TOUCH_BATCH) {
            match timeout(self.timeout, service.touch(batch.to_vec())).await {
                Ok(Ok(answer)) if answer.len() == batch.len() => there.extend(answer),
                _ => break,
            }
        }
        there
    }
}

/// The state of writing one chunk to several disks in parallel.
struct FanOut {
    id: ChunkId,
    pieces: Vec<Bytes>,
    copies: usize,
    map: Arc<ClusterMap>,
    /// The disks not tried yet, best first.
    order: VecDeque<DiskId>,
    /// The disks that were skipped because they are not reported as up.
    reported_down: VecDeque<DiskId>,
    calls: FuturesUnordered<BoxFuture<'static, (DiskId, Result<(), DiskError>)>>,
    /// The disks to which `calls` has a write in flight.
    pending: Vec<DiskId>,
    acknowledged: Arc<Mutex<Vec<DiskId>>>,
    /// The disk error that best explains why too few disks accepted the chunk.
    worst: Option<DiskError>,
    client: Client,
    timeout: Duration,
}

impl FanOut {
    /// Writes until a quorum of disks has the chunk. Returns false if too few disks accept it.
    async fn reach_quorum(&mut self) -> bool {
        let map = self.map.clone();
        let quorum = Quorum::of(&map);
        loop {
            let mut disks = self.acknowledged.lock().clone();
            let durability = quorum.durability(&disks);
            if durability == Durability::Sufficient {
                return true;
            }
            self.start_copies();
            self.start_for_quorum(&quorum);
            if durability == Durability::Fallback {
                disks.extend(self.pending.iter().filter(|disk| self.client.is_up(**disk)));
                if quorum.durability(&disks) != Durability::Sufficient {
                    return true;
                }
                let _ = timeout(FALLBACK_POLL, self.next_response()).await;
            } else if !self.next_response().await {
                return false;
            }
        }
    }

    /// Writes until the chunk has all of its copies, or no disk is left to try. Cancel-safe.
    async fn finish(&mut self) {
        while self.acknowledged.lock().len() < self.copies {
            self.start_copies();
            if !self.next_response().await {
                return;
            }
        }
    }

    /// Waits for one disk write to finish, and records its outcome. Returns false if none is in flight.
    async fn next_response(&mut self) -> bool {
        let Some((disk, result)) = self.calls.next().await else { return false };
        self.pending.retain(|pending| *pending != disk);
        match result {
            Ok(()) => self.acknowledged.lock().push(disk),
            Err(error) => self.note(disk, error),
        }
        true
    }

    /// Sends the chunk to the next disks that are up, until as many writes are under way as copies are missing.
    fn start_copies(&mut self) {
        while self.acknowledged.lock().len() + self.pending.len() < self.copies {
            match self.order.pop_front() {
                Some(disk) if self.client.is_up(disk) => self.start(disk, self.timeout),
                Some(disk) => self.reported_down.push_back(disk),
                None => return,
            }
        }
    }

    /// Starts more writes if those in flight cannot form a quorum: to a disk on another node and, if too few are up, to
    /// a disk reported as down, since that report comes from other nodes and may be stale.
    fn start_for_quorum(&mut self, quorum: &Quorum<'_>) {
        loop {
            let disks = [self.acknowledged.lock().as_slice(), self.pending.as_slice()].concat();
            let durability = quorum.durability(&disks);
            if durability == Durability::Sufficient {
                return;
            }
            let helps = |disk: &DiskId| {
                disks.is_empty() || quorum.durability(&[disks.as_slice(), &[*disk]].concat()) > durability
            };
            let untried = || self.order.iter().chain(&self.reported_down).copied().filter(helps);
            let (disk, limit) = match (untried().find(|disk| self.client.is_up(*disk)), untried().next()) {
                (Some(disk), _) => (disk, self.timeout),
                (None, Some(disk)) if durability == Durability::Insufficient => {
                    (disk, self.timeout.min(DOWN_DISK_TIMEOUT))
                }
                _ => return,
            };
            self.order.retain(|other| *other != disk);
            self.reported_down.retain(|other| *other != disk);
            self.start(disk, limit);
        }
    }

    /// Starts writing the chunk to a disk, with the timeout `limit` for each attempt.
    fn start(&mut self, disk: DiskId, limit: Duration) {
        let Some(service) = self.client.disk(disk) else { return };
        let (id, pieces) = (self.id, self.pieces.clone());
        self.pending.push(disk);
        self.calls.push(Box::pin(async move {
            let mut attempt = 1;
            loop {
                match timeout(limit, service.put(id, pieces.clone())).await {
                    Ok(Err(DiskError::Busy)) if attempt < BUSY_ATTEMPTS => sleep(BUSY_PAUSE * attempt).await,
                    Ok(answer) => return (disk, answer),
                    Err(_) => return (disk, Err(DiskError::Unavailable("request timed out".into()))),
                }
                attempt += 1;
            }
        }));
    }

    fn note(&mut self, disk: DiskId, error: DiskError) {
        metrics::counter!("cairn_chunk_write_failures_total").increment(1);
        tracing::warn!(%disk, chunk = %self.id, %error, "failed to write a chunk to a disk");
        let weight = |error: &DiskError| match error {
            DiskError::Full => 3,
            DiskError::Busy => 2,
            _ => 1,
        };
        if self.worst.as_ref().is_none_or(|worst| weight(&error) > weight(worst)) {
            self.worst = Some(error);
        }
    }

    fn failure(&self) -> S3Error {
        match self.worst {
            Some(DiskError::Full) => Code::StorageFull.into(),
            Some(DiskError::Busy) => Code::SlowDown.into(),
            _ => Code::ServiceUnavailable.into(),
        }
    }
}

/// Encodes each chunk's (acknowledged, assigned) disks as bitmasks over a list of at most 32 disks. The disks of chunks
/// with a missing copy are listed first, so that every needed repair can be expressed. If even those disks do not fit,
/// an unlisted assigned disk is replaced by a listed one that did not acknowledge, which still queues the repair.
fn name_disks(chunks: &[(Vec<DiskId>, Vec<DiskId>)]) -> (Vec<DiskId>, Vec<u32>, Vec<u32>) {
    let lacks =
        |(acknowledged, homes): &&(Vec<DiskId>, Vec<DiskId>)| homes.iter().any(|home| !acknowledged.contains(home));
    let lacking = chunks.iter().filter(lacks);
    let complete = chunks.iter().filter(|chunk| !lacks(chunk));
    let mut seen = HashSet::new();
    let mut disks = Vec::new();
    for disk in lacking.chain(complete).flat_map(|(acknowledged, homes)| homes.iter().chain(acknowledged)) {
        if disks.len() == MAX_NAMED_DISKS {
            break;
        }
        if seen.insert(*disk) {
            disks.push(*disk);
        }
    }
    let bits = |of: &[DiskId]| {
        let named = disks.iter().enumerate().filter(|(_, disk)| of.contains(disk));
        named.fold(0u32, |bits, (place, _)| bits | 1 << place)
    };
    let all = if disks.len() == MAX_NAMED_DISKS { u32::MAX } else { (1 << disks.len()) - 1 };
    let recorded = chunks.iter().map(|chunk| {
        let (acknowledged, mut homes) = (bits(&chunk.0), bits(&chunk.1));
        if lacks(&chunk) && homes & !acknowledged == 0 {
            let others = all & !acknowledged;
            homes |= others & others.wrapping_neg();
        }
        (acknowledged, homes)
    });
    let (acknowledged, homes) = recorded.unzip();
    (disks, acknowledged, homes)
}

#[cfg(test)]
#[path = "write_test.rs"]
mod tests;
