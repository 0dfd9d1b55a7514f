//! The size of the reserve: the free space below which a volume refuses new data.
//!
//! Heartbeats carry a disk's capacity but not its reserve, so a node applies its own rule to the disks of other nodes.

use std::path::Path;

use cairn_storage_net::cluster::directory;

/// The default reserve of a volume of 10 GiB or more.
pub const DEFAULT_RESERVE_BYTES: u64 = 1 << 30;
/// Enough for RocksDB's logs and one compaction, at their smallest settings.
const DATABASE_RESERVE_BYTES: u64 = 64 << 20;
/// The smallest reserve whose ballast can release the space that a delete needs on a full disk.
const MIN_RESERVE_BYTES: u64 = 8 << 20;

/// The rule that gives each volume its reserve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReserveRule {
    Fixed(u64),
    /// A tenth of the volume, between [`DATABASE_RESERVE_BYTES`] and [`DEFAULT_RESERVE_BYTES`], but at most a quarter of it, and at
    /// least [`MIN_RESERVE_BYTES`].
    Scaled,
}

impl ReserveRule {
    /// Returns the rule for the operator's value, which is raised to the minimum with a warning.
    pub fn from_configured(bytes: u64) -> Self {
        if bytes < MIN_RESERVE_BYTES {
            tracing::warn!(bytes, "raising --reserve to 8MiB, because deletes on a full disk fail with less");
        }
        Self::Fixed(bytes.max(MIN_RESERVE_BYTES))
    }

    /// Returns the bytes to keep free on a volume of `capacity` bytes, where zero stands for an unknown size.
    pub fn bytes_for_capacity(self, capacity: u64) -> u64 {
        match self {
            Self::Fixed(bytes) => bytes,
            Self::Scaled if capacity == 0 => DEFAULT_RESERVE_BYTES,
            Self::Scaled => (capacity / 10)
                .clamp(DATABASE_RESERVE_BYTES, DEFAULT_RESERVE_BYTES)
                .min(capacity / 4)
                .max(MIN_RESERVE_BYTES),
        }
    }

    /// Returns the bytes to keep free on the volume that holds `path`. Blocks the thread.
    pub fn bytes_for_path(self, path: &Path) -> u64 {
        self.bytes_for_capacity(directory::file_system_capacity(path).unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_default_reserve_shrinks_with_the_volume() {
        for (capacity_mib, reserve_mib) in
            [(0, 1024), (24, 8), (128, 32), (256, 64), (1000, 100), (10_240, 1024), (1 << 25, 1024)]
        {
            assert_eq!(
                ReserveRule::Scaled.bytes_for_capacity(capacity_mib << 20),
                reserve_mib << 20,
                "{capacity_mib} MiB"
            );
            assert_eq!(
                ReserveRule::Fixed(DEFAULT_RESERVE_BYTES).bytes_for_capacity(capacity_mib << 20),
                DEFAULT_RESERVE_BYTES
            );
        }
    }
}
