//! Connection pool. An HTTP/1.1 request has a connection to itself. With HTTP/2 and HTTP/3, the requests of one class
//! (lane) to a node share a connection. With HTTP/2, a node also has dedicated connections for long transfers (`bulk`).
//!
//! reqwest cannot replace this pool: it keeps one multiplexed connection per host, and its HTTP/3 support is unstable.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use cairn_storage_base::runtime;
use cairn_storage_base::types::DiskId;
use cairn_storage_base::{descriptors, memory};
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::RpcError;
use super::bulk::{self, BulkPool, NodeBulkConnections};
use super::connection::{NodeConnection, NodeConnector};
use crate::wire::protocol::{MAX_STREAMS, RpcProtocol};

/// Maximum number of idle HTTP/1.1 connections per node.
const MAX_IDLE_CONNECTIONS: usize = 64;
/// How long an unused connection is kept. Shorter than the server's timeout, so that no request is sent just as the
/// server closes the connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A class of requests that share a connection. Lanes never queue behind each other or compete for streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum ConnectionLane {
    Heartbeats,
    Raft,
    /// Snapshots and large batches of entries, which must not delay heartbeats.
    RaftBulk,
    Metadata,
    Disk(DiskId),
}

type PendingConnection = Shared<BoxFuture<'static, Result<Arc<NodeConnection>, RpcError>>>;

pub(super) struct RpcConnectionPool {
    connector: Arc<NodeConnector>,
    state: Arc<Mutex<RpcPoolState>>,
    bulk_slots: Arc<Semaphore>,
}

struct RpcPoolState {
    /// Idle connections and when they became idle, the newest last.
    idle: HashMap<String, Vec<(Arc<NodeConnection>, Instant)>>,
    lanes: HashMap<(String, ConnectionLane), MultiplexedLane>,
    dedicated: HashMap<String, Arc<NodeBulkConnections>>,
    last_idle_check: Instant,
}

struct MultiplexedLane {
    connection: PendingConnection,
    streams: Arc<Semaphore>,
    bulk: Arc<BulkPool>,
    last_used: Instant,
}

/// Permission to send one request on a connection. Dropping it returns the connection or stream to the pool.
pub(super) struct ConnectionLease {
    pub(super) connection: Arc<NodeConnection>,
    kind: LeaseKind,
}

enum LeaseKind {
    Exclusive { state: Arc<Mutex<RpcPoolState>>, address: String },
    Stream { _permit: OwnedSemaphorePermit, bulk: Arc<BulkPool> },
}

impl RpcConnectionPool {
    pub(super) fn new(connector: NodeConnector) -> Self {
        let state = RpcPoolState {
            idle: HashMap::new(),
            lanes: HashMap::new(),
            dedicated: HashMap::new(),
            last_idle_check: Instant::now(),
        };
        let max_bulk = memory::scale_to_budget(bulk::MAX_CONNECTIONS_PER_PROCESS, bulk::MAX_CONNECTIONS_PER_NODE);
        let bulk_slots = Arc::new(Semaphore::new(max_bulk.min(descriptors::installed_limits().optional_connections)));
        Self { connector: Arc::new(connector), state: Arc::new(Mutex::new(state)), bulk_slots }
    }

    pub(super) fn protocol(&self) -> RpcProtocol {
        self.connector.protocol
    }

    /// Leases a connection to `address` for one request. A new connection is opened in a separate task that survives
    /// the request, because opening may take longer than a heartbeat's timeout, and a later heartbeat can then use the
    /// connection.
    pub(super) async fn acquire_lease(&self, address: &str, lane: ConnectionLane) -> Result<ConnectionLease, RpcError> {
        if matches!(self.connector.protocol, RpcProtocol::Plain | RpcProtocol::Http1) {
            return self.lease_exclusive(address.to_owned()).await;
        }
        let (opening, streams, bulk) = self.get_or_open_lane(address, lane);
        let connection = opening.await?;
        let permit = streams.acquire_owned().await.map_err(|error| RpcError::NotSent(error.to_string()))?;
        Ok(ConnectionLease { connection, kind: LeaseKind::Stream { _permit: permit, bulk } })
    }

    async fn lease_exclusive(&self, address: String) -> Result<ConnectionLease, RpcError> {
        let connector = self.connector.clone();
        let state = self.state.clone();
        let idle = state.lock().take_idle(&address);
        if let Some(connection) = idle {
            return Ok(ConnectionLease { connection, kind: LeaseKind::Exclusive { state, address } });
        }
        let opening = runtime::spawn(async move {
            let connection = connector.open(&address).await?;
            Ok(ConnectionLease { connection, kind: LeaseKind::Exclusive { state, address } })
        });
        opening.await.map_err(|error| RpcError::NotSent(error.to_string()))?
    }

    fn get_or_open_lane(
        &self,
        address: &str,
        lane: ConnectionLane,
    ) -> (PendingConnection, Arc<Semaphore>, Arc<BulkPool>) {
        let mut state = self.state.lock();
        state.close_idle_if_due();
        let RpcPoolState { lanes, dedicated, .. } = &mut *state;
        let mut open = || {
            let node = dedicated
                .entry(address.to_owned())
                .or_insert_with(|| NodeBulkConnections::new(self.bulk_slots.clone()));
            let connector = self.connector.clone();
            let address = address.to_owned();
            let connection = async move { connector.open(&address).await }.boxed().shared();
            runtime::spawn(connection.clone());
            let bulk = BulkPool::new(self.connector.clone(), node.clone());
            let streams = Arc::new(Semaphore::new(MAX_STREAMS as usize));
            MultiplexedLane { connection, streams, bulk, last_used: Instant::now() }
        };
        let lane = lanes.entry((address.to_owned(), lane)).and_modify(|lane| match lane.connection.peek() {
            Some(opened) if !opened.as_ref().is_ok_and(|connection| connection.is_usable()) => *lane = open(),
            _ => lane.last_used = Instant::now(),
        });
        let lane = lane.or_insert_with(open);
        (lane.connection.clone(), lane.streams.clone(), lane.bulk.clone())
    }
}

impl RpcPoolState {
    fn take_idle(&mut self, address: &str) -> Option<Arc<NodeConnection>> {
        self.close_idle_if_due();
        let idle = self.idle.get_mut(address)?;
        let newest = idle.iter().rposition(|(connection, _)| connection.is_usable() && !connection.is_busy())?;
        Some(idle.remove(newest).0)
    }

    /// Drops connections that were not used recently. Requests in flight keep theirs.
    fn close_idle_if_due(&mut self) {
        if self.last_idle_check.elapsed() < IDLE_CHECK_INTERVAL {
            return;
        }
        self.last_idle_check = Instant::now();
        self.lanes.retain(|_, lane| lane.last_used.elapsed() < IDLE_TIMEOUT);
        self.dedicated.retain(|_, node| Arc::strong_count(node) > 1);
        self.dedicated.values().for_each(|node| node.close_idle(IDLE_TIMEOUT));
        self.idle.retain(|_, idle| {
            idle.retain(|(connection, since)| {
                // A connection that stays busy is still writing a cancelled request, and holds its bytes.
                let max_idle = if connection.is_busy() { IDLE_CHECK_INTERVAL } else { IDLE_TIMEOUT };
                connection.is_usable() && since.elapsed() < max_idle
            });
            !idle.is_empty()
        });
    }
}

impl ConnectionLease {
    /// Returns the lane's access to dedicated connections, if its requests share a connection.
    pub(super) fn bulk_pool(&self) -> Option<&Arc<BulkPool>> {
        match &self.kind {
            LeaseKind::Stream { bulk, .. } => Some(bulk),
            LeaseKind::Exclusive { .. } => None,
        }
    }
}

impl Drop for ConnectionLease {
    fn drop(&mut self) {
        if let LeaseKind::Exclusive { state, address } = &mut self.kind {
            let mut state = state.lock();
            let idle = state.idle.entry(std::mem::take(address)).or_default();
            if idle.len() >= MAX_IDLE_CONNECTIONS.min(descriptors::installed_limits().optional_connections) {
                idle.remove(0);
            }
            idle.push((self.connection.clone(), Instant::now()));
        }
    }
}
