//! Exports a metadata group's replication backlog as gauges. They are summed by target, because users choose the number
//! of buckets.

use std::collections::BTreeMap;

use cairn_gateway_core::replication::ReplicationTargets;
use cairn_storage_api::meta::replication::ReplicationBacklog;
use cairn_storage_base::types::{GroupId, now_ms};

pub(crate) struct BacklogGauges {
    group: GroupId,
    /// The targets that have been exported. One whose backlog has disappeared is set to zero.
    targets: Vec<String>,
}

/// The sums over one target's backlogs, and their longest lag.
#[derive(Default)]
struct BacklogTotals {
    entries: u64,
    bytes: u64,
    failed: u64,
    lag_ms: u64,
}

impl BacklogGauges {
    pub(crate) fn new(group: GroupId, targets: &ReplicationTargets) -> Self {
        Self { group, targets: targets.all().iter().map(|target| target.name.clone()).collect() }
    }

    pub(crate) fn export_backlogs(&mut self, backlogs: &[ReplicationBacklog]) {
        let mut sums: BTreeMap<String, BacklogTotals> =
            self.targets.drain(..).map(|target| (target, BacklogTotals::default())).collect();
        for backlog in backlogs {
            let BacklogTotals { entries, bytes, failed, lag_ms } =
                sums.entry(backlog.destination.target.clone()).or_default();
            *entries = entries.saturating_add(backlog.entries);
            *bytes = bytes.saturating_add(backlog.bytes);
            *failed = failed.saturating_add(backlog.failed);
            *lag_ms = backlog.oldest_ms.map_or(0, |oldest| now_ms().saturating_sub(oldest)).max(*lag_ms);
        }
        for (target, BacklogTotals { entries, bytes, failed, lag_ms }) in sums {
            let labels = [("group", self.group.0.to_string()), ("target", target.clone())];
            metrics::gauge!("cairn_replication_backlog_entries", &labels).set(entries as f64);
            metrics::gauge!("cairn_replication_backlog_bytes", &labels).set(bytes as f64);
            metrics::gauge!("cairn_replication_failed_entries", &labels).set(failed as f64);
            metrics::gauge!("cairn_replication_lag_seconds", &labels).set(lag_ms as f64 / 1000.0);
            self.targets.push(target);
        }
    }
}
