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
use cairn_storage_base::runtime;
use cairn_storage_base::types::{ChunkId, DiskId};
use futures::FutureExt;
use futures::future::BoxFuture;
use hyper::body::{Frame, SizeHint};
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;

use super::chunk_memory::{PeerChunkBudget, PeerChunkReservation};
use super::chunks::with_disk_timeout;
use super::reply::RpcRejection;
use crate::wire::MultiBufferBody;
use crate::wire::protocol::STREAM_WINDOW;

type ReadResult = Result<(MultiBufferBody, PeerChunkReservation), RpcRejection>;

/// A chunk on one of this node's disks.
#[derive(Clone)]
pub(super) struct StoredChunk {
    pub budget: Arc<PeerChunkBudget>,
    pub disk: Arc<dyn DiskService>,
    pub disk_id: DiskId,
    pub id: ChunkId,
}

impl StoredChunk {
    /// Reads `range`, and returns it as a response body.
    pub async fn read_range_as_body(self, range: Range<u32>) -> Result<Body, RpcRejection> {
        let (buffers, reservation) = self.clone().reserve_and_read(range.clone()).await?;
        // One window counts as the connection's buffer, which the connection and stream limits bound.
        if range.len() <= STREAM_WINDOW as usize {
            return Ok(Body::new(buffers));
        }
        let unsent = Arc::new(Mutex::new(UnsentRange { range, buffers: buffers.into_iter(), reservation }));
        // A task, because the body is not polled while its receiver is stalled.
        let monitor =
            AbortOnDropHandle::new(runtime::spawn(free_buffers_when_slow(self.budget.clone(), unsent.clone())));
        Ok(Body::new(LongRangeBody { chunk: self, unsent, reading: None, _monitor: monitor }))
    }

    async fn reserve_and_read(self, range: Range<u32>) -> ReadResult {
        let reservation = self.budget.reserve(self.disk_id, range.len()).await.ok_or_else(RpcRejection::busy)?;
        Ok((MultiBufferBody::new(with_disk_timeout(self.disk.get(self.id, range)).await?), reservation))
    }
}

struct UnsentRange {
    range: Range<u32>,
    /// The start of `range`, as far as it is in memory.
    buffers: std::vec::IntoIter<Bytes>,
    reservation: PeerChunkReservation,
}

impl UnsentRange {
    fn pop_buffer(&mut self) -> Option<Bytes> {
        let buffer = self.buffers.next()?;
        self.range.start += buffer.len() as u32;
        self.reservation.shrink_to(self.range.len());
        Some(buffer)
    }
}

async fn free_buffers_when_slow(budget: Arc<PeerChunkBudget>, unsent: Arc<Mutex<UnsentRange>>) {
    budget.wait_until_slow_and_contended(|| unsent.lock().range.start as usize).await;
    let mut unsent = unsent.lock();
    unsent.buffers = Vec::new().into_iter();
    unsent.reservation.shrink_to(0);
}

/// The response body for a range that is longer than one window.
struct LongRangeBody {
    chunk: StoredChunk,
    unsent: Arc<Mutex<UnsentRange>>,
    reading: Option<BoxFuture<'static, ReadResult>>,
    _monitor: AbortOnDropHandle<()>,
}

impl HttpBody for LongRangeBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let Self { chunk, unsent, reading, .. } = self.get_mut();
        let mut unsent = unsent.lock();
        if unsent.buffers.as_slice().is_empty() && !unsent.range.is_empty() {
            let Range { start, end } = unsent.range;
            let window = start..end.min(start.saturating_add(STREAM_WINDOW));
            let read = ready!(
                reading.get_or_insert_with(|| chunk.clone().reserve_and_read(window).boxed()).poll_unpin(context)
            );
            *reading = None;
            let (buffers, _) = read.map_err(|_| io::Error::other("failed to read the rest of the chunk"))?;
            unsent.buffers = buffers.into_iter();
        }
        Poll::Ready(unsent.pop_buffer().map(|buffer| Ok(Frame::data(buffer))))
    }

    fn is_end_stream(&self) -> bool {
        self.unsent.lock().range.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.unsent.lock().range.len() as u64)
    }
}
