//! The moves that balance the disks. Each takes a slot from a disk above its share and gives one to a disk below its
//! share, and at least one of the two is out of its range. So no move is ever undone, and few are wasted.

use std::cmp::Reverse;
use std::collections::VecDeque;

use super::TablePlanner;
use crate::loads::DiskLoad;

/// One move in a chain: a slot, and the disk that gives it up.
#[derive(Clone, Copy)]
struct ChainMove {
    row_number: usize,
    position: usize,
    donor: usize,
}

impl TablePlanner<'_> {
    /// Moves slots toward the disks' shares. All rows must be well spread, and they stay so.
    pub(super) fn rebalance(&mut self) {
        if self.loads.is_balanced() {
            return;
        }
        self.return_slots_to_leavers();
        // Prefer moves that correct both disks, and among them those that even out the duties too.
        for (corrects_both, evens_duties) in [(true, true), (true, false), (false, true), (false, false)] {
            for row_number in self.shuffled_row_numbers() {
                if self.loads.is_balanced() {
                    return;
                }
                if let Some((position, disk)) = self.find_direct_move(row_number, corrects_both, evens_duties) {
                    self.assign_slot(row_number, position, disk);
                }
            }
        }
        // Chains move more, so they wait until no busy row can offer a direct move later.
        if self.reachable_leavers == 0 && !self.rows.iter().flat_map(|row| &row.slots).any(|slot| slot.filling) {
            let mut slots = vec![Vec::new(); self.topology.disks.len()];
            for (row_number, members) in self.slot_disks.iter().enumerate() {
                members
                    .iter()
                    .flatten()
                    .zip(0..)
                    .for_each(|(disk, position)| slots[*disk].push((row_number, position)));
            }
            while self.try_apply_chain_of_moves(&slots, DiskLoad::is_overloaded, DiskLoad::is_below_share)
                || self.try_apply_chain_of_moves(&slots, DiskLoad::is_above_share, DiskLoad::is_underloaded)
            {
            }
        }
    }

    /// Gives slots back to disks that still have their pieces, such as a disk that was out.
    fn return_slots_to_leavers(&mut self) {
        for row_number in self.shuffled_row_numbers() {
            if self.rows[row_number].leaving.is_empty() {
                continue;
            }
            let best_move = self.donors_in_row(row_number).into_iter().find_map(|(position, donor)| {
                let draft =
                    self.may_move_slot(row_number, position).then(|| self.draft_row(row_number, Some(position)))?;
                let improves_balance = |receiver: &DiskLoad| {
                    receiver.is_underloaded()
                        || receiver.is_below_share() && self.loads.disk_load(donor).is_overloaded()
                };
                let mut holders = self.former_holders(row_number, position);
                Some((
                    position,
                    holders.find(|receiver| {
                        improves_balance(self.loads.disk_load(*receiver)) && self.spread.can_add(&draft, *receiver)
                    })?,
                ))
            });
            if let Some((position, disk)) = best_move {
                self.assign_slot(row_number, position, disk);
            }
        }
    }

    /// Returns the positions and disks of a row that are above their share, the fullest first.
    fn donors_in_row(&self, row_number: usize) -> Vec<(usize, usize)> {
        let slots =
            self.slot_disks[row_number].iter().enumerate().filter_map(|(position, disk)| Some((position, (*disk)?)));
        let mut donors: Vec<_> = slots.filter(|(_, disk)| self.loads.disk_load(*disk).is_above_share()).collect();
        donors.sort_by_key(|(_, disk)| Reverse(self.loads.fullness_rank(*disk)));
        donors
    }

    fn is_row_idle(&self, row_number: usize) -> bool {
        self.rows[row_number].slots.iter().all(|slot| !slot.filling) && self.may_add_leaver(row_number)
    }

    fn find_direct_move(&self, row_number: usize, corrects_both: bool, evens_duties: bool) -> Option<(usize, usize)> {
        if !self.is_row_idle(row_number) {
            return None;
        }
        self.donors_in_row(row_number).into_iter().find_map(|(position, donor)| {
            let is_overloaded = self.loads.disk_load(donor).is_overloaded();
            if corrects_both && !is_overloaded || evens_duties && self.loads.duty_surplus(donor, position) < 0 {
                return None;
            }
            let draft = self.draft_row(row_number, Some(position));
            let mut receivers = self.loads.disks_short_of_slots(corrects_both || !is_overloaded);
            let receiver = receivers.find(|receiver| {
                self.spread.can_add(&draft, *receiver) && !self.is_leaving_other_slot(row_number, position, *receiver)
            })?;
            (!evens_duties || self.loads.duty_surplus(receiver, position) <= 0).then_some((position, receiver))
        })
    }

    /// Makes the shortest chain of moves, each in another row, from a disk that `is_donor` to one that `is_receiver`. The disks
    /// between them keep their number of slots. Returns whether there is such a chain.
    fn try_apply_chain_of_moves(
        &mut self,
        slots: &[Vec<(usize, usize)>],
        is_donor: fn(&DiskLoad) -> bool,
        is_receiver: fn(&DiskLoad) -> bool,
    ) -> bool {
        let (queue, mut unreached): (Vec<usize>, Vec<usize>) =
            (0..slots.len()).partition(|disk| is_donor(self.loads.disk_load(*disk)));
        if !unreached.iter().any(|disk| is_receiver(self.loads.disk_load(*disk))) {
            return false;
        }
        let mut queue = VecDeque::from(queue);
        let mut links: Vec<Option<ChainMove>> = vec![None; slots.len()];
        while let Some(donor) = queue.pop_front() {
            for (row_number, position) in slots[donor].iter().copied() {
                let mut chain = std::iter::successors(links[donor], |link| links[link.donor]);
                if !self.is_row_idle(row_number) || chain.any(|link| link.row_number == row_number) {
                    continue;
                }
                let draft = self.draft_row(row_number, Some(position));
                let reached: Vec<usize>;
                (reached, unreached) = unreached.into_iter().partition(|disk| self.spread.can_add(&draft, *disk));
                reached.iter().for_each(|disk| links[*disk] = Some(ChainMove { row_number, position, donor }));
                if let Some(mut receiver) =
                    reached.iter().copied().find(|disk| is_receiver(self.loads.disk_load(*disk)))
                {
                    while let Some(link) = links[receiver] {
                        self.assign_slot(link.row_number, link.position, receiver);
                        receiver = link.donor;
                    }
                    return true;
                }
                queue.extend(reached);
            }
        }
        false
    }
}
