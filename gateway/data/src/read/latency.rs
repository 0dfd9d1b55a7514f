//! Distinguishes a slow disk from a busy CPU. Pure.
//!
//! A seek or a long link delays nearly every read. The scheduler delays a burst of reads, and the next ones are prompt
//! again. Reacting to such a burst, with longer reads or another copy, costs CPU time when it is scarcest.

use std::time::Duration;

/// The longest [`size_adjusted_delay`] of a prompt read. It is above a scheduler's time slice, and below a hard disk's
/// seek.
pub(super) const MAX_PROMPT_DELAY: Duration = Duration::from_millis(5);

/// Each prompt read excuses this many late ones, so delays count once over two thirds of the reads are late.
const EXCUSED_PER_PROMPT_READ: u8 = 2;
/// The longest burst of late reads that is excused.
const MAX_EXCUSED_READS: u8 = 32;

/// Returns a read's latency less a nanosecond per byte, so that long reads do not look slow.
pub(super) fn size_adjusted_delay(bytes: usize, latency: Duration) -> Duration {
    latency.saturating_sub(Duration::from_nanos(bytes as u64))
}

/// Discards the delays of late reads that follow prompt ones.
#[derive(Clone, Copy, Default)]
pub(super) struct JitterFilter {
    excusable_reads: u8,
}

impl JitterFilter {
    /// Records a read's [`size_adjusted_delay`], and returns whether it describes the disk.
    pub(super) fn record_and_accept_unless_jitter(&mut self, delay: Duration) -> bool {
        if delay <= MAX_PROMPT_DELAY {
            self.excusable_reads = (self.excusable_reads + EXCUSED_PER_PROMPT_READ).min(MAX_EXCUSED_READS);
            return true;
        }
        let is_excused = self.excusable_reads > 0;
        self.excusable_reads = self.excusable_reads.saturating_sub(1);
        !is_excused
    }

    /// Whether enough reads were prompt to excuse the longest burst.
    pub(super) fn is_mostly_prompt(self) -> bool {
        self.excusable_reads == MAX_EXCUSED_READS
    }
}
