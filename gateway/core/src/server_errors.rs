//! Detects sustained server errors at this gateway, for the health report.
//!
//! Time is divided into slots, and a slot is bad if a twentieth of its requests failed. A failover spoils one or two
//! slots, which is not reported. Reads and writes are counted apart, so that many reads cannot hide failing writes.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use cairn_storage_api::cluster::diagnosis::Problem;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

const SLOT: Duration = Duration::from_secs(5);
const WINDOW: Duration = Duration::from_secs(60);
const REQUESTS_PER_FAILURE: u64 = 20;
/// The number of bad slots within [`WINDOW`] that are a problem.
const BAD_SLOTS: usize = 4;
/// The problem ends this long after the start of the last bad slot.
const QUIET: Duration = Duration::from_secs(15);
const MAX_CAUSE_CHARS: usize = 300;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestKind {
    Read,
    Write,
}

/// The recent outcomes of reads and of writes.
#[derive(Default)]
pub struct ServerErrors([Outcomes; 2]);

#[derive(Default)]
struct Outcomes {
    /// Lets a success skip the lock while nothing has failed.
    has_failures: AtomicBool,
    slots: Mutex<VecDeque<Slot>>,
}

struct Slot {
    start: Instant,
    requests: u64,
    failures: u64,
    last_cause: String,
}

impl Outcomes {
    /// Locks the slots of the last [`WINDOW`].
    fn recent(&self, now: Instant) -> MutexGuard<'_, VecDeque<Slot>> {
        let mut slots = self.slots.lock();
        slots.retain(|slot| now - slot.start < WINDOW);
        slots
    }

    fn count(&self, failure: Option<&str>) {
        let now = Instant::now();
        let mut slots = self.recent(now);
        let current = slots.pop_back_if(|slot| now - slot.start < SLOT);
        let mut slot = current.unwrap_or(Slot { start: now, requests: 0, failures: 0, last_cause: String::new() });
        slot.requests += 1;
        if let Some(cause) = failure {
            slot.failures += 1;
            slot.last_cause = cause.chars().filter(|char| !char.is_control()).take(MAX_CAUSE_CHARS).collect();
        }
        slots.push_back(slot);
        self.has_failures.store(slots.iter().any(|slot| slot.failures > 0), Relaxed);
    }

    fn problem(&self, noun: &str) -> Option<Problem> {
        let slots = self.recent(Instant::now());
        let bad: Vec<_> = slots.iter().filter(|slot| slot.failures * REQUESTS_PER_FAILURE >= slot.requests).collect();
        let last = bad.last().filter(|last| bad.len() >= BAD_SLOTS && last.start.elapsed() < QUIET)?;
        let (failures, requests) =
            slots.iter().fold((0, 0), |sum, slot| (sum.0 + slot.failures, sum.1 + slot.requests));
        let cause = last.last_cause.trim_end_matches('.');
        Some(Problem::new(
            "requests-failing",
            format!("{failures} of the last {requests} {noun} at this gateway failed. Most recently, {cause}."),
            "Fix any other problem first. `cairn trace --errors` shows each failure with its cause.",
        ))
    }
}

impl ServerErrors {
    #[inline]
    pub fn count_success(&self, kind: RequestKind) {
        if self.0[kind as usize].has_failures.load(Relaxed) {
            self.0[kind as usize].count(None);
        }
    }

    /// Counts a server error that no client has caused.
    pub fn count_failure(&self, kind: RequestKind, cause: &str) {
        self.0[kind as usize].count(Some(cause));
    }

    pub fn problems(&self) -> Vec<Problem> {
        self.0.iter().zip(["reads", "writes"]).filter_map(|(outcomes, noun)| outcomes.problem(noun)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::RequestKind::{Read, Write};
    use super::*;

    /// In each second, one write fails, and 1,000 reads and `good_writes` succeed.
    async fn run(errors: &ServerErrors, seconds: u32, good_writes: u32) -> Vec<Problem> {
        for _ in 0..seconds {
            errors.count_failure(Write, "PutObject got InternalError");
            (0..good_writes).for_each(|_| errors.count_success(Write));
            (0..1000).for_each(|_| errors.count_success(Read));
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        errors.problems()
    }

    #[tokio::test(start_paused = true)]
    async fn errors_are_a_problem_once_they_last_and_until_they_end() {
        let errors = ServerErrors::default();
        assert_eq!(run(&errors, 15, 1).await, []);
        let cause = "16 of the last 32 writes at this gateway failed. Most recently, PutObject got InternalError.";
        assert_eq!(run(&errors, 1, 1).await.into_iter().map(|problem| problem.cause).collect::<Vec<_>>(), [cause]);
        tokio::time::advance(QUIET).await;
        assert_eq!(errors.problems(), []);
    }

    #[tokio::test(start_paused = true)]
    async fn rare_errors_are_no_problem() {
        assert_eq!(run(&ServerErrors::default(), 120, 20).await, []);
        assert_eq!(run(&ServerErrors::default(), 120, 19).await.len(), 1);
    }
}
