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

use super::listen::{
    AcceptState, ConnectionPeer, HANDSHAKE_TIMEOUT, RpcConnectionLimits, evict_unauthenticated_if_full,
    run_until_closed,
};
use crate::cluster::ClusterCredentials;
use crate::wire::protocol::{MAX_HEADERS_LEN, RpcProtocol};
use crate::wire::quic::{self, ResetOnDrop};

/// Maximum number of pending connection attempts.
const MAX_PENDING_CONNECTIONS: usize = 1024;
/// Maximum number of bytes that pending connection attempts buffer beyond their first packets.
const MAX_PENDING_BYTES: u64 = 16 << 20;
/// Timeout for a request's headers, which fit in one packet.
const HEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// Upper bound on the timeout that a caller may request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// How long shutdown waits for the last responses to reach their callers: closing a connection discards data in flight.
const LINGER_TIMEOUT: Duration = Duration::from_millis(500);

pub(super) fn server_endpoint(socket: &UdpSocket, credentials: &ClusterCredentials) -> io::Result<Endpoint> {
    quic::new_endpoint(socket.try_clone()?, Some(server_config(credentials)?))
}

/// Builds the server configuration with the current certificate.
fn server_config(credentials: &ClusterCredentials) -> io::Result<ServerConfig> {
    let tls = QuicServerConfig::try_from(
        credentials.tls_config_renewing_if_due(now_ms()).server_config(&[RpcProtocol::Http3.alpn()]),
    );
    let mut config = ServerConfig::with_crypto(Arc::new(tls.map_err(io::Error::other)?));
    config
        .transport_config(quic::transport_config())
        .max_incoming(MAX_PENDING_CONNECTIONS)
        .incoming_buffer_size_total(MAX_PENDING_BYTES);
    Ok(config)
}

pub(super) async fn accept_connections(endpoint: Endpoint, state: AcceptState) {
    let AcceptState { router, credentials, stop, close_all, limits } = state;
    let RpcConnectionLimits { total: max_connections, unauthenticated: max_unauthenticated } = limits;
    let mut connections = JoinSet::new();
    let mut unauthenticated = VecDeque::new();
    while let Some(Some(incoming)) = stop.run_until_cancelled(endpoint.accept()).await {
        // Yield explicitly: under a flood, `accept` is always ready.
        tokio::task::consume_budget().await;
        while connections.try_join_next().is_some() {}
        // Source addresses can be spoofed, so keep no state until a Retry has validated one (RFC 9000, section 8.1.2).
        if !incoming.remote_address_validated() {
            let _ = incoming.retry();
            continue;
        }
        if connections.len() >= max_connections {
            incoming.refuse();
            continue;
        }
        let peer = incoming.remote_address().ip();
        let connection_peer = ConnectionPeer::new(peer, close_all.clone());
        let Ok(config) = server_config(&credentials) else { continue };
        let Ok(connecting) = incoming.accept_with(Arc::new(config)) else { continue };
        let task = connections.spawn(run_until_closed(
            serve_connection(connecting, router.clone(), connection_peer.clone(), stop.clone()),
            close_all.clone(),
        ));
        evict_unauthenticated_if_full(&mut unauthenticated, max_unauthenticated);
        unauthenticated.push_back((peer, connection_peer, task));
    }
    // Refuse new connections explicitly while draining: a timeout would cost the caller seconds.
    loop {
        tokio::select! {
            Some(incoming) = endpoint.accept() => incoming.refuse(),
            ended = connections.join_next() => if ended.is_none() { break },
        }
    }
    endpoint.close(0u32.into(), b"");
    let _ = timeout(LINGER_TIMEOUT, endpoint.wait_idle()).await;
}

async fn serve_connection(
    connecting: Connecting,
    router: Router,
    connection_peer: ConnectionPeer,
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
        requests.spawn(serve_request(request, router.clone(), connection_peer.clone()));
    }
    connection.shutdown(1).await?;
    while requests.join_next().await.is_some() {}
    let _ = timeout(LINGER_TIMEOUT, quic.closed()).await;
    Ok(())
}

async fn serve_request(
    request: RequestResolver<h3_quinn::Connection, Bytes>,
    router: Router,
    connection_peer: ConnectionPeer,
) -> Result<(), BoxError> {
    let (mut request, stream) = timeout(HEADER_TIMEOUT, request.resolve_request()).await??;
    let (sending, mut receiving) = stream.split();
    let mut sending = ResetOnDrop::new(sending, |stream| stream.stop_stream(Code::H3_REQUEST_CANCELLED));
    let time_limit = request.headers().get(quic::TIMEOUT_HEADER).and_then(|ms| ms.to_str().ok()?.parse().ok());
    let time_limit = time_limit.map_or(REQUEST_TIMEOUT, Duration::from_millis).min(REQUEST_TIMEOUT);
    request.extensions_mut().insert(connection_peer);
    let body = quic::body_from_packets(move |context, buffer| {
        receiving.poll_recv_data(context).map_ok(|data| data.map(|data| buffer.put(data)))
    });
    let respond = async move {
        let (head, mut body) = router.oneshot(request.map(|()| body)).await?.into_parts();
        sending.stream.send_response(Response::from_parts(head, ())).await?;
        while let Some(frame) = body.frame().await {
            if let Ok(buffer) = frame?.into_data() {
                sending.stream.send_data(buffer).await?;
            }
        }
        sending.stream.finish().await?;
        sending.mark_finished();
        Ok(())
    };
    timeout(time_limit, respond).await?
}
