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
use crate::memory::{self, Part};

/// The length of a buffer, in bytes: large enough that a system call does not matter, small enough that its checksum
/// is computed while it is still in the processor's cache.
pub const BUFFER: usize = 256 << 10;
const HUGE_PAGE: usize = 2 << 20;

/// Idle buffers. Huge-page buffers are at the back and taken first; heap buffers are at the front and freed first.
static FREE: LazyLock<Arc<Mutex<VecDeque<Memory>>>> = LazyLock::new(|| {
    let free = Arc::new(Mutex::new(in_huge_pages().unwrap_or_default()));
    memory::meter(Part::IdleBuffers, &free, |free| free.lock().len().saturating_sub(UNTOUCHED.load(Relaxed)) * BUFFER);
    free
});
/// The number of idle buffers that were never taken, and so are not resident.
static UNTOUCHED: AtomicUsize = AtomicUsize::new(usize::MAX);

/// This pool has half of the memory for idle buffers, and the gateway's upload pool has the rest.
fn max_idle_buffers() -> usize {
    memory::limit(Part::IdleBuffers) / 2 / BUFFER
}

enum Memory {
    /// A slice of a memory mapping that lasts as long as the process.
    Huge(&'static mut [u8]),
    /// A heap allocation, one page longer than needed because it may be unaligned.
    Heap(Box<[u8]>),
}

/// Maps [`max_idle_buffers`] buffers, which use no memory until they are touched. Direct I/O pins each page and passes
/// it to the disk, which is faster with fewer, larger pages.
fn in_huge_pages() -> io::Result<VecDeque<Memory>> {
    let mapping = MmapMut::map_anon((max_idle_buffers() * (BUFFER + ALIGNMENT)).next_multiple_of(HUGE_PAGE))?;
    // A kernel without huge pages gives small ones.
    let _ = mapping.advise(Advice::HugePage);
    Ok(Box::leak(Box::new(mapping))
        .chunks_exact_mut(BUFFER + ALIGNMENT)
        .take(max_idle_buffers())
        .map(Memory::Huge)
        .rev()
        .collect())
}

/// A page-aligned buffer of [`BUFFER`] bytes plus a spare page. It returns to the pool when its last slice is dropped.
pub struct Buffer(Memory);

impl Buffer {
    /// Takes a buffer from the pool, with its old contents, or allocates a new one.
    pub fn take() -> Self {
        let mut free = FREE.lock();
        let kept = free.pop_back();
        UNTOUCHED.fetch_min(free.len(), Relaxed);
        drop(free);
        Self(kept.unwrap_or_else(|| Memory::Heap(vec![0; BUFFER + 2 * ALIGNMENT].into_boxed_slice())))
    }

    pub fn freeze(self) -> Bytes {
        Bytes::from_owner(self)
    }
}

fn aligned(memory: &[u8]) -> Range<usize> {
    let start = memory.as_ptr().addr().wrapping_neg() % ALIGNMENT;
    start..start + BUFFER + ALIGNMENT
}

impl AsRef<[u8]> for Buffer {
    #[inline]
    fn as_ref(&self) -> &[u8] {
        match &self.0 {
            Memory::Huge(memory) => memory,
            Memory::Heap(memory) => &memory[aligned(memory)],
        }
    }
}

impl AsMut<[u8]> for Buffer {
    #[inline]
    fn as_mut(&mut self) -> &mut [u8] {
        match &mut self.0 {
            Memory::Huge(memory) => memory,
            Memory::Heap(memory) => {
                let aligned = aligned(memory);
                &mut memory[aligned]
            }
        }
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        let memory = std::mem::replace(&mut self.0, Memory::Huge(&mut []));
        // Freed after the lock is released.
        let _surplus = keep(&mut FREE.lock(), memory);
    }
}

/// Adds a buffer to the pool. Returns a surplus buffer, which is never in huge pages, if the pool is over its limit.
fn keep(free: &mut VecDeque<Memory>, memory: Memory) -> Option<Memory> {
    match memory {
        Memory::Huge(_) => free.push_back(memory),
        Memory::Heap(_) => free.push_front(memory),
    }
    if free.len() > max_idle_buffers() { free.pop_front() } else { None }
}

/// Assembles a chunk from pieces of any length, with the same page alignment as on disk. Each piece is copied while it
/// is in the CPU cache, which frees its memory for the next. A chunk shorter than one buffer stays in its pieces,
/// because it is written through the page cache.
pub struct Gathered {
    is_short: bool,
    full: Vec<Bytes>,
    /// The buffer that is being filled, and which of its bytes are the chunk's.
    open: Option<Buffer>,
    filled: Range<usize>,
}

impl Gathered {
    /// Prepares for a chunk of `len` bytes that starts `place` bytes into a memory page.
    pub fn new(len: usize, place: usize) -> Self {
        let place = place % ALIGNMENT;
        Self { is_short: len < BUFFER, full: Vec::new(), open: None, filled: place..place }
    }

    /// Returns the maximum memory that a chunk of `len` bytes occupies, in bytes.
    #[inline]
    pub fn memory(len: usize) -> usize {
        if len < BUFFER { len } else { (ALIGNMENT + len).next_multiple_of(BUFFER) }
    }

    pub fn push(&mut self, piece: Bytes) {
        if self.is_short {
            return self.full.push(piece);
        }
        let mut bytes = &piece[..];
        while !bytes.is_empty() {
            let spare = &mut self.open.get_or_insert_with(Buffer::take).as_mut()[self.filled.end..BUFFER];
            let (now, later) = bytes.split_at(bytes.len().min(spare.len()));
            spare[..now.len()].copy_from_slice(now);
            self.filled.end += now.len();
            bytes = later;
            if self.filled.end == BUFFER {
                self.close();
            }
        }
    }

    /// Returns all pushed bytes, in order.
    pub fn finish(mut self) -> Vec<Bytes> {
        self.close();
        self.full
    }

    fn close(&mut self) {
        let filled = std::mem::take(&mut self.filled);
        self.full.extend(self.open.take().map(|buffer| buffer.freeze().slice(filled)));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn huge_page_buffers_are_taken_first_and_never_freed() {
        let (mut free, mut surplus) = (VecDeque::new(), Vec::new());
        for huge in in_huge_pages().unwrap() {
            surplus.extend(keep(&mut free, huge));
            surplus.extend(keep(&mut free, Memory::Heap(Box::default())));
            assert!(matches!(free.back(), Some(Memory::Huge(_))));
        }
        assert_eq!((free.len(), surplus.len()), (max_idle_buffers(), max_idle_buffers()));
        assert!(free.iter().all(|memory| matches!(memory, Memory::Huge(_))));
    }

    #[test]
    fn more_buffers_than_are_kept_are_aligned_and_share_no_byte() {
        let mut buffers: Vec<_> = (0..max_idle_buffers() + 8).map(|_| Buffer::take()).collect();
        buffers.sort_by_key(|buffer| buffer.as_ref().as_ptr());
        let mut end = 0;
        for buffer in &mut buffers {
            let start = buffer.as_mut().as_ptr().addr();
            assert!(start >= end && start.is_multiple_of(ALIGNMENT) && start == buffer.as_ref().as_ptr().addr());
            end = start + BUFFER + ALIGNMENT;
            assert_eq!((buffer.as_ref().len(), buffer.as_mut().len()), (end - start, end - start));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn a_gathered_chunk_is_complete_and_aligned_as_on_disk(
            place in 0..ALIGNMENT,
            lengths in prop::collection::vec(prop_oneof![0..3usize, 0..2 * BUFFER, Just(BUFFER)], 0..5),
        ) {
            let all: Bytes = (0..lengths.iter().sum()).map(|at: usize| (at % 251) as u8).collect();
            let (mut gathered, mut rest) = (Gathered::new(all.len(), place), all.clone());
            for len in lengths {
                gathered.push(rest.split_to(len));
            }
            let pieces = gathered.finish();
            prop_assert!(pieces.concat() == all);
            if all.len() < BUFFER {
                return Ok(());
            }
            prop_assert!(pieces.len() * BUFFER <= Gathered::memory(all.len()));
            let mut offset = place;
            for piece in pieces {
                prop_assert_eq!(piece.as_ptr().addr() % ALIGNMENT, offset % ALIGNMENT);
                offset += piece.len();
            }
        }
    }
}
