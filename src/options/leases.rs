//! Settings for lease-based reads, the election timeout that leases rely on, and the read cache.

use anyhow::{Result, ensure};
use bytesize::ByteSize;
use clap::Args;
use serde::Deserialize;

use super::read::{deserialize_from_str, size_or_default};
use super::{OnOff, section};

/// Unresolved lease and read cache settings.
#[derive(Debug, Clone, Default, Args, Deserialize)]
#[serde(default)]
pub struct LeaseArgs {
    /// Let leaders on this node serve reads under a lease [default: on]
    ///
    /// Leases rely on the rates of clocks. With `off`, each read costs a round trip to a majority. Set `off` on
    /// every node if a hypervisor may stop a machine's clocks and resume them at the same value; reads could be stale.
    #[arg(long, env = "CAIRN_LEASES", value_name = "SWITCH", help_heading = section::STORAGE)]
    leases: Option<OnOff>,

    /// How long a Raft candidate waits for votes, 600ms to 10s [default: 600ms]
    ///
    /// Raise it on every node to four times the slowest fsync of metadata. A failover takes about three times this long.
    #[arg(long, env = "CAIRN_ELECTION_TIMEOUT", value_name = "TIME", help_heading = section::STORAGE)]
    #[serde(deserialize_with = "deserialize_from_str")]
    election_timeout: Option<humantime::Duration>,

    /// Memory for caching hot small objects and metadata; 0 disables the cache [default: 0]
    ///
    /// A write to a cached object waits up to 200 ms, as does a change to its bucket's settings. Enable the cache for
    /// objects that are read dozens of times a second and rarely written. It holds no listings, no bodies over 16 KiB,
    /// and nothing from a bucket with listeners or a leader with `--leases off`.
    #[arg(long, env = "CAIRN_READ_CACHE", value_name = "SIZE", help_heading = section::DATA_PATH)]
    #[serde(deserialize_with = "deserialize_from_str")]
    read_cache: Option<ByteSize>,
}

/// Effective lease and read cache settings.
#[derive(Debug, Clone, Copy)]
pub struct LeaseSettings {
    pub leases: bool,
    pub election_timeout_ms: u64,
    /// Size of the read cache in bytes; 0 disables the cache.
    pub cache_bytes: usize,
}

impl LeaseArgs {
    /// Fills unset settings from `other`.
    pub(super) fn or(self, other: Self) -> Self {
        Self {
            leases: self.leases.or(other.leases),
            election_timeout: self.election_timeout.or(other.election_timeout),
            read_cache: self.read_cache.or(other.read_cache),
        }
    }

    pub(super) fn resolve(self) -> Result<LeaseSettings> {
        let timeout_ms = self.election_timeout.map_or(600, |timeout| timeout.as_millis());
        ensure!(
            (600..=10_000).contains(&timeout_ms),
            "--election-timeout must be from 600ms to 10s, not {timeout_ms}ms"
        );
        Ok(LeaseSettings {
            leases: self.leases != Some(OnOff::Off),
            election_timeout_ms: timeout_ms as u64,
            cache_bytes: size_or_default(self.read_cache, 0)?,
        })
    }
}
