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
use cairn_storage_base::types::{DiskId, Epoch, Form, Leaver, Row, Slot, Table};

use crate::loads::Loads;
use crate::spread::{Draft, Spread};
use crate::topology::{Role, Topology};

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
fn shape(topology: &Topology, form: Form) -> (usize, usize) {
    match form {
        Form::Copies => (topology.copies, 1),
        Form::Shards(scheme) => (scheme.width(), scheme.data()),
    }
}

fn wanted_rows(topology: &Topology, form: Form) -> usize {
    let (width, _) = shape(topology, form);
    // An epoch, two lengths, and two bytes for each slot.
    let most = 1 << (MAX_ROW_BYTES / (6 + 2 * width)).ilog2();
    (topology.disks.len() * MIN_SLOTS_PER_DISK).div_ceil(width).next_power_of_two().clamp(MIN_ROWS, most)
}

/// Returns a balanced table in which nothing is filling or leaving. A scheme needs a disk for each shard.
pub fn create(topology: &Topology, form: Form, epoch: Epoch) -> Option<Table> {
    let rows = vec![Row { epoch, ..Row::default() }; wanted_rows(topology, form)];
    let mut planner = Planner::new(topology, form, rows.into(), epoch, 0);
    planner.replace_unusable();
    loop {
        planner.forget_moves();
        planner.rebalance();
        if !planner.changed.contains(&true) {
            break;
        }
    }
    // The second round corrects the choices that the first made early.
    for _ in 0..2 {
        planner.shuffled().for_each(|number| planner.even_out_duties(number));
    }
    Table::new(planner.rows.into_owned())
}

/// Returns the next version of a table, or `None` if it needs no change. Rows that change get `epoch`.
pub fn step(
    topology: &Topology,
    form: Form,
    table: &Table,
    reports: &[(DiskId, RangeReport)],
    epoch: Epoch,
) -> Option<Table> {
    let mut rows = Cow::Borrowed(table.rows());
    upkeep::apply_reports(&mut rows, topology, form, reports);
    upkeep::drop_removed_leavers(&mut rows, topology);
    upkeep::double(&mut rows, topology, wanted_rows(topology, form));
    if form == Form::Copies {
        upkeep::drop_unusable_copies(&mut rows, topology, epoch);
        upkeep::drop_surplus_copies(&mut rows, topology, epoch);
    }
    let mut planner = Planner::new(topology, form, rows, epoch, SLACK_PERCENT);
    planner.replace_unusable();
    if planner.restore_spread() {
        planner.rebalance();
    }
    if form == Form::Copies {
        // Copies are interchangeable, so a row that has a new epoch anyway can be reordered for free.
        for number in planner.shuffled() {
            if planner.changed[number] {
                planner.even_out_duties(number);
            }
        }
    }
    upkeep::limit_leavers(&mut planner.rows, topology);
    match planner.rows {
        Cow::Borrowed(_) => None,
        Cow::Owned(rows) => Table::new(rows),
    }
}

/// A table during one step.
struct Planner<'a> {
    topology: &'a Topology,
    form: Form,
    epoch: Epoch,
    spread: Spread<'a>,
    loads: Loads,
    rows: Cow<'a, [Row]>,
    /// For each slot of each row, the index of its disk if that accepts chunks.
    members: Vec<Vec<Option<usize>>>,
    /// For each row, whether a slot got another disk in this step.
    changed: Vec<bool>,
    /// The number of leavers that are not out.
    leavers: usize,
}

impl<'a> Planner<'a> {
    fn new(topology: &'a Topology, form: Form, rows: Cow<'a, [Row]>, epoch: Epoch, slack_percent: u64) -> Self {
        let (width, needed) = shape(topology, form);
        let spread = Spread::new(topology, width, needed);
        let members: Vec<Vec<_>> =
            rows.iter().map(|row| row.slots.iter().map(|slot| topology.index(slot.disk)).collect()).collect();
        let loads = Loads::new(&spread, needed, &members, slack_percent);
        let (changed, leavers) = (vec![false; rows.len()], upkeep::reachable_leavers(&rows, topology));
        Self { topology, form, epoch, spread, loads, rows, members, changed, leavers }
    }

    /// Returns all row numbers, in an order that separates neighbours: after a doubling they have the same disks.
    fn shuffled(&self) -> impl Iterator<Item = usize> + use<> {
        let rows = self.rows.len() as u64;
        (0..rows).map(move |number| (number * 0x9e37_79b1 % rows) as usize)
    }

    /// Returns the draft of a row's disks, without the one at position `without`.
    fn draft(&self, number: usize, without: Option<usize>) -> Draft {
        let others = self.members[number].iter().enumerate().filter(|(position, _)| Some(*position) != without);
        self.spread.draft(others.filter_map(|(_, disk)| *disk))
    }

    /// Whether the leaver's pieces are those of the slot at `position`.
    fn has_pieces_of(&self, leaver: &Leaver, position: usize) -> bool {
        self.form == Form::Copies || usize::from(leaver.position) == position
    }

    /// Returns the row's leavers that accept chunks and still have pieces of the slot at `position`.
    fn former_holders(&self, number: usize, position: usize) -> impl Iterator<Item = usize> + '_ {
        let leavers = self.rows[number].leaving.iter().filter(move |leaver| self.has_pieces_of(leaver, position));
        leavers.filter_map(|leaver| self.topology.index(leaver.disk))
    }

    /// Whether a disk is handing over other shards of the row than those of `position`.
    fn is_leaving_other_slot(&self, number: usize, position: usize, disk: usize) -> bool {
        let id = self.topology.disks[disk].id;
        self.rows[number].leaving.iter().any(|leaver| leaver.disk == id && !self.has_pieces_of(leaver, position))
    }

    /// Whether the slot at `position` may move voluntarily: all other slots of the row are complete.
    fn may_move(&self, number: usize, position: usize) -> bool {
        let mut slots = self.rows[number].slots.iter().zip(&self.members[number]).enumerate();
        !self.changed[number] && slots.all(|(at, (slot, disk))| disk.is_some() && (at == position || !slot.filling))
    }

    /// Whether a voluntary move may add a leaver to the row.
    fn may_add_leaver(&self, number: usize) -> bool {
        self.leavers < MAX_VOLUNTARY_LEAVERS
            && upkeep::reachable_leavers(&self.rows[number..=number], self.topology) < MAX_VOLUNTARY_LEAVERS_PER_ROW
    }

    /// Gives a slot to `disk`, which starts to fill it. The position after the last slot adds one.
    fn assign(&mut self, number: usize, position: usize, disk: usize) {
        let slot = Slot { disk: self.topology.disks[disk].id, filling: true };
        let mut leaving = self.rows[number].leaving.clone();
        leaving.retain(|leaver| !(leaver.disk == slot.disk && self.has_pieces_of(leaver, position)));
        self.leavers -= self.rows[number].leaving.len() - leaving.len();
        let (row, members) = (&mut self.rows.to_mut()[number], &mut self.members[number]);
        if position < row.slots.len() {
            let old = std::mem::replace(&mut row.slots[position], slot).disk;
            let role = self.topology.role(old);
            if role != Role::Removed {
                leaving.push(Leaver { disk: old, position: position as u8 });
                self.leavers += usize::from(role != Role::Out);
            }
            if let Some(old) = members[position].replace(disk) {
                self.loads.remove(old, position);
            }
        } else {
            row.slots.push(slot);
            members.push(Some(disk));
        }
        (row.epoch, row.leaving) = (self.epoch, leaving);
        self.loads.add(disk, position);
        self.changed[number] = true;
    }

    /// Treats all moves as finished, in a table that has no data yet.
    fn forget_moves(&mut self) {
        for row in self.rows.to_mut() {
            row.slots.iter_mut().for_each(|slot| slot.filling = false);
            row.leaving.clear();
        }
        self.changed.fill(false);
        self.leavers = 0;
    }

    /// Reorders a row so that its first slot, and then its other data shards, go to the disks that have the fewest.
    fn even_out_duties(&mut self, number: usize) {
        let Some(mut disks) = self.members[number].iter().copied().collect::<Option<Vec<usize>>>() else { return };
        let last = disks.len().saturating_sub(1);
        disks.iter().enumerate().for_each(|(position, disk)| self.loads.shift(*disk, position, last));
        for position in 0..last {
            let best = (position..=last).min_by_key(|at| self.loads.duty_surplus(disks[*at], position));
            let best = best.unwrap_or(position);
            disks.swap(position, best);
            self.members[number].swap(position, best);
            self.rows.to_mut()[number].slots.swap(position, best);
            self.loads.shift(disks[position], last, position);
        }
    }
}
