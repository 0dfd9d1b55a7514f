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

use cairn_storage_api::cluster::failure::{DiskFailure, FailureKind};
use cairn_storage_api::meta::queries;
use cairn_storage_base::backoff::Backoff;
use cairn_storage_base::database_error::DatabaseErrorKind;
use cairn_storage_base::supervisor::tasks;
use cairn_storage_base::types::{DiskId, GroupId, ReplicaId};
use cairn_storage_base::{descriptors, runtime, timer};
use cairn_storage_net::cluster::directory;
use cairn_storage_raft as raft;
use cairn_storage_raft::{Origin, StartError};
use cairn_storage_repair as repair;
use cairn_storage_repair::World;

use self::damage::{Pending, Repair};
use super::disk::{ClassifiedFailure, LocalDisk, quarantine_metadata};
use super::inner::{Inner, View};
use super::metadata_dir::{MetadataDir, failure_of};
use super::{form, space};

/// The interval between a disk's health checks. A store failure triggers a check immediately, to see whether the
/// directory is missing: a missing disk is reopened when it returns, but a failed one is not.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout of a health check. After it, the disk is marked as down until it responds, and its replicas transfer
/// leadership.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// The additional wait after [`CHECK_TIMEOUT`] before a disk counts as hung. A hung disk is closed, and reopened when
/// it responds again.
const HANG_TIMEOUT: Duration = Duration::from_secs(4);
/// How long to wait for a disk to close when it is taken out of use.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Initial and maximum delay between attempts to reopen an absent disk.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

const DAMAGED_AGAIN: &str = "its metadata is damaged, and failed again after a rebuild";

/// Supervises the directory until cancelled or the disk fails for good. `disk` is its open disk, if any.
pub async fn supervise(view: Arc<View>, path: PathBuf, disk: Option<Arc<LocalDisk>>) {
    let Err(panicked) = tasks::DISK_MONITOR.run(Box::pin(monitor(view.clone(), path.clone(), disk))).await else {
        return;
    };
    let inner = &view.inner;
    let read_only = inner.read_only.write().extract_if(|_, disk| disk.path() == path).next().map(|(_, disk)| disk);
    match inner.local_disks().into_iter().find(|disk| disk.path() == path).or(read_only) {
        Some(disk) => take_down(inner, disk, FailureKind::Unknown.because(panicked)).await,
        None => inner.set_absent(path, FailureKind::Unknown.because(panicked)),
    }
}

async fn monitor(view: Arc<View>, path: PathBuf, mut disk: Option<Arc<LocalDisk>>) {
    let (inner, mut repair) = (&view.inner, Repair::new());
    loop {
        let open = match disk.take() {
            Some(disk) => disk,
            None => wait_for_return(&view, &path, &mut repair).await,
        };
        start_loops(&view, &open);
        let event = tokio::select! {
            trouble = watch(inner, &open) => Err(trouble),
            prepared = repair.until_due(inner, &open) => Ok(prepared),
        };
        let trouble = match event {
            Ok(prepared) => {
                tracing::warn!(disk = %open.id(), path = %path.display(), "stopping a disk to repair its metadata");
                close(inner, open, FailureKind::Repairing.because("its damaged metadata is being repaired")).await;
                repair.fetch(prepared).await;
                continue;
            }
            // Damaged data does not mean that the device is faulty.
            Err(cause) if cause.failure.kind.forbids_reopening() && repair.note_failure(&open, &cause).await => {
                FailureKind::Repairing.because(cause.failure.why)
            }
            Err(ClassifiedFailure { failure: full, .. }) if full.kind == FailureKind::Full => {
                match space::serve_reads(inner, &open, &full.why).await {
                    Some(trouble) => trouble,
                    None => {
                        tracing::info!(
                            disk = %open.id(), path = %path.display(),
                            "reopening a full disk that has space again"
                        );
                        close(inner, open, full).await;
                        continue;
                    }
                }
            }
            Err(cause) => cause.failure,
        };
        let is_final = trouble.kind.forbids_reopening();
        take_down(inner, open, trouble).await;
        if is_final {
            return;
        }
    }
}

fn start_loops(view: &Arc<View>, disk: &Arc<LocalDisk>) {
    let id = disk.id();
    let state = (view.clone(), disk.store.clone(), disk.walk.clone(), disk.ranges.clone());
    let placement = tasks::PLACEMENT.run(state, move |(view, store, walk, progress)| async move {
        let mut epoch = view.inner.epoch.subscribe();
        let world: Arc<dyn World> = view;
        // Epoch 0 is a placeholder, which does not tell how the cluster places chunks.
        let _ = epoch.wait_for(|epoch| epoch.0 > 0).await;
        let uses_ranges =
            async { while !world.client().map().layout.uses_ranges() && epoch.changed().await.is_ok() {} };
        tokio::select! {
            biased;
            () = uses_ranges => {}
            () = repair::walk_disk(world.clone(), id, store.clone(), walk.clone()) => {}
        }
        Box::pin(repair::maintain_ranges(repair::RangeDisk { world, id, store, walk, progress })).await;
    });
    let state = (view.clone(), disk.store.clone(), disk.scrub.clone());
    let scrub = tasks::SCRUB.run(state, move |(view, store, scrub)| repair::scrub_disk(view, id, store, scrub));
    let state = (view.clone(), disk.store.clone(), disk.walk.clone());
    let sweep = tasks::EARLY_SWEEP.run(state, move |(view, store, walk)| repair::sweep_early(view, id, store, walk));
    for task in [placement, scrub, sweep] {
        tokio::spawn(disk.stop.clone().run_until_cancelled_owned(task));
    }
}

/// Checks the disk's health periodically, and returns the fault once the disk must be taken out of use.
async fn watch(inner: &Inner, disk: &Arc<LocalDisk>) -> ClassifiedFailure {
    let mut failure = disk.db.failure();
    loop {
        tokio::select! {
            () = tokio::time::sleep(timer::until_next(CHECK_INTERVAL)) => {}
            () = disk.store.until_failed() => {}
            failed = failure.wait_for(Option::is_some) => if failed.is_err() {
                return FailureKind::Unknown.because("the metadata is closed").into();
            }
        }
        let checked_disk = disk.clone();
        let mut check_task = runtime::spawn_blocking(move || checked_disk.check());
        let found = match tokio::time::timeout(CHECK_TIMEOUT, &mut check_task).await {
            Ok(found) => found,
            Err(_) => {
                tracing::warn!(disk = %disk.id(), path = %disk.path().display(), "a disk is not responding");
                disk.mark_down();
                inner.heartbeat_due.notify_one();
                inner.replicas.leave_disk(disk.id()).await;
                let Ok(found) = tokio::time::timeout(HANG_TIMEOUT, &mut check_task).await else {
                    let within = (CHECK_TIMEOUT + HANG_TIMEOUT).as_secs();
                    return disk.hang(&format!("did not respond within {within} seconds")).into();
                };
                disk.mark_up();
                found
            }
        };
        match found {
            Ok(Ok(())) => {}
            Ok(Err(trouble)) => return trouble,
            Err(error) => return FailureKind::Unknown.because(error).into(),
        }
    }
}

async fn take_down(inner: &Inner, disk: Arc<LocalDisk>, failure: DiskFailure) {
    let (id, path, why) = (disk.id(), disk.path(), &failure.why);
    tracing::error!(disk = %id, path = %path.display(), %why, "a disk is lost; continuing with the other disks");
    metrics::counter!("cairn_disk_failures_total").increment(1);
    if failure.kind.forbids_reopening() {
        disk.db.fail(why);
    }
    close(inner, disk, failure).await;
}

/// Takes the disk out of use and stops everything on it.
async fn close(inner: &Inner, disk: Arc<LocalDisk>, why: DiskFailure) {
    let id = disk.id();
    inner.remove_disk(&disk, why);
    let replicas = inner.replicas.clone();
    // A hung disk also hangs while closing. Its tasks are then abandoned.
    let closing = tokio::spawn(async move {
        replicas.remove_disk(id).await;
        disk.close().await;
    });
    if tokio::time::timeout(CLOSE_TIMEOUT, closing).await.is_err() {
        tracing::warn!(disk = %id, "timed out closing a disk");
    }
}

async fn wait_for_return(view: &Arc<View>, path: &Path, repair: &mut Repair) -> Arc<LocalDisk> {
    let inner = &view.inner;
    let mut pause = BACKOFF.first;
    let mut space_gate = space::SpaceGate::new(path, inner.memory.reserve);
    loop {
        tokio::time::sleep(pause).await;
        let reopened = match repair.take_unrepairable() {
            Some(disk) if has_quorum_without(view, disk).await => {
                Err(Absent::MetadataLost(disk, FailureKind::MetadataLost.because(DAMAGED_AGAIN)))
            }
            _ => match space_gate.check_for_reopening().await {
                Ok(()) => reopen(inner, path, repair.pending()).await,
                Err(full) => Err(Absent::NotThere(full)),
            },
        };
        if !matches!(reopened, Err(Absent::NotThere(_))) {
            repair.clear_pending();
        }
        match reopened {
            Ok(disk) => {
                tracing::info!(disk = %disk.id(), path = %path.display(), "a disk is back");
                inner.add_disk(disk.clone());
                // A new or moved disk may have been closed while its node registered.
                if view.client.map().disk(disk.id()).is_none_or(|entry| entry.node != inner.node) {
                    let registration = tasks::REGISTRATION.run(view.clone(), |view| form::settle(view, None));
                    tokio::spawn(disk.stop.clone().run_until_cancelled_owned(registration));
                }
                return disk;
            }
            Err(Absent::NotThere(why)) => {
                inner.set_absent(path.to_owned(), why);
                pause = BACKOFF.first;
            }
            Err(Absent::MetadataLost(disk, why)) if has_quorum_without(view, disk).await => {
                tracing::error!(%disk, path = %path.display(), %why, "recreating a disk's metadata; the old metadata is in meta.lost");
                let path = path.to_owned();
                let aside = runtime::spawn_blocking(move || quarantine_metadata(&path)).await;
                if let Err(error) = aside.unwrap_or_else(|error| Err(error.into())) {
                    tracing::warn!(%error, "failed to move the unusable metadata directory to meta.lost");
                }
                pause = BACKOFF.after(pause);
            }
            Err(Absent::Unusable(why)) if why.kind == FailureKind::IndexDamaged => {
                repair.note_damaged_index();
                inner.set_absent(path.to_owned(), why);
                pause = BACKOFF.after(pause);
            }
            Err(Absent::Unusable(why) | Absent::MetadataLost(_, why)) => {
                tracing::warn!(path = %path.display(), %why, "a disk cannot be opened");
                inner.set_absent(path.to_owned(), why);
                pause = BACKOFF.after(pause);
            }
        }
    }
}

enum Absent {
    /// The disk is missing, or lacks space or descriptors. Checking for that is cheap, so retries need no backoff.
    NotThere(DiskFailure),
    /// The disk is present, but failed to open.
    Unusable(DiskFailure),
    /// The disk failed to open because its metadata is missing or corrupt.
    MetadataLost(DiskId, DiskFailure),
}

/// Whether every Raft group with a replica on the disk has a majority without that replica, as shown by a successful
/// query.
pub(super) async fn has_quorum_without(view: &View, disk: DiskId) -> bool {
    // Refresh the cluster map, because a stale one may not list all of the disk's groups.
    let Ok(map) = form::refresh_map(view).await else { return false };
    let groups = map.groups.iter().filter(|group| group.all().any(|(_, at)| at == disk));
    let answers = groups.map(|group| view.client.read(group.id, queries::Clock {}));
    futures::future::join_all(answers).await.iter().all(Result::is_ok)
}

async fn reopen(inner: &Arc<Inner>, path: &Path, pending: Pending) -> Result<Arc<LocalDisk>, Absent> {
    let (shared, path) = (inner.clone(), path.to_owned());
    let open = move || {
        descriptors::check_free_for_disk()
            .map_err(|error| Absent::NotThere(DiskFailure::of_system(format!("it cannot be reopened: {error}"))))?;
        let taken: Vec<_> = shared.local_disks().iter().map(|disk| disk.id()).collect();
        let metadata = MetadataDir::locate(&path).map_err(|error| Absent::NotThere(failure_of(error)))?;
        let directory = directory::reclaim(&path, shared.cluster, shared.node, &taken).map_err(Absent::NotThere)?;
        let disk = directory.identity.disk;
        pending.run(&shared, disk, &path, &metadata);
        let disk = LocalDisk::open(directory, &shared.options, &shared.memory).map_err(|why| match why.kind {
            FailureKind::MetadataLost => Absent::MetadataLost(disk, why),
            _ => Absent::Unusable(why),
        })?;
        // The cluster level may have risen while the disk was away.
        let levels = disk.identity_file.levels().merge(shared.levels.get());
        if levels != disk.identity_file.levels() {
            let stored = disk.identity_file.update(|identity| identity.levels = levels);
            stored.map_err(|error| Absent::Unusable(DiskFailure::of_system(error)))?;
        }
        Ok(disk)
    };
    let opened = runtime::spawn_blocking(open).await;
    let disk = opened.unwrap_or_else(|error| Err(Absent::Unusable(DiskFailure::of_system(error))))?;
    let was_damaged = disk.db.is_damaged();
    let started = match inner.introduce(&disk) {
        Ok(()) => start_replicas(inner, &disk, false).await,
        Err(why) => Err(why.into()),
    };
    if let Err(ClassifiedFailure { failure: why, database_error }) = started {
        inner.replicas.remove_disk(disk.id()).await;
        disk.close().await;
        let is_beyond_rebuild = was_damaged && database_error.is_damage();
        return Err(if is_beyond_rebuild {
            Absent::MetadataLost(disk.id(), FailureKind::MetadataLost.because(why))
        } else {
            Absent::Unusable(why)
        });
    }
    Ok(disk)
}

/// Starts the disk's replicas. A replica that has lost its state is skipped: its group continues without it, and the
/// disk still serves chunks. Replicas are created only while the cluster is forming.
///
/// # Errors
/// Returns the reason if the disk cannot be used.
pub async fn start_replicas(inner: &Inner, disk: &Arc<LocalDisk>, forming: bool) -> Result<(), ClassifiedFailure> {
    let Err(start_error) = start_each_replica(inner, disk, forming).await else { return Ok(()) };
    let disk_error = disk.db.failure().borrow().as_deref().map(|why| (disk.db.failure_kind(), why.to_owned()));
    let (database_error, why) = disk_error.unwrap_or(start_error);
    if disk.db.record_if_damage(database_error, &why) {
        damage::contain(&disk.db).await;
    }
    Err(ClassifiedFailure { failure: disk.metadata_failure(why), database_error })
}

async fn start_each_replica(
    inner: &Inner,
    disk: &Arc<LocalDisk>,
    forming: bool,
) -> Result<(), (DatabaseErrorKind, String)> {
    let db = disk.db.clone();
    let records = runtime::spawn_blocking(move || db.replicas())
        .await
        .map_err(|error| (DatabaseErrorKind::Other, error.to_string()))?
        .map_err(|error| (raft::classify_io_error(&error), error.to_string()))?;
    let mut replicas: Vec<(GroupId, ReplicaId)> = disk.identity().replicas().collect();
    replicas.extend(records.iter().map(|record| (record.group, record.replica)));
    replicas.retain(|(group, replica)| {
        !records.iter().any(|record| record.retired && (record.group, record.replica) == (*group, *replica))
    });
    if inner.is_removed(disk.id()) {
        // The groups have moved on without these replicas.
        replicas.clear();
    }
    replicas.sort_unstable();
    replicas.dedup();
    for (group, replica) in replicas {
        let has_begun = records.iter().any(|record| (record.group, record.replica) == (group, replica));
        let origin = if forming && !has_begun { Origin::New } else { Origin::Existing };
        match inner.replicas.start_replica(disk.db.clone(), group, replica, origin).await {
            Ok(()) => {}
            Err(ref error @ StartError::Failed { ref why, .. }) => {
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
