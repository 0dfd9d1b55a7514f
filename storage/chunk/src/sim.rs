//! A simulated disk for tests. It keeps segments in memory and tracks which pages are durable. A crash keeps any subset
//! of the unsynced pages, lengths and names, and only single sectors of some pages. This covers every order and path by
//! which writes can reach a disk.

#![allow(clippy::disallowed_types, reason = "only tests with real threads wait for a condition here")]

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cairn_storage_base::layout::SEGMENT_PAGE_LEN;
use cairn_storage_chunk::{FileSystemSpace, SegmentDir, SegmentFile};
use parking_lot::{Condvar, Mutex};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

const PAGE_LEN: usize = SEGMENT_PAGE_LEN as usize;
/// The unit that a disk writes atomically, in bytes.
const SECTOR_BYTES: usize = 512;
type Pages = BTreeMap<u64, Arc<[u8]>>;

/// Creates a temporary directory, in memory if possible, so that fsyncs are fast.
pub fn tempdir() -> tempfile::TempDir {
    // scripts/test removes this directory, with the files of tests that were killed.
    let memory = std::env::var_os("CAIRN_TEST_MEMORY").unwrap_or_else(|| "/dev/shm".into());
    tempfile::tempdir_in(memory).or_else(|_| tempfile::tempdir()).unwrap()
}

/// How much of an index's log has been synced: the length of each of its files. The rest may be lost.
pub struct SyncedLog {
    index: PathBuf,
    lengths: Mutex<HashMap<PathBuf, u64>>,
}

impl SyncedLog {
    pub fn new(index: &Path) -> Self {
        Self { index: index.to_owned(), lengths: Mutex::default() }
    }

    /// Records a write. With `synced`, the whole current log is durable.
    pub fn record_write(&self, synced: bool) {
        if synced {
            *self.lengths.lock() = log_lengths(&self.index);
        }
    }

    pub fn lengths(&self) -> HashMap<PathBuf, u64> {
        self.lengths.lock().clone()
    }
}

/// The files of an index's log, and their lengths.
pub fn log_lengths(index: &Path) -> HashMap<PathBuf, u64> {
    let files = std::fs::read_dir(index).unwrap().map(|entry| entry.unwrap());
    let logs = files.filter(|entry| entry.path().extension().is_some_and(|extension| extension == "log"));
    // Skip a file that RocksDB has just removed; it is no longer needed.
    logs.filter_map(|entry| Some((entry.path(), entry.metadata().ok()?.len()))).collect()
}

/// An in-memory segment directory with fault injection. Cheap to clone; all clones are the same disk.
#[derive(Clone)]
pub struct SimDisk(Arc<SimDiskShared>);

struct SimDiskShared {
    state: Mutex<SimDiskState>,
    changed: Condvar,
}

struct SimDiskState {
    files: BTreeMap<u64, SimFileState>,
    /// The files whose directory entries are durable.
    durable_names: Vec<u64>,
    /// Removed files whose removal is not durable.
    removed: BTreeMap<u64, SimFileState>,
    /// The number of modifying operations so far.
    changes: u64,
    crash_at: Option<u64>,
    rng: StdRng,
    /// The disk's contents after a crash. Once it is set, all reads and writes fail.
    crash_image: Option<CrashImage>,
    space: FileSystemSpace,
    faults: SimDiskFaults,
    syncs: u64,
    writes: u64,
}

#[derive(Clone, Default)]
struct SimFileState {
    pages: Pages,
    len: u64,
    durable_pages: Pages,
    durable_len: u64,
    /// Pages that cannot be read.
    unreadable_pages: BTreeSet<u64>,
    /// Pages that an fsync failed to write. The kernel considers them clean and may evict them at any time.
    unwritten_pages: BTreeSet<u64>,
}

struct CrashImage {
    files: BTreeMap<u64, SimFileState>,
}

/// Faults to inject.
#[derive(Clone, Default)]
pub struct SimDiskFaults {
    pub write: Option<io::ErrorKind>,
    pub read: Option<io::ErrorKind>,
    pub sync: bool,
    /// The file system cannot punch holes.
    pub no_holes: bool,
    /// An fsync blocks until the disk has received this many writes in total.
    pub sync_after_writes: u64,
}

struct SimFile {
    disk: SimDisk,
    number: u64,
    direct: bool,
}

impl SimDisk {
    pub fn new(seed: u64) -> Self {
        Self::from_files(BTreeMap::new(), StdRng::seed_from_u64(seed))
    }

    fn from_files(files: BTreeMap<u64, SimFileState>, rng: StdRng) -> Self {
        let state = SimDiskState {
            durable_names: files.keys().copied().collect(),
            files,
            removed: BTreeMap::new(),
            changes: 0,
            crash_at: None,
            rng,
            crash_image: None,
            space: FileSystemSpace { capacity: 1 << 40, free: 1 << 40 },
            faults: SimDiskFaults::default(),
            syncs: 0,
            writes: 0,
        };
        Self(Arc::new(SimDiskShared { state: Mutex::new(state), changed: Condvar::new() }))
    }

    /// Schedules a power failure after `changes` more changes. A write that it interrupts is partly applied.
    pub fn crash_after(&self, changes: u64) {
        let mut state = self.0.state.lock();
        state.crash_at = Some(state.changes + changes);
    }

    /// Cuts the power, unless it has already failed, and returns the disk as it is afterwards.
    pub fn crash(&self) -> SimDisk {
        let mut state = self.0.state.lock();
        state.fail_power();
        let rng = StdRng::seed_from_u64(state.rng.random());
        let files = state.crash_image.as_ref().map(|image| image.files.clone()).unwrap_or_default();
        Self::from_files(files, rng)
    }

    pub fn set_faults(&self, faults: SimDiskFaults) {
        self.0.state.lock().faults = faults;
        self.0.changed.notify_all();
    }

    pub fn set_free_bytes(&self, free: u64) {
        self.0.state.lock().space.free = free;
    }

    /// Evicts the pages that the kernel considers clean.
    pub fn drop_pages_lost_by_failed_fsync(&self) {
        self.0.state.lock().files.values_mut().for_each(SimFileState::revert_unwritten_pages);
    }

    /// From now on the page at `offset` cannot be read.
    pub fn make_unreadable(&self, number: u64, offset: u64) {
        self.0.state.lock().file(number).unwrap().unreadable_pages.insert(offset / SEGMENT_PAGE_LEN);
    }

    /// All pages can be read again.
    pub fn clear_read_errors(&self) {
        self.0.state.lock().files.values_mut().for_each(|file| file.unreadable_pages.clear());
    }

    /// Returns the number of file fsyncs so far.
    pub fn sync_count(&self) -> u64 {
        self.0.state.lock().syncs
    }

    pub fn write_count(&self) -> u64 {
        self.0.state.lock().writes
    }

    /// The bytes that the segments take up.
    pub fn occupied_bytes(&self) -> u64 {
        self.0.state.lock().files.values().map(|file| file.pages.len() as u64 * SEGMENT_PAGE_LEN).sum()
    }

    fn modify_unless_power_lost<T>(&self, modify: impl FnOnce(&mut SimDiskState) -> io::Result<T>) -> io::Result<T> {
        let mut state = self.0.state.lock();
        if state.crash_image.is_some() {
            return Err(power_loss_error());
        }
        state.changes += 1;
        if state.crash_at.is_some_and(|at| state.changes > at) {
            state.fail_power();
            return Err(power_loss_error());
        }
        let result = modify(&mut state);
        self.0.changed.notify_all();
        result
    }

    fn read_unless_power_lost<T>(&self, read: impl FnOnce(&SimDiskState) -> io::Result<T>) -> io::Result<T> {
        let state = self.0.state.lock();
        if state.crash_image.is_some() { Err(power_loss_error()) } else { read(&state) }
    }
}

impl SimDiskState {
    fn fail_power(&mut self) {
        if self.crash_image.is_some() {
            return;
        }
        let mut files = BTreeMap::new();
        for (number, file) in &self.files {
            if self.durable_names.contains(number) || self.rng.random() {
                files.insert(*number, file.random_state_after_crash(&mut self.rng));
            }
        }
        for (number, file) in &self.removed {
            if self.durable_names.contains(number) && !files.contains_key(number) && self.rng.random() {
                files.insert(*number, file.random_state_after_crash(&mut self.rng));
            }
        }
        self.crash_image = Some(CrashImage { files });
    }

    fn file(&mut self, number: u64) -> io::Result<&mut SimFileState> {
        // An open file can be used after its name is gone.
        let entry = match self.files.get_mut(&number) {
            Some(file) => Some(file),
            None => self.removed.get_mut(&number),
        };
        entry.ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

impl SimFileState {
    /// Returns a page from memory, or from the disk for a direct read of a page whose fsync failed.
    fn page(&self, number: u64, direct: bool) -> Option<&Arc<[u8]>> {
        let is_lost = direct && self.unwritten_pages.contains(&number);
        if is_lost { self.durable_pages.get(&number) } else { self.pages.get(&number) }
    }

    fn is_dirty(&self, number: u64) -> bool {
        self.pages.get(&number) != self.durable_pages.get(&number)
    }

    /// Simulates a failed fsync: dirty pages are marked clean without being written.
    fn fail_writeback(&mut self) {
        let dirty: Vec<u64> = self.pages.keys().copied().filter(|number| self.is_dirty(*number)).collect();
        self.unwritten_pages.extend(dirty);
    }

    /// Evicts the pages that a failed fsync marked clean without writing them, so that their changes are lost.
    fn revert_unwritten_pages(&mut self) {
        for number in std::mem::take(&mut self.unwritten_pages) {
            match self.durable_pages.get(&number) {
                Some(page) => drop(self.pages.insert(number, page.clone())),
                None => drop(self.pages.remove(&number)),
            }
        }
    }

    fn sync(&mut self) {
        let unwritten_pages = &self.unwritten_pages;
        let is_written = |number: &u64| !unwritten_pages.contains(number);
        self.durable_pages.retain(|number, _| !is_written(number));
        self.durable_pages.extend(
            self.pages.iter().filter(|(number, _)| is_written(number)).map(|(number, page)| (*number, page.clone())),
        );
        self.durable_len = self.len;
    }

    fn random_state_after_crash(&self, rng: &mut StdRng) -> SimFileState {
        let mut pages = Pages::new();
        let survival_rate = *[0.0, 0.5, 0.5, 0.95, 1.0].get(rng.random_range(0..5)).unwrap();
        let all: BTreeSet<u64> = self.pages.keys().chain(self.durable_pages.keys()).copied().collect();
        for number in all {
            let new = self.pages.get(&number);
            let old = self.durable_pages.get(&number);
            let may_be_new = !self.unwritten_pages.contains(&number);
            let chosen = if new == old || (rng.random_bool(survival_rate) && may_be_new) { new } else { old };
            let torn = new
                .filter(|_| new != old && may_be_new && rng.random_bool(survival_rate.min(1.0 - survival_rate) / 4.0));
            let page = torn.map(|new| tear_page(new, old, rng)).or_else(|| chosen.cloned());
            page.and_then(|page| pages.insert(number, page));
        }
        let len = if rng.random() { self.len } else { self.durable_len };
        pages.retain(|number, _| number * SEGMENT_PAGE_LEN < len);
        let unreadable_pages = self.unreadable_pages.clone();
        let unwritten_pages = BTreeSet::new();
        SimFileState { durable_pages: pages.clone(), pages, len, durable_len: len, unreadable_pages, unwritten_pages }
    }
}

/// Returns a torn page: each sector has either its new or its old contents.
fn tear_page(new: &[u8], old: Option<&Arc<[u8]>>, rng: &mut StdRng) -> Arc<[u8]> {
    let mut torn = old.map_or_else(|| vec![0; PAGE_LEN], |old| old.to_vec());
    for (torn, new) in torn.chunks_mut(SECTOR_BYTES).zip(new.chunks(SECTOR_BYTES)) {
        if rng.random() {
            torn.copy_from_slice(new);
        }
    }
    torn.into()
}

impl SegmentDir for SimDisk {
    fn list(&self) -> io::Result<Vec<u64>> {
        self.read_unless_power_lost(|state| Ok(state.files.keys().copied().collect()))
    }

    fn create(&self, number: u64) -> io::Result<Arc<dyn SegmentFile>> {
        self.modify_unless_power_lost(|state| {
            if state.files.contains_key(&number) {
                return Err(io::ErrorKind::AlreadyExists.into());
            }
            state.files.insert(number, SimFileState::default());
            Ok(())
        })?;
        Ok(Arc::new(SimFile { disk: self.clone(), number, direct: false }))
    }

    fn open(&self, number: u64) -> io::Result<Arc<dyn SegmentFile>> {
        self.read_unless_power_lost(|state| {
            state.files.get(&number).map(drop).ok_or_else(|| io::ErrorKind::NotFound.into())
        })?;
        Ok(Arc::new(SimFile { disk: self.clone(), number, direct: false }))
    }

    fn open_direct(&self, number: u64) -> io::Result<Arc<dyn SegmentFile>> {
        self.open(number)?;
        Ok(Arc::new(SimFile { disk: self.clone(), number, direct: true }))
    }

    fn remove(&self, number: u64) -> io::Result<()> {
        self.modify_unless_power_lost(|state| {
            let file = state.files.remove(&number).ok_or(io::ErrorKind::NotFound)?;
            state.removed.insert(number, file);
            Ok(())
        })
    }

    fn sync(&self) -> io::Result<()> {
        self.modify_unless_power_lost(|state| {
            state.durable_names = state.files.keys().copied().collect();
            Ok(())
        })
    }

    fn space(&self) -> io::Result<FileSystemSpace> {
        self.read_unless_power_lost(|state| Ok(state.space))
    }
}

impl SegmentFile for SimFile {
    fn end(&self) -> io::Result<u64> {
        let mut state = self.disk.0.state.lock();
        state.file(self.number).map(|file| file.len)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let mut state = self.disk.0.state.lock();
        if state.crash_image.is_some() {
            return Err(power_loss_error());
        }
        if let Some(kind) = state.faults.read {
            return Err(kind.into());
        }
        let file = state.file(self.number)?;
        if offset + buffer.len() as u64 > file.len {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let mut done = 0;
        while done < buffer.len() {
            let at = offset + done as u64;
            let within = (at % SEGMENT_PAGE_LEN) as usize;
            let len = (PAGE_LEN - within).min(buffer.len() - done);
            if file.unreadable_pages.contains(&(at / SEGMENT_PAGE_LEN)) {
                return Err(io::Error::other("a bad sector"));
            }
            match file.page(at / SEGMENT_PAGE_LEN, self.direct) {
                Some(page) => buffer[done..done + len].copy_from_slice(&page[within..within + len]),
                None => buffer[done..done + len].fill(0),
            }
            done += len;
        }
        Ok(())
    }

    fn write_at(&self, pieces: &mut [IoSlice<'_>], offset: u64) -> io::Result<()> {
        let bytes = pieces.iter().map(|piece| &**piece).collect::<Vec<_>>().concat();
        assert_eq!((offset % SEGMENT_PAGE_LEN, bytes.len() % PAGE_LEN), (0, 0), "records are whole pages");
        let write = |state: &mut SimDiskState| {
            let file = state.file(self.number)?;
            for (number, page) in (offset / SEGMENT_PAGE_LEN..).zip(bytes.chunks(PAGE_LEN)) {
                file.pages.insert(number, page.into());
                file.unwritten_pages.remove(&number);
            }
            file.len = file.len.max(offset + bytes.len() as u64);
            Ok(())
        };
        {
            // The write that the crash interrupts leaves unsynced pages like any other.
            let mut state = self.disk.0.state.lock();
            if state.crash_image.is_none() && state.crash_at.is_some_and(|at| state.changes == at) {
                write(&mut state)?;
            }
        }
        self.disk.modify_unless_power_lost(|state| {
            if let Some(kind) = state.faults.write {
                return Err(kind.into());
            }
            state.writes += 1;
            write(state)
        })
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.disk.0.state.lock();
        while state.writes < state.faults.sync_after_writes {
            self.disk.0.changed.wait(&mut state);
        }
        drop(state);
        self.disk.modify_unless_power_lost(|state| {
            state.syncs += 1;
            let fails = state.faults.sync;
            let file = state.file(self.number)?;
            if fails {
                file.fail_writeback();
                return Err(io::Error::other("the disk does not answer"));
            }
            file.sync();
            Ok(())
        })
    }

    fn allocate(&self, _offset: u64, _len: u64) -> io::Result<()> {
        Ok(())
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        self.disk.modify_unless_power_lost(|state| {
            let file = state.file(self.number)?;
            file.len = len;
            file.pages.retain(|number, _| number * SEGMENT_PAGE_LEN < len);
            file.unwritten_pages.retain(|number| number * SEGMENT_PAGE_LEN < len);
            Ok(())
        })
    }

    fn punch(&self, offset: u64, len: u64) -> io::Result<()> {
        self.disk.modify_unless_power_lost(|state| {
            if state.faults.no_holes {
                return Err(io::ErrorKind::Unsupported.into());
            }
            let file = state.file(self.number)?;
            let is_within = |number: u64| (offset..offset + len).contains(&(number * SEGMENT_PAGE_LEN));
            file.pages.retain(|number, _| !is_within(*number));
            file.unwritten_pages.retain(|number| !is_within(*number));
            file.unreadable_pages.retain(|number| !is_within(*number));
            Ok(())
        })
    }

    fn next_hole(&self, offset: u64) -> Option<u64> {
        let mut state = self.disk.0.state.lock();
        let file = state.file(self.number).ok()?;
        let hole = (offset..file.len).step_by(PAGE_LEN).find(|at| !file.pages.contains_key(&(at / SEGMENT_PAGE_LEN)));
        Some(hole.unwrap_or(file.len))
    }

    fn next_data(&self, offset: u64) -> io::Result<Option<u64>> {
        let mut state = self.disk.0.state.lock();
        let file = state.file(self.number)?;
        Ok(file
            .pages
            .range(offset / SEGMENT_PAGE_LEN..)
            .next()
            .map(|(number, _)| (number * SEGMENT_PAGE_LEN).max(offset)))
    }
}

fn power_loss_error() -> io::Error {
    io::Error::other("no power")
}
