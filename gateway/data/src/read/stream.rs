//! Streams a byte range of an object: splits it into ranges of chunks, and reads ahead within the memory budget.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::record::ChunkSpan;
use cairn_storage_base::types::{ChunkId, GroupId, ManifestId};
use futures::future::BoxFuture;
use futures::stream::{BoxStream, Stream, StreamExt};
use http_body::{Frame, SizeHint};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use super::compressed::CompressedChunk;
use super::{LastForm, Reader, Unit};
use crate::cipher::{DataKey, PLAINTEXT_PER_SEGMENT, SEGMENT};
use crate::error::ReadError;
use crate::read_plan::ReadPlan;
use crate::response_budget::{Permit, UNIT, counted};

/// Maximum number of ranges of one body that are read ahead, however short they are.
const MAX_AHEAD: usize = 16;

/// Number of entries of an object's chunk list fetched per query.
const PAGE: u32 = 1_024;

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
    last_form: Arc<LastForm>,
    /// Set once a range of the first chunk in `spans` has been requested, if that chunk is compressed.
    compressed: Option<Arc<CompressedChunk>>,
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

/// An in-flight read of one range.
struct PendingRead {
    bytes: usize,
    answer: BoxFuture<'static, Result<Vec<Bytes>, ReadError>>,
    /// The memory reserved for the range. `None` if the reservation that a server-side copy keeps throughout covers it.
    permit: Option<Permit>,
}

impl ChunkStream {
    /// Starts a read for a client response.
    pub(crate) fn for_response(reader: Arc<Reader>, group: GroupId, plan: ReadPlan) -> Self {
        Self::new(reader, group, plan, Kind::Answer)
    }

    /// Starts a read for a server-side copy.
    pub(crate) fn copy(reader: Arc<Reader>, group: GroupId, plan: ReadPlan) -> Self {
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
            last_form: Arc::default(),
            compressed: None,
        }
    }

    /// Returns the total number of bytes to read. Valid only before reading starts.
    pub(crate) fn len(&self) -> u64 {
        self.end - self.next
    }

    /// Returns the next bytes, or `None` at the end of the range.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, ReadError> {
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
            let (key, compressed, last_form) = (self.key.clone(), self.compressed.clone(), self.last_form.clone());
            let fetch = async move {
                match (key, compressed) {
                    (Some(key), _) => reader.fetch_sealed(unit, &key, &last_form).await,
                    (None, Some(chunk)) => Box::pin(chunk.read(&reader, &unit, &last_form)).await,
                    (None, None) => reader.fetch(&unit, &last_form).await,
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
                    self.compressed = None;
                }
                Some(span) if span.offset <= self.next => {
                    let from = self.next - span.offset;
                    let to = (from / step + 1) * step;
                    let to = to.min(u64::from(span.len)).min(self.end - span.offset);
                    let narrow = |at: u64| u32::try_from(at).map_err(|_| ReadError::Manifest);
                    let id = ChunkId { group: self.group, hash: span.hash };
                    if self.compressed.is_none() {
                        self.compressed = span.compressed_len.map(|len| Arc::new(CompressedChunk::new(len.get())));
                    }
                    return Ok(Unit { id, range: narrow(from)?..narrow(to)?, len: span.len });
                }
                Some(_) => return Err(ReadError::Manifest),
                None => {
                    let query = queries::Chunks { manifest: self.manifest, offset: self.next, limit: PAGE };
                    let answer = timeout(limit, self.reader.client.read(self.group, query)).await;
                    match answer {
                        Ok(Ok(spans)) => {
                            let reaches = |span: &ChunkSpan| span.offset + u64::from(span.len) > self.next;
                            if !spans.last().is_some_and(reaches) {
                                return Err(ReadError::Manifest);
                            }
                            self.spans = spans.into();
                        }

                        Ok(Err(_)) | Err(_) => return Err(ReadError::Unavailable),
                    }
                }
            }
        }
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
