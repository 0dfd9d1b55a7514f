//! The size of the reserve: the free space below which a volume refuses new data.
//!
//! Heartbeats carry a disk's capacity but not its reserve, so a node applies its own rule to the disks of other nodes.

use std::path::Path;

use cairn_storage_net::cluster::directory;

/// The default reserve of a volume of 10 GiB or more.
pub const DEFAULT_BYTES: u64 = 1 << 30;
/// Enough for RocksDB's logs and one compaction, at their smallest settings.
const DATABASE_BYTES: u64 = 64 << 20;

/// The rule that gives each volume its reserve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reserve {
    Fixed(u64),
    /// A tenth of the volume, between [`DATABASE_BYTES`] and [`DEFAULT_BYTES`], but never over a quarter of it.
    Scaled,
}

impl Reserve {
    /// Returns the bytes to keep free on a volume of `capacity` bytes, where zero stands for an unknown size.
    pub fn of(self, capacity: u64) -> u64 {
        match self {
            Self::Fixed(bytes) => bytes,
            Self::Scaled if capacity == 0 => DEFAULT_BYTES,
            Self::Scaled => (capacity / 10).clamp(DATABASE_BYTES, DEFAULT_BYTES).min(capacity / 4),
        }
    }

    /// Returns the bytes to keep free on the volume that holds `path`. Blocks the thread.
    pub fn at(self, path: &Path) -> u64 {
        self.of(directory::capacity(path).unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_default_reserve_shrinks_with_the_volume() {
        for (capacity_mib, reserve_mib) in
            [(0, 1024), (128, 32), (256, 64), (1000, 100), (10_240, 1024), (1 << 25, 1024)]
        {
            assert_eq!(Reserve::Scaled.of(capacity_mib << 20), reserve_mib << 20, "{capacity_mib} MiB");
            assert_eq!(Reserve::Fixed(DEFAULT_BYTES).of(capacity_mib << 20), DEFAULT_BYTES);
        }
    }
}
