//! Fits the size of appends to the speed of the link to a follower. Pure.
//!
//! An append that times out is sent again from its start, so a follower would never catch up through a link that cannot
//! carry the largest append within the timeout.

use std::time::Duration;

const MIN_APPEND_BYTES: usize = 32 << 10;
const MAX_APPEND_BYTES: usize = 4 << 20;
/// The time that an append should take. Heartbeats and other groups' appends share its connection.
const TARGET_APPEND_TIME: Duration = Duration::from_secs(1);
/// The time for the follower's fsync.
const BASE_TIMEOUT: Duration = Duration::from_secs(5);
/// The slowest link, in bytes per second, through which an entry of the largest size arrives in time.
const SLOWEST_RATE: f64 = (40 << 10) as f64;

pub(super) struct AppendSizer {
    /// The most bytes of entries in the next append, unless it has only one entry.
    limit: usize,
}

impl AppendSizer {
    pub(super) fn new() -> Self {
        Self { limit: MAX_APPEND_BYTES }
    }

    /// Takes the sizes of the entries to send. Returns how many of them to send now, their bytes, and the timeout.
    pub(super) fn plan_append(&self, sizes: impl Iterator<Item = usize>) -> (usize, usize, Duration) {
        let mut count = 0;
        let mut bytes = 0;
        for size in sizes {
            if count > 0 && bytes + size > self.limit {
                break;
            }
            (count, bytes) = (count + 1, bytes + size);
        }
        // Only a single entry can exceed the limit, and it cannot be split.
        let transfer = if bytes > self.limit { bytes as f64 / SLOWEST_RATE } else { 0.0 };
        (count, bytes, BASE_TIMEOUT + Duration::from_secs_f64(transfer))
    }

    /// Records that an append of `bytes` succeeded or failed after the time `elapsed`.
    pub(super) fn adjust_limit_after_append(&mut self, bytes: usize, elapsed: Duration, has_succeeded: bool) {
        self.limit = match has_succeeded {
            false if elapsed > TARGET_APPEND_TIME => MIN_APPEND_BYTES,
            true if elapsed > TARGET_APPEND_TIME => {
                (bytes as f64 / elapsed.as_secs_f64() * TARGET_APPEND_TIME.as_secs_f64()) as usize
            }
            true if elapsed < TARGET_APPEND_TIME / 2 => self.limit.max(2 * bytes),
            _ => self.limit,
        }
        .clamp(MIN_APPEND_BYTES, MAX_APPEND_BYTES);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends 20 MiB in entries of `entry` bytes, and returns the numbers of appends and of timeouts.
    fn simulate_transfer(size: &mut AppendSizer, entry: usize, bytes_per_second: f64) -> (u32, u32) {
        let mut remaining = (20 << 20) / entry;
        let mut appends = 0;
        let mut timeouts = 0;
        while remaining > 0 {
            let (count, bytes, timeout) =
                size.plan_append(std::iter::repeat_n(entry, remaining.min((2 << 20) / entry)));
            let elapsed = Duration::from_secs_f64(bytes as f64 / bytes_per_second);
            size.adjust_limit_after_append(bytes, elapsed.min(timeout), elapsed <= timeout);
            if elapsed <= timeout {
                remaining -= count
            } else {
                timeouts += 1
            }
            appends += 1;
            assert!(timeouts < 10, "no progress");
        }
        (appends, timeouts)
    }

    #[test]
    fn a_slow_link_costs_one_timeout_and_a_fast_one_gets_full_appends_again() {
        for entry in [16 << 10, 1 << 20] {
            let mut size = AppendSizer::new();
            assert_eq!(simulate_transfer(&mut size, entry, 1e8), (10, 0));
            assert_eq!(simulate_transfer(&mut size, entry, 50e3).1, 1);
            assert!(simulate_transfer(&mut size, entry, 1e8).0 < 18);
        }
    }
}
