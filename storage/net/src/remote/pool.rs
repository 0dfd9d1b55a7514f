//! Connection pool. An HTTP/1.1 request has a connection to itself. With HTTP/2 and HTTP/3, the requests of one class
//! (lane) to a node share a connection. With HTTP/2, a node also has dedicated connections for long uploads (`bulk`).
//!
//! reqwest cannot replace this pool: it keeps one multiplexed connection per host, and its HTTP/3 support is unstable.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use cairn_storage_base::types::DiskId;
use cairn_storage_base::{descriptors, memory};
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::CallError;
use super::bulk::{self, BulkPool, NodeConnections};
use super::connection::{Connection, Connector};
use crate::wire::protocol::{MAX_STREAMS, Protocol};

/// Maximum number of idle HTTP/1.1 connections per node.
const IDLE_CONNECTIONS: usize = 64;
/// How long an unused connection is kept. Shorter than the server's timeout, so that no request is sent just as the
/// server closes the connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// A class of requests that share a connection. Lanes never queue behind each other or compete for streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Lane {
    Greetings,
    Raft,
    /// Snapshots and large batches of entries, which must not delay heartbeats.
    RaftBulk,
    Metadata,
    Disk(DiskId),
}

type PendingConnection = Shared<BoxFuture<'static, Result<Arc<Connection>, CallError>>>;

pub(super) struct Pool {
    connector: Arc<Connector>,
    kept: Arc<Mutex<PoolState>>,
    bulk_slots: Arc<Semaphore>,
}

struct PoolState {
    /// Idle connections and when they became idle, the newest last.
    idle: HashMap<String, Vec<(Arc<Connection>, Instant)>>,
    lanes: HashMap<(String, Lane), Multiplexed>,
    dedicated: HashMap<String, Arc<NodeConnections>>,
    swept: Instant,
}

struct Multiplexed {
    connection: PendingConnection,
    streams: Arc<Semaphore>,
    bulk: Arc<BulkPool>,
    used: Instant,
}

/// Permission to send one request on a connection. Dropping it returns the connection or stream to the pool.
pub(super) struct Lease {
    pub(super) connection: Arc<Connection>,
    share: Share,
}

enum Share {
    Whole { kept: Arc<Mutex<PoolState>>, address: String },
    Stream { _permit: OwnedSemaphorePermit, bulk: Arc<BulkPool> },
}

impl Pool {
    pub(super) fn new(connector: Connector) -> Self {
        let kept =
            PoolState { idle: HashMap::new(), lanes: HashMap::new(), dedicated: HashMap::new(), swept: Instant::now() };
        let affordable = memory::scaled(bulk::MAX_PER_PROCESS, bulk::MAX_PER_NODE);
        let bulk_slots = Arc::new(Semaphore::new(affordable.min(descriptors::budget().optional_connections)));
        Self { connector: Arc::new(connector), kept: Arc::new(Mutex::new(kept)), bulk_slots }
    }

    pub(super) fn protocol(&self) -> Protocol {
        self.connector.protocol
    }

    /// Leases a connection to `address` for one request. A new connection is opened in a separate task that survives
    /// the request, because opening may take longer than a heartbeat's timeout, and a later heartbeat can then use the
    /// connection.
    pub(super) async fn lease(&self, address: &str, lane: Lane) -> Result<Lease, CallError> {
        if matches!(self.connector.protocol, Protocol::Plain | Protocol::Http1) {
            return self.whole(address.to_owned()).await;
        }
        let (opening, streams, bulk) = self.multiplexed(address, lane);
        let connection = opening.await?;
        let permit = streams.acquire_owned().await.map_err(|error| CallError::NotSent(error.to_string()))?;
        Ok(Lease { connection, share: Share::Stream { _permit: permit, bulk } })
    }

    async fn whole(&self, address: String) -> Result<Lease, CallError> {
        let (connector, kept) = (self.connector.clone(), self.kept.clone());
        let idle = kept.lock().take_idle(&address);
        if let Some(connection) = idle {
            return Ok(Lease { connection, share: Share::Whole { kept, address } });
        }
        let opening = tokio::spawn(async move {
            let connection = connector.open(&address).await?;
            Ok(Lease { connection, share: Share::Whole { kept, address } })
        });
        opening.await.map_err(|error| CallError::NotSent(error.to_string()))?
    }

    fn multiplexed(&self, address: &str, lane: Lane) -> (PendingConnection, Arc<Semaphore>, Arc<BulkPool>) {
        let mut kept = self.kept.lock();
        kept.sweep();
        let PoolState { lanes, dedicated, .. } = &mut *kept;
        let mut open = || {
            let node =
                dedicated.entry(address.to_owned()).or_insert_with(|| NodeConnections::new(self.bulk_slots.clone()));
            let (connector, address) = (self.connector.clone(), address.to_owned());
            let connection = async move { connector.open(&address).await }.boxed().shared();
            tokio::spawn(connection.clone());
            let bulk = BulkPool::new(self.connector.clone(), node.clone());
            let streams = Arc::new(Semaphore::new(MAX_STREAMS as usize));
            Multiplexed { connection, streams, bulk, used: Instant::now() }
        };
        let lane = lanes.entry((address.to_owned(), lane)).and_modify(|lane| match lane.connection.peek() {
            Some(opened) if !opened.as_ref().is_ok_and(|connection| connection.is_usable()) => *lane = open(),
            _ => lane.used = Instant::now(),
        });
        let lane = lane.or_insert_with(open);
        (lane.connection.clone(), lane.streams.clone(), lane.bulk.clone())
    }
}

impl PoolState {
    fn take_idle(&mut self, address: &str) -> Option<Arc<Connection>> {
        self.sweep();
        let idle = self.idle.get_mut(address)?;
        let newest = idle.iter().rposition(|(connection, _)| connection.is_usable() && !connection.is_busy())?;
        Some(idle.remove(newest).0)
    }

    /// Drops connections that were not used recently. Requests in flight keep theirs.
    fn sweep(&mut self) {
        if self.swept.elapsed() < SWEEP_INTERVAL {
            return;
        }
        self.swept = Instant::now();
        self.lanes.retain(|_, lane| lane.used.elapsed() < IDLE_TIMEOUT);
        self.dedicated.retain(|_, node| Arc::strong_count(node) > 1);
        self.dedicated.values().for_each(|node| node.sweep(IDLE_TIMEOUT));
        self.idle.retain(|_, idle| {
            idle.retain(|(connection, since)| {
                // A connection that stays busy is still writing a cancelled request, and holds its bytes.
                let max_idle = if connection.is_busy() { SWEEP_INTERVAL } else { IDLE_TIMEOUT };
                connection.is_usable() && since.elapsed() < max_idle
            });
            !idle.is_empty()
        });
    }
}

impl Lease {
    /// Returns the lane's access to dedicated connections, if its requests share a connection.
    pub(super) fn bulk(&self) -> Option<&Arc<BulkPool>> {
        match &self.share {
            Share::Stream { bulk, .. } => Some(bulk),
            Share::Whole { .. } => None,
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        if let Share::Whole { kept, address } = &mut self.share {
            let mut kept = kept.lock();
            let idle = kept.idle.entry(std::mem::take(address)).or_default();
            if idle.len() >= IDLE_CONNECTIONS.min(descriptors::budget().optional_connections) {
                idle.remove(0);
            }
            idle.push((self.connection.clone(), Instant::now()));
        }
    }
}
