//! The request body of an HTTP/2 stream.
//!
//! Frames are copied out of h2 as they arrive. A frame left in h2 keeps its whole read buffer alive, so short frames
//! interleaved with junk could pin many times the window size in memory.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use h2::{FlowControl, Reason, RecvStream};
use http::{Request, header};
use http_body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::pace::{MinRateTimer, ShutdownToken};
use crate::server::stream::{LINGER_STALL_TIMEOUT, MAX_LINGER_TIME, SHUTDOWN_LINGER_TIMEOUT};

/// Small frames are merged into blocks of at least this many bytes.
const BLOCK_BYTES: usize = 4 << 10;

/// Returns the body's length in bytes, if the request headers determine it.
pub(super) fn body_length(request: &Request<RecvStream>) -> Option<u64> {
    let announced = request.headers().get(header::CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
    announced.or_else(|| request.body().is_end_stream().then_some(0))
}

/// Data that has been received but not yet read. Bounded by the stream's flow-control window.
#[derive(Default)]
struct ReceivedData {
    blocks: VecDeque<Vec<u8>>,
    end: Option<Result<(), Reason>>,
    reader: Option<Waker>,
    /// Whether the reader has been dropped, so that further data is discarded.
    is_reader_dropped: bool,
}

/// The body as an operation reads it. Reading releases flow-control capacity.
pub(in crate::server) struct Http2RequestBody {
    inbox: Arc<Mutex<ReceivedData>>,
    window: FlowControl,
    /// Bytes remaining, if the length is known.
    remaining: Option<u64>,
    first_read: Option<oneshot::Sender<()>>,
}

/// Moves frames from h2 to the [`Http2RequestBody`].
pub(super) struct FrameReceiver {
    inbox: Arc<Mutex<ReceivedData>>,
    stream: RecvStream,
}

/// Splits a stream into the body that the operation reads and the [`FrameReceiver`] that fills it. `first_read` fires when
/// the body is first polled.
pub(super) fn split_body(
    mut stream: RecvStream,
    length: Option<u64>,
    first_read: oneshot::Sender<()>,
) -> (Http2RequestBody, FrameReceiver) {
    let inbox =
        Arc::new(Mutex::new(ReceivedData { end: stream.is_end_stream().then_some(Ok(())), ..ReceivedData::default() }));
    let window = stream.flow_control().clone();
    (
        Http2RequestBody { inbox: inbox.clone(), window, remaining: length, first_read: Some(first_read) },
        FrameReceiver { inbox, stream },
    )
}

impl FrameReceiver {
    /// Returns whether the client has more to send.
    pub(super) fn is_open(&self) -> bool {
        self.inbox.lock().end.is_none()
    }

    /// Receives one frame and returns its length, or `None` at the end of the stream.
    fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<Option<usize>> {
        let mut inbox = self.inbox.lock();
        if inbox.end.is_some() {
            return Poll::Ready(None);
        }
        let frame = ready!(self.stream.poll_data(cx));
        match &frame {
            Some(Ok(data)) if inbox.is_reader_dropped => drop(self.stream.flow_control().release_capacity(data.len())),
            Some(Ok(data)) => match inbox.blocks.back_mut() {
                Some(block) if block.len() < BLOCK_BYTES => block.extend_from_slice(data),
                _ if data.is_empty() => {}
                _ => inbox.blocks.push_back(data.to_vec()),
            },
            Some(Err(error)) => inbox.end = Some(Err(error.reason().unwrap_or(Reason::CANCEL))),
            None => inbox.end = Some(Ok(())),
        }
        if let Some(reader) = inbox.reader.take() {
            reader.wake();
        }
        Poll::Ready(frame.and_then(Result::ok).map(|data| data.len()))
    }

    /// Runs `work` while receiving the request body's frames.
    pub(super) async fn receive_during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        poll_fn(|cx| {
            while let Poll::Ready(Some(_)) = self.poll_receive(cx) {}
            work.as_mut().poll(cx)
        })
        .await
    }

    /// Keeps receiving the request body after the response was sent, for clients that read the response only after
    /// finishing their upload. Stops if the client falls below `min_rate` bytes per second.
    pub(super) async fn drain_after_response(mut self, min_rate: u64, shutdown_token: ShutdownToken) {
        let mut pace = MinRateTimer::new(min_rate, LINGER_STALL_TIMEOUT)
            .with_shutdown_stall_limit(shutdown_token, SHUTDOWN_LINGER_TIMEOUT);
        let rest = poll_fn(|cx| {
            loop {
                match self.poll_receive(cx) {
                    Poll::Ready(Some(bytes)) => pace.record_transfer(bytes),
                    Poll::Ready(None) => return Poll::Ready(()),
                    Poll::Pending => return pace.poll_timeout(cx),
                }
            }
        });
        let _ = timeout(MAX_LINGER_TIME, rest).await;
    }
}

impl Body for Http2RequestBody {
    type Data = Bytes;
    type Error = h2::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        let this = self.get_mut();
        if let Some(first_read) = this.first_read.take() {
            let _ = first_read.send(());
        }
        let mut inbox = this.inbox.lock();
        Poll::Ready(match (inbox.blocks.pop_front(), inbox.end) {
            (Some(block), _) => {
                let _ = this.window.release_capacity(block.len());
                this.remaining = this.remaining.map(|remaining| remaining.saturating_sub(block.len() as u64));
                Some(Ok(Frame::data(block.into())))
            }
            // Trailers ended the body before its declared length.
            (None, Some(Ok(()))) if this.remaining.is_some_and(|remaining| remaining > 0) => {
                Some(Err(Reason::PROTOCOL_ERROR.into()))
            }
            (None, Some(Ok(()))) => None,
            (None, Some(Err(reason))) => Some(Err(reason.into())),
            (None, None) => {
                inbox.reader = Some(cx.waker().clone());
                return Poll::Pending;
            }
        })
    }

    fn is_end_stream(&self) -> bool {
        self.remaining == Some(0)
    }

    fn size_hint(&self) -> SizeHint {
        self.remaining.map(SizeHint::with_exact).unwrap_or_default()
    }
}

impl Drop for Http2RequestBody {
    fn drop(&mut self) {
        let mut inbox = self.inbox.lock();
        inbox.is_reader_dropped = true;
        for block in inbox.blocks.drain(..) {
            let _ = self.window.release_capacity(block.len());
        }
    }
}
