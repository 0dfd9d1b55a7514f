//! Adopting the cluster map, fetching a newer one, and serving its changes to other processes.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_storage_api::client::{Disks, MetaService, ServiceError};
use cairn_storage_api::cluster::heartbeat_plan;
use cairn_storage_api::meta::{Answer, Query};
use cairn_storage_base::types::{ClusterMap, Epoch, Level, ROOT_GROUP};
use cairn_storage_net::cluster::{MapHistory, SingleFlight};
use cairn_storage_net::wire::map_delta::{Freshness, MapRequest, MapUpdate, differ_only_in_rows};
use cairn_storage_raft::Replicas;
use parking_lot::Mutex;

use super::Inner;

/// The minimum time between two requests for the newest cluster map.
const REFRESH_GAP: Duration = Duration::from_millis(50);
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
            refreshes: SingleFlight::new(REFRESH_GAP),
            root_reads: SingleFlight::new(REFRESH_GAP),
        }
    }
}

/// Passes each Raft group's voters to `replicas`, which needs them to reach groups that have no local replica.
pub fn publish_members(replicas: &Replicas, map: &ClusterMap) {
    for group in &map.groups {
        replicas.set_members(group.id, group.replicas.clone());
    }
}

impl Inner {
    /// Adopts a cluster map, unless a newer one is already known.
    pub fn set_map(&self, map: ClusterMap) {
        let mut current = self.map.write();
        if !map.supersedes(&current) {
            return;
        }
        if map.generation != current.generation {
            tracing::warn!(from = %current.epoch, to = %map.epoch, "the cluster was recovered; switching to the recovered map");
            self.remote.set_cluster(&map);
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
            publish_members(&self.replicas, &map);
        }
        let announces = !only_rows || heartbeat_plan::is_full_mesh(&map, self.level());
        let epoch = map.epoch;
        let moves = !map.places_like(&current);
        *current = Arc::new(map);
        self.memory.set_map(current.clone());
        self.maps.history.lock().push(current.clone());
        // Increment before the new map is visible; otherwise chunks checked under the old map would appear correctly
        // placed under the new one.
        if moves {
            self.generation.fetch_add(1, Ordering::AcqRel);
        }
        drop(current);
        self.epoch.send_replace(epoch);
        if announces {
            self.heartbeat_due.notify_one();
        }
    }

    /// Replaces the cluster map with an older one, as if this node had not received the newest.
    #[cfg(test)]
    pub fn revert_map_to(&self, map: ClusterMap) {
        let mut current = self.map.write();
        *current = Arc::new(map);
        *self.maps.history.lock() = MapHistory::new(current.clone());
    }

    /// Whether the cluster level allows maps to be transferred as their changes.
    pub fn exchanges_changes(&self) -> bool {
        self.level() >= Level::V3
    }

    /// Records that the node at `address` has the map of `epoch`, and starts a fetch if that map is newer.
    pub(super) fn note_epoch(&self, epoch: Epoch, address: &str) {
        if epoch > self.map().epoch {
            let mut announced = self.maps.announced.lock();
            if announced.as_ref().is_none_or(|(highest, _)| epoch > *highest) {
                *announced = Some((epoch, address.to_owned()));
            }
            self.refresh.notify_one();
        }
    }

    /// Fetches the newest map that a heartbeat has announced from the node that announced it. Returns whether there was
    /// such a map and this node now has it.
    pub async fn fetch_announced_map(&self) -> bool {
        let Some((epoch, address)) = self.maps.announced.lock().take() else { return false };
        if epoch > self.map().epoch {
            let _ = tokio::time::timeout(REFRESH_TIMEOUT, self.fetch_map(&address, Freshness::Cached)).await;
        }
        epoch <= self.map().epoch
    }

    async fn fetch_map(&self, address: &str, freshness: Freshness) -> bool {
        let known = self.map();
        let fetched = match self.exchanges_changes() {
            true => self.remote.newer_map(address, &known, freshness).await,
            false => self.remote.view(address).await.map(|view| view.map),
        };
        match fetched {
            Ok(map) if map.cluster == self.cluster && map.generation == known.generation => {
                if map.epoch > known.epoch {
                    self.set_map(Arc::unwrap_or_clone(map));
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
    pub async fn fetch_committed_map(&self) -> bool {
        let fetch = async {
            // The leader's node sends only the changes; the root group would send the whole map.
            let leader = self.replicas.leader(ROOT_GROUP).or_else(|| self.peers.lock().leader(ROOT_GROUP));
            let address = leader.and_then(|(_, disk)| self.remote.responsive_address(disk));
            if let Some(address) = address.filter(|_| self.exchanges_changes())
                && self.fetch_map(&address, Freshness::Committed).await
            {
                return true;
            }
            self.read_root_map().await
        };
        self.maps.refreshes.run(REFRESH_TIMEOUT, fetch).await
    }

    async fn read_root_map(&self) -> bool {
        let read = async {
            match self.replicas.query(ROOT_GROUP, Query::Map).await {
                Ok(Answer::Map(Some(map))) if map.cluster == self.cluster => {
                    let generation = map.generation.clone();
                    self.set_map(*map);
                    self.map().generation == generation
                }
                _ => false,
            }
        };
        self.maps.root_reads.run(REFRESH_TIMEOUT, read).await
    }

    /// Serves another process's request for the cluster map.
    pub(super) async fn map_update(&self, request: MapRequest) -> Result<MapUpdate, ServiceError> {
        match request.freshness {
            Freshness::Cached => {}
            Freshness::Refreshed => _ = self.fetch_committed_map().await,
            Freshness::Committed if self.read_root_map().await => {}
            Freshness::Committed => return Err(ServiceError::Unavailable),
        }
        Ok(self.maps.history.lock().since(request.known))
    }
}
