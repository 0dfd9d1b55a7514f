//! Limits the commands in a log entry while applying them waits for the disk. Reads wait for the entries in flight, and
//! a thousand small commands would hold them up for a thousand seeks.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// How long an entry should take to apply.
const TARGET_APPLY_TIME: Duration = Duration::from_millis(100);
/// With fewer commands, the entries' fsyncs would take much of the disk's time.
const MIN_COMMANDS: usize = 16;
/// The most time that is attributed to one block read. Any more was spent on the CPU, or waiting for it.
const MAX_READ_TIME: Duration = Duration::from_millis(20);

/// The number of commands that a replica can apply in about [`TARGET_APPLY_TIME`].
pub(crate) struct EntryCommandLimit(AtomicUsize);

impl Default for EntryCommandLimit {
    fn default() -> Self {
        Self(AtomicUsize::new(usize::MAX))
    }
}

impl EntryCommandLimit {
    pub(crate) fn max_commands(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Adjusts the limit after `commands` were preloaded and applied in `elapsed`, with this many reads in all.
    pub(crate) fn adjust_limit_after_apply(&self, commands: usize, block_reads: u64, elapsed: Duration) {
        let reading_us = elapsed.as_micros().min(MAX_READ_TIME.as_micros() * u128::from(block_reads));
        let fitting = (TARGET_APPLY_TIME.as_micros() * commands as u128).checked_div(reading_us);
        let fitting = fitting.and_then(|count| usize::try_from(count).ok()).unwrap_or(usize::MAX);
        // One cached entry says little about the next, so the limit rises gradually.
        self.0.store(fitting.clamp(MIN_COMMANDS, self.max_commands().saturating_mul(2)), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_slow_reads_shrink_entries() {
        let limit = EntryCommandLimit::default();
        let after = |commands, reads, ms| {
            limit.adjust_limit_after_apply(commands, reads, Duration::from_millis(ms));
            limit.max_commands()
        };
        assert_eq!(after(1, 0, 500), usize::MAX, "a busy CPU");
        assert_eq!(after(100, 100, 10), 1000, "an SSD");
        assert_eq!(after(100, 25, 200), 50, "a hard disk");
        assert_eq!(after(1, 2, 16), MIN_COMMANDS);
        assert_eq!([(); 3].map(|()| after(16, 0, 1)), [32, 64, 128]);
    }
}
