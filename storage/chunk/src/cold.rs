//! Direct I/O for the first read of a long range. Filling the page cache and copying out of it is the largest cost of a
//! GET, and is wasted on data that is read once. A direct read leaves one marker page in the cache, and a later read
//! that finds it goes through the cache. The page cache thus records which ranges were read recently.
//!
//! The active segment is always read through the cache, because direct reads and appends block each other on ext4.

use std::fs::File;
use std::io::{self, IoSliceMut};
use std::num::NonZeroU64;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use cairn_storage_base::buffer::{BUFFER, Buffer};
use cairn_storage_base::direct::{self, ALIGNMENT};
use rustix::fs::{Advice, fadvise};
use rustix::io::{Errno, ReadWriteFlags, preadv, preadv2};

/// A second handle to a file, for direct reads.
pub struct ColdReader {
    file: File,
    /// Set once a direct read has failed or is unsupported; no more are tried.
    has_failed: AtomicBool,
}

impl ColdReader {
    /// Returns `None` if the file system lacks direct I/O, or the file cannot be opened.
    pub fn open(path: &Path) -> Option<Self> {
        direct::open_for_reading(path).ok().map(|file| Self { file, has_failed: false.into() })
    }

    /// Reads `len` bytes at `offset`, in pieces of [`BUFFER`] bytes. `cached` is a buffered handle to the same file.
    /// Returns `None` if the caller should read through `cached` instead, because the range was read recently, or
    /// direct I/O failed.
    pub fn read(&self, cached: &File, offset: u64, len: usize) -> Option<Vec<Bytes>> {
        if self.has_failed.load(Ordering::Relaxed) {
            return None;
        }
        self.read_unless_marked(cached, offset, len).unwrap_or_else(|error| {
            // If the disk is at fault, the caller's buffered read reports the error.
            if !self.has_failed.swap(true, Ordering::Relaxed) && !direct::is_refused(&error) {
                tracing::warn!(%error, "direct read failed; reading this segment through the page cache");
            }
            None
        })
    }

    fn read_unless_marked(&self, cached: &File, offset: u64, len: usize) -> io::Result<Option<Vec<Bytes>>> {
        // The marker page is in the middle, where reads of adjacent ranges are least likely to load it.
        let mark = offset + len as u64 / 2;
        match preadv2(cached, &mut [IoSliceMut::new(&mut [0])], mark, ReadWriteFlags::NOWAIT) {
            Ok(_) => return Ok(None),
            Err(Errno::AGAIN) => {}
            Err(error) => return Err(error.into()),
        }
        // Before Linux 5.9, the `NOWAIT` probe does not load the page.
        fadvise(cached, mark, NonZeroU64::new(1), Advice::WillNeed)?;
        self.read_pieces(offset, len)
    }

    /// Reads the range as whole pages in one request; `None` on a short read. If `offset` is unaligned, each piece ends
    /// in the first page of the next buffer, so those bytes are copied to the spare page at the end of the piece's own
    /// buffer.
    fn read_pieces(&self, offset: u64, len: usize) -> io::Result<Option<Vec<Bytes>>> {
        let skipped = (offset % ALIGNMENT as u64) as usize;
        let mut buffers: Vec<Buffer> = (0..len.div_ceil(BUFFER)).map(|_| Buffer::take()).collect();
        let Some((last, others)) = buffers.split_last_mut() else { return Ok(None) };
        let last_len = (skipped + len - others.len() * BUFFER).next_multiple_of(ALIGNMENT);
        let rooms =
            others.iter_mut().map(|buffer| &mut buffer.as_mut()[..BUFFER]).chain([&mut last.as_mut()[..last_len]]);
        let read = preadv(&self.file, &mut rooms.map(IoSliceMut::new).collect::<Vec<_>>(), offset - skipped as u64)?;
        if read < skipped + len {
            return Ok(None);
        }
        let mut pieces = Vec::with_capacity(buffers.len());
        let mut buffers = buffers.into_iter().peekable();
        while let Some(mut buffer) = buffers.next() {
            if let Some(next) = buffers.peek() {
                buffer.as_mut()[BUFFER..][..skipped].copy_from_slice(&next.as_ref()[..skipped]);
            }
            let piece_len = BUFFER.min(len - pieces.len() * BUFFER);
            pieces.push(buffer.freeze().slice(skipped..skipped + piece_len));
        }
        Ok(Some(pieces))
    }
}

#[cfg(test)]
#[path = "cold_test.rs"]
mod tests;
