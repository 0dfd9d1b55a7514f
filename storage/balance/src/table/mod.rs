//! Creates one placement table, and plans its next step.
//!
//! A step first records finished work, and then makes three kinds of move, in order of urgency:
//!
//! | Move | When | Limit |
//! | --- | --- | --- |
//! | Replacement | A slot's disk accepts no chunks | None |
//! | Spread | A row is crowded onto too few racks or nodes | One filling slot in a row |
//! | Balance | All rows are well spread, and a disk is too far from its share | The same |
//!
//! For balance, slots move only from a disk above its share to one below it, so no move is undone. Rows store no spare
//! disks, which keeps the map small: stand-ins for copies are computed, and a shard goes only to its slot.
//!
//! The map's size caps a table at 16,384 rows for copies, 8,192 for 4+2 and 4,096 for 8+3. At 4,000 disks, each has
//! about twelve slots, so one slot is 8% to 9% of a share, and about twelve disks rebuild a lost one.
//!
//! A disk that loses its slot stays in the row as a *leaver* until it has handed over its pieces.

mod rebalance;
mod replace;
mod upkeep;

use std::borrow::Cow;

use cairn_storage_api::status::RangeReport;
use cairn_storage_base::types::{DiskId, Epoch, Leaver, PlacementRow, PlacementTable, Slot, StorageForm};

use crate::loads::TableLoads;
use crate::spread::{RowDraft, SpreadRule};
use crate::topology::{DiskRole, Topology};

const MIN_ROWS: usize = 256;
/// The rows double when the disks have fewer slots than this on average, so they have about 100.
const MIN_SLOTS_PER_DISK: usize = 75;
/// The most bytes that the rows of one table may take when encoded, without their leavers. Three tables, their leavers
/// and the rest of a map of 4,000 disks must fit into one Raft command.
const MAX_ROW_BYTES: usize = 200 << 10;
/// The most leavers in one table, for the same reason.
pub const MAX_LEAVERS: usize = 8_192;
/// Voluntary moves wait while a table, or a row, has this many leavers that are not out.
const MAX_VOLUNTARY_LEAVERS: usize = MAX_LEAVERS / 2;
pub const MAX_VOLUNTARY_LEAVERS_PER_ROW: usize = 4;
/// How far a disk may be from its share before slots move.
const SLACK_PERCENT: u64 = 4;

/// Returns the slots of a full row, and how many of them restore a chunk.
fn row_shape(topology: &Topology, form: StorageForm) -> (usize, usize) {
    match form {
        StorageForm::Copies => (topology.copies, 1),
        StorageForm::Shards(scheme) => (scheme.width(), scheme.data_shards()),
    }
}

fn target_row_count(topology: &Topology, form: StorageForm) -> usize {
    let (width, _) = row_shape(topology, form);
    // An epoch, two lengths, and two bytes for each slot.
    let max_rows = 1 << (MAX_ROW_BYTES / (6 + 2 * width)).ilog2();
    (topology.disks.len() * MIN_SLOTS_PER_DISK).div_ceil(width).next_power_of_two().clamp(MIN_ROWS, max_rows)
}

/// Returns a balanced table in which nothing is filling or leaving. A scheme needs a disk for each shard.
pub fn create_table(topology: &Topology, form: StorageForm, epoch: Epoch) -> Option<PlacementTable> {
    let rows = vec![PlacementRow { epoch, ..PlacementRow::default() }; target_row_count(topology, form)];
    let mut planner = TablePlanner::new(topology, form, rows.into(), epoch, 0);
    planner.replace_unusable_disks();
    loop {
        planner.mark_moves_finished();
        planner.rebalance();
        if !planner.changed_rows.contains(&true) {
            break;
        }
    }
    // The second round corrects the choices that the first made early.
    for _ in 0..2 {
        planner.shuffled_row_numbers().for_each(|row_number| planner.reorder_row_to_even_duties(row_number));
    }
    PlacementTable::new(planner.rows.into_owned())
}

/// Returns the next version of a table, or `None` if it needs no change. Rows that change get `epoch`.
pub fn plan_table_step(
    topology: &Topology,
    form: StorageForm,
    table: &PlacementTable,
    reports: &[(DiskId, RangeReport)],
    epoch: Epoch,
) -> Option<PlacementTable> {
    let mut rows = Cow::Borrowed(table.rows());
    upkeep::apply_reports(&mut rows, topology, form, reports);
    upkeep::forget_removed_leavers(&mut rows, topology);
    upkeep::double_rows_until(&mut rows, topology, target_row_count(topology, form));
    if form == StorageForm::Copies {
        upkeep::remove_unusable_copy_slots(&mut rows, topology, epoch);
        upkeep::remove_surplus_copy_slots(&mut rows, topology, epoch);
    }
    let mut planner = TablePlanner::new(topology, form, rows, epoch, SLACK_PERCENT);
    planner.replace_unusable_disks();
    if planner.restore_spread() {
        planner.rebalance();
    }
    if form == StorageForm::Copies {
        // Copies are interchangeable, so a row that has a new epoch anyway can be reordered for free.
        for row_number in planner.shuffled_row_numbers() {
            if planner.changed_rows[row_number] {
                planner.reorder_row_to_even_duties(row_number);
            }
        }
    }
    upkeep::forget_excess_out_leavers(&mut planner.rows, topology);
    match planner.rows {
        Cow::Borrowed(_) => None,
        Cow::Owned(rows) => PlacementTable::new(rows),
    }
}

/// A table during one step.
struct TablePlanner<'a> {
    topology: &'a Topology,
    form: StorageForm,
    epoch: Epoch,
    spread: SpreadRule<'a>,
    loads: TableLoads,
    rows: Cow<'a, [PlacementRow]>,
    /// For each slot of each row, the index of its disk if that accepts chunks.
    slot_disks: Vec<Vec<Option<usize>>>,
    /// For each row, whether a slot got another disk in this step.
    changed_rows: Vec<bool>,
    /// The number of leavers that are not out.
    reachable_leavers: usize,
}

impl<'a> TablePlanner<'a> {
    fn new(
        topology: &'a Topology,
        form: StorageForm,
        rows: Cow<'a, [PlacementRow]>,
        epoch: Epoch,
        slack_percent: u64,
    ) -> Self {
        let (width, needed) = row_shape(topology, form);
        let spread = SpreadRule::new(topology, width, needed);
        let slot_disks: Vec<Vec<_>> = rows
            .iter()
            .map(|row| row.slots.iter().map(|slot| topology.accepting_disk_index(slot.disk)).collect())
            .collect();
        let loads = TableLoads::new(&spread, needed, &slot_disks, slack_percent);
        let changed_rows = vec![false; rows.len()];
        let leavers = upkeep::count_reachable_leavers(&rows, topology);
        Self { topology, form, epoch, spread, loads, rows, slot_disks, changed_rows, reachable_leavers: leavers }
    }

    /// Returns all row numbers, in an order that separates neighbours: after a doubling they have the same disks.
    fn shuffled_row_numbers(&self) -> impl Iterator<Item = usize> + use<> {
        let rows = self.rows.len() as u64;
        (0..rows).map(move |row_number| (row_number * 0x9e37_79b1 % rows) as usize)
    }

    /// Returns the draft of a row's disks, without the one at position `skipped_position`.
    fn draft_row(&self, row_number: usize, skipped_position: Option<usize>) -> RowDraft {
        let others =
            self.slot_disks[row_number].iter().enumerate().filter(|(position, _)| Some(*position) != skipped_position);
        self.spread.draft_row(others.filter_map(|(_, disk)| *disk))
    }

    /// Whether the leaver's pieces are those of the slot at `position`.
    fn leaver_holds_slot_pieces(&self, leaver: &Leaver, position: usize) -> bool {
        self.form == StorageForm::Copies || usize::from(leaver.position) == position
    }

    /// Returns the row's leavers that accept chunks and still have pieces of the slot at `position`.
    fn former_holders(&self, row_number: usize, position: usize) -> impl Iterator<Item = usize> + '_ {
        let leavers =
            self.rows[row_number].leaving.iter().filter(move |leaver| self.leaver_holds_slot_pieces(leaver, position));
        leavers.filter_map(|leaver| self.topology.accepting_disk_index(leaver.disk))
    }

    /// Whether a disk is handing over other shards of the row than those of `position`.
    fn is_leaving_other_slot(&self, row_number: usize, position: usize, disk: usize) -> bool {
        let id = self.topology.disks[disk].id;
        self.rows[row_number]
            .leaving
            .iter()
            .any(|leaver| leaver.disk == id && !self.leaver_holds_slot_pieces(leaver, position))
    }

    /// Whether the slot at `position` may move voluntarily: all other slots of the row are complete.
    fn may_move_slot(&self, row_number: usize, position: usize) -> bool {
        let mut slots = self.rows[row_number].slots.iter().zip(&self.slot_disks[row_number]).enumerate();
        !self.changed_rows[row_number]
            && slots.all(|(index, (slot, disk))| disk.is_some() && (index == position || !slot.filling))
    }

    /// Whether a voluntary move may add a leaver to the row.
    fn may_add_leaver(&self, row_number: usize) -> bool {
        self.reachable_leavers < MAX_VOLUNTARY_LEAVERS
            && upkeep::count_reachable_leavers(&self.rows[row_number..=row_number], self.topology)
                < MAX_VOLUNTARY_LEAVERS_PER_ROW
    }

    /// Gives a slot to `disk`, which starts to fill it. The position after the last slot adds one.
    fn assign_slot(&mut self, row_number: usize, position: usize, disk: usize) {
        let slot = Slot { disk: self.topology.disks[disk].id, filling: true };
        let mut leaving = self.rows[row_number].leaving.clone();
        leaving.retain(|leaver| !(leaver.disk == slot.disk && self.leaver_holds_slot_pieces(leaver, position)));
        self.reachable_leavers -= self.rows[row_number].leaving.len() - leaving.len();
        let row = &mut self.rows.to_mut()[row_number];
        let members = &mut self.slot_disks[row_number];
        if position < row.slots.len() {
            let old = std::mem::replace(&mut row.slots[position], slot).disk;
            let role = self.topology.role(old);
            if role != DiskRole::Removed {
                leaving.push(Leaver { disk: old, position: position as u8 });
                self.reachable_leavers += usize::from(role != DiskRole::Out);
            }
            if let Some(old) = members[position].replace(disk) {
                self.loads.remove_slot(old, position);
            }
        } else {
            row.slots.push(slot);
            members.push(Some(disk));
        }
        (row.epoch, row.leaving) = (self.epoch, leaving);
        self.loads.add_slot(disk, position);
        self.changed_rows[row_number] = true;
    }

    /// Treats all moves as finished, in a table that has no data yet.
    fn mark_moves_finished(&mut self) {
        for row in self.rows.to_mut() {
            row.slots.iter_mut().for_each(|slot| slot.filling = false);
            row.leaving.clear();
        }
        self.changed_rows.fill(false);
        self.reachable_leavers = 0;
    }

    /// Reorders a row so that its first slot, and then its other data shards, go to the disks that have the fewest.
    fn reorder_row_to_even_duties(&mut self, row_number: usize) {
        let Some(mut disks) = self.slot_disks[row_number].iter().copied().collect::<Option<Vec<usize>>>() else {
            return;
        };
        let last = disks.len().saturating_sub(1);
        disks.iter().enumerate().for_each(|(position, disk)| self.loads.move_slot(*disk, position, last));
        for position in 0..last {
            let best = (position..=last).min_by_key(|index| self.loads.duty_surplus(disks[*index], position));
            let best = best.unwrap_or(position);
            disks.swap(position, best);
            self.slot_disks[row_number].swap(position, best);
            self.rows.to_mut()[row_number].slots.swap(position, best);
            self.loads.move_slot(disks[position], last, position);
        }
    }
}
