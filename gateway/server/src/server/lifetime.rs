//! Decides when to close an HTTP/1.1 connection that has no request in flight.

use std::future::{pending, poll_fn};
use std::pin::{Pin, pin};
use std::task::{Poll, ready};
use std::time::Duration;

use futures::FutureExt;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::slots::{MIN_IDLE_TIME, Slot, evicted};
use super::stream::{ConnectionState, Phase};
use crate::pace::{Closing, SHUTDOWN_STALL_TIMEOUT};

/// The timeouts and signals that end a connection.
pub(super) struct Lifetime<'a> {
    pub head_timeout: Duration,
    pub idle_timeout: Duration,
    /// `None` for a connection beyond the connection limit.
    pub slot: Option<&'a Slot>,
    pub closing: Closing,
}

impl Lifetime<'_> {
    /// Runs `connection` until it ends or expires. `finish` makes it close after its current request, if any.
    pub(super) async fn run<C: Future<Output = hyper::Result<()>>>(
        &self,
        mut connection: Pin<&mut C>,
        state: &ConnectionState,
        finish: impl Fn(Pin<&mut C>),
    ) -> hyper::Result<()> {
        // Polling a token takes its lock, so each connection has its own.
        let mut shutdown = pin!(self.closing.child_token().cancelled_owned().fuse());
        let mut timed = state.phase();
        let opened = Instant::now();
        let expired = |(phase, requests)| async move {
            if phase == Phase::Head && requests == 0 {
                // The time before the first byte counts too.
                let _ = timeout(self.head_timeout.saturating_sub(opened.elapsed()), self.expired(phase)).await;
            } else {
                self.expired(phase).await;
            }
        };
        let mut expiry = pin!(expired(timed));
        poll_fn(|cx| {
            if shutdown.as_mut().poll(cx).is_ready() {
                finish(connection.as_mut());
            }
            // Poll the connection first, so that a request that has arrived prevents an eviction.
            if let Poll::Ready(result) = connection.as_mut().poll(cx) {
                return Poll::Ready(result);
            }
            let current = state.phase();
            if current != timed {
                timed = current;
                expiry.set(expired(current));
            }
            ready!(expiry.as_mut().poll(cx));
            if current.0 != Phase::Head {
                // Send TLS's closure alert, if that needs no waiting.
                finish(connection.as_mut());
                let _ = connection.as_mut().poll(cx);
            }
            Poll::Ready(Ok(()))
        })
        .await
    }

    /// Returns when a connection that stays in `phase` from now on must be closed.
    pub(super) async fn expired(&self, phase: Phase) {
        match phase {
            Phase::New => self.idle(self.head_timeout).await,
            Phase::Idle => self.idle(self.idle_timeout).await,
            Phase::Head => {
                let stalled_at_shutdown = sleep(SHUTDOWN_STALL_TIMEOUT).then(|()| self.closing.cancelled());
                let _ = timeout(self.head_timeout, stalled_at_shutdown).await;
            }
            // Transfers have their own timeouts.
            Phase::Request | Phase::Closing => pending().await,
        }
    }

    async fn idle(&self, limit: Duration) {
        let since = Instant::now();
        sleep(MIN_IDLE_TIME.min(limit)).await;
        let _ = timeout_at(since + limit, evicted(self.slot, since)).await;
    }
}
