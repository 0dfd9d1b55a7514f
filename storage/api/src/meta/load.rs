//! The size and the request rate of a metadata group, as its leader sees them. They are not replicated state.

use serde::{Deserialize, Serialize};

/// An estimate of the space that one replica of a group takes, in bytes, without its Raft log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupSize {
    /// Includes `inline_bytes`.
    pub total_bytes: u64,
    /// The bodies of small objects.
    pub inline_bytes: u64,
}

/// The response to `Query::Load`. The rates are averages over about half a minute, and start again with a new leader.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupLoad {
    pub buckets: u64,
    /// `None` until the leader has finished its first estimate.
    pub size: Option<GroupSize>,
    /// Commands, including those of background work.
    pub writes_per_second: u64,
    /// Lookups and listings of objects.
    pub reads_per_second: u64,
}

impl GroupLoad {
    pub fn requests_per_second(&self) -> u64 {
        self.writes_per_second.saturating_add(self.reads_per_second)
    }
}
