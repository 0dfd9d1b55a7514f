//! Keeps a disk readable after a write to one of its databases failed for lack of space.
//!
//! The cluster treats the disk as down, and continues without it where it can. Its chunks and the state of its stopped
//! replicas still serve the reads that no other disk can serve. Nothing that failed is retried: when space is available
//! again, the disk is closed and reopened.
//!
//! The request whose write failed gets `ServiceUnavailable`, and may take effect later. Reopening flushes the
//! write-ahead log, so it waits until the free space suffices for that and is at least a quarter of the ballast. It may
//! cut off a download. If the space is taken again meanwhile, `opening` decides whether to use the rest of the ballast.
//! A disk whose ballast is used up stays closed until space returns, also at a start.
//!
//! A group whose writes fail on a majority that spans several nodes is unavailable until space returns. The blocks that
//! ext4 reserves for root are not counted: once root has used them, released ballast only refills them, and deletes
//! fail.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cairn_storage_api::cluster::failure::{DiskFailure, DiskFailureKind};
use cairn_storage_base::{ballast, runtime};

use crate::node::disk::LocalDisk;
use crate::node::metadata_dir::MetadataVolume;
use crate::node::state::NodeState;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const POLL_TIMEOUT: Duration = Duration::from_secs(9);
/// An allowance in bytes for what opening a disk writes in addition to its unflushed memtables.
const OPEN_OVERHEAD_BYTES: u64 = 1 << 20;

/// Keeps a full disk open for reads only. Returns `None` once it has space again, or the fault if it fails in another
/// way.
pub async fn serve_reads_while_full(state: &NodeState, disk: &Arc<LocalDisk>, why: &str) -> Option<DiskFailure> {
    tracing::error!(
        disk = %disk.id(), path = %disk.path().display(), why,
        "a disk is full and serves only reads; free space on its file system"
    );
    metrics::counter!("cairn_disk_failures_total").increment(1);
    // If only the chunk index failed, the disk's replicas can still transfer leadership.
    let _ = tokio::time::timeout(POLL_TIMEOUT, state.replicas.move_leaders_off_disk(disk.id())).await;
    disk.db.mark_failed(why);
    disk.stop.cancel();
    disk.store.stop_growing_ballast();
    state.read_only_disks.write().insert(disk.id(), disk.clone());
    state.move_disk_to_absent(
        disk,
        DiskFailureKind::Full.with_reason(format!("it is full and serves only reads: {why}")),
    );
    let failure = wait_for_space_or_failure(disk).await;
    state.read_only_disks.write().remove(&disk.id());
    failure
}

async fn wait_for_space_or_failure(disk: &Arc<LocalDisk>) -> Option<DiskFailure> {
    loop {
        // A program that is still filling the disk gets time to take what the ballast has released.
        tokio::time::sleep(POLL_INTERVAL).await;
        let polled = disk.clone();
        let poll = runtime::spawn_blocking(move || match polled.check_health().map_err(|cause| cause.failure) {
            Ok(()) | Err(DiskFailure { kind: DiskFailureKind::Full, .. }) => Ok(try_free_space_for_reopen(&polled)),
            Err(failure) => Err(failure),
        });
        match tokio::time::timeout(POLL_TIMEOUT, poll).await {
            Ok(Ok(Ok(true))) => return None,
            Ok(Ok(Ok(false))) => {}
            Ok(Ok(Err(failure))) => return Some(failure),
            Ok(Err(error)) => return Some(DiskFailureKind::Unknown.with_reason(error)),
            Err(_) => return Some(disk.describe_hang_as_failure(&format!("did not respond within {POLL_TIMEOUT:?}"))),
        }
    }
}

/// Whether the disk has enough free space to be reopened. Until it does, it stays open, because closing it would end
/// the reads. Blocks the thread.
fn try_free_space_for_reopen(disk: &LocalDisk) -> bool {
    // Stop background work; otherwise RocksDB resumes by itself, using the files whose writes failed.
    disk.db.database().cancel_all_background_work(false);
    let reserve = disk.initial_reserve;
    let metadata_reserve = disk.metadata_volume.as_deref().map_or(reserve, MetadataVolume::reserve_share);
    let needed = ballast::free_bytes_needed_to_reopen(metadata_reserve)
        .max(disk.db.estimate_unflushed_bytes() + OPEN_OVERHEAD_BYTES);
    release_ballast_and_probe_space(&disk.metadata_path, metadata_reserve, needed)
        && (disk.metadata_volume.is_none()
            || release_ballast_and_probe_space(
                disk.path(),
                reserve,
                ballast::free_bytes_needed_to_reopen(reserve).max(OPEN_OVERHEAD_BYTES),
            ))
}

/// Whether `needed` bytes are free in `directory`. Releases ballast if that is enough, but more than a little counts
/// only at the next poll: if another program takes it, the disk could not be opened again. Blocks the thread.
fn release_ballast_and_probe_space(directory: &Path, reserve: u64, needed: u64) -> bool {
    let missing = needed.saturating_sub(ballast::free_bytes(directory).unwrap_or(0));
    if missing <= ballast::releasable_for_deletes(directory, reserve) {
        ballast::release_for_deletes(directory, reserve, missing);
    }
    missing <= needed / 8 && ballast::try_trial_allocation(directory, needed)
}
