//! Handlers for metadata groups, the cluster map and health.

use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::extract::{Path, State};
use axum::response::Response;
use cairn_storage_api::client::ServiceError;
use cairn_storage_api::meta::query::ObjectQuery;
use cairn_storage_api::meta::{CommandEnvelope, Query};
use cairn_storage_base::memory_wait;
use cairn_storage_base::types::{DiskId, GroupId};
use futures::future::join_all;
use http::StatusCode;

use super::reply::{RpcRejection, decode_request, encode_response};
use crate::wire::message::{LEADER_HEADER, MAX_BATCHED_COMMANDS, MAX_LOOKUPS, MAX_LOOKUPS_LEN};
use crate::wire::{FullHeartbeat, RoutingView};

type StateExtractor = State<Arc<super::RpcServerState>>;
type RpcResult = Result<Response, RpcRejection>;

pub(super) async fn run_command(State(state): StateExtractor, Path(group): Path<u32>, body: Bytes) -> RpcResult {
    let envelope: CommandEnvelope = decode_request(&body)?;
    let meta = state.backend.meta();
    let group = GroupId(group);
    Ok(with_leader_hint(encode_response(&meta.command(group, envelope).await?)?, meta.leader(group)))
}

/// Runs a batch of independent commands, which count against the limit as a batch of lookups does.
pub(super) async fn run_commands(State(state): StateExtractor, Path(group): Path<u32>, body: Bytes) -> RpcResult {
    let encoded: Vec<Bytes> = decode_request(&body)?;
    drop(body);
    let count = encoded.len();
    if !(1..=MAX_BATCHED_COMMANDS).contains(&count) {
        let limit = MAX_BATCHED_COMMANDS;
        return Err(RpcRejection::malformed(format!("the batch has {count} commands; 1 to {limit} are allowed")));
    }
    let envelopes: Vec<CommandEnvelope> =
        encoded.into_iter().map(|it| decode_request(&it)).collect::<Result<_, _>>()?;
    let meta = state.backend.meta();
    let group = GroupId(group);
    let extra_slots = state.group_lane.try_acquire_extra(count - 1);
    let admitted = envelopes.into_iter().take(1 + extra_slots.len());
    let mut results = join_all(admitted.map(|envelope| meta.command(group, envelope))).await;
    results.resize(count, Err(ServiceError::Busy));
    Ok(with_leader_hint(encode_response(&results)?, meta.leader(group)))
}

pub(super) async fn run_query(State(state): StateExtractor, Path(group): Path<u32>, body: Bytes) -> RpcResult {
    let query: Query = decode_request(&body)?;
    let meta = state.backend.meta();
    let group = GroupId(group);
    Ok(with_leader_hint(encode_response(&meta.query(group, query).await?)?, meta.leader(group)))
}

/// Runs a batch of object lookups. Each counts against the limit on concurrent commands and queries: the first uses the
/// request's own permit, and each further one needs another, or fails as busy.
pub(super) async fn run_lookups(State(state): StateExtractor, Path(group): Path<u32>, body: Bytes) -> RpcResult {
    if body.len() > MAX_LOOKUPS_LEN {
        return Err(RpcRejection::malformed(format!("the lookup batch is too long (limit {MAX_LOOKUPS_LEN} bytes)")));
    }
    let queries: Vec<ObjectQuery> = decode_request(&body)?;
    let count = queries.len();
    if !(1..=MAX_LOOKUPS).contains(&count) {
        return Err(RpcRejection::malformed(format!("the batch has {count} queries; 1 to {MAX_LOOKUPS} are allowed")));
    }
    let meta = state.backend.meta();
    let group = GroupId(group);
    let extra_slots = state.group_lane.try_acquire_extra(count - 1);
    let admitted =
        join_all(queries.into_iter().take(1 + extra_slots.len()).map(|query| meta.query(group, query.into())));
    let mut responses = admitted.await;
    responses.resize(count, Err(ServiceError::Busy));
    Ok(with_leader_hint(encode_response(&responses)?, meta.leader(group)))
}

fn with_leader_hint(mut response: Response, leader: Option<DiskId>) -> Response {
    if let Some(Ok(leader)) = leader.map(|disk| disk.to_string().try_into()) {
        response.headers_mut().insert(LEADER_HEADER, leader);
    }
    response
}

pub(super) async fn deliver_raft_message(State(state): StateExtractor, body: Bytes) -> Response {
    Response::new(Body::from(state.backend.raft(body).await))
}

pub(super) async fn get_view(State(state): StateExtractor) -> RpcResult {
    let disks = state.backend.disks();
    let map = disks.map();
    let up = map.disks.iter().map(|disk| disk.id).filter(|disk| disks.is_up(*disk)).collect();
    encode_response(&RoutingView { map, up, places: state.backend.places() })
}

pub(super) async fn get_formation_status(State(state): StateExtractor) -> RpcResult {
    json_response(&state.backend.formation())
}

pub(super) async fn get_overview(State(state): StateExtractor) -> RpcResult {
    encode_response(&state.backend.disks().overview().await?)
}

pub(super) async fn get_own_overview(State(state): StateExtractor) -> RpcResult {
    encode_response(&state.backend.own_overview().ok_or(ServiceError::Unavailable)?)
}

pub(super) async fn get_own_reports(State(state): StateExtractor) -> RpcResult {
    json_response(&state.backend.own_reports().await)
}

pub(super) async fn get_report(State(state): StateExtractor) -> RpcResult {
    json_response(&state.backend.disks().own_report())
}

pub(super) async fn get_all_reports(State(state): StateExtractor) -> RpcResult {
    json_response(&state.backend.disks().reports().await)
}

pub(super) async fn get_scarce_memory() -> RpcResult {
    json_response(&memory_wait::scarce_parts())
}

fn json_response(value: &impl serde::Serialize) -> RpcResult {
    let failed =
        |error: serde_json::Error| RpcRejection::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", error.to_string());
    Ok(Response::new(Body::from(serde_json::to_vec(value).map_err(failed)?)))
}

pub(super) async fn get_level(State(state): StateExtractor) -> RpcResult {
    encode_response(&state.backend.own_levels(None).await?)
}

pub(super) async fn raise_level(State(state): StateExtractor, body: Bytes) -> RpcResult {
    encode_response(&state.backend.own_levels(Some(decode_request(&body)?)).await?)
}

pub(super) async fn handle_heartbeat(State(state): StateExtractor, body: Bytes) -> RpcResult {
    let heartbeat: FullHeartbeat = decode_request(&body)?;
    state.backend.before_hello(&heartbeat).await;
    encode_response(
        &state
            .backend
            .hello(heartbeat)
            .map_err(|(code, reason)| RpcRejection::new(StatusCode::CONFLICT, code, reason))?,
    )
}

/// Unauthenticated health check. With `?caught-up` it also requires that this node's replicas are current. `caught-up`
/// is a parameter and not a route, so that such a probe still passes after a rollback to an older release.
pub(super) async fn check_health(State(state): StateExtractor, uri: http::Uri) -> (StatusCode, &'static str) {
    let needs_catch_up = uri.query().is_some_and(|query| query.split(['&', '=']).any(|name| name == "caught-up"));
    if needs_catch_up && !state.backend.is_caught_up().await {
        (StatusCode::SERVICE_UNAVAILABLE, "not caught up\n")
    } else if state.backend.is_ready() {
        (StatusCode::OK, "ready\n")
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, "not ready\n")
    }
}
