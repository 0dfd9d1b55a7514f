//! Direct I/O: reads and writes that bypass the page cache. After a failed fsync, the cache may hold clean pages that
//! never reached the disk, and cached reads cannot detect a hung disk. Large writes are also cheaper without the
//! kernel's copy.

use std::fs::{File, OpenOptions};
use std::io::{self, IoSlice};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use rustix::fs::{Advice, OFlags, fadvise, fcntl_getfl, fcntl_setfl};

/// The alignment of addresses, offsets and lengths for direct I/O, in bytes. Sufficient for every disk.
pub const ALIGNMENT: usize = 4096;
/// The size of the staging buffer for unaligned pieces of one write, in bytes.
const STAGING_LEN: usize = 1 << 20;

/// A file whose reads bypass the page cache.
pub struct DirectReader {
    file: File,
    /// False if the file system lacks direct I/O; cached pages are then evicted before each read.
    is_direct: AtomicBool,
}

impl DirectReader {
    pub fn open(path: &Path) -> io::Result<Self> {
        match open_for_reading(path) {
            Ok(file) => Ok(Self { file, is_direct: true.into() }),
            Err(error) if is_unsupported(&error) => Ok(Self { file: File::open(path)?, is_direct: false.into() }),
            Err(error) => Err(error),
        }
    }

    /// Fills the buffer from `offset`, or fails with `UnexpectedEof`. Dirty cached pages are written back first, but
    /// not fsynced.
    pub fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        if !self.is_direct.load(Ordering::Relaxed) {
            fadvise(&self.file, 0, None, Advice::DontNeed)?;
            return self.file.read_exact_at(buffer, offset);
        }
        let skipped = (offset % ALIGNMENT as u64) as usize;
        let len = (skipped + buffer.len()).next_multiple_of(ALIGNMENT);
        let mut staging = vec![0; len + ALIGNMENT];
        let start = staging.as_ptr().align_offset(ALIGNMENT);
        let aligned = staging.get_mut(start..start + len).ok_or(io::ErrorKind::OutOfMemory)?;
        let mut filled = 0;
        while filled < skipped + buffer.len() {
            // After a read that was cut short in the middle of a block only the end of the file can follow.
            match self.file.read_at(&mut aligned[filled..], offset - skipped as u64 + filled as u64) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(read) => filled += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) if filled % ALIGNMENT != 0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                // The file system accepts `O_DIRECT` on open, but rejects direct reads.
                Err(error) if is_unsupported(&error) => {
                    fcntl_setfl(&self.file, fcntl_getfl(&self.file)? - OFlags::DIRECT)?;
                    self.is_direct.store(false, Ordering::Relaxed);
                    return self.read_exact_at(buffer, offset);
                }
                Err(error) => return Err(error),
            }
        }
        buffer.copy_from_slice(&aligned[skipped..skipped + buffer.len()]);
        Ok(())
    }
}

/// Opens a file for direct reads; see [`is_unsupported`].
pub fn open_for_reading(path: &Path) -> io::Result<File> {
    let flags = i32::try_from(OFlags::DIRECT.bits()).map_err(io::Error::other)?;
    OpenOptions::new().read(true).custom_flags(flags).open(path)
}

/// Whether the error means that direct I/O is unsupported for this request, rather than that the disk failed.
pub fn is_unsupported(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported)
}

/// A file whose writes bypass the page cache. Input that is not page-aligned in memory is copied into an aligned
/// buffer.
pub struct DirectWriter {
    file: File,
    /// The staging buffer for unaligned pages.
    staging: Mutex<Vec<u8>>,
}

impl DirectWriter {
    /// Opens the file. Fails with `InvalidInput` if the file system lacks direct I/O.
    pub fn open(path: &Path) -> io::Result<Self> {
        let flags = i32::try_from(OFlags::DIRECT.bits()).map_err(io::Error::other)?;
        let file = OpenOptions::new().write(true).custom_flags(flags).open(path)?;
        Ok(Self { file, staging: Mutex::default() })
    }

    /// Writes the pieces in order, without an fsync. Fails with `InvalidInput` if the offset or total length is not a
    /// multiple of [`ALIGNMENT`], or if the file system needs another alignment; some bytes may then have been written.
    pub fn write_all_at(&self, slices: &[IoSlice<'_>], mut offset: u64) -> io::Result<()> {
        let len: usize = slices.iter().map(|slice| slice.len()).sum();
        if !offset.is_multiple_of(ALIGNMENT as u64) || !len.is_multiple_of(ALIGNMENT) {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let mut staging = self.staging.lock();
        staging.resize(STAGING_LEN + ALIGNMENT, 0);
        let start = staging.as_ptr().align_offset(ALIGNMENT);
        let staging = staging.get_mut(start..start + STAGING_LEN).ok_or(io::ErrorKind::OutOfMemory)?;
        let mut unwritten = UnwrittenSlices { current: &[], remaining: slices.iter() };
        let end = offset + len as u64;
        while offset < end {
            let mut pages = unwritten.take_pages(staging);
            let len: usize = pages.iter().map(|slice| slice.len()).sum();
            write_all_at(&self.file, &mut pages, offset)?;
            offset += len as u64;
        }
        Ok(())
    }
}

/// Writes all the pieces, one after the other, from `offset`.
pub fn write_all_at(file: &File, mut slices: &mut [IoSlice<'_>], mut offset: u64) -> io::Result<()> {
    IoSlice::advance_slices(&mut slices, 0);
    while !slices.is_empty() {
        match rustix::io::pwritev(file, slices, offset) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => {
                IoSlice::advance_slices(&mut slices, written);
                offset += written as u64;
            }
            Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// The unwritten remainder of pieces whose total length is a whole number of pages.
struct UnwrittenSlices<'a> {
    current: &'a [u8],
    remaining: std::slice::Iter<'a, IoSlice<'a>>,
}

impl<'a> UnwrittenSlices<'a> {
    /// Returns the next contiguous bytes; empty at the end.
    fn peek_contiguous(&mut self) -> &'a [u8] {
        while self.current.is_empty()
            && let Some(piece) = self.remaining.next()
        {
            self.current = piece;
        }
        self.current
    }

    /// Returns the next pages until `staging` is used up. Aligned pages are borrowed; the others are copied into
    /// `staging`.
    fn take_pages<'b>(&mut self, mut staging: &'b mut [u8]) -> Vec<IoSlice<'b>>
    where
        'a: 'b,
    {
        let mut out = Vec::new();
        let mut copied = 0;
        loop {
            let current = self.peek_contiguous();
            let whole_len = current.len() - current.len() % ALIGNMENT;
            let is_aligned = whole_len > 0 && current.as_ptr().addr().is_multiple_of(ALIGNMENT);
            if !is_aligned && !current.is_empty() && copied < staging.len() {
                self.copy_page(&mut staging[copied..copied + ALIGNMENT]);
                copied += ALIGNMENT;
                continue;
            }
            if copied > 0 {
                let (pages, tail) = std::mem::take(&mut staging).split_at_mut(std::mem::take(&mut copied));
                out.push(IoSlice::new(pages));
                staging = tail;
            }
            if !is_aligned {
                return out;
            }
            out.push(IoSlice::new(&current[..whole_len]));
            self.current = &current[whole_len..];
        }
    }

    /// Fills `page` with the next bytes, and with zeros once the pieces end.
    fn copy_page(&mut self, mut page: &mut [u8]) {
        while !page.is_empty() {
            let current = self.peek_contiguous();
            if current.is_empty() {
                return page.fill(0);
            }
            let len = current.len().min(page.len());
            let (filled, tail) = page.split_at_mut(len);
            filled.copy_from_slice(&current[..len]);
            (page, self.current) = (tail, &current[len..]);
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn any_range_within_a_file_is_read_and_reads_past_its_end_fail() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let bytes: Vec<u8> = (0..20_000u32).map(|at| (at % 251) as u8).collect();
        std::fs::write(&path, &bytes).unwrap();
        let cached_reader = DirectReader { file: File::open(&path).unwrap(), is_direct: false.into() };
        for file in [DirectReader::open(&path).unwrap(), cached_reader] {
            for (offset, len) in [(0, 1), (0, 4096), (4095, 2), (8192, 8192), (5, 19_995), (19_999, 1), (20_000, 0)] {
                let mut buffer = vec![0; len];
                file.read_exact_at(&mut buffer, offset as u64).unwrap();
                assert_eq!(buffer, bytes[offset..offset + len], "{len} bytes at {offset}");
            }
            for (offset, len) in [(19_999, 2), (20_000, 1), (100_000, 1), (0, 20_001)] {
                let error = file.read_exact_at(&mut vec![0; len], offset).unwrap_err();
                assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof, "{len} bytes at {offset}");
            }
        }
    }

    /// Returns `len` bytes that start `page_offset` bytes into a page.
    fn bytes_at_page_offset(len: usize, page_offset: usize) -> Bytes {
        let staging: Vec<u8> = (0..len + 2 * ALIGNMENT).map(|at| (at * 31 % 253) as u8).collect();
        let start = (ALIGNMENT + page_offset - staging.as_ptr().addr() % ALIGNMENT) % ALIGNMENT;
        Bytes::from(staging).slice(start..start + len)
    }

    #[test]
    fn pieces_of_any_alignment_are_written_in_order() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        std::fs::write(&path, [9; ALIGNMENT]).unwrap();
        let file = match DirectWriter::open(&path) {
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => return eprintln!("skipped: {error}"),
            file => file.unwrap(),
        };
        // (length, place in its page) of each piece.
        let cases: [&[(usize, usize)]; 6] = [
            &[(4096, 0)],
            &[(640, 5), (1 << 20, 640), (1 << 20, 640), (8192 - 640, 640)],
            &[(1, 0), (4094, 3), (0, 0), (1, 0), (3 << 20, 64), (12_288, 0)],
            &[(STAGING_LEN, 1), (STAGING_LEN, 0), (STAGING_LEN + 4095, 1), (1, 4095)],
            &[(100, 0); 1024],
            &[(4096, 0), (4096, 1), (4096, 0), (4096, 1), (8000, 0), (192, 0)],
        ];
        let mut offset = ALIGNMENT as u64;
        for case in cases {
            let pieces: Vec<Bytes> =
                case.iter().map(|(len, page_offset)| bytes_at_page_offset(*len, *page_offset)).collect();
            let slices: Vec<IoSlice<'_>> = pieces.iter().map(|piece| IoSlice::new(piece)).collect();
            file.write_all_at(&slices, offset).unwrap();
            let written = std::fs::read(&path).unwrap();
            assert!(written[offset as usize..] == pieces.concat(), "{case:?}");
            offset = written.len() as u64;
        }
        assert_eq!(std::fs::read(&path).unwrap()[..ALIGNMENT], [9; ALIGNMENT]);
        for (len, at) in [(4095, offset), (4097, offset), (4096, offset + 512)] {
            let error = file.write_all_at(&[IoSlice::new(&vec![1; len])], at).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidInput);
        }
        assert_eq!(std::fs::metadata(&path).unwrap().len(), offset);
    }

    #[test]
    fn only_the_boundary_pages_of_aligned_pieces_are_copied() {
        let pieces = [
            bytes_at_page_offset(640, 0),
            bytes_at_page_offset(1 << 20, 640),
            bytes_at_page_offset(1 << 20, 640),
            bytes_at_page_offset(3456, 640),
        ];
        let slices: Vec<IoSlice<'_>> = pieces.iter().map(|piece| IoSlice::new(piece)).collect();
        let mut staging = vec![0; STAGING_LEN];
        let pages = UnwrittenSlices { current: &[], remaining: slices.iter() }.take_pages(&mut staging);
        let lengths: Vec<usize> = pages.iter().map(|page| page.len()).collect();
        let whole_len = (1 << 20) - ALIGNMENT;
        assert_eq!(lengths, [ALIGNMENT, whole_len, ALIGNMENT, whole_len, ALIGNMENT]);
        assert_eq!(pages[1].as_ptr(), pieces[1][ALIGNMENT - 640..].as_ptr());
        assert_eq!(pages[3].as_ptr(), pieces[2][ALIGNMENT - 640..].as_ptr());
    }
}
