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

use crate::batch::Batch;
use crate::error::ChunkError;
use crate::file::SegmentFile;
use crate::format::record_len;
use crate::index::{Entry, Location, WorkItem, Worklist};
use crate::shared::Shared;

/// The maximum number of operations that share one index write.
const BATCH: usize = 1024;

type Responder<T> = oneshot::Sender<Result<T, DiskError>>;

/// The outcome of a put.
pub enum Put {
    /// The chunk is durable and in the index.
    Stored,
    /// The chunk already exists, and its copy must still be verified. Returns the bytes to the caller.
    Exists(Box<Entry>, Vec<Bytes>),
}

/// A request to the committer to change the index.
pub enum Op {
    /// Fsyncs and indexes a chunk that the writer thread has appended to a segment.
    Stored(Stored),
    /// Marks chunks as in use and clears their garbage mark. Returns for each whether it exists and is not known to be
    /// damaged. With `at`, only a copy at that location counts.
    Touch { ids: Vec<ChunkId>, at: Option<Location>, answer: Responder<Vec<bool>> },
    /// Marks chunks as garbage, keeping the time of an earlier mark. Returns for each whether it exists.
    Condemn { ids: Vec<ChunkId>, answer: Responder<Vec<bool>> },
    /// Deletes a chunk if it has been marked as garbage for at least `grace_ms`. Returns whether it did.
    Drop { id: ChunkId, grace_ms: u64, answer: Responder<bool> },
    /// Deletes each chunk whose last touch is at the given time. Returns for each whether it did.
    DeleteUntouched { pieces: Vec<(ChunkId, UnixMillis)>, answer: Responder<Vec<bool>> },
    /// Removes and adds candidates for early deletion. `removed: None` removes all.
    Candidates { removed: Option<Vec<ChunkId>>, added: Vec<ChunkId>, answer: Responder<bool> },
    /// Deletes each chunk that is still a candidate. Returns for each whether it did.
    DeleteCandidates { ids: Vec<ChunkId>, answer: Responder<Vec<bool>> },
    /// Removes items from worklists, then adds chunks that exist.
    Work { finished: Vec<WorkItem>, added: Vec<(Worklist, ChunkId)>, answer: Responder<bool> },
    /// Records that the copy at `at` is corrupt, and returns whether that copy still exists. `checksums`, if given,
    /// replace the block checksums in the index entry.
    MarkCorrupt { id: ChunkId, at: Location, bad_blocks: u128, checksums: Option<Box<[u32]>>, answer: Responder<bool> },
    /// Stops the committer thread.
    Stop,
}

/// A chunk's record that was appended to a segment, and is neither durable nor in the index.
pub struct Stored {
    pub id: ChunkId,
    pub entry: Entry,
    /// The copy that this record replaces, if the index still points to it.
    pub replaces: Option<Location>,
    pub file: Arc<dyn SegmentFile>,
    pub answer: Responder<Put>,
}

/// A response that is held until its batch of index changes is written.
enum PendingReply {
    Put(Responder<Put>),
    Flag(Responder<bool>, bool),
    Flags(Responder<Vec<bool>>, Vec<bool>),
}

/// Commits operations in batches, until `Stop` arrives or all senders are dropped.
pub fn run(shared: &Shared, mut ops: mpsc::Receiver<Op>) {
    let mut pending = Vec::with_capacity(BATCH);
    let mut candidates = HashSet::new();
    while runtime::block_on(ops.recv_many(&mut pending, BATCH)) > 0 {
        let stop = pending.iter().position(|op| matches!(op, Op::Stop));
        pending.truncate(stop.unwrap_or(pending.len()));
        supervisor::working();
        commit(shared, &mut pending, &mut candidates);
        supervisor::idle();
        if stop.is_some() {
            return;
        }
    }
}

fn commit(shared: &Shared, pending: &mut Vec<Op>, candidates: &mut HashSet<ChunkId>) {
    if shared.check().is_ok()
        && let Err(error) = sync_segments(shared, pending)
    {
        shared.fail("failed to fsync a segment", &error);
    }
    if let Err(error) = shared.check() {
        pending.drain(..).for_each(|op| refuse(op, &error));
        return;
    }
    let mut batch = Batch::new(&shared.index, &shared.segments);
    let mut held = Vec::with_capacity(pending.len());
    let mut written = Written::default();
    let mut result = Ok(());
    for op in pending.drain(..) {
        // If the index cannot be read, the whole batch is discarded.
        match decide(shared, &mut batch, &mut written, candidates, op) {
            Ok(answer) => held.push(answer),
            Err(error) => result = Err(error),
        }
    }
    let frees = batch.frees;
    if let Err(error) = result.and_then(|()| batch.write()) {
        shared.fail_index("failed to update the chunk index", error.database_error_kind(), &error);
        let error = DiskError::from(error);
        held.into_iter().for_each(|held| held.refuse(&error));
        return;
    }
    written.publish(shared);
    if frees {
        shared.bell.signal_reap();
    }
    held.into_iter().for_each(PendingReply::send_success);
}

/// Makes the newly appended chunks in `pending` durable, with one fsync per segment.
fn sync_segments(shared: &Shared, pending: &[Op]) -> std::io::Result<()> {
    let mut last = None;
    let mut puts = 0u32;
    for op in pending.iter().rev() {
        let Op::Stored(stored) = op else { continue };
        puts += 1;
        // Records arrive in location order, so those of one segment are adjacent.
        let segment = stored.entry.location.segment;
        if last != Some(segment) {
            last = Some(segment);
            let began = Instant::now();
            stored.file.sync()?;
            shared.metrics.fsyncs.increment(1);
            shared.metrics.fsync_seconds.record(began.elapsed());
        }
    }
    if puts > 0 {
        shared.metrics.fsync_batch.record(puts);
    }
    Ok(())
}

/// Adds one operation's index changes to `batch`, on top of those of the earlier operations.
fn decide(
    shared: &Shared,
    batch: &mut Batch<'_>,
    written: &mut Written,
    candidates: &mut HashSet<ChunkId>,
    op: Op,
) -> Result<PendingReply, ChunkError> {
    match op {
        Op::Stored(stored) => {
            written.add(&stored);
            candidates.remove(&stored.id);
            decide_stored(batch, stored.id, stored.entry, stored.replaces)?;
            Ok(PendingReply::Put(stored.answer))
        }
        Op::Touch { ids, at, answer } => {
            let now = shared.now_ms();
            let touch = |id: ChunkId| match batch.lookup(&id)? {
                Some(entry) if at.is_none_or(|at| at == entry.location) => {
                    // A damaged copy is kept for its good blocks, but nobody may rely on it.
                    let is_good = shared.segments.damage(&id, &entry).is_none();
                    touch(batch, id, entry, now);
                    candidates.remove(&id);
                    Ok(is_good)
                }
                _ => Ok(false),
            };
            Ok(PendingReply::Flags(answer, ids.into_iter().map(touch).collect::<Result<_, ChunkError>>()?))
        }
        Op::Condemn { ids, answer } => {
            let now = shared.now_ms();
            let condemn = |id: ChunkId| {
                let Some(mut entry) = batch.lookup(&id)? else { return Ok(false) };
                if entry.condemned_ms.is_none() {
                    entry.condemned_ms = Some(now);
                    batch.update(id, entry);
                }
                Ok(true)
            };
            Ok(PendingReply::Flags(answer, ids.into_iter().map(condemn).collect::<Result<_, ChunkError>>()?))
        }
        Op::Drop { id, grace_ms, answer } => {
            let now = shared.now_ms();
            let marked_for = |entry: &Entry| entry.condemned_ms.and_then(|since| now.checked_sub(since));
            let entry =
                batch.lookup(&id)?.filter(|entry| marked_for(entry).is_some_and(|marked_for| marked_for >= grace_ms));
            Ok(PendingReply::Flag(answer, remove(batch, id, entry)))
        }
        Op::DeleteUntouched { pieces, answer } => {
            let delete = |(id, touched_ms): (ChunkId, UnixMillis)| {
                let entry = batch.lookup(&id)?.filter(|entry| entry.touched_ms == touched_ms);
                Ok(remove(batch, id, entry))
            };
            Ok(PendingReply::Flags(answer, pieces.into_iter().map(delete).collect::<Result<_, ChunkError>>()?))
        }
        Op::Candidates { removed, added, answer } => {
            match removed {
                Some(ids) => ids.iter().for_each(|id| _ = candidates.remove(id)),
                None => *candidates = HashSet::new(),
            }
            candidates.extend(added);
            Ok(PendingReply::Flag(answer, true))
        }
        Op::DeleteCandidates { ids, answer } => {
            let delete = |id: ChunkId| {
                let entry = if candidates.remove(&id) { batch.lookup(&id)? } else { None };
                Ok(remove(batch, id, entry))
            };
            Ok(PendingReply::Flags(answer, ids.into_iter().map(delete).collect::<Result<_, ChunkError>>()?))
        }
        Op::Work { finished, added, answer } => {
            finished.iter().try_for_each(|item| batch.finish_work(item))?;
            for (list, id) in added {
                if batch.lookup(&id)?.is_some() {
                    batch.add_work(list, id);
                    // A garbage hint is not repeated. Other additions replace items, which a crash restores with them.
                    batch.sync |= list == Worklist::Garbage && finished.is_empty();
                }
            }
            Ok(PendingReply::Flag(answer, true))
        }
        Op::MarkCorrupt { id, at, bad_blocks, checksums, answer } => {
            let Some(entry) = batch.lookup(&id)?.filter(|entry| entry.location == at) else {
                return Ok(PendingReply::Flag(answer, false));
            };
            if let Some(checksums) = checksums {
                batch.update(id, Entry { checksums, ..entry });
                batch.sync = true;
            }
            if shared.segments.corrupt.insert(id, at, bad_blocks) {
                shared.metrics.corrupt.increment(1);
                tracing::warn!(
                    disk = %shared.options.label, chunk = %id, segment = at.segment, offset = at.offset,
                    bad_blocks = bad_blocks.count_ones(), "a copy is corrupt; it is kept until a good one replaces it"
                );
            }
            Ok(PendingReply::Flag(answer, true))
        }
        Op::Stop => Err(ChunkError::Unusable("the committer's shutdown signal was among its index updates".into())),
    }
}

/// Points the index at a durable record, unless another put of the same chunk came first.
fn decide_stored(
    batch: &mut Batch<'_>,
    id: ChunkId,
    entry: Entry,
    replaces: Option<Location>,
) -> Result<(), ChunkError> {
    match batch.lookup(&id)? {
        Some(first) if Some(first.location) != replaces => {
            batch.free(&id, entry.location, entry.len);
            let later = first.touched_ms.max(entry.touched_ms);
            touch(batch, id, first, later);
        }
        before => batch.insert(id, before.as_ref(), entry),
    }
    Ok(())
}

/// Marks a chunk as in use. Clearing a garbage mark must be durable; the touch time need not be. The previous touch
/// time may be later than `now` if the clock was ahead.
fn touch(batch: &mut Batch<'_>, id: ChunkId, mut entry: Entry, now: u64) {
    batch.sync |= entry.condemned_ms.take().is_some();
    entry.touched_ms = now;
    batch.update(id, entry);
}

/// Deletes a chunk's index entry, durably before a hole is punched over the chunk's bytes: an entry must never point to
/// a punched hole.
fn remove(batch: &mut Batch<'_>, id: ChunkId, entry: Option<Entry>) -> bool {
    let Some(entry) = entry else { return false };
    batch.remove(id, &entry);
    batch.sync = true;
    true
}

/// Totals of the chunks that one batch of operations stores, published once those chunks are in the index.
#[derive(Default)]
struct Written {
    segments: Vec<u64>,
    bytes: u64,
    end: Option<Location>,
}

impl Written {
    fn add(&mut self, stored: &Stored) {
        let Location { segment, offset } = stored.entry.location;
        self.segments.push(segment);
        self.bytes += u64::from(stored.entry.len);
        self.end = Some(Location { segment, offset: offset + record_len(stored.entry.len) });
    }

    fn publish(self, shared: &Shared) {
        if let Some(end) = self.end {
            // Records arrive in location order, so all earlier ones are indexed or abandoned.
            *shared.committed.lock() = end;
            shared.metrics.puts.increment(self.segments.len() as u64);
            shared.metrics.put_bytes.increment(self.bytes);
        }
        self.segments.into_iter().for_each(|segment| shared.segments.end(segment));
    }
}

// Send errors are ignored: the caller may have stopped waiting.
impl PendingReply {
    fn send_success(self) {
        match self {
            PendingReply::Put(answer) => drop(answer.send(Ok(Put::Stored))),
            PendingReply::Flag(answer, flag) => drop(answer.send(Ok(flag))),
            PendingReply::Flags(answer, flags) => drop(answer.send(Ok(flags))),
        }
    }

    fn refuse(self, error: &DiskError) {
        match self {
            PendingReply::Put(answer) => drop(answer.send(Err(error.clone()))),
            PendingReply::Flag(answer, _) => drop(answer.send(Err(error.clone()))),
            PendingReply::Flags(answer, _) => drop(answer.send(Err(error.clone()))),
        }
    }
}

fn refuse(op: Op, error: &DiskError) {
    match op {
        Op::Stored(stored) => drop(stored.answer.send(Err(error.clone()))),
        Op::Touch { answer, .. }
        | Op::Condemn { answer, .. }
        | Op::DeleteUntouched { answer, .. }
        | Op::DeleteCandidates { answer, .. } => drop(answer.send(Err(error.clone()))),
        Op::Drop { answer, .. }
        | Op::MarkCorrupt { answer, .. }
        | Op::Work { answer, .. }
        | Op::Candidates { answer, .. } => drop(answer.send(Err(error.clone()))),
        Op::Stop => {}
    }
}
