//! Decides when the damaged databases of a disk are repaired. `cairn-storage-raft` carries out the metadata repair
//! itself.
//!
//! A repair needs as much free space as the damaged column families take. It succeeds even if every replica is damaged,
//! as long as each record is readable on one. It is impossible if the database does not open or a write needs a bad
//! block. The disk then keeps its chunks and gets new replicas, once its groups have a majority without it. The old
//! database stays as `meta.lost`, which the operator may delete.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cairn_storage_api::client::ClusterDisks;
use cairn_storage_api::cluster::controller::{ObservedHealth, ReplicaHealth};
use cairn_storage_base::backoff::Backoff;
use cairn_storage_base::database_error::DatabaseErrorKind;
use cairn_storage_base::types::{ClusterLevel, DiskId, DiskState, GroupEntry};
use cairn_storage_base::{runtime, timer};
use cairn_storage_chunk as chunk;
use cairn_storage_raft as raft;
use cairn_storage_raft::{DiskDb, PreparedMetadataRepair, RepairPatch, UnreadableRange};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::super::disk::{ClassifiedFailure, LocalDisk};
use super::super::metadata_dir::MetadataDir;
use super::super::state::NodeState;
use super::super::{lost_index, store};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The delays before a repair is attempted again.
const REPAIR_BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(60 * 60));
/// After this long without a metadata failure, a disk's count of consecutive failures starts over.
const FAILURE_RESET_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// The repair state of one data directory, kept while its disk is closed and reopened.
pub struct DiskRepairState {
    next_attempt: Instant,
    retry_delay: Duration,
    /// The unreadable key ranges that the last scan found. If a scrub finds different ones, the retry delay is skipped.
    holes: Vec<UnreadableRange>,
    /// The repairs to carry out before the disk is next opened.
    pending: PendingDiskRepairs,
    /// The number of consecutive metadata failures caused by damage, and the time of the last one.
    failure_count: u32,
    last_failure_at: Instant,
    /// The disk's id, if its metadata has failed again after a rebuild. Its replicas must then be replaced.
    unrepairable: Option<DiskId>,
}

/// The repairs to carry out on a directory before its disk is opened.
#[derive(Default, Clone)]
pub struct PendingDiskRepairs {
    patch: Option<Arc<RepairPatch>>,
    rebuild_index: bool,
    /// Why the last repair attempt left some damage.
    obstacle: Arc<Mutex<Option<String>>>,
}

impl DiskRepairState {
    pub fn new() -> Self {
        let now = Instant::now();
        let pending = PendingDiskRepairs::default();
        Self {
            next_attempt: now,
            retry_delay: REPAIR_BACKOFF.first,
            holes: Vec::new(),
            pending,
            failure_count: 0,
            last_failure_at: now,
            unrepairable: None,
        }
    }

    /// Waits until the disk has damaged metadata that can be repaired now, and returns the prepared repair. The caller
    /// must then stop the disk.
    pub async fn await_damage_and_prepare_repair(
        &mut self,
        state: &NodeState,
        disk: &LocalDisk,
    ) -> PreparedMetadataRepair {
        let db = &disk.db;
        if let Some(obstacle) = self.pending.obstacle.lock().take() {
            db.set_repair_obstacle(obstacle);
        }
        loop {
            tokio::time::sleep(timer::until_next_tick(POLL_INTERVAL)).await;
            if !db.is_damaged() {
                (self.retry_delay, self.next_attempt) = (REPAIR_BACKOFF.first, Instant::now());
                continue;
            }
            mark_damaged_families(db).await;
            let known_holes = db.unreadable_ranges();
            if Instant::now() < self.next_attempt && (known_holes.is_empty() || known_holes == self.holes) {
                continue;
            }
            let scanned = db.clone();
            let stop = disk.stop.clone();
            let holes = runtime::spawn_blocking(move || scanned.scan_and_record_damage(&stop)).await;
            self.holes = db.unreadable_ranges();
            let obstacle = match (holes.unwrap_or_else(|error| Err(error.into())), db.fatal_damage()) {
                (Err(error), _) => format!("the scan for damage failed: {error}"),
                (Ok(_), Some(error)) if can_be_replaced(state, disk.id()) => {
                    // The disk then gets new replicas, like one whose metadata does not open.
                    let why = format!("Corruption: the database would not open again: {error}");
                    db.mark_failed_with_kind(DatabaseErrorKind::Corruption, &why);
                    return std::future::pending().await;
                }
                (Ok(_), Some(error)) => {
                    format!(
                        "the database will not open after a restart, and the other replicas \
                         cannot replace it now ({error})"
                    )
                }
                (Ok(holes), None) if holes.is_empty() => continue,
                (Ok(holes), None) => match await_voters_and_pause_peers(state, db, holes).await {
                    Ok(prepared) => {
                        self.postpone_next_attempt();
                        return prepared;
                    }
                    Err(obstacle) => obstacle,
                },
            };
            tracing::warn!(
                disk = %disk.id(), path = %disk.path().display(), obstacle,
                "damaged metadata cannot be repaired now; will retry"
            );
            db.set_repair_obstacle(obstacle);
            self.postpone_next_attempt();
        }
    }

    fn postpone_next_attempt(&mut self) {
        self.next_attempt = Instant::now() + self.retry_delay;
        self.retry_delay = REPAIR_BACKOFF.next_delay(self.retry_delay);
    }

    /// Fetches the damaged metadata's records from other replicas, once the disk has stopped.
    pub async fn fetch_and_store_patch(&mut self, prepared: PreparedMetadataRepair) {
        let patch = prepared.fetch_patch_and_resume_peers().await;
        self.pending.obstacle.lock().clone_from(&patch.obstacle);
        self.pending.patch = Some(Arc::new(patch));
    }

    /// Records why a disk has failed. Returns whether the cause is damage, which rebuilding the damaged database may
    /// overcome.
    pub async fn record_failure_if_damage(&mut self, disk: &LocalDisk, cause: &ClassifiedFailure) -> bool {
        if disk.store.index_error_kind().is_some_and(DatabaseErrorKind::is_damage) {
            self.pending.rebuild_index = true;
        } else if disk.db.record_if_damage(cause.database_error, &cause.failure.why) {
            mark_damaged_families(&disk.db).await;
            let is_consecutive = self.last_failure_at.elapsed() < FAILURE_RESET_INTERVAL;
            self.failure_count = if is_consecutive { self.failure_count.saturating_add(1) } else { 1 };
            self.last_failure_at = Instant::now();
            self.unrepairable = (self.failure_count > 1).then(|| disk.id());
        }
        cause.database_error.is_damage()
    }

    /// Records that the chunk index could not be opened because it is damaged.
    pub fn record_damaged_index(&mut self) {
        self.pending.rebuild_index = true;
    }

    /// Takes the disk's id, if its metadata has just failed again after a rebuild.
    pub fn take_unrepairable(&mut self) -> Option<DiskId> {
        self.unrepairable.take()
    }

    pub fn pending_repairs(&self) -> PendingDiskRepairs {
        self.pending.clone()
    }

    pub fn clear_pending(&mut self) {
        self.pending = PendingDiskRepairs { obstacle: self.pending.obstacle.clone(), ..PendingDiskRepairs::default() };
    }
}

/// Marks the column families in which `db` has had read errors as damaged, which pauses their compaction.
pub async fn mark_damaged_families(db: &Arc<DiskDb>) {
    let db = db.clone();
    // Only a panic makes this fail, and that has been logged.
    let _ = runtime::spawn_blocking(move || db.mark_damaged_families()).await;
}

fn groups_with_replica_on_disk(state: &NodeState, disk: DiskId) -> Vec<GroupEntry> {
    state.map().groups.iter().filter(|group| group.all_replicas().any(|(_, member)| member == disk)).cloned().collect()
}

/// Whether the disk's replicas can be replaced safely: each of their Raft groups has at least three voters, all
/// running, and no membership change in progress.
fn can_be_replaced(state: &NodeState, disk: DiskId) -> bool {
    groups_with_replica_on_disk(state, disk).iter().all(|group| {
        let is_running = |(replica, voter_disk): &(_, DiskId)| {
            ClusterDisks::is_up(state, *voter_disk) && state.standing(group.id, *replica) == ReplicaHealth::Runs
        };
        group.replicas.len() >= 3
            && group.joining.is_empty()
            && group.leaving.is_empty()
            && group.replicas.iter().all(is_running)
    })
}

/// Waits until no other voter of the disk's Raft groups is down, then pauses the other replicas for the repair.
async fn await_voters_and_pause_peers(
    state: &NodeState,
    db: &Arc<DiskDb>,
    holes: Vec<UnreadableRange>,
) -> Result<PreparedMetadataRepair, String> {
    loop {
        // Add jitter, so that disks whose damage was found at the same moment do not stop together.
        tokio::time::sleep(POLL_INTERVAL.mul_f64(rand::random())).await;
        // A disk that is out or removed is not waited for: its replacement needs an undamaged source.
        let map = state.map();
        let is_expected =
            |disk| map.disk(disk).is_some_and(|entry| !matches!(entry.state, DiskState::Out | DiskState::Removed));
        let mut voters = groups_with_replica_on_disk(state, db.disk()).into_iter().flat_map(|group| group.replicas);
        let Some((_, down)) = voters.find(|(_, disk)| !ClusterDisks::is_up(state, *disk) && is_expected(*disk)) else {
            break;
        };
        db.set_repair_obstacle(format!("the repair stops this disk, and so waits for disk {down} to be up"));
    }
    if let Some((_, stopped)) = state.stopped_replicas(&state.map()).iter().find(|(disk, _)| *disk == db.disk()) {
        return Err(format!("this disk's replica of metadata group {} is not running", stopped.group));
    }
    let allowed = state.level().require(ClusterLevel::V2, "repair from other nodes");
    let may_contact = |disk| state.is_local(disk) || (allowed.is_ok() && ClusterDisks::is_up(state, disk));
    state.replicas.pause_peers_for_repair(db, holes, may_contact).await.map_err(|obstacle| match &allowed {
        Err(too_low) if state.map().nodes.len() > 1 => format!("{obstacle}; {too_low}"),
        _ => obstacle,
    })
}

impl PendingDiskRepairs {
    /// Rebuilds the damaged metadata and chunk index in a locked directory. Failures are only logged, because opening
    /// the disk afterwards shows whether it is usable. Blocks the thread.
    pub fn rebuild_damaged(&self, state: &NodeState, disk: DiskId, directory: &Path, metadata: &MetadataDir) {
        let path = metadata.database_path();
        if self.patch.is_some() || raft::is_marked_damaged(&path) {
            match raft::rebuild_damaged_families(
                &path,
                |path| state.resources.open_db(disk, path),
                &store::open_group_store,
                self.patch.as_deref(),
            ) {
                Ok(families) if families.is_empty() => {}
                Ok(families) => tracing::warn!(%disk, families = families.join(","), "damaged metadata was rebuilt"),
                Err(error) => {
                    tracing::error!(%disk, path = %path.display(), %error, "failed to rebuild damaged metadata");
                    *self.obstacle.lock() = Some(format!("the metadata rebuild failed: {error}"));
                }
            }
        }
        if self.rebuild_index || chunk::needs_index_rebuild(directory, &metadata.index_path()) {
            state.mark_disk_absent(directory.to_owned(), lost_index::rebuilding_failure());
        }
        if self.rebuild_index {
            match chunk::rebuild_index_at(directory, &metadata.index_path(), chunk::ChunkStoreOptions::default()) {
                Ok(_) => tracing::warn!(%disk, "the damaged chunk index was rebuilt from the segments"),
                Err(error) => {
                    tracing::error!(%disk, path = %directory.display(), %error, "failed to rebuild the chunk index")
                }
            }
        }
    }
}
