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
use cairn_gateway_protocol::body::BodyTooSlow;
use cairn_storage_base::request_context::{PhaseTimer, WaitPhase};
use http::{HeaderValue, Version, header};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use parking_lot::Mutex;

use super::around::InnerService;
use crate::exchange::{BodyState, Exchange};
use crate::pace::{MinRateTimer, SHUTDOWN_STALL_TIMEOUT};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Maximum number of unread body bytes that are drained before responding, to keep the connection reusable. A larger
/// remainder is drained after the response, and the connection is closed.
pub(crate) const MAX_EARLY_DRAIN_LEN: u64 = 1 << 20;

/// Maximum number of bytes drained after the response if the body's length is unknown: S3's limit for one upload.
pub(crate) const MAX_DRAIN_LEN: u64 = 5 << 30;

/// Timeout for draining a body before the response.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

/// The request body as an operation reads it.
pub(crate) struct InboundBody<B: Body + Unpin> {
    inner: Option<B>,
    body_handle: InboundBodyHandle<B>,
    pace: MinRateTimer,
    /// Set while the reader waits for the client.
    client_wait_timer: Option<PhaseTimer>,
}

/// The middleware's handle to an [`InboundBody`] body. The handle gets the body back when the operation drops the body.
pub(crate) struct InboundBodyHandle<B>(Arc<InboundState<B>>);

struct InboundState<B> {
    returned_body: Mutex<Option<B>>,
    was_polled: AtomicBool,
    timed_out: AtomicBool,
    received: AtomicU64,
}

/// The layer that wraps a request's body in an [`InboundBody`], and drains what the handler leaves unread.
pub(super) fn pace_and_drain<S: InnerService>(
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
        let pace = MinRateTimer::new(limits.min_rate, limits.read_window)
            .with_shutdown_stall_limit(exchange.server.shutdown_token.clone(), SHUTDOWN_STALL_TIMEOUT);
        let (inbound, handle) = InboundBody::new(std::mem::take(request.body_mut()), pace);
        *request.body_mut() = axum::body::Body::new(inbound);
        ReceivedBytesGuard { exchange, handle }
    });
    let response = inner.call(request);
    async move {
        let Ok(mut response) = response.await;
        if let Some(upload) = &upload {
            let body_state = upload.handle.drain_remainder_if_small(expects_continue).await;
            upload.exchange.lock_facts().body_state = body_state;
            must_close |= body_state != BodyState::Finished;
        }
        if must_close {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}

/// Records the bytes that were read of a body when dropped, so also if the request is cancelled.
struct ReceivedBytesGuard {
    exchange: Exchange,
    handle: InboundBodyHandle<axum::body::Body>,
}

impl Drop for ReceivedBytesGuard {
    fn drop(&mut self) {
        self.exchange.lock_facts().received_bytes = self.handle.received_bytes();
    }
}

impl<B: Body<Data = Bytes> + Unpin> InboundBody<B> {
    pub(crate) fn new(body: B, pace: MinRateTimer) -> (Self, InboundBodyHandle<B>) {
        let shared = InboundState {
            returned_body: Mutex::new(None),
            was_polled: AtomicBool::new(false),
            timed_out: AtomicBool::new(false),
            received: AtomicU64::new(0),
        };
        let body_handle = InboundBodyHandle(Arc::new(shared));
        (
            Self {
                inner: Some(body),
                body_handle: InboundBodyHandle(body_handle.0.clone()),
                pace,
                client_wait_timer: None,
            },
            body_handle,
        )
    }
}

impl<B: Body + Unpin> Drop for InboundBody<B> {
    fn drop(&mut self) {
        *self.body_handle.0.returned_body.lock() = self.inner.take();
    }
}

impl<B: Body<Data = Bytes, Error: Into<BoxError>> + Unpin> Body for InboundBody<B> {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = self.get_mut();
        let Some(inner) = this.inner.as_mut() else {
            return Poll::Ready(None);
        };
        let polled = Pin::new(inner).poll_frame(cx);
        this.body_handle.0.was_polled.store(true, Ordering::Relaxed);
        let Poll::Ready(frame) = polled else {
            this.client_wait_timer.get_or_insert_with(|| PhaseTimer::start(WaitPhase::Client));
            ready!(this.pace.poll_timeout(cx));
            this.body_handle.0.timed_out.store(true, Ordering::Relaxed);
            return Poll::Ready(Some(Err(BodyTooSlow.into())));
        };
        this.client_wait_timer = None;
        let len = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref()).map_or(0, Bytes::len);
        this.body_handle.0.received.fetch_add(len as u64, Ordering::Relaxed);
        this.pace.record_transfer(len);
        Poll::Ready(frame.map(|frame| frame.map_err(Into::into)))
    }

    fn is_end_stream(&self) -> bool {
        self.inner.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.as_ref().map(Body::size_hint).unwrap_or_default()
    }
}

impl<B: Body<Data = Bytes> + Unpin> InboundBodyHandle<B> {
    /// Returns the number of bytes that the operation has read.
    pub(crate) fn received_bytes(&self) -> u64 {
        self.0.received.load(Ordering::Relaxed)
    }

    /// Drains the rest of the body after the operation, if the rest is small. Never sends `100 Continue` to a client
    /// that is waiting for it.
    pub(crate) async fn drain_remainder_if_small(&self, expects_continue: bool) -> BodyState {
        self.drain_remainder_within(expects_continue, DRAIN_TIMEOUT).await
    }

    async fn drain_remainder_within(&self, expects_continue: bool, timeout: Duration) -> BodyState {
        // The body has not been returned if a task spawned by the operation is still reading it.
        let Some(mut body) = self.0.returned_body.lock().take() else {
            return BodyState::Unread(MAX_DRAIN_LEN);
        };
        if body.is_end_stream() {
            return BodyState::Finished;
        }
        let unread_state =
            |body: &B| BodyState::Unread(body.size_hint().upper().unwrap_or(MAX_DRAIN_LEN).min(MAX_DRAIN_LEN));
        if expects_continue && !self.0.was_polled.load(Ordering::Relaxed) {
            return BodyState::NotBegun;
        }
        if body.size_hint().lower() > MAX_EARLY_DRAIN_LEN || self.0.timed_out.load(Ordering::Relaxed) {
            return unread_state(&body);
        }
        let _timer = PhaseTimer::start(WaitPhase::Client);
        match tokio::time::timeout(timeout, discard_up_to_limit(&mut body)).await {
            Ok(true) => BodyState::Finished,
            Ok(false) | Err(_) => unread_state(&body),
        }
    }
}

/// Discards up to [`MAX_EARLY_DRAIN_LEN`] bytes and returns whether the body ended.
async fn discard_up_to_limit(body: &mut (impl Body<Data = Bytes> + Unpin)) -> bool {
    let mut remaining = MAX_EARLY_DRAIN_LEN;
    while let Some(frame) = body.frame().await {
        let Ok(frame) = frame else { return false };
        let len = frame.data_ref().map_or(0, |data| data.len() as u64);
        match remaining.checked_sub(len) {
            Some(rest) => remaining = rest,
            None => return false,
        }
    }
    true
}

#[cfg(test)]
mod tests {

    use http_body_util::{Full, StreamBody};

    use super::*;

    fn zero_body(len: usize) -> Full<Bytes> {
        Full::new(Bytes::from(vec![0; len]))
    }

    fn wrap_inbound<B: Body<Data = Bytes> + Unpin>(body: B) -> (InboundBody<B>, InboundBodyHandle<B>) {
        InboundBody::new(body, MinRateTimer::new(1_000, Duration::from_secs(60)))
    }

    #[tokio::test]
    async fn a_body_that_was_read_is_counted_and_finished() {
        let (mut body, body_handle) = wrap_inbound(zero_body(10));
        while body.frame().await.is_some() {}
        drop(body);
        assert_eq!(
            (body_handle.received_bytes(), body_handle.drain_remainder_if_small(false).await),
            (10, BodyState::Finished)
        );
    }

    #[tokio::test]
    async fn a_small_remainder_is_drained_and_a_large_one_is_not() {
        let (unread, body_handle) = wrap_inbound(zero_body(1 << 20));
        drop(unread);
        assert_eq!(
            (body_handle.drain_remainder_if_small(false).await, body_handle.received_bytes()),
            (BodyState::Finished, 0)
        );
        let (unread, body_handle) = wrap_inbound(zero_body((1 << 20) + 1));
        drop(unread);
        assert_eq!(body_handle.drain_remainder_if_small(false).await, BodyState::Unread((1 << 20) + 1));
    }

    #[tokio::test]
    async fn a_body_of_unknown_length_is_drained_up_to_the_limit() {
        let frames = futures::stream::repeat_with(|| Ok::<_, hyper::Error>(Frame::data(Bytes::from(vec![0; 1 << 16]))));
        let (unread, body_handle) = wrap_inbound(StreamBody::new(Box::pin(frames)));
        drop(unread);
        assert_eq!(body_handle.drain_remainder_if_small(false).await, BodyState::Unread(MAX_DRAIN_LEN));
    }

    #[tokio::test]
    async fn an_unread_body_does_not_trigger_100_continue() {
        let (unread, body_handle) = wrap_inbound(zero_body(10));
        drop(unread);
        assert_eq!(body_handle.drain_remainder_if_small(true).await, BodyState::NotBegun);
    }

    #[tokio::test]
    async fn a_silent_client_is_not_waited_for() {
        let silent = StreamBody::new(futures::stream::pending::<Result<Frame<Bytes>, hyper::Error>>());
        let (unread, body_handle) = wrap_inbound(silent);
        drop(unread);
        assert_eq!(
            body_handle.drain_remainder_within(false, Duration::from_millis(10)).await,
            BodyState::Unread(MAX_DRAIN_LEN)
        );
    }
    #[tokio::test(start_paused = true)]
    async fn a_body_below_the_minimum_rate_fails() {
        let frames = futures::stream::unfold((), |()| async {
            tokio::time::sleep(Duration::from_secs(10)).await;
            Some((Ok::<_, hyper::Error>(Frame::data(Bytes::from_static(&[0; 100]))), ()))
        });
        let (mut body, _handle) = wrap_inbound(StreamBody::new(Box::pin(frames)));
        let started = tokio::time::Instant::now();
        let error = loop {
            if let Err(error) = body.frame().await.unwrap() {
                break error;
            }
        };
        assert!(error.is::<BodyTooSlow>());
        assert!((60..80).contains(&started.elapsed().as_secs()), "{:?}", started.elapsed());
    }
}
