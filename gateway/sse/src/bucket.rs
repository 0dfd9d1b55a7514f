//! A bucket's encryption keys. The first seals (encrypts) the data keys of new objects, and any of them can open
//! (decrypt) a data key that it sealed. The keys are stored as a bucket setting, each sealed with a master key.

use bytes::Bytes;
use cairn_gateway_core::bucket::Bucket;
use cairn_gateway_core::encryption::stored::log_key_unavailable;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::record::BucketSetting;
use cairn_storage_api::seal::{Keyring, SealError, sealing_key_id};
use cairn_storage_base::types::BucketId;
use rand::RngCore;
use zeroize::Zeroizing;

/// Maximum number of encryption keys per bucket. A bucket has more than one only if a master key was lost, or if it is
/// a fork or was restored from a backup.
const MAX_BUCKET_KEYS: usize = 64;

/// Maximum number of keys that a bucket takes over from another. The rest is left for replacing lost keys.
const MAX_INHERITED_KEYS: usize = 48;

/// The format version, which is the first byte of the setting.
const FORMAT_VERSION: u8 = 1;

/// The result of re-encrypting a bucket's encryption keys for `cairn key rotate`.
#[derive(Debug, Default)]
pub struct ResealedBucketKeys {
    /// The new value of the setting; `None` if no change is needed.
    pub value: Option<Bytes>,
    /// Whether the bucket's current encryption key cannot be decrypted with this node's master keys.
    pub is_locked: bool,
}

/// Returns the bucket's encryption keys, creating the first one on demand.
///
/// # Errors
/// `ServiceUnavailable` if the master key is unavailable.
pub async fn load_or_create_keyring(access: &BucketAccess) -> Result<Keyring, S3Error> {
    let keyring = &access.gateway().settings().keyring;
    if access.loaded_bucket().keys.is_none() {
        let first_key = generate_key();
        let keys_setting = |bucket: &Bucket| match &bucket.keys {
            Some(keys) => Ok(Some(keys.clone())),
            None => Ok(Some(encode_sealed_keys(&[
                seal_bucket_key(keyring, bucket.entry.id, &first_key).map_err(log_key_unavailable)?
            ]))),
        };
        access.update_bucket_setting(BucketSetting::Keys, keys_setting).await?;
        access.refresh_bucket().await?;
    }
    match unseal_bucket_keys(keyring, &access.loaded_bucket()) {
        // The cached setting may predate `cairn key rotate`.
        Err(_) => unseal_bucket_keys(keyring, &*access.refresh_bucket().await?).inspect_err(|_| {
            let loaded_bucket = access.loaded_bucket();
            access
                .gateway()
                .lock_bucket_key_check()
                .unchecked
                .insert((loaded_bucket.entry.group, loaded_bucket.entry.id));
        }),
        result => result,
    }
}

/// Decrypts a bucket's encryption keys with the master keys in `keyring`.
///
/// # Errors
/// `ServiceUnavailable`.
pub fn unseal_bucket_keys(keyring: &Keyring, bucket: &Bucket) -> Result<Keyring, S3Error> {
    let setting = bucket.keys.as_ref().ok_or(Code::ServiceUnavailable)?;
    let associated_data = associated_data(bucket.entry.id);
    let mut keys = Vec::new();
    for (index, sealed) in decode_sealed_keys(setting).iter().enumerate() {
        match keyring.unseal(&associated_data, sealed) {
            Ok(key) => keys.push(key),
            // A lost older key only makes its own objects unreadable. The first key must open, so that nothing new is
            // sealed with an older one.
            Err(_) if index > 0 => {}
            Err(error) => return Err(log_key_unavailable(error)),
        }
    }
    Keyring::from_raw_keys(keys.iter().map(|key| &key[..])).map_err(log_key_unavailable)
}

/// Re-encrypts a bucket's encryption keys with the first (current) master key. If the bucket's current key cannot be
/// decrypted and `replaces_lost` is set, inserts a new key before it.
///
/// # Errors
/// Fails if encrypting with the master key fails.
pub fn reseal_keys_of_bucket(
    keyring: &Keyring,
    bucket: BucketId,
    setting: &Bytes,
    replaces_lost: bool,
) -> Result<ResealedBucketKeys, SealError> {
    let mut resealed = Vec::new();
    let mut is_locked = false;
    for (index, sealed) in decode_sealed_keys(setting).into_iter().enumerate() {
        match keyring.unseal(&associated_data(bucket), &sealed) {
            Ok(key) => resealed.push(seal_bucket_key(keyring, bucket, &key)?),
            Err(_) if index == 0 && replaces_lost => {
                resealed.push(seal_bucket_key(keyring, bucket, &generate_key())?);
                resealed.push(sealed);
            }
            Err(_) => {
                is_locked |= index == 0;
                resealed.push(sealed);
            }
        }
    }
    resealed.truncate(MAX_BUCKET_KEYS);
    let value = encode_sealed_keys(&resealed);
    Ok(ResealedBucketKeys { value: (value != *setting).then_some(value), is_locked })
}

/// Why a bucket's encryption keys cannot be given to another bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InheritKeysError {
    /// The source's current key cannot be decrypted, or encrypting with the master key failed.
    Seal(SealError),
    /// The source has too many keys, because it is the last of a long chain of forks.
    TooManyKeys,
}

impl From<InheritKeysError> for S3Error {
    fn from(error: InheritKeysError) -> Self {
        match error {
            InheritKeysError::Seal(error) => log_key_unavailable(error),
            InheritKeysError::TooManyKeys => S3Error::with_message(
                Code::LimitExceeded,
                format!(
                    "The bucket has more than {MAX_INHERITED_KEYS} encryption keys, one for each bucket that it was \
                     forked or restored from. Copy its objects to a new bucket instead."
                ),
            ),
        }
    }
}

/// Returns the value of `BucketSetting::Keys` for the bucket `target_id`, which takes over encrypted objects of the bucket `source_id`.
/// `setting` is that setting of `source_id`, which `source_master` decrypts. The result is encrypted with `target_master`, and starts with
/// a new key, so that the two buckets never share a key for new objects.
///
/// An older key of `source_id` whose master key is lost is left out: its objects are unreadable in both buckets.
///
/// # Errors
/// See [`InheritKeysError`].
pub fn reseal_keys_for_other_bucket(
    source_master: &Keyring,
    source_id: BucketId,
    setting: &Bytes,
    target_master: &Keyring,
    target_id: BucketId,
) -> Result<Bytes, InheritKeysError> {
    let stored = decode_sealed_keys(setting);
    if stored.len() > MAX_INHERITED_KEYS {
        return Err(InheritKeysError::TooManyKeys);
    }
    let mut keys = vec![seal_bucket_key(target_master, target_id, &generate_key()).map_err(InheritKeysError::Seal)?];
    for (index, sealed) in stored.iter().enumerate() {
        match source_master.unseal(&associated_data(source_id), sealed) {
            Ok(key) => keys.push(seal_bucket_key(target_master, target_id, &key).map_err(InheritKeysError::Seal)?),
            Err(error) if index == 0 => return Err(InheritKeysError::Seal(error)),
            Err(error) => {
                tracing::warn!(bucket = %source_id, %error, "failed to unseal an older bucket key; leaving it out")
            }
        }
    }
    Ok(encode_sealed_keys(&keys))
}

/// Returns the id of the master key that encrypts the current key in a value of `BucketSetting::Keys`. An older key has
/// another master key only if that was given up as lost.
pub fn master_key_id(stored: &Bytes) -> Option<String> {
    sealing_key_id(decode_sealed_keys(stored).first()?)
}

fn generate_key() -> Zeroizing<Vec<u8>> {
    let mut key = Zeroizing::new(vec![0; 32]);
    rand::rng().fill_bytes(&mut key);
    key
}

fn seal_bucket_key(keyring: &Keyring, bucket: BucketId, key: &[u8]) -> Result<Bytes, SealError> {
    Ok(keyring.seal(&associated_data(bucket), key)?.into())
}

pub(crate) fn associated_data(bucket: BucketId) -> String {
    format!("key of bucket {bucket}")
}

fn encode_sealed_keys(keys: &[Bytes]) -> Bytes {
    postcard::to_extend(keys, vec![FORMAT_VERSION]).unwrap_or_default().into()
}

/// Decodes the bucket setting into its encrypted keys. An unreadable value is treated as a single key that cannot be
/// decrypted.
pub(crate) fn decode_sealed_keys(setting: &Bytes) -> Vec<Bytes> {
    let keys =
        setting.strip_prefix(&[FORMAT_VERSION]).and_then(|keys| postcard::take_from_bytes::<Vec<Bytes>>(keys).ok());
    keys.filter(|(keys, rest)| !keys.is_empty() && rest.is_empty())
        .map_or_else(|| vec![setting.clone()], |(keys, _)| keys)
}

#[cfg(test)]
mod tests {

    use cairn_gateway_testing::bucket_with_settings;

    use super::*;

    const BUCKET: BucketId = BucketId(1);

    fn test_keyring(keys: &[&str]) -> Keyring {
        Keyring::new(keys.iter().copied()).unwrap()
    }

    fn unseal_setting(keyring: &Keyring, setting: &Bytes) -> Option<Keyring> {
        unseal_bucket_keys(keyring, &bucket_with_settings(&[(BucketSetting::Keys, setting.clone())])).ok()
    }

    #[test]
    fn master_keys_can_be_rotated_and_lost_ones_replaced() {
        let old = "the old master key";
        let new = "the new master key";
        let both = [new, old];
        let first = encode_sealed_keys(&[seal_bucket_key(&test_keyring(&[old]), BUCKET, &generate_key()).unwrap()]);
        let ciphertext = unseal_setting(&test_keyring(&[old]), &first).unwrap().seal("", b"x").unwrap();

        let resealed = reseal_keys_of_bucket(&test_keyring(&both), BUCKET, &first, false).unwrap().value.unwrap();
        assert!(
            reseal_keys_of_bucket(&test_keyring(&both), BUCKET, &resealed, false).unwrap().value.is_none(),
            "resealing is idempotent"
        );
        assert_eq!(*unseal_setting(&test_keyring(&[new]), &resealed).unwrap().unseal("", &ciphertext).unwrap(), b"x");
        assert!(unseal_setting(&test_keyring(&[old]), &resealed).is_none());

        let lost = reseal_keys_of_bucket(&test_keyring(&[new]), BUCKET, &first, false).unwrap();
        assert!(lost.is_locked && lost.value.is_none());
        let replaced = reseal_keys_of_bucket(&test_keyring(&[new]), BUCKET, &first, true).unwrap();
        let setting = replaced.value.unwrap();
        assert!(!replaced.is_locked);
        let keys = unseal_setting(&test_keyring(&[new]), &setting).unwrap();
        assert!(keys.unseal("", &ciphertext).is_err() && keys.seal("", b"y").is_ok());
        assert_eq!(
            *unseal_setting(&test_keyring(&both), &setting).unwrap().unseal("", &ciphertext).unwrap(),
            b"x",
            "the recovered key works"
        );
        assert!(reseal_keys_of_bucket(&test_keyring(&[new]), BUCKET, &setting, true).unwrap().value.is_none());
        let other = reseal_keys_of_bucket(&test_keyring(&[old]), BucketId(2), &first, false).unwrap();
        assert!(other.is_locked, "the key belongs to another bucket");
    }

    #[test]
    fn inherited_keys_open_the_sources_objects_but_seal_under_a_new_key() {
        let old = test_keyring(&["the old master key"]);
        let new = test_keyring(&["the new master key"]);
        let source = BucketId(2);
        let key = generate_key();
        let source_keys = Keyring::from_raw_keys([&key[..]]).unwrap();
        let setting = encode_sealed_keys(&[seal_bucket_key(&old, source, &key).unwrap()]);

        let inherited = reseal_keys_for_other_bucket(&old, source, &setting, &new, BUCKET).unwrap();
        let keys = unseal_setting(&new, &inherited).unwrap();
        assert_eq!(*keys.unseal("", &source_keys.seal("", b"x").unwrap()).unwrap(), b"x");
        assert!(source_keys.unseal("", &keys.seal("", b"y").unwrap()).is_err());

        assert_eq!(
            reseal_keys_for_other_bucket(&new, source, &setting, &new, BUCKET),
            Err(InheritKeysError::Seal(SealError::OtherKey))
        );
        let too_many_keys =
            encode_sealed_keys(&vec![seal_bucket_key(&old, source, &key).unwrap(); MAX_INHERITED_KEYS + 1]);
        assert_eq!(
            reseal_keys_for_other_bucket(&old, source, &too_many_keys, &new, BUCKET),
            Err(InheritKeysError::TooManyKeys)
        );
    }
}
