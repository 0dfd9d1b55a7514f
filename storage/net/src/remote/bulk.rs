//! Dedicated HTTP/1.1 connections for long uploads and downloads, shared by the disks of a node.
//!
//! Over HTTP/2, one task encrypts and decrypts all transfers of a disk, and each upload waits for flow control. A
//! dedicated connection is driven by the transfer's own task instead. It is only a shortcut: a transfer never waits for
//! one, and the HTTP/2 connection detects a dead node.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_storage_base::buffer::BUFFER_LEN;
use cairn_storage_base::{memory, runtime};
use http::{Request, StatusCode};
use parking_lot::Mutex;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::client::TlsStream;

use super::call::MAX_ERROR_TEXT_LEN;
use super::connection::{CONNECT_TIMEOUT, NodeConnection, NodeConnector, TransportError, format_error_chain};
use super::http1;
use crate::wire::auth::AuthChallenge;
use crate::wire::protocol::{RpcProtocol, STREAM_WINDOW};
use crate::wire::tls::TLS_READ_BUFFER_LEN;
use crate::wire::{RpcSigner, path};

/// Uploads of at least this many bytes, which exceed an HTTP/2 stream's window, use a dedicated connection if one is idle.
pub(super) const MIN_DEDICATED_UPLOAD_LEN: usize = STREAM_WINDOW as usize + 1;
/// The same for downloads, in bytes. The reads of slow clients are shorter, so a crowd of them occupies no connection.
pub(super) const MIN_DEDICATED_DOWNLOAD_LEN: usize = 2 * BUFFER_LEN;
/// Maximum number of dedicated connections that the transfers of one disk occupy, so that a slow disk leaves the rest.
pub(super) const MAX_CONNECTIONS_PER_DISK: usize = 16;
/// Maximum number of dedicated connections to one node.
pub(super) const MAX_CONNECTIONS_PER_NODE: usize = 48;
/// Maximum number of dedicated connections that one process opens, before scaling with its memory budget.
pub(super) const MAX_CONNECTIONS_PER_PROCESS: usize = 256;
/// How long after a failed attempt no further connection to the disk is opened.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// How long a connection may make no progress. Longer than a node lets an upload wait for memory.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(6);
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// The dedicated connections to one node.
pub(super) struct NodeBulkConnections {
    /// Idle connections and when they became idle, the newest last.
    idle: Mutex<Vec<(BulkConnection, Instant)>>,
    node_slots: Arc<Semaphore>,
    process_slots: Arc<Semaphore>,
}

/// One disk's access to the dedicated connections of its node.
pub(super) struct BulkPool {
    connector: Arc<NodeConnector>,
    pub(super) node: Arc<NodeBulkConnections>,
    disk_slots: Arc<Semaphore>,
    /// Held while a connection is being opened.
    opening: Arc<Semaphore>,
}

/// A connection that carries one request at a time. Dropping it closes it.
pub(super) struct BulkConnection {
    pub(super) stream: Box<TlsStream<BufReader<TcpStream>>>,
    pub(super) signer: RpcSigner,
    peer: SocketAddr,
    /// The HTTP/2 connection beside which this one was opened. Both are discarded together, because whatever broke that
    /// one may have broken this one too.
    origin: Weak<NodeConnection>,
    _slots: [OwnedSemaphorePermit; 2],
}

impl NodeBulkConnections {
    pub(super) fn new(process_slots: Arc<Semaphore>) -> Arc<Self> {
        Arc::new(Self {
            idle: Mutex::default(),
            node_slots: Arc::new(Semaphore::new(MAX_CONNECTIONS_PER_NODE)),
            process_slots,
        })
    }

    /// Takes the newest idle connection to `peer`. A node's name may resolve to several addresses.
    fn take_idle(&self, peer: SocketAddr) -> Option<BulkConnection> {
        let mut idle = self.idle.lock();
        idle.retain(|(connection, _)| connection.origin.upgrade().is_some_and(|origin| origin.is_usable()));
        let newest = idle.iter().rposition(|(connection, _)| connection.peer == peer)?;
        Some(idle.remove(newest).0)
    }

    /// Closes the connections that have been idle for `max_idle` or longer.
    pub(super) fn close_idle(&self, max_idle: Duration) {
        self.idle.lock().retain(|(_, since)| since.elapsed() < max_idle);
    }
}

impl BulkPool {
    pub(super) fn new(connector: Arc<NodeConnector>, node: Arc<NodeBulkConnections>) -> Arc<Self> {
        let [disk_slots, opening] = [MAX_CONNECTIONS_PER_DISK, 1].map(|permits| Arc::new(Semaphore::new(permits)));
        Arc::new(Self { connector, node, disk_slots, opening })
    }

    /// Takes an idle connection to the peer of `origin`, with the disk's permit to occupy it. If there is none, starts
    /// opening one for a later request, limits permitting.
    pub(super) fn take_idle_or_start_opening(
        self: &Arc<Self>,
        origin: &Arc<NodeConnection>,
    ) -> Option<(BulkConnection, OwnedSemaphorePermit)> {
        let acquire = |semaphore: &Arc<Semaphore>| semaphore.clone().try_acquire_owned().ok();
        let peer = origin.http2_peer()?.address;
        let disk_slot = acquire(&self.disk_slots)?;
        if let Some(connection) = self.node.take_idle(peer) {
            return Some((connection, disk_slot));
        }
        let opening = acquire(&self.opening)?;
        let slots = [acquire(&self.node.node_slots)?, acquire(&self.node.process_slots)?];
        let pool = self.clone();
        let origin = Arc::downgrade(origin);
        runtime::spawn(async move {
            let opened = timeout(CONNECT_TIMEOUT, BulkConnection::open(&pool.connector, peer, origin, slots)).await;
            match opened.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                Ok(connection) => pool.return_connection(connection),
                Err(cause) => {
                    tracing::debug!(%peer, error = format_error_chain(&*cause), "failed to open a dedicated connection");
                    sleep(RETRY_DELAY).await;
                }
            }
            drop(opening);
        });
        None
    }

    /// Keeps a connection whose last exchange succeeded.
    pub(super) fn return_connection(&self, connection: BulkConnection) {
        self.node.idle.lock().push((connection, Instant::now()));
    }
}

impl BulkConnection {
    async fn open(
        connector: &NodeConnector,
        peer: SocketAddr,
        origin: Weak<NodeConnection>,
        slots: [OwnedSemaphorePermit; 2],
    ) -> Result<Self, TransportError> {
        let read_buffer_len = memory::scale_to_budget(BUFFER_LEN, TLS_READ_BUFFER_LEN);
        let mut stream = connector.connect_tls(peer, RpcProtocol::Http1, read_buffer_len).await?;
        set_silence_timeout(stream.get_ref().0.get_ref())?;
        let request = Request::get(path::CHALLENGE).body(Vec::new())?;
        let response = http1::exchange(&mut stream, request, MAX_ERROR_TEXT_LEN).await?;
        if response.status() != StatusCode::OK {
            return Err(format!("the node returned status {} instead of its challenge", response.status()).into());
        }
        let signer = connector.new_signer(AuthChallenge::try_from(&response.body().concat()[..])?);
        Ok(Self { stream, signer, peer, origin, _slots: slots })
    }
}

/// Makes the kernel fail a connection that is silent for [`SILENCE_TIMEOUT`], whether it is sending or waiting.
fn set_silence_timeout(stream: &TcpStream) -> io::Result<()> {
    let socket = SockRef::from(stream);
    socket.set_tcp_user_timeout(Some(SILENCE_TIMEOUT))?;
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(PROBE_INTERVAL).with_interval(PROBE_INTERVAL))
}
