//! Computes each disk's feasible share: the fraction of rows in which it should have a slot.
//!
//! Shares are proportional to weights, except that a disk has at most one slot in a row, and that each node and rack
//! stays within the bounds of the spread. The other disks make up the difference, again by weight.

use crate::spread::{Bounds, Spread};

/// The share of a disk that has a slot in every row.
pub const WHOLE: u64 = 1 << 24;
/// The number of fractional bits in a rate, which is a share for each unit of weight.
const RATE_BITS: u32 = 32;

/// Returns the share of each disk of the topology, in units of 1/[`WHOLE`].
pub fn shares(spread: &Spread) -> Vec<u64> {
    let topology = spread.topology;
    let of_disk = |disk: usize, rate: u64| {
        ((u128::from(rate) * u128::from(topology.disks[disk].weight)) >> RATE_BITS).min(WHOLE.into()) as u64
    };
    let of_node = |node: usize, rate| topology.nodes[node].iter().map(|disk| of_disk(*disk, rate)).sum::<u64>();
    let of_rack = |rack: usize, rate| {
        topology.racks[rack].iter().map(|node| bounded(of_node(*node, rate), spread.nodes[*node])).sum::<u64>()
    };
    let of_all = |rate| spread.racks.iter().zip(0..).map(|(bounds, rack)| bounded(of_rack(rack, rate), *bounds)).sum();

    let mut shares = vec![0; topology.disks.len()];
    let rate = lowest_rate(of_all, spread.width as u64 * WHOLE);
    for (rack, nodes) in topology.racks.iter().enumerate() {
        let rate = rate_within(|rate| of_rack(rack, rate), rate, spread.racks[rack]);
        for node in nodes {
            let rate = rate_within(|rate| of_node(*node, rate), rate, spread.nodes[*node]);
            topology.nodes[*node].iter().for_each(|disk| shares[*disk] = of_disk(*disk, rate));
        }
    }
    shares
}

fn bounded(share: u64, bounds: Bounds) -> u64 {
    share.clamp(bounds.min as u64 * WHOLE, bounds.max as u64 * WHOLE)
}

/// Returns `rate`, or the rate at which `share` meets the bound that it would otherwise break.
fn rate_within(share: impl Fn(u64) -> u64, rate: u64, bounds: Bounds) -> u64 {
    let free = share(rate);
    let wanted = bounded(free, bounds);
    if wanted == free { rate } else { lowest_rate(share, wanted) }
}

/// Returns the lowest rate at which `share`, which never falls, reaches `wanted`.
fn lowest_rate(share: impl Fn(u64) -> u64, wanted: u64) -> u64 {
    let (mut low, mut high) = (0, WHOLE << RATE_BITS);
    while low < high {
        let middle = low.midpoint(high);
        if share(middle) >= wanted { high = middle } else { low = middle + 1 }
    }
    low
}
