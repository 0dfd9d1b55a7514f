//! Decides when a disk's scheduled scrub begins, and how fast it reads. No I/O.
//!
//! A round must end within four weeks of the end of the previous one. A large disk is therefore scrubbed continuously,
//! and a small one waits until it needs the rest of that time at the minimum rate.

use std::time::Duration;

use cairn_storage_base::types::UnixMillis;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// The planned time between the ends of two rounds. It leaves one day of the four weeks for late delays.
const SCRUB_PERIOD: Duration = DAY.saturating_mul(27);
/// The minimum read rate, in bytes per second.
const MIN_RATE: f64 = 256.0 * 1024.0;
/// A round that is behind reads at most this many times as fast as usual.
const MAX_CATCH_UP_FACTOR: f64 = 3.0;

/// A disk's schedule at one moment.
pub struct ScrubSchedule {
    /// The time until the current or next round should end.
    time_left: Duration,
    stored_bytes: f64,
}

impl ScrubSchedule {
    /// `finished_ms` is the end of the last round. If it is far in the future, a clock was wrong, and a round is due.
    pub fn new(finished_ms: Option<UnixMillis>, now_ms: UnixMillis, stored_bytes: u64) -> Self {
        let deadline = Duration::from_millis(finished_ms.unwrap_or(0)) + SCRUB_PERIOD;
        let remaining = deadline.saturating_sub(Duration::from_millis(now_ms));
        Self {
            time_left: if remaining > SCRUB_PERIOD + DAY { Duration::ZERO } else { remaining },
            stored_bytes: stored_bytes as f64,
        }
    }

    /// Returns the time until the next round must begin.
    pub fn delay_until_round(&self) -> Duration {
        self.time_left.saturating_sub(Duration::from_secs_f64(self.stored_bytes / MIN_RATE))
    }

    /// Returns the read rate in bytes per second. It rises to make up for time lost to downtime or to clients.
    pub fn read_rate(&self, unread_bytes: u64) -> f64 {
        let usual_rate = (self.stored_bytes / SCRUB_PERIOD.as_secs_f64()).max(MIN_RATE);
        (unread_bytes as f64 / self.time_left.as_secs_f64().max(1.0))
            .clamp(usual_rate, usual_rate * MAX_CATCH_UP_FACTOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TB: u64 = 1_000_000_000_000;
    const HOUR_MS: u64 = 3_600_000;
    const FOUR_WEEKS_HOURS: u64 = 28 * 24;

    /// Returns the hours between the ends of the rounds of 52 weeks. `achieved` maps an hour to the fraction of the
    /// planned rate that the scrub gets in it.
    fn simulate_round_intervals(stored: u64, achieved: fn(u64) -> f64) -> Vec<u64> {
        let mut finished = 0;
        let mut unread = 0u64;
        let mut intervals = Vec::new();
        for hour in 0..13 * FOUR_WEEKS_HOURS {
            let schedule = ScrubSchedule::new(Some(finished * HOUR_MS), hour * HOUR_MS, stored);
            if unread == 0 && schedule.delay_until_round().is_zero() {
                unread = stored;
            }
            if unread > 0 {
                unread = unread.saturating_sub((schedule.read_rate(unread) * achieved(hour) * 3600.0) as u64);
                if unread == 0 {
                    intervals.push(hour + 1 - finished);
                    finished = hour + 1;
                }
            }
        }
        intervals
    }

    #[test]
    fn every_disk_is_scrubbed_once_in_four_weeks_despite_delays() {
        let conditions: [fn(u64) -> f64; 4] = [
            |_| 1.0,
            // Decoding a sample of the stripes.
            |_| 0.95,
            // Clients that leave no time for eight hours of each day.
            |hour| f64::from(hour % 24 >= 8),
            // A week of downtime.
            |hour| f64::from(!(100..268).contains(&hour)),
        ];
        for stored in [1000, TB / 10, TB, 20 * TB, 100 * TB] {
            for achieved in conditions {
                let intervals = simulate_round_intervals(stored, achieved);
                assert_eq!(intervals.len(), 13, "{stored}: {intervals:?}");
                assert!(intervals.iter().all(|hours| *hours <= FOUR_WEEKS_HOURS), "{stored}: {intervals:?}");
            }
        }
    }

    #[test]
    fn an_overdue_round_has_a_bounded_rate() {
        let rate = |now_ms| ScrubSchedule::new(Some(0), now_ms, 20 * TB).read_rate(20 * TB) as u64 / 1000;
        assert_eq!([rate(0), rate(u64::MAX)], [8573, 25_720]);
    }

    #[test]
    fn a_clock_that_was_ahead_does_not_postpone_the_scrub() {
        assert!(ScrubSchedule::new(Some(u64::MAX), HOUR_MS, 1000).delay_until_round().is_zero());
        assert!(!ScrubSchedule::new(Some(2 * HOUR_MS), HOUR_MS, 1000).delay_until_round().is_zero());
    }
}
