//! Measures the size and the request rate of a group at its leader, for `Query::Load`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_storage_api::meta::load::{GroupLoad, GroupSize};
use cairn_storage_api::meta::{Query, QueryResponse};
use cairn_storage_base::runtime;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::replica::Replica;
use crate::proposer::GroupRequestError;

/// The time constant of the moving averages.
const RATE_WINDOW: Duration = Duration::from_secs(30);
/// A size is estimated again after this multiple of the time that it took, at the earliest.
const ESTIMATE_DELAY_FACTOR: u32 = 50;
/// Compactions shrink a state that applies nothing, so its size is estimated again after this time.
const MAX_ESTIMATE_AGE: Duration = Duration::from_secs(600);
/// How long a query waits for a new estimate, before it returns the previous one.
const ESTIMATE_WAIT: Duration = Duration::from_millis(200);

#[derive(Default)]
pub(super) struct LoadMeter {
    client_reads: AtomicU64,
    /// Of writes and of reads.
    rates: Mutex<[MovingRate; 2]>,
    estimate: Mutex<Option<SizeEstimate>>,
    /// Held while the size is estimated.
    estimate_lock: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Default, Clone, Copy)]
struct MovingRate {
    last_count: u64,
    per_second: f64,
}

#[derive(Clone, Copy)]
struct SizeEstimate {
    size: GroupSize,
    next_apply_index: u64,
    finished_at: Instant,
    delay: Duration,
}

impl MovingRate {
    fn sample(&mut self, count: u64, interval: Duration) {
        let current = count.saturating_sub(self.last_count) as f64 / interval.as_secs_f64().max(f64::EPSILON);
        self.per_second += (current - self.per_second) * interval.div_duration_f64(RATE_WINDOW).min(1.0);
        self.last_count = count;
    }
}

impl LoadMeter {
    /// Counts the query if it is of a kind that mostly clients send.
    pub(super) fn count_query(&self, query: &Query) {
        if matches!(query, Query::Object { .. } | Query::LeasedObject(_) | Query::List { .. }) {
            self.client_reads.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Replica {
    /// Updates the rates. Call it once per `interval`.
    pub(super) fn sample_request_rates(&self, interval: Duration) {
        let counters = [&self.proposer.statistics().commands, &self.load.client_reads];
        for (rate, counter) in self.load.rates.lock().iter_mut().zip(counters) {
            rate.sample(counter.load(Ordering::Relaxed), interval);
        }
    }

    pub(super) async fn serve_load_query(self: &Arc<Self>) -> Result<QueryResponse, GroupRequestError> {
        let QueryResponse::Statistics(statistics) = self.query(Query::Statistics).await? else {
            return Ok(QueryResponse::Invalid);
        };
        self.start_size_estimate_if_due();
        drop(tokio::time::timeout(ESTIMATE_WAIT, self.load.estimate_lock.lock()).await);
        let size = self.load.estimate.lock().map(|estimate| estimate.size);
        let [writes_per_second, reads_per_second] = self.load.rates.lock().map(|rate| rate.per_second.round() as u64);
        Ok(QueryResponse::Load(GroupLoad { buckets: statistics.buckets, size, writes_per_second, reads_per_second }))
    }

    /// The estimate runs in the background, so that it ends even on a disk that is slower than every caller's timeout.
    fn start_size_estimate_if_due(self: &Arc<Self>) {
        let Ok(estimating) = self.load.estimate_lock.clone().try_lock_owned() else { return };
        let next_apply_index = *self.next_apply_index.borrow();
        let is_current = |last: SizeEstimate| {
            let max_age = if last.next_apply_index == next_apply_index { MAX_ESTIMATE_AGE } else { last.delay };
            last.finished_at.elapsed() < max_age
        };
        if self.load.estimate.lock().is_some_and(is_current) {
            return;
        }
        let replica = self.clone();
        drop(runtime::spawn_blocking(move || {
            let _estimating = estimating;
            let started = Instant::now();
            let size = replica.store.estimate_size();
            let delay = started.elapsed() * ESTIMATE_DELAY_FACTOR;
            *replica.load.estimate.lock() =
                Some(SizeEstimate { size, next_apply_index, finished_at: Instant::now(), delay });
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_approaches_a_steady_load_and_decays_after_it() {
        let mut rate = MovingRate::default();
        (1..=300).for_each(|step| rate.sample(step * 500, Duration::from_millis(500)));
        assert!((990.0..=1000.0).contains(&rate.per_second), "{}", rate.per_second);
        (1..=300).for_each(|_| rate.sample(300 * 500, Duration::from_millis(500)));
        assert!(rate.per_second < 10.0, "{}", rate.per_second);
    }
}
