//! The cluster client: implements the traits of `cairn-storage-api` over the nodes' internal HTTP API. Passes responses
//! on unchanged, and avoids an unresponsive node for a while.

mod batch;
mod bulk;
pub(crate) mod call;
mod changes;
mod connection;
mod disk;
mod http1;
mod http3;
mod level;
mod meta;
mod pool;
mod ranges;
mod recovered;
mod report;
pub mod seeds;
mod transfer;

use std::collections::{HashMap, HashSet};
use std::sync::atomic::AtomicU32;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cairn_storage_api::client::{Client, ClusterDisks, DiskService, RepairService, ServiceError};
use cairn_storage_api::cluster::report::NodeReport;
use cairn_storage_api::status::{ClusterOverview, LevelReport};
use cairn_storage_base::supervisor::tasks;
use cairn_storage_base::types::{
    ClusterId, ClusterLevel, ClusterMap, DiskId, Epoch, GenerationRelation, GenerationStamp, Incarnation, NodeId,
    UpgradeLevels,
};
use call::RpcBody;
use connection::NodeConnector;
use disk::RemoteDisk;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::Method;
use parking_lot::{Mutex, RwLock};
use pool::RpcConnectionPool;

use crate::cluster::formation::has_root_majority;
use crate::cluster::{ClusterCredentials, FormationBallot, SingleFlight};
use crate::mdns;
use crate::wire::map_delta::MapFreshness;
use crate::wire::{DiskLocation, FullHeartbeat, RoutingView, RpcContext, RpcProtocol, message, path};
pub use call::RpcError;
pub use connection::probe_connection_refused;

/// How often the client fetches the cluster map, and which disks are up, from a node.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum time between two extra fetches of the cluster map, and how long a caller waits for one.
const MIN_EXTRA_REFRESH_INTERVAL: Duration = Duration::from_millis(50);
const EXTRA_REFRESH_TIMEOUT: Duration = Duration::from_millis(1500);
/// If no node has provided the cluster map for this long, no disk counts as up.
const MAX_VIEW_AGE: Duration = Duration::from_secs(5);
/// How long an unresponsive node is avoided.
const UNRESPONSIVE_BACKOFF: Duration = Duration::from_secs(2);
const VIEW_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout of a heartbeat.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(2);
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Why connecting to the cluster failed.
#[derive(Debug, thiserror::Error)]
pub enum ClusterConnectError {
    #[error("no address to join was given")]
    NoAddress,
    #[error(
        "the cluster secret or the certificate does not match the cluster's, or the clocks are more than five minutes apart ({0})"
    )]
    Refused(String),
    #[error("no node responds: {0}")]
    Unreachable(String),
}

/// Connects to the cluster of the [best](seeds::SeedResponses::best_seed) of `addresses` (`host:port`), retrying for up to `timeout`.
/// The returned client refreshes its cluster map in the background until it is dropped.
///
/// # Errors
/// See [`ClusterConnectError`]. A wrong cluster secret fails immediately.
#[inline(never)]
pub fn connect_to_cluster(
    addresses: &[String],
    credentials: Arc<ClusterCredentials>,
    protocol: RpcProtocol,
    timeout: Duration,
) -> BoxFuture<'_, Result<Client, ClusterConnectError>> {
    Box::pin(connect_to_cluster_unboxed(addresses, credentials, protocol, timeout))
}

async fn connect_to_cluster_unboxed(
    addresses: &[String],
    credentials: Arc<ClusterCredentials>,
    protocol: RpcProtocol,
    timeout: Duration,
) -> Result<Client, ClusterConnectError> {
    if addresses.is_empty() {
        return Err(ClusterConnectError::NoAddress);
    }
    let remote = Arc::new(RpcClient::new(credentials, "gateway", protocol));
    let deadline = Instant::now() + timeout;
    let mut has_warned = false;
    loop {
        match remote.poll_seeds_and_adopt_best(addresses).await {
            Ok(()) => break,
            // A node discovered on the LAN may belong to any cluster.
            Err(RpcError::Unauthorized(text)) if !mdns::is_requested(addresses) => {
                return Err(ClusterConnectError::Refused(text));
            }
            Err(error) if Instant::now() >= deadline => {
                return Err(ClusterConnectError::Unreachable(error.to_string()));
            }
            Err(error) => {
                if !has_warned {
                    tracing::warn!(%error, patience = ?timeout, "no node has responded yet; still trying");
                    has_warned = true;
                }
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        }
    }
    tasks::CLUSTER_VIEW.spawn((Arc::downgrade(&remote), addresses.to_vec()), follow_cluster);
    let cluster = Arc::new(RemoteCluster(remote));
    Ok(Client::new(cluster.clone(), cluster))
}

async fn follow_cluster((remote, addresses): (Weak<RpcClient>, Vec<String>)) {
    tokio::join!(recovered::poll_down_nodes(remote.clone()), refresh_periodically(remote, addresses));
}

async fn refresh_periodically(remote: Weak<RpcClient>, addresses: Vec<String>) {
    loop {
        tokio::time::sleep(REFRESH_INTERVAL).await;
        let Some(remote) = remote.upgrade() else { return };
        if let Err(error) = remote.refresh_view(MapFreshness::Cached).await {
            tracing::debug!(%error, "failed to fetch the cluster map from any node");
            *remote.join_addresses.write() = resolve_addresses(&addresses).await;
        }
    }
}

/// Returns a client builder for liveness probes. It uses no proxy and no system certificates, which may be missing.
pub fn probe_client_builder() -> reqwest::ClientBuilder {
    reqwest::Client::builder().no_proxy().tls_certs_only([])
}

/// Resolves each `host:port` name to all its addresses, and `mdns` to the announced nodes. A name that does not resolve
/// is returned unchanged.
pub async fn resolve_addresses(names: &[String]) -> Vec<String> {
    let mut addresses = Vec::new();
    for name in names {
        if name == mdns::MDNS_JOIN_KEYWORD {
            addresses.extend(mdns::start_and_list_discovered());
            continue;
        }
        if name.parse::<std::net::SocketAddr>().is_ok() {
            addresses.push(name.clone());
            continue;
        }
        let resolved = tokio::time::timeout(RESOLVE_TIMEOUT, tokio::net::lookup_host(name.as_str())).await;
        match resolved {
            Ok(Ok(resolved)) => addresses.extend(resolved.map(|address| address.to_string())),
            _ => addresses.push(name.clone()),
        }
    }
    let mut seen = HashSet::new();
    addresses.retain(|address| seen.insert(address.clone()));
    addresses
}

/// Connections to remote nodes, and the cached cluster state for routing requests.
pub struct RpcClient {
    pool: RpcConnectionPool,
    join_addresses: RwLock<Vec<String>>,
    view: RwLock<CachedClusterView>,
    /// Unresponsive nodes, and until when they are avoided.
    avoided_until: Mutex<HashMap<String, Instant>>,
    /// When each node last failed a request or reached no majority. A node that responds may still be cut off from the
    /// others, so they are preferred until they fail too.
    demoted_at: Mutex<HashMap<String, Instant>>,
    leaders: Mutex<meta::LeaderCache>,
    /// The cluster id and generation (recovery history) sent with each request; `None` until this process has a
    /// cluster.
    cluster_stamp: RwLock<Option<(ClusterId, GenerationStamp)>>,
    /// The address of a node that rejected this process for having missed a `cairn recover`, and so has the current
    /// cluster map.
    recovered_node: Mutex<Option<String>>,
    /// The highest [`ClusterLevel`] that a node of the cluster has reported as active.
    active_level: AtomicU32,
    /// The routes that a gateway last received, with their digest.
    routes: Mutex<Option<Arc<changes::CachedRoutes>>>,
    extra_refreshes: SingleFlight,
}

struct CachedClusterView {
    map: Arc<ClusterMap>,
    up_disks: HashSet<DiskId>,
    /// The address of each disk's node.
    addresses: HashMap<DiskId, String>,
    /// The latest known incarnation of each disk.
    incarnations: HashMap<DiskId, Incarnation>,
    fetched_at: Instant,
}

impl RpcClient {
    /// Creates a client. `caller_label` is the DNS label that identifies this process in TLS handshakes.
    pub fn new(credentials: Arc<ClusterCredentials>, caller_label: &str, protocol: RpcProtocol) -> Self {
        let cached = CachedClusterView {
            map: Arc::default(),
            up_disks: HashSet::new(),
            addresses: HashMap::new(),
            incarnations: HashMap::new(),
            fetched_at: Instant::now(),
        };
        Self {
            pool: RpcConnectionPool::new(NodeConnector::new(credentials, caller_label, protocol)),
            join_addresses: RwLock::default(),
            view: RwLock::new(cached),
            avoided_until: Mutex::default(),
            demoted_at: Mutex::default(),
            leaders: Mutex::default(),
            cluster_stamp: RwLock::default(),
            recovered_node: Mutex::default(),
            active_level: AtomicU32::new(ClusterLevel::V1.0),
            routes: Mutex::default(),
            extra_refreshes: SingleFlight::new(MIN_EXTRA_REFRESH_INTERVAL),
        }
    }

    /// Sets the cluster id and generation that requests carry to those of `map`.
    pub fn set_cluster_stamp(&self, map: &ClusterMap) {
        *self.cluster_stamp.write() = Some((map.cluster, map.generation.stamp()));
    }

    fn request_context(&self, from: Option<DiskId>, to: Option<DiskId>) -> RpcContext {
        let cached = self.view.read();
        let with_incarnation =
            |disk: Option<DiskId>| disk.and_then(|disk| Some((disk, *cached.incarnations.get(&disk)?)));
        RpcContext { cluster: *self.cluster_stamp.read(), from: with_incarnation(from), to: with_incarnation(to) }
    }

    /// Records that the node at `address` knows of a cluster recovery that this process has missed.
    pub fn record_recovered_node(&self, address: &str) {
        *self.recovered_node.lock() = Some(address.to_owned());
    }

    /// Takes the address recorded by [`Self::record_recovered_node`], if any.
    pub fn take_recovered_node(&self) -> Option<String> {
        self.recovered_node.lock().take()
    }

    /// Sets the disks' addresses and incarnations. Called by a node, which learns them from heartbeats; `addresses`
    /// omits that node's own disks.
    pub fn set_disk_locations(&self, addresses: HashMap<DiskId, String>, locations: &[DiskLocation]) {
        let mut cached = self.view.write();
        cached.addresses = addresses;
        cached.incarnations = locations.iter().map(|location| (location.disk, location.life)).collect();
    }

    /// Sends a heartbeat to a node, and returns the heartbeat with which the node responds.
    ///
    /// # Errors
    /// See [`RpcError`].
    pub async fn send_heartbeat(&self, address: &str, heartbeat: &FullHeartbeat) -> Result<FullHeartbeat, RpcError> {
        let body = RpcBody::from_message(heartbeat)?;
        self.call(address, Method::POST, path::HELLO, body, HEARTBEAT_TIMEOUT)
            .await?
            .read_message(message::MAX_RESPONSE_LEN)
            .await
    }

    /// Fetches a node's view of its cluster.
    ///
    /// # Errors
    /// See [`RpcError`].
    pub async fn fetch_view(&self, address: &str) -> Result<RoutingView, RpcError> {
        let response = self.call(address, Method::GET, path::VIEW, RpcBody::Empty, VIEW_TIMEOUT).await?;
        response.read_message(message::MAX_RESPONSE_LEN).await
    }

    /// Fetches a waiting node's ballot, its vote on which node forms the cluster.
    ///
    /// # Errors
    /// See [`RpcError`]. A node that is not waiting for a cluster has no such route.
    pub async fn fetch_ballot(&self, address: &str) -> Result<FormationBallot, RpcError> {
        let response = self.call(address, Method::GET, path::WAITING, RpcBody::Empty, VIEW_TIMEOUT).await?;
        response.read_message(message::MAX_RESPONSE_LEN).await
    }

    /// Sends a Raft message to the node that has `disk`, and returns the reply. `from` is the sending disk, if any.
    ///
    /// # Errors
    /// See [`RpcError`].
    pub async fn send_raft_message(
        &self,
        from: Option<DiskId>,
        disk: DiskId,
        message: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, RpcError> {
        let unknown = || RpcError::NotSent(format!("the address of disk {disk} is unknown"));
        let address = self.disk_address(disk).ok_or_else(unknown)?;
        let response = self
            .call_between_disks((from, Some(disk)), &address, Method::POST, path::RAFT, RpcBody::Raft(message), timeout)
            .await?;
        Ok(response.read_bytes(message::MAX_RAFT_MESSAGE_LEN).await?.into())
    }

    /// Compares the seeds `names`, and adopts the cluster map of the best one.
    async fn poll_seeds_and_adopt_best(&self, names: &[String]) -> Result<(), RpcError> {
        let mut addresses = resolve_addresses(names).await;
        let seeds = self.poll_seeds(&addresses).await;
        let seed = seeds.best_seed().ok_or_else(|| seeds.summary_error())?;
        if let Some(problem) = seeds.wrong_cluster_problem(seed, names) {
            return Err(RpcError::Typed { code: message::WRONG_CLUSTER_CODE.to_owned(), text: problem.to_string() });
        }
        seeds.log_foreign_seeds(seed);
        // Call the chosen seed first, since the others may hang.
        addresses.sort_by_key(|address| *address != seed.address);
        *self.join_addresses.write() = addresses;
        self.adopt_view(&seed.address, seed.view.clone())?;
        self.refresh_level(&seed.address).await
    }

    /// Fetches the cluster map from the first node that provides it.
    async fn refresh_view(&self, freshness: MapFreshness) -> Result<(), RpcError> {
        let mut failure = None;
        let mut auth_failure = None;
        for address in self.addresses_by_preference() {
            let view = self.fetch_current_view(&address, freshness).await;
            if view.as_ref().is_ok_and(|view| !has_root_majority(view, None)) {
                self.demote_node(&address);
            }
            match view {
                Ok(view) => match self.adopt_view(&address, view) {
                    Ok(()) => return self.refresh_level(&address).await,
                    Err(error) => failure = Some(error),
                },
                Err(error @ RpcError::Unauthorized(_)) => auth_failure = Some(error),
                Err(error) => failure = Some(error),
            }
            self.demote_node(&address);
        }
        // Report an authentication failure only if all nodes rejected this process.
        Err(failure.or(auth_failure).unwrap_or_else(|| RpcError::NotSent("no node address is known".to_owned())))
    }

    fn adopt_view(&self, address: &str, view: RoutingView) -> Result<(), RpcError> {
        let mut cached = self.view.write();
        if view.map.cluster != cached.map.cluster && cached.map.epoch > Epoch(0) {
            return Err(RpcError::Refused(format!("the node at {address} belongs to another cluster")));
        }
        let refused = |reason: &str| Err(RpcError::Refused(reason.to_owned()));
        let relation = match cached.map.epoch {
            Epoch(0) => GenerationRelation::Newer,
            _ => cached.map.generation.compare_peer(&view.map.generation),
        };
        match relation {
            GenerationRelation::Same | GenerationRelation::Newer => {}
            GenerationRelation::Older => return refused("the node has not yet learned of the cluster's recovery"),
            GenerationRelation::Foreign => {
                return refused("the node belongs to a part of the cluster that was recovered separately");
            }
        }
        cached.fetched_at = Instant::now();
        cached.up_disks = view.up.iter().copied().collect();
        if relation == GenerationRelation::Newer || view.map.epoch >= cached.map.epoch {
            self.set_cluster_stamp(&view.map);
            cached.addresses = disk_addresses(&view, address);
            cached.incarnations = view.places.iter().map(|location| (location.disk, location.life)).collect();
            cached.map = view.map;
        }
        Ok(())
    }

    /// Returns all known node addresses, with the demoted and then the avoided ones last.
    fn addresses_by_preference(&self) -> Vec<String> {
        let mut nodes = self.join_addresses.read().clone();
        nodes.extend(self.view.read().addresses.values().cloned());
        let mut seen = HashSet::new();
        nodes.retain(|address| seen.insert(address.clone()));
        let now = Instant::now();
        let mut avoided = self.avoided_until.lock();
        avoided.retain(|_, until| *until > now);
        let mut demoted = self.demoted_at.lock();
        demoted.retain(|address, _| seen.contains(address));
        nodes.sort_by_key(|address| (avoided.contains_key(address), demoted.get(address).copied()));
        nodes
    }

    fn demote_node(&self, address: &str) {
        self.demoted_at.lock().insert(address.to_owned(), Instant::now());
    }

    fn avoid_node_for_backoff(&self, address: &str) {
        self.avoided_until.lock().insert(address.to_owned(), Instant::now() + UNRESPONSIVE_BACKOFF);
    }

    fn is_avoided(&self, address: &str) -> bool {
        self.avoided_until.lock().get(address).is_some_and(|until| *until > Instant::now())
    }

    fn disk_address(&self, disk: DiskId) -> Option<String> {
        self.view.read().addresses.get(&disk).cloned()
    }

    /// Returns a handle to a remote disk, or `None` if its address is unknown.
    pub fn repair_service(self: &Arc<Self>, id: DiskId) -> Option<Arc<dyn RepairService>> {
        self.disk_address(id)?;
        Some(Arc::new(RemoteDisk { remote: self.clone(), id }))
    }
}

/// Returns each disk's address: the one last reported for the disk, or else its node's address in the cluster map. A
/// wildcard address is replaced by `responder`, the address at which the node just responded.
fn disk_addresses(view: &RoutingView, responder: &str) -> HashMap<DiskId, String> {
    let address = |address: &str| match address.parse::<std::net::SocketAddr>() {
        Ok(socket) if socket.ip().is_unspecified() => responder.to_owned(),
        _ => address.to_owned(),
    };
    let map = &view.map;
    let mut addresses: HashMap<DiskId, String> =
        map.disks.iter().filter_map(|disk| Some((disk.id, address(&map.node(disk.node)?.address)))).collect();
    addresses.extend(view.places.iter().map(|location| (location.disk, address(&location.address))));
    addresses
}

/// The cluster as seen by a gateway that runs in a process of its own.
struct RemoteCluster(Arc<RpcClient>);

impl ClusterDisks for RemoteCluster {
    fn map(&self) -> Arc<ClusterMap> {
        self.0.view.read().map.clone()
    }

    fn refresh_map(&self) -> BoxFuture<'_, ()> {
        let refresh = async { self.0.refresh_view(MapFreshness::Refreshed).await.is_ok() };
        self.0.extra_refreshes.run_or_share_later_run(EXTRA_REFRESH_TIMEOUT, refresh).map(drop).boxed()
    }

    fn disk(&self, id: DiskId) -> Option<Arc<dyn DiskService>> {
        let disk = self.0.repair_service(id)?;
        Some(disk)
    }

    fn repair_disk(&self, id: DiskId) -> Option<Arc<dyn RepairService>> {
        self.0.repair_service(id)
    }

    fn is_up(&self, id: DiskId) -> bool {
        let cached = self.0.view.read();
        cached.up_disks.contains(&id)
            && cached.fetched_at.elapsed() < MAX_VIEW_AGE
            && cached.addresses.get(&id).is_some_and(|address| !self.0.is_avoided(address))
    }

    fn level(&self) -> ClusterLevel {
        self.0.active_level()
    }

    fn level_report(
        &self,
        node: NodeId,
        raise_to: Option<UpgradeLevels>,
    ) -> BoxFuture<'_, Result<Option<LevelReport>, ServiceError>> {
        async move { self.0.raise_or_fetch_levels(&self.map(), node, raise_to).await }.boxed()
    }

    fn scarce_memory(&self, node: NodeId) -> BoxFuture<'_, Vec<String>> {
        async move { self.0.fetch_scarce_memory(&self.map(), node).await }.boxed()
    }

    fn reports(&self) -> BoxFuture<'_, Vec<NodeReport>> {
        self.0.fetch_all_reports().boxed()
    }

    fn overview(&self) -> BoxFuture<'_, Result<ClusterOverview, ServiceError>> {
        async move {
            let mut failure = ServiceError::Unavailable;
            for address in self.0.addresses_by_preference() {
                let response = self.0.call(&address, Method::GET, path::OVERVIEW, RpcBody::Empty, VIEW_TIMEOUT).await;
                match response {
                    Ok(response) => return Ok(response.read_message(message::MAX_RESPONSE_LEN).await?),
                    Err(error) => failure = error.into(),
                }
            }
            Err(failure)
        }
        .boxed()
    }
}

#[cfg(test)]
#[path = "harness_test.rs"]
mod harness;

#[cfg(test)]
#[path = "transport_test.rs"]
mod transport_tests;

#[cfg(test)]
#[path = "transfer_test.rs"]
mod transfer_tests;

#[cfg(test)]
#[path = "certificates_test.rs"]
mod certificates_tests;
