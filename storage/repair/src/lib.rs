//! Background maintenance: restores missing chunk copies, collects garbage, and finishes operations that a crash
//! interrupted between two Raft groups. The decisions are pure functions in `plan`; the other modules do the I/O.
//!
//! No client request depends on these tasks. Their concurrency is bounded, and those that move data get only a share of
//! a disk that clients use; see [`cairn_storage_base::disk_share`].

pub mod buckets;
mod collect;
mod deprecated;
mod early;
mod expire;
#[cfg(test)]
mod fake;
mod group_gauges;
#[cfg(test)]
mod hard_disk_test;
mod heal;
mod hints;
mod limiter;
mod node;
mod options;
mod plan;
mod pressure;
mod progress;
mod ranges;
mod rebuild;
mod scan;
mod scrub;
mod scrub_schedule;
#[cfg(test)]
#[allow(dead_code, reason = "these tests use only part of the simulated disk")]
#[path = "../../chunk/src/sim.rs"]
mod sim;
mod step_size;
mod sweep;
mod transfer_budget;

use std::sync::Arc;

use cairn_storage_base::runtime;
use cairn_storage_base::supervisor::tasks;
use tokio_util::sync::CancellationToken;

pub use early::run_early_sweep;
pub use limiter::RepairLimiter;
pub use node::MaintenanceNode;
pub use options::RepairOptions;
pub use pressure::refresh_pressure_and_get_grace;
pub use progress::ScanProgress;
pub use ranges::{RangeDisk, RangeProgress, maintain_ranges, queue_all_incomplete_chunks};
pub use scan::run_disk_scans;
pub use scrub::{DiskScrubber, scrub_disk_until_cancelled};

/// Starts the per-node tasks. The per-disk tasks are [`scrub_disk_until_cancelled`], [`run_early_sweep`], and [`maintain_ranges`] or, under
/// rendezvous hashing, [`run_disk_scans`].
pub fn start_maintenance(node: &Arc<dyn MaintenanceNode>, options: &RepairOptions, shutdown: &CancellationToken) {
    let state = || (node.clone(), options.clone());
    for task in [
        tasks::SPACE_PRESSURE.run(node.clone(), pressure::track_space_pressure),
        tasks::GARBAGE_COLLECTION.run(node.clone(), collect::run_garbage_collection),
        tasks::BUCKET_CLEANUP.run(state(), |(node, options)| buckets::run_bucket_cleanup(node, options)),
        tasks::LIFECYCLE.run(state(), |(node, options)| expire::run_lifecycle(node, options)),
        tasks::REPAIR.run(state(), |(node, options)| heal::run_repair_queues(node, options)),
    ] {
        runtime::spawn(shutdown.clone().run_until_cancelled_owned(task));
    }
}
