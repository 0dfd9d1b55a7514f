//! Early garbage collection, for nearly full disks and `cairn gc run --now`. [`cairn_storage_api::meta::garbage`] has the
//! protocol and its argument. `leader` is a group's part in it, and `sweeper` a disk's.

mod leader;
mod sweeper;

use std::time::Duration;

use cairn_storage_base::types::{DiskId, DiskState, MAX_CHUNK_LEN};

pub(crate) use self::leader::lead_early_collection;
pub use self::sweeper::run_early_sweep;
use crate::MaintenanceNode;

/// How often an idle task looks for work.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

fn is_nearly_full(node: &dyn MaintenanceNode, disk: DiskId) -> bool {
    !node.has_space_for_move(disk, MAX_CHUNK_LEN as u32)
}

/// Whether a disk that takes chunks is nearly full.
pub(crate) fn is_any_disk_nearly_full(node: &dyn MaintenanceNode) -> bool {
    let client = node.client();
    let map = node.client().map();
    map.disks
        .iter()
        .any(|disk| disk.state == DiskState::Active && client.is_up(disk.id) && is_nearly_full(node, disk.id))
}
