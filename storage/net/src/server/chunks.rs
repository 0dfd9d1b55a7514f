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
use super::chunk_memory::Reservation;
use super::reply::{Refusal, decode, encode_response};
use super::{admission, chunk_upload};
use crate::wire::message;

/// Timeout of a disk operation.
const DISK_TIMEOUT: Duration = Duration::from_secs(60);

type Shared = State<Arc<super::State>>;
type Reply = Result<Response, Refusal>;

/// Handles the PUT of a chunk. The chunk's BLAKE3 hash is computed while the body arrives, and checked before it is
/// stored.
pub(super) async fn store(
    State(state): Shared,
    Path((disk, chunk)): Path<(String, String)>,
    request: Request,
) -> Result<StatusCode, Refusal> {
    let (id, disk, chunk) = (disk_id(&disk)?, find(&state, &disk)?, chunk_id(&chunk)?);
    let len = request.headers().get(http::header::CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
    let len = len
        .filter(|len| (1..=MAX_CHUNK_LEN).contains(len))
        .ok_or_else(|| Refusal::malformed("the chunk length must be between 1 byte and 8 MiB"))?;
    let (sender, body) = (admission::peer_address(&request), request.into_body());
    let (mut data, memory) = chunk_upload::receive(&state.chunk_memory, sender, (id, chunk), body, len).await?;
    let _memory = memory.attach_to(&mut data);
    with_disk_timeout(disk.put(chunk, data)).await?;
    Ok(StatusCode::OK)
}

#[derive(Deserialize)]
pub(super) struct Span {
    start: u32,
    end: u32,
}

/// Handles the GET of a byte range of a chunk.
pub(super) async fn read(
    State(state): Shared,
    Path((disk, chunk)): Path<(String, String)>,
    Query(Span { start, end }): Query<Span>,
) -> Reply {
    let (id, disk, chunk) = (disk_id(&disk)?, find(&state, &disk)?, chunk_id(&chunk)?);
    let range: Range<u32> = start..end;
    if range.len() > MAX_CHUNK_LEN {
        return Err(Refusal::malformed("the range exceeds the maximum chunk length of 8 MiB"));
    }
    let stored = StoredChunk { memory: state.chunk_memory.clone(), disk, disk_id: id, id: chunk };
    Ok(Response::new(stored.download(range).await?))
}

pub(super) async fn touch(State(state): Shared, Path(disk): Path<String>, body: Bytes) -> Reply {
    let (disk, ids) = (find(&state, &disk)?, ids(&body)?);
    encode_response(&with_disk_timeout(disk.touch(ids)).await?)
}

pub(super) async fn stat(State(state): Shared, Path(disk): Path<String>, body: Bytes) -> Reply {
    let (disk, ids) = (find(&state, &disk)?, ids(&body)?);
    encode_response(&with_disk_timeout(disk.stat(ids)).await?)
}

pub(super) async fn damaged(State(state): Shared, Path(disk): Path<String>, body: Bytes) -> Reply {
    let (disk, ids) = (find(&state, &disk)?, ids(&body)?);
    encode_response(&with_disk_timeout(disk.damaged(ids)).await?)
}

pub(super) async fn condition(State(state): Shared, Path(disk): Path<String>) -> Reply {
    let disk = find(&state, &disk)?;
    encode_response(&with_disk_timeout(disk.condition()).await?)
}

pub(super) async fn chunk_bytes(State(state): Shared, Path(disk): Path<String>) -> Reply {
    let disk = find(&state, &disk)?;
    encode_response(&with_disk_timeout(disk.chunk_bytes()).await?)
}

pub(super) async fn check_metadata(State(state): Shared, Path(disk): Path<String>, body: Bytes) -> Reply {
    let (disk, start) = (find(&state, &disk)?, decode(&body)?);
    encode_response(&with_disk_timeout(disk.check_metadata(start)).await?)
}

pub(super) async fn list(State(state): Shared, Path(disk): Path<String>, body: Bytes) -> Reply {
    let (disk, (after, limit)) = (find(&state, &disk)?, decode::<(_, u32)>(&body)?);
    if limit as usize > message::MAX_IDS {
        return Err(Refusal::malformed(format!("too many chunks in one request (limit {})", message::MAX_IDS)));
    }
    encode_response(&with_disk_timeout(disk.list(after, limit)).await?)
}

pub(super) async fn scrub(State(state): Shared, Path(disk): Path<String>, body: Bytes) -> Reply {
    let (disk, start) = (find(&state, &disk)?, decode(&body)?);
    encode_response(&with_disk_timeout(disk.scrub(start)).await?)
}

pub(super) async fn walk(State(state): Shared, Path(disk): Path<String>, body: Bytes) -> Reply {
    let (disk, start) = (find(&state, &disk)?, decode(&body)?);
    encode_response(&with_disk_timeout(disk.walk(start)).await?)
}

pub(super) async fn early_sweep(State(state): Shared, Path(disk): Path<String>, body: Bytes) -> Reply {
    let (disk, start) = (find(&state, &disk)?, decode(&body)?);
    encode_response(&with_disk_timeout(disk.early_sweep(start)).await?)
}

pub(super) async fn verify(State(state): Shared, Path(disk): Path<String>, body: Bytes) -> Result<StatusCode, Refusal> {
    let (disk, id) = (find(&state, &disk)?, decode(&body)?);
    with_disk_timeout(disk.verify(id)).await?;
    Ok(StatusCode::OK)
}

pub(super) async fn hold(State(state): Shared, Path(disk): Path<String>, body: Bytes) -> Result<StatusCode, Refusal> {
    let (disk, (epoch, id)) = (find(&state, &disk)?, decode(&body)?);
    with_disk_timeout(disk.hold(id, epoch)).await?;
    Ok(StatusCode::OK)
}

/// Applies [`DISK_TIMEOUT`], so that a hung disk does not hold a request's resources forever.
pub(super) async fn with_disk_timeout<T>(work: impl Future<Output = Result<T, DiskError>>) -> Result<T, DiskError> {
    let done = tokio::time::timeout(DISK_TIMEOUT, work).await;
    done.unwrap_or_else(|_| Err(DiskError::Unavailable("the disk does not respond".to_owned())))
}

pub(super) fn find(state: &super::State, disk: &str) -> Result<Arc<dyn RepairService>, Refusal> {
    let id = disk_id(disk)?;
    let not_here = || DiskError::Unavailable(format!("disk {id} is not up on this node"));
    Ok(state.backend.local_disk(id).ok_or_else(not_here)?)
}

pub(super) fn disk_id(text: &str) -> Result<DiskId, Refusal> {
    text.parse().map_err(|_| Refusal::malformed("not a disk id"))
}

fn chunk_id(text: &str) -> Result<ChunkId, Refusal> {
    text.parse().map_err(|_| Refusal::malformed("not a chunk id"))
}

fn ids(body: &[u8]) -> Result<Vec<ChunkId>, Refusal> {
    let ids: Vec<ChunkId> = decode(body)?;
    if ids.len() > message::MAX_IDS {
        return Err(Refusal::malformed(format!("too many chunks in one request (limit {})", message::MAX_IDS)));
    }
    Ok(ids)
}

pub(super) async fn reserve_memory(state: &super::State, disk: DiskId, len: usize) -> Result<Reservation, Refusal> {
    state.chunk_memory.reserve(disk, len).await.ok_or_else(Refusal::busy)
}
