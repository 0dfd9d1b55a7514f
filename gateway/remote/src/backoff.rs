//! Retry delays for a store that limits the request rate.

use cairn_storage_base::backoff::{self, with_jitter};

use std::time::Duration;

use crate::errors::is_throttled;
use crate::response::ErrorResponse;

const THROTTLE_DELAYS: backoff::Backoff = backoff::Backoff::new(Duration::from_millis(200), Duration::from_secs(30));

/// Maximum retries of a throttled request. The delays add up to about three minutes, which outlasts a rate limit that
/// is counted per minute.
const MAX_RETRIES: u32 = 12;

/// Exponential backoff for one throttled request.
#[derive(Default)]
pub struct ThrottleBackoff {
    retries: u32,
}

impl ThrottleBackoff {
    /// Waits and returns true if `error` is throttling and the request has retries left.
    pub async fn wait_if_throttled(&mut self, error: &anyhow::Error) -> bool {
        let Some(delay) = self.claim_retry_delay_if_throttled(error) else { return false };
        tokio::time::sleep(with_jitter(delay)).await;
        true
    }

    fn claim_retry_delay_if_throttled(&mut self, error: &anyhow::Error) -> Option<Duration> {
        if !is_throttled(error) || self.retries == MAX_RETRIES {
            return None;
        }
        let requested = error.downcast_ref::<ErrorResponse>()?.retry_after.unwrap_or_default();
        let delay = THROTTLE_DELAYS.nth_delay(self.retries).max(requested).min(THROTTLE_DELAYS.max);
        self.retries += 1;
        Some(delay)
    }
}

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use super::*;

    fn delays(status: u16, code: &str, retry_after: Option<Duration>) -> Vec<Duration> {
        let status = StatusCode::from_u16(status).unwrap();
        let error =
            anyhow::anyhow!(ErrorResponse { status, code: code.to_owned(), retry_after, ..ErrorResponse::default() });
        let mut backoff = ThrottleBackoff::default();
        std::iter::from_fn(|| backoff.claim_retry_delay_if_throttled(&error)).collect()
    }

    #[test]
    fn throttling_delays_double_up_to_a_limit_and_then_end() {
        let all = delays(429, "TooManyRequests", None);
        assert_eq!(
            (all.len(), all[0], all[1], all[11]),
            (12, THROTTLE_DELAYS.first, 2 * THROTTLE_DELAYS.first, THROTTLE_DELAYS.max)
        );
        assert_eq!(delays(503, "SlowDown", None), all);
        assert!(delays(403, "AccessDenied", None).is_empty());
    }

    #[test]
    fn retry_after_is_honoured_up_to_the_limit() {
        assert_eq!(delays(429, "", Some(Duration::from_secs(3)))[0], Duration::from_secs(3));
        assert_eq!(delays(429, "", Some(Duration::MAX))[0], THROTTLE_DELAYS.max);
    }
}
