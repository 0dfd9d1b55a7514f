//! Detects sustained server errors at this gateway, for the health report.
//!
//! Time is divided into slots, and a slot is bad if a twentieth of its requests failed. A failover spoils one or two
//! slots, which is not reported. Reads and writes are counted apart, so that many reads cannot hide failing writes.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use cairn_storage_api::cluster::diagnosis::ClusterProblem;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

const INTERVAL_LEN: Duration = Duration::from_secs(5);
const OBSERVATION_WINDOW: Duration = Duration::from_secs(60);
const MAX_REQUESTS_PER_FAILURE: u64 = 20;
/// The number of bad slots within [`OBSERVATION_WINDOW`] that are a problem.
const MIN_BAD_INTERVALS: usize = 4;
/// The problem ends this long after the start of the last bad slot.
const RECOVERY_DELAY: Duration = Duration::from_secs(15);
const MAX_CAUSE_CHARS: usize = 300;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadOrWrite {
    Read,
    Write,
}

/// The recent outcomes of reads and of writes.
#[derive(Default)]
pub struct ServerErrorMonitor([RecentOutcomes; 2]);

#[derive(Default)]
struct RecentOutcomes {
    /// Lets a success skip the lock while nothing has failed.
    has_failures: AtomicBool,
    intervals: Mutex<VecDeque<IntervalCounts>>,
}

struct IntervalCounts {
    start: Instant,
    requests: u64,
    failures: u64,
    last_cause: String,
}

impl RecentOutcomes {
    /// Locks the slots of the last [`OBSERVATION_WINDOW`].
    fn lock_and_prune_intervals(&self, now: Instant) -> MutexGuard<'_, VecDeque<IntervalCounts>> {
        let mut intervals = self.intervals.lock();
        intervals.retain(|interval| now - interval.start < OBSERVATION_WINDOW);
        intervals
    }

    fn record_outcome(&self, failure: Option<&str>) {
        let now = Instant::now();
        let mut intervals = self.lock_and_prune_intervals(now);
        let current = intervals.pop_back_if(|interval| now - interval.start < INTERVAL_LEN);
        let mut interval =
            current.unwrap_or(IntervalCounts { start: now, requests: 0, failures: 0, last_cause: String::new() });
        interval.requests += 1;
        if let Some(cause) = failure {
            interval.failures += 1;
            interval.last_cause = cause.chars().filter(|char| !char.is_control()).take(MAX_CAUSE_CHARS).collect();
        }
        intervals.push_back(interval);
        self.has_failures.store(intervals.iter().any(|interval| interval.failures > 0), Relaxed);
    }

    fn error_rate_problem(&self, noun: &str) -> Option<ClusterProblem> {
        let intervals = self.lock_and_prune_intervals(Instant::now());
        let bad_intervals: Vec<_> = intervals
            .iter()
            .filter(|interval| interval.failures * MAX_REQUESTS_PER_FAILURE >= interval.requests)
            .collect();
        let last = bad_intervals
            .last()
            .filter(|last| bad_intervals.len() >= MIN_BAD_INTERVALS && last.start.elapsed() < RECOVERY_DELAY)?;
        let (failures, requests) = intervals.iter().fold((0, 0), |(failures, requests), interval| {
            (failures + interval.failures, requests + interval.requests)
        });
        let cause = last.last_cause.trim_end_matches('.');
        Some(ClusterProblem::new(
            "requests-failing",
            format!("{failures} of the last {requests} {noun} at this gateway failed. Most recently, {cause}."),
            "Fix any other problem first. `cairn trace --errors` shows each failure with its cause.",
        ))
    }
}

impl ServerErrorMonitor {
    #[inline]
    pub fn record_success(&self, kind: ReadOrWrite) {
        if self.0[kind as usize].has_failures.load(Relaxed) {
            self.0[kind as usize].record_outcome(None);
        }
    }

    /// Counts a server error that no client has caused.
    pub fn record_failure(&self, kind: ReadOrWrite, cause: &str) {
        self.0[kind as usize].record_outcome(Some(cause));
    }

    pub fn problems(&self) -> Vec<ClusterProblem> {
        self.0
            .iter()
            .zip(["reads", "writes"])
            .filter_map(|(outcomes, noun)| outcomes.error_rate_problem(noun))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::ReadOrWrite::{Read, Write};
    use super::*;

    /// In each second, one write fails, and 1,000 reads and `good_writes` succeed.
    async fn simulate_traffic(errors: &ServerErrorMonitor, seconds: u32, good_writes: u32) -> Vec<ClusterProblem> {
        for _ in 0..seconds {
            errors.record_failure(Write, "PutObject got InternalError");
            (0..good_writes).for_each(|_| errors.record_success(Write));
            (0..1000).for_each(|_| errors.record_success(Read));
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        errors.problems()
    }

    #[tokio::test(start_paused = true)]
    async fn sustained_errors_are_reported_until_they_stop() {
        let errors = ServerErrorMonitor::default();
        assert_eq!(simulate_traffic(&errors, 15, 1).await, []);
        let cause = "16 of the last 32 writes at this gateway failed. Most recently, PutObject got InternalError.";
        assert_eq!(
            simulate_traffic(&errors, 1, 1).await.into_iter().map(|problem| problem.cause).collect::<Vec<_>>(),
            [cause]
        );
        tokio::time::advance(RECOVERY_DELAY).await;
        assert_eq!(errors.problems(), []);
    }

    #[tokio::test(start_paused = true)]
    async fn rare_errors_are_not_reported() {
        assert_eq!(simulate_traffic(&ServerErrorMonitor::default(), 120, 20).await, []);
        assert_eq!(simulate_traffic(&ServerErrorMonitor::default(), 120, 19).await.len(), 1);
    }
}
