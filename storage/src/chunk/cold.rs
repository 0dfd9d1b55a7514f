//! The first read of a long range goes past the page cache: filling that and copying out of it is the largest part of a GET,
//! and of no use where it is read once. The read leaves one page of the range in the cache, and who finds that page there
//! reads through the cache. So the cache itself remembers what was read lately.

use std::fs::File;
use std::io::{self, IoSliceMut};
use std::num::NonZeroU64;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use rustix::fs::{Advice, fadvise};
use rustix::io::{Errno, ReadWriteFlags, preadv, preadv2};

use crate::buffer::{BUFFER, Buffer};
use crate::direct::{self, ALIGNMENT};

/// A file, opened once more for such reads.
pub struct ColdReader {
    file: File,
    /// One has failed, or the file system does not do what they need: no more are tried.
    has_failed: AtomicBool,
}

impl ColdReader {
    /// `None` where the file system does not read past its cache, or the file cannot be opened.
    pub fn open(path: &Path) -> Option<Self> {
        direct::open_for_reading(path).ok().map(|file| Self { file, has_failed: false.into() })
    }

    /// `len` bytes from `offset`, in pieces of [`BUFFER`] bytes. `cached` is the same file, opened plainly. `None` where they
    /// are to be read from that: they were read lately, or cannot be had in this way.
    pub fn read(&self, cached: &File, offset: u64, len: usize) -> Option<Vec<Bytes>> {
        if self.has_failed.load(Ordering::Relaxed) {
            return None;
        }
        self.read_unless_marked(cached, offset, len).unwrap_or_else(|error| {
            // If it is the disk's fault, the read through the cache will tell.
            if !self.has_failed.swap(true, Ordering::Relaxed) && !direct::is_refused(&error) {
                tracing::warn!(%error, "a read past the page cache failed; its segment is read through the cache");
            }
            None
        })
    }

    fn read_unless_marked(&self, cached: &File, offset: u64, len: usize) -> io::Result<Option<Vec<Bytes>>> {
        // In the middle, where the reads of its neighbours are least likely to bring it in.
        let mark = offset + len as u64 / 2;
        match preadv2(cached, &mut [IoSliceMut::new(&mut [0])], mark, ReadWriteFlags::NOWAIT) {
            Ok(_) => return Ok(None),
            Err(Errno::AGAIN) => {}
            Err(error) => return Err(error.into()),
        }
        // Only since Linux 5.9 has the probe asked for it.
        fadvise(cached, mark, NonZeroU64::new(1), Advice::WillNeed)?;
        self.read_pieces(offset, len)
    }

    /// With one request to the disk, for whole pages; `None` where that gives less. Each piece then ends in the first page of
    /// the next buffer: these bytes are copied into its spare page.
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
