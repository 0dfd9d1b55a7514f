//! The committer thread, which serializes all index changes. It makes the writer's records durable with one shared
//! fsync, and applies puts, touches, garbage marks and drops (deletions) in a single order. That order, not a lock,
//! keeps a drop from overtaking a touch.
//!
//! The crate's documentation explains what must be durable before a response, and why that is enough.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use cairn_storage_api::client::DiskError;
use cairn_storage_base::types::{ChunkId, UnixMillis};
use cairn_storage_base::{runtime, supervisor};
use tokio::sync::{mpsc, oneshot};

use crate::batch::IndexBatch;
use crate::error::ChunkError;
use crate::file::SegmentFile;
use crate::format::record_len;
use crate::index::{ChunkIndexEntry, RecordLocation, Worklist, WorklistItem};
use crate::shared::ChunkStoreState;

/// The maximum number of operations that share one index write.
const MAX_BATCH_OPS: usize = 1024;

type Responder<T> = oneshot::Sender<Result<T, DiskError>>;

/// The outcome of a put.
pub enum PutOutcome {
    /// The chunk is durable and in the index.
    Stored,
    /// The chunk already exists, and its copy must still be verified. Returns the bytes to the caller.
    Exists(Box<ChunkIndexEntry>, Vec<Bytes>),
}

/// A request to the committer to change the index.
pub enum CommitOp {
    /// Fsyncs and indexes a chunk that the writer thread has appended to a segment.
    IndexRecord(AppendedRecord),
    /// Marks chunks as in use and clears their garbage mark. Returns for each whether it exists and is not known to be
    /// damaged. With `at`, only a copy at that location counts.
    Touch { ids: Vec<ChunkId>, at: Option<RecordLocation>, responder: Responder<Vec<bool>> },
    /// Marks chunks as garbage, keeping the time of an earlier mark. Returns for each whether it exists.
    MarkGarbage { ids: Vec<ChunkId>, responder: Responder<Vec<bool>> },
    /// Deletes a chunk if it has been marked as garbage for at least `grace_ms`. Returns whether it did.
    Sweep { id: ChunkId, grace_ms: u64, responder: Responder<bool> },
    /// Deletes each chunk whose last touch is at the given time. Returns for each whether it did.
    DeleteUntouched { pieces: Vec<(ChunkId, UnixMillis)>, responder: Responder<Vec<bool>> },
    /// Removes and adds candidates for early deletion. `removed: None` removes all.
    UpdateCandidates { removed: Option<Vec<ChunkId>>, added: Vec<ChunkId>, responder: Responder<bool> },
    /// Deletes each chunk that is still a candidate. Returns for each whether it did.
    DeleteCandidates { ids: Vec<ChunkId>, responder: Responder<Vec<bool>> },
    /// Removes items from worklists, then adds chunks that exist.
    UpdateWorklists { finished: Vec<WorklistItem>, added: Vec<(Worklist, ChunkId)>, responder: Responder<bool> },
    /// Records that the copy at `at` is corrupt, and returns whether that copy still exists. `checksums`, if given,
    /// replace the block checksums in the index entry.
    MarkCorrupt {
        id: ChunkId,
        at: RecordLocation,
        bad_blocks: u128,
        checksums: Option<Box<[u32]>>,
        responder: Responder<bool>,
    },
    /// Stops the committer thread.
    Stop,
}

/// A chunk's record that was appended to a segment, and is neither durable nor in the index.
pub struct AppendedRecord {
    pub id: ChunkId,
    pub entry: ChunkIndexEntry,
    /// The copy that this record replaces, if the index still points to it.
    pub replaces: Option<RecordLocation>,
    pub file: Arc<dyn SegmentFile>,
    pub responder: Responder<PutOutcome>,
}

/// A response that is held until its batch of index changes is written.
enum PendingReply {
    Put(Responder<PutOutcome>),
    Flag(Responder<bool>, bool),
    Flags(Responder<Vec<bool>>, Vec<bool>),
}

/// Commits operations in batches, until `Stop` arrives or all senders are dropped.
pub fn run(shared: &ChunkStoreState, mut ops: mpsc::Receiver<CommitOp>) {
    let mut pending = Vec::with_capacity(MAX_BATCH_OPS);
    let mut candidates = HashSet::new();
    while runtime::block_on(ops.recv_many(&mut pending, MAX_BATCH_OPS)) > 0 {
        let stop = pending.iter().position(|op| matches!(op, CommitOp::Stop));
        pending.truncate(stop.unwrap_or(pending.len()));
        supervisor::mark_thread_busy();
        commit_batch(shared, &mut pending, &mut candidates);
        supervisor::mark_thread_idle();
        if stop.is_some() {
            return;
        }
    }
}

fn commit_batch(shared: &ChunkStoreState, pending: &mut Vec<CommitOp>, candidates: &mut HashSet<ChunkId>) {
    if shared.require_healthy().is_ok()
        && let Err(error) = sync_segments(shared, pending)
    {
        shared.mark_failed("failed to fsync a segment", &error);
    }
    if let Err(error) = shared.require_healthy() {
        pending.drain(..).for_each(|op| fail_op(op, &error));
        return;
    }
    let mut batch = IndexBatch::new(&shared.index, &shared.segments);
    let mut replies = Vec::with_capacity(pending.len());
    let mut written = WrittenTotals::default();
    let mut result = Ok(());
    for op in pending.drain(..) {
        // If the index cannot be read, the whole batch is discarded.
        match apply_op(shared, &mut batch, &mut written, candidates, op) {
            Ok(reply) => replies.push(reply),
            Err(error) => result = Err(error),
        }
    }
    let frees_space = batch.frees_space;
    if let Err(error) = result.and_then(|()| batch.write()) {
        shared.fail_disk_for_index_error("failed to update the chunk index", error.database_error_kind(), &error);
        let error = DiskError::from(error);
        replies.into_iter().for_each(|replies| replies.send_error(&error));
        return;
    }
    written.publish(shared);
    if frees_space {
        shared.maintenance.signal_reclaim();
    }
    replies.into_iter().for_each(PendingReply::send_success);
}

/// Makes the newly appended chunks in `pending` durable, with one fsync per segment.
fn sync_segments(shared: &ChunkStoreState, pending: &[CommitOp]) -> std::io::Result<()> {
    let mut last_segment = None;
    let mut puts = 0u32;
    for op in pending.iter().rev() {
        let CommitOp::IndexRecord(record) = op else { continue };
        puts += 1;
        // Records arrive in location order, so those of one segment are adjacent.
        let segment = record.entry.location.segment;
        if last_segment != Some(segment) {
            last_segment = Some(segment);
            let started = Instant::now();
            record.file.sync()?;
            shared.metrics.fsyncs.increment(1);
            shared.metrics.fsync_seconds.record(started.elapsed());
        }
    }
    if puts > 0 {
        shared.metrics.fsync_batch.record(puts);
    }
    Ok(())
}

/// Adds one operation's index changes to `batch`, on top of those of the earlier operations.
fn apply_op(
    shared: &ChunkStoreState,
    batch: &mut IndexBatch<'_>,
    written: &mut WrittenTotals,
    candidates: &mut HashSet<ChunkId>,
    op: CommitOp,
) -> Result<PendingReply, ChunkError> {
    match op {
        CommitOp::IndexRecord(record) => {
            written.add(&record);
            candidates.remove(&record.id);
            index_record(batch, record.id, record.entry, record.replaces)?;
            Ok(PendingReply::Put(record.responder))
        }
        CommitOp::Touch { ids, at, responder } => {
            let now = shared.now_ms();
            let touch = |id: ChunkId| match batch.current_entry(&id)? {
                Some(entry) if at.is_none_or(|at| at == entry.location) => {
                    // A damaged copy is kept for its good blocks, but nobody may rely on it.
                    let is_good = shared.segments.known_damage(&id, &entry).is_none();
                    touch_entry(batch, id, entry, now);
                    candidates.remove(&id);
                    Ok(is_good)
                }
                _ => Ok(false),
            };
            Ok(PendingReply::Flags(responder, ids.into_iter().map(touch).collect::<Result<_, ChunkError>>()?))
        }
        CommitOp::MarkGarbage { ids, responder } => {
            let now = shared.now_ms();
            let mark = |id: ChunkId| {
                let Some(mut entry) = batch.current_entry(&id)? else { return Ok(false) };
                if entry.marked_ms.is_none() {
                    entry.marked_ms = Some(now);
                    batch.update(id, entry);
                }
                Ok(true)
            };
            Ok(PendingReply::Flags(responder, ids.into_iter().map(mark).collect::<Result<_, ChunkError>>()?))
        }
        CommitOp::Sweep { id, grace_ms, responder } => {
            let now = shared.now_ms();
            let marked_for = |entry: &ChunkIndexEntry| entry.marked_ms.and_then(|since| now.checked_sub(since));
            let entry = batch
                .current_entry(&id)?
                .filter(|entry| marked_for(entry).is_some_and(|marked_for| marked_for >= grace_ms));
            Ok(PendingReply::Flag(responder, remove_entry(batch, id, entry)))
        }
        CommitOp::DeleteUntouched { pieces, responder } => {
            let delete = |(id, touched_ms): (ChunkId, UnixMillis)| {
                let entry = batch.current_entry(&id)?.filter(|entry| entry.touched_ms == touched_ms);
                Ok(remove_entry(batch, id, entry))
            };
            Ok(PendingReply::Flags(responder, pieces.into_iter().map(delete).collect::<Result<_, ChunkError>>()?))
        }
        CommitOp::UpdateCandidates { removed, added, responder } => {
            match removed {
                Some(ids) => ids.iter().for_each(|id| _ = candidates.remove(id)),
                None => *candidates = HashSet::new(),
            }
            candidates.extend(added);
            Ok(PendingReply::Flag(responder, true))
        }
        CommitOp::DeleteCandidates { ids, responder } => {
            let delete = |id: ChunkId| {
                let entry = if candidates.remove(&id) { batch.current_entry(&id)? } else { None };
                Ok(remove_entry(batch, id, entry))
            };
            Ok(PendingReply::Flags(responder, ids.into_iter().map(delete).collect::<Result<_, ChunkError>>()?))
        }
        CommitOp::UpdateWorklists { finished, added, responder } => {
            finished.iter().try_for_each(|item| batch.remove_work_unless_readded(item))?;
            for (list, id) in added {
                if batch.current_entry(&id)?.is_some() {
                    batch.add_to_worklist_if_enabled(list, id);
                    // A garbage hint is not repeated. Other additions replace items, which a crash restores with them.
                    batch.needs_sync |= list == Worklist::Garbage && finished.is_empty();
                }
            }
            Ok(PendingReply::Flag(responder, true))
        }
        CommitOp::MarkCorrupt { id, at, bad_blocks, checksums, responder } => {
            let Some(entry) = batch.current_entry(&id)?.filter(|entry| entry.location == at) else {
                return Ok(PendingReply::Flag(responder, false));
            };
            if let Some(checksums) = checksums {
                batch.update(id, ChunkIndexEntry { checksums, ..entry });
                batch.needs_sync = true;
            }
            if shared.segments.corrupt.insert(id, at, bad_blocks) {
                shared.metrics.corrupt.increment(1);
                tracing::warn!(
                    disk = %shared.options.label, chunk = %id, segment = at.segment, offset = at.offset,
                    bad_blocks = bad_blocks.count_ones(), "a copy is corrupt; it is kept until a good one replaces it"
                );
            }
            Ok(PendingReply::Flag(responder, true))
        }
        CommitOp::Stop => {
            Err(ChunkError::Unusable("the committer's shutdown signal was among its index updates".into()))
        }
    }
}

/// Points the index at a durable record, unless another put of the same chunk came first.
fn index_record(
    batch: &mut IndexBatch<'_>,
    id: ChunkId,
    entry: ChunkIndexEntry,
    replaces: Option<RecordLocation>,
) -> Result<(), ChunkError> {
    match batch.current_entry(&id)? {
        Some(existing) if Some(existing.location) != replaces => {
            batch.queue_hole_punch(&id, entry.location, entry.len);
            let later = existing.touched_ms.max(entry.touched_ms);
            touch_entry(batch, id, existing, later);
        }
        previous => batch.insert_and_free_previous(id, previous.as_ref(), entry),
    }
    Ok(())
}

/// Marks a chunk as in use. Clearing a garbage mark must be durable; the touch time need not be. The previous touch
/// time may be later than `now` if the clock was ahead.
fn touch_entry(batch: &mut IndexBatch<'_>, id: ChunkId, mut entry: ChunkIndexEntry, now: u64) {
    batch.needs_sync |= entry.marked_ms.take().is_some();
    entry.touched_ms = now;
    batch.update(id, entry);
}

/// Deletes a chunk's index entry, durably before a hole is punched over the chunk's bytes: an entry must never point to
/// a punched hole.
fn remove_entry(batch: &mut IndexBatch<'_>, id: ChunkId, entry: Option<ChunkIndexEntry>) -> bool {
    let Some(entry) = entry else { return false };
    batch.remove(id, &entry);
    batch.needs_sync = true;
    true
}

/// Totals of the chunks that one batch of operations stores, published once those chunks are in the index.
#[derive(Default)]
struct WrittenTotals {
    segments: Vec<u64>,
    bytes: u64,
    end: Option<RecordLocation>,
}

impl WrittenTotals {
    fn add(&mut self, record: &AppendedRecord) {
        let RecordLocation { segment, offset } = record.entry.location;
        self.segments.push(segment);
        self.bytes += u64::from(record.entry.len);
        self.end = Some(RecordLocation { segment, offset: offset + record_len(record.entry.len) });
    }

    fn publish(self, shared: &ChunkStoreState) {
        if let Some(end) = self.end {
            // Records arrive in location order, so all earlier ones are indexed or abandoned.
            *shared.committed.lock() = end;
            shared.metrics.puts.increment(self.segments.len() as u64);
            shared.metrics.put_bytes.increment(self.bytes);
        }
        self.segments.into_iter().for_each(|segment| shared.segments.finish_record(segment));
    }
}

// Send errors are ignored: the caller may have stopped waiting.
impl PendingReply {
    fn send_success(self) {
        match self {
            PendingReply::Put(responder) => drop(responder.send(Ok(PutOutcome::Stored))),
            PendingReply::Flag(responder, flag) => drop(responder.send(Ok(flag))),
            PendingReply::Flags(responder, flags) => drop(responder.send(Ok(flags))),
        }
    }

    fn send_error(self, error: &DiskError) {
        match self {
            PendingReply::Put(responder) => drop(responder.send(Err(error.clone()))),
            PendingReply::Flag(responder, _) => drop(responder.send(Err(error.clone()))),
            PendingReply::Flags(responder, _) => drop(responder.send(Err(error.clone()))),
        }
    }
}

fn fail_op(op: CommitOp, error: &DiskError) {
    match op {
        CommitOp::IndexRecord(record) => drop(record.responder.send(Err(error.clone()))),
        CommitOp::Touch { responder, .. }
        | CommitOp::MarkGarbage { responder, .. }
        | CommitOp::DeleteUntouched { responder, .. }
        | CommitOp::DeleteCandidates { responder, .. } => drop(responder.send(Err(error.clone()))),
        CommitOp::Sweep { responder, .. }
        | CommitOp::MarkCorrupt { responder, .. }
        | CommitOp::UpdateWorklists { responder, .. }
        | CommitOp::UpdateCandidates { responder, .. } => drop(responder.send(Err(error.clone()))),
        CommitOp::Stop => {}
    }
}
