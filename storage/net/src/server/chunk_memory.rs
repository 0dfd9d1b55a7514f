//! The memory for chunks in flight to and from this node's disks.
//!
//! The disks share one pool. No disk may take all of it, so that the others keep serving while one hangs.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use cairn_storage_base::queue::{Permits, Size};
use cairn_storage_base::types::{DiskId, MAX_CHUNK_LEN};
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;

/// The bytes that one permit stands for.
const UNIT: usize = 4096;
/// The largest reservation, in bytes: a chunk and its alignment.
const MAX_RESERVATION: usize = MAX_CHUNK_LEN + (1 << 20);
/// How long a request may wait for memory.
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct ChunkMemory {
    units: usize,
    units_per_disk: usize,
    pool: Arc<Permits>,
    disks: Mutex<HashMap<DiskId, Arc<Permits>>>,
}

impl ChunkMemory {
    pub fn new(bytes: usize) -> Self {
        let for_other_disks = (bytes / 4).max(MAX_RESERVATION);
        let units_per_disk = bytes.saturating_sub(for_other_disks).max(MAX_RESERVATION) / UNIT;
        Self { units: bytes / UNIT, units_per_disk, pool: Permits::new(bytes / UNIT), disks: Mutex::default() }
    }

    pub fn used_bytes(&self) -> usize {
        (self.units - self.pool.available()) * UNIT
    }

    /// Reserves `len` bytes until the result is dropped, or returns `None` after a timeout. `disk` must be one of this
    /// node's, because its entry is never removed.
    pub async fn reserve(&self, disk: DiskId, len: usize) -> Option<[OwnedSemaphorePermit; 2]> {
        let (units, size) = (u32::try_from(len.div_ceil(UNIT)).ok()?, Size::of(len as u64));
        let share = self.disks.lock().entry(disk).or_insert_with(|| Permits::new(self.units_per_disk)).clone();
        let both = async { Some([share.acquire(units, size, len).await?, self.pool.acquire(units, size, len).await?]) };
        tokio::time::timeout(TIMEOUT, both).await.ok()?
    }
}

#[cfg(test)]
mod tests {
    use cairn_storage_base::buffer::Gathered;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_hung_disk_leaves_memory_for_the_largest_chunk_of_another() {
        let largest = Gathered::memory(MAX_CHUNK_LEN);
        for (bytes, len) in [(18 << 20, largest), (18 << 20, 100_000), (256 << 20, 1 << 20)] {
            let (memory, hung, mut held) = (ChunkMemory::new(bytes), DiskId::random(), Vec::new());
            while let Some(reservation) = memory.reserve(hung, len).await {
                held.push(reservation);
            }
            assert!(held.len() * len > bytes / 3);
            assert!(memory.reserve(DiskId::random(), largest).await.is_some());
            drop(held);
            assert_eq!(memory.used_bytes(), 0);
        }
    }
}
