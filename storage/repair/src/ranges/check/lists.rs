//! The loops over `Worklist::New` and `Worklist::Garbage`. Neither reads the index while its list is empty.

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use cairn_storage_api::client::DiskError;
use cairn_storage_base::types::{ChunkId, now_ms};
use cairn_storage_chunk::{ChunkStore, StoredPiece, WorkItem, Worklist};
use tokio::time::Instant;

use super::decide::{Place, place};
use super::step::is_young;
use super::{CHANGE_WINDOW, Checker, MIN_PAUSE, POLL_INTERVAL, RETRY_PAUSE, STEP, poll_pause};
use crate::pressure::grace;
use crate::sweep::{MAP_PROPAGATION, StepError};

/// After a segment file was deleted or truncated, the garbage list is read at intervals that grow from the first to the
/// last of these. That finds uploads that commit pieces of the segment late, and ends the report of the loss once all
/// are repaired.
const FIRST_LOSS_RECHECK: Duration = Duration::from_secs(1);
const LAST_LOSS_RECHECK: Duration = Duration::from_secs(30);
/// The most corrupt pieces that join the garbage list before one pass.
const MAX_CORRUPT: usize = 8_192;

/// The result of one pass over a list.
#[derive(Default)]
struct Pass {
    /// Whether the list had any item.
    had_items: bool,
    /// Whether a metadata group did not respond.
    is_incomplete: bool,
    /// Whether a piece that may have been written under the previous assignment of chunks to disks is still unchecked.
    has_unchecked: bool,
    condemned_bytes: u64,
    lost_segments: BTreeSet<u64>,
}

/// Checks each new piece once it is old enough, and exports the disk's number of misplaced pieces.
pub async fn check_new(checker: &Checker<'_>) {
    let disk = checker.disk;
    // The list's count of additions when it was last found empty.
    let mut empty_at = None;
    let misplaced = metrics::gauge!("cairn_chunks_misplaced", "disk" => disk.id.to_string());
    loop {
        misplaced.set(disk.progress.misplaced() as f64);
        let (begun, additions) = (Instant::now(), disk.store.work_additions(Worklist::New));
        let (_, change) = checker.map();
        let pass = if empty_at == Some(additions) { Ok(Pass::default()) } else { pass(checker, Worklist::New).await };
        let mut rest = Duration::ZERO;
        match pass {
            Ok(pass) => {
                empty_at = (!pass.had_items).then_some(additions);
                if !pass.has_unchecked && begun >= change.propagated_at {
                    *disk.progress.check.checked.lock() = Some(change.assignment);
                }
                if pass.had_items {
                    rest = (checker.new_delay(&change) / 2).max(begun.elapsed());
                }
            }
            Err(error) => {
                tracing::debug!(disk = %disk.id, %error, "failed to check new pieces; will retry");
                rest = RETRY_PAUSE;
            }
        }
        let until = Instant::now() + rest.saturating_sub(POLL_INTERVAL);
        poll_pause().await;
        while Instant::now() < until && checker.map().1.map == change.map {
            poll_pause().await;
        }
    }
}

/// Marks and sweeps the pieces that may be garbage, and queues the damaged ones for repair.
pub async fn check_garbage(checker: &Checker<'_>) {
    let (disk, lost) = (checker.disk, checker.disk.store.lost_segments());
    let (mut empty_at, mut seen_losses, mut recheck) = (None, 0, None);
    loop {
        let (begun, finished_ms) = (Instant::now(), disk.walk.finished_ms());
        let (losses, is_loss_listed) = (lost.noticed(), !lost.awaits_scan());
        let (_, corrupt) = disk.store.corrupt_copies(MAX_CORRUPT);
        let result = async {
            if !corrupt.is_empty() {
                disk.store.change_work(Vec::new(), corrupt.iter().map(|id| (Worklist::Garbage, *id)).collect()).await?;
            }
            let additions = disk.store.work_additions(Worklist::Garbage);
            let pass =
                if empty_at == Some(additions) { Pass::default() } else { pass(checker, Worklist::Garbage).await? };
            empty_at = (!pass.had_items).then_some(additions);
            if pass.is_incomplete {
                return Ok(false);
            }
            disk.walk.end_garbage_pass(finished_ms, pass.condemned_bytes);
            let has_losses = !pass.lost_segments.is_empty() || !lost.list(1).is_empty();
            // The full scan after a loss puts all damaged pieces on this list.
            if has_losses && is_loss_listed && lost.noticed() == losses {
                let needed = pass.lost_segments;
                checker.blocking(move |store| store.losses_scanned(losses, &needed)).await?;
            }
            Ok::<bool, DiskError>(true)
        };
        let is_complete = result.await.unwrap_or_else(|error| {
            tracing::debug!(disk = %disk.id, %error, "failed to collect garbage; will retry");
            false
        });
        let least = begun.elapsed() * 2;
        recheck = recheck.map(|pause: Duration| pause + pause / 2).filter(|pause| *pause < LAST_LOSS_RECHECK);
        loop {
            poll_pause().await;
            if !lost.awaits_scan() && lost.noticed() != seen_losses {
                (seen_losses, recheck) = (lost.noticed(), Some(FIRST_LOSS_RECHECK));
            }
            let is_urgent = !is_complete || !lost.list(1).is_empty();
            let sooner = recheck.or(is_urgent.then_some(LAST_LOSS_RECHECK));
            let rest = checker.walk_every().min(sooner.map_or(Duration::MAX, |pause| pause.max(least)));
            // Polls are not exactly one interval apart.
            if begun.elapsed() + POLL_INTERVAL / 2 >= rest {
                break;
            }
        }
    }
}

/// Items of a list, each with its piece if that still exists.
type Page = Vec<(WorkItem, Option<StoredPiece>)>;

fn read_page(store: &ChunkStore, list: Worklist, after: Option<ChunkId>) -> Result<Page, DiskError> {
    let items = store.work(list, after, STEP)?;
    metrics::counter!("cairn_worklist_items_read_total").increment(items.len() as u64);
    let with_piece = |item: WorkItem| -> Result<_, DiskError> {
        Ok((item, store.stat_with_damage(&item.id)?.map(|(info, damage)| (item.id, info, damage))))
    };
    items.into_iter().map(with_piece).collect()
}

/// Whether an undamaged piece was marked as garbage too recently to be deleted. Until then it needs no query, which may
/// cost the group's leader a seek. Its reference is checked again before any deletion.
fn awaits_grace((_, info, damage): &StoredPiece, grace_ms: u64) -> bool {
    let marked_for = info.condemned_ms.and_then(|since| now_ms().checked_sub(since));
    damage.is_none() && marked_for.is_some_and(|marked_for| marked_for < grace_ms)
}

/// Checks the pieces on `list` once. Those of a group that does not respond stay on it.
async fn pass(checker: &Checker<'_>, list: Worklist) -> Result<Pass, DiskError> {
    let disk = checker.disk;
    let (mut pass, mut after, mut silent) = (Pass::default(), None, HashSet::new());
    loop {
        let turn = checker.turn.lock().await;
        let page = checker.blocking(move |store| read_page(store, list, after)).await?;
        pass.had_items |= !page.is_empty();
        let (map, change) = checker.map();
        let delay = checker.new_delay(&change);
        // A filling disk may have listed the row before a write under the previous map arrived. Whether it lacks the
        // piece shows only when it has finished.
        let awaits_fill = |(id, info, _): &StoredPiece| {
            change.covers(info.stored_ms, CHANGE_WINDOW)
                && matches!(place(&map, disk.id, *id, info.len), Place::Right { is_filling: true, .. })
        };
        let grace_ms = grace(&*disk.world).chunks_ms();
        let waits = |piece: &StoredPiece| match list {
            Worklist::New => is_young(piece, delay) || awaits_fill(piece),
            Worklist::Garbage | Worklist::Placement => awaits_grace(piece, grace_ms),
        };
        for run in page.chunk_by(|(left, _), (right, _)| left.id.group == right.id.group) {
            let group = run[0].0.id.chunk().group;
            // A group that is not in the map cannot be queried, so its pieces are kept.
            if !map.metadata_groups().any(|known| known == group) {
                continue;
            }
            let existing = || run.iter().filter_map(|(item, piece)| Some((*item, (*piece)?)));
            let (waiting, due): (Vec<_>, Vec<_>) = existing().partition(|(_, piece)| waits(piece));
            let marked = waiting.iter().filter_map(|(_, (_, info, _))| info.condemned_ms.map(|_| u64::from(info.len)));
            pass.condemned_bytes += marked.sum::<u64>();
            let (items, due): (Vec<_>, Vec<_>) = due.into_iter().unzip();
            let mut done: HashSet<ChunkId> = HashSet::new();
            if !due.is_empty() && !silent.contains(&group) {
                match checker.step(group, &due, items).await {
                    Ok(checked) => {
                        done.extend(due.iter().map(|(id, ..)| *id).filter(|id| !checked.unchecked.contains(id)));
                        pass.condemned_bytes += checked.condemned_bytes;
                        pass.lost_segments.extend(checked.lost_segments);
                    }
                    Err(StepError::Disk(error)) => return Err(error),
                    Err(error) => {
                        tracing::debug!(disk = %disk.id, %group, %error, "skipping the pieces of a group for now");
                        pass.is_incomplete = true;
                        silent.insert(group);
                    }
                }
            }
            pass.has_unchecked |= existing()
                .any(|(_, (id, info, _))| !done.contains(&id) && change.covers(info.stored_ms, MAP_PROPAGATION));
        }
        drop(turn);
        if page.len() < STEP {
            return Ok(pass);
        }
        after = page.last().map(|(item, _)| item.id);
        tokio::time::sleep(MIN_PAUSE).await;
    }
}
