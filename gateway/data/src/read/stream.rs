//! Streams a byte range of an object: splits it into reads of chunks, keeps a window of them in flight, and passes
//! their bytes to the consumer in frames. `response_budget` describes how both are charged.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::record::ChunkSpan;
use cairn_storage_base::buffer::BUFFER_LEN;
use cairn_storage_base::layout::CHECKSUM_BLOCK_LEN;
use cairn_storage_base::request_context::{PhaseTimer, WaitPhase, inherit_context};
use cairn_storage_base::runtime;
use cairn_storage_base::types::{ChunkId, GroupId, ManifestId};
use futures::future::BoxFuture;
use futures::stream::{BoxStream, Stream, StreamExt};
use http_body::{Frame, SizeHint};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::compressed::CompressedChunk;
use super::read_ahead::{ParkedReads, PendingRead, ReadAheadQueue};
use super::window::{ReadAheadWindow, ReadSizes, StreamShare};
use super::{ChunkFetcher, ChunkRange, LastSeenForm};
use crate::cipher::{DataKey, PLAINTEXT_PER_SEGMENT};
use crate::compression::COMPRESSION_FRAME_LEN;
use crate::error::ReadError;
use crate::protection::{GcProtection, ProtectedTransfer};
use crate::read_plan::ReadPlan;
use crate::response_budget::{BudgetPermit, ConsumerPace, ResponseReservation, attach_guard};

/// Maximum number of one stream's reads in flight, however short its chunks are.
const MAX_READS_IN_FLIGHT: usize = 32;

/// Number of entries of an object's chunk list fetched per query.
const MANIFEST_PAGE_SIZE: u32 = 1_024;

/// A connection requests no frame while it holds this many bytes. A consumer that does is collecting the whole body.
const MAX_CONNECTION_QUEUE: usize = 1 << 20;

/// The state of one streaming read.
pub(crate) struct ObjectReadStream {
    reader: Arc<ChunkFetcher>,
    group: GroupId,
    manifest: ManifestId,
    /// The fetched part of the object's chunk list. It includes the chunks being read, as reads may be discarded.
    spans: VecDeque<ChunkSpan>,
    /// Offset of the first byte that the consumer has not received.
    position: u64,
    /// Offset just past the last byte that was requested from a disk.
    requested_end: u64,
    /// Offset in the object just past the last byte to read.
    end: u64,
    window: ReadAheadWindow,
    parked: Option<Arc<ParkedReads>>,
    /// The length of the latest frame, and when the consumer received it.
    last_frame: Option<(usize, Instant)>,
    held_frames: Arc<HeldFrames>,
    /// Whether a wait for the consumer to drop its frames has timed out. It may be collecting the body.
    is_collecting: bool,
    key: Option<DataKey>,
    last_form: Arc<LastSeenForm>,
    /// The compressed chunk that was last read, with its offset in the object.
    compressed: Option<(u64, Arc<CompressedChunk>)>,
    /// A clone of [`ChunkFetcher::stream_counter`].
    stream_counter: Arc<()>,
    /// Set from the first read on.
    protection: Option<GcProtection>,
}

/// The frames of one stream that its consumer has not dropped.
#[derive(Default)]
struct HeldFrames {
    bytes: AtomicUsize,
    dropped: Notify,
}

/// Counts a frame of `len` bytes in `held_frames` until the consumer drops it.
struct HeldFrame {
    held_frames: Arc<HeldFrames>,
    len: usize,
}

impl Drop for HeldFrame {
    fn drop(&mut self) {
        self.held_frames.bytes.fetch_sub(self.len, Ordering::AcqRel);
        self.held_frames.dropped.notify_one();
    }
}

impl ObjectReadStream {
    pub(crate) fn new(reader: Arc<ChunkFetcher>, group: GroupId, plan: ReadPlan) -> Self {
        let history = *reader.recent_history.lock();
        Self {
            group,
            manifest: plan.manifest,
            spans: plan.spans.into(),
            position: plan.first,
            requested_end: plan.first,
            end: if plan.first > plan.last { plan.first } else { plan.last.saturating_add(1) },
            window: ReadAheadWindow::new(history),
            parked: None,
            last_frame: None,
            held_frames: Arc::default(),
            is_collecting: false,
            key: plan.key,
            last_form: Arc::default(),
            compressed: None,
            stream_counter: reader.stream_counter.clone(),
            protection: None,
            reader,
        }
    }

    /// Returns the next bytes, or `None` at the end of the range.
    async fn next_frame(&mut self) -> Result<Option<Bytes>, ReadError> {
        if self.position == self.end {
            return Ok(None);
        }
        if self.protection.is_none() {
            self.protection =
                Some(self.reader.protector.protect(self.group, ProtectedTransfer::Download(self.manifest)));
        }
        if let Some((len, sent_at)) = self.last_frame.take() {
            self.window.record_consumed(len, sent_at.elapsed());
        }
        let (bytes, reservation) = match self.try_next_long_frame().await? {
            Some(frame) => frame,
            None => Box::pin(self.next_short_frame()).await?,
        };
        let len = bytes.len();
        self.position += len as u64;
        self.last_frame = Some((len, Instant::now()));
        self.held_frames.bytes.fetch_add(len, Ordering::AcqRel);
        Ok(Some(attach_guard(bytes, (reservation, HeldFrame { held_frames: self.held_frames.clone(), len }))))
    }

    /// Returns the next buffer as it was read, if the budget allows that.
    async fn try_next_long_frame(&mut self) -> Result<Option<(Bytes, ResponseReservation)>, ReadError> {
        let pace = self.window.consumer_pace();
        if !self.reader.budget.can_afford_long_frame(pace) {
            return Ok(None);
        }
        let mut reads = self.unpark_reads_and_await_buffer(CHECKSUM_BLOCK_LEN).await?;
        let memory = reads.next_buffer_len().and_then(|len| self.reader.budget.try_reserve_long_frame(len, pace));
        let frame = memory.and_then(|memory| Some((reads.take_buffer()?, ResponseReservation::new(memory, None))));
        self.park_reads(reads);
        Ok(frame)
    }

    /// Waits until the consumer has dropped its earlier frames, and returns a copy of the next few bytes.
    async fn next_short_frame(&mut self) -> Result<(Bytes, ResponseReservation), ReadError> {
        let max_wait = self.reader.settings.pool_wait;
        let started = Instant::now();
        let held = &self.held_frames;
        if !self.is_collecting {
            let dropped = async {
                let _timer = PhaseTimer::start(WaitPhase::Client);
                while (1..MAX_CONNECTION_QUEUE).contains(&held.bytes.load(Ordering::Acquire)) {
                    held.dropped.notified().await;
                }
            };
            // Ending a stalled response is left to the connection's own timeout.
            self.is_collecting = timeout(max_wait, dropped).await.is_err();
        }
        self.window.record_consumed(0, started.elapsed());
        let stream_count = Arc::strong_count(&self.stream_counter) - 1;
        let allowance =
            self.reader.budget.reserve_short_frame(self.window.consumer_pace(), stream_count, max_wait).await;
        let allowance = allowance.ok_or(ReadError::Busy)?;
        let mut reads = self.unpark_reads_and_await_buffer(allowance.num_permits()).await?;
        let (bytes, memory) =
            reads.take_bytes_with_reservation(allowance.num_permits(), &self.reader.budget).ok_or(ReadError::Busy)?;
        self.park_reads(reads);
        Ok((bytes, ResponseReservation::new(memory, Some(allowance))))
    }

    fn park_reads(&mut self, reads: ReadAheadQueue) {
        if reads.len() > 0 {
            *self.parked.get_or_insert_with(|| self.reader.reaper.register_stream()).lock() =
                Some((reads, Instant::now()));
        }
    }

    /// Takes back the parked reads, unless they were discarded or the consumer has become much too slow for them.
    fn unpark_or_discard_reads(&mut self) -> ReadAheadQueue {
        let parked = self.parked.as_ref().and_then(|parked| parked.lock().take());
        let mut reads = parked.map(|(reads, _)| reads).unwrap_or_default();
        let is_slow = self.window.consumer_pace() == ConsumerPace::Slow;
        if is_slow && reads.len() > 4 * self.read_sizes().window_len.max(BUFFER_LEN) {
            reads = ReadAheadQueue::default();
        }
        if reads.len() == 0 && self.requested_end > self.position {
            self.requested_end = self.position;
            self.window.record_discarded();
        }
        reads.window_share = (!is_slow).then(|| self.reader.window_sharers.clone());
        reads
    }

    fn read_sizes(&self) -> ReadSizes {
        let sharers = (Arc::strong_count(&self.reader.window_sharers) - 1).max(1);
        let share = StreamShare {
            bytes: self.reader.budget.read_capacity() / 8 * 5 / sharers,
            cpus: self.reader.cpus / sharers,
        };
        self.window.read_sizes(share, self.reader.settings.read_ahead_bytes)
    }

    /// Returns the stream's reads once their next buffer has arrived. Reads only `frame_len` bytes if memory is scarce.
    async fn unpark_reads_and_await_buffer(&mut self, frame_len: usize) -> Result<ReadAheadQueue, ReadError> {
        let mut reads = self.unpark_or_discard_reads();
        if reads.next_buffer_len().is_none() {
            self.start_reads(&mut reads, frame_len).await?;
            let (len, latency) = reads.await_and_buffer_first_read().await?;
            self.window.record_read(len, latency);
            if self.window.consumer_pace() != ConsumerPace::Slow {
                *self.reader.recent_history.lock() = self.window.history();
            }
        }
        Ok(reads)
    }

    /// Starts reads: always the next range, once memory is available, and further ranges as far as the limits allow.
    async fn start_reads(&mut self, reads: &mut ReadAheadQueue, frame_len: usize) -> Result<(), ReadError> {
        let sizes = self.read_sizes();
        let pace = self.window.consumer_pace();
        while self.requested_end < self.end && reads.pending_count() < MAX_READS_IN_FLIGHT {
            let span = self.find_or_fetch_next_span().await?;
            let is_ahead = reads.len() > 0;
            let mut step = sizes.read_len;
            let (chunk_range, memory) = loop {
                let (mut chunk_range, cost) = self.next_range_and_memory_cost(&span, step);
                if is_ahead && reads.len() + chunk_range.range.len().max(BUFFER_LEN) > sizes.window_len {
                    return Ok(());
                }
                match self.reader.budget.try_reserve_read(cost, pace, is_ahead) {
                    Some(memory) => break (chunk_range, memory),
                    None if is_ahead => return Ok(()),
                    None if step > CHECKSUM_BLOCK_LEN => step /= 2,
                    None => {
                        chunk_range.range.end =
                            chunk_range.range.end.min(chunk_range.range.start.saturating_add(frame_len as u32));
                        let memory =
                            self.reader.budget.reserve_shortest_read(cost, self.reader.settings.pool_wait).await;
                        break (chunk_range, memory.ok_or(ReadError::Busy)?);
                    }
                }
            };
            self.requested_end += chunk_range.range.len() as u64;
            let is_alone = !is_ahead && (self.requested_end == self.end || sizes.window_len <= BUFFER_LEN);
            reads.push(self.start_read(&span, chunk_range, memory, is_alone));
        }
        Ok(())
    }

    /// Starts one read. If it `is_alone`, it is awaited immediately and needs no task.
    fn start_read(
        &mut self,
        span: &ChunkSpan,
        chunk_range: ChunkRange,
        memory: BudgetPermit,
        is_alone: bool,
    ) -> PendingRead {
        if self.compressed.as_ref().is_none_or(|(offset, _)| *offset != span.offset) {
            self.compressed = span.compressed_len.map(|len| (span.offset, Arc::new(CompressedChunk::new(len.get()))));
        }
        let reader = self.reader.clone();
        let len = chunk_range.range.len();
        let key = self.key.clone();
        let compressed = self.compressed.clone();
        let last_form = self.last_form.clone();
        let fetch = async move {
            let started = Instant::now();
            let buffers = match (key, compressed) {
                (Some(key), _) => reader.fetch_and_decrypt(chunk_range, &key, &last_form).await,
                (None, Some((_, chunk))) => Box::pin(chunk.read_range(&reader, &chunk_range, &last_form)).await,
                (None, None) => reader.fetch_stored_range(&chunk_range, &last_form).await,
            };
            buffers.map(|buffers| (buffers, started.elapsed()))
        };
        let response: BoxFuture<'static, _> = if is_alone {
            Box::pin(fetch)
        } else {
            let task = AbortOnDropHandle::new(runtime::spawn(inherit_context(fetch)));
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
    fn next_range_and_memory_cost(&self, span: &ChunkSpan, step: usize) -> (ChunkRange, usize) {
        // An encrypted block holds less data. Reads end with their blocks, so that none is read twice.
        let per_block = if self.key.is_some() { PLAINTEXT_PER_SEGMENT } else { CHECKSUM_BLOCK_LEN };
        let step = step / CHECKSUM_BLOCK_LEN * per_block;
        let from = (self.requested_end - span.offset) as usize;
        let to = ((from / step + 1) * step).min(u64::from(span.len).min(self.end - span.offset) as usize);
        let blocks = (to.div_ceil(per_block) - from / per_block) * CHECKSUM_BLOCK_LEN;
        let buffers = if blocks > CHECKSUM_BLOCK_LEN { blocks.next_multiple_of(BUFFER_LEN) } else { blocks };
        // Decoding frees each stored buffer only after it has filled another.
        let decode_overhead = match (&self.key, span.compressed_len) {
            (Some(_), _) => buffers.min(BUFFER_LEN),
            (None, Some(_)) => BUFFER_LEN + COMPRESSION_FRAME_LEN,
            (None, None) => 0,
        };
        let id = ChunkId { group: self.group, hash: span.hash };
        (ChunkRange { id, range: from as u32..to as u32, chunk_len: span.len }, buffers + decode_overhead)
    }

    /// Returns the chunk that contains byte `requested_end`. Fetches more of the object's chunk list if needed.
    async fn find_or_fetch_next_span(&mut self) -> Result<ChunkSpan, ReadError> {
        let ends_before = |offset: u64| move |span: &ChunkSpan| span.offset + u64::from(span.len) <= offset;
        self.spans.drain(..self.spans.partition_point(ends_before(self.position)));
        if self.spans.back().is_none_or(ends_before(self.requested_end)) {
            let query =
                queries::Chunks { manifest: self.manifest, offset: self.requested_end, limit: MANIFEST_PAGE_SIZE };
            let response = timeout(self.reader.settings.disk_timeout, self.reader.client.read(self.group, query)).await;
            let Ok(Ok(spans)) = response else { return Err(ReadError::Unavailable) };
            self.spans.extend(spans);
        }
        let span = self.spans.iter().find(|span| !ends_before(self.requested_end)(span));
        span.filter(|span| span.offset <= self.requested_end).cloned().ok_or(ReadError::Manifest)
    }

    /// Converts the read into a stream that ends after an error.
    pub(crate) fn into_stream(self) -> impl Stream<Item = Result<Bytes, ReadError>> + Send + 'static {
        futures::stream::unfold(Some(self), |stream| async {
            let mut stream = stream?;
            match stream.next_frame().await {
                Ok(Some(bytes)) => Some((Ok(bytes), Some(stream))),
                Ok(None) => None,
                Err(error) => Some((Err(error), None)),
            }
        })
    }

    /// Waits for the first bytes, then converts the read into a response body.
    pub(crate) async fn prefetch_into_body(mut self) -> Result<axum::body::Body, ReadError> {
        let remaining = self.end - self.position;
        let first = self.next_frame().await?;
        let frames = futures::stream::iter(first.map(Ok)).chain(self.into_stream()).boxed();
        Ok(axum::body::Body::new(DownloadBody { frames, remaining }))
    }
}

/// A response body of known length. An error makes hyper close the connection, so that the client sees that the
/// response is incomplete.
struct DownloadBody {
    frames: BoxStream<'static, Result<Bytes, ReadError>>,
    remaining: u64,
}

impl http_body::Body for DownloadBody {
    type Data = Bytes;
    type Error = ReadError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ReadError>>> {
        self.frames.poll_next_unpin(context).map_ok(|bytes| {
            self.remaining = self.remaining.saturating_sub(bytes.len() as u64);
            metrics::counter!("cairn_sent_bytes_total").increment(bytes.len() as u64);
            Frame::data(bytes)
        })
    }

    fn is_end_stream(&self) -> bool {
        self.remaining == 0
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.remaining)
    }
}
