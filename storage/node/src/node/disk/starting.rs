//! Lists the disks whose replicas are starting, so that the space monitor covers them.
//!
//! Replicas take a disk that has no reported level to have enough space, and they receive their backlog as soon as they
//! run. A disk joins the node's open disks only after all of them have started, by when the backlog may have filled it.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::LocalDisk;

/// The disks whose replicas are starting.
#[derive(Default)]
pub struct StartingDisks {
    disks: Mutex<Vec<Weak<LocalDisk>>>,
    added: Notify,
}

impl StartingDisks {
    pub fn add(&self, disk: &Arc<LocalDisk>) {
        self.disks.lock().push(Arc::downgrade(disk));
        self.added.notify_one();
    }

    pub async fn wait_for_addition(&self) {
        self.added.notified().await;
    }

    /// Forgets the disks that are now among the `open` ones or were closed, and returns the rest.
    pub fn prune_and_list(&self, open: &[Arc<LocalDisk>]) -> Vec<Arc<LocalDisk>> {
        let mut disks = self.disks.lock();
        let is_starting =
            |disk: &Arc<LocalDisk>| !disk.stop.is_cancelled() && !open.iter().any(|open| Arc::ptr_eq(open, disk));
        let starting: Vec<_> = disks.iter().filter_map(Weak::upgrade).filter(is_starting).collect();
        *disks = starting.iter().map(Arc::downgrade).collect();
        starting
    }
}
