//! The settings of reads under leases.

use anyhow::Result;
use bytesize::ByteSize;
use clap::Args;
use serde::Deserialize;

use super::Switch;
use super::read::{bytes, text};

/// Each setting as it was given, if it was.
#[derive(Debug, Clone, Default, Args, Deserialize)]
#[serde(default)]
pub struct GivenLeases {
    /// Leaders on this node read under leases; off trusts no clock, and costs each read a round [default: on]
    #[arg(long, env = "CAIRN_LEASES", value_name = "SWITCH")]
    leases: Option<Switch>,

    /// Memory for hot small objects and metadata; a write to one waits up to 200ms [default: 0]
    #[arg(long, env = "CAIRN_READ_CACHE", value_name = "SIZE")]
    #[serde(deserialize_with = "text")]
    read_cache: Option<ByteSize>,
}

/// The settings that hold.
#[derive(Debug, Clone, Copy)]
pub struct Reads {
    pub leases: bool,
    /// 0 is no cache.
    pub cache_bytes: usize,
}

impl GivenLeases {
    /// These, and what is missing from `other`.
    pub(super) fn or(self, other: Self) -> Self {
        Self { leases: self.leases.or(other.leases), read_cache: self.read_cache.or(other.read_cache) }
    }

    pub(super) fn resolve(self) -> Result<Reads> {
        Ok(Reads { leases: self.leases != Some(Switch::Off), cache_bytes: bytes(self.read_cache, 0)? })
    }
}
