//! The released names of renamed methods and constants. No other code in the workspace uses them.

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_storage_api::client::{RepairService, ServiceError};
use cairn_storage_api::cluster::diagnosis::ClusterProblem;
use cairn_storage_api::cluster::report::NodeReport;
use cairn_storage_api::status::{ClusterOverview, DiskHeartbeatState, LevelReport, NodeHeartbeatState, RefusedNode};
use cairn_storage_base::types::{
    ClusterGeneration, ClusterId, ClusterLevel, ClusterMap, DiskId, GenerationRelation, GroupId, Incarnation,
    NodeEntry, NodeId, ReplicaId, UnixMillis, UpgradeLevels,
};
use http::{HeaderMap, Method};
use rand::Rng;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio_rustls::rustls::{ClientConfig, Error, ServerConfig};

use crate::cluster::ballot::BallotAction;
use crate::cluster::formation::AddressClaim;
use crate::cluster::peers::{HeartbeatConflict, PeerTable, SavedClusterState};
use crate::cluster::recovery::RecoveryRecord;
use crate::cluster::relay::{HeartbeatChanges, HeartbeatTarget};
use crate::cluster::{ClusterCredentials, DiskIdentity, FormationBallot, LockedDirectory};
use crate::remote::call::{DiskRoute, RpcBody, RpcResponse};
use crate::remote::seeds::{SeedNode, SeedResponses};
use crate::remote::{RpcClient, RpcError};
use crate::wire::auth::{SignedBody, SignedClaims};
use crate::wire::beat::{DeltaHeartbeat, HeartbeatDiskCounters, NodeSummary};
use crate::wire::map_delta::MapFreshness;
use crate::wire::quic::ResetOnDrop;
use crate::wire::tls::{ClusterCa, ClusterTlsConfig};
use crate::wire::{DiskLocation, FullHeartbeat, RoutingView, RpcAuthError, RpcContext, RpcSigner, StaleContextError};

impl AddressClaim {
    #[deprecated(note = "renamed to `from_view`")]
    pub fn find(cluster: ClusterId, address: &str, caller: &str, view: &RoutingView) -> Option<Self> {
        Self::from_view(cluster, address, caller, view)
    }
}

impl ClusterCa {
    #[deprecated(note = "renamed to `issue_certificate`")]
    pub fn issue(&self, now: UnixMillis) -> Result<ClusterTlsConfig, Error> {
        self.issue_certificate(now)
    }
}

impl ClusterCredentials {
    #[deprecated(note = "renamed to `uses_operator_certificates`")]
    pub fn are_given(&self) -> bool {
        self.uses_operator_certificates()
    }

    #[deprecated(note = "renamed to `tls_config_renewing_if_due`")]
    pub fn tls(&self, now: UnixMillis) -> Arc<ClusterTlsConfig> {
        self.tls_config_renewing_if_due(now)
    }
}

impl ClusterTlsConfig {
    #[deprecated(note = "renamed to `server_config`")]
    pub fn server(&self, protocols: &[&[u8]]) -> Arc<ServerConfig> {
        self.server_config(protocols)
    }

    #[deprecated(note = "renamed to `client_config`")]
    pub fn client(&self, protocol: &[u8]) -> Arc<ClientConfig> {
        self.client_config(protocol)
    }
}

impl DiskIdentity {
    #[deprecated(note = "renamed to `founding_replicas`")]
    pub fn replicas(&self) -> impl Iterator<Item = (GroupId, ReplicaId)> + '_ {
        self.founding_replicas()
    }

    #[deprecated(note = "renamed to `current_incarnation`")]
    pub fn life(&self) -> Incarnation {
        self.current_incarnation()
    }
}

impl FormationBallot {
    #[deprecated(note = "renamed to `choose_directory`")]
    pub fn place(directories: &[PathBuf]) -> Option<&Path> {
        Self::choose_directory(directories)
    }

    #[deprecated(note = "renamed to `load_or_create`")]
    pub fn load_or_make(directory: &Path) -> std::io::Result<Self> {
        Self::load_or_create(directory)
    }

    #[deprecated(note = "renamed to `save`")]
    pub fn store(&self, directory: &Path) -> std::io::Result<()> {
        self.save(directory)
    }

    #[deprecated(note = "renamed to `remove_file`")]
    pub fn forget(directory: &Path) -> std::io::Result<()> {
        Self::remove_file(directory)
    }

    #[deprecated(note = "renamed to `next_action`")]
    pub fn next(&self, received: &[Self], expected: usize) -> BallotAction {
        self.next_action(received, expected)
    }
}

impl HeartbeatDiskCounters {
    #[deprecated(note = "renamed to `from_report`")]
    pub fn of(disk: &DiskHeartbeatState) -> Self {
        Self::from_report(disk)
    }
}

impl LockedDirectory {
    #[deprecated(note = "renamed to `save_only_current_incarnation`")]
    pub fn begin_anew(&mut self) -> std::io::Result<()> {
        self.save_only_current_incarnation()
    }
}

impl NodeSummary {
    #[deprecated(note = "renamed to `from_heartbeat`")]
    pub fn of(hello: &FullHeartbeat, previous: Option<&Arc<Self>>) -> Arc<Self> {
        Self::from_heartbeat(hello, previous)
    }

    #[deprecated(note = "renamed to `to_full_heartbeat`")]
    pub fn expand(&self, beat: &DeltaHeartbeat) -> Option<FullHeartbeat> {
        self.to_full_heartbeat(beat)
    }
}

impl PeerTable {
    #[deprecated(note = "renamed to `register_local_disk_up_or_stale`")]
    pub fn introduce(&mut self, location: DiskLocation, incarnations: &[Incarnation], opened_position: u64) {
        self.register_local_disk_up_or_stale(location, incarnations, opened_position);
    }

    #[deprecated(note = "renamed to `stale_copy_reason`")]
    pub fn superseded(&self, disk: DiskId) -> Option<&'static str> {
        self.stale_copy_reason(disk)
    }

    #[deprecated(note = "renamed to `check_sender_incarnation`")]
    pub fn admit(&self, disk: DiskId, life: Incarnation) -> Result<(), StaleContextError> {
        self.check_sender_incarnation(disk, life)
    }

    #[deprecated(note = "renamed to `check_incarnation_or_mark_stale`")]
    pub fn admit_to(&mut self, disk: DiskId, remembered: Incarnation) -> Result<(), StaleContextError> {
        self.check_incarnation_or_mark_stale(disk, remembered)
    }

    #[deprecated(note = "renamed to `record_refused_node`")]
    pub fn note_refused(&mut self, node: &NodeEntry, reason: &str) {
        self.record_refused_node(node, reason);
    }

    #[deprecated(note = "renamed to `refused_nodes`")]
    pub fn refused(&self) -> Vec<RefusedNode> {
        self.refused_nodes()
    }

    #[deprecated(note = "renamed to `other_live_process_of_node`")]
    pub fn other_process(&self, node: &NodeEntry, session: u64) -> Option<(String, u64)> {
        self.other_live_process_of_node(node, session)
    }

    #[deprecated(note = "renamed to `record_process_exit`")]
    pub fn note_exit(&mut self, node: NodeId, session: u64) {
        self.record_process_exit(node, session);
    }

    #[deprecated(note = "renamed to `update_peer_from_heartbeat`")]
    pub fn hear(&mut self, heartbeat: &FullHeartbeat, is_response: bool) -> Result<(), HeartbeatConflict> {
        self.update_peer_from_heartbeat(heartbeat, is_response)
    }

    #[deprecated(note = "renamed to `record_local_location_and_mark_up`")]
    pub fn place_own(&mut self, location: DiskLocation) {
        self.record_local_location_and_mark_up(location);
    }

    #[deprecated(note = "renamed to `record_local_sync_position`")]
    pub fn note_own(&mut self, location: DiskLocation) {
        self.record_local_sync_position(location);
    }

    #[deprecated(note = "renamed to `mark_local_disks_up`")]
    pub fn see_own(&mut self, up: impl Iterator<Item = DiskId>) {
        self.mark_local_disks_up(up);
    }

    #[deprecated(note = "renamed to `disk_location`")]
    pub fn place_of(&self, disk: DiskId) -> Option<&DiskLocation> {
        self.disk_location(disk)
    }

    #[deprecated(note = "renamed to `is_disk_up`")]
    pub fn is_up(&self, disk: DiskId) -> bool {
        self.is_disk_up(disk)
    }

    #[deprecated(note = "renamed to `disk_locations`")]
    pub fn places(&self) -> Vec<DiskLocation> {
        self.disk_locations()
    }

    #[deprecated(note = "renamed to `remote_disk_addresses`")]
    pub fn addresses(&self) -> HashMap<DiskId, String> {
        self.remote_disk_addresses()
    }

    #[deprecated(note = "renamed to `heartbeat_targets`")]
    pub fn to_greet(&self, map: &ClusterMap, join_addresses: &[String], own_address: &str) -> HashSet<String> {
        self.heartbeat_targets(map, join_addresses, own_address)
    }

    #[deprecated(note = "renamed to `remote_disks_up`")]
    pub fn up(&self) -> HashSet<DiskId> {
        self.remote_disks_up()
    }

    #[deprecated(note = "renamed to `free_bytes`")]
    pub fn free(&self, disk: DiskId) -> Option<u64> {
        self.free_bytes(disk)
    }

    #[deprecated(note = "renamed to `time_since_last_up`")]
    pub fn silent_for(&self, disk: DiskId) -> Duration {
        self.time_since_last_up(disk)
    }

    #[deprecated(note = "renamed to `broken_flag_if_replica_stopped`")]
    pub fn ended(&self, group: GroupId, replica: ReplicaId) -> Option<bool> {
        self.broken_flag_if_replica_stopped(group, replica)
    }

    #[deprecated(note = "renamed to `reported_leader`")]
    pub fn leader(&self, group: GroupId) -> Option<(ReplicaId, DiskId)> {
        self.reported_leader(group)
    }

    #[deprecated(note = "renamed to `heartbeat_states`")]
    pub fn news(&self) -> Vec<NodeHeartbeatState> {
        self.heartbeat_states()
    }

    #[deprecated(note = "renamed to `update_relay_role_and_pick_targets`")]
    pub fn begin_round(
        &mut self,
        map: &ClusterMap,
        level: ClusterLevel,
        join_addresses: &[String],
        rng: &mut impl Rng,
    ) -> Option<Vec<HeartbeatTarget>> {
        self.update_relay_role_and_pick_targets(map, level, join_addresses, rng)
    }

    #[deprecated(note = "renamed to `record_call_failure`")]
    pub fn note_failure(&mut self, node: NodeId, address: &str) {
        self.record_call_failure(node, address);
    }

    #[deprecated(note = "renamed to `build_heartbeat_request`")]
    pub fn request(&mut self, own_state: &FullHeartbeat, target: &HeartbeatTarget) -> DeltaHeartbeat {
        self.build_heartbeat_request(own_state, target)
    }

    #[deprecated(note = "renamed to `build_heartbeat_response`")]
    pub fn response(&mut self, own_state: &FullHeartbeat, request: &DeltaHeartbeat) -> DeltaHeartbeat {
        self.build_heartbeat_response(own_state, request)
    }

    #[deprecated(note = "renamed to `process_delta_heartbeat`")]
    pub fn hear_beat(
        &mut self,
        beat: &DeltaHeartbeat,
        is_response: bool,
    ) -> Result<HeartbeatChanges, HeartbeatConflict> {
        self.process_delta_heartbeat(beat, is_response)
    }
}

impl RecoveryRecord {
    #[deprecated(note = "renamed to `find_unreadable_file`")]
    pub fn unreadable(directories: &[PathBuf]) -> Option<PathBuf> {
        Self::find_unreadable_file(directories)
    }

    #[deprecated(note = "renamed to `remove_files`")]
    pub fn forget(directories: &[PathBuf]) {
        Self::remove_files(directories);
    }

    #[deprecated(note = "renamed to `build_recovered_map`")]
    pub fn apply(&self, root_map: &ClusterMap, newest_map: &ClusterMap) -> ClusterMap {
        self.build_recovered_map(root_map, newest_map)
    }

    #[deprecated(note = "renamed to `remove_lost_disks_and_empty_nodes`")]
    pub fn leave_out(&self, map: &mut ClusterMap) {
        self.remove_lost_disks_and_empty_nodes(map);
    }
}

impl RpcBody {
    #[deprecated(note = "renamed to `from_message`")]
    pub fn message<T: Serialize>(message: &T) -> Result<Self, RpcError> {
        Self::from_message(message)
    }
}

impl RpcClient {
    #[deprecated(note = "renamed to `set_cluster_stamp`")]
    pub fn set_cluster(&self, map: &ClusterMap) {
        self.set_cluster_stamp(map);
    }

    #[deprecated(note = "renamed to `repair_service`")]
    pub fn repair_disk(self: &Arc<Self>, id: DiskId) -> Option<Arc<dyn RepairService>> {
        self.repair_service(id)
    }

    #[deprecated(note = "renamed to `disk_address_unless_avoided`")]
    pub fn responsive_address(&self, disk: DiskId) -> Option<String> {
        self.disk_address_unless_avoided(disk)
    }

    #[deprecated(note = "renamed to `record_recovered_node`")]
    pub fn note_newer(&self, address: &str) {
        self.record_recovered_node(address);
    }

    #[deprecated(note = "renamed to `take_recovered_node`")]
    pub fn take_newer(&self) -> Option<String> {
        self.take_recovered_node()
    }

    #[deprecated(note = "renamed to `set_disk_locations`")]
    pub fn set_places(&self, addresses: HashMap<DiskId, String>, locations: &[DiskLocation]) {
        self.set_disk_locations(addresses, locations);
    }

    #[deprecated(note = "renamed to `send_heartbeat`")]
    pub async fn hello(&self, address: &str, heartbeat: &FullHeartbeat) -> Result<FullHeartbeat, RpcError> {
        self.send_heartbeat(address, heartbeat).await
    }

    #[deprecated(note = "renamed to `fetch_view`")]
    pub async fn view(&self, address: &str) -> Result<RoutingView, RpcError> {
        self.fetch_view(address).await
    }

    #[deprecated(note = "renamed to `fetch_ballot`")]
    pub async fn waiting(&self, address: &str) -> Result<FormationBallot, RpcError> {
        self.fetch_ballot(address).await
    }

    #[deprecated(note = "renamed to `send_raft_message`")]
    pub async fn raft(
        &self,
        from: Option<DiskId>,
        disk: DiskId,
        message: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, RpcError> {
        self.send_raft_message(from, disk, message, timeout).await
    }

    #[deprecated(note = "renamed to `call_between_disks`")]
    pub async fn call_as(
        &self,
        disk_route: DiskRoute,
        address: &str,
        method: Method,
        target: &str,
        body: RpcBody,
        timeout: Duration,
    ) -> Result<RpcResponse, RpcError> {
        self.call_between_disks(disk_route, address, method, target, body, timeout).await
    }

    #[deprecated(note = "renamed to `send_delta_heartbeat`")]
    pub async fn beat(&self, address: &str, beat: &DeltaHeartbeat) -> Result<DeltaHeartbeat, RpcError> {
        self.send_delta_heartbeat(address, beat).await
    }

    #[deprecated(note = "renamed to `set_disk_location`")]
    pub fn set_place(&self, location: &DiskLocation, is_remote: bool) {
        self.set_disk_location(location, is_remote);
    }

    #[deprecated(note = "renamed to `fetch_newer_map_or_keep_known`")]
    pub async fn newer_map(
        &self,
        address: &str,
        known_map: &Arc<ClusterMap>,
        freshness: MapFreshness,
    ) -> Result<Arc<ClusterMap>, RpcError> {
        self.fetch_newer_map_or_keep_known(address, known_map, freshness).await
    }

    #[deprecated(note = "renamed to `raise_or_fetch_levels`")]
    pub async fn level_report(
        &self,
        map: &ClusterMap,
        node: NodeId,
        raise_to: Option<UpgradeLevels>,
    ) -> Result<Option<LevelReport>, ServiceError> {
        self.raise_or_fetch_levels(map, node, raise_to).await
    }

    #[deprecated(note = "renamed to `last_batch_leader`")]
    pub fn batched_to(&self, group: GroupId) -> Option<DiskId> {
        self.last_batch_leader(group)
    }

    #[deprecated(note = "renamed to `fetch_report`")]
    pub async fn report(&self, address: &str) -> Result<NodeReport, RpcError> {
        self.fetch_report(address).await
    }

    #[deprecated(note = "renamed to `fetch_scarce_memory`")]
    pub async fn scarce_memory(&self, map: &ClusterMap, node: NodeId) -> Vec<String> {
        self.fetch_scarce_memory(map, node).await
    }

    #[deprecated(note = "renamed to `fetch_overview`")]
    pub async fn overview(&self, address: &str) -> Result<ClusterOverview, RpcError> {
        self.fetch_overview(address).await
    }

    #[deprecated(note = "renamed to `fetch_relay_overview`")]
    pub async fn relay_overview(&self, address: &str) -> Result<ClusterOverview, RpcError> {
        self.fetch_relay_overview(address).await
    }

    #[deprecated(note = "renamed to `fetch_relay_reports`")]
    pub async fn relay_reports(&self, address: &str) -> Result<Vec<NodeReport>, RpcError> {
        self.fetch_relay_reports(address).await
    }

    #[deprecated(note = "renamed to `poll_seeds`")]
    pub async fn seeds(&self, addresses: &[String]) -> SeedResponses {
        self.poll_seeds(addresses).await
    }
}

impl RpcContext {
    #[deprecated(note = "renamed to `check_cluster`")]
    pub fn check(&self, cluster: ClusterId, generation: &ClusterGeneration) -> Result<(), StaleContextError> {
        self.check_cluster(cluster, generation)
    }
}

impl RpcResponse {
    #[deprecated(note = "renamed to `leader_hint`")]
    pub fn leader(&self) -> Option<DiskId> {
        self.leader_hint()
    }

    #[deprecated(note = "renamed to `read_message`")]
    pub async fn message<T: DeserializeOwned>(self, max_len: usize) -> Result<T, RpcError> {
        self.read_message(max_len).await
    }

    #[deprecated(note = "renamed to `read_buffers`")]
    pub async fn pieces(self, max_len: usize) -> Result<Vec<Bytes>, RpcError> {
        self.read_buffers(max_len).await
    }

    #[deprecated(note = "renamed to `read_bytes`")]
    pub async fn bytes(self, max_len: usize) -> Result<Vec<u8>, RpcError> {
        self.read_bytes(max_len).await
    }
}

impl SavedClusterState {
    #[deprecated(note = "renamed to `merge_newest`")]
    pub fn newest(all: impl Iterator<Item = Self>) -> Option<Self> {
        Self::merge_newest(all)
    }

    #[deprecated(note = "renamed to `eq_ignoring_sync_positions`")]
    pub fn is_like(&self, other: &Self) -> bool {
        self.eq_ignoring_sync_positions(other)
    }

    #[deprecated(note = "renamed to `has_same_locations`")]
    pub fn has_places_like(&self, other: &Self) -> bool {
        self.has_same_locations(other)
    }
}

impl SeedResponses {
    #[deprecated(note = "renamed to `best_seed`")]
    pub fn best(&self) -> Option<&SeedNode> {
        self.best_seed()
    }

    #[deprecated(note = "renamed to `formation_mistake`")]
    pub fn mistake(&self, seed: &SeedNode) -> Option<ClusterProblem> {
        self.formation_mistake(seed)
    }

    #[deprecated(note = "renamed to `address_claims`")]
    pub fn claims(&self, seed: &SeedNode) -> Vec<AddressClaim> {
        self.address_claims(seed)
    }

    #[deprecated(note = "renamed to `log_foreign_seeds`")]
    pub fn log_outsiders(&self, chosen: &SeedNode) {
        self.log_foreign_seeds(chosen);
    }
}

impl SignedClaims {
    #[deprecated(note = "renamed to `check_body`")]
    pub fn check(&self, body: SignedBody<'_>) -> Result<(), RpcAuthError> {
        self.check_body(body)
    }
}

impl StaleContextError {
    #[deprecated(note = "renamed to `require_same_generation`")]
    pub fn judge(relation: GenerationRelation) -> Result<(), Self> {
        Self::require_same_generation(relation)
    }
}

impl<S> ResetOnDrop<S> {
    #[deprecated(note = "renamed to `mark_finished`")]
    pub fn finished(self) {
        self.mark_finished();
    }
}

impl RpcSigner {
    #[deprecated(note = "renamed to `add_signature_headers`")]
    pub fn sign(
        &self,
        headers: &mut HeaderMap,
        method: &Method,
        target: &str,
        body: SignedBody<'_>,
        context: &RpcContext,
        now: UnixMillis,
    ) {
        self.add_signature_headers(headers, method, target, body, context, now);
    }
}
