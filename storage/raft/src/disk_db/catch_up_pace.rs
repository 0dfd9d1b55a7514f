//! Paces the replicas that catch up on a disk with little free space.
//!
//! A backlog arrives as fast as the network allows. Each byte is written four times, to the log and the state and their
//! write-ahead logs, and the free space shows that only after a delay. So the disk could fill up before it counts as
//! starved.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::DiskDb;

/// Entries of the size of the free space may arrive in this time, which is four times the delay of a measurement.
const FILL_TIME: Duration = Duration::from_secs(2);
/// How far a burst may run ahead of the pace.
const BURST_TIME: Duration = Duration::from_millis(100);
/// Keeps the pace above zero. Admission control decides when a disk takes nothing.
const MIN_HEADROOM_BYTES: u64 = 2 << 20;

#[derive(Default)]
pub(crate) struct CatchUpPacer(Mutex<PacerState>);

#[derive(Default)]
struct PacerState {
    /// The bytes that catching up may use. `None` until the disk is measured.
    headroom: Option<u64>,
    /// When the entries admitted so far would have arrived at that pace.
    due: Option<Instant>,
}

impl CatchUpPacer {
    /// Whether `bytes` of entries may be appended now.
    pub(crate) fn try_admit(&self, bytes: usize) -> bool {
        let mut state = self.0.lock();
        let Some(headroom) = state.headroom else { return true };
        let now = Instant::now();
        let start = state.due.map_or(now, |due| due.max(now));
        let is_admitted = start <= now + BURST_TIME;
        if is_admitted {
            state.due = Some(start + FILL_TIME.mul_f64(bytes as f64 / headroom as f64));
        }
        is_admitted
    }

    fn set_headroom(&self, bytes: u64) {
        self.0.lock().headroom = Some(bytes.max(MIN_HEADROOM_BYTES));
    }
}

impl DiskDb {
    /// Sets the pace at which this disk's replicas catch up, from the `free` bytes that were just measured.
    pub fn pace_catch_up_by_free_space(&self, free: u64) {
        self.catch_up_pacer.set_headroom(free.saturating_sub(self.reserve_bytes / 4));
    }

    /// Whether logs of `log_bytes` may still grow. A compaction can rewrite all of them before it frees anything.
    pub(crate) fn has_space_to_compact_logs(&self, log_bytes: u64) -> bool {
        self.catch_up_pacer.0.lock().headroom.is_none_or(|headroom| log_bytes <= headroom / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how many appends of a mebibyte a disk admits in half a second, if 1,000 are offered.
    async fn simulate_admitted_appends(headroom: u64) -> usize {
        let pace = CatchUpPacer::default();
        pace.set_headroom(headroom);
        let mut count = 0;
        for _ in 0..500 {
            count +=
                [pace.try_admit(1 << 20), pace.try_admit(1 << 20)].into_iter().filter(|admitted| *admitted).count();
            tokio::time::advance(Duration::from_millis(1)).await;
        }
        count
    }

    #[tokio::test(start_paused = true)]
    async fn a_backlog_takes_only_a_part_of_the_free_space_before_the_next_measurement() {
        assert!((20..=25).contains(&simulate_admitted_appends(80 << 20).await));
        assert_eq!(simulate_admitted_appends(10 << 30).await, 1_000);
    }
}
