//! Checks that this gateway has the master key of each bucket's encryption key. Each report continues the check for a
//! limited time. Once it is complete, a bucket is queried again only if it failed the check, or a request.

use std::time::Duration;

use bytes::Bytes;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_protocol::error::S3Error;
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::record::BucketSetting;
use cairn_storage_base::types::{BucketId, ClusterLevel, GroupId};
use futures::StreamExt;
use futures::future::join_all;
use tokio::time::timeout;

use crate::bucket::master_key_id;

const CONCURRENT_QUERIES_PER_GROUP: usize = 8;

/// Continues the check for at most `time_limit`, and returns whether any bucket is still unchecked.
pub async fn check_keys_then_has_unchecked(gateway: &Gateway, client: &Client, time_limit: Duration) -> bool {
    let groups: Vec<_> = client.map().metadata_groups().collect();
    let _ = timeout(
        time_limit,
        join_all(groups.iter().map(|group| record_locked_buckets_of_group(gateway, client, *group))),
    )
    .await;
    let progress = gateway.lock_bucket_key_check();
    !progress.unchecked.is_empty() || groups.iter().any(|group| !progress.listed.contains(group))
}

async fn record_locked_buckets_of_group(gateway: &Gateway, client: &Client, group: GroupId) {
    let is_listed = gateway.lock_bucket_key_check().listed.contains(&group);
    if !is_listed {
        let Ok(buckets) = client.read(group, queries::BucketsWith { setting: BucketSetting::Keys }).await else {
            return;
        };
        let mut progress = gateway.lock_bucket_key_check();
        if progress.listed.insert(group) {
            progress.unchecked.extend(buckets.into_iter().map(|bucket| (group, bucket)));
        }
    }
    let due_buckets: Vec<_> = {
        let progress = gateway.lock_bucket_key_check();
        progress
            .unchecked
            .iter()
            .chain(progress.locked.keys())
            .filter(|(bucket_group, _)| *bucket_group == group)
            .map(|(_, bucket)| *bucket)
            .collect()
    };
    let master_key_ids = gateway.settings().keyring.key_ids();
    let mut keys = futures::stream::iter(due_buckets)
        .map(|bucket| fetch_bucket_keys(client, group, bucket))
        .buffered(CONCURRENT_QUERIES_PER_GROUP);
    while let Some(result) = keys.next().await {
        let Ok((bucket, key)) = result else { continue };
        let mut progress = gateway.lock_bucket_key_check();
        progress.unchecked.remove(&(group, bucket));
        match key.and_then(|stored| master_key_id(&stored.sealed_keys)).filter(|id| !master_key_ids.contains(id)) {
            Some(id) => progress.locked.insert((group, bucket), id),
            None => progress.locked.remove(&(group, bucket)),
        };
    }
}

/// A bucket's sealed encryption keys, as its metadata group stores them.
pub struct StoredBucketKeys {
    /// The bucket's settings epoch, or `None` if the bucket is deleted but retained.
    pub epoch: Option<u64>,
    /// The value of `BucketSetting::Keys`.
    pub sealed_keys: Bytes,
}

/// Returns a bucket's key, unless the key or the bucket is gone for good.
pub async fn fetch_bucket_keys(
    client: &Client,
    group: GroupId,
    bucket: BucketId,
) -> Result<(BucketId, Option<StoredBucketKeys>), S3Error> {
    let mut settings = client.read(group, queries::BucketSettings { bucket }).await?;
    if settings.epoch.is_none() && client.level() >= ClusterLevel::V5 {
        settings = match client.read(group, queries::DeletedBucket { bucket }).await? {
            Some((_, values)) => queries::BucketSettingValues { epoch: None, values },
            // It may have been undeleted between the two queries.
            None => client.read(group, queries::BucketSettings { bucket }).await?,
        };
    }
    Ok((
        bucket,
        settings
            .get(BucketSetting::Keys)
            .map(|key| StoredBucketKeys { epoch: settings.epoch, sealed_keys: key.clone() }),
    ))
}
