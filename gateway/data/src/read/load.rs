//! Measures each disk's read latency and queue length, and chooses among copies by them.

use std::collections::HashMap;
use std::time::Duration;

use cairn_storage_base::types::DiskId;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::holders::CandidateDisk;
use super::latency::{JitterFilter, MAX_PROMPT_DELAY, size_adjusted_delay};

/// A latency is forgotten after this time, so that a disk that reads avoid is measured again.
pub(super) const LATENCY_LIFETIME: Duration = Duration::from_secs(10);
/// Reads leave a disk only once it has been slow for this time. A disk is briefly slow while it loads new data into the
/// page cache, and reading other copies would load the same data again.
pub(super) const MIN_SLOW_TIME: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Default)]
struct ReadLoad {
    /// Zero if unknown.
    latency: Duration,
    /// This process's unfinished reads.
    queue_len: u32,
}

/// Returns the index of the copy to read. The first is preferred, because it saves the network or keeps a hot chunk in
/// only one page cache. Another is chosen if it should respond in less than half the time.
fn choose_copy(mut loads: impl Iterator<Item = ReadLoad>) -> usize {
    let expected_wait = |load: ReadLoad| load.latency.max(MAX_PROMPT_DELAY).saturating_mul(load.queue_len + 1);
    let Some(preferred) = loads.next().filter(|load| load.latency > MAX_PROMPT_DELAY) else { return 0 };
    let best = loads.map(expected_wait).zip(1..).min();
    best.filter(|(best, _)| *best < expected_wait(preferred) / 2).map_or(0, |(_, index)| index)
}

/// Adds a sample to a latency. It falls at once and rises gradually, so that one late read moves no others.
fn smooth_latency(latency: Duration, sample: Duration) -> Duration {
    sample.min((latency * 7 + sample) / 8)
}

#[derive(Default)]
struct DiskReadStats {
    load: ReadLoad,
    jitter: JitterFilter,
    measured_at: Option<Instant>,
    slow_since: Option<Instant>,
}

impl DiskReadStats {
    fn record_delay(&mut self, delay: Duration) {
        if !self.jitter.record_and_accept_unless_jitter(delay) {
            return;
        }
        let now = Instant::now();
        (self.load.latency, self.measured_at) = (smooth_latency(self.load.latency, delay), Some(now));
        if delay > MAX_PROMPT_DELAY {
            self.slow_since.get_or_insert(now);
        } else if self.jitter.is_mostly_prompt() {
            self.slow_since = None;
        }
    }

    fn current_load(&self) -> ReadLoad {
        let is_fresh = self.measured_at.is_some_and(|at| at.elapsed() < LATENCY_LIFETIME);
        if is_fresh { self.load } else { ReadLoad { latency: Duration::ZERO, ..self.load } }
    }
}

#[derive(Default)]
pub(super) struct DiskLoadTracker(Mutex<HashMap<DiskId, DiskReadStats>>);

impl DiskLoadTracker {
    /// Moves the best of `holders` to the front, and keeps the order of the others.
    pub(super) fn promote_best(&self, holders: &mut [CandidateDisk]) {
        let disks = self.0.lock();
        let slow_since = holders.first().and_then(|preferred| disks.get(&preferred.disk)?.slow_since);
        if slow_since.is_none_or(|since| since.elapsed() < MIN_SLOW_TIME) {
            return;
        }
        let best = choose_copy(
            holders.iter().map(|holder| disks.get(&holder.disk).map(DiskReadStats::current_load).unwrap_or_default()),
        );
        if best > 0 {
            holders[..=best].rotate_right(1);
        }
    }

    /// Counts a read in the disk's queue until the result is dropped.
    pub(super) fn track_read(&self, disk: DiskId) -> QueuedRead<'_> {
        self.0.lock().entry(disk).or_default().load.queue_len += 1;
        QueuedRead { loads: self, disk, started_at: Instant::now(), latency: None }
    }
}

pub(super) struct QueuedRead<'a> {
    loads: &'a DiskLoadTracker,
    disk: DiskId,
    started_at: Instant,
    latency: Option<Duration>,
}

impl QueuedRead<'_> {
    /// Records the latency of a successful read.
    pub(super) fn record_success(mut self, bytes: usize) {
        self.latency = Some(size_adjusted_delay(bytes, self.started_at.elapsed()));
    }
}

impl Drop for QueuedRead<'_> {
    fn drop(&mut self) {
        let mut disks = self.loads.0.lock();
        let Some(entry) = disks.get_mut(&self.disk) else { return };
        entry.load.queue_len -= 1;
        if let Some(delay) = self.latency {
            entry.record_delay(delay);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_preferred_copy_is_read_unless_another_is_clearly_quicker() {
        for (loads, expected) in [
            (&[][..], 0),
            (&[(100, 9)], 0),
            (&[(1, 50), (1, 0)], 0),
            (&[(12, 0), (8, 0)], 0),
            (&[(30, 0), (12, 0), (1, 0)], 2),
            (&[(30, 0), (0, 0)], 1),
            (&[(10, 4), (10, 3), (10, 0)], 2),
            (&[(30, 0), (10, 5)], 0),
        ] {
            let chosen = choose_copy(
                loads.iter().map(|&(ms, queue_len)| ReadLoad { latency: Duration::from_millis(ms), queue_len }),
            );
            assert_eq!(chosen, expected, "{loads:?}");
        }
    }
}
