//! Retries the requests of fsck. A run of days must outlast a restart of a node or gateway, while a short one should
//! report the fault promptly. A run therefore waits about as long as it has already taken.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Result;
use cairn_cli_common::endpoint::{error_status, is_response_timeout};
use cairn_gateway_remote::is_transient;
use futures::future::BoxFuture;
use http::StatusCode;
use tokio::time::Instant;

/// The attempts that even a short run makes, because a leader election may cause failures.
const MIN_ATTEMPTS: u32 = 5;
/// The longest time for which a request is retried.
const MAX_RETRY_DURATION: Duration = Duration::from_secs(30 * 60);
const MIN_RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);

pub struct FsckRetrier {
    run_started_at: Instant,
    /// Set once a disk has stayed unreachable. The run can then not be clean, so later pages do not wait for disks.
    has_absent_disk: AtomicBool,
}

impl FsckRetrier {
    pub fn new(has_absent_disk: bool) -> Self {
        Self { run_started_at: Instant::now(), has_absent_disk: has_absent_disk.into() }
    }

    /// Repeats a request while it fails, or while `lacks_disk` holds for its response. Returns the last result.
    pub async fn send_with_retries<'a, R>(
        &self,
        send: &(dyn Fn() -> BoxFuture<'a, Result<R>> + Sync),
        lacks_disk: fn(&R) -> bool,
    ) -> Result<R> {
        let started_at = Instant::now();
        let max_wait = self.run_started_at.elapsed().min(MAX_RETRY_DURATION);
        let mut attempts = 0;
        loop {
            let result = send().await;
            attempts += 1;
            let has_attempts = attempts < MIN_ATTEMPTS;
            let has_time = started_at.elapsed() < max_wait;
            let should_retry = match &result {
                Ok(response) if lacks_disk(response) => {
                    self.has_absent_disk.fetch_or(!has_attempts && !has_time, Ordering::Relaxed);
                    !self.has_absent_disk.load(Ordering::Relaxed)
                }
                Ok(_) => false,
                Err(error) if error_status(error) == Some(StatusCode::CONFLICT) => false,
                Err(error) => (has_attempts && !is_response_timeout(error)) || (has_time && is_transient(error)),
            };
            if !should_retry {
                return result;
            }
            let delay = if has_attempts {
                MIN_RETRY_DELAY
            } else {
                (started_at.elapsed() / 4).clamp(MIN_RETRY_DELAY, MAX_RETRY_DELAY)
            };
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
    const REBOOT_DURATION: Duration = Duration::from_secs(600);

    /// Sends a request during a fault: an error `status`, or else an unreachable disk. Returns whether the result was
    /// complete, and the minutes that it took.
    async fn send_during_fault(
        retries: &FsckRetrier,
        fault_duration: Duration,
        status: Option<StatusCode>,
    ) -> (bool, u64) {
        let started_at = Instant::now();
        let respond = || match (started_at.elapsed() < fault_duration, status) {
            (true, Some(status)) => Err(anyhow::Error::from(ErrorResponse::parse(status, &HeaderMap::new(), b"").0)),
            (is_faulty, _) => Ok(is_faulty),
        };
        let result = retries.send_with_retries(&|| std::future::ready(respond()).boxed(), |is_faulty| *is_faulty).await;
        (matches!(result, Ok(false)), started_at.elapsed().as_secs() / 60)
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_long_run_waits_for_a_reboot() {
        for status in [None, Some(StatusCode::SERVICE_UNAVAILABLE)] {
            assert_eq!(send_during_fault(&FsckRetrier::new(false), REBOOT_DURATION, status).await, (false, 0));
            let retries = FsckRetrier::new(false);
            tokio::time::advance(DAY).await;
            for _ in 0..5 {
                assert_eq!(send_during_fault(&retries, REBOOT_DURATION, status).await, (true, 10));
            }
            assert_eq!(send_during_fault(&retries, REBOOT_DURATION, Some(StatusCode::FORBIDDEN)).await, (false, 0));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_dead_disk_is_waited_for_once() {
        let retries = FsckRetrier::new(false);
        tokio::time::advance(DAY).await;
        assert_eq!(send_during_fault(&retries, DAY, None).await, (false, 30));
        assert_eq!(send_during_fault(&retries, DAY, None).await, (false, 0));
    }
}
