//! Request body wrapper. Counts bytes, enforces a minimum transfer rate, and takes the body back from an operation that
//! did not finish reading it, so that the remainder can be drained before the connection is reused or closed.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use cairn_gateway_protocol::body::TooSlow;
use cairn_storage_base::request_context::{Phase, Timer};
use http::{HeaderValue, Version, header};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use parking_lot::Mutex;

use super::around::Inner;
use crate::exchange::{BodyState, Exchange};
use crate::pace::{Pace, SHUTDOWN_STALL_TIMEOUT};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Maximum number of unread body bytes that are drained before responding, to keep the connection reusable. A larger
/// remainder is drained after the response, and the connection is closed.
pub(crate) const DRAIN_LIMIT: u64 = 1 << 20;

/// Maximum number of bytes drained after the response if the body's length is unknown: S3's limit for one upload.
pub(crate) const MAX_BODY: u64 = 5 << 30;

/// Timeout for draining a body before the response.
const DRAIN_TIME: Duration = Duration::from_secs(3);

/// The request body as an operation reads it.
pub(crate) struct Inbound<B: Body + Unpin> {
    inner: Option<B>,
    body_handle: BodyHandle<B>,
    pace: Pace,
    /// Set while the reader waits for the client.
    waiting: Option<Timer>,
}

/// The middleware's handle to an [`Inbound`] body. The handle gets the body back when the operation drops the body.
pub(crate) struct BodyHandle<B>(Arc<Shared<B>>);

struct Shared<B> {
    returned: Mutex<Option<B>>,
    polled: AtomicBool,
    timed_out: AtomicBool,
    received: AtomicU64,
}

/// The layer that wraps a request's body in an [`Inbound`], and drains what the handler leaves unread.
pub(super) fn pace_and_drain<S: Inner>(
    exchange: Exchange,
    mut request: Request,
    inner: &mut S,
) -> impl Future<Output = Response> + use<S> {
    let expects_continue = request.headers().get(header::EXPECT).is_some_and(|value| !value.is_empty());
    let has_body = !request.body().is_end_stream();
    // hyper sends no `100 Continue` for an empty body. The AWS CLI would then take this response's status for that of
    // its next upload on the connection, and hang until its timeout.
    let mut must_close = expects_continue && !has_body && request.version() == Version::HTTP_11;
    let upload = has_body.then(|| {
        let limits = &exchange.server.hooks.limits;
        let pace = Pace::new(limits.min_rate, limits.read_window)
            .with_shutdown(exchange.server.closing.clone(), SHUTDOWN_STALL_TIMEOUT);
        let (inbound, handle) = Inbound::new(std::mem::take(request.body_mut()), pace);
        *request.body_mut() = axum::body::Body::new(inbound);
        Upload { exchange, handle }
    });
    let response = inner.call(request);
    async move {
        let Ok(mut response) = response.await;
        if let Some(upload) = &upload {
            let body_state = upload.handle.settle(expects_continue).await;
            upload.exchange.facts().body_state = body_state;
            must_close |= body_state != BodyState::Finished;
        }
        if must_close {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}

/// Records the bytes that were read of a body when dropped, so also if the request is cancelled.
struct Upload {
    exchange: Exchange,
    handle: BodyHandle<axum::body::Body>,
}

impl Drop for Upload {
    fn drop(&mut self) {
        self.exchange.facts().received = self.handle.received();
    }
}

impl<B: Body<Data = Bytes> + Unpin> Inbound<B> {
    pub(crate) fn new(body: B, pace: Pace) -> (Self, BodyHandle<B>) {
        let shared = Shared {
            returned: Mutex::new(None),
            polled: AtomicBool::new(false),
            timed_out: AtomicBool::new(false),
            received: AtomicU64::new(0),
        };
        let body_handle = BodyHandle(Arc::new(shared));
        (Self { inner: Some(body), body_handle: BodyHandle(body_handle.0.clone()), pace, waiting: None }, body_handle)
    }
}

impl<B: Body + Unpin> Drop for Inbound<B> {
    fn drop(&mut self) {
        *self.body_handle.0.returned.lock() = self.inner.take();
    }
}

impl<B: Body<Data = Bytes, Error: Into<BoxError>> + Unpin> Body for Inbound<B> {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = self.get_mut();
        let Some(inner) = this.inner.as_mut() else {
            return Poll::Ready(None);
        };
        let polled = Pin::new(inner).poll_frame(cx);
        this.body_handle.0.polled.store(true, Ordering::Relaxed);
        let Poll::Ready(frame) = polled else {
            this.waiting.get_or_insert_with(|| Timer::start(Phase::Client));
            ready!(this.pace.poll_wait(cx));
            this.body_handle.0.timed_out.store(true, Ordering::Relaxed);
            return Poll::Ready(Some(Err(TooSlow.into())));
        };
        this.waiting = None;
        let len = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref()).map_or(0, Bytes::len);
        this.body_handle.0.received.fetch_add(len as u64, Ordering::Relaxed);
        this.pace.moved(len);
        Poll::Ready(frame.map(|frame| frame.map_err(Into::into)))
    }

    fn is_end_stream(&self) -> bool {
        self.inner.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.as_ref().map(Body::size_hint).unwrap_or_default()
    }
}

impl<B: Body<Data = Bytes> + Unpin> BodyHandle<B> {
    /// Returns the number of bytes that the operation has read.
    pub(crate) fn received(&self) -> u64 {
        self.0.received.load(Ordering::Relaxed)
    }

    /// Drains the rest of the body after the operation, if the rest is small. Never sends `100 Continue` to a client
    /// that is waiting for it.
    pub(crate) async fn settle(&self, expects_continue: bool) -> BodyState {
        self.settle_within(expects_continue, DRAIN_TIME).await
    }

    async fn settle_within(&self, expects_continue: bool, time: Duration) -> BodyState {
        // The body has not been returned if a task spawned by the operation is still reading it.
        let Some(mut body) = self.0.returned.lock().take() else {
            return BodyState::Unread(MAX_BODY);
        };
        if body.is_end_stream() {
            return BodyState::Finished;
        }
        let rest = |body: &B| BodyState::Unread(body.size_hint().upper().unwrap_or(MAX_BODY).min(MAX_BODY));
        if expects_continue && !self.0.polled.load(Ordering::Relaxed) {
            return BodyState::NotBegun;
        }
        if body.size_hint().lower() > DRAIN_LIMIT || self.0.timed_out.load(Ordering::Relaxed) {
            return rest(&body);
        }
        let _timer = Timer::start(Phase::Client);
        match tokio::time::timeout(time, drain(&mut body)).await {
            Ok(true) => BodyState::Finished,
            Ok(false) | Err(_) => rest(&body),
        }
    }
}

/// Discards up to [`DRAIN_LIMIT`] bytes and returns whether the body ended.
async fn drain(body: &mut (impl Body<Data = Bytes> + Unpin)) -> bool {
    let mut left = DRAIN_LIMIT;
    while let Some(frame) = body.frame().await {
        let Ok(frame) = frame else { return false };
        let len = frame.data_ref().map_or(0, |data| data.len() as u64);
        match left.checked_sub(len) {
            Some(rest) => left = rest,
            None => return false,
        }
    }
    true
}

#[cfg(test)]
mod tests {

    use http_body_util::{Full, StreamBody};

    use super::*;

    fn body(len: usize) -> Full<Bytes> {
        Full::new(Bytes::from(vec![0; len]))
    }

    fn inbound<B: Body<Data = Bytes> + Unpin>(body: B) -> (Inbound<B>, BodyHandle<B>) {
        Inbound::new(body, Pace::new(1_000, Duration::from_secs(60)))
    }

    #[tokio::test]
    async fn a_body_that_was_read_is_counted_and_finished() {
        let (mut body, body_handle) = inbound(body(10));
        while body.frame().await.is_some() {}
        drop(body);
        assert_eq!((body_handle.received(), body_handle.settle(false).await), (10, BodyState::Finished));
    }

    #[tokio::test]
    async fn a_small_remainder_is_drained_and_a_large_one_is_not() {
        let (unread, body_handle) = inbound(body(1 << 20));
        drop(unread);
        assert_eq!((body_handle.settle(false).await, body_handle.received()), (BodyState::Finished, 0));
        let (unread, body_handle) = inbound(body((1 << 20) + 1));
        drop(unread);
        assert_eq!(body_handle.settle(false).await, BodyState::Unread((1 << 20) + 1));
    }

    #[tokio::test]
    async fn a_body_of_unknown_length_is_drained_up_to_the_limit() {
        let pieces = futures::stream::repeat_with(|| Ok::<_, hyper::Error>(Frame::data(Bytes::from(vec![0; 1 << 16]))));
        let (unread, body_handle) = inbound(StreamBody::new(Box::pin(pieces)));
        drop(unread);
        assert_eq!(body_handle.settle(false).await, BodyState::Unread(MAX_BODY));
    }

    #[tokio::test]
    async fn an_unread_body_does_not_trigger_100_continue() {
        let (unread, body_handle) = inbound(body(10));
        drop(unread);
        assert_eq!(body_handle.settle(true).await, BodyState::NotBegun);
    }

    #[tokio::test]
    async fn a_silent_client_is_not_waited_for() {
        let silent = StreamBody::new(futures::stream::pending::<Result<Frame<Bytes>, hyper::Error>>());
        let (unread, body_handle) = inbound(silent);
        drop(unread);
        assert_eq!(body_handle.settle_within(false, Duration::from_millis(10)).await, BodyState::Unread(MAX_BODY));
    }
    #[tokio::test(start_paused = true)]
    async fn a_body_below_the_minimum_rate_fails() {
        let pieces = futures::stream::unfold((), |()| async {
            tokio::time::sleep(Duration::from_secs(10)).await;
            Some((Ok::<_, hyper::Error>(Frame::data(Bytes::from_static(&[0; 100]))), ()))
        });
        let (mut body, _home) = inbound(StreamBody::new(Box::pin(pieces)));
        let began = tokio::time::Instant::now();
        let error = loop {
            if let Err(error) = body.frame().await.unwrap() {
                break error;
            }
        };
        assert!(error.is::<TooSlow>());
        assert!((60..80).contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
    }
}
