//! The full scan, which checks every piece of a disk. It finds what the worklists miss, such as garbage of which the
//! disk was never notified. Its progress is saved in the chunk index, so a restart neither causes nor repeats it.
//!
//! A scheduled scan is slow. A scan runs at full speed on a new disk or index, after a change of placement or
//! redundancy, after the loss of a segment file, when space pressure begins, and for `cairn gc run`.
//!
//! A restart causes no scan, yet a segment that was truncated meanwhile is found.

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use cairn_storage_api::client::DiskError;
use cairn_storage_base::timer;
use cairn_storage_base::types::{ChunkId, Epoch, GroupId, UnixMillis, now_ms};
use cairn_storage_chunk::ChunkStore;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{MIN_STEP_DELAY, PIECES_PER_STEP, POLL_INTERVAL, PieceChecker, RETRY_DELAY, sleep_until_next_poll};
use crate::pressure::{cached_gc_grace, refresh_pressure_and_get_grace};
use crate::sweep::{ScanStepError, record_lost_segments};

const SCAN_STATE_NOTE: &str = "full-scan";
/// The shortest and the longest interval between scheduled scans, in milliseconds.
const MIN_SCAN_PERIOD_MS: u64 = 84_000;
const MAX_SCAN_PERIOD_MS: u64 = 42 * 24 * 60 * 60 * 1000;
/// The longest pause between two steps of a scheduled scan.
const MAX_STEP_DELAY: Duration = Duration::from_secs(5);
/// How often progress is saved.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);
/// After this many retries without progress, a scan counts as failed. It resumes later.
const MAX_RETRIES: usize = 8;

/// The saved state, as JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SavedScanState {
    /// The `DataLayout::epoch` of the last complete scan.
    layout: Option<Epoch>,
    /// When the last scan began.
    started_ms: UnixMillis,
    /// Whether the disk was under space pressure at the last check.
    pressure: bool,
    running: Option<UnfinishedScan>,
}

/// A scan that has not ended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct UnfinishedScan {
    layout: Epoch,
    is_paced: bool,
    /// The id, as text, up to which all pieces are checked.
    after: Option<String>,
    /// The number of checked pieces, and the total size in bytes of those marked as garbage.
    checked: usize,
    condemned_bytes: u64,
}

impl SavedScanState {
    /// Reads the saved state. If it is missing or malformed, a new scan becomes due. Blocking.
    pub fn load(store: &ChunkStore) -> Result<Self, DiskError> {
        Ok(store.load_note(SCAN_STATE_NOTE)?.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default())
    }

    /// Returns the scan to run now, if any. `is_urgent` requests a new one at full speed.
    fn next_due_scan(
        &self,
        layout: Epoch,
        is_urgent: bool,
        now: UnixMillis,
        period: Duration,
    ) -> Option<UnfinishedScan> {
        let new_scan = |is_paced| Some(UnfinishedScan { layout, is_paced, ..UnfinishedScan::default() });
        match &self.running {
            _ if is_urgent => new_scan(false),
            Some(running) if running.layout == layout => Some(running.clone()),
            _ if self.layout != Some(layout) => new_scan(false),
            // The clock may have been set back.
            _ if u128::from(now.abs_diff(self.started_ms)) >= period.as_millis() => new_scan(true),
            _ => None,
        }
    }
}

/// Returns the interval between scheduled scans, which find the garbage whose hints were lost: seven grace periods, or
/// a week by default.
fn full_scan_period(checker: &PieceChecker<'_>) -> Duration {
    let grace = cached_gc_grace(&*checker.disk.node);
    Duration::from_millis(grace.0.saturating_mul(7).clamp(MIN_SCAN_PERIOD_MS, MAX_SCAN_PERIOD_MS))
}

/// Runs each full scan when it is due.
pub async fn run_full_scans(checker: &PieceChecker<'_>, mut saved_state: SavedScanState) {
    let disk = checker.disk;
    let lost_tracker = checker.disk.store.lost_segments();
    loop {
        let pressure_began = sync_pressure_and_detect_start(checker, &mut saved_state).await;
        let (map, change) = checker.observe_map_change();
        let layout = map.layout.epoch;
        let losses_at_start = lost_tracker.loss_count();
        let has_loss = lost_tracker.needs_scan();
        *disk.progress.check.scanned_epoch.lock() = saved_state.layout.filter(|_| !has_loss);
        let is_urgent = pressure_began || has_loss || disk.scan_progress.is_scan_requested();
        let Some(running) = saved_state.next_due_scan(layout, is_urgent, now_ms(), full_scan_period(checker)) else {
            sleep_until_next_poll().await;
            continue;
        };
        if saved_state.layout != Some(layout) {
            tokio::time::sleep_until(change.propagated_at).await;
        }
        // Only a scan from the first piece serves a request.
        let running = if disk.scan_progress.begin_scan() {
            UnfinishedScan { layout, ..UnfinishedScan::default() }
        } else {
            running
        };
        disk.scan_progress.add_checked_and_freed(running.checked, 0);
        let started = Instant::now();
        let is_from_start = running.after.is_none();
        if is_from_start {
            saved_state.started_ms = now_ms();
            metrics::counter!("cairn_full_scans_total").increment(1);
        }
        saved_state.running = Some(running.clone());
        save_scan_state(checker, &saved_state).await;
        let mut scan = FullScan {
            checker,
            saved_state: &mut saved_state,
            running,
            losses_at_start,
            saved_at: started,
            skipped: Vec::new(),
            has_skipped: false,
            unresponsive: HashSet::new(),
            lost_segments: BTreeSet::new(),
        };
        let outcome = scan.scan_all().await;
        let FullScan { running, lost_segments, .. } = scan;
        if outcome == ScanOutcome::Complete {
            if is_from_start
                && let Err(error) = checker
                    .with_store_blocking(move |store| {
                        store.forget_resolved_lost_segments(losses_at_start, &lost_segments)
                    })
                    .await
            {
                tracing::warn!(disk = %disk.id, %error, "failed to save the lengths of truncated segments");
            }
            (saved_state.layout, saved_state.running) = (Some(layout), None);
            save_scan_state(checker, &saved_state).await;
            metrics::histogram!("cairn_walk_seconds", "disk" => disk.id.to_string())
                .record(started.elapsed().as_secs_f64());
        }
        // The scan that replaces an interrupted one serves its request.
        if outcome == ScanOutcome::Interrupted {
            disk.scan_progress.requeue_request();
        }
        disk.store.start_reclaiming_now();
        disk.scan_progress.end_scan((outcome == ScanOutcome::Complete).then_some(running.condemned_bytes));
        tracing::debug!(disk = %disk.id, complete = outcome == ScanOutcome::Complete, took = ?started.elapsed(), "full scan ended");
        tokio::time::sleep(if outcome == ScanOutcome::Failed { RETRY_DELAY } else { MIN_STEP_DELAY }).await;
    }
}

/// Records a change of space pressure in the note, and returns whether pressure began.
async fn sync_pressure_and_detect_start(checker: &PieceChecker<'_>, saved_state: &mut SavedScanState) -> bool {
    let node = &*checker.disk.node;
    let is_active = || node.pressure().lock().active;
    // After a restart, the cached state is a default until the root group has responded.
    if is_active() == saved_state.pressure
        || (saved_state.pressure && (refresh_pressure_and_get_grace(node).await.is_err() || is_active()))
    {
        return false;
    }
    saved_state.pressure = !saved_state.pressure;
    if !saved_state.pressure {
        save_scan_state(checker, saved_state).await;
    }
    saved_state.pressure
}

/// Saves the note. A failure only repeats work after a restart.
async fn save_scan_state(checker: &PieceChecker<'_>, saved_state: &SavedScanState) {
    let Ok(bytes) = serde_json::to_vec(saved_state) else { return };
    if let Err(error) = checker.with_store_blocking(move |store| store.save_note(SCAN_STATE_NOTE, &bytes)).await {
        tracing::warn!(disk = %checker.disk.id, %error, "failed to save the progress of a full scan");
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ScanOutcome {
    Complete,
    /// Another scan must start from the first piece.
    Interrupted,
    /// The disk or a group did not respond.
    Failed,
}

struct FullScan<'a, 'd> {
    checker: &'a PieceChecker<'d>,
    saved_state: &'a mut SavedScanState,
    running: UnfinishedScan,
    /// `LostSegments::loss_count` before the scan.
    losses_at_start: u64,
    saved_at: Instant,
    /// The runs of ids to resume because their group did not respond: the `group` field of their ids, which includes a
    /// shard's tag, and the piece after which to resume.
    skipped: Vec<(GroupId, Option<ChunkId>)>,
    /// Whether any run of ids was skipped. The saved position then stays before that run, so a restart checks it.
    has_skipped: bool,
    /// The groups that did not respond in this attempt.
    unresponsive: HashSet<GroupId>,
    lost_segments: BTreeSet<u64>,
}

impl FullScan<'_, '_> {
    /// Scans the remaining pieces. An unresponsive group is resumed at the end, so that it does not block the others.
    async fn scan_all(&mut self) -> ScanOutcome {
        let mut runs = vec![(None, self.running.after.as_ref().and_then(|text| text.parse().ok()))];
        let mut retries = 0;
        let mut furthest = None;
        loop {
            for (only_group, after) in runs {
                let outcome = self.scan_from(only_group, after).await;
                if outcome != ScanOutcome::Complete {
                    return outcome;
                }
            }
            if self.skipped.is_empty() {
                return ScanOutcome::Complete;
            }
            let position = self.skipped.iter().min().copied();
            (retries, furthest) = if position > furthest { (0, position) } else { (retries + 1, furthest) };
            if retries == MAX_RETRIES {
                return ScanOutcome::Failed;
            }
            if !self.sleep_unless_interrupted(RETRY_DELAY).await {
                return ScanOutcome::Interrupted;
            }
            self.unresponsive.clear();
            runs = self.skipped.drain(..).map(|(only_group, after)| (Some(only_group), after)).collect();
        }
    }

    /// Scans the pieces that follow `after`: those whose ids have the group field `only_group`, or all.
    async fn scan_from(&mut self, only_group: Option<GroupId>, mut after: Option<ChunkId>) -> ScanOutcome {
        let mut failures = 0;
        loop {
            let delay = match self.sweep_and_check_next_page(only_group, &mut after).await {
                Ok(false) => return ScanOutcome::Complete,
                Ok(true) => {
                    failures = 0;
                    self.step_delay()
                }
                // The supervisor handles a disk that hangs or disappears.
                Err(error) if failures < MAX_RETRIES => {
                    tracing::debug!(disk = %self.checker.disk.id, %error, "full scan step failed; will retry");
                    failures += 1;
                    RETRY_DELAY
                }
                Err(error) => {
                    tracing::warn!(disk = %self.checker.disk.id, %error, "pausing a full scan after repeated failures");
                    return ScanOutcome::Failed;
                }
            };
            if !self.has_skipped {
                self.running.after = after.map(|id| id.to_string());
                self.saved_state.running = Some(self.running.clone());
                if self.saved_at.elapsed() >= SAVE_INTERVAL {
                    save_scan_state(self.checker, self.saved_state).await;
                    self.saved_at = Instant::now();
                }
            }
            if !self.sleep_unless_interrupted(delay).await {
                return ScanOutcome::Interrupted;
            }
        }
    }

    /// Checks the next pieces and advances `after` past them. Returns whether more may remain.
    async fn sweep_and_check_next_page(
        &mut self,
        only_group: Option<GroupId>,
        after: &mut Option<ChunkId>,
    ) -> Result<bool, DiskError> {
        let checker = self.checker;
        let disk = self.checker.disk;
        let from = *after;
        let _step_guard = checker.step_lock.lock().await;
        let pieces = checker.with_store_blocking(move |store| store.list_with_damage(from, PIECES_PER_STEP)).await?;
        metrics::counter!("cairn_index_entries_read_total").increment(pieces.len() as u64);
        let (map, _) = checker.observe_map_change();
        for group_pieces in pieces.chunk_by(|(left, ..), (right, ..)| left.group == right.group) {
            let last = group_pieces[group_pieces.len() - 1].0;
            if only_group.is_some_and(|only_group| last.group > only_group) {
                return Ok(false);
            }
            let group = last.chunk_id().group;
            // A group that is not in the map cannot be queried, so its pieces are kept.
            if map.metadata_groups().any(|known| known == group) {
                if !self.unresponsive.contains(&group) {
                    match checker.sweep_and_check_placement(group, group_pieces, Vec::new()).await {
                        Ok(step_result) => {
                            self.running.condemned_bytes += step_result.marked_bytes;
                            self.running.checked += group_pieces.len();
                            disk.scan_progress.add_checked_and_freed(group_pieces.len(), 0);
                            record_lost_segments(disk.id, &mut self.lost_segments, step_result.lost_segments);
                        }
                        Err(ScanStepError::Disk(error)) => return Err(error),
                        Err(error) => {
                            tracing::debug!(disk = %disk.id, %group, %error, "full scan is skipping a group for now");
                            self.unresponsive.insert(group);
                        }
                    }
                }
                if self.unresponsive.contains(&group) {
                    self.skipped.push((last.group, *after));
                    self.has_skipped = true;
                    *after = Some(ChunkId { group: last.group, hash: [0xff; 32] });
                    return Ok(true);
                }
            }
            *after = Some(last);
        }
        Ok(pieces.len() == PIECES_PER_STEP)
    }

    /// Returns the pause between two steps. A scheduled scan is spread over half of its period, if the disk has that
    /// many pieces.
    fn step_delay(&self) -> Duration {
        if !self.running.is_paced {
            return MIN_STEP_DELAY;
        }
        let steps = self.checker.disk.store.usage().chunks / PIECES_PER_STEP as u64 + 1;
        full_scan_period(self.checker).div_f64(steps as f64 * 2.0).clamp(MIN_STEP_DELAY, MAX_STEP_DELAY)
    }

    /// Sleeps for `delay` and returns `true`, or returns `false` early if another scan must replace this one.
    async fn sleep_unless_interrupted(&self, delay: Duration) -> bool {
        let disk = self.checker.disk;
        let deadline = Instant::now() + delay;
        while Instant::now() < deadline {
            tokio::time::sleep_until(deadline.min(Instant::now() + timer::until_next_tick(POLL_INTERVAL))).await;
            let pressure_began = !self.saved_state.pressure && disk.node.pressure().lock().active;
            // A scan at full speed ends first, so that repeated requests cannot keep it from ending.
            if (self.running.is_paced && (pressure_began || disk.scan_progress.is_scan_requested()))
                || disk.store.lost_segments().loss_count() != self.losses_at_start
                || disk.node.client().map().layout.epoch != self.running.layout
            {
                return false;
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scan_runs_only_with_a_reason_and_resumes_only_under_its_own_layout() {
        let period = Duration::from_millis(100);
        let layout = Epoch(4);
        let new_scan = |layout, is_paced| Some(UnfinishedScan { layout, is_paced, ..UnfinishedScan::default() });
        assert_eq!(SavedScanState::default().next_due_scan(layout, false, 0, period), new_scan(layout, false));
        let mut saved_state = SavedScanState { layout: Some(layout), started_ms: 500, ..SavedScanState::default() };
        assert_eq!(saved_state.next_due_scan(layout, false, 599, period), None);
        assert_eq!(
            [600, 400].map(|now| saved_state.next_due_scan(layout, false, now, period)),
            [new_scan(layout, true), new_scan(layout, true)]
        );
        saved_state.running =
            Some(UnfinishedScan { layout, is_paced: true, after: Some("x".to_owned()), ..UnfinishedScan::default() });
        let saved_state: SavedScanState = serde_json::from_slice(&serde_json::to_vec(&saved_state).unwrap()).unwrap();
        assert_eq!(saved_state.next_due_scan(layout, false, 500, period), saved_state.running);
        assert_eq!(saved_state.next_due_scan(layout, true, 500, period), new_scan(layout, false));
        assert_eq!(saved_state.next_due_scan(Epoch(5), false, 500, period), new_scan(Epoch(5), false));
    }
}
