//! Decrypts the objects of a backup without a cluster. The caller holds the master keys, so no policy applies.

use std::fmt;

use bytes::Bytes;
pub use cairn_gateway_core::encryption::NamedKeys;
use cairn_gateway_core::encryption::stored::{SealedBy, StoredEncryption};
use cairn_gateway_core::encryption::{CONTEXT, insert};
use cairn_storage_api::meta::query::ObjectAnswer;
use cairn_storage_api::meta::record::Attributes;
use cairn_storage_api::seal::Keyring;
use cairn_storage_base::types::BucketId;
use http::{HeaderMap, HeaderValue};

use crate::{Opened, bucket};

/// Why an object cannot be decrypted.
#[derive(Debug)]
pub enum Locked {
    MasterKey,
    NamedKey(String),
    /// A client (SSE-C) or a key service holds the key.
    ExternalKey,
    Damaged,
}

impl fmt::Display for Locked {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::MasterKey => formatter.write_str("it needs the master key of the backup's time (--master-key-file)"),
            Self::NamedKey(id) => write!(formatter, "it needs the SSE-KMS key {id} (--kms-key-file)"),
            Self::ExternalKey => formatter.write_str(
                "a client (SSE-C) or a key service holds its key; restore the whole bucket with --as, and read it there",
            ),
            Self::Damaged => formatter.write_str("its encryption metadata is damaged"),
        }
    }
}

impl std::error::Error for Locked {}

/// The keys for the objects of one bucket.
pub struct ObjectKeys {
    bucket: Keyring,
    named: NamedKeys,
}

impl ObjectKeys {
    /// `setting` is the bucket's `Setting::Keys`. Keys in it that `master` cannot decrypt are left out.
    pub fn new(master: &Keyring, bucket: BucketId, setting: Option<&Bytes>, named: NamedKeys) -> Self {
        let sealed = setting.map(bucket::decode).unwrap_or_default();
        let keys: Vec<_> = sealed.iter().filter_map(|key| master.open(&bucket::purpose(bucket), key).ok()).collect();
        Self { bucket: Keyring::of_secrets(keys.iter().map(|key| &key[..])).unwrap_or_default(), named }
    }

    /// Decrypts an object's metadata and inline body.
    ///
    /// # Errors
    /// See [`Locked`].
    pub fn open(&self, object: ObjectAnswer) -> Result<Opened, Locked> {
        let Some(stored) = StoredEncryption::of(&object.record.attributes).map_err(|_| Locked::Damaged)? else {
            return Ok(Opened { record: object.record, bytes: object.bytes, key: None, seal: None });
        };
        let (keyring, locked) = match stored.by.named() {
            _ if stored.by == SealedBy::Customer || stored.wrapped.is_some() => (None, Locked::ExternalKey),
            Some(id) => (self.named.find(id), Locked::NamedKey(id.to_owned())),
            None => (Some(&self.bucket), Locked::MasterKey),
        };
        let key = keyring.and_then(|keyring| stored.open_with_keyring(keyring).ok()).ok_or(locked)?;
        Opened::by(key, &stored, object).map_err(|_| Locked::Damaged)
    }
}

/// Adds the request headers that encrypt a new object in the same way as the object with `attributes`.
pub fn request_same_encryption(headers: &mut HeaderMap, attributes: &Attributes) {
    insert(headers, attributes, &HeaderMap::new());
    if let Ok(Some(stored)) = StoredEncryption::of(attributes)
        && let SealedBy::Named { context: Some(context), .. } = stored.by
        && let Ok(context) = HeaderValue::try_from(context)
    {
        headers.insert(CONTEXT, context);
    }
}
