//! Reseals (re-encrypts) the buckets' encryption keys, each stored as a bucket setting, that are sealed under a master
//! key other than this gateway's first (current) one.

use cairn_gateway_protocol::error::{Code, S3Error, log_unexpected_rejection};
use cairn_gateway_sse::key_check::{StoredBucketKeys, fetch_bucket_keys};
use cairn_gateway_sse::{ResealedBucketKeys, reseal_keys_of_bucket};
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::history::HistoryCommand;
use cairn_storage_api::meta::record::BucketSetting;
use cairn_storage_api::meta::{Command, Rejection, queries};
use cairn_storage_api::seal::Keyring;
use cairn_storage_base::types::GroupId;
use futures::{StreamExt, TryStreamExt};

/// The number of buckets queried concurrently.
const CONCURRENT_QUERIES: usize = 32;
/// The maximum number of bucket keys that one admin request encrypts.
const KEYS_PER_REQUEST: usize = 1_000;

/// The result of re-encrypting one batch of keys.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ResealedBatch {
    pub resealed_count: usize,
    /// Whether keys remain to be resealed, because one changed concurrently or the batch limit was reached.
    pub has_more: bool,
    /// The names of the keys that the master keys cannot decrypt.
    pub undecryptable: Vec<String>,
}

/// Re-encrypts one batch of bucket keys under the current master key. With `replaces_lost`, a bucket whose key cannot
/// be decrypted gets a new one; data encrypted under the old key stays unreadable.
pub async fn reseal_bucket_key_batch(
    client: &Client,
    keyring: &Keyring,
    replaces_lost: bool,
) -> Result<ResealedBatch, S3Error> {
    let groups: Vec<GroupId> = client.map().metadata_groups().collect();
    let mut batch = ResealedBatch::default();
    for group in groups {
        let buckets = client.read(group, queries::BucketsWith { setting: BucketSetting::Keys }).await?;

        let stored_keys = futures::stream::iter(buckets).map(|bucket| fetch_bucket_keys(client, group, bucket));
        let mut stored_keys = stored_keys.buffered(CONCURRENT_QUERIES);
        while let Some((bucket, key)) = stored_keys.try_next().await? {
            let Some(StoredBucketKeys { epoch, sealed_keys: old }) = key else { continue };
            let ResealedBucketKeys { value, is_locked } = reseal_keys_of_bucket(keyring, bucket, &old, replaces_lost)
                .map_err(|error| {
                S3Error::with_message(Code::InternalError, format!("The bucket keys cannot be sealed: {error}."))
            })?;
            if is_locked {
                batch.undecryptable.push(format!("bucket {bucket}"));
            }
            let Some(new) = value else { continue };
            if batch.resealed_count == KEYS_PER_REQUEST {
                batch.has_more = true;
                return Ok(batch);
            }
            let command = match epoch {
                Some(_) => Command::SetBucketSetting { bucket, setting: BucketSetting::Keys, value: Some(new) },
                None => Command::History(Box::new(HistoryCommand::ResealDeleted { bucket, old, new })),
            };
            let settings_epochs = epoch.map(|epoch| (bucket, epoch)).into_iter().collect();
            match client.submit_authorized(None, settings_epochs, group, command).await? {
                Ok(_) => batch.resealed_count += 1,
                // A bucket that was just deleted may be retained, and then still needs its key.
                Err(Rejection::SettingsChanged | Rejection::UnknownBucket) => batch.has_more = true,
                Err(rejection) => return Err(log_unexpected_rejection(rejection)),
            }
        }
    }
    Ok(batch)
}
