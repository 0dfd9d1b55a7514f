//! Statistics on this process's requests over the last hour, for the console's charts. Each request adds to a few
//! atomic counters, and one task moves them into a ring buffer of samples, which takes about 400 KiB.

use std::collections::VecDeque;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

/// The sampling interval. `MAX_SAMPLES` samples cover one hour.
pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
const MAX_SAMPLES: usize = 720;

/// Number of latency histogram buckets: two per power of two of microseconds, up to 71 minutes.
const HISTOGRAM_BUCKETS: usize = 64;

static LATENCY_HISTOGRAM: [AtomicU64; HISTOGRAM_BUCKETS] = [const { AtomicU64::new(0) }; HISTOGRAM_BUCKETS];
/// The counters for the current interval, indexed like [`TrafficSample::totals`].
static TOTALS: [AtomicU64; 4] = [const { AtomicU64::new(0) }; 4];
static SAMPLES: Mutex<VecDeque<TrafficSample>> = Mutex::new(VecDeque::new());

/// The quantities that are summed.
#[derive(Clone, Copy)]
pub enum TrafficCounter {
    ReceivedBytes,
    SentBytes,
    ClientErrors,
    ServerErrors,
}

/// Statistics on the requests that finished in one interval.
#[derive(Clone)]
pub struct TrafficSample {
    seconds: f64,
    /// The sums over the interval, indexed by [`TrafficCounter`].
    totals: [u64; 4],
    latency_histogram: [u64; HISTOGRAM_BUCKETS],
}

impl TrafficSample {
    pub fn merge(samples: &[Self]) -> Self {
        Self {
            seconds: samples.iter().map(|sample| sample.seconds).sum(),
            totals: std::array::from_fn(|index| samples.iter().map(|sample| sample.totals[index]).sum()),
            latency_histogram: std::array::from_fn(|index| {
                samples.iter().map(|sample| sample.latency_histogram[index]).sum()
            }),
        }
    }

    pub fn per_second(&self, total: TrafficCounter) -> f64 {
        self.totals[total as usize] as f64 / self.seconds
    }

    pub fn requests_per_second(&self) -> f64 {
        self.latency_histogram.iter().sum::<u64>() as f64 / self.seconds
    }

    /// Returns the duration in seconds that the fraction `fraction` of the requests did not exceed, accurate to 25 %.
    /// Returns `None` if there were no requests.
    pub fn latency_quantile(&self, fraction: f64) -> Option<f64> {
        let rank = ((self.latency_histogram.iter().sum::<u64>() as f64 * fraction).ceil() as u64).max(1);
        let mut cumulative = 0;
        let bucket = self.latency_histogram.iter().position(|count| {
            cumulative += count;
            cumulative >= rank
        })?;
        Some((1_u64 << (bucket / 2)) as f64 * (1.25 + 0.5 * (bucket % 2) as f64) / 1e6)
    }
}

fn histogram_bucket(elapsed: Duration) -> usize {
    let micros = u32::try_from(elapsed.as_micros()).unwrap_or(u32::MAX).max(2);
    let power = micros.ilog2();
    (2 * power + ((micros >> (power - 1)) & 1)) as usize
}

/// Counts a finished request. Skips internal, console and admin requests, and listeners, which last indefinitely.
pub fn record_request(operation: &str, status: u16, received: u64, sent: u64, elapsed: Duration) {
    if matches!(operation, "Own" | "Console" | "Admin") || operation.starts_with("Listen") {
        return;
    }
    LATENCY_HISTOGRAM[histogram_bucket(elapsed)].fetch_add(1, Relaxed);
    for (total, amount) in TOTALS.iter().zip([received, sent, u64::from(status / 100 == 4), u64::from(status >= 500)]) {
        if amount > 0 {
            total.fetch_add(amount, Relaxed);
        }
    }
}

/// Moves the counters into a new sample at every interval, until the task is aborted.
pub async fn run_sampler() {
    let take = |counter: &AtomicU64| counter.swap(0, Relaxed);
    loop {
        let started = Instant::now();
        sleep(SAMPLE_INTERVAL).await;
        let totals = TOTALS.each_ref().map(take);
        let latency_histogram = LATENCY_HISTOGRAM.each_ref().map(take);
        let mut samples = SAMPLES.lock();
        if samples.len() >= MAX_SAMPLES {
            samples.pop_front();
        }
        samples.push_back(TrafficSample { seconds: started.elapsed().as_secs_f64(), totals, latency_histogram });
    }
}

/// Returns the samples, oldest first.
pub fn recent_samples() -> Vec<TrafficSample> {
    SAMPLES.lock().iter().cloned().collect()
}

#[cfg(test)]
mod tests {

    use super::*;

    fn sample_with_latency(micros: u64, requests: u64) -> TrafficSample {
        let mut latency_histogram = [0; HISTOGRAM_BUCKETS];
        latency_histogram[histogram_bucket(Duration::from_micros(micros))] = requests;
        TrafficSample { seconds: 5.0, totals: [requests, 0, 0, 0], latency_histogram }
    }

    #[test]
    fn quantiles_of_merged_samples_are_accurate_to_25_percent() {
        for micros in [3, 1_023, 1_025, 1_535, 1_536, 60_000_000] {
            let merged = TrafficSample::merge(&[sample_with_latency(micros, 98), sample_with_latency(10 * micros, 2)]);
            for (fraction, expected) in [(0.5, micros), (0.99, 10 * micros)] {
                assert!(
                    (merged.latency_quantile(fraction).unwrap() * 1e6 / expected as f64 - 1.0).abs() <= 0.25,
                    "{micros}"
                );
            }
            assert_eq!((merged.requests_per_second(), merged.per_second(TrafficCounter::ReceivedBytes)), (10.0, 10.0));
        }
        assert_eq!(
            (sample_with_latency(0, 0).latency_quantile(0.5), histogram_bucket(Duration::MAX)),
            (None, HISTOGRAM_BUCKETS - 1)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn samples_cover_the_last_hour() {
        let _ = tokio::time::timeout(Duration::from_secs(4_000), run_sampler()).await;
        assert_eq!(recent_samples().len() as u64 * SAMPLE_INTERVAL.as_secs(), 3_600);
    }
}
