//! The memory of upload blocks. Full blocks are reused, which avoids page faults, and lie in huge pages while those
//! last. A direct write then hands the disk one or two regions for each block, instead of 256 scattered pages.
//!
//! This requires the kernel's transparent huge pages to be set to `madvise` or `always`.

use std::collections::VecDeque;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, LazyLock};

use cairn_storage_base::memory::{self, MemoryPart};
use memmap2::{Advice, MmapMut};
use parking_lot::Mutex;

/// The length of a full upload block, in bytes: small enough to be hashed while it is in the CPU cache, and large
/// enough for an efficient disk write.
pub(crate) const UPLOAD_BLOCK_LEN: usize = 1 << 20;
/// The memory page size in bytes, or a divisor of it.
pub(crate) const PAGE_LEN: usize = 4096;
/// A full block has a spare page, so that it can begin anywhere in the first one.
const FULL_BLOCK_LEN: usize = UPLOAD_BLOCK_LEN + PAGE_LEN;
const HUGE_PAGE_LEN: usize = 2 << 20;

/// Upload blocks have half of the process's memory for idle buffers.
static IDLE_BLOCKS: LazyLock<Arc<Mutex<IdleBlocks>>> = LazyLock::new(|| {
    let idle = Arc::new(Mutex::new(IdleBlocks::new(memory::limit(MemoryPart::IdleBuffers) / 2)));
    memory::register_meter(MemoryPart::IdleBuffers, &idle, |idle| idle.lock().blocks.len() * FULL_BLOCK_LEN);
    idle
});

enum BlockRegion {
    /// A slice of a mapping that lasts as long as the process.
    Huge(&'static mut [u8]),
    Heap(Box<[u8]>),
}

/// The full blocks that are not in use.
struct IdleBlocks {
    /// Blocks in huge pages are at the back and taken first; those on the heap are at the front and freed first.
    blocks: VecDeque<BlockRegion>,
    max_blocks: usize,
    /// The part of the mapping that was never taken, and so is not resident.
    untouched: &'static mut [u8],
}

impl IdleBlocks {
    fn new(max_bytes: usize) -> Self {
        let mut untouched: &mut [u8] = &mut [];
        if let Ok(mapping) = MmapMut::map_anon(max_bytes - max_bytes % HUGE_PAGE_LEN) {
            // A kernel without huge pages gives small ones.
            let _ = mapping.advise(Advice::HugePage);
            untouched = &mut Box::leak(Box::new(mapping))[..];
        }
        Self { blocks: VecDeque::new(), max_blocks: max_bytes / FULL_BLOCK_LEN, untouched }
    }

    fn take(&mut self) -> Option<BlockRegion> {
        self.blocks.pop_back().or_else(|| self.untouched.split_off_mut(..FULL_BLOCK_LEN).map(BlockRegion::Huge))
    }

    /// Keeps a block. Returns a surplus one, which is never in huge pages.
    fn put_back_evicting_surplus(&mut self, region: BlockRegion) -> Option<BlockRegion> {
        match region {
            BlockRegion::Huge(_) => self.blocks.push_back(region),
            BlockRegion::Heap(_) => self.blocks.push_front(region),
        }
        if self.blocks.len() > self.max_blocks { self.blocks.pop_front() } else { None }
    }
}

/// A buffer of a fixed length.
pub(crate) struct BlockMemory(BlockRegion);

impl BlockMemory {
    /// Returns `len` bytes, which may hold the contents of an earlier upload.
    pub(crate) fn new(len: usize) -> Self {
        let idle = if len == FULL_BLOCK_LEN { IDLE_BLOCKS.lock().take() } else { None };
        Self(idle.unwrap_or_else(|| BlockRegion::Heap(vec![0; len].into())))
    }
}

impl Deref for BlockMemory {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match &self.0 {
            BlockRegion::Huge(bytes) => bytes,
            BlockRegion::Heap(bytes) => bytes,
        }
    }
}

impl DerefMut for BlockMemory {
    fn deref_mut(&mut self) -> &mut [u8] {
        match &mut self.0 {
            BlockRegion::Huge(bytes) => bytes,
            BlockRegion::Heap(bytes) => bytes,
        }
    }
}

impl Drop for BlockMemory {
    fn drop(&mut self) {
        if self.len() == FULL_BLOCK_LEN {
            // Freed after the lock is released.
            let _surplus = IDLE_BLOCKS
                .lock()
                .put_back_evicting_surplus(std::mem::replace(&mut self.0, BlockRegion::Huge(&mut [])));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_blocks_stay_within_their_limit_and_huge_pages_displace_the_heap() {
        let mut idle = IdleBlocks::new(2 * HUGE_PAGE_LEN);
        let huge: Vec<_> = std::iter::from_fn(|| idle.take()).collect();
        assert_eq!(huge.len(), 3);
        assert_eq!((0..5).filter_map(|_| idle.put_back_evicting_surplus(BlockRegion::Heap(Box::default()))).count(), 2);
        for block in huge {
            assert!(matches!(idle.put_back_evicting_surplus(block), Some(BlockRegion::Heap(_))));
        }
        assert!((0..3).all(|_| matches!(idle.take(), Some(BlockRegion::Huge(bytes)) if bytes.len() == FULL_BLOCK_LEN)));
        assert!(idle.take().is_none());
    }

    #[test]
    fn a_block_is_reused_before_more_memory_is_touched() {
        let mut idle = IdleBlocks::new(2 * HUGE_PAGE_LEN);
        for _ in 0..5 {
            let block = idle.take().unwrap();
            assert!(idle.put_back_evicting_surplus(block).is_none());
        }
        assert_eq!(idle.untouched.len(), 2 * HUGE_PAGE_LEN - FULL_BLOCK_LEN);
    }
}
