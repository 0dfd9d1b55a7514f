//! Shares one run of an operation among concurrent callers, and limits how often it runs.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;

/// Runs an operation for all callers that were waiting when it began.
#[derive(Debug)]
pub struct SingleFlight {
    /// The minimum time from the start of one run to the start of the next.
    min_interval: Duration,
    /// How many runs have begun.
    started_runs: AtomicU64,
    last_run: Mutex<LastRun>,
}

#[derive(Debug, Default)]
struct LastRun {
    began_at: Option<Instant>,
    /// The number of the last run that finished, and whether it succeeded.
    finished_number: u64,
    succeeded: bool,
}

impl SingleFlight {
    pub fn new(min_interval: Duration) -> Self {
        Self { min_interval, started_runs: AtomicU64::new(0), last_run: Mutex::default() }
    }

    /// Waits for a run that began after this call, and returns whether it succeeded within `timeout` of the call. Runs
    /// `operation` unless another caller's run qualifies. A cancelled run counts for nobody.
    pub async fn run_or_share_later_run(&self, timeout: Duration, operation: impl Future<Output = bool>) -> bool {
        let earlier_runs = self.started_runs.load(Ordering::SeqCst);
        let shared = async {
            let mut last = self.last_run.lock().await;
            if last.finished_number <= earlier_runs {
                if let Some(due) = last.began_at.map(|at| at + self.min_interval).filter(|due| *due > Instant::now()) {
                    tokio::time::sleep_until(due).await;
                }
                last.began_at = Some(Instant::now());
                let number = self.started_runs.fetch_add(1, Ordering::SeqCst) + 1;
                last.succeeded = operation.await;
                last.finished_number = number;
            }
            last.succeeded
        };
        tokio::time::timeout(timeout, shared).await.unwrap_or(false)
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn callers_share_a_run_but_never_one_that_began_before_them() {
        let flight = SingleFlight::new(SECOND / 10);
        let starts = parking_lot::Mutex::new(Vec::new());
        let operation = async || {
            starts.lock().push(Instant::now());
            tokio::time::sleep(SECOND / 100).await;
            true
        };
        assert_eq!(join_all((0..50).map(|_| flight.run_or_share_later_run(SECOND, operation()))).await, [true; 50]);
        let starts = starts.lock();
        assert_eq!(starts.len(), 2, "the first caller's run, and one for those that arrived during it");
        assert!(starts[1] - starts[0] >= SECOND / 10);
    }

    #[tokio::test(start_paused = true)]
    async fn a_run_that_times_out_leaves_the_work_to_the_next_caller() {
        let flight = SingleFlight::new(Duration::ZERO);
        let results = tokio::join!(
            flight.run_or_share_later_run(SECOND, std::future::pending()),
            flight.run_or_share_later_run(2 * SECOND, async { true })
        );
        assert_eq!(results, (false, true));
    }
}
