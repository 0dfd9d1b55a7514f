//! Early garbage collection, for nearly full disks and `cairn gc run --now`. [`cairn_storage_api::meta::garbage`] has the
//! protocol and its argument. `leader` is a group's part in it, and `sweeper` a disk's.

mod leader;
mod sweeper;

use std::time::Duration;

use cairn_storage_base::types::{DiskId, DiskState, MAX_CHUNK_LEN};

pub(crate) use self::leader::lead;
pub use self::sweeper::sweep_early;
use crate::World;

/// How often an idle task looks for work.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

fn is_nearly_full(world: &dyn World, disk: DiskId) -> bool {
    !world.has_space_for_move(disk, MAX_CHUNK_LEN as u32)
}

/// Whether a disk that takes chunks is nearly full.
pub(crate) fn needs_space(world: &dyn World) -> bool {
    let (client, map) = (world.client(), world.client().map());
    map.disks
        .iter()
        .any(|disk| disk.state == DiskState::Active && client.is_up(disk.id) && is_nearly_full(world, disk.id))
}
