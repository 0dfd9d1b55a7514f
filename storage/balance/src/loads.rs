//! Counts each disk's slots in one table, and ranks the disks by how much of their share they have.

use std::collections::BTreeSet;

use crate::share::{self, WHOLE};
use crate::spread::Spread;
use crate::topology::Disk;

/// Orders disks from the emptiest to the fullest: fullness, a pseudo-random number, and the disk's index. The second
/// changes with every slot, so that equal disks meet in ever new combinations and a lost disk has many partners.
pub type Rank = (u64, u64, usize);

/// The slots of one disk.
pub struct Load {
    /// The disk's share of the slots, in units of 1/[`WHOLE`] slot.
    target: u64,
    /// The fewest and the most slots that cause no move. They are at least `target` rounded down and up, so a move from
    /// above a target to below another never pushes a disk out of its range, and nothing moves back.
    min: u64,
    max: u64,
    seed: u64,
    slots: u64,
    /// The slots by their duty: the first of a row, other data shards, and the rest.
    duties: [u64; 3],
}

impl Load {
    pub fn is_above_share(&self) -> bool {
        self.slots * WHOLE > self.target
    }

    pub fn is_below_share(&self) -> bool {
        self.slots * WHOLE < self.target
    }

    pub fn has_too_many(&self) -> bool {
        self.slots > self.max
    }

    pub fn has_too_few(&self) -> bool {
        self.slots < self.min
    }
}

/// The loads of all disks that accept chunks.
pub struct Loads {
    disks: Vec<Load>,
    width: usize,
    /// How many slots at the start of a row serve the reads of a healthy cluster.
    needed: usize,
    all: BTreeSet<Rank>,
    below_share: BTreeSet<Rank>,
    too_few: BTreeSet<Rank>,
    too_many: usize,
}

impl Loads {
    /// Counts the slots in `rows`. A disk may be `slack_percent` off its share.
    pub fn new(spread: &Spread, needed: usize, rows: &[Vec<Option<usize>>], slack_percent: u64) -> Self {
        let load = |(share, disk): (u64, &Disk)| {
            let target = share * rows.len() as u64;
            let slack = target * slack_percent / 100;
            Load {
                target,
                min: (target / WHOLE).min((target - slack).div_ceil(WHOLE)),
                max: target.div_ceil(WHOLE).max((target + slack) / WHOLE),
                seed: disk.id.0.iter().fold(spread.width as u64, |seed, byte| mix(seed ^ u64::from(*byte))),
                slots: 0,
                duties: [0; 3],
            }
        };
        let disks = share::shares(spread).into_iter().zip(&spread.topology.disks).map(load).collect();
        let [all, below_share, too_few] = Default::default();
        let mut loads = Self { disks, width: spread.width, needed, all, below_share, too_few, too_many: 0 };
        for (position, disk) in rows.iter().flat_map(|row| row.iter().enumerate()) {
            let Some(disk) = *disk else { continue };
            let duty = loads.duty(position);
            loads.disks[disk].slots += 1;
            loads.disks[disk].duties[duty] += 1;
        }
        (0..loads.disks.len()).for_each(|disk| loads.list(disk));
        loads
    }

    pub fn of(&self, disk: usize) -> &Load {
        &self.disks[disk]
    }

    pub fn rank(&self, disk: usize) -> Rank {
        let load = &self.disks[disk];
        (((2 * load.slots + 1) << 44) / load.target.max(1), mix(load.seed ^ load.slots), disk)
    }

    /// Whether no disk has too many or too few slots.
    pub fn is_balanced(&self) -> bool {
        self.too_many == 0 && self.too_few.is_empty()
    }

    /// Returns all disks, the emptiest first.
    pub fn emptiest(&self) -> impl Iterator<Item = usize> + '_ {
        self.all.iter().map(|rank| rank.2)
    }

    /// Returns the disks below their share, or only those with too few slots, the emptiest first.
    pub fn receivers(&self, only_too_few: bool) -> impl Iterator<Item = usize> + '_ {
        let disks = if only_too_few { &self.too_few } else { &self.below_share };
        disks.iter().map(|rank| rank.2)
    }

    /// Returns how far the disk's slots with the duty of `position` exceed their even part, in 1/width slots.
    pub fn duty_surplus(&self, disk: usize, position: usize) -> i64 {
        let (load, duty) = (&self.disks[disk], self.duty(position));
        let positions = [1, self.needed - 1, self.width.saturating_sub(self.needed)][duty];
        (load.duties[duty] * self.width as u64) as i64 - (load.slots * positions as u64) as i64
    }

    pub fn add(&mut self, disk: usize, position: usize) {
        let duty = self.duty(position);
        self.unlist(disk);
        self.disks[disk].slots += 1;
        self.disks[disk].duties[duty] += 1;
        self.list(disk);
    }

    pub fn remove(&mut self, disk: usize, position: usize) {
        let duty = self.duty(position);
        self.unlist(disk);
        self.disks[disk].slots -= 1;
        self.disks[disk].duties[duty] -= 1;
        self.list(disk);
    }

    /// Records that a disk has another position in the same row.
    pub fn shift(&mut self, disk: usize, from: usize, to: usize) {
        let (from, to) = (self.duty(from), self.duty(to));
        self.disks[disk].duties[from] -= 1;
        self.disks[disk].duties[to] += 1;
    }

    fn duty(&self, position: usize) -> usize {
        usize::from(position > 0) + usize::from(position >= self.needed)
    }

    fn list(&mut self, disk: usize) {
        let (rank, load) = (self.rank(disk), &self.disks[disk]);
        self.all.insert(rank);
        if load.is_below_share() {
            self.below_share.insert(rank);
        }
        if load.has_too_few() {
            self.too_few.insert(rank);
        }
        self.too_many += usize::from(load.has_too_many());
    }

    fn unlist(&mut self, disk: usize) {
        let rank = self.rank(disk);
        self.all.remove(&rank);
        self.below_share.remove(&rank);
        self.too_few.remove(&rank);
        self.too_many -= usize::from(self.disks[disk].has_too_many());
    }
}

/// One step of splitmix64.
fn mix(seed: u64) -> u64 {
    let x = seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}
