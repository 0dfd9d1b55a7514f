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
pub(crate) type ShutdownToken = Arc<CancellationToken>;

/// The time that a client may still keep the server waiting. It starts at the length of the averaging window, shrinks
/// during each wait, and is refilled by transferred bytes.
pub(crate) struct MinRateTimer {
    /// Minimum rate in bytes per second. With 0, one byte per averaging window is enough.
    min_rate: u64,
    window: Duration,
    allowance: Duration,
    /// When the current wait started.
    wait_started: Option<Instant>,
    timer: Option<Pin<Box<Sleep>>>,
    /// The shutdown signal, and the longest wait after it.
    shutdown: Option<(ShutdownToken, Duration)>,
    /// Waits for the signal. Set while the current wait is too long for a shutdown.
    shutdown_wait: Option<Pin<Box<WaitForCancellationFutureOwned>>>,
}

impl MinRateTimer {
    pub(crate) fn new(min_rate: u64, window: Duration) -> Self {
        Self {
            min_rate,
            window,
            allowance: window,
            wait_started: None,
            timer: None,
            shutdown: None,
            shutdown_wait: None,
        }
    }

    /// Also ends a wait that has lasted `max_stall`, once `shutdown_token` is cancelled.
    pub(crate) fn with_shutdown_stall_limit(self, shutdown_token: ShutdownToken, max_stall: Duration) -> Self {
        Self { shutdown: Some((shutdown_token, max_stall)), ..self }
    }

    /// Called when no data could be read or written. Becomes ready when the client has used up its allowed waiting
    /// time; the caller should then fail the transfer.
    pub(crate) fn poll_timeout(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.wait_started.is_none() {
            let now = Instant::now();
            self.wait_started = Some(now);
            let deadline =
                now + self.shutdown.as_ref().map_or(self.allowance, |(_, max_stall)| self.allowance.min(*max_stall));
            match &mut self.timer {
                Some(timer) => timer.as_mut().reset(deadline),
                None => self.timer = Some(Box::pin(sleep_until(deadline))),
            }
        }
        let (Some(timer), Some(wait_started)) = (&mut self.timer, self.wait_started) else { return Poll::Pending };
        if let (Some((shutdown_token, _)), None) = (&self.shutdown, &self.shutdown_wait) {
            ready!(timer.as_mut().poll(cx));
            timer.as_mut().reset(wait_started + self.allowance);
            self.shutdown_wait = Some(Box::pin(CancellationToken::clone(shutdown_token).cancelled_owned()));
        }
        if self.shutdown_wait.as_mut().is_some_and(|signal| signal.as_mut().poll(cx).is_ready()) {
            return Poll::Ready(());
        }
        timer.as_mut().poll(cx)
    }

    /// Records that `bytes` were transferred.
    pub(crate) fn record_transfer(&mut self, bytes: usize) {
        if let Some(wait_started) = self.wait_started.take() {
            self.allowance = self.allowance.saturating_sub(wait_started.elapsed());
            self.shutdown_wait = None;
        }
        if self.allowance == self.window {
            return;
        }
        let earned = match (bytes, self.min_rate) {
            (0, _) => Duration::ZERO,
            (_, 0) => self.window,
            (bytes, min_rate) => Duration::from_secs_f64(bytes as f64 / min_rate as f64),
        };
        self.allowance = self.allowance.saturating_add(earned).min(self.window);
    }
}

#[cfg(test)]
mod tests {

    use std::future::poll_fn;

    use tokio::time::{sleep, timeout};

    use super::*;

    const WINDOW: Duration = Duration::from_secs(60);

    /// Returns how long a client that sends `bytes` every `interval_seconds` seconds is tolerated, up to an hour.
    async fn time_until_timeout(min_rate: u64, bytes: usize, interval_seconds: u64) -> Duration {
        let mut pace = MinRateTimer::new(min_rate, WINDOW);
        let started = Instant::now();
        while started.elapsed() < Duration::from_secs(3_600) {
            if timeout(Duration::from_secs(interval_seconds), poll_fn(|cx| pace.poll_timeout(cx))).await.is_ok() {
                break;
            }
            pace.record_transfer(bytes);
        }
        started.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_below_the_minimum_rate_times_out() {
        assert_eq!(time_until_timeout(1_000, 0, 10).await.as_secs(), 60);
        assert!((60..130).contains(&time_until_timeout(1_000, 5_000, 10).await.as_secs()));
        assert!(time_until_timeout(1_000, 11_000, 10).await.as_secs() >= 3_600);
        assert!(
            time_until_timeout(1_000, 50_000, 49).await.as_secs() >= 3_600,
            "a pause shorter than the window is allowed"
        );
        // A fast burst earns at most one window of credit.
        assert!(time_until_timeout(1_000, 100_000_000, 61).await.as_secs() <= 61);
    }

    #[tokio::test(start_paused = true)]
    async fn without_a_minimum_rate_only_a_stall_times_out() {
        assert!(time_until_timeout(0, 1, 59).await.as_secs() >= 3_600);
        assert_eq!(time_until_timeout(0, 1, 61).await.as_secs(), 60);
    }

    #[tokio::test(start_paused = true)]
    async fn shutdown_ends_only_a_wait_that_has_stalled() {
        let shutdown_token = ShutdownToken::default();
        let new =
            || MinRateTimer::new(0, WINDOW).with_shutdown_stall_limit(shutdown_token.clone(), SHUTDOWN_STALL_TIMEOUT);
        let ends_within = async |pace: &mut MinRateTimer, seconds| {
            timeout(Duration::from_secs(seconds), poll_fn(|cx| pace.poll_timeout(cx))).await.is_ok()
        };
        let mut paused = new();
        let mut resumed = new();
        assert!(ends_within(&mut new(), 61).await);
        assert!(!ends_within(&mut paused, 20).await && !ends_within(&mut resumed, 20).await);
        shutdown_token.cancel();
        assert!(ends_within(&mut paused, 0).await);
        for _ in 0..10 {
            resumed.record_transfer(1);
            assert!(!ends_within(&mut resumed, 4).await);
        }
        assert!(ends_within(&mut resumed, 2).await);
    }

    #[tokio::test(start_paused = true)]
    async fn time_in_which_the_client_is_not_waited_for_does_not_count() {
        let mut pace = MinRateTimer::new(1_000, WINDOW);
        for _ in 0..10 {
            sleep(WINDOW).await;
            assert!(timeout(Duration::from_secs(1), poll_fn(|cx| pace.poll_timeout(cx))).await.is_err());
            pace.record_transfer(1_000);
        }
    }
}
