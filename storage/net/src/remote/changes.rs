//! The requests of cluster level 3 that transfer only changes: heartbeats, the cluster map and a gateway's view.

use std::sync::Arc;
use std::time::Duration;

use cairn_storage_base::types::{ClusterLevel, ClusterMap, DiskId};
use http::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::call::RpcBody;
use super::{HEARTBEAT_TIMEOUT, RpcClient, RpcError, VIEW_TIMEOUT};
use crate::wire::beat::DeltaHeartbeat;
use crate::wire::map_delta::{
    DiskRoutes, MapFreshness, MapRequest, MapUpdate, MessageDigest, ViewRequest, ViewUpdate, message_digest,
};
use crate::wire::{DiskLocation, RoutingView, message, path};

fn delta_mismatch_error() -> RpcError {
    RpcError::Refused("the node sent changes that do not apply to the known cluster map".to_owned())
}

/// The routes that a gateway last received, with their digest.
pub(super) struct CachedRoutes {
    digest: MessageDigest,
    routes: DiskRoutes,
}

impl RpcClient {
    /// Sends a large cluster's heartbeat to a node, and returns the node's own.
    ///
    /// # Errors
    /// See [`RpcError`].
    pub async fn send_delta_heartbeat(&self, address: &str, beat: &DeltaHeartbeat) -> Result<DeltaHeartbeat, RpcError> {
        self.post_message(address, path::BEAT, beat, HEARTBEAT_TIMEOUT).await
    }

    /// Updates one disk's address and incarnation; see [`Self::set_disk_locations`].
    pub fn set_disk_location(&self, location: &DiskLocation, is_remote: bool) {
        let mut view = self.view.write();
        view.incarnations.insert(location.disk, location.life);
        if is_remote {
            view.addresses.insert(location.disk, location.address.clone());
        } else {
            view.addresses.remove(&location.disk);
        }
    }

    /// Returns the address of the node that has a remote disk, unless that node is being avoided.
    pub fn disk_address_unless_avoided(&self, disk: DiskId) -> Option<String> {
        self.disk_address(disk).filter(|address| !self.is_avoided(address))
    }

    /// Fetches a node's cluster map as its changes from `known_map`, or whole if those do not apply. Returns `known_map` if the
    /// node has no newer map.
    ///
    /// # Errors
    /// See [`RpcError`].
    pub async fn fetch_newer_map_or_keep_known(
        &self,
        address: &str,
        known_map: &Arc<ClusterMap>,
        freshness: MapFreshness,
    ) -> Result<Arc<ClusterMap>, RpcError> {
        let mut request = MapRequest { known: Some(known_map.epoch), freshness };
        for _ in 0..2 {
            let update: MapUpdate = self.post_message(address, path::MAP_CHANGES, &request, VIEW_TIMEOUT).await?;
            if let Some(map) = update.apply(known_map) {
                return Ok(map);
            }
            request = MapRequest { known: None, freshness: MapFreshness::Cached };
        }
        Err(delta_mismatch_error())
    }

    /// Fetches a node's view for a gateway, as its changes if the cluster level allows that.
    pub(super) async fn fetch_current_view(
        &self,
        address: &str,
        freshness: MapFreshness,
    ) -> Result<RoutingView, RpcError> {
        if self.active_level() >= ClusterLevel::V3 {
            match self.fetch_view_via_changes_and_cache(address, freshness).await {
                // The whole view is available even after a recovery of the cluster.
                Err(RpcError::Typed { .. } | RpcError::Refused(_)) => {}
                result => return result,
            }
        }
        self.fetch_view(address).await
    }

    async fn fetch_view_via_changes_and_cache(
        &self,
        address: &str,
        freshness: MapFreshness,
    ) -> Result<RoutingView, RpcError> {
        let known_map = self.view.read().map.clone();
        let cached = self.routes.lock().clone();
        let map = MapRequest { known: Some(known_map.epoch), freshness };
        let request = ViewRequest { map, routes: cached.as_ref().map(|cached| cached.digest) };
        let update: ViewUpdate = self.post_message(address, path::VIEW_CHANGES, &request, VIEW_TIMEOUT).await?;
        let map = update.map.apply(&known_map).ok_or_else(delta_mismatch_error)?;
        let current = update
            .routes
            .map(|routes| Arc::new(CachedRoutes { digest: message_digest(&routes), routes }))
            .or(cached)
            .ok_or_else(delta_mismatch_error)?;
        let view = RoutingView { map, up: current.routes.up.clone(), places: current.routes.places.clone() };
        *self.routes.lock() = Some(current);
        Ok(view)
    }

    async fn post_message<Q: Serialize, A: DeserializeOwned>(
        &self,
        address: &str,
        path: &str,
        request: &Q,
        timeout: Duration,
    ) -> Result<A, RpcError> {
        let response = self.call(address, Method::POST, path, RpcBody::from_message(request)?, timeout).await?;
        response.read_message(message::MAX_RESPONSE_LEN).await
    }
}
