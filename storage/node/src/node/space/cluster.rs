//! The root group's leader's knowledge of how the cluster's disks use their space.

use std::time::Duration;

use cairn_storage_api::client::Disks;
use cairn_storage_api::cluster::space::{DiskSpace, Spaces};
use cairn_storage_api::status::Overview;
use tokio::time::Instant;

use crate::node::inner::Inner;

/// How long fetched figures are used, for each started [`NODES_PER_LIFETIME`] nodes.
const LIFETIME: Duration = Duration::from_secs(2);
const NODES_PER_LIFETIME: usize = 20;
/// How often the figures are fetched in any case, because only they show a snapshot that does not fit.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Caches the figures of the nodes' reports. Heartbeats have only each disk's capacity and free space.
#[derive(Default)]
pub struct ClusterSpace {
    fetched: Option<(Instant, Spaces)>,
    last_check: Option<Instant>,
}

impl ClusterSpace {
    /// Whether the heartbeats show that space may decide where data goes.
    pub fn is_tight(inner: &Inner, overview: &Overview) -> bool {
        let mut disks = overview.nodes.iter().filter(|node| node.up).flat_map(|node| &node.disks);
        !overview.map.layout.shares.is_empty()
            || disks.any(|disk| {
                let reserve = inner.memory.reserve.of(disk.capacity);
                disk.up
                    && DiskSpace { capacity: disk.capacity, free: disk.free, reserve, ..DiskSpace::default() }
                        .is_nearly_full()
            })
    }

    /// Whether a replica is known to have no space for a snapshot, or it is time to look for one.
    pub fn is_check_due(&mut self) -> bool {
        let is_due = self.last_check.get_or_insert_with(Instant::now).elapsed() >= CHECK_INTERVAL;
        if is_due {
            self.last_check = None;
        }
        is_due || self.fetched.as_ref().is_some_and(|(_, spaces)| spaces.has_refused_snapshots())
    }

    pub async fn get(&mut self, inner: &Inner, overview: &Overview) -> &Spaces {
        let lifetime = LIFETIME * overview.nodes.len().div_ceil(NODES_PER_LIFETIME).min(30) as u32;
        let fetched = match self.fetched.take().filter(|(at, _)| at.elapsed() < lifetime) {
            Some(fresh) => fresh,
            None => (Instant::now(), Spaces::new(overview, &inner.reports().await)),
        };
        &self.fetched.insert(fetched).1
    }
}
