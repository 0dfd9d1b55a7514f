//! Implements the internal HTTP server's `RpcBackend` trait for the node.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use cairn_storage_api::client::{ClusterDisks, MetaService, RepairService, ServiceError};
use cairn_storage_api::cluster::report::NodeReport;
use cairn_storage_api::status::{ClusterOverview, LevelReport};
use cairn_storage_base::types::{ClusterLevel, DiskId, UpgradeLevels};
use cairn_storage_net::cluster::formation::FormationStatus;
use cairn_storage_net::server::RpcBackend;
use cairn_storage_net::wire::beat::DeltaHeartbeat;
use cairn_storage_net::wire::map_delta::{MapRequest, MapUpdate};
use cairn_storage_net::wire::{DiskLocation, FullHeartbeat, RpcContext, StaleContextError};
use futures::FutureExt;
use futures::future::BoxFuture;

use super::NodeContext;
use crate::node::groups::PeerMetaService;
use crate::node::{heartbeat, level, report};

impl RpcBackend for NodeContext {
    fn meta(&self) -> Arc<dyn MetaService> {
        Arc::new(PeerMetaService(self.state.clone()))
    }

    fn disks(&self) -> Arc<dyn ClusterDisks> {
        self.state.clone()
    }

    fn local_disk(&self, id: DiskId) -> Option<Arc<dyn RepairService>> {
        let up = self.state.find_open_disk(id).filter(|disk| disk.is_up());
        let disk = up.or_else(|| self.state.read_only_disks.read().get(&id).cloned())?;
        Some(disk)
    }

    fn places(&self) -> Vec<DiskLocation> {
        self.state.peers.lock().disk_locations()
    }

    fn admit(&self, context: &RpcContext) -> Result<(), StaleContextError> {
        let state = &self.state;
        let map = state.map();
        context.check_cluster(state.cluster, &map.generation)?;
        if let Some((disk, incarnation)) = context.from {
            // Reject a removed disk, whose replicas may not have learned of their removal yet.
            if state.is_disk_removed(disk) {
                return Err(StaleContextError::Removed(disk));
            }
            state.peers.lock().check_sender_incarnation(disk, incarnation)?;
        }
        let Some((disk, incarnation)) = context.to else { return Ok(()) };
        let checked = state.peers.lock().check_incarnation_or_mark_stale(disk, incarnation);
        checked.inspect_err(|_| state.stop_stale_disks())
    }

    fn admit_release(&self, supported: ClusterLevel, gateway: Option<IpAddr>) -> Result<(), ClusterLevel> {
        self.state.levels.check_level_and_track_old_gateway(supported, gateway)
    }

    fn own_levels(&self, raise_to: Option<UpgradeLevels>) -> BoxFuture<'_, Result<LevelReport, ServiceError>> {
        level::report_or_raise_levels(&self.state, raise_to).boxed()
    }

    fn before_hello<'a>(&'a self, heartbeat: &'a FullHeartbeat) -> BoxFuture<'a, ()> {
        heartbeat::record_exit_if_old_address_refuses(
            &self.state,
            heartbeat.cluster,
            &heartbeat.node,
            heartbeat.session,
        )
        .boxed()
    }

    fn hello(&self, heartbeat: FullHeartbeat) -> Result<FullHeartbeat, (&'static str, String)> {
        let result = self.state.process_heartbeat(&heartbeat, false);
        if let Err((_, why)) = &result {
            tracing::warn!(node = %heartbeat.node.id, address = heartbeat.node.address, %why, "rejected a heartbeat");
        }
        result?;
        self.state.reachability.record_heartbeat_from(heartbeat.node.id);
        Ok(self.state.build_full_heartbeat())
    }

    fn beat(&self, beat: DeltaHeartbeat) -> BoxFuture<'_, Result<DeltaHeartbeat, (&'static str, String)>> {
        async move {
            heartbeat::record_exit_if_old_address_refuses(&self.state, beat.cluster, &beat.node, beat.version.session)
                .await;
            self.state.process_delta_heartbeat(&beat, false).inspect_err(|(_, why)| {
                tracing::warn!(node = %beat.node.id, address = beat.node.address, %why, "rejected a heartbeat");
            })?;
            self.state.reachability.record_heartbeat_from(beat.node.id);
            let own_state = self.state.build_own_status();
            Ok(self.state.peers.lock().build_heartbeat_response(&own_state, &beat))
        }
        .boxed()
    }

    fn map_update(&self, request: MapRequest) -> BoxFuture<'_, Result<MapUpdate, ServiceError>> {
        self.state.serve_map_update(request).boxed()
    }

    fn formation(&self) -> FormationStatus {
        self.state.formation.status()
    }

    fn own_overview(&self) -> Option<ClusterOverview> {
        Some(self.state.own_overview())
    }

    fn own_reports(&self) -> BoxFuture<'_, Vec<NodeReport>> {
        report::collect_reports_directly(&self.state).boxed()
    }

    fn raft(&self, message: Bytes) -> BoxFuture<'_, Bytes> {
        self.state.replicas.handle_message(message).boxed()
    }

    fn is_ready(&self) -> bool {
        self.state.is_ready()
    }

    fn is_caught_up(&self) -> BoxFuture<'_, bool> {
        let state = &*self.state;
        let mut checks = Vec::new();
        let map = state.map();
        for group in &map.groups {
            for (replica, disk) in &group.replicas {
                if map.disk(*disk).is_some_and(|entry| entry.node == state.node_id) {
                    checks.push(state.replicas.wait_briefly_for_catch_up(group.id, *replica));
                }
            }
        }
        futures::future::join_all(checks).map(|all| all.into_iter().all(|is_current| is_current)).boxed()
    }
}
