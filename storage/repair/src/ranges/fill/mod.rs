//! Fetches the pieces of rows in which the disk has a new slot, weakest rows first. A disk whose chunk store is new, or
//! whose index was rebuilt, fetches the pieces of all its rows once (a *refill*), although its slots are not filling.
//!
//! `sources` decides which disks to list for a row, `listing` pages through them, and `pull` stores the missing pieces.
//! `audit` finds the chunks of which no disk has a piece.
//! Progress is kept in memory only. After a restart, unfinished rows are listed again, and stored pieces are skipped.
//!
//! # Invariants
//! - A row is reported filled only after enough complete slots, or all holders that are not out, were listed, and each
//!   listed chunk is stored, garbage or queued for repair.
//! - A disk with a new chunk store or index keeps the status `degraded` until it has fetched the pieces of all its
//!   rows.

mod all_references;
mod audit;
mod listing;
mod pull;
mod sources;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use cairn_storage_api::client::{DiskError, ServiceError};
use cairn_storage_api::cluster::{fill_order, spare_pieces};
use cairn_storage_api::status::RowVersion;
use cairn_storage_base::backoff::Backoff;
use cairn_storage_base::timer;
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskEntry, DiskId, Form, GroupId, Row};
use cairn_storage_erasure::locate::off_thread;
use futures::StreamExt;
use parking_lot::Mutex;
use tokio::time::Instant;

pub use self::all_references::audit_all_references;
use self::audit::Audit;
use self::listing::Listing;
use self::pull::Puller;
use self::sources::{Listed, Next, Source};
use super::RangeDisk;
use crate::World;
use crate::window::Window;

/// The name of the chunk store's persistent flag that records that the disk has filled all its rows once.
const FILLED_NOTE: &str = "filled";
/// How often the task looks for a new cluster map.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The pauses before rows that made no progress are tried again.
const BACKOFF: Backoff = Backoff::new(POLL_INTERVAL, Duration::from_secs(8));
/// How many disks are listed concurrently.
const CONCURRENT_SOURCES: usize = 4;

/// The progress of a disk's fill task.
#[derive(Default)]
pub struct Progress {
    /// Whether the chunk store is known to have [`FILLED_NOTE`].
    has_note: AtomicBool,
    /// The rows that the task has finished, each with whether the disk's slot is still filling.
    done: Mutex<HashMap<RowVersion, bool>>,
    remaining: AtomicU64,
    /// The unfinished rows in which the last audit found a chunk that only absent disks can restore.
    stranded: Mutex<HashSet<RowVersion>>,
}

impl Progress {
    /// Returns the finished rows whose slots the cluster map still marks as filling.
    pub fn filled(&self) -> Vec<RowVersion> {
        self.done.lock().iter().filter(|(_, is_filling)| **is_filling).map(|(version, _)| *version).collect()
    }

    /// The number of listed pieces that the disk has yet to fetch.
    pub fn remaining(&self) -> u64 {
        self.remaining.load(Ordering::Relaxed)
    }

    /// The number of rows with a chunk that only absent disks can restore.
    pub fn stranded(&self) -> u64 {
        self.stranded.lock().len() as u64
    }

    /// Whether the disk may lack pieces of rows in which its slot is not filling.
    pub fn is_refilling(&self) -> bool {
        !self.has_note.load(Ordering::Acquire)
    }

    /// Whether a slot that is not filling has yet to be refilled.
    pub fn lacks_pieces(&self, map: &ClusterMap, disk: DiskId) -> bool {
        let done = self.done.lock();
        self.is_refilling()
            && takes_pieces(map, disk)
            && slots(map, disk).any(|slot| !slot.is_filling && !done.contains_key(&slot.version))
    }

    pub fn is_settled(&self, map: &ClusterMap, disk: DiskId) -> bool {
        if !takes_pieces(map, disk) {
            return true;
        }
        let done = self.done.lock();
        !self.is_refilling() && slots(map, disk).all(|slot| !slot.is_filling || done.contains_key(&slot.version))
    }
}

/// Why a row could not be filled now.
#[derive(Debug, thiserror::Error)]
enum FillError {
    #[error("disk {0}: {1}")]
    Disk(DiskId, DiskError),
    #[error("metadata group {0}: {1}")]
    Group(GroupId, ServiceError),
    #[error("the disks that hold the data are busy")]
    SourcesBusy,
}

/// One of the disk's slots in a current table.
#[derive(Clone, Copy)]
struct OwnSlot<'a> {
    version: RowVersion,
    row: &'a Row,
    position: usize,
    is_filling: bool,
}

fn slots(map: &ClusterMap, disk: DiskId) -> impl Iterator<Item = OwnSlot<'_>> {
    map.layout.current_tables().flat_map(move |(form, table)| {
        let rows = table.rows().len() as u32;
        table.rows().iter().zip(0..).filter_map(move |(row, number)| {
            let position = row.position(disk)?;
            let version = RowVersion { form, rows, number, epoch: row.epoch };
            Some(OwnSlot { version, row, position, is_filling: row.slots[position].filling })
        })
    })
}

/// Whether the disk is to receive pieces. A draining disk may keep a slot that no other disk can take.
fn takes_pieces(map: &ClusterMap, disk: DiskId) -> bool {
    map.layout.uses_ranges() && map.disk(disk).is_some_and(DiskEntry::accepts_chunks)
}

/// Fills the disk's rows until cancelled.
pub async fn run(disk: &RangeDisk) {
    let (world, progress) = (&*disk.world, &disk.progress.fill);
    let filler = Filler::new(world, disk.id, progress);
    let mut backoff = BACKOFF.first;
    loop {
        let (generation, map) = (world.generation(), world.client().map());
        let outcome = step(disk, &filler, &map).await.unwrap_or_else(|error| {
            tracing::warn!(disk = %disk.id, %error, "failed to access the note on filled rows; will retry");
            Outcome::Stuck
        });
        let retry_at = (outcome == Outcome::Stuck).then(|| Instant::now() + backoff);
        backoff = if retry_at.is_some() { BACKOFF.after(backoff) } else { BACKOFF.first };
        if outcome == Outcome::Advanced {
            continue;
        }
        loop {
            tokio::time::sleep(timer::until_next(POLL_INTERVAL)).await;
            let has_changed = world.generation() != generation || world.client().map().epoch != map.epoch;
            if has_changed || retry_at.is_some_and(|at| Instant::now() >= at) {
                break;
            }
        }
    }
}

/// Runs one pass, and stores [`FILLED_NOTE`] once all rows are filled.
async fn step(disk: &RangeDisk, filler: &Filler<'_>, map: &ClusterMap) -> Result<Outcome, DiskError> {
    let progress = filler.progress;
    if progress.is_refilling() {
        let store = disk.store.clone();
        let note = off_thread(move || store.note(FILLED_NOTE)).await??;
        progress.has_note.store(note.is_some(), Ordering::Release);
    }
    if progress.lacks_pieces(map, disk.id) {
        // The map that a node starts with may show complete slots as filling, which would make the refill urgent.
        disk.world.client().refreshed_map().await;
    }
    let outcome = filler.pass(map).await;
    if outcome == Outcome::Finished && progress.is_refilling() && takes_pieces(map, disk.id) {
        // The map that a node starts with may lack some of the disk's slots.
        if disk.world.client().refreshed_map().await.epoch != map.epoch {
            return Ok(Outcome::Advanced);
        }
        let store = disk.store.clone();
        off_thread(move || store.set_note(FILLED_NOTE, &[])).await??;
        progress.has_note.store(true, Ordering::Release);
    }
    Ok(outcome)
}

/// The result of a pass over the unfinished rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    /// No row is unfinished.
    Finished,
    /// The next pass should follow at once.
    Advanced,
    /// The remaining rows wait for a disk, a metadata group or free space.
    Stuck,
}

struct Filler<'a> {
    world: &'a dyn World,
    disk: DiskId,
    progress: &'a Progress,
    window: Window<'a>,
    /// The sources that have been listed for each unfinished row.
    listed: Mutex<HashMap<RowVersion, Listed>>,
}

impl<'a> Filler<'a> {
    fn new(world: &'a dyn World, disk: DiskId, progress: &'a Progress) -> Self {
        Self { world, disk, progress, window: world.pace().window(), listed: Mutex::default() }
    }

    /// Works on the weakest unfinished rows that can make progress.
    async fn pass(&self, map: &ClusterMap) -> Outcome {
        let pending = self.pending(map);
        self.progress.remaining.store(0, Ordering::Relaxed);
        let is_up = |disk| self.world.client().is_up(disk);
        let spare = |slot: &OwnSlot| spare_pieces(slot.version.form, slot.row, is_up);
        for equally_weak in pending.chunk_by(|left, right| spare(left) == spare(right)) {
            let mut by_source: BTreeMap<(DiskId, Form), Vec<(OwnSlot, Source)>> = BTreeMap::new();
            let mut unproven: BTreeMap<Form, Vec<(OwnSlot, bool)>> = BTreeMap::new();
            let mut has_advanced = false;
            for slot in equally_weak {
                match self.advance(map, slot, |_| ()) {
                    Next::Done => has_advanced = true,
                    Next::List(source) => {
                        by_source.entry((source.disk, slot.version.form)).or_default().push((*slot, source));
                    }
                    Next::Audit { may_return } => {
                        unproven.entry(slot.version.form).or_default().push((*slot, may_return))
                    }
                    Next::Wait => {}
                }
            }
            // Audit once the other rows are listed, so that all share one pass over the references.
            for (form, rows) in unproven.iter().filter(|_| by_source.is_empty()) {
                match self.audit(map, *form, rows).await {
                    Ok(has_finished) => has_advanced |= has_finished,
                    Err(error) => tracing::debug!(disk = %self.disk, %error, "failed to audit rows; will retry"),
                }
            }
            let mut jobs = Vec::new();
            for ((source, form), rows) in &by_source {
                jobs.push(self.fill_from(map, *source, *form, rows));
            }
            let advanced: Vec<bool> = futures::stream::iter(jobs).buffer_unordered(CONCURRENT_SOURCES).collect().await;
            if has_advanced || advanced.contains(&true) || self.is_outdated(map) {
                return Outcome::Advanced;
            }
        }
        if pending.is_empty() { Outcome::Finished } else { Outcome::Stuck }
    }

    /// Forgets the rows that have changed, and returns the unfinished ones, weakest first.
    fn pending<'m>(&self, map: &'m ClusterMap) -> Vec<OwnSlot<'m>> {
        let is_refilling = self.progress.is_refilling();
        let wanted = slots(map, self.disk).filter(|slot| slot.is_filling || is_refilling);
        let mut wanted: Vec<OwnSlot> = wanted.filter(|_| takes_pieces(map, self.disk)).collect();
        let filling: HashMap<RowVersion, bool> = wanted.iter().map(|slot| (slot.version, slot.is_filling)).collect();
        self.listed.lock().retain(|version, _| filling.contains_key(version));
        self.progress.stranded.lock().retain(|version| filling.contains_key(version));
        let mut done = self.progress.done.lock();
        done.retain(|version, is_filling| filling.get(version).inspect(|now| *is_filling = **now).is_some());
        wanted.retain(|slot| !done.contains_key(&slot.version));
        drop(done);
        let is_up = |disk| self.world.client().is_up(disk);
        let ranks: HashMap<(Form, usize), usize> = fill_order(map, self.disk, is_up).into_iter().zip(1..).collect();
        // The rows of a refill come first, because the cluster counts on pieces that they lack.
        wanted.sort_by_cached_key(|slot| {
            let RowVersion { form, number, .. } = slot.version;
            (ranks.get(&(form, number as usize)).copied(), spare_pieces(form, slot.row, is_up))
        });
        wanted
    }

    /// Applies `change` to a row's set of listed sources, and returns the row's next step.
    fn advance(&self, map: &ClusterMap, slot: &OwnSlot, change: impl FnOnce(&mut Listed)) -> Next {
        let mut rows = self.listed.lock();
        let listed = rows.entry(slot.version).or_default();
        change(listed);
        let next = listed.next(map, slot.version, slot.row, self.disk, |disk| self.world.client().is_up(disk));
        drop(rows);
        if next == Next::Done {
            self.finish(slot);
        }
        next
    }

    fn finish(&self, slot: &OwnSlot) {
        self.listed.lock().remove(&slot.version);
        self.progress.stranded.lock().remove(&slot.version);
        self.progress.done.lock().insert(slot.version, slot.is_filling);
    }

    /// Looks for referenced chunks in `rows` that cannot be read. Each row comes with whether absent disks may return to
    /// it: such a row then waits for them. In the others the chunks are lost, and are queued for repair so that the
    /// status counts them. Returns whether any row was finished.
    async fn audit(&self, map: &ClusterMap, form: Form, rows: &[(OwnSlot<'_>, bool)]) -> Result<bool, FillError> {
        let Some(table) = map.layout.table(form) else { return Ok(false) };
        let mut stranded = HashSet::new();
        for group in map.metadata_groups() {
            let spans = rows.iter().enumerate().filter(|(at, _)| !stranded.contains(at)).map(|(at, (slot, _))| {
                let span = table.id_span(slot.version.number as usize, ChunkId { group, hash: [0; 32] });
                (at, span.start().hash..=span.end().hash)
            });
            let mut audit = Audit::new(self.world.client(), map, group, spans.collect());
            while let Some(unreadable) = audit.next_unreadable(|at| rows[at].1).await? {
                let (waiting, lost): (Vec<_>, Vec<_>) = unreadable.into_iter().partition(|(at, _)| rows[*at].1);
                for (at, _) in waiting {
                    audit.skip(at);
                    stranded.insert(at);
                    self.progress.stranded.lock().insert(rows[at].0.version);
                }
                let lost = BTreeMap::from([(group, lost.into_iter().map(|(_, hash)| hash).collect())]);
                self.puller(map).queue_repairs(lost).await?;
                if self.is_outdated(map) {
                    return Ok(false);
                }
            }
        }
        for (_, (slot, _)) in rows.iter().enumerate().filter(|(at, _)| !stranded.contains(at)) {
            self.finish(slot);
        }
        Ok(stranded.len() < rows.len())
    }

    fn puller<'m>(&'m self, map: &'m ClusterMap) -> Puller<'m> {
        Puller { world: self.world, map, disk: self.disk, window: &self.window, remaining: &self.progress.remaining }
    }

    /// Whether a newer cluster map has changed the disks or this disk's slots, so that the rows must be sorted again.
    fn is_outdated(&self, map: &ClusterMap) -> bool {
        let newest = self.world.client().map();
        let versions = |map| slots(map, self.disk).map(|slot| slot.version);
        newest.epoch != map.epoch && (newest.disks != map.disks || versions(&newest).ne(versions(map)))
    }

    /// Pulls the missing pieces that one disk lists in `rows`. Returns whether any row was listed to its end.
    async fn fill_from(&self, map: &ClusterMap, source: DiskId, form: Form, rows: &[(OwnSlot<'_>, Source)]) -> bool {
        let mut finished = 0;
        if let Err(error) = self.list_and_pull(map, source, form, rows, &mut finished).await {
            let left = rows.get(finished..).unwrap_or_default();
            tracing::warn!(disk = %self.disk, %source, rows = left.len(), %error, "rows cannot be filled yet; will retry");
            for (slot, _) in left {
                self.advance(map, slot, Listed::record_failure);
            }
        }
        finished > 0
    }

    async fn list_and_pull(
        &self,
        map: &ClusterMap,
        source: DiskId,
        form: Form,
        rows: &[(OwnSlot<'_>, Source)],
        finished: &mut usize,
    ) -> Result<(), FillError> {
        let Some(table) = map.layout.table(form) else { return Ok(()) };
        let failed = |error| FillError::Disk(source, error);
        let service = pull::service(self.world, source)?;
        let ranges = service.ranges().map_err(failed)?;
        // A disk that is halfway through its own refill lists pieces, but not all.
        let is_refilling = ranges.range_report().await.map_err(failed)?.is_refilling;
        let mut spans = Vec::new();
        for (at, (slot, source)) in rows.iter().enumerate() {
            let likes =
                map.metadata_groups().filter_map(|group| ChunkId { group, hash: [0; 32] }.piece(form, source.position));
            spans.extend(likes.map(|like| (at, table.id_span(slot.version.number as usize, like))));
        }
        let mut listing = Listing::new(spans);
        let puller = self.puller(map);
        let mut with_pieces = HashSet::new();
        while *finished < rows.len() && !self.is_outdated(map) {
            let page = listing.next_page(ranges).await.map_err(failed)?;
            with_pieces.extend(page.iter().map(|(at, _)| *at));
            let wanted = page
                .into_iter()
                .filter_map(|(at, piece)| Some((piece.id.piece(form, rows.get(at)?.0.position)?, piece)));
            puller.pull(source, form, wanted.collect()).await?;
            let end = listing.next_row().unwrap_or(rows.len());
            for (at, (slot, source)) in rows.iter().enumerate().take(end).skip(*finished) {
                let is_witness = !is_refilling && with_pieces.contains(&at);
                self.advance(map, slot, |listed| listed.record(*source, is_witness));
            }
            *finished = end;
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "fill_test.rs"]
mod tests;

#[cfg(test)]
mod speed_test;
