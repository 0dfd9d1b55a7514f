//! Stores the chunks that the loaded metadata needs. Each pass is fsck's check of the metadata against the disks, and
//! stores what that finds incomplete. The restore ends with a pass that finds nothing that the repository has.

use anyhow::{Context, Error, Result, bail};
use cairn_cli_backup::contents::Damage;
use cairn_cli_backup::progress::Progress;
use cairn_cli_backup::repository::{Fault, Index, Repository};
use cairn_cli_backup::task::retry;
use cairn_gateway_admin::api::restore::offline::{check_chunks, status_of};
use cairn_gateway_data::{DataPath, DataSettings};
use cairn_storage::client::Client;
use cairn_storage::types::ChunkId;
use futures::{FutureExt, StreamExt, TryFutureExt, stream};
use http::StatusCode;

const CONCURRENT_CHUNKS: usize = 16;
/// A write gives up on a slow disk once it has a quorum, so more than one pass may store chunks.
const MAX_PASSES: u32 = 6;

/// Returns the number of chunks that are then complete on their assigned disks. All others are added to `damage`.
pub async fn store(client: &Client, repository: &Repository, index: &Index, damage: &mut Damage) -> Result<u64> {
    let defaults = DataSettings::default();
    let data = DataPath::new(client.clone(), DataSettings { background_bytes: defaults.pool_bytes, ..defaults });
    let progress = Progress::new("Storing chunks", Some(index.chunk_bytes));
    for _ in 0..MAX_PASSES {
        let (mut complete, mut is_clean) = (0, true);
        for group in client.map().metadata_groups() {
            let mut after = None;
            loop {
                let page = retry(retry_status, || check_chunks(client, group, after).err_into::<Error>()).await;
                let page = page.context("failed to check the stored chunks")?;
                complete += page.complete as u64;
                let copies =
                    stream::iter(page.incomplete).map(|id| copy(repository, &data, id).map(move |len| (id, len)));
                let mut copies = copies.buffer_unordered(CONCURRENT_CHUNKS);
                while let Some((id, copied)) = copies.next().await {
                    match copied {
                        Ok(len) => {
                            progress.add(len);
                            is_clean = false;
                        }
                        Err(error) => damage.add_chunk(group, id.hash, error.downcast::<Fault>()?)?,
                    }
                }
                after = page.next;
                if after.is_none() {
                    break;
                }
            }
        }
        if is_clean {
            return Ok(complete);
        }
    }
    bail!("some disks keep failing to store chunks; check that each works and has free space, then repeat the restore")
}

/// Copies a chunk from the repository to its disks, and returns its length.
async fn copy(repository: &Repository, data: &DataPath, id: ChunkId) -> Result<u64> {
    let bytes = repository.read_chunk(&id.hash).await.with_context(|| format!("chunk {id}"))?;
    let len = bytes.len();
    let store = || data.restore_chunk(id, len, stream::iter([Ok(bytes.clone())])).err_into::<Error>();
    retry(retry_status, store).await.with_context(|| format!("failed to store chunk {id}"))?;
    Ok(len as u64)
}

/// Classifies an error for [`retry`], so that a disk or a group that is busy for a moment does not end the restore.
fn retry_status(error: &Error) -> Option<StatusCode> {
    status_of(error.as_ref()).or(Some(StatusCode::BAD_REQUEST))
}
