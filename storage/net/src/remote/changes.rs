//! The requests of cluster level 3 that transfer only changes: heartbeats, the cluster map and a gateway's view.

use std::sync::Arc;
use std::time::Duration;

use cairn_storage_base::types::{ClusterMap, DiskId, Level};
use http::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::call::Body;
use super::{CallError, HELLO_TIMEOUT, Remote, VIEW_TIMEOUT};
use crate::wire::beat::Beat;
use crate::wire::map_delta::{Freshness, MapRequest, MapUpdate, ViewRequest, ViewUpdate, digest};
use crate::wire::{Place, View, message, path};

fn mismatch() -> CallError {
    CallError::Refused("the node sent changes that do not apply to the known cluster map".to_owned())
}

impl Remote {
    /// Sends a large cluster's heartbeat to a node, and returns the node's own.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn beat(&self, address: &str, beat: &Beat) -> Result<Beat, CallError> {
        self.exchange(address, path::BEAT, beat, HELLO_TIMEOUT).await
    }

    /// Updates one disk's address and incarnation; see [`Self::set_places`].
    pub fn set_place(&self, place: &Place, is_remote: bool) {
        let mut known = self.known.write();
        known.lives.insert(place.disk, place.life);
        if is_remote {
            known.addresses.insert(place.disk, place.address.clone());
        } else {
            known.addresses.remove(&place.disk);
        }
    }

    /// Returns the address of the node that has a remote disk, unless that node is being avoided.
    pub fn responsive_address(&self, disk: DiskId) -> Option<String> {
        self.address_of(disk).filter(|address| !self.is_avoided(address))
    }

    /// Fetches a node's cluster map as its changes from `known`, or whole if those do not apply. Returns `known` if the
    /// node has no newer map.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn newer_map(
        &self,
        address: &str,
        known: &Arc<ClusterMap>,
        freshness: Freshness,
    ) -> Result<Arc<ClusterMap>, CallError> {
        let mut request = MapRequest { known: Some(known.epoch), freshness };
        for _ in 0..2 {
            let update: MapUpdate = self.exchange(address, path::MAP_CHANGES, &request, VIEW_TIMEOUT).await?;
            if let Some(map) = update.apply(known) {
                return Ok(map);
            }
            request = MapRequest { known: None, freshness: Freshness::Cached };
        }
        Err(mismatch())
    }

    /// Fetches a node's view for a gateway, as its changes if the cluster level allows that.
    pub(super) async fn current_view(&self, address: &str, freshness: Freshness) -> Result<View, CallError> {
        if self.level() >= Level::V3 {
            match self.changed_view(address, freshness).await {
                // The whole view is available even after a recovery of the cluster.
                Err(CallError::Typed { .. } | CallError::Refused(_)) => {}
                result => return result,
            }
        }
        self.view(address).await
    }

    async fn changed_view(&self, address: &str, freshness: Freshness) -> Result<View, CallError> {
        let (known, cached) = (self.known.read().map.clone(), self.routes.lock().clone());
        let map = MapRequest { known: Some(known.epoch), freshness };
        let request = ViewRequest { map, routes: cached.as_ref().map(|cached| cached.0) };
        let update: ViewUpdate = self.exchange(address, path::VIEW_CHANGES, &request, VIEW_TIMEOUT).await?;
        let map = update.map.apply(&known).ok_or_else(mismatch)?;
        let current =
            update.routes.map(|routes| Arc::new((digest(&routes).0, routes))).or(cached).ok_or_else(mismatch)?;
        let view = View { map, up: current.1.up.clone(), places: current.1.places.clone() };
        *self.routes.lock() = Some(current);
        Ok(view)
    }

    async fn exchange<Q: Serialize, A: DeserializeOwned>(
        &self,
        address: &str,
        path: &str,
        request: &Q,
        timeout: Duration,
    ) -> Result<A, CallError> {
        let response = self.call(address, Method::POST, path, Body::message(request)?, timeout).await?;
        response.message(message::MAX_ANSWER_LEN).await
    }
}
