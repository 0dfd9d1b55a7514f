//! Sizes a stream's reads and its read-ahead by the rate of its consumer and the latency of its disks. Pure.

use std::time::Duration;

use cairn_storage_base::layout::CHECKSUM_BLOCK_LEN;
use cairn_storage_base::types::MAX_CHUNK_LEN;

use super::latency::{JitterFilter, MAX_PROMPT_DELAY, size_adjusted_delay};
use crate::response_budget::ConsumerPace;

/// The length of a stream's first read, and of all reads from disks that respond at once. It is small enough that the
/// bytes are still in the CPU cache when they reach the socket.
const BASE_READ_LEN: usize = 1 << 20;
const READS_PER_WINDOW: usize = 4;
const BASE_WINDOW: usize = READS_PER_WINDOW * BASE_READ_LEN;
/// Reads from prompt disks cost CPU time rather than waiting, so more than this many bytes for each CPU would only queue.
const PROMPT_WINDOW_PER_CPU: usize = 2 * BASE_READ_LEN;

/// A stream reads ahead what its consumer takes in this time.
const READ_AHEAD_SECS: f64 = 0.5;
/// Socket buffers take up to about this many bytes at once, however slowly the client reads.
const SOCKET_BUFFER_BYTES: usize = 8 << 20;
/// The rate is an average over this time or over [`SOCKET_BUFFER_BYTES`] bytes, whichever is shorter.
const RATE_AVERAGE_SECS: f64 = 2.0;
/// A consumer is slow if it took fewer bytes per second than this, for at least [`MIN_SLOW_SECS`].
const SLOW_RATE: f64 = (4 << 20) as f64;
const MIN_SLOW_SECS: f64 = 0.2;

/// The window stops growing at this latency and shrinks at twice as much, well before reads are hedged.
const QUEUEING_LATENCY: Duration = Duration::from_millis(200);
/// After this many consecutive reads have waited, each further one doubles the window, up to [`MAX_DOUBLINGS`] times.
const WAITS_BEFORE_GROWTH: u8 = 5;
const MAX_DOUBLINGS: u8 = 3;

/// The limits of a stream's next reads, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ReadSizes {
    /// The length and alignment of one read: a power of two, from a block to a chunk.
    pub read_len: usize,
    /// All reads together. One read is always allowed.
    pub window_len: usize,
}

/// One stream's part of what the streams that are not slow may use together.
#[derive(Clone, Copy)]
pub(super) struct StreamShare {
    pub bytes: usize,
    pub cpus: usize,
}

/// How promptly a stream's disks have responded.
#[derive(Clone, Copy, Default)]
pub(super) struct ReadHistory {
    jitter: JitterFilter,
    /// The number of consecutive reads that have waited for a device or a network.
    waits: u8,
    /// The moving average of the latency while reads are prompt, and otherwise zero.
    prompt_latency: Duration,
}

/// The measurements of one stream.
#[derive(Default)]
pub(super) struct ReadAheadWindow {
    consumed: usize,
    /// The value of `consumed` when reads were last discarded.
    discarded_at: Option<usize>,
    recent_bytes: f64,
    recent_secs: f64,
    history: ReadHistory,
}

impl ReadAheadWindow {
    /// Starts from the history of an earlier stream, so that ranged downloads need not each measure the disks.
    pub(super) fn new(history: ReadHistory) -> Self {
        Self { history, ..Self::default() }
    }

    pub(super) fn history(&self) -> ReadHistory {
        self.history
    }

    /// Records that the consumer needed `time` for `bytes`. Time spent waiting for disks or memory does not count.
    pub(super) fn record_consumed(&mut self, bytes: usize, time: Duration) {
        self.consumed = self.consumed.saturating_add(bytes);
        let bytes = self.recent_bytes + bytes as f64;
        let secs = self.recent_secs + time.as_secs_f64();
        let excess = (bytes / SOCKET_BUFFER_BYTES as f64).max(secs / RATE_AVERAGE_SECS).max(1.0);
        (self.recent_bytes, self.recent_secs) = (bytes / excess, secs / excess);
    }

    pub(super) fn record_read(&mut self, bytes: usize, latency: Duration) {
        let ReadHistory { jitter, waits, prompt_latency } = &mut self.history;
        let delay = size_adjusted_delay(bytes, latency);
        if delay <= MAX_PROMPT_DELAY {
            *prompt_latency = (*prompt_latency * 7 + latency) / 8;
        }
        if !jitter.record_and_accept_unless_jitter(delay) || delay <= MAX_PROMPT_DELAY {
            *waits = 0;
            return;
        }
        *prompt_latency = Duration::ZERO;
        if latency < QUEUEING_LATENCY {
            *waits = (*waits + 1).min(WAITS_BEFORE_GROWTH + MAX_DOUBLINGS);
        } else if latency > 2 * QUEUEING_LATENCY {
            *waits = waits.saturating_sub(1);
        }
    }

    /// Records that reads were discarded. The window then grows only by what is consumed, so that a consumer that keeps
    /// pausing has at most twice its bytes read.
    pub(super) fn record_discarded(&mut self) {
        self.discarded_at = Some(self.consumed);
    }

    /// Returns the consumer's rate in bytes per second.
    fn consumer_rate(&self) -> f64 {
        self.recent_bytes / self.recent_secs.max(1e-6)
    }

    pub(super) fn consumer_pace(&self) -> ConsumerPace {
        if self.recent_secs >= MIN_SLOW_SECS && self.consumer_rate() < SLOW_RATE {
            ConsumerPace::Slow
        } else if self.consumed < SOCKET_BUFFER_BYTES {
            ConsumerPace::Unknown
        } else {
            ConsumerPace::Fast
        }
    }

    /// Sizes the next reads. The window grows beyond its base only within `share`, and never exceeds `limit`.
    ///
    /// Slow disks get longer reads, which save seeks and round trips. Prompt disks get more reads of the base length:
    /// twice what the consumer takes during one of them.
    pub(super) fn read_sizes(&self, share: StreamShare, limit: usize) -> ReadSizes {
        let doublings = self.history.waits.saturating_sub(WAITS_BEFORE_GROWTH);
        let for_disks = (BASE_WINDOW << doublings).min(share.bytes).min(limit).max(BASE_WINDOW);
        let for_prompt_disks = ((2.0 * self.consumer_rate() * self.history.prompt_latency.as_secs_f64()) as usize)
            .min(share.cpus.saturating_mul(PROMPT_WINDOW_PER_CPU))
            .min(share.bytes);
        let for_consumer = match self.consumer_pace() {
            ConsumerPace::Unknown if self.consumed == 0 => {
                return ReadSizes { read_len: BASE_READ_LEN, window_len: BASE_WINDOW.min(limit) };
            }
            ConsumerPace::Unknown => 2 * SOCKET_BUFFER_BYTES,
            ConsumerPace::Slow | ConsumerPace::Fast => (self.consumer_rate() * READ_AHEAD_SECS) as usize,
        };
        let for_consumer = for_consumer.min(self.discarded_at.map_or(usize::MAX, |at| self.consumed - at));
        let read = (for_disks / READS_PER_WINDOW).min(for_consumer / 2).clamp(CHECKSUM_BLOCK_LEN, MAX_CHUNK_LEN);
        ReadSizes {
            read_len: 1 << read.ilog2(),
            window_len: for_disks.max(for_prompt_disks).min(for_consumer).min(limit),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;
    const TWO_CPUS: StreamShare = StreamShare { bytes: usize::MAX, cpus: 2 };

    fn simulate_consumer(window: &mut ReadAheadWindow, bytes: usize, rate: usize) {
        let time = Duration::from_secs_f64(CHECKSUM_BLOCK_LEN as f64 / rate as f64);
        (0..bytes / CHECKSUM_BLOCK_LEN).for_each(|_| window.record_consumed(CHECKSUM_BLOCK_LEN, time));
    }

    fn measured_window(rate: usize, latency_ms: u64) -> ReadAheadWindow {
        let mut window = ReadAheadWindow::default();
        simulate_consumer(&mut window, 16 * MIB, rate);
        (0..16).for_each(|_| window.record_read(MIB, Duration::from_millis(latency_ms)));
        window
    }

    fn sizes_in_kib(window: &ReadAheadWindow) -> (usize, usize) {
        let sizes = window.read_sizes(TWO_CPUS, usize::MAX);
        (sizes.read_len >> 10, sizes.window_len >> 10)
    }

    #[test]
    fn the_window_follows_the_consumers_rate_and_the_disks_latency() {
        assert_eq!(sizes_in_kib(&measured_window(51 << 10, 30)), (64, 25));
        assert_eq!(sizes_in_kib(&measured_window(3001 << 10, 30)), (512, 1500));
        assert_eq!(sizes_in_kib(&measured_window(1000 * MIB, 30)), (8 << 10, 32 << 10));
        assert_eq!(sizes_in_kib(&measured_window(1000 * MIB, 1)), (1 << 10, 4 << 10));
    }

    #[test]
    fn prompt_disks_get_more_reads_only_for_a_fast_consumer_with_idle_cpus_and_memory() {
        let window_mib = |mib_per_second: usize, latency_ms, share_mib: usize, cpus| {
            let share = StreamShare { bytes: share_mib * MIB, cpus };
            let sizes = measured_window(mib_per_second * MIB, latency_ms).read_sizes(share, 32 * MIB);
            assert_eq!(sizes.read_len, MIB);
            sizes.window_len / MIB
        };
        assert_eq!([100, 3200, 20_000].map(|rate| window_mib(rate, 3, 1000, 64)), [4, 16, 32]);
        assert_eq!([0, 2, 6].map(|cpus| window_mib(3200, 3, 1000, cpus)), [4, 4, 12]);
        assert_eq!([window_mib(3200, 0, 1000, 64), window_mib(3200, 3, 9, 64)], [4, 9]);
    }

    #[test]
    fn growth_stops_at_the_share_and_the_limit_and_reverses_when_reads_queue() {
        let mut window = measured_window(1000 * MIB, 30);
        assert_eq!(
            window.read_sizes(StreamShare { bytes: 9 * MIB, ..TWO_CPUS }, usize::MAX),
            ReadSizes { read_len: 2 * MIB, window_len: 9 * MIB }
        );
        assert_eq!(window.read_sizes(TWO_CPUS, 0), ReadSizes { read_len: MIB, window_len: 0 });
        (0..3).for_each(|_| window.record_read(8 * MIB, Duration::from_millis(500)));
        assert_eq!(sizes_in_kib(&window), (1 << 10, 4 << 10));
    }

    #[test]
    fn bursts_into_a_socket_buffer_do_not_make_a_consumer_fast() {
        let mut window = ReadAheadWindow::default();
        simulate_consumer(&mut window, 6 * MIB, 2000 * MIB);
        assert_eq!(window.consumer_pace(), ConsumerPace::Unknown);
        for _ in 0..20 {
            window.record_consumed(CHECKSUM_BLOCK_LEN, Duration::from_secs(20));
            simulate_consumer(&mut window, MIB, 2000 * MIB);
            assert!(window.consumer_pace() == ConsumerPace::Slow && sizes_in_kib(&window).1 < 512);
        }
        simulate_consumer(&mut window, 16 * MIB, 2000 * MIB);
        assert_eq!(window.consumer_pace(), ConsumerPace::Fast);
    }

    #[test]
    fn after_a_discard_the_window_grows_by_what_is_consumed() {
        let mut window = measured_window(1000 * MIB, 30);
        window.record_discarded();
        assert_eq!(sizes_in_kib(&window), (64, 0));
        simulate_consumer(&mut window, 2 * MIB, 1000 * MIB);
        assert_eq!(sizes_in_kib(&window), (1 << 10, 2 << 10));
    }
}
