//! Changes to a map's data layout as a whole: its first tables, its redundancy, and the next step of all tables.

use std::collections::HashSet;
use std::sync::Arc;

use cairn_storage_api::status::RangeReport;
use cairn_storage_base::placement::{self, FailureTolerance};
use cairn_storage_base::types::{
    ChunkId, ClusterMap, DataLayout, DiskId, DiskState, Epoch, ErasureScheme, GroupId, ShardTable, StorageForm,
};

use crate::scheme::{self, RedundancyRefusal, check_scheme_fits};
use crate::table;
use crate::topology::Topology;

/// How many chunk ids [`estimate_moved_fraction`] places. The estimate is then good to about one percentage point.
const SAMPLE_COUNT: u32 = 2_048;

/// The epoch that the successor of `map` will have.
pub fn next_epoch(map: &ClusterMap) -> Epoch {
    Epoch(map.epoch.0.saturating_add(1))
}

/// Returns the next cluster map, or `None` if no table needs to change. Reports on old versions of a row are ignored. A
/// retiring scheme is forgotten once `reports` has it from every disk that is not removed.
pub fn plan_placement_step(map: &ClusterMap, reports: &[(DiskId, RangeReport)]) -> Option<ClusterMap> {
    let copies = map.layout.copies.as_ref()?;
    let topology = Topology::from_map(map);
    let epoch = next_epoch(map);
    let mut layout = map.layout.clone();
    layout.retiring.retain(|old| !is_retired(map, old.scheme, reports));
    if let Some(table) = table::plan_table_step(&topology, StorageForm::Copies, copies, reports, epoch) {
        layout.copies = Some(Arc::new(table));
    }
    if let Some(shards) = &mut layout.shards
        && let Some(table) =
            table::plan_table_step(&topology, StorageForm::Shards(shards.scheme), &shards.table, reports, epoch)
    {
        shards.table = Arc::new(table);
    }
    activate_pending_scheme_if_fits(&mut layout, &topology, FailureTolerance::guaranteed(map), epoch);
    (layout != map.layout).then(|| ClusterMap { layout, ..map.clone() })
}

fn is_retired(map: &ClusterMap, scheme: ErasureScheme, reports: &[(DiskId, RangeReport)]) -> bool {
    let done = reports.iter().filter(|(_, report)| report.retired.contains(&(scheme, map.layout.epoch)));
    let done: HashSet<DiskId> = done.map(|(disk, _)| *disk).collect();
    map.disks.iter().all(|disk| disk.state == DiskState::Removed || done.contains(&disk.id))
}

/// Puts the chosen scheme into effect, if it is waiting and the disks can hold it. A retiring scheme gets its table
/// back, because its remaining shards are where that table says.
fn activate_pending_scheme_if_fits(
    layout: &mut DataLayout,
    topology: &Topology,
    guaranteed: FailureTolerance,
    epoch: Epoch,
) {
    let StorageForm::Shards(scheme) = layout.redundancy else { return };
    if layout.shards.is_some() || scheme::find_scheme_obstacle(topology, guaranteed, scheme).is_some() {
        return;
    }
    layout.shards = match layout.retiring.iter().position(|old| old.scheme == scheme) {
        Some(index) => Some(layout.retiring.remove(index)),
        None => table::create_table(topology, layout.redundancy, epoch)
            .map(|table| ShardTable { scheme, table: table.into() }),
    };
    layout.epoch = epoch;
}

fn with_tables_if_missing(mut map: ClusterMap, epoch: Epoch) -> ClusterMap {
    if !map.layout.uses_ranges() {
        let topology = Topology::from_map(&map);
        let guaranteed = FailureTolerance::guaranteed(&map);
        map.layout.copies = table::create_table(&topology, StorageForm::Copies, epoch).map(Arc::new);
        map.layout.epoch = epoch;
        activate_pending_scheme_if_fits(&mut map.layout, &topology, guaranteed, epoch);
    }
    map
}

/// Returns the first map of a new cluster, with its tables. A scheme that the disks cannot hold yet waits for [`plan_placement_step`].
pub fn with_initial_tables(map: ClusterMap) -> ClusterMap {
    let epoch = map.epoch;
    with_tables_if_missing(map, epoch)
}

/// Gives short chunks one copy more than the current scheme has parity shards, and at least three, so that they survive
/// the same failures as long ones. Returns whether that changed `map`, which then needs cluster level 5.
pub fn match_copies_to_parity(map: &mut ClusterMap) -> bool {
    let extra = map.layout.scheme().map_or(0, |scheme| scheme.parity_shards().saturating_sub(2)) as u8;
    std::mem::replace(&mut map.layout.extra_copies, extra) != extra
}

/// Returns the successor of `map` that places chunks by ranges, or an equal map if it does so already. No slot is
/// filling: the disks find their misplaced chunks and hand them over.
pub fn with_range_placement(map: &ClusterMap) -> ClusterMap {
    with_tables_if_missing(map.clone(), next_epoch(map))
}

/// Returns the successor of `map` that stores chunks in `form` and places them by ranges, or an equal map if `form` is
/// the chosen one already. The current scheme starts to retire.
///
/// # Errors
/// [`check_scheme_fits`] refuses the scheme, or it would leave two other schemes retiring. Copies are never refused, so they
/// are the way out of a conversion that cannot finish.
pub fn with_redundancy(map: &ClusterMap, form: StorageForm) -> Result<ClusterMap, RedundancyRefusal> {
    if form == map.layout.redundancy {
        return Ok(map.clone());
    }
    let mut successor = map.clone();
    let epoch = next_epoch(map);
    successor.layout.redundancy = form;
    if let Some(current) = successor.layout.shards.take() {
        successor.layout.retiring.push(current);
        (successor.layout.epoch, successor.layout.extra_copies) = (epoch, 0);
    }
    if let StorageForm::Shards(scheme) = form {
        check_scheme_fits(map, scheme)?;
        if successor.layout.retiring.iter().filter(|old| old.scheme != scheme).count() > 1 {
            let old: Vec<String> = map.layout.retiring.iter().map(|old| old.scheme.to_string()).collect();
            return Err(RedundancyRefusal(format!(
                "cannot change to {scheme} while data is still being converted from {} to {}; wait until `cairn \
                 status` shows no conversion, or change back to {} or to copies",
                old.join(" and "),
                map.layout.redundancy,
                old.join(" or "),
            )));
        }
        activate_pending_scheme_if_fits(
            &mut successor.layout,
            &Topology::from_map(map),
            FailureTolerance::guaranteed(map),
            epoch,
        );
    }
    Ok(with_tables_if_missing(successor, epoch))
}

/// Estimates the fraction of the stored copies that [`with_range_placement`] would move.
pub fn estimate_moved_fraction(map: &ClusterMap) -> f64 {
    if map.layout.uses_ranges() {
        return 0.0;
    }
    let Some(table) = table::create_table(&Topology::from_map(map), StorageForm::Copies, next_epoch(map)) else {
        return 0.0;
    };
    let mut copies = 0u32;
    let mut moved = 0u32;
    for sample in 0..SAMPLE_COUNT {
        let id = ChunkId::from_content(GroupId(1), &sample.to_le_bytes());
        for disk in placement::assigned_disks(&id, map) {
            copies += 1;
            moved += u32::from(table.row_of(&id).slot_of(disk).is_none());
        }
    }
    f64::from(moved) / f64::from(copies.max(1))
}
