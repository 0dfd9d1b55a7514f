//! The HTTP versions used between processes, and the connection limits that both ends rely on.
//!
//! HTTP/1.1 is fastest without packet loss. At 1% loss the multiplexed versions serve more small requests, HTTP/3 with
//! the shortest tail, but HTTP/3 is the slowest for large objects (`scripts/measure-transports`). Over QUIC, callers
//! notice a killed process only by a timeout, and a header frame from a certificate holder is bounded in time but not
//! in length.
//!
//! Stalled streams starve no others, and a silent connection is replaced within seconds. A request that may have
//! arrived is never reported as unsent.

use std::time::Duration;

/// The protocol of a process's outgoing requests. A node accepts all of these, except that it accepts HTTP/3 only if it
/// uses HTTP/3 itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RpcProtocol {
    /// HTTP/1.1 without TLS.
    Plain,
    Http1,
    #[default]
    Http2,
    Http3,
}

impl RpcProtocol {
    /// Returns the protocol's ALPN identifier (RFC 7301).
    pub fn alpn(self) -> &'static [u8] {
        match self {
            Self::Plain | Self::Http1 => b"http/1.1",
            Self::Http2 => b"h2",
            Self::Http3 => b"h3",
        }
    }
}

/// Maximum number of concurrent requests on an HTTP/2 or HTTP/3 connection.
pub const MAX_STREAMS: u32 = 1024;
/// The flow control window of a stream, in bytes.
pub const STREAM_WINDOW: u32 = 1 << 20;
/// The flow control window of a response, in bytes. It fits a chunk, which therefore takes one round trip. Callers read
/// responses without pausing, into memory that they have reserved.
pub(crate) const RESPONSE_WINDOW: u32 = 8 << 20;
/// The flow control window of a connection, in bytes. It is the sum of all stream windows, so that stalled streams
/// cannot starve the others.
pub const CONNECTION_WINDOW: u32 = MAX_STREAMS * STREAM_WINDOW;
/// The size in bytes of the pieces in which a body is received, and the maximum HTTP/2 frame size.
pub const FRAME_LEN: u32 = 256 << 10;
/// Maximum size of a stream's headers, in bytes.
pub const MAX_HEADERS_LEN: u32 = 16 << 10;

/// A caller sends a ping after this much silence.
pub const PING_INTERVAL: Duration = Duration::from_millis(500);
/// A connection counts as dead if a ping goes unanswered for this long. That is soon enough for a command to fail over
/// to another node.
pub const PING_TIMEOUT: Duration = Duration::from_secs(3);

/// A caller begins no request on a connection older than this.
pub const MAX_CONNECTION_REUSE_AGE: Duration = Duration::from_secs(10 * 60);
/// A node closes connections older than this, because certificates are checked only in handshakes.
pub const MAX_CONNECTION_AGE: Duration = Duration::from_secs(15 * 60);
