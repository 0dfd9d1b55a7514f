//! Tracks a disk's segments: their open files, their live chunk counts, and deleted or truncated files.
//!
//! A segment file that is found deleted or truncated receives no more records, and its chunks are queued for repair.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::Arc;

use cairn_storage_base::descriptors;
use cairn_storage_base::types::ChunkId;
use parking_lot::Mutex;

use crate::damage::{CorruptCopies, Damage, LostSegments, all_blocks, blocks_beyond};
use crate::file::{SegmentDir, SegmentFile};
use crate::index::{Entry, Live};

/// An open segment has one descriptor for buffered I/O and one for direct I/O.
const DESCRIPTORS_PER_SEGMENT: usize = 2;

pub struct Segments {
    dir: Arc<dyn SegmentDir>,
    /// Runtime workers take this lock, so files are closed only after its release: closing may wait for the disk.
    state: Mutex<State>,
    pub corrupt: CorruptCopies,
    pub lost: LostSegments,
}

#[derive(Default)]
struct State {
    /// Every segment that has a file or indexed chunks.
    known: BTreeMap<u64, Known>,
    /// The segment being appended to; all others are sealed.
    active: Option<u64>,
    total: Live,
    open: HashMap<u64, (Arc<dyn SegmentFile>, u64)>,
    clock: u64,
}

impl State {
    /// Returns an open file, and marks it as the most recently used.
    fn use_file(&mut self, number: u64) -> Option<Arc<dyn SegmentFile>> {
        self.clock += 1;
        let (file, used) = self.open.get_mut(&number)?;
        *used = self.clock;
        Some(file.clone())
    }
}

#[derive(Default, Clone, Copy)]
struct Known {
    live: Live,
    /// The number of records that are being written and are not yet indexed.
    pending: u64,
    /// The length of the segment's file when it was last written or checked.
    len: Option<u64>,
    /// Whether the segment's file was absent at the last check.
    is_missing: bool,
    /// Whether the segment was found damaged while active. If so, it takes no more records and `len` stops growing,
    /// because a write in flight may extend a truncated file with zeros.
    is_retired: bool,
}

/// How a segment's file lost data, as found by [`Segments::check`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    Deleted,
    Truncated,
}

impl Segments {
    pub fn new(dir: Arc<dyn SegmentDir>) -> Self {
        Self { dir, state: Mutex::default(), corrupt: CorruptCopies::default(), lost: LostSegments::default() }
    }

    pub fn dir(&self) -> &dyn SegmentDir {
        &*self.dir
    }

    /// Returns the segment's file, opening it if necessary. Fails with `NotFound` if the file is gone.
    pub fn file(&self, number: u64) -> io::Result<Arc<dyn SegmentFile>> {
        if let Some(file) = self.state.lock().use_file(number) {
            return Ok(file);
        }
        let file = self.dir.open(number)?;
        self.remember(number, file.clone());
        Ok(file)
    }

    /// Returns the segment's file if it is open. Does not wait for the lock.
    pub fn file_if_open(&self, number: u64) -> Option<Arc<dyn SegmentFile>> {
        self.state.try_lock()?.use_file(number)
    }

    fn remember(&self, number: u64, file: Arc<dyn SegmentFile>) {
        let mut state = self.state.lock();
        let mut evicted = None;
        if state.open.len() >= descriptors::budget().per_cache / DESCRIPTORS_PER_SEGMENT {
            let oldest = state.open.iter().min_by_key(|(_, (_, used))| *used).map(|(number, _)| *number);
            evicted = oldest.and_then(|oldest| state.open.remove(&oldest));
        }
        let now = state.clock;
        let replaced = state.open.insert(number, (file, now));
        drop(state);
        drop((evicted, replaced));
    }

    /// Registers a segment. It counts as sealed (no longer appended to) unless [`Segments::activate`] is called.
    pub fn add(&self, number: u64) {
        self.state.lock().known.entry(number).or_default();
    }

    /// Makes this segment the one that is appended to.
    pub fn activate(&self, number: u64, file: Arc<dyn SegmentFile>) {
        self.remember(number, file);
        let mut state = self.state.lock();
        state.known.entry(number).or_default();
        state.active = Some(number);
    }

    /// Drops the cached file handle, so that the next use reopens it. A deleted file stays open for repair to read.
    pub fn close(&self, number: u64) {
        let mut state = self.state.lock();
        if !state.known.get(&number).is_some_and(|known| known.is_missing) {
            let file = state.open.remove(&number);
            drop(state);
            drop(file);
        }
    }

    /// Records that a segment was written up to `len`.
    pub fn grow(&self, number: u64, len: u64) {
        if let Some(known) = self.state.lock().known.get_mut(&number).filter(|known| !known.is_retired) {
            known.len = Some(len);
        }
    }

    /// Returns each segment whose length is known, with that length in bytes.
    pub fn lengths(&self) -> Vec<(u64, u64)> {
        self.state.lock().known.iter().filter_map(|(number, known)| Some((*number, known.len?))).collect()
    }

    /// Stops further records from going to this segment.
    pub fn retire(&self, number: u64) {
        let mut state = self.state.lock();
        let is_active = state.active == Some(number);
        if let Some(known) = state.known.get_mut(&number) {
            known.is_retired |= is_active;
        }
    }

    pub fn is_retired(&self, number: u64) -> bool {
        self.state.lock().known.get(&number).is_some_and(|known| known.is_retired)
    }

    pub fn is_missing(&self, number: u64) -> bool {
        self.state.lock().known.get(&number).is_some_and(|known| known.is_missing)
    }

    /// Checks whether the segment's file was deleted or truncated. Returns the kind of loss if it is new and the
    /// segment has indexed or pending records. Blocks the thread.
    pub fn check(&self, number: u64) -> io::Result<Option<Loss>> {
        // Read the expected length before examining the file, because the writer may extend the file meanwhile.
        let Some(expected) = self.state.lock().known.get(&number).map(|known| known.len) else { return Ok(None) };
        let found = self.dir.file_len(number)?;
        let mut guard = self.state.lock();
        let state = &mut *guard;
        let is_active = state.active == Some(number);
        let Some(known) = state.known.get_mut(&number) else { return Ok(None) };
        let was_missing = std::mem::replace(&mut known.is_missing, found.is_none());
        let mut stale = None;
        let loss = match found {
            None => (!was_missing).then_some(Loss::Deleted),
            Some(len) => {
                if was_missing {
                    // The restored file may differ from the one that is still open, so reopen it.
                    stale = state.open.remove(&number);
                }
                let is_shorter = expected.is_some_and(|expected| len < expected);
                if is_shorter {
                    known.len = Some(len);
                } else if !is_active && !known.is_retired {
                    known.len = known.len.max(Some(len));
                }
                is_shorter.then_some(Loss::Truncated)
            }
        };
        known.is_retired |= is_active && loss.is_some();
        let loss = loss.filter(|_| known.live.chunks + known.pending > 0);
        if loss.is_some() {
            self.lost.record_loss(number);
        }
        drop(guard);
        drop(stale);
        Ok(loss)
    }

    /// Returns the segments to check for deletion or truncation: the active one, and up to `limit` segments numbered
    /// `from` or higher.
    pub fn to_check(&self, from: u64, limit: usize) -> (Option<u64>, Vec<u64>) {
        let state = self.state.lock();
        (state.active, state.known.range(from..).take(limit).map(|(number, _)| *number).collect())
    }

    /// The known damage of the copy that `entry` describes. Reads nothing.
    pub fn damage(&self, id: &ChunkId, entry: &Entry) -> Option<Damage> {
        let corrupt = self.corrupt.get(id, entry.location);
        let number = entry.location.segment;
        let state = self.state.lock();
        let known = state.known.get(&number).copied().unwrap_or_default();
        let cut = match known.len {
            _ if known.is_missing && !state.open.contains_key(&number) => all_blocks(entry.len),
            Some(len) => blocks_beyond(entry, len),
            None => 0,
        };
        let lost_segment = (known.is_missing || cut != 0).then_some(number);
        let damage = Damage { bad_blocks: cut | corrupt.unwrap_or(0), lost_segment };
        (corrupt.is_some() || lost_segment.is_some()).then_some(damage)
    }

    /// Forgets a segment whose file was removed.
    pub fn forget(&self, number: u64) {
        let mut state = self.state.lock();
        let file = state.open.remove(&number);
        if let Some(known) = state.known.remove(&number) {
            state.total.chunks -= known.live.chunks;
            state.total.bytes -= known.live.bytes;
        }
        drop(state);
        drop(file);
    }

    /// Registers a record that is about to be written. The segment counts as in use until the matching
    /// [`Segments::end`].
    pub fn begin(&self, number: u64) {
        self.state.lock().known.entry(number).or_default().pending += 1;
    }

    /// Notes that a record registered with [`Segments::begin`] was indexed or abandoned.
    pub fn end(&self, number: u64) {
        let mut state = self.state.lock();
        let known = state.known.entry(number).or_default();
        known.pending = known.pending.saturating_sub(1);
    }

    pub fn live(&self, number: u64) -> Live {
        self.state.lock().known.get(&number).map(|known| known.live).unwrap_or_default()
    }

    pub fn set_live(&self, number: u64, live: Live) {
        let mut state = self.state.lock();
        let before = std::mem::replace(&mut state.known.entry(number).or_default().live, live);
        state.total.chunks = (state.total.chunks + live.chunks).saturating_sub(before.chunks);
        state.total.bytes = (state.total.bytes + live.bytes).saturating_sub(before.bytes);
    }

    /// Returns the number and total size of the indexed chunks in all segments.
    pub fn total(&self) -> Live {
        self.state.lock().total
    }

    /// Lists the segments that are no longer appended to and have no indexed or pending chunks.
    pub fn empty(&self) -> Vec<u64> {
        let state = self.state.lock();
        let is_empty = |(number, known): (&u64, &Known)| {
            (known.live.chunks == 0 && known.pending == 0 && Some(*number) != state.active).then_some(*number)
        };
        state.known.iter().filter_map(is_empty).collect()
    }

    pub fn len(&self) -> usize {
        self.state.lock().known.len()
    }
}
