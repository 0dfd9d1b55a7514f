//! Exports the contents and event queues of the metadata groups that this process leads.

use std::collections::HashMap;
use std::fmt::Display;
use std::sync::Arc;

use cairn_storage_api::client::ServiceError;
use cairn_storage_api::meta::queries;
use cairn_storage_base::scrape::GaugeCollector;
use cairn_storage_base::types::GroupId;

use crate::MaintenanceNode;

#[derive(Default)]
pub(crate) struct GroupGauges {
    collectors: HashMap<GroupId, GaugeCollector>,
    /// The last seen count of lost events, per group and target.
    lost_events: HashMap<(GroupId, String), u64>,
}

impl GroupGauges {
    /// Reads the group's statistics, and exports them while this process leads it. Logs an error if an event queue has
    /// dropped more undelivered events.
    pub(crate) async fn refresh(
        &mut self,
        node: &Arc<dyn MaintenanceNode>,
        group: GroupId,
    ) -> Result<(), ServiceError> {
        let statistics = node.client().read(group, queries::Statistics {}).await?;
        let queues = node.client().read(group, queries::EventQueues {}).await?;
        for (target, queue) in &queues {
            let previous = self.lost_events.insert((group, target.clone()), queue.lost);
            // Losses from before this process's first poll were logged at the time.
            if previous.is_some_and(|previous| queue.lost > previous) {
                tracing::error!(%group, target, lost = queue.lost, "events were dropped, because their queue was full or the target refused them");
            }
        }
        let node = node.clone();
        let collector = GaugeCollector::register(move |gauges| {
            // Leadership can move long before the next refresh, and a sum must not count a group twice.
            if !node.leads(group) {
                return;
            }
            for (name, value) in [
                ("cairn_buckets", statistics.buckets),
                ("cairn_objects", statistics.objects),
                ("cairn_object_bytes", statistics.object_bytes),
                ("cairn_open_uploads", statistics.open_uploads),
                ("cairn_manifests", statistics.manifests),
                ("cairn_garbage_manifests", statistics.garbage_manifests),
                ("cairn_repair_queue", statistics.queued_repairs),
            ] {
                gauges.set_gauge(name, &[("group", &group)], value as f64);
            }
            for (target, queue) in &queues {
                let labels: [(&str, &dyn Display); 2] = [("group", &group), ("target", target)];
                gauges.set_gauge("cairn_events_waiting", &labels, queue.waiting_count() as f64);
                gauges.set_gauge("cairn_events_lost", &labels, queue.lost as f64);
            }
        });
        self.collectors.insert(group, collector);
        Ok(())
    }

    /// Discards the statistics of a group that another process leads, so that they do not return with the leadership.
    pub(crate) fn remove(&mut self, group: GroupId) {
        self.collectors.remove(&group);
    }
}
