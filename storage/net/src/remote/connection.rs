//! One connection to a node over any HTTP version: opening it and sending requests.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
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

use super::call::MAX_TEXT_LEN;
use super::{CallError, http3};
use crate::cluster::Credentials;
use crate::simulated::{self, NETWORK};
use crate::wire::auth::Challenge;
use crate::wire::protocol::{self, Protocol};
use crate::wire::tls::{MEMBER_NAME, READ_LEN, WRITE_LEN};
use crate::wire::{AuthError, Pieces, Signer, path};

/// Timeout for opening a connection, including name resolution, the handshakes and fetching the node's authentication
/// challenge.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of a host name's addresses that are tried. They are tried concurrently.
const MAX_ADDRESSES: usize = 8;
/// How long a stopping node lets requests in flight finish.
const STOP_GRACE: Duration = Duration::from_secs(5);

pub(super) type Cause = Box<dyn Error + Send + Sync>;

/// Why a request got no response.
pub(super) enum Failure {
    /// The connection was already closed, so the request was not sent.
    NotSent(Cause),
    Unknown(Cause),
}

impl<T> From<TrySendError<T>> for Failure {
    fn from(mut error: TrySendError<T>) -> Self {
        match error.take_message() {
            Some(_) => Self::NotSent(error.into_error().into()),
            None => Self::Unknown(error.into_error().into()),
        }
    }
}

/// Opens connections to nodes.
pub(super) struct Connector {
    credentials: Arc<Credentials>,
    pub(super) protocol: Protocol,
    /// The TLS server name (SNI), which is sent unencrypted. It identifies the caller in packet captures and proxies;
    /// nodes ignore it.
    server_name: String,
    endpoints: http3::Endpoints,
}

/// An open connection to a node. With TLS, both sides have accepted each other's certificates. Dropping this value
/// closes the connection.
pub(super) struct Connection {
    sender: Sender,
    /// Signs requests with the node's authentication challenge. The challenge stays valid, because it changes only when
    /// the node restarts, which closes the connection.
    pub(super) signer: Signer,
    opened: Instant,
    has_ended: AtomicBool,
}

enum Sender {
    Http1(Mutex<http1::SendRequest<Pieces>>, AbortOnDropHandle<hyper::Result<()>>),
    Http2(http2::SendRequest<Pieces>, Peer),
    Http3(http3::Sender),
    Simulated(Box<dyn simulated::Connection>),
}

/// The node at the other end of an HTTP/2 connection.
pub(super) struct Peer {
    pub(super) address: SocketAddr,
    /// Cancelled when the connection fails, or [`STOP_GRACE`] after the node has closed it.
    pub(super) lost: CancellationToken,
}

impl Connector {
    pub(super) fn new(credentials: Arc<Credentials>, who: &str, protocol: Protocol) -> Self {
        Self { credentials, protocol, server_name: format!("{who}.{MEMBER_NAME}"), endpoints: Default::default() }
    }

    pub(super) async fn open(&self, address: &str) -> Result<Arc<Connection>, CallError> {
        let opened = Instant::now();
        let deadline = opened + CONNECT_TIMEOUT;
        let opening = async {
            let found = tokio::net::lookup_host(address).await?.take(MAX_ADDRESSES);
            let attempts: Vec<_> = found.map(|address| self.connect_to(address).boxed()).collect();
            if attempts.is_empty() {
                return Err("the host name resolves to no address".into());
            }
            let (mut sender, _) = select_ok(attempts).await?;
            match sender.fetch_challenge(deadline).await {
                Ok(answer) => Ok((sender, answer)),
                // In TLS 1.3 a client learns only after its handshake that its certificate was rejected.
                Err(cause) => Err(sender.close_cause().await.unwrap_or(cause)),
            }
        };
        let answered = timeout_at(deadline, opening).await.unwrap_or_else(|late| Err(late.into()));
        let (sender, (status, body)) = answered.map_err(|cause: Cause| self.explain(address, &*cause))?;
        match (status, Challenge::try_from(&body[..])) {
            (StatusCode::OK, Ok(challenge)) => {
                let signer = self.signer(challenge);
                Ok(Arc::new(Connection { sender, signer, opened, has_ended: AtomicBool::new(false) }))
            }
            (StatusCode::UNAUTHORIZED, _) => Err(CallError::Unauthorized(String::from_utf8_lossy(&body).into_owned())),
            _ => Err(CallError::NotSent(format!(
                "{address} returned no authentication challenge: it is not a Cairn node of this release"
            ))),
        }
    }

    pub(super) fn signer(&self, challenge: Challenge) -> Signer {
        Signer::new(self.credentials.secret(), challenge)
    }

    async fn connect_to(&self, address: SocketAddr) -> Result<Sender, Cause> {
        if let Some(network) = NETWORK.get() {
            return Ok(Sender::Simulated(network.connect(address).await?));
        }
        match self.protocol {
            Protocol::Plain => Sender::http1(connect_tcp(address).await?).await,
            Protocol::Http1 => Sender::http1(self.connect_tls(address, Protocol::Http1).await?).await,
            Protocol::Http2 => {
                let mut stream = self.connect_tls(address, Protocol::Http2).await?;
                // Wait for the node's SETTINGS frame or a TLS alert. The HTTP/2 library would discard the alert.
                stream.fill_buf().await?;
                Sender::http2(stream, address).await
            }
            Protocol::Http3 => {
                let tls = self.credentials.tls(now_ms()).client(Protocol::Http3.alpn());
                Ok(Sender::Http3(self.endpoints.connect(address, &self.server_name, tls).await?))
            }
        }
    }

    /// Opens a TCP connection, and performs the TLS handshake for `protocol`.
    pub(super) async fn connect_tls(
        &self,
        address: SocketAddr,
        protocol: Protocol,
    ) -> Result<Box<TlsStream<BufReader<TcpStream>>>, Cause> {
        let stream = BufReader::with_capacity(READ_LEN, connect_tcp(address).await?);
        let name = ServerName::try_from(self.server_name.clone())?;
        let tls = self.credentials.tls(now_ms()).client(protocol.alpn());
        let mut stream = Box::new(TlsConnector::from(tls).connect(name, stream).await?);
        stream.get_mut().1.set_buffer_limit(Some(WRITE_LEN));
        Ok(stream)
    }

    /// Converts a failure to connect into a [`CallError`], distinguishing a certificate that either side rejected from
    /// an unreachable node.
    fn explain(&self, address: &str, cause: &(dyn Error + 'static)) -> CallError {
        use AlertDescription::*;
        let alert = causes(cause).find_map(|cause| match cause.downcast_ref() {
            Some(rustls::Error::InvalidCertificate(error)) => Some(error.clone().into()),
            Some(rustls::Error::AlertReceived(alert)) => Some(*alert),
            _ => http3::alert(cause.downcast_ref()?),
        });
        let refusals =
            [CertificateExpired, UnknownCA, DecryptError, BadCertificate, UnsupportedCertificate, CertificateUnknown];
        let Some(alert) = alert.filter(|alert| refusals.contains(alert)) else {
            return CallError::NotSent(format!("{address}: {}", describe(cause)));
        };
        CallError::Unauthorized(match (alert, self.credentials.are_given()) {
            (CertificateExpired, false) => AuthError::Skewed.to_string(),
            (CertificateExpired, true) => "a certificate has expired, or one of the clocks is wrong".to_owned(),
            (_, false) => "the peer has another cluster secret, or was given a CA with --rpc-ca".to_owned(),
            (_, true) => format!("a certificate is not trusted: {}", describe(cause)),
        })
    }
}

impl Connection {
    /// Sends a request whose URI is a path, and waits for the response head. The caller enforces `deadline`.
    pub(super) async fn send(&self, request: Request<Pieces>, deadline: Instant) -> Result<Response<Body>, Failure> {
        let answer = self.sender.send(request, deadline).await;
        if let Err(Failure::NotSent(_)) = answer {
            self.has_ended.store(true, Ordering::Relaxed);
        }
        answer
    }

    /// Whether the connection can take further requests: it is open and not too old.
    pub(super) fn is_usable(&self) -> bool {
        let is_closed = match &self.sender {
            Sender::Http1(sender, _) => sender.lock().is_closed(),
            Sender::Http2(sender, _) => sender.is_closed(),
            Sender::Http3(sender) => sender.close_cause().is_some(),
            Sender::Simulated(connection) => connection.is_closed(),
        };
        !is_closed && !self.has_ended.load(Ordering::Relaxed) && self.opened.elapsed() < protocol::RETIRE_AFTER
    }

    /// Returns the node, if this is an HTTP/2 connection.
    pub(super) fn http2_peer(&self) -> Option<&Peer> {
        match &self.sender {
            Sender::Http2(_, peer) => Some(peer),
            Sender::Http1(..) | Sender::Http3(_) | Sender::Simulated(_) => None,
        }
    }

    /// Whether this is an HTTP/1.1 connection that is still occupied by its previous request.
    pub(super) fn is_busy(&self) -> bool {
        matches!(&self.sender, Sender::Http1(sender, _) if !sender.lock().is_ready())
    }
}

impl Sender {
    async fn http1(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Result<Self, Cause> {
        let (sender, driver) = http1::handshake(TokioIo::new(stream)).await?;
        Ok(Self::Http1(Mutex::new(sender), AbortOnDropHandle::new(tokio::spawn(driver))))
    }

    async fn http2(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        address: SocketAddr,
    ) -> Result<Self, Cause> {
        let (sender, driver) = http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .initial_stream_window_size(protocol::RESPONSE_WINDOW)
            .initial_connection_window_size(protocol::CONNECTION_WINDOW)
            .max_frame_size(protocol::FRAME_LEN)
            .max_header_list_size(protocol::MAX_HEADERS_LEN)
            .keep_alive_interval(protocol::PING_AFTER)
            .keep_alive_timeout(protocol::PING_TIMEOUT)
            .keep_alive_while_idle(true)
            .handshake(TokioIo::new(stream))
            .await?;
        let lost = CancellationToken::new();
        let report_loss = lost.clone().drop_guard();
        tokio::spawn(async move {
            // A node that is stopping closes this connection, but still completes the requests on its others.
            if driver.await.is_ok() {
                sleep(STOP_GRACE).await;
            }
            drop(report_loss);
        });
        Ok(Self::Http2(sender, Peer { address, lost }))
    }

    async fn fetch_challenge(&self, deadline: Instant) -> Result<(StatusCode, Bytes), Cause> {
        let request = Request::get(path::CHALLENGE).body(Pieces::new(Vec::new()))?;
        let answer = self.send(request, deadline).await;
        let answer = answer.map_err(|(Failure::NotSent(cause) | Failure::Unknown(cause))| cause)?;
        Ok((answer.status(), axum::body::to_bytes(answer.into_body(), MAX_TEXT_LEN).await?))
    }

    async fn send(&self, mut request: Request<Pieces>, deadline: Instant) -> Result<Response<Body>, Failure> {
        match self {
            Self::Http1(sender, _) => {
                request.headers_mut().insert(header::HOST, HeaderValue::from_static(MEMBER_NAME));
                let ready = std::future::poll_fn(|context| sender.lock().poll_ready(context)).await;
                ready.map_err(|error| Failure::NotSent(error.into()))?;
                let answer = sender.lock().try_send_request(request);
                Ok(answer.await?.map(Body::new))
            }
            Self::Http2(sender, _) => Ok(sender.clone().try_send_request(absolute(request)?).await?.map(Body::new)),
            Self::Http3(sender) => Box::pin(sender.send(absolute(request)?, deadline)).await,
            Self::Simulated(connection) => {
                connection.send(request.map(Body::new)).await.map_err(|error| Failure::Unknown(error.into()))
            }
        }
    }

    /// Returns why the connection closed, which the failed request's error may not say.
    async fn close_cause(&mut self) -> Option<Cause> {
        match self {
            Self::Http1(_, driver) => Some(driver.await.ok()?.err()?.into()),
            Self::Http2(..) | Self::Simulated(_) => None,
            Self::Http3(sender) => Some(sender.close_cause()?.into()),
        }
    }
}

/// Whether `address` refuses connections. A node listens on its TCP port with every protocol.
pub async fn refuses_connections(address: &str) -> bool {
    let connected = match NETWORK.get().zip(address.parse().ok()) {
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
fn absolute(mut request: Request<Pieces>) -> Result<Request<Pieces>, Failure> {
    let mut parts = std::mem::take(request.uri_mut()).into_parts();
    parts.scheme = Some(http::uri::Scheme::HTTPS);
    parts.authority = Some(http::uri::Authority::from_static(MEMBER_NAME));
    *request.uri_mut() = Uri::from_parts(parts).map_err(|error| Failure::NotSent(error.into()))?;
    Ok(request)
}

fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| {
        // `io::Error::source` skips the wrapped error.
        let inside = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        inside.map(|inside| inside as &(dyn Error + 'static)).or_else(|| error.source())
    })
}

/// Formats an error with its causes, which the libraries' own messages omit.
pub(super) fn describe(error: &(dyn Error + 'static)) -> String {
    let mut texts: Vec<_> = causes(error).map(ToString::to_string).collect();
    texts.dedup();
    texts.join(": ")
}
