//! The settings of background maintenance.

use std::time::Duration;

/// Settings of the repair and garbage collection tasks.
#[derive(Debug, Clone)]
pub struct RepairOptions {
    /// How long a repair queue entry waits before it is processed, in milliseconds, because the chunk's missing copy
    /// may still be in flight.
    pub settle_ms: u64,
    /// The most entries of a repair queue that are processed concurrently.
    pub copies_at_a_time: usize,
    /// The maximum rate at which a node copies chunks for repair, in bytes per second. `u64::MAX` is no limit.
    pub rate: u64,
    /// The lowest rate to which [`RepairLimiter::adapt_rate`](crate::RepairLimiter::adapt_rate) lowers the limit, in
    /// bytes per second.
    pub least_rate: u64,
    /// The length of a day in lifecycle rules. Shorter days are for testing.
    pub lifecycle_day: Duration,
}

impl Default for RepairOptions {
    fn default() -> Self {
        Self {
            settle_ms: 1_500,
            copies_at_a_time: 32,
            rate: u64::MAX,
            least_rate: 8 << 20,
            lifecycle_day: Duration::from_secs(86_400),
        }
    }
}
