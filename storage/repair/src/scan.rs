//! Periodic scan of one disk's chunks under rendezvous hashing.
//!
//! The scan marks chunks that no manifest references, and deletes them once they have been marked for their Raft
//! group's grace time. After a cluster change it also checks placement: it queues for repair the chunks that their other
//! assigned disks lack. It likewise queues the chunks of a deleted or truncated segment file.
//!
//! When a chunk moves under rendezvous hashing, the old copy is dropped only after the new ones are verified.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_storage_api::client::DiskError;
use cairn_storage_api::meta::Command;
use cairn_storage_base::disk_share::IoPriority;
use cairn_storage_base::types::{ChunkId, DiskId, Epoch, GroupId, UnixMillis, now_ms};
use cairn_storage_base::{placement, runtime, timer};
use cairn_storage_chunk::{ChunkStore, StoredPiece};

use crate::plan::copies_before_release;
use crate::pressure::cached_gc_grace;
use crate::sweep::{MAP_PROPAGATION_DELAY, ScanStepError, mark_and_sweep, record_lost_segments};
use crate::{MaintenanceNode, ScanProgress};

/// Number of chunks that a scan processes in one step.
const CHUNKS_PER_STEP: usize = 256;
/// The longest pause between two steps of a scan.
const MAX_STEP_DELAY: Duration = Duration::from_secs(5);
/// The shortest pause between two steps of a scan.
const MIN_STEP_DELAY: Duration = Duration::from_millis(5);
/// Delays before the placement check is repeated after a cluster change. It is repeated because a gateway may briefly
/// have written under the old cluster map, and committed after the first scan.
const PLACEMENT_RECHECK_DELAYS: [Duration; 2] = [Duration::from_secs(15), Duration::from_secs(60)];
/// Interval between placement checks when nothing has changed.
const PLACEMENT_CHECK_INTERVAL: Duration = Duration::from_secs(60 * 60);
/// The longest pause between two scans while chunks are being moved.
const UNSETTLED_SCAN_INTERVAL: Duration = Duration::from_secs(4);
/// The placement check skips chunks that are younger than this many milliseconds and were written under the current
/// cluster map, because their copies may be in flight, and their commit reports which copies exist. A later scan checks
/// them, so this must be less than the first of [`PLACEMENT_RECHECK_DELAYS`].
const MIN_CHECK_AGE_MS: u64 = 10_000;
/// How often a paused scan checks for cluster changes.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How many times a scan retries a failed step or an unresponsive Raft group without making progress.
const MAX_RETRIES: usize = 8;
/// The delay before each retry of a scan's step.
const RETRY_DELAY: Duration = Duration::from_secs(4);

/// Scans the disk repeatedly until cancelled.
pub async fn run_disk_scans(
    node: Arc<dyn MaintenanceNode>,
    disk: DiskId,
    store: Arc<ChunkStore>,
    progress: Arc<ScanProgress>,
) {
    let mut last_check: Option<PassedPlacementCheck> = None;
    let mut last_change = ObservedChange { count: node.generation(), seen_ms: now_ms(), seen_at: Instant::now() };
    let mut scan = DiskScan {
        node,
        disk,
        store: store.clone(),
        progress: progress.clone(),
        marked_bytes: 0,
        misplaced_count: 0,
        needs_rescan: false,
        map_propagated_ms: 0,
        skipped_groups: Vec::new(),
        lost_segments: BTreeSet::new(),
    };
    loop {
        let interval = cached_gc_grace(&*scan.node).scan_interval();
        let is_requested = progress.begin_scan();
        metrics::counter!("cairn_full_scans_total").increment(1);
        let started = Instant::now();
        let change_count = scan.node.generation();
        if last_change.count != change_count {
            last_change = ObservedChange { count: change_count, seen_ms: now_ms(), seen_at: started };
        }
        scan.map_propagated_ms = last_change.seen_ms.saturating_add(MAP_PROPAGATION_DELAY.as_millis() as u64);
        let losses = store.lost_segments().loss_count();
        if store.lost_segments().needs_scan() {
            // As after a cluster change, more scans follow soon: uploads may yet commit chunks of the lost segment.
            last_check = None;
        }
        // Writes that a disk missed while absent are already queued. The placement check finds unqueued gaps and moved
        // chunks.
        let current_check = last_check.as_ref().filter(|last_check| last_check.change_count == change_count);
        let check_placement = current_check.is_none_or(|last_check| last_check.time_until_next_check().is_zero());
        // Writes under the previous map may still arrive, unless this map is the first.
        let is_early =
            last_change.seen_at.elapsed() < MAP_PROPAGATION_DELAY && scan.node.client().map().epoch > Epoch(1);
        (scan.marked_bytes, scan.misplaced_count, scan.needs_rescan) = (0, 0, false);
        let node = scan.node.clone();
        scan.lost_segments.clear();
        let needs_scan_now = || {
            progress.is_scan_requested()
                || store.lost_segments().loss_count() != losses
                || cached_gc_grace(&*node).scan_interval() < interval
        };
        let should_interrupt = || {
            needs_scan_now()
                || node.generation() != change_count
                || current_check.is_some_and(|last_check| last_check.time_until_next_check().is_zero())
        };
        let is_complete = if check_placement || is_requested {
            scan.scan_all(MIN_STEP_DELAY, check_placement, || false).await
        } else {
            scan.scan_all_paced(interval, should_interrupt).await
        };
        if is_requested {
            store.start_reclaiming_now();
        }
        progress.end_scan(is_complete.then_some(scan.marked_bytes));
        tracing::debug!(%disk, ended = is_complete, check_homes = check_placement, generation = change_count, unsettled = scan.needs_rescan, took = ?started.elapsed(), "disk scan ended");
        if is_complete {
            store.lost_segments().finish_scan(losses, &scan.lost_segments);
            let label = disk.to_string();
            metrics::histogram!("cairn_walk_seconds", "disk" => label.clone()).record(started.elapsed().as_secs_f64());
            if check_placement {
                let is_settled = !scan.needs_rescan && !is_early;
                scan.node.set_checked(disk, scan.misplaced_count, is_settled.then_some(change_count));
                metrics::gauge!("cairn_chunks_misplaced", "disk" => label).set(scan.misplaced_count as f64);
                let earlier_passes = current_check.map_or(0, |last_check| last_check.earlier_passes + 1);
                last_check = is_settled.then(|| PassedPlacementCheck {
                    change_count,
                    earlier_passes,
                    checked_at: Instant::now(),
                });
            }
        }
        let rescan_delay = match &last_check {
            Some(last_check) if is_complete => interval.min(last_check.time_until_next_check()),
            _ => interval.min(UNSETTLED_SCAN_INTERVAL),
        };
        while started.elapsed() < rescan_delay
            && !needs_scan_now()
            && (scan.needs_rescan || scan.node.generation() == change_count)
        {
            let remaining = MIN_STEP_DELAY.max(rescan_delay.saturating_sub(started.elapsed()));
            tokio::time::sleep(remaining.min(timer::until_next_tick(POLL_INTERVAL))).await;
        }
        tokio::time::sleep(MIN_STEP_DELAY).await;
    }
}

/// The node's count of cluster changes, and when the scan first saw that count, by both clocks.
struct ObservedChange {
    count: u64,
    seen_ms: u64,
    seen_at: Instant,
}

/// The result of a scan that found every chunk on all its assigned disks.
struct PassedPlacementCheck {
    change_count: u64,
    /// How many earlier scans also found every chunk in place since the cluster last changed.
    earlier_passes: usize,
    checked_at: Instant,
}

impl PassedPlacementCheck {
    /// Returns the time until the next placement check, if nothing changes.
    fn time_until_next_check(&self) -> Duration {
        let delay = PLACEMENT_RECHECK_DELAYS.get(self.earlier_passes).copied().unwrap_or(PLACEMENT_CHECK_INTERVAL);
        delay.saturating_sub(self.checked_at.elapsed())
    }
}

struct DiskScan {
    node: Arc<dyn MaintenanceNode>,
    disk: DiskId,
    store: Arc<ChunkStore>,
    progress: Arc<ScanProgress>,
    /// Total size in bytes of the chunks that this scan has left marked as garbage.
    marked_bytes: u64,
    /// Number of chunks that are still on this disk although they are assigned to other disks.
    misplaced_count: u64,
    /// Whether another scan is needed soon, because of a misplaced chunk or a missing copy.
    needs_rescan: bool,
    /// The time from which all gateways write chunks under the current cluster map.
    map_propagated_ms: UnixMillis,
    /// The Raft groups that did not respond during this scan, each with the chunk after which to resume.
    skipped_groups: Vec<(GroupId, Option<ChunkId>)>,
    /// The deleted or truncated segment files in which this scan has found chunks that are still needed.
    lost_segments: BTreeSet<u64>,
}

/// Sleeps for `delay` and returns `true`. Returns `false` early if `should_interrupt` reports more urgent work.
async fn sleep_unless_interrupted(delay: Duration, should_interrupt: &impl Fn() -> bool) -> bool {
    let started = tokio::time::Instant::now();
    while started.elapsed() < delay {
        tokio::time::sleep(delay.saturating_sub(started.elapsed()).min(timer::until_next_tick(POLL_INTERVAL))).await;
        if should_interrupt() {
            return false;
        }
    }
    true
}

impl DiskScan {
    /// Scans all chunks once, spread over half of `interval`. Returns `false` if interrupted.
    async fn scan_all_paced(&mut self, interval: Duration, should_interrupt: impl Fn() -> bool) -> bool {
        let steps = self.store.usage().chunks / CHUNKS_PER_STEP as u64 + 1;
        let delay = interval.div_f64(steps as f64 * 2.0).clamp(MIN_STEP_DELAY, MAX_STEP_DELAY);
        self.scan_all(delay, false, should_interrupt).await
    }

    /// Scans all chunks once, pausing after each step. Returns `false` if the scan is incomplete, because of an error
    /// or because `should_interrupt` reported more urgent work. An unresponsive Raft group is skipped and resumed at the end, so
    /// that it does not block the others.
    async fn scan_all(&mut self, delay: Duration, check_placement: bool, should_interrupt: impl Fn() -> bool) -> bool {
        self.skipped_groups.clear();
        if !self.scan_from(None, None, delay, check_placement, &should_interrupt).await {
            return false;
        }
        let node = self.node.clone();
        let change_count = node.generation();
        let mut retries = 0;
        let mut furthest = None;
        while !self.skipped_groups.is_empty() {
            let position = self.skipped_groups.iter().min().copied();
            (retries, furthest) = if position > furthest { (0, position) } else { (retries + 1, furthest) };
            if retries == MAX_RETRIES
                || !sleep_unless_interrupted(RETRY_DELAY, &|| should_interrupt() || node.generation() != change_count)
                    .await
            {
                return false;
            }
            for (group, after) in std::mem::take(&mut self.skipped_groups) {
                if !self.scan_from(after, Some(group), delay, check_placement, &should_interrupt).await {
                    return false;
                }
            }
        }
        true
    }

    /// Scans the chunks that follow `after`: those of the Raft group `only_group`, or of all groups. Returns `false` if
    /// interrupted.
    async fn scan_from(
        &mut self,
        mut after: Option<ChunkId>,
        only_group: Option<GroupId>,
        delay: Duration,
        check_placement: bool,
        should_interrupt: &impl Fn() -> bool,
    ) -> bool {
        let mut failures = 0;
        loop {
            let mut delay = delay;
            match self.sweep_and_check_next_page(after, check_placement).await {
                Ok(Some(last)) if only_group.is_none_or(|group| last.group <= group) => {
                    (after, failures) = (Some(last), 0)
                }
                Ok(_) => return true,
                // An error of this disk. The supervisor handles a disk that hangs or disappears.
                Err(error) if failures < MAX_RETRIES => {
                    tracing::debug!(disk = %self.disk, %error, "disk scan step failed; will retry");
                    failures += 1;
                    delay = RETRY_DELAY;
                }
                Err(error) => {
                    tracing::warn!(disk = %self.disk, %error, "aborting a disk scan after repeated failures");
                    return false;
                }
            }
            if !sleep_unless_interrupted(delay, should_interrupt).await {
                return false;
            }
        }
    }

    /// Processes the next chunks after `after`, group by group. Returns the position to resume at, if more remain.
    async fn sweep_and_check_next_page(
        &mut self,
        after: Option<ChunkId>,
        check_placement: bool,
    ) -> Result<Option<ChunkId>, ScanStepError> {
        let store = self.store.clone();
        let chunks = runtime::spawn_blocking(move || store.list_with_damage(after, CHUNKS_PER_STEP))
            .await
            .map_err(|error| DiskError::Unavailable(error.to_string()))??;
        metrics::counter!("cairn_index_entries_read_total").increment(chunks.len() as u64);
        let last = chunks.last().map(|(id, ..)| *id).filter(|_| chunks.len() == CHUNKS_PER_STEP);
        let map = self.node.client().map();
        let mut resume_after = after;
        // The list is in the order of the groups.
        for chunks in chunks.chunk_by(|(left, ..), (right, ..)| left.group == right.group) {
            let Some((group, last_of_group)) = chunks.last().map(|(last, ..)| (last.group, *last)) else { continue };
            // A group that is not in the map cannot be queried, so its chunks are kept.
            if map.metadata_groups().any(|known| known == group) {
                match self.sweep_and_check_chunks(group, chunks, check_placement).await {
                    Ok(()) => {}
                    Err(ScanStepError::Disk(error)) => return Err(error.into()),
                    Err(error) => {
                        tracing::debug!(disk = %self.disk, %group, %error, "disk scan is skipping a group for now");
                        self.skipped_groups.push((group, resume_after));
                        return Ok(Some(ChunkId { group, hash: [0xff; 32] }));
                    }
                }
            }
            resume_after = Some(last_of_group);
        }
        Ok(last)
    }

    async fn sweep_and_check_chunks(
        &mut self,
        group: GroupId,
        chunks: &[StoredPiece],
        check_placement: bool,
    ) -> Result<(), ScanStepError> {
        let now = now_ms();
        let sweep_result = mark_and_sweep(&*self.node, &self.store, &self.progress, group, chunks).await?;
        self.marked_bytes += sweep_result.marked_bytes;
        self.progress.add_checked_and_freed(chunks.len(), 0);
        record_lost_segments(self.disk, &mut self.lost_segments, sweep_result.lost_segments);
        if !check_placement {
            return Ok(());
        }
        let referenced = chunks.iter().zip(sweep_result.referenced).filter(|(_, referenced)| *referenced);
        let live = referenced.map(|((id, info, damage), _)| {
            // A timestamp from a clock that was ahead must not keep the chunk fresh until then.
            let is_young = now.checked_sub(info.stored_ms).is_some_and(|age| age < MIN_CHECK_AGE_MS);
            let skip_check = info.stored_ms > self.map_propagated_ms && is_young;
            // A damaged copy is no evidence that the next assigned disk should have one.
            (*id, skip_check || damage.is_some())
        });
        let live = live.collect();
        self.check_copies_and_hand_over(group, live).await
    }

    /// Checks that the assigned disk after this one has a copy of each chunk. Every assigned disk checks its successor,
    /// so any missing copy is found by a disk that has one. A chunk that is not assigned to this disk is checked on all
    /// its assigned disks, and deleted here once they all hold it. `live` pairs each chunk with whether to skip the
    /// check of the next disk.
    async fn check_copies_and_hand_over(
        &mut self,
        group: GroupId,
        live: Vec<(ChunkId, bool)>,
    ) -> Result<(), ScanStepError> {
        let map = self.node.client().map();
        let mut by_disk: HashMap<DiskId, Vec<ChunkId>> = HashMap::new();
        let mut misplaced = Vec::new();
        for (chunk, skip_check) in live {
            let assigned = placement::assigned_disks(&chunk, &map);
            match assigned.iter().position(|assigned_disk| *assigned_disk == self.disk) {
                Some(_) if skip_check => {}
                Some(position) => {
                    let next = assigned
                        .get((position + 1) % assigned.len())
                        .filter(|assigned_disk| **assigned_disk != self.disk);
                    by_disk.entry(*next.unwrap_or(&self.disk)).or_default().push(chunk);
                }
                None => {
                    assigned.iter().for_each(|assigned_disk| by_disk.entry(*assigned_disk).or_default().push(chunk));
                    misplaced.push((chunk, assigned));
                }
            }
        }
        by_disk.remove(&self.disk);
        let mut missing = HashSet::new();
        let mut unknown = HashSet::new();
        for (disk, chunks) in by_disk {
            // If the disk is down, its return triggers another check.
            let Some(assigned_disk) = self.node.repair_disk(disk) else {
                missing.extend(
                    misplaced.iter().filter(|(_, assigned)| assigned.contains(&disk)).map(|(chunk, _)| chunk.hash),
                );
                continue;
            };
            let stats = match assigned_disk.stat(chunks.clone()).await {
                Ok(stats) if stats.len() == chunks.len() => stats,
                // The next scan retries. Meanwhile misplaced chunks assigned to that disk stay here.
                response => {
                    tracing::debug!(disk = %self.disk, home = %disk, error = response.err().map(tracing::field::display), "failed to query an assigned disk");
                    self.needs_rescan = true;
                    let affected = misplaced.iter().filter(|(_, assigned)| assigned.contains(&disk));
                    unknown.extend(affected.map(|(chunk, _)| chunk.hash));
                    continue;
                }
            };
            missing.extend(chunks.iter().zip(stats).filter(|(_, stat)| stat.is_none()).map(|(chunk, _)| chunk.hash));
        }
        self.needs_rescan |= !misplaced.is_empty();
        for (chunk, assigned) in misplaced {
            let is_replaced = !missing.contains(&chunk.hash)
                && !unknown.contains(&chunk.hash)
                && assigned.len() >= copies_before_release(&map);
            if !is_replaced || !self.delete_if_assigned_disks_hold(chunk, &assigned, map.epoch).await {
                self.misplaced_count += 1;
            }
        }
        if !missing.is_empty() {
            tracing::info!(disk = %self.disk, chunks = missing.len(), "queueing chunks that are missing from their assigned disks");
            self.needs_rescan = true;
            let hashes = missing.into_iter().collect();
            let command = Command::QueueRepair { hashes, known: vec![self.disk] };
            if let Err(rejection) = self.node.client().submit(group, command).await? {
                tracing::warn!(%group, %rejection, "a group rejected a request to queue repairs");
            }
        }
        Ok(())
    }

    /// Deletes a misplaced chunk from this disk once each of its assigned disks has verified and confirmed its own
    /// copy. Returns whether the chunk was deleted.
    async fn delete_if_assigned_disks_hold(&self, chunk: ChunkId, assigned: &[DiskId], epoch: Epoch) -> bool {
        let confirmations = assigned.iter().map(|assigned_disk| async {
            let disk_down = || DiskError::Unavailable("the assigned disk went down".to_owned());
            IoPriority::Low.scope(self.node.repair_disk(*assigned_disk).ok_or_else(disk_down)?.hold(chunk, epoch)).await
        });
        let released = match futures::future::try_join_all(confirmations).await {
            Ok(_) => self.node.release(self.disk, chunk, epoch).await,
            Err(error) => Err(error),
        };
        match released {
            Ok(true) => {
                metrics::counter!("cairn_chunks_moved_total").increment(1);
                self.node.pace().record_repaired(1);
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
                    let _ = self.node.client().submit(chunk.group, command).await;
                }
                false
            }
        }
    }
}

#[cfg(test)]
#[path = "scan_test.rs"]
mod tests;
