//! Handlers for metadata groups, the cluster map and health.

use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::extract::{Path, State};
use axum::response::Response;
use cairn_storage_api::client::ServiceError;
use cairn_storage_api::meta::query::ObjectQuery;
use cairn_storage_api::meta::{Envelope, Query};
use cairn_storage_base::memory_wait;
use cairn_storage_base::types::{DiskId, GroupId};
use futures::future::join_all;
use http::StatusCode;

use super::reply::{Refusal, decode, encode_response};
use crate::wire::message::{LEADER_HEADER, MAX_LOOKUPS, MAX_LOOKUPS_LEN};
use crate::wire::{Hello, View};

type Shared = State<Arc<super::State>>;
type Reply = Result<Response, Refusal>;

pub(super) async fn command(State(state): Shared, Path(group): Path<u32>, body: Bytes) -> Reply {
    let envelope: Envelope = decode(&body)?;
    let (meta, group) = (state.backend.meta(), GroupId(group));
    Ok(with_leader(encode_response(&meta.command(group, envelope).await?)?, meta.leader(group)))
}

pub(super) async fn query(State(state): Shared, Path(group): Path<u32>, body: Bytes) -> Reply {
    let query: Query = decode(&body)?;
    let (meta, group) = (state.backend.meta(), GroupId(group));
    Ok(with_leader(encode_response(&meta.query(group, query).await?)?, meta.leader(group)))
}

/// Runs a batch of object lookups. Each counts against the limit on concurrent commands and queries: the first uses the
/// request's own permit, and each further one needs another, or fails as busy.
pub(super) async fn lookups(State(state): Shared, Path(group): Path<u32>, body: Bytes) -> Reply {
    if body.len() > MAX_LOOKUPS_LEN {
        return Err(Refusal::malformed(format!("the lookup batch is too long (limit {MAX_LOOKUPS_LEN} bytes)")));
    }
    let queries: Vec<ObjectQuery> = decode(&body)?;
    let count = queries.len();
    if !(1..=MAX_LOOKUPS).contains(&count) {
        return Err(Refusal::malformed(format!("the batch has {count} queries; 1 to {MAX_LOOKUPS} are allowed")));
    }
    let (meta, group) = (state.backend.meta(), GroupId(group));
    let places = state.small_requests.try_acquire_extra(count - 1);
    let admitted = join_all(queries.into_iter().take(1 + places.len()).map(|query| meta.query(group, query.into())));
    let mut answers = admitted.await;
    answers.resize(count, Err(ServiceError::Busy));
    Ok(with_leader(encode_response(&answers)?, meta.leader(group)))
}

fn with_leader(mut response: Response, leader: Option<DiskId>) -> Response {
    if let Some(Ok(leader)) = leader.map(|disk| disk.to_string().try_into()) {
        response.headers_mut().insert(LEADER_HEADER, leader);
    }
    response
}

pub(super) async fn raft(State(state): Shared, body: Bytes) -> Response {
    Response::new(Body::from(state.backend.raft(body).await))
}

pub(super) async fn view(State(state): Shared) -> Reply {
    let disks = state.backend.disks();
    let map = disks.map();
    let up = map.disks.iter().map(|disk| disk.id).filter(|disk| disks.is_up(*disk)).collect();
    encode_response(&View { map, up, places: state.backend.places() })
}

pub(super) async fn formation(State(state): Shared) -> Reply {
    json(&state.backend.formation())
}

pub(super) async fn overview(State(state): Shared) -> Reply {
    encode_response(&state.backend.disks().overview().await?)
}

pub(super) async fn own_overview(State(state): Shared) -> Reply {
    encode_response(&state.backend.own_overview().ok_or(ServiceError::Unavailable)?)
}

pub(super) async fn own_reports(State(state): Shared) -> Reply {
    json(&state.backend.own_reports().await)
}

pub(super) async fn report(State(state): Shared) -> Reply {
    json(&state.backend.disks().own_report())
}

pub(super) async fn reports(State(state): Shared) -> Reply {
    json(&state.backend.disks().reports().await)
}

pub(super) async fn scarce_memory() -> Reply {
    json(&memory_wait::scarce_parts())
}

fn json(value: &impl serde::Serialize) -> Reply {
    let failed =
        |error: serde_json::Error| Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", error.to_string());
    Ok(Response::new(Body::from(serde_json::to_vec(value).map_err(failed)?)))
}

pub(super) async fn level(State(state): Shared) -> Reply {
    encode_response(&state.backend.own_levels(None).await?)
}

pub(super) async fn raise_level(State(state): Shared, body: Bytes) -> Reply {
    encode_response(&state.backend.own_levels(Some(decode(&body)?)).await?)
}

pub(super) async fn hello(State(state): Shared, body: Bytes) -> Reply {
    let hello: Hello = decode(&body)?;
    state.backend.before_hello(&hello).await;
    encode_response(&state.backend.hello(hello).map_err(|(code, why)| Refusal::new(StatusCode::CONFLICT, code, why))?)
}

/// Unauthenticated health check. With `?caught-up` it also requires that this node's replicas are current. `caught-up`
/// is a parameter and not a route, so that such a probe still passes after a rollback to an older release.
pub(super) async fn health(State(state): Shared, uri: http::Uri) -> (StatusCode, &'static str) {
    let needs_catch_up = uri.query().is_some_and(|query| query.split(['&', '=']).any(|name| name == "caught-up"));
    if needs_catch_up && !state.backend.is_caught_up().await {
        (StatusCode::SERVICE_UNAVAILABLE, "not caught up\n")
    } else if state.backend.is_ready() {
        (StatusCode::OK, "ready\n")
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, "not ready\n")
    }
}
