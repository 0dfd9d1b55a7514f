//! Checks that this gateway has the master key of each bucket's encryption key. Each report continues the check for a
//! limited time. Once it is complete, a bucket is queried again only if it failed the check, or a request.

use std::time::Duration;

use bytes::Bytes;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_protocol::error::S3Error;
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::record::Setting;
use cairn_storage_base::types::{BucketId, GroupId, Level};
use futures::StreamExt;
use futures::future::join_all;
use tokio::time::timeout;

use crate::bucket::master_key_id;

const CONCURRENT_QUERIES_PER_GROUP: usize = 8;

/// Continues the check for at most `limit`, and returns whether any bucket is still unchecked.
pub async fn check(gateway: &Gateway, client: &Client, limit: Duration) -> bool {
    let groups: Vec<_> = client.map().metadata_groups().collect();
    let _ = timeout(limit, join_all(groups.iter().map(|group| check_group(gateway, client, *group)))).await;
    let check = gateway.bucket_key_check();
    !check.unchecked.is_empty() || groups.iter().any(|group| !check.listed.contains(group))
}

async fn check_group(gateway: &Gateway, client: &Client, group: GroupId) {
    let is_listed = gateway.bucket_key_check().listed.contains(&group);
    if !is_listed {
        let Ok(buckets) = client.read(group, queries::BucketsWith { setting: Setting::Keys }).await else { return };
        let mut check = gateway.bucket_key_check();
        if check.listed.insert(group) {
            check.unchecked.extend(buckets.into_iter().map(|bucket| (group, bucket)));
        }
    }
    let due: Vec<_> = {
        let check = gateway.bucket_key_check();
        check.unchecked.iter().chain(check.locked.keys()).filter(|it| it.0 == group).map(|it| it.1).collect()
    };
    let own_ids = gateway.settings().keyring.key_ids();
    let mut keys =
        futures::stream::iter(due).map(|bucket| key_of(client, group, bucket)).buffered(CONCURRENT_QUERIES_PER_GROUP);
    while let Some(result) = keys.next().await {
        let Ok((bucket, key)) = result else { continue };
        let mut check = gateway.bucket_key_check();
        check.unchecked.remove(&(group, bucket));
        match key.and_then(|stored| master_key_id(&stored.sealed_keys)).filter(|id| !own_ids.contains(id)) {
            Some(id) => check.locked.insert((group, bucket), id),
            None => check.locked.remove(&(group, bucket)),
        };
    }
}

/// A bucket's sealed encryption keys, as its metadata group stores them.
pub struct StoredBucketKeys {
    /// The bucket's settings epoch, or `None` if the bucket is deleted but retained.
    pub epoch: Option<u64>,
    /// The value of `Setting::Keys`.
    pub sealed_keys: Bytes,
}

/// Returns a bucket's key, unless the key or the bucket is gone for good.
pub async fn key_of(
    client: &Client,
    group: GroupId,
    bucket: BucketId,
) -> Result<(BucketId, Option<StoredBucketKeys>), S3Error> {
    let mut settings = client.read(group, queries::BucketSettings { bucket }).await?;
    if settings.epoch.is_none() && client.level() >= Level::V5 {
        settings = match client.read(group, queries::DeletedBucket { bucket }).await? {
            Some((_, values)) => queries::Settings { epoch: None, values },
            // It may have been undeleted between the two queries.
            None => client.read(group, queries::BucketSettings { bucket }).await?,
        };
    }
    Ok((
        bucket,
        settings.get(Setting::Keys).map(|key| StoredBucketKeys { epoch: settings.epoch, sealed_keys: key.clone() }),
    ))
}
