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
use cairn_storage_api::cluster::{count_spare_pieces, rows_in_fill_order};
use cairn_storage_api::status::RowVersion;
use cairn_storage_base::backoff::Backoff;
use cairn_storage_base::timer;
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskEntry, DiskId, GroupId, PlacementRow, StorageForm};
use cairn_storage_erasure::locate::run_blocking;
use futures::StreamExt;
use parking_lot::Mutex;
use tokio::time::Instant;

pub use self::all_references::queue_all_incomplete_chunks;
use self::audit::ReferenceAudit;
use self::listing::SpanListing;
use self::pull::PiecePuller;
use self::sources::{FillSource, ListedSources, RowFillStep};
use super::RangeDisk;
use crate::MaintenanceNode;
use crate::transfer_budget::RepairTaskBudget;

/// The name of the chunk store's persistent flag that records that the disk has filled all its rows once.
const FILLED_NOTE: &str = "filled";
/// How often the task looks for a new cluster map.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The pauses before rows that made no progress are tried again.
const RETRY_BACKOFF: Backoff = Backoff::new(POLL_INTERVAL, Duration::from_secs(8));
/// How many disks are listed concurrently.
const CONCURRENT_SOURCES: usize = 4;

/// The progress of a disk's fill task.
#[derive(Default)]
pub struct FillProgress {
    /// Whether the chunk store is known to have [`FILLED_NOTE`].
    has_filled_note: AtomicBool,
    /// The rows that the task has finished, each with whether the disk's slot is still filling.
    finished_rows: Mutex<HashMap<RowVersion, bool>>,
    remaining_pieces: AtomicU64,
    /// The unfinished rows in which the last audit found a chunk that only absent disks can restore.
    stranded_rows: Mutex<HashSet<RowVersion>>,
}

impl FillProgress {
    /// Returns the finished rows whose slots the cluster map still marks as filling.
    pub fn finished_rows_still_filling(&self) -> Vec<RowVersion> {
        self.finished_rows.lock().iter().filter(|(_, is_filling)| **is_filling).map(|(version, _)| *version).collect()
    }

    /// The number of listed pieces that the disk has yet to fetch.
    pub fn remaining_pieces(&self) -> u64 {
        self.remaining_pieces.load(Ordering::Relaxed)
    }

    /// The number of rows with a chunk that only absent disks can restore.
    pub fn stranded_row_count(&self) -> u64 {
        self.stranded_rows.lock().len() as u64
    }

    /// Whether the disk may lack pieces of rows in which its slot is not filling.
    pub fn is_refilling(&self) -> bool {
        !self.has_filled_note.load(Ordering::Acquire)
    }

    /// Whether a slot that is not filling has yet to be refilled.
    pub fn lacks_pieces(&self, map: &ClusterMap, disk: DiskId) -> bool {
        let finished_rows = self.finished_rows.lock();
        self.is_refilling()
            && accepts_pieces(map, disk)
            && own_slots(map, disk).any(|slot| !slot.is_filling && !finished_rows.contains_key(&slot.version))
    }

    pub fn is_settled(&self, map: &ClusterMap, disk: DiskId) -> bool {
        if !accepts_pieces(map, disk) {
            return true;
        }
        let finished_rows = self.finished_rows.lock();
        !self.is_refilling()
            && own_slots(map, disk).all(|slot| !slot.is_filling || finished_rows.contains_key(&slot.version))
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

/// A row whose chunks must be checked against the references, because its holders' listings may have missed some.
struct RowToAudit<'a> {
    slot: OwnSlot<'a>,
    /// Whether absent disks may return to the row.
    may_return: bool,
}

/// One of the disk's slots in a current table.
#[derive(Clone, Copy)]
struct OwnSlot<'a> {
    version: RowVersion,
    row: &'a PlacementRow,
    position: usize,
    is_filling: bool,
}

fn own_slots(map: &ClusterMap, disk: DiskId) -> impl Iterator<Item = OwnSlot<'_>> {
    map.layout.tables_for_new_pieces().flat_map(move |(form, table)| {
        let rows = table.rows().len() as u32;
        table.rows().iter().zip(0..).filter_map(move |(row, number)| {
            let position = row.slot_of(disk)?;
            let version = RowVersion { form, rows, number, epoch: row.epoch };
            Some(OwnSlot { version, row, position, is_filling: row.slots[position].filling })
        })
    })
}

/// Whether the disk is to receive pieces. A draining disk may keep a slot that no other disk can take.
fn accepts_pieces(map: &ClusterMap, disk: DiskId) -> bool {
    map.layout.uses_ranges() && map.disk(disk).is_some_and(DiskEntry::accepts_chunks)
}

/// Fills the disk's rows until cancelled.
pub async fn run_fill(disk: &RangeDisk) {
    let node = &*disk.node;
    let progress = &disk.progress.fill;
    let filler = RowFiller::new(node, disk.id, progress);
    let mut backoff = RETRY_BACKOFF.first;
    loop {
        let change_count = node.generation();
        let map = node.client().map();
        let outcome = fill_rows_and_save_if_done(disk, &filler, &map).await.unwrap_or_else(|error| {
            tracing::warn!(
                disk = %disk.id,
                %error,
                "failed to read or save whether the disk has fetched all its chunks; will retry"
            );
            FillPassOutcome::Stuck
        });
        let retry_at = (outcome == FillPassOutcome::Stuck).then(|| Instant::now() + backoff);
        backoff = if retry_at.is_some() { RETRY_BACKOFF.next_delay(backoff) } else { RETRY_BACKOFF.first };
        if outcome == FillPassOutcome::Advanced {
            continue;
        }
        loop {
            tokio::time::sleep(timer::until_next_tick(POLL_INTERVAL)).await;
            let has_changed = node.generation() != change_count || node.client().map().epoch != map.epoch;
            if has_changed || retry_at.is_some_and(|index| Instant::now() >= index) {
                break;
            }
        }
    }
}

/// Runs one pass, and stores [`FILLED_NOTE`] once all rows are filled.
async fn fill_rows_and_save_if_done(
    disk: &RangeDisk,
    filler: &RowFiller<'_>,
    map: &ClusterMap,
) -> Result<FillPassOutcome, DiskError> {
    let progress = filler.progress;
    if progress.is_refilling() {
        let store = disk.store.clone();
        let note = run_blocking(move || store.load_note(FILLED_NOTE)).await??;
        progress.has_filled_note.store(note.is_some(), Ordering::Release);
    }
    if progress.lacks_pieces(map, disk.id) {
        // The map that a node starts with may show complete slots as filling, which would make the refill urgent.
        disk.node.client().refresh_map().await;
    }
    let outcome = filler.fill_weakest_rows(map).await;
    if outcome == FillPassOutcome::Finished && progress.is_refilling() && accepts_pieces(map, disk.id) {
        // The map that a node starts with may lack some of the disk's slots.
        if disk.node.client().refresh_map().await.epoch != map.epoch {
            return Ok(FillPassOutcome::Advanced);
        }
        let store = disk.store.clone();
        run_blocking(move || store.save_note(FILLED_NOTE, &[])).await??;
        progress.has_filled_note.store(true, Ordering::Release);
    }
    Ok(outcome)
}

/// The result of a pass over the unfinished rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FillPassOutcome {
    /// No row is unfinished.
    Finished,
    /// The next pass should follow at once.
    Advanced,
    /// The remaining rows wait for a disk, a metadata group or free space.
    Stuck,
}

struct RowFiller<'a> {
    node: &'a dyn MaintenanceNode,
    disk: DiskId,
    progress: &'a FillProgress,
    budget: RepairTaskBudget<'a>,
    /// The sources that have been listed for each unfinished row.
    listed_sources: Mutex<HashMap<RowVersion, ListedSources>>,
}

impl<'a> RowFiller<'a> {
    fn new(node: &'a dyn MaintenanceNode, disk: DiskId, progress: &'a FillProgress) -> Self {
        Self { node, disk, progress, budget: node.pace().new_task_budget(), listed_sources: Mutex::default() }
    }

    /// Works on the weakest unfinished rows that can make progress.
    async fn fill_weakest_rows(&self, map: &ClusterMap) -> FillPassOutcome {
        let pending = self.prune_and_list_pending_slots(map);
        self.progress.remaining_pieces.store(0, Ordering::Relaxed);
        let is_up = |disk| self.node.client().is_up(disk);
        let spare = |slot: &OwnSlot| count_spare_pieces(slot.version.form, slot.row, is_up);
        for equally_weak in pending.chunk_by(|left, right| spare(left) == spare(right)) {
            let mut by_source: BTreeMap<(DiskId, StorageForm), Vec<(OwnSlot, FillSource)>> = BTreeMap::new();
            let mut unproven: BTreeMap<StorageForm, Vec<RowToAudit>> = BTreeMap::new();
            let mut has_advanced = false;
            for slot in equally_weak {
                match self.update_sources_and_plan_step(map, slot, |_| ()) {
                    RowFillStep::Done => has_advanced = true,
                    RowFillStep::List(source) => {
                        by_source.entry((source.disk, slot.version.form)).or_default().push((*slot, source));
                    }
                    RowFillStep::Audit { may_return } => {
                        unproven.entry(slot.version.form).or_default().push(RowToAudit { slot: *slot, may_return })
                    }
                    RowFillStep::Wait => {}
                }
            }
            // Audit once the other rows are listed, so that all share one pass over the references.
            for (form, rows) in unproven.iter().filter(|_| by_source.is_empty()) {
                match self.audit_rows_and_queue_lost_chunks(map, *form, rows).await {
                    Ok(has_finished) => has_advanced |= has_finished,
                    Err(error) => tracing::debug!(disk = %self.disk, %error, "failed to audit rows; will retry"),
                }
            }
            let mut jobs = Vec::new();
            for ((source, form), rows) in &by_source {
                jobs.push(self.fill_from_source(map, *source, *form, rows));
            }
            let advanced: Vec<bool> = futures::stream::iter(jobs).buffer_unordered(CONCURRENT_SOURCES).collect().await;
            if has_advanced || advanced.contains(&true) || self.is_map_outdated(map) {
                return FillPassOutcome::Advanced;
            }
        }
        if pending.is_empty() { FillPassOutcome::Finished } else { FillPassOutcome::Stuck }
    }

    /// Forgets the rows that have changed, and returns the unfinished ones, weakest first.
    fn prune_and_list_pending_slots<'m>(&self, map: &'m ClusterMap) -> Vec<OwnSlot<'m>> {
        let is_refilling = self.progress.is_refilling();
        let pending = own_slots(map, self.disk).filter(|slot| slot.is_filling || is_refilling);
        let mut pending: Vec<OwnSlot> = pending.filter(|_| accepts_pieces(map, self.disk)).collect();
        let filling: HashMap<RowVersion, bool> = pending.iter().map(|slot| (slot.version, slot.is_filling)).collect();
        self.listed_sources.lock().retain(|version, _| filling.contains_key(version));
        self.progress.stranded_rows.lock().retain(|version| filling.contains_key(version));
        let mut finished_rows = self.progress.finished_rows.lock();
        finished_rows
            .retain(|version, is_filling| filling.get(version).inspect(|current| *is_filling = **current).is_some());
        pending.retain(|slot| !finished_rows.contains_key(&slot.version));
        drop(finished_rows);
        let is_up = |disk| self.node.client().is_up(disk);
        let ranks: HashMap<(StorageForm, usize), usize> =
            rows_in_fill_order(map, self.disk, is_up).into_iter().zip(1..).collect();
        // The rows of a refill come first, because the cluster counts on pieces that they lack.
        pending.sort_by_cached_key(|slot| {
            let RowVersion { form, number, .. } = slot.version;
            (ranks.get(&(form, number as usize)).copied(), count_spare_pieces(form, slot.row, is_up))
        });
        pending
    }

    /// Applies `change` to a row's set of listed sources, and returns the row's next step.
    fn update_sources_and_plan_step(
        &self,
        map: &ClusterMap,
        slot: &OwnSlot,
        change: impl FnOnce(&mut ListedSources),
    ) -> RowFillStep {
        let mut rows = self.listed_sources.lock();
        let listed = rows.entry(slot.version).or_default();
        change(listed);
        let next = listed.next_step(map, slot.version, slot.row, self.disk, |disk| self.node.client().is_up(disk));
        drop(rows);
        if next == RowFillStep::Done {
            self.mark_row_filled(slot);
        }
        next
    }

    fn mark_row_filled(&self, slot: &OwnSlot) {
        self.listed_sources.lock().remove(&slot.version);
        self.progress.stranded_rows.lock().remove(&slot.version);
        self.progress.finished_rows.lock().insert(slot.version, slot.is_filling);
    }

    /// Looks for referenced chunks in `rows` that cannot be read. Each row comes with whether absent disks may return to
    /// it: such a row then waits for them. In the others the chunks are lost, and are queued for repair so that the
    /// status counts them. Returns whether any row was finished.
    async fn audit_rows_and_queue_lost_chunks(
        &self,
        map: &ClusterMap,
        form: StorageForm,
        rows: &[RowToAudit<'_>],
    ) -> Result<bool, FillError> {
        let Some(table) = map.layout.table(form) else { return Ok(false) };
        let mut stranded = HashSet::new();
        for group in map.metadata_groups() {
            let spans = rows.iter().enumerate().filter(|(index, _)| !stranded.contains(index)).map(
                |(index, RowToAudit { slot, .. })| {
                    let span = table.id_span(slot.version.number as usize, ChunkId { group, hash: [0; 32] });
                    (index, span.start().hash..=span.end().hash)
                },
            );
            let mut audit = ReferenceAudit::new(self.node.client(), map, group, spans.collect());
            while let Some(unreadable) = audit.next_unreadable_chunks(|index| rows[index].may_return).await? {
                let (waiting, lost): (Vec<_>, Vec<_>) =
                    unreadable.into_iter().partition(|(index, _)| rows[*index].may_return);
                for (index, _) in waiting {
                    audit.skip_span(index);
                    stranded.insert(index);
                    self.progress.stranded_rows.lock().insert(rows[index].slot.version);
                }
                let lost = BTreeMap::from([(group, lost.into_iter().map(|(_, hash)| hash).collect())]);
                self.puller(map).queue_repair_of_needed_chunks(lost).await?;
                if self.is_map_outdated(map) {
                    return Ok(false);
                }
            }
        }
        for (_, RowToAudit { slot, .. }) in rows.iter().enumerate().filter(|(index, _)| !stranded.contains(index)) {
            self.mark_row_filled(slot);
        }
        Ok(stranded.len() < rows.len())
    }

    fn puller<'m>(&'m self, map: &'m ClusterMap) -> PiecePuller<'m> {
        PiecePuller {
            node: self.node,
            map,
            disk: self.disk,
            budget: &self.budget,
            remaining_pieces: &self.progress.remaining_pieces,
        }
    }

    /// Whether a newer cluster map has changed the disks or this disk's slots, so that the rows must be sorted again.
    fn is_map_outdated(&self, map: &ClusterMap) -> bool {
        let newest = self.node.client().map();
        let versions = |map| own_slots(map, self.disk).map(|slot| slot.version);
        newest.epoch != map.epoch && (newest.disks != map.disks || versions(&newest).ne(versions(map)))
    }

    /// Pulls the missing pieces that one disk lists in `rows`. Returns whether any row was listed to its end.
    async fn fill_from_source(
        &self,
        map: &ClusterMap,
        source: DiskId,
        form: StorageForm,
        rows: &[(OwnSlot<'_>, FillSource)],
    ) -> bool {
        let mut finished_count = 0;
        if let Err(error) = self.list_and_pull(map, source, form, rows, &mut finished_count).await {
            let unfinished = rows.get(finished_count..).unwrap_or_default();
            tracing::warn!(
                disk = %self.disk,
                %source,
                rows = unfinished.len(),
                %error,
                "failed to fetch chunks that are assigned to this disk; will retry"
            );
            for (slot, _) in unfinished {
                self.update_sources_and_plan_step(map, slot, ListedSources::record_failure);
            }
        }
        finished_count > 0
    }

    async fn list_and_pull(
        &self,
        map: &ClusterMap,
        source: DiskId,
        form: StorageForm,
        rows: &[(OwnSlot<'_>, FillSource)],
        finished_count: &mut usize,
    ) -> Result<(), FillError> {
        let Some(table) = map.layout.table(form) else { return Ok(()) };
        let source_error = |error| FillError::Disk(source, error);
        let service = pull::require_disk_service(self.node, source)?;
        let ranges = service.ranges().map_err(source_error)?;
        // A disk that is halfway through its own refill lists pieces, but not all.
        let is_refilling = ranges.range_report().await.map_err(source_error)?.is_refilling;
        let mut spans = Vec::new();
        for (index, (slot, source)) in rows.iter().enumerate() {
            let templates = map
                .metadata_groups()
                .filter_map(|group| ChunkId { group, hash: [0; 32] }.piece_id(form, source.position));
            spans.extend(templates.map(|template| (index, table.id_span(slot.version.number as usize, template))));
        }
        let mut listing = SpanListing::new(spans);
        let puller = self.puller(map);
        let mut non_empty_rows = HashSet::new();
        while *finished_count < rows.len() && !self.is_map_outdated(map) {
            let page = listing.next_page(ranges).await.map_err(source_error)?;
            non_empty_rows.extend(page.iter().map(|(index, _)| *index));
            let needed_pieces = page
                .into_iter()
                .filter_map(|(index, piece)| Some((piece.id.piece_id(form, rows.get(index)?.0.position)?, piece)));
            puller.pull_missing(source, form, needed_pieces.collect()).await?;
            let end = listing.first_unfinished_row().unwrap_or(rows.len());
            for (index, (slot, source)) in rows.iter().enumerate().take(end).skip(*finished_count) {
                let is_credible = !is_refilling && non_empty_rows.contains(&index);
                self.update_sources_and_plan_step(map, slot, |listed| listed.record_listing(*source, is_credible));
            }
            *finished_count = end;
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "fill_test.rs"]
mod tests;

#[cfg(test)]
mod speed_test;
