//! The duration of the lease under which a gateway caches an object's metadata, and the clock that lease holders use.
//! The Raft crate's `lease` module explains why these are safe.

use std::time::{Duration, Instant, SystemTime};

/// The longest time that a gateway uses a cached query result.
pub const KEY_LEASE_DURATION: Duration = Duration::from_millis(100);

/// A reading of both the monotonic and the wall clock. Neither is enough alone: the monotonic clock stops during
/// suspend, and the wall clock can be changed.
#[derive(Debug, Clone, Copy)]
pub struct DualClockInstant {
    pub monotonic: Instant,
    pub wall: SystemTime,
}

impl DualClockInstant {
    #[inline]
    pub fn now() -> Self {
        Self { monotonic: Instant::now(), wall: SystemTime::now() }
    }

    /// Returns the longer of the elapsed times on the two clocks, or `Duration::MAX` if either clock went backwards.
    #[inline]
    pub fn duration_since(self, earlier: Self) -> Duration {
        let monotonic = self.monotonic.checked_duration_since(earlier.monotonic).unwrap_or(Duration::MAX);
        monotonic.max(self.wall.duration_since(earlier.wall).unwrap_or(Duration::MAX))
    }

    /// This moment, advanced by `duration` on both clocks.
    pub fn advanced_by(self, duration: Duration) -> Self {
        Self { monotonic: self.monotonic + duration, wall: self.wall + duration }
    }
}
