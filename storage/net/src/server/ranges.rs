//! Handlers for the batched disk operations of placement by ranges.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::response::Response;
use cairn_storage_api::client::{DiskError, MAX_FETCH_BYTES, MAX_PIECES_PER_CALL};
use cairn_storage_base::types::ChunkId;
use serde::de::DeserializeOwned;

use super::chunks::{find_local_disk, parse_disk_id, reserve_memory, with_disk_timeout};
use super::reply::{RpcRejection, decode_request, encode_response};

/// Runs the `RangeService` operation of the given name.
pub(super) async fn run_range_operation(
    State(state): State<Arc<super::RpcServerState>>,
    Path((disk, operation)): Path<(String, String)>,
    body: Bytes,
) -> Result<Response, RpcRejection> {
    let id = parse_disk_id(&disk)?;
    let disk = find_local_disk(&state, &disk)?;
    let disk = disk.ranges()?;
    match operation.as_str() {
        "list" => {
            let (spans, limit): (Vec<_>, u32) = decode_request(&body)?;
            check_piece_count(spans.len().max(limit as usize))?;
            encode_response(&with_disk_timeout(disk.list_spans(spans, limit)).await?)
        }
        "lookup" => encode_response(&with_disk_timeout(disk.lookup(decode_bounded_batch(&body)?)).await?),
        "fetch" => {
            let pieces: Vec<(ChunkId, u32)> = decode_bounded_batch(&body)?;
            let bytes: usize = pieces.iter().map(|(_, len)| *len as usize).sum();
            // The pieces are in memory twice while the response is encoded.
            let _memory = reserve_memory(&state, id, 2 * bytes.min(MAX_FETCH_BYTES)).await?;
            encode_response(&with_disk_timeout(disk.fetch(pieces)).await?)
        }
        "confirm" => encode_response(&with_disk_timeout(disk.confirm(decode_bounded_batch(&body)?)).await?),
        "release" => encode_response(&with_disk_timeout(disk.release(decode_bounded_batch(&body)?)).await?),
        "hint" => encode_response(&with_disk_timeout(disk.hint_garbage(decode_bounded_batch(&body)?)).await?),
        "report" => {
            let report = serde_json::to_string(&with_disk_timeout(disk.range_report()).await?);
            encode_response(&report.map_err(|error| DiskError::Unavailable(error.to_string()))?)
        }
        _ => Err(RpcRejection::malformed("unknown operation on pieces")),
    }
}

fn decode_bounded_batch<T: DeserializeOwned>(body: &[u8]) -> Result<Vec<T>, RpcRejection> {
    let items: Vec<T> = decode_request(body)?;
    check_piece_count(items.len()).map(|()| items)
}

fn check_piece_count(count: usize) -> Result<(), RpcRejection> {
    if count > MAX_PIECES_PER_CALL {
        return Err(RpcRejection::malformed(format!("too many pieces in one request (limit {MAX_PIECES_PER_CALL})")));
    }
    Ok(())
}
