//! One pass over a set of the disk's pieces, in batches, and the schedule of further passes.

use std::collections::HashSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use cairn_storage_api::client::DiskError;
use cairn_storage_api::cluster::report::MAX_NAMED_CHUNKS;
use cairn_storage_base::backoff::Backoff;
use cairn_storage_base::types::{ChunkId, StorageForm};
use cairn_storage_chunk::{ChunkStat, ChunkStore, Worklist, WorklistItem};
use cairn_storage_erasure::locate::run_blocking;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::RangeDisk;
use super::batch::{RelocationBatch, RelocationOptions, RelocationOutcome};
use super::decide::max_chunk_len;

/// The most pieces in a batch.
const MAX_BATCH_PIECES: usize = 512;
/// A batch ends once its chunks have this many bytes.
const MAX_BATCH_BYTES: u64 = 32 << 20;
/// How many pieces are counted in one step.
const COUNT_PAGE_LEN: usize = 4096;
/// The shortest time between two counts of a pass's remaining pieces. Counting takes at most a twentieth of the time.
const COUNT_INTERVAL: Duration = Duration::from_secs(1);
/// How long a disk waits for others to make progress on the pieces that it left to them.
const TAKEOVER_DELAY: Duration = Duration::from_secs(4);
/// The shortest and the longest pause before unfinished pieces are tried again.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(16));

/// A set of the disk's pieces.
#[derive(Clone)]
pub enum RelocationSource {
    /// `Worklist::Placement`, without the pieces of these forms.
    Worklist { excluded_forms: Vec<StorageForm> },
    /// The pieces in these spans, which are sorted and disjoint.
    Spans(Arc<[RangeInclusive<ChunkId>]>),
}

/// Some pieces of a source in id order, and the id after which more may follow.
struct PiecePage {
    pieces: Vec<(ChunkId, ChunkStat, Option<WorklistItem>)>,
    next: Option<ChunkId>,
}

impl RelocationSource {
    /// Reads up to `limit` of the pieces that follow `after`. Blocking.
    fn read_page(&self, store: &ChunkStore, after: Option<ChunkId>, limit: usize) -> Result<PiecePage, DiskError> {
        let mut pieces = Vec::new();
        match self {
            Self::Worklist { excluded_forms } => {
                let items = store.list_work(Worklist::Placement, after, limit)?;
                for item in items.iter().filter(|item| !excluded_forms.contains(&item.id.form())) {
                    pieces.extend(store.stat(&item.id)?.map(|info| (item.id, info, Some(*item))));
                }
                Ok(PiecePage { pieces, next: items.last().map(|item| item.id).filter(|_| items.len() == limit) })
            }
            Self::Spans(spans) => {
                for span in spans.iter().filter(|span| Some(*span.end()) > after) {
                    let start = after.map_or(*span.start(), |after| after.max(*span.start()));
                    let listed = store.list_span(&(start..=*span.end()), limit - pieces.len() + 1)?;
                    metrics::counter!("cairn_index_entries_read_total").increment(listed.len() as u64);
                    pieces.extend(
                        listed.into_iter().filter(|entry| Some(entry.0) != after).map(|entry| (entry.0, entry.1, None)),
                    );
                    if pieces.len() >= limit {
                        return Ok(PiecePage { next: pieces.last().map(|(id, ..)| *id), pieces });
                    }
                }
                Ok(PiecePage { pieces, next: None })
            }
        }
    }
}

/// The numbers of pieces that a pass finished and left unfinished.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PassTally {
    pub finished: u64,
    pub deferred: u64,
    pub blocked: u64,
    /// The time spent waiting for the repair rate and for the disk's other sources.
    pub throttled_time: Duration,
}

impl PassTally {
    pub fn unfinished_count(self) -> u64 {
        self.deferred + self.blocked
    }

    pub fn add(&mut self, other: Self) {
        self.finished += other.finished;
        self.deferred += other.deferred;
        self.blocked += other.blocked;
        self.throttled_time += other.throttled_time;
    }
}

/// The pieces that are left in a source.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RemainingPieces {
    pub pieces: u64,
    /// How many of them have another form than their chunks should have.
    pub converting: u64,
    /// How many of them belong on this disk, and so are listed because their chunks lack another piece.
    pub incomplete: u64,
    /// The chunks of those pieces when they were counted; empty if there were too many to report.
    pub incomplete_chunks: Vec<ChunkId>,
}

impl RemainingPieces {
    /// Returns these counts after the total has changed to `pieces`.
    pub fn with_total(&self, pieces: u64) -> Self {
        let incomplete_chunks = if pieces > 0 { self.incomplete_chunks.clone() } else { Vec::new() };
        Self {
            pieces,
            converting: self.converting.min(pieces),
            incomplete: self.incomplete.min(pieces),
            incomplete_chunks,
        }
    }
}

/// Runs the passes of one disk.
pub struct RelocationWorker<'a> {
    pub disk: &'a RangeDisk,
    /// The unreadable chunks that were logged. The lock is held for each batch, so that the sources take turns and
    /// share one memory budget.
    batch_lock: Mutex<HashSet<ChunkId>>,
}

impl<'a> RelocationWorker<'a> {
    pub fn new(disk: &'a RangeDisk) -> Self {
        Self { disk, batch_lock: Mutex::default() }
    }

    /// Relocates the pieces of `source`. Calls `on_unfinished` for each piece that is left unfinished, and `on_count`, if
    /// given, with the number of remaining pieces from time to time.
    pub async fn run_pass(
        &self,
        source: &RelocationSource,
        options: RelocationOptions,
        on_count: Option<&(dyn Fn(RemainingPieces) + Sync)>,
        on_unfinished: &mut (dyn FnMut(ChunkId) + Send),
    ) -> Result<PassTally, DiskError> {
        let mut tally = PassTally::default();
        let mut after = None;
        let mut remaining = RemainingPieces::default();
        let mut next_count = Instant::now();
        loop {
            let PiecePage { pieces, next } = self.read_page(source, after, MAX_BATCH_PIECES).await?;
            let mut rest = &pieces[..];
            while !rest.is_empty() {
                if let Some(on_count) = on_count {
                    let started = Instant::now();
                    if started >= next_count {
                        remaining = self.count_remaining(source).await?;
                        next_count = started + COUNT_INTERVAL.max(started.elapsed() * 20);
                    }
                    on_count(remaining.with_total(remaining.pieces.max(tally.unfinished_count() + 1)));
                }
                let (batch, later) = rest.split_at(self.batch_len(rest));
                rest = later;
                let result = self.relocate_batch(batch, options, on_unfinished).await?;
                remaining.pieces = remaining.pieces.saturating_sub(result.finished);
                tally.add(result);
            }
            if next.is_none() {
                return Ok(tally);
            }
            after = next;
        }
    }

    fn batch_len(&self, pieces: &[(ChunkId, ChunkStat, Option<WorklistItem>)]) -> usize {
        let mut bytes = 0;
        let last = pieces.iter().position(|(id, info, _)| {
            bytes += u64::from(max_chunk_len(&self.disk.progress.fence.piece_info(*id, *info)));
            bytes >= MAX_BATCH_BYTES
        });
        last.map_or(pieces.len(), |last| last + 1)
    }

    async fn relocate_batch(
        &self,
        listed: &[(ChunkId, ChunkStat, Option<WorklistItem>)],
        options: RelocationOptions,
        on_unfinished: &mut (dyn FnMut(ChunkId) + Send),
    ) -> Result<PassTally, DiskError> {
        let started = Instant::now();
        let mut logged = self.batch_lock.lock().await;
        let throttled_time = parking_lot::Mutex::new(started.elapsed());
        // Look the pieces up again: other disks release them too, and large chunks take long.
        let store = self.disk.store.clone();
        let ids = listed.iter().map(|entry| entry.0).collect::<Vec<_>>();
        let infos = run_blocking(move || ids.iter().map(|id| store.stat(id)).collect::<Result<Vec<_>, _>>()).await??;
        let mut pieces = Vec::new();
        let mut items = Vec::new();
        for ((id, _, item), info) in listed.iter().zip(infos) {
            let Some(info) = info else { continue };
            pieces.push(self.disk.progress.fence.piece_info(*id, info));
            items.push(*item);
        }
        let map = self.disk.node.client().map();
        let outcomes = RelocationBatch { disk: self.disk, map: &map, options, throttled_time: &throttled_time }
            .relocate(&pieces, &mut logged)
            .await;
        let mut tally = PassTally::default();
        let mut finished = Vec::new();
        let mut added = Vec::new();
        for ((piece, item), outcome) in pieces.iter().zip(items).zip(outcomes) {
            match outcome {
                RelocationOutcome::Done => {}
                RelocationOutcome::Garbage => added.push((Worklist::Garbage, piece.id)),
                RelocationOutcome::Deferred => tally.deferred += 1,
                RelocationOutcome::Blocked => tally.blocked += 1,
            }
            if matches!(outcome, RelocationOutcome::Done | RelocationOutcome::Garbage) {
                finished.extend(item);
            } else {
                on_unfinished(piece.id);
            }
        }
        if !finished.is_empty() || !added.is_empty() {
            self.disk.store.update_worklists(finished, added).await?;
        }
        Ok(PassTally {
            finished: listed.len() as u64 - tally.unfinished_count(),
            throttled_time: throttled_time.into_inner(),
            ..tally
        })
    }

    async fn read_page(
        &self,
        source: &RelocationSource,
        after: Option<ChunkId>,
        limit: usize,
    ) -> Result<PiecePage, DiskError> {
        let store = self.disk.store.clone();
        let source = source.clone();
        run_blocking(move || source.read_page(&store, after, limit)).await?
    }

    async fn count_remaining(&self, source: &RelocationSource) -> Result<RemainingPieces, DiskError> {
        let mut count = RemainingPieces::default();
        let mut after = None;
        let map = self.disk.node.client().map();
        loop {
            let page = self.read_page(source, after, COUNT_PAGE_LEN).await?;
            for (id, info, _) in &page.pieces {
                let target_form = map.layout.form_for(if id.shard().is_some() { u32::MAX } else { info.len });
                count.pieces += 1;
                count.converting += u64::from(id.form() != target_form);
                if map.layout.belongs_on(id, info.len, self.disk.id) {
                    count.incomplete += 1;
                    count.incomplete_chunks.push(id.chunk_id());
                }
            }
            if count.incomplete > MAX_NAMED_CHUNKS {
                count.incomplete_chunks.clear();
            }
            if page.next.is_none() {
                return Ok(count);
            }
            after = page.next;
        }
    }
}

/// When a source whose last pass left pieces is tried again, and whether it still defers to other disks. Pure.
#[derive(Default)]
pub struct PassSchedule {
    /// The `MaintenanceNode::generation` under which the last pass started.
    change_count: u64,
    retry_at: Option<Instant>,
    /// The earliest time of a pass for new pieces, which has to step over the unfinished ones.
    new_pieces_due_at: Option<Instant>,
    backoff: Duration,
    /// The fewest deferred pieces that a pass has left, and since when.
    fewest_deferred: Option<(u64, Instant)>,
    /// Whether the last pass left blocked pieces, and ended before a takeover was due.
    was_blocked: bool,
}

impl PassSchedule {
    pub fn is_due(&self, change_count: u64, has_new_pieces: bool, now: Instant) -> bool {
        let due_at = if has_new_pieces { self.new_pieces_due_at } else { self.retry_at };
        change_count != self.change_count || due_at.is_none_or(|due_at| now >= due_at)
    }

    /// A new generation may unblock the disk's own share of the work, which comes before taking over from others.
    pub fn may_defer(&self, change_count: u64, now: Instant) -> bool {
        !self.is_takeover_due(now) || (self.was_blocked && change_count != self.change_count)
    }

    fn is_takeover_due(&self, now: Instant) -> bool {
        self.fewest_deferred.is_some_and(|(_, since)| now >= since + TAKEOVER_DELAY)
    }

    /// Records a pass that ran from `started` until `now`.
    pub fn record_pass(&mut self, change_count: u64, tally: PassTally, started: Instant, now: Instant) {
        self.fewest_deferred = match self.fewest_deferred {
            _ if tally.deferred == 0 => None,
            Some((fewest, since)) if tally.deferred >= fewest => Some((fewest, since)),
            _ => Some((tally.deferred, now)),
        };
        let is_stuck = tally.finished == 0 && change_count == self.change_count;
        let max_delay = if tally.deferred > 0 { TAKEOVER_DELAY / 4 } else { RETRY_BACKOFF.max };
        self.backoff =
            if is_stuck { RETRY_BACKOFF.next_delay(self.backoff).min(max_delay) } else { RETRY_BACKOFF.first };
        // Futile passes work at most a fifth of the time.
        let busy_time = (now - started).saturating_sub(tally.throttled_time);
        let delay = if is_stuck { busy_time * 4 } else { Duration::ZERO }.max(RETRY_BACKOFF.first);
        let has_unfinished = tally.unfinished_count() > 0;
        self.change_count = change_count;
        self.was_blocked = tally.blocked > 0 && !self.is_takeover_due(now);
        self.new_pieces_due_at = has_unfinished.then(|| now + delay);
        self.retry_at = has_unfinished.then(|| now + delay.max(self.backoff));
    }
}
