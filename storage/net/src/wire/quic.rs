//! Code shared by the HTTP/3 (RFC 9114) client and server: QUIC settings, and bodies on QUIC streams.

use std::io;
use std::net::UdpSocket;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Body;
use bytes::BytesMut;
use h3::error::StreamError;
use quinn::{Endpoint, EndpointConfig, ServerConfig, TokioRuntime, TransportConfig};

use super::protocol::{FRAME_LEN, MAX_STREAMS, PING_INTERVAL, PING_TIMEOUT, STREAM_WINDOW};

/// The request header with the caller's timeout in milliseconds. The server needs it because the HTTP/3 library does
/// not report that a request was cancelled.
pub const TIMEOUT_HEADER: &str = "x-cairn-timeout";

/// The socket buffer size to request, in bytes. The kernel's default drops packets within a single burst.
const SOCKET_BUFFER_LEN: usize = 4 << 20;
/// The round-trip time that is assumed until it has been measured. With RFC 9002's 333 ms, a packet lost in a handshake
/// would cost a second.
const INITIAL_RTT: Duration = Duration::from_millis(30);
/// Maximum number of request streams per connection. It is twice what a caller uses, because the QUIC library grants
/// new streams only after an eighth of all have ended, and a cancelled stream counts until its timeout.
const MAX_REQUEST_STREAMS: u32 = 2 * MAX_STREAMS;
/// Maximum number of unidirectional streams per connection. HTTP/3 needs one for control and two for QPACK, and a peer
/// may open more of reserved types ("grease").
const MAX_UNIDIRECTIONAL_STREAMS: u32 = 8;

/// Creates a QUIC endpoint on this socket. With `server`, it accepts connections.
///
/// # Errors
/// The socket cannot be set up.
pub fn new_endpoint(socket: UdpSocket, server: Option<ServerConfig>) -> io::Result<Endpoint> {
    let options = socket2::SockRef::from(&socket);
    // A failure only costs speed.
    let _ = (options.set_recv_buffer_size(SOCKET_BUFFER_LEN), options.set_send_buffer_size(SOCKET_BUFFER_LEN));
    Endpoint::new(EndpointConfig::default(), server, socket, Arc::new(TokioRuntime))
}

/// Returns the limits of [`super::protocol`] as a QUIC configuration.
pub fn transport_config() -> Arc<TransportConfig> {
    transport_config_with_window(STREAM_WINDOW)
}

/// Returns [`transport_config`] with another receive window for each stream, in bytes.
pub(crate) fn transport_config_with_window(stream_window: u32) -> Arc<TransportConfig> {
    let mut config = TransportConfig::default();
    config
        .max_concurrent_bidi_streams(MAX_REQUEST_STREAMS.into())
        .max_concurrent_uni_streams(MAX_UNIDIRECTIONAL_STREAMS.into())
        .stream_receive_window(stream_window.into())
        .receive_window((MAX_REQUEST_STREAMS * STREAM_WINDOW).into())
        .send_window((MAX_REQUEST_STREAMS * STREAM_WINDOW).into())
        .datagram_receive_buffer_size(None)
        .initial_rtt(INITIAL_RTT)
        .keep_alive_interval(Some(PING_INTERVAL))
        .max_idle_timeout(PING_TIMEOUT.try_into().ok());
    Arc::new(config)
}

/// Builds a body from the packets that `receive` appends to a buffer until it returns `None`. Yields pieces of about
/// [`FRAME_LEN`], because a single packet is too small to hash or write efficiently, and pins the memory of the packets
/// received with it.
pub fn body_from_packets(
    mut receive: impl FnMut(&mut Context<'_>, &mut BytesMut) -> Poll<Result<Option<()>, StreamError>> + Send + 'static,
) -> Body {
    const BUFFER_LEN: usize = FRAME_LEN as usize;
    /// Spare bytes in a piece's buffer. More than a packet holds, so that a piece ends before its buffer would have to
    /// grow.
    const SLACK_BYTES: usize = 1500;
    let mut buffer = BytesMut::new();
    let mut has_ended = false;
    Body::from_stream(futures::stream::poll_fn(move |context| {
        while !has_ended && buffer.len() < BUFFER_LEN - SLACK_BYTES {
            has_ended = ready!(receive(context, &mut buffer))?.is_none();
        }
        let next = BytesMut::with_capacity(if has_ended { 0 } else { BUFFER_LEN });
        let full = std::mem::replace(&mut buffer, next).freeze();
        Poll::Ready((!full.is_empty()).then_some(Ok::<_, StreamError>(full)))
    }))
}

/// The sending half of a stream, which is reset if it is dropped unfinished. Otherwise the stream would end in the
/// middle of a frame, which is a connection error (RFC 9114, section 7.1).
pub struct ResetOnDrop<S> {
    pub stream: S,
    reset: Option<fn(&mut S)>,
}

impl<S> ResetOnDrop<S> {
    pub fn new(stream: S, reset: fn(&mut S)) -> Self {
        Self { stream, reset: Some(reset) }
    }

    /// Marks the stream as completely written, so that it is not reset.
    pub fn mark_finished(mut self) {
        self.reset = None;
    }
}

impl<S> Drop for ResetOnDrop<S> {
    fn drop(&mut self) {
        if let Some(reset) = self.reset {
            reset(&mut self.stream);
        }
    }
}
