//! Sizes garbage collection commands by their duration. Each record may cost a seek in the query that lists it, which
//! has three seconds, and on the followers that apply the command.

use std::time::Duration;

/// A step that takes longer halves the next one. A step that takes under half as long doubles it.
const TARGET_DURATION: Duration = Duration::from_secs(1);
const MIN_RECORDS: u32 = 64;
const MAX_RECORDS: u32 = 1000;

/// How many chunk references or other records the next command removes.
#[derive(Clone, Copy)]
pub struct GcBatchSize(pub u32);

impl Default for GcBatchSize {
    fn default() -> Self {
        Self(2 * MIN_RECORDS)
    }
}

impl GcBatchSize {
    /// Returns the size that follows a full step of this duration.
    pub fn adjusted_for(self, elapsed: Duration) -> Self {
        match elapsed {
            _ if elapsed > TARGET_DURATION => Self(MIN_RECORDS.max(self.0 / 2)),
            _ if elapsed < TARGET_DURATION / 2 => Self(MAX_RECORDS.min(self.0 * 2)),
            _ => self,
        }
    }
}
