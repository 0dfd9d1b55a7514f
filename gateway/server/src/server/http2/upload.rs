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

use crate::pace::{Closing, Pace};
use crate::server::stream::{LINGER_STALL_TIMEOUT, LINGER_TIME, SHUTDOWN_LINGER_TIMEOUT};

/// Small frames are merged into blocks of at least this many bytes.
const BLOCK_BYTES: usize = 4 << 10;

/// Returns the body's length in bytes, if the request headers determine it.
pub(super) fn length(request: &Request<RecvStream>) -> Option<u64> {
    let announced = request.headers().get(header::CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
    announced.or_else(|| request.body().is_end_stream().then_some(0))
}

/// Data that has been received but not yet read. Bounded by the stream's flow-control window.
#[derive(Default)]
struct Inbox {
    blocks: VecDeque<Vec<u8>>,
    end: Option<Result<(), Reason>>,
    reader: Option<Waker>,
    /// Whether the reader has been dropped, so that further data is discarded.
    is_unwanted: bool,
}

/// The body as an operation reads it. Reading releases flow-control capacity.
pub(in crate::server) struct Upload {
    inbox: Arc<Mutex<Inbox>>,
    window: FlowControl,
    /// Bytes remaining, if the length is known.
    left: Option<u64>,
    first_read: Option<oneshot::Sender<()>>,
}

/// Moves frames from h2 to the [`Upload`].
pub(super) struct Receiver {
    inbox: Arc<Mutex<Inbox>>,
    stream: RecvStream,
}

/// Splits a stream into the body that the operation reads and the [`Receiver`] that fills it. `first_read` fires when
/// the body is first polled.
pub(super) fn split(
    mut stream: RecvStream,
    length: Option<u64>,
    first_read: oneshot::Sender<()>,
) -> (Upload, Receiver) {
    let inbox = Arc::new(Mutex::new(Inbox { end: stream.is_end_stream().then_some(Ok(())), ..Inbox::default() }));
    let window = stream.flow_control().clone();
    (Upload { inbox: inbox.clone(), window, left: length, first_read: Some(first_read) }, Receiver { inbox, stream })
}

impl Receiver {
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
            Some(Ok(data)) if inbox.is_unwanted => drop(self.stream.flow_control().release_capacity(data.len())),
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
    pub(super) async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        poll_fn(|cx| {
            while let Poll::Ready(Some(_)) = self.poll_receive(cx) {}
            work.as_mut().poll(cx)
        })
        .await
    }

    /// Keeps receiving the request body after the response was sent, for clients that read the response only after
    /// finishing their upload. Stops if the client falls below `min_rate` bytes per second.
    pub(super) async fn linger(mut self, min_rate: u64, closing: Closing) {
        let mut pace = Pace::new(min_rate, LINGER_STALL_TIMEOUT).with_shutdown(closing, SHUTDOWN_LINGER_TIMEOUT);
        let rest = poll_fn(|cx| {
            loop {
                match self.poll_receive(cx) {
                    Poll::Ready(Some(bytes)) => pace.moved(bytes),
                    Poll::Ready(None) => return Poll::Ready(()),
                    Poll::Pending => return pace.poll_wait(cx),
                }
            }
        });
        let _ = timeout(LINGER_TIME, rest).await;
    }
}

impl Body for Upload {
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
                this.left = this.left.map(|left| left.saturating_sub(block.len() as u64));
                Some(Ok(Frame::data(block.into())))
            }
            // Trailers ended the body before its declared length.
            (None, Some(Ok(()))) if this.left.is_some_and(|left| left > 0) => Some(Err(Reason::PROTOCOL_ERROR.into())),
            (None, Some(Ok(()))) => None,
            (None, Some(Err(reason))) => Some(Err(reason.into())),
            (None, None) => {
                inbox.reader = Some(cx.waker().clone());
                return Poll::Pending;
            }
        })
    }

    fn is_end_stream(&self) -> bool {
        self.left == Some(0)
    }

    fn size_hint(&self) -> SizeHint {
        self.left.map(SizeHint::with_exact).unwrap_or_default()
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        let mut inbox = self.inbox.lock();
        inbox.is_unwanted = true;
        for block in inbox.blocks.drain(..) {
            let _ = self.window.release_capacity(block.len());
        }
    }
}
