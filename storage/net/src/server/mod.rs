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
use axum::routing::{get, post, put};
use bytes::Bytes;
use cairn_storage_api::client::{Disks, MetaService, RepairService, ServiceError};
use cairn_storage_api::cluster::report::NodeReport;
use cairn_storage_api::cluster::{Secret, report};
use cairn_storage_api::status::{LevelReport, Overview};
use cairn_storage_base::claims::ClaimPool;
use cairn_storage_base::memory::{self, Part};
use cairn_storage_base::types::{DiskId, Level, Levels};
use chunk_memory::ChunkMemory;
use futures::FutureExt;
use futures::future::BoxFuture;
use lane::{Lane, SpareSlots};
use parking_lot::Mutex;

use crate::cluster::Ballot;
use crate::cluster::formation::Formation;
use crate::wire::beat::Beat;
use crate::wire::map_delta::{MapRequest, MapUpdate};
use crate::wire::{Context, Hello, Place, Stale, Verifier, message, path};
pub use listen::{Server, Sockets};

/// Limits of each class of requests (lane): concurrent requests, and total body bytes. Excess requests fail as busy.
/// Heartbeats and Raft messages have their own lanes because all progress depends on them.
const HEARTBEATS: (usize, usize) = (256, 32 << 20);
const RAFT_MESSAGES: (usize, usize) = (1024, 256 << 20);
const SMALL_REQUESTS: (usize, usize) = (1024, 128 << 20);
/// Limits of the lane for disk requests. It is separate, so that a hung disk does not block metadata commands.
const DISK_REQUESTS: (usize, usize) = (1024, 64 << 20);
/// Maximum number of concurrent chunk uploads, and of those from one address, so that a slow link cannot hold them all.
const CHUNKS: usize = 1280;
const CHUNKS_PER_ADDRESS: usize = 1024;

/// The node operations that the handlers call.
pub trait Backend: Send + Sync + 'static {
    /// Returns the service that sends commands and queries to each Raft group's leader, on whichever node that is.
    fn meta(&self) -> Arc<dyn MetaService>;

    /// Returns the service that provides the cluster map and knows which disks are up.
    fn disks(&self) -> Arc<dyn Disks>;

    /// Returns one of this node's own disks, if it is up.
    fn local_disk(&self, id: DiskId) -> Option<Arc<dyn RepairService>>;

    /// Returns the location of each disk, as far as this node knows.
    fn places(&self) -> Vec<Place>;

    /// Checks a request's context: the sender's cluster, its generation (history of recoveries) and the disks'
    /// incarnations.
    ///
    /// # Errors
    /// See [`Stale`].
    fn admit(&self, context: &Context) -> Result<(), Stale>;

    /// Checks that the highest cluster level that a caller supports is high enough. `gateway` is the caller's address
    /// if it is polling the cluster map, as gateways do.
    ///
    /// # Errors
    /// The level that the caller would have to support.
    fn admit_release(&self, _supported: Level, _gateway: Option<IpAddr>) -> Result<(), Level> {
        Ok(())
    }

    /// Returns this node's required and active format versions (cluster levels), after raising them to `raise_to` if
    /// that is given.
    fn own_levels(&self, _raise_to: Option<Levels>) -> BoxFuture<'_, Result<LevelReport, ServiceError>> {
        std::future::ready(Err(ServiceError::Unavailable)).boxed()
    }

    /// Processes another node's heartbeat, and returns this node's heartbeat as the response.
    ///
    /// # Errors
    /// The error code and message with which the sender is rejected.
    fn hello(&self, hello: Hello) -> Result<Hello, (&'static str, String)>;

    /// Runs before [`Backend::hello`], for checks of the sender that need the network.
    fn before_hello<'a>(&'a self, _hello: &'a Hello) -> BoxFuture<'a, ()> {
        std::future::ready(()).boxed()
    }

    /// Like [`Backend::hello`], for the heartbeat of a large cluster.
    fn beat(&self, _beat: Beat) -> BoxFuture<'_, Result<Beat, (&'static str, String)>> {
        std::future::ready(Err(("refused", message::UNKNOWN_ROUTE.to_owned()))).boxed()
    }

    /// Returns what the caller lacks of this node's cluster map.
    fn map_update(&self, _request: MapRequest) -> BoxFuture<'_, Result<MapUpdate, ServiceError>> {
        std::future::ready(Ok(MapUpdate::Whole(self.disks().map()))).boxed()
    }

    /// Returns whether this node's cluster may have been formed by mistake.
    fn formation(&self) -> Formation {
        Formation::Unknown
    }

    /// Returns the cluster as this node sees it, without calling a relay.
    fn own_overview(&self) -> Option<Overview> {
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
struct State {
    backend: Arc<dyn Backend>,
    verifier: Verifier,
    heartbeats: Lane,
    raft_messages: Lane,
    small_requests: Lane,
    disk_requests: Lane,
    chunks: Arc<ClaimPool<Option<IpAddr>>>,
    spare_slots: SpareSlots,
    chunk_memory: Arc<ChunkMemory>,
}

/// Builds the router of a running node.
pub fn router(backend: Arc<dyn Backend>, secret: &Secret) -> Router {
    let lane = |(places, bytes), max_len: usize| Lane::new(places, memory::scaled(bytes, 2 * max_len));
    let chunk_memory = Arc::new(ChunkMemory::new(memory::limit(Part::PeerChunks)).shared_by(memory::disks()));
    memory::meter(Part::PeerChunks, &chunk_memory, ChunkMemory::used_bytes);
    let state = Arc::new(State {
        backend,
        verifier: Verifier::new(secret),
        heartbeats: lane(HEARTBEATS, message::MAX_REQUEST_LEN),
        raft_messages: lane(RAFT_MESSAGES, message::MAX_RAFT_LEN),
        small_requests: lane(SMALL_REQUESTS, message::MAX_REQUEST_LEN),
        disk_requests: lane(DISK_REQUESTS, message::MAX_REQUEST_LEN),
        chunks: ClaimPool::with_share(CHUNKS, CHUNKS_PER_ADDRESS),
        spare_slots: SpareSlots::new(),
        chunk_memory,
    });
    let challenge = state.verifier.challenge();
    let heartbeats = Router::new()
        .route(path::VIEW, get(groups::view))
        .route(path::FORMATION, get(groups::formation))
        .route(path::HELLO, post(groups::hello))
        .route(path::BEAT, post(changes::beat))
        .route(path::VIEW_CHANGES, post(changes::view))
        .route(path::OVERVIEW, get(groups::overview))
        .route(report::PATH, get(groups::report))
        .route(report::ALL_PATH, get(groups::reports))
        .route(path::SCARCE_MEMORY, get(groups::scarce_memory))
        .route(path::LEVEL, get(groups::level))
        .route(path::RAISE_LEVEL, post(groups::raise_level))
        .layer(axum::middleware::from_fn_with_state(state.clone(), admission::admit_heartbeat));
    // Requests for the map may wait for the root group, and must not take the slots of heartbeats meanwhile.
    let small = Router::new()
        .route(path::MAP_CHANGES, post(changes::map))
        .route(path::OWN_OVERVIEW, get(groups::own_overview))
        .route(path::OWN_REPORTS, get(groups::own_reports))
        .route("/v1/groups/{group}/command", post(groups::command))
        .route("/v1/groups/{group}/query", post(groups::query))
        .route("/v1/groups/{group}/lookups", post(groups::lookups))
        .layer(axum::middleware::from_fn_with_state(state.clone(), admission::small));
    let disks = Router::new()
        .route("/v1/disks/{disk}/chunks/{chunk}", get(chunks::read))
        .route("/v1/disks/{disk}/touch", post(chunks::touch))
        .route("/v1/disks/{disk}/stat", post(chunks::stat))
        .route("/v1/disks/{disk}/damaged", post(chunks::damaged))
        .route("/v1/disks/{disk}/condition", post(chunks::condition))
        .route("/v1/disks/{disk}/chunk-bytes", post(chunks::chunk_bytes))
        .route("/v1/disks/{disk}/metadata", post(chunks::check_metadata))
        .route("/v1/disks/{disk}/verify", post(chunks::verify))
        .route("/v1/disks/{disk}/list", post(chunks::list))
        .route("/v1/disks/{disk}/scrub", post(chunks::scrub))
        .route("/v1/disks/{disk}/walk", post(chunks::walk))
        .route("/v1/disks/{disk}/early-sweep", post(chunks::early_sweep))
        .route("/v1/disks/{disk}/hold", post(chunks::hold))
        .route("/v1/disks/{disk}/pieces/{operation}", post(ranges::call))
        .layer(axum::middleware::from_fn_with_state(state.clone(), admission::disk));
    let raft = Router::new()
        .route(path::RAFT, post(groups::raft))
        .layer(axum::middleware::from_fn_with_state(state.clone(), admission::raft));
    let chunk = Router::new()
        .route("/v1/disks/{disk}/chunks/{chunk}", put(chunks::store))
        .layer(axum::middleware::from_fn_with_state(state.clone(), admission::chunk));
    let routes = Router::new()
        .route(path::HEALTH, get(groups::health))
        .route(path::CHALLENGE, get(move || async move { challenge }))
        .merge(heartbeats)
        .merge(small)
        .merge(disks)
        .merge(raft)
        .merge(chunk)
        .fallback(|| async { reply::Refusal::new(http::StatusCode::NOT_FOUND, "refused", message::UNKNOWN_ROUTE) });
    layers::apply(routes).with_state(state)
}

/// Builds the router of a node that waits for a cluster to form. It serves authenticated callers the node's ballot, its
/// vote on which node forms the cluster.
pub fn waiting_router(ballot: Arc<Mutex<Ballot>>, secret: &Secret) -> Router {
    let verifier = Arc::new(Verifier::new(secret));
    let challenge = verifier.challenge();
    let answer = move |request: axum::extract::Request| {
        let (verifier, ballot) = (verifier.clone(), ballot.clone());
        async move {
            admission::authenticate_with(&verifier, &request).map_err(admission::auth_refusal)?;
            let ballot = *ballot.lock();
            reply::encode_response(&ballot)
        }
    };
    let refuse = || async {
        reply::Refusal::new(
            http::StatusCode::SERVICE_UNAVAILABLE,
            "unavailable",
            "the node is waiting to join a cluster",
        )
    };
    let challenge = get(move || async move { challenge });
    layers::apply(Router::new().route(path::CHALLENGE, challenge).route(path::WAITING, get(answer)).fallback(refuse))
}

#[cfg(test)]
mod slow_disks_test;
#[cfg(test)]
mod slow_peers_test;
#[cfg(test)]
#[path = "unauthenticated_test.rs"]
mod tests;
