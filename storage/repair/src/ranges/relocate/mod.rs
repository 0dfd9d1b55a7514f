//! Converts and hands over the pieces that do not belong on a disk, and completes the chunks of those that do.
//!
//! A needed piece is deleted in five steps: look up its last touch; store the *target*, the pieces that the chunk
//! should have; confirm the target, which touches and verifies it; decode new shards through their parity; and release
//! the old piece. A disk confirms and releases only under the caller's assignment epoch, and releases only a piece that
//! was not touched since the lookup.
//!
//! # Why no chunk is lost
//! - **Garbage collection.** An upload relies on a piece from the time that it touched it. If that was before the
//!   lookup, the target was touched later, so [`gc_verdict`] protects it for at least as long. If it was after the
//!   lookup, the piece is not released. A crash can lose a touch, so opening a disk counts as one.
//! - **Other converters.** Under one epoch, all agree on a ranking: the target, then the row of copies, then the rest.
//!   A piece is released only against pieces of a higher rank. A confirmed piece can thus lose its rank only under a
//!   later epoch, and its disk refuses earlier epochs from then on, so releases form no cycle. A disk that restarts
//!   with an older map is covered by the touches: each converter in a cycle would have confirmed its target before the
//!   next one looked that piece up, and so before itself.
//! - **Forgetting a scheme.** A disk acknowledges a shard only if the scheme is still current after the write, so a
//!   pass that starts under a later map lists every acknowledged shard. The disk that stored the last shard of an
//!   upload therefore finds the stripe readable, and converts it before it reports, even if the upload has yet to
//!   commit. The scheme is forgotten only when every disk has reported, and a report fences the disk durably.
//!
//! `model_test.rs` checks these arguments exhaustively, and that each guard is necessary.
//!
//! [`gc_verdict`]: crate::plan::gc_verdict

mod batch;
mod decide;
#[cfg(test)]
mod fixture_test;
#[cfg(test)]
mod model_test;
mod pass;
#[cfg(test)]
mod relocate_test;
mod transfer;

use std::collections::{BTreeSet, HashSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use cairn_storage_api::client::DiskError;
use cairn_storage_api::status::RowVersion;
use cairn_storage_base::timer;
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskId, Epoch, ErasureScheme, PlacementRow, StorageForm};
use parking_lot::Mutex;
use tokio::time::Instant;

use self::batch::RelocationOptions;
use self::decide::{count_rows_naming, is_replaced, leaving_rows};
use self::pass::{PassSchedule, PassTally, RelocationSource, RelocationWorker, RemainingPieces};
use super::RangeDisk;

/// How often an idle source checks for changes.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How many rows share batches, and are reported together.
const ROWS_PER_PASS: usize = 32;

#[derive(Default)]
pub struct RelocationProgress(Mutex<RelocationState>);

#[derive(Default)]
struct RelocationState {
    released_rows: BTreeSet<RowVersion>,
    retired_schemes: Vec<(ErasureScheme, Epoch)>,
    /// The count of `placement_work` signals before the last pass over the worklist, if that pass left nothing.
    emptied_at_signal: Option<u64>,
    /// The number of pieces left in each source. The number for the rows is an estimate until they are listed.
    in_rows: u64,
    in_worklist: RemainingPieces,
    in_retiring: u64,
}

impl RelocationProgress {
    pub fn released_rows(&self) -> Vec<RowVersion> {
        self.0.lock().released_rows.iter().copied().collect()
    }

    pub fn retired_schemes(&self) -> Vec<(ErasureScheme, Epoch)> {
        self.0.lock().retired_schemes.clone()
    }

    pub fn remaining_pieces(&self) -> u64 {
        let state = self.0.lock();
        state.in_rows + state.in_worklist.pieces + state.in_retiring
    }

    /// The number of pieces whose chunks must change their form.
    pub fn converting_pieces(&self) -> u64 {
        let state = self.0.lock();
        state.in_worklist.converting + state.in_retiring
    }

    /// The number of pieces whose chunks were found to lack another piece, and those chunks if they are few.
    pub fn incomplete_pieces(&self) -> (u64, Vec<ChunkId>) {
        let remaining = &self.0.lock().in_worklist;
        (remaining.incomplete, remaining.incomplete_chunks.clone())
    }

    /// Whether the disk has nothing left to relocate under `map`. `signal_count` is the current count of `placement_work`
    /// signals.
    ///
    /// A draining disk does not wait for a retiring table to be dropped: that needs a dead disk to be removed, which in
    /// turn needs every other disk to be settled.
    pub fn is_settled(&self, map: &ClusterMap, disk: DiskId, signal_count: u64) -> bool {
        let is_draining = map.disk(disk).is_some_and(|entry| !entry.accepts_chunks());
        let state = self.0.lock();
        state.emptied_at_signal == Some(signal_count)
            && state.unretired_schemes(map).is_empty()
            && leaving_rows(&map.layout, disk).all(|(version, _)| state.released_rows.contains(&version))
            && !(is_draining && count_rows_naming(map.layout.tables_for_new_pieces(), disk) > 0)
    }
}

impl RelocationState {
    /// Returns the retiring schemes that the disk has yet to report as converted under `map`.
    fn unretired_schemes(&self, map: &ClusterMap) -> Vec<ErasureScheme> {
        let schemes = map.layout.retiring.iter().map(|shards| shards.scheme);
        schemes.filter(|scheme| !self.retired_schemes.contains(&(*scheme, map.layout.epoch))).collect()
    }
}

/// Relocates pieces from the rows that the disk is leaving, its worklist and retiring schemes, until cancelled.
pub async fn run_relocation(disk: &RangeDisk) {
    let worker = RelocationWorker::new(disk);
    tokio::join!(
        Box::pin(hand_over_leaving_rows(&worker)),
        Box::pin(drain_worklist(&worker)),
        Box::pin(retire_schemes(&worker))
    );
}

async fn sleep_until_next_poll() {
    tokio::time::sleep(timer::until_next_tick(POLL_INTERVAL)).await;
}

/// Counts a pass that ended in an error as blocked, so that it is repeated.
fn tally_or_blocked(disk: &RangeDisk, result: Result<PassTally, DiskError>) -> PassTally {
    result.unwrap_or_else(|error| {
        tracing::debug!(disk = %disk.id, %error, "a pass over misplaced pieces failed; will retry");
        PassTally { blocked: 1, ..PassTally::default() }
    })
}

/// Hands over the pieces of the rows that the disk is leaving.
async fn hand_over_leaving_rows(worker: &RelocationWorker<'_>) {
    let disk = worker.disk;
    let state = &worker.disk.progress.relocate.0;
    let mut schedule = PassSchedule::default();
    let mut finished_epoch = None;
    loop {
        let map = disk.node.client().map();
        let started = Instant::now();
        let change_count = disk.node.generation();
        if finished_epoch != Some(map.epoch) && schedule.is_due(change_count, false, started) {
            let mut rows: Vec<(RowVersion, &PlacementRow)> = leaving_rows(&map.layout, disk.id).collect();
            let current: BTreeSet<RowVersion> = rows.iter().map(|(version, _)| *version).collect();
            let released = &state.lock().released_rows & &current;
            rows.retain(|(version, row)| !released.contains(version) && is_replaced(version.form, row, disk.id));
            state.lock().released_rows = released;
            let tally = hand_over_and_release_rows(worker, &map, &rows).await;
            schedule.record_pass(change_count, tally, started, Instant::now());
            finished_epoch = (tally.unfinished_count() == 0).then_some(map.epoch);
        }
        sleep_until_next_poll().await;
    }
}

async fn hand_over_and_release_rows(
    worker: &RelocationWorker<'_>,
    map: &ClusterMap,
    rows: &[(RowVersion, &PlacementRow)],
) -> PassTally {
    let disk = worker.disk;
    let state = &worker.disk.progress.relocate.0;
    let per_row = disk.store.usage().chunks.div_ceil(count_rows_naming(map.layout.tables(), disk.id).max(1) as u64);
    let mut tally = PassTally::default();
    let mut unlisted = rows.len() as u64;
    for rows in rows.chunks(ROWS_PER_PASS) {
        state.lock().in_rows = tally.unfinished_count() + unlisted * per_row;
        let mut unfinished = HashSet::new();
        let mut on_unfinished = |id: ChunkId| {
            unfinished.extend(map.layout.table(id.form()).map(|table| (id.form(), table.row_number_of(&id) as u32)));
        };
        let source = RelocationSource::Spans(leaving_spans(map, disk.id, rows).into());
        let result = worker
            .run_pass(&source, RelocationOptions { is_retiring: false, may_defer: false }, None, &mut on_unfinished)
            .await;
        if result.is_ok() {
            let versions = rows.iter().map(|(version, _)| *version);
            state.lock().released_rows.extend(versions.filter(|row| !unfinished.contains(&(row.form, row.number))));
        }
        tally.add(tally_or_blocked(disk, result));
        unlisted -= rows.len() as u64;
    }
    state.lock().in_rows = tally.unfinished_count();
    tally
}

/// Returns the sorted spans of the pieces that `disk` stored in the slots that it lost.
fn leaving_spans(map: &ClusterMap, disk: DiskId, rows: &[(RowVersion, &PlacementRow)]) -> Vec<RangeInclusive<ChunkId>> {
    let mut spans = Vec::new();
    for (version, row) in rows {
        let Some(table) = map.layout.table(version.form) else { continue };
        for leaver in row.leaving.iter().filter(|leaver| leaver.disk == disk) {
            let template = |group| ChunkId { group, hash: [0; 32] }.piece_id(version.form, leaver.position.into());
            spans.extend(
                map.metadata_groups().filter_map(template).map(|id| table.id_span(version.number as usize, id)),
            );
        }
    }
    spans.sort_unstable_by_key(|span| *span.start());
    spans.dedup();
    spans
}

/// Works through `Worklist::Placement`.
async fn drain_worklist(worker: &RelocationWorker<'_>) {
    let disk = worker.disk;
    let state = &worker.disk.progress.relocate.0;
    let mut schedule = PassSchedule::default();
    let mut last_inputs = None;
    loop {
        let change_count = disk.node.generation();
        let started = Instant::now();
        let signal_count = disk.progress.placement_work.count();
        // `retire_schemes` converts these shards. Any that remain afterwards are handled here.
        let excluded_forms: Vec<StorageForm> =
            state.lock().unretired_schemes(&disk.node.client().map()).into_iter().map(StorageForm::Shards).collect();
        let inputs = Some((signal_count, excluded_forms.clone()));
        let is_new = inputs != last_inputs;
        let is_empty = state.lock().emptied_at_signal.is_some();
        if (is_new || !is_empty) && schedule.is_due(change_count, is_new, started) {
            let options =
                RelocationOptions { is_retiring: false, may_defer: schedule.may_defer(change_count, started) };
            let on_count = |count: RemainingPieces| state.lock().in_worklist = count;
            let source = RelocationSource::Worklist { excluded_forms };
            let tally = tally_or_blocked(disk, worker.run_pass(&source, options, Some(&on_count), &mut |_| {}).await);
            schedule.record_pass(change_count, tally, started, Instant::now());
            last_inputs = inputs;
            let remaining = state.lock().in_worklist.with_total(tally.unfinished_count());
            on_count(remaining);
            state.lock().emptied_at_signal = (tally.unfinished_count() == 0).then_some(signal_count);
        }
        tokio::select! {
            () = sleep_until_next_poll() => {}
            () = disk.progress.placement_work.notified() => {}
        }
    }
}

/// Converts the shards of retiring schemes.
async fn retire_schemes(worker: &RelocationWorker<'_>) {
    let disk = worker.disk;
    let state = &worker.disk.progress.relocate.0;
    let mut schedule = PassSchedule::default();
    loop {
        let change_count = disk.node.generation();
        let started = Instant::now();
        let map = disk.node.client().map();
        let is_current = |(scheme, epoch): &(ErasureScheme, Epoch)| {
            *epoch == map.layout.epoch && map.layout.retiring.iter().any(|shards| shards.scheme == *scheme)
        };
        state.lock().retired_schemes.retain(is_current);
        let mut schemes = state.lock().unretired_schemes(&map);
        let on_count = |count: RemainingPieces| state.lock().in_retiring = count.pieces;
        if schemes.is_empty() {
            state.lock().in_retiring = 0;
            schedule = PassSchedule::default();
        } else if schedule.is_due(change_count, false, started) {
            schemes.sort_unstable();
            let source = RelocationSource::Spans(schemes.iter().map(|scheme| scheme.id_span()).collect());
            let options = RelocationOptions { is_retiring: true, may_defer: schedule.may_defer(change_count, started) };
            let mut unfinished = HashSet::new();
            let mut on_unfinished = |id: ChunkId| {
                unfinished.insert(id.form());
            };
            let result = match disk.progress.fence.raise_min_epoch(&disk.store, map.layout.epoch).await {
                Ok(()) => worker.run_pass(&source, options, Some(&on_count), &mut on_unfinished).await,
                Err(error) => Err(error),
            };
            if result.is_ok() && disk.node.client().map().layout.epoch == map.layout.epoch {
                schemes.retain(|scheme| !unfinished.contains(&StorageForm::Shards(*scheme)));
                state.lock().retired_schemes.extend(schemes.into_iter().map(|scheme| (scheme, map.layout.epoch)));
            }
            let tally = tally_or_blocked(disk, result);
            schedule.record_pass(change_count, tally, started, Instant::now());
            state.lock().in_retiring = tally.unfinished_count();
        }
        sleep_until_next_poll().await;
    }
}
