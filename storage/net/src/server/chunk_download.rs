//! Sends a byte range of a chunk.
//!
//! The whole range is read and verified before the response starts, so that damage is reported as such. The unsent part
//! of a long range stays charged. If its receiver is slow while others wait for memory, that part is discarded, and
//! read again one window at a time.

use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::body::{Body, Bytes, HttpBody};
use cairn_storage_api::client::DiskService;
use cairn_storage_base::types::{ChunkId, DiskId};
use futures::FutureExt;
use futures::future::BoxFuture;
use hyper::body::{Frame, SizeHint};
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;

use super::chunk_memory::{ChunkMemory, Reservation};
use super::chunks::with_disk_timeout;
use super::reply::Refusal;
use crate::wire::Pieces;
use crate::wire::protocol::STREAM_WINDOW;

type ReadResult = Result<(Pieces, Reservation), Refusal>;

/// A chunk on one of this node's disks.
#[derive(Clone)]
pub(super) struct StoredChunk {
    pub memory: Arc<ChunkMemory>,
    pub disk: Arc<dyn DiskService>,
    pub disk_id: DiskId,
    pub id: ChunkId,
}

impl StoredChunk {
    /// Reads `range`, and returns it as a response body.
    pub async fn download(self, range: Range<u32>) -> Result<Body, Refusal> {
        let (pieces, reservation) = self.clone().read(range.clone()).await?;
        // One window counts as the connection's buffer, which the connection and stream limits bound.
        if range.len() <= STREAM_WINDOW as usize {
            return Ok(Body::new(pieces));
        }
        let unsent = Arc::new(Mutex::new(Unsent { range, pieces: pieces.into_iter(), reservation }));
        // A task, because the body is not polled while its receiver is stalled.
        let monitor = AbortOnDropHandle::new(tokio::spawn(discard_when_slow(self.memory.clone(), unsent.clone())));
        Ok(Body::new(LongRange { chunk: self, unsent, reading: None, _monitor: monitor }))
    }

    async fn read(self, range: Range<u32>) -> ReadResult {
        let reservation = self.memory.reserve(self.disk_id, range.len()).await.ok_or_else(Refusal::busy)?;
        Ok((Pieces::new(with_disk_timeout(self.disk.get(self.id, range)).await?), reservation))
    }
}

struct Unsent {
    range: Range<u32>,
    /// The start of `range`, as far as it is in memory.
    pieces: std::vec::IntoIter<Bytes>,
    reservation: Reservation,
}

impl Unsent {
    fn pop(&mut self) -> Option<Bytes> {
        let piece = self.pieces.next()?;
        self.range.start += piece.len() as u32;
        self.reservation.shrink_to(self.range.len());
        Some(piece)
    }
}

async fn discard_when_slow(memory: Arc<ChunkMemory>, unsent: Arc<Mutex<Unsent>>) {
    memory.until_delaying_others(|| unsent.lock().range.start as usize).await;
    let mut unsent = unsent.lock();
    unsent.pieces = Vec::new().into_iter();
    unsent.reservation.shrink_to(0);
}

/// The response body for a range that is longer than one window.
struct LongRange {
    chunk: StoredChunk,
    unsent: Arc<Mutex<Unsent>>,
    reading: Option<BoxFuture<'static, ReadResult>>,
    _monitor: AbortOnDropHandle<()>,
}

impl HttpBody for LongRange {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let Self { chunk, unsent, reading, .. } = self.get_mut();
        let mut unsent = unsent.lock();
        if unsent.pieces.as_slice().is_empty() && !unsent.range.is_empty() {
            let Range { start, end } = unsent.range;
            let window = start..end.min(start.saturating_add(STREAM_WINDOW));
            let read = ready!(reading.get_or_insert_with(|| chunk.clone().read(window).boxed()).poll_unpin(context));
            *reading = None;
            let (pieces, _) = read.map_err(|_| io::Error::other("failed to read the rest of the chunk"))?;
            unsent.pieces = pieces.into_iter();
        }
        Poll::Ready(unsent.pop().map(|piece| Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.unsent.lock().range.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.unsent.lock().range.len() as u64)
    }
}
