//! The memory for chunks in flight to and from this node's disks.
//!
//! The disks share one pool. No disk may take all of it, so that the others keep serving while one hangs. A slow
//! peer keeps its reservation only until another request waits for memory. Background work, which may wait for its share
//! of a disk, has at most half of the pool and of each disk's share.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use cairn_storage_base::disk_share::IoPriority;
use cairn_storage_base::incremental_budget::{IncrementalBudget, IncrementalReservation};
use cairn_storage_base::memory::{self, MemoryPart};
use cairn_storage_base::memory_wait::MemoryWait;
use cairn_storage_base::queue::{FairSemaphore, SizeClass};
use cairn_storage_base::types::{DiskId, MAX_CHUNK_LEN};
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{sleep, timeout};

/// The bytes that one permit stands for.
const BYTES_PER_PERMIT: usize = 4096;
/// The largest reservation, in bytes: a chunk and its alignment.
const MAX_RESERVATION_BYTES: usize = MAX_CHUNK_LEN + (1 << 20);
/// A disk may hold this many times an even part of the pool, so a third of the disks must hang to use it up.
const DISK_OVERCOMMIT_FACTOR: usize = 3;
/// The number of disks never reduces a disk's share below this many bytes.
const MIN_DISK_SHARE_BYTES: usize = 8 * MAX_RESERVATION_BYTES;
/// How long a request may wait for memory.
const RESERVE_TIMEOUT: Duration = Duration::from_secs(5);
/// A transfer is slow if it moves fewer bytes than this in one [`PROGRESS_INTERVAL`], which is 2.5 MiB/s.
const MIN_PROGRESS_BYTES: usize = 256 << 10;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// The memory for chunks from slow senders, in bytes, before scaling. It counts towards [`MemoryPart::Queues`]. No address may
/// take all of it, because a fast sender also lands there after one lost packet.
const SLOW_SENDER_BYTES: usize = 128 << 20;

/// The address from which a chunk arrives, if known.
pub(super) type SenderAddress = Option<IpAddr>;

/// The memory budget for peers' chunks. See the [table of budgets](cairn_storage_base::memory#budgets).
pub(super) struct PeerChunkBudget {
    units: usize,
    units_per_disk: usize,
    pool: Arc<FairSemaphore>,
    background: Arc<FairSemaphore>,
    disk_shares: Mutex<HashMap<DiskId, Arc<FairSemaphore>>>,
    background_shares: Mutex<HashMap<DiskId, Arc<FairSemaphore>>>,
    /// The number of requests that wait for a reservation.
    waiters: AtomicUsize,
    slow_senders: Arc<IncrementalBudget<SenderAddress>>,
}

/// Memory from the pool and from a disk's share of it, held until dropped.
pub(super) struct PeerChunkReservation {
    permits: [OwnedSemaphorePermit; 2],
    background: Option<[OwnedSemaphorePermit; 2]>,
}

impl PeerChunkReservation {
    /// Releases all but `len` bytes.
    pub fn shrink_to(&mut self, len: usize) {
        for permit in self.permits.iter_mut().chain(self.background.iter_mut().flatten()) {
            drop(permit.split(permit.num_permits().saturating_sub(len.div_ceil(BYTES_PER_PERMIT))));
        }
    }
}

/// Counts as one waiter until dropped.
struct ChunkBudgetWaiter<'a>(&'a AtomicUsize);

impl<'a> ChunkBudgetWaiter<'a> {
    fn new(waiters: &'a AtomicUsize) -> Self {
        waiters.fetch_add(1, Relaxed);
        Self(waiters)
    }
}

impl Drop for ChunkBudgetWaiter<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

impl PeerChunkBudget {
    pub fn new(bytes: usize) -> Self {
        let units_per_disk = max_share_bytes(bytes) / BYTES_PER_PERMIT;
        let slow_bytes = memory::scale_to_budget(SLOW_SENDER_BYTES, 2 * MAX_RESERVATION_BYTES);
        let slow_senders = IncrementalBudget::with_owner_limit(slow_bytes, max_share_bytes(slow_bytes));
        memory::register_meter(MemoryPart::Queues, &slow_senders, IncrementalBudget::used);
        Self {
            units: bytes / BYTES_PER_PERMIT,
            units_per_disk,
            pool: FairSemaphore::new(bytes / BYTES_PER_PERMIT),
            background: FairSemaphore::new((bytes / 2).max(MAX_RESERVATION_BYTES) / BYTES_PER_PERMIT),
            disk_shares: Mutex::default(),
            background_shares: Mutex::default(),
            waiters: AtomicUsize::new(0),
            slow_senders,
        }
    }

    /// Reduces each disk's share for a node with this many `disks`.
    pub fn with_disk_count(self, disks: usize) -> Self {
        let share = (self.units * DISK_OVERCOMMIT_FACTOR / disks.max(1)).max(MIN_DISK_SHARE_BYTES / BYTES_PER_PERMIT);
        Self { units_per_disk: self.units_per_disk.min(share), ..self }
    }

    pub fn used_bytes(&self) -> usize {
        (self.units - self.pool.available_permits()) * BYTES_PER_PERMIT
    }

    /// Reserves `len` bytes until the result is dropped, or returns `None` after a timeout. `disk` must be one of this
    /// node's, because its entry is never removed.
    pub async fn reserve(&self, disk: DiskId, len: usize) -> Option<PeerChunkReservation> {
        let units = u32::try_from(len.div_ceil(BYTES_PER_PERMIT)).ok()?;
        let size = SizeClass::for_len(len as u64);
        let background = match IoPriority::current() {
            Some(_) => {
                let half = (self.units_per_disk / 2).max(MAX_RESERVATION_BYTES / BYTES_PER_PERMIT);
                let share =
                    self.background_shares.lock().entry(disk).or_insert_with(|| FairSemaphore::new(half)).clone();
                let acquired = async {
                    Some([share.acquire(units, size, len).await?, self.background.acquire(units, size, len).await?])
                };
                Some(timeout(RESERVE_TIMEOUT, acquired).await.ok()??)
            }
            None => None,
        };
        let share =
            self.disk_shares.lock().entry(disk).or_insert_with(|| FairSemaphore::new(self.units_per_disk)).clone();
        if let Some(acquired) = share.try_acquire(units).and_then(|share| Some([share, self.pool.try_acquire(units)?]))
        {
            return Some(PeerChunkReservation { permits: acquired, background });
        }
        let _wait = (ChunkBudgetWaiter::new(&self.waiters), MemoryWait::begin(MemoryPart::PeerChunks));
        let acquired =
            async { Some([share.acquire(units, size, len).await?, self.pool.acquire(units, size, len).await?]) };
        timeout(RESERVE_TIMEOUT, acquired).await.ok()?.map(|permits| PeerChunkReservation { permits, background })
    }

    /// Returns once a transfer is slow while another request waits for memory. `position` returns its progress in bytes.
    pub async fn wait_until_slow_and_contended(&self, position: impl Fn() -> usize) {
        loop {
            let expected = position() + MIN_PROGRESS_BYTES;
            sleep(PROGRESS_INTERVAL).await;
            if position() < expected && self.waiters.load(Relaxed) > 0 {
                return;
            }
        }
    }

    /// Claims `used` of eventually `max` bytes in the pool for slow senders, or returns `None` after a timeout.
    pub async fn claim_for_slow_sender(
        &self,
        sender: SenderAddress,
        used: usize,
        max: usize,
    ) -> Option<IncrementalReservation<SenderAddress>> {
        let mut claim = self.slow_senders.empty_reservation(sender, max);
        timeout(RESERVE_TIMEOUT, grow_slow_claim(&mut claim, used)).await.ok()?;
        Some(claim)
    }
}

/// Returns how many of a pool's `bytes` one disk or sender may hold. The rest fits at least one chunk.
fn max_share_bytes(bytes: usize) -> usize {
    bytes.saturating_sub((bytes / 4).max(MAX_RESERVATION_BYTES)).max(MAX_RESERVATION_BYTES)
}

/// Grows a slow sender's claim to `bytes`, and records any wait.
pub(super) async fn grow_slow_claim(claim: &mut IncrementalReservation<SenderAddress>, bytes: usize) {
    if !claim.try_grow_to(bytes) {
        let _wait = MemoryWait::begin(MemoryPart::Queues);
        claim.wait_to_grow_to(bytes).await;
    }
}

#[cfg(test)]
mod tests {
    use cairn_storage_base::buffer::ChunkAssembler;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_hung_disk_leaves_memory_for_the_largest_chunk_of_another() {
        let largest = ChunkAssembler::max_memory_for(MAX_CHUNK_LEN);
        for (bytes, len) in [(18 << 20, largest), (18 << 20, 100_000), (256 << 20, 1 << 20)] {
            let budget = PeerChunkBudget::new(bytes);
            let hung = DiskId::random();
            let mut held = Vec::new();
            while let Some(reservation) = budget.reserve(hung, len).await {
                held.push(reservation);
            }
            assert!(held.len() * len > bytes / 3);
            assert!(budget.reserve(DiskId::random(), largest).await.is_some());
            drop(held);
            assert_eq!(budget.used_bytes(), 0);
        }
    }
}
