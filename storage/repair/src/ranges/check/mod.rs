//! Checks a disk's pieces for garbage and for wrong placement. Three loops share one `step`:
//!
//! | Loop | Pieces | When |
//! | --- | --- | --- |
//! | `lists::check_new` | `Worklist::New` | Seconds after a piece is stored |
//! | `lists::check_garbage` | `Worklist::Garbage`: unreferenced, hinted and damaged pieces | Every `Grace::walk_every` |
//! | `full::run` | All | Weekly, and when the lists may be incomplete |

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

use self::decide::last_assignment;
use super::RangeDisk;
use crate::pressure::grace;
use crate::sweep::MAP_PROPAGATION;

/// Number of pieces in one step.
const STEP: usize = 256;
/// The shortest pause between two steps.
const MIN_PAUSE: Duration = Duration::from_millis(5);
/// How often an idle loop looks for work.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The delay before a failed step is retried.
const RETRY_PAUSE: Duration = Duration::from_secs(4);
/// How long a new piece waits for its commit and for the other pieces of its chunk: normally, and for
/// [`CHANGE_WINDOW`] after a change of the cluster map.
const NEW_DELAY: Duration = Duration::from_secs(5);
const NEW_DELAY_AFTER_CHANGE: Duration = Duration::from_secs(1);
/// For how long after a change a gateway that is slow to learn of it is expected to write under the previous map.
const CHANGE_WINDOW: Duration = Duration::from_secs(10);

/// What the task has checked so far.
#[derive(Default)]
pub struct Progress {
    /// The `DataLayout::epoch` of the last full scan; `None` while the loss of a segment file requires another scan.
    scanned: Mutex<Option<Epoch>>,
    /// The epoch of the last reassignment of chunks for which all pieces written around that time have been checked.
    checked: Mutex<Option<Epoch>>,
}

impl Progress {
    /// Whether all pieces were scanned under the layout of `map`, and those written around its last change of
    /// assignments were checked. Later writes do not matter: their commits queue the repair of what is missing.
    pub fn is_settled(&self, map: &ClusterMap) -> bool {
        *self.scanned.lock() == Some(map.layout.epoch) && *self.checked.lock() == Some(last_assignment(&map.layout))
    }
}

/// When this task first saw the current cluster map and its assignments.
#[derive(Clone, Copy)]
struct Change {
    map: Epoch,
    map_at: Instant,
    /// See [`last_assignment`].
    assignment: Epoch,
    assignment_ms: UnixMillis,
    /// The time from which all gateways are expected to write under the current assignments.
    propagated_at: Instant,
}

impl Change {
    fn new(map: &ClusterMap) -> Self {
        let now = Instant::now();
        // Nothing was written under an earlier map than the first.
        let propagated_at = if map.epoch > Epoch(1) { now + MAP_PROPAGATION } else { now };
        let assignment = last_assignment(&map.layout);
        Self { map: map.epoch, map_at: now, assignment, assignment_ms: now_ms(), propagated_at }
    }

    /// Whether a piece was stored before the change of assignments, or at most `window` after it.
    fn covers(&self, stored_ms: UnixMillis, window: Duration) -> bool {
        stored_ms <= self.assignment_ms.saturating_add(window.as_millis() as u64)
    }
}

/// The state that the loops share.
struct Checker<'a> {
    disk: &'a RangeDisk,
    change: Mutex<Change>,
    /// Held during a step, because `mark_and_sweep` is safe only if a disk runs one step at a time.
    turn: tokio::sync::Mutex<()>,
}

impl Checker<'_> {
    /// Returns the current cluster map, and when it changed.
    fn map(&self) -> (Arc<ClusterMap>, Change) {
        let map = self.disk.world.client().map();
        let mut change = self.change.lock();
        if change.map != map.epoch {
            let new = Change::new(&map);
            *change = match new.assignment == change.assignment {
                true => Change { map: new.map, map_at: new.map_at, ..*change },
                false => new,
            };
        }
        // The clock may have been set back.
        change.assignment_ms = change.assignment_ms.min(now_ms());
        (map, *change)
    }

    fn walk_every(&self) -> Duration {
        grace(&*self.disk.world).walk_every()
    }

    /// Returns how old a new piece must be before it is checked.
    fn new_delay(&self, change: &Change) -> Duration {
        let delay = if change.map_at.elapsed() < CHANGE_WINDOW { NEW_DELAY_AFTER_CHANGE } else { NEW_DELAY };
        delay.min(self.walk_every())
    }

    /// Runs a blocking operation of the chunk store.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&ChunkStore) -> Result<T, DiskError> + Send + 'static,
    ) -> Result<T, DiskError> {
        let store = self.disk.store.clone();
        let done = runtime::spawn_blocking(move || work(&store)).await;
        done.map_err(|error| DiskError::Unavailable(error.to_string()))?
    }
}

async fn poll_pause() {
    tokio::time::sleep(timer::until_next(POLL_INTERVAL)).await;
}

/// Checks the disk's pieces until cancelled.
pub async fn run(disk: &RangeDisk) {
    let change = Mutex::new(Change::new(&disk.world.client().map()));
    let checker = Checker { disk, change, turn: tokio::sync::Mutex::default() };
    let note = loop {
        match checker.blocking(|store| store.start_worklists().and_then(|()| full::Note::load(store))).await {
            Ok(note) => break note,
            Err(error) => tracing::warn!(disk = %disk.id, %error, "failed to start garbage collection; will retry"),
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    };
    // Export the counters before their first increment.
    metrics::counter!("cairn_full_scans_total").increment(0);
    metrics::counter!("cairn_index_entries_read_total").increment(0);
    tokio::join!(lists::check_new(&checker), lists::check_garbage(&checker), full::run(&checker, note));
}
