//! The moves that protect data: they replace disks that accept no chunks, and spread crowded rows.

use std::cmp::Reverse;

use super::{MAX_LEAVERS, Planner};
use crate::spread::Draft;
use crate::topology::Role;

impl Planner<'_> {
    /// Finds a disk for each slot that is missing or whose disk accepts no chunks, as far as there are disks.
    pub(super) fn replace_unusable(&mut self) {
        for number in self.shuffled() {
            if self.members[number].len() < self.spread.width || self.members[number].contains(&None) {
                self.complete(number);
            }
        }
    }

    fn complete(&mut self, number: usize) {
        let mut draft = self.draft(number, None);
        let roles = self.rows[number].slots.iter().map(|slot| self.topology.role(slot.disk));
        let mut vacant: Vec<(Role, usize)> = roles.zip(0..).collect();
        vacant.retain(|(role, _)| !matches!(role, Role::Accepting(_)));
        vacant.sort_by_key(|(role, _)| Reverse(*role));
        // Former holders choose first, so that another slot does not take them.
        for only_former in [true, false] {
            for (role, position) in vacant.iter().copied() {
                if self.members[number][position].is_some() || role == Role::Draining && self.leavers >= MAX_LEAVERS {
                    continue;
                }
                let former = self.former_holder(number, position, &draft);
                let found = if only_former { former } else { former.or(self.emptiest(number, position, &draft)) };
                if let Some(disk) = found {
                    self.assign(number, position, disk);
                    self.spread.add(&mut draft, disk);
                }
            }
        }
        for position in self.members[number].len()..self.spread.width {
            let former = self.former_holder(number, position, &draft);
            let Some(disk) = former.or_else(|| self.emptiest(number, position, &draft)) else { break };
            self.assign(number, position, disk);
            self.spread.add(&mut draft, disk);
        }
        // A disk that keeps its slot while it is away misses writes.
        for (role, position) in vacant {
            let is_kept = self.members[number][position].is_none();
            if is_kept && role != Role::Draining && !self.rows[number].slots[position].filling {
                let row = &mut self.rows.to_mut()[number];
                (row.slots[position].filling, row.epoch) = (true, self.epoch);
            }
        }
    }

    fn former_holder(&self, number: usize, position: usize, draft: &Draft) -> Option<usize> {
        self.former_holders(number, position).find(|disk| self.spread.admits(draft, *disk))
    }

    /// Returns the emptiest disk that `draft` admits, if possible one without other shards of the row.
    fn emptiest(&self, number: usize, position: usize, draft: &Draft) -> Option<usize> {
        let admitted = || self.loads.emptiest().filter(|disk| self.spread.admits(draft, *disk));
        admitted().find(|disk| !self.is_leaving_other_slot(number, position, *disk)).or_else(|| admitted().next())
    }

    /// Moves one slot of each crowded row that allows it. Returns whether all rows are well spread afterwards.
    pub(super) fn restore_spread(&mut self) -> bool {
        let mut is_spread = true;
        for number in self.shuffled() {
            let (mut size, width) = (self.draft(number, None).size(), self.members[number].len());
            if size < width
                && let Some((position, disk)) = self.spreading_move(number, size)
            {
                self.assign(number, position, disk);
                size += 1;
            }
            is_spread &= size == width;
        }
        is_spread
    }

    /// Returns a position and a disk for it with which more than `size` of the row's disks are well spread.
    fn spreading_move(&self, number: usize, size: usize) -> Option<(usize, usize)> {
        let members = &self.members[number];
        let node = |disk: usize| self.topology.disks[disk].node;
        let crowd = |disk: usize| members.iter().flatten().filter(|other| node(**other) == node(disk)).count();
        let slots = members.iter().enumerate().filter(|(position, _)| self.may_move(number, *position));
        let mut slots: Vec<(usize, usize)> = slots.filter_map(|(position, disk)| Some((position, (*disk)?))).collect();
        slots.sort_by_cached_key(|(_, disk)| Reverse((crowd(*disk), self.loads.rank(*disk))));
        let dispensable = || {
            let drafts = slots.iter().map(|(position, _)| (*position, self.draft(number, Some(*position))));
            drafts.filter(|(_, draft)| draft.size() == size)
        };
        let former = |(position, draft)| Some((position, self.former_holder(number, position, &draft)?));
        if !self.rows[number].leaving.is_empty()
            && let Some(found) = dispensable().find_map(former)
        {
            return Some(found);
        }
        if !self.may_add_leaver(number) {
            return None;
        }
        dispensable().find_map(|(position, draft)| Some((position, self.emptiest(number, position, &draft)?)))
    }
}
