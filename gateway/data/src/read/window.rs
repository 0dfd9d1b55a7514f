//! Sizes a stream's reads and its read-ahead by the rate of its consumer and the latency of its disks. Pure.

use std::time::Duration;

use cairn_storage_base::layout::BLOCK;
use cairn_storage_base::types::MAX_CHUNK_LEN;

use super::latency::{JitterFilter, PROMPT, delay};
use crate::response_budget::Pace;

/// The length of a stream's first read, and of all reads from disks that respond at once. It is small enough that the
/// bytes are still in the CPU cache when they reach the socket.
const UNIT: usize = 1 << 20;
const READS_PER_WINDOW: usize = 4;
const BASE_WINDOW: usize = READS_PER_WINDOW * UNIT;

/// A stream reads ahead what its consumer takes in this time.
const HORIZON_SECS: f64 = 0.5;
/// Socket buffers take up to about this many bytes at once, however slowly the client reads.
const SOCKET_BUFFERS: usize = 8 << 20;
/// The rate is an average over this time or over [`SOCKET_BUFFERS`] bytes, whichever is shorter.
const AVERAGE_SECS: f64 = 2.0;
/// A consumer is slow if it took fewer bytes per second than this, for at least [`MIN_SLOW_SECS`].
const SLOW_RATE: f64 = (4 << 20) as f64;
const MIN_SLOW_SECS: f64 = 0.2;

/// The window stops growing at this latency and shrinks at twice as much, well before reads are hedged.
const QUEUED: Duration = Duration::from_millis(200);
/// After this many consecutive reads have waited, each further one doubles the window, up to [`MAX_DOUBLINGS`] times.
const WAITS_BEFORE_GROWTH: u8 = 5;
const MAX_DOUBLINGS: u8 = 3;

/// The limits of a stream's next reads, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Sizes {
    /// The length and alignment of one read: a power of two, from a block to a chunk.
    pub read: usize,
    /// All reads together. One read is always allowed.
    pub window: usize,
}

/// How promptly a stream's disks have responded.
#[derive(Clone, Copy, Default)]
pub(super) struct ReadHistory {
    jitter: JitterFilter,
    /// The number of consecutive reads that have waited for a device or a network.
    waits: u8,
}

/// The measurements of one stream.
#[derive(Default)]
pub(super) struct Window {
    consumed: usize,
    /// The value of `consumed` when reads were last discarded.
    discarded_at: Option<usize>,
    recent_bytes: f64,
    recent_secs: f64,
    history: ReadHistory,
}

impl Window {
    /// Starts from the history of an earlier stream, so that ranged downloads need not each measure the disks.
    pub(super) fn new(history: ReadHistory) -> Self {
        Self { history, ..Self::default() }
    }

    pub(super) fn history(&self) -> ReadHistory {
        self.history
    }

    /// Records that the consumer needed `time` for `bytes`. Time spent waiting for disks or memory does not count.
    pub(super) fn note_consumed(&mut self, bytes: usize, time: Duration) {
        self.consumed = self.consumed.saturating_add(bytes);
        let (bytes, secs) = (self.recent_bytes + bytes as f64, self.recent_secs + time.as_secs_f64());
        let excess = (bytes / SOCKET_BUFFERS as f64).max(secs / AVERAGE_SECS).max(1.0);
        (self.recent_bytes, self.recent_secs) = (bytes / excess, secs / excess);
    }

    pub(super) fn note_read(&mut self, bytes: usize, latency: Duration) {
        let (ReadHistory { jitter, waits }, delay) = (&mut self.history, delay(bytes, latency));
        if !jitter.accepts(delay) || delay <= PROMPT {
            *waits = 0;
        } else if latency < QUEUED {
            *waits = (*waits + 1).min(WAITS_BEFORE_GROWTH + MAX_DOUBLINGS);
        } else if latency > 2 * QUEUED {
            *waits = waits.saturating_sub(1);
        }
    }

    /// Records that reads were discarded. The window then grows only by what is consumed, so that a consumer that keeps
    /// pausing has at most twice its bytes read.
    pub(super) fn note_discarded(&mut self) {
        self.discarded_at = Some(self.consumed);
    }

    /// Returns the consumer's rate in bytes per second.
    fn rate(&self) -> f64 {
        self.recent_bytes / self.recent_secs.max(1e-6)
    }

    pub(super) fn pace(&self) -> Pace {
        if self.recent_secs >= MIN_SLOW_SECS && self.rate() < SLOW_RATE {
            Pace::Slow
        } else if self.consumed < SOCKET_BUFFERS {
            Pace::Unknown
        } else {
            Pace::Fast
        }
    }

    /// Sizes the next reads. The window grows beyond its base only within `share` bytes, and never exceeds `limit`.
    pub(super) fn sizes(&self, share: usize, limit: usize) -> Sizes {
        let doublings = self.history.waits.saturating_sub(WAITS_BEFORE_GROWTH);
        let for_disks = (BASE_WINDOW << doublings).min(share).min(limit).max(BASE_WINDOW);
        let for_consumer = match self.pace() {
            Pace::Unknown if self.consumed == 0 => return Sizes { read: UNIT, window: BASE_WINDOW.min(limit) },
            Pace::Unknown => 2 * SOCKET_BUFFERS,
            Pace::Slow | Pace::Fast => (self.rate() * HORIZON_SECS) as usize,
        };
        let for_consumer = for_consumer.min(self.discarded_at.map_or(usize::MAX, |at| self.consumed - at));
        let read = (for_disks / READS_PER_WINDOW).min(for_consumer / 2).clamp(BLOCK, MAX_CHUNK_LEN);
        Sizes { read: 1 << read.ilog2(), window: for_disks.min(for_consumer).min(limit) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn consume(window: &mut Window, bytes: usize, rate: usize) {
        let time = Duration::from_secs_f64(BLOCK as f64 / rate as f64);
        (0..bytes / BLOCK).for_each(|_| window.note_consumed(BLOCK, time));
    }

    fn measured(rate: usize, latency_ms: u64) -> Window {
        let mut window = Window::default();
        consume(&mut window, 16 * MIB, rate);
        (0..16).for_each(|_| window.note_read(MIB, Duration::from_millis(latency_ms)));
        window
    }

    fn kib(window: &Window) -> (usize, usize) {
        let sizes = window.sizes(usize::MAX, usize::MAX);
        (sizes.read >> 10, sizes.window >> 10)
    }

    #[test]
    fn the_window_follows_the_consumers_rate_and_the_disks_latency() {
        assert_eq!(kib(&measured(51 << 10, 30)), (64, 25));
        assert_eq!(kib(&measured(3001 << 10, 30)), (512, 1500));
        assert_eq!(kib(&measured(1000 * MIB, 30)), (8 << 10, 32 << 10));
        assert_eq!(kib(&measured(1000 * MIB, 1)), (1 << 10, 4 << 10));
    }

    #[test]
    fn growth_stops_at_the_share_and_the_limit_and_reverses_when_reads_queue() {
        let mut window = measured(1000 * MIB, 30);
        assert_eq!(window.sizes(9 * MIB, usize::MAX), Sizes { read: 2 * MIB, window: 9 * MIB });
        assert_eq!(window.sizes(usize::MAX, 0), Sizes { read: MIB, window: 0 });
        (0..3).for_each(|_| window.note_read(8 * MIB, Duration::from_millis(500)));
        assert_eq!(kib(&window), (1 << 10, 4 << 10));
    }

    #[test]
    fn bursts_into_a_socket_buffer_do_not_make_a_consumer_fast() {
        let mut window = Window::default();
        consume(&mut window, 6 * MIB, 2000 * MIB);
        assert_eq!(window.pace(), Pace::Unknown);
        for _ in 0..20 {
            window.note_consumed(BLOCK, Duration::from_secs(20));
            consume(&mut window, MIB, 2000 * MIB);
            assert!(window.pace() == Pace::Slow && kib(&window).1 < 512);
        }
        consume(&mut window, 16 * MIB, 2000 * MIB);
        assert_eq!(window.pace(), Pace::Fast);
    }

    #[test]
    fn after_a_discard_the_window_grows_by_what_is_consumed() {
        let mut window = measured(1000 * MIB, 30);
        window.note_discarded();
        assert_eq!(kib(&window), (64, 0));
        consume(&mut window, 2 * MIB, 1000 * MIB);
        assert_eq!(kib(&window), (1 << 10, 2 << 10));
    }
}
