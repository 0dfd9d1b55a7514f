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

use super::{Checker, MIN_PAUSE, POLL_INTERVAL, RETRY_PAUSE, STEP, poll_pause};
use crate::pressure::fetch_grace;
use crate::sweep::{StepError, note_lost_segments};

const NOTE: &str = "full-scan";
/// The interval between scheduled scans, as a multiple of `Grace::walk_every`: a week by default.
const PERIOD_FACTOR: u32 = 168;
/// The longest pause between two steps of a scheduled scan.
const MAX_PAUSE: Duration = Duration::from_secs(5);
/// How often progress is saved.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);
/// After this many retries without progress, a scan counts as failed. It resumes later.
const RETRIES: usize = 8;

/// The saved state, as JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Note {
    /// The `DataLayout::epoch` of the last complete scan.
    layout: Option<Epoch>,
    /// When the last scan began.
    started_ms: UnixMillis,
    /// Whether the disk was under space pressure at the last check.
    pressure: bool,
    running: Option<Running>,
}

/// A scan that has not ended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Running {
    layout: Epoch,
    is_paced: bool,
    /// The id, as text, up to which all pieces are checked.
    after: Option<String>,
    /// The number of checked pieces, and the total size in bytes of those marked as garbage.
    checked: usize,
    condemned_bytes: u64,
}

impl Note {
    /// Reads the saved state. If it is missing or malformed, a new scan becomes due. Blocking.
    pub fn load(store: &ChunkStore) -> Result<Self, DiskError> {
        Ok(store.note(NOTE)?.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default())
    }

    /// Returns the scan to run now, if any. `is_urgent` asks for a new one at full speed.
    fn next(&self, layout: Epoch, is_urgent: bool, now: UnixMillis, period: Duration) -> Option<Running> {
        let new = |is_paced| Some(Running { layout, is_paced, ..Running::default() });
        match &self.running {
            _ if is_urgent => new(false),
            Some(running) if running.layout == layout => Some(running.clone()),
            _ if self.layout != Some(layout) => new(false),
            // The clock may have been set back.
            _ if u128::from(now.abs_diff(self.started_ms)) >= period.as_millis() => new(true),
            _ => None,
        }
    }
}

/// Runs each full scan when it is due.
pub async fn run(checker: &Checker<'_>, mut note: Note) {
    let (disk, lost) = (checker.disk, checker.disk.store.lost_segments());
    loop {
        let pressure_began = update_pressure(checker, &mut note).await;
        let (map, change) = checker.map();
        let (layout, losses, has_loss) = (map.layout.epoch, lost.noticed(), lost.awaits_scan());
        *disk.progress.check.scanned.lock() = note.layout.filter(|_| !has_loss);
        let is_urgent = pressure_began || has_loss || disk.walk.is_requested();
        let Some(running) = note.next(layout, is_urgent, now_ms(), checker.walk_every() * PERIOD_FACTOR) else {
            poll_pause().await;
            continue;
        };
        if note.layout != Some(layout) {
            tokio::time::sleep_until(change.propagated_at).await;
        }
        // Only a scan from the first piece serves a request.
        let running = if disk.walk.begin() { Running { layout, ..Running::default() } } else { running };
        disk.walk.note(running.checked, 0);
        let (begun, is_whole) = (Instant::now(), running.after.is_none());
        if is_whole {
            note.started_ms = now_ms();
            metrics::counter!("cairn_full_scans_total").increment(1);
        }
        note.running = Some(running.clone());
        save(checker, &note).await;
        let mut scan = Scan {
            checker,
            note: &mut note,
            running,
            losses,
            saved: begun,
            skipped: Vec::new(),
            has_skipped: false,
            silent: HashSet::new(),
            lost_segments: BTreeSet::new(),
        };
        let ended = scan.all().await;
        let Scan { running, lost_segments, .. } = scan;
        if ended == End::Complete {
            if is_whole
                && let Err(error) = checker.blocking(move |store| store.losses_scanned(losses, &lost_segments)).await
            {
                tracing::warn!(disk = %disk.id, %error, "failed to save the lengths of truncated segments");
            }
            (note.layout, note.running) = (Some(layout), None);
            save(checker, &note).await;
            metrics::histogram!("cairn_walk_seconds", "disk" => disk.id.to_string())
                .record(begun.elapsed().as_secs_f64());
        }
        // The scan that replaces an interrupted one serves its request.
        if ended == End::Interrupted {
            disk.walk.requeue();
        }
        disk.walk.end((ended == End::Complete).then_some(running.condemned_bytes));
        tracing::debug!(disk = %disk.id, complete = ended == End::Complete, took = ?begun.elapsed(), "full scan ended");
        tokio::time::sleep(if ended == End::Failed { RETRY_PAUSE } else { MIN_PAUSE }).await;
    }
}

/// Records a change of space pressure in the note, and returns whether pressure began.
async fn update_pressure(checker: &Checker<'_>, note: &mut Note) -> bool {
    let world = &*checker.disk.world;
    let is_active = || world.pressure().lock().active;
    // After a restart, the cached state is a default until the root group has responded.
    if is_active() == note.pressure || (note.pressure && (fetch_grace(world).await.is_err() || is_active())) {
        return false;
    }
    note.pressure = !note.pressure;
    if !note.pressure {
        save(checker, note).await;
    }
    note.pressure
}

/// Saves the note. A failure only repeats work after a restart.
async fn save(checker: &Checker<'_>, note: &Note) {
    let Ok(bytes) = serde_json::to_vec(note) else { return };
    if let Err(error) = checker.blocking(move |store| store.set_note(NOTE, &bytes)).await {
        tracing::warn!(disk = %checker.disk.id, %error, "failed to save the progress of a full scan");
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Complete,
    /// Another scan must start from the first piece.
    Interrupted,
    /// The disk or a group did not respond.
    Failed,
}

struct Scan<'a, 'd> {
    checker: &'a Checker<'d>,
    note: &'a mut Note,
    running: Running,
    /// `LostSegments::noticed` before the scan.
    losses: u64,
    saved: Instant,
    /// The runs of ids to resume because their group did not respond: the `group` field of their ids, which includes a
    /// shard's tag, and the piece after which to resume.
    skipped: Vec<(GroupId, Option<ChunkId>)>,
    /// Whether any run of ids was skipped. The saved position then stays before that run, so a restart checks it.
    has_skipped: bool,
    /// The groups that did not respond in this attempt.
    silent: HashSet<GroupId>,
    lost_segments: BTreeSet<u64>,
}

impl Scan<'_, '_> {
    /// Scans the remaining pieces. An unresponsive group is resumed at the end, so that it does not block the others.
    async fn all(&mut self) -> End {
        let mut runs = vec![(None, self.running.after.as_ref().and_then(|text| text.parse().ok()))];
        let (mut retries, mut reached) = (0, None);
        loop {
            for (only, after) in runs {
                let ended = self.pass(only, after).await;
                if ended != End::Complete {
                    return ended;
                }
            }
            if self.skipped.is_empty() {
                return End::Complete;
            }
            let position = self.skipped.iter().min().copied();
            (retries, reached) = if position > reached { (0, position) } else { (retries + 1, reached) };
            if retries == RETRIES {
                return End::Failed;
            }
            if !self.rest(RETRY_PAUSE).await {
                return End::Interrupted;
            }
            self.silent.clear();
            runs = self.skipped.drain(..).map(|(only, after)| (Some(only), after)).collect();
        }
    }

    /// Scans the pieces that follow `after`: those whose ids have the group field `only`, or all.
    async fn pass(&mut self, only: Option<GroupId>, mut after: Option<ChunkId>) -> End {
        let mut failures = 0;
        loop {
            let pause = match self.step(only, &mut after).await {
                Ok(false) => return End::Complete,
                Ok(true) => {
                    failures = 0;
                    self.pause()
                }
                // The supervisor handles a disk that hangs or disappears.
                Err(error) if failures < RETRIES => {
                    tracing::debug!(disk = %self.checker.disk.id, %error, "full scan step failed; will retry");
                    failures += 1;
                    RETRY_PAUSE
                }
                Err(error) => {
                    tracing::warn!(disk = %self.checker.disk.id, %error, "pausing a full scan after repeated failures");
                    return End::Failed;
                }
            };
            if !self.has_skipped {
                self.running.after = after.map(|id| id.to_string());
                self.note.running = Some(self.running.clone());
                if self.saved.elapsed() >= SAVE_INTERVAL {
                    save(self.checker, self.note).await;
                    self.saved = Instant::now();
                }
            }
            if !self.rest(pause).await {
                return End::Interrupted;
            }
        }
    }

    /// Checks the next pieces and advances `after` past them. Returns whether more may remain.
    async fn step(&mut self, only: Option<GroupId>, after: &mut Option<ChunkId>) -> Result<bool, DiskError> {
        let (checker, disk, from) = (self.checker, self.checker.disk, *after);
        let _turn = checker.turn.lock().await;
        let pieces = checker.blocking(move |store| store.list_with_damage(from, STEP)).await?;
        metrics::counter!("cairn_index_entries_read_total").increment(pieces.len() as u64);
        let (map, _) = checker.map();
        for run in pieces.chunk_by(|(left, ..), (right, ..)| left.group == right.group) {
            let last = run[run.len() - 1].0;
            if only.is_some_and(|only| last.group > only) {
                return Ok(false);
            }
            let group = last.chunk().group;
            // A group that is not in the map cannot be queried, so its pieces are kept.
            if map.metadata_groups().any(|known| known == group) {
                if !self.silent.contains(&group) {
                    match checker.step(group, run, Vec::new()).await {
                        Ok(checked) => {
                            self.running.condemned_bytes += checked.condemned_bytes;
                            self.running.checked += run.len();
                            disk.walk.note(run.len(), 0);
                            note_lost_segments(disk.id, &mut self.lost_segments, checked.lost_segments);
                        }
                        Err(StepError::Disk(error)) => return Err(error),
                        Err(error) => {
                            tracing::debug!(disk = %disk.id, %group, %error, "full scan is skipping a group for now");
                            self.silent.insert(group);
                        }
                    }
                }
                if self.silent.contains(&group) {
                    self.skipped.push((last.group, *after));
                    self.has_skipped = true;
                    *after = Some(ChunkId { group: last.group, hash: [0xff; 32] });
                    return Ok(true);
                }
            }
            *after = Some(last);
        }
        Ok(pieces.len() == STEP)
    }

    /// Returns the pause between two steps. A scheduled scan is spread over half of its period, if the disk has that
    /// many pieces.
    fn pause(&self) -> Duration {
        if !self.running.is_paced {
            return MIN_PAUSE;
        }
        let steps = self.checker.disk.store.usage().chunks / STEP as u64 + 1;
        (self.checker.walk_every() * PERIOD_FACTOR).div_f64(steps as f64 * 2.0).clamp(MIN_PAUSE, MAX_PAUSE)
    }

    /// Sleeps for `pause` and returns `true`, or returns `false` early if another scan must replace this one.
    async fn rest(&self, pause: Duration) -> bool {
        let (disk, until) = (self.checker.disk, Instant::now() + pause);
        while Instant::now() < until {
            tokio::time::sleep_until(until.min(Instant::now() + timer::until_next(POLL_INTERVAL))).await;
            let pressure_began = !self.note.pressure && disk.world.pressure().lock().active;
            // A scan at full speed ends first, so that repeated requests cannot keep it from ending.
            if (self.running.is_paced && (pressure_began || disk.walk.is_requested()))
                || disk.store.lost_segments().noticed() != self.losses
                || disk.world.client().map().layout.epoch != self.running.layout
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
        let (period, layout) = (Duration::from_millis(100), Epoch(4));
        let new = |layout, is_paced| Some(Running { layout, is_paced, ..Running::default() });
        assert_eq!(Note::default().next(layout, false, 0, period), new(layout, false));
        let mut note = Note { layout: Some(layout), started_ms: 500, ..Note::default() };
        assert_eq!(note.next(layout, false, 599, period), None);
        assert_eq!([600, 400].map(|now| note.next(layout, false, now, period)), [new(layout, true), new(layout, true)]);
        note.running = Some(Running { layout, is_paced: true, after: Some("x".to_owned()), ..Running::default() });
        let note: Note = serde_json::from_slice(&serde_json::to_vec(&note).unwrap()).unwrap();
        assert_eq!(note.next(layout, false, 500, period), note.running);
        assert_eq!(note.next(layout, true, 500, period), new(layout, false));
        assert_eq!(note.next(Epoch(5), false, 500, period), new(Epoch(5), false));
    }
}
