//! The decisions of the root group's leader around [`crate::plan_placement_step`]: which disks to poll, how often, and
//! which reports have become void.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use cairn_storage_base::types::{ClusterMap, DiskEntry, DiskId, DiskState, Slot};

use crate::layout::next_epoch;

/// The time between steps, for each started [`DISKS_PER_INTERVAL`] disks.
const STEP_INTERVAL: Duration = Duration::from_millis(250);
const DISKS_PER_INTERVAL: usize = 100;

/// Returns the time between two steps of the tables. It grows with the cluster, because every node fetches each map.
pub fn placement_step_interval(map: &ClusterMap) -> Duration {
    STEP_INTERVAL * map.disks.len().div_ceil(DISKS_PER_INTERVAL).clamp(1, 40) as u32
}

/// Returns the disks whose reports can change the map: those that fill or leave a row, and all while a scheme retires.
/// Disks that are out or removed are left out.
pub fn disks_with_pending_moves(map: &ClusterMap) -> Vec<DiskId> {
    let mut filling = HashSet::new();
    let mut leaving = HashSet::new();
    for row in map.layout.tables_for_new_pieces().flat_map(|(_, table)| table.rows()) {
        filling.extend(row.slots.iter().filter(|slot| slot.filling).map(|slot| slot.disk));
        leaving.extend(row.leaving.iter().map(|leaver| leaver.disk));
    }
    let has_work = |disk: &&DiskEntry| {
        !map.layout.retiring.is_empty()
            || leaving.contains(&disk.id)
            || disk.accepts_chunks() && filling.contains(&disk.id)
    };
    let present = map.disks.iter().filter(|disk| matches!(disk.state, DiskState::Active | DiskState::Draining));
    present.filter(has_work).map(|disk| disk.id).collect()
}

/// Makes each disk that accepts chunks in `map`, but did not in `earlier`, fill the slots of shards that it has kept.
/// It took no writes in between, so the rows get a new epoch, which voids its earlier reports.
pub fn refill_returned_disks(earlier: &ClusterMap, map: &mut ClusterMap) {
    let epoch = next_epoch(map);
    let Some(shards) = &mut map.layout.shards else { return };
    let unavailable: HashSet<DiskId> =
        earlier.disks.iter().filter(|disk| !disk.accepts_chunks()).map(|disk| disk.id).collect();
    let returned = map.disks.iter().filter(|disk| disk.accepts_chunks() && unavailable.contains(&disk.id));
    let returned: HashSet<DiskId> = returned.map(|disk| disk.id).collect();
    let has_returned = |slot: &Slot| returned.contains(&slot.disk);
    if returned.is_empty() || !shards.table.rows().iter().flat_map(|row| &row.slots).any(has_returned) {
        return;
    }
    for row in Arc::make_mut(&mut shards.table).rows_mut() {
        for slot in row.slots.iter_mut().filter(|slot| has_returned(slot)) {
            (slot.filling, row.epoch) = (true, epoch);
        }
    }
}
