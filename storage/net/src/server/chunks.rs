//! Handlers for the chunks on this node's disks.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{Path, Query, Request, State};
use axum::response::Response;
use cairn_storage_api::client::{DiskError, RepairService};
use cairn_storage_base::types::{ChunkId, DiskId, MAX_CHUNK_LEN};
use http::StatusCode;
use serde::Deserialize;

use super::chunk_download::StoredChunk;
use super::chunk_memory::PeerChunkReservation;
use super::reply::{RpcRejection, decode_request, encode_response};
use super::{admission, chunk_upload};
use crate::wire::message;

/// Timeout of a disk operation.
const DISK_TIMEOUT: Duration = Duration::from_secs(60);

type StateExtractor = State<Arc<super::RpcServerState>>;
type RpcResult = Result<Response, RpcRejection>;

/// Handles the PUT of a chunk. The chunk's BLAKE3 hash is computed while the body arrives, and checked before it is
/// stored.
pub(super) async fn put_chunk(
    State(state): StateExtractor,
    Path((disk, chunk)): Path<(String, String)>,
    request: Request,
) -> Result<StatusCode, RpcRejection> {
    let id = parse_disk_id(&disk)?;
    let disk = find_local_disk(&state, &disk)?;
    let chunk = parse_chunk_id(&chunk)?;
    let len = request.headers().get(http::header::CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
    let len = len
        .filter(|len| (1..=MAX_CHUNK_LEN).contains(len))
        .ok_or_else(|| RpcRejection::malformed("the chunk length must be between 1 byte and 8 MiB"))?;
    let sender = admission::peer_address(&request);
    let body = request.into_body();
    let (mut data, memory) =
        chunk_upload::receive_and_verify_chunk(&state.chunk_budget, sender, id, chunk, body, len).await?;
    let _memory = memory.attach_if_long_chunk(&mut data);
    with_disk_timeout(disk.put(chunk, data)).await?;
    Ok(StatusCode::OK)
}

#[derive(Deserialize)]
pub(super) struct ByteRangeQuery {
    start: u32,
    end: u32,
}

/// Handles the GET of a byte range of a chunk.
pub(super) async fn get_chunk_range(
    State(state): StateExtractor,
    Path((disk, chunk)): Path<(String, String)>,
    Query(ByteRangeQuery { start, end }): Query<ByteRangeQuery>,
) -> RpcResult {
    let id = parse_disk_id(&disk)?;
    let disk = find_local_disk(&state, &disk)?;
    let chunk = parse_chunk_id(&chunk)?;
    let range: Range<u32> = start..end;
    if range.len() > MAX_CHUNK_LEN {
        return Err(RpcRejection::malformed("the range exceeds the maximum chunk length of 8 MiB"));
    }
    let stored = StoredChunk { budget: state.chunk_budget.clone(), disk, disk_id: id, id: chunk };
    Ok(Response::new(stored.read_range_as_body(range).await?))
}

pub(super) async fn touch_chunks(State(state): StateExtractor, Path(disk): Path<String>, body: Bytes) -> RpcResult {
    let disk = find_local_disk(&state, &disk)?;
    let ids = decode_chunk_ids(&body)?;
    encode_response(&with_disk_timeout(disk.touch(ids)).await?)
}

pub(super) async fn stat_chunks(State(state): StateExtractor, Path(disk): Path<String>, body: Bytes) -> RpcResult {
    let disk = find_local_disk(&state, &disk)?;
    let ids = decode_chunk_ids(&body)?;
    encode_response(&with_disk_timeout(disk.stat(ids)).await?)
}

pub(super) async fn get_damaged_copies(
    State(state): StateExtractor,
    Path(disk): Path<String>,
    body: Bytes,
) -> RpcResult {
    let disk = find_local_disk(&state, &disk)?;
    let ids = decode_chunk_ids(&body)?;
    encode_response(&with_disk_timeout(disk.damaged(ids)).await?)
}

pub(super) async fn get_disk_condition(State(state): StateExtractor, Path(disk): Path<String>) -> RpcResult {
    let disk = find_local_disk(&state, &disk)?;
    encode_response(&with_disk_timeout(disk.condition()).await?)
}

pub(super) async fn get_chunk_bytes(State(state): StateExtractor, Path(disk): Path<String>) -> RpcResult {
    let disk = find_local_disk(&state, &disk)?;
    encode_response(&with_disk_timeout(disk.chunk_bytes()).await?)
}

pub(super) async fn check_metadata(State(state): StateExtractor, Path(disk): Path<String>, body: Bytes) -> RpcResult {
    let disk = find_local_disk(&state, &disk)?;
    let start = decode_request(&body)?;
    encode_response(&with_disk_timeout(disk.check_metadata(start)).await?)
}

pub(super) async fn list_chunks(State(state): StateExtractor, Path(disk): Path<String>, body: Bytes) -> RpcResult {
    let disk = find_local_disk(&state, &disk)?;
    let (after, limit) = decode_request::<(_, u32)>(&body)?;
    if limit as usize > message::MAX_CHUNK_IDS {
        return Err(RpcRejection::malformed(format!(
            "too many chunks in one request (limit {})",
            message::MAX_CHUNK_IDS
        )));
    }
    encode_response(&with_disk_timeout(disk.list(after, limit)).await?)
}

pub(super) async fn scrub_disk(State(state): StateExtractor, Path(disk): Path<String>, body: Bytes) -> RpcResult {
    let disk = find_local_disk(&state, &disk)?;
    let start = decode_request(&body)?;
    encode_response(&with_disk_timeout(disk.scrub(start)).await?)
}

pub(super) async fn scan_disk(State(state): StateExtractor, Path(disk): Path<String>, body: Bytes) -> RpcResult {
    let disk = find_local_disk(&state, &disk)?;
    let start = decode_request(&body)?;
    encode_response(&with_disk_timeout(disk.walk(start)).await?)
}

pub(super) async fn early_sweep(State(state): StateExtractor, Path(disk): Path<String>, body: Bytes) -> RpcResult {
    let disk = find_local_disk(&state, &disk)?;
    let start = decode_request(&body)?;
    encode_response(&with_disk_timeout(disk.early_sweep(start)).await?)
}

pub(super) async fn verify_chunk(
    State(state): StateExtractor,
    Path(disk): Path<String>,
    body: Bytes,
) -> Result<StatusCode, RpcRejection> {
    let disk = find_local_disk(&state, &disk)?;
    let id = decode_request(&body)?;
    with_disk_timeout(disk.verify(id)).await?;
    Ok(StatusCode::OK)
}

pub(super) async fn hold_chunk(
    State(state): StateExtractor,
    Path(disk): Path<String>,
    body: Bytes,
) -> Result<StatusCode, RpcRejection> {
    let disk = find_local_disk(&state, &disk)?;
    let (epoch, id) = decode_request(&body)?;
    with_disk_timeout(disk.hold(id, epoch)).await?;
    Ok(StatusCode::OK)
}

/// Applies [`DISK_TIMEOUT`], so that a hung disk does not hold a request's resources forever.
pub(super) async fn with_disk_timeout<T>(work: impl Future<Output = Result<T, DiskError>>) -> Result<T, DiskError> {
    let result = tokio::time::timeout(DISK_TIMEOUT, work).await;
    result.unwrap_or_else(|_| Err(DiskError::Unavailable("the disk does not respond".to_owned())))
}

pub(super) fn find_local_disk(
    state: &super::RpcServerState,
    disk: &str,
) -> Result<Arc<dyn RepairService>, RpcRejection> {
    let id = parse_disk_id(disk)?;
    let not_up = || DiskError::Unavailable(format!("disk {id} is not up on this node"));
    Ok(state.backend.local_disk(id).ok_or_else(not_up)?)
}

pub(super) fn parse_disk_id(text: &str) -> Result<DiskId, RpcRejection> {
    text.parse().map_err(|_| RpcRejection::malformed("not a disk id"))
}

fn parse_chunk_id(text: &str) -> Result<ChunkId, RpcRejection> {
    text.parse().map_err(|_| RpcRejection::malformed("not a chunk id"))
}

fn decode_chunk_ids(body: &[u8]) -> Result<Vec<ChunkId>, RpcRejection> {
    let ids: Vec<ChunkId> = decode_request(body)?;
    if ids.len() > message::MAX_CHUNK_IDS {
        return Err(RpcRejection::malformed(format!(
            "too many chunks in one request (limit {})",
            message::MAX_CHUNK_IDS
        )));
    }
    Ok(ids)
}

pub(super) async fn reserve_memory(
    state: &super::RpcServerState,
    disk: DiskId,
    len: usize,
) -> Result<PeerChunkReservation, RpcRejection> {
    state.chunk_budget.reserve(disk, len).await.ok_or_else(RpcRejection::busy)
}
