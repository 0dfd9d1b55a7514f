//! Disks. Segments are in memory, where a power cut loses or tears their unsynced pages. All other files, such as
//! RocksDB's, are real; they share the disk's latency and errors only for the Raft log and the health probe.
//! Metadata takes the space of its live records and of incoming snapshots.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cairn_storage_base::runtime::{self, FileSystemCapacity};
use cairn_storage_chunk::{FileSystemSpace, SegmentDir, SegmentFile};
use parking_lot::Mutex;

use super::network::TransferSpeed;
use super::scheduler::{self, HostId};
use super::segments::SimDisk;

const CAPACITY_BYTES: u64 = 64 << 30;
/// The free space of a nearly full disk, which is too little for moves, but enough for repairs and clients.
const NEARLY_FULL_FREE_BYTES: u64 = CAPACITY_BYTES / 30;

/// A change to a segment file.
pub enum SegmentChange<'a> {
    Write(u64, &'a [u8]),
    Sync,
    Erase(Range<u64>),
}

/// Called after each change, with the segment's number.
pub static SEGMENT_OBSERVER: OnceLock<fn(&'static HostDisk, u64, SegmentChange<'_>)> = OnceLock::new();
/// Set while other programs have nearly filled all disks.
pub static ARE_NEARLY_FULL: AtomicBool = AtomicBool::new(false);
static DISKS: Mutex<Vec<&'static HostDisk>> = Mutex::new(Vec::new());

pub struct HostDisk {
    pub number: usize,
    pub host: HostId,
    pub path: PathBuf,
    speed: TransferSpeed,
    segments: Mutex<SimDisk>,
    busy_until: Mutex<Duration>,
    /// The size of the metadata database, which its node reports every few seconds.
    pub database_bytes: AtomicU64,
    pub faults: Mutex<HostDiskFaults>,
}

#[derive(Default, Clone, Copy)]
pub struct HostDiskFaults {
    pub slow_speed: Option<TransferSpeed>,
    pub hung_until: Duration,
    /// The free space that another program has left.
    pub free_bytes: Option<u64>,
    /// The capacity of a small disk.
    pub capacity_bytes: Option<u64>,
    pub is_dead: bool,
}

/// Mounts an empty disk at `path`, in place of any other.
pub fn mount(host: HostId, path: PathBuf, speed: TransferSpeed) -> &'static HostDisk {
    let _ = std::fs::remove_dir_all(&path);
    std::fs::create_dir(&path).expect("a directory");
    let mut disks = DISKS.lock();
    let segments = Mutex::new(SimDisk::new(rand::random()));
    let number = disks.len();
    let busy_until = Mutex::default();
    let faults = Mutex::default();
    let database_bytes = AtomicU64::new(0);
    disks.push(Box::leak(Box::new(HostDisk {
        number,
        host,
        path,
        speed,
        segments,
        busy_until,
        database_bytes,
        faults,
    })));
    disks[number]
}

/// Returns the disk that holds `path`.
pub fn find_by_path(path: &Path) -> io::Result<&'static HostDisk> {
    let contains_path = |disk: &&HostDisk| path.iter().any(|name| name == disk.path.as_os_str());
    DISKS.lock().iter().copied().rfind(contains_path).ok_or(io::ErrorKind::NotFound.into())
}

pub fn segment_dir(path: &Path) -> Arc<dyn SegmentDir> {
    Arc::new(ObservedSegmentDir(find_by_path(path).expect("a mounted disk")))
}

impl HostDisk {
    /// Returns the segments, without latency or faults.
    pub fn segments(&self) -> SimDisk {
        self.segments.lock().clone()
    }

    pub fn cut_power(&self) {
        *self.segments.lock() = self.segments().crash();
    }

    pub fn is_dead(&self) -> bool {
        self.faults.lock().is_dead
    }

    fn stored_bytes(&self) -> u64 {
        self.segments().occupied_bytes() + self.database_bytes.load(Relaxed)
    }

    /// Returns the bytes of the chunks, the metadata, the incoming snapshots and the ballast.
    pub fn used_bytes(&self) -> u64 {
        let spools = std::fs::read_dir(self.path.join("meta/incoming")).into_iter().flatten().flatten();
        let files = spools.map(|spool| spool.path()).chain([self.path.join("ballast")]);
        self.stored_bytes() + files.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum::<u64>()
    }

    pub fn file_system(&self) -> io::Result<(u64, FileSystemCapacity)> {
        let faults = *self.faults.lock();
        let free_bytes = faults.free_bytes.unwrap_or_else(|| match faults.capacity_bytes {
            Some(capacity) => capacity.saturating_sub(self.used_bytes()),
            None if ARE_NEARLY_FULL.load(Relaxed) => NEARLY_FULL_FREE_BYTES - self.stored_bytes(),
            None => CAPACITY_BYTES - self.stored_bytes(),
        });
        let capacity_bytes = faults.capacity_bytes.unwrap_or(CAPACITY_BYTES);
        Ok((self.number as u64, FileSystemCapacity { capacity_bytes, free_bytes, free_inodes: None }))
    }

    /// Blocks the calling thread while the disk transfers `len` bytes.
    pub fn simulate_access(&self, len: usize) -> io::Result<()> {
        let faults = *self.faults.lock();
        let time = faults.slow_speed.unwrap_or(self.speed).reserve_transfer(len, &mut self.busy_until.lock());
        runtime::block_on(scheduler::sleep_exactly(time + faults.hung_until.saturating_sub(scheduler::now())));
        if self.is_dead() { Err(io::Error::from_raw_os_error(libc::EIO)) } else { Ok(()) }
    }
}

struct ObservedSegmentDir(&'static HostDisk);

impl ObservedSegmentDir {
    fn wrap_file(&self, number: u64, file: io::Result<Arc<dyn SegmentFile>>) -> io::Result<Arc<dyn SegmentFile>> {
        Ok(Arc::new(ObservedSegmentFile { disk: self.0, number, file: file? }))
    }
}

impl SegmentDir for ObservedSegmentDir {
    fn list(&self) -> io::Result<Vec<u64>> {
        self.0.simulate_access(0)?;
        self.0.segments().list()
    }

    fn create(&self, number: u64) -> io::Result<Arc<dyn SegmentFile>> {
        self.wrap_file(number, self.0.segments().create(number))
    }

    fn open(&self, number: u64) -> io::Result<Arc<dyn SegmentFile>> {
        self.wrap_file(number, self.0.segments().open(number))
    }

    fn open_direct(&self, number: u64) -> io::Result<Arc<dyn SegmentFile>> {
        self.wrap_file(number, self.0.segments().open_direct(number))
    }

    fn remove(&self, number: u64) -> io::Result<()> {
        self.0
            .segments()
            .remove(number)
            .map(|()| SEGMENT_OBSERVER.wait()(self.0, number, SegmentChange::Erase(0..u64::MAX)))
    }

    fn sync(&self) -> io::Result<()> {
        self.0.simulate_access(0)?;
        self.0.segments().sync()
    }

    fn space(&self) -> io::Result<FileSystemSpace> {
        let (_, file_system) = self.0.file_system()?;
        Ok(FileSystemSpace { capacity: file_system.capacity_bytes, free: file_system.free_bytes })
    }
}

struct ObservedSegmentFile {
    disk: &'static HostDisk,
    number: u64,
    file: Arc<dyn SegmentFile>,
}

impl ObservedSegmentFile {
    fn notify_observer(&self, change: SegmentChange<'_>) {
        SEGMENT_OBSERVER.wait()(self.disk, self.number, change);
    }
}

impl SegmentFile for ObservedSegmentFile {
    fn end(&self) -> io::Result<u64> {
        self.file.end()
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.disk.simulate_access(buffer.len())?;
        self.file.read_at(buffer, offset)
    }

    fn write_at(&self, pieces: &mut [IoSlice<'_>], offset: u64) -> io::Result<()> {
        let bytes = pieces.iter().map(|piece| &**piece).collect::<Vec<_>>().concat();
        self.disk.simulate_access(bytes.len())?;
        self.file.write_at(pieces, offset).map(|()| self.notify_observer(SegmentChange::Write(offset, &bytes)))
    }

    fn sync(&self) -> io::Result<()> {
        self.disk.simulate_access(0)?;
        self.file.sync().map(|()| self.notify_observer(SegmentChange::Sync))
    }

    fn allocate(&self, offset: u64, len: u64) -> io::Result<()> {
        self.file.allocate(offset, len)
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        self.file.truncate(len).map(|()| self.notify_observer(SegmentChange::Erase(len..u64::MAX)))
    }

    fn punch(&self, offset: u64, len: u64) -> io::Result<()> {
        self.file.punch(offset, len).map(|()| self.notify_observer(SegmentChange::Erase(offset..offset + len)))
    }

    fn next_data(&self, offset: u64) -> io::Result<Option<u64>> {
        self.file.next_data(offset)
    }

    fn next_hole(&self, offset: u64) -> Option<u64> {
        self.file.next_hole(offset)
    }
}
