//! Adopting the cluster map, fetching a newer one, and serving its changes to other processes.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_storage_api::client::{ClusterDisks, MetaService, ServiceError};
use cairn_storage_api::cluster::heartbeat_plan;
use cairn_storage_api::meta::{Query, QueryResponse};
use cairn_storage_base::types::{ClusterLevel, ClusterMap, Epoch, ROOT_GROUP};
use cairn_storage_net::cluster::{MapHistory, SingleFlight};
use cairn_storage_net::wire::map_delta::{MapFreshness, MapRequest, MapUpdate, differ_only_in_rows};
use cairn_storage_raft::LocalReplicas;
use parking_lot::Mutex;

use super::NodeState;

/// The minimum time between two requests for the newest cluster map.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_millis(50);
/// How long a caller waits for the newest cluster map.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);

/// The state for exchanging cluster maps with other processes.
pub struct MapExchange {
    history: Mutex<MapHistory>,
    /// The highest epoch that a heartbeat has announced since the last fetch, and the address of its sender.
    announced: Mutex<Option<(Epoch, String)>>,
    refreshes: SingleFlight,
    root_reads: SingleFlight,
}

impl MapExchange {
    pub fn new(map: Arc<ClusterMap>) -> Self {
        Self {
            history: Mutex::new(MapHistory::new(map)),
            announced: Mutex::default(),
            refreshes: SingleFlight::new(MIN_REFRESH_INTERVAL),
            root_reads: SingleFlight::new(MIN_REFRESH_INTERVAL),
        }
    }
}

/// Passes each Raft group's voters to `replicas`, which needs them to reach groups that have no local replica.
pub fn pass_voters_to_replicas(replicas: &LocalReplicas, map: &ClusterMap) {
    for group in &map.groups {
        replicas.set_members_to_contact(group.id, group.replicas.clone());
    }
}

impl NodeState {
    /// Adopts a cluster map, unless a newer one is already known.
    pub fn adopt_map_if_newer(&self, map: ClusterMap) {
        let mut current = self.map.write();
        if !map.supersedes(&current) {
            return;
        }
        if map.generation != current.generation {
            tracing::warn!(from = %current.epoch, to = %map.epoch, "the cluster was recovered; switching to the recovered map");
            self.rpc.set_cluster_stamp(&map);
        }
        // Rows change several times a second while data moves.
        let only_rows = map.layout.uses_ranges() && differ_only_in_rows(&current, &map);
        if only_rows {
            tracing::debug!(epoch = %map.epoch, "adopted new placement tables");
        } else {
            if map.epoch == Epoch(1) {
                tracing::debug!(disks = map.disks.len(), "adopted the first cluster map");
            } else {
                tracing::info!(epoch = %map.epoch, disks = map.disks.len(), "adopted a new cluster map");
            }
            pass_voters_to_replicas(&self.replicas, &map);
        }
        let should_announce = !only_rows || heartbeat_plan::is_full_mesh(&map, self.level());
        let epoch = map.epoch;
        let moves_chunks = !map.has_same_placement(&current);
        *current = Arc::new(map);
        self.resources.set_map(current.clone());
        self.map_exchange.history.lock().push(current.clone());
        // Increment before the new map is visible; otherwise chunks checked under the old map would appear correctly
        // placed under the new one.
        if moves_chunks {
            self.cluster_change_count.fetch_add(1, Ordering::AcqRel);
        }
        drop(current);
        self.epoch.send_replace(epoch);
        if should_announce {
            self.heartbeat_due.notify_one();
        }
    }

    /// Replaces the cluster map with an older one, as if this node had not received the newest.
    #[cfg(test)]
    pub fn revert_map_to(&self, map: ClusterMap) {
        let mut current = self.map.write();
        *current = Arc::new(map);
        *self.map_exchange.history.lock() = MapHistory::new(current.clone());
    }

    /// Whether the cluster level allows maps to be transferred as their changes.
    pub fn supports_map_deltas(&self) -> bool {
        self.level() >= ClusterLevel::V3
    }

    /// Records that the node at `address` has the map of `epoch`, and starts a fetch if that map is newer.
    pub(super) fn request_map_fetch_if_newer(&self, epoch: Epoch, address: &str) {
        if epoch > self.map().epoch {
            let mut announced = self.map_exchange.announced.lock();
            if announced.as_ref().is_none_or(|(highest, _)| epoch > *highest) {
                *announced = Some((epoch, address.to_owned()));
            }
            self.map_refresh_due.notify_one();
        }
    }

    /// Fetches the newest map that a heartbeat has announced from the node that announced it. Returns whether there was
    /// such a map and this node now has it.
    pub async fn fetch_and_adopt_announced_map(&self) -> bool {
        let Some((epoch, address)) = self.map_exchange.announced.lock().take() else { return false };
        if epoch > self.map().epoch {
            let _ =
                tokio::time::timeout(REFRESH_TIMEOUT, self.fetch_and_adopt_map(&address, MapFreshness::Cached)).await;
        }
        epoch <= self.map().epoch
    }

    async fn fetch_and_adopt_map(&self, address: &str, freshness: MapFreshness) -> bool {
        let known_map = self.map();
        let fetched = match self.supports_map_deltas() {
            true => self.rpc.fetch_newer_map_or_keep_known(address, &known_map, freshness).await,
            false => self.rpc.fetch_view(address).await.map(|view| view.map),
        };
        match fetched {
            Ok(map) if map.cluster == self.cluster && map.generation == known_map.generation => {
                if map.epoch > known_map.epoch {
                    self.adopt_map_if_newer(Arc::unwrap_or_clone(map));
                }
                true
            }
            Ok(_) => false,
            Err(error) => {
                tracing::debug!(%address, %error, "failed to fetch the cluster map from another node");
                false
            }
        }
    }

    /// Adopts a map at least as new as the one that the root group had committed when this was called. Returns whether
    /// that succeeded.
    pub async fn fetch_and_adopt_committed_map(&self) -> bool {
        let fetch = async {
            // The leader's node sends only the changes; the root group would send the whole map.
            let leader = self.replicas.leader(ROOT_GROUP).or_else(|| self.peers.lock().reported_leader(ROOT_GROUP));
            let address = leader.and_then(|(_, disk)| self.rpc.disk_address_unless_avoided(disk));
            if let Some(address) = address.filter(|_| self.supports_map_deltas())
                && self.fetch_and_adopt_map(&address, MapFreshness::Committed).await
            {
                return true;
            }
            self.read_and_adopt_root_map().await
        };
        self.map_exchange.refreshes.run_or_share_later_run(REFRESH_TIMEOUT, fetch).await
    }

    async fn read_and_adopt_root_map(&self) -> bool {
        let read = async {
            match self.replicas.query(ROOT_GROUP, Query::Map).await {
                Ok(QueryResponse::Map(Some(map))) if map.cluster == self.cluster => {
                    let generation = map.generation.clone();
                    self.adopt_map_if_newer(*map);
                    self.map().generation == generation
                }
                _ => false,
            }
        };
        self.map_exchange.root_reads.run_or_share_later_run(REFRESH_TIMEOUT, read).await
    }

    /// Serves another process's request for the cluster map.
    pub(super) async fn serve_map_update(&self, request: MapRequest) -> Result<MapUpdate, ServiceError> {
        match request.freshness {
            MapFreshness::Cached => {}
            MapFreshness::Refreshed => _ = self.fetch_and_adopt_committed_map().await,
            MapFreshness::Committed if self.read_and_adopt_root_map().await => {}
            MapFreshness::Committed => return Err(ServiceError::Unavailable),
        }
        Ok(self.map_exchange.history.lock().update_since(request.known))
    }
}
