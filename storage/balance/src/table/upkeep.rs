//! The changes to a table that choose no disk. Each copies the rows only if it changes one.

use std::borrow::Cow;

use cairn_storage_api::status::{RangeReport, RowVersion};
use cairn_storage_base::types::{DiskId, Epoch, Leaver, PlacementRow, StorageForm};

use super::MAX_LEAVERS;
use crate::topology::{DiskRole, Topology};

/// Counts the leavers that are not out, and so can finish their work.
pub fn count_reachable_leavers(rows: &[PlacementRow], topology: &Topology) -> usize {
    rows.iter().flat_map(|row| &row.leaving).filter(|leaver| topology.role(leaver.disk) != DiskRole::Out).count()
}

/// Records the work that disks finished on the current version of a row.
pub fn apply_reports(
    rows: &mut Cow<[PlacementRow]>,
    topology: &Topology,
    form: StorageForm,
    reports: &[(DiskId, RangeReport)],
) {
    let current_row_number = |rows: &[PlacementRow], version: &RowVersion| {
        let row_number = version.number as usize;
        let is_current = rows.get(row_number).is_some_and(|row| row.epoch == version.epoch);
        (is_current && version.form == form && version.rows as usize == rows.len()).then_some(row_number)
    };
    for (disk, report) in reports {
        // A disk that takes no writes falls behind again.
        for version in report.filled.iter().filter(|_| topology.accepting_disk_index(*disk).is_some()) {
            if let Some(row_number) = current_row_number(rows, version)
                && let Some(position) = rows[row_number].slot_of(*disk)
                && rows[row_number].slots[position].filling
            {
                rows.to_mut()[row_number].slots[position].filling = false;
            }
        }
        for version in &report.released {
            if let Some(row_number) = current_row_number(rows, version)
                && rows[row_number].leaving.iter().any(|leaver| leaver.disk == *disk)
            {
                rows.to_mut()[row_number].leaving.retain(|leaver| leaver.disk != *disk);
            }
        }
    }
}

pub fn forget_removed_leavers(rows: &mut Cow<[PlacementRow]>, topology: &Topology) {
    let stays = |leaver: &Leaver| topology.role(leaver.disk) != DiskRole::Removed;
    if !rows.iter().flat_map(|row| &row.leaving).all(stays) {
        rows.to_mut().iter_mut().for_each(|row| row.leaving.retain(stays));
    }
}

/// Splits each row in two until there are `target_count`, as far as there is space for the leavers. No chunk changes disks.
pub fn double_rows_until(rows: &mut Cow<[PlacementRow]>, topology: &Topology, target_count: usize) {
    while rows.len() < target_count && 2 * count_reachable_leavers(rows, topology) <= MAX_LEAVERS {
        *rows = rows.iter().flat_map(|row| [row.clone(), row.clone()]).collect();
    }
}

/// Removes the slots whose disks accept no chunks from a table of copies. In a very large drain, the disks keep some of
/// their slots until there is space for more leavers.
pub fn remove_unusable_copy_slots(rows: &mut Cow<[PlacementRow]>, topology: &Topology, epoch: Epoch) {
    let mut leavers = count_reachable_leavers(rows, topology);
    for row_number in 0..rows.len() {
        for position in (0..rows[row_number].slots.len()).rev() {
            let disk = rows[row_number].slots[position].disk;
            let role = topology.role(disk);
            if matches!(role, DiskRole::Accepting(_)) || role == DiskRole::Draining && leavers >= MAX_LEAVERS {
                continue;
            }
            let row = &mut rows.to_mut()[row_number];
            row.slots.remove(position);
            row.epoch = epoch;
            if role != DiskRole::Removed {
                row.leaving.push(Leaver { disk, position: position as u8 });
            }
            leavers += usize::from(role == DiskRole::Draining);
        }
    }
}

/// Shortens the rows of a table of copies that have more slots than chunks need, as far as there is space for leavers.
pub fn remove_surplus_copy_slots(rows: &mut Cow<[PlacementRow]>, topology: &Topology, epoch: Epoch) {
    let mut leavers = count_reachable_leavers(rows, topology);
    for row_number in 0..rows.len() {
        while rows[row_number].slots.len() > topology.copies && leavers < MAX_LEAVERS {
            let row = &mut rows.to_mut()[row_number];
            let position = row.slots.iter().position(|slot| slot.filling).unwrap_or(row.slots.len() - 1);
            row.leaving.push(Leaver { disk: row.slots.remove(position).disk, position: position as u8 });
            row.epoch = epoch;
            leavers += 1;
        }
    }
}

/// Forgets leavers that are out while the table has more than [`MAX_LEAVERS`]. If such a disk returns, its own scan
/// finds the pieces that no row names, and hands them over.
pub fn forget_excess_out_leavers(rows: &mut Cow<[PlacementRow]>, topology: &Topology) {
    let mut excess = rows.iter().map(|row| row.leaving.len()).sum::<usize>().saturating_sub(MAX_LEAVERS);
    for row_number in 0..rows.len() {
        while excess > 0
            && let Some(index) =
                rows[row_number].leaving.iter().position(|leaver| topology.role(leaver.disk) == DiskRole::Out)
        {
            rows.to_mut()[row_number].leaving.remove(index);
            excess -= 1;
        }
    }
}
