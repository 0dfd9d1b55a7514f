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
use cairn_storage_base::disk_share::IoPriority;
use cairn_storage_base::types::{ClusterMap, DiskId};
use cairn_storage_chunk::ChunkStore;
use tokio::sync::Notify;

pub use self::fill::queue_all_incomplete_chunks;
use crate::{MaintenanceNode, ScanProgress};

/// The progress of a disk's tasks, for heartbeats and for the root group's leader.
#[derive(Default)]
pub struct RangeProgress {
    check: check::CheckProgress,
    fill: fill::FillProgress,
    relocate: relocate::RelocationProgress,
    /// Notified after pieces were added to `Worklist::Placement`.
    placement_work: CountingNotify,
    pub fence: fence::RestartFence,
}

/// A [`Notify`] that counts its notifications, so that the disk reports pending work even before the notified task
/// wakes.
#[derive(Default)]
struct CountingNotify {
    notify: Notify,
    count: AtomicU64,
}

impl CountingNotify {
    fn notify_one(&self) {
        self.count.fetch_add(1, Ordering::AcqRel);
        self.notify.notify_one();
    }

    fn count(&self) -> u64 {
        self.count.load(Ordering::Acquire)
    }
}

impl Deref for CountingNotify {
    type Target = Notify;

    fn deref(&self) -> &Notify {
        &self.notify
    }
}

impl RangeProgress {
    pub fn range_report(&self) -> RangeReport {
        RangeReport {
            filled: self.fill.finished_rows_still_filling(),
            released: self.relocate.released_rows(),
            retired: self.relocate.retired_schemes(),
            is_refilling: self.fill.is_refilling(),
        }
    }

    pub fn pending_work(&self, map: &ClusterMap, disk: DiskId) -> DiskWork {
        let (incomplete, incomplete_chunks) = self.relocate.incomplete_pieces();
        DiskWork {
            converting: self.relocate.converting_pieces(),
            incomplete,
            incomplete_chunks,
            is_refilling: self.fill.lacks_pieces(map, disk),
            stranded_rows: self.fill.stranded_row_count(),
        }
    }

    /// The number of pieces that the disk is known to have yet to fetch, hand over or convert.
    pub fn misplaced_count(&self) -> u64 {
        self.fill.remaining_pieces() + self.relocate.remaining_pieces()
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
    pub node: Arc<dyn MaintenanceNode>,
    pub id: DiskId,
    pub store: Arc<ChunkStore>,
    pub scan_progress: Arc<ScanProgress>,
    pub progress: Arc<RangeProgress>,
}

/// Runs the disk's tasks until cancelled. The cluster map must use ranges.
pub async fn maintain_ranges(disk: RangeDisk) {
    tokio::join!(
        check::run_checks(&disk),
        fill::run_fill(&disk),
        IoPriority::Low.scope(relocate::run_relocation(&disk))
    );
}
