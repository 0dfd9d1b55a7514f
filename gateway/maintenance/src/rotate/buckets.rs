//! Reseals (re-encrypts) the buckets' encryption keys, each stored as a bucket setting, that are sealed under a master
//! key other than this gateway's first (current) one.

use cairn_gateway_protocol::error::{Code, S3Error, unexpected_rejection};
use cairn_gateway_sse::key_check::{StoredBucketKeys, key_of};
use cairn_gateway_sse::{Resealed, reseal};
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::history::HistoryCommand;
use cairn_storage_api::meta::record::Setting;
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
pub struct Rotated {
    pub sealed: usize,
    /// Whether keys remain to be resealed, because one changed concurrently or the batch limit was reached.
    pub more: bool,
    /// The names of the keys that the master keys cannot decrypt.
    pub locked: Vec<String>,
}

/// Re-encrypts one batch of bucket keys under the current master key. With `replaces_lost`, a bucket whose key cannot
/// be decrypted gets a new one; data encrypted under the old key stays unreadable.
pub async fn rotate(client: &Client, keyring: &Keyring, replaces_lost: bool) -> Result<Rotated, S3Error> {
    let groups: Vec<GroupId> = client.map().metadata_groups().collect();
    let mut rotated = Rotated::default();
    for group in groups {
        let buckets = client.read(group, queries::BucketsWith { setting: Setting::Keys }).await?;

        let kept = futures::stream::iter(buckets).map(|bucket| key_of(client, group, bucket));
        let mut kept = kept.buffered(CONCURRENT_QUERIES);
        while let Some((bucket, key)) = kept.try_next().await? {
            let Some(StoredBucketKeys { epoch, sealed_keys: old }) = key else { continue };
            let Resealed { value, is_locked } = reseal(keyring, bucket, &old, replaces_lost).map_err(|error| {
                S3Error::with(Code::InternalError, format!("The bucket keys cannot be sealed: {error}."))
            })?;
            if is_locked {
                rotated.locked.push(format!("bucket {bucket}"));
            }
            let Some(new) = value else { continue };
            if rotated.sealed == KEYS_PER_REQUEST {
                rotated.more = true;
                return Ok(rotated);
            }
            let command = match epoch {
                Some(_) => Command::SetBucketSetting { bucket, setting: Setting::Keys, value: Some(new) },
                None => Command::History(Box::new(HistoryCommand::ResealDeleted { bucket, old, new })),
            };
            let expected = epoch.map(|epoch| (bucket, epoch)).into_iter().collect();
            match client.submit_as(None, expected, group, command).await? {
                Ok(_) => rotated.sealed += 1,
                // A bucket that was just deleted may be retained, and then still needs its key.
                Err(Rejection::SettingsChanged | Rejection::UnknownBucket) => rotated.more = true,
                Err(rejection) => return Err(unexpected_rejection(rejection)),
            }
        }
    }
    Ok(rotated)
}
