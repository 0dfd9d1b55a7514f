//! The root group's leader's knowledge of how the cluster's disks use their space.

use std::time::Duration;

use cairn_storage_api::client::ClusterDisks;
use cairn_storage_api::cluster::space::{DiskSpace, SpaceByDisk};
use cairn_storage_api::status::ClusterOverview;
use tokio::time::Instant;

use crate::node::state::NodeState;

/// How long fetched figures are used, for each started [`NODES_PER_TTL`] nodes.
const CACHE_TTL: Duration = Duration::from_secs(2);
const NODES_PER_TTL: usize = 20;
/// How often the figures are fetched in any case, because only they show a snapshot that does not fit.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Caches the figures of the nodes' reports. Heartbeats have only each disk's capacity and free space.
#[derive(Default)]
pub struct ClusterSpaceCache {
    fetched: Option<FetchedSpace>,
    last_check: Option<Instant>,
}

struct FetchedSpace {
    at: Instant,
    spaces: SpaceByDisk,
}

impl ClusterSpaceCache {
    /// Whether the heartbeats show that space may decide where data goes.
    pub fn is_tight(state: &NodeState, overview: &ClusterOverview) -> bool {
        let mut disks = overview.nodes.iter().filter(|node| node.up).flat_map(|node| &node.disks);
        !overview.map.layout.shares.is_empty()
            || disks.any(|disk| {
                let reserve = state.resources.reserve.bytes_for_capacity(disk.capacity);
                disk.up
                    && DiskSpace { capacity: disk.capacity, free: disk.free, reserve, ..DiskSpace::default() }
                        .is_nearly_full()
            })
    }

    /// Whether a replica is known to have no space for a snapshot, or it is time to look for one.
    pub fn claim_due_space_check(&mut self) -> bool {
        let is_due = self.last_check.get_or_insert_with(Instant::now).elapsed() >= CHECK_INTERVAL;
        if is_due {
            self.last_check = None;
        }
        is_due || self.fetched.as_ref().is_some_and(|fetched| fetched.spaces.has_refused_snapshots())
    }

    pub async fn get_or_fetch(&mut self, state: &NodeState, overview: &ClusterOverview) -> &SpaceByDisk {
        let lifetime = CACHE_TTL * overview.nodes.len().div_ceil(NODES_PER_TTL).min(30) as u32;
        let fetched = match self.fetched.take().filter(|fetched| fetched.at.elapsed() < lifetime) {
            Some(fresh) => fresh,
            None => FetchedSpace { at: Instant::now(), spaces: SpaceByDisk::new(overview, &state.reports().await) },
        };
        &self.fetched.insert(fetched).spaces
    }
}
