//! Tracks a leader's log entries in flight, and decides when the next may be proposed.
//!
//! `Settings::entries_in_flight` entries keep disks and CPUs busy, and more would only shrink the batches. While the
//! network takes most of the commit time, further entries are allowed. They are spread over the round trip, because a
//! burst would fill the window with single commands and leave the rest waiting for a response.

use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::time::Instant;

use crate::round_trips::MIN_PIPELINED_ROUND_TRIP;

/// The most entries beyond `Settings::entries_in_flight`.
const MAX_EXTRA_ENTRIES: u32 = 16;

#[derive(Clone, Copy, Default)]
pub(crate) struct EntrySize {
    pub(crate) commands: usize,
    pub(crate) bytes: usize,
}

pub(crate) struct EntryWindow {
    /// The number of entries that may always be in flight.
    base_entries: usize,
    in_flight: FuturesUnordered<BoxFuture<'static, (EntrySize, Duration)>>,
    in_flight_size: EntrySize,
    last_proposed: Instant,
    /// A moving average of the time to commit and apply an entry.
    commit_time: Duration,
}

impl EntryWindow {
    pub(crate) fn new(base: usize) -> Self {
        let (in_flight, in_flight_size, commit_time) = Default::default();
        Self { base_entries: base.max(1), in_flight, in_flight_size, last_proposed: Instant::now(), commit_time }
    }

    /// Adds an entry, which is in flight until `write` completes.
    pub(crate) fn push(&mut self, size: EntrySize, write: impl Future<Output = ()> + Send + 'static) {
        let now = Instant::now();
        self.last_proposed = now;
        self.in_flight_size.commands += size.commands;
        self.in_flight_size.bytes += size.bytes;
        self.in_flight.push(write.map(move |()| (size, now.elapsed())).boxed());
    }

    /// Drives the writes until one completes. Returns `None` if there is none. Cancel-safe.
    pub(crate) async fn wait_for_next_commit(&mut self) -> Option<()> {
        let (size, elapsed) = self.in_flight.next().await?;
        self.in_flight_size.commands -= size.commands;
        self.in_flight_size.bytes -= size.bytes;
        self.commit_time = (3 * self.commit_time + elapsed) / 4;
        Some(())
    }

    /// Drives the writes until another entry may be proposed. `max_size` is the largest size of an entry, and `round_trip`
    /// returns the network's share of the commit time.
    pub(crate) async fn wait_until_ready(&mut self, max_size: EntrySize, round_trip: impl Fn() -> Option<Duration>) {
        while self.in_flight.len() >= self.base_entries {
            match round_trip().and_then(|round_trip| self.extra_entry_due(max_size, round_trip)) {
                Some(due) if due <= Instant::now() => return,
                Some(due) => _ = tokio::time::timeout_at(due, self.wait_for_next_commit()).await,
                None => _ = self.wait_for_next_commit().await,
            }
        }
    }

    /// Returns when an entry beyond `base` may be proposed, or `None` if another must complete first.
    fn extra_entry_due(&self, max_size: EntrySize, round_trip: Duration) -> Option<Instant> {
        let work = self.commit_time.saturating_sub(round_trip);
        let is_full = self.in_flight_size.bytes / self.base_entries >= max_size.bytes
            || self.in_flight_size.commands / self.base_entries >= max_size.commands;
        if is_full || round_trip < work.max(MIN_PIPELINED_ROUND_TRIP) {
            return None;
        }
        // At this pace, disks and CPUs work on `base` entries at a time, and the others are on the network.
        let interval =
            work.div_f64(self.base_entries as f64).max(round_trip / MAX_EXTRA_ENTRIES).max(MIN_PIPELINED_ROUND_TRIP);
        let extra = u32::try_from(self.in_flight.len() - self.base_entries).ok()?;
        (extra < MAX_EXTRA_ENTRIES && interval * extra < round_trip).then(|| self.last_proposed + interval)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const FULL: EntrySize = EntrySize { commands: 1024, bytes: 1 << 20 };
    const SMALL: EntrySize = EntrySize { commands: 1, bytes: 4096 };

    /// Proposes entries as fast as allowed. Returns the most in flight and the longest wait, after a warm-up.
    async fn simulate_saturated_window(size: EntrySize, round_trip: Duration, work: Duration) -> (usize, Duration) {
        let mut window = EntryWindow::new(2);
        let mut max_in_flight = 0;
        let mut longest_wait = Duration::ZERO;
        for number in 0..200 {
            let started = Instant::now();
            window.wait_until_ready(FULL, || Some(round_trip)).await;
            window.push(size, tokio::time::sleep(round_trip + work));
            if number >= 100 {
                (max_in_flight, longest_wait) =
                    (max_in_flight.max(window.in_flight.len()), longest_wait.max(started.elapsed()));
            }
        }
        (max_in_flight, longest_wait)
    }

    #[tokio::test(start_paused = true)]
    async fn a_command_waits_for_a_tenth_of_a_long_round_trip_at_most() {
        for round_trip in [30 * MS, 200 * MS] {
            let (entries, wait) = simulate_saturated_window(SMALL, round_trip, 3 * MS).await;
            assert!(entries <= 18 && wait <= round_trip / 10, "{entries} entries, {wait:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn batches_stay_large_unless_the_network_is_the_limit() {
        assert_eq!(simulate_saturated_window(SMALL, MS / 2, MS / 4).await.0, 2, "a local network");
        assert_eq!(simulate_saturated_window(SMALL, 2 * MS, 10 * MS).await.0, 2, "a hard disk");
        assert_eq!(simulate_saturated_window(SMALL, 30 * MS, 50 * MS).await.0, 2, "a busy CPU");
    }

    #[tokio::test(start_paused = true)]
    async fn full_entries_get_no_larger_window() {
        for size in [EntrySize { commands: 1, ..FULL }, EntrySize { bytes: 1, ..FULL }] {
            assert_eq!(simulate_saturated_window(size, 30 * MS, MS).await.0, 2);
        }
    }
}
