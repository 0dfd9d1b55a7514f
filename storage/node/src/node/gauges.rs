//! The gauges of a node's replicas, groups and disks, which are computed at each scrape.

use std::fmt::Display;
use std::sync::Arc;

use cairn_storage_api::client::ClusterDisks;
use cairn_storage_base::scrape::{GaugeCollector, ScrapedGauges};
use cairn_storage_base::types::DiskState;

use super::state::NodeState;

/// Exports the node's gauges until the result or the node is dropped.
pub fn register_collector(state: &Arc<NodeState>) -> GaugeCollector {
    let state = Arc::downgrade(state);
    GaugeCollector::register(move |scrape| {
        let Some(state) = state.upgrade() else { return };
        collect_replicas(&state, scrape);
        collect_disks(&state, scrape);
        // A leader without followers still leads, so the replicas' gauges cannot show that a majority is lost.
        for (group, is_ready) in state.group_readiness() {
            scrape.set_gauge("cairn_group_available", &[("group", &group)], u8::from(is_ready).into());
        }
    })
}

fn collect_replicas(state: &NodeState, scrape: &mut ScrapedGauges) {
    for status in state.replicas.replica_statuses() {
        let labels: [(&str, &dyn Display); 3] =
            [("group", &status.group), ("replica", &status.replica), ("disk", &status.disk)];
        for (name, value) in [
            ("cairn_raft_log_bytes", status.log_bytes),
            ("cairn_raft_term", status.term),
            ("cairn_raft_leads", status.leads.into()),
            ("cairn_raft_committed_index", status.committed_index.unwrap_or(0)),
            ("cairn_raft_applied_index", status.applied_index.unwrap_or(0)),
        ] {
            scrape.set_gauge(name, &labels, value as f64);
        }
    }
}

fn collect_disks(state: &NodeState, scrape: &mut ScrapedGauges) {
    let read_only: Vec<_> = state.read_only_disks.read().keys().copied().collect();
    let open = state.open_local_disks().into_iter().map(|disk| (disk.id(), disk.is_full()));
    for (disk, is_full) in open.chain(read_only.into_iter().map(|disk| (disk, true))) {
        scrape.set_gauge("cairn_disk_full", &[("disk", &disk)], u8::from(is_full).into());
    }
    for disk in &state.map().disks {
        let is_elsewhere = disk.node != state.node_id && !state.is_local(disk.id);
        if disk.state == DiskState::Removed || is_elsewhere {
            scrape.omit_disk(disk.id);
        }
    }
}
