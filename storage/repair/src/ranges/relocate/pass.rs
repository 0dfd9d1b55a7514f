//! One pass over a set of the disk's pieces, in batches, and the schedule of further passes.

use std::collections::HashSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use cairn_storage_api::client::DiskError;
use cairn_storage_api::cluster::report::MAX_NAMED_CHUNKS;
use cairn_storage_base::backoff::Backoff;
use cairn_storage_base::types::{ChunkId, Form};
use cairn_storage_chunk::{ChunkInfo, ChunkStore, WorkItem, Worklist};
use cairn_storage_erasure::locate::off_thread;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::RangeDisk;
use super::batch::{Batch, Outcome, Rules};
use super::decide::max_chunk_len;

/// The most pieces in a batch.
const BATCH_PIECES: usize = 512;
/// A batch ends once its chunks have this many bytes.
const BATCH_BYTES: u64 = 32 << 20;
/// How many pieces are counted in one step.
const COUNT_PAGE: usize = 4096;
/// The shortest time between two counts of a pass's remaining pieces. Counting takes at most a twentieth of the time.
const COUNT_INTERVAL: Duration = Duration::from_secs(1);
/// How long a disk waits for others to make progress on the pieces that it left to them.
const TAKEOVER_DELAY: Duration = Duration::from_secs(4);
/// The shortest and the longest pause before unfinished pieces are tried again.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(16));

/// A set of the disk's pieces.
#[derive(Clone)]
pub enum Source {
    /// `Worklist::Placement`, without the pieces of these forms.
    Worklist { except: Vec<Form> },
    /// The pieces in these spans, which are sorted and disjoint.
    Spans(Arc<[RangeInclusive<ChunkId>]>),
}

/// Some pieces of a source in id order, and the id after which more may follow.
struct Page {
    pieces: Vec<(ChunkId, ChunkInfo, Option<WorkItem>)>,
    next: Option<ChunkId>,
}

impl Source {
    /// Reads up to `limit` of the pieces that follow `after`. Blocking.
    fn page(&self, store: &ChunkStore, after: Option<ChunkId>, limit: usize) -> Result<Page, DiskError> {
        let mut pieces = Vec::new();
        match self {
            Self::Worklist { except } => {
                let items = store.work(Worklist::Placement, after, limit)?;
                for item in items.iter().filter(|item| !except.contains(&item.id.form())) {
                    pieces.extend(store.stat(&item.id)?.map(|info| (item.id, info, Some(*item))));
                }
                Ok(Page { pieces, next: items.last().map(|item| item.id).filter(|_| items.len() == limit) })
            }
            Self::Spans(spans) => {
                for span in spans.iter().filter(|span| Some(*span.end()) > after) {
                    let start = after.map_or(*span.start(), |after| after.max(*span.start()));
                    let listed = store.list_span(&(start..=*span.end()), limit - pieces.len() + 1)?;
                    metrics::counter!("cairn_index_entries_read_total").increment(listed.len() as u64);
                    pieces.extend(listed.into_iter().filter(|it| Some(it.0) != after).map(|it| (it.0, it.1, None)));
                    if pieces.len() >= limit {
                        return Ok(Page { next: pieces.last().map(|(id, ..)| *id), pieces });
                    }
                }
                Ok(Page { pieces, next: None })
            }
        }
    }
}

/// The numbers of pieces that a pass finished and left unfinished.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tally {
    pub finished: u64,
    pub deferred: u64,
    pub blocked: u64,
    /// The time spent waiting for the repair rate and for the disk's other sources.
    pub waited: Duration,
}

impl Tally {
    pub fn left(self) -> u64 {
        self.deferred + self.blocked
    }

    pub fn add(&mut self, other: Self) {
        self.finished += other.finished;
        self.deferred += other.deferred;
        self.blocked += other.blocked;
        self.waited += other.waited;
    }
}

/// The pieces that are left in a source.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Remaining {
    pub pieces: u64,
    /// How many of them have another form than their chunks should have.
    pub converting: u64,
    /// How many of them belong on this disk, and so are listed because their chunks lack another piece.
    pub incomplete: u64,
    /// The chunks of those pieces when they were counted; empty if there were too many to report.
    pub incomplete_chunks: Vec<ChunkId>,
}

impl Remaining {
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
pub struct Worker<'a> {
    pub disk: &'a RangeDisk,
    /// The unreadable chunks that were logged. The lock is held for each batch, so that the sources take turns and
    /// share one memory budget.
    turn: Mutex<HashSet<ChunkId>>,
}

impl<'a> Worker<'a> {
    pub fn new(disk: &'a RangeDisk) -> Self {
        Self { disk, turn: Mutex::default() }
    }

    /// Relocates the pieces of `source`. Calls `on_left` for each piece that is left unfinished, and `on_count`, if
    /// given, with the number of remaining pieces from time to time.
    pub async fn pass(
        &self,
        source: &Source,
        rules: Rules,
        on_count: Option<&(dyn Fn(Remaining) + Sync)>,
        on_left: &mut (dyn FnMut(ChunkId) + Send),
    ) -> Result<Tally, DiskError> {
        let (mut tally, mut after) = (Tally::default(), None);
        let (mut remaining, mut next_count) = (Remaining::default(), Instant::now());
        loop {
            let Page { pieces, next } = self.page(source, after, BATCH_PIECES).await?;
            let mut rest = &pieces[..];
            while !rest.is_empty() {
                if let Some(on_count) = on_count {
                    let started = Instant::now();
                    if started >= next_count {
                        remaining = self.count(source).await?;
                        next_count = started + COUNT_INTERVAL.max(started.elapsed() * 20);
                    }
                    on_count(remaining.with_total(remaining.pieces.max(tally.left() + 1)));
                }
                let (batch, later) = rest.split_at(self.batch_len(rest));
                rest = later;
                let result = self.batch(batch, rules, on_left).await?;
                remaining.pieces = remaining.pieces.saturating_sub(result.finished);
                tally.add(result);
            }
            if next.is_none() {
                return Ok(tally);
            }
            after = next;
        }
    }

    fn batch_len(&self, pieces: &[(ChunkId, ChunkInfo, Option<WorkItem>)]) -> usize {
        let mut bytes = 0;
        let last = pieces.iter().position(|(id, info, _)| {
            bytes += u64::from(max_chunk_len(&self.disk.progress.fence.describe(*id, *info)));
            bytes >= BATCH_BYTES
        });
        last.map_or(pieces.len(), |last| last + 1)
    }

    async fn batch(
        &self,
        listed: &[(ChunkId, ChunkInfo, Option<WorkItem>)],
        rules: Rules,
        on_left: &mut (dyn FnMut(ChunkId) + Send),
    ) -> Result<Tally, DiskError> {
        let started = Instant::now();
        let mut logged = self.turn.lock().await;
        let waited = parking_lot::Mutex::new(started.elapsed());
        // Look the pieces up again: other disks release them too, and large chunks take long.
        let (store, ids) = (self.disk.store.clone(), listed.iter().map(|it| it.0).collect::<Vec<_>>());
        let infos = off_thread(move || ids.iter().map(|id| store.stat(id)).collect::<Result<Vec<_>, _>>()).await??;
        let (mut pieces, mut items) = (Vec::new(), Vec::new());
        for ((id, _, item), info) in listed.iter().zip(infos) {
            let Some(info) = info else { continue };
            pieces.push(self.disk.progress.fence.describe(*id, info));
            items.push(*item);
        }
        let map = self.disk.world.client().map();
        let outcomes = Batch { disk: self.disk, map: &map, rules, waited: &waited }.run(&pieces, &mut logged).await;
        let (mut tally, mut finished, mut added) = (Tally::default(), Vec::new(), Vec::new());
        for ((piece, item), outcome) in pieces.iter().zip(items).zip(outcomes) {
            match outcome {
                Outcome::Done => {}
                Outcome::Garbage => added.push((Worklist::Garbage, piece.id)),
                Outcome::Deferred => tally.deferred += 1,
                Outcome::Blocked => tally.blocked += 1,
            }
            if matches!(outcome, Outcome::Done | Outcome::Garbage) {
                finished.extend(item);
            } else {
                on_left(piece.id);
            }
        }
        if !finished.is_empty() || !added.is_empty() {
            self.disk.store.change_work(finished, added).await?;
        }
        Ok(Tally { finished: listed.len() as u64 - tally.left(), waited: waited.into_inner(), ..tally })
    }

    async fn page(&self, source: &Source, after: Option<ChunkId>, limit: usize) -> Result<Page, DiskError> {
        let (store, source) = (self.disk.store.clone(), source.clone());
        off_thread(move || source.page(&store, after, limit)).await?
    }

    async fn count(&self, source: &Source) -> Result<Remaining, DiskError> {
        let (mut count, mut after, map) = (Remaining::default(), None, self.disk.world.client().map());
        loop {
            let page = self.page(source, after, COUNT_PAGE).await?;
            for (id, info, _) in &page.pieces {
                let wanted = map.layout.form_for(if id.shard().is_some() { u32::MAX } else { info.len });
                count.pieces += 1;
                count.converting += u64::from(id.form() != wanted);
                if map.layout.belongs_on(id, info.len, self.disk.id) {
                    count.incomplete += 1;
                    count.incomplete_chunks.push(id.chunk());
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
pub struct Schedule {
    /// The `World::generation` under which the last pass started.
    generation: u64,
    retry_at: Option<Instant>,
    /// The earliest time of a pass for new pieces, which has to step over the unfinished ones.
    rested_at: Option<Instant>,
    backoff: Duration,
    /// The fewest deferred pieces that a pass has left, and since when.
    fewest_deferred: Option<(u64, Instant)>,
    /// Whether the last pass left blocked pieces, and ended before a takeover was due.
    was_blocked: bool,
}

impl Schedule {
    pub fn is_due(&self, generation: u64, has_new_pieces: bool, now: Instant) -> bool {
        let at = if has_new_pieces { self.rested_at } else { self.retry_at };
        generation != self.generation || at.is_none_or(|at| now >= at)
    }

    /// A new generation may unblock the disk's own share of the work, which comes before taking over from others.
    pub fn may_defer(&self, generation: u64, now: Instant) -> bool {
        !self.is_takeover_due(now) || (self.was_blocked && generation != self.generation)
    }

    fn is_takeover_due(&self, now: Instant) -> bool {
        self.fewest_deferred.is_some_and(|(_, since)| now >= since + TAKEOVER_DELAY)
    }

    /// Records a pass that ran from `started` until `now`.
    pub fn record(&mut self, generation: u64, tally: Tally, started: Instant, now: Instant) {
        self.fewest_deferred = match self.fewest_deferred {
            _ if tally.deferred == 0 => None,
            Some((fewest, since)) if tally.deferred >= fewest => Some((fewest, since)),
            _ => Some((tally.deferred, now)),
        };
        let is_stuck = tally.finished == 0 && generation == self.generation;
        let longest = if tally.deferred > 0 { TAKEOVER_DELAY / 4 } else { BACKOFF.max };
        self.backoff = if is_stuck { BACKOFF.after(self.backoff).min(longest) } else { BACKOFF.first };
        // Futile passes work at most a fifth of the time.
        let busy = (now - started).saturating_sub(tally.waited);
        let rest = if is_stuck { busy * 4 } else { Duration::ZERO }.max(BACKOFF.first);
        let has_left = tally.left() > 0;
        self.generation = generation;
        self.was_blocked = tally.blocked > 0 && !self.is_takeover_due(now);
        self.rested_at = has_left.then(|| now + rest);
        self.retry_at = has_left.then(|| now + rest.max(self.backoff));
    }
}
