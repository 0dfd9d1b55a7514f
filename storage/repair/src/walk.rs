//! Periodic scan of one disk's chunks under rendezvous hashing.
//!
//! The scan marks chunks that no manifest references, and deletes them once they have been marked for their Raft
//! group's grace time. After a cluster change it also checks placement: it queues for repair the chunks that their other
//! assigned disks ("homes") lack. It likewise queues the chunks of a deleted or truncated segment file.
//!
//! When a chunk moves under rendezvous hashing, the old copy is dropped only after the new ones are verified.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_storage_api::client::DiskError;
use cairn_storage_api::meta::Command;
use cairn_storage_base::disk_share::Priority;
use cairn_storage_base::types::{ChunkId, DiskId, Epoch, GroupId, UnixMillis, now_ms};
use cairn_storage_base::{placement, runtime, timer};
use cairn_storage_chunk::{ChunkStore, StoredPiece};

use crate::plan::copies_before_release;
use crate::pressure::grace;
use crate::sweep::{MAP_PROPAGATION, StepError, mark_and_sweep, note_lost_segments};
use crate::{WalkProgress, World};

/// Number of chunks that a scan processes in one step.
const STEP: usize = 256;
/// The longest pause between two steps of a scan.
const MAX_PAUSE: Duration = Duration::from_secs(5);
/// The shortest pause between two steps of a scan.
const MIN_PAUSE: Duration = Duration::from_millis(5);
/// Delays before the placement check is repeated after a cluster change. It is repeated because a gateway may briefly
/// have written under the old cluster map, and committed after the first scan.
const PLACEMENT_RECHECK_DELAYS: [Duration; 2] = [Duration::from_secs(15), Duration::from_secs(60)];
/// Interval between placement checks when nothing has changed.
const PLACEMENT_CHECK_INTERVAL: Duration = Duration::from_secs(60 * 60);
/// The longest pause between two scans while chunks are being moved.
const UNSETTLED_PAUSE: Duration = Duration::from_secs(4);
/// The placement check skips chunks that are younger than this many milliseconds and were written under the current
/// cluster map, because their copies may be in flight, and their commit reports which copies exist. A later scan checks
/// them, so this must be less than the first of [`PLACEMENT_RECHECK_DELAYS`].
const FRESH_MS: u64 = 10_000;
/// How often a paused scan checks for cluster changes.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How many times a scan retries a failed step or an unresponsive Raft group without making progress.
const RETRIES: usize = 8;
/// The delay before each retry of a scan's step.
const RETRY_PAUSE: Duration = Duration::from_secs(4);

/// Scans the disk repeatedly until cancelled.
pub async fn walk_disk(world: Arc<dyn World>, disk: DiskId, store: Arc<ChunkStore>, progress: Arc<WalkProgress>) {
    let mut checked: Option<Checked> = None;
    let mut seen = (world.generation(), now_ms(), Instant::now());
    let mut walk = DiskScan {
        world,
        disk,
        store: store.clone(),
        progress: progress.clone(),
        condemned_bytes: 0,
        misplaced: 0,
        unsettled: false,
        new_map_ms: 0,
        left: Vec::new(),
        lost_segments: BTreeSet::new(),
    };
    loop {
        let every = grace(&*walk.world).walk_every();
        let is_requested = progress.begin();
        metrics::counter!("cairn_full_scans_total").increment(1);
        let begun = Instant::now();
        let generation = walk.world.generation();
        if seen.0 != generation {
            seen = (generation, now_ms(), begun);
        }
        walk.new_map_ms = seen.1.saturating_add(MAP_PROPAGATION.as_millis() as u64);
        let losses = store.lost_segments().noticed();
        if store.lost_segments().awaits_scan() {
            // As after a cluster change, more scans follow soon: uploads may yet commit chunks of the lost segment.
            checked = None;
        }
        // Writes that a disk missed while absent are already queued. The placement check finds unqueued gaps and moved
        // chunks.
        let same = checked.as_ref().filter(|checked| checked.generation == generation);
        let check_homes = same.is_none_or(|checked| checked.next_in().is_zero());
        // Writes under the previous map may still arrive, unless this map is the first.
        let is_early = seen.2.elapsed() < MAP_PROPAGATION && walk.world.client().map().epoch > Epoch(1);
        (walk.condemned_bytes, walk.misplaced, walk.unsettled) = (0, 0, false);
        let world = walk.world.clone();
        walk.lost_segments.clear();
        let is_hurried = || {
            progress.is_requested() || store.lost_segments().noticed() != losses || grace(&*world).walk_every() < every
        };
        let due = || {
            is_hurried() || world.generation() != generation || same.is_some_and(|checked| checked.next_in().is_zero())
        };
        let ended = if check_homes || is_requested {
            walk.all(MIN_PAUSE, check_homes, || false).await
        } else {
            walk.scan_all_paced(every, due).await
        };
        progress.end(ended.then_some(walk.condemned_bytes));
        tracing::debug!(%disk, ended, check_homes, generation, unsettled = walk.unsettled, took = ?begun.elapsed(), "disk scan ended");
        if ended {
            store.lost_segments().scanned(losses, &walk.lost_segments);
            let label = disk.to_string();
            metrics::histogram!("cairn_walk_seconds", "disk" => label.clone()).record(begun.elapsed().as_secs_f64());
            if check_homes {
                let is_settled = !walk.unsettled && !is_early;
                walk.world.set_checked(disk, walk.misplaced, is_settled.then_some(generation));
                metrics::gauge!("cairn_chunks_misplaced", "disk" => label).set(walk.misplaced as f64);
                let times = same.map_or(0, |checked| checked.times + 1);
                checked = is_settled.then(|| Checked { generation, times, at: Instant::now() });
            }
        }
        let rest = match &checked {
            Some(checked) if ended => every.min(checked.next_in()),
            _ => every.min(UNSETTLED_PAUSE),
        };
        while begun.elapsed() < rest && !is_hurried() && (walk.unsettled || walk.world.generation() == generation) {
            let left = MIN_PAUSE.max(rest.saturating_sub(begun.elapsed()));
            tokio::time::sleep(left.min(timer::until_next(POLL_INTERVAL))).await;
        }
        tokio::time::sleep(MIN_PAUSE).await;
    }
}

/// The result of a scan that found every chunk on all its assigned disks.
struct Checked {
    generation: u64,
    /// How many earlier scans also found every chunk in place since the cluster last changed.
    times: usize,
    at: Instant,
}

impl Checked {
    /// Returns the time until the next placement check, if nothing changes.
    fn next_in(&self) -> Duration {
        let wait = PLACEMENT_RECHECK_DELAYS.get(self.times).copied().unwrap_or(PLACEMENT_CHECK_INTERVAL);
        wait.saturating_sub(self.at.elapsed())
    }
}

struct DiskScan {
    world: Arc<dyn World>,
    disk: DiskId,
    store: Arc<ChunkStore>,
    progress: Arc<WalkProgress>,
    /// Total size in bytes of the chunks that this scan has left marked as garbage.
    condemned_bytes: u64,
    /// Number of chunks that are still on this disk although they are assigned to other disks.
    misplaced: u64,
    /// Whether another scan is needed soon, because of a misplaced chunk or a missing copy.
    unsettled: bool,
    /// The time from which all gateways write chunks under the current cluster map.
    new_map_ms: UnixMillis,
    /// The Raft groups that did not respond during this scan, each with the chunk after which to resume.
    left: Vec<(GroupId, Option<ChunkId>)>,
    /// The deleted or truncated segment files in which this scan has found chunks that are still needed.
    lost_segments: BTreeSet<u64>,
}

/// Sleeps for `pause` and returns `true`. Returns `false` early if `due` reports more urgent work.
async fn rest(pause: Duration, due: &impl Fn() -> bool) -> bool {
    let begun = tokio::time::Instant::now();
    while begun.elapsed() < pause {
        tokio::time::sleep(pause.saturating_sub(begun.elapsed()).min(timer::until_next(POLL_INTERVAL))).await;
        if due() {
            return false;
        }
    }
    true
}

impl DiskScan {
    /// Scans all chunks once, spread over half of `every`. Returns `false` if interrupted.
    async fn scan_all_paced(&mut self, every: Duration, due: impl Fn() -> bool) -> bool {
        let steps = self.store.usage().chunks / STEP as u64 + 1;
        let pause = every.div_f64(steps as f64 * 2.0).clamp(MIN_PAUSE, MAX_PAUSE);
        self.all(pause, false, due).await
    }

    /// Scans all chunks once, pausing after each step. Returns `false` if the scan is incomplete, because of an error
    /// or because `due` reported more urgent work. An unresponsive Raft group is skipped and resumed at the end, so
    /// that it does not block the others.
    async fn all(&mut self, pause: Duration, check_homes: bool, due: impl Fn() -> bool) -> bool {
        self.left.clear();
        if !self.pass(None, None, pause, check_homes, &due).await {
            return false;
        }
        let world = self.world.clone();
        let generation = world.generation();
        let (mut retries, mut reached) = (0, None);
        while !self.left.is_empty() {
            let position = self.left.iter().min().copied();
            (retries, reached) = if position > reached { (0, position) } else { (retries + 1, reached) };
            if retries == RETRIES || !rest(RETRY_PAUSE, &|| due() || world.generation() != generation).await {
                return false;
            }
            for (group, after) in std::mem::take(&mut self.left) {
                if !self.pass(after, Some(group), pause, check_homes, &due).await {
                    return false;
                }
            }
        }
        true
    }

    /// Scans the chunks that follow `after`: those of the Raft group `only`, or of all groups. Returns `false` if
    /// interrupted.
    async fn pass(
        &mut self,
        mut after: Option<ChunkId>,
        only: Option<GroupId>,
        pause: Duration,
        check_homes: bool,
        due: &impl Fn() -> bool,
    ) -> bool {
        let mut failures = 0;
        loop {
            let mut pause = pause;
            match self.step(after, check_homes).await {
                Ok(Some(last)) if only.is_none_or(|group| last.group <= group) => (after, failures) = (Some(last), 0),
                Ok(_) => return true,
                // An error of this disk. The supervisor handles a disk that hangs or disappears.
                Err(error) if failures < RETRIES => {
                    tracing::debug!(disk = %self.disk, %error, "disk scan step failed; will retry");
                    failures += 1;
                    pause = RETRY_PAUSE;
                }
                Err(error) => {
                    tracing::warn!(disk = %self.disk, %error, "aborting a disk scan after repeated failures");
                    return false;
                }
            }
            if !rest(pause, due).await {
                return false;
            }
        }
    }

    /// Processes the next chunks after `after`, group by group. Returns the position to resume at, if more remain.
    async fn step(&mut self, after: Option<ChunkId>, check_homes: bool) -> Result<Option<ChunkId>, StepError> {
        let store = self.store.clone();
        let chunks = runtime::spawn_blocking(move || store.list_with_damage(after, STEP))
            .await
            .map_err(|error| DiskError::Unavailable(error.to_string()))??;
        metrics::counter!("cairn_index_entries_read_total").increment(chunks.len() as u64);
        let last = chunks.last().map(|(id, ..)| *id).filter(|_| chunks.len() == STEP);
        let map = self.world.client().map();
        let mut done = after;
        // The list is in the order of the groups.
        for chunks in chunks.chunk_by(|(left, ..), (right, ..)| left.group == right.group) {
            let Some((group, of_group)) = chunks.last().map(|(last, ..)| (last.group, *last)) else { continue };
            // A group that is not in the map cannot be queried, so its chunks are kept.
            if map.metadata_groups().any(|known| known == group) {
                match self.settle(group, chunks, check_homes).await {
                    Ok(()) => {}
                    Err(StepError::Disk(error)) => return Err(error.into()),
                    Err(error) => {
                        tracing::debug!(disk = %self.disk, %group, %error, "disk scan is skipping a group for now");
                        self.left.push((group, done));
                        return Ok(Some(ChunkId { group, hash: [0xff; 32] }));
                    }
                }
            }
            done = Some(of_group);
        }
        Ok(last)
    }

    async fn settle(&mut self, group: GroupId, chunks: &[StoredPiece], check_homes: bool) -> Result<(), StepError> {
        let now = now_ms();
        let swept = mark_and_sweep(&*self.world, &self.store, &self.progress, group, chunks).await?;
        self.condemned_bytes += swept.condemned_bytes;
        self.progress.note(chunks.len(), 0);
        note_lost_segments(self.disk, &mut self.lost_segments, swept.lost_segments);
        if !check_homes {
            return Ok(());
        }
        let referenced = chunks.iter().zip(swept.referenced).filter(|(_, referenced)| *referenced);
        let live = referenced.map(|((id, info, damage), _)| {
            // A timestamp from a clock that was ahead must not keep the chunk fresh until then.
            let is_young = now.checked_sub(info.stored_ms).is_some_and(|age| age < FRESH_MS);
            let fresh = info.stored_ms > self.new_map_ms && is_young;
            // A damaged copy is no evidence that the next assigned disk should have one.
            (*id, fresh || damage.is_some())
        });
        let live = live.collect();
        self.check_placement(group, live).await
    }

    /// Checks that the assigned disk after this one has a copy of each chunk. Every assigned disk checks its successor,
    /// so any missing copy is found by a disk that has one. A chunk that is not assigned to this disk is checked on all
    /// its assigned disks, and deleted here once they all hold it. `live` pairs each chunk with whether to skip the
    /// check of the next disk.
    async fn check_placement(&mut self, group: GroupId, live: Vec<(ChunkId, bool)>) -> Result<(), StepError> {
        let map = self.world.client().map();
        let mut by_disk: HashMap<DiskId, Vec<ChunkId>> = HashMap::new();
        let mut misplaced = Vec::new();
        for (chunk, fresh) in live {
            let homes = placement::homes(&chunk, &map);
            match homes.iter().position(|home| *home == self.disk) {
                Some(_) if fresh => {}
                Some(place) => {
                    let next = homes.get((place + 1) % homes.len()).filter(|home| **home != self.disk);
                    by_disk.entry(*next.unwrap_or(&self.disk)).or_default().push(chunk);
                }
                None => {
                    homes.iter().for_each(|home| by_disk.entry(*home).or_default().push(chunk));
                    misplaced.push((chunk, homes));
                }
            }
        }
        by_disk.remove(&self.disk);
        let (mut missing, mut unknown) = (HashSet::new(), HashSet::new());
        for (disk, chunks) in by_disk {
            // If the disk is down, its return triggers another check.
            let Some(home) = self.world.repair_disk(disk) else {
                missing
                    .extend(misplaced.iter().filter(|(_, homes)| homes.contains(&disk)).map(|(chunk, _)| chunk.hash));
                continue;
            };
            let stats = match home.stat(chunks.clone()).await {
                Ok(stats) if stats.len() == chunks.len() => stats,
                // The next scan retries. Meanwhile misplaced chunks assigned to that disk stay here.
                answer => {
                    tracing::debug!(disk = %self.disk, home = %disk, error = answer.err().map(tracing::field::display), "failed to query an assigned disk");
                    self.unsettled = true;
                    let asked = misplaced.iter().filter(|(_, homes)| homes.contains(&disk));
                    unknown.extend(asked.map(|(chunk, _)| chunk.hash));
                    continue;
                }
            };
            missing.extend(chunks.iter().zip(stats).filter(|(_, stat)| stat.is_none()).map(|(chunk, _)| chunk.hash));
        }
        self.unsettled |= !misplaced.is_empty();
        for (chunk, homes) in misplaced {
            let is_held = !missing.contains(&chunk.hash)
                && !unknown.contains(&chunk.hash)
                && homes.len() >= copies_before_release(&map);
            if !is_held || !self.hand_over(chunk, &homes, map.epoch).await {
                self.misplaced += 1;
            }
        }
        if !missing.is_empty() {
            tracing::info!(disk = %self.disk, chunks = missing.len(), "queueing chunks that are missing from their assigned disks");
            self.unsettled = true;
            let hashes = missing.into_iter().collect();
            let command = Command::QueueRepair { hashes, known: vec![self.disk] };
            if let Err(rejection) = self.world.client().submit(group, command).await? {
                tracing::warn!(%group, %rejection, "a group rejected a request to queue repairs");
            }
        }
        Ok(())
    }

    /// Deletes a misplaced chunk from this disk once each of its assigned disks has verified and confirmed its own
    /// copy. Returns whether the chunk was deleted.
    async fn hand_over(&self, chunk: ChunkId, homes: &[DiskId], epoch: Epoch) -> bool {
        let holds = homes.iter().map(|home| async {
            let gone = || DiskError::Unavailable("the assigned disk went down".to_owned());
            Priority::Low.scope(self.world.repair_disk(*home).ok_or_else(gone)?.hold(chunk, epoch)).await
        });
        let released = match futures::future::try_join_all(holds).await {
            Ok(_) => self.world.release(self.disk, chunk, epoch).await,
            Err(error) => Err(error),
        };
        match released {
            Ok(true) => {
                metrics::counter!("cairn_chunks_moved_total").increment(1);
                self.world.pace().settled(1);
                true
            }
            Ok(false) => false,
            Err(error) => {
                tracing::debug!(
                    disk = %self.disk, %chunk, %error,
                    "failed to delete the local copy of a chunk assigned to other disks; will retry"
                );
                if matches!(error, DiskError::Unreadable(_)) {
                    // That disk still lists its copy, so no scan finds it missing. If this command is lost, the next
                    // scan repeats it.
                    let command = Command::QueueRepair { hashes: vec![chunk.hash], known: Vec::new() };
                    let _ = self.world.client().submit(chunk.group, command).await;
                }
                false
            }
        }
    }
}

#[cfg(test)]
#[path = "walk_test.rs"]
mod tests;
