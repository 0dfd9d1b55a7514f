//! The steps of an undelete that span Raft groups, shared by gateways and by the task that finishes interrupted ones.
//!
//! The root group reserves the name, the bucket's group reopens the bucket, and the root group activates the name. A
//! reservation is cancelled only if the bucket's group refuses for good, so a reopened bucket always gets its name.

use cairn_storage_base::types::{BucketId, ClusterLevel, GroupId, ROOT_GROUP};

use super::{Client, ServiceError};
use crate::meta::history::HistoryCommand;
use crate::meta::record::{DirectoryEntry, DirectoryState};
use crate::meta::undelete::DeletedBucket;
use crate::meta::{Rejection, RootCommand, queries};

/// Completes the undelete for which `entry` was reserved. `Rejection::UnknownBucket` if the bucket was purged or
/// undeleted under another name, in which case this name is free again.
pub async fn finish_undelete(client: &Client, entry: DirectoryEntry) -> Result<Result<(), Rejection>, ServiceError> {
    let DirectoryState::Undeleting { incarnation } = entry.state else { return Ok(Err(Rejection::Invalid)) };
    if let Err(rejection) = free_former_name(client, entry.group, entry.id).await? {
        return Ok(Err(rejection));
    }
    let reopen =
        HistoryCommand::Undelete { bucket: entry.id, incarnation, name: entry.name.clone(), owner: entry.owner };
    let reopen_result = client.submit(entry.group, reopen).await?.map(drop);
    if !matches!(reopen_result, Ok(()) | Err(Rejection::UnknownBucket)) {
        return Ok(reopen_result);
    }
    let settle = RootCommand::SettleBucket { entry, keep: reopen_result.is_ok() };
    Ok(client.submit(ROOT_GROUP, settle).await?.and(reopen_result))
}

/// Frees the name that an interrupted delete has left behind, through which the reopened bucket could otherwise be
/// reached too, by its former owner and past its renamed policy.
async fn free_former_name(
    client: &Client,
    group: GroupId,
    bucket: BucketId,
) -> Result<Result<(), Rejection>, ServiceError> {
    if let Some((deleted, _)) = client.read(group, queries::DeletedBucket { bucket }).await?
        && let Some(former) = client.read(ROOT_GROUP, queries::Directory { name: deleted.record.name }).await?
        && former.id == bucket
        // The entry could also be from a concurrent undelete that has just finished.
        && client.read(group, queries::Bucket { bucket }).await?.is_none()
    {
        return free_bucket_name(client, &former).await;
    }
    Ok(Ok(()))
}

/// Frees the name of a bucket that its group has deleted, unless an undelete has begun since.
pub async fn free_bucket_name(client: &Client, entry: &DirectoryEntry) -> Result<Result<(), Rejection>, ServiceError> {
    let command = match entry.state {
        DirectoryState::Undeleting { .. } => return Ok(Ok(())),
        DirectoryState::Active if client.level() >= ClusterLevel::V5 => {
            RootCommand::SettleBucket { entry: entry.clone(), keep: false }
        }
        DirectoryState::Active | DirectoryState::Creating => {
            RootCommand::FreeBucket { name: entry.name.clone(), bucket: entry.id }
        }
    };
    Ok(client.submit(ROOT_GROUP, command).await?.map(drop))
}

/// Returns the first `limit` retained buckets of the cluster whose ids are greater than `after`, in order of id.
pub async fn list_deleted_buckets(
    client: &Client,
    after: BucketId,
    limit: u16,
) -> Result<Vec<(GroupId, DeletedBucket)>, ServiceError> {
    if client.level() < ClusterLevel::V5 {
        return Ok(Vec::new());
    }
    let groups: Vec<GroupId> = client.map().metadata_groups().collect();
    let list_in_group = |group| async move {
        let page = client.read(group, queries::DeletedBuckets { after, limit }).await?;
        Ok::<Vec<_>, ServiceError>(page.into_iter().map(|bucket| (group, bucket)).collect())
    };
    let mut buckets = futures::future::try_join_all(groups.into_iter().map(list_in_group)).await?.concat();
    buckets.sort_by_key(|(_, bucket)| bucket.record.id);
    buckets.truncate(limit.into());
    Ok(buckets)
}
