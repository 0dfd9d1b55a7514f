//! The server's limits, and the hooks that the process supplies.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use metrics_exporter_prometheus::PrometheusHandle;

use crate::header_case::HeaderCase;
use crate::tls::TlsTerminator;

/// The callbacks and settings that the enclosing process supplies to the server.
#[derive(Clone)]
pub struct ServerHooks {
    /// Returns whether every Raft group has a leader.
    pub ready: Arc<dyn Fn() -> BoxFuture<'static, bool> + Send + Sync>,
    /// Renders `/_cairn/metrics`. The enclosing process must run the metrics recorder's periodic upkeep.
    pub metrics: Option<PrometheusHandle>,
    pub limits: ServerLimits,
    /// The TLS configuration, or `None` to serve plain HTTP.
    pub tls: Option<Arc<TlsTerminator>>,
}

impl Default for ServerHooks {
    /// Always ready, without metrics or TLS.
    fn default() -> Self {
        Self { ready: Arc::new(|| Box::pin(async { true })), metrics: None, limits: ServerLimits::default(), tls: None }
    }
}

/// How the server treats its connections, apart from the [`ServerLimits`].
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct ConnectionOptions {
    /// How long a connection may be idle between requests.
    pub idle_timeout: Duration,
    pub header_case: HeaderCase,
}

impl ConnectionOptions {
    /// Returns the default options with this idle timeout.
    pub fn new(idle_timeout: Duration) -> Self {
        Self { idle_timeout, header_case: HeaderCase::default() }
    }
}

/// The settings that the server needs before its process has a gateway.
#[derive(Clone)]
#[non_exhaustive]
pub struct StartupOptions {
    pub limits: ServerLimits,
    pub connection: ConnectionOptions,
    /// The TLS configuration, which may be [provisional](TlsTerminator::provisional), or `None` to serve plain HTTP.
    pub tls: Option<Arc<TlsTerminator>>,
    /// This and the next two fields are those of the gateway's settings. They select the API of a request.
    pub domains: Vec<String>,
    pub website_domains: Vec<String>,
    pub console: bool,
}

impl StartupOptions {
    /// Returns options without TLS, domains or a console.
    pub fn new(limits: ServerLimits, connection: ConnectionOptions) -> Self {
        Self { limits, connection, tls: None, domains: Vec::new(), website_domains: Vec::new(), console: false }
    }
}

/// The server's connection and request limits.
#[derive(Debug, Clone, Copy)]
pub struct ServerLimits {
    /// Maximum concurrent connections. Beyond it, only health checks are served and other requests get `SlowDown`.
    /// HTTP/2 streams count as connections, here and in `connections_per_address`.
    pub connections: usize,
    /// Maximum concurrent connections per address, or per IPv6 /64. 0 means no separate limit.
    pub connections_per_address: usize,
    /// Maximum concurrent overflow (health-only) connections. A new one evicts the oldest.
    pub lane: usize,
    /// Maximum lifetime of a connection that was accepted beyond the connection limit.
    pub lane_time: Duration,
    /// Maximum size of a request head, in bytes. A larger one gets `RequestHeaderSectionTooLarge`.
    pub head_bytes: usize,
    /// Maximum number of headers per request.
    pub headers: usize,
    /// How long a connection may take to send a request head, or for the TLS handshake. Also how long it may be idle,
    /// unless the server has an idle timeout.
    pub head_timeout: Duration,
    /// The minimum rate at which a client must send or receive, in bytes per second. 0 means no minimum.
    pub min_rate: u64,
    /// The window over which `min_rate` is averaged for responses. Also how long a client may read nothing at all.
    pub write_window: Duration,
    /// The window over which `min_rate` is averaged for request bodies. Also how long a client may send nothing at all.
    pub read_window: Duration,
    /// How long in-flight requests may continue after the shutdown signal, unless their clients stall.
    pub shutdown: Duration,
}

impl Default for ServerLimits {
    fn default() -> Self {
        Self {
            connections: 4_096,
            connections_per_address: 1_024,
            lane: 64,
            lane_time: Duration::from_secs(10),
            head_bytes: 64 << 10,
            headers: 1_000,
            head_timeout: Duration::from_secs(60),
            min_rate: 4 << 10,
            write_window: Duration::from_secs(120),
            read_window: Duration::from_secs(60),
            shutdown: Duration::from_secs(30),
        }
    }
}
