//! Decides when to close an HTTP/1.1 connection that has no request in flight.

use std::future::{pending, poll_fn};
use std::pin::{Pin, pin};
use std::task::{Poll, ready};
use std::time::Duration;

use futures::FutureExt;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::slots::{ConnectionSlot, MIN_IDLE_TIME, offer_slot_until_evicted};
use super::stream::{ConnectionPhase, ConnectionState};
use crate::pace::{SHUTDOWN_STALL_TIMEOUT, ShutdownToken};

/// The timeouts and signals that end a connection.
pub(super) struct ConnectionLifetime<'a> {
    pub head_timeout: Duration,
    pub idle_timeout: Duration,
    /// `None` for a connection beyond the connection limit.
    pub slot: Option<&'a ConnectionSlot>,
    pub shutdown_token: ShutdownToken,
}

impl ConnectionLifetime<'_> {
    /// Runs `connection` until it ends or expires. `finish` makes it close after its current request, if any.
    pub(super) async fn run_until_expired<C: Future<Output = hyper::Result<()>>>(
        &self,
        mut connection: Pin<&mut C>,
        state: &ConnectionState,
        finish: impl Fn(Pin<&mut C>),
    ) -> hyper::Result<()> {
        // Polling a token takes its lock, so each connection has its own.
        let mut shutdown = pin!(self.shutdown_token.child_token().cancelled_owned().fuse());
        let mut timed_phase = state.phase_and_request_count();
        let opened = Instant::now();
        let expiry_for = |(phase, requests)| async move {
            if phase == ConnectionPhase::Head && requests == 0 {
                // The time before the first byte counts too.
                let _ = timeout(self.head_timeout.saturating_sub(opened.elapsed()), self.wait_for_expiry(phase)).await;
            } else {
                self.wait_for_expiry(phase).await;
            }
        };
        let mut expiry = pin!(expiry_for(timed_phase));
        poll_fn(|cx| {
            if shutdown.as_mut().poll(cx).is_ready() {
                finish(connection.as_mut());
            }
            // Poll the connection first, so that a request that has arrived prevents an eviction.
            if let Poll::Ready(result) = connection.as_mut().poll(cx) {
                return Poll::Ready(result);
            }
            let current = state.phase_and_request_count();
            if current != timed_phase {
                timed_phase = current;
                expiry.set(expiry_for(current));
            }
            ready!(expiry.as_mut().poll(cx));
            if current.0 != ConnectionPhase::Head {
                // Send TLS's closure alert, if that needs no waiting.
                finish(connection.as_mut());
                let _ = connection.as_mut().poll(cx);
            }
            Poll::Ready(Ok(()))
        })
        .await
    }

    /// Returns when a connection that stays in `phase` from now on must be closed.
    pub(super) async fn wait_for_expiry(&self, phase: ConnectionPhase) {
        match phase {
            ConnectionPhase::New => self.wait_for_idle_expiry(self.head_timeout).await,
            ConnectionPhase::Idle => self.wait_for_idle_expiry(self.idle_timeout).await,
            ConnectionPhase::Head => {
                let stalled_at_shutdown = sleep(SHUTDOWN_STALL_TIMEOUT).then(|()| self.shutdown_token.cancelled());
                let _ = timeout(self.head_timeout, stalled_at_shutdown).await;
            }
            // Transfers have their own timeouts.
            ConnectionPhase::Request | ConnectionPhase::Closing => pending().await,
        }
    }

    async fn wait_for_idle_expiry(&self, limit: Duration) {
        let since = Instant::now();
        sleep(MIN_IDLE_TIME.min(limit)).await;
        let _ = timeout_at(since + limit, offer_slot_until_evicted(self.slot, since)).await;
    }
}
