//! Checks a disk's pieces for garbage and for wrong placement. Three loops share one `step`:
//!
//! | Loop | Pieces | When |
//! | --- | --- | --- |
//! | `lists::run_new_piece_checks` | `Worklist::New` | Seconds after a piece is stored |
//! | `lists::run_garbage_checks` | `Worklist::Garbage`: unreferenced, hinted and damaged pieces | Every `GcGrace::scan_interval` |
//! | `full::run_full_scans` | All | Weekly, and when the lists may be incomplete |

#[cfg(test)]
mod check_test;
mod decide;
mod full;
mod lists;
mod step;

use std::sync::Arc;
use std::time::Duration;

use cairn_storage_api::client::DiskError;
use cairn_storage_base::types::{ClusterMap, Epoch, UnixMillis, now_ms};
use cairn_storage_base::{runtime, timer};
use cairn_storage_chunk::ChunkStore;
use parking_lot::Mutex;
use tokio::time::Instant;

use self::decide::last_assignment_epoch;
use super::RangeDisk;
use crate::pressure::cached_gc_grace;
use crate::sweep::MAP_PROPAGATION_DELAY;

/// Number of pieces in one step.
const PIECES_PER_STEP: usize = 256;
/// The shortest pause between two steps.
const MIN_STEP_DELAY: Duration = Duration::from_millis(5);
/// How often an idle loop looks for work.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The delay before a failed step is retried.
const RETRY_DELAY: Duration = Duration::from_secs(4);
/// How long a new piece waits for its commit and for the other pieces of its chunk: normally, and for
/// [`CHANGE_WINDOW`] after a change of the cluster map.
const NEW_PIECE_DELAY: Duration = Duration::from_secs(5);
const NEW_PIECE_DELAY_AFTER_CHANGE: Duration = Duration::from_secs(1);
/// For how long after a change a gateway that is slow to learn of it is expected to write under the previous map.
const CHANGE_WINDOW: Duration = Duration::from_secs(10);

/// What the task has checked so far.
#[derive(Default)]
pub struct CheckProgress {
    /// The `DataLayout::epoch` of the last full scan; `None` while the loss of a segment file requires another scan.
    scanned_epoch: Mutex<Option<Epoch>>,
    /// The epoch of the last reassignment of chunks for which all pieces written around that time have been checked.
    checked_epoch: Mutex<Option<Epoch>>,
}

impl CheckProgress {
    /// Whether all pieces were scanned under the layout of `map`, and those written around its last change of
    /// assignments were checked. Later writes do not matter: their commits queue the repair of what is missing.
    pub fn is_settled(&self, map: &ClusterMap) -> bool {
        *self.scanned_epoch.lock() == Some(map.layout.epoch)
            && *self.checked_epoch.lock() == Some(last_assignment_epoch(&map.layout))
    }
}

/// When this task first saw the current cluster map and its assignments.
#[derive(Clone, Copy)]
struct ObservedMapChange {
    map_epoch: Epoch,
    map_seen_at: Instant,
    /// See [`last_assignment_epoch`].
    assignment_epoch: Epoch,
    assignment_ms: UnixMillis,
    /// The time from which all gateways are expected to write under the current assignments.
    propagated_at: Instant,
}

impl ObservedMapChange {
    fn new(map: &ClusterMap) -> Self {
        let now = Instant::now();
        // Nothing was written under an earlier map than the first.
        let propagated_at = if map.epoch > Epoch(1) { now + MAP_PROPAGATION_DELAY } else { now };
        let assignment_epoch = last_assignment_epoch(&map.layout);
        Self { map_epoch: map.epoch, map_seen_at: now, assignment_epoch, assignment_ms: now_ms(), propagated_at }
    }

    /// Whether a piece was stored before the change of assignments, or at most `window` after it.
    fn is_near_or_before(&self, stored_ms: UnixMillis, window: Duration) -> bool {
        stored_ms <= self.assignment_ms.saturating_add(window.as_millis() as u64)
    }
}

/// The state that the loops share.
struct PieceChecker<'a> {
    disk: &'a RangeDisk,
    last_change: Mutex<ObservedMapChange>,
    /// Held during a step, because `mark_and_sweep` is safe only if a disk runs one step at a time.
    step_lock: tokio::sync::Mutex<()>,
}

impl PieceChecker<'_> {
    /// Returns the current cluster map, and when it changed.
    fn observe_map_change(&self) -> (Arc<ClusterMap>, ObservedMapChange) {
        let map = self.disk.node.client().map();
        let mut change = self.last_change.lock();
        if change.map_epoch != map.epoch {
            let latest = ObservedMapChange::new(&map);
            *change = match latest.assignment_epoch == change.assignment_epoch {
                true => ObservedMapChange { map_epoch: latest.map_epoch, map_seen_at: latest.map_seen_at, ..*change },
                false => latest,
            };
        }
        // The clock may have been set back.
        change.assignment_ms = change.assignment_ms.min(now_ms());
        (map, *change)
    }

    fn scan_interval(&self) -> Duration {
        cached_gc_grace(&*self.disk.node).scan_interval()
    }

    /// Returns how old a new piece must be before it is checked.
    fn new_piece_delay(&self, change: &ObservedMapChange) -> Duration {
        let delay =
            if change.map_seen_at.elapsed() < CHANGE_WINDOW { NEW_PIECE_DELAY_AFTER_CHANGE } else { NEW_PIECE_DELAY };
        delay.min(self.scan_interval())
    }

    /// Runs a blocking operation of the chunk store.
    async fn with_store_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&ChunkStore) -> Result<T, DiskError> + Send + 'static,
    ) -> Result<T, DiskError> {
        let store = self.disk.store.clone();
        let result = runtime::spawn_blocking(move || work(&store)).await;
        result.map_err(|error| DiskError::Unavailable(error.to_string()))?
    }
}

async fn sleep_until_next_poll() {
    tokio::time::sleep(timer::until_next_tick(POLL_INTERVAL)).await;
}

/// Checks the disk's pieces until cancelled.
pub async fn run_checks(disk: &RangeDisk) {
    let change = Mutex::new(ObservedMapChange::new(&disk.node.client().map()));
    let checker = PieceChecker { disk, last_change: change, step_lock: tokio::sync::Mutex::default() };
    let saved_state = loop {
        match checker
            .with_store_blocking(|store| store.enable_worklists().and_then(|()| full::SavedScanState::load(store)))
            .await
        {
            Ok(saved_state) => break saved_state,
            Err(error) => tracing::warn!(disk = %disk.id, %error, "failed to start garbage collection; will retry"),
        }
        tokio::time::sleep(RETRY_DELAY).await;
    };
    // Export the counters before their first increment.
    metrics::counter!("cairn_full_scans_total").increment(0);
    metrics::counter!("cairn_index_entries_read_total").increment(0);
    tokio::join!(
        lists::run_new_piece_checks(&checker),
        lists::run_garbage_checks(&checker),
        full::run_full_scans(&checker, saved_state)
    );
}
