//! One connection to a node over any HTTP version: opening it and sending requests.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use cairn_storage_base::runtime;
use cairn_storage_base::types::now_ms;
use futures::FutureExt;
use futures::future::select_ok;
use http::{HeaderValue, Request, Response, StatusCode, Uri, header};
use hyper::client::conn::{TrySendError, http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, BufReader};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{self, AlertDescription};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::call::MAX_ERROR_TEXT_LEN;
use super::{RpcError, http3};
use crate::cluster::ClusterCredentials;
use crate::simulated::{self, SIMULATED_NETWORK};
use crate::wire::auth::AuthChallenge;
use crate::wire::protocol::{self, RpcProtocol};
use crate::wire::tls::{MEMBER_DNS_NAME, TLS_READ_BUFFER_LEN, TLS_WRITE_BUFFER_LEN};
use crate::wire::{MultiBufferBody, RpcAuthError, RpcSigner, path};

/// Timeout for opening a connection, including name resolution, the handshakes and fetching the node's authentication
/// challenge.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of a host name's addresses that are tried. They are tried concurrently.
const MAX_ADDRESSES: usize = 8;
/// How long a stopping node lets requests in flight finish.
const SHUTDOWN_GRACE_PERIOD: Duration = Duration::from_secs(5);

pub(super) type TransportError = Box<dyn Error + Send + Sync>;

/// Why a request got no response.
pub(super) enum SendFailure {
    /// The connection was already closed, so the request was not sent.
    NotSent(TransportError),
    OutcomeUnknown(TransportError),
}

impl<T> From<TrySendError<T>> for SendFailure {
    fn from(mut error: TrySendError<T>) -> Self {
        match error.take_message() {
            Some(_) => Self::NotSent(error.into_error().into()),
            None => Self::OutcomeUnknown(error.into_error().into()),
        }
    }
}

/// Opens connections to nodes.
pub(super) struct NodeConnector {
    credentials: Arc<ClusterCredentials>,
    pub(super) protocol: RpcProtocol,
    /// The TLS server name (SNI), which is sent unencrypted. It identifies the caller in packet captures and proxies;
    /// nodes ignore it.
    server_name: String,
    endpoints: http3::QuicEndpoints,
}

/// An open connection to a node. With TLS, both sides have accepted each other's certificates. Dropping this value
/// closes the connection.
pub(super) struct NodeConnection {
    sender: RequestSender,
    /// Signs requests with the node's authentication challenge. The challenge stays valid, because a node closes its
    /// connections when it changes.
    pub(super) signer: RpcSigner,
    opened_at: Instant,
    is_closed: AtomicBool,
}

enum RequestSender {
    Http1(Mutex<http1::SendRequest<MultiBufferBody>>, AbortOnDropHandle<hyper::Result<()>>),
    Http2(http2::SendRequest<MultiBufferBody>, Http2Peer),
    Http3(http3::Http3Sender),
    Simulated(Box<dyn simulated::SimulatedConnection>),
}

/// The node at the other end of an HTTP/2 connection.
pub(super) struct Http2Peer {
    pub(super) address: SocketAddr,
    /// Cancelled when the connection fails, or [`SHUTDOWN_GRACE_PERIOD`] after the node has closed it.
    pub(super) connection_lost: CancellationToken,
}

impl NodeConnector {
    pub(super) fn new(credentials: Arc<ClusterCredentials>, caller_label: &str, protocol: RpcProtocol) -> Self {
        Self {
            credentials,
            protocol,
            server_name: format!("{caller_label}.{MEMBER_DNS_NAME}"),
            endpoints: Default::default(),
        }
    }

    pub(super) async fn open(&self, address: &str) -> Result<Arc<NodeConnection>, RpcError> {
        let opened_at = Instant::now();
        let deadline = opened_at + CONNECT_TIMEOUT;
        let opening = async {
            let resolved = tokio::net::lookup_host(address).await?.take(MAX_ADDRESSES);
            let attempts: Vec<_> = resolved.map(|address| self.connect_to(address).boxed()).collect();
            if attempts.is_empty() {
                return Err("the host name resolves to no address".into());
            }
            let (mut sender, _) = select_ok(attempts).await?;
            match sender.fetch_challenge(deadline).await {
                Ok(response) => Ok((sender, response)),
                // In TLS 1.3 a client learns only after its handshake that its certificate was rejected.
                Err(cause) => Err(sender.close_cause().await.unwrap_or(cause)),
            }
        };
        let open_result = timeout_at(deadline, opening).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        let (sender, (status, body)) =
            open_result.map_err(|cause: TransportError| self.classify_connect_error(address, &*cause))?;
        match (status, AuthChallenge::try_from(&body[..])) {
            (StatusCode::OK, Ok(challenge)) => {
                let signer = self.new_signer(challenge);
                Ok(Arc::new(NodeConnection { sender, signer, opened_at, is_closed: AtomicBool::new(false) }))
            }
            (StatusCode::UNAUTHORIZED, _) => Err(RpcError::Unauthorized(String::from_utf8_lossy(&body).into_owned())),
            _ => Err(RpcError::NotSent(format!(
                "{address} returned no authentication challenge: it is not a Cairn node of this release"
            ))),
        }
    }

    pub(super) fn new_signer(&self, challenge: AuthChallenge) -> RpcSigner {
        RpcSigner::new(self.credentials.secret(), challenge)
    }

    async fn connect_to(&self, address: SocketAddr) -> Result<RequestSender, TransportError> {
        if let Some(network) = SIMULATED_NETWORK.get() {
            return Ok(RequestSender::Simulated(network.connect(address).await?));
        }
        match self.protocol {
            RpcProtocol::Plain => RequestSender::handshake_http1(connect_tcp(address).await?).await,
            RpcProtocol::Http1 => {
                RequestSender::handshake_http1(
                    self.connect_tls(address, RpcProtocol::Http1, TLS_READ_BUFFER_LEN).await?,
                )
                .await
            }
            RpcProtocol::Http2 => {
                let mut stream = self.connect_tls(address, RpcProtocol::Http2, TLS_READ_BUFFER_LEN).await?;
                // Wait for the node's SETTINGS frame or a TLS alert. The HTTP/2 library would discard the alert.
                stream.fill_buf().await?;
                RequestSender::handshake_http2(stream, address).await
            }
            RpcProtocol::Http3 => {
                let tls =
                    self.credentials.tls_config_renewing_if_due(now_ms()).client_config(RpcProtocol::Http3.alpn());
                Ok(RequestSender::Http3(self.endpoints.connect(address, &self.server_name, tls).await?))
            }
        }
    }

    /// Opens a TCP connection, and performs the TLS handshake for `protocol`.
    pub(super) async fn connect_tls(
        &self,
        address: SocketAddr,
        protocol: RpcProtocol,
        read_buffer_len: usize,
    ) -> Result<Box<TlsStream<BufReader<TcpStream>>>, TransportError> {
        let stream = BufReader::with_capacity(read_buffer_len, connect_tcp(address).await?);
        let name = ServerName::try_from(self.server_name.clone())?;
        let tls = self.credentials.tls_config_renewing_if_due(now_ms()).client_config(protocol.alpn());
        let mut stream = Box::new(TlsConnector::from(tls).connect(name, stream).await?);
        stream.get_mut().1.set_buffer_limit(Some(TLS_WRITE_BUFFER_LEN));
        Ok(stream)
    }

    /// Converts a failure to connect into a [`RpcError`], distinguishing a certificate that either side rejected from
    /// an unreachable node.
    fn classify_connect_error(&self, address: &str, cause: &(dyn Error + 'static)) -> RpcError {
        use AlertDescription::*;
        let alert = error_chain(cause).find_map(|cause| match cause.downcast_ref() {
            Some(rustls::Error::InvalidCertificate(error)) => Some(error.clone().into()),
            Some(rustls::Error::AlertReceived(alert)) => Some(*alert),
            _ => http3::tls_alert(cause.downcast_ref()?),
        });
        let rejection_alerts =
            [CertificateExpired, UnknownCA, DecryptError, BadCertificate, UnsupportedCertificate, CertificateUnknown];
        let Some(alert) = alert.filter(|alert| rejection_alerts.contains(alert)) else {
            return RpcError::NotSent(format!("{address}: {}", format_error_chain(cause)));
        };
        RpcError::Unauthorized(match (alert, self.credentials.uses_operator_certificates()) {
            (CertificateExpired, false) => RpcAuthError::Skewed.to_string(),
            (CertificateExpired, true) => "a certificate has expired, or one of the clocks is wrong".to_owned(),
            (_, false) => "the peer has another cluster secret, or was given a CA with --rpc-ca".to_owned(),
            (_, true) => format!("a certificate is not trusted: {}", format_error_chain(cause)),
        })
    }
}

impl NodeConnection {
    /// Sends a request whose URI is a path, and waits for the response head. The caller enforces `deadline`.
    pub(super) async fn send(
        &self,
        request: Request<MultiBufferBody>,
        deadline: Instant,
    ) -> Result<Response<Body>, SendFailure> {
        let response = self.sender.send(request, deadline).await;
        if let Err(SendFailure::NotSent(_)) = response {
            self.is_closed.store(true, Ordering::Relaxed);
        }
        response
    }

    /// Whether the connection can take further requests: it is open and not too old.
    pub(super) fn is_usable(&self) -> bool {
        let is_closed = match &self.sender {
            RequestSender::Http1(sender, _) => sender.lock().is_closed(),
            RequestSender::Http2(sender, _) => sender.is_closed(),
            RequestSender::Http3(sender) => sender.close_cause().is_some(),
            RequestSender::Simulated(connection) => connection.is_closed(),
        };
        !is_closed
            && !self.is_closed.load(Ordering::Relaxed)
            && self.opened_at.elapsed() < protocol::MAX_CONNECTION_REUSE_AGE
    }

    /// Returns the node, if this is an HTTP/2 connection.
    pub(super) fn http2_peer(&self) -> Option<&Http2Peer> {
        match &self.sender {
            RequestSender::Http2(_, peer) => Some(peer),
            RequestSender::Http1(..) | RequestSender::Http3(_) | RequestSender::Simulated(_) => None,
        }
    }

    /// Whether this is an HTTP/1.1 connection that is still occupied by its previous request.
    pub(super) fn is_busy(&self) -> bool {
        matches!(&self.sender, RequestSender::Http1(sender, _) if !sender.lock().is_ready())
    }
}

impl RequestSender {
    async fn handshake_http1(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    ) -> Result<Self, TransportError> {
        let (sender, driver) = http1::handshake(TokioIo::new(stream)).await?;
        Ok(Self::Http1(Mutex::new(sender), AbortOnDropHandle::new(runtime::spawn(driver))))
    }

    async fn handshake_http2(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        address: SocketAddr,
    ) -> Result<Self, TransportError> {
        let (sender, driver) = http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .initial_stream_window_size(protocol::RESPONSE_WINDOW)
            .initial_connection_window_size(protocol::CONNECTION_WINDOW)
            .max_frame_size(protocol::FRAME_LEN)
            .max_header_list_size(protocol::MAX_HEADERS_LEN)
            .keep_alive_interval(protocol::PING_INTERVAL)
            .keep_alive_timeout(protocol::PING_TIMEOUT)
            .keep_alive_while_idle(true)
            .handshake(TokioIo::new(stream))
            .await?;
        let connection_lost = CancellationToken::new();
        let report_loss = connection_lost.clone().drop_guard();
        runtime::spawn(async move {
            // A node that is stopping closes this connection, but still completes the requests on its others.
            if driver.await.is_ok() {
                sleep(SHUTDOWN_GRACE_PERIOD).await;
            }
            drop(report_loss);
        });
        Ok(Self::Http2(sender, Http2Peer { address, connection_lost }))
    }

    async fn fetch_challenge(&self, deadline: Instant) -> Result<(StatusCode, Bytes), TransportError> {
        let request = Request::get(path::CHALLENGE).body(MultiBufferBody::new(Vec::new()))?;
        let response = self.send(request, deadline).await;
        let response = response.map_err(|(SendFailure::NotSent(cause) | SendFailure::OutcomeUnknown(cause))| cause)?;
        Ok((response.status(), axum::body::to_bytes(response.into_body(), MAX_ERROR_TEXT_LEN).await?))
    }

    async fn send(
        &self,
        mut request: Request<MultiBufferBody>,
        deadline: Instant,
    ) -> Result<Response<Body>, SendFailure> {
        match self {
            Self::Http1(sender, _) => {
                request.headers_mut().insert(header::HOST, HeaderValue::from_static(MEMBER_DNS_NAME));
                let ready = std::future::poll_fn(|context| sender.lock().poll_ready(context)).await;
                ready.map_err(|error| SendFailure::NotSent(error.into()))?;
                let response = sender.lock().try_send_request(request);
                Ok(response.await?.map(Body::new))
            }
            Self::Http2(sender, _) => {
                Ok(sender.clone().try_send_request(with_absolute_uri(request)?).await?.map(Body::new))
            }
            Self::Http3(sender) => Box::pin(sender.send(with_absolute_uri(request)?, deadline)).await,
            Self::Simulated(connection) => {
                connection.send(request.map(Body::new)).await.map_err(|error| SendFailure::OutcomeUnknown(error.into()))
            }
        }
    }

    /// Returns why the connection closed, which the failed request's error may not say.
    async fn close_cause(&mut self) -> Option<TransportError> {
        match self {
            Self::Http1(_, driver) => Some(driver.await.ok()?.err()?.into()),
            Self::Http2(..) | Self::Simulated(_) => None,
            Self::Http3(sender) => Some(sender.close_cause()?.into()),
        }
    }
}

/// Whether `address` refuses connections. A node listens on its TCP port with every protocol.
pub async fn probe_connection_refused(address: &str) -> bool {
    let connected = match SIMULATED_NETWORK.get().zip(address.parse().ok()) {
        Some((network, address)) => network.connect(address).await.map(drop),
        None => TcpStream::connect(address).await.map(drop),
    };
    connected.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
}

async fn connect_tcp(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Adds the scheme and authority that HTTP/2 and HTTP/3 require.
fn with_absolute_uri(mut request: Request<MultiBufferBody>) -> Result<Request<MultiBufferBody>, SendFailure> {
    let mut parts = std::mem::take(request.uri_mut()).into_parts();
    parts.scheme = Some(http::uri::Scheme::HTTPS);
    parts.authority = Some(http::uri::Authority::from_static(MEMBER_DNS_NAME));
    *request.uri_mut() = Uri::from_parts(parts).map_err(|error| SendFailure::NotSent(error.into()))?;
    Ok(request)
}

fn error_chain<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| {
        // `io::Error::source` skips the wrapped error.
        let inner = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        inner.map(|inner| inner as &(dyn Error + 'static)).or_else(|| error.source())
    })
}

/// Formats an error with its causes, which the libraries' own messages omit.
pub(super) fn format_error_chain(error: &(dyn Error + 'static)) -> String {
    let mut texts: Vec<_> = error_chain(error).map(ToString::to_string).collect();
    texts.dedup();
    texts.join(": ")
}
