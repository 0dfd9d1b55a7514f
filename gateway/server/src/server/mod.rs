//! The HTTP server: accepts connections, enforces their limits, and shuts down. It knows nothing about operations.

mod http2;
mod lifetime;
mod slots;
mod startup;
pub(crate) mod stream;

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_protocol::origin::Peer;
use futures::FutureExt;
use futures::future::BoxFuture;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use socket2::SockRef;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use self::lifetime::Lifetime;
use self::slots::{Slot, Slots};
use self::startup::PortHandler;
pub use self::startup::StartupHandle;
use self::stream::{Active, ConnectionState, ErrorRenderer, Phase, Stream};
use crate::accept::{OverflowTasks, accept_freeing};
use crate::api::s3::Dropped;
use crate::exchange::{BodyState, ServiceLevel};
use crate::middleware::inbound::MAX_BODY;
use crate::middleware::{Handled, Outbound};
use crate::options::{ConnectionOptions, Hooks, Limits, StartupOptions};
use crate::pace::Closing;
use crate::socket::Socket;
use crate::state::Port;
use crate::tls::{ClientCertificate, Opened, Tls};

/// Bucket upper bounds, in seconds, for the `cairn_s3_request_seconds` histogram. Used to build the metrics recorder.
pub const LATENCY_BUCKETS: &[f64] =
    &[0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0];

/// How many connections the kernel queues for a port. Beyond Tokio's 128, clients in a burst would retry after a second.
const BACKLOG: i32 = 4096;

/// The shortest time between two warnings about refused connections.
const REFUSAL_WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The listening sockets. They share the connection limits and certificates.
pub struct Ports {
    pub s3: TcpListener,
    /// If set, the console is served on this port instead of the S3 port.
    pub console: Option<TcpListener>,
}

impl From<TcpListener> for Ports {
    fn from(s3: TcpListener) -> Self {
        Self { s3, console: None }
    }
}

/// Serves until `shutdown`, then finishes in-flight requests for at most [`Limits::shutdown`].
pub async fn serve(ports: impl Into<Ports>, gateway: Gateway, hooks: Hooks, shutdown: impl Future<Output = ()> + Send) {
    let idle_timeout = hooks.limits.head_timeout;
    serve_with_idle_timeout(ports.into(), gateway, hooks, idle_timeout, Box::pin(shutdown)).await;
}

/// Like [`serve`], but a connection may be idle between requests for `idle_timeout`.
pub fn serve_with_idle_timeout(
    ports: Ports,
    gateway: Gateway,
    hooks: Hooks,
    idle_timeout: Duration,
    shutdown: BoxFuture<'_, ()>,
) -> BoxFuture<'_, ()> {
    serve_with_options(ports, gateway, hooks, ConnectionOptions::new(idle_timeout), shutdown)
}

/// Like [`serve`], with further options for its connections.
///
/// Not generic, so that the request path is compiled and optimized in this crate instead of the caller's.
#[inline(never)]
pub fn serve_with_options(
    ports: Ports,
    gateway: Gateway,
    hooks: Hooks,
    options: ConnectionOptions,
    shutdown: BoxFuture<'_, ()>,
) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let options = StartupOptions { tls: hooks.tls.clone(), ..StartupOptions::new(hooks.limits, options) };
        let (startup, serving) = serve_during_startup(ports, options, shutdown);
        startup.finish(gateway, hooks);
        serving.await;
    })
}

/// Like [`serve_with_options`], for a process that has no gateway yet. Until [`StartupHandle::finish`] supplies one,
/// the server responds to health checks, and tells other clients why it is not ready. Must be called within a Tokio
/// runtime.
#[inline(never)]
pub fn serve_during_startup(
    ports: Ports,
    options: StartupOptions,
    shutdown: BoxFuture<'_, ()>,
) -> (StartupHandle, BoxFuture<'_, ()>) {
    let Ports { s3, console } = &ports;
    let s3_port = console.as_ref().map_or(Port::Both, |listener| Port::S3(listener.local_addr().ok()));
    let console_port = console.as_ref().map(|_| Port::Console(s3.local_addr().map_or(0, |address| address.port())));
    let StartupOptions { limits, connection, .. } = options;
    let startup = StartupHandle::new(s3_port, console_port, options);
    let shared = Shared {
        handler: PortHandler { startup: startup.clone(), is_console: false },
        limits,
        options: connection,
        slots: Slots::new(limits.connections, limits.connections_per_address),
        closing: startup.closing(),
    };
    (startup, Box::pin(accept_connections(ports, shared, shutdown)))
}

async fn accept_connections(ports: Ports, shared: Shared, mut shutdown: BoxFuture<'_, ()>) {
    let limits = shared.limits;
    let Ports { s3: listener, console } = ports;
    for listener in console.iter().chain([&listener]) {
        if let Err(error) = SockRef::from(listener).listen(BACKLOG) {
            tracing::debug!(%error, "failed to raise the listen backlog");
        }
    }
    let close_idle = || shared.slots.evict(None);
    let mut lane = OverflowTasks::default();
    let mut connections = JoinSet::new();
    let mut last_warning: Option<Instant> = None;
    loop {
        let at_console = async {
            let accepted = accept_freeing(console.as_ref()?, close_idle).await;
            let handler = PortHandler { is_console: true, ..shared.handler.clone() };
            Some((accepted, Shared { handler, ..shared.clone() }))
        };
        let ((stream, peer), shared) = tokio::select! {
            accepted = accept_freeing(&listener, close_idle) => (accepted, shared.clone()),
            Some(accepted) = at_console => accepted,
            Some(_) = connections.join_next() => continue,
            () = &mut shutdown => break,
        };
        let slot = shared.slots.take_or_evict(peer.ip()).await;
        match slot {
            Some(slot) => {
                connections.spawn(async move {
                    connection(stream, peer, shared, Some(&slot)).await;
                    drop(slot);
                });
            }
            None => {
                metrics::counter!("cairn_s3_connections_refused_total").increment(1);
                if last_warning.is_none_or(|at| at.elapsed() >= REFUSAL_WARNING_INTERVAL) {
                    last_warning = Some(Instant::now());
                    tracing::warn!(
                        address = %peer.ip(),
                        connections = limits.connections,
                        connections_per_address = shared.slots.max_per_address(),
                        "refusing connections at the limit; raise --connections or --connections-per-address"
                    );
                }
                let served = connection(stream, peer, shared, None);
                let served = async move { drop(timeout(limits.lane_time, served).await) };
                lane.push(connections.spawn(served), limits.lane).await;
            }
        }
    }
    drop((listener, console));
    shared.handler.startup.close();
    tracing::info!(connections = connections.len(), "stopped accepting connections; finishing in-flight requests");
    let finished = async { while connections.join_next().await.is_some() {} };
    if timeout(limits.shutdown, finished).await.is_err() {
        tracing::warn!(connections = connections.len(), "shutdown timed out; aborting in-flight requests");
    }
    connections.shutdown().await;
}

/// State shared by all connections.
#[derive(Clone)]
struct Shared {
    handler: PortHandler,
    limits: Limits,
    options: ConnectionOptions,
    slots: Arc<Slots>,
    closing: Closing,
}

/// Serves one connection to its end.
async fn connection(stream: TcpStream, peer: SocketAddr, shared: Shared, slot: Option<&Slot>) {
    metrics::counter!("cairn_s3_connections_total").increment(1);
    let level = if slot.is_some() { ServiceLevel::Full } else { ServiceLevel::HealthOnly };
    let Shared { limits, options: ConnectionOptions { idle_timeout, header_case }, .. } = shared;
    let lifetime = Lifetime { head_timeout: limits.head_timeout, idle_timeout, slot, closing: shared.closing.clone() };
    let tls = shared.handler.startup.tls().await;
    let Some(opened) = Box::pin(open(stream, peer, tls.as_deref(), &shared, &lifetime)).await else { return };
    let is_refused = tls.is_some() && !opened.secure;
    let level = if is_refused { ServiceLevel::NotSecure } else { level };
    let Shared { handler, slots, closing, .. } = shared;
    let (peer_info, certificate) = (Peer { address: peer.ip(), secure: opened.secure }, opened.certificate.clone());
    if opened.http2 {
        let tls_version = opened.version;
        metrics::counter!("cairn_s3_http2_connections_total").increment(1);
        let answer = move |mut request: http::Request<_>, level| {
            describe_connection(&mut request, peer_info, tls_version);
            respond(&handler, request, certificate.clone(), level).map(|answer| answer.response)
        };
        let connection = http2::Connection { address: peer.ip(), slot, slots, limits, idle_timeout, closing };
        return Box::pin(connection.serve(opened.stream, answer)).await;
    }
    let refusal = {
        let handler = handler.clone();
        Box::new(move |status| handler.refusal(status, peer_info, header_case))
    };
    let answer = move |request| {
        respond(&handler, request, certificate.clone(), level).map(move |mut handled| {
            header_case.apply(&mut handled.response);
            handled
        })
    };
    serve_http1(opened, peer, refusal, answer, limits, lifetime, level).await;
}

fn respond<B>(
    handler: &PortHandler,
    mut request: http::Request<B>,
    certificate: Option<Arc<ClientCertificate>>,
    level: ServiceLevel,
) -> impl Future<Output = Handled> + use<B>
where
    B: Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: std::error::Error + Send + Sync,
{
    if let Some(certificate) = certificate {
        request.extensions_mut().insert(certificate);
    }
    handler.serve(request.map(axum::body::Body::new), level)
}

/// Performs the TLS handshake, if TLS is configured. Returns `None` if the handshake fails or exceeds `head_timeout`,
/// at shutdown, if a silent connection is evicted, and after an ACME validation.
async fn open(
    stream: TcpStream,
    peer: SocketAddr,
    tls: Option<&Tls>,
    shared: &Shared,
    lifetime: &Lifetime<'_>,
) -> Option<Opened> {
    let limits = &shared.limits;
    let socket = Socket::new(stream, limits.min_rate, limits.write_window).with_shutdown(shared.closing.clone());
    let Some(tls) = tls else { return Some(Opened::plain(socket)) };
    let opening = timeout(limits.head_timeout, async {
        tokio::select! {
            biased;
            _ = socket.peek() => {}
            () = lifetime.expired(Phase::New) => return Err(std::io::ErrorKind::TimedOut.into()),
        }
        // A connection without a slot serves only one request, so it is not offered HTTP/2.
        tls.open(socket, lifetime.slot.is_some()).await
    });
    let error = match shared.closing.run_until_cancelled(opening).await? {
        Ok(Ok(opened)) => return opened,
        Ok(Err(error)) => error,
        Err(_) => std::io::ErrorKind::TimedOut.into(),
    };
    metrics::counter!("cairn_s3_tls_handshakes_failed_total").increment(1);
    tracing::debug!(%error, %peer, "TLS handshake failed");
    None
}

/// Serves HTTP/1.1 on a connection with the given handler. Adds the [`Peer`] to each request.
async fn serve_http1<F: Future<Output = Handled>>(
    opened: Opened,
    peer: SocketAddr,
    refusal: ErrorRenderer,
    answer: impl Fn(http::Request<Incoming>) -> F,
    limits: Limits,
    lifetime: Lifetime<'_>,
    level: ServiceLevel,
) {
    let peer_info = Peer { address: peer.ip(), secure: opened.secure };
    let tls_version = opened.version;
    let notes = Arc::new(ConnectionState::new(lifetime.closing.clone()));
    let state = notes.clone();
    let io = TokioIo::new(Stream::new(opened.stream, limits.min_rate, notes.clone(), refusal));
    let answer = service_fn(move |mut request: http::Request<Incoming>| {
        let notes = notes.clone();
        describe_connection(&mut request, peer_info, tls_version);
        let active = notes.active();
        // An async block would reserve space for this large future twice, and copy it.
        answer(request).map(move |answer: Handled| {
            match answer.left {
                BodyState::Finished => {}
                BodyState::NotBegun => notes.leave(MAX_BODY),
                BodyState::Unread(bytes) => notes.leave(bytes),
            }
            if answer.response.extensions().get::<Dropped>().is_some() {
                // hyper closes the connection without a response.
                return Err(Dropped);
            }
            Ok(answer.response.map(|body| ActiveBody { body, _active: active }))
        })
    });
    // Set hyper's limits above ours, because its own rejections are not in S3's error format.
    let served = http1::Builder::new()
        // hyper's timeout does not distinguish an idle connection from an incomplete head.
        .header_read_timeout(None)
        .max_buf_size(limits.head_bytes.saturating_mul(2).max(BUFFER_BYTES))
        .max_headers(limits.headers.saturating_add(EXTRA_HEADERS))
        .keep_alive(level == ServiceLevel::Full)
        .serve_connection(io, answer);
    let mut served = Box::pin(served);
    if let Err(error) = lifetime.run(served.as_mut(), &state, |served| served.graceful_shutdown()).await {
        tracing::debug!(%error, %peer, "connection ended with an error");
    }
}

/// The size in bytes of a connection's read and write buffers, unless the limit on request heads needs more.
const BUFFER_BYTES: usize = 128 << 10;

/// How many headers beyond the limit are still parsed, so that the request can be rejected with an S3 error.
const EXTRA_HEADERS: usize = 24;

/// A response body that keeps its request marked as active until hyper drops it.
struct ActiveBody {
    body: Outbound,
    _active: Active,
}

impl Body for ActiveBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Attaches the connection's properties to a request.
fn describe_connection<B>(request: &mut http::Request<B>, peer: Peer, tls_version: Option<&'static str>) {
    request.extensions_mut().insert(peer);
    if let Some(version) = tls_version {
        // If the header map is full, the middleware rejects the request for its number of headers.
        let _ = request
            .headers_mut()
            .try_insert(cairn_gateway_protocol::origin::TLS_VERSION, http::HeaderValue::from_static(version));
    }
}

#[cfg(test)]
#[path = "server_test.rs"]
pub(crate) mod tests;
