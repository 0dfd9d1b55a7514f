//! The stored records of [pending writes](cairn_storage_api::meta::pending).

use cairn_storage_base::types::DiskId;
use serde::{Deserialize, Serialize};

use super::stored;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StoredPendingWrite {
    pub hash: [u8; 32],
    /// The disks that had fsynced their pieces at the commit.
    pub known: Vec<DiskId>,
}

/// The numbers of pending writes in the last two generations. They save a scan over the tombstones of confirmed ones.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct PendingCounts {
    pub generation: u64,
    pub current: u64,
    pub previous: u64,
}

stored! {
    StoredPendingWrite, "pending write";
    PendingCounts, "count of pending writes";
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stored::encode;

    #[test]
    fn the_formats_are_pinned() {
        let write = StoredPendingWrite { hash: [7; 32], known: vec![DiskId([8; 16])] };
        assert_eq!(encode(&write).unwrap(), [&[1][..], &[7; 32], &[1], &[8; 16]].concat());
        assert_eq!(encode(&PendingCounts { generation: 2, current: 3, previous: 4 }).unwrap(), [1, 2, 3, 4]);
    }
}
