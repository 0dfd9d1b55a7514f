//! Handlers for the batched disk operations of placement by ranges.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::response::Response;
use cairn_storage_api::client::{DiskError, MAX_FETCH_BYTES, MAX_PIECES};
use cairn_storage_base::types::ChunkId;
use serde::de::DeserializeOwned;

use super::chunks::{disk_id, find, reserve_memory, with_disk_timeout};
use super::reply::{Refusal, decode, encode_response};

/// Runs the `RangeService` operation of the given name.
pub(super) async fn call(
    State(state): State<Arc<super::State>>,
    Path((disk, operation)): Path<(String, String)>,
    body: Bytes,
) -> Result<Response, Refusal> {
    let (id, disk) = (disk_id(&disk)?, find(&state, &disk)?);
    let disk = disk.ranges()?;
    match operation.as_str() {
        "list" => {
            let (spans, limit): (Vec<_>, u32) = decode(&body)?;
            check_count(spans.len().max(limit as usize))?;
            encode_response(&with_disk_timeout(disk.list_spans(spans, limit)).await?)
        }
        "lookup" => encode_response(&with_disk_timeout(disk.lookup(batch(&body)?)).await?),
        "fetch" => {
            let pieces: Vec<(ChunkId, u32)> = batch(&body)?;
            let bytes: usize = pieces.iter().map(|(_, len)| *len as usize).sum();
            // The pieces are in memory twice while the response is encoded.
            let _memory = reserve_memory(&state, id, 2 * bytes.min(MAX_FETCH_BYTES)).await?;
            encode_response(&with_disk_timeout(disk.fetch(pieces)).await?)
        }
        "confirm" => encode_response(&with_disk_timeout(disk.confirm(batch(&body)?)).await?),
        "release" => encode_response(&with_disk_timeout(disk.release(batch(&body)?)).await?),
        "hint" => encode_response(&with_disk_timeout(disk.hint_garbage(batch(&body)?)).await?),
        "report" => {
            let report = serde_json::to_string(&with_disk_timeout(disk.range_report()).await?);
            encode_response(&report.map_err(|error| DiskError::Unavailable(error.to_string()))?)
        }
        _ => Err(Refusal::malformed("unknown operation on pieces")),
    }
}

fn batch<T: DeserializeOwned>(body: &[u8]) -> Result<Vec<T>, Refusal> {
    let items: Vec<T> = decode(body)?;
    check_count(items.len()).map(|()| items)
}

fn check_count(count: usize) -> Result<(), Refusal> {
    if count > MAX_PIECES {
        return Err(Refusal::malformed(format!("too many pieces in one request (limit {MAX_PIECES})")));
    }
    Ok(())
}
