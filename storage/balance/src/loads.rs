//! Counts each disk's slots in one table, and ranks the disks by how much of their share they have.

use std::collections::BTreeSet;

use crate::share::{self, WHOLE_SHARE};
use crate::spread::SpreadRule;
use crate::topology::TopologyDisk;

/// Orders disks from the emptiest to the fullest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct FullnessRank {
    fullness: u64,
    /// A pseudo-random number that changes with every slot, so that equal disks meet in ever new combinations and a
    /// lost disk has many partners.
    tie_breaker: u64,
    disk: usize,
}

/// The slots of one disk.
pub struct DiskLoad {
    /// The disk's share of the slots, in units of 1/[`WHOLE_SHARE`] slot.
    target_share: u64,
    /// The fewest and the most slots that cause no move. They are at least `target_share` rounded down and up, so a move from
    /// above a target to below another never pushes a disk out of its range, and nothing moves back.
    min_slots: u64,
    max_slots: u64,
    seed: u64,
    slots: u64,
    /// The slots by their duty: the first of a row, other data shards, and the rest.
    slots_by_duty: [u64; 3],
}

impl DiskLoad {
    pub fn is_above_share(&self) -> bool {
        self.slots * WHOLE_SHARE > self.target_share
    }

    pub fn is_below_share(&self) -> bool {
        self.slots * WHOLE_SHARE < self.target_share
    }

    pub fn is_overloaded(&self) -> bool {
        self.slots > self.max_slots
    }

    pub fn is_underloaded(&self) -> bool {
        self.slots < self.min_slots
    }
}

/// The loads of all disks that accept chunks.
pub struct TableLoads {
    disks: Vec<DiskLoad>,
    width: usize,
    /// How many slots at the start of a row serve the reads of a healthy cluster.
    read_slots: usize,
    ranking: BTreeSet<FullnessRank>,
    below_share: BTreeSet<FullnessRank>,
    underloaded: BTreeSet<FullnessRank>,
    overloaded_count: usize,
}

impl TableLoads {
    /// Counts the slots in `rows`. A disk may be `slack_percent` off its share.
    pub fn new(spread: &SpreadRule, read_slots: usize, rows: &[Vec<Option<usize>>], slack_percent: u64) -> Self {
        let load = |(share, disk): (u64, &TopologyDisk)| {
            let target_share = share * rows.len() as u64;
            let slack = target_share * slack_percent / 100;
            DiskLoad {
                target_share,
                min_slots: (target_share / WHOLE_SHARE).min((target_share - slack).div_ceil(WHOLE_SHARE)),
                max_slots: target_share.div_ceil(WHOLE_SHARE).max((target_share + slack) / WHOLE_SHARE),
                seed: disk.id.0.iter().fold(spread.width as u64, |seed, byte| splitmix64(seed ^ u64::from(*byte))),
                slots: 0,
                slots_by_duty: [0; 3],
            }
        };
        let disks = share::feasible_disk_shares(spread).into_iter().zip(&spread.topology.disks).map(load).collect();
        let [ranking, below_share, underloaded] = Default::default();
        let mut loads =
            Self { disks, width: spread.width, read_slots, ranking, below_share, underloaded, overloaded_count: 0 };
        for (position, disk) in rows.iter().flat_map(|row| row.iter().enumerate()) {
            let Some(disk) = *disk else { continue };
            let duty = loads.duty_at(position);
            loads.disks[disk].slots += 1;
            loads.disks[disk].slots_by_duty[duty] += 1;
        }
        (0..loads.disks.len()).for_each(|disk| loads.add_to_rankings(disk));
        loads
    }

    pub fn disk_load(&self, disk: usize) -> &DiskLoad {
        &self.disks[disk]
    }

    pub fn fullness_rank(&self, disk: usize) -> FullnessRank {
        let load = &self.disks[disk];
        FullnessRank {
            fullness: ((2 * load.slots + 1) << 44) / load.target_share.max(1),
            tie_breaker: splitmix64(load.seed ^ load.slots),
            disk,
        }
    }

    /// Whether no disk has too many or too few slots.
    pub fn is_balanced(&self) -> bool {
        self.overloaded_count == 0 && self.underloaded.is_empty()
    }

    /// Returns all disks, the emptiest first.
    pub fn emptiest_first(&self) -> impl Iterator<Item = usize> + '_ {
        self.ranking.iter().map(|rank| rank.disk)
    }

    /// Returns the disks below their share, or only those with too few slots, the emptiest first.
    pub fn disks_short_of_slots(&self, only_underloaded: bool) -> impl Iterator<Item = usize> + '_ {
        let disks = if only_underloaded { &self.underloaded } else { &self.below_share };
        disks.iter().map(|rank| rank.disk)
    }

    /// Returns how far the disk's slots with the duty of `position` exceed their even part, in 1/width slots.
    pub fn duty_surplus(&self, disk: usize, position: usize) -> i64 {
        let load = &self.disks[disk];
        let duty = self.duty_at(position);
        let positions = [1, self.read_slots - 1, self.width.saturating_sub(self.read_slots)][duty];
        (load.slots_by_duty[duty] * self.width as u64) as i64 - (load.slots * positions as u64) as i64
    }

    pub fn add_slot(&mut self, disk: usize, position: usize) {
        let duty = self.duty_at(position);
        self.remove_from_rankings(disk);
        self.disks[disk].slots += 1;
        self.disks[disk].slots_by_duty[duty] += 1;
        self.add_to_rankings(disk);
    }

    pub fn remove_slot(&mut self, disk: usize, position: usize) {
        let duty = self.duty_at(position);
        self.remove_from_rankings(disk);
        self.disks[disk].slots -= 1;
        self.disks[disk].slots_by_duty[duty] -= 1;
        self.add_to_rankings(disk);
    }

    /// Records that a disk has another position in the same row.
    pub fn move_slot(&mut self, disk: usize, from: usize, to: usize) {
        let from = self.duty_at(from);
        let to = self.duty_at(to);
        self.disks[disk].slots_by_duty[from] -= 1;
        self.disks[disk].slots_by_duty[to] += 1;
    }

    fn duty_at(&self, position: usize) -> usize {
        usize::from(position > 0) + usize::from(position >= self.read_slots)
    }

    fn add_to_rankings(&mut self, disk: usize) {
        let rank = self.fullness_rank(disk);
        let load = &self.disks[disk];
        self.ranking.insert(rank);
        if load.is_below_share() {
            self.below_share.insert(rank);
        }
        if load.is_underloaded() {
            self.underloaded.insert(rank);
        }
        self.overloaded_count += usize::from(load.is_overloaded());
    }

    fn remove_from_rankings(&mut self, disk: usize) {
        let rank = self.fullness_rank(disk);
        self.ranking.remove(&rank);
        self.below_share.remove(&rank);
        self.underloaded.remove(&rank);
        self.overloaded_count -= usize::from(self.disks[disk].is_overloaded());
    }
}

/// One step of splitmix64.
fn splitmix64(seed: u64) -> u64 {
    let x = seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}
