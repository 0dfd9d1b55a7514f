//! Changes to a map's data layout as a whole: its first tables, its redundancy, and the next step of all tables.

use std::collections::HashSet;
use std::sync::Arc;

use cairn_storage_api::status::RangeReport;
use cairn_storage_base::placement::{self, Tolerance};
use cairn_storage_base::types::{
    ChunkId, ClusterMap, DataLayout, DiskId, DiskState, Epoch, Form, GroupId, Scheme, ShardTable,
};

use crate::scheme::{self, Refusal, check_scheme};
use crate::table;
use crate::topology::Topology;

/// How many chunk ids [`moved_by_ranges`] places. The estimate is then good to about one percentage point.
const SAMPLES: u32 = 2_048;

/// The epoch that the successor of `map` will have.
pub fn next_epoch(map: &ClusterMap) -> Epoch {
    Epoch(map.epoch.0.saturating_add(1))
}

/// Returns the next cluster map, or `None` if no table needs to change. Reports on old versions of a row are ignored. A
/// retiring scheme is forgotten once `reports` has it from every disk that is not removed.
pub fn plan(map: &ClusterMap, reports: &[(DiskId, RangeReport)]) -> Option<ClusterMap> {
    let copies = map.layout.copies.as_ref()?;
    let (topology, epoch) = (Topology::of(map), next_epoch(map));
    let mut layout = map.layout.clone();
    layout.retiring.retain(|old| !is_retired(map, old.scheme, reports));
    if let Some(table) = table::step(&topology, Form::Copies, copies, reports, epoch) {
        layout.copies = Some(Arc::new(table));
    }
    if let Some(shards) = &mut layout.shards
        && let Some(table) = table::step(&topology, Form::Shards(shards.scheme), &shards.table, reports, epoch)
    {
        shards.table = Arc::new(table);
    }
    activate(&mut layout, &topology, Tolerance::promised(map), epoch);
    (layout != map.layout).then(|| ClusterMap { layout, ..map.clone() })
}

fn is_retired(map: &ClusterMap, scheme: Scheme, reports: &[(DiskId, RangeReport)]) -> bool {
    let done = reports.iter().filter(|(_, report)| report.retired.contains(&(scheme, map.layout.epoch)));
    let done: HashSet<DiskId> = done.map(|(disk, _)| *disk).collect();
    map.disks.iter().all(|disk| disk.state == DiskState::Removed || done.contains(&disk.id))
}

/// Puts the chosen scheme into effect, if it is waiting and the disks can hold it. A retiring scheme gets its table
/// back, because its remaining shards are where that table says.
fn activate(layout: &mut DataLayout, topology: &Topology, promised: Tolerance, epoch: Epoch) {
    let Form::Shards(scheme) = layout.redundancy else { return };
    if layout.shards.is_some() || scheme::obstacle(topology, promised, scheme).is_some() {
        return;
    }
    layout.shards = match layout.retiring.iter().position(|old| old.scheme == scheme) {
        Some(at) => Some(layout.retiring.remove(at)),
        None => {
            table::create(topology, layout.redundancy, epoch).map(|table| ShardTable { scheme, table: table.into() })
        }
    };
    layout.epoch = epoch;
}

fn create_tables(mut map: ClusterMap, epoch: Epoch) -> ClusterMap {
    if !map.layout.uses_ranges() {
        let (topology, promised) = (Topology::of(&map), Tolerance::promised(&map));
        map.layout.copies = table::create(&topology, Form::Copies, epoch).map(Arc::new);
        map.layout.epoch = epoch;
        activate(&mut map.layout, &topology, promised, epoch);
    }
    map
}

/// Returns the first map of a new cluster, with its tables. A scheme that the disks cannot hold yet waits for [`plan`].
pub fn initial(map: ClusterMap) -> ClusterMap {
    let epoch = map.epoch;
    create_tables(map, epoch)
}

/// Gives short chunks one copy more than the current scheme has parity shards, and at least three, so that they survive
/// the same failures as long ones. Returns whether that changed `map`, which then needs cluster level 5.
pub fn match_copies_to_parity(map: &mut ClusterMap) -> bool {
    let extra = map.layout.scheme().map_or(0, |scheme| scheme.parity().saturating_sub(2)) as u8;
    std::mem::replace(&mut map.layout.extra_copies, extra) != extra
}

/// Returns the successor of `map` that places chunks by ranges, or an equal map if it does so already. No slot is
/// filling: the disks find their misplaced chunks and hand them over.
pub fn with_ranges(map: &ClusterMap) -> ClusterMap {
    create_tables(map.clone(), next_epoch(map))
}

/// Returns the successor of `map` that stores chunks in `form` and places them by ranges, or an equal map if `form` is
/// the chosen one already. The current scheme starts to retire.
///
/// # Errors
/// [`check_scheme`] refuses the scheme, or it would leave two other schemes retiring. Copies are never refused, so they
/// are the way out of a conversion that cannot finish.
pub fn with_redundancy(map: &ClusterMap, form: Form) -> Result<ClusterMap, Refusal> {
    if form == map.layout.redundancy {
        return Ok(map.clone());
    }
    let (mut new, epoch) = (map.clone(), next_epoch(map));
    new.layout.redundancy = form;
    if let Some(current) = new.layout.shards.take() {
        new.layout.retiring.push(current);
        (new.layout.epoch, new.layout.extra_copies) = (epoch, 0);
    }
    if let Form::Shards(scheme) = form {
        check_scheme(map, scheme)?;
        if new.layout.retiring.iter().filter(|old| old.scheme != scheme).count() > 1 {
            let old: Vec<String> = map.layout.retiring.iter().map(|old| old.scheme.to_string()).collect();
            return Err(Refusal(format!(
                "cannot change to {scheme} while data is still being converted from {} to {}; wait until `cairn \
                 status` shows no conversion, or change back to {} or to copies",
                old.join(" and "),
                map.layout.redundancy,
                old.join(" or "),
            )));
        }
        activate(&mut new.layout, &Topology::of(map), Tolerance::promised(map), epoch);
    }
    Ok(create_tables(new, epoch))
}

/// Estimates the fraction of the stored copies that [`with_ranges`] would move.
pub fn moved_by_ranges(map: &ClusterMap) -> f64 {
    if map.layout.uses_ranges() {
        return 0.0;
    }
    let Some(table) = table::create(&Topology::of(map), Form::Copies, next_epoch(map)) else { return 0.0 };
    let (mut copies, mut moved) = (0u32, 0u32);
    for sample in 0..SAMPLES {
        let id = ChunkId::of(GroupId(1), &sample.to_le_bytes());
        for disk in placement::homes(&id, map) {
            copies += 1;
            moved += u32::from(table.row_of(&id).position(disk).is_none());
        }
    }
    f64::from(moved) / f64::from(copies.max(1))
}
