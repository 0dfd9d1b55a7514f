//! The bounded buffer pool for incoming chunks. A buffer counts against the pool until its last reference is dropped.
//! To avoid deadlock, no upload waits for the pool while holding part of an incomplete chunk.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Buf, Bytes};
use cairn_storage_api::client::place_in_page;
use cairn_storage_base::memory::{self, Part};
use cairn_storage_base::queue::{Permits, Size};
use cairn_storage_base::shard::{payload_len, shard_len};
use cairn_storage_base::types::{Form, MAX_CHUNK_LEN};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::cipher::{DataKey, plaintext_len, sealed_len};
pub(crate) use crate::block_memory::BLOCK;
use crate::block_memory::{BlockMemory, PAGE};

pub(crate) struct Pool {
    /// The pool's free capacity, as one permit per byte.
    permits: Arc<Permits>,
    capacity: usize,
    waiting: AtomicUsize,
}

impl Pool {
    /// Creates a pool of `capacity` bytes.
    pub(super) fn new(capacity: usize) -> Arc<Self> {
        let capacity = capacity.min(Semaphore::MAX_PERMITS);
        let pool = Arc::new(Self { permits: Permits::new(capacity), capacity, waiting: AtomicUsize::new(0) });
        memory::meter(Part::Uploads, &pool, Self::in_use);
        pool
    }

    /// Reserves `bytes` of the pool, all at once. Waiting callers are queued by the [`Size`] of their reservation.
    /// Returns `None` on timeout, or if `bytes` exceeds the capacity.
    pub(super) async fn reserve(self: &Arc<Self>, bytes: usize, max_wait: Duration) -> Option<Reservation> {
        if bytes > self.capacity {
            return None;
        }
        let margin = if memory::is_exhausted() { self.margin(bytes) } else { 0 };
        let permits = u32::try_from(bytes + margin).unwrap_or(u32::MAX);
        let mut permit = match self.permits.try_acquire(permits) {
            Some(permit) => permit,
            None => {
                let _waiting = WaiterGuard::new(self);
                timeout(max_wait, self.permits.acquire(permits, Size::of(bytes as u64), bytes)).await.ok()??
            }
        };
        Some(Reservation { permit: permit.split(bytes)?, place: place_in_page(bytes) })
    }

    /// Returns the bytes that must stay free beside a reservation of `bytes` near the process's budget: half of the pool,
    /// but never so much that one slow client's chunk, with its parity, blocks all other uploads.
    fn margin(&self, bytes: usize) -> usize {
        (self.capacity / 2).min(self.capacity.saturating_sub(bytes + bytes.max(MAX_CHUNK_LEN)))
    }

    /// Reserves a chunk of `bytes` that will be stored in `form`, together with its parity if it has any: an upload
    /// that held the one and waited for the other could deadlock. The parity is left out if the pool is too small for
    /// both. Returns `None` as [`Self::reserve`] does.
    pub(super) async fn reserve_chunk(
        self: &Arc<Self>,
        bytes: usize,
        form: Form,
        max_wait: Duration,
    ) -> Option<(Reservation, Option<Reservation>)> {
        let len = u32::try_from(bytes).ok()?;
        if let Form::Shards(scheme) = form
            && let parity = scheme.parity() * payload_len(scheme, len) as usize
            && bytes + parity <= self.capacity
        {
            let mut chunk = self.reserve(bytes + parity, max_wait).await?;
            // Shards begin at multiples of a page, so one offset suits them all.
            chunk.place = place_in_page(shard_len(scheme, len) as usize);
            let parity = chunk.split(parity);
            return Some((chunk, parity));
        }
        Some((self.reserve(bytes, max_wait).await?, None))
    }

    /// Returns whether any upload is waiting for the pool.
    pub(super) fn is_contended(&self) -> bool {
        self.waiting.load(Ordering::Relaxed) > 0
    }

    /// Returns the number of bytes that are currently reserved.
    pub(super) fn in_use(&self) -> usize {
        self.capacity - self.permits.available()
    }
}

/// Counts one upload as waiting for the pool until the guard is dropped.
struct WaiterGuard<'a>(&'a Pool);

impl<'a> WaiterGuard<'a> {
    fn new(pool: &'a Pool) -> Self {
        pool.waiting.fetch_add(1, Ordering::Relaxed);
        metrics::gauge!("cairn_upload_pool_waiting").increment(1);
        Self(pool)
    }
}

impl Drop for WaiterGuard<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Ordering::Relaxed);
        metrics::gauge!("cairn_upload_pool_waiting").decrement(1);
    }
}

/// Pool capacity reserved for one chunk. Capacity not used for a block is released on drop.
pub(crate) struct Reservation {
    permit: OwnedSemaphorePermit,
    /// The offset within a memory page at which each block begins, chosen so that a disk can write it without a copy.
    place: usize,
}

impl Reservation {
    /// Moves `bytes` of the capacity into a new reservation. Returns `None` if fewer are left.
    pub(super) fn split(&mut self, bytes: usize) -> Option<Self> {
        Some(Self { permit: self.permit.split(bytes)?, place: self.place })
    }

    /// Returns the next empty block: [`BLOCK`] bytes, or the rest of the reservation. With `is_to_be_sealed`, the block
    /// accepts less data, so that the data still fits after encryption.
    pub(super) fn block(&mut self, is_to_be_sealed: bool) -> Option<Block> {
        let room = self.permit.num_permits().min(BLOCK);
        let permit = self.permit.split(room).filter(|_| room > 0)?;
        let bytes = BlockMemory::new(room + PAGE);
        let start = (PAGE + self.place - bytes.as_ptr().addr() % PAGE) % PAGE;
        let limit = if is_to_be_sealed { plaintext_len(room) } else { room };
        Some(Block { bytes, start, end: start, limit, room, permit })
    }
}

/// A fixed-size buffer. Freezing it (making it immutable) yields [`Bytes`] that release the pool capacity when the last
/// clone is dropped.
pub(crate) struct Block {
    bytes: BlockMemory,
    /// Maximum number of body bytes that the block accepts.
    limit: usize,
    /// Offset in `bytes` at which the chunk data begins.
    start: usize,
    /// Offset in `bytes` at which it ends. Later bytes may belong to an earlier upload.
    end: usize,
    room: usize,
    permit: OwnedSemaphorePermit,
}

impl Block {
    /// Moves as many bytes as fit, and at most `limit`, from the front of `from`. Returns the number of bytes moved.
    pub(super) fn fill(&mut self, from: &mut Bytes, limit: usize) -> usize {
        let count = self.append(&from[..from.len().min(limit)]);
        from.advance(count);
        count
    }

    /// Copies as many bytes as fit from the front of `from`, and returns their number.
    pub(super) fn append(&mut self, from: &[u8]) -> usize {
        let count = (self.limit - self.as_ref().len()).min(from.len());
        self.bytes[self.end..][..count].copy_from_slice(&from[..count]);
        self.end += count;
        count
    }

    pub(super) fn is_full(&self) -> bool {
        self.as_ref().len() >= self.limit
    }

    /// Ends the block at `len` bytes. If it is then mostly empty, it returns the unused memory to the pool, because the
    /// budget for background writes counts only the bytes of chunks.
    pub(super) fn truncate(&mut self, len: usize) {
        self.end = self.end.min(self.start + len);
        let len = self.as_ref().len();
        if len < self.room / 2 {
            let mut exact = BlockMemory::new(len);
            exact.copy_from_slice(self.as_ref());
            drop(self.permit.split(self.room - len));
            (self.bytes, self.start, self.end, self.room) = (exact, 0, len, len);
        }
        self.limit = len;
    }

    /// Encrypts the block as the piece of its chunk that begins at encryption segment `first`. Returns false on
    /// failure.
    pub(super) fn seal(&mut self, key: &DataKey, first: usize) -> bool {
        let len = self.as_ref().len();
        let is_sealed = key.seal_segments(first, &mut self.bytes[self.start..], len);
        if is_sealed {
            self.end = self.start + sealed_len(len);
        }
        is_sealed
    }

    pub(super) fn freeze(self) -> Bytes {
        Bytes::from_owner(self)
    }
}

impl AsRef<[u8]> for Block {
    fn as_ref(&self) -> &[u8] {
        &self.bytes[self.start..self.end]
    }
}

impl AsMut<[u8]> for Block {
    fn as_mut(&mut self) -> &mut [u8] {
        &mut self.bytes[self.start..self.end]
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    #[test]
    fn the_margin_under_pressure_leaves_memory_for_a_second_chunk() {
        assert_eq!([8, 16, 24, 64].map(|mib| Pool::new(mib << 20).margin(MAX_CHUNK_LEN) >> 20), [0, 0, 8, 32]);
        let with_parity = MAX_CHUNK_LEN / 4 * 6;
        assert_eq!([24, 28, 64].map(|mib| Pool::new(mib << 20).margin(with_parity) >> 20), [0, 4, 32]);
    }

    #[tokio::test]
    async fn a_block_is_released_with_its_last_reference() {
        let pool = Pool::new(4 * BLOCK);
        let mut room = pool.reserve(BLOCK + 10, LONG).await.unwrap();
        let mut first = room.block(false).unwrap();
        let mut second = room.block(false).unwrap();
        assert!(room.block(false).is_none());
        drop(room);
        let mut source = Bytes::from(vec![7u8; BLOCK + 20]);
        assert_eq!(first.fill(&mut source, usize::MAX), BLOCK);
        assert_eq!(second.fill(&mut source, 4), 4);
        assert_eq!(second.fill(&mut source, usize::MAX), 6);
        assert!(first.is_full() && second.is_full() && source.len() == 10);
        let first = first.freeze();
        let slice = first.slice(5..6);
        drop((first, second));
        assert_eq!(pool.in_use(), BLOCK);
        drop(slice);
        assert_eq!(pool.in_use(), 0);
    }

    #[tokio::test]
    async fn a_truncated_block_holds_at_most_twice_its_length() {
        let pool = Pool::new(BLOCK);
        for (len, held) in [(BLOCK / 2, BLOCK), (10, 10), (0, 0)] {
            let mut block = pool.reserve(BLOCK, LONG).await.unwrap().block(false).unwrap();
            block.append(&vec![7; BLOCK]);
            block.truncate(len);
            let bytes = block.freeze();
            assert_eq!((&bytes[..], pool.in_use()), (&vec![7; len][..], held));
        }
        assert_eq!(pool.in_use(), 0);
    }

    #[tokio::test]
    async fn blocks_have_the_same_page_alignment_as_on_disk() {
        let pool = Pool::new(16 * BLOCK);
        for length in [100, BLOCK, 3 * BLOCK + 5, 8 * BLOCK, 2 * BLOCK] {
            let mut room = pool.reserve(length, LONG).await.unwrap();
            let mut source = Bytes::from(vec![7u8; length]);
            while let Some(mut block) = room.block(false) {
                block.fill(&mut source, usize::MAX);
                assert_eq!(block.freeze().as_ptr().addr() % PAGE, place_in_page(length));
            }
            assert!(source.is_empty());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_waiter_that_times_out_is_no_longer_counted() {
        let pool = Pool::new(10);
        let held = pool.reserve(8, LONG).await.unwrap();
        assert!(!pool.is_contended());
        assert!(pool.reserve(3, LONG).await.is_none());
        assert!(!pool.is_contended());
        assert!(pool.reserve(11, LONG).await.is_none());
        drop(held);
        assert!(pool.reserve(10, LONG).await.is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_small_reservation_waits_for_the_first_large_one_and_not_for_the_others() {
        const LARGE: usize = 8 * BLOCK;
        let pool = Pool::new(LARGE + 1);
        let held = pool.reserve(LARGE, LONG).await.unwrap();
        let [mut first, mut second, mut small] = [LARGE, LARGE, 1].map(|bytes| Box::pin(pool.reserve(bytes, LONG)));
        for waiting in [&mut first, &mut second, &mut small] {
            assert!(timeout(LONG / 10, waiting).await.is_err());
        }
        drop(held);
        let (first, small) = (first.await.unwrap(), small.await.unwrap());
        assert!(timeout(LONG / 10, &mut second).await.is_err());
        drop((first, small));
        assert!(second.await.is_some());
    }
}
