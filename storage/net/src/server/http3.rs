//! The HTTP/3 server. It has the same connection limits as TCP, counted separately.

use std::collections::VecDeque;
use std::io;
use std::net::UdpSocket;
use std::sync::Arc;
use std::time::Duration;

use axum::{BoxError, Router};
use bytes::{BufMut, Bytes};
use cairn_storage_base::types::now_ms;
use h3::error::Code;
use h3::server::RequestResolver;
use http::Response;
use http_body_util::BodyExt;
use quinn::crypto::rustls::QuicServerConfig;
use quinn::{Connecting, Endpoint, ServerConfig};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use super::listen::{AcceptState, ConnectionPeer, HANDSHAKE_TIMEOUT, evict_unauthenticated};
use crate::cluster::Credentials;
use crate::wire::protocol::{MAX_AGE, MAX_HEADERS_LEN, Protocol};
use crate::wire::quic::{self, Sending};

/// Maximum number of pending connection attempts, and of the bytes that they buffer beyond their first packets.
const MAX_INCOMING: (usize, u64) = (1024, 16 << 20);
/// Timeout for a request's headers, which fit in one packet.
const HEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// Upper bound on the timeout that a caller may request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// How long shutdown waits for the last responses to reach their callers: closing a connection discards data in flight.
const LINGER: Duration = Duration::from_millis(500);

pub(super) fn endpoint(socket: &UdpSocket, credentials: &Credentials) -> io::Result<Endpoint> {
    quic::endpoint(socket.try_clone()?, Some(config(credentials)?))
}

/// Builds the server configuration with the current certificate.
fn config(credentials: &Credentials) -> io::Result<ServerConfig> {
    let tls = QuicServerConfig::try_from(credentials.tls(now_ms()).server(&[Protocol::Http3.alpn()]));
    let mut config = ServerConfig::with_crypto(Arc::new(tls.map_err(io::Error::other)?));
    config.transport_config(quic::transport()).max_incoming(MAX_INCOMING.0).incoming_buffer_size_total(MAX_INCOMING.1);
    Ok(config)
}

pub(super) async fn accept(endpoint: Endpoint, serving: AcceptState) {
    let AcceptState { router, credentials, stop, bounds: (most_connections, most_guests) } = serving;
    let mut connections = JoinSet::new();
    let mut guests = VecDeque::new();
    while let Some(Some(incoming)) = stop.run_until_cancelled(endpoint.accept()).await {
        // Yield explicitly: under a flood, `accept` is always ready.
        tokio::task::consume_budget().await;
        while connections.try_join_next().is_some() {}
        // Source addresses can be spoofed, so keep no state until a Retry has validated one (RFC 9000, section 8.1.2).
        if !incoming.remote_address_validated() {
            let _ = incoming.retry();
            continue;
        }
        if connections.len() >= most_connections {
            incoming.refuse();
            continue;
        }
        let peer = incoming.remote_address().ip();
        let guest = ConnectionPeer::at(peer);
        let Ok(config) = config(&credentials) else { continue };
        let Ok(connecting) = incoming.accept_with(Arc::new(config)) else { continue };
        let task = connections.spawn(timeout(MAX_AGE, serve(connecting, router.clone(), guest.clone(), stop.clone())));
        evict_unauthenticated(&mut guests, most_guests);
        guests.push_back((peer, guest, task));
    }
    // Refuse new connections explicitly while draining: a timeout would cost the caller seconds.
    loop {
        tokio::select! {
            Some(incoming) = endpoint.accept() => incoming.refuse(),
            ended = connections.join_next() => if ended.is_none() { break },
        }
    }
    endpoint.close(0u32.into(), b"");
    let _ = timeout(LINGER, endpoint.wait_idle()).await;
}

async fn serve(
    connecting: Connecting,
    router: Router,
    guest: ConnectionPeer,
    stop: CancellationToken,
) -> Result<(), BoxError> {
    let Some(connected) = stop.run_until_cancelled(timeout(HANDSHAKE_TIMEOUT, connecting)).await else { return Ok(()) };
    let quic = connected??;
    let mut builder = h3::server::builder();
    builder.max_field_section_size(MAX_HEADERS_LEN.into()).send_grease(false);
    let mut connection = builder.build(h3_quinn::Connection::new(quic.clone())).await?;
    let mut requests = JoinSet::new();
    while let Some(accepted) = stop.run_until_cancelled(connection.accept()).await {
        let Some(request) = accepted? else { break };
        while requests.try_join_next().is_some() {}
        requests.spawn(serve_request(request, router.clone(), guest.clone()));
    }
    connection.shutdown(1).await?;
    while requests.join_next().await.is_some() {}
    let _ = timeout(LINGER, quic.closed()).await;
    Ok(())
}

async fn serve_request(
    request: RequestResolver<h3_quinn::Connection, Bytes>,
    router: Router,
    guest: ConnectionPeer,
) -> Result<(), BoxError> {
    let (mut request, stream) = timeout(HEADER_TIMEOUT, request.resolve_request()).await??;
    let (sending, mut receiving) = stream.split();
    let mut sending = Sending::new(sending, |stream| stream.stop_stream(Code::H3_REQUEST_CANCELLED));
    let time_limit = request.headers().get(quic::TIMEOUT_HEADER).and_then(|ms| ms.to_str().ok()?.parse().ok());
    let time_limit = time_limit.map_or(REQUEST_TIMEOUT, Duration::from_millis).min(REQUEST_TIMEOUT);
    request.extensions_mut().insert(guest);
    let body = quic::body(move |context, piece| {
        receiving.poll_recv_data(context).map_ok(|data| data.map(|data| piece.put(data)))
    });
    let answering = async move {
        let (head, mut body) = router.oneshot(request.map(|()| body)).await?.into_parts();
        sending.stream.send_response(Response::from_parts(head, ())).await?;
        while let Some(frame) = body.frame().await {
            if let Ok(piece) = frame?.into_data() {
                sending.stream.send_data(piece).await?;
            }
        }
        sending.stream.finish().await?;
        sending.finished();
        Ok(())
    };
    timeout(time_limit, answering).await?
}
