//! Handlers for the requests that transfer only changes: heartbeats, the cluster map and a gateway's view.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::response::Response;
use http::StatusCode;

use super::reply::{Refusal, decode, encode_response};
use crate::wire::Place;
use crate::wire::map_delta::{Routes, ViewRequest, ViewUpdate, digest};

type Shared = State<Arc<super::State>>;
type Reply = Result<Response, Refusal>;

pub(super) async fn beat(State(state): Shared, body: Bytes) -> Reply {
    let response = state.backend.beat(decode(&body)?).await;
    encode_response(&response.map_err(|(code, why)| Refusal::new(StatusCode::CONFLICT, code, why))?)
}

pub(super) async fn map(State(state): Shared, body: Bytes) -> Reply {
    encode_response(&state.backend.map_update(decode(&body)?).await?)
}

pub(super) async fn view(State(state): Shared, body: Bytes) -> Reply {
    let request: ViewRequest = decode(&body)?;
    let map = state.backend.map_update(request.map).await?;
    let disks = state.backend.disks();
    let up = disks.map().disks.iter().map(|disk| disk.id).filter(|disk| disks.is_up(*disk)).collect();
    let places = state.backend.places().into_iter().map(|place| Place { synced: 0, ..place }).collect();
    let routes = Some(Routes { up, places }).filter(|routes| request.routes != Some(digest(routes).0));
    encode_response(&ViewUpdate { map, routes })
}
