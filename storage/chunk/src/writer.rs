//! The writer thread, which appends records to the active segment. One thread is enough, because the kernel serializes
//! writes to a file. It keeps writing while the committer fsyncs, and alternates between small and large chunks.

use std::io::{self, IoSlice};
use std::sync::Arc;

use bytes::Bytes;
use cairn_storage_api::client::DiskError;
use cairn_storage_base::disk_share::WRITE_BATCH_BYTES;
use cairn_storage_base::layout::PAGE;
use cairn_storage_base::queue::Jobs;
use cairn_storage_base::supervisor;
use cairn_storage_base::types::ChunkId;
use cairn_storage_base::{descriptors, runtime};
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::{mpsc, oneshot};

use crate::commit::{Op, Put, Stored};
use crate::file::SegmentFile;
use crate::format::{FIRST_RECORD, RecordHeader, SegmentHeader, checksums, record_len};
use crate::index::{Entry, Location};
use crate::maintenance;
use crate::shared::Shared;

/// The bytes preallocated in the active segment, so that the file system can keep them contiguous.
const ALLOCATE: u64 = 32 << 20;
/// Queued records of up to this many bytes in all reach the committer together. Otherwise the first one would start an
/// fsync alone, and on file systems where an fsync blocks writes, so would each of the others.
const GROUP_BYTES: usize = 1 << 20;
/// Background records count this many times less, so that a batch of them fits one group with its headers.
const BACKGROUND_DISCOUNT: usize = WRITE_BATCH_BYTES / GROUP_BYTES + 1;
static PADDING: [u8; PAGE as usize] = [0; PAGE as usize];

/// A request to the writer thread.
pub enum Job {
    Put(PutJob),
    /// Stops the writer thread.
    Stop,
}

/// A chunk to append, unless it already exists.
pub struct PutJob {
    pub id: ChunkId,
    pub data: Vec<Bytes>,
    /// The location of a corrupt or unreadable copy that the new record replaces.
    pub replaces: Option<Location>,
    /// Whether no client waits for the chunk, so that it may wait for a larger group.
    pub is_background: bool,
    pub answer: oneshot::Sender<Result<Put, DiskError>>,
}

pub struct Writer {
    shared: Arc<Shared>,
    commits: mpsc::Sender<Op>,
    active: Option<Active>,
    next_segment: u64,
    /// The appended records that the committer has not received yet.
    group: Vec<Stored>,
    /// The bytes of all jobs since the last group.
    group_bytes: usize,
}

struct Active {
    number: u64,
    file: Arc<dyn SegmentFile>,
    salt: [u8; 32],
    /// The byte offset of the next record.
    offset: u64,
    allocated: u64,
}

impl Writer {
    pub fn new(shared: Arc<Shared>, commits: mpsc::Sender<Op>, next_segment: u64) -> Self {
        Self { shared, commits, active: None, next_segment, group: Vec::new(), group_bytes: 0 }
    }

    /// Serves puts until `Stop` arrives or all senders are dropped, then completes the queued ones. Buffers at most as
    /// many jobs as the channel holds.
    pub fn run(mut self, mut jobs: mpsc::Receiver<Job>) {
        let mut waiting = Jobs::new();
        loop {
            let next = match waiting.len() {
                0 if jobs.is_empty() => {
                    self.commit_group();
                    supervisor::idle();
                    runtime::block_on(jobs.recv()).ok_or(TryRecvError::Disconnected)
                }
                count if count < jobs.max_capacity() => jobs.try_recv(),
                _ => Err(TryRecvError::Empty),
            };
            supervisor::working();
            match next {
                // Background work has waited for its share already, and would pay for waiting behind small chunks.
                Ok(Job::Put(job)) if job.is_background => waiting.push(0, job),
                Ok(Job::Put(job)) => waiting.push(job.data.iter().map(Bytes::len).sum(), job),
                Ok(Job::Stop) | Err(TryRecvError::Disconnected) => break,
                Err(TryRecvError::Empty) => waiting.pop().into_iter().for_each(|job| self.put(job)),
            }
        }
        while let Some(job) = waiting.pop() {
            self.put(job);
        }
        self.seal();
    }

    fn commit_group(&mut self) {
        self.group_bytes = 0;
        for stored in self.group.drain(..) {
            if runtime::block_on(self.commits.send(Op::Stored(stored))).is_err() {
                tracing::debug!("a chunk was written while the store closed");
            }
        }
    }

    fn put(&mut self, job: PutJob) {
        // Jobs that append nothing count too, so that they cannot delay the group indefinitely.
        let bytes = job.data.iter().map(Bytes::len).sum::<usize>() + PAGE as usize;
        let bytes = if job.is_background { bytes / BACKGROUND_DISCOUNT } else { bytes };
        if self.group_bytes + bytes > GROUP_BYTES {
            self.commit_group();
        }
        self.group_bytes += bytes;
        if let Err(error) = self.shared.check() {
            // Errors in sending a reply are ignored: the caller may have stopped waiting.
            let _ = job.answer.send(Err(error));
            return;
        }
        if job.replaces.is_none() {
            match self.shared.index.get(&job.id) {
                Ok(None) => {}
                Ok(Some(entry)) => {
                    let _ = job.answer.send(Ok(Put::Exists(Box::new(entry), job.data)));
                    return;
                }
                Err(error) => {
                    let _ = job.answer.send(Err(error.into()));
                    return;
                }
            }
        }
        match self.append(job.id, &job.data) {
            Ok((entry, file)) => {
                self.group.push(Stored { id: job.id, entry, replaces: job.replaces, file, answer: job.answer });
            }
            Err(error) => {
                if matches!(error, DiskError::Full) {
                    self.shared.metrics.full.increment(1);
                }
                let _ = job.answer.send(Err(error));
            }
        }
    }

    /// Appends a chunk's record to the active segment, without an fsync. Returns its index entry and the segment's
    /// file.
    fn append(&mut self, id: ChunkId, data: &[Bytes]) -> Result<(Entry, Arc<dyn SegmentFile>), DiskError> {
        let len: usize = data.iter().map(Bytes::len).sum();
        let len = u32::try_from(len).map_err(|_| DiskError::Refused(format!("the chunk is too long: {len} bytes")))?;
        let size = record_len(len);
        if !self.shared.room.take(size) {
            return Err(DiskError::Full);
        }
        let shared = self.shared.clone();
        // A record larger than the segment size gets a segment of its own.
        let most = shared.segment_len().max(FIRST_RECORD + size);
        if self.active.as_ref().is_some_and(|active| active.offset + size > most || !is_intact(&shared, active.number))
        {
            self.seal();
        }
        let active = match &mut self.active {
            Some(active) => active,
            none => none.insert(
                begin(&shared, &mut self.next_segment).map_err(|e| lost(&shared, "failed to create a segment", &e))?,
            ),
        };
        let now = shared.now_ms();
        let header = RecordHeader { id, len, stored_ms: now, checksums: checksums(data) };
        let location = Location { segment: active.number, offset: active.offset };
        let head = header.encode(&active.salt, location.offset);
        let padding = size as usize - head.len() - len as usize;
        let mut pieces = Vec::with_capacity(data.len() + 2);
        pieces.push(IoSlice::new(&head));
        pieces.extend(data.iter().map(|piece| IoSlice::new(piece)));
        pieces.push(IoSlice::new(&PADDING[..padding]));

        active.offset += size;
        if active.offset > active.allocated {
            // Only an optimization. If it fails, the write reports the real problem.
            let ahead = ALLOCATE.min(shared.segment_len()).max(size);
            // Near the reserve, preallocated space would count as used, and clients would be refused early.
            if shared.room.above_reserve() >= 8 * ahead {
                let _ = active.file.allocate(location.offset, ahead);
            }
            active.allocated = location.offset + ahead;
        }
        shared.segments.begin(active.number);
        if let Err(error) = active.file.write_at(&mut pieces, location.offset) {
            shared.segments.end(active.number);
            // The partial record is never acknowledged, so a failed punch is harmless.
            if active.file.punch(location.offset, size).is_ok() {
                let _ = maintenance::sync_holes(&shared, location.segment);
            }
            return Err(lost(&shared, "failed to write to a segment", &error));
        }
        shared.segments.grow(active.number, active.offset);
        let entry =
            Entry { location, len, stored_ms: now, touched_ms: now, condemned_ms: None, checksums: header.checksums };
        Ok((entry, active.file.clone()))
    }

    /// Ends the active segment, if there is one; the next record begins another.
    fn seal(&mut self) {
        self.commit_group();
        let Some(active) = self.active.take() else { return };
        let is_intact = is_intact(&self.shared, active.number);
        // The cached handle holds resources that only writing needs.
        self.shared.segments.close(active.number);
        if !is_intact {
            // Setting the length of a truncated file would fill the loss with zeros, and hide it.
            return;
        }
        match active.file.truncate(active.offset) {
            // Make the truncation durable. `sync_holes` reports its own errors.
            Ok(()) => drop(maintenance::sync_holes(&self.shared, active.number)),
            Err(error) => {
                tracing::warn!(segment = active.number, %error, "failed to free preallocated segment space");
            }
        }
    }
}

/// Whether the active segment's file can take more records. A record appended to a deleted file would be acknowledged
/// and then lost.
fn is_intact(shared: &Shared, number: u64) -> bool {
    maintenance::check_segment(shared, number);
    !shared.segments.is_retired(number)
}

/// Creates a segment, and makes its header and directory entry durable before use. Never reuses a number.
fn begin(shared: &Shared, next: &mut u64) -> io::Result<Active> {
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
    shared.segments.grow(number, FIRST_RECORD);
    Ok(Active { number, file, salt: header.salt, offset: FIRST_RECORD, allocated: FIRST_RECORD })
}

/// Handles a write error. A full file system returns `Full`, and a lack of descriptors `Busy`; any other error marks
/// the disk as failed.
fn lost(shared: &Shared, what: &str, error: &io::Error) -> DiskError {
    if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
        shared.room.exhausted();
        return DiskError::Full;
    }
    if descriptors::is_exhaustion(error) {
        return DiskError::Busy;
    }
    shared.fail(what, error);
    DiskError::Unavailable(format!("{what}: {error}"))
}
