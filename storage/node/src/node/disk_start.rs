//! Brings the disks of a starting node into service, and excludes those that cannot be used.

use std::sync::Arc;

use futures::future::join_all;

use super::disk::{ClassifiedFailure, LocalDisk};
use super::state::NodeState;
use super::{heartbeat, supervise};

/// Closes and excludes stale disks: those of which another node or local disk has seen a newer state.
pub async fn announce_disks_and_close_stale(state: &NodeState, disks: Vec<Arc<LocalDisk>>) -> Vec<Arc<LocalDisk>> {
    for disk in &disks {
        // Ignore the result: `disable_and_fail_if_stale` checks the disk again after the heartbeats.
        let _ = state.register_disk_and_reject_stale(disk);
    }
    heartbeat::send_initial_heartbeats(state).await;
    let mut current = Vec::with_capacity(disks.len());
    for disk in disks {
        match state.disable_and_fail_if_stale(&disk) {
            Ok(()) => current.push(disk),
            Err(why) => {
                state.mark_disk_absent(disk.path().to_owned(), why);
                disk.close().await;
            }
        }
    }
    current
}

/// Starts the replicas of all disks concurrently. Excludes a disk whose replicas fail to start.
pub async fn start_all_replicas(state: &NodeState, disks: Vec<Arc<LocalDisk>>, forming: bool) -> Vec<Arc<LocalDisk>> {
    let started = join_all(disks.into_iter().map(|disk| async move {
        match supervise::start_replicas(state, &disk, forming).await {
            Ok(()) => Some(disk),
            Err(ClassifiedFailure { failure: why, .. }) => {
                tracing::error!(disk = %disk.id(), %why, "a disk cannot be used");
                state.mark_disk_absent(disk.path().to_owned(), why);
                state.replicas.stop_disk_replicas_and_close(disk.id()).await;
                disk.close().await;
                None
            }
        }
    }));
    started.await.into_iter().flatten().collect()
}
