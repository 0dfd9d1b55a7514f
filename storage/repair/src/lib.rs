//! Background maintenance: restores missing chunk copies, collects garbage, and finishes operations that a crash
//! interrupted between two Raft groups. The decisions are pure functions in `plan`; the other modules do the I/O.
//!
//! No client request depends on these tasks, and they must not slow requests down: concurrency is bounded, and every
//! task pauses between steps.

pub mod buckets;
mod collect;
mod expire;
#[cfg(test)]
mod fake;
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
#[cfg(test)]
#[allow(dead_code, reason = "these tests use only part of the simulated disk")]
#[path = "../../chunk/src/sim.rs"]
mod sim;
mod sweep;
mod walk;
mod world;

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

pub use options::RepairOptions;
pub use pace::Pace;
pub use pressure::fetch_grace;
pub use progress::WalkProgress;
pub use ranges::{RangeDisk, RangeProgress, maintain_ranges};
pub use scrub::{Scrub, scrub_disk};
pub use walk::walk_disk;
pub use world::World;

/// Starts the per-node tasks. The per-disk tasks are [`scrub_disk`], and [`maintain_ranges`] or, under rendezvous
/// hashing, [`walk_disk`].
pub fn start(world: &Arc<dyn World>, options: &RepairOptions, stop: &CancellationToken) {
    spawn(stop, pressure::run(world.clone()));
    spawn(stop, collect::run(world.clone()));
    spawn(stop, buckets::run(world.clone(), options.clone()));
    spawn(stop, expire::run(world.clone(), options.clone()));
    spawn(stop, heal::run(world.clone(), options.clone()));
}

fn spawn(stop: &CancellationToken, work: impl Future<Output = ()> + Send + 'static) {
    let stop = stop.clone();
    tokio::spawn(async move { stop.run_until_cancelled(work).await });
}
