//! Measures elapsed time that must never be underestimated, as the larger of the wall clock's and the monotonic clock's
//! readings. The monotonic clock stops while the machine is suspended.
//!
//! An upload never underestimates how long ago it wrote or touched a chunk, since that age protects the chunk from
//! collection.

use cairn_storage_base::types::now_ms;
use tokio::time::Instant;

/// A point in time on both the monotonic clock and the wall clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AgeTimer {
    monotonic: Instant,
    wall_ms: u64,
}

impl AgeTimer {
    pub fn start() -> Self {
        Self { monotonic: Instant::now(), wall_ms: now_ms() }
    }

    /// Returns the elapsed time in milliseconds.
    pub(crate) fn age_ms(&self) -> u64 {
        let monotonic = u64::try_from(self.monotonic.elapsed().as_millis()).unwrap_or(u64::MAX);
        monotonic.max(now_ms().saturating_sub(self.wall_ms))
    }
}

#[cfg(test)]
mod tests {

    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_larger_elapsed_time_is_used() {
        let hour_ms = 3_600_000;
        let slept = AgeTimer { wall_ms: now_ms() - hour_ms, ..AgeTimer::start() };
        assert!((hour_ms..hour_ms + 60_000).contains(&slept.age_ms()), "the machine slept");
        let set_back = AgeTimer { wall_ms: now_ms() + hour_ms, ..AgeTimer::start() };
        tokio::time::advance(Duration::from_secs(7_200)).await;
        assert!((2 * hour_ms..2 * hour_ms + 60_000).contains(&set_back.age_ms()), "the clock was set back");
    }
}
