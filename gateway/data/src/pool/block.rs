//! Upload buffers, which count against the pool until their last reference is dropped.

use bytes::{Buf, Bytes};
use tokio::sync::OwnedSemaphorePermit;

use crate::block_memory::{BLOCK, BlockMemory, PAGE};
use crate::cipher::{DataKey, plaintext_len, sealed_len};

/// Blocks up to this length, in bytes, are not aligned for direct writes. The spare page would put them into a larger
/// size class of the allocator.
const MAX_UNALIGNED_LEN: usize = 128 << 10;

/// Reserved pool capacity. Capacity not used for a block is released on drop.
pub(crate) struct Reservation {
    permit: OwnedSemaphorePermit,
    /// The offset within a memory page at which each block begins, chosen so that a disk can write it without a copy.
    place: usize,
}

impl Reservation {
    pub(super) fn new(permit: OwnedSemaphorePermit, place: usize) -> Self {
        Self { permit, place }
    }

    /// Adds the capacity of another reservation from the same pool.
    pub(super) fn merge(&mut self, other: Self) {
        self.permit.merge(other.permit);
    }

    /// Moves `bytes` of the capacity into a new reservation. Returns `None` if fewer are left.
    pub(crate) fn split(&mut self, bytes: usize) -> Option<Self> {
        Some(Self { permit: self.permit.split(bytes)?, place: self.place })
    }

    /// Returns the next empty block: [`BLOCK`] bytes, or the rest of the reservation. With `is_to_be_sealed`, the block
    /// accepts less data, so that the data still fits after encryption.
    pub(crate) fn block(&mut self, is_to_be_sealed: bool) -> Option<Block> {
        let capacity = self.permit.num_permits().min(BLOCK);
        let permit = self.permit.split(capacity).filter(|_| capacity > 0)?;
        let is_aligned = capacity > MAX_UNALIGNED_LEN;
        let bytes = BlockMemory::new(if is_aligned { capacity + PAGE } else { capacity });
        let start = if is_aligned { (PAGE + self.place - bytes.as_ptr().addr() % PAGE) % PAGE } else { 0 };
        let limit = if is_to_be_sealed { plaintext_len(capacity) } else { capacity };
        Some(Block { bytes, start, end: start, limit, capacity, is_to_be_sealed, permit })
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
    capacity: usize,
    is_to_be_sealed: bool,
    permit: OwnedSemaphorePermit,
}

impl Block {
    /// Moves as many bytes as fit, and at most `limit`, from the front of `from`. Returns the number of bytes moved.
    pub(crate) fn fill(&mut self, from: &mut Bytes, limit: usize) -> usize {
        let count = self.append(&from[..from.len().min(limit)]);
        from.advance(count);
        count
    }

    /// Copies as many bytes as fit from the front of `from`, and returns their number.
    pub(crate) fn append(&mut self, from: &[u8]) -> usize {
        let count = (self.limit - self.as_ref().len()).min(from.len());
        self.bytes[self.end..][..count].copy_from_slice(&from[..count]);
        self.end += count;
        count
    }

    pub(crate) fn is_full(&self) -> bool {
        self.as_ref().len() >= self.limit
    }

    /// Ends the block at `len` bytes. If it is then mostly empty, it returns the unused memory to the pool, because the
    /// budget for background writes counts only the bytes of chunks.
    pub(crate) fn truncate(&mut self, len: usize) {
        self.end = self.end.min(self.start + len);
        let len = self.as_ref().len();
        let needed = if self.is_to_be_sealed { sealed_len(len) } else { len };
        if needed < self.capacity / 2 {
            let mut exact = BlockMemory::new(needed);
            exact[..len].copy_from_slice(self.as_ref());
            drop(self.permit.split(self.capacity - needed));
            (self.bytes, self.start, self.end, self.capacity) = (exact, 0, len, needed);
        }
        self.limit = len;
    }

    /// Encrypts the block as the piece of its chunk that begins at encryption segment `first`. Returns false on
    /// failure.
    pub(crate) fn seal(&mut self, key: &DataKey, first: usize) -> bool {
        let len = self.as_ref().len();
        let is_sealed = key.seal_segments(first, &mut self.bytes[self.start..], len);
        if is_sealed {
            self.end = self.start + sealed_len(len);
        }
        is_sealed
    }

    pub(crate) fn freeze(self) -> Bytes {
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
