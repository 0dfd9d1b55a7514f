//! The time of those who hold a lease, and how long leases last. `raft/lease.rs` says why these suffice.

use std::time::{Duration, Instant, SystemTime};

/// For so long after it has answered a leader a voter helps to elect no other. Each process relies on all others to keep
/// to it, so it is no setting, and no release may shorten it. Unit tests elect sooner.
pub(crate) const LEADER_LEASE: Duration = Duration::from_millis(if cfg!(test) { 300 } else { 600 });

/// The longest that a gateway uses a cached answer.
pub(crate) const KEY_LEASE: Duration = Duration::from_millis(100);

/// By this factor the rates of two clocks may differ.
pub(crate) const MAX_DRIFT: u32 = 2;

/// A reading of both clocks: the monotonic one stands still while a machine is suspended, and the wall clock can be set.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Moment {
    pub monotonic: Instant,
    pub wall: SystemTime,
}

impl Moment {
    pub fn now() -> Self {
        Self { monotonic: Instant::now(), wall: SystemTime::now() }
    }

    /// The longer of the times that the two clocks say have passed; `Duration::MAX` where one says that `earlier` is later.
    pub fn since(self, earlier: Self) -> Duration {
        let monotonic = self.monotonic.checked_duration_since(earlier.monotonic).unwrap_or(Duration::MAX);
        monotonic.max(self.wall.duration_since(earlier.wall).unwrap_or(Duration::MAX))
    }

    #[cfg(test)]
    pub fn after(self, time: Duration) -> Self {
        Self { monotonic: self.monotonic + time, wall: self.wall + time }
    }
}
