//! Tests of the balancer through its public functions, with the helpers that they share.

mod layout_test;
mod moves_test;
mod properties_test;
mod simulator;

use std::collections::{BTreeMap, BTreeSet};

use cairn_storage_api::status::{RangeReport, RowVersion};
use cairn_storage_base::types::{
    ChunkId, ClusterMap, DiskEntry, DiskId, DiskState, Epoch, GroupId, NodeEntry, NodeId, PlacementRow, PlacementTable,
    StorageForm,
};

use crate::share::{WHOLE_SHARE, feasible_disk_shares};
use crate::spread::SpreadRule;
use crate::table::MAX_VOLUNTARY_LEAVERS_PER_ROW;
use crate::topology::Topology;
use crate::{plan_placement_step, with_initial_tables};

fn parse_form(text: &str) -> StorageForm {
    text.parse().unwrap()
}

fn pieces_needed(form: StorageForm) -> usize {
    if let StorageForm::Shards(scheme) = form { scheme.data_shards() } else { 1 }
}

/// Adds a disk, and its node if that is new.
fn add_disk(map: &mut ClusterMap, rack: u64, node: u64, weight: u32) -> DiskId {
    let address = format!("10.100.{}.{}:9001", node / 250, node % 250);
    // Real node ids are random, and so take the most bytes.
    let node = NodeId(u64::MAX - node);
    if map.node(node).is_none() {
        map.nodes.push(NodeEntry { id: node, address, rack: format!("rack-{rack}") });
    }
    let id = DiskId(ChunkId::from_content(GroupId(0), &map.disks.len().to_le_bytes()).hash[..16].try_into().unwrap());
    map.disks.push(DiskEntry { id, node, weight, state: DiskState::Active });
    id
}

/// Returns a map without tables, with equal disks.
fn uniform_cluster(racks: u64, nodes: u64, disks_per_node: u64) -> ClusterMap {
    let mut map = ClusterMap { epoch: Epoch(1), ..ClusterMap::default() };
    for disk in 0..nodes * disks_per_node {
        add_disk(&mut map, disk / disks_per_node % racks, disk / disks_per_node, 16_000);
    }
    map
}

fn with_tables(mut map: ClusterMap, redundancy: &str) -> ClusterMap {
    map.layout.redundancy = parse_form(redundancy);
    with_initial_tables(map)
}

fn commit_map(map: &mut ClusterMap, new: ClusterMap) {
    *map = map.to_successor(new).unwrap();
}

/// Returns the reports of disks that have finished their work on the rows that `is_done` selects.
fn completion_reports(map: &ClusterMap, mut is_done: impl FnMut() -> bool) -> Vec<(DiskId, RangeReport)> {
    let mut reports: BTreeMap<DiskId, RangeReport> = BTreeMap::new();
    for (form, table) in map.layout.tables_for_new_pieces() {
        for (row, number) in table.rows().iter().zip(0..).filter(|_| is_done()) {
            let version = RowVersion { form, rows: table.rows().len() as u32, number, epoch: row.epoch };
            for slot in row.slots.iter().filter(|slot| slot.filling) {
                reports.entry(slot.disk).or_default().filled.push(version);
            }
            for leaver in row.leaving.iter().filter(|_| row.slots.iter().all(|slot| !slot.filling)) {
                reports.entry(leaver.disk).or_default().released.push(version);
            }
        }
    }
    let is_up = |disk: &DiskId| matches!(map.disk(*disk).unwrap().state, DiskState::Active | DiskState::Draining);
    reports.into_iter().filter(|(disk, _)| is_up(disk)).collect()
}

/// Commits one step and checks its invariants. Returns the fraction of a table's rows that began to fill, summed over
/// their slots, by form; `None` if nothing changed.
fn run_checked_step(map: &mut ClusterMap, reports: &[(DiskId, RangeReport)]) -> Option<BTreeMap<StorageForm, f64>> {
    let new = plan_placement_step(map, reports)?;
    let topology = Topology::from_map(map);
    let mut moved = BTreeMap::new();
    for (form, table) in new.layout.tables_for_new_pieces() {
        let Some(old) = map.layout.table(form) else { continue };
        let before = |number: usize| &old.rows()[number * old.rows().len() / table.rows().len()];
        let rows = table.rows().iter().enumerate();
        let count: usize = rows.map(|(number, row)| check_row(map, &topology, form, before(number), row)).sum();
        moved.insert(form, count as f64 / table.rows().len() as f64);
    }
    assert_eq!(new.layout.retiring, map.layout.retiring);
    commit_map(map, new);
    Some(moved)
}

/// Checks one row after a step, and returns how many of its slots got another disk.
fn check_row(
    map: &ClusterMap,
    topology: &Topology,
    form: StorageForm,
    old: &PlacementRow,
    new: &PlacementRow,
) -> usize {
    let accepts = |disk: DiskId| topology.accepting_disk_index(disk).is_some();
    let state = |disk: DiskId| map.disk(disk).unwrap().state;
    let width =
        if let StorageForm::Shards(scheme) = form { scheme.width() } else { topology.disks.len().min(topology.copies) };
    assert_eq!(new.slots.len(), width);
    assert_eq!(new.slots.iter().filter(|slot| accepts(slot.disk)).count(), width.min(topology.disks.len()));
    assert!(new.leaving.iter().all(|leaver| state(leaver.disk) != DiskState::Removed));
    let same_slot = |row: &PlacementRow, disk, position| {
        row.slot_of(disk).filter(|index| form == StorageForm::Copies || *index == position)
    };
    let mut moved = 0;
    let mut began_filling = false;
    for (position, slot) in new.slots.iter().enumerate() {
        assert_eq!(new.slot_of(slot.disk), Some(position), "a disk has two slots");
        assert!(accepts(slot.disk) || slot.filling || state(slot.disk) == DiskState::Draining);
        match same_slot(old, slot.disk, position) {
            Some(index) => began_filling |= slot.filling && !old.slots[index].filling,
            None => {
                assert!(slot.filling);
                moved += 1;
            }
        }
    }
    for (position, slot) in old.slots.iter().enumerate() {
        if same_slot(new, slot.disk, position).is_none() && state(slot.disk) != DiskState::Removed {
            let leaver = new.leaving.iter().filter(|leaver| leaver.disk == slot.disk);
            assert_eq!(
                leaver
                    .filter(|candidate| form == StorageForm::Copies || usize::from(candidate.position) == position)
                    .count(),
                1
            );
        }
    }
    let is_changed = moved > 0 || began_filling || old.slots.len() != width;
    assert_eq!(new.epoch, if is_changed { Epoch(map.epoch.0 + 1) } else { old.epoch });
    assert!(is_changed || old.slots.iter().zip(&new.slots).all(|(old, new)| old.disk == new.disk));
    if moved > 0 && old.slots.len() == width && old.slots.iter().all(|slot| accepts(slot.disk)) {
        assert_eq!((moved, new.slots.iter().filter(|slot| slot.filling).count()), (1, 1), "{old:?} {new:?}");
        let leavers =
            |row: &PlacementRow| row.leaving.iter().filter(|leaver| state(leaver.disk) != DiskState::Out).count();
        assert!(leavers(new) <= leavers(old).max(MAX_VOLUNTARY_LEAVERS_PER_ROW));
    }
    moved
}

/// Runs steps until the map is stable. Returns their number, and the moves in the table of the chosen form.
fn run_until_stable(map: &mut ClusterMap) -> (usize, f64) {
    let mut total = 0.0;
    for steps in 0..100 {
        let Some(moved) = run_checked_step(map, &completion_reports(map, || true)) else { return (steps, total) };
        total += moved.get(&map.layout.redundancy).unwrap_or(&0.0);
    }
    panic!("the tables do not settle");
}

/// Counts each disk's slots at the given positions.
fn count_slots(table: &PlacementTable, positions: std::ops::Range<usize>) -> BTreeMap<DiskId, usize> {
    let mut counts = BTreeMap::new();
    for slot in table.rows().iter().flat_map(|row| row.slots.iter().take(positions.end).skip(positions.start)) {
        *counts.entry(slot.disk).or_default() += 1;
    }
    counts
}

/// Returns each disk's feasible share of the rows.
fn feasible_shares(map: &ClusterMap, form: StorageForm) -> BTreeMap<DiskId, f64> {
    let topology = Topology::from_map(map);
    let width = if let StorageForm::Shards(scheme) = form { scheme.width() } else { 3 };
    let shares = feasible_disk_shares(&SpreadRule::new(&topology, width, pieces_needed(form)));
    topology.disks.iter().zip(shares).map(|(disk, share)| (disk.id, share as f64 / WHOLE_SHARE as f64)).collect()
}

/// Checks that each disk is within 5% of its feasible share, or within one slot.
fn assert_balanced(map: &ClusterMap) {
    for (form, table) in map.layout.tables_for_new_pieces() {
        let counts = count_slots(table, 0..16);
        for (disk, share) in feasible_shares(map, form) {
            let actual = *counts.get(&disk).unwrap_or(&0) as f64;
            let expected = share * table.rows().len() as f64;
            assert!((actual - expected).abs() <= (expected * 0.05).max(1.01), "{form}: {actual} slots, not {expected}");
        }
    }
}

/// Returns the distinct sets of disks that form a table's rows.
fn disk_sets(table: &PlacementTable) -> BTreeSet<Vec<DiskId>> {
    let set =
        |row: &PlacementRow| row.slots.iter().map(|slot| slot.disk).collect::<BTreeSet<_>>().into_iter().collect();
    table.rows().iter().map(set).collect()
}
