//! The cluster client: implements the traits of `cairn-storage-api` over the nodes' internal HTTP API. Passes responses
//! on unchanged, and avoids an unresponsive node for a while.

mod batch;
mod bulk;
mod call;
mod changes;
mod connection;
mod disk;
mod http3;
mod level;
mod meta;
mod pool;
mod ranges;
mod recovered;
mod report;
pub mod seeds;
mod upload;

use std::collections::{HashMap, HashSet};
use std::sync::atomic::AtomicU32;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cairn_storage_api::client::{Client, DiskService, Disks, RepairService, ServiceError};
use cairn_storage_api::cluster::report::NodeReport;
use cairn_storage_api::status::{LevelReport, Overview};
use cairn_storage_base::supervisor::tasks;
use cairn_storage_base::types::{
    ClusterId, ClusterMap, DiskId, Epoch, Incarnation, Level, Levels, NodeId, Relation, Stamp,
};
use call::Body;
use connection::Connector;
use disk::RemoteDisk;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::Method;
use parking_lot::{Mutex, RwLock};
use pool::Pool;

use crate::cluster::formation::has_majority;
use crate::cluster::{Ballot, Credentials, SingleFlight};
use crate::mdns;
use crate::wire::map_delta::{Digest, Freshness, Routes};
use crate::wire::{Context, Hello, Place, Protocol, View, message, path};
pub use call::CallError;
pub use connection::refuses_connections;

/// How often the client fetches the cluster map, and which disks are up, from a node.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum time between two extra fetches of the cluster map, and how long a caller waits for one.
const EXTRA_REFRESH_GAP: Duration = Duration::from_millis(50);
const EXTRA_REFRESH_TIMEOUT: Duration = Duration::from_millis(1500);
/// If no node has provided the cluster map for this long, no disk counts as up.
const STALE_AFTER: Duration = Duration::from_secs(5);
/// How long an unresponsive node is avoided.
const UNRESPONSIVE_BACKOFF: Duration = Duration::from_secs(2);
const VIEW_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout of a heartbeat.
const HELLO_TIMEOUT: Duration = Duration::from_secs(2);
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Why connecting to the cluster failed.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("no address to join was given")]
    NoAddress,
    #[error(
        "the cluster secret or the certificate does not match the cluster's, or the clocks are more than five minutes apart ({0})"
    )]
    Refused(String),
    #[error("no node responds: {0}")]
    Unreachable(String),
}

/// Connects to the cluster of the [best](seeds::Seeds::best) of `addresses` (`host:port`), retrying for up to `timeout`.
/// The returned client refreshes its cluster map in the background until it is dropped.
///
/// # Errors
/// See [`ConnectError`]. A wrong cluster secret fails immediately.
#[inline(never)]
pub fn connect(
    addresses: &[String],
    credentials: Arc<Credentials>,
    protocol: Protocol,
    timeout: Duration,
) -> BoxFuture<'_, Result<Client, ConnectError>> {
    Box::pin(connect_unboxed(addresses, credentials, protocol, timeout))
}

async fn connect_unboxed(
    addresses: &[String],
    credentials: Arc<Credentials>,
    protocol: Protocol,
    patience: Duration,
) -> Result<Client, ConnectError> {
    if addresses.is_empty() {
        return Err(ConnectError::NoAddress);
    }
    let remote = Arc::new(Remote::new(credentials, "gateway", protocol));
    let deadline = Instant::now() + patience;
    let mut has_warned = false;
    loop {
        match remote.choose_cluster(addresses).await {
            Ok(()) => break,
            // A node discovered on the LAN may belong to any cluster.
            Err(CallError::Unauthorized(text)) if !mdns::is_among(addresses) => {
                return Err(ConnectError::Refused(text));
            }
            Err(error) if Instant::now() >= deadline => return Err(ConnectError::Unreachable(error.to_string())),
            Err(error) => {
                if !has_warned {
                    tracing::warn!(%error, patience = ?patience, "no node has responded yet; still trying");
                    has_warned = true;
                }
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        }
    }
    tasks::CLUSTER_VIEW.spawn((Arc::downgrade(&remote), addresses.to_vec()), follow_cluster);
    let cluster = Arc::new(Cluster(remote));
    Ok(Client::new(cluster.clone(), cluster))
}

async fn follow_cluster((remote, addresses): (Weak<Remote>, Vec<String>)) {
    tokio::join!(recovered::watch(remote.clone()), refresh_periodically(remote, addresses));
}

async fn refresh_periodically(remote: Weak<Remote>, addresses: Vec<String>) {
    loop {
        tokio::time::sleep(REFRESH_INTERVAL).await;
        let Some(remote) = remote.upgrade() else { return };
        if let Err(error) = remote.refresh(Freshness::Cached).await {
            tracing::debug!(%error, "failed to fetch the cluster map from any node");
            *remote.joins.write() = resolve(&addresses).await;
        }
    }
}

/// Returns a client builder for liveness probes. It uses no proxy and no system certificates, which may be missing.
pub fn plain() -> reqwest::ClientBuilder {
    reqwest::Client::builder().no_proxy().tls_certs_only([])
}

/// Resolves each `host:port` name to all its addresses, and `mdns` to the announced nodes. A name that does not resolve
/// is returned unchanged.
pub async fn resolve(names: &[String]) -> Vec<String> {
    let mut addresses = Vec::new();
    for name in names {
        if name == mdns::NAME {
            addresses.extend(mdns::announced());
            continue;
        }
        if name.parse::<std::net::SocketAddr>().is_ok() {
            addresses.push(name.clone());
            continue;
        }
        let found = tokio::time::timeout(RESOLVE_TIMEOUT, tokio::net::lookup_host(name.as_str())).await;
        match found {
            Ok(Ok(found)) => addresses.extend(found.map(|address| address.to_string())),
            _ => addresses.push(name.clone()),
        }
    }
    let mut seen = HashSet::new();
    addresses.retain(|address| seen.insert(address.clone()));
    addresses
}

/// Connections to remote nodes, and the cached cluster state for routing requests.
pub struct Remote {
    pool: Pool,
    joins: RwLock<Vec<String>>,
    known: RwLock<ClusterView>,
    /// Unresponsive nodes, and until when they are avoided.
    avoided: Mutex<HashMap<String, Instant>>,
    /// When each node last failed a request or reached no majority. A node that responds may still be cut off from the
    /// others, so they are preferred until they fail too.
    demoted: Mutex<HashMap<String, Instant>>,
    leaders: Mutex<meta::Leaders>,
    /// The cluster id and generation (recovery history) sent with each request; `None` until this process has a
    /// cluster.
    cluster: RwLock<Option<(ClusterId, Stamp)>>,
    /// The address of a node that rejected this process for having missed a `cairn recover`, and so has the current
    /// cluster map.
    newer: Mutex<Option<String>>,
    /// The highest [`Level`] that a node of the cluster has reported as active.
    level: AtomicU32,
    /// The routes that a gateway last received, with their digest.
    routes: Mutex<Option<Arc<(Digest, Routes)>>>,
    extra_refreshes: SingleFlight,
}

struct ClusterView {
    map: Arc<ClusterMap>,
    up: HashSet<DiskId>,
    /// The address of each disk's node.
    addresses: HashMap<DiskId, String>,
    /// The latest known incarnation of each disk.
    lives: HashMap<DiskId, Incarnation>,
    at: Instant,
}

impl Remote {
    /// Creates a client. `who` is the DNS label that identifies this process in TLS handshakes.
    pub fn new(credentials: Arc<Credentials>, who: &str, protocol: Protocol) -> Self {
        let known = ClusterView {
            map: Arc::default(),
            up: HashSet::new(),
            addresses: HashMap::new(),
            lives: HashMap::new(),
            at: Instant::now(),
        };
        Self {
            pool: Pool::new(Connector::new(credentials, who, protocol)),
            joins: RwLock::default(),
            known: RwLock::new(known),
            avoided: Mutex::default(),
            demoted: Mutex::default(),
            leaders: Mutex::default(),
            cluster: RwLock::default(),
            newer: Mutex::default(),
            level: AtomicU32::new(Level::V1.0),
            routes: Mutex::default(),
            extra_refreshes: SingleFlight::new(EXTRA_REFRESH_GAP),
        }
    }

    /// Sets the cluster id and generation that requests carry to those of `map`.
    pub fn set_cluster(&self, map: &ClusterMap) {
        *self.cluster.write() = Some((map.cluster, map.generation.stamp()));
    }

    fn context(&self, from: Option<DiskId>, to: Option<DiskId>) -> Context {
        let known = self.known.read();
        let life = |disk: Option<DiskId>| disk.and_then(|disk| Some((disk, *known.lives.get(&disk)?)));
        Context { cluster: *self.cluster.read(), from: life(from), to: life(to) }
    }

    /// Records that the node at `address` knows of a cluster recovery that this process has missed.
    pub fn note_newer(&self, address: &str) {
        *self.newer.lock() = Some(address.to_owned());
    }

    /// Takes the address recorded by [`Self::note_newer`], if any.
    pub fn take_newer(&self) -> Option<String> {
        self.newer.lock().take()
    }

    /// Sets the disks' addresses and incarnations. Called by a node, which learns them from heartbeats; `addresses`
    /// omits that node's own disks.
    pub fn set_places(&self, addresses: HashMap<DiskId, String>, places: &[Place]) {
        let mut known = self.known.write();
        known.addresses = addresses;
        known.lives = places.iter().map(|place| (place.disk, place.life)).collect();
    }

    /// Sends a heartbeat to a node, and returns the heartbeat with which the node responds.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn hello(&self, address: &str, hello: &Hello) -> Result<Hello, CallError> {
        let body = Body::message(hello)?;
        self.call(address, Method::POST, path::HELLO, body, HELLO_TIMEOUT).await?.message(message::MAX_ANSWER_LEN).await
    }

    /// Fetches a node's view of its cluster.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn view(&self, address: &str) -> Result<View, CallError> {
        let answer = self.call(address, Method::GET, path::VIEW, Body::Empty, VIEW_TIMEOUT).await?;
        answer.message(message::MAX_ANSWER_LEN).await
    }

    /// Fetches a waiting node's ballot, its vote on which node forms the cluster.
    ///
    /// # Errors
    /// See [`CallError`]. A node that is not waiting for a cluster has no such route.
    pub async fn waiting(&self, address: &str) -> Result<Ballot, CallError> {
        let answer = self.call(address, Method::GET, path::WAITING, Body::Empty, VIEW_TIMEOUT).await?;
        answer.message(message::MAX_ANSWER_LEN).await
    }

    /// Sends a Raft message to the node that has `disk`, and returns the reply. `from` is the sending disk, if any.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn raft(
        &self,
        from: Option<DiskId>,
        disk: DiskId,
        message: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, CallError> {
        let unknown = || CallError::NotSent(format!("the address of disk {disk} is unknown"));
        let address = self.address_of(disk).ok_or_else(unknown)?;
        let answer =
            self.call_as((from, Some(disk)), &address, Method::POST, path::RAFT, Body::Raft(message), timeout).await?;
        Ok(answer.bytes(message::MAX_RAFT_LEN).await?.into())
    }

    /// Compares the seeds `names`, and adopts the cluster map of the best one.
    async fn choose_cluster(&self, names: &[String]) -> Result<(), CallError> {
        let mut addresses = resolve(names).await;
        let seeds = self.seeds(&addresses).await;
        let seed = seeds.best().ok_or_else(|| seeds.failure())?;
        if let Some(problem) = seeds.reason_to_avoid(seed, names) {
            return Err(CallError::Typed { code: message::WRONG_CLUSTER.to_owned(), text: problem.to_string() });
        }
        seeds.log_outsiders(seed);
        // Call the chosen seed first, since the others may hang.
        addresses.sort_by_key(|address| *address != seed.address);
        *self.joins.write() = addresses;
        self.take(&seed.address, seed.view.clone())?;
        self.refresh_level(&seed.address).await
    }

    /// Fetches the cluster map from the first node that provides it.
    async fn refresh(&self, freshness: Freshness) -> Result<(), CallError> {
        let (mut failure, mut refusal) = (None, None);
        for address in self.nodes() {
            let view = self.current_view(&address, freshness).await;
            if view.as_ref().is_ok_and(|view| !has_majority(view, None)) {
                self.demote(&address);
            }
            match view {
                Ok(view) => match self.take(&address, view) {
                    Ok(()) => return self.refresh_level(&address).await,
                    Err(error) => failure = Some(error),
                },
                Err(error @ CallError::Unauthorized(_)) => refusal = Some(error),
                Err(error) => failure = Some(error),
            }
            self.demote(&address);
        }
        // Report an authentication failure only if all nodes rejected this process.
        Err(failure.or(refusal).unwrap_or_else(|| CallError::NotSent("no node address is known".to_owned())))
    }

    fn take(&self, from: &str, view: View) -> Result<(), CallError> {
        let mut known = self.known.write();
        if view.map.cluster != known.map.cluster && known.map.epoch > Epoch(0) {
            return Err(CallError::Refused(format!("the node at {from} belongs to another cluster")));
        }
        let refused = |why: &str| Err(CallError::Refused(why.to_owned()));
        let relation = match known.map.epoch {
            Epoch(0) => Relation::Newer,
            _ => known.map.generation.of(&view.map.generation),
        };
        match relation {
            Relation::Same | Relation::Newer => {}
            Relation::Older => return refused("the node has not yet learned of the cluster's recovery"),
            Relation::Foreign => {
                return refused("the node belongs to a part of the cluster that was recovered separately");
            }
        }
        known.at = Instant::now();
        known.up = view.up.iter().copied().collect();
        if relation == Relation::Newer || view.map.epoch >= known.map.epoch {
            self.set_cluster(&view.map);
            known.addresses = addresses(&view, from);
            known.lives = view.places.iter().map(|place| (place.disk, place.life)).collect();
            known.map = view.map;
        }
        Ok(())
    }

    /// Returns all known node addresses, with the demoted and then the avoided ones last.
    fn nodes(&self) -> Vec<String> {
        let mut nodes = self.joins.read().clone();
        nodes.extend(self.known.read().addresses.values().cloned());
        let mut seen = HashSet::new();
        nodes.retain(|address| seen.insert(address.clone()));
        let now = Instant::now();
        let mut avoided = self.avoided.lock();
        avoided.retain(|_, until| *until > now);
        let mut demoted = self.demoted.lock();
        demoted.retain(|address, _| seen.contains(address));
        nodes.sort_by_key(|address| (avoided.contains_key(address), demoted.get(address).copied()));
        nodes
    }

    fn demote(&self, address: &str) {
        self.demoted.lock().insert(address.to_owned(), Instant::now());
    }

    fn avoid(&self, address: &str) {
        self.avoided.lock().insert(address.to_owned(), Instant::now() + UNRESPONSIVE_BACKOFF);
    }

    fn is_avoided(&self, address: &str) -> bool {
        self.avoided.lock().get(address).is_some_and(|until| *until > Instant::now())
    }

    fn address_of(&self, disk: DiskId) -> Option<String> {
        self.known.read().addresses.get(&disk).cloned()
    }

    /// Returns a handle to a remote disk, or `None` if its address is unknown.
    pub fn repair_disk(self: &Arc<Self>, id: DiskId) -> Option<Arc<dyn RepairService>> {
        self.address_of(id)?;
        Some(Arc::new(RemoteDisk { remote: self.clone(), id }))
    }
}

/// Returns each disk's address: the one last reported for the disk, or else its node's address in the cluster map. A
/// wildcard address is replaced by `from`, the address at which the node just responded.
fn addresses(view: &View, from: &str) -> HashMap<DiskId, String> {
    let address = |address: &str| match address.parse::<std::net::SocketAddr>() {
        Ok(socket) if socket.ip().is_unspecified() => from.to_owned(),
        _ => address.to_owned(),
    };
    let map = &view.map;
    let mut addresses: HashMap<DiskId, String> =
        map.disks.iter().filter_map(|disk| Some((disk.id, address(&map.node(disk.node)?.address)))).collect();
    addresses.extend(view.places.iter().map(|place| (place.disk, address(&place.address))));
    addresses
}

/// The cluster as seen by a gateway that runs in a process of its own.
struct Cluster(Arc<Remote>);

impl Disks for Cluster {
    fn map(&self) -> Arc<ClusterMap> {
        self.0.known.read().map.clone()
    }

    fn refresh_map(&self) -> BoxFuture<'_, ()> {
        let refresh = async { self.0.refresh(Freshness::Refreshed).await.is_ok() };
        self.0.extra_refreshes.run(EXTRA_REFRESH_TIMEOUT, refresh).map(drop).boxed()
    }

    fn disk(&self, id: DiskId) -> Option<Arc<dyn DiskService>> {
        let disk = self.0.repair_disk(id)?;
        Some(disk)
    }

    fn repair_disk(&self, id: DiskId) -> Option<Arc<dyn RepairService>> {
        self.0.repair_disk(id)
    }

    fn is_up(&self, id: DiskId) -> bool {
        let known = self.0.known.read();
        known.up.contains(&id)
            && known.at.elapsed() < STALE_AFTER
            && known.addresses.get(&id).is_some_and(|address| !self.0.is_avoided(address))
    }

    fn level(&self) -> Level {
        self.0.level()
    }

    fn level_report(
        &self,
        node: NodeId,
        raise_to: Option<Levels>,
    ) -> BoxFuture<'_, Result<Option<LevelReport>, ServiceError>> {
        async move { self.0.level_report(&self.map(), node, raise_to).await }.boxed()
    }

    fn scarce_memory(&self, node: NodeId) -> BoxFuture<'_, Vec<String>> {
        async move { self.0.scarce_memory(&self.map(), node).await }.boxed()
    }

    fn reports(&self) -> BoxFuture<'_, Vec<NodeReport>> {
        self.0.reports().boxed()
    }

    fn overview(&self) -> BoxFuture<'_, Result<Overview, ServiceError>> {
        async move {
            let mut failure = ServiceError::Unavailable;
            for address in self.0.nodes() {
                let answer = self.0.call(&address, Method::GET, path::OVERVIEW, Body::Empty, VIEW_TIMEOUT).await;
                match answer {
                    Ok(answer) => return Ok(answer.message(message::MAX_ANSWER_LEN).await?),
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
#[path = "upload_test.rs"]
mod upload_tests;

#[cfg(test)]
#[path = "certificates_test.rs"]
mod certificates_tests;
