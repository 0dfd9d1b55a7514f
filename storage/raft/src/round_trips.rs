//! Estimates the network's round-trip time from a leader to each follower. Pure.
//!
//! The estimate is the fastest recent response, which leaves out the time spent waiting for a disk or a CPU. Pipelining
//! hides only the network's delay. For the other two, larger batches are better.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_storage_base::types::ReplicaId;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Below this round-trip time, neither entries nor appends are pipelined.
pub(crate) const MIN_PIPELINED_ROUND_TRIP: Duration = Duration::from_millis(1);
/// A sample counts for one to two such periods: long enough for a busy follower to respond promptly once.
const SAMPLE_PERIOD: Duration = Duration::from_secs(60);
/// A follower that has been silent for this long has no estimate.
const MAX_SILENCE: Duration = Duration::from_secs(5);

/// The round-trip times from one replica to the others of its group.
#[derive(Default)]
pub(crate) struct RoundTripEstimator(Mutex<BTreeMap<ReplicaId, RoundTripSamples>>);

struct RoundTripSamples {
    /// The minimum of the previous period, and of the current one.
    previous_fastest: Duration,
    current_fastest: Duration,
    period_start: Instant,
    latest_at: Instant,
}

impl RoundTripEstimator {
    /// Records that `follower` responded to a small request after the time `elapsed`.
    pub(crate) fn record(&self, follower: ReplicaId, elapsed: Duration, now: Instant) {
        let mut by_follower = self.0.lock();
        by_follower.retain(|_, samples| now - samples.latest_at < SAMPLE_PERIOD);
        let samples = by_follower.entry(follower).or_insert(RoundTripSamples {
            previous_fastest: elapsed,
            current_fastest: elapsed,
            period_start: now,
            latest_at: now,
        });
        if now - samples.period_start >= SAMPLE_PERIOD {
            samples.previous_fastest = samples.current_fastest;
            samples.current_fastest = elapsed;
            samples.period_start = now;
        }
        samples.current_fastest = samples.current_fastest.min(elapsed);
        samples.latest_at = now;
    }

    pub(crate) fn round_trip_to_follower(&self, follower: ReplicaId, now: Instant) -> Option<Duration> {
        let by_follower = self.0.lock();
        let samples = by_follower.get(&follower).filter(|samples| now - samples.latest_at < MAX_SILENCE)?;
        Some(samples.previous_fastest.min(samples.current_fastest))
    }

    /// Returns the round-trip time to the nearest responding majority of `voters`, which include the leader.
    pub(crate) fn round_trip_to_majority(&self, voters: &[ReplicaId], now: Instant) -> Option<Duration> {
        let times: Vec<_> = voters.iter().filter_map(|voter| self.round_trip_to_follower(*voter, now)).collect();
        let reaches_majority =
            |time: &Duration| times.iter().filter(|other| *other <= time).count() >= voters.len() / 2;
        times.iter().copied().filter(reaches_majority).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn only_a_lasting_delay_raises_the_estimate() {
        let times = RoundTripEstimator::default();
        let start = Instant::now();
        let follower = ReplicaId(2);
        times.record(follower, MS, start);
        let estimates = [1, 2, 3, 4].map(|step| {
            let now = start + step * SAMPLE_PERIOD / 2;
            times.record(follower, 30 * MS, now);
            times.round_trip_to_follower(follower, now).unwrap()
        });
        assert_eq!(estimates, [MS, MS, MS, 30 * MS]);
    }

    #[test]
    fn the_nearest_voters_that_respond_form_the_majority() {
        let times = RoundTripEstimator::default();
        let now = Instant::now();
        let voters = [1, 2, 3, 4, 5].map(ReplicaId);
        times.record(voters[1], MS, now);
        times.record(voters[2], 30 * MS, now);
        assert_eq!(
            [1, 3, 5].map(|count| times.round_trip_to_majority(&voters[..count], now)),
            [None, Some(MS), Some(30 * MS)]
        );
        times.record(voters[2], 30 * MS, now + MAX_SILENCE);
        assert_eq!(times.round_trip_to_majority(&voters[..3], now + MAX_SILENCE), Some(30 * MS));
    }
}
