//! Stores a chunk from a backup exactly as it was stored before, so that it keeps its hash.

use std::pin::pin;

use bytes::Bytes;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::command::NewBody;
use cairn_storage_base::runtime;
use cairn_storage_base::types::{ChunkId, MAX_CHUNK_LEN};
use futures::{Stream, StreamExt};
use tokio::time::timeout;

use crate::pool::{BLOCK, Block, ChunkMemory};
use crate::shared::Shared;

/// Implements `DataPath::restore_chunk`.
pub(crate) async fn restore_chunk(
    shared: &Shared,
    id: ChunkId,
    len: usize,
    bytes: impl Stream<Item = Result<Bytes, S3Error>>,
) -> Result<bool, S3Error> {
    let stored_len = u32::try_from(len).ok().filter(|_| (1..=MAX_CHUNK_LEN).contains(&len));
    let stored_len = stored_len
        .ok_or_else(|| S3Error::with(Code::InvalidArgument, format!("A chunk has 1 to {MAX_CHUNK_LEN} bytes.")))?;
    let form = shared.client.map().layout.form_for(stored_len);
    let mut memory = shared.pool.open(len, len, form);
    let pieces = read(shared, &mut memory, len, bytes).await?;
    let parity = memory.close();
    let hashing = runtime::spawn_blocking(move || {
        let mut hasher = blake3::Hasher::new();
        for piece in &pieces {
            hasher.update(piece);
        }
        (*hasher.finalize().as_bytes(), pieces)
    });
    let (hash, pieces) = hashing.await.map_err(|_| Code::InternalError)?;
    if hash != id.hash {
        return Err(S3Error::with(Code::BadDigest, format!("The bytes do not have the hash of chunk {id}.")));
    }
    let written = shared.writer.write(id, pieces, stored_len, parity, tokio::time::Instant::now()).await?;
    shared.protector.protect_restored(id, written.sought());
    let (body, _) = shared.writer.body(vec![written], shared.settings.disk_timeout).await?;
    let NewBody::Chunks { acknowledged, homes, .. } = body else { return Err(Code::InternalError.into()) };
    Ok(acknowledged.iter().zip(&homes).all(|(acknowledged, homes)| acknowledged & homes == *homes))
}

/// Reads exactly `len` bytes into blocks of the upload pool.
async fn read(
    shared: &Shared,
    memory: &mut ChunkMemory,
    len: usize,
    bytes: impl Stream<Item = Result<Bytes, S3Error>>,
) -> Result<Vec<Bytes>, S3Error> {
    let mut bytes = pin!(bytes);
    let (mut blocks, mut left) = (Vec::<Block>::new(), len);
    while let Some(piece) = timeout(shared.settings.idle, bytes.next()).await.map_err(|_| Code::RequestTimeout)? {
        let mut piece = piece?;
        left = left.checked_sub(piece.len()).ok_or(Code::IncompleteBody)?;
        while !piece.is_empty() {
            match blocks.last_mut().filter(|block| !block.is_full()) {
                Some(block) => {
                    block.fill(&mut piece, len);
                }
                None => blocks.push(memory.next_block(BLOCK, false).await.map_err(|_| Code::SlowDown)?),
            }
        }
    }
    if left > 0 {
        return Err(Code::IncompleteBody.into());
    }
    Ok(blocks.into_iter().map(Block::freeze).collect())
}
