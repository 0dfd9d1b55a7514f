//! Loads buckets from the metadata groups.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use cairn_gateway_protocol::error::{S3Error, no_such_bucket};
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::queries::Settings;
use cairn_storage_api::meta::record::{DirectoryEntry, DirectoryState, Setting};
use cairn_storage_api::meta::undelete::incarnation;

use super::{Access, Pass};
use crate::bucket::Bucket;
use crate::gateway::Gateway;

impl Bucket {
    /// Loads the active bucket called `name` from the root group and the bucket's own metadata group.
    ///
    /// # Errors
    /// `NoSuchBucket`, or an error if a metadata group is unavailable.
    pub(super) async fn find(gateway: &Gateway, name: &str) -> Result<Arc<Self>, S3Error> {
        let entry =
            gateway.directory_entry(Pass(()), name).await?.filter(|entry| entry.state == DirectoryState::Active);
        Self::of(gateway, Arc::new(entry.ok_or_else(|| no_such_bucket(name))?)).await
    }

    /// Loads the settings of the bucket in `entry` from its metadata group, and caches the bucket.
    ///
    /// # Errors
    /// Fails if the group is unavailable.
    pub(super) async fn of(gateway: &Gateway, mut entry: Arc<DirectoryEntry>) -> Result<Arc<Self>, S3Error> {
        let client = gateway.client(Pass(()));
        let generation = client.map().generation.stamp();
        let asked = Instant::now();
        // For large settings, compare the epoch first, so that unchanged settings are not transferred again.
        if let Some(known) = gateway.known_bucket(&entry.name).filter(|known| known.entry == entry && known.is_large())
            && let Some((_, epoch)) = client.read(entry.group, queries::Bucket { bucket: entry.id }).await?
            && known.epoch == Some(epoch)
        {
            *known.asked.lock() = asked;
            return Ok(known);
        }
        let query = queries::BucketSettings { bucket: entry.id };
        let Settings { mut epoch, mut values } = client.read(entry.group, query).await?;
        if epoch.is_some_and(|epoch| incarnation(epoch) > 0) {
            // `entry` may be from before the bucket was deleted, and an undelete can change the name and the owner.
            match gateway.directory_entry(Pass(()), &entry.name).await? {
                Some(now) if now.id == entry.id && now.state == DirectoryState::Active => entry = Arc::new(now),
                _ => (epoch, values) = (None, Vec::new()),
            }
        }
        let bucket = Arc::new(Self::read(entry, epoch, &values, (asked, generation)));
        gateway.remember_bucket(bucket.clone());
        Ok(bucket)
    }

    /// Returns the bucket as it would be with another policy. The result is not cached.
    pub(super) async fn with_policy(access: &Access, policy: Option<Bytes>) -> Result<Self, S3Error> {
        let (entry, Settings { mut values, .. }) = access.read(|bucket| queries::BucketSettings { bucket }).await?;
        values.retain(|(setting, _)| *setting != Setting::Policy);
        values.extend(policy.map(|policy| (Setting::Policy, policy)));
        Ok(Self::read(entry, None, &values, (Instant::now(), access.found().generation)))
    }
}
