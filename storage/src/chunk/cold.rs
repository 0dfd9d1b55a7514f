//! The first read of a long range goes past the page cache: filling that and copying out of it costs more than all else of
//! a GET, and what is read once pushes out what is read often. The read leaves one page of the range in the cache, and who
//! finds that page there reads through the cache. So the cache itself remembers what was read lately.

use std::fs::File;
use std::io::IoSliceMut;
use std::num::NonZeroU64;
use std::path::Path;

use bytes::Bytes;
use rustix::fs::{Advice, fadvise};
use rustix::io::{Errno, ReadWriteFlags, preadv, preadv2};

use crate::buffer::{BUFFER, Buffer};
use crate::direct::{self, ALIGNMENT};

/// A file, opened once more for such reads.
pub struct ColdReader(File);

impl ColdReader {
    /// `None` where the file system does not read past its cache, or the file cannot be opened.
    pub fn open(path: &Path) -> Option<Self> {
        direct::open_for_reading(path).ok().map(Self)
    }

    /// `len` bytes from `offset`, in pieces of [`BUFFER`] bytes. `cached` is the same file, opened plainly. `None` where they
    /// are to be read from that: they were read lately, or something failed, and that read will tell what.
    pub fn read(&self, cached: &File, offset: u64, len: usize) -> Option<Vec<Bytes>> {
        // In the middle, where the reads of its neighbours are least likely to bring it in.
        let mark = offset + len as u64 / 2;
        let probe = preadv2(cached, &mut [IoSliceMut::new(&mut [0])], mark, ReadWriteFlags::NOWAIT);
        if probe != Err(Errno::AGAIN) {
            return None;
        }
        // Only since Linux 5.9 has the probe asked for it.
        fadvise(cached, mark, NonZeroU64::new(1), Advice::WillNeed).ok()?;
        self.read_pieces(offset, len)
    }

    /// With one request to the disk, for whole pages. Each piece then ends in the first page of the next buffer: these
    /// bytes are copied into its spare page.
    fn read_pieces(&self, offset: u64, len: usize) -> Option<Vec<Bytes>> {
        let skipped = (offset % ALIGNMENT as u64) as usize;
        let mut buffers: Vec<Buffer> = (0..len.div_ceil(BUFFER)).map(|_| Buffer::take()).collect();
        let (last, others) = buffers.split_last_mut()?;
        let last_len = (skipped + len - others.len() * BUFFER).next_multiple_of(ALIGNMENT);
        let rooms =
            others.iter_mut().map(|buffer| &mut buffer.as_mut()[..BUFFER]).chain([&mut last.as_mut()[..last_len]]);
        let read =
            preadv(&self.0, &mut rooms.map(IoSliceMut::new).collect::<Vec<_>>(), offset - skipped as u64).ok()?;
        if read < skipped + len {
            return None;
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
        Some(pieces)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;

    const LEN: usize = 5 * BUFFER + 100;

    /// A file of which nothing is cached, and its bytes.
    fn written(path: &Path) -> (File, Vec<u8>) {
        let bytes: Vec<u8> = (0..LEN).map(|at| (at % 251 + at / ALIGNMENT) as u8).collect();
        std::fs::write(path, &bytes).unwrap();
        let file = File::open(path).unwrap();
        file.sync_all().unwrap();
        fadvise(&file, 0, None, Advice::DontNeed).unwrap();
        (file, bytes)
    }

    #[test]
    fn any_range_comes_in_whole_pieces_and_none_that_ends_behind_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let (_, bytes) = written(&path);
        let Some(reader) = ColdReader::open(&path) else { return eprintln!("skipped: no direct reads here") };
        for offset in [0, 1, 640, ALIGNMENT - 1, ALIGNMENT, BUFFER + 100] {
            for len in [1, BUFFER - 1, BUFFER, BUFFER + 1, 2 * BUFFER - 640, 4 * BUFFER - 1, 4 * BUFFER] {
                let pieces = reader.read_pieces(offset as u64, len).unwrap();
                assert!(pieces.iter().eq(bytes[offset..offset + len].chunks(BUFFER)), "{len} bytes at {offset}");
            }
        }
        assert!(reader.read_pieces(BUFFER as u64 + 101, 4 * BUFFER).is_none());
        assert!(reader.read_pieces(2 * LEN as u64, BUFFER).is_none());
    }

    #[test]
    fn what_is_cached_or_was_read_before_is_left_to_the_cache() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let (file, bytes) = written(&path);
        let Some(reader) = ColdReader::open(&path) else { return eprintln!("skipped: no direct reads here") };
        let read = || reader.read(&file, 640, 4 * BUFFER);
        // Some file systems keep all in memory, or do not tell; and a disk may answer before the probe has returned.
        let Some(first) = read() else { return eprintln!("skipped: the file was found cached") };
        assert!(first.concat() == bytes[640..640 + 4 * BUFFER]);
        assert!((0..1_000).any(|_| read().is_none()), "its mark never comes into the cache");
        file.read_exact_at(&mut vec![0; LEN], 0).unwrap();
        assert!(reader.read(&file, 0, 2 * BUFFER).is_none());
    }
}
