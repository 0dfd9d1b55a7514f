//! Decides how long an upload waits for its last copies or shards. Pure.
//!
//! A piece that is still in flight after the wait queues a repair, which costs the disks further seeks and fsyncs. The
//! queues of busy hard disks differ by far more than those of SSDs, so the wait follows the time that quorums take.

use std::collections::HashMap;
use std::time::Duration;

use cairn_storage_base::types::DiskId;
use tokio::time::Instant;

use crate::slow_disks::SLOW_DISK_PENALTY;

/// The wait, as a multiple of the average time to a quorum.
const WAIT_FACTOR: u32 = 8;
/// A new sample has one part in this many of the moving average.
const SMOOTHING_DIVISOR: u32 = 16;

pub(super) struct StragglerTracker {
    max_wait: Duration,
    quorum_time: Option<Duration>,
    /// The disks that missed a whole wait, and when. One slow or hung disk must not delay every upload.
    overdue: HashMap<DiskId, Instant>,
}

impl StragglerTracker {
    pub(super) fn new(max_wait: Duration) -> Self {
        Self { max_wait, quorum_time: None, overdue: HashMap::new() }
    }

    /// Records that `disks` formed a chunk's quorum after the time `elapsed`, which shows that they keep up.
    pub(super) fn record_quorum(&mut self, disks: impl Iterator<Item = DiskId>, elapsed: Duration) {
        let elapsed = elapsed.min(self.max_wait);
        self.quorum_time =
            Some((self.quorum_time.unwrap_or(elapsed) * (SMOOTHING_DIVISOR - 1) + elapsed) / SMOOTHING_DIVISOR);
        for disk in disks {
            self.overdue.remove(&disk);
        }
    }

    /// Returns how long to wait for the pieces on the `pending` disks.
    pub(super) fn timeout_for(&mut self, pending: &[DiskId], now: Instant) -> Duration {
        self.overdue.retain(|_, overdue_since| now.duration_since(*overdue_since) < SLOW_DISK_PENALTY);
        if pending.iter().any(|disk| self.overdue.contains_key(disk)) {
            return Duration::ZERO;
        }
        (self.quorum_time.unwrap_or_default() * WAIT_FACTOR).min(self.max_wait)
    }

    /// Records that an upload stopped waiting for `disks`.
    pub(super) fn record_timeout(&mut self, disks: &[DiskId], now: Instant) {
        for disk in disks {
            self.overdue.entry(*disk).or_insert(now);
        }
    }
}
