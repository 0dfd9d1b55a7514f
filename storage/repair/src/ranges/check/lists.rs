//! The loops over `Worklist::New` and `Worklist::Garbage`. Neither reads the index while its list is empty.

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use cairn_storage_api::client::DiskError;
use cairn_storage_base::types::{ChunkId, now_ms};
use cairn_storage_chunk::{ChunkStore, StoredPiece, Worklist, WorklistItem};
use tokio::time::Instant;

use super::decide::{PlacementClass, classify_placement};
use super::step::is_younger_than;
use super::{
    CHANGE_WINDOW, MIN_STEP_DELAY, PIECES_PER_STEP, POLL_INTERVAL, PieceChecker, RETRY_DELAY, sleep_until_next_poll,
};
use crate::pressure::cached_gc_grace;
use crate::sweep::{MAP_PROPAGATION_DELAY, ScanStepError};

/// After a segment file was deleted or truncated, the garbage list is read at intervals that grow from the first to the
/// last of these. That finds uploads that commit pieces of the segment late, and ends the report of the loss once all
/// are repaired.
const MIN_LOSS_RECHECK_DELAY: Duration = Duration::from_secs(1);
const MAX_LOSS_RECHECK_DELAY: Duration = Duration::from_secs(30);
/// The most corrupt pieces that join the garbage list before one pass.
const MAX_CORRUPT_PER_PASS: usize = 8_192;
/// The most items that one step reads. The disk's other checks wait meanwhile, and each item may cost a seek.
const MAX_ITEMS_PER_PAGE: usize = 8 * PIECES_PER_STEP;

/// The result of one pass over a list.
#[derive(Default)]
struct WorklistPassResult {
    /// Whether the list had any item.
    had_items: bool,
    /// Whether a metadata group did not respond.
    is_incomplete: bool,
    /// Whether a piece that may have been written under the previous assignment of chunks to disks is still unchecked.
    has_unchecked: bool,
    marked_bytes: u64,
    lost_segments: BTreeSet<u64>,
}

/// Checks each new piece once it is old enough, and exports the disk's number of misplaced pieces.
pub async fn run_new_piece_checks(checker: &PieceChecker<'_>) {
    let disk = checker.disk;
    // The list's count of additions when it was last found empty.
    let mut empty_at = None;
    let misplaced = metrics::gauge!("cairn_chunks_misplaced", "disk" => disk.id.to_string());
    loop {
        misplaced.set(disk.progress.misplaced_count() as f64);
        let started = Instant::now();
        let additions = disk.store.worklist_addition_count(Worklist::New);
        let (_, change) = checker.observe_map_change();
        let pass = if empty_at == Some(additions) {
            Ok(WorklistPassResult::default())
        } else {
            sweep_and_check_worklist(checker, Worklist::New).await
        };
        let mut delay = Duration::ZERO;
        match pass {
            Ok(pass) => {
                empty_at = (!pass.had_items).then_some(additions);
                if !pass.has_unchecked && started >= change.propagated_at {
                    *disk.progress.check.checked_epoch.lock() = Some(change.assignment_epoch);
                }
                if pass.had_items {
                    delay = (checker.new_piece_delay(&change) / 2).max(started.elapsed());
                }
            }
            Err(error) => {
                tracing::debug!(disk = %disk.id, %error, "failed to check new pieces; will retry");
                delay = RETRY_DELAY;
            }
        }
        let deadline = Instant::now() + delay.saturating_sub(POLL_INTERVAL);
        sleep_until_next_poll().await;
        while Instant::now() < deadline && checker.observe_map_change().1.map_epoch == change.map_epoch {
            sleep_until_next_poll().await;
        }
    }
}

/// Marks and sweeps the pieces that may be garbage, and queues the damaged ones for repair.
pub async fn run_garbage_checks(checker: &PieceChecker<'_>) {
    let disk = checker.disk;
    let lost_tracker = checker.disk.store.lost_segments();
    let mut empty_at = None;
    let mut seen_losses = 0;
    let mut recheck_delay = None;
    loop {
        let started = Instant::now();
        let finished_ms = disk.scan_progress.finished_ms();
        let losses = lost_tracker.loss_count();
        let is_loss_listed = !lost_tracker.needs_scan();
        let (_, corrupt) = disk.store.corrupt_copies(MAX_CORRUPT_PER_PASS);
        let result = async {
            if !corrupt.is_empty() {
                disk.store
                    .update_worklists(Vec::new(), corrupt.iter().map(|id| (Worklist::Garbage, *id)).collect())
                    .await?;
            }
            let additions = disk.store.worklist_addition_count(Worklist::Garbage);
            let pass = if empty_at == Some(additions) {
                WorklistPassResult::default()
            } else {
                sweep_and_check_worklist(checker, Worklist::Garbage).await?
            };
            empty_at = (!pass.had_items).then_some(additions);
            if pass.is_incomplete {
                return Ok(false);
            }
            disk.scan_progress.end_garbage_pass(finished_ms, pass.marked_bytes);
            let has_losses = !pass.lost_segments.is_empty() || !lost_tracker.list(1).is_empty();
            // The full scan after a loss puts all damaged pieces on this list.
            if has_losses && is_loss_listed && lost_tracker.loss_count() == losses {
                let needed = pass.lost_segments;
                checker.with_store_blocking(move |store| store.forget_resolved_lost_segments(losses, &needed)).await?;
            }
            Ok::<bool, DiskError>(true)
        };
        let is_complete = result.await.unwrap_or_else(|error| {
            tracing::debug!(disk = %disk.id, %error, "failed to collect garbage; will retry");
            false
        });
        let min_delay = started.elapsed() * 2;
        recheck_delay = recheck_delay
            .map(|previous: Duration| previous + previous / 2)
            .filter(|previous| *previous < MAX_LOSS_RECHECK_DELAY);
        loop {
            sleep_until_next_poll().await;
            if !lost_tracker.needs_scan() && lost_tracker.loss_count() != seen_losses {
                (seen_losses, recheck_delay) = (lost_tracker.loss_count(), Some(MIN_LOSS_RECHECK_DELAY));
            }
            let is_urgent = !is_complete || !lost_tracker.list(1).is_empty();
            let urgent_delay = recheck_delay.or(is_urgent.then_some(MAX_LOSS_RECHECK_DELAY));
            let delay =
                checker.scan_interval().min(urgent_delay.map_or(Duration::MAX, |previous| previous.max(min_delay)));
            // Polls are not exactly one interval apart.
            if started.elapsed() + POLL_INTERVAL / 2 >= delay {
                break;
            }
        }
    }
}

/// Consecutive items of a list.
#[derive(Default)]
pub(super) struct WorklistPage {
    /// Each item, with its piece if that still exists.
    pub items: Vec<(WorklistItem, Option<StoredPiece>)>,
    pub is_last: bool,
}

/// Reads items until [`PIECES_PER_STEP`] of them do not [await the grace time](awaits_grace), or [`MAX_ITEMS_PER_PAGE`]
/// in all. A step costs a Raft command and fsyncs, however few pieces it deletes.
pub(super) fn read_worklist_page(
    store: &ChunkStore,
    list: Worklist,
    mut after: Option<ChunkId>,
    grace_ms: u64,
) -> Result<WorklistPage, DiskError> {
    let mut page = WorklistPage::default();
    let mut due_count = 0;
    while !page.is_last && page.items.len() < MAX_ITEMS_PER_PAGE {
        let items = store.list_work(list, after, PIECES_PER_STEP)?;
        let is_last = items.len() < PIECES_PER_STEP;
        for item in items {
            if due_count == PIECES_PER_STEP {
                return Ok(page);
            }
            let piece = store.stat_with_damage(&item.id)?.map(|(info, damage)| (item.id, info, damage));
            let is_waiting = list == Worklist::Garbage && piece.is_some_and(|piece| awaits_grace(&piece, grace_ms));
            due_count += usize::from(!is_waiting);
            after = Some(item.id);
            page.items.push((item, piece));
        }
        page.is_last = is_last;
    }
    Ok(page)
}

/// Whether an undamaged piece was marked as garbage too recently to be deleted. Until then it needs no query, which may
/// cost the group's leader a seek. Its reference is checked again before any deletion.
fn awaits_grace((_, info, damage): &StoredPiece, grace_ms: u64) -> bool {
    let marked_for = info.condemned_ms.and_then(|since| now_ms().checked_sub(since));
    damage.is_none() && marked_for.is_some_and(|marked_for| marked_for < grace_ms)
}

/// Checks the pieces on `list` once. Those of a group that does not respond stay on it.
async fn sweep_and_check_worklist(checker: &PieceChecker<'_>, list: Worklist) -> Result<WorklistPassResult, DiskError> {
    let disk = checker.disk;
    let mut pass = WorklistPassResult::default();
    let mut after = None;
    let mut unresponsive = HashSet::new();
    loop {
        let step_guard = checker.step_lock.lock().await;
        let grace_ms = cached_gc_grace(&*disk.node).chunk_grace_ms();
        let WorklistPage { items: page, is_last } =
            checker.with_store_blocking(move |store| read_worklist_page(store, list, after, grace_ms)).await?;
        metrics::counter!("cairn_worklist_items_read_total").increment(page.len() as u64);
        pass.had_items |= !page.is_empty();
        let (map, change) = checker.observe_map_change();
        let delay = checker.new_piece_delay(&change);
        // A filling disk may have listed the row before a write under the previous map arrived. Whether it lacks the
        // piece shows only when it has finished.
        let awaits_fill = |(id, info, _): &StoredPiece| {
            change.is_near_or_before(info.stored_ms, CHANGE_WINDOW)
                && matches!(
                    classify_placement(&map, disk.id, *id, info.len),
                    PlacementClass::Assigned { is_filling: true, .. }
                )
        };
        let must_wait = |piece: &StoredPiece| match list {
            Worklist::New => is_younger_than(piece, delay) || awaits_fill(piece),
            Worklist::Garbage | Worklist::Placement => awaits_grace(piece, grace_ms),
        };
        for group_items in page.chunk_by(|(left, _), (right, _)| left.id.group == right.id.group) {
            let group = group_items[0].0.id.chunk_id().group;
            // A group that is not in the map cannot be queried, so its pieces are kept.
            if !map.metadata_groups().any(|known| known == group) {
                continue;
            }
            let existing = || group_items.iter().filter_map(|(item, piece)| Some((*item, (*piece)?)));
            let (waiting, due): (Vec<_>, Vec<_>) = existing().partition(|(_, piece)| must_wait(piece));
            let marked = waiting.iter().filter_map(|(_, (_, info, _))| info.condemned_ms.map(|_| u64::from(info.len)));
            pass.marked_bytes += marked.sum::<u64>();
            let (items, due): (Vec<_>, Vec<_>) = due.into_iter().unzip();
            let mut done: HashSet<ChunkId> = HashSet::new();
            if !due.is_empty() && !unresponsive.contains(&group) {
                match checker.sweep_and_check_placement(group, &due, items).await {
                    Ok(step_result) => {
                        done.extend(due.iter().map(|(id, ..)| *id).filter(|id| !step_result.unchecked.contains(id)));
                        pass.marked_bytes += step_result.marked_bytes;
                        pass.lost_segments.extend(step_result.lost_segments);
                    }
                    Err(ScanStepError::Disk(error)) => return Err(error),
                    Err(error) => {
                        tracing::debug!(disk = %disk.id, %group, %error, "skipping the pieces of a group for now");
                        pass.is_incomplete = true;
                        unresponsive.insert(group);
                    }
                }
            }
            pass.has_unchecked |= existing().any(|(_, (id, info, _))| {
                !done.contains(&id) && change.is_near_or_before(info.stored_ms, MAP_PROPAGATION_DELAY)
            });
        }
        drop(step_guard);
        if is_last {
            return Ok(pass);
        }
        after = page.last().map(|(item, _)| item.id);
        tokio::time::sleep(MIN_STEP_DELAY).await;
    }
}
