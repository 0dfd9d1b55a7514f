//! Finishes bucket creations and deletions that a crash interrupted between their step in the root group and their step
//! in the bucket's own Raft group. An interrupted creation is always completed, never undone: either outcome is valid
//! for a client that got no response.

use std::sync::Arc;
use std::time::Duration;

use cairn_storage_api::client::{ServiceError, undelete};
use cairn_storage_api::meta::queries::ListingPage;
use cairn_storage_api::meta::record::{BucketRecord, DirectoryEntry, DirectoryState};
use cairn_storage_api::meta::{Command, Rejection, RootCommand, queries};
use cairn_storage_base::types::{ROOT_GROUP, now_ms};

use crate::{MaintenanceNode, RepairOptions};

const CLEANUP_INTERVAL: Duration = Duration::from_secs(60);
/// A bucket creation that began less than this many milliseconds ago may still be in progress.
const UNFINISHED_AFTER_MS: u64 = 60_000;
/// Number of entries fetched per query from the root group's directory of bucket names.
const PAGE_LEN: u32 = 500;
/// Pause after checking each bucket.
const DELAY_PER_BUCKET: Duration = Duration::from_millis(2);

pub(crate) async fn run_bucket_cleanup(node: Arc<dyn MaintenanceNode>, _options: RepairOptions) {
    loop {
        tokio::time::sleep(CLEANUP_INTERVAL).await;
        if !node.leads(ROOT_GROUP) {
            continue;
        }
        if let Err(error) = finish_creations(&*node, UNFINISHED_AFTER_MS).await {
            tracing::debug!(%error, "failed to finish interrupted bucket creations; will retry");
        }
        if let Err(error) = finish_deletions(&*node).await {
            tracing::debug!(%error, "failed to finish interrupted bucket deletions; will retry");
        }
    }
}

/// Completes the bucket creations and undeletes that were interrupted at least `older_than_ms` ago.
pub async fn finish_creations(node: &dyn MaintenanceNode, older_than_ms: u64) -> Result<(), ServiceError> {
    let client = node.client();
    let entries = client.read(ROOT_GROUP, queries::DirectoryUnfinished {}).await?;
    for entry in entries {
        if now_ms().saturating_sub(entry.created_ms) < older_than_ms {
            continue;
        }
        if matches!(entry.state, DirectoryState::Undeleting { .. }) {
            tracing::info!(bucket = %entry.name, "finishing the undelete of a bucket");
            drop(undelete::finish_undelete(client, entry).await?);
            continue;
        }
        let DirectoryEntry { name, id, group, owner, region, created_ms, .. } = entry;
        tracing::info!(bucket = %name, "finishing the creation of a bucket");
        let bucket = BucketRecord { id, name: name.clone(), owner, region, created_ms, sealed: false };
        let next_command = match client.submit(group, Command::CreateBucket { bucket }).await? {
            Ok(_) => RootCommand::ActivateBucket { name, bucket: id },
            // It was created, and deleted, before its name was activated.
            Err(Rejection::UnknownBucket) => RootCommand::FreeBucket { name, bucket: id },
            Err(rejection) => {
                tracing::warn!(bucket = %name, %rejection, "a metadata group rejected the creation of a bucket");
                continue;
            }
        };
        if client.submit(ROOT_GROUP, Command::Root(next_command)).await? == Err(Rejection::UnknownBucket) {
            // The name was freed meanwhile: nobody can reach the bucket.
            drop(client.submit(group, Command::SealBucket { bucket: id }).await?);
        }
    }
    Ok(())
}

/// Completes interrupted bucket deletions: frees each name that is still active in the root group although the bucket's
/// own Raft group has already deleted the bucket and no longer knows it.
pub async fn finish_deletions(node: &dyn MaintenanceNode) -> Result<(), ServiceError> {
    let client = node.client();
    let mut after = None;
    loop {
        let query = queries::DirectoryList { owner: None, prefix: String::new(), after, limit: PAGE_LEN };
        let ListingPage { entries, more } = client.read(ROOT_GROUP, query).await?;
        after = entries.last().map(|entry| entry.name.clone());
        for entry in entries {
            if client.read(entry.group, queries::Bucket { bucket: entry.id }).await?.is_none() {
                tracing::info!(bucket = %entry.name, "finishing the deletion of a bucket");
                drop(undelete::free_bucket_name(client, &entry).await?);
            }
            tokio::time::sleep(DELAY_PER_BUCKET).await;
        }
        if !more || after.is_none() {
            return Ok(());
        }
    }
}
