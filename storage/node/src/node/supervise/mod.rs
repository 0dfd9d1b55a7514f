//! Disk supervisor: one task per data directory that monitors the disk, closes it when it fails or disappears, and
//! reopens it when it returns.
//!
//! # Invariants
//! - Requests continue while one disk hangs.
//! - A disk whose metadata is lost or beyond repair keeps its chunks and gets new voters. Its old metadata is set aside
//!   only if the groups have a majority without it.

mod damage;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cairn_storage_api::cluster::failure::{DiskFailure, DiskFailureKind};
use cairn_storage_api::meta::queries;
use cairn_storage_base::backoff::Backoff;
use cairn_storage_base::database_error::DatabaseErrorKind;
use cairn_storage_base::supervisor::tasks;
use cairn_storage_base::types::{DiskId, GroupId, ReplicaId};
use cairn_storage_base::{descriptors, runtime, timer};
use cairn_storage_net::cluster::directory;
use cairn_storage_raft as raft;
use cairn_storage_raft::{ReplicaOrigin, ReplicaStartError};
use cairn_storage_repair as repair;
use cairn_storage_repair::MaintenanceNode;

use self::damage::{DiskRepairState, PendingDiskRepairs};
use super::disk::{ClassifiedFailure, LocalDisk, quarantine_metadata};
use super::metadata_dir::{MetadataDir, to_disk_failure};
use super::state::{NodeContext, NodeState};
use super::{form, space};

/// The interval between a disk's health checks. A store failure triggers a check immediately, to see whether the
/// directory is missing: a missing disk is reopened when it returns, but a failed one is not.
const HEALTH_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout of a health check. After it, the disk is marked as down until it responds, and its replicas transfer
/// leadership.
const HEALTH_CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// The additional wait after [`HEALTH_CHECK_TIMEOUT`] before a disk counts as hung. A hung disk is closed, and reopened when
/// it responds again.
const HANG_TIMEOUT: Duration = Duration::from_secs(4);
/// How long to wait for a disk to close when it is taken out of use.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Initial and maximum delay between attempts to reopen an absent disk.
const REOPEN_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

const DAMAGED_AGAIN_REASON: &str = "its metadata is damaged, and failed again after a rebuild";

/// Supervises the directory until cancelled or the disk fails for good. `disk` is its open disk, if any.
pub async fn supervise_disk(context: Arc<NodeContext>, path: PathBuf, disk: Option<Arc<LocalDisk>>) {
    let Err(panicked) = tasks::DISK_MONITOR.run(Box::pin(monitor_disk(context.clone(), path.clone(), disk))).await
    else {
        return;
    };
    let state = &context.state;
    let read_only =
        state.read_only_disks.write().extract_if(|_, disk| disk.path() == path).next().map(|(_, disk)| disk);
    match state.open_local_disks().into_iter().find(|disk| disk.path() == path).or(read_only) {
        Some(disk) => take_down_disk(state, disk, DiskFailureKind::Unknown.with_reason(panicked)).await,
        None => state.mark_disk_absent(path, DiskFailureKind::Unknown.with_reason(panicked)),
    }
}

async fn monitor_disk(context: Arc<NodeContext>, path: PathBuf, mut disk: Option<Arc<LocalDisk>>) {
    let state = &context.state;
    let mut repair = DiskRepairState::new();
    loop {
        let open = match disk.take() {
            Some(disk) => disk,
            None => reopen_with_retries(&context, &path, &mut repair).await,
        };
        start_disk_tasks(&context, &open);
        let event = tokio::select! {
            fault = wait_for_disk_failure(state, &open) => Err(fault),
            prepared = repair.await_damage_and_prepare_repair(state, &open) => Ok(prepared),
        };
        let fault = match event {
            Ok(prepared) => {
                tracing::warn!(disk = %open.id(), path = %path.display(), "stopping a disk to repair its metadata");
                close_disk(
                    state,
                    open,
                    DiskFailureKind::Repairing.with_reason("its damaged metadata is being repaired"),
                )
                .await;
                repair.fetch_and_store_patch(prepared).await;
                continue;
            }
            // Damaged data does not mean that the device is faulty.
            Err(cause)
                if cause.failure.kind.forbids_reopening() && repair.record_failure_if_damage(&open, &cause).await =>
            {
                DiskFailureKind::Repairing.with_reason(cause.failure.why)
            }
            Err(ClassifiedFailure { failure: full, .. }) if full.kind == DiskFailureKind::Full => {
                match space::serve_reads_while_full(state, &open, &full.why).await {
                    Some(fault) => fault,
                    None => {
                        tracing::info!(
                            disk = %open.id(), path = %path.display(),
                            "reopening a full disk that has space again"
                        );
                        close_disk(state, open, full).await;
                        continue;
                    }
                }
            }
            Err(cause) => cause.failure,
        };
        let is_final = fault.kind.forbids_reopening();
        take_down_disk(state, open, fault).await;
        if is_final {
            return;
        }
    }
}

fn start_disk_tasks(context: &Arc<NodeContext>, disk: &Arc<LocalDisk>) {
    let id = disk.id();
    let inputs = (context.clone(), disk.store.clone(), disk.scan_progress.clone(), disk.range_progress.clone());
    let placement = tasks::PLACEMENT.run(inputs, move |(context, store, scan, progress)| async move {
        let mut epoch = context.state.epoch.subscribe();
        let node: Arc<dyn MaintenanceNode> = context;
        // Epoch 0 is a placeholder, which does not tell how the cluster places chunks.
        let _ = epoch.wait_for(|epoch| epoch.0 > 0).await;
        let uses_ranges = async { while !node.client().map().layout.uses_ranges() && epoch.changed().await.is_ok() {} };
        tokio::select! {
            biased;
            () = uses_ranges => {}
            () = repair::run_disk_scans(node.clone(), id, store.clone(), scan.clone()) => {}
        }
        Box::pin(repair::maintain_ranges(repair::RangeDisk { node, id, store, scan_progress: scan, progress })).await;
    });
    let inputs = (context.clone(), disk.store.clone(), disk.scrub.clone());
    let scrub = tasks::SCRUB
        .run(inputs, move |(context, store, scrub)| repair::scrub_disk_until_cancelled(context, id, store, scrub));
    let inputs = (context.clone(), disk.store.clone(), disk.scan_progress.clone());
    let sweep =
        tasks::EARLY_SWEEP.run(inputs, move |(context, store, scan)| repair::run_early_sweep(context, id, store, scan));
    for task in [placement, scrub, sweep] {
        runtime::spawn(disk.stop.clone().run_until_cancelled_owned(task));
    }
}

/// Checks the disk's health periodically, and returns the fault once the disk must be taken out of use.
async fn wait_for_disk_failure(state: &NodeState, disk: &Arc<LocalDisk>) -> ClassifiedFailure {
    let mut failure = disk.db.watch_failure();
    loop {
        tokio::select! {
            () = tokio::time::sleep(timer::until_next_tick(HEALTH_CHECK_INTERVAL)) => {}
            () = disk.store.wait_for_failure() => {}
            failed = failure.wait_for(Option::is_some) => if failed.is_err() {
                return DiskFailureKind::Unknown.with_reason("the metadata is closed").into();
            }
        }
        let checked_disk = disk.clone();
        let mut check_task = runtime::spawn_blocking(move || checked_disk.check_health());
        let result = match tokio::time::timeout(HEALTH_CHECK_TIMEOUT, &mut check_task).await {
            Ok(result) => result,
            Err(_) => {
                tracing::warn!(disk = %disk.id(), path = %disk.path().display(), "a disk is not responding");
                disk.mark_down();
                state.heartbeat_due.notify_one();
                state.replicas.move_leaders_off_disk(disk.id()).await;
                let Ok(result) = tokio::time::timeout(HANG_TIMEOUT, &mut check_task).await else {
                    let within = (HEALTH_CHECK_TIMEOUT + HANG_TIMEOUT).as_secs();
                    return disk.describe_hang_as_failure(&format!("did not respond within {within} seconds")).into();
                };
                disk.mark_up();
                result
            }
        };
        match result {
            Ok(Ok(())) => {}
            Ok(Err(fault)) => return fault,
            Err(error) => return DiskFailureKind::Unknown.with_reason(error).into(),
        }
    }
}

async fn take_down_disk(state: &NodeState, disk: Arc<LocalDisk>, failure: DiskFailure) {
    let id = disk.id();
    let path = disk.path();
    let why = &failure.why;
    tracing::error!(disk = %id, path = %path.display(), %why, "a disk is lost; continuing with the other disks");
    metrics::counter!("cairn_disk_failures_total").increment(1);
    if failure.kind.forbids_reopening() {
        disk.db.mark_failed(why);
    }
    close_disk(state, disk, failure).await;
}

/// Takes the disk out of use and stops everything on it.
async fn close_disk(state: &NodeState, disk: Arc<LocalDisk>, why: DiskFailure) {
    let id = disk.id();
    state.move_disk_to_absent(&disk, why);
    let replicas = state.replicas.clone();
    let blocked = disk.clone();
    // Not awaited, so that the replicas of a hung disk still stop.
    drop(runtime::spawn_blocking(move || blocked.release_blocked_writers()));
    // A hung disk also hangs while closing. Its tasks are then abandoned.
    let closing = runtime::spawn(async move {
        replicas.stop_disk_replicas_and_close(id).await;
        disk.close().await;
    });
    if tokio::time::timeout(CLOSE_TIMEOUT, closing).await.is_err() {
        tracing::warn!(disk = %id, "timed out closing a disk");
    }
}

async fn reopen_with_retries(context: &Arc<NodeContext>, path: &Path, repair: &mut DiskRepairState) -> Arc<LocalDisk> {
    let state = &context.state;
    let mut delay = REOPEN_BACKOFF.first;
    let mut space_check = space::OpenSpaceCheck::new(path, state.resources.reserve);
    loop {
        tokio::time::sleep(delay).await;
        let reopened = match repair.take_unrepairable() {
            Some(disk) if probe_quorum_without_disk(context, disk).await => {
                Err(ReopenError::MetadataLost(disk, DiskFailureKind::MetadataLost.with_reason(DAMAGED_AGAIN_REASON)))
            }
            _ => match space_check.probe_space_for_reopening().await {
                Ok(()) => try_reopen_disk(state, path, repair.pending_repairs()).await,
                Err(full) => Err(ReopenError::NotReady(full)),
            },
        };
        if !matches!(reopened, Err(ReopenError::NotReady(_))) {
            repair.clear_pending();
        }
        match reopened {
            Ok(disk) => {
                tracing::info!(disk = %disk.id(), path = %path.display(), "a disk is back");
                state.add_disk(disk.clone());
                // A new or moved disk may have been closed while its node registered.
                if context.client.map().disk(disk.id()).is_none_or(|entry| entry.node != state.node_id) {
                    let registration = tasks::REGISTRATION
                        .run(context.clone(), |context| form::register_node_until_success(context, None));
                    runtime::spawn(disk.stop.clone().run_until_cancelled_owned(registration));
                }
                return disk;
            }
            Err(ReopenError::NotReady(why)) => {
                state.mark_disk_absent(path.to_owned(), why);
                delay = REOPEN_BACKOFF.first;
            }
            Err(ReopenError::MetadataLost(disk, why)) if probe_quorum_without_disk(context, disk).await => {
                tracing::error!(%disk, path = %path.display(), %why, "recreating a disk's metadata; the old metadata is in meta.lost");
                let path = path.to_owned();
                let quarantined = runtime::spawn_blocking(move || quarantine_metadata(&path)).await;
                if let Err(error) = quarantined.unwrap_or_else(|error| Err(error.into())) {
                    tracing::warn!(%error, "failed to move the unusable metadata directory to meta.lost");
                }
                delay = REOPEN_BACKOFF.next_delay(delay);
            }
            Err(ReopenError::Unusable(why)) if why.kind == DiskFailureKind::IndexDamaged => {
                repair.record_damaged_index();
                state.mark_disk_absent(path.to_owned(), why);
                delay = REOPEN_BACKOFF.next_delay(delay);
            }
            Err(ReopenError::Unusable(why) | ReopenError::MetadataLost(_, why)) => {
                tracing::warn!(path = %path.display(), %why, "a disk cannot be opened");
                state.mark_disk_absent(path.to_owned(), why);
                delay = REOPEN_BACKOFF.next_delay(delay);
            }
        }
    }
}

enum ReopenError {
    /// The disk is missing, or lacks space or descriptors. Checking for that is cheap, so retries need no backoff.
    NotReady(DiskFailure),
    /// The disk is present, but failed to open.
    Unusable(DiskFailure),
    /// The disk failed to open because its metadata is missing or corrupt.
    MetadataLost(DiskId, DiskFailure),
}

/// Whether every Raft group with a replica on the disk has a majority without that replica, as shown by a successful
/// query.
pub(super) async fn probe_quorum_without_disk(context: &NodeContext, disk: DiskId) -> bool {
    // Refresh the cluster map, because a stale one may not list all of the disk's groups.
    let Ok(map) = form::refresh_map(context).await else { return false };
    let groups = map.groups.iter().filter(|group| group.all_replicas().any(|(_, at)| at == disk));
    let responses = groups.map(|group| context.client.read(group.id, queries::Clock {}));
    futures::future::join_all(responses).await.iter().all(Result::is_ok)
}

async fn try_reopen_disk(
    state: &Arc<NodeState>,
    path: &Path,
    pending: PendingDiskRepairs,
) -> Result<Arc<LocalDisk>, ReopenError> {
    let node_state = state.clone();
    let path = path.to_owned();
    let open = move || {
        descriptors::probe_enough_fds_for_disk().map_err(|error| {
            ReopenError::NotReady(DiskFailure::from_system_error(format!("it cannot be reopened: {error}")))
        })?;
        let disks_in_use: Vec<_> = node_state.open_local_disks().iter().map(|disk| disk.id()).collect();
        let metadata = MetadataDir::locate(&path).map_err(|error| ReopenError::NotReady(to_disk_failure(error)))?;
        let directory =
            directory::relock_and_start_new_incarnation(&path, node_state.cluster, node_state.node_id, &disks_in_use)
                .map_err(ReopenError::NotReady)?;
        let disk = directory.identity.disk;
        pending.rebuild_damaged(&node_state, disk, &path, &metadata);
        let disk =
            LocalDisk::open(directory, &node_state.options, &node_state.resources).map_err(|why| match why.kind {
                DiskFailureKind::MetadataLost => ReopenError::MetadataLost(disk, why),
                _ => ReopenError::Unusable(why),
            })?;
        // The cluster level may have risen while the disk was away.
        let levels = disk.identity_file.levels().max_of_each(node_state.levels.current());
        if levels != disk.identity_file.levels() {
            let stored = disk.identity_file.update(|identity| identity.levels = levels);
            stored.map_err(|error| ReopenError::Unusable(DiskFailure::from_system_error(error)))?;
        }
        Ok(disk)
    };
    let opened = runtime::spawn_blocking(open).await;
    let disk = opened.unwrap_or_else(|error| Err(ReopenError::Unusable(DiskFailure::from_system_error(error))))?;
    let was_damaged = disk.db.is_damaged();
    let started = match state.register_disk_and_reject_stale(&disk) {
        Ok(()) => start_replicas(state, &disk, false).await,
        Err(why) => Err(why.into()),
    };
    if let Err(ClassifiedFailure { failure: why, database_error }) = started {
        state.replicas.stop_disk_replicas_and_close(disk.id()).await;
        disk.close().await;
        let is_beyond_rebuild = was_damaged && database_error.is_damage();
        return Err(if is_beyond_rebuild {
            ReopenError::MetadataLost(disk.id(), DiskFailureKind::MetadataLost.with_reason(why))
        } else {
            ReopenError::Unusable(why)
        });
    }
    Ok(disk)
}

/// Starts the disk's replicas. A replica that has lost its state is skipped: its group continues without it, and the
/// disk still serves chunks. Replicas are created only while the cluster is forming.
///
/// # Errors
/// Returns the reason if the disk cannot be used.
pub async fn start_replicas(state: &NodeState, disk: &Arc<LocalDisk>, forming: bool) -> Result<(), ClassifiedFailure> {
    if !forming {
        space::monitor_starting_disk(state, disk);
    }
    let Err(start_error) = start_each_replica(state, disk, forming).await else { return Ok(()) };
    let disk_error = disk.db.watch_failure().borrow().as_deref().map(|why| (disk.db.failure_kind(), why.to_owned()));
    let (database_error, why) = disk_error.unwrap_or(start_error);
    if disk.db.record_if_damage(database_error, &why) {
        damage::mark_damaged_families(&disk.db).await;
    }
    Err(ClassifiedFailure { failure: disk.classify_metadata_error(why), database_error })
}

async fn start_each_replica(
    state: &NodeState,
    disk: &Arc<LocalDisk>,
    forming: bool,
) -> Result<(), (DatabaseErrorKind, String)> {
    let db = disk.db.clone();
    let records = runtime::spawn_blocking(move || db.list_replica_records())
        .await
        .map_err(|error| (DatabaseErrorKind::Other, error.to_string()))?
        .map_err(|error| (raft::classify_io_error(&error), error.to_string()))?;
    let mut replicas: Vec<(GroupId, ReplicaId)> = disk.identity().founding_replicas().collect();
    replicas.extend(records.iter().map(|record| (record.group, record.replica)));
    replicas.retain(|(group, replica)| {
        !records.iter().any(|record| record.retired && (record.group, record.replica) == (*group, *replica))
    });
    if state.is_disk_removed(disk.id()) {
        // The groups have moved on without these replicas.
        replicas.clear();
    }
    replicas.sort_unstable();
    replicas.dedup();
    for (group, replica) in replicas {
        let has_record = records.iter().any(|record| (record.group, record.replica) == (group, replica));
        let origin = if forming && !has_record { ReplicaOrigin::New } else { ReplicaOrigin::Existing };
        match state.replicas.start_replica(disk.db.clone(), group, replica, origin).await {
            Ok(()) => {}
            Err(ref error @ ReplicaStartError::Failed { ref why, .. }) => {
                return Err((error.database_error_kind(), why.clone()));
            }
            Err(error) => {
                tracing::error!(disk = %disk.id(), %error, "failed to start a replica");
                metrics::counter!("cairn_replicas_refused_total").increment(1);
            }
        }
    }
    Ok(())
}
