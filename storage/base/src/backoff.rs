//! Exponential backoff.

use std::time::Duration;

/// Retry delays that grow from `first` to `max`.
#[derive(Debug, Clone, Copy)]
pub struct Backoff {
    pub first: Duration,
    pub max: Duration,
    pub factor: u32,
}

impl Backoff {
    /// Delays that double.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max, factor: 2 }
    }

    /// Returns the delay that follows `previous`, which is zero before the first one.
    pub fn next_delay(self, previous: Duration) -> Duration {
        previous.saturating_mul(self.factor).max(self.first).min(self.max)
    }

    /// Returns the delay that follows this many earlier ones.
    pub fn nth_delay(self, retries: u32) -> Duration {
        self.first.saturating_mul(self.factor.saturating_pow(retries)).min(self.max)
    }
}

/// Adds up to a quarter to a delay, so that concurrent callers do not all retry at once.
pub fn with_jitter(delay: Duration) -> Duration {
    delay.saturating_add((delay / 4).mul_f64(rand::random()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_grow_to_their_limit_and_never_overflow() {
        let backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));
        let mut delay = Duration::ZERO;
        for (retries, seconds) in (0..).zip([1, 2, 4, 5, 5]) {
            delay = backoff.next_delay(delay);
            assert_eq!((delay.as_secs(), backoff.nth_delay(retries)), (seconds, delay));
            assert!((delay..=delay * 5 / 4).contains(&with_jitter(delay)));
        }
        assert_eq!([backoff.next_delay(Duration::MAX), backoff.nth_delay(u32::MAX)], [backoff.max; 2]);
    }
}
