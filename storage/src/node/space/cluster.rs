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

/// Caches the figures of the nodes' reports. Heartbeats have only each disk's capacity and free space.
#[derive(Default)]
pub struct ClusterSpace {
    fetched: Option<(Instant, Spaces)>,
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

    pub async fn get(&mut self, inner: &Inner, overview: &Overview) -> &Spaces {
        let lifetime = LIFETIME * overview.nodes.len().div_ceil(NODES_PER_LIFETIME).min(30) as u32;
        let fetched = match self.fetched.take().filter(|(at, _)| at.elapsed() < lifetime) {
            Some(fresh) => fresh,
            None => (Instant::now(), Spaces::new(overview, &inner.reports().await)),
        };
        &self.fetched.insert(fetched).1
    }
}
