//! Upload buffers, which count against the pool until their last reference is dropped.

use bytes::{Buf, Bytes};
use tokio::sync::OwnedSemaphorePermit;

use crate::block_memory::{BlockMemory, PAGE_LEN, UPLOAD_BLOCK_LEN};
use crate::cipher::{DataKey, encrypted_len, max_plaintext_len};

/// Blocks up to this length, in bytes, are not aligned for direct writes. The spare page would put them into a larger
/// size class of the allocator.
const MAX_UNALIGNED_LEN: usize = 128 << 10;

/// Reserved pool capacity. Capacity not used for a block is released on drop.
pub(crate) struct UploadBufferReservation {
    permit: OwnedSemaphorePermit,
    /// The offset within a memory page at which each block begins, chosen so that a disk can write it without a copy.
    page_offset: usize,
}

impl UploadBufferReservation {
    pub(super) fn new(permit: OwnedSemaphorePermit, page_offset: usize) -> Self {
        Self { permit, page_offset }
    }

    /// Adds the capacity of another reservation from the same pool.
    pub(super) fn merge(&mut self, other: Self) {
        self.permit.merge(other.permit);
    }

    /// Moves `bytes` of the capacity into a new reservation. Returns `None` if fewer are left.
    pub(crate) fn split(&mut self, bytes: usize) -> Option<Self> {
        Some(Self { permit: self.permit.split(bytes)?, page_offset: self.page_offset })
    }

    /// Returns the next empty block: [`UPLOAD_BLOCK_LEN`] bytes, or the rest of the reservation. With `will_encrypt`,
    /// the block accepts less data, so that the data still fits after encryption.
    pub(crate) fn allocate_block(&mut self, will_encrypt: bool) -> Option<UploadBlock> {
        let capacity = self.permit.num_permits().min(UPLOAD_BLOCK_LEN);
        let permit = self.permit.split(capacity).filter(|_| capacity > 0)?;
        let is_aligned = capacity > MAX_UNALIGNED_LEN;
        let bytes = BlockMemory::new(if is_aligned { capacity + PAGE_LEN } else { capacity });
        let start =
            if is_aligned { (PAGE_LEN + self.page_offset - bytes.as_ptr().addr() % PAGE_LEN) % PAGE_LEN } else { 0 };
        let limit = if will_encrypt { max_plaintext_len(capacity) } else { capacity };
        Some(UploadBlock { bytes, start, end: start, limit, capacity, will_encrypt, permit })
    }
}

/// A fixed-size buffer. Freezing it (making it immutable) yields [`Bytes`] that release the pool capacity when the last
/// clone is dropped.
pub(crate) struct UploadBlock {
    bytes: BlockMemory,
    /// Maximum number of body bytes that the block accepts.
    limit: usize,
    /// Offset in `bytes` at which the chunk data begins.
    start: usize,
    /// Offset in `bytes` at which it ends. Later bytes may belong to an earlier upload.
    end: usize,
    capacity: usize,
    will_encrypt: bool,
    permit: OwnedSemaphorePermit,
}

impl UploadBlock {
    /// Moves as many bytes as fit, and at most `limit`, from the front of `source`. Returns the number of bytes moved.
    pub(crate) fn fill_from(&mut self, source: &mut Bytes, limit: usize) -> usize {
        let count = self.append(&source[..source.len().min(limit)]);
        source.advance(count);
        count
    }

    /// Copies as many bytes as fit from the front of `source`, and returns their number.
    pub(crate) fn append(&mut self, source: &[u8]) -> usize {
        let count = (self.limit - self.as_ref().len()).min(source.len());
        self.bytes[self.end..][..count].copy_from_slice(&source[..count]);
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
        let needed_len = if self.will_encrypt { encrypted_len(len) } else { len };
        if needed_len < self.capacity / 2 {
            let mut exact = BlockMemory::new(needed_len);
            exact[..len].copy_from_slice(self.as_ref());
            drop(self.permit.split(self.capacity - needed_len));
            (self.bytes, self.start, self.end, self.capacity) = (exact, 0, len, needed_len);
        }
        self.limit = len;
    }

    /// Encrypts the block as the part of its chunk that begins at encryption segment `first_segment`. Returns false on
    /// failure.
    pub(crate) fn encrypt(&mut self, key: &DataKey, first_segment: usize) -> bool {
        let len = self.as_ref().len();
        let is_encrypted = key.encrypt_segments(first_segment, &mut self.bytes[self.start..], len);
        if is_encrypted {
            self.end = self.start + encrypted_len(len);
        }
        is_encrypted
    }

    pub(crate) fn freeze(self) -> Bytes {
        Bytes::from_owner(self)
    }
}

impl AsRef<[u8]> for UploadBlock {
    fn as_ref(&self) -> &[u8] {
        &self.bytes[self.start..self.end]
    }
}

impl AsMut<[u8]> for UploadBlock {
    fn as_mut(&mut self) -> &mut [u8] {
        &mut self.bytes[self.start..self.end]
    }
}
