//! Fits the size of appends to the speed of the link to a follower. Pure.
//!
//! An append that times out is sent again from its start, so a follower would never catch up through a link that cannot
//! carry the largest append within the timeout.

use std::time::Duration;

const MIN_BYTES: usize = 32 << 10;
const MAX_BYTES: usize = 4 << 20;
/// The time that an append should take. Heartbeats and other groups' appends share its connection.
const TARGET: Duration = Duration::from_secs(1);
/// The time for the follower's fsync.
const BASE_TIMEOUT: Duration = Duration::from_secs(5);
/// The slowest link, in bytes per second, through which an entry of the largest size arrives in time.
const SLOWEST_RATE: f64 = (40 << 10) as f64;

pub(super) struct AppendSize {
    /// The most bytes of entries in the next append, unless it has only one entry.
    limit: usize,
}

impl AppendSize {
    pub(super) fn new() -> Self {
        Self { limit: MAX_BYTES }
    }

    /// Takes the sizes of the entries to send. Returns how many of them to send now, their bytes, and the timeout.
    pub(super) fn next(&self, sizes: impl Iterator<Item = usize>) -> (usize, usize, Duration) {
        let (mut count, mut bytes) = (0, 0);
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

    /// Records that an append of `bytes` succeeded or failed after the time `took`.
    pub(super) fn record(&mut self, bytes: usize, took: Duration, has_succeeded: bool) {
        self.limit = match has_succeeded {
            false if took > TARGET => MIN_BYTES,
            true if took > TARGET => (bytes as f64 / took.as_secs_f64() * TARGET.as_secs_f64()) as usize,
            true if took < TARGET / 2 => self.limit.max(2 * bytes),
            _ => self.limit,
        }
        .clamp(MIN_BYTES, MAX_BYTES);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends 20 MiB in entries of `entry` bytes, and returns the numbers of appends and of timeouts.
    fn send(size: &mut AppendSize, entry: usize, bytes_per_second: f64) -> (u32, u32) {
        let (mut left, mut appends, mut timeouts) = ((20 << 20) / entry, 0, 0);
        while left > 0 {
            let (count, bytes, timeout) = size.next(std::iter::repeat_n(entry, left.min((2 << 20) / entry)));
            let took = Duration::from_secs_f64(bytes as f64 / bytes_per_second);
            size.record(bytes, took.min(timeout), took <= timeout);
            if took <= timeout {
                left -= count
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
            let mut size = AppendSize::new();
            assert_eq!(send(&mut size, entry, 1e8), (10, 0));
            assert_eq!(send(&mut size, entry, 50e3).1, 1);
            assert!(send(&mut size, entry, 1e8).0 < 18);
        }
    }
}
