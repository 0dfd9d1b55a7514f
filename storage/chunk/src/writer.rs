//! The writer thread, which appends records to the active segment. One thread is enough, because the kernel serializes
//! writes to a file. It keeps writing while the committer fsyncs, and alternates between small and large chunks.

use std::io::{self, IoSlice};
use std::sync::Arc;

use bytes::Bytes;
use cairn_storage_api::client::DiskError;
use cairn_storage_base::disk_share::WRITE_BATCH_BYTES;
use cairn_storage_base::layout::SEGMENT_PAGE_LEN;
use cairn_storage_base::queue::FairJobQueue;
use cairn_storage_base::supervisor;
use cairn_storage_base::types::ChunkId;
use cairn_storage_base::{descriptors, runtime};
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::{mpsc, oneshot};

use crate::commit::{AppendedRecord, CommitOp, PutOutcome};
use crate::file::SegmentFile;
use crate::format::{FIRST_RECORD_OFFSET, RecordHeader, SegmentHeader, block_checksums, record_len};
use crate::index::{ChunkIndexEntry, RecordLocation};
use crate::maintenance;
use crate::shared::ChunkStoreState;

/// The bytes preallocated in the active segment, so that the file system can keep them contiguous.
const PREALLOCATE_BYTES: u64 = 32 << 20;
/// Queued records of up to this many bytes in all reach the committer together. Otherwise the first one would start an
/// fsync alone, and on file systems where an fsync blocks writes, so would each of the others.
const MAX_GROUP_BYTES: usize = 1 << 20;
/// Background records count this many times less, so that a batch of them fits one group with its headers.
const BACKGROUND_DISCOUNT: usize = WRITE_BATCH_BYTES / MAX_GROUP_BYTES + 1;
static PADDING: [u8; SEGMENT_PAGE_LEN as usize] = [0; SEGMENT_PAGE_LEN as usize];

/// A request to the writer thread.
pub enum WriterJob {
    Put(PutJob),
    /// Stops the writer thread.
    Stop,
}

/// A chunk to append, unless it already exists.
pub struct PutJob {
    pub id: ChunkId,
    pub data: Vec<Bytes>,
    /// The location of a corrupt or unreadable copy that the new record replaces.
    pub replaces: Option<RecordLocation>,
    /// Whether no client waits for the chunk, so that it may wait for a larger group.
    pub is_background: bool,
    pub responder: oneshot::Sender<Result<PutOutcome, DiskError>>,
}

pub struct SegmentWriter {
    shared: Arc<ChunkStoreState>,
    commits: mpsc::Sender<CommitOp>,
    active: Option<ActiveSegment>,
    next_segment: u64,
    /// The appended records that the committer has not received yet.
    group: Vec<AppendedRecord>,
    /// The bytes of all jobs since the last group.
    group_bytes: usize,
}

struct ActiveSegment {
    number: u64,
    file: Arc<dyn SegmentFile>,
    salt: [u8; 32],
    /// The byte offset of the next record.
    offset: u64,
    allocated_end: u64,
}

impl SegmentWriter {
    pub fn new(shared: Arc<ChunkStoreState>, commits: mpsc::Sender<CommitOp>, next_segment: u64) -> Self {
        Self { shared, commits, active: None, next_segment, group: Vec::new(), group_bytes: 0 }
    }

    /// Serves puts until `Stop` arrives or all senders are dropped, then completes the queued ones. Buffers at most as
    /// many jobs as the channel holds.
    pub fn run(mut self, mut jobs: mpsc::Receiver<WriterJob>) {
        let mut waiting = FairJobQueue::new();
        loop {
            let next = match waiting.len() {
                0 if jobs.is_empty() => {
                    self.send_group_to_committer();
                    supervisor::mark_thread_idle();
                    runtime::block_on(jobs.recv()).ok_or(TryRecvError::Disconnected)
                }
                count if count < jobs.max_capacity() => jobs.try_recv(),
                _ => Err(TryRecvError::Empty),
            };
            supervisor::mark_thread_busy();
            match next {
                // Background work has waited for its share already, and would pay for waiting behind small chunks.
                Ok(WriterJob::Put(job)) if job.is_background => waiting.push(0, job),
                Ok(WriterJob::Put(job)) => waiting.push(job.data.iter().map(Bytes::len).sum(), job),
                Ok(WriterJob::Stop) | Err(TryRecvError::Disconnected) => break,
                Err(TryRecvError::Empty) => {
                    waiting.pop().into_iter().for_each(|job| self.append_unless_already_indexed(job))
                }
            }
        }
        while let Some(job) = waiting.pop() {
            self.append_unless_already_indexed(job);
        }
        self.close_segment();
    }

    fn send_group_to_committer(&mut self) {
        self.group_bytes = 0;
        for record in self.group.drain(..) {
            if runtime::block_on(self.commits.send(CommitOp::IndexRecord(record))).is_err() {
                tracing::debug!("a chunk was written while the store closed");
            }
        }
    }

    fn append_unless_already_indexed(&mut self, job: PutJob) {
        // Jobs that append nothing count too, so that they cannot delay the group indefinitely.
        let bytes = job.data.iter().map(Bytes::len).sum::<usize>() + SEGMENT_PAGE_LEN as usize;
        let bytes = if job.is_background { bytes / BACKGROUND_DISCOUNT } else { bytes };
        if self.group_bytes + bytes > MAX_GROUP_BYTES {
            self.send_group_to_committer();
        }
        self.group_bytes += bytes;
        if let Err(error) = self.shared.require_healthy() {
            // Errors in sending a reply are ignored: the caller may have stopped waiting.
            let _ = job.responder.send(Err(error));
            return;
        }
        if job.replaces.is_none() {
            match self.shared.index.get(&job.id) {
                Ok(None) => {}
                Ok(Some(entry)) => {
                    let _ = job.responder.send(Ok(PutOutcome::Exists(Box::new(entry), job.data)));
                    return;
                }
                Err(error) => {
                    let _ = job.responder.send(Err(error.into()));
                    return;
                }
            }
        }
        match self.append(job.id, &job.data) {
            Ok((entry, file)) => {
                self.group.push(AppendedRecord {
                    id: job.id,
                    entry,
                    replaces: job.replaces,
                    file,
                    responder: job.responder,
                });
            }
            Err(error) => {
                if matches!(error, DiskError::Full) {
                    self.shared.metrics.full.increment(1);
                }
                let _ = job.responder.send(Err(error));
            }
        }
    }

    /// Appends a chunk's record to the active segment, without an fsync. Returns its index entry and the segment's
    /// file.
    fn append(&mut self, id: ChunkId, data: &[Bytes]) -> Result<(ChunkIndexEntry, Arc<dyn SegmentFile>), DiskError> {
        let len: usize = data.iter().map(Bytes::len).sum();
        let len = u32::try_from(len).map_err(|_| DiskError::Refused(format!("the chunk is too long: {len} bytes")))?;
        let size = record_len(len);
        if !self.shared.free_space.try_deduct(size) {
            return Err(DiskError::Full);
        }
        let shared = self.shared.clone();
        // A record larger than the segment size gets a segment of its own.
        let max_segment_len = shared.max_segment_len().max(FIRST_RECORD_OFFSET + size);
        if self.active.as_ref().is_some_and(|active| {
            active.offset + size > max_segment_len || !probe_segment_still_appendable(&shared, active.number)
        }) {
            self.close_segment();
        }
        let active = match &mut self.active {
            Some(active) => active,
            none => none.insert(
                create_and_activate_segment(&shared, &mut self.next_segment)
                    .map_err(|e| classify_write_error_or_fail_disk(&shared, "failed to create a segment", &e))?,
            ),
        };
        let now = shared.now_ms();
        let header = RecordHeader { id, len, stored_ms: now, checksums: block_checksums(data) };
        let location = RecordLocation { segment: active.number, offset: active.offset };
        let head = header.encode(&active.salt, location.offset);
        let padding = size as usize - head.len() - len as usize;
        let mut slices = Vec::with_capacity(data.len() + 2);
        slices.push(IoSlice::new(&head));
        slices.extend(data.iter().map(|part| IoSlice::new(part)));
        slices.push(IoSlice::new(&PADDING[..padding]));

        active.offset += size;
        if active.offset > active.allocated_end {
            // Only an optimization. If it fails, the write reports the real problem.
            let preallocate_len = PREALLOCATE_BYTES.min(shared.max_segment_len()).max(size);
            // Near the reserve, preallocated space would count as used, and clients would be refused early.
            if shared.free_space.bytes_above_reserve() >= 8 * preallocate_len {
                let _ = active.file.allocate(location.offset, preallocate_len);
            }
            active.allocated_end = location.offset + preallocate_len;
        }
        shared.segments.begin_record(active.number);
        if let Err(error) = active.file.write_at(&mut slices, location.offset) {
            shared.segments.finish_record(active.number);
            // The partial record is never acknowledged, so a failed punch is harmless.
            if active.file.punch(location.offset, size).is_ok() {
                let _ = maintenance::sync_segment_or_fail_disk(&shared, location.segment);
            }
            return Err(classify_write_error_or_fail_disk(&shared, "failed to write to a segment", &error));
        }
        shared.segments.set_written_len(active.number, active.offset);
        let entry = ChunkIndexEntry {
            location,
            len,
            stored_ms: now,
            touched_ms: now,
            marked_ms: None,
            checksums: header.checksums,
        };
        Ok((entry, active.file.clone()))
    }

    /// Ends the active segment, if there is one; the next record begins another.
    fn close_segment(&mut self) {
        self.send_group_to_committer();
        let Some(active) = self.active.take() else { return };
        let is_intact = probe_segment_still_appendable(&self.shared, active.number);
        // The cached handle holds resources that only writing needs.
        self.shared.segments.close_file(active.number);
        if !is_intact {
            // Setting the length of a truncated file would fill the loss with zeros, and hide it.
            return;
        }
        match active.file.truncate(active.offset) {
            // Make the truncation durable. `sync_segment_or_fail_disk` reports its own errors.
            Ok(()) => drop(maintenance::sync_segment_or_fail_disk(&self.shared, active.number)),
            Err(error) => {
                tracing::warn!(segment = active.number, %error, "failed to free preallocated segment space");
            }
        }
    }
}

/// Whether the active segment's file can take more records. A record appended to a deleted file would be acknowledged
/// and then lost.
fn probe_segment_still_appendable(shared: &ChunkStoreState, number: u64) -> bool {
    maintenance::detect_and_record_segment_loss(shared, number);
    !shared.segments.is_retired(number)
}

/// Creates a segment, and makes its header and directory entry durable before use. Never reuses a number.
fn create_and_activate_segment(shared: &ChunkStoreState, next: &mut u64) -> io::Result<ActiveSegment> {
    let number = *next;
    *next += 1;
    let dir = shared.segments.dir();
    let file = dir.create(number)?;
    let header = SegmentHeader::new(number);
    let bytes = header.encode();
    let written = file.write_at(&mut [IoSlice::new(&bytes)], 0).and_then(|()| file.sync());
    if let Err(error) = written.and_then(|()| dir.sync()) {
        let _ = dir.remove(number);
        return Err(error);
    }
    shared.segments.activate(number, file.clone());
    shared.segments.set_written_len(number, FIRST_RECORD_OFFSET);
    Ok(ActiveSegment {
        number,
        file,
        salt: header.salt,
        offset: FIRST_RECORD_OFFSET,
        allocated_end: FIRST_RECORD_OFFSET,
    })
}

/// Handles a write error. A full file system returns `Full`, and a lack of descriptors `Busy`; any other error marks
/// the disk as failed.
fn classify_write_error_or_fail_disk(shared: &ChunkStoreState, context: &str, error: &io::Error) -> DiskError {
    if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
        shared.free_space.mark_exhausted();
        return DiskError::Full;
    }
    if descriptors::is_fd_exhaustion(error) {
        return DiskError::Busy;
    }
    shared.mark_failed(context, error);
    DiskError::Unavailable(format!("{context}: {error}"))
}
