//! File operations on segments. They are traits only so that tests can run the store on a simulated disk that loses
//! unsynced writes.

use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSlice, IoSliceMut};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use cairn_storage_base::direct::{DirectReader, DirectWriter, is_unsupported, write_all_at};
use cairn_storage_base::{durable, runtime};
use rustix::fs::{FallocateFlags, OFlags, SeekFrom};
use rustix::io::{ReadWriteFlags, preadv2};

use crate::cold::ColdReader;
use crate::holes;

/// Writes of at least this many bytes use direct I/O, because the kernel's copy would cost more than waiting for the
/// disk. Shorter writes are buffered and share an fsync.
const MIN_DIRECT_WRITE_BYTES: usize = 256 << 10;
/// The file system type that `statfs` reports for Btrfs.
const BTRFS_MAGIC: u32 = 0x9123_683e;

/// The directory that holds a disk's segment files, which are identified by number.
pub trait SegmentDir: Send + Sync + 'static {
    /// Lists the numbers of all segments, in any order.
    fn list(&self) -> io::Result<Vec<u64>>;
    /// Creates an empty segment, which must not exist yet.
    fn create(&self, number: u64) -> io::Result<Arc<dyn SegmentFile>>;
    fn open(&self, number: u64) -> io::Result<Arc<dyn SegmentFile>>;
    /// Opens a segment whose reads bypass the page cache.
    fn open_direct(&self, number: u64) -> io::Result<Arc<dyn SegmentFile>>;
    fn remove(&self, number: u64) -> io::Result<()>;
    /// Fsyncs the directory's entries.
    fn sync(&self) -> io::Result<()>;
    /// Returns the file system's capacity and free space.
    fn space(&self) -> io::Result<FileSystemSpace>;
    /// Returns the length of the file now at the segment's path, or `None` if there is no such file.
    fn file_len(&self, number: u64) -> io::Result<Option<u64>> {
        match self.open(number) {
            Ok(file) => file.end().map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// One segment's file. All offsets and lengths are bytes.
pub trait SegmentFile: Send + Sync + 'static {
    /// Returns the file's length, excluding preallocated space.
    fn end(&self) -> io::Result<u64>;
    /// Fills the buffer from `offset`; `UnexpectedEof` where the file is shorter.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
    /// Fills the buffer from the page cache, or fails without waiting for the bytes.
    fn read_cached(&self, _buffer: &mut [u8], _offset: u64) -> io::Result<()> {
        Err(io::ErrorKind::WouldBlock.into())
    }
    /// Reads a long range with [`ColdReader::try_read_direct_if_cold`]. `None` means that the caller should use [`SegmentFile::read_at`].
    fn read_cold(&self, _offset: u64, _len: usize) -> Option<Vec<Bytes>> {
        None
    }
    /// Writes all the pieces, one after the other, from `offset`.
    fn write_at(&self, slices: &mut [IoSlice<'_>], offset: u64) -> io::Result<()>;
    /// Syncs the data (fdatasync). Must not be retried after a failure.
    fn sync(&self) -> io::Result<()>;
    /// Preallocates space without changing the file's length.
    fn allocate(&self, offset: u64, len: u64) -> io::Result<()>;
    /// Truncates the file to `len`, and frees preallocated space beyond it.
    fn truncate(&self, len: u64) -> io::Result<()>;
    /// Punches a hole: frees the range, which then reads as zeros.
    fn punch(&self, offset: u64, len: u64) -> io::Result<()>;
    /// The first offset from `offset` on that may hold data; `None` where only holes follow.
    fn next_data(&self, offset: u64) -> io::Result<Option<u64>>;
    /// The first offset from `offset` on that is in a hole or at the end of the file; `None` if that is unknown.
    fn next_hole(&self, _offset: u64) -> Option<u64> {
        None
    }
}

/// A file system's capacity and free space, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileSystemSpace {
    pub capacity: u64,
    /// The bytes that this process may still write.
    pub free: u64,
}

type OpenSegmentDir = fn(&Path) -> Arc<dyn SegmentDir>;

static SIMULATED_SEGMENT_DIR: OnceLock<OpenSegmentDir> = OnceLock::new();

/// Replaces all segment directories of this process, for a simulation. Only the first call has an effect.
pub fn simulate_segments(open: OpenSegmentDir) {
    SIMULATED_SEGMENT_DIR.get_or_init(|| open);
}

pub fn open_segment_dir(path: PathBuf) -> Arc<dyn SegmentDir> {
    match SIMULATED_SEGMENT_DIR.get() {
        Some(open) => open(&path),
        None => Arc::new(RealSegmentDir(path)),
    }
}

/// A [`SegmentDir`] on a real file system.
pub struct RealSegmentDir(pub PathBuf);

struct RealSegmentFile {
    file: File,
    /// Set if all reads bypass the page cache.
    direct_reader: Option<DirectReader>,
    /// The direct I/O handle for long reads. Not set for the active segment, where direct reads and writes would block
    /// each other.
    cold_reader: Option<ColdReader>,
    /// The direct I/O handle for writing large records, if the file system supports direct I/O.
    direct_writer: Option<DirectWriter>,
    /// Whether a read may update the access time, and so wait for the file system's journal.
    updates_atime: bool,
}

impl RealSegmentFile {
    fn new(file: File) -> Self {
        // Only the file's owner may set this flag.
        let updates_atime = rustix::fs::fcntl_setfl(&file, OFlags::NOATIME).is_err();
        Self { file, direct_reader: None, cold_reader: None, direct_writer: None, updates_atime }
    }
}

/// The name of a segment's file.
pub fn segment_file_name(number: u64) -> String {
    format!("{number:016x}.segment")
}

impl RealSegmentDir {
    fn path(&self, number: u64) -> PathBuf {
        self.0.join(segment_file_name(number))
    }
}

impl SegmentDir for RealSegmentDir {
    fn list(&self) -> io::Result<Vec<u64>> {
        let mut numbers = Vec::new();
        for entry in fs::read_dir(&self.0)? {
            let name = entry?.file_name();
            let number = name.to_str().and_then(|name| name.strip_suffix(".segment"));
            // Ignore files that are not segments.
            numbers.extend(number.and_then(|number| u64::from_str_radix(number, 16).ok()));
        }
        Ok(numbers)
    }

    fn create(&self, number: u64) -> io::Result<Arc<dyn SegmentFile>> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create_new(true).mode(durable::PRIVATE_MODE);
        let file = options.open(self.path(number))?;
        let direct_writer = match DirectWriter::open(&self.path(number)) {
            Err(error) if is_unsupported(&error) => None,
            // The caller may try again with another number, so leave no empty file behind.
            direct_writer => Some(direct_writer.inspect_err(|_| drop(self.remove(number)))?),
        };
        Ok(Arc::new(RealSegmentFile { direct_writer, ..RealSegmentFile::new(file) }))
    }

    fn open(&self, number: u64) -> io::Result<Arc<dyn SegmentFile>> {
        let file = OpenOptions::new().read(true).write(true).open(self.path(number))?;
        Ok(Arc::new(RealSegmentFile {
            cold_reader: ColdReader::open(&self.path(number)),
            ..RealSegmentFile::new(file)
        }))
    }

    fn open_direct(&self, number: u64) -> io::Result<Arc<dyn SegmentFile>> {
        let file = OpenOptions::new().read(true).write(true).open(self.path(number))?;
        Ok(Arc::new(RealSegmentFile {
            direct_reader: Some(DirectReader::open(&self.path(number))?),
            ..RealSegmentFile::new(file)
        }))
    }

    fn remove(&self, number: u64) -> io::Result<()> {
        fs::remove_file(self.path(number))
    }

    fn sync(&self) -> io::Result<()> {
        durable::sync_dir(&self.0)
    }

    fn space(&self) -> io::Result<FileSystemSpace> {
        let space = runtime::file_system_space(&self.0)?;
        Ok(FileSystemSpace { capacity: space.capacity_bytes, free: space.free_bytes })
    }

    fn file_len(&self, number: u64) -> io::Result<Option<u64>> {
        match fs::metadata(self.path(number)) {
            Ok(metadata) => Ok(Some(metadata.len())),
            // If the directory is missing too, the whole disk is absent; that is an error, not a lost segment.
            Err(error) if error.kind() == io::ErrorKind::NotFound => fs::metadata(&self.0).map(|_| None),
            Err(error) => Err(error),
        }
    }
}

impl SegmentFile for RealSegmentFile {
    fn end(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        match &self.direct_reader {
            Some(direct) => direct.read_exact_at(buffer, offset),
            None => self.file.read_exact_at(buffer, offset),
        }
    }

    fn read_cached(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let len = buffer.len();
        let is_filled = self.direct_reader.is_none()
            && !self.updates_atime
            && preadv2(&self.file, &mut [IoSliceMut::new(buffer)], offset, ReadWriteFlags::NOWAIT)? == len;
        if is_filled { Ok(()) } else { Err(io::ErrorKind::WouldBlock.into()) }
    }

    fn read_cold(&self, offset: u64, len: usize) -> Option<Vec<Bytes>> {
        self.cold_reader.as_ref()?.try_read_direct_if_cold(&self.file, offset, len)
    }

    fn write_at(&self, slices: &mut [IoSlice<'_>], offset: u64) -> io::Result<()> {
        let len: usize = slices.iter().map(|slice| slice.len()).sum();
        if let Some(writer) = self.direct_writer.as_ref().filter(|_| len >= MIN_DIRECT_WRITE_BYTES) {
            match writer.write_all_at(slices, offset) {
                // Fall back to a buffered write of the whole record.
                Err(error) if is_unsupported(&error) => {}
                written => return written,
            }
        }
        write_all_at(&self.file, slices, offset)
    }

    fn sync(&self) -> io::Result<()> {
        durable::sync_data(&self.file)
    }

    fn allocate(&self, offset: u64, len: u64) -> io::Result<()> {
        // Btrfs frees an extent only when all of it is unused, so preallocation would keep deleted chunks' space.
        if rustix::fs::fstatfs(&self.file)?.f_type as u32 == BTRFS_MAGIC {
            return Ok(());
        }
        Ok(rustix::fs::fallocate(&self.file, FallocateFlags::KEEP_SIZE, offset, len)?)
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn punch(&self, offset: u64, len: u64) -> io::Result<()> {
        holes::punch_hole(&self.file, offset, len)
    }

    fn next_hole(&self, offset: u64) -> Option<u64> {
        rustix::fs::seek(&self.file, SeekFrom::Hole(offset)).ok()
    }

    fn next_data(&self, offset: u64) -> io::Result<Option<u64>> {
        // The seek moves the file position, which is harmless because all reads and writes give an offset.
        match rustix::fs::seek(&self.file, SeekFrom::Data(offset)) {
            Ok(data_offset) => Ok(Some(data_offset)),
            Err(rustix::io::Errno::NXIO) => Ok(None),
            // The file system does not report holes, so any offset may hold data.
            Err(rustix::io::Errno::INVAL | rustix::io::Errno::OPNOTSUPP) => Ok(Some(offset)),
            Err(error) => Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    const PAGE: u64 = cairn_storage_base::layout::SEGMENT_PAGE_LEN;

    fn pages(from: u64, to: u64) -> Vec<u8> {
        let page =
            |number: u64| (number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_le_bytes().repeat(PAGE as usize / 8);
        (from..to).flat_map(page).collect()
    }

    #[test]
    fn direct_and_buffered_writes_are_readable_both_ways_during_further_writes() {
        let temp_dir = tempfile::tempdir().unwrap();
        let dir = RealSegmentDir(temp_dir.path().to_owned());
        let file = dir.create(1).unwrap();
        let written = AtomicU64::new(0);
        let write = || {
            let mut at = 0;
            for (round, len) in [1, 64, 3, 300, 64, 1, 1, 65, 128, 2, 63].into_iter().cycle().take(110).enumerate() {
                file.allocate(at * PAGE, 1 << 20).unwrap();
                let bytes = pages(at, at + len);
                let (head, rest) = bytes.split_at(640);
                file.write_at(&mut [IoSlice::new(head), IoSlice::new(rest)], at * PAGE).unwrap();
                at += len;
                written.store(at, Ordering::Release);
                if round % 7 == 0 {
                    file.sync().unwrap();
                }
            }
        };
        let check = |file: &dyn SegmentFile| {
            let end = written.load(Ordering::Acquire);
            for from in (0..end).step_by(100) {
                let to = end.min(from + 100);
                let mut actual = vec![0; ((to - from) * PAGE) as usize];
                file.read_at(&mut actual, from * PAGE).unwrap();
                assert!(actual == pages(from, to), "pages {from} to {to}");
            }
        };
        let reader = dir.open(1).unwrap();
        std::thread::scope(|scope| {
            let writer = scope.spawn(write);
            while !writer.is_finished() {
                check(&*reader);
            }
        });
        check(&*reader);
        check(&*dir.open_direct(1).unwrap());
        assert_eq!(file.end().unwrap(), written.load(Ordering::Acquire) * PAGE);
    }
}
