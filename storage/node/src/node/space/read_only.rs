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

use cairn_storage_api::cluster::failure::{DiskFailure, FailureKind};
use cairn_storage_base::{ballast, runtime};

use crate::node::disk::LocalDisk;
use crate::node::inner::Inner;
use crate::node::metadata_dir::MetadataVolume;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const POLL_TIMEOUT: Duration = Duration::from_secs(9);
/// An allowance in bytes for what opening a disk writes in addition to its unflushed memtables.
const OPEN_OVERHEAD: u64 = 1 << 20;

/// Keeps a full disk open for reads only. Returns `None` once it has space again, or the fault if it fails in another
/// way.
pub async fn serve_reads(inner: &Inner, disk: &Arc<LocalDisk>, why: &str) -> Option<DiskFailure> {
    tracing::error!(
        disk = %disk.id(), path = %disk.path().display(), why,
        "a disk is full and serves only reads; free space on its file system"
    );
    metrics::counter!("cairn_disk_failures_total").increment(1);
    // If only the chunk index failed, the disk's replicas can still transfer leadership.
    let _ = tokio::time::timeout(POLL_TIMEOUT, inner.replicas.leave_disk(disk.id())).await;
    disk.db.fail(why);
    disk.stop.cancel();
    disk.store.stop_growing_ballast();
    inner.read_only.write().insert(disk.id(), disk.clone());
    inner.remove_disk(disk, FailureKind::Full.because(format!("it is full and serves only reads: {why}")));
    let trouble = wait_for_space(disk).await;
    inner.read_only.write().remove(&disk.id());
    trouble
}

async fn wait_for_space(disk: &Arc<LocalDisk>) -> Option<DiskFailure> {
    loop {
        // A program that is still filling the disk gets time to take what the ballast has released.
        tokio::time::sleep(POLL_INTERVAL).await;
        let polled = disk.clone();
        let poll = runtime::spawn_blocking(move || match polled.check().map_err(|cause| cause.failure) {
            Ok(()) | Err(DiskFailure { kind: FailureKind::Full, .. }) => Ok(can_reopen(&polled)),
            Err(trouble) => Err(trouble),
        });
        match tokio::time::timeout(POLL_TIMEOUT, poll).await {
            Ok(Ok(Ok(true))) => return None,
            Ok(Ok(Ok(false))) => {}
            Ok(Ok(Err(trouble))) => return Some(trouble),
            Ok(Err(error)) => return Some(FailureKind::Unknown.because(error)),
            Err(_) => return Some(disk.hang(&format!("did not respond within {POLL_TIMEOUT:?}"))),
        }
    }
}

/// Whether the disk has enough free space to be reopened. Until it does, it stays open, because closing it would end
/// the reads. Blocks the thread.
fn can_reopen(disk: &LocalDisk) -> bool {
    // Stop background work; otherwise RocksDB resumes by itself, using the files whose writes failed.
    disk.db.database().cancel_all_background_work(false);
    let reserve = disk.initial_reserve;
    let metadata_reserve = disk.metadata_volume.as_deref().map_or(reserve, MetadataVolume::reserve_share);
    let needed = ballast::space_to_reopen(metadata_reserve).max(disk.db.unflushed_bytes() + OPEN_OVERHEAD);
    make_space(&disk.metadata_path, metadata_reserve, needed)
        && (disk.metadata_volume.is_none()
            || make_space(disk.path(), reserve, ballast::space_to_reopen(reserve).max(OPEN_OVERHEAD)))
}

/// Whether `needed` bytes are free in `directory`. Releases ballast if that is enough, but more than a little counts
/// only at the next poll: if another program takes it, the disk could not be opened again. Blocks the thread.
fn make_space(directory: &Path, reserve: u64, needed: u64) -> bool {
    let lacking = needed.saturating_sub(ballast::free(directory).unwrap_or(0));
    if lacking <= ballast::left_for_deletes(directory, reserve) {
        ballast::release_for_deletes(directory, reserve, lacking);
    }
    lacking <= needed / 8 && ballast::can_allocate(directory, needed)
}
