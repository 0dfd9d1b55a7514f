//! Background maintenance: restores missing chunk copies, collects garbage, and finishes operations that a crash
//! interrupted between two Raft groups. The decisions are pure functions in `plan`; the other modules do the I/O.
//!
//! No client request depends on these tasks. Their concurrency is bounded, and those that move data get only a share of
//! a disk that clients use; see [`cairn_storage_base::disk_share`].

pub mod buckets;
mod collect;
mod early;
mod expire;
#[cfg(test)]
mod fake;
mod group_gauges;
#[cfg(test)]
mod hard_disk_test;
mod heal;
mod hints;
mod options;
mod pace;
mod plan;
mod pressure;
mod progress;
mod ranges;
mod rebuild;
mod scrub;
mod scrub_schedule;
#[cfg(test)]
#[allow(dead_code, reason = "these tests use only part of the simulated disk")]
#[path = "../../chunk/src/sim.rs"]
mod sim;
mod step_size;
mod sweep;
mod walk;
mod window;
mod world;

use std::sync::Arc;

use cairn_storage_base::supervisor::tasks;
use tokio_util::sync::CancellationToken;

pub use early::sweep_early;
pub use options::RepairOptions;
pub use pace::Pace;
pub use pressure::fetch_grace;
pub use progress::WalkProgress;
pub use ranges::{RangeDisk, RangeProgress, audit_all_references, maintain_ranges};
pub use scrub::{Scrub, scrub_disk};
pub use walk::walk_disk;
pub use world::World;

/// Starts the per-node tasks. The per-disk tasks are [`scrub_disk`], [`sweep_early`], and [`maintain_ranges`] or, under
/// rendezvous hashing, [`walk_disk`].
pub fn start(world: &Arc<dyn World>, options: &RepairOptions, stop: &CancellationToken) {
    let state = || (world.clone(), options.clone());
    for task in [
        tasks::SPACE_PRESSURE.run(world.clone(), pressure::run),
        tasks::GARBAGE_COLLECTION.run(world.clone(), collect::run),
        tasks::BUCKET_CLEANUP.run(state(), |(world, options)| buckets::run(world, options)),
        tasks::LIFECYCLE.run(state(), |(world, options)| expire::run(world, options)),
        tasks::REPAIR.run(state(), |(world, options)| heal::run(world, options)),
    ] {
        tokio::spawn(stop.clone().run_until_cancelled_owned(task));
    }
}
