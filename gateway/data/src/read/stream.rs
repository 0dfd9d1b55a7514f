//! Streams a byte range of an object: splits it into reads of chunks, keeps a window of them in flight, and passes their
//! bytes to the consumer in frames. `response_budget` describes how both are charged.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::record::ChunkSpan;
use cairn_storage_base::buffer::BUFFER;
use cairn_storage_base::layout::BLOCK;
use cairn_storage_base::request_context::{Phase, Timer, inherit};
use cairn_storage_base::types::{ChunkId, GroupId, ManifestId};
use futures::future::BoxFuture;
use futures::stream::{BoxStream, Stream, StreamExt};
use http_body::{Frame, SizeHint};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::ahead::{Parked, PendingRead, Reads};
use super::compressed::CompressedChunk;
use super::window::{Sizes, Window};
use super::{LastForm, Reader, Unit};
use crate::cipher::{DataKey, PLAINTEXT_PER_SEGMENT};
use crate::compression::FRAME;
use crate::error::ReadError;
use crate::protection::{Protection, Transfer};
use crate::read_plan::ReadPlan;
use crate::response_budget::{Pace, Permit, ResponseReservation, attach};

/// Maximum number of one stream's reads in flight, however short its chunks are.
const MAX_AHEAD: usize = 32;

/// Number of entries of an object's chunk list fetched per query.
const PAGE: u32 = 1_024;

/// A connection requests no frame while it holds this many bytes. A consumer that does is collecting the whole body.
const MAX_CONNECTION_QUEUE: usize = 1 << 20;

/// The state of one streaming read.
pub(crate) struct ChunkStream {
    reader: Arc<Reader>,
    group: GroupId,
    manifest: ManifestId,
    /// The fetched part of the object's chunk list. It includes the chunks being read, as reads may be discarded.
    spans: VecDeque<ChunkSpan>,
    /// Offset of the first byte that the consumer has not received.
    position: u64,
    /// Offset just past the last byte that was requested from a disk.
    requested: u64,
    /// Offset in the object just past the last byte to read.
    end: u64,
    window: Window,
    parked: Option<Arc<Parked>>,
    /// The length of the latest frame, and when the consumer received it.
    last_frame: Option<(usize, Instant)>,
    held: Arc<HeldFrames>,
    /// Whether a wait for the consumer to drop its frames has timed out. It may be collecting the body.
    keeps_frames: bool,
    key: Option<DataKey>,
    last_form: Arc<LastForm>,
    /// The compressed chunk that was last read, with its offset in the object.
    compressed: Option<(u64, Arc<CompressedChunk>)>,
    /// A clone of [`Reader::streams`].
    streams: Arc<()>,
    /// Set from the first read on.
    protection: Option<Protection>,
}

/// The frames of one stream that its consumer has not dropped.
#[derive(Default)]
struct HeldFrames {
    bytes: AtomicUsize,
    dropped: Notify,
}

struct HeldFrame(Arc<HeldFrames>, usize);

impl Drop for HeldFrame {
    fn drop(&mut self) {
        self.0.bytes.fetch_sub(self.1, Ordering::AcqRel);
        self.0.dropped.notify_one();
    }
}

impl ChunkStream {
    pub(crate) fn new(reader: Arc<Reader>, group: GroupId, plan: ReadPlan) -> Self {
        let history = *reader.recent_history.lock();
        Self {
            group,
            manifest: plan.manifest,
            spans: plan.spans.into(),
            position: plan.first,
            requested: plan.first,
            end: if plan.first > plan.last { plan.first } else { plan.last.saturating_add(1) },
            window: Window::new(history),
            parked: None,
            last_frame: None,
            held: Arc::default(),
            keeps_frames: false,
            key: plan.key,
            last_form: Arc::default(),
            compressed: None,
            streams: reader.streams.clone(),
            protection: None,
            reader,
        }
    }

    /// Returns the next bytes, or `None` at the end of the range.
    async fn next(&mut self) -> Result<Option<Bytes>, ReadError> {
        if self.position == self.end {
            return Ok(None);
        }
        if self.protection.is_none() {
            self.protection = Some(self.reader.protector.protect(self.group, Transfer::Download(self.manifest)));
        }
        if let Some((len, since)) = self.last_frame.take() {
            self.window.note_consumed(len, since.elapsed());
        }
        let (bytes, reservation) = match self.long_frame().await? {
            Some(frame) => frame,
            None => Box::pin(self.short_frame()).await?,
        };
        let len = bytes.len();
        self.position += len as u64;
        self.last_frame = Some((len, Instant::now()));
        self.held.bytes.fetch_add(len, Ordering::AcqRel);
        Ok(Some(attach(bytes, (reservation, HeldFrame(self.held.clone(), len)))))
    }

    /// Returns the next piece as it was read, if the budget allows that.
    async fn long_frame(&mut self) -> Result<Option<(Bytes, ResponseReservation)>, ReadError> {
        let pace = self.window.pace();
        if !self.reader.budget.has_long_frame(pace) {
            return Ok(None);
        }
        let mut reads = self.fill(BLOCK).await?;
        let memory = reads.piece_len().and_then(|len| self.reader.budget.try_long_frame(len, pace));
        let frame = memory.and_then(|memory| Some((reads.take_piece()?, ResponseReservation::new(memory, None))));
        self.park(reads);
        Ok(frame)
    }

    /// Waits until the consumer has dropped its earlier frames, and returns a copy of the next few bytes.
    async fn short_frame(&mut self) -> Result<(Bytes, ResponseReservation), ReadError> {
        let (max_wait, began, held) = (self.reader.settings.pool_wait, Instant::now(), &self.held);
        if !self.keeps_frames {
            let dropped = async {
                let _timer = Timer::start(Phase::Client);
                while (1..MAX_CONNECTION_QUEUE).contains(&held.bytes.load(Ordering::Acquire)) {
                    held.dropped.notified().await;
                }
            };
            // Ending a stalled response is left to the connection's own timeout.
            self.keeps_frames = timeout(max_wait, dropped).await.is_err();
        }
        self.window.note_consumed(0, began.elapsed());
        let streams = Arc::strong_count(&self.streams) - 1;
        let allowance = self.reader.budget.allow_short_frame(self.window.pace(), streams, max_wait).await;
        let allowance = allowance.ok_or(ReadError::Busy)?;
        let mut reads = self.fill(allowance.num_permits()).await?;
        let (bytes, memory) = reads.take_copy(allowance.num_permits(), &self.reader.budget).ok_or(ReadError::Busy)?;
        self.park(reads);
        Ok((bytes, ResponseReservation::new(memory, Some(allowance))))
    }

    fn park(&mut self, reads: Reads) {
        if reads.len() > 0 {
            *self.parked.get_or_insert_with(|| self.reader.sweeper.register()).lock() = Some((reads, Instant::now()));
        }
    }

    /// Takes back the parked reads, unless they were discarded or the consumer has become much too slow for them.
    fn unpark(&mut self) -> Reads {
        let parked = self.parked.as_ref().and_then(|parked| parked.lock().take());
        let mut reads = parked.map(|(reads, _)| reads).unwrap_or_default();
        let is_slow = self.window.pace() == Pace::Slow;
        if is_slow && reads.len() > 4 * self.sizes().window.max(BUFFER) {
            reads = Reads::default();
        }
        if reads.len() == 0 && self.requested > self.position {
            self.requested = self.position;
            self.window.note_discarded();
        }
        reads.sharer = (!is_slow).then(|| self.reader.sharers.clone());
        reads
    }

    fn sizes(&self) -> Sizes {
        let sharers = (Arc::strong_count(&self.reader.sharers) - 1).max(1);
        self.window.sizes(self.reader.budget.read_capacity() / 8 * 5 / sharers, self.reader.settings.read_ahead_bytes)
    }

    /// Returns the stream's reads once their next piece has arrived. Reads only `frame_len` bytes if memory is scarce.
    async fn fill(&mut self, frame_len: usize) -> Result<Reads, ReadError> {
        let mut reads = self.unpark();
        if reads.piece_len().is_none() {
            self.start_reads(&mut reads, frame_len).await?;
            let (len, latency) = reads.complete_first().await?;
            self.window.note_read(len, latency);
            if self.window.pace() != Pace::Slow {
                *self.reader.recent_history.lock() = self.window.history();
            }
        }
        Ok(reads)
    }

    /// Starts reads: always the next range, once memory is available, and further ranges as far as the limits allow.
    async fn start_reads(&mut self, reads: &mut Reads, frame_len: usize) -> Result<(), ReadError> {
        let (sizes, pace) = (self.sizes(), self.window.pace());
        while self.requested < self.end && reads.pending() < MAX_AHEAD {
            let (span, is_ahead) = (self.next_span().await?, reads.len() > 0);
            let mut step = sizes.read;
            let (unit, memory) = loop {
                let (mut unit, cost) = self.unit(&span, step);
                if is_ahead && reads.len() + unit.range.len().max(BUFFER) > sizes.window {
                    return Ok(());
                }
                match self.reader.budget.try_read(cost, pace, is_ahead) {
                    Some(memory) => break (unit, memory),
                    None if is_ahead => return Ok(()),
                    None if step > BLOCK => step /= 2,
                    None => {
                        unit.range.end = unit.range.end.min(unit.range.start.saturating_add(frame_len as u32));
                        let memory = self.reader.budget.shortest_read(cost, self.reader.settings.pool_wait).await;
                        break (unit, memory.ok_or(ReadError::Busy)?);
                    }
                }
            };
            self.requested += unit.range.len() as u64;
            let is_alone = !is_ahead && (self.requested == self.end || sizes.window <= BUFFER);
            reads.push(self.start_read(&span, unit, memory, is_alone));
        }
        Ok(())
    }

    /// Starts one read. If it `is_alone`, it is awaited immediately and needs no task.
    fn start_read(&mut self, span: &ChunkSpan, unit: Unit, memory: Permit, is_alone: bool) -> PendingRead {
        if self.compressed.as_ref().is_none_or(|(offset, _)| *offset != span.offset) {
            self.compressed = span.compressed_len.map(|len| (span.offset, Arc::new(CompressedChunk::new(len.get()))));
        }
        let (reader, len) = (self.reader.clone(), unit.range.len());
        let (key, compressed, last_form) = (self.key.clone(), self.compressed.clone(), self.last_form.clone());
        let fetch = async move {
            let began = Instant::now();
            let pieces = match (key, compressed) {
                (Some(key), _) => reader.fetch_sealed(unit, &key, &last_form).await,
                (None, Some((_, chunk))) => Box::pin(chunk.read(&reader, &unit, &last_form)).await,
                (None, None) => reader.fetch(&unit, &last_form).await,
            };
            pieces.map(|pieces| (pieces, began.elapsed()))
        };
        let response: BoxFuture<'static, _> = if is_alone {
            Box::pin(fetch)
        } else {
            let task = AbortOnDropHandle::new(tokio::spawn(inherit(fetch)));
            Box::pin(async move {
                task.await.unwrap_or_else(|error| {
                    tracing::error!(%error, "chunk read task panicked or was cancelled");
                    Err(ReadError::Unavailable)
                })
            })
        };
        PendingRead { len, response, memory }
    }

    /// Returns the next range to read from `span`, and the bytes of memory that reading it takes. The range ends at the
    /// next multiple of `step` at the latest, which is a multiple of a block.
    fn unit(&self, span: &ChunkSpan, step: usize) -> (Unit, usize) {
        // An encrypted block holds less data. Reads end with their blocks, so that none is read twice.
        let per_block = if self.key.is_some() { PLAINTEXT_PER_SEGMENT } else { BLOCK };
        let (step, from) = (step / BLOCK * per_block, (self.requested - span.offset) as usize);
        let to = ((from / step + 1) * step).min(u64::from(span.len).min(self.end - span.offset) as usize);
        let blocks = (to.div_ceil(per_block) - from / per_block) * BLOCK;
        let buffers = if blocks > BLOCK { blocks.next_multiple_of(BUFFER) } else { blocks };
        // Decoding frees each stored buffer only after it has filled another.
        let decoding = match (&self.key, span.compressed_len) {
            (Some(_), _) => buffers.min(BUFFER),
            (None, Some(_)) => BUFFER + FRAME,
            (None, None) => 0,
        };
        let id = ChunkId { group: self.group, hash: span.hash };
        (Unit { id, range: from as u32..to as u32, len: span.len }, buffers + decoding)
    }

    /// Returns the chunk that contains byte `requested`. Fetches more of the object's chunk list if needed.
    async fn next_span(&mut self) -> Result<ChunkSpan, ReadError> {
        let before = |offset: u64| move |span: &ChunkSpan| span.offset + u64::from(span.len) <= offset;
        self.spans.drain(..self.spans.partition_point(before(self.position)));
        if self.spans.back().is_none_or(before(self.requested)) {
            let query = queries::Chunks { manifest: self.manifest, offset: self.requested, limit: PAGE };
            let response = timeout(self.reader.settings.disk_timeout, self.reader.client.read(self.group, query)).await;
            let Ok(Ok(spans)) = response else { return Err(ReadError::Unavailable) };
            self.spans.extend(spans);
        }
        let span = self.spans.iter().find(|span| !before(self.requested)(span));
        span.filter(|span| span.offset <= self.requested).cloned().ok_or(ReadError::Manifest)
    }

    /// Converts the read into a stream that ends after an error.
    pub(crate) fn into_stream(self) -> impl Stream<Item = Result<Bytes, ReadError>> + Send + 'static {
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
    pub(crate) async fn into_body(mut self) -> Result<axum::body::Body, ReadError> {
        let left = self.end - self.position;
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
