//! Installs the memory budget of a server process, watches its resident size, and exports both as metrics.
//!
//! | Part | Holds | When it is full | Override |
//! | --- | --- | --- | --- |
//! | `uploads`, `responses` | Bodies in flight | Requests wait, and get `SlowDown` after a minute | `--body-pool` |
//! | `connections` | Buffers and HTTP/2 windows | Further connections get `SlowDown` | `--connections` |
//! | `block_cache`, `write_buffers` | Metadata and chunk indexes | Evicted or flushed | `--cache` |
//! | `chunk_cache` | New and hot chunks, unless all disks are local | Evicted | `--recent-chunks` |
//! | `read_cache` | Hot small objects | Nothing is added | `--read-cache` |
//! | `raft_log`, `idle_buffers` | Recent log entries; buffers kept for reuse | Evicted | |
//! | `peer_chunks`, `queues` | Requests between nodes, commands, XML bodies, repair | Callers wait or retry | |
//!
//! Uploads borrow from the block cache and the chunk cache, unless `--body-pool` sets their limit.
//!
//! The budget is not a hard limit. Queues shrink with it but can together exceed their part, as when a disk hangs.
//! Listings, inventory reports and metadata repair have limits of their own. `scripts/soak-memory` checks a budget
//! under mixed load.

mod allocator;
mod host;
#[cfg(all(target_env = "gnu", target_pointer_width = "64"))]
mod huge_pages;
mod plan;

use std::time::Duration;

use anyhow::{Result, ensure};
use bytesize::ByteSize;
use cairn_storage::memory::{self, MemoryPart};
use cairn_storage::supervisor::tasks;
use metrics::gauge;

use self::host::HostMemory;
pub use self::plan::{DefaultMemoryBudget, MemorySettings, ProcessRoles, background_write_limit};

const MAX_DEFAULT_CONNECTIONS: usize = 16_384;

/// Intervals between samples of the resident size, below and above half of the budget.
const SLOW_SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
const FAST_SAMPLE_INTERVAL: Duration = Duration::from_millis(25);

/// Installs the budget. Must run after the metrics recorder is installed, and before any pool is created.
///
/// # Errors
/// `--memory` is too small for this process.
pub fn install_budget(settings: &MemorySettings, process: ProcessRoles) -> Result<()> {
    let host = HostMemory::detect();
    let budget = settings.plan_budget(process, host.default_budget())?;
    let total = budget.total;
    let size = ByteSize(budget.total as u64);
    match host.cgroup_limit_or_ram().filter(|available| *available < total) {
        Some(available) => tracing::warn!(
            budget = %size, available = %ByteSize(available as u64),
            "the memory budget exceeds the available memory, so the process may be killed under load; \
             add memory or lower the memory settings"
        ),
        None => tracing::debug!(budget = %size, "set the memory budget"),
    }
    gauge!("cairn_memory_budget_bytes").set(total as f64);
    for part in MemoryPart::ALL {
        gauge!("cairn_memory_limit_bytes", "part" => part.name()).set(budget.limit(part) as f64);
    }
    ensure!(budget.install(), "the memory budget is already set");
    allocator::adapt_to_budget(total);
    memory::set_disk_count(process.disks);
    if settings.body_pool.is_none() {
        memory::allow_lending_to_uploads();
    }
    tasks::MEMORY_MONITOR.spawn(total, monitor_and_resize_caches);
    Ok(())
}

/// Returns the maximum number of S3 connections under the installed budget.
pub fn max_connections(settings: &MemorySettings) -> usize {
    let affordable = memory::limit(MemoryPart::Connections) / plan::BYTES_PER_CONNECTION;
    settings.connections.unwrap_or(affordable.min(MAX_DEFAULT_CONNECTIONS))
}

async fn monitor_and_resize_caches(total: usize) {
    let used_gauges = MemoryPart::ALL.map(|part| gauge!("cairn_memory_used_bytes", "part" => part.name()));
    loop {
        let usage = memory::usage_by_part();
        used_gauges.iter().zip(usage).for_each(|(gauge, bytes)| gauge.set(bytes as f64));
        memory::resize_caches_for_uploads(usage[MemoryPart::Uploads as usize]);
        let resident = host::resident_bytes();
        if let Some(resident) = resident {
            gauge!("cairn_memory_resident_bytes").set(resident as f64);
            gauge!("cairn_memory_unaccounted_bytes").set(resident.saturating_sub(usage.iter().sum()) as f64);
            gauge!("cairn_memory_pressure").set(memory::step_pressure_and_resize_caches(resident));
        }
        tokio::time::sleep(if resident > Some(total / 2) { FAST_SAMPLE_INTERVAL } else { SLOW_SAMPLE_INTERVAL }).await;
    }
}
