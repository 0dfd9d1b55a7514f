//! Records that a replica cannot catch up for lack of space. A leader keeps retrying, so a shortage that is not noted
//! again has ended. Without a leader, it is reported until there is one.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cairn_storage_api::cluster::report::{SnapshotShortage, SpaceShortage};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::group::replicas::LocalReplicas;

/// Several times the longest pause between a leader's retries.
const SHORTAGE_TTL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct ShortageTracker {
    /// When the replica last refused data because its disk is full.
    full_disk_at: Mutex<Option<Instant>>,
    snapshot: Mutex<Option<RefusedSnapshots>>,
    /// Set from a refusal until a leader is heard from after the refusal has expired.
    is_unresolved: AtomicBool,
    /// Set once the replica has agreed to be replaced.
    has_resigned: AtomicBool,
}

/// An unbroken series of snapshots that did not fit.
#[derive(Clone, Copy)]
pub(super) struct RefusedSnapshots {
    pub(super) since: Instant,
    last_at: Instant,
    pub(super) latest: SnapshotShortage,
}

impl ShortageTracker {
    pub(crate) fn record_full_disk(&self) {
        *self.full_disk_at.lock() = Some(Instant::now());
        self.is_unresolved.store(true, Ordering::Relaxed);
    }

    pub(crate) fn resolve_if_no_recent_shortage(&self) {
        if self.is_unresolved.load(Ordering::Relaxed) && !self.has_recent_shortage() {
            self.is_unresolved.store(false, Ordering::Relaxed);
        }
    }

    pub(super) fn record_refused_snapshot(&self, latest: SnapshotShortage) {
        let last_at = Instant::now();
        let since = self.refused_snapshots().map_or(last_at, |earlier| earlier.since);
        *self.snapshot.lock() = Some(RefusedSnapshots { since, last_at, latest });
        self.is_unresolved.store(true, Ordering::Relaxed);
    }

    pub(super) fn clear(&self) {
        *self.full_disk_at.lock() = None;
        *self.snapshot.lock() = None;
        self.is_unresolved.store(false, Ordering::Relaxed);
    }

    pub(super) fn was_disk_recently_full(&self) -> bool {
        self.full_disk_at.lock().is_some_and(|recorded_at| recorded_at.elapsed() < SHORTAGE_TTL)
    }

    pub(super) fn refused_snapshots(&self) -> Option<RefusedSnapshots> {
        self.snapshot.lock().filter(|refused| refused.last_at.elapsed() < SHORTAGE_TTL)
    }

    pub(super) fn has_recent_shortage(&self) -> bool {
        self.was_disk_recently_full() || self.refused_snapshots().is_some()
    }

    pub(super) fn record_resignation(&self) {
        self.has_resigned.store(true, Ordering::Relaxed);
    }

    pub(super) fn has_resigned(&self) -> bool {
        self.has_resigned.load(Ordering::Relaxed)
    }
}

impl LocalReplicas {
    /// Returns the replicas of this process that cannot catch up for lack of space.
    pub fn space_shortages(&self) -> Vec<SpaceShortage> {
        let mut shortages = Vec::new();
        for replica in self.registry.all_replicas() {
            if replica.term_if_leader().is_some() {
                replica.shortage.resolve_if_no_recent_shortage();
            }
            if replica.shortage.has_recent_shortage() || replica.shortage.is_unresolved.load(Ordering::Relaxed) {
                let snapshot = replica.shortage.refused_snapshots().map(|refused| refused.latest);
                let disk = replica.db.disk();
                shortages.push(SpaceShortage { group: replica.group, replica: replica.id, disk, snapshot });
            }
        }
        shortages.sort_unstable_by_key(|shortage| (shortage.group, shortage.replica));
        shortages
    }
}
