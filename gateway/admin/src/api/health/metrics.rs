//! Exports the health report as metrics, so that alerts and `cairn status` never disagree.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_gateway_admin_types::status::{Health, HealthReport};
use cairn_gateway_core::gateway::Gateway;
use cairn_storage_api::client::Client;
use futures::future::BoxFuture;
use metrics::{counter, gauge};

use crate::api::replication;

const FIRST_REPORT_DELAY: Duration = Duration::from_secs(2);
/// The time between two reports. It grows with the cluster, because each gateway queries every disk.
const MIN_REPORT_INTERVAL: Duration = Duration::from_secs(10);
const INTERVAL_PER_DISK: Duration = Duration::from_millis(50);

/// Updates the metrics of the health report periodically. Never returns.
#[inline(never)]
pub fn run_health_metrics_loop(gateway: Gateway, client: Client) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut problems = BTreeMap::new();
        tokio::time::sleep(FIRST_REPORT_DELAY).await;
        loop {
            let status =
                super::gather_health_report(&gateway, &client, replication::METRICS_MAX_PROBE_AGE, None).await.ok();
            publish_gauges(status.as_ref(), &mut problems);
            if let Some(status) = status {
                replication::publish_queue_gauges(&status.replication, &gateway.settings().replication);
            }
            tokio::time::sleep(MIN_REPORT_INTERVAL.max(INTERVAL_PER_DISK * client.map().disks.len() as u32)).await;
        }
    })
}

/// Sets the gauges; NaN stands for unknown. `problems` has the counts of the last call, so that they can be reset.
fn publish_gauges(status: Option<&HealthReport>, problems: &mut BTreeMap<String, u32>) {
    let or_nan = |value: Option<u64>| value.map_or(f64::NAN, |value| value as f64);
    let health = status.map_or(Health::Unavailable, |status| status.health);
    for state in Health::ALL {
        gauge!("cairn_health", "state" => state.name()).set(u8::from(state == health));
    }
    let tolerance = status.map(|status| &status.tolerance).filter(|tolerance| !tolerance.unknown);
    gauge!("cairn_tolerance", "domain" => "disks").set(or_nan(tolerance.map(|it| it.disks)));
    gauge!("cairn_tolerance", "domain" => "nodes").set(or_nan(tolerance.map(|it| it.nodes)));
    gauge!("cairn_tolerance", "domain" => "racks").set(or_nan(tolerance.map(|it| it.racks)));
    gauge!("cairn_tolerance_shortfall").set(or_nan(tolerance.map(|it| it.shortfall.is_some().into())));
    gauge!("cairn_lost_chunks").set(or_nan(status.map(|status| status.lost_chunks)));
    gauge!("cairn_unreadable_chunks").set(or_nan(status.map(|status| status.unreadable_chunks)));
    gauge!("cairn_corrupt_chunks").set(or_nan(status.map(|status| status.corrupt_chunks)));
    let backup = status.and_then(|status| status.backup).map(|backup| backup.last_completed_ms.unwrap_or(0) / 1000);
    gauge!("cairn_backup_last_success_timestamp_seconds").set(or_nan(backup));
    let deleted = status.and_then(|status| status.deleted_buckets);
    gauge!("cairn_deleted_buckets").set(or_nan(deleted.map(|deleted| deleted.buckets)));
    gauge!("cairn_deleted_bucket_bytes").set(or_nan(deleted.map(|deleted| deleted.bytes)));
    let Some(status) = status else { return };
    problems.values_mut().for_each(|count| *count = 0);
    status.problems.iter().for_each(|problem| *problems.entry(problem.kind.clone()).or_default() += 1);
    for (kind, count) in problems {
        gauge!("cairn_problems", "kind" => kind.clone()).set(*count);
    }
    for queue in &status.events {
        counter!("cairn_events_dropped_total", "target" => queue.target.clone()).absolute(queue.lost);
    }
}
