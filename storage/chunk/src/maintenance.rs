//! The chunk store's maintenance thread. It reclaims space, writes checkpoints, refreshes the free space, and detects
//! deleted or truncated segment files.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use cairn_storage_base::descriptors;
use cairn_storage_base::supervisor;

use crate::error::ChunkError;
use crate::file::{FileSystemSpace, SegmentFile, segment_file_name};
use crate::format::FIRST_RECORD_OFFSET;
use crate::holes;
use crate::index::{FreedRecord, IndexChanges, RecordLocation};
use crate::scan::{read_segment_header, scan_records};
use crate::segments::{SegmentLoss, SegmentsToCheck};
use crate::shared::ChunkStoreState;

/// How often free space is refreshed: normally, and on a disk that is far from full.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(200);
const SPACE_CHECK_INTERVAL_FAR_FROM_FULL: Duration = Duration::from_secs(1);
/// How often a checkpoint is written during writes. Startup reads and verifies every chunk written after the last
/// checkpoint.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(2);
/// How many unused segment records are punched out per index write.
const PUNCH_BATCH_LEN: usize = 256;
/// The most bytes of adjacent records that one call punches out. Appends to the segment wait for that call.
const MAX_HOLE_LEN: u64 = 32 << 20;
/// How long unused records accumulate on a disk that is being written to and is far from full. Pieces are deleted in
/// the order of their hashes, so the neighbors of a record usually follow it, and then share its hole.
const RECLAIM_DELAY: Duration = Duration::from_secs(10);
/// A disk counts as being written to for this long after it has stored a chunk.
const RECENT_WRITE_WINDOW: Duration = Duration::from_secs(1);
/// How many segment files are checked for deletion or truncation per [`CHECKPOINT_INTERVAL`] interval. At this rate, 10 TiB of
/// segments take less than three minutes.
const SEGMENT_CHECKS_PER_INTERVAL: usize = 128;

/// Runs the maintenance loop until the stop signal. `unprobed_dir` is the store's directory if [`probe_and_record_hole_support`] is still due.
pub fn run_maintenance_loop(shared: &ChunkStoreState, mut unprobed_dir: Option<PathBuf>) {
    let mut checkpoint = *shared.committed.lock();
    let mut last_checkpoint_at = Instant::now();
    // Reclaim the space that the previous process left pending.
    let mut reclaim_now = true;
    let mut schedule = ReclaimSchedule::new(checkpoint);
    let mut next_check = 0;
    let mut upkeep = || {
        refresh_space_or_fail_disk(shared);
        if last_checkpoint_at.elapsed() >= CHECKPOINT_INTERVAL {
            last_checkpoint_at = Instant::now();
            unprobed_dir.take_if(|root| {
                shared.free_space.bytes_above_reserve() > 0 && probe_and_record_hole_support(shared, root)
            });
            next_check = detect_lost_segment_files(shared, next_check, SEGMENT_CHECKS_PER_INTERVAL);
            if let Err(error) = write_checkpoint_if_advanced(shared, &mut checkpoint) {
                shared.fail_disk_for_index_error(
                    "failed to checkpoint the chunk index",
                    error.database_error_kind(),
                    &error,
                );
            }
        }
    };
    loop {
        let is_first_pass = std::mem::take(&mut reclaim_now);
        let interval = if shared.free_space.is_far_from_full() {
            SPACE_CHECK_INTERVAL_FAR_FROM_FULL
        } else {
            SPACE_CHECK_INTERVAL
        };
        supervisor::mark_thread_idle();
        let reasons = shared.maintenance.wait(if is_first_pass { Duration::ZERO } else { interval });
        supervisor::mark_thread_busy();
        if reasons.stop {
            return;
        }
        if shared.has_failed() {
            continue;
        }
        schedule.record(reasons.reclaim, *shared.committed.lock(), Instant::now());
        let may_wait = shared.free_space.is_far_from_full() && !reasons.is_urgent;
        if (schedule.take_if_due(may_wait, Instant::now()) || is_first_pass)
            && let Err(error) = reclaim_space_with(shared, &mut upkeep)
        {
            tracing::warn!(disk = %shared.options.label, %error, "failed to reclaim the space of deleted chunks");
        }
        upkeep();
    }
}

/// Decides when to reclaim the space of unused records; see [`RECLAIM_DELAY`]. Pure.
struct ReclaimSchedule {
    requested_at: Option<Instant>,
    write_position: RecordLocation,
    written_at: Option<Instant>,
}

impl ReclaimSchedule {
    fn new(write_position: RecordLocation) -> Self {
        Self { requested_at: None, write_position, written_at: None }
    }

    fn record(&mut self, has_freed_records: bool, write_position: RecordLocation, now: Instant) {
        if has_freed_records {
            self.requested_at.get_or_insert(now);
        }
        if std::mem::replace(&mut self.write_position, write_position) != write_position {
            self.written_at = Some(now);
        }
    }

    /// Returns whether to reclaim now, which settles all requests so far.
    fn take_if_due(&mut self, may_wait: bool, now: Instant) -> bool {
        let is_busy = self.written_at.is_some_and(|at| now - at < RECENT_WRITE_WINDOW);
        self.requested_at.take_if(|at| !(may_wait && is_busy) || now - *at >= RECLAIM_DELAY).is_some()
    }
}

/// Records whether holes take effect in `directory`. Returns `false` if the test could not run, as on a full disk.
pub fn probe_and_record_hole_support(shared: &ChunkStoreState, directory: &Path) -> bool {
    let result = holes::test_hole_punching_with_file(directory);
    if result == Some(false) {
        shared.disable_hole_punching();
    }
    result.is_some()
}

/// Checks the files of the active segment and of up to `limit` segments from `from` on. Returns the segment number at
/// which the next call continues.
pub fn detect_lost_segment_files(shared: &ChunkStoreState, from: u64, limit: usize) -> u64 {
    let SegmentsToCheck { active, numbers } = shared.segments.numbers_to_check(from, limit);
    numbers.iter().chain(&active).for_each(|number| detect_and_record_segment_loss(shared, *number));
    numbers.last().filter(|_| numbers.len() == limit).map_or(0, |last| last.saturating_add(1))
}

/// Checks that a segment's file still exists at its full length, and logs an error if it was newly deleted or
/// truncated.
pub fn detect_and_record_segment_loss(shared: &ChunkStoreState, number: u64) {
    // Ignore errors: they concern the whole disk, which `refresh_space_or_fail_disk` and the node's I/O probe monitor.
    let Ok(Some(loss)) = shared.segments.detect_and_record_new_loss(number) else { return };
    shared.metrics.corrupt.increment(1);
    tracing::error!(
        disk = %shared.options.label, file = segment_file_name(number), truncated = loss == SegmentLoss::Truncated,
        chunks = shared.segments.live_totals(number).chunks,
        "a segment file was deleted or truncated; its chunks will be repaired from their other copies"
    );
}

/// Writes a checkpoint (where crash recovery starts) if more chunks were indexed since the checkpoint `last`.
pub fn write_checkpoint_if_advanced(shared: &ChunkStoreState, last: &mut RecordLocation) -> Result<(), ChunkError> {
    let position = *shared.committed.lock();
    if position != *last {
        shared.index.set_checkpoint(position)?;
        *last = position;
    }
    Ok(())
}

/// Refreshes the free space and publishes metrics. Marks the disk as failed if its directory is gone (unplugged or
/// moved), because writes to files that are still open would succeed and then be lost.
pub fn refresh_space_or_fail_disk(shared: &ChunkStoreState) {
    match shared.segments.dir().space() {
        Ok(space) => {
            let free = shared
                .options
                .ballast
                .as_ref()
                .map_or(space.free, |ballast| ballast.resize_and_get_usable_space(space.free));
            shared.free_space.set(FileSystemSpace { free, ..space });
        }
        Err(error) => shared.mark_failed("failed to access the segment directory", &error),
    }
    let space = shared.free_space.current();
    let total = shared.segments.overall_totals();
    shared.metrics.capacity_bytes.set(space.capacity as f64);
    shared.metrics.free_bytes.set(space.free as f64);
    shared.metrics.chunks.set(total.chunks as f64);
    shared.metrics.bytes.set(total.bytes as f64);
    shared.metrics.segments.set(shared.segments.len() as f64);
}

#[cfg(test)]
pub fn reclaim_space(shared: &ChunkStoreState) -> Result<(), ChunkError> {
    reclaim_space_with(shared, &mut || ())
}

/// Removes empty segments, and punches holes over the records of deleted or replaced chunks. After a mass deletion that
/// takes hours, so it calls `upkeep` after each segment and batch, and leaves the rest if the store is closing.
pub fn reclaim_space_with(shared: &ChunkStoreState, upkeep: &mut dyn FnMut()) -> Result<(), ChunkError> {
    let mut should_continue = || {
        upkeep();
        !shared.maintenance.is_stopped() && !shared.has_failed()
    };
    for number in shared.segments.empty_segments() {
        supervisor::mark_thread_busy();
        if let Err(error) = remove_segment_if_unused(shared, number) {
            tracing::warn!(disk = %shared.options.label, segment = number, %error, "failed to remove an empty segment");
        }
        if !should_continue() {
            return Ok(());
        }
    }
    let mut from = RecordLocation::default();
    loop {
        let freed = shared.index.list_awaiting_hole_punch(from, PUNCH_BATCH_LEN)?;
        let Some(last) = freed.last() else { return Ok(()) };
        from = RecordLocation { segment: last.location.segment, offset: last.location.offset + 1 };
        let mut changes = IndexChanges::default();
        let mut punched = BTreeSet::new();
        let mut unused = Vec::with_capacity(freed.len());
        for record in &freed {
            supervisor::mark_thread_busy();
            if shared.index.get(&record.id)?.is_some_and(|entry| entry.location == record.location) {
                // This should be impossible. If it happens, keep the chunk and leak the space.
                tracing::error!(
                    chunk = %record.id,
                    "the space of a stored chunk was about to be freed; keeping the chunk; report this as a bug"
                );
                changes.dequeue_hole_punch(record.location);
            } else {
                unused.push(*record);
            }
        }
        for hole in merge_adjacent_records(&unused) {
            supervisor::mark_thread_busy();
            match punch_hole(shared, &hole) {
                ReclaimOutcome::Punched => drop(punched.insert(hole.start.segment)),
                ReclaimOutcome::NothingToDo => {}
                ReclaimOutcome::Failed => continue,
            }
            hole.records.into_iter().for_each(|location| changes.dequeue_hole_punch(location));
        }
        // Sync the holes first: a crash that undid a hole after its entry was deleted would leak the space.
        for segment in punched {
            supervisor::mark_thread_busy();
            sync_segment_or_fail_disk(shared, segment)?;
        }
        // Not synced: entries that a crash restores are simply punched again.
        shared.index.write(changes, false)?;
        if !should_continue() {
            return Ok(());
        }
    }
}

/// Fsyncs a segment to make its punched holes durable. An fsync error marks the disk as failed.
pub fn sync_segment_or_fail_disk(shared: &ChunkStoreState, segment: u64) -> Result<(), ChunkError> {
    // Use a new handle: each handle reports a write error once, and the committer's handle must still see it.
    let synced = shared.segments.dir().open(segment).and_then(|file| file.sync());
    match synced {
        // The whole segment is gone already.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) if descriptors::is_fd_exhaustion(&error) => {
            Err(ChunkError::io_mapper("failed to open a segment")(error))
        }
        Err(error) => {
            shared.mark_failed("failed to fsync a segment", &error);
            Err(ChunkError::io_mapper("failed to fsync a segment")(error))
        }
        Ok(()) => Ok(()),
    }
}

/// The result of trying to return the disk space of a deleted or replaced chunk to the file system.
enum ReclaimOutcome {
    Punched,
    NothingToDo,
    Failed,
}

/// Adjacent unused records of one segment.
struct PlannedHole {
    start: RecordLocation,
    len: u64,
    records: Vec<RecordLocation>,
}

/// Merges `records`, which are in the order of their locations, into holes of up to [`MAX_HOLE_LEN`] bytes.
fn merge_adjacent_records(records: &[FreedRecord]) -> Vec<PlannedHole> {
    let mut holes: Vec<PlannedHole> = Vec::new();
    for &FreedRecord { location, len, .. } in records {
        let is_extended = |hole: &&mut PlannedHole| {
            hole.start.segment == location.segment
                && hole.start.offset.checked_add(hole.len) == Some(location.offset)
                && hole.len.saturating_add(len) <= MAX_HOLE_LEN
        };
        match holes.last_mut().filter(is_extended) {
            Some(hole) => {
                hole.len += len;
                hole.records.push(location);
            }
            None => holes.push(PlannedHole { start: location, len, records: vec![location] }),
        }
    }
    holes
}

/// Returns the disk space of unused segment records to the file system.
fn punch_hole(shared: &ChunkStoreState, hole: &PlannedHole) -> ReclaimOutcome {
    let RecordLocation { segment, offset } = hole.start;
    match shared.segments.open_file(segment).and_then(|file| file.punch(offset, hole.len)) {
        Ok(()) => ReclaimOutcome::Punched,
        // The whole segment is gone already.
        Err(error) if error.kind() == io::ErrorKind::NotFound => ReclaimOutcome::NothingToDo,
        // Without hole punching, the space is freed when the whole segment is removed.
        Err(error) if error.kind() == io::ErrorKind::Unsupported => {
            shared.disable_hole_punching();
            ReclaimOutcome::NothingToDo
        }
        Err(error) => {
            tracing::warn!(segment, offset, %error, "failed to free the space of a deleted chunk");
            ReclaimOutcome::Failed
        }
    }
}

/// Removes a segment that takes no more writes and counts no indexed chunks, after verifying that it is unused.
fn remove_segment_if_unused(shared: &ChunkStoreState, number: u64) -> Result<(), ChunkError> {
    if shared.segments.is_missing(number) {
        return unregister_segment(shared, number);
    }
    let file = match shared.segments.open_file(number) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return unregister_segment(shared, number),
        Err(error) => return Err(ChunkError::io_mapper("failed to open an empty segment")(error)),
    };
    if !scan_confirms_unused(shared, number, &*file)? {
        return Ok(());
    }
    match shared.segments.dir().remove(number) {
        Ok(()) => {
            tracing::debug!(disk = %shared.options.label, segment = number, "an empty segment was removed");
            if !shared.can_punch_holes.load(Ordering::Relaxed) {
                shared.removed_bytes.fetch_add(file.end().unwrap_or(0), Ordering::Relaxed);
            }
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(ChunkError::io_mapper("failed to remove an empty segment")(error)),
    }
    unregister_segment(shared, number)
}

fn unregister_segment(shared: &ChunkStoreState, number: u64) -> Result<(), ChunkError> {
    let mut changes = IndexChanges::default();
    changes.remove_segment(number);
    shared.index.write(changes, false)?;
    shared.segments.unregister(number);
    Ok(())
}

/// Scans the segment to confirm that none of its records is indexed, which is cheap once all are punched out. A segment
/// with a damaged header, or with records that recovery failed to read, counts as used while it holds any data.
fn scan_confirms_unused(shared: &ChunkStoreState, number: u64, file: &dyn SegmentFile) -> Result<bool, ChunkError> {
    let data =
        file.next_data(FIRST_RECORD_OFFSET).map_err(ChunkError::io_mapper("failed to seek to data in a segment"))?;
    if data.is_none() {
        return Ok(true);
    }
    if shared.index.failed_replay_offset(number)?.is_some() {
        return Ok(false);
    }
    let header = read_segment_header(file).map_err(ChunkError::io_mapper("failed to read a segment header"))?;
    let Some(header) = header else { return Ok(false) };
    let mut is_used = false;
    let is_fully_read = scan_records(file, &header.salt, FIRST_RECORD_OFFSET, |offset, record| {
        let location = RecordLocation { segment: number, offset };
        is_used |= shared.index.get(&record.id)?.is_some_and(|entry| entry.location == location);
        Ok(())
    })?;
    if is_used {
        tracing::error!(segment = number, "a segment counted as empty still holds live chunks; keeping it");
    }
    Ok(is_fully_read && !is_used)
}

#[cfg(test)]
mod tests {
    use cairn_storage_base::types::{ChunkId, GroupId};

    use super::*;

    #[test]
    fn only_adjacent_records_of_one_segment_share_a_hole_of_bounded_length() {
        const MIB: u64 = 1 << 20;
        let freed = [(1, 0, 1), (1, 1, 2), (1, 4, 1), (2, 5, 16), (2, 21, 16), (2, 37, 1)].map(|(segment, at, len)| {
            let location = RecordLocation { segment, offset: at * MIB };
            FreedRecord { location, len: len * MIB, id: ChunkId::from_content(GroupId(1), b"") }
        });
        let describe = |hole: PlannedHole| (hole.start.offset / MIB, hole.len / MIB, hole.records.len());
        let holes: Vec<_> = merge_adjacent_records(&freed).into_iter().map(describe).collect();
        assert_eq!(holes, [(0, 3, 2), (4, 1, 1), (5, 32, 2), (37, 1, 1)]);
    }

    /// Frees records in each of 30 seconds, and returns the seconds in which their space is reclaimed.
    fn reclaim_seconds(is_far_from_full: bool, writes_until: u64) -> Vec<u64> {
        let start = Instant::now();
        let mut schedule = ReclaimSchedule::new(RecordLocation::default());
        let is_due = |second: &u64| {
            let now = start + Duration::from_secs(*second);
            schedule.record(true, RecordLocation { segment: 1, offset: writes_until.min(*second) }, now);
            schedule.take_if_due(is_far_from_full, now)
        };
        (0..30).filter(is_due).collect()
    }

    #[test]
    fn reclaiming_waits_only_while_the_disk_is_written_to_and_far_from_full() {
        assert_eq!(reclaim_seconds(true, 30), [10, 21]);
        assert_eq!(reclaim_seconds(true, 27), [10, 21, 28, 29]);
        assert_eq!(reclaim_seconds(false, 30).len(), 30);
    }
}
