//! A bucket's encryption keys. The first seals (encrypts) the data keys of new objects, and any of them can open
//! (decrypt) a data key that it sealed. The keys are stored as a bucket setting, each sealed with a master key.

use bytes::Bytes;
use cairn_gateway_core::bucket::Bucket;
use cairn_gateway_core::encryption::stored::locked;
use cairn_gateway_core::gate::Access;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::record::Setting;
use cairn_storage_api::seal::{Keyring, SealError, key_id_of};
use cairn_storage_base::types::BucketId;
use rand::RngCore;
use zeroize::Zeroizing;

/// Maximum number of encryption keys per bucket. A bucket has more than one only if a master key was lost, or if it is
/// a fork or was restored from a backup.
const MAX_KEYS: usize = 64;

/// Maximum number of keys that a bucket takes over from another. The rest is left for replacing lost keys.
const MAX_INHERITED_KEYS: usize = 48;

/// The format version, which is the first byte of the setting.
const VERSION: u8 = 1;

/// The result of re-encrypting a bucket's encryption keys for `cairn key rotate`.
#[derive(Debug, Default)]
pub struct Resealed {
    /// The new value of the setting; `None` if no change is needed.
    pub value: Option<Bytes>,
    /// Whether the bucket's current encryption key cannot be decrypted with this node's master keys.
    pub is_locked: bool,
}

/// Returns the bucket's encryption keys, creating the first one on demand.
///
/// # Errors
/// `ServiceUnavailable` if the master key is unavailable.
pub async fn keyring(access: &Access) -> Result<Keyring, S3Error> {
    let keyring = &access.gateway().settings().keyring;
    if access.found().keys.is_none() {
        let new = new_key();
        let seal = |bucket: &Bucket| match &bucket.keys {
            Some(keys) => Ok(Some(keys.clone())),
            None => Ok(Some(encode(&[seal(keyring, bucket.entry.id, &new).map_err(locked)?]))),
        };
        access.change(Setting::Keys, seal).await?;
        access.settings().await?;
    }
    match open(keyring, &access.found()) {
        // The cached setting may predate `cairn key rotate`.
        Err(_) => open(keyring, &*access.settings().await?).inspect_err(|_| {
            let found = access.found();
            access.gateway().bucket_key_check().unchecked.insert((found.entry.group, found.entry.id));
        }),
        opened => opened,
    }
}

/// Decrypts a bucket's encryption keys with the master keys in `keyring`.
///
/// # Errors
/// `ServiceUnavailable`.
pub fn open(keyring: &Keyring, found: &Bucket) -> Result<Keyring, S3Error> {
    let kept = found.keys.as_ref().ok_or(Code::ServiceUnavailable)?;
    let purpose = purpose(found.entry.id);
    let mut opened = Vec::new();
    for (place, sealed) in decode(kept).iter().enumerate() {
        match keyring.open(&purpose, sealed) {
            Ok(key) => opened.push(key),
            // A lost older key only makes its own objects unreadable. The first key must open, so that nothing new is
            // sealed with an older one.
            Err(_) if place > 0 => {}
            Err(error) => return Err(locked(error)),
        }
    }
    Keyring::of_secrets(opened.iter().map(|key| &key[..])).map_err(locked)
}

/// Re-encrypts a bucket's encryption keys with the first (current) master key. If the bucket's current key cannot be
/// decrypted and `replaces_lost` is set, inserts a new key before it.
///
/// # Errors
/// Fails if encrypting with the master key fails.
pub fn reseal(keyring: &Keyring, bucket: BucketId, kept: &Bytes, replaces_lost: bool) -> Result<Resealed, SealError> {
    let mut resealed = Vec::new();
    let mut is_locked = false;
    for (place, sealed) in decode(kept).into_iter().enumerate() {
        match keyring.open(&purpose(bucket), &sealed) {
            Ok(key) => resealed.push(seal(keyring, bucket, &key)?),
            Err(_) if place == 0 && replaces_lost => {
                resealed.push(seal(keyring, bucket, &new_key())?);
                resealed.push(sealed);
            }
            Err(_) => {
                is_locked |= place == 0;
                resealed.push(sealed);
            }
        }
    }
    resealed.truncate(MAX_KEYS);
    let value = encode(&resealed);
    Ok(Resealed { value: (value != *kept).then_some(value), is_locked })
}

/// Why a bucket's encryption keys cannot be given to another bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InheritError {
    /// The source's current key cannot be decrypted, or encrypting with the master key failed.
    Seal(SealError),
    /// The source has too many keys, because it is the last of a long chain of forks.
    TooManyKeys,
}

impl From<InheritError> for S3Error {
    fn from(error: InheritError) -> Self {
        match error {
            InheritError::Seal(error) => locked(error),
            InheritError::TooManyKeys => S3Error::with(
                Code::LimitExceeded,
                format!(
                    "The bucket has more than {MAX_INHERITED_KEYS} encryption keys, one for each bucket that it was \
                     forked or restored from. Copy its objects to a new bucket instead."
                ),
            ),
        }
    }
}

/// Returns the value of `Setting::Keys` for the bucket `to`, which takes over encrypted objects of the bucket `from`.
/// `kept` is that setting of `from`, which `opening` decrypts. The result is encrypted with `sealing`, and starts with
/// a new key, so that the two buckets never share a key for new objects.
///
/// An older key of `from` whose master key is lost is left out: its objects are unreadable in both buckets.
///
/// # Errors
/// See [`InheritError`].
pub fn inherit_keys(
    opening: &Keyring,
    from: BucketId,
    kept: &Bytes,
    sealing: &Keyring,
    to: BucketId,
) -> Result<Bytes, InheritError> {
    let stored = decode(kept);
    if stored.len() > MAX_INHERITED_KEYS {
        return Err(InheritError::TooManyKeys);
    }
    let mut keys = vec![seal(sealing, to, &new_key()).map_err(InheritError::Seal)?];
    for (place, sealed) in stored.iter().enumerate() {
        match opening.open(&purpose(from), sealed) {
            Ok(key) => keys.push(seal(sealing, to, &key).map_err(InheritError::Seal)?),
            Err(error) if place == 0 => return Err(InheritError::Seal(error)),
            Err(error) => {
                tracing::warn!(bucket = %from, %error, "failed to unseal an older bucket key; leaving it out")
            }
        }
    }
    Ok(encode(&keys))
}

/// Returns the id of the master key that encrypts the current key in a value of `Setting::Keys`. An older key has
/// another master key only if that was given up as lost.
pub fn master_key_id(stored: &Bytes) -> Option<String> {
    key_id_of(decode(stored).first()?)
}

fn new_key() -> Zeroizing<Vec<u8>> {
    let mut key = Zeroizing::new(vec![0; 32]);
    rand::rng().fill_bytes(&mut key);
    key
}

fn seal(keyring: &Keyring, bucket: BucketId, key: &[u8]) -> Result<Bytes, SealError> {
    Ok(keyring.seal(&purpose(bucket), key)?.into())
}

pub(crate) fn purpose(bucket: BucketId) -> String {
    format!("key of bucket {bucket}")
}

fn encode(keys: &[Bytes]) -> Bytes {
    postcard::to_extend(keys, vec![VERSION]).unwrap_or_default().into()
}

/// Decodes the bucket setting into its encrypted keys. An unreadable value is treated as a single key that cannot be
/// decrypted.
pub(crate) fn decode(kept: &Bytes) -> Vec<Bytes> {
    let keys = kept.strip_prefix(&[VERSION]).and_then(|keys| postcard::take_from_bytes::<Vec<Bytes>>(keys).ok());
    keys.filter(|(keys, rest)| !keys.is_empty() && rest.is_empty()).map_or_else(|| vec![kept.clone()], |(keys, _)| keys)
}

#[cfg(test)]
mod tests {

    use cairn_gateway_testing::bucket_with;

    use super::*;

    const BUCKET: BucketId = BucketId(1);

    fn ring(keys: &[&str]) -> Keyring {
        Keyring::new(keys.iter().copied()).unwrap()
    }

    fn opened(keyring: &Keyring, kept: &Bytes) -> Option<Keyring> {
        open(keyring, &bucket_with(&[(Setting::Keys, kept.clone())])).ok()
    }

    #[test]
    fn master_keys_can_be_rotated_and_lost_ones_replaced() {
        let (old, both, new) =
            ("the old master key", ["the new master key", "the old master key"], "the new master key");
        let first = encode(&[seal(&ring(&[old]), BUCKET, &new_key()).unwrap()]);
        let text = opened(&ring(&[old]), &first).unwrap().seal("", b"x").unwrap();

        let resealed = reseal(&ring(&both), BUCKET, &first, false).unwrap().value.unwrap();
        assert!(reseal(&ring(&both), BUCKET, &resealed, false).unwrap().value.is_none(), "resealing is idempotent");
        assert_eq!(*opened(&ring(&[new]), &resealed).unwrap().open("", &text).unwrap(), b"x");
        assert!(opened(&ring(&[old]), &resealed).is_none());

        let lost = reseal(&ring(&[new]), BUCKET, &first, false).unwrap();
        assert!(lost.is_locked && lost.value.is_none());
        let replaced = reseal(&ring(&[new]), BUCKET, &first, true).unwrap();
        let kept = replaced.value.unwrap();
        assert!(!replaced.is_locked);
        let keys = opened(&ring(&[new]), &kept).unwrap();
        assert!(keys.open("", &text).is_err() && keys.seal("", b"y").is_ok());
        assert_eq!(*opened(&ring(&both), &kept).unwrap().open("", &text).unwrap(), b"x", "the recovered key works");
        assert!(reseal(&ring(&[new]), BUCKET, &kept, true).unwrap().value.is_none());
        let other = reseal(&ring(&[old]), BucketId(2), &first, false).unwrap();
        assert!(other.is_locked, "the key belongs to another bucket");
    }

    #[test]
    fn inherited_keys_open_the_sources_objects_but_seal_under_a_new_key() {
        let (old, new, source) = (ring(&["the old master key"]), ring(&["the new master key"]), BucketId(2));
        let key = new_key();
        let of_source = Keyring::of_secrets([&key[..]]).unwrap();
        let kept = encode(&[seal(&old, source, &key).unwrap()]);

        let inherited = inherit_keys(&old, source, &kept, &new, BUCKET).unwrap();
        let keys = opened(&new, &inherited).unwrap();
        assert_eq!(*keys.open("", &of_source.seal("", b"x").unwrap()).unwrap(), b"x");
        assert!(of_source.open("", &keys.seal("", b"y").unwrap()).is_err());

        assert_eq!(inherit_keys(&new, source, &kept, &new, BUCKET), Err(InheritError::Seal(SealError::OtherKey)));
        let many = encode(&vec![seal(&old, source, &key).unwrap(); MAX_INHERITED_KEYS + 1]);
        assert_eq!(inherit_keys(&old, source, &many, &new, BUCKET), Err(InheritError::TooManyKeys));
    }
}
