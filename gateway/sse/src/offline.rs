//! Decrypts the objects of a backup without a cluster. The caller holds the master keys, so no policy applies.

use std::fmt;

use bytes::Bytes;
pub use cairn_gateway_core::encryption::KmsKeys;
use cairn_gateway_core::encryption::stored::{SealingKeyKind, StoredEncryption};
use cairn_gateway_core::encryption::{KMS_CONTEXT_HEADER, insert_encryption_headers};
use cairn_storage_api::meta::query::LocatedObject;
use cairn_storage_api::meta::record::ObjectAttributes;
use cairn_storage_api::seal::Keyring;
use cairn_storage_base::types::BucketId;
use http::{HeaderMap, HeaderValue};

use crate::{DecryptedObject, bucket};

/// Why an object cannot be decrypted.
#[derive(Debug)]
pub enum OfflineDecryptError {
    MasterKey,
    NamedKey(String),
    /// A client (SSE-C) or a key service holds the key.
    ExternalKey,
    Damaged,
}

impl fmt::Display for OfflineDecryptError {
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

impl std::error::Error for OfflineDecryptError {}

/// The keys for the objects of one bucket.
pub struct OfflineObjectKeys {
    bucket_keys: Keyring,
    kms_keys: KmsKeys,
}

impl OfflineObjectKeys {
    /// `setting` is the bucket's `BucketSetting::Keys`. Keys in it that `master` cannot decrypt are left out.
    pub fn new(master: &Keyring, bucket: BucketId, setting: Option<&Bytes>, kms_keys: KmsKeys) -> Self {
        let sealed = setting.map(bucket::decode_sealed_keys).unwrap_or_default();
        let keys: Vec<_> =
            sealed.iter().filter_map(|key| master.unseal(&bucket::associated_data(bucket), key).ok()).collect();
        Self { bucket_keys: Keyring::from_raw_keys(keys.iter().map(|key| &key[..])).unwrap_or_default(), kms_keys }
    }

    /// Decrypts an object's metadata and inline body.
    ///
    /// # Errors
    /// See [`OfflineDecryptError`].
    pub fn decrypt_object(&self, object: LocatedObject) -> Result<DecryptedObject, OfflineDecryptError> {
        let Some(stored) =
            StoredEncryption::from_attributes(&object.record.attributes).map_err(|_| OfflineDecryptError::Damaged)?
        else {
            return Ok(DecryptedObject { record: object.record, bytes: object.bytes, key: None, nonce_and_tag: None });
        };
        let (keyring, missing_key) = match stored.by.kms_key_id() {
            _ if stored.by == SealingKeyKind::Customer || stored.wrapped.is_some() => {
                (None, OfflineDecryptError::ExternalKey)
            }
            Some(id) => (self.kms_keys.find_file_key(id), OfflineDecryptError::NamedKey(id.to_owned())),
            None => (Some(&self.bucket_keys), OfflineDecryptError::MasterKey),
        };
        let key = keyring.and_then(|keyring| stored.unseal_data_key(keyring).ok()).ok_or(missing_key)?;
        DecryptedObject::decrypt_with_key(key, &stored, object).map_err(|_| OfflineDecryptError::Damaged)
    }
}

/// Adds the request headers that encrypt a new object in the same way as the object with `attributes`.
pub fn request_same_encryption(headers: &mut HeaderMap, attributes: &ObjectAttributes) {
    insert_encryption_headers(headers, attributes, &HeaderMap::new());
    if let Ok(Some(stored)) = StoredEncryption::from_attributes(attributes)
        && let SealingKeyKind::Named { context: Some(context), .. } = stored.by
        && let Ok(context) = HeaderValue::try_from(context)
    {
        headers.insert(KMS_CONTEXT_HEADER, context);
    }
}
