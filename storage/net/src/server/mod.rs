//! The internal HTTP server of a node. It serves chunks, commands and queries for Raft groups, Raft messages, and the
//! cluster map.
//!
//! Only this module knows routes and status codes. It authenticates callers, limits their requests, and delegates to
//! the traits of `cairn-storage-api`.

mod admission;
mod changes;
mod chunk_download;
mod chunk_memory;
mod chunk_upload;
mod chunks;
mod groups;
mod http3;
mod lane;
mod layers;
mod listen;
mod ranges;
mod reply;

use std::net::IpAddr;
use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::routing::{get, post, put};
use bytes::Bytes;
use cairn_storage_api::client::{ClusterDisks, MetaService, RepairService, ServiceError};
use cairn_storage_api::cluster::report::NodeReport;
use cairn_storage_api::cluster::{ClusterSecret, report};
use cairn_storage_api::status::{ClusterOverview, LevelReport};
use cairn_storage_base::incremental_budget::IncrementalBudget;
use cairn_storage_base::memory::{self, MemoryPart};
use cairn_storage_base::types::{ClusterLevel, DiskId, UpgradeLevels};
use chunk_memory::PeerChunkBudget;
use futures::FutureExt;
use futures::future::BoxFuture;
use lane::{RpcLaneBudget, SpareDiskSlots};
use parking_lot::Mutex;

use crate::cluster::FormationBallot;
use crate::cluster::formation::FormationStatus;
use crate::wire::beat::DeltaHeartbeat;
use crate::wire::map_delta::{MapRequest, MapUpdate};
use crate::wire::{DiskLocation, FullHeartbeat, RpcContext, RpcVerifier, StaleContextError, message, path};
pub use listen::{RpcServer, RpcSockets};

/// The limits of one class of requests (lane). Excess requests fail as busy.
struct LaneLimits {
    /// The number of concurrent requests.
    requests: usize,
    /// The total size of their bodies.
    body_bytes: usize,
}

/// Heartbeats and Raft messages have their own lanes because all progress depends on them.
const HEARTBEAT_LANE_LIMITS: LaneLimits = LaneLimits { requests: 256, body_bytes: 32 << 20 };
const RAFT_LANE_LIMITS: LaneLimits = LaneLimits { requests: 1024, body_bytes: 256 << 20 };
const GROUP_LANE_LIMITS: LaneLimits = LaneLimits { requests: 1024, body_bytes: 128 << 20 };
/// Limits of the lane for disk requests. It is separate, so that a hung disk does not block metadata commands.
const DISK_LANE_LIMITS: LaneLimits = LaneLimits { requests: 1024, body_bytes: 64 << 20 };
/// Maximum number of concurrent chunk uploads, and of those from one address, so that a slow link cannot hold them all.
const MAX_CHUNK_UPLOADS: usize = 1280;
const MAX_CHUNK_UPLOADS_PER_ADDRESS: usize = 1024;

/// The node operations that the handlers call.
pub trait RpcBackend: Send + Sync + 'static {
    /// Returns the service that sends commands and queries to each Raft group's leader, on whichever node that is.
    fn meta(&self) -> Arc<dyn MetaService>;

    /// Returns the service that provides the cluster map and knows which disks are up.
    fn disks(&self) -> Arc<dyn ClusterDisks>;

    /// Returns one of this node's own disks, if it is up.
    fn local_disk(&self, id: DiskId) -> Option<Arc<dyn RepairService>>;

    /// Returns the location of each disk, as far as this node knows.
    fn places(&self) -> Vec<DiskLocation>;

    /// Checks a request's context: the sender's cluster, its generation (history of recoveries) and the disks'
    /// incarnations.
    ///
    /// # Errors
    /// See [`StaleContextError`].
    fn admit(&self, context: &RpcContext) -> Result<(), StaleContextError>;

    /// Checks that the highest cluster level that a caller supports is high enough. `gateway` is the caller's address
    /// if it is polling the cluster map, as gateways do.
    ///
    /// # Errors
    /// The level that the caller would have to support.
    fn admit_release(&self, _supported: ClusterLevel, _gateway: Option<IpAddr>) -> Result<(), ClusterLevel> {
        Ok(())
    }

    /// Returns this node's required and active format versions (cluster levels), after raising them to `raise_to` if
    /// that is given.
    fn own_levels(&self, _raise_to: Option<UpgradeLevels>) -> BoxFuture<'_, Result<LevelReport, ServiceError>> {
        std::future::ready(Err(ServiceError::Unavailable)).boxed()
    }

    /// Processes another node's heartbeat, and returns this node's heartbeat as the response.
    ///
    /// # Errors
    /// The error code and message with which the sender is rejected.
    fn hello(&self, heartbeat: FullHeartbeat) -> Result<FullHeartbeat, (&'static str, String)>;

    /// Runs before [`RpcBackend::hello`], for checks of the sender that need the network.
    fn before_hello<'a>(&'a self, _heartbeat: &'a FullHeartbeat) -> BoxFuture<'a, ()> {
        std::future::ready(()).boxed()
    }

    /// Like [`RpcBackend::hello`], for the heartbeat of a large cluster.
    fn beat(&self, _beat: DeltaHeartbeat) -> BoxFuture<'_, Result<DeltaHeartbeat, (&'static str, String)>> {
        std::future::ready(Err(("refused", message::UNKNOWN_ROUTE_TEXT.to_owned()))).boxed()
    }

    /// Returns what the caller lacks of this node's cluster map.
    fn map_update(&self, _request: MapRequest) -> BoxFuture<'_, Result<MapUpdate, ServiceError>> {
        std::future::ready(Ok(MapUpdate::Whole(self.disks().map()))).boxed()
    }

    /// Returns whether this node's cluster may have been formed by mistake.
    fn formation(&self) -> FormationStatus {
        FormationStatus::Unknown
    }

    /// Returns the cluster as this node sees it, without calling a relay.
    fn own_overview(&self) -> Option<ClusterOverview> {
        None
    }

    /// Collects the diagnostic reports of all nodes, without calling a relay.
    fn own_reports(&self) -> BoxFuture<'_, Vec<NodeReport>> {
        std::future::ready(Vec::new()).boxed()
    }

    /// Delivers a Raft message to its replica. Both the message and the reply are opaque here.
    fn raft(&self, message: Bytes) -> BoxFuture<'_, Bytes>;

    /// Whether every Raft group has a responsive leader.
    fn is_ready(&self) -> bool;

    /// Whether every voter on this node runs and has caught up with its leader.
    fn is_caught_up(&self) -> BoxFuture<'_, bool> {
        std::future::ready(true).boxed()
    }
}

/// The state shared by all handlers.
struct RpcServerState {
    backend: Arc<dyn RpcBackend>,
    verifier: RpcVerifier,
    heartbeat_lane: RpcLaneBudget,
    raft_lane: RpcLaneBudget,
    group_lane: RpcLaneBudget,
    disk_lane: RpcLaneBudget,
    upload_slots: Arc<IncrementalBudget<Option<IpAddr>>>,
    spare_slots: SpareDiskSlots,
    chunk_budget: Arc<PeerChunkBudget>,
}

/// Builds the router of a running node.
pub fn rpc_router(backend: Arc<dyn RpcBackend>, secret: &ClusterSecret) -> Router {
    let lane = |limits: LaneLimits, max_len: usize| {
        RpcLaneBudget::new(limits.requests, memory::scale_to_budget(limits.body_bytes, 2 * max_len))
    };
    let chunk_budget =
        Arc::new(PeerChunkBudget::new(memory::limit(MemoryPart::PeerChunks)).with_disk_count(memory::disk_count()));
    memory::register_meter(MemoryPart::PeerChunks, &chunk_budget, PeerChunkBudget::used_bytes);
    let state = Arc::new(RpcServerState {
        backend,
        verifier: RpcVerifier::new(secret),
        heartbeat_lane: lane(HEARTBEAT_LANE_LIMITS, message::MAX_REQUEST_LEN),
        raft_lane: lane(RAFT_LANE_LIMITS, message::MAX_RAFT_MESSAGE_LEN),
        group_lane: lane(GROUP_LANE_LIMITS, message::MAX_REQUEST_LEN),
        disk_lane: lane(DISK_LANE_LIMITS, message::MAX_REQUEST_LEN),
        upload_slots: IncrementalBudget::with_owner_limit(MAX_CHUNK_UPLOADS, MAX_CHUNK_UPLOADS_PER_ADDRESS),
        spare_slots: SpareDiskSlots::new(),
        chunk_budget,
    });
    let challenge = async |state: State<Arc<RpcServerState>>| state.verifier.challenge();
    let heartbeats = Router::new()
        .route(path::VIEW, get(groups::get_view))
        .route(path::FORMATION, get(groups::get_formation_status))
        .route(path::HELLO, post(groups::handle_heartbeat))
        .route(path::BEAT, post(changes::handle_delta_heartbeat))
        .route(path::VIEW_CHANGES, post(changes::get_view_changes))
        .route(path::OVERVIEW, get(groups::get_overview))
        .route(report::NODE_REPORT_PATH, get(groups::get_report))
        .route(report::ALL_REPORTS_PATH, get(groups::get_all_reports))
        .route(path::SCARCE_MEMORY, get(groups::get_scarce_memory))
        .route(path::LEVEL, get(groups::get_level))
        .route(path::RAISE_LEVEL, post(groups::raise_level))
        .layer(axum::middleware::from_fn_with_state(state.clone(), admission::admit_heartbeat));
    // Requests for the map may wait for the root group, and must not take the slots of heartbeats meanwhile.
    let group_routes = Router::new()
        .route(path::MAP_CHANGES, post(changes::get_map_changes))
        .route(path::OWN_OVERVIEW, get(groups::get_own_overview))
        .route(path::OWN_REPORTS, get(groups::get_own_reports))
        .route("/v1/groups/{group}/command", post(groups::run_command))
        .route("/v1/groups/{group}/commands", post(groups::run_commands))
        .route("/v1/groups/{group}/query", post(groups::run_query))
        .route("/v1/groups/{group}/lookups", post(groups::run_lookups))
        .layer(axum::middleware::from_fn_with_state(state.clone(), admission::admit_group_request));
    let disks = Router::new()
        .route("/v1/disks/{disk}/chunks/{chunk}", get(chunks::get_chunk_range))
        .route("/v1/disks/{disk}/touch", post(chunks::touch_chunks))
        .route("/v1/disks/{disk}/stat", post(chunks::stat_chunks))
        .route("/v1/disks/{disk}/damaged", post(chunks::get_damaged_copies))
        .route("/v1/disks/{disk}/condition", post(chunks::get_disk_condition))
        .route("/v1/disks/{disk}/chunk-bytes", post(chunks::get_chunk_bytes))
        .route("/v1/disks/{disk}/metadata", post(chunks::check_metadata))
        .route("/v1/disks/{disk}/verify", post(chunks::verify_chunk))
        .route("/v1/disks/{disk}/list", post(chunks::list_chunks))
        .route("/v1/disks/{disk}/scrub", post(chunks::scrub_disk))
        .route("/v1/disks/{disk}/walk", post(chunks::scan_disk))
        .route("/v1/disks/{disk}/early-sweep", post(chunks::early_sweep))
        .route("/v1/disks/{disk}/hold", post(chunks::hold_chunk))
        .route("/v1/disks/{disk}/pieces/{operation}", post(ranges::run_range_operation))
        .layer(axum::middleware::from_fn_with_state(state.clone(), admission::admit_disk_request));
    let raft = Router::new()
        .route(path::RAFT, post(groups::deliver_raft_message))
        .layer(axum::middleware::from_fn_with_state(state.clone(), admission::admit_raft_message));
    let chunk = Router::new()
        .route("/v1/disks/{disk}/chunks/{chunk}", put(chunks::put_chunk))
        .layer(axum::middleware::from_fn_with_state(state.clone(), admission::admit_chunk_upload));
    let routes = Router::new()
        .route(path::HEALTH, get(groups::check_health))
        .route(path::CHALLENGE, get(challenge))
        .merge(heartbeats)
        .merge(group_routes)
        .merge(disks)
        .merge(raft)
        .merge(chunk)
        .fallback(|| async {
            reply::RpcRejection::new(http::StatusCode::NOT_FOUND, "refused", message::UNKNOWN_ROUTE_TEXT)
        });
    layers::with_common_layers(routes).with_state(state)
}

/// Builds the router of a node that waits for a cluster to form. It serves authenticated callers the node's ballot, its
/// vote on which node forms the cluster.
pub fn waiting_router(ballot: Arc<Mutex<FormationBallot>>, secret: &ClusterSecret) -> Router {
    let verifier = Arc::new(RpcVerifier::new(secret));
    let challenger = verifier.clone();
    let serve_ballot = move |request: axum::extract::Request| {
        let verifier = verifier.clone();
        let ballot = ballot.clone();
        async move {
            admission::authenticate_with(&verifier, &request).map_err(admission::log_and_reject_auth_failure)?;
            let ballot = *ballot.lock();
            reply::encode_response(&ballot)
        }
    };
    let refuse = || async {
        reply::RpcRejection::new(
            http::StatusCode::SERVICE_UNAVAILABLE,
            "unavailable",
            "the node is waiting to join a cluster",
        )
    };
    let challenge = get(move || async move { challenger.challenge() });
    layers::with_common_layers(
        Router::new().route(path::CHALLENGE, challenge).route(path::WAITING, get(serve_ballot)).fallback(refuse),
    )
}

#[cfg(test)]
mod clock_step_test;
#[cfg(test)]
mod slow_disks_test;
#[cfg(test)]
mod slow_peers_test;
#[cfg(test)]
#[path = "unauthenticated_test.rs"]
mod tests;
