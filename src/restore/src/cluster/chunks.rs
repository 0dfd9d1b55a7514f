//! Stores the chunks that the loaded metadata needs. Each pass checks the metadata against the disks, and then stores
//! the incomplete chunks. The restore ends with a pass that finds none that the repository has, so resuming needs no
//! saved position.

use std::time::Duration;

use anyhow::{Context, Error, Result, bail};
use bytes::Bytes;
use cairn_cli_backup::contents::Damage;
use cairn_cli_backup::progress::Progress;
use cairn_cli_backup::repository::{ChunkQueue, Fault, Index, Repository};
use cairn_cli_backup::task::{retry, spawned};
use cairn_cli_common::endpoint::Endpoint;
use cairn_gateway_admin::api::restore::cluster::{check_chunks, end_restore};
use cairn_gateway_admin::api::restore::offline::status_of;
use cairn_gateway_admin_types::backup::ChunkPage;
use cairn_gateway_admin_types::routes;
use cairn_gateway_data::{DataPath, DataSettings};
use cairn_storage::client::Client;
use cairn_storage::types::{ChunkId, GroupId};
use futures::{Stream, StreamExt, TryFutureExt, TryStreamExt, stream};
use http::StatusCode;

use crate::api;

/// The number of groups that are checked concurrently.
const CONCURRENT_GROUPS: usize = 4;
/// A write gives up on a slow disk once it has a quorum, so more than one pass may store chunks.
const MAX_PASSES: u32 = 6;
/// The pause after a pass that found nothing to store, but could not reach a disk.
const UNCHECKED_PAUSE: Duration = Duration::from_secs(3);

/// The cluster that receives the chunks.
pub enum Target<'a> {
    /// A node in this process.
    Local(&'a Client, DataPath),
    Remote(&'a Endpoint),
}

#[derive(Default)]
pub struct Totals {
    /// The chunks that the last pass found complete on their assigned disks.
    pub complete: u64,
    /// The chunks that this run stored, and their size.
    pub stored: u64,
    pub bytes: u64,
}

impl<'a> Target<'a> {
    pub fn local(client: &'a Client) -> Self {
        let defaults = DataSettings::default();
        let settings = DataSettings { background_bytes: defaults.pool_bytes, ..defaults };
        Self::Local(client, DataPath::new(client.clone(), settings))
    }

    /// Stores all chunks of `groups`, and adds those that the repository cannot supply to `damage`.
    pub async fn fill(
        &self,
        groups: &[GroupId],
        (repository, index): (&Repository, &Index),
        workers: usize,
        damage: &mut Damage,
    ) -> Result<Totals> {
        // The check does not return lengths, so its progress is an estimate.
        let estimate = |chunks: u64| chunks.saturating_mul(index.chunk_bytes / index.chunks.max(1));
        let mut totals = Totals::default();
        for _ in 0..MAX_PASSES {
            let (mut queue, mut complete, mut incomplete, mut unchecked) = (ChunkQueue::default(), 0, 0, 0);
            let progress = Progress::new("Checking the disks", Some(index.chunk_bytes));
            let mut pages = self.check(groups, false);
            while let Some(page) = pages.try_next().await? {
                page.incomplete.iter().try_for_each(|id| queue.push(repository, id.parse()?))?;
                complete += page.complete;
                incomplete += page.incomplete.len() as u64;
                unchecked += page.unchecked;
                progress.add(estimate(page.complete + page.unchecked + page.incomplete.len() as u64));
            }
            drop(progress);

            let (progress, stored_before) =
                (Progress::new("Storing chunks", Some(estimate(incomplete))), totals.stored);
            let copy = |id| async move { anyhow::Ok((id, self.copy(repository, id).await)) };
            let mut copies = stream::iter(queue.ordered()?).map_ok(copy).try_buffer_unordered(workers);
            while let Some((id, copied)) = copies.try_next().await? {
                match copied {
                    Ok(len) => {
                        progress.add(len);
                        totals.stored += 1;
                        totals.bytes += len;
                    }
                    Err(error) => damage.add_chunk(id.group, id.hash, error.downcast::<Fault>()?)?,
                }
            }
            match (totals.stored - stored_before, unchecked) {
                (0, 0) => return Ok(Totals { complete, ..totals }),
                (0, _) => tokio::time::sleep(UNCHECKED_PAUSE).await,
                _ => {}
            }
        }
        bail!(
            "some disks are down or keep failing to store chunks; check that each works and has free space, then \
             repeat the restore"
        )
    }

    /// Ends the restore. Unless it `is_complete`, first queues the missing chunks for repair, and returns their number.
    pub async fn end(&self, groups: &[GroupId], is_complete: bool) -> Result<u64> {
        let (mut pages, mut missing) = (self.check(if is_complete { &[] } else { groups }, true), 0);
        while let Some(page) = pages.try_next().await? {
            missing += page.incomplete.len() as u64;
        }
        let ended = match self {
            Self::Local(client, _) => retry(retry_status, || end_restore(client).err_into::<Error>()).await,
            Self::Remote(endpoint) => retry(api::retry_status, || endpoint.call(routes::end_restore())).await.map(drop),
        };
        ended.map(|()| missing).context("failed to record the end of the restore; repeat the command")
    }

    /// Checks all chunks of `groups`. With `repair`, queues the incomplete ones for repair.
    fn check(&self, groups: &[GroupId], repair: bool) -> impl Stream<Item = Result<ChunkPage>> + Unpin {
        let pages = move |group: GroupId| {
            let pages = stream::try_unfold(Some(None), move |cursor: Option<Option<String>>| async move {
                let Some(after) = cursor else { return anyhow::Ok(None) };
                let page =
                    self.page(group, after.as_deref(), repair).await.context("failed to check the stored chunks")?;
                let next = page.next.clone().map(Some);
                Ok(Some((page, next)))
            });
            pages.boxed_local()
        };
        stream::iter(groups.iter().copied()).map(pages).flatten_unordered(CONCURRENT_GROUPS)
    }

    async fn page(&self, group: GroupId, after: Option<&str>, repair: bool) -> Result<ChunkPage> {
        match self {
            Self::Local(client, _) => {
                retry(retry_status, || check_chunks(client, group, after, repair).err_into::<Error>()).await
            }
            Self::Remote(endpoint) => {
                let call =
                    || routes::check_restore(&group.to_string()).with_some("after", after).flag("repair", repair);
                retry(api::retry_status, || endpoint.call_long(call())).await
            }
        }
    }

    /// Copies a chunk from the repository to its disks, and returns its length.
    async fn copy(&self, repository: &Repository, id: ChunkId) -> Result<u64> {
        let bytes = repository.read_chunk(&id.hash).await.with_context(|| format!("chunk {id}"))?;
        let len = bytes.len() as u64;
        match self {
            Self::Local(_, data) => spawned(Box::pin(store_locally(data.clone(), id, bytes))).await?,
            Self::Remote(endpoint) => api::put_chunk(endpoint, id, bytes).await?,
        }
        Ok(len)
    }
}

async fn store_locally(data: DataPath, id: ChunkId, bytes: Bytes) -> Result<()> {
    let store = || data.restore_chunk(id, bytes.len(), stream::iter([Ok(bytes.clone())])).err_into::<Error>();
    retry(retry_status, store).await.map(drop).with_context(|| format!("failed to store chunk {id}"))
}

/// Classifies an error for [`retry`], so that a disk or a group that is busy for a moment does not end the restore.
fn retry_status(error: &Error) -> Option<StatusCode> {
    status_of(error.as_ref()).or(Some(StatusCode::BAD_REQUEST))
}
