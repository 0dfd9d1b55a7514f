//! Space management task: tells the replicas which disks are low on free space, and reclaims metadata space on the
//! local disks.

mod cluster;
mod opening;
mod read_only;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_storage_base::runtime::BlockingTask;
use cairn_storage_base::types::DiskId;
use cairn_storage_base::{runtime, timer};
use cairn_storage_raft::{ReclaimProgress, ReclaimUrgency, SpaceLevel};
use futures::FutureExt;
use tokio::time::Instant;

pub use self::cluster::ClusterSpaceCache;
pub use self::opening::{OpenSpaceCheck, wait_for_space_and_list_full_disks};
pub use self::read_only::serve_reads_while_full;
use super::disk::LocalDisk;
use super::state::NodeState;

/// How often free space is checked while a local disk is near its reserve.
const FAST_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How often free space is checked while no local disk is near its reserve. Matches the heartbeats that report the free
/// space of remote disks.
const SLOW_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// More bytes than a metadata database writes between two slow polls.
const FAR_FROM_RESERVE_BYTES: u64 = 1 << 30;
/// The shortest pause between two passes that reclaim metadata space, unless the earlier pass left work undone.
const RECLAIM_INTERVAL: Duration = Duration::from_secs(5);
/// The pause after a long pass that reclaims metadata space, as a multiple of the pass's duration.
const RECLAIM_DELAY_FACTOR: u32 = 4;
/// A metadata database that writes fewer records per second than this is idle. An object takes about eight records.
const IDLE_RECORDS_PER_SECOND: f64 = 200.0;

/// Monitors free space. Runs until cancelled.
pub async fn run_space_monitor(state: Arc<NodeState>) {
    let mut peers_refresh_due = Instant::now();
    let mut remote_levels = HashMap::new();
    let mut tasks: HashMap<DiskId, DiskSpaceTasks> = HashMap::new();
    loop {
        if Instant::now() >= peers_refresh_due {
            peers_refresh_due = Instant::now() + timer::until_next_tick(SLOW_POLL_INTERVAL);
            let statuses = state.peers.lock().heartbeat_states();
            let up = statuses.into_iter().filter(|node| node.up).flat_map(|node| node.disks);
            let reserve = state.resources.reserve;
            remote_levels = up
                .map(|disk| (disk.id, SpaceLevel::classify(disk.free, reserve.bytes_for_capacity(disk.capacity))))
                .collect();
        }
        let mut levels = remote_levels.clone();
        let mut any_starved = false;
        let mut is_far_from_full = true;
        let shortages = state.replicas.space_shortages();
        let open = state.open_local_disks();
        for disk in state.starting_disks.prune_and_list(&open) {
            levels.insert(disk.id(), pace_writes_and_get_level(&disk));
            tasks.entry(disk.id()).or_default().measure_if_due(&disk, disk.free_for_metadata());
            is_far_from_full = false;
        }
        for disk in open {
            let space_level = pace_writes_and_get_level(&disk);
            let free = disk.free_for_metadata();
            let reserve = disk.metadata_reserve_bytes();
            levels.insert(disk.id(), space_level);
            is_far_from_full &= disk.store.is_far_from_full() && free.saturating_sub(reserve) >= FAR_FROM_RESERVE_BYTES;
            any_starved |= space_level == SpaceLevel::Starved;
            let lacks_space_for_snapshot = shortages.iter().any(|it| it.disk == disk.id() && it.snapshot.is_some());
            let metadata_level = match SpaceLevel::classify(free, reserve) {
                SpaceLevel::Ample if lacks_space_for_snapshot => SpaceLevel::Short,
                level => level,
            };
            let disk_tasks = tasks.entry(disk.id()).or_default();
            disk_tasks.measure_if_due(&disk, free);
            disk_tasks.reclaim_if_due(&disk, metadata_level);
        }
        state.replicas.set_space_levels(levels);
        if any_starved {
            state.replicas.move_leaders_off_starved_disks().await;
        }
        let interval = if is_far_from_full { SLOW_POLL_INTERVAL } else { FAST_POLL_INTERVAL };
        let _ = tokio::time::timeout(timer::until_next_tick(interval), state.starting_disks.wait_for_addition()).await;
    }
}

/// Limits the writes of a disk's replicas by its free space from now on. Call this before they start.
pub fn monitor_starting_disk(state: &NodeState, disk: &Arc<LocalDisk>) {
    state.starting_disks.add(disk);
    state.replicas.set_space_level(disk.id(), pace_writes_and_get_level(disk));
}

/// Passes the disk's current reserve to its chunk store, and its free space to the replicas that catch up.
fn pace_writes_and_get_level(disk: &LocalDisk) -> SpaceLevel {
    disk.store.set_reserve(disk.reserved_free_bytes());
    disk.db.pace_catch_up_by_free_space(disk.free_for_metadata());
    SpaceLevel::classify(disk.writable_bytes(), disk.reserved_free_bytes())
}

/// The background tasks that measure and reclaim one disk's metadata space.
#[derive(Default)]
struct DiskSpaceTasks {
    /// The task that measures free space. It is separate from `reclaim_task`, which may take minutes.
    measure_task: Option<BlockingTask<()>>,
    /// The task that runs a pass to reclaim metadata space and returns its result and duration, or that turns
    /// compactions on or off and returns `None`.
    reclaim_task: Option<BlockingTask<Option<(ReclaimProgress, Duration)>>>,
    last_pass: Option<LastReclaimPass>,
}

/// The last pass to reclaim metadata space, which may have been skipped because nothing had changed.
struct LastReclaimPass {
    started_at: Instant,
    next_due: Instant,
    /// The database's sequence number when the pass began.
    sequence: u64,
    urgency: ReclaimUrgency,
    result: ReclaimProgress,
}

impl DiskSpaceTasks {
    fn measure_if_due(&mut self, disk: &LocalDisk, free: u64) {
        let volume = disk.metadata_volume.clone();
        let may_be_exhausted = disk.db.may_be_exhausted(free);
        if (may_be_exhausted || volume.is_some()) && self.measure_task.as_ref().is_none_or(BlockingTask::is_finished) {
            let db = disk.db.clone();
            self.measure_task = Some(runtime::spawn_blocking(move || {
                if let Some(volume) = volume {
                    volume.measure_space_and_resize_ballast();
                }
                if may_be_exhausted {
                    db.refresh_space_exhaustion();
                }
            }));
        }
    }

    fn reclaim_if_due(&mut self, disk: &LocalDisk, space_level: SpaceLevel) {
        if let Some(work) = &mut self.reclaim_task {
            let Some(result) = work.now_or_never() else { return };
            self.reclaim_task = None;
            if let (Ok(Some((result, elapsed))), Some(pass)) = (result, &mut self.last_pass) {
                let delay = match result {
                    ReclaimProgress::More => Duration::ZERO,
                    ReclaimProgress::Done | ReclaimProgress::Blocked => {
                        RECLAIM_INTERVAL.max(elapsed * RECLAIM_DELAY_FACTOR)
                    }
                };
                pass.next_due = Instant::now() + delay;
                pass.result = result;
            }
        }
        let db = disk.db.clone();
        let compacting = space_level != SpaceLevel::Starved;
        if db.is_compaction_enabled() != compacting {
            self.reclaim_task = Some(runtime::spawn_blocking(move || {
                db.set_compaction_enabled(compacting);
                None
            }));
        } else if let Some(urgency) = self.begin_pass_if_due(space_level, db.database().latest_sequence_number()) {
            let metadata_bytes = disk.metadata_bytes.clone();
            self.reclaim_task = Some(runtime::spawn_blocking(move || {
                let started = Instant::now();
                let result = db.reclaim_space(urgency);
                metadata_bytes.store(db.measure_file_bytes(), Ordering::Relaxed);
                Some((result, started.elapsed()))
            }));
        }
    }

    /// Returns the urgency of a pass to reclaim metadata space if one is due now, and records it as the last pass.
    fn begin_pass_if_due(&mut self, space_level: SpaceLevel, sequence: u64) -> Option<ReclaimUrgency> {
        let now = Instant::now();
        let last = self.last_pass.as_ref();
        let is_short = space_level != SpaceLevel::Ample;
        let became_short = is_short && last.is_some_and(|last| last.urgency != ReclaimUrgency::Short);
        if !became_short && last.is_some_and(|last| now < last.next_due) {
            return None;
        }
        let is_idle = |last: &LastReclaimPass| {
            let seconds = (now - last.started_at).as_secs_f64();
            sequence.abs_diff(last.sequence) as f64 <= IDLE_RECORDS_PER_SECOND * seconds
        };
        let urgency = match last {
            _ if is_short => ReclaimUrgency::Short,
            Some(last) if is_idle(last) => ReclaimUrgency::Idle,
            _ => ReclaimUrgency::Busy,
        };
        let is_done = last.is_some_and(|last| {
            (last.sequence, last.urgency, last.result) == (sequence, urgency, ReclaimProgress::Done)
        });
        let next_due = now + RECLAIM_INTERVAL;
        self.last_pass =
            Some(LastReclaimPass { started_at: now, next_due, sequence, urgency, result: ReclaimProgress::Done });
        (!is_done).then_some(urgency)
    }
}
