//! The balancer: pure functions that create the placement tables and plan their next step.
//!
//! All results depend only on the arguments, and use no floating point, so any root leader continues where the last one
//! stopped. A function that returns the successor of a map leaves `epoch` as it is: the commit increments it.
//!
//! `spread` decides which sets of disks may form a row, `share` how many slots each disk should have, and `table` moves
//! slots until both hold.

mod layout;
mod loads;
mod progress;
mod scheme;
mod share;
mod spread;
mod table;
mod topology;

pub use layout::{
    estimate_moved_fraction, match_copies_to_parity, plan_placement_step, with_initial_tables, with_range_placement,
    with_redundancy,
};
pub use progress::{disks_with_pending_moves, placement_step_interval, refill_returned_disks};
pub use scheme::{RedundancyRefusal, check_scheme_fits};

#[cfg(test)]
mod tests;
