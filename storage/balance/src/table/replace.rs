//! The moves that protect data: they replace disks that accept no chunks, and spread crowded rows.

use std::cmp::Reverse;

use super::{MAX_LEAVERS, TablePlanner};
use crate::spread::RowDraft;
use crate::topology::DiskRole;

impl TablePlanner<'_> {
    /// Finds a disk for each slot that is missing or whose disk accepts no chunks, as far as there are disks.
    pub(super) fn replace_unusable_disks(&mut self) {
        for row_number in self.shuffled_row_numbers() {
            if self.slot_disks[row_number].len() < self.spread.width || self.slot_disks[row_number].contains(&None) {
                self.fill_vacant_slots(row_number);
            }
        }
    }

    fn fill_vacant_slots(&mut self, row_number: usize) {
        let mut draft = self.draft_row(row_number, None);
        let roles = self.rows[row_number].slots.iter().map(|slot| self.topology.role(slot.disk));
        let mut vacant: Vec<(DiskRole, usize)> = roles.zip(0..).collect();
        vacant.retain(|(role, _)| !matches!(role, DiskRole::Accepting(_)));
        vacant.sort_by_key(|(role, _)| Reverse(*role));
        // Former holders choose first, so that another slot does not take them.
        for only_former in [true, false] {
            for (role, position) in vacant.iter().copied() {
                if self.slot_disks[row_number][position].is_some()
                    || role == DiskRole::Draining && self.reachable_leavers >= MAX_LEAVERS
                {
                    continue;
                }
                let former = self.find_former_holder(row_number, position, &draft);
                let candidate =
                    if only_former { former } else { former.or(self.find_emptiest_disk(row_number, position, &draft)) };
                if let Some(disk) = candidate {
                    self.assign_slot(row_number, position, disk);
                    self.spread.add_to_draft_if_allowed(&mut draft, disk);
                }
            }
        }
        for position in self.slot_disks[row_number].len()..self.spread.width {
            let former = self.find_former_holder(row_number, position, &draft);
            let Some(disk) = former.or_else(|| self.find_emptiest_disk(row_number, position, &draft)) else { break };
            self.assign_slot(row_number, position, disk);
            self.spread.add_to_draft_if_allowed(&mut draft, disk);
        }
        // A disk that keeps its slot while it is away misses writes.
        for (role, position) in vacant {
            let is_unreplaced = self.slot_disks[row_number][position].is_none();
            if is_unreplaced && role != DiskRole::Draining && !self.rows[row_number].slots[position].filling {
                let row = &mut self.rows.to_mut()[row_number];
                (row.slots[position].filling, row.epoch) = (true, self.epoch);
            }
        }
    }

    fn find_former_holder(&self, row_number: usize, position: usize, draft: &RowDraft) -> Option<usize> {
        self.former_holders(row_number, position).find(|disk| self.spread.can_add(draft, *disk))
    }

    /// Returns the emptiest disk that `draft` admits, if possible one without other shards of the row.
    fn find_emptiest_disk(&self, row_number: usize, position: usize, draft: &RowDraft) -> Option<usize> {
        let candidates = || self.loads.emptiest_first().filter(|disk| self.spread.can_add(draft, *disk));
        candidates()
            .find(|disk| !self.is_leaving_other_slot(row_number, position, *disk))
            .or_else(|| candidates().next())
    }

    /// Moves one slot of each crowded row that allows it. Returns whether all rows are well spread afterwards.
    pub(super) fn restore_spread(&mut self) -> bool {
        let mut is_spread = true;
        for row_number in self.shuffled_row_numbers() {
            let mut size = self.draft_row(row_number, None).disk_count();
            let width = self.slot_disks[row_number].len();
            if size < width
                && let Some((position, disk)) = self.find_spreading_move(row_number, size)
            {
                self.assign_slot(row_number, position, disk);
                size += 1;
            }
            is_spread &= size == width;
        }
        is_spread
    }

    /// Returns a position and a disk for it with which more than `size` of the row's disks are well spread.
    fn find_spreading_move(&self, row_number: usize, size: usize) -> Option<(usize, usize)> {
        let members = &self.slot_disks[row_number];
        let node = |disk: usize| self.topology.disks[disk].node;
        let disks_on_node = |disk: usize| members.iter().flatten().filter(|other| node(**other) == node(disk)).count();
        let slots = members.iter().enumerate().filter(|(position, _)| self.may_move_slot(row_number, *position));
        let mut slots: Vec<(usize, usize)> = slots.filter_map(|(position, disk)| Some((position, (*disk)?))).collect();
        slots.sort_by_cached_key(|(_, disk)| Reverse((disks_on_node(*disk), self.loads.fullness_rank(*disk))));
        let dispensable = || {
            let drafts = slots.iter().map(|(position, _)| (*position, self.draft_row(row_number, Some(*position))));
            drafts.filter(|(_, draft)| draft.disk_count() == size)
        };
        let former = |(position, draft)| Some((position, self.find_former_holder(row_number, position, &draft)?));
        if !self.rows[row_number].leaving.is_empty()
            && let Some(best_move) = dispensable().find_map(former)
        {
            return Some(best_move);
        }
        if !self.may_add_leaver(row_number) {
            return None;
        }
        dispensable()
            .find_map(|(position, draft)| Some((position, self.find_emptiest_disk(row_number, position, &draft)?)))
    }
}
