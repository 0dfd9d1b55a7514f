//! Raft tuning parameters.

use std::time::Duration;

/// Timeouts and size limits for the Raft replicas of a process. The defaults are meant for production.
#[derive(Debug, Clone)]
pub struct RaftSettings {
    /// The heartbeat interval in milliseconds. An idle group whose members all run in this process sends no heartbeats
    /// (see `group::heartbeat`).
    pub heartbeat_ms: u64,
    /// Lower bound of openraft's election timeout, in milliseconds; see `consensus::openraft_config` for what it means.
    pub election_min_ms: u64,
    /// Upper bound of openraft's election timeout, in milliseconds; followers refuse votes for this long after an
    /// append.
    pub election_max_ms: u64,
    /// Whether this process's leaders take and grant read leases. Voters honor other leaders' leases either way.
    pub leases: bool,
    /// How long a command or query is retried before it fails.
    pub retry_for: Duration,
    /// The maximum number of commands per log entry.
    pub entry_commands: usize,
    /// The maximum bytes of encoded commands per log entry, unless a single command is larger.
    pub entry_bytes: usize,
    /// The maximum number of full log entries that a leader has in flight. While the network takes most of the commit
    /// time, their commands may be spread over more entries.
    pub entries_in_flight: usize,
    /// The maximum number of commands waiting to be batched. Further commands get `Busy`.
    pub queued_commands: usize,
    /// The maximum bytes of encoded commands waiting to be batched. Further commands get `Busy`.
    pub queued_bytes: usize,
    /// The maximum number of queries waiting per group. Further queries get `Busy`.
    pub queued_queries: usize,
    /// The maximum memory of the recent log entries that a replica keeps, both encoded and decoded, in bytes.
    pub log_cache_bytes: u64,
    /// A log that exceeds both this size and `log_entries` entries is purged down to half of both.
    pub log_bytes: u64,
    /// The entry count that a log must also exceed to be purged; see `log_bytes`. A log of four times `log_bytes` is
    /// purged however few entries it has.
    pub log_entries: u64,
    /// A leader retains the entries that follow a snapshot it is sending, up to this log size plus twice the bytes
    /// sent. Above half of that sum, commands are throttled so that lagging replicas can catch up.
    pub log_held_bytes: u64,
    /// The maximum bytes of entries per append message, unless a single entry is larger.
    pub append_bytes: u64,
    /// The interval of periodic maintenance, such as checking log sizes.
    pub upkeep_every: Duration,
}

impl Default for RaftSettings {
    fn default() -> Self {
        Self {
            heartbeat_ms: 200,
            election_min_ms: 600,
            election_max_ms: 900,
            leases: true,
            retry_for: Duration::from_secs(5),
            entry_commands: 1024,
            entry_bytes: 1 << 20,
            entries_in_flight: 2,
            queued_commands: 8192,
            queued_bytes: 64 << 20,
            queued_queries: 8192,
            log_cache_bytes: 8 << 20,
            log_bytes: 64 << 20,
            log_entries: 4096,
            log_held_bytes: 1 << 30,
            // With its framing, a message must fit into the 2 MiB that nodes at cluster level 1 accept.
            append_bytes: (2 << 20) - (64 << 10),
            upkeep_every: Duration::from_millis(500),
        }
    }
}
