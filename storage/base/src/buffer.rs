//! A pool of reusable buffers for large chunks. Fresh memory costs a page fault per 4 KiB, about as much as copying the
//! bytes. The process keeps at most [`max_idle_buffers`] idle buffers.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use memmap2::{Advice, MmapMut};
use parking_lot::Mutex;

use crate::direct::ALIGNMENT;
use crate::memory::{self, MemoryPart};

/// The length of a buffer, in bytes: large enough that a system call does not matter, small enough that its checksum
/// is computed while it is still in the processor's cache.
pub const BUFFER_LEN: usize = 256 << 10;
const HUGE_PAGE_LEN: usize = 2 << 20;

/// Idle buffers. Huge-page buffers are at the back and taken first; heap buffers are at the front and freed first.
static IDLE_BUFFERS: LazyLock<Arc<Mutex<VecDeque<BufferMemory>>>> = LazyLock::new(|| {
    let idle = Arc::new(Mutex::new(map_huge_page_buffers().unwrap_or_default()));
    memory::register_meter(MemoryPart::IdleBuffers, &idle, |idle| {
        idle.lock().len().saturating_sub(NEVER_USED_COUNT.load(Relaxed)) * BUFFER_LEN
    });
    idle
});
/// The number of idle buffers that were never taken, and so are not resident.
static NEVER_USED_COUNT: AtomicUsize = AtomicUsize::new(usize::MAX);

/// This pool has half of the memory for idle buffers, and the gateway's upload pool has the rest.
fn max_idle_buffers() -> usize {
    memory::limit(MemoryPart::IdleBuffers) / 2 / BUFFER_LEN
}

enum BufferMemory {
    /// A slice of a memory mapping that lasts as long as the process.
    Huge(&'static mut [u8]),
    /// A heap allocation, one page longer than needed because it may be unaligned.
    Heap(Box<[u8]>),
}

/// Maps [`max_idle_buffers`] buffers, which use no memory until they are touched. Direct I/O pins each page and passes
/// it to the disk, which is faster with fewer, larger pages.
fn map_huge_page_buffers() -> io::Result<VecDeque<BufferMemory>> {
    let mapping = MmapMut::map_anon((max_idle_buffers() * (BUFFER_LEN + ALIGNMENT)).next_multiple_of(HUGE_PAGE_LEN))?;
    // A kernel without huge pages gives small ones.
    let _ = mapping.advise(Advice::HugePage);
    Ok(Box::leak(Box::new(mapping))
        .chunks_exact_mut(BUFFER_LEN + ALIGNMENT)
        .take(max_idle_buffers())
        .map(BufferMemory::Huge)
        .rev()
        .collect())
}

/// A page-aligned buffer of [`BUFFER_LEN`] bytes plus a spare page. It returns to the pool when its last slice is dropped.
pub struct PooledBuffer(BufferMemory);

impl PooledBuffer {
    /// Takes a buffer from the pool, with its old contents, or allocates a new one.
    pub fn from_pool() -> Self {
        let mut idle = IDLE_BUFFERS.lock();
        let pooled = idle.pop_back();
        NEVER_USED_COUNT.fetch_min(idle.len(), Relaxed);
        drop(idle);
        Self(pooled.unwrap_or_else(|| BufferMemory::Heap(vec![0; BUFFER_LEN + 2 * ALIGNMENT].into_boxed_slice())))
    }

    pub fn freeze(self) -> Bytes {
        Bytes::from_owner(self)
    }
}

fn aligned_range(memory: &[u8]) -> Range<usize> {
    let start = memory.as_ptr().addr().wrapping_neg() % ALIGNMENT;
    start..start + BUFFER_LEN + ALIGNMENT
}

impl AsRef<[u8]> for PooledBuffer {
    #[inline]
    fn as_ref(&self) -> &[u8] {
        match &self.0 {
            BufferMemory::Huge(memory) => memory,
            BufferMemory::Heap(memory) => &memory[aligned_range(memory)],
        }
    }
}

impl AsMut<[u8]> for PooledBuffer {
    #[inline]
    fn as_mut(&mut self) -> &mut [u8] {
        match &mut self.0 {
            BufferMemory::Huge(memory) => memory,
            BufferMemory::Heap(memory) => {
                let aligned = aligned_range(memory);
                &mut memory[aligned]
            }
        }
    }
}

impl Drop for PooledBuffer {
    fn drop(&mut self) {
        let memory = std::mem::replace(&mut self.0, BufferMemory::Huge(&mut []));
        // Freed after the lock is released.
        let _surplus = add_to_pool_and_evict_surplus(&mut IDLE_BUFFERS.lock(), memory);
    }
}

/// Adds a buffer to the pool. Returns a surplus buffer, which is never in huge pages, if the pool is over its limit.
fn add_to_pool_and_evict_surplus(idle: &mut VecDeque<BufferMemory>, memory: BufferMemory) -> Option<BufferMemory> {
    match memory {
        BufferMemory::Huge(_) => idle.push_back(memory),
        BufferMemory::Heap(_) => idle.push_front(memory),
    }
    if idle.len() > max_idle_buffers() { idle.pop_front() } else { None }
}

/// Assembles a chunk from pieces of any length, with the same page alignment as on disk. Each piece is copied while it
/// is in the CPU cache, which frees its memory for the next. A chunk shorter than one buffer stays in its pieces,
/// because it is written through the page cache.
pub struct ChunkAssembler {
    is_short: bool,
    completed: Vec<Bytes>,
    /// The buffer that is being filled, and which of its bytes are the chunk's.
    current: Option<PooledBuffer>,
    filled: Range<usize>,
}

impl ChunkAssembler {
    /// Prepares for a chunk of `len` bytes that starts `page_offset` bytes into a memory page.
    pub fn new(len: usize, page_offset: usize) -> Self {
        let page_offset = page_offset % ALIGNMENT;
        Self { is_short: len < BUFFER_LEN, completed: Vec::new(), current: None, filled: page_offset..page_offset }
    }

    /// Returns the maximum memory that a chunk of `len` bytes occupies, in bytes.
    #[inline]
    pub fn max_memory_for(len: usize) -> usize {
        if len < BUFFER_LEN { len } else { (ALIGNMENT + len).next_multiple_of(BUFFER_LEN) }
    }

    pub fn push(&mut self, fragment: Bytes) {
        if self.is_short {
            return self.completed.push(fragment);
        }
        let mut bytes = &fragment[..];
        while !bytes.is_empty() {
            let spare =
                &mut self.current.get_or_insert_with(PooledBuffer::from_pool).as_mut()[self.filled.end..BUFFER_LEN];
            let (head, tail) = bytes.split_at(bytes.len().min(spare.len()));
            spare[..head.len()].copy_from_slice(head);
            self.filled.end += head.len();
            bytes = tail;
            if self.filled.end == BUFFER_LEN {
                self.complete_buffer();
            }
        }
    }

    /// Returns all pushed bytes, in order.
    pub fn finish(mut self) -> Vec<Bytes> {
        self.complete_buffer();
        self.completed
    }

    fn complete_buffer(&mut self) {
        let filled = std::mem::take(&mut self.filled);
        self.completed.extend(self.current.take().map(|buffer| buffer.freeze().slice(filled)));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn huge_page_buffers_are_taken_first_and_never_freed() {
        let mut idle = VecDeque::new();
        let mut surplus = Vec::new();
        for huge in map_huge_page_buffers().unwrap() {
            surplus.extend(add_to_pool_and_evict_surplus(&mut idle, huge));
            surplus.extend(add_to_pool_and_evict_surplus(&mut idle, BufferMemory::Heap(Box::default())));
            assert!(matches!(idle.back(), Some(BufferMemory::Huge(_))));
        }
        assert_eq!((idle.len(), surplus.len()), (max_idle_buffers(), max_idle_buffers()));
        assert!(idle.iter().all(|memory| matches!(memory, BufferMemory::Huge(_))));
    }

    #[test]
    fn buffers_beyond_the_pool_size_are_aligned_and_disjoint() {
        let mut buffers: Vec<_> = (0..max_idle_buffers() + 8).map(|_| PooledBuffer::from_pool()).collect();
        buffers.sort_by_key(|buffer| buffer.as_ref().as_ptr());
        let mut end = 0;
        for buffer in &mut buffers {
            let start = buffer.as_mut().as_ptr().addr();
            assert!(start >= end && start.is_multiple_of(ALIGNMENT) && start == buffer.as_ref().as_ptr().addr());
            end = start + BUFFER_LEN + ALIGNMENT;
            assert_eq!((buffer.as_ref().len(), buffer.as_mut().len()), (end - start, end - start));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn a_gathered_chunk_is_complete_and_aligned_as_on_disk(
            page_offset in 0..ALIGNMENT,
            lengths in prop::collection::vec(prop_oneof![0..3usize, 0..2 * BUFFER_LEN, Just(BUFFER_LEN)], 0..5),
        ) {
            let all: Bytes = (0..lengths.iter().sum()).map(|at: usize| (at % 251) as u8).collect();
            let mut assembler = ChunkAssembler::new(all.len(), page_offset);
            let mut rest = all.clone();
            for len in lengths {
                assembler.push(rest.split_to(len));
            }
            let pieces = assembler.finish();
            prop_assert!(pieces.concat() == all);
            if all.len() < BUFFER_LEN {
                return Ok(());
            }
            prop_assert!(pieces.len() * BUFFER_LEN <= ChunkAssembler::max_memory_for(all.len()));
            let mut offset = page_offset;
            for piece in pieces {
                prop_assert_eq!(piece.as_ptr().addr() % ALIGNMENT, offset % ALIGNMENT);
                offset += piece.len();
            }
        }
    }
}
