//! The HTTP server: accepts connections, enforces their limits, and shuts down. It knows nothing about operations.

mod date;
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
use cairn_gateway_protocol::origin::RemotePeer;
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

use self::lifetime::ConnectionLifetime;
use self::slots::{ConnectionSlot, ConnectionSlots};
use self::startup::PortHandler;
pub use self::startup::StartupHandle;
use self::stream::{ActiveRequestGuard, ConnectionPhase, ConnectionState, ErrorRenderer, Http1Stream};
use crate::accept::{OverflowTasks, accept_or_free_descriptor};
use crate::api::s3::DroppedResponse;
use crate::exchange::{BodyState, ServiceLevel};
use crate::middleware::inbound::MAX_DRAIN_LEN;
use crate::middleware::{HandledRequest, OutboundBody};
use crate::options::{ConnectionOptions, ServerHooks, ServerLimits, StartupOptions};
use crate::pace::ShutdownToken;
use crate::socket::PacedSocket;
use crate::state::PortRole;
use crate::tls::{ClientCertificate, NegotiatedStream, TlsTerminator};

/// Bucket upper bounds, in seconds, for the `cairn_s3_request_seconds` histogram. Used to build the metrics recorder.
pub const LATENCY_BUCKETS: &[f64] =
    &[0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0];

/// How many connections the kernel queues for a port. Beyond Tokio's 128, clients in a burst would retry after a second.
const LISTEN_BACKLOG: i32 = 4096;

/// The shortest time between two warnings about refused connections.
const REFUSAL_WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The listening sockets. They share the connection limits and certificates.
pub struct ServerPorts {
    pub s3: TcpListener,
    /// If set, the console is served on this port instead of the S3 port.
    pub console: Option<TcpListener>,
}

impl From<TcpListener> for ServerPorts {
    fn from(s3: TcpListener) -> Self {
        Self { s3, console: None }
    }
}

/// Serves until `shutdown`, then finishes in-flight requests for at most [`ServerLimits::shutdown`].
pub async fn serve(
    ports: impl Into<ServerPorts>,
    gateway: Gateway,
    hooks: ServerHooks,
    shutdown: impl Future<Output = ()> + Send,
) {
    let idle_timeout = hooks.limits.head_timeout;
    serve_with_idle_timeout(ports.into(), gateway, hooks, idle_timeout, Box::pin(shutdown)).await;
}

/// Like [`serve`], but a connection may be idle between requests for `idle_timeout`.
pub fn serve_with_idle_timeout(
    ports: ServerPorts,
    gateway: Gateway,
    hooks: ServerHooks,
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
    ports: ServerPorts,
    gateway: Gateway,
    hooks: ServerHooks,
    options: ConnectionOptions,
    shutdown: BoxFuture<'_, ()>,
) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let options = StartupOptions { tls: hooks.tls.clone(), ..StartupOptions::new(hooks.limits, options) };
        let (startup, serving) = serve_during_startup(ports, options, shutdown);
        startup.start_serving(gateway, hooks);
        serving.await;
    })
}

/// Like [`serve_with_options`], for a process that has no gateway yet. Until [`StartupHandle::start_serving`] supplies one,
/// the server responds to health checks, and tells other clients why it is not ready. Must be called within a Tokio
/// runtime.
#[inline(never)]
pub fn serve_during_startup(
    ports: ServerPorts,
    options: StartupOptions,
    shutdown: BoxFuture<'_, ()>,
) -> (StartupHandle, BoxFuture<'_, ()>) {
    let ServerPorts { s3, console } = &ports;
    let s3_port = console.as_ref().map_or(PortRole::Both, |listener| PortRole::S3(listener.local_addr().ok()));
    let console_port = console.as_ref().map(|_| PortRole::Console(s3.local_addr().map_or(0, |address| address.port())));
    let StartupOptions { limits, connection, .. } = options;
    let startup = StartupHandle::new(s3_port, console_port, options);
    let context = ConnectionContext {
        handler: PortHandler { startup: startup.clone(), is_console: false },
        limits,
        options: connection,
        slots: ConnectionSlots::new(limits.connections, limits.connections_per_address),
        shutdown_token: startup.shutdown_token(),
    };
    (startup, Box::pin(serve_connections_until_shutdown(ports, context, shutdown)))
}

async fn serve_connections_until_shutdown(
    ports: ServerPorts,
    context: ConnectionContext,
    mut shutdown: BoxFuture<'_, ()>,
) {
    let limits = context.limits;
    let ServerPorts { s3: listener, console } = ports;
    for listener in console.iter().chain([&listener]) {
        if let Err(error) = SockRef::from(listener).listen(LISTEN_BACKLOG) {
            tracing::debug!(%error, "failed to raise the listen backlog");
        }
    }
    let close_idle = || context.slots.evict_oldest_idle(None);
    let mut overflow = OverflowTasks::default();
    let mut connections = JoinSet::new();
    let mut last_warning: Option<Instant> = None;
    loop {
        let console_accept = async {
            let accepted = accept_or_free_descriptor(console.as_ref()?, close_idle).await;
            let handler = PortHandler { is_console: true, ..context.handler.clone() };
            Some((accepted, ConnectionContext { handler, ..context.clone() }))
        };
        let ((stream, peer), context) = tokio::select! {
            accepted = accept_or_free_descriptor(&listener, close_idle) => (accepted, context.clone()),
            Some(accepted) = console_accept => accepted,
            Some(_) = connections.join_next() => continue,
            () = &mut shutdown => break,
        };
        let slot = context.slots.acquire_or_evict(peer.ip()).await;
        match slot {
            Some(slot) => {
                connections.spawn(async move {
                    serve_connection(stream, peer, context, Some(&slot)).await;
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
                        connections_per_address = context.slots.max_per_address(),
                        "refusing connections at the limit; raise --connections or --connections-per-address"
                    );
                }
                let serving = serve_connection(stream, peer, context, None);
                let serving = async move { drop(timeout(limits.lane_time, serving).await) };
                overflow.push_evicting_oldest(connections.spawn(serving), limits.lane).await;
            }
        }
    }
    drop((listener, console));
    context.handler.startup.signal_shutdown();
    tracing::info!(connections = connections.len(), "stopped accepting connections; finishing in-flight requests");
    let finished = async { while connections.join_next().await.is_some() {} };
    if timeout(limits.shutdown, finished).await.is_err() {
        tracing::warn!(connections = connections.len(), "shutdown timed out; aborting in-flight requests");
    }
    connections.shutdown().await;
}

/// State shared by all connections.
#[derive(Clone)]
struct ConnectionContext {
    handler: PortHandler,
    limits: ServerLimits,
    options: ConnectionOptions,
    slots: Arc<ConnectionSlots>,
    shutdown_token: ShutdownToken,
}

/// Serves one connection to its end.
async fn serve_connection(
    stream: TcpStream,
    peer: SocketAddr,
    context: ConnectionContext,
    slot: Option<&ConnectionSlot>,
) {
    metrics::counter!("cairn_s3_connections_total").increment(1);
    let level = if slot.is_some() { ServiceLevel::Full } else { ServiceLevel::HealthOnly };
    let ConnectionContext { limits, options: ConnectionOptions { idle_timeout, header_case }, .. } = context;
    let lifetime = ConnectionLifetime {
        head_timeout: limits.head_timeout,
        idle_timeout,
        slot,
        shutdown_token: context.shutdown_token.clone(),
    };
    let tls = context.handler.startup.wait_for_tls_config().await;
    let Some(opened) = Box::pin(negotiate_tls(stream, peer, tls.as_deref(), &context, &lifetime)).await else { return };
    let lacks_tls = tls.is_some() && !opened.is_tls;
    let level = if lacks_tls { ServiceLevel::NotSecure } else { level };
    let ConnectionContext { handler, slots, shutdown_token, .. } = context;
    let peer_info = RemotePeer { address: peer.ip(), secure: opened.is_tls };
    let certificate = opened.certificate.clone();
    if opened.is_http2 {
        let tls_version = opened.tls_version;
        metrics::counter!("cairn_s3_http2_connections_total").increment(1);
        let handle = move |mut request: http::Request<_>, level| {
            attach_connection_facts(&mut request, peer_info, tls_version);
            handle_request(&handler, request, certificate.clone(), level).map(|handle| handle.response)
        };
        let connection =
            http2::Http2Connection { address: peer.ip(), slot, slots, limits, idle_timeout, shutdown_token };
        return Box::pin(connection.serve(opened.stream, handle)).await;
    }
    let render_error = {
        let handler = handler.clone();
        Box::new(move |status| handler.record_and_render_parse_error(status, peer_info, header_case))
    };
    let handle = move |request| {
        handle_request(&handler, request, certificate.clone(), level).map(move |mut handled| {
            header_case.apply_to_response(&mut handled.response);
            date::insert_date_header(handled.response.headers_mut());
            handled
        })
    };
    serve_http1(opened, peer, render_error, handle, limits, lifetime, level).await;
}

fn handle_request<B>(
    handler: &PortHandler,
    mut request: http::Request<B>,
    certificate: Option<Arc<ClientCertificate>>,
    level: ServiceLevel,
) -> impl Future<Output = HandledRequest> + use<B>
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
async fn negotiate_tls(
    stream: TcpStream,
    peer: SocketAddr,
    tls: Option<&TlsTerminator>,
    context: &ConnectionContext,
    lifetime: &ConnectionLifetime<'_>,
) -> Option<NegotiatedStream> {
    let limits = &context.limits;
    let socket =
        PacedSocket::new(stream, limits.min_rate, limits.write_window).with_shutdown(context.shutdown_token.clone());
    let Some(tls) = tls else { return Some(NegotiatedStream::plain(socket)) };
    let opening = timeout(limits.head_timeout, async {
        tokio::select! {
            biased;
            _ = socket.peek_byte() => {}
            () = lifetime.wait_for_expiry(ConnectionPhase::New) => return Err(std::io::ErrorKind::TimedOut.into()),
        }
        // A connection without a slot serves only one request, so it is not offered HTTP/2.
        tls.handshake_or_plaintext(socket, lifetime.slot.is_some()).await
    });
    let error = match context.shutdown_token.run_until_cancelled(opening).await? {
        Ok(Ok(opened)) => return opened,
        Ok(Err(error)) => error,
        Err(_) => std::io::ErrorKind::TimedOut.into(),
    };
    metrics::counter!("cairn_s3_tls_handshakes_failed_total").increment(1);
    tracing::debug!(%error, %peer, "TLS handshake failed");
    None
}

/// Serves HTTP/1.1 on a connection with the given handler. Adds the [`RemotePeer`] to each request.
async fn serve_http1<F: Future<Output = HandledRequest>>(
    opened: NegotiatedStream,
    peer: SocketAddr,
    render_error: ErrorRenderer,
    handle: impl Fn(http::Request<Incoming>) -> F,
    limits: ServerLimits,
    lifetime: ConnectionLifetime<'_>,
    level: ServiceLevel,
) {
    let peer_info = RemotePeer { address: peer.ip(), secure: opened.is_tls };
    let tls_version = opened.tls_version;
    let connection_state = Arc::new(ConnectionState::new(lifetime.shutdown_token.clone()));
    let state = connection_state.clone();
    let io = TokioIo::new(Http1Stream::new(opened.stream, limits.min_rate, connection_state.clone(), render_error));
    let handle = service_fn(move |mut request: http::Request<Incoming>| {
        let connection_state = connection_state.clone();
        attach_connection_facts(&mut request, peer_info, tls_version);
        let active = connection_state.begin_request();
        // An async block would reserve space for this large future twice, and copy it.
        handle(request).map(move |handle: HandledRequest| {
            match handle.left {
                BodyState::Finished => {}
                BodyState::NotBegun => connection_state.set_unread_bytes(MAX_DRAIN_LEN),
                BodyState::Unread(bytes) => connection_state.set_unread_bytes(bytes),
            }
            if handle.response.extensions().get::<DroppedResponse>().is_some() {
                // hyper closes the connection without a response.
                return Err(DroppedResponse);
            }
            Ok(handle.response.map(|body| ActiveBody { body, _active: active }))
        })
    });
    // Set hyper's limits above ours, because its own rejections are not in S3's error format.
    let serving = http1::Builder::new()
        // hyper's timeout does not distinguish an idle connection from an incomplete head.
        .header_read_timeout(None)
        .max_buf_size(limits.head_bytes.saturating_mul(2).max(BUFFER_BYTES))
        .max_headers(limits.headers.saturating_add(EXTRA_HEADERS))
        .keep_alive(level == ServiceLevel::Full)
        .serve_connection(io, handle);
    let mut serving = Box::pin(serving);
    if let Err(error) =
        lifetime.run_until_expired(serving.as_mut(), &state, |serving| serving.graceful_shutdown()).await
    {
        tracing::debug!(%error, %peer, "connection ended with an error");
    }
}

/// The size in bytes of a connection's read and write buffers, unless the limit on request heads needs more.
const BUFFER_BYTES: usize = 128 << 10;

/// How many headers beyond the limit are still parsed, so that the request can be rejected with an S3 error.
const EXTRA_HEADERS: usize = 24;

/// A response body that keeps its request marked as active until hyper drops it.
struct ActiveBody {
    body: OutboundBody,
    _active: ActiveRequestGuard,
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
fn attach_connection_facts<B>(request: &mut http::Request<B>, peer: RemotePeer, tls_version: Option<&'static str>) {
    request.extensions_mut().insert(peer);
    if let Some(version) = tls_version {
        // If the header map is full, the middleware rejects the request for its number of headers.
        let _ = request
            .headers_mut()
            .try_insert(cairn_gateway_protocol::origin::TLS_VERSION_HEADER, http::HeaderValue::from_static(version));
    }
}

#[cfg(test)]
#[path = "server_test.rs"]
pub(crate) mod tests;
