//! Loads a backup's metadata through the new cluster's logs, and disables the rules that would act on it at once.

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use cairn_cli_backup::contents::BackupDamage;
use cairn_cli_backup::progress::ByteProgress;
use cairn_cli_backup::repository::{BackupIndex, Repository};
use cairn_storage::client::{Client, ServiceError};
use cairn_storage::types::{BucketId, ClusterMap, GroupId, ROOT_GROUP};
use cairn_storage_api::meta::backup::{BackupCommand, UnfinishedRestore};
use cairn_storage_api::meta::record::BucketSetting;
use cairn_storage_api::meta::replication::MAX_QUEUE_ENTRIES;
use cairn_storage_api::meta::{Command, Rejection, RootCommand, TypedCommand, commands, queries};
use futures::{StreamExt, TryStreamExt, stream};

use super::summary::ClusterRestoreSummary;
use crate::arguments::RestoreArgs;
use crate::rules;

/// The number of groups that are loaded concurrently.
const CONCURRENT_GROUPS: usize = 4;
/// How often a command is sent to a group that is slow to respond. Each attempt waits for about five seconds.
const MAX_ATTEMPTS: u32 = 24;
const RETRY_DELAY: std::time::Duration = std::time::Duration::from_millis(200);

/// Loads all groups but those that `damage` names, which stay empty.
pub async fn restore_groups_and_defaults(
    client: &Client,
    repository: &Repository,
    index: &BackupIndex,
    damage: &BackupDamage,
) -> Result<()> {
    let progress = &ByteProgress::new("Loading metadata", Some(index.metadata_bytes()));
    let load_group = |group: GroupId| async move {
        let step = |step| submit_with_retries(client, group, Command::Backup(Box::new(step)));
        step(BackupCommand::BeginLoad).await?;
        let mut frames = repository.stream_frames(index, group);
        while let Some(frame) = frames.try_next().await? {
            let len = frame.len() as u64;
            step(BackupCommand::Load { frame }).await?;
            progress.add_bytes(len);
        }
        step(BackupCommand::FinishLoad).await.map(drop)
    };
    let groups = index.groups.iter().map(|group| group.group).filter(|group| !damage.lacks_group(*group));
    let groups = stream::iter(groups).map(Ok);
    let load = |group| async move { load_group(group).await.with_context(|| format!("failed to load group {group}")) };
    groups.try_for_each_concurrent(CONCURRENT_GROUPS, load).await?;
    free_lost_bucket_names(client, damage).await?;
    restore_cluster_defaults(client, index).await
}

/// Records that the cluster lacks the backup's chunks. This must precede [`restore_groups_and_defaults`], or the new disks would queue all
/// chunks for repair. A cluster that `serves_meanwhile` also lists them, to tell them from chunks that it loses.
pub async fn mark_chunks_awaited(client: &Client, index: &BackupIndex, serves_meanwhile: bool) -> Result<()> {
    if serves_meanwhile {
        for group in client.map().metadata_groups() {
            submit_with_retries(client, group, Command::Backup(Box::new(BackupCommand::TrackAwaitedChunks))).await?;
        }
    }
    let command = BackupCommand::SetRestore(Some(UnfinishedRestore { backup: index.name.clone() }));
    submit_with_retries(client, ROOT_GROUP, Command::Backup(Box::new(command))).await.map(drop)
}

/// Frees the names of the buckets whose group is lost, so that they can be restored from another backup.
async fn free_lost_bucket_names(client: &Client, damage: &BackupDamage) -> Result<()> {
    let mut after = None;
    loop {
        let query = queries::DirectoryList { owner: None, prefix: String::new(), after, limit: 1_000 };
        let entries = client.read(ROOT_GROUP, query).await?.entries;
        let Some(last) = entries.last() else { return Ok(()) };
        after = Some(last.name.clone());
        for entry in entries.into_iter().filter(|entry| damage.lacks_group(entry.group)) {
            let command = RootCommand::FreeBucket { name: entry.name, bucket: entry.id };
            submit_with_retries(client, ROOT_GROUP, Command::Root(command)).await?;
        }
    }
}

/// Gives the new cluster's map the default storage rule, `minio-defaults`, `own-buckets` and `inline-limit` of the old one.
async fn restore_cluster_defaults(client: &Client, index: &BackupIndex) -> Result<()> {
    let BackupIndex { storage_rule, minio_defaults, new_buckets_need_policy, inline_limit_bytes, .. } = *index;
    for _ in 0..MAX_ATTEMPTS {
        let map = client.read(ROOT_GROUP, queries::Map {}).await?.context("the new cluster has no map")?;
        let mut restored = ClusterMap { storage_rule, minio_defaults, new_buckets_need_policy, ..map.clone() };
        restored.group_layout.inline_limit_bytes = inline_limit_bytes;
        if restored == map {
            return Ok(());
        }
        let expected = map.epoch;
        let map = restored;
        match client.submit(ROOT_GROUP, Command::Root(RootCommand::ReplaceMap { expected, map })).await {
            Ok(Ok(_)) => {}
            Ok(Err(Rejection::MapChanged)) | Err(ServiceError::Unavailable | ServiceError::Busy) => {
                tokio::time::sleep(RETRY_DELAY).await;
            }
            failure => drop(failure??),
        }
    }
    bail!("failed to restore the cluster's defaults, because the cluster map keeps changing")
}

/// Disables lifecycle and replication rules unless the operator keeps them, and describes the loaded metadata.
pub async fn disable_rules_and_summarize(client: &Client, arguments: &RestoreArgs) -> Result<ClusterRestoreSummary> {
    let users = client.read(ROOT_GROUP, queries::Users {}).await?;
    let mut summary = ClusterRestoreSummary { users: users.len() as u64, ..ClusterRestoreSummary::default() };
    for group in client.map().metadata_groups() {
        if !arguments.keep_lifecycle {
            disable_lifecycle(client, group, &mut summary).await?;
        }
        if !arguments.keep_replication {
            disable_replication_and_drop_queue(client, group, &mut summary).await?;
        }
        let counts = client.read(group, queries::Statistics {}).await?;
        summary.buckets = summary.buckets.saturating_add(counts.buckets);
        summary.versions = summary.versions.saturating_add(counts.objects);
        summary.bytes = summary.bytes.saturating_add(counts.object_bytes);
        let queues = client.read(group, queries::EventQueues {}).await?;
        let queued = queues.iter().map(|(_, queue)| queue.waiting_count());
        summary.queued_events = queued.fold(summary.queued_events, u64::saturating_add);
    }
    summary.lifecycle_disabled.sort();
    summary.replication_disabled.sort();
    Ok(summary)
}

async fn disable_lifecycle(client: &Client, group: GroupId, summary: &mut ClusterRestoreSummary) -> Result<()> {
    for bucket in client.read(group, queries::BucketsWith { setting: BucketSetting::Lifecycle }).await? {
        if let Some((name, value)) = read_bucket_setting(client, group, bucket, BucketSetting::Lifecycle).await?
            && let value @ Some(_) = rules::disable_lifecycle(&value)?
        {
            submit_with_retries(
                client,
                group,
                Command::SetBucketSetting { bucket, setting: BucketSetting::Lifecycle, value },
            )
            .await?;
            summary.lifecycle_disabled.push(name);
        }
    }
    Ok(())
}

async fn disable_replication_and_drop_queue(
    client: &Client,
    group: GroupId,
    summary: &mut ClusterRestoreSummary,
) -> Result<()> {
    summary.replication_dropped =
        summary.replication_dropped.saturating_add(count_queued_replications(client, group).await?);
    for bucket in client.read(group, queries::BucketsWith { setting: BucketSetting::Replication }).await? {
        let Some((name, value)) = read_bucket_setting(client, group, bucket, BucketSetting::Replication).await? else {
            continue;
        };
        let disabled = rules::disable_replication(&value).with_context(|| format!("bucket {name}"))?;
        let set_rules = |value| {
            submit_with_retries(
                client,
                group,
                Command::SetBucketSetting { bucket, setting: BucketSetting::Replication, value },
            )
        };
        // A queue is dropped only when no rule names its destination.
        set_rules(None).await?;
        let scan = commands::Scan { bucket, limit: MAX_QUEUE_ENTRIES as u32 };
        while submit_with_retries(client, group, scan.clone()).await?.more {}
        set_rules(Some(disabled)).await?;
        summary.replication_disabled.push(name);
    }
    Ok(())
}

/// Returns the number of entries in the group's replication queues.
async fn count_queued_replications(client: &Client, group: GroupId) -> Result<u64> {
    let backlogs = client.read(group, queries::Backlogs {}).await?;
    Ok(backlogs.iter().map(|backlog| backlog.entries).fold(0, u64::saturating_add))
}

/// Returns a bucket's name and the value of one of its settings; `None` if the bucket was deleted.
async fn read_bucket_setting(
    client: &Client,
    group: GroupId,
    bucket: BucketId,
    setting: BucketSetting,
) -> Result<Option<(String, Bytes)>> {
    let record = client.read(group, queries::Bucket { bucket }).await?;
    let settings = client.read(group, queries::BucketSettings { bucket }).await?;

    Ok(record.map(|(record, _)| record.name).zip(settings.get(setting).cloned()))
}

/// Sends an idempotent command, and repeats it while the group is busy.
async fn submit_with_retries<C: TypedCommand + Clone>(
    client: &Client,
    group: GroupId,
    command: C,
) -> Result<C::Response> {
    for _ in 1..MAX_ATTEMPTS {
        match client.submit(group, command.clone()).await {
            Err(ServiceError::Unavailable | ServiceError::Busy) => tokio::time::sleep(RETRY_DELAY).await,
            result => return Ok(result??),
        }
    }
    Ok(client.submit(group, command).await??)
}
