//! Loads buckets from the metadata groups.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use cairn_gateway_protocol::error::{S3Error, no_such_bucket};
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::queries::BucketSettingValues;
use cairn_storage_api::meta::record::{BucketSetting, DirectoryEntry, DirectoryState};
use cairn_storage_api::meta::undelete::bucket_incarnation;
use futures::future::BoxFuture;

use super::{AuthorizedPass, BucketAccess};
use crate::bucket::Bucket;
use crate::gateway::Gateway;

impl Bucket {
    /// Loads the active bucket called `name` from the root group and the bucket's own metadata group.
    ///
    /// # Errors
    /// `NoSuchBucket`, or an error if a metadata group is unavailable.
    pub(super) async fn load_by_name(gateway: &Gateway, name: &str) -> Result<Arc<Self>, S3Error> {
        let entry = gateway
            .read_directory_entry(AuthorizedPass(()), name)
            .await?
            .filter(|entry| entry.state == DirectoryState::Active);
        Self::load_from_entry_and_cache(gateway, Arc::new(entry.ok_or_else(|| no_such_bucket(name))?)).await
    }

    /// Loads the settings of the bucket in `entry` from its metadata group, and caches the bucket.
    ///
    /// # Errors
    /// Fails if the group is unavailable.
    #[inline(never)]
    pub(super) fn load_from_entry_and_cache(
        gateway: &Gateway,
        mut entry: Arc<DirectoryEntry>,
    ) -> BoxFuture<'_, Result<Arc<Self>, S3Error>> {
        Box::pin(async move {
            let client = gateway.client(AuthorizedPass(()));
            let generation = client.map().generation.stamp();
            let requested_at = Instant::now();
            // For large settings, compare the epoch first, so that unchanged settings are not transferred again.
            if let Some(cached) =
                gateway.cached_bucket(&entry.name).filter(|cached| cached.entry == entry && cached.is_large())
                && let Some((_, epoch)) = client.read(entry.group, queries::Bucket { bucket: entry.id }).await?
                && cached.epoch == Some(epoch)
            {
                *cached.confirmed_at.lock() = requested_at;
                return Ok(cached);
            }
            let query = queries::BucketSettings { bucket: entry.id };
            let BucketSettingValues { mut epoch, mut values } = client.read(entry.group, query).await?;
            if epoch.is_some_and(|epoch| bucket_incarnation(epoch) > 0) {
                // `entry` may be from before the bucket was deleted, and an undelete can change the name and the owner.
                match gateway.read_directory_entry(AuthorizedPass(()), &entry.name).await? {
                    Some(current_entry)
                        if current_entry.id == entry.id && current_entry.state == DirectoryState::Active =>
                    {
                        entry = Arc::new(current_entry)
                    }
                    _ => (epoch, values) = (None, Vec::new()),
                }
            }
            let bucket = Arc::new(Self::from_settings(entry, epoch, &values, requested_at, generation));
            gateway.cache_bucket(bucket.clone());
            Ok(bucket)
        })
    }

    /// Returns the bucket as it would be with another policy. The result is not cached.
    pub(super) async fn load_with_other_policy(access: &BucketAccess, policy: Option<Bytes>) -> Result<Self, S3Error> {
        let (entry, BucketSettingValues { mut values, .. }) =
            access.query_bucket_group(|bucket| queries::BucketSettings { bucket }).await?;
        values.retain(|(setting, _)| *setting != BucketSetting::Policy);
        values.extend(policy.map(|policy| (BucketSetting::Policy, policy)));
        Ok(Self::from_settings(entry, None, &values, Instant::now(), access.loaded_bucket().generation))
    }
}
