//! The gauges of a node's replicas, groups and disks, which are computed at each scrape.

use std::fmt::Display;
use std::sync::Arc;

use cairn_storage_api::client::Disks;
use cairn_storage_base::scrape::{Collector, Scrape};
use cairn_storage_base::types::DiskState;

use super::inner::Inner;

/// Exports the node's gauges until the result or the node is dropped.
pub fn register(inner: &Arc<Inner>) -> Collector {
    let inner = Arc::downgrade(inner);
    Collector::register(move |scrape| {
        let Some(inner) = inner.upgrade() else { return };
        collect_replicas(&inner, scrape);
        collect_disks(&inner, scrape);
        // A leader without followers still leads, so the replicas' gauges cannot show that a majority is lost.
        for (group, is_ready) in inner.ready() {
            scrape.gauge("cairn_group_available", &[("group", &group)], u8::from(is_ready).into());
        }
    })
}

fn collect_replicas(inner: &Inner, scrape: &mut Scrape) {
    for status in inner.replicas.local_replicas() {
        let labels: [(&str, &dyn Display); 3] =
            [("group", &status.group), ("replica", &status.replica), ("disk", &status.disk)];
        for (name, value) in [
            ("cairn_raft_log_bytes", status.log_bytes),
            ("cairn_raft_term", status.term),
            ("cairn_raft_leads", status.leads.into()),
            ("cairn_raft_committed_index", status.committed_index.unwrap_or(0)),
            ("cairn_raft_applied_index", status.applied_index.unwrap_or(0)),
        ] {
            scrape.gauge(name, &labels, value as f64);
        }
    }
}

fn collect_disks(inner: &Inner, scrape: &mut Scrape) {
    let read_only: Vec<_> = inner.read_only.read().keys().copied().collect();
    let open = inner.local_disks().into_iter().map(|disk| (disk.id(), disk.is_full()));
    for (disk, is_full) in open.chain(read_only.into_iter().map(|disk| (disk, true))) {
        scrape.gauge("cairn_disk_full", &[("disk", &disk)], u8::from(is_full).into());
    }
    for disk in &inner.map().disks {
        let is_elsewhere = disk.node != inner.node && !inner.is_local(disk.id);
        if disk.state == DiskState::Removed || is_elsewhere {
            scrape.omit_disk(disk.id);
        }
    }
}
