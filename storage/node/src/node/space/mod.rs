//! Space management task: tells the replicas which disks are low on free space, and reclaims metadata space on the
//! local disks.

mod cluster;
mod opening;
mod read_only;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_storage_base::types::DiskId;
use cairn_storage_base::{runtime, timer};
use cairn_storage_raft::{Reclaimed, SpaceLevel, Urgency};
use futures::FutureExt;
use tokio::task::JoinHandle;
use tokio::time::Instant;

pub use self::cluster::ClusterSpace;
pub use self::opening::{SpaceGate, wait_for_any_disk};
pub use self::read_only::serve_reads;
use super::disk::LocalDisk;
use super::inner::Inner;

/// How often free space is checked while a local disk is near its reserve.
const FAST_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How often free space is checked while no local disk is near its reserve. Matches the heartbeats that report the free
/// space of remote disks.
const SLOW_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// More bytes than a metadata database writes between two slow polls.
const FAR_FROM_RESERVE: u64 = 1 << 30;
/// The shortest pause between two passes that reclaim metadata space, unless the earlier pass left work undone.
const RECLAIM_INTERVAL: Duration = Duration::from_secs(5);
/// The pause after a long pass that reclaims metadata space, as a multiple of the pass's duration.
const PAUSE_FACTOR: u32 = 4;
/// A metadata database that writes fewer records per second than this is idle. An object takes about eight records.
const IDLE_RECORDS_PER_SECOND: f64 = 200.0;

/// Monitors free space. Runs until cancelled.
pub async fn watch(inner: Arc<Inner>) {
    let mut peers_refresh_due = Instant::now();
    let mut others = HashMap::new();
    let mut tasks: HashMap<DiskId, SpaceTask> = HashMap::new();
    loop {
        if Instant::now() >= peers_refresh_due {
            peers_refresh_due = Instant::now() + timer::until_next(SLOW_POLL_INTERVAL);
            let news = inner.peers.lock().news();
            let up = news.into_iter().filter(|node| node.up).flat_map(|node| node.disks);
            let reserve = inner.memory.reserve;
            others = up.map(|disk| (disk.id, SpaceLevel::of(disk.free, reserve.of(disk.capacity)))).collect();
        }
        let mut rooms = others.clone();
        let (mut any_starved, mut is_far) = (false, true);
        let shortages = inner.replicas.space_shortages();
        for disk in inner.local_disks() {
            disk.store.set_reserve(disk.reserve());
            let room = SpaceLevel::of(disk.writable_bytes(), disk.reserve());
            let (free, reserve) = (disk.free_for_metadata(), disk.metadata_reserve());
            disk.db.note_free_space(free);
            rooms.insert(disk.id(), room);
            is_far &= disk.store.is_far_from_full() && free.saturating_sub(reserve) >= FAR_FROM_RESERVE;
            any_starved |= room == SpaceLevel::Starved;
            let lacks_space_for_snapshot = shortages.iter().any(|it| it.disk == disk.id() && it.snapshot.is_some());
            let metadata_level = match SpaceLevel::of(free, reserve) {
                SpaceLevel::Ample if lacks_space_for_snapshot => SpaceLevel::Short,
                level => level,
            };
            tasks.entry(disk.id()).or_default().maintain(&disk, metadata_level, free);
        }
        inner.replicas.set_rooms(rooms);
        if any_starved {
            inner.replicas.leave_starved().await;
        }
        tokio::time::sleep(timer::until_next(if is_far { SLOW_POLL_INTERVAL } else { FAST_POLL_INTERVAL })).await;
    }
}

/// The background tasks that measure and reclaim one disk's metadata space.
#[derive(Default)]
struct SpaceTask {
    /// The task that measures free space. It is separate from `work`, which may take minutes.
    measuring: Option<JoinHandle<()>>,
    /// The task that runs a pass to reclaim metadata space and returns its result and duration, or that turns
    /// compactions on or off and returns `None`.
    work: Option<JoinHandle<Option<(Reclaimed, Duration)>>>,
    last_pass: Option<LastPass>,
}

/// The last pass to reclaim metadata space, which may have been skipped because nothing had changed.
struct LastPass {
    began: Instant,
    next_due: Instant,
    /// The database's sequence number when the pass began.
    sequence: u64,
    urgency: Urgency,
    result: Reclaimed,
}

impl SpaceTask {
    fn maintain(&mut self, disk: &LocalDisk, room: SpaceLevel, free: u64) {
        let (volume, may_be_exhausted) = (disk.metadata_volume.clone(), disk.db.may_be_exhausted(free));
        if (may_be_exhausted || volume.is_some()) && self.measuring.as_ref().is_none_or(JoinHandle::is_finished) {
            let db = disk.db.clone();
            self.measuring = Some(runtime::spawn_blocking(move || {
                if let Some(volume) = volume {
                    volume.measure();
                }
                if may_be_exhausted {
                    db.measure_space();
                }
            }));
        }
        if let Some(work) = &mut self.work {
            let Some(result) = work.now_or_never() else { return };
            self.work = None;
            if let (Ok(Some((result, took))), Some(pass)) = (result, &mut self.last_pass) {
                let rest = match result {
                    Reclaimed::More => Duration::ZERO,
                    Reclaimed::Done | Reclaimed::Blocked => RECLAIM_INTERVAL.max(took * PAUSE_FACTOR),
                };
                pass.next_due = Instant::now() + rest;
                pass.result = result;
            }
        }
        let db = disk.db.clone();
        let compacting = room != SpaceLevel::Starved;
        if db.is_compacting() != compacting {
            self.work = Some(runtime::spawn_blocking(move || {
                db.set_compacting(compacting);
                None
            }));
        } else if let Some(urgency) = self.due(room, db.database().latest_sequence_number()) {
            let metadata_bytes = disk.metadata_bytes.clone();
            self.work = Some(runtime::spawn_blocking(move || {
                let (began, result) = (Instant::now(), db.reclaim(urgency));
                metadata_bytes.store(db.stored_bytes(), Ordering::Relaxed);
                Some((result, began.elapsed()))
            }));
        }
    }

    /// Returns the urgency of a pass to reclaim metadata space if one is due now, and records it as the last pass.
    fn due(&mut self, room: SpaceLevel, sequence: u64) -> Option<Urgency> {
        let now = Instant::now();
        let last = self.last_pass.as_ref();
        let is_short = room != SpaceLevel::Ample;
        let became_short = is_short && last.is_some_and(|last| last.urgency != Urgency::Short);
        if !became_short && last.is_some_and(|last| now < last.next_due) {
            return None;
        }
        let is_idle = |last: &LastPass| {
            let seconds = (now - last.began).as_secs_f64();
            sequence.abs_diff(last.sequence) as f64 <= IDLE_RECORDS_PER_SECOND * seconds
        };
        let urgency = match last {
            _ if is_short => Urgency::Short,
            Some(last) if is_idle(last) => Urgency::Idle,
            _ => Urgency::Busy,
        };
        let is_done =
            last.is_some_and(|last| (last.sequence, last.urgency, last.result) == (sequence, urgency, Reclaimed::Done));
        let next_due = now + RECLAIM_INTERVAL;
        self.last_pass = Some(LastPass { began: now, next_due, sequence, urgency, result: Reclaimed::Done });
        (!is_done).then_some(urgency)
    }
}
