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

use cairn_storage_base::claims::{Claim, ClaimPool};
use cairn_storage_base::disk_share::Priority;
use cairn_storage_base::memory::{self, Part};
use cairn_storage_base::memory_wait::Wait;
use cairn_storage_base::queue::{Permits, Size};
use cairn_storage_base::types::{DiskId, MAX_CHUNK_LEN};
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{sleep, timeout};

/// The bytes that one permit stands for.
const UNIT: usize = 4096;
/// The largest reservation, in bytes: a chunk and its alignment.
const MAX_RESERVATION: usize = MAX_CHUNK_LEN + (1 << 20);
/// A disk may hold this many times an even part of the pool, so a third of the disks must hang to use it up.
const OVERCOMMIT: usize = 3;
/// The number of disks never reduces a disk's share below this many bytes.
const MIN_DISK_SHARE: usize = 8 * MAX_RESERVATION;
/// How long a request may wait for memory.
const TIMEOUT: Duration = Duration::from_secs(5);
/// A transfer is slow if it moves fewer bytes than this in one [`PROGRESS_INTERVAL`], which is 2.5 MiB/s.
const MIN_PROGRESS: usize = 256 << 10;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// The memory for chunks from slow senders, in bytes, before scaling. It counts towards [`Part::Queues`]. No address may
/// take all of it, because a fast sender also lands there after one lost packet.
const SLOW_SENDER_BYTES: usize = 128 << 20;

/// The address from which a chunk arrives, if known.
pub(super) type Sender = Option<IpAddr>;

/// The memory budget for peers' chunks. See the [table of budgets](cairn_storage_base::memory#budgets).
pub(super) struct ChunkMemory {
    units: usize,
    units_per_disk: usize,
    pool: Arc<Permits>,
    background: Arc<Permits>,
    disks: Mutex<HashMap<DiskId, Arc<Permits>>>,
    background_disks: Mutex<HashMap<DiskId, Arc<Permits>>>,
    /// The number of requests that wait for a reservation.
    waiters: AtomicUsize,
    slow_senders: Arc<ClaimPool<Sender>>,
}

/// Memory from the pool and from a disk's share of it, held until dropped.
pub(super) struct Reservation {
    permits: [OwnedSemaphorePermit; 2],
    background: Option<[OwnedSemaphorePermit; 2]>,
}

impl Reservation {
    /// Releases all but `len` bytes.
    pub fn shrink_to(&mut self, len: usize) {
        for permit in self.permits.iter_mut().chain(self.background.iter_mut().flatten()) {
            drop(permit.split(permit.num_permits().saturating_sub(len.div_ceil(UNIT))));
        }
    }
}

/// Counts as one waiter until dropped.
struct Waiter<'a>(&'a AtomicUsize);

impl<'a> Waiter<'a> {
    fn new(waiters: &'a AtomicUsize) -> Self {
        waiters.fetch_add(1, Relaxed);
        Self(waiters)
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

impl ChunkMemory {
    pub fn new(bytes: usize) -> Self {
        let units_per_disk = share_of(bytes) / UNIT;
        let slow_bytes = memory::scaled(SLOW_SENDER_BYTES, 2 * MAX_RESERVATION);
        let slow_senders = ClaimPool::with_share(slow_bytes, share_of(slow_bytes));
        memory::meter(Part::Queues, &slow_senders, ClaimPool::used);
        Self {
            units: bytes / UNIT,
            units_per_disk,
            pool: Permits::new(bytes / UNIT),
            background: Permits::new((bytes / 2).max(MAX_RESERVATION) / UNIT),
            disks: Mutex::default(),
            background_disks: Mutex::default(),
            waiters: AtomicUsize::new(0),
            slow_senders,
        }
    }

    /// Reduces each disk's share for a node with this many `disks`.
    pub fn shared_by(self, disks: usize) -> Self {
        let share = (self.units * OVERCOMMIT / disks.max(1)).max(MIN_DISK_SHARE / UNIT);
        Self { units_per_disk: self.units_per_disk.min(share), ..self }
    }

    pub fn used_bytes(&self) -> usize {
        (self.units - self.pool.available()) * UNIT
    }

    /// Reserves `len` bytes until the result is dropped, or returns `None` after a timeout. `disk` must be one of this
    /// node's, because its entry is never removed.
    pub async fn reserve(&self, disk: DiskId, len: usize) -> Option<Reservation> {
        let (units, size) = (u32::try_from(len.div_ceil(UNIT)).ok()?, Size::of(len as u64));
        let background = match Priority::current() {
            Some(_) => {
                let half = (self.units_per_disk / 2).max(MAX_RESERVATION / UNIT);
                let share = self.background_disks.lock().entry(disk).or_insert_with(|| Permits::new(half)).clone();
                let both = async {
                    Some([share.acquire(units, size, len).await?, self.background.acquire(units, size, len).await?])
                };
                Some(timeout(TIMEOUT, both).await.ok()??)
            }
            None => None,
        };
        let share = self.disks.lock().entry(disk).or_insert_with(|| Permits::new(self.units_per_disk)).clone();
        if let Some(both) = share.try_acquire(units).and_then(|share| Some([share, self.pool.try_acquire(units)?])) {
            return Some(Reservation { permits: both, background });
        }
        let _wait = (Waiter::new(&self.waiters), Wait::begin(Part::PeerChunks));
        let both = async { Some([share.acquire(units, size, len).await?, self.pool.acquire(units, size, len).await?]) };
        timeout(TIMEOUT, both).await.ok()?.map(|permits| Reservation { permits, background })
    }

    /// Returns once a transfer is slow while another request waits for memory. `position` returns its progress in bytes.
    pub async fn until_delaying_others(&self, position: impl Fn() -> usize) {
        loop {
            let expected = position() + MIN_PROGRESS;
            sleep(PROGRESS_INTERVAL).await;
            if position() < expected && self.waiters.load(Relaxed) > 0 {
                return;
            }
        }
    }

    /// Claims `used` of eventually `max` bytes in the pool for slow senders, or returns `None` after a timeout.
    pub async fn claim_for_slow_sender(&self, sender: Sender, used: usize, max: usize) -> Option<Claim<Sender>> {
        let mut claim = self.slow_senders.claim(sender, max);
        timeout(TIMEOUT, grow_slow_claim(&mut claim, used)).await.ok()?;
        Some(claim)
    }
}

/// Returns how many of a pool's `bytes` one disk or sender may hold. The rest fits at least one chunk.
fn share_of(bytes: usize) -> usize {
    bytes.saturating_sub((bytes / 4).max(MAX_RESERVATION)).max(MAX_RESERVATION)
}

/// Grows a slow sender's claim to `bytes`, and records any wait.
pub(super) async fn grow_slow_claim(claim: &mut Claim<Sender>, bytes: usize) {
    if !claim.try_grow_to(bytes) {
        let _wait = Wait::begin(Part::Queues);
        claim.grow_to(bytes).await;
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
