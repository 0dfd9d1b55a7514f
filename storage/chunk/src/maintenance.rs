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
use crate::file::{SegmentFile, Space, segment_name};
use crate::format::FIRST_RECORD;
use crate::holes;
use crate::index::{Changes, Freed, Location};
use crate::scan::{read_segment_header, scan};
use crate::segments::Loss;
use crate::shared::Shared;

/// How often free space is refreshed: normally, and on a disk that is far from full.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(200);
const SPACE_CHECK_INTERVAL_FAR_FROM_FULL: Duration = Duration::from_secs(1);
/// How often a checkpoint is written during writes. Startup reads and verifies every chunk written after the last
/// checkpoint.
const CHECKPOINT: Duration = Duration::from_secs(2);
/// How many unused segment records are punched out per index write.
const BATCH: usize = 256;
/// How many segment files are checked for deletion or truncation per [`CHECKPOINT`] interval. At this rate, 10 TiB of
/// segments take less than three minutes.
const CHECKS: usize = 128;

/// Runs the maintenance loop until the stop signal. `untested` is the store's directory if [`test_holes`] is still due.
pub fn run(shared: &Shared, mut untested: Option<PathBuf>) {
    let mut checkpoint = *shared.committed.lock();
    let mut noted = Instant::now();
    // Reclaim the space that the previous process left pending.
    let mut reap_now = true;
    let mut next_check = 0;
    let mut upkeep = || {
        check_disk(shared);
        if noted.elapsed() >= CHECKPOINT {
            noted = Instant::now();
            untested.take_if(|root| shared.room.above_reserve() > 0 && test_holes(shared, root));
            next_check = check_segments(shared, next_check, CHECKS);
            if let Err(error) = note_checkpoint(shared, &mut checkpoint) {
                shared.fail_index("failed to checkpoint the chunk index", error.database_error_kind(), &error);
            }
        }
    };
    loop {
        let first = std::mem::take(&mut reap_now);
        let every =
            if shared.room.is_far_from_full() { SPACE_CHECK_INTERVAL_FAR_FROM_FULL } else { SPACE_CHECK_INTERVAL };
        supervisor::idle();
        let rung = shared.bell.wait(if first { Duration::ZERO } else { every });
        supervisor::working();
        if rung.stop {
            return;
        }
        if shared.has_failed() {
            continue;
        }
        if (rung.reap || first)
            && let Err(error) = reap_with(shared, &mut upkeep)
        {
            tracing::warn!(disk = %shared.options.label, %error, "failed to reclaim the space of deleted chunks");
        }
        upkeep();
    }
}

/// Records whether holes take effect in `directory`. Returns `false` if the test could not run, as on a full disk.
pub fn test_holes(shared: &Shared, directory: &Path) -> bool {
    let result = holes::can_punch(directory);
    if result == Some(false) {
        shared.note_no_holes();
    }
    result.is_some()
}

/// Checks the files of the active segment and of up to `limit` segments from `from` on. Returns the segment number at
/// which the next call continues.
pub fn check_segments(shared: &Shared, from: u64, limit: usize) -> u64 {
    let (active, numbers) = shared.segments.to_check(from, limit);
    numbers.iter().chain(&active).for_each(|number| check_segment(shared, *number));
    numbers.last().filter(|_| numbers.len() == limit).map_or(0, |last| last.saturating_add(1))
}

/// Checks that a segment's file still exists at its full length, and logs an error if it was newly deleted or
/// truncated.
pub fn check_segment(shared: &Shared, number: u64) {
    // Ignore errors: they concern the whole disk, which `check_disk` and the node's I/O probe monitor.
    let Ok(Some(loss)) = shared.segments.check(number) else { return };
    shared.metrics.corrupt.increment(1);
    tracing::error!(
        disk = %shared.options.label, file = segment_name(number), truncated = loss == Loss::Truncated,
        chunks = shared.segments.live(number).chunks,
        "a segment file was deleted or truncated; its chunks will be repaired from their other copies"
    );
}

/// Writes a checkpoint (where crash recovery starts) if more chunks were indexed since the checkpoint `last`.
pub fn note_checkpoint(shared: &Shared, last: &mut Location) -> Result<(), ChunkError> {
    let position = *shared.committed.lock();
    if position != *last {
        shared.index.set_checkpoint(position)?;
        *last = position;
    }
    Ok(())
}

/// Refreshes the free space and publishes metrics. Marks the disk as failed if its directory is gone (unplugged or
/// moved), because writes to files that are still open would succeed and then be lost.
pub fn check_disk(shared: &Shared) {
    match shared.segments.dir().space() {
        Ok(space) => {
            let free = shared.options.ballast.as_ref().map_or(space.free, |ballast| ballast.keep(space.free));
            shared.room.set(Space { free, ..space });
        }
        Err(error) => shared.fail("failed to access the segment directory", &error),
    }
    let (space, total) = (shared.room.now(), shared.segments.total());
    shared.metrics.capacity_bytes.set(space.capacity as f64);
    shared.metrics.free_bytes.set(space.free as f64);
    shared.metrics.chunks.set(total.chunks as f64);
    shared.metrics.bytes.set(total.bytes as f64);
    shared.metrics.segments.set(shared.segments.len() as f64);
}

#[cfg(test)]
pub fn reap(shared: &Shared) -> Result<(), ChunkError> {
    reap_with(shared, &mut || ())
}

/// Removes empty segments, and punches holes over the records of deleted or replaced chunks. After a mass deletion that
/// takes hours, so it calls `upkeep` after each segment and batch, and leaves the rest if the store is closing.
pub fn reap_with(shared: &Shared, upkeep: &mut dyn FnMut()) -> Result<(), ChunkError> {
    let mut proceed = || {
        upkeep();
        !shared.bell.is_stopped() && !shared.has_failed()
    };
    for number in shared.segments.empty() {
        supervisor::working();
        if let Err(error) = remove_segment(shared, number) {
            tracing::warn!(disk = %shared.options.label, segment = number, %error, "failed to remove an empty segment");
        }
        if !proceed() {
            return Ok(());
        }
    }
    let mut from = Location::default();
    loop {
        let freed = shared.index.freed(from, BATCH)?;
        let Some(last) = freed.last() else { return Ok(()) };
        from = Location { segment: last.location.segment, offset: last.location.offset + 1 };
        let mut changes = Changes::default();
        let mut punched = BTreeSet::new();
        for freed in &freed {
            supervisor::working();
            match reclaim_record(shared, freed)? {
                Reclaimed::Punched => drop(punched.insert(freed.location.segment)),
                Reclaimed::Already => {}
                Reclaimed::Failed => continue,
            }
            changes.forget_freed(freed.location);
        }
        // Sync the holes first: a crash that undid a hole after its entry was deleted would leak the space.
        for segment in punched {
            supervisor::working();
            sync_holes(shared, segment)?;
        }
        // Not synced: entries that a crash restores are simply punched again.
        shared.index.write(changes, false)?;
        if !proceed() {
            return Ok(());
        }
    }
}

/// Fsyncs a segment to make its punched holes durable. An fsync error marks the disk as failed.
pub fn sync_holes(shared: &Shared, segment: u64) -> Result<(), ChunkError> {
    // Use a new handle: each handle reports a write error once, and the committer's handle must still see it.
    let synced = shared.segments.dir().open(segment).and_then(|file| file.sync());
    match synced {
        // The whole segment is gone already.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) if descriptors::is_exhaustion(&error) => Err(ChunkError::io("failed to open a segment")(error)),
        Err(error) => {
            shared.fail("failed to fsync a segment", &error);
            Err(ChunkError::io("failed to fsync a segment")(error))
        }
        Ok(()) => Ok(()),
    }
}

/// The result of trying to return the disk space of a deleted or replaced chunk to the file system.
enum Reclaimed {
    Punched,
    Already,
    Failed,
}

/// Returns the disk space of one unused segment record to the file system, by punching a hole over it.
fn reclaim_record(shared: &Shared, freed: &Freed) -> Result<Reclaimed, ChunkError> {
    if shared.index.get(&freed.id)?.is_some_and(|entry| entry.location == freed.location) {
        // This should be impossible. If it happens, keep the chunk and leak the space.
        tracing::error!(chunk = %freed.id, "an indexed chunk was queued for hole punching; keeping the chunk");
        return Ok(Reclaimed::Already);
    }
    let punched = shared.segments.file(freed.location.segment);
    match punched.and_then(|file| file.punch(freed.location.offset, freed.len)) {
        Ok(()) => Ok(Reclaimed::Punched),
        // The whole segment is gone already.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Reclaimed::Already),
        // Without hole punching, the space is freed when the whole segment is removed.
        Err(error) if error.kind() == io::ErrorKind::Unsupported => {
            shared.note_no_holes();
            Ok(Reclaimed::Already)
        }
        Err(error) => {
            tracing::warn!(chunk = %freed.id, %error, "failed to punch a hole for a deleted chunk");
            Ok(Reclaimed::Failed)
        }
    }
}

/// Removes a segment that takes no more writes and counts no indexed chunks, after verifying that it is unused.
fn remove_segment(shared: &Shared, number: u64) -> Result<(), ChunkError> {
    if shared.segments.is_missing(number) {
        return forget(shared, number);
    }
    let file = match shared.segments.file(number) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return forget(shared, number),
        Err(error) => return Err(ChunkError::io("failed to open an empty segment")(error)),
    };
    if !is_unused(shared, number, &*file)? {
        return Ok(());
    }
    match shared.segments.dir().remove(number) {
        Ok(()) => {
            tracing::debug!(disk = %shared.options.label, segment = number, "an empty segment was removed");
            if !shared.can_punch.load(Ordering::Relaxed) {
                shared.removed_bytes.fetch_add(file.end().unwrap_or(0), Ordering::Relaxed);
            }
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(ChunkError::io("failed to remove an empty segment")(error)),
    }
    forget(shared, number)
}

fn forget(shared: &Shared, number: u64) -> Result<(), ChunkError> {
    let mut changes = Changes::default();
    changes.forget_segment(number);
    shared.index.write(changes, false)?;
    shared.segments.forget(number);
    Ok(())
}

/// Scans the segment to confirm that none of its records is indexed, which is cheap once all are punched out. A segment
/// with a damaged header, or with records that recovery failed to read, counts as used while it holds any data.
fn is_unused(shared: &Shared, number: u64, file: &dyn SegmentFile) -> Result<bool, ChunkError> {
    let data = file.next_data(FIRST_RECORD).map_err(ChunkError::io("failed to seek to data in a segment"))?;
    if data.is_none() {
        return Ok(true);
    }
    if shared.index.unread(number)?.is_some() {
        return Ok(false);
    }
    let header = read_segment_header(file).map_err(ChunkError::io("failed to read a segment header"))?;
    let Some(header) = header else { return Ok(false) };
    let mut used = false;
    let is_whole = scan(file, &header.salt, FIRST_RECORD, |offset, record| {
        let location = Location { segment: number, offset };
        used |= shared.index.get(&record.id)?.is_some_and(|entry| entry.location == location);
        Ok(())
    })?;
    if used {
        tracing::error!(segment = number, "a segment counted as empty still holds live chunks; keeping it");
    }
    Ok(is_whole && !used)
}
