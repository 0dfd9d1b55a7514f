//! Direct I/O for the first read of a long range. Filling the page cache and copying out of it is the largest cost of a
//! GET, and is wasted on data that is read once. A range that is soon read again goes through the cache, and keeps
//! doing so until the kernel evicts it. Only such ranges are probed, because a probe that misses costs a device read.
//!
//! The active segment is always read through the cache, because direct reads and appends block each other on ext4.

use std::fs::File;
use std::io::{self, IoSliceMut};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cairn_storage_base::buffer::{BUFFER_LEN, PooledBuffer};
use cairn_storage_base::direct::{self, ALIGNMENT};
use parking_lot::Mutex;
use rustix::io::{Errno, ReadWriteFlags, preadv, preadv2};

/// Direct reads are forgotten at this interval, so that scrubs and backups do not fill the page cache.
const HISTORY_RESET_INTERVAL: Duration = Duration::from_secs(600);
/// Limits a file's history. Beyond about 4 GiB, regions share their entries.
const MAX_REGIONS: u64 = 16_381;

/// How a region of [`BUFFER_LEN`] bytes was last read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum LastRead {
    Unknown,
    Direct,
    Buffered,
}

/// The recent long reads of one file. A range stands for the regions that begin in it, so adjacent ranges share none.
struct ColdReadHistory {
    regions: Vec<LastRead>,
    period_began: Instant,
}

impl ColdReadHistory {
    fn region_indexes(offset: u64, len: usize) -> impl Iterator<Item = usize> {
        let [first, end] = [offset, offset + len as u64].map(|at| at.div_ceil(BUFFER_LEN as u64));
        (first..end).map(|region| (region % MAX_REGIONS) as usize)
    }

    /// Returns the state of the range's coldest region.
    fn coldest_state(&mut self, offset: u64, len: usize, now: Instant) -> LastRead {
        if now.duration_since(self.period_began) >= HISTORY_RESET_INTERVAL {
            self.period_began = now;
            self.regions.iter_mut().filter(|it| **it == LastRead::Direct).for_each(|it| *it = LastRead::Unknown);
        }
        Self::region_indexes(offset, len)
            .map(|at| self.regions.get(at).copied())
            .min()
            .flatten()
            .unwrap_or(LastRead::Unknown)
    }

    fn set_state(&mut self, offset: u64, len: usize, state: LastRead) {
        for at in Self::region_indexes(offset, len) {
            self.regions.resize(self.regions.len().max(at + 1), LastRead::Unknown);
            self.regions[at] = state;
        }
    }
}

/// A second handle to a file, for direct reads.
pub struct ColdReader {
    file: File,
    /// Set once a direct read has failed or is unsupported; no more are tried.
    has_failed: AtomicBool,
    history: Mutex<ColdReadHistory>,
}

impl ColdReader {
    /// Returns `None` if the file system lacks direct I/O, or the file cannot be opened.
    pub fn open(path: &Path) -> Option<Self> {
        let history = Mutex::new(ColdReadHistory { regions: Vec::new(), period_began: Instant::now() });
        direct::open_for_reading(path).ok().map(|file| Self { file, has_failed: false.into(), history })
    }

    /// Reads `len` bytes at `offset`, in pieces of [`BUFFER_LEN`] bytes. `cached` is a buffered handle to the same file.
    /// Returns `None` if the caller should read through `cached` instead, because the range was read recently, or
    /// direct I/O failed.
    pub fn try_read_direct_if_cold(&self, cached: &File, offset: u64, len: usize) -> Option<Vec<Bytes>> {
        if self.has_failed.load(Ordering::Relaxed) {
            return None;
        }
        self.read_if_cold(cached, offset, len).unwrap_or_else(|error| {
            // If the disk is at fault, the caller's buffered read reports the error.
            if !self.has_failed.swap(true, Ordering::Relaxed) && !direct::is_unsupported(&error) {
                tracing::warn!(%error, "direct read failed; reading this segment through the page cache");
            }
            None
        })
    }

    fn read_if_cold(&self, cached: &File, offset: u64, len: usize) -> io::Result<Option<Vec<Bytes>>> {
        let last_read = self.history.lock().coldest_state(offset, len, Instant::now());
        let is_cold = match last_read {
            LastRead::Unknown => true,
            LastRead::Direct => false,
            LastRead::Buffered => {
                // Reads of adjacent ranges are least likely to have loaded the page in the middle.
                let middle = offset + len as u64 / 2;
                match preadv2(cached, &mut [IoSliceMut::new(&mut [0])], middle, ReadWriteFlags::NOWAIT) {
                    Ok(_) => return Ok(None),
                    Err(Errno::AGAIN) => true,
                    Err(error) => return Err(error.into()),
                }
            }
        };
        self.history.lock().set_state(offset, len, if is_cold { LastRead::Direct } else { LastRead::Buffered });
        if is_cold { self.read_direct(offset, len) } else { Ok(None) }
    }

    /// Reads the range as whole pages in one request; `None` on a short read. If `offset` is unaligned, each piece ends
    /// in the first page of the next buffer, so those bytes are copied to the spare page at the end of the piece's own
    /// buffer.
    fn read_direct(&self, offset: u64, len: usize) -> io::Result<Option<Vec<Bytes>>> {
        let skipped = (offset % ALIGNMENT as u64) as usize;
        let mut buffers: Vec<PooledBuffer> = (0..len.div_ceil(BUFFER_LEN)).map(|_| PooledBuffer::from_pool()).collect();
        let Some((last, others)) = buffers.split_last_mut() else { return Ok(None) };
        let last_len = (skipped + len - others.len() * BUFFER_LEN).next_multiple_of(ALIGNMENT);
        let slices =
            others.iter_mut().map(|buffer| &mut buffer.as_mut()[..BUFFER_LEN]).chain([&mut last.as_mut()[..last_len]]);
        let read_len =
            preadv(&self.file, &mut slices.map(IoSliceMut::new).collect::<Vec<_>>(), offset - skipped as u64)?;
        if read_len < skipped + len {
            return Ok(None);
        }
        let mut parts = Vec::with_capacity(buffers.len());
        let mut buffers = buffers.into_iter().peekable();
        while let Some(mut buffer) = buffers.next() {
            if let Some(next) = buffers.peek() {
                buffer.as_mut()[BUFFER_LEN..][..skipped].copy_from_slice(&next.as_ref()[..skipped]);
            }
            let part_len = BUFFER_LEN.min(len - parts.len() * BUFFER_LEN);
            parts.push(buffer.freeze().slice(skipped..skipped + part_len));
        }
        Ok(Some(parts))
    }
}

#[cfg(test)]
#[path = "cold_test.rs"]
mod tests;
