//! The moves that balance the disks. Each takes a slot from a disk above its share and gives one to a disk below its
//! share, and at least one of the two is out of its range. So no move is ever undone, and few are wasted.

use std::cmp::Reverse;
use std::collections::VecDeque;

use super::Planner;
use crate::loads::Load;

/// One move in a chain: a slot, and the disk that gives it up.
#[derive(Clone, Copy)]
struct Link {
    number: usize,
    position: usize,
    from: usize,
}

impl Planner<'_> {
    /// Moves slots toward the disks' shares. All rows must be well spread, and they stay so.
    pub(super) fn rebalance(&mut self) {
        if self.loads.is_balanced() {
            return;
        }
        self.return_to_leavers();
        // Prefer moves that correct both disks, and among them those that even out the duties too.
        for (corrects_both, evens_duties) in [(true, true), (true, false), (false, true), (false, false)] {
            for number in self.shuffled() {
                if self.loads.is_balanced() {
                    return;
                }
                if let Some((position, disk)) = self.direct_move(number, corrects_both, evens_duties) {
                    self.assign(number, position, disk);
                }
            }
        }
        // Chains move more, so they wait until no busy row can offer a direct move later.
        if self.leavers == 0 && !self.rows.iter().flat_map(|row| &row.slots).any(|slot| slot.filling) {
            let mut slots = vec![Vec::new(); self.topology.disks.len()];
            for (number, members) in self.members.iter().enumerate() {
                members.iter().flatten().zip(0..).for_each(|(disk, position)| slots[*disk].push((number, position)));
            }
            while self.move_chain(&slots, Load::has_too_many, Load::is_below_share)
                || self.move_chain(&slots, Load::is_above_share, Load::has_too_few)
            {}
        }
    }

    /// Gives slots back to disks that still have their pieces, such as a disk that was out.
    fn return_to_leavers(&mut self) {
        for number in self.shuffled() {
            if self.rows[number].leaving.is_empty() {
                continue;
            }
            let found = self.donors(number).into_iter().find_map(|(position, from)| {
                let draft = self.may_move(number, position).then(|| self.draft(number, Some(position)))?;
                let helps = |to: &Load| to.has_too_few() || to.is_below_share() && self.loads.of(from).has_too_many();
                let mut holders = self.former_holders(number, position);
                Some((position, holders.find(|to| helps(self.loads.of(*to)) && self.spread.admits(&draft, *to))?))
            });
            if let Some((position, disk)) = found {
                self.assign(number, position, disk);
            }
        }
    }

    /// Returns the positions and disks of a row that are above their share, the fullest first.
    fn donors(&self, number: usize) -> Vec<(usize, usize)> {
        let slots = self.members[number].iter().enumerate().filter_map(|(position, disk)| Some((position, (*disk)?)));
        let mut donors: Vec<_> = slots.filter(|(_, disk)| self.loads.of(*disk).is_above_share()).collect();
        donors.sort_by_key(|(_, disk)| Reverse(self.loads.rank(*disk)));
        donors
    }

    fn is_idle(&self, number: usize) -> bool {
        self.rows[number].slots.iter().all(|slot| !slot.filling) && self.may_add_leaver(number)
    }

    fn direct_move(&self, number: usize, corrects_both: bool, evens_duties: bool) -> Option<(usize, usize)> {
        if !self.is_idle(number) {
            return None;
        }
        self.donors(number).into_iter().find_map(|(position, from)| {
            let has_too_many = self.loads.of(from).has_too_many();
            if corrects_both && !has_too_many || evens_duties && self.loads.duty_surplus(from, position) < 0 {
                return None;
            }
            let draft = self.draft(number, Some(position));
            let mut receivers = self.loads.receivers(corrects_both || !has_too_many);
            let to = receivers
                .find(|to| self.spread.admits(&draft, *to) && !self.is_leaving_other_slot(number, position, *to))?;
            (!evens_duties || self.loads.duty_surplus(to, position) <= 0).then_some((position, to))
        })
    }

    /// Makes the shortest chain of moves, each in another row, from a disk that `gives` to one that `takes`. The disks
    /// between them keep their number of slots. Returns whether there is such a chain.
    fn move_chain(
        &mut self,
        slots: &[Vec<(usize, usize)>],
        gives: fn(&Load) -> bool,
        takes: fn(&Load) -> bool,
    ) -> bool {
        let (queue, mut unreached): (Vec<usize>, Vec<usize>) =
            (0..slots.len()).partition(|disk| gives(self.loads.of(*disk)));
        if !unreached.iter().any(|disk| takes(self.loads.of(*disk))) {
            return false;
        }
        let mut queue = VecDeque::from(queue);
        let mut links: Vec<Option<Link>> = vec![None; slots.len()];
        while let Some(from) = queue.pop_front() {
            for (number, position) in slots[from].iter().copied() {
                let mut chain = std::iter::successors(links[from], |link| links[link.from]);
                if !self.is_idle(number) || chain.any(|link| link.number == number) {
                    continue;
                }
                let draft = self.draft(number, Some(position));
                let reached: Vec<usize>;
                (reached, unreached) = unreached.into_iter().partition(|disk| self.spread.admits(&draft, *disk));
                reached.iter().for_each(|disk| links[*disk] = Some(Link { number, position, from }));
                if let Some(mut to) = reached.iter().copied().find(|disk| takes(self.loads.of(*disk))) {
                    while let Some(link) = links[to] {
                        self.assign(link.number, link.position, to);
                        to = link.from;
                    }
                    return true;
                }
                queue.extend(reached);
            }
        }
        false
    }
}
