//! The tasks of one disk under placement by ranges.
//!
//! | Task | Job |
//! | --- | --- |
//! | `check` | Collects garbage, and finds pieces that are misplaced or whose chunks lack a piece |
//! | `fill` | Fetches the pieces of rows in which the disk has a new slot |
//! | `relocate` | Converts and hands over the pieces that do not belong on the disk, then deletes them |

mod check;
mod fill;
mod relocate;

use std::sync::Arc;

use cairn_storage_api::status::RangeReport;
use cairn_storage_base::types::{ClusterMap, DiskId};
use cairn_storage_chunk::ChunkStore;
use tokio::sync::Notify;

use crate::{WalkProgress, World};

/// The progress of a disk's tasks, for heartbeats and for the root group's leader.
#[derive(Default)]
pub struct RangeProgress {
    check: check::Progress,
    fill: fill::Progress,
    relocate: relocate::Progress,
    /// Notified after pieces were added to `Worklist::Placement`.
    placement_work: Notify,
}

impl RangeProgress {
    pub fn report(&self) -> RangeReport {
        RangeReport { filled: self.fill.filled(), released: self.relocate.released(), retired: self.relocate.retired() }
    }

    /// The number of pieces that the disk is known to have yet to fetch, hand over or convert.
    pub fn misplaced(&self) -> u64 {
        self.fill.remaining() + self.relocate.remaining()
    }

    /// Whether the disk has no work on placement left under `map`, and has checked that.
    pub fn is_settled(&self, map: &ClusterMap, disk: DiskId) -> bool {
        self.check.is_settled(map) && self.fill.is_settled(map, disk) && self.relocate.is_settled(map, disk)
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
    tokio::join!(check::run(&disk), fill::run(&disk), relocate::run(&disk));
}
