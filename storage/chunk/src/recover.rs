//! Crash recovery and index rebuilds: replays segments into the index, from the last checkpoint or from the beginning.
//! Runs before any read or write.
//!
//! Recovery fsyncs each segment first and reads it with direct I/O. A killed process leaves unsynced records in the
//! page cache, and a failed fsync may leave pages that the kernel considers clean. Both read correctly from the cache,
//! but must not be trusted until they are on the disk.
//!
//! A segment that is unreadable at one start is kept, and tried again at the next.

use std::cmp::Ordering;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use cairn_storage_base::durable;
use rustix::fs::FlockOperation;

use crate::ChunkStoreOptions;
use crate::batch::IndexBatch;
use crate::error::ChunkError;
use crate::file::{RealSegmentDir, SegmentDir, SegmentFile, open_segment_dir, segment_file_name};
use crate::format::{FIRST_RECORD_OFFSET, RecordHeader, SegmentHeader, record_len};
use crate::index::{ChunkIndex, ChunkIndexEntry, IndexChanges, RecordLocation};
use crate::scan::{corrupt_block_mask_unless_torn, read_segment_header, scan_records, verify_payload};
use crate::segments::SegmentTable;

/// The format version of the store's directory, as recorded in its `STORE_FORMAT_VERSION` file.
const STORE_FORMAT_VERSION: u32 = 1;
const FORMAT_FILE_PREFIX: &str = "cairn-chunks";
/// The number of index changes that recovery collects for one index write.
const REPLAY_BATCH_LEN: usize = 1000;
/// How many of the newest segments can hold torn records. The writer fsyncs a segment before it begins the next, and
/// stops in the next if that fails. Recovery punches out torn records before any further write.
const UNSYNCED_SEGMENTS: usize = 2;

/// The records whose payloads recovery verifies. It indexes the others from their headers; reads verify them anyway.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PayloadCheck {
    All,
    /// Those in the newest segments, those with a hole or beyond the end of the file, and a chunk's second record.
    PossiblyTorn,
}

/// A summary of what recovery found in the segments.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReplayReport {
    /// The number of segments that were read.
    pub segments: u64,
    /// The number of complete records found; `bytes` is the total size of their chunks.
    pub records: u64,
    pub bytes: u64,
    /// The number of records that were only partly written.
    pub torn: u64,
    /// Segments whose header is damaged or unreadable. Their records can be found only through an existing index.
    pub unreadable_segments: Vec<u64>,
}

/// The locked directory of one chunk store.
pub struct ChunkStoreDir {
    pub root: PathBuf,
    /// The lock file, which grants exclusive use of the store.
    pub lock: File,
}

impl ChunkStoreDir {
    /// Locks a disk's chunk store, creating it if needed. A store with a newer format is left untouched.
    pub fn create_if_missing_and_lock(disk: &Path) -> Result<Self, ChunkError> {
        let root = disk.join("chunks");
        let format = root.join("FORMAT");
        let format_version = match std::fs::read_to_string(&format) {
            Ok(text) => Some(parse_supported_format_version(&root, &text)?),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(ChunkError::io_mapper(format.display().to_string())(error)),
        };
        let io_error = || ChunkError::io_mapper(root.display().to_string());
        if format_version.is_none() {
            // A crash during creation leaves at most empty directories.
            let segments = root.join("segments");
            if segments.is_dir() && !RealSegmentDir(segments).list().map_err(io_error())?.is_empty() {
                return Err(ChunkError::NotAStore { path: root, why: "segments without a FORMAT file" });
            }
        }
        durable::create_dir(&root).map_err(io_error())?;
        let lock = lock_store_dir(&root)?;
        durable::create_dir(&root.join("segments")).map_err(io_error())?;
        if format_version.is_none() {
            let text = format!("{FORMAT_FILE_PREFIX} {STORE_FORMAT_VERSION}\n");
            durable::write_atomic(&format, text.as_bytes(), durable::PRIVATE_MODE).map_err(io_error())?;
        }
        Ok(Self { root, lock })
    }

    pub fn open_segments(&self, options: &ChunkStoreOptions) -> SegmentTable {
        SegmentTable::new(options.segments.clone().unwrap_or_else(|| open_segment_dir(self.root.join("segments"))))
    }
}

/// The path of a segment's file on the disk at `disk`.
pub fn segment_path(disk: &Path, number: u64) -> PathBuf {
    disk.join("chunks/segments").join(segment_file_name(number))
}

fn parse_supported_format_version(root: &Path, text: &str) -> Result<u32, ChunkError> {
    let not_a_store = |why| ChunkError::NotAStore { path: root.to_owned(), why };
    let version = text
        .trim_end()
        .strip_prefix(FORMAT_FILE_PREFIX)
        .ok_or_else(|| not_a_store("the FORMAT file has unknown contents"))?;
    let found: u32 = version.trim_start().parse().map_err(|_| not_a_store("the FORMAT file has no version"))?;
    if found > STORE_FORMAT_VERSION {
        return Err(ChunkError::NewerFormat { path: root.to_owned(), found, known: STORE_FORMAT_VERSION });
    }
    Ok(found)
}

fn lock_store_dir(root: &Path) -> Result<File, ChunkError> {
    let path = root.join("LOCK");
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(false).mode(durable::PRIVATE_MODE);
    let file = options.open(&path).map_err(ChunkError::io_mapper(path.display().to_string()))?;
    match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(file),
        Err(rustix::io::Errno::WOULDBLOCK) => Err(ChunkError::InUse { path: root.to_owned() }),
        Err(error) => Err(ChunkError::io_mapper(path.display().to_string())(error.into())),
    }
}

/// Replays the segments from the index's checkpoint on, then writes a new checkpoint. Read errors may be transient, so
/// a segment with unreadable pages is replayed at every start until it can be read. Also returns the next segment
/// number. Numbers are never reused, because the index may still refer to a deleted segment.
pub fn replay_segments_and_checkpoint(
    index: &ChunkIndex,
    segments: &SegmentTable,
    options: &ChunkStoreOptions,
    payload_check: PayloadCheck,
) -> Result<(ReplayReport, u64), ChunkError> {
    let from = index.load_checkpoint()?;
    let dir = segments.dir();
    // The directory's entries must be as durable as the files' contents.
    dir.sync().map_err(ChunkError::io_mapper("failed to fsync the segment directory"))?;
    let mut numbers = dir.list().map_err(ChunkError::io_mapper("failed to list the segment directory"))?;
    numbers.sort_unstable();
    numbers.iter().for_each(|number| segments.register(*number));
    // The index may know a segment whose file was deleted, and which is newer than the checkpoint.
    let mut last = numbers.last().copied().unwrap_or(0);
    for (number, live) in index.list_live_totals()? {
        last = last.max(number);
        segments.set_live_totals(number, live);
    }
    let mut replayer =
        SegmentReplayer { index, segments, options, report: ReplayReport::default(), buffer: Vec::new() };
    for (position, number) in numbers.iter().copied().enumerate() {
        let unread = index.failed_replay_offset(number)?;
        let start = match number.cmp(&from.segment) {
            Ordering::Less => unread,
            Ordering::Equal => Some(unread.map_or(from.offset, |unread| unread.min(from.offset))),
            Ordering::Greater => Some(FIRST_RECORD_OFFSET),
        };
        let Some(start) = start.map(|start| start.max(FIRST_RECORD_OFFSET)) else { continue };
        let is_recent = numbers.len() - position <= UNSYNCED_SEGMENTS;
        let is_fully_read =
            replayer.replay_segment(number, start, if is_recent { PayloadCheck::All } else { payload_check })?;
        let mut changes = IndexChanges::default();
        match unread {
            _ if !is_fully_read => changes.set_unread_offset(number, start),
            Some(_) => changes.clear_unread_offset(number),
            None => {}
        }
        index.write(changes, false)?;
        // An interrupted rebuild resumes here.
        if !is_recent && number >= from.segment {
            index.set_checkpoint(RecordLocation { segment: number + 1, offset: 0 })?;
        }
    }
    // The first check of each segment then finds a file that was truncated while the store was closed.
    for (number, len) in index.saved_segment_lens()? {
        segments.set_written_len(number, len);
    }
    let after_checkpoint = if from.offset == 0 { from.segment } else { from.segment + 1 };
    let next = last.saturating_add(1).max(after_checkpoint);
    index.set_checkpoint(RecordLocation { segment: next, offset: 0 })?;
    Ok((replayer.report, next))
}

/// Formats a record's location for log messages.
fn format_location(location: RecordLocation) -> String {
    format!("{} at offset {}", segment_file_name(location.segment), location.offset)
}

struct SegmentReplayer<'a> {
    index: &'a ChunkIndex,
    segments: &'a SegmentTable,
    options: &'a ChunkStoreOptions,
    report: ReplayReport,
    buffer: Vec<u8>,
}

impl SegmentReplayer<'_> {
    /// Replays one segment from `start`. Returns whether every page could be read.
    fn replay_segment(&mut self, number: u64, start: u64, payload_check: PayloadCheck) -> Result<bool, ChunkError> {
        let io_error = || ChunkError::io_mapper(format!("failed to recover segment {number:016x}"));
        let file = self.segments.dir().open_direct(number).map_err(io_error())?;
        let end = file.end().map_err(io_error())?;
        let header = match read_segment_header(&*file) {
            Ok(header) => header.filter(|header| header.number == number),
            Err(error) => {
                tracing::error!(disk = %self.options.label, segment = number, %error, "failed to read a segment header");
                self.report.unreadable_segments.push(number);
                return Ok(false);
            }
        };
        let Some(header) = header else { return self.remove_or_report_headerless(number, end).map(|()| true) };
        file.sync().map_err(io_error())?;
        let is_fully_read = self.replay_records(number, &*file, &header, start, payload_check)?;
        // Free preallocated space durably, because this segment is not visited again.
        file.truncate(end).map_err(io_error())?;
        file.sync().map_err(io_error())?;
        self.report.segments += 1;
        Ok(is_fully_read)
    }

    /// Handles a segment without a valid header: removes it if it never held a record, otherwise reports it as
    /// unreadable. The header is durable before the first record is written, so a short file without one is unused.
    fn remove_or_report_headerless(&mut self, number: u64, end: u64) -> Result<(), ChunkError> {
        if end <= FIRST_RECORD_OFFSET && self.segments.live_totals(number).chunks == 0 {
            self.segments.dir().remove(number).map_err(ChunkError::io_mapper("failed to remove an unused segment"))?;
            self.segments.unregister(number);
            return Ok(());
        }
        tracing::error!(disk = %self.options.label, segment = number, "segment header is damaged; its chunks cannot be reindexed");
        self.report.unreadable_segments.push(number);
        Ok(())
    }

    fn replay_records(
        &mut self,
        number: u64,
        file: &dyn SegmentFile,
        header: &SegmentHeader,
        start: u64,
        payload_check: PayloadCheck,
    ) -> Result<bool, ChunkError> {
        let mut batch = IndexBatch::new(self.index, self.segments);
        let mut is_fully_read = true;
        let mut next_hole = 0;
        let scanned = scan_records(file, &header.salt, start, |offset, record| {
            if payload_check == PayloadCheck::PossiblyTorn && next_hole <= offset {
                next_hole = file.next_hole(offset).unwrap_or(offset);
            }
            let is_complete = offset + record_len(record.len) <= next_hole;
            is_fully_read &= self.reindex_record_or_punch_torn(
                &mut batch,
                file,
                RecordLocation { segment: number, offset },
                record,
                is_complete,
            )?;
            if batch.len() >= REPLAY_BATCH_LEN {
                std::mem::replace(&mut batch, IndexBatch::new(self.index, self.segments)).write()?;
            }
            Ok(())
        })?;
        batch.write()?;
        Ok(scanned && is_fully_read)
    }

    /// Verifies one segment record and adds its chunk to the index. Returns `false` if it is needed but could not be
    /// read. `is_complete` means that the record is known not to be torn.
    fn reindex_record_or_punch_torn(
        &mut self,
        batch: &mut IndexBatch<'_>,
        file: &dyn SegmentFile,
        location: RecordLocation,
        record: RecordHeader,
        is_complete: bool,
    ) -> Result<bool, ChunkError> {
        if self.index.awaits_hole_punch(location)? {
            return Ok(true);
        }
        let previous = batch.current_entry(&record.id)?;
        let is_indexed = previous.as_ref().is_some_and(|entry| entry.location == location);
        let verified = match previous {
            None if is_complete => Ok(true),
            _ => verify_payload(file, location.offset, &record, &mut self.buffer),
        };
        match verified {
            Ok(true) => {}
            // An indexed record that fails verification is corrupt. The next read detects that and triggers a repair.
            _ if is_indexed => return Ok(true),
            Ok(false) => match corrupt_block_mask_unless_torn(file, location.offset, &record) {
                Ok(Some(bad_blocks)) if previous.is_none() => {
                    tracing::warn!(chunk = %record.id, location = format_location(location), "a corrupt record is kept for its good blocks");
                    self.segments.corrupt.insert(record.id, location, bad_blocks);
                }
                Ok(_) => {
                    // The record was never acknowledged, or another record holds the chunk. A failed punch is harmless.
                    let _ = file.punch(location.offset, record_len(record.len));
                    self.report.torn += 1;
                    return Ok(true);
                }
                Err(error) => {
                    tracing::warn!(chunk = %record.id, location = format_location(location), %error, "failed to read a chunk record");
                    return Ok(false);
                }
            },
            Err(error) => {
                tracing::warn!(chunk = %record.id, location = format_location(location), %error, "failed to read a chunk record");
                return Ok(false);
            }
        }
        self.report.records += 1;
        self.report.bytes += u64::from(record.len);
        match previous {
            Some(_) if is_indexed => {}
            // The later of two records wins: it was written because the earlier one was dropped or corrupt.
            Some(entry) if entry.location > location => batch.queue_hole_punch(&record.id, location, record.len),
            previous => {
                let entry = ChunkIndexEntry {
                    location,
                    len: record.len,
                    stored_ms: record.stored_ms,
                    touched_ms: (self.options.clock)(),
                    marked_ms: None,
                    checksums: record.checksums,
                };
                batch.insert_and_free_previous(record.id, previous.as_ref(), entry);
            }
        }
        Ok(true)
    }
}
