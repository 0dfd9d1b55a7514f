//! Tracks space pressure: while a disk is nearly full, the grace time of garbage collection is shortened. The root
//! group's leader records when pressure starts and ends, and every node polls that record. Safety does not depend on a
//! node being up to date: see `plan::gc_verdict`.

use std::sync::Arc;
use std::time::Duration;

use cairn_storage_api::client::ServiceError;
use cairn_storage_api::meta::{Command, RootCommand, queries};
use cairn_storage_base::timer;
use cairn_storage_base::types::{DiskState, GcGrace, PressureChange, ROOT_GROUP, SpacePressure};

use crate::MaintenanceNode;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Returns the time within which deleted data is freed, which is shortened while a disk is nearly full. Uses this
/// node's cached state.
pub fn cached_gc_grace(node: &dyn MaintenanceNode) -> GcGrace {
    let pressure = *node.pressure().lock();
    GcGrace::effective(&node.client().map().settings, &pressure)
}

/// Refreshes the cached space pressure (whether a disk is nearly full) from the root group, and returns the resulting
/// time within which deleted data is freed.
///
/// # Errors
/// The root group does not respond.
pub async fn refresh_pressure_and_get_grace(node: &dyn MaintenanceNode) -> Result<GcGrace, ServiceError> {
    let pressure = node.client().read(ROOT_GROUP, queries::Pressure {}).await?;
    *node.pressure().lock() = pressure;
    Ok(cached_gc_grace(node))
}

pub async fn track_space_pressure(node: Arc<dyn MaintenanceNode>) {
    loop {
        if let Err(error) = refresh_and_commit_pressure(&*node).await {
            tracing::debug!(
                %error,
                "failed to refresh space pressure (whether a disk is nearly full); keeping the last value"
            );
        }
        tokio::time::sleep(timer::until_next_tick(POLL_INTERVAL)).await;
    }
}

async fn refresh_and_commit_pressure(node: &dyn MaintenanceNode) -> Result<(), ServiceError> {
    refresh_pressure_and_get_grace(node).await?;
    let pressure = *node.pressure().lock();
    metrics::gauge!("cairn_gc_pressure").set(u8::from(pressure.active));
    if !node.leads(ROOT_GROUP) {
        return Ok(());
    }
    let overview = node.client().fetch_overview().await?;
    let takes_chunks = |disk| overview.map.disk(disk).is_some_and(|entry| entry.state == DiskState::Active);
    let active =
        (overview.nodes.iter().filter(|node_status| node_status.up).flat_map(|node_status| &node_status.disks)).any(
            |disk| {
                takes_chunks(disk.id)
                    && triggers_pressure(pressure, disk.capacity, disk.free, node.reserve(disk.capacity))
            },
        );
    if active != pressure.active {
        let change = RootCommand::ChangePressure(PressureChange::Active(active));
        drop(node.client().submit(ROOT_GROUP, Command::Root(change)).await?);
        let GcGrace(grace_ms) = refresh_pressure_and_get_grace(node).await?;
        if active {
            tracing::warn!(active, grace_ms, "a disk is nearly full; deleted data is freed sooner (gc-pressure)");
        } else {
            tracing::warn!(active, grace_ms, "deleted data is kept for the normal grace time again (gc-pressure)");
        }
    }
    Ok(())
}

/// Whether a disk starts or prolongs pressure. As in `df`, usage is a share of the space outside the reserve. Otherwise a
/// disk with a large reserve would refuse writes before it reached the threshold.
fn triggers_pressure(pressure: SpacePressure, capacity: u64, free: u64, reserve: u64) -> bool {
    capacity > 0 && pressure.is_triggered_by(capacity.saturating_sub(reserve).max(1), free.saturating_sub(reserve))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pressure_starts_before_the_reserve_is_reached() {
        let idle = SpacePressure::default();
        assert_eq!([1101, 1100].map(|free| triggers_pressure(idle, 2000, free, 1000)), [false, true]);
        let active = SpacePressure { active: true, ..idle };
        assert_eq!([1151, 1150].map(|free| triggers_pressure(active, 2000, free, 1000)), [false, true]);
        assert!(triggers_pressure(idle, 500, 500, 1000), "the reserve exceeds the disk");
        assert!(!triggers_pressure(idle, 0, 0, 1000), "the capacity is unknown");
    }
}
