//! The tasks of one disk under placement by ranges.
//!
//! | Task | Job |
//! | --- | --- |
//! | `check` | Collects garbage, and finds pieces that are misplaced or whose chunks lack a piece |
//! | `fill` | Fetches the pieces of rows in which the disk has a new slot |
//! | `relocate` | Converts and hands over the pieces that do not belong on the disk, then deletes them |
//!
//! The chunk's hash selects the holder that converts it, and the others take over if it makes no progress. While a
//! slot's disk is down, out or full, the chunk keeps its old form.

mod check;
mod fence;
mod fill;
mod relocate;

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cairn_storage_api::cluster::report::DiskWork;
use cairn_storage_api::status::RangeReport;
use cairn_storage_base::disk_share::Priority;
use cairn_storage_base::types::{ClusterMap, DiskId};
use cairn_storage_chunk::ChunkStore;
use tokio::sync::Notify;

pub use self::fill::audit_all_references;
use crate::{WalkProgress, World};

/// The progress of a disk's tasks, for heartbeats and for the root group's leader.
#[derive(Default)]
pub struct RangeProgress {
    check: check::Progress,
    fill: fill::Progress,
    relocate: relocate::Progress,
    /// Notified after pieces were added to `Worklist::Placement`.
    placement_work: Signal,
    pub fence: fence::Fence,
}

/// A [`Notify`] that counts its notifications, so that the disk reports pending work even before the notified task
/// wakes.
#[derive(Default)]
struct Signal {
    notify: Notify,
    count: AtomicU64,
}

impl Signal {
    fn notify_one(&self) {
        self.count.fetch_add(1, Ordering::AcqRel);
        self.notify.notify_one();
    }

    fn count(&self) -> u64 {
        self.count.load(Ordering::Acquire)
    }
}

impl Deref for Signal {
    type Target = Notify;

    fn deref(&self) -> &Notify {
        &self.notify
    }
}

impl RangeProgress {
    pub fn report(&self) -> RangeReport {
        RangeReport {
            filled: self.fill.filled(),
            released: self.relocate.released(),
            retired: self.relocate.retired(),
            is_refilling: self.fill.is_refilling(),
        }
    }

    pub fn work(&self, map: &ClusterMap, disk: DiskId) -> DiskWork {
        let (incomplete, incomplete_chunks) = self.relocate.incomplete();
        DiskWork {
            converting: self.relocate.converting(),
            incomplete,
            incomplete_chunks,
            is_refilling: self.fill.lacks_pieces(map, disk),
            stranded_rows: self.fill.stranded(),
        }
    }

    /// The number of pieces that the disk is known to have yet to fetch, hand over or convert.
    pub fn misplaced(&self) -> u64 {
        self.fill.remaining() + self.relocate.remaining()
    }

    /// Whether the disk has no work on placement left under `map`, and has checked that.
    pub fn is_settled(&self, map: &ClusterMap, disk: DiskId) -> bool {
        // `check` goes first: it signals the work that it finds before it counts as settled.
        self.check.is_settled(map)
            && self.fill.is_settled(map, disk)
            && self.relocate.is_settled(map, disk, self.placement_work.count())
    }
}

/// The disk on which the tasks work.
pub struct RangeDisk {
    pub world: Arc<dyn World>,
    pub id: DiskId,
    pub store: Arc<ChunkStore>,
    pub walk: Arc<WalkProgress>,
    pub progress: Arc<RangeProgress>,
}

/// Runs the disk's tasks until cancelled. The cluster map must use ranges.
pub async fn maintain_ranges(disk: RangeDisk) {
    tokio::join!(check::run(&disk), fill::run(&disk), Priority::Low.scope(relocate::run(&disk)));
}
