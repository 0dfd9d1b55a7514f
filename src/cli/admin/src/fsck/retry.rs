//! Retries the requests of fsck. A run of days must outlast a restart of a node or gateway, while a short one should
//! report the fault promptly. A run therefore waits about as long as it has already taken.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Result;
use cairn_cli_common::endpoint::{is_response_timeout, status_of};
use cairn_gateway_remote::is_transient;
use futures::future::BoxFuture;
use http::StatusCode;
use tokio::time::Instant;

/// The attempts that even a short run makes, because a leader election may cause failures.
const MIN_ATTEMPTS: u32 = 5;
/// The longest time for which a request is retried.
const MAX_WAIT: Duration = Duration::from_secs(30 * 60);
const MIN_DELAY: Duration = Duration::from_secs(1);
const MAX_DELAY: Duration = Duration::from_secs(30);

pub struct Retries {
    run_began: Instant,
    /// Set once a disk has stayed unreachable. The run can then not be clean, so later pages do not wait for disks.
    has_absent_disk: AtomicBool,
}

impl Retries {
    pub fn new(has_absent_disk: bool) -> Self {
        Self { run_began: Instant::now(), has_absent_disk: has_absent_disk.into() }
    }

    /// Repeats a request while it fails, or while `lacks_disk` holds for its response. Returns the last result.
    pub async fn send<'a, R>(
        &self,
        send: &(dyn Fn() -> BoxFuture<'a, Result<R>> + Sync),
        lacks_disk: fn(&R) -> bool,
    ) -> Result<R> {
        let (began, max_wait, mut attempts) = (Instant::now(), self.run_began.elapsed().min(MAX_WAIT), 0);
        loop {
            let result = send().await;
            attempts += 1;
            let (has_attempts, has_time) = (attempts < MIN_ATTEMPTS, began.elapsed() < max_wait);
            let should_retry = match &result {
                Ok(response) if lacks_disk(response) => {
                    self.has_absent_disk.fetch_or(!has_attempts && !has_time, Ordering::Relaxed);
                    !self.has_absent_disk.load(Ordering::Relaxed)
                }
                Ok(_) => false,
                Err(error) if status_of(error) == Some(StatusCode::CONFLICT) => false,
                Err(error) => (has_attempts && !is_response_timeout(error)) || (has_time && is_transient(error)),
            };
            if !should_retry {
                return result;
            }
            let delay = if has_attempts { MIN_DELAY } else { (began.elapsed() / 4).clamp(MIN_DELAY, MAX_DELAY) };
            tokio::time::sleep(delay).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_gateway_remote::ErrorResponse;
    use futures::FutureExt;
    use http::HeaderMap;

    use super::*;

    const DAY: Duration = Duration::from_secs(86_400);
    const REBOOT: Duration = Duration::from_secs(600);

    /// Sends a request during a fault: an error `status`, or else an unreachable disk. Returns whether the result was
    /// complete, and the minutes that it took.
    async fn during_fault(retries: &Retries, lasts: Duration, status: Option<StatusCode>) -> (bool, u64) {
        let began = Instant::now();
        let respond = || match (began.elapsed() < lasts, status) {
            (true, Some(status)) => Err(anyhow::Error::from(ErrorResponse::parse(status, &HeaderMap::new(), b"").0)),
            (is_faulty, _) => Ok(is_faulty),
        };
        let result = retries.send(&|| std::future::ready(respond()).boxed(), |is_faulty| *is_faulty).await;
        (matches!(result, Ok(false)), began.elapsed().as_secs() / 60)
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_long_run_waits_for_a_reboot() {
        for status in [None, Some(StatusCode::SERVICE_UNAVAILABLE)] {
            assert_eq!(during_fault(&Retries::new(false), REBOOT, status).await, (false, 0));
            let retries = Retries::new(false);
            tokio::time::advance(DAY).await;
            for _ in 0..5 {
                assert_eq!(during_fault(&retries, REBOOT, status).await, (true, 10));
            }
            assert_eq!(during_fault(&retries, REBOOT, Some(StatusCode::FORBIDDEN)).await, (false, 0));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_dead_disk_is_waited_for_once() {
        let retries = Retries::new(false);
        tokio::time::advance(DAY).await;
        assert_eq!(during_fault(&retries, DAY, None).await, (false, 30));
        assert_eq!(during_fault(&retries, DAY, None).await, (false, 0));
    }
}
