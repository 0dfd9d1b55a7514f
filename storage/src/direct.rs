//! Reads and writes past the page cache. After a failed fsync the cache may hold pages that say they are written and are
//! not, and a disk that does not answer is not noticed by what is in memory. And what is written in large pieces costs
//! less where the kernel need not copy it.

use std::fs::{File, OpenOptions};
use std::io::{self, IoSlice};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use rustix::fs::{Advice, OFlags, fadvise, fcntl_getfl, fcntl_setfl};

/// Addresses, offsets and lengths of such reads and writes are multiples of this, in bytes; that is enough for every disk.
pub const ALIGNMENT: usize = 4096;
/// How much is put together from pieces for one write, in bytes.
const ROOM: usize = 1 << 20;

/// A file that is read from its disk.
pub struct Direct {
    file: File,
    /// Where the file system cannot read past its cache, it is asked to forget instead.
    is_direct: AtomicBool,
}

impl Direct {
    pub fn open(path: &Path) -> io::Result<Self> {
        match open_for_reading(path) {
            Ok(file) => Ok(Self { file, is_direct: true.into() }),
            Err(error) if is_refused(&error) => Ok(Self { file: File::open(path)?, is_direct: false.into() }),
            Err(error) => Err(error),
        }
    }

    /// Fills the buffer from `offset`; `UnexpectedEof` where the file is shorter. What is in memory and not yet written
    /// is written first, but not fsynced.
    pub fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        if !self.is_direct.load(Ordering::Relaxed) {
            fadvise(&self.file, 0, None, Advice::DontNeed)?;
            return self.file.read_exact_at(buffer, offset);
        }
        let skipped = (offset % ALIGNMENT as u64) as usize;
        let len = (skipped + buffer.len()).next_multiple_of(ALIGNMENT);
        let mut room = vec![0; len + ALIGNMENT];
        let start = room.as_ptr().align_offset(ALIGNMENT);
        let aligned = room.get_mut(start..start + len).ok_or(io::ErrorKind::OutOfMemory)?;
        let mut filled = 0;
        while filled < skipped + buffer.len() {
            // After a read that was cut short in the middle of a block only the end of the file can follow.
            match self.file.read_at(&mut aligned[filled..], offset - skipped as u64 + filled as u64) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(read) => filled += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) if filled % ALIGNMENT != 0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                // It opens files like this, and does not read them.
                Err(error) if is_refused(&error) => {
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

/// For reads past the cache; see [`is_refused`].
pub fn open_for_reading(path: &Path) -> io::Result<File> {
    let flags = i32::try_from(OFlags::DIRECT.bits()).map_err(io::Error::other)?;
    OpenOptions::new().read(true).custom_flags(flags).open(path)
}

/// Whether the file system does not read or write past its cache, or not like this; the disk is all right.
pub fn is_refused(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported)
}

/// A file that is written to on its disk. What it is given need not lie in memory as it will on the disk, but is copied
/// where it does not.
pub struct DirectWriter {
    file: File,
    /// Where pages are put together.
    room: Mutex<Vec<u8>>,
}

impl DirectWriter {
    /// `InvalidInput` where the file system cannot write past its cache.
    pub fn open(path: &Path) -> io::Result<Self> {
        let flags = i32::try_from(OFlags::DIRECT.bits()).map_err(io::Error::other)?;
        let file = OpenOptions::new().write(true).custom_flags(flags).open(path)?;
        Ok(Self { file, room: Mutex::default() })
    }

    /// Writes the pieces, end to end; they are not fsynced. `InvalidInput` where the offset or the length of all is no
    /// multiple of [`ALIGNMENT`], or the file system has other wishes: some of it may then be written.
    pub fn write_all_at(&self, pieces: &[IoSlice<'_>], mut offset: u64) -> io::Result<()> {
        let len: usize = pieces.iter().map(|piece| piece.len()).sum();
        if !offset.is_multiple_of(ALIGNMENT as u64) || !len.is_multiple_of(ALIGNMENT) {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let mut room = self.room.lock();
        room.resize(ROOM + ALIGNMENT, 0);
        let start = room.as_ptr().align_offset(ALIGNMENT);
        let room = room.get_mut(start..start + ROOM).ok_or(io::ErrorKind::OutOfMemory)?;
        let mut rest = Rest { now: &[], later: pieces.iter() };
        let end = offset + len as u64;
        while offset < end {
            let mut pages = rest.pages(room);
            let len: usize = pages.iter().map(|piece| piece.len()).sum();
            write_all_at(&self.file, &mut pages, offset)?;
            offset += len as u64;
        }
        Ok(())
    }
}

/// Writes all the pieces, one after the other, from `offset`.
pub fn write_all_at(file: &File, mut pieces: &mut [IoSlice<'_>], mut offset: u64) -> io::Result<()> {
    IoSlice::advance_slices(&mut pieces, 0);
    while !pieces.is_empty() {
        match rustix::io::pwritev(file, pieces, offset) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => {
                IoSlice::advance_slices(&mut pieces, written);
                offset += written as u64;
            }
            Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// What is still to be written, of pieces that are whole pages together.
struct Rest<'a> {
    now: &'a [u8],
    later: std::slice::Iter<'a, IoSlice<'a>>,
}

impl<'a> Rest<'a> {
    /// The next bytes that lie next to each other; none at the end.
    fn next(&mut self) -> &'a [u8] {
        while self.now.is_empty()
            && let Some(piece) = self.later.next()
        {
            self.now = piece;
        }
        self.now
    }

    /// The next pages, until the room is used up: those that begin where a page of memory does as they are, the others
    /// copied into the room.
    fn pages<'b>(&mut self, mut room: &'b mut [u8]) -> Vec<IoSlice<'b>>
    where
        'a: 'b,
    {
        let mut out = Vec::new();
        let mut copied = 0;
        loop {
            let now = self.next();
            let whole = now.len() - now.len() % ALIGNMENT;
            let lies_well = whole > 0 && now.as_ptr().addr().is_multiple_of(ALIGNMENT);
            if !lies_well && !now.is_empty() && copied < room.len() {
                self.copy(&mut room[copied..copied + ALIGNMENT]);
                copied += ALIGNMENT;
                continue;
            }
            if copied > 0 {
                let (pages, left) = std::mem::take(&mut room).split_at_mut(std::mem::take(&mut copied));
                out.push(IoSlice::new(pages));
                room = left;
            }
            if !lies_well {
                return out;
            }
            out.push(IoSlice::new(&now[..whole]));
            self.now = &now[whole..];
        }
    }

    /// Fills one page.
    fn copy(&mut self, mut page: &mut [u8]) {
        while !page.is_empty() {
            let now = self.next();
            if now.is_empty() {
                return page.fill(0);
            }
            let len = now.len().min(page.len());
            let (filled, left) = page.split_at_mut(len);
            filled.copy_from_slice(&now[..len]);
            (page, self.now) = (left, &now[len..]);
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn any_range_of_a_file_is_read_and_what_is_behind_its_end_is_not() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let bytes: Vec<u8> = (0..20_000u32).map(|at| (at % 251) as u8).collect();
        std::fs::write(&path, &bytes).unwrap();
        let through_the_cache = Direct { file: File::open(&path).unwrap(), is_direct: false.into() };
        for file in [Direct::open(&path).unwrap(), through_the_cache] {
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

    /// `len` bytes that begin `place` bytes behind the beginning of a page.
    fn placed(len: usize, place: usize) -> Bytes {
        let room: Vec<u8> = (0..len + 2 * ALIGNMENT).map(|at| (at * 31 % 253) as u8).collect();
        let start = (ALIGNMENT + place - room.as_ptr().addr() % ALIGNMENT) % ALIGNMENT;
        Bytes::from(room).slice(start..start + len)
    }

    #[test]
    fn pieces_are_written_end_to_end_wherever_they_lie() {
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
            &[(ROOM, 1), (ROOM, 0), (ROOM + 4095, 1), (1, 4095)],
            &[(100, 0); 1024],
            &[(4096, 0), (4096, 1), (4096, 0), (4096, 1), (8000, 0), (192, 0)],
        ];
        let mut offset = ALIGNMENT as u64;
        for case in cases {
            let pieces: Vec<Bytes> = case.iter().map(|(len, place)| placed(*len, *place)).collect();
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
    fn only_the_pages_at_the_borders_of_pieces_that_lie_as_on_the_disk_are_copied() {
        let pieces = [placed(640, 0), placed(1 << 20, 640), placed(1 << 20, 640), placed(3456, 640)];
        let slices: Vec<IoSlice<'_>> = pieces.iter().map(|piece| IoSlice::new(piece)).collect();
        let mut room = vec![0; ROOM];
        let pages = Rest { now: &[], later: slices.iter() }.pages(&mut room);
        let lengths: Vec<usize> = pages.iter().map(|page| page.len()).collect();
        let whole = (1 << 20) - ALIGNMENT;
        assert_eq!(lengths, [ALIGNMENT, whole, ALIGNMENT, whole, ALIGNMENT]);
        assert_eq!(pages[1].as_ptr(), pieces[1][ALIGNMENT - 640..].as_ptr());
        assert_eq!(pages[3].as_ptr(), pieces[2][ALIGNMENT - 640..].as_ptr());
    }
}
