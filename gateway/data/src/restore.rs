//! Stores a chunk from a backup exactly as it was stored before, so that it keeps its hash.

use std::pin::pin;

use bytes::Bytes;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::command::NewBody;
use cairn_storage_base::runtime;
use cairn_storage_base::types::{ChunkId, MAX_CHUNK_LEN};
use futures::{Stream, StreamExt};
use tokio::time::timeout;

use crate::pool::{ChunkAllocator, UPLOAD_BLOCK_LEN, UploadBlock};
use crate::shared::DataPathState;

/// Implements `DataPath::restore_chunk`.
pub(crate) async fn restore_chunk(
    shared: &DataPathState,
    id: ChunkId,
    len: usize,
    bytes: impl Stream<Item = Result<Bytes, S3Error>>,
) -> Result<bool, S3Error> {
    let stored_len = u32::try_from(len).ok().filter(|_| (1..=MAX_CHUNK_LEN).contains(&len));
    let stored_len = stored_len.ok_or_else(|| {
        S3Error::with_message(Code::InvalidArgument, format!("A chunk has 1 to {MAX_CHUNK_LEN} bytes."))
    })?;
    let form = shared.client.map().layout.form_for(stored_len);
    let mut allocator = shared.upload_budget.open_chunk(len, len, form);
    let buffers = read_into_blocks(shared, &mut allocator, len, bytes).await?;
    let parity = allocator.into_parity_reservation();
    let hashing = runtime::spawn_blocking(move || {
        let mut hasher = blake3::Hasher::new();
        for buffer in &buffers {
            hasher.update(buffer);
        }
        (*hasher.finalize().as_bytes(), buffers)
    });
    let (hash, buffers) = hashing.await.map_err(|_| Code::InternalError)?;
    if hash != id.hash {
        return Err(S3Error::with_message(Code::BadDigest, format!("The bytes do not have the hash of chunk {id}.")));
    }
    let written_chunk = shared.writer.write_chunk(id, buffers, stored_len, parity, tokio::time::Instant::now()).await?;
    shared.protector.protect_restored(id, written_chunk.to_touch_target());
    let body =
        shared.writer.await_stragglers_and_build_body(vec![written_chunk], shared.settings.disk_timeout).await?.body;
    let NewBody::Chunks { acknowledged, homes: assigned, .. } = body else { return Err(Code::InternalError.into()) };
    Ok(acknowledged.iter().zip(&assigned).all(|(acknowledged, assigned)| acknowledged & assigned == *assigned))
}

/// Reads exactly `len` bytes into blocks of the upload pool.
async fn read_into_blocks(
    shared: &DataPathState,
    allocator: &mut ChunkAllocator,
    len: usize,
    bytes: impl Stream<Item = Result<Bytes, S3Error>>,
) -> Result<Vec<Bytes>, S3Error> {
    let mut bytes = pin!(bytes);
    let mut blocks = Vec::<UploadBlock>::new();
    let mut remaining = len;
    while let Some(buffer) = timeout(shared.settings.idle, bytes.next()).await.map_err(|_| Code::RequestTimeout)? {
        let mut buffer = buffer?;
        remaining = remaining.checked_sub(buffer.len()).ok_or(Code::IncompleteBody)?;
        while !buffer.is_empty() {
            match blocks.last_mut().filter(|block| !block.is_full()) {
                Some(block) => {
                    block.fill_from(&mut buffer, len);
                }
                None => blocks
                    .push(allocator.allocate_next_block(UPLOAD_BLOCK_LEN, false).await.map_err(|_| Code::SlowDown)?),
            }
        }
    }
    if remaining > 0 {
        return Err(Code::IncompleteBody.into());
    }
    Ok(blocks.into_iter().map(UploadBlock::freeze).collect())
}
