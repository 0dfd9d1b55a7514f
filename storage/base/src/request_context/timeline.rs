//! Divides a request's duration among the things that it waited for. Pure.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::types::DiskId;

/// What a request waits for.
///
/// Waits overlap, and each moment counts for the first phase in this list that has one. Chunks come last, because they
/// are also written and read in the background: while a request waits for its client, the disks do not hold it up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum WaitPhase {
    /// The client's sending or receiving of a body.
    Client,
    /// A share of the memory budget.
    Memory,
    /// A command to a Raft group.
    Commit,
    /// A query to a Raft group.
    Lookup,
    /// Reads and writes of chunks.
    Chunks,
}

const PHASE_COUNT: usize = WaitPhase::Chunks as usize + 1;

/// One read or write on a disk, including the network on the way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskCall {
    pub disk: DiskId,
    pub duration: Duration,
}

/// Where a request's time went. The phases add up to at most `total`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TimeBreakdown {
    pub total: Duration,
    phases: [Duration; PHASE_COUNT],
    /// The longest call to a disk. One that was cancelled or is unfinished counts with its time so far.
    pub slowest_call: Option<DiskCall>,
}

impl TimeBreakdown {
    pub fn time_in(&self, phase: WaitPhase) -> Duration {
        self.phases[phase as usize]
    }

    /// Returns the time without any wait: computation, and the queue for a processor.
    pub fn unattributed_time(&self) -> Duration {
        self.total.saturating_sub(self.phases.iter().sum())
    }

    fn record_disk_call(&mut self, wait: &OpenWait, now: Instant) {
        let call = wait.disk.map(|disk| DiskCall { disk, duration: now.saturating_duration_since(wait.started) });
        self.slowest_call = self.slowest_call.into_iter().chain(call).max_by_key(|call| call.duration);
    }
}

#[derive(Debug)]
struct OpenWait {
    phase: WaitPhase,
    disk: Option<DiskId>,
    started: Instant,
}

#[derive(Debug)]
pub(super) struct RequestTimeline {
    /// Covers the time up to `counted_until`, and the finished calls.
    counted: TimeBreakdown,
    counted_until: Instant,
    /// The unfinished waits by id. The limits on reads and writes in flight bound their number.
    waits: BTreeMap<u64, OpenWait>,
    next_id: u64,
}

impl RequestTimeline {
    pub(super) fn new(started: Instant) -> Self {
        Self { counted: TimeBreakdown::default(), counted_until: started, waits: BTreeMap::new(), next_id: 0 }
    }

    /// Begins a wait, and returns its id.
    pub(super) fn begin_wait(&mut self, phase: WaitPhase, disk: Option<DiskId>, now: Instant) -> u64 {
        self.attribute_time_until(now);
        self.next_id += 1;
        self.waits.insert(self.next_id, OpenWait { phase, disk, started: now });
        self.next_id
    }

    pub(super) fn end_wait(&mut self, id: u64, now: Instant) {
        self.attribute_time_until(now);
        if let Some(wait) = self.waits.remove(&id) {
            self.counted.record_disk_call(&wait, now);
        }
    }

    pub(super) fn breakdown(&mut self, now: Instant) -> TimeBreakdown {
        self.attribute_time_until(now);
        let mut breakdown = self.counted;
        self.waits.values().for_each(|wait| breakdown.record_disk_call(wait, now));
        breakdown
    }

    fn attribute_time_until(&mut self, now: Instant) {
        let elapsed = now.saturating_duration_since(self.counted_until);
        self.counted_until += elapsed;
        self.counted.total += elapsed;
        if let Some(phase) = self.waits.values().map(|wait| wait.phase).min() {
            self.counted.phases[phase as usize] += elapsed;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const ALL: [WaitPhase; PHASE_COUNT] =
        [WaitPhase::Client, WaitPhase::Memory, WaitPhase::Commit, WaitPhase::Lookup, WaitPhase::Chunks];
    const END: u32 = 40;
    const TICK: Duration = Duration::from_millis(1);

    proptest! {
        /// Each wait has a phase, a first tick and a length, and may outlast the request.
        #[test]
        fn each_moment_counts_for_its_first_phase(waits in prop::collection::vec((0..PHASE_COUNT, 0..END, 1..END), 0..12)) {
            let started = Instant::now();
            let mut timeline = RequestTimeline::new(started);
            let mut ids = BTreeMap::new();
            let mut expected = [Duration::ZERO; PHASE_COUNT];
            for tick in 0..END {
                let now = started + TICK * tick;
                for (number, (phase, first, len)) in waits.iter().copied().enumerate() {
                    let disk = (ALL[phase] == WaitPhase::Chunks).then_some(DiskId([number as u8; 16]));
                    if tick == first {
                        ids.insert(number, timeline.begin_wait(ALL[phase], disk, now));
                    } else if tick == first + len {
                        timeline.end_wait(ids[&number], now);
                    }
                }
                let open = waits.iter().filter(|(_, first, len)| (*first..first + len).contains(&tick));
                open.map(|wait| wait.0).min().into_iter().for_each(|phase| expected[phase] += TICK);
            }
            let breakdown = timeline.breakdown(started + TICK * END);
            prop_assert_eq!(ALL.map(|phase| breakdown.time_in(phase)), expected);
            prop_assert_eq!(breakdown.unattributed_time() + expected.iter().sum(), TICK * END);

            let duration = |(_, first, len): &(usize, u32, u32)| TICK * (*len).min(END - first);
            let longest = waits.iter().filter(|wait| ALL[wait.0] == WaitPhase::Chunks).map(duration).max();
            prop_assert_eq!(breakdown.slowest_call.map(|call| call.duration), longest);
            prop_assert_eq!(breakdown.slowest_call.map(|call| duration(&waits[usize::from(call.disk.0[0])])), longest);
        }
    }
}
