//! The listener for internal requests. It limits the number and age of connections, the time to send headers, and the
//! time to finish at shutdown. The connecting process chooses the protocol and, unless the operator provides
//! certificates, whether to use TLS. Each request is authenticated separately.
//!
//! A busy HTTP/2 caller holds four connections to a node, one more per disk, and the node's share of its dedicated
//! ones. With three nodes of 36 disks that is 56, so about 70 callers reach a node's limit of 4,096. The node then
//! accepts no more connections, not even for health checks. A low open file limit lowers that number.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::{Extension, Router};
use cairn_storage_api::cluster::StartError;
use cairn_storage_base::runtime;
use cairn_storage_base::supervisor::tasks;
use cairn_storage_base::types::now_ms;
use cairn_storage_base::{descriptors, memory};
use futures::FutureExt;
use hyper::server::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use hyper_util::service::TowerToHyperService;
use tokio::io::BufReader;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, Semaphore};
use tokio::task::{AbortHandle, JoinHandle};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;
use tokio_util::sync::{CancellationToken, DropGuard};
use tower::Layer;

use super::{admission, http3};
use crate::cluster::ClusterCredentials;
use crate::simulated::{IdentifyCaller, SIMULATED_NETWORK, SimulatedNetwork};
use crate::wire::protocol::{self, RpcProtocol};
use crate::wire::tls::{TLS_FIRST_BYTE, TLS_READ_BUFFER_LEN, TLS_WRITE_BUFFER_LEN};

/// Maximum number of unauthenticated connections, which also never get more than half of all. A further one evicts the
/// oldest one from the address that has the most, so that unauthenticated clients cannot lock cluster members out.
const MAX_UNAUTHENTICATED_CONNECTIONS: usize = 1024;
/// Timeout for the first byte and the TLS handshake.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// Size of a connection's read buffer, which also limits the headers, in bytes.
const READ_BUFFER_LEN: usize = 256 << 10;
/// An HTTP/2 caller is pinged after this much silence, and disconnected if the ping goes unanswered for the same time.
const PING_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of HTTP/2 streams that callers have reset before the node accepted them. A node that paused briefly
/// finds many such streams, and the HTTP/2 library's default treats twenty as an attack.
const MAX_RESET_STREAMS: usize = 4 * protocol::MAX_STREAMS as usize;

/// The running server of a node.
pub struct RpcServer {
    pub address: SocketAddr,
    stop: DropGuard,
    task: JoinHandle<()>,
}

/// A node's listening sockets: a TCP port and, for HTTP/3, the same UDP port.
pub struct RpcSockets {
    pub address: SocketAddr,
    bound: BoundSockets,
}

enum BoundSockets {
    System(std::net::TcpListener, Option<UdpSocket>),
    Simulated(&'static dyn SimulatedNetwork),
}

impl RpcSockets {
    /// Binds the address. This is separate from serving, so that startup fails before doing anything else if the
    /// address is in use.
    ///
    /// # Errors
    /// [`StartError::Listen`].
    pub async fn bind(address: &str, protocol: RpcProtocol) -> Result<Self, StartError> {
        let listen_error = |source| StartError::Listen { address: address.to_owned(), source };
        if let Some((network, address)) = SIMULATED_NETWORK.get().zip(address.parse().ok()) {
            return Ok(Self { address, bound: BoundSockets::Simulated(*network) });
        }
        let tcp = TcpListener::bind(address).await.and_then(TcpListener::into_std).map_err(listen_error)?;
        let address = tcp.local_addr().map_err(listen_error)?;
        let udp =
            (protocol == RpcProtocol::Http3).then(|| UdpSocket::bind(address)).transpose().map_err(listen_error)?;
        Ok(Self { address, bound: BoundSockets::System(tcp, udp) })
    }
}

/// The maximum numbers of open connections of one accept loop.
#[derive(Clone, Copy)]
pub(super) struct RpcConnectionLimits {
    pub total: usize,
    pub unauthenticated: usize,
}

/// The shared state of an accept loop.
#[derive(Clone)]
pub(super) struct AcceptState {
    pub router: Router,
    pub credentials: Arc<ClusterCredentials>,
    pub stop: CancellationToken,
    /// See [`ConnectionPeer::close_all_connections`].
    pub close_all: Arc<Notify>,
    /// Maximum number of connections, and of unauthenticated ones among them.
    pub limits: RpcConnectionLimits,
}

impl RpcServer {
    /// Starts serving on `sockets` until [`RpcServer::stop`]. The port is released only once `sockets` has been dropped as
    /// well.
    ///
    /// # Errors
    /// [`StartError::Listen`].
    pub fn start(
        sockets: &RpcSockets,
        router: Router,
        credentials: Arc<ClusterCredentials>,
    ) -> Result<Self, StartError> {
        let connections = descriptors::installed_limits().internal_connections;
        let unauthenticated = MAX_UNAUTHENTICATED_CONNECTIONS.min(connections / 2);
        Self::start_with_limits(
            sockets,
            router,
            credentials,
            RpcConnectionLimits { total: connections, unauthenticated },
        )
    }

    /// Starts serving, as [`RpcServer::start`] does, with the given connection limits.
    pub(super) fn start_with_limits(
        sockets: &RpcSockets,
        router: Router,
        credentials: Arc<ClusterCredentials>,
        limits: RpcConnectionLimits,
    ) -> Result<Self, StartError> {
        let listen_error = |source| StartError::Listen { address: sockets.address.to_string(), source };
        let (tcp, udp) = match &sockets.bound {
            BoundSockets::System(tcp, udp) => (tcp, udp),
            BoundSockets::Simulated(network) => return Ok(Self::start_simulated(*network, sockets.address, router)),
        };
        let listener = tcp.try_clone().and_then(TcpListener::from_std).map_err(listen_error)?;
        let endpoint =
            udp.as_ref().map(|udp| http3::server_endpoint(udp, &credentials)).transpose().map_err(listen_error)?;
        let stop = CancellationToken::new();
        let state = AcceptState { router, credentials, stop: stop.clone(), close_all: Arc::default(), limits };
        let quic = futures::future::OptionFuture::from(
            endpoint.map(|endpoint| http3::accept_connections(endpoint, state.clone())),
        );
        let task = tasks::INTERNAL_LISTENER.spawn(Box::pin(async move {
            tokio::join!(accept_connections(listener, state), quic);
        }));
        Ok(Self { address: sockets.address, stop: stop.drop_guard(), task })
    }

    fn start_simulated(network: &'static dyn SimulatedNetwork, address: SocketAddr, router: Router) -> Self {
        let close_all = Arc::new(Notify::new());
        let signal = close_all.clone();
        let identify: IdentifyCaller =
            Arc::new(move |request, peer| drop(request.insert(ConnectionPeer::new(peer, signal.clone()))));
        let listen = move || network.listen(address, router.clone(), identify.clone());
        let first = listen();
        let serving = async move {
            let mut listener = first;
            loop {
                // A simulated connection lasts as long as its listener.
                futures::future::select(listener, close_all.notified().boxed()).await;
                listener = listen();
            }
        };
        let stop = CancellationToken::new();
        let task = tasks::INTERNAL_LISTENER.spawn(stop.clone().run_until_cancelled_owned(serving).map(drop).boxed());
        Self { address, stop: stop.drop_guard(), task }
    }

    /// Stops accepting connections, and gives requests in flight `grace` to finish.
    pub async fn stop(self, grace: Duration) {
        drop(self.stop);
        let abort = self.task.abort_handle();
        if tokio::time::timeout(grace, self.task).await.is_err() {
            abort.abort();
        }
    }
}

async fn accept_connections(listener: TcpListener, state: AcceptState) {
    let RpcConnectionLimits { total: connections, unauthenticated: max_unauthenticated } = state.limits;
    let plaintext_router = match state.credentials.uses_operator_certificates() {
        true => state.router.clone().layer(axum::middleware::from_fn(admission::allow_only_health_check)),
        false => state.router.clone(),
    };
    let slots = Arc::new(Semaphore::new(connections));
    let mut unauthenticated = VecDeque::new();
    let graceful = GracefulShutdown::new();
    loop {
        let Ok(slot) = slots.clone().acquire_owned().await else { break };
        let Some(accepted) = state.stop.run_until_cancelled(listener.accept()).await else { break };
        match accepted {
            Ok((stream, peer)) => {
                let connection_peer = ConnectionPeer::new(peer.ip(), state.close_all.clone());
                let served = serve_connection(
                    stream,
                    state.clone(),
                    plaintext_router.clone(),
                    connection_peer.clone(),
                    graceful.watcher(),
                );
                let close_all = state.close_all.clone();
                let task = runtime::spawn(async move {
                    run_until_closed(served, close_all).await;
                    drop(slot);
                });
                evict_unauthenticated_if_full(&mut unauthenticated, max_unauthenticated);
                unauthenticated.push_back((peer.ip(), connection_peer, task.abort_handle()));
            }
            Err(error) => {
                tracing::warn!(%error, "failed to accept an internal connection");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
    drop(listener);
    graceful.shutdown().await;
}

/// Runs a connection until it ends, reaches its maximum age, or is closed together with all others.
pub(super) async fn run_until_closed(connection: impl Future, close_all: Arc<Notify>) {
    tokio::select! {
        biased;
        () = close_all.notified() => {}
        // A peer that disconnects is not worth logging.
        _ = timeout(protocol::MAX_CONNECTION_AGE, connection) => {}
    }
}

/// The peer of a connection: whether it has authenticated, and its address. Cheap to clone.
#[derive(Clone)]
pub(super) struct ConnectionPeer {
    is_authenticated: Arc<AtomicBool>,
    address: Option<IpAddr>,
    close_all: Arc<Notify>,
}

impl ConnectionPeer {
    pub(super) fn new(address: IpAddr, close_all: Arc<Notify>) -> Self {
        Self { is_authenticated: Arc::default(), address: Some(address), close_all }
    }

    /// Closes every open connection of the server that accepted this one, as a restart would.
    pub(super) fn close_all_connections(&self) {
        self.close_all.notify_waiters();
    }

    pub(super) fn address(&self) -> Option<IpAddr> {
        self.address
    }

    /// Marks the peer as authenticated.
    pub(super) fn mark_authenticated(&self) {
        self.is_authenticated.store(true, Ordering::Relaxed);
    }
}

/// If the limit of `limit` unauthenticated connections is reached, closes the oldest of them from the address that has
/// the most.
pub(super) fn evict_unauthenticated_if_full(
    unauthenticated: &mut VecDeque<(IpAddr, ConnectionPeer, AbortHandle)>,
    limit: usize,
) {
    if unauthenticated.len() >= limit {
        unauthenticated.retain(|(_, connection_peer, task)| {
            !connection_peer.is_authenticated.load(Ordering::Relaxed) && !task.is_finished()
        });
    }
    if unauthenticated.len() < limit {
        return;
    }
    let mut counts: HashMap<IpAddr, usize> = HashMap::new();
    unauthenticated.iter().for_each(|(address, ..)| *counts.entry(*address).or_default() += 1);
    let busiest = counts.into_iter().max_by_key(|(_, count)| *count).map(|(address, _)| address);
    let oldest = unauthenticated.iter().position(|(address, ..)| Some(*address) == busiest);
    if let Some((.., oldest)) = oldest.and_then(|at| unauthenticated.remove(at)) {
        oldest.abort();
    }
}

type MaybeTlsStream = Either<TcpStream, Box<TlsStream<BufReader<TcpStream>>>>;

/// Detects from the first byte whether the caller uses TLS, and if so performs the handshake.
async fn detect_and_accept_tls(stream: TcpStream, credentials: &ClusterCredentials) -> io::Result<MaybeTlsStream> {
    let _ = stream.set_nodelay(true);
    let mut first = [0];
    stream.peek(&mut first).await?;
    match first {
        [TLS_FIRST_BYTE] => {
            let tls = credentials
                .tls_config_renewing_if_due(now_ms())
                .server_config(&[RpcProtocol::Http2.alpn(), RpcProtocol::Http1.alpn()]);
            let mut stream =
                TlsAcceptor::from(tls).accept(BufReader::with_capacity(TLS_READ_BUFFER_LEN, stream)).await?;
            stream.get_mut().1.set_buffer_limit(Some(TLS_WRITE_BUFFER_LEN));
            Ok(Either::Right(Box::new(stream)))
        }
        _ => Ok(Either::Left(stream)),
    }
}

/// Serves one connection. `plaintext_router` has the routes for callers without TLS. HTTP/2 requires a client certificate.
async fn serve_connection(
    stream: TcpStream,
    state: AcceptState,
    plaintext_router: Router,
    connection_peer: ConnectionPeer,
    watcher: Watcher,
) -> hyper::Result<()> {
    let handshake = Box::pin(timeout(HANDSHAKE_TIMEOUT, detect_and_accept_tls(stream, &state.credentials)));
    let Some(Ok(Ok(stream))) = state.stop.run_until_cancelled(handshake).await else { return Ok(()) };
    let (router, is_http2) = match &stream {
        Either::Left(_) => (plaintext_router, false),
        Either::Right(tls) => (state.router, tls.get_ref().1.alpn_protocol() == Some(RpcProtocol::Http2.alpn())),
    };
    let stream = TokioIo::new(stream);
    let service = TowerToHyperService::new(Extension(connection_peer).layer(router));
    if is_http2 {
        // A request that waits for memory buffers this much of its body.
        let stream_window = memory::scale_to_budget(protocol::STREAM_WINDOW as usize, protocol::FRAME_LEN as usize);
        let connection = http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .max_concurrent_streams(protocol::MAX_STREAMS)
            .initial_stream_window_size(stream_window as u32)
            .initial_connection_window_size(protocol::CONNECTION_WINDOW)
            .max_frame_size(protocol::FRAME_LEN)
            .max_header_list_size(protocol::MAX_HEADERS_LEN)
            .max_pending_accept_reset_streams(MAX_RESET_STREAMS)
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_INTERVAL)
            .serve_connection(stream, service);
        return watcher.watch(connection).await;
    }
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_buf_size(READ_BUFFER_LEN)
        .serve_connection(stream, service);
    watcher.watch(connection).await
}
