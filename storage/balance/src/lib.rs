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

pub use layout::{initial, match_copies_to_parity, moved_by_ranges, plan, with_ranges, with_redundancy};
pub use progress::{disks_with_work, refill_returned, step_interval};
pub use scheme::{Refusal, check_scheme};

#[cfg(test)]
mod tests;
