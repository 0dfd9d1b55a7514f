//! Handlers for the requests that transfer only changes: heartbeats, the cluster map and a gateway's view.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::response::Response;
use http::StatusCode;

use super::reply::{RpcRejection, decode_request, encode_response};
use crate::wire::DiskLocation;
use crate::wire::map_delta::{DiskRoutes, ViewRequest, ViewUpdate, message_digest};

type StateExtractor = State<Arc<super::RpcServerState>>;
type RpcResult = Result<Response, RpcRejection>;

pub(super) async fn handle_delta_heartbeat(State(state): StateExtractor, body: Bytes) -> RpcResult {
    let response = state.backend.beat(decode_request(&body)?).await;
    encode_response(&response.map_err(|(code, reason)| RpcRejection::new(StatusCode::CONFLICT, code, reason))?)
}

pub(super) async fn get_map_changes(State(state): StateExtractor, body: Bytes) -> RpcResult {
    encode_response(&state.backend.map_update(decode_request(&body)?).await?)
}

pub(super) async fn get_view_changes(State(state): StateExtractor, body: Bytes) -> RpcResult {
    let request: ViewRequest = decode_request(&body)?;
    let map = state.backend.map_update(request.map).await?;
    let disks = state.backend.disks();
    let up = disks.map().disks.iter().map(|disk| disk.id).filter(|disk| disks.is_up(*disk)).collect();
    let places = state.backend.places().into_iter().map(|location| DiskLocation { synced: 0, ..location }).collect();
    let routes = Some(DiskRoutes { up, places }).filter(|routes| request.routes != Some(message_digest(routes)));
    encode_response(&ViewUpdate { map, routes })
}
