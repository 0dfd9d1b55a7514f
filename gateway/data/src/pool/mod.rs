//! The bounded memory pool for incoming chunks.
//!
//! An upload takes one block at a time, as its bytes arrive. Memory is then in an *open* chunk, which waits for its
//! client, or in a complete one, which waits only for disks. Open chunks may fill the pool, including what it borrows
//! from the caches, except for a headroom. Beyond that some are *evicted*: stored as shorter chunks.
//!
//! The headroom exceeds any one request, and an evicted chunk ends without more memory. So an upload that waits for the
//! pool waits for disks, not for another client, and half-filled chunks cannot deadlock.
//!
//! A chunk that must reach a minimum length is *pinned* until it has. Pinned chunks also charge each block to a quota
//! of their own, in an order that lets them finish, so they delay only each other.

mod block;
mod open_chunks;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cairn_storage_api::client::chunk_page_offset;
use cairn_storage_base::incremental_budget::{IncrementalBudget, IncrementalReservation};
use cairn_storage_base::memory::{self, MemoryPart};
use cairn_storage_base::memory_wait::MemoryWait;
use cairn_storage_base::queue::{FairSemaphore, SizeClass};
use cairn_storage_base::shard::{shard_len, shard_payload_len};
use cairn_storage_base::types::{ErasureScheme, MAX_CHUNK_LEN, StorageForm};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

pub(crate) use self::block::{UploadBlock, UploadBufferReservation};
use self::open_chunks::OpenChunks;
pub(crate) use crate::block_memory::UPLOAD_BLOCK_LEN;

/// The smallest headroom, in bytes. It holds a block of [`max_block_len`] and its parity.
const MIN_HEADROOM: usize = 6 * UPLOAD_BLOCK_LEN;
/// How often an upload checks whether a process near its budget can afford another block.
const PRESSURE_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The memory budget for incoming chunks. See the [table of budgets](cairn_storage_base::memory#budgets).
pub(crate) struct UploadBufferBudget {
    /// The pool's free capacity, as one permit per byte.
    permits: Arc<FairSemaphore>,
    capacity: usize,
    /// The part of `capacity` that is not borrowed from the caches.
    own_capacity: usize,
    /// The most bytes that open chunks may hold.
    open_limit: usize,
    open_chunks: Mutex<OpenChunks>,
    /// The quota of pinned chunks, in bytes.
    pinned_budget: Arc<IncrementalBudget>,
    pin_quota: usize,
    max_wait: Duration,
    waiter_count: AtomicUsize,
}

impl UploadBufferBudget {
    /// Creates a pool of `own_capacity` bytes that may take `borrowable` more from the caches. Each wait lasts at most
    /// `max_wait`.
    pub(crate) fn new(own_capacity: usize, borrowable: usize, max_wait: Duration) -> Arc<Self> {
        let capacity = own_capacity.saturating_add(borrowable).min(Semaphore::MAX_PERMITS);
        // In all but the smallest pools, the headroom exceeds what background writes to a hung disk can hold.
        let open_limit = capacity.saturating_sub((own_capacity / 8 * 3).max(MIN_HEADROOM));
        let pin_quota = (open_limit / 2).max(1);
        let pool = Arc::new(Self {
            permits: FairSemaphore::new(capacity),
            capacity,
            own_capacity,
            open_limit,
            open_chunks: Mutex::default(),
            pinned_budget: IncrementalBudget::new(pin_quota),
            pin_quota,
            max_wait,
            waiter_count: AtomicUsize::new(0),
        });
        memory::register_meter(MemoryPart::Uploads, &pool, Self::bytes_in_use);
        pool
    }

    /// Opens a chunk of up to `len` stored bytes, without taking memory. It is pinned until it has `min_len` bytes.
    pub(crate) fn open_chunk(self: &Arc<Self>, len: usize, min_len: usize, form: StorageForm) -> ChunkAllocator {
        let scheme = match form {
            // A pool that is too small for the parity stores copies.
            StorageForm::Shards(scheme) if len_with_parity(Some(scheme), len) <= self.capacity => Some(scheme),
            _ => None,
        };
        let pin = (min_len > 0)
            .then(|| self.pinned_budget.empty_reservation((), len_with_parity(scheme, min_len).min(self.pin_quota)));
        let opened_at = Instant::now();
        let (id, eviction) = self.open_chunks.lock().insert(opened_at);
        let pool = self.clone();
        ChunkAllocator { pool, id, eviction, opened_at, len, min_len, pin, allocated: 0, scheme, parity: None }
    }

    /// Grows a pinned chunk's part of the quota to `bytes`. Returns `None` on timeout.
    async fn grow_pin(&self, pin: &mut IncrementalReservation, bytes: usize) -> Option<()> {
        if pin.try_grow_to(bytes) {
            return Some(());
        }
        let _waiting = (WaiterGuard::new(self), MemoryWait::begin(MemoryPart::Uploads));
        timeout(self.max_wait, pin.wait_to_grow_to(bytes)).await.ok()
    }

    /// Takes `bytes` of the pool, waiting in the queue of `size`. Returns `None` on timeout.
    async fn acquire(&self, bytes: usize, size: SizeClass) -> Option<OwnedSemaphorePermit> {
        let count = u32::try_from(bytes).ok()?;
        if !self.must_drain()
            && let Some(permit) = self.permits.try_acquire(count)
        {
            return Some(permit);
        }
        let _waiting = (WaiterGuard::new(self), MemoryWait::begin(MemoryPart::Uploads));
        let acquire_permit = async {
            while self.must_drain() {
                sleep(PRESSURE_POLL_INTERVAL).await;
            }
            self.permits.acquire(count, size, bytes).await
        };
        timeout(self.max_wait, acquire_permit).await.ok()?
    }

    /// Whether the process is near its budget, and complete chunks hold more than the headroom.
    fn must_drain(&self) -> bool {
        let max_complete = (self.capacity - self.open_limit).max(MAX_CHUNK_LEN);
        memory::is_at_max_pressure()
            && self.bytes_in_use().saturating_sub(self.open_chunks.lock().bytes()) > max_complete
    }

    /// Whether open chunks hold so little that a client of unknown speed may have a full block.
    pub(crate) fn has_ample_memory(&self) -> bool {
        self.open_chunks.lock().bytes() <= self.open_limit.min(self.own_capacity) / 4
    }

    /// Whether the pool holds memory of the caches.
    pub(crate) fn is_borrowing(&self) -> bool {
        self.bytes_in_use() > self.own_capacity
    }

    /// Whether the pool is borrowing, or any upload is waiting for it.
    pub(crate) fn is_contended(&self) -> bool {
        self.is_borrowing() || self.waiter_count.load(Ordering::Relaxed) > 0
    }

    /// Returns the number of bytes that are currently reserved.
    pub(crate) fn bytes_in_use(&self) -> usize {
        self.capacity - self.permits.available_permits()
    }
}

/// Returns the memory that `len` bytes of a chunk and their parity take.
fn len_with_parity(scheme: Option<ErasureScheme>, len: usize) -> usize {
    len + scheme.map_or(0, |scheme| scheme.parity_shards() * shard_payload_len(scheme, len as u32) as usize)
}

/// Returns the length of a full block, which is less under a scheme that is mostly parity.
fn max_block_len(scheme: Option<ErasureScheme>) -> usize {
    if len_with_parity(scheme, UPLOAD_BLOCK_LEN) <= MIN_HEADROOM { UPLOAD_BLOCK_LEN } else { UPLOAD_BLOCK_LEN / 2 }
}

/// Why a chunk gets no further block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NextBlockError {
    /// The chunk must end at its current length, which is not zero.
    Evicted,
    TimedOut,
    /// The chunk already has blocks for its whole length.
    Complete,
}

/// The source of one open chunk's blocks. Lengths are in stored bytes.
pub(crate) struct ChunkAllocator {
    pool: Arc<UploadBufferBudget>,
    id: u64,
    eviction: CancellationToken,
    opened_at: Instant,
    len: usize,
    min_len: usize,
    pin: Option<IncrementalReservation>,
    /// The total length of the chunk's blocks.
    allocated: usize,
    scheme: Option<ErasureScheme>,
    /// Grows with each block, so that the chunk can end at any time without waiting for memory.
    parity: Option<UploadBufferReservation>,
}

impl ChunkAllocator {
    /// Returns an empty block of at most `max_len` bytes. All earlier blocks must be full. A block never crosses the
    /// chunk's minimum length. See [`UploadBufferReservation::allocate_block`] for `will_encrypt`.
    pub(crate) async fn allocate_next_block(
        &mut self,
        max_len: usize,
        will_encrypt: bool,
    ) -> Result<UploadBlock, NextBlockError> {
        self.pin.take_if(|_| self.allocated >= self.min_len);
        self.record_usage_and_evict();
        let max_len = max_len.min(max_block_len(self.scheme));
        let end = (self.allocated + max_len).min(if self.pin.is_some() { self.min_len } else { self.len });
        let bytes = len_with_parity(self.scheme, end) - len_with_parity(self.scheme, self.allocated);
        if let Some(pin) = &mut self.pin {
            self.pool.grow_pin(pin, len_with_parity(self.scheme, end)).await.ok_or(NextBlockError::TimedOut)?;
        }
        let permit = tokio::select! {
            biased;
            () = self.eviction.cancelled() => return Err(NextBlockError::Evicted),
            permit = self.pool.acquire(bytes, SizeClass::for_len(self.len as u64)) => permit,
        };
        // Shards begin at multiples of a page, so one offset suits them all.
        let piece_len = self.scheme.map_or(self.len, |scheme| shard_len(scheme, self.len as u32) as usize);
        let mut reservation =
            UploadBufferReservation::new(permit.ok_or(NextBlockError::TimedOut)?, chunk_page_offset(piece_len));
        let block = reservation.split(end - self.allocated).and_then(|mut data| data.allocate_block(will_encrypt));
        match &mut self.parity {
            Some(parity) => parity.merge(reservation),
            None => self.parity = self.scheme.map(|_| reservation),
        }
        self.allocated = end;
        self.record_usage_and_evict();
        block.ok_or(NextBlockError::Complete)
    }

    /// Records this chunk's memory, and evicts chunks if they hold too much.
    fn record_usage_and_evict(&self) {
        let limit = if memory::is_at_max_pressure() { self.pool.open_limit / 2 } else { self.pool.open_limit };
        let mut open_chunks = self.pool.open_chunks.lock();
        open_chunks.update(self.id, len_with_parity(self.scheme, self.allocated), self.pin.is_some());
        open_chunks.evict_above(limit, Instant::now());
    }

    /// Waits until the chunk is evicted and has been open for `min_age`. Without that age, more uploads than blocks
    /// would store each network packet as a chunk. Cancel-safe.
    pub(crate) async fn wait_for_eviction_and_min_age(&self, min_age: Duration) {
        self.eviction.cancelled().await;
        sleep(min_age.saturating_sub(self.opened_at.elapsed())).await;
    }

    /// Ends the chunk. Returns the memory for its parity, if it is to be erasure-coded.
    pub(crate) fn into_parity_reservation(mut self) -> Option<UploadBufferReservation> {
        self.parity.take()
    }
}

impl Drop for ChunkAllocator {
    fn drop(&mut self) {
        self.pool.open_chunks.lock().remove(self.id);
    }
}

/// Counts one upload as waiting for the pool until the guard is dropped.
struct WaiterGuard<'a>(&'a UploadBufferBudget);

impl<'a> WaiterGuard<'a> {
    fn new(pool: &'a UploadBufferBudget) -> Self {
        pool.waiter_count.fetch_add(1, Ordering::Relaxed);
        metrics::gauge!("cairn_upload_pool_waiting").increment(1);
        Self(pool)
    }
}

impl Drop for WaiterGuard<'_> {
    fn drop(&mut self) {
        self.0.waiter_count.fetch_sub(1, Ordering::Relaxed);
        metrics::gauge!("cairn_upload_pool_waiting").decrement(1);
    }
}

#[cfg(test)]
#[path = "pool_test.rs"]
mod tests;
