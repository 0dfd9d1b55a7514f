//! Enforces a minimum client transfer rate, averaged over a window. Only time spent waiting for the client counts.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

/// How long a transfer may stall once the server is shutting down, including the time before the signal. TCP reports a
/// slow reader's progress in steps of up to 200 KiB, which take 4 s at 50 KiB/s.
pub(crate) const SHUTDOWN_STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Cancelled when the server shuts down. Cloning the token itself would take a lock that all requests share.
pub(crate) type Closing = Arc<CancellationToken>;

/// The time that a client may still keep the server waiting. It starts at the length of the averaging window, shrinks
/// during each wait, and is refilled by transferred bytes.
pub(crate) struct Pace {
    /// Minimum rate in bytes per second. With 0, one byte per averaging window is enough.
    rate: u64,
    window: Duration,
    left: Duration,
    /// When the current wait started.
    since: Option<Instant>,
    timer: Option<Pin<Box<Sleep>>>,
    /// The shutdown signal, and the longest wait after it.
    shutdown: Option<(Closing, Duration)>,
    /// Waits for the signal. Set while the current wait is too long for a shutdown.
    stalled: Option<Pin<Box<WaitForCancellationFutureOwned>>>,
}

impl Pace {
    pub(crate) fn new(rate: u64, window: Duration) -> Self {
        Self { rate, window, left: window, since: None, timer: None, shutdown: None, stalled: None }
    }

    /// Also ends a wait that has lasted `max_stall`, once `closing` is cancelled.
    pub(crate) fn with_shutdown(self, closing: Closing, max_stall: Duration) -> Self {
        Self { shutdown: Some((closing, max_stall)), ..self }
    }

    /// Called when no data could be read or written. Becomes ready when the client has used up its allowed waiting
    /// time; the caller should then fail the transfer.
    pub(crate) fn poll_wait(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.since.is_none() {
            let now = Instant::now();
            self.since = Some(now);
            let until = now + self.shutdown.as_ref().map_or(self.left, |(_, max_stall)| self.left.min(*max_stall));
            match &mut self.timer {
                Some(timer) => timer.as_mut().reset(until),
                None => self.timer = Some(Box::pin(sleep_until(until))),
            }
        }
        let (Some(timer), Some(since)) = (&mut self.timer, self.since) else { return Poll::Pending };
        if let (Some((closing, _)), None) = (&self.shutdown, &self.stalled) {
            ready!(timer.as_mut().poll(cx));
            timer.as_mut().reset(since + self.left);
            self.stalled = Some(Box::pin(CancellationToken::clone(closing).cancelled_owned()));
        }
        if self.stalled.as_mut().is_some_and(|signal| signal.as_mut().poll(cx).is_ready()) {
            return Poll::Ready(());
        }
        timer.as_mut().poll(cx)
    }

    /// Records that `bytes` were transferred.
    pub(crate) fn moved(&mut self, bytes: usize) {
        if let Some(since) = self.since.take() {
            self.left = self.left.saturating_sub(since.elapsed());
            self.stalled = None;
        }
        if self.left == self.window {
            return;
        }
        let earned = match (bytes, self.rate) {
            (0, _) => Duration::ZERO,
            (_, 0) => self.window,
            (bytes, rate) => Duration::from_secs_f64(bytes as f64 / rate as f64),
        };
        self.left = self.left.saturating_add(earned).min(self.window);
    }
}

#[cfg(test)]
mod tests {

    use std::future::poll_fn;

    use tokio::time::{sleep, timeout};

    use super::*;

    const WINDOW: Duration = Duration::from_secs(60);

    /// Returns how long a client that sends `bytes` every `each` seconds is tolerated, up to an hour.
    async fn tolerated(rate: u64, bytes: usize, each: u64) -> Duration {
        let mut pace = Pace::new(rate, WINDOW);
        let began = Instant::now();
        while began.elapsed() < Duration::from_secs(3_600) {
            if timeout(Duration::from_secs(each), poll_fn(|cx| pace.poll_wait(cx))).await.is_ok() {
                break;
            }
            pace.moved(bytes);
        }
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_below_the_minimum_rate_times_out() {
        assert_eq!(tolerated(1_000, 0, 10).await.as_secs(), 60);
        assert!((60..130).contains(&tolerated(1_000, 5_000, 10).await.as_secs()));
        assert!(tolerated(1_000, 11_000, 10).await.as_secs() >= 3_600);
        assert!(tolerated(1_000, 50_000, 49).await.as_secs() >= 3_600, "a pause shorter than the window is allowed");
        // A fast burst earns at most one window of credit.
        assert!(tolerated(1_000, 100_000_000, 61).await.as_secs() <= 61);
    }

    #[tokio::test(start_paused = true)]
    async fn without_a_minimum_rate_only_a_stall_times_out() {
        assert!(tolerated(0, 1, 59).await.as_secs() >= 3_600);
        assert_eq!(tolerated(0, 1, 61).await.as_secs(), 60);
    }

    #[tokio::test(start_paused = true)]
    async fn shutdown_ends_only_a_wait_that_has_stalled() {
        let closing = Closing::default();
        let new = || Pace::new(0, WINDOW).with_shutdown(closing.clone(), SHUTDOWN_STALL_TIMEOUT);
        let ends_within = async |pace: &mut Pace, seconds| {
            timeout(Duration::from_secs(seconds), poll_fn(|cx| pace.poll_wait(cx))).await.is_ok()
        };
        let (mut paused, mut resumed) = (new(), new());
        assert!(ends_within(&mut new(), 61).await);
        assert!(!ends_within(&mut paused, 20).await && !ends_within(&mut resumed, 20).await);
        closing.cancel();
        assert!(ends_within(&mut paused, 0).await);
        for _ in 0..10 {
            resumed.moved(1);
            assert!(!ends_within(&mut resumed, 4).await);
        }
        assert!(ends_within(&mut resumed, 2).await);
    }

    #[tokio::test(start_paused = true)]
    async fn time_in_which_the_client_is_not_waited_for_does_not_count() {
        let mut pace = Pace::new(1_000, WINDOW);
        for _ in 0..10 {
            sleep(WINDOW).await;
            assert!(timeout(Duration::from_secs(1), poll_fn(|cx| pace.poll_wait(cx))).await.is_err());
            pace.moved(1_000);
        }
    }
}
