//! Admission control for internal requests: authentication, body size limits and concurrency limits (lanes).
//!
//! Without the secret, a caller reaches only the health check and the authentication challenge, and cannot crowd out
//! real nodes.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use cairn_storage_base::disk_share::IoPriority;
use cairn_storage_base::request_context::TaskRequestContext;
use cairn_storage_base::types::now_ms;
use futures::future::Either;
use http::{StatusCode, header};

use super::lane::RpcLaneBudget;
use super::listen::ConnectionPeer;
use super::reply::RpcRejection;
use crate::wire::auth::{SignedBody, SignedClaims};
use crate::wire::level::caller_level;
use crate::wire::{RpcAuthError, RpcVerifier, StaleContextError, message, path, request_id};

/// Timeout for receiving the body of a request.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for receiving the body of a heartbeat or a request for cluster state. These bodies are small, and a stalled
/// sender must not block other heartbeats.
const HEARTBEAT_BODY_TIMEOUT: Duration = Duration::from_secs(2);

type RpcResult = Result<Response, RpcRejection>;

/// Admits heartbeats and other requests for cluster state.
pub(super) async fn admit_heartbeat(
    State(state): State<Arc<super::RpcServerState>>,
    request: Request,
    next: Next,
) -> RpcResult {
    admit_with_buffered_body(
        &state,
        &state.heartbeat_lane,
        message::MAX_REQUEST_LEN,
        HEARTBEAT_BODY_TIMEOUT,
        request,
        next,
    )
    .await
}

/// Admits commands and queries.
pub(super) async fn admit_group_request(
    State(state): State<Arc<super::RpcServerState>>,
    request: Request,
    next: Next,
) -> RpcResult {
    admit_with_buffered_body(&state, &state.group_lane, message::MAX_REQUEST_LEN, BODY_TIMEOUT, request, next).await
}

/// Admits disk requests with a small or empty body.
pub(super) async fn admit_disk_request(
    State(state): State<Arc<super::RpcServerState>>,
    request: Request,
    next: Next,
) -> RpcResult {
    admit_with_buffered_body(&state, &state.disk_lane, message::MAX_REQUEST_LEN, BODY_TIMEOUT, request, next).await
}

/// Admits Raft messages.
pub(super) async fn admit_raft_message(
    State(state): State<Arc<super::RpcServerState>>,
    request: Request,
    next: Next,
) -> RpcResult {
    admit_with_buffered_body(&state, &state.raft_lane, message::MAX_RAFT_MESSAGE_LEN, BODY_TIMEOUT, request, next).await
}

/// Admits chunk uploads. The body's hash is in the path, and the handler checks it.
pub(super) async fn admit_chunk_upload(
    State(state): State<Arc<super::RpcServerState>>,
    request: Request,
    next: Next,
) -> RpcResult {
    let claims = authenticate(&state, &request).map_err(log_and_reject_auth_failure)?;
    claims.check_body(SignedBody::Chunk).map_err(log_and_reject_auth_failure)?;
    check_caller(&state, &claims, &request)?;
    let _slot = match state.upload_slots.try_reserve(peer_address(&request), 1) {
        Some(slot) => Either::Left(slot),
        None => Either::Right(state.spare_slots.try_take(request.uri().path()).ok_or_else(RpcRejection::busy)?),
    };
    Ok(run_handler(request, next).await)
}

/// Returns the address from which a request arrived, if known.
pub(super) fn peer_address(request: &Request) -> Option<IpAddr> {
    request.extensions().get::<ConnectionPeer>().and_then(ConnectionPeer::address)
}

/// Restricts connections without TLS to the health check. Used when the operator provides certificates.
pub(super) async fn allow_only_health_check(request: Request, next: Next) -> RpcResult {
    if request.uri().path() == path::HEALTH {
        return Ok(next.run(request).await);
    }
    metrics::counter!("cairn_rpc_refused_total", "reason" => "no_certificate").increment(1);
    Err(RpcRejection::new(
        StatusCode::UNAUTHORIZED,
        "unauthorized",
        "the node requires TLS with a certificate from its CA",
    ))
}

async fn admit_with_buffered_body(
    state: &super::RpcServerState,
    lane: &RpcLaneBudget,
    max_len: usize,
    read_timeout: Duration,
    request: Request,
    next: Next,
) -> RpcResult {
    // Authenticate first, so that unauthenticated requests use neither slots nor memory.
    let claims = authenticate(state, &request).map_err(log_and_reject_auth_failure)?;
    check_caller(state, &claims, &request)?;
    let declared_len = request.headers().get(header::CONTENT_LENGTH).and_then(|len| len.to_str().ok()?.parse().ok());
    let has_body = !axum::body::HttpBody::is_end_stream(request.body());
    let len = declared_len.unwrap_or(if has_body { max_len } else { 0 }).min(max_len);
    let (parts, body) = request.into_parts();
    let spare = || state.spare_slots.try_take(parts.uri.path());
    let received = tokio::time::timeout(read_timeout, lane.admit_and_read_body(body, len, spare)).await;
    let (body, _permit) = received.map_err(|_| RpcRejection::timed_out("timed out reading the request body"))??;
    claims.check_body(SignedBody::Small(&body)).map_err(log_and_reject_auth_failure)?;
    Ok(run_handler(Request::from_parts(parts, Body::from(body)), next).await)
}

/// Runs the handler of an admitted request. If it forwards the request to a leader, the client's request id goes along.
async fn run_handler(request: Request, next: Next) -> Response {
    let id = request_id::from_headers(request.headers());
    let handler = IoPriority::scope_optional(request_id::priority_from_headers(request.headers()), next.run(request));
    match id {
        Some(id) => TaskRequestContext::new(id).scope(handler).await,
        None => handler.await,
    }
}

/// Rejects callers whose release is too old, and callers of another cluster or generation (history of recoveries). The
/// cluster map, heartbeat, level and formation routes are exempt from the latter check, because callers choose their
/// cluster and learn of a recovery through them.
fn check_caller(state: &super::RpcServerState, claims: &SignedClaims, request: &Request) -> Result<(), RpcRejection> {
    check_caller_release(state, request)?;
    if matches!(request.uri().path(), path::VIEW | path::HELLO | path::BEAT | path::LEVEL | path::FORMATION) {
        return Ok(());
    }
    Ok(state.backend.admit(&claims.context)?)
}

/// Refuses a caller whose release does not support the cluster's level.
fn check_caller_release(state: &super::RpcServerState, request: &Request) -> Result<(), RpcRejection> {
    let supported = caller_level(request.headers());
    // Gateways are not in the cluster map. Recognize them by these routes, which they poll every second and running
    // nodes do not.
    let is_poll = matches!(request.uri().path(), path::VIEW | path::VIEW_CHANGES);
    let gateway = request.extensions().get::<ConnectionPeer>().filter(|_| is_poll);
    state.backend.admit_release(supported, gateway.and_then(ConnectionPeer::address)).map_err(|required| {
        metrics::counter!("cairn_rpc_refused_total", "reason" => "release").increment(1);
        // With this status and the word "release", release f172897 stops immediately and reports the cause.
        let text =
            format!("the cluster is at level {required} and this release supports level {supported}: upgrade it");
        RpcRejection::new(StatusCode::UNAUTHORIZED, "unauthorized", text)
    })
}

impl From<StaleContextError> for RpcRejection {
    fn from(stale: StaleContextError) -> Self {
        metrics::counter!("cairn_rpc_refused_total", "reason" => stale.code()).increment(1);
        Self::new(StatusCode::CONFLICT, stale.code(), stale.to_string())
    }
}

fn authenticate(state: &super::RpcServerState, request: &Request) -> Result<SignedClaims, RpcAuthError> {
    authenticate_with(&state.verifier, request)
}

pub(super) fn authenticate_with(verifier: &RpcVerifier, request: &Request) -> Result<SignedClaims, RpcAuthError> {
    let target = request.uri().path_and_query().map_or("/", |target| target.as_str());
    let result = verifier.verify_headers_and_reject_replay(request.headers(), request.method(), target, now_ms);
    match (&result, request.extensions().get::<ConnectionPeer>()) {
        (Ok(_), Some(peer)) => peer.mark_authenticated(),
        // A caller fetches the challenge only when it connects.
        (Err(RpcAuthError::ClockSetBack), Some(peer)) => peer.close_all_connections(),
        _ => {}
    }
    result
}

pub(super) fn log_and_reject_auth_failure(error: RpcAuthError) -> RpcRejection {
    metrics::counter!("cairn_rpc_refused_total", "reason" => match error {
        RpcAuthError::Missing => "missing",
        RpcAuthError::Release => "release",
        RpcAuthError::Skewed => "skewed",
        RpcAuthError::Wrong => "wrong",
        RpcAuthError::Replayed => "replayed",
        RpcAuthError::OtherRun => "other_run",
        RpcAuthError::ClockSetBack => "clock_set_back",
    })
    .increment(1);
    tracing::warn!(%error, "rejected an internal request that failed authentication");
    RpcRejection::new(StatusCode::UNAUTHORIZED, "unauthorized", error.to_string())
}
