//! Reads a whole stored chunk for a backup, from any form, and checks its hash.

use std::convert::Infallible;

use crate::copies;
use axum::body::Body;
use bytes::Bytes;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::HandlerResult;
use cairn_gateway_data::{ReadPlan, encrypted_len};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::record::ChunkSpan;
use cairn_storage_base::placement;
use cairn_storage_base::shard::is_piece_intact;
use cairn_storage_base::types::{ChunkId, MAX_CHUNK_LEN, ManifestId};
use cairn_storage_erasure::locate::{self, SearchScope};
use futures::{StreamExt, stream};
use http::header;

use super::{binary_response, invalid_parameter_error};

/// Responds with a chunk whose manifest records the length `len`. An encrypted chunk is longer than that, and the
/// manifest does not say whether it is one.
pub(super) async fn serve_chunk(gateway: &Gateway, client: &Client, chunk: ChunkId, len: u32) -> HandlerResult {
    if !(1..=MAX_CHUNK_LEN).contains(&(len as usize)) {
        return Err(invalid_parameter_error("chunk length"));
    }
    let encrypted_len =
        u32::try_from(encrypted_len(len as usize)).map_err(|_| invalid_parameter_error("chunk length"))?;
    let reservation = gateway.data_path().reserve_backup_response(encrypted_len.into()).await.ok_or(Code::SlowDown)?;
    let mut stored = read_from_assigned_disks(client, chunk).await;
    for stored_len in [len, encrypted_len] {
        if stored.is_none() {
            stored = Box::pin(read_degraded(gateway, chunk, stored_len)).await;
        }
    }
    let Some(mut buffers) = stored else { return Err(Box::pin(diagnose_unreadable_chunk(client, chunk)).await) };
    let stored_len: usize = buffers.iter().map(Bytes::len).sum();
    if ![len as usize, encrypted_len as usize].contains(&stored_len) {
        return Err(invalid_parameter_error("chunk length"));
    }
    let last = buffers.pop().map(|last| reservation.attach_to(last));
    let buffers = stream::iter(buffers.into_iter().chain(last).map(Ok::<_, Infallible>));
    let mut response = binary_response(Body::from_stream(buffers));
    response.headers_mut().insert(header::CONTENT_LENGTH, stored_len.into());
    Ok(response)
}

/// Reads the chunk from intact pieces on its assigned disks, which know its stored length.
async fn read_from_assigned_disks(client: &Client, chunk: ChunkId) -> Option<Vec<Bytes>> {
    let map = client.map();
    if map.layout.uses_ranges() {
        let located = locate::query_disks_for_pieces(client, &map, &[chunk], SearchScope::Rows).await.pop()?;
        return locate::read_verified_chunk(client, chunk, &located).await.ok();
    }
    let mut disks = placement::assigned_disks(&chunk, &map);
    disks.retain(|disk| client.is_up(*disk));
    disks.sort_by_key(|disk| !client.is_local(*disk));
    for disk in disks {
        let read = async {
            let service = client.repair_service(disk)?;
            let piece = service.ranges().ok()?.lookup(vec![chunk]).await.ok()?.pop()??;
            locate::read_verified_piece(client, disk, &piece).await.ok()
        };
        if let Some(buffers) = read.await {
            return Some(buffers);
        }
    }
    None
}

/// Reads the chunk as a GET does, which also searches other disks and combines the intact blocks of damaged pieces.
async fn read_degraded(gateway: &Gateway, chunk: ChunkId, len: u32) -> Option<Vec<Bytes>> {
    // The one span covers the range, so the manifest is never queried.
    let spans = vec![ChunkSpan { offset: 0, hash: chunk.hash, len, compressed_len: None }];
    let plan = ReadPlan { manifest: ManifestId([0; 16]), spans, first: 0, last: u64::from(len) - 1, key: None };
    let mut stream = gateway.data_path().read_stream(chunk.group, plan).boxed();
    let mut bytes = Vec::with_capacity(len as usize);
    while let Some(piece) = stream.next().await {
        bytes.extend_from_slice(&piece.ok()?);
    }
    let buffers = vec![Bytes::from(bytes)];
    locate::run_blocking(move || is_piece_intact(&chunk, &buffers).then_some(buffers)).await.ok()?
}

/// Returns the error for a chunk that could not be read.
async fn diagnose_unreadable_chunk(client: &Client, chunk: ChunkId) -> S3Error {
    if copies::locate_pieces(client, &client.map(), &[chunk], true).await.iter().any(copies::is_worth_retrying) {
        return S3Error::with_message(Code::ServiceUnavailable, format!("Chunk {chunk} cannot be read at the moment."));
    }
    S3Error::with_message(
        Code::NoSuchKey,
        format!("Chunk {chunk} is lost. `cairn fsck` names the objects that need it."),
    )
}
