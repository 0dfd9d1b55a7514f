//! The read path: chooses which copy to read, reads ahead, and fails over when a disk does not respond.
//!
//! Each disk verifies the ranges that it returns; this module also checks their lengths.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use cairn_storage_api::client::blocks::read_by_block;
use cairn_storage_api::client::{Client, DiskError};
use cairn_storage_api::meta::record::ChunkSpan;
use cairn_storage_api::meta::{Answer, Query};
use cairn_storage_base::types::{ChunkId, DiskId, DiskState, GroupId, ManifestId};
use futures::future::BoxFuture;
use futures::stream::{BoxStream, FuturesUnordered, Stream, StreamExt};
use http_body::{Frame, SizeHint};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::cipher::{DataKey, PLAINTEXT_PER_SEGMENT, SEGMENT, sealed_len};
use super::recent::RecentChunks;
use super::{DataSettings, PlacementFn, ReadError, ReadPlan};
use crate::repair_reports::RepairReporter;
use crate::response_budget::{Permit, ResponseBudget, UNIT, counted};

/// Maximum number of ranges of one body that are read ahead, however short they are.
const MAX_AHEAD: usize = 16;

/// Number of entries of an object's chunk list fetched per query.
const PAGE: u32 = 1_024;

/// How long a disk that was slow to respond is tried only after the other disks.
const SLOW_DISK_PENALTY: Duration = Duration::from_secs(10);

/// Maximum number of concurrent hedged reads, which are duplicate requests to another disk when the first is slow. If
/// all disks are slow, more duplicates would only slow them further.
const MAX_HEDGED: usize = 16;

/// Maximum attempts to read one range from a busy disk.
const BUSY_ATTEMPTS: u32 = 4;
/// The delay before the first retry of a read on a busy disk.
const BUSY_PAUSE: Duration = Duration::from_millis(20);

/// The outcome of reading a range from a disk: the disk, the number of attempts on it so far, and its last response.
type ReadAttempt = (DiskId, u32, Result<Vec<Bytes>, DiskError>);

/// Reads chunks from disks.
pub(crate) struct Reader {
    client: Client,
    place: PlacementFn,
    settings: DataSettings,
    notes: RepairReporter,
    room: Arc<ResponseBudget>,
    slow: Mutex<HashMap<DiskId, Instant>>,
    hedges: Semaphore,
    pub(super) recent: RecentChunks,
}

impl Reader {
    pub(super) fn new(client: Client, place: PlacementFn, settings: DataSettings, room: Arc<ResponseBudget>) -> Self {
        let (notes, hedges) = (RepairReporter::new(client.clone()), Semaphore::new(MAX_HEDGED));
        let recent = RecentChunks::new(settings.recent_bytes);
        Self { client, place, settings, notes, room, slow: Mutex::default(), hedges, recent }
    }

    /// Reads a range of a chunk from the first disk that returns it. Fails over on errors, and also asks one more disk
    /// (a hedged read) whenever those already asked are slow. If no copy is intact, reads each block from a copy in
    /// which that block is intact.
    async fn fetch(&self, id: ChunkId, range: Range<u32>) -> Result<Vec<Bytes>, ReadError> {
        if let Some(pieces) = self.recent.read(&id, &range) {
            metrics::counter!("cairn_recent_chunk_reads_total").increment(1);
            return Ok(pieces);
        }
        let (homes, mut candidates) = self.candidates(&id);
        let mut calls: FuturesUnordered<BoxFuture<'_, ReadAttempt>> = FuturesUnordered::new();
        let mut asked = Vec::new();
        let mut hedges = Vec::new();
        let mut damaged = Vec::new();
        let mut is_bad = false;
        let mut is_unreadable = false;
        let mut may_come_back = false;
        loop {
            if calls.is_empty() {
                let Some((disk, attempt)) = candidates.pop_front() else { break };
                asked.push(disk);
                calls.push(Box::pin(self.read_from_disk(disk, attempt, id, range.clone())));
            }
            let hedge = async {
                sleep(self.settings.hedge_after).await;
                self.hedges.acquire().await
            };
            let answer = tokio::select! {
                biased;
                answer = calls.next() => answer,
                permit = hedge, if !candidates.is_empty() => {
                    hedges.extend(permit);
                    None
                }
            };
            let Some((disk, attempt, answer)) = answer else {
                metrics::counter!("cairn_reads_hedged_total").increment(1);
                self.mark_slow(&asked);
                if let Some((disk, attempt)) = candidates.pop_front() {
                    asked.push(disk);
                    calls.push(Box::pin(self.read_from_disk(disk, attempt, id, range.clone())));
                }
                continue;
            };
            match answer {
                Ok(pieces) => {
                    if is_bad {
                        // An unreadable copy is still in its disk's index. Repair reads every copy only if none is
                        // known good.
                        self.notes.bad(id, if is_unreadable { Vec::new() } else { vec![disk] });
                    }
                    return Ok(pieces);
                }
                Err(DiskError::Busy) if attempt < BUSY_ATTEMPTS => candidates.push_back((disk, attempt + 1)),
                Err(error) => {
                    metrics::counter!("cairn_read_failovers_total").increment(1);
                    tracing::debug!(%disk, chunk = %id, %error, "failed to read a chunk from a disk");
                    if matches!(error, DiskError::Corrupt | DiskError::Unreadable(_)) {
                        damaged.push(disk);
                    }
                    match error {
                        DiskError::Corrupt => is_bad = true,
                        DiskError::Unreadable(_) => (is_bad, is_unreadable, may_come_back) = (true, true, true),
                        // A missing copy needs repair only on a disk that the chunk is assigned to.
                        DiskError::NotFound => is_bad |= homes.contains(&disk),
                        DiskError::Full | DiskError::Busy | DiskError::Unavailable(_) | DiskError::Refused(_) => {
                            may_come_back = true;
                        }
                    }
                }
            }
        }
        if is_bad {
            self.notes.bad(id, Vec::new());
        }
        if damaged.len() > 1 {
            match read_by_block(range, damaged, |disk, block| self.read_block(disk, id, block)).await {
                Ok(pieces) => return Ok(pieces),
                Err(error) => may_come_back |= !matches!(error, DiskError::Corrupt),
            }
        }
        tracing::error!(chunk = %id, may_come_back, "failed to read a chunk from any disk");
        Err(if may_come_back { ReadError::Unavailable } else { ReadError::Lost })
    }

    /// Reads one block from one disk, retrying while the disk is busy.
    async fn read_block(&self, disk: DiskId, id: ChunkId, block: Range<u32>) -> Result<Vec<Bytes>, DiskError> {
        let mut attempt = 1;
        loop {
            match self.read_from_disk(disk, attempt, id, block.clone()).await.2 {
                Err(DiskError::Busy) if attempt < BUSY_ATTEMPTS => attempt += 1,
                response => return response,
            }
        }
    }

    /// Reads a range of an encrypted chunk with [`Reader::fetch`], and decrypts it. The range refers to the plaintext.
    async fn fetch_sealed(&self, unit: Unit, key: &DataKey) -> Result<Vec<Bytes>, ReadError> {
        let (start, end) = (unit.range.start as usize, unit.range.end as usize);
        let first = start / PLAINTEXT_PER_SEGMENT;
        let sealed =
            [first * SEGMENT, (end.div_ceil(PLAINTEXT_PER_SEGMENT) * SEGMENT).min(sealed_len(unit.len as usize))];
        let [from, to] = sealed.map(|at| u32::try_from(at).unwrap_or(u32::MAX));
        let mut texts = key.open_segments(first, self.fetch(unit.id, from..to).await?).inspect_err(|error| {
            tracing::error!(chunk = %unit.id, %error, "failed to decrypt a chunk");
        })?;
        let mut at = first * PLAINTEXT_PER_SEGMENT;
        for text in &mut texts {
            let wanted = start.saturating_sub(at).min(text.len())..end.saturating_sub(at).min(text.len());
            at += text.len();
            // Copy a small slice, so that it does not keep the whole buffer alive.
            let is_most = wanted.len() > text.len() / 2;
            *text = if is_most { text.slice(wanted) } else { Bytes::copy_from_slice(&text[wanted]) };
        }
        Ok(texts)
    }

    /// Returns the chunk's assigned disks, and all disks that may have it in the order to try them. The base order is
    /// placement order, followed by disks that no longer accept chunks. It is then sorted to prefer disks that are up,
    /// then those not recently slow, then assigned disks in this process.
    fn candidates(&self, id: &ChunkId) -> (Vec<DiskId>, VecDeque<(DiskId, u32)>) {
        let map = self.client.map();
        let mut order = (self.place)(id, &map);
        let homes: Vec<DiskId> = order.iter().take(map.copies()).copied().collect();
        for disk in &map.disks {
            if disk.state != DiskState::Removed && !order.contains(&disk.id) {
                order.push(disk.id);
            }
        }
        let slow = self.slow.lock();
        order.sort_by_cached_key(|disk| {
            let is_slow = !slow.is_empty() && slow.get(disk).is_some_and(|since| since.elapsed() < SLOW_DISK_PENALTY);
            let is_near = homes.contains(disk) && self.client.is_local(*disk);
            (!self.client.is_up(*disk), is_slow, !is_near)
        });
        (homes, order.into_iter().map(|disk| (disk, 1)).collect())
    }

    async fn read_from_disk(&self, disk: DiskId, attempt: u32, id: ChunkId, range: Range<u32>) -> ReadAttempt {
        if attempt > 1 {
            sleep(BUSY_PAUSE * (attempt - 1)).await;
        }
        let Some(service) = self.client.disk(disk) else {
            return (disk, attempt, Err(DiskError::Unavailable("the disk is not in the cluster map".into())));
        };
        let answer = match timeout(self.settings.disk_timeout, service.get(id, range.clone())).await {
            Ok(Ok(pieces)) if pieces.iter().map(Bytes::len).sum::<usize>() != range.len() => {
                Err(DiskError::Refused("the response has the wrong length".into()))
            }
            Ok(answer) => answer,
            Err(_) => Err(DiskError::Unavailable("request timed out".into())),
        };
        (disk, attempt, answer)
    }

    fn mark_slow(&self, disks: &[DiskId]) {
        let mut slow = self.slow.lock();
        slow.retain(|_, since| since.elapsed() < SLOW_DISK_PENALTY);
        slow.extend(disks.iter().map(|disk| (*disk, Instant::now())));
    }
}

/// The state of one streaming read.
pub(crate) struct ChunkStream {
    reader: Arc<Reader>,
    group: GroupId,
    manifest: ManifestId,
    /// The fetched part of the object's chunk list, starting with the one that contains byte `next`.
    spans: VecDeque<ChunkSpan>,
    /// Offset of the first byte that has not been requested yet.
    next: u64,
    /// Offset in the object just past the last byte to read.
    end: u64,
    ahead: VecDeque<PendingRead>,
    ahead_bytes: usize,
    ready: VecDeque<Bytes>,
    kind: Kind,
    key: Option<DataKey>,
}

/// The consumer of the bytes, which determines how their memory is accounted.
enum Kind {
    /// A response to a client. Each range reserves its own memory, which is released when the socket has consumed the
    /// range's last byte.
    Answer,
    /// A server-side copy, which waits for upload buffers while holding data that it has read. It keeps a reservation
    /// for one range throughout, so that it never waits for read memory while holding upload buffers.
    Copy(Option<Permit>),
}

/// One read request: a range within a chunk. `len` is the number of the object's bytes in the whole chunk.
struct Unit {
    id: ChunkId,
    range: Range<u32>,
    len: u32,
}

/// An in-flight read of one range.
struct PendingRead {
    bytes: usize,
    answer: BoxFuture<'static, Result<Vec<Bytes>, ReadError>>,
    /// The memory reserved for the range. `None` if the reservation that a server-side copy keeps throughout covers it.
    permit: Option<Permit>,
}

impl ChunkStream {
    /// Starts a read for a client response.
    pub(super) fn for_response(reader: Arc<Reader>, group: GroupId, plan: ReadPlan) -> Self {
        Self::new(reader, group, plan, Kind::Answer)
    }

    /// Starts a read for a server-side copy.
    pub(super) fn copy(reader: Arc<Reader>, group: GroupId, plan: ReadPlan) -> Self {
        Self::new(reader, group, plan, Kind::Copy(None))
    }

    fn new(reader: Arc<Reader>, group: GroupId, plan: ReadPlan, kind: Kind) -> Self {
        let end = if plan.first > plan.last { plan.first } else { plan.last.saturating_add(1) };
        Self {
            reader,
            group,
            manifest: plan.manifest,
            spans: plan.spans.into(),
            next: plan.first,
            end,
            ahead: VecDeque::new(),
            ahead_bytes: 0,
            ready: VecDeque::new(),
            kind,
            key: plan.key,
        }
    }

    /// Returns the total number of bytes to read. Valid only before reading starts.
    pub(super) fn len(&self) -> u64 {
        self.end - self.next
    }

    /// Returns the next bytes, or `None` at the end of the range.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, ReadError> {
        loop {
            if let Some(piece) = self.ready.pop_front() {
                return Ok(Some(piece));
            }
            self.start_reads().await?;
            let Some(flight) = self.ahead.pop_front() else { return Ok(None) };
            self.ahead_bytes -= flight.bytes;
            let pieces = flight.answer.await?;
            self.ready = match flight.permit {
                Some(permit) => counted(pieces, permit).into(),
                None => pieces.into(),
            };
        }
    }

    /// Starts reads: always the next range, once memory is available, and further ranges as far as the limits allow.
    async fn start_reads(&mut self) -> Result<(), ReadError> {
        let (limit, timeout) = (self.reader.settings.read_ahead_bytes, self.reader.settings.disk_timeout);
        while self.next < self.end && self.ahead.len() < MAX_AHEAD {
            let (unit, permit) = if self.ahead.is_empty() {
                let (step, mut permit) = self.reserve_next_range().await?;
                let unit = self.unit(step, timeout).await?;
                if let Some(permit) = &mut permit {
                    // The end of the chunk may have come first.
                    drop(permit.split(permit.num_permits().saturating_sub(unit.range.len())));
                }
                (unit, permit)
            } else {
                let unit = self.unit(UNIT, timeout).await?;
                if self.ahead_bytes + unit.range.len() > limit {
                    break;
                }
                let Some(permit) = self.reader.room.try_ahead(unit.range.end - unit.range.start) else { break };
                (unit, Some(permit))
            };
            let bytes = unit.range.len();
            self.next += bytes as u64;
            self.ahead_bytes += bytes;
            let reader = self.reader.clone();
            let key = self.key.clone();
            let fetch = async move {
                match key {
                    Some(key) => reader.fetch_sealed(unit, &key).await,
                    None => reader.fetch(unit.id, unit.range).await,
                }
            };
            let answer: BoxFuture<'static, _> = if self.ahead.is_empty() && self.next == self.end {
                // This is the only remaining range and is awaited immediately, so it needs no task.
                Box::pin(fetch)
            } else {
                let task = AbortOnDropHandle::new(tokio::spawn(fetch));
                Box::pin(async move {
                    task.await.unwrap_or_else(|error| {
                        tracing::error!(%error, "chunk read task panicked or was cancelled");
                        Err(ReadError::Unavailable)
                    })
                })
            };
            self.ahead.push_back(PendingRead { bytes, answer, permit });
        }
        Ok(())
    }

    /// Reserves memory for the next range. Returns the range's maximum length in bytes and its permit, or no permit for
    /// a server-side copy, which keeps one reservation throughout.
    async fn reserve_next_range(&mut self) -> Result<(u64, Option<Permit>), ReadError> {
        let (room, max_wait) = (&self.reader.room, self.reader.settings.pool_wait);
        match &mut self.kind {
            Kind::Answer => {
                let (step, permit) = room.next(self.end - self.next, max_wait).await.ok_or(ReadError::Busy)?;
                Ok((step, Some(permit)))
            }
            Kind::Copy(Some(_)) => Ok((UNIT, None)),
            Kind::Copy(standing) => {
                *standing = Some(room.standing(max_wait).await.ok_or(ReadError::Busy)?);
                Ok((UNIT, None))
            }
        }
    }

    /// Returns the next range to read. It lies within one chunk, and ends at the next multiple of `step` at the latest.
    /// Fetches more of the object's chunk list if needed, with the timeout `limit`.
    async fn unit(&mut self, step: u64, limit: Duration) -> Result<Unit, ReadError> {
        // Read encrypted data in whole segments, so that none is read twice.
        let step =
            if self.key.is_some() { (step / SEGMENT as u64).max(1) * PLAINTEXT_PER_SEGMENT as u64 } else { step };
        loop {
            match self.spans.front() {
                Some(span) if span.offset + u64::from(span.len) <= self.next => {
                    self.spans.pop_front();
                }
                Some(span) if span.offset <= self.next => {
                    let from = self.next - span.offset;
                    let to = (from / step + 1) * step;
                    let to = to.min(u64::from(span.len)).min(self.end - span.offset);
                    let narrow = |at: u64| u32::try_from(at).map_err(|_| ReadError::Manifest);
                    let id = ChunkId { group: self.group, hash: span.hash };
                    return Ok(Unit { id, range: narrow(from)?..narrow(to)?, len: span.len });
                }
                Some(_) => return Err(ReadError::Manifest),
                None => {
                    let query = Query::Chunks { manifest: self.manifest, offset: self.next, limit: PAGE };
                    let answer = timeout(limit, self.reader.client.query(self.group, query)).await;
                    match answer {
                        Ok(Ok(Answer::Chunks(spans))) => {
                            let reaches = |span: &ChunkSpan| span.offset + u64::from(span.len) > self.next;
                            if !spans.last().is_some_and(reaches) {
                                return Err(ReadError::Manifest);
                            }
                            self.spans = spans.into();
                        }
                        Ok(Ok(_)) => return Err(ReadError::Manifest),
                        Ok(Err(_)) | Err(_) => return Err(ReadError::Unavailable),
                    }
                }
            }
        }
    }

    /// Converts the read into a stream that ends after an error.
    pub(super) fn into_stream(self) -> impl Stream<Item = Result<Bytes, ReadError>> + Send + 'static {
        futures::stream::unfold(Some(self), |run| async {
            let mut run = run?;
            match run.next().await {
                Ok(Some(piece)) => Some((Ok(piece), Some(run))),
                Ok(None) => None,
                Err(error) => Some((Err(error), None)),
            }
        })
    }

    /// Waits for the first bytes, then converts the read into a response body.
    pub(super) async fn into_body(mut self) -> Result<axum::body::Body, ReadError> {
        let left = self.len();
        let first = self.next().await?;
        let pieces = futures::stream::iter(first.map(Ok)).chain(self.into_stream()).boxed();
        Ok(axum::body::Body::new(Outgoing { pieces, left }))
    }
}

/// A response body of known length. An error makes hyper close the connection, so that the client sees that the
/// response is incomplete.
struct Outgoing {
    pieces: BoxStream<'static, Result<Bytes, ReadError>>,
    left: u64,
}

impl http_body::Body for Outgoing {
    type Data = Bytes;
    type Error = ReadError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ReadError>>> {
        self.pieces.poll_next_unpin(context).map_ok(|piece| {
            self.left = self.left.saturating_sub(piece.len() as u64);
            metrics::counter!("cairn_sent_bytes_total").increment(piece.len() as u64);
            Frame::data(piece)
        })
    }

    fn is_end_stream(&self) -> bool {
        self.left == 0
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.left)
    }
}

#[cfg(test)]
#[path = "read_test.rs"]
mod tests;
