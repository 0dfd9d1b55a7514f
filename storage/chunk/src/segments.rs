//! Tracks a disk's segments: their open files, their live chunk counts, and deleted or truncated files.
//!
//! A segment file that is found deleted or truncated receives no more records, and its chunks are queued for repair.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::Arc;

use cairn_storage_base::descriptors;
use cairn_storage_base::types::ChunkId;
use parking_lot::Mutex;

use crate::damage::{CopyDamage, CorruptCopies, LostSegments, all_blocks_mask, truncated_blocks_mask};
use crate::file::{SegmentDir, SegmentFile};
use crate::index::{ChunkIndexEntry, LiveTotals};

/// An open segment has one descriptor for buffered I/O and one for direct I/O.
const DESCRIPTORS_PER_SEGMENT: usize = 2;

pub struct SegmentTable {
    dir: Arc<dyn SegmentDir>,
    /// Runtime workers take this lock, so files are closed only after its release: closing may wait for the disk.
    state: Mutex<SegmentTableState>,
    pub corrupt: CorruptCopies,
    pub lost: LostSegments,
}

#[derive(Default)]
struct SegmentTableState {
    /// Every segment that has a file or indexed chunks.
    segments: BTreeMap<u64, SegmentState>,
    /// The segment being appended to; all others are closed.
    active: Option<u64>,
    live_total: LiveTotals,
    open_files: HashMap<u64, CachedSegmentFile>,
    lru_clock: u64,
}

struct CachedSegmentFile {
    file: Arc<dyn SegmentFile>,
    /// The value of `lru_clock` at the last use.
    last_used: u64,
}

impl SegmentTableState {
    /// Returns an open file, and marks it as the most recently used.
    fn get_and_touch_open_file(&mut self, number: u64) -> Option<Arc<dyn SegmentFile>> {
        self.lru_clock += 1;
        let cached = self.open_files.get_mut(&number)?;
        cached.last_used = self.lru_clock;
        Some(cached.file.clone())
    }
}

#[derive(Default, Clone, Copy)]
struct SegmentState {
    live: LiveTotals,
    /// The number of records that are being written and are not yet indexed.
    pending_records: u64,
    /// The length of the segment's file when it was last written or checked.
    len: Option<u64>,
    /// Whether the segment's file was absent at the last check.
    is_missing: bool,
    /// Whether the segment was found damaged while active. If so, it takes no more records and `len` stops growing,
    /// because a write in flight may extend a truncated file with zeros.
    is_retired: bool,
}

/// How a segment's file lost data, as found by [`SegmentTable::detect_and_record_new_loss`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SegmentLoss {
    Deleted,
    Truncated,
}

/// The result of [`SegmentTable::numbers_to_check`].
pub struct SegmentsToCheck {
    pub active: Option<u64>,
    pub numbers: Vec<u64>,
}

impl SegmentTable {
    pub fn new(dir: Arc<dyn SegmentDir>) -> Self {
        Self { dir, state: Mutex::default(), corrupt: CorruptCopies::default(), lost: LostSegments::default() }
    }

    pub fn dir(&self) -> &dyn SegmentDir {
        &*self.dir
    }

    /// Returns the segment's file, opening it if necessary. Fails with `NotFound` if the file is gone.
    pub fn open_file(&self, number: u64) -> io::Result<Arc<dyn SegmentFile>> {
        if let Some(file) = self.state.lock().get_and_touch_open_file(number) {
            return Ok(file);
        }
        let file = self.dir.open(number)?;
        self.cache_file(number, file.clone());
        Ok(file)
    }

    /// Returns the segment's file if it is open. Does not wait for the lock.
    pub fn file_if_open(&self, number: u64) -> Option<Arc<dyn SegmentFile>> {
        self.state.try_lock()?.get_and_touch_open_file(number)
    }

    fn cache_file(&self, number: u64, file: Arc<dyn SegmentFile>) {
        let mut state = self.state.lock();
        let mut evicted = None;
        if state.open_files.len() >= descriptors::installed_limits().per_cache / DESCRIPTORS_PER_SEGMENT {
            let oldest = state.open_files.iter().min_by_key(|(_, cached)| cached.last_used).map(|(number, _)| *number);
            evicted = oldest.and_then(|oldest| state.open_files.remove(&oldest));
        }
        let now = state.lru_clock;
        let replaced = state.open_files.insert(number, CachedSegmentFile { file, last_used: now });
        drop(state);
        drop((evicted, replaced));
    }

    /// Registers a segment. It counts as closed (no longer appended to) unless [`SegmentTable::activate`] is called.
    pub fn register(&self, number: u64) {
        self.state.lock().segments.entry(number).or_default();
    }

    /// Makes this segment the one that is appended to.
    pub fn activate(&self, number: u64, file: Arc<dyn SegmentFile>) {
        self.cache_file(number, file);
        let mut state = self.state.lock();
        state.segments.entry(number).or_default();
        state.active = Some(number);
    }

    /// Drops the cached file handle, so that the next use reopens it. A deleted file stays open for repair to read.
    pub fn close_file(&self, number: u64) {
        let mut state = self.state.lock();
        if !state.segments.get(&number).is_some_and(|segment| segment.is_missing) {
            let file = state.open_files.remove(&number);
            drop(state);
            drop(file);
        }
    }

    /// Records that a segment was written up to `len`.
    pub fn set_written_len(&self, number: u64, len: u64) {
        if let Some(segment) = self.state.lock().segments.get_mut(&number).filter(|segment| !segment.is_retired) {
            segment.len = Some(len);
        }
    }

    /// Returns each segment whose length is known, with that length in bytes.
    pub fn lengths(&self) -> Vec<(u64, u64)> {
        self.state.lock().segments.iter().filter_map(|(number, segment)| Some((*number, segment.len?))).collect()
    }

    /// Stops further records from going to this segment.
    pub fn stop_appending_to(&self, number: u64) {
        let mut state = self.state.lock();
        let is_active = state.active == Some(number);
        if let Some(segment) = state.segments.get_mut(&number) {
            segment.is_retired |= is_active;
        }
    }

    pub fn is_retired(&self, number: u64) -> bool {
        self.state.lock().segments.get(&number).is_some_and(|segment| segment.is_retired)
    }

    pub fn is_missing(&self, number: u64) -> bool {
        self.state.lock().segments.get(&number).is_some_and(|segment| segment.is_missing)
    }

    /// Checks whether the segment's file was deleted or truncated. Returns the kind of loss if it is new and the
    /// segment has indexed or pending records. Blocks the thread.
    pub fn detect_and_record_new_loss(&self, number: u64) -> io::Result<Option<SegmentLoss>> {
        // Read the expected length before examining the file, because the writer may extend the file meanwhile.
        let Some(expected_len) = self.state.lock().segments.get(&number).map(|segment| segment.len) else {
            return Ok(None);
        };
        let actual_len = self.dir.file_len(number)?;
        let mut guard = self.state.lock();
        let state = &mut *guard;
        let is_active = state.active == Some(number);
        let Some(segment) = state.segments.get_mut(&number) else { return Ok(None) };
        let was_missing = std::mem::replace(&mut segment.is_missing, actual_len.is_none());
        let mut stale = None;
        let loss = match actual_len {
            None => (!was_missing).then_some(SegmentLoss::Deleted),
            Some(len) => {
                if was_missing {
                    // The restored file may differ from the one that is still open, so reopen it.
                    stale = state.open_files.remove(&number);
                }
                let is_shorter = expected_len.is_some_and(|expected_len| len < expected_len);
                if is_shorter {
                    segment.len = Some(len);
                } else if !is_active && !segment.is_retired {
                    segment.len = segment.len.max(Some(len));
                }
                is_shorter.then_some(SegmentLoss::Truncated)
            }
        };
        segment.is_retired |= is_active && loss.is_some();
        let loss = loss.filter(|_| segment.live.chunks + segment.pending_records > 0);
        if loss.is_some() {
            self.lost.record_loss(number);
        }
        drop(guard);
        drop(stale);
        Ok(loss)
    }

    /// Returns the segments to check for deletion or truncation: the active one, and up to `limit` segments numbered
    /// `from` or higher.
    pub fn numbers_to_check(&self, from: u64, limit: usize) -> SegmentsToCheck {
        let state = self.state.lock();
        let numbers = state.segments.range(from..).take(limit).map(|(number, _)| *number).collect();
        SegmentsToCheck { active: state.active, numbers }
    }

    /// The known damage of the copy that `entry` describes. Reads nothing.
    pub fn known_damage(&self, id: &ChunkId, entry: &ChunkIndexEntry) -> Option<CopyDamage> {
        let corrupt = self.corrupt.bad_blocks(id, entry.location);
        let number = entry.location.segment;
        let state = self.state.lock();
        let segment = state.segments.get(&number).copied().unwrap_or_default();
        let truncated_mask = match segment.len {
            _ if segment.is_missing && !state.open_files.contains_key(&number) => all_blocks_mask(entry.len),
            Some(len) => truncated_blocks_mask(entry, len),
            None => 0,
        };
        let lost_segment = (segment.is_missing || truncated_mask != 0).then_some(number);
        let damage = CopyDamage { bad_blocks: truncated_mask | corrupt.unwrap_or(0), lost_segment };
        (corrupt.is_some() || lost_segment.is_some()).then_some(damage)
    }

    /// Forgets a segment whose file was removed.
    pub fn unregister(&self, number: u64) {
        let mut state = self.state.lock();
        let file = state.open_files.remove(&number);
        if let Some(segment) = state.segments.remove(&number) {
            state.live_total.chunks -= segment.live.chunks;
            state.live_total.bytes -= segment.live.bytes;
        }
        drop(state);
        drop(file);
    }

    /// Registers a record that is about to be written. The segment counts as in use until the matching
    /// [`SegmentTable::finish_record`].
    pub fn begin_record(&self, number: u64) {
        self.state.lock().segments.entry(number).or_default().pending_records += 1;
    }

    /// Notes that a record registered with [`SegmentTable::begin_record`] was indexed or abandoned.
    pub fn finish_record(&self, number: u64) {
        let mut state = self.state.lock();
        let segment = state.segments.entry(number).or_default();
        segment.pending_records = segment.pending_records.saturating_sub(1);
    }

    pub fn live_totals(&self, number: u64) -> LiveTotals {
        self.state.lock().segments.get(&number).map(|segment| segment.live).unwrap_or_default()
    }

    pub fn set_live_totals(&self, number: u64, live: LiveTotals) {
        let mut state = self.state.lock();
        let before = std::mem::replace(&mut state.segments.entry(number).or_default().live, live);
        state.live_total.chunks = (state.live_total.chunks + live.chunks).saturating_sub(before.chunks);
        state.live_total.bytes = (state.live_total.bytes + live.bytes).saturating_sub(before.bytes);
    }

    /// Returns the number and total size of the indexed chunks in all segments.
    pub fn overall_totals(&self) -> LiveTotals {
        self.state.lock().live_total
    }

    /// Lists the segments that are no longer appended to and have no indexed or pending chunks.
    pub fn empty_segments(&self) -> Vec<u64> {
        let state = self.state.lock();
        let is_empty = |(number, segment): (&u64, &SegmentState)| {
            (segment.live.chunks == 0 && segment.pending_records == 0 && Some(*number) != state.active)
                .then_some(*number)
        };
        state.segments.iter().filter_map(is_empty).collect()
    }

    pub fn len(&self) -> usize {
        self.state.lock().segments.len()
    }
}
