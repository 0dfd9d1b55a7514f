//! Stores the chunks that the loaded metadata needs. Each pass checks the metadata against the disks, and then stores
//! the incomplete chunks. The restore ends with a pass that finds none that the repository has, so resuming needs no
//! saved position.

use std::time::{Duration, Instant};

use anyhow::{Context, Error, Result, bail, ensure};
use bytes::Bytes;
use cairn_cli_backup::contents::BackupDamage;
use cairn_cli_backup::progress::ByteProgress;
use cairn_cli_backup::repository::{BackupIndex, Repository, RepositoryFault, RestoreChunkQueue};
use cairn_cli_backup::task::{is_transient, retry_transient, run_as_task};
use cairn_cli_common::confirm::format_count;
use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_cli_common::errln;
use cairn_gateway_admin_types::backup::RestoreCheckPage;
use cairn_gateway_admin_types::routes;
use cairn_gateway_data::{DataPath, DataSettings};
use cairn_gateway_maintenance::restore::cluster::{clear_unfinished_restore, fsck_page_and_maybe_queue_repair};
use cairn_gateway_maintenance::restore::offline::http_status_of_error;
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
const UNCHECKED_RETRY_DELAY: Duration = Duration::from_secs(3);
/// How long a request to a running cluster is repeated. This outlasts the reboot of a node.
const OUTAGE_TIMEOUT: Duration = Duration::from_mins(30);

/// The cluster that receives the chunks.
pub enum ChunkRestoreTarget<'a> {
    /// A node in this process.
    Local(&'a Client, DataPath),
    Remote(&'a AdminEndpoint),
}

#[derive(Default)]
pub struct ChunkRestoreTotals {
    /// The chunks that the last pass found complete on their assigned disks.
    pub complete: u64,
    /// The chunks that this run stored, and their size.
    pub stored: u64,
    pub bytes: u64,
    /// Whether the last pass left chunks to repair, or may have missed a loss because the cluster map changed.
    pub needs_audit: bool,
}

impl<'a> ChunkRestoreTarget<'a> {
    pub fn for_local_node(client: &'a Client) -> Self {
        let defaults = DataSettings::default();
        let settings = DataSettings { background_bytes: defaults.pool_bytes, ..defaults };
        Self::Local(client, DataPath::new(client.clone(), settings))
    }

    /// Stores all chunks of `groups`, and adds those that the repository cannot supply to `damage`.
    pub async fn restore_chunks(
        &self,
        groups: &[GroupId],
        repository: &Repository,
        index: &BackupIndex,
        workers: usize,
        damage: &mut BackupDamage,
    ) -> Result<ChunkRestoreTotals> {
        // The check does not return lengths, so its progress is an estimate.
        let estimate = |chunks: u64| chunks.saturating_mul(index.chunk_bytes / index.chunks.max(1));
        let mut totals = ChunkRestoreTotals::default();
        let mut was_stalled = false;
        for _ in 0..MAX_PASSES {
            let mut queue = RestoreChunkQueue::default();
            let mut complete = 0;
            let mut incomplete = 0;
            let mut unchecked = 0;
            let progress = ByteProgress::new("Checking the disks", Some(index.chunk_bytes));
            let mut degraded = RestoreChunkQueue::default();
            let epoch = self.fetch_map_epoch().await?;
            let mut pages = self.stream_check_or_repair_pages(groups, false);
            while let Some(page) = pages.try_next().await? {
                page.incomplete.iter().try_for_each(|id| queue.push(repository, id.parse()?))?;
                page.degraded.iter().try_for_each(|id| degraded.push(repository, id.parse()?))?;
                let listed_count = (page.incomplete.len() + page.degraded.len()) as u64;
                complete += page.complete;
                incomplete += listed_count;
                unchecked += page.unchecked;
                progress.add_bytes(estimate(page.complete + page.unchecked + listed_count));
            }
            drop(progress);

            let progress = ByteProgress::new("Storing chunks", Some(estimate(incomplete)));
            let stored_before = totals.stored;
            let copy = |(id, is_recoverable)| async move {
                anyhow::Ok((id, is_recoverable, self.copy_chunk(repository, id).await))
            };
            let missing = stream::iter(queue.iter_in_name_order()?).map_ok(|id| (id, false));
            let recoverable = stream::iter(degraded.iter_in_name_order()?).map_ok(|id| (id, true));
            let mut copies = missing.chain(recoverable).map_ok(copy).try_buffer_unordered(workers);
            while let Some((id, is_recoverable, result)) = copies.try_next().await? {
                match result {
                    Ok(len) => {
                        progress.add_bytes(len);
                        totals.stored += 1;
                        totals.bytes += len;
                    }
                    // A client may have written the chunk since the backup.
                    Err(error) if is_recoverable && error.is::<RepositoryFault>() => {}
                    Err(error) => damage.add_faulty_chunk(id.group, id.hash, error.downcast::<RepositoryFault>()?)?,
                }
            }
            match (totals.stored - stored_before, unchecked) {
                (0, 0) => {
                    let needs_audit = incomplete > 0 || self.fetch_map_epoch().await? != epoch;
                    return Ok(ChunkRestoreTotals { complete, needs_audit, ..totals });
                }
                (0, _) if was_stalled => break,
                (0, _) => tokio::time::sleep(UNCHECKED_RETRY_DELAY).await,
                _ => {}
            }
            was_stalled = totals.stored == stored_before;
        }
        bail!(
            "some disks are down or keep failing to store chunks; check that each works and has free space \
             (`cairn status` shows that for a running cluster), then repeat the restore; this run stored {}",
            format_count(totals.stored, "chunk")
        )
    }

    async fn fetch_map_epoch(&self) -> Result<u64> {
        match self {
            Self::Local(client, _) => Ok(client.map().epoch.0),
            Self::Remote(endpoint) => {
                let status = || retry_transient(api::status_for_retry, || endpoint.call(routes::status()));
                Ok(retry_through_outage(status).await?.epoch)
            }
        }
    }

    /// Ends the restore. Unless it `is_complete`, first queues the missing chunks for repair, and returns their number.
    /// Without `accepts_loss`, a chunk that is missing or cannot be checked leaves the restore unfinished.
    pub async fn queue_repairs_and_end_restore(
        &self,
        groups: &[GroupId],
        is_complete: bool,
        accepts_loss: bool,
    ) -> Result<u64> {
        let mut pages = self.stream_check_or_repair_pages(if is_complete { &[] } else { groups }, true);
        let mut missing = 0;
        while let Some(page) = pages.try_next().await? {
            missing += page.incomplete.len() as u64;
            ensure!(
                accepts_loss || missing + page.unchecked == 0,
                "a disk failed during the final check; repeat the restore"
            );
        }
        let result = match self {
            Self::Local(client, _) => {
                retry_transient(local_status_for_retry, || clear_unfinished_restore(client).err_into::<Error>()).await
            }
            Self::Remote(endpoint) => {
                retry_transient(api::status_for_retry, || endpoint.call(routes::end_restore())).await.map(drop)
            }
        };
        result.map(|()| missing).context("failed to record the end of the restore; repeat the command")
    }

    /// Checks all chunks of `groups`. With `repair`, queues the incomplete ones for repair.
    fn stream_check_or_repair_pages(
        &self,
        groups: &[GroupId],
        repair: bool,
    ) -> impl Stream<Item = Result<RestoreCheckPage>> + Unpin {
        let pages = move |group: GroupId| {
            let pages = stream::try_unfold(Some(None), move |cursor: Option<Option<String>>| async move {
                let Some(after) = cursor else { return anyhow::Ok(None) };
                let page = self
                    .check_or_repair_page(group, after.as_deref(), repair)
                    .await
                    .context("failed to check the stored chunks")?;
                let next = page.next.clone().map(Some);
                Ok(Some((page, next)))
            });
            pages.boxed_local()
        };
        stream::iter(groups.iter().copied()).map(pages).flatten_unordered(CONCURRENT_GROUPS)
    }

    async fn check_or_repair_page(
        &self,
        group: GroupId,
        after: Option<&str>,
        repair: bool,
    ) -> Result<RestoreCheckPage> {
        match self {
            Self::Local(client, _) => {
                retry_transient(local_status_for_retry, || {
                    fsck_page_and_maybe_queue_repair(client, group, after, repair).err_into::<Error>()
                })
                .await
            }
            Self::Remote(endpoint) => {
                let call = || {
                    routes::check_restore(&group.to_string())
                        .with_optional_query("after", after)
                        .with_flag("repair", repair)
                };
                retry_through_outage(|| {
                    retry_transient(api::status_for_retry, || endpoint.call_with_long_timeout(call()))
                })
                .await
            }
        }
    }

    /// Copies a chunk from the repository to its disks, and returns its length.
    async fn copy_chunk(&self, repository: &Repository, id: ChunkId) -> Result<u64> {
        let bytes = repository.read_chunk(&id.hash).await.with_context(|| format!("chunk {id}"))?;
        let len = bytes.len() as u64;
        match self {
            Self::Local(_, data) => run_as_task(Box::pin(store_locally(data.clone(), id, bytes))).await?,
            Self::Remote(endpoint) => retry_through_outage(|| api::put_chunk(endpoint, id, bytes.clone())).await?,
        }
        Ok(len)
    }
}

/// Repeats `request`, which has its own backoff, after transient errors until [`OUTAGE_TIMEOUT`].
async fn retry_through_outage<T, F: Future<Output = Result<T>>>(request: impl Fn() -> F) -> Result<T> {
    let started_at = Instant::now();
    loop {
        match Box::pin(request()).await {
            Err(error)
                if api::status_for_retry(&error).is_none_or(is_transient) && started_at.elapsed() < OUTAGE_TIMEOUT =>
            {
                errln!("warning: {error:#}; retrying");
            }
            result => return result,
        }
    }
}

async fn store_locally(data: DataPath, id: ChunkId, bytes: Bytes) -> Result<()> {
    let store = || data.restore_chunk(id, bytes.len(), stream::iter([Ok(bytes.clone())])).err_into::<Error>();
    retry_transient(local_status_for_retry, store)
        .await
        .map(drop)
        .with_context(|| format!("failed to store chunk {id}"))
}

/// Classifies an error for [`retry_transient`], so that a disk or a group that is busy for a moment does not end the restore.
fn local_status_for_retry(error: &Error) -> Option<StatusCode> {
    http_status_of_error(error.as_ref()).or(Some(StatusCode::BAD_REQUEST))
}
