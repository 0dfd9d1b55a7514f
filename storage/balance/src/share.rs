//! Computes each disk's feasible share: the fraction of rows in which it should have a slot.
//!
//! Shares are proportional to weights, except that a disk has at most one slot in a row, and that each node and rack
//! stays within the bounds of the spread. The other disks make up the difference, again by weight.

use crate::spread::{SlotBounds, SpreadRule};

/// The share of a disk that has a slot in every row.
pub const WHOLE_SHARE: u64 = 1 << 24;
/// The number of fractional bits in a rate, which is a share for each unit of weight.
const RATE_BITS: u32 = 32;

/// Returns the share of each disk of the topology, in units of 1/[`WHOLE_SHARE`].
pub fn feasible_disk_shares(spread: &SpreadRule) -> Vec<u64> {
    let topology = spread.topology;
    let disk_share = |disk: usize, rate: u64| {
        ((u128::from(rate) * u128::from(topology.disks[disk].weight)) >> RATE_BITS).min(WHOLE_SHARE.into()) as u64
    };
    let node_share = |node: usize, rate| topology.nodes[node].iter().map(|disk| disk_share(*disk, rate)).sum::<u64>();
    let rack_share = |rack: usize, rate| {
        topology.racks[rack]
            .iter()
            .map(|node| clamp_share(node_share(*node, rate), spread.node_bounds[*node]))
            .sum::<u64>()
    };
    let total_share = |rate| {
        spread.rack_bounds.iter().zip(0..).map(|(bounds, rack)| clamp_share(rack_share(rack, rate), *bounds)).sum()
    };

    let mut shares = vec![0; topology.disks.len()];
    let rate = lowest_rate_reaching(total_share, spread.width as u64 * WHOLE_SHARE);
    for (rack, nodes) in topology.racks.iter().enumerate() {
        let rate = rate_within_bounds(|rate| rack_share(rack, rate), rate, spread.rack_bounds[rack]);
        for node in nodes {
            let rate = rate_within_bounds(|rate| node_share(*node, rate), rate, spread.node_bounds[*node]);
            topology.nodes[*node].iter().for_each(|disk| shares[*disk] = disk_share(*disk, rate));
        }
    }
    shares
}

fn clamp_share(share: u64, bounds: SlotBounds) -> u64 {
    share.clamp(bounds.min as u64 * WHOLE_SHARE, bounds.max as u64 * WHOLE_SHARE)
}

/// Returns `rate`, or the rate at which `share` meets the bound that it would otherwise break.
fn rate_within_bounds(share: impl Fn(u64) -> u64, rate: u64, bounds: SlotBounds) -> u64 {
    let unclamped = share(rate);
    let target = clamp_share(unclamped, bounds);
    if target == unclamped { rate } else { lowest_rate_reaching(share, target) }
}

/// Returns the lowest rate at which `share`, which never falls, reaches `target`.
fn lowest_rate_reaching(share: impl Fn(u64) -> u64, target: u64) -> u64 {
    let mut low = 0;
    let mut high = WHOLE_SHARE << RATE_BITS;
    while low < high {
        let middle = low.midpoint(high);
        if share(middle) >= target { high = middle } else { low = middle + 1 }
    }
    low
}
