//! The versions of HTTP between processes, and the bounds of a connection on which both of its ends count.

use std::time::Duration;

/// By what a process calls others. A node answers all of them, but HTTP/3 only where that is its own.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP/1.1 without TLS.
    Plain,
    Http1,
    #[default]
    Http2,
    Http3,
}

impl Protocol {
    /// Its name in a handshake of TLS (RFC 7301).
    pub fn alpn(self) -> &'static [u8] {
        match self {
            Self::Plain | Self::Http1 => b"http/1.1",
            Self::Http2 => b"h2",
            Self::Http3 => b"h3",
        }
    }
}

/// Requests at a time on a connection of HTTP/2 or HTTP/3.
pub const MAX_STREAMS: u32 = 1024;
/// What of a body may be sent and not yet read, in bytes.
pub const STREAM_WINDOW: u32 = 1 << 20;
/// The windows of all streams together, so that those which stall take nothing from the others.
pub const CONNECTION_WINDOW: u32 = MAX_STREAMS * STREAM_WINDOW;
/// The pieces in which a body is received, in bytes.
pub const FRAME_LEN: u32 = 256 << 10;
/// The most that the headers of a stream take, in bytes.
pub const MAX_HEADERS_LEN: u32 = 16 << 10;

/// After so much silence a caller sends a ping.
pub const PING_AFTER: Duration = Duration::from_millis(500);
/// A connection that is silent for so much longer is dead: soon enough for a command to go to another node.
pub const PING_TIMEOUT: Duration = Duration::from_secs(3);

/// A caller begins no request on a connection older than this.
pub const RETIRE_AFTER: Duration = Duration::from_secs(10 * 60);
/// A node ends one older than this: certificates are checked in handshakes only.
pub const MAX_AGE: Duration = Duration::from_secs(15 * 60);
