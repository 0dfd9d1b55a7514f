//! Records the requests that wait for memory, for the health report.
//!
//! Short waits are ordinary back-pressure: they pace clients that are faster than the disks. Only a long one counts.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::memory::MemoryPart;
use crate::request_context::{PhaseTimer, WaitPhase};

/// The length from which a wait is reported.
pub const LONG_WAIT_THRESHOLD: Duration = Duration::from_secs(2);
/// How long a wait stays reported after its end, so that a recurring shortage is reported without gaps.
pub const REPORT_PERIOD: Duration = Duration::from_secs(30);

static WAITS: [Mutex<WaitTracker>; MemoryPart::ALL.len()] =
    [const { Mutex::new(WaitTracker::new()) }; MemoryPart::ALL.len()];

/// Counts one request as waiting for memory until it is dropped.
#[derive(Debug)]
#[must_use = "the wait ends when this is dropped"]
pub struct MemoryWait {
    part: MemoryPart,
    id: u64,
    _timer: PhaseTimer,
}

impl MemoryWait {
    /// Takes a process-wide lock, so a hot path should first try to get its memory without waiting.
    pub fn begin(part: MemoryPart) -> Self {
        Self {
            part,
            id: WAITS[part as usize].lock().begin(Instant::now()),
            _timer: PhaseTimer::start(WaitPhase::Memory),
        }
    }
}

impl Drop for MemoryWait {
    fn drop(&mut self) {
        WAITS[self.part as usize].lock().end(self.id, Instant::now());
    }
}

/// Returns the [names](MemoryPart::name) of the parts with a [`LONG_WAIT_THRESHOLD`], now or within the last [`REPORT_PERIOD`].
pub fn scarce_parts() -> Vec<String> {
    let scarce = MemoryPart::ALL.into_iter().filter(|part| WAITS[*part as usize].lock().is_scarce(Instant::now()));
    scarce.map(|part| part.name().to_owned()).collect()
}

/// The waits for one part.
struct WaitTracker {
    next_id: u64,
    /// The start of each unfinished wait by id, and therefore oldest first.
    started: BTreeMap<u64, Instant>,
    last_long_end: Option<Instant>,
}

impl WaitTracker {
    const fn new() -> Self {
        Self { next_id: 0, started: BTreeMap::new(), last_long_end: None }
    }

    fn begin(&mut self, now: Instant) -> u64 {
        let id = self.next_id;
        self.next_id += 1;
        self.started.insert(id, now);
        id
    }

    fn end(&mut self, id: u64, now: Instant) {
        if self.started.remove(&id).is_some_and(|start| now - start >= LONG_WAIT_THRESHOLD) {
            self.last_long_end = Some(now);
        }
    }

    fn is_scarce(&self, now: Instant) -> bool {
        self.started.values().next().is_some_and(|oldest| now - *oldest >= LONG_WAIT_THRESHOLD)
            || self.last_long_end.is_some_and(|end| now - end < REPORT_PERIOD)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_waits_are_not_reported_even_if_the_queue_is_never_empty() {
        let mut tracker = WaitTracker::new();
        let mut now = Instant::now();
        let mut previous = tracker.begin(now);
        for _ in 0..100 {
            now += LONG_WAIT_THRESHOLD / 2;
            let next = tracker.begin(now);
            assert!(!tracker.is_scarce(now));
            tracker.end(std::mem::replace(&mut previous, next), now);
        }
    }

    #[test]
    fn a_long_wait_is_reported_while_it_lasts_and_for_one_period_afterwards() {
        let mut tracker = WaitTracker::new();
        let start = Instant::now();
        let long = tracker.begin(start);
        let end = start + 2 * REPORT_PERIOD;
        assert!(tracker.is_scarce(start + LONG_WAIT_THRESHOLD));
        let short = tracker.begin(end);
        assert!(tracker.is_scarce(end));
        tracker.end(long, end);
        tracker.end(short, end + LONG_WAIT_THRESHOLD / 2);
        assert!(tracker.is_scarce(end + REPORT_PERIOD / 2));
        assert!(!tracker.is_scarce(end + REPORT_PERIOD));
    }

    #[test]
    fn dropping_a_wait_ends_it() {
        let count = || WAITS[MemoryPart::RaftLog as usize].lock().started.len();
        let wait = MemoryWait::begin(MemoryPart::RaftLog);
        assert_eq!(count(), 1);
        drop(wait);
        assert_eq!(count(), 0);
    }
}
