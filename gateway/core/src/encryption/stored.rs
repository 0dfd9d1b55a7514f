//! The encryption metadata stored with an object.

use bytes::Bytes;
use cairn_gateway_data::{DataKey, NonceAndTag};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::record::{ObjectAttributes, VersionLabel};
use cairn_storage_api::seal::{Keyring, SealError};
use cairn_storage_base::request_context::record_failure_cause;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

/// The alias of AWS's managed SSE-KMS key, which is the default if the operator has no key file. In Cairn it stands for
/// the bucket's own encryption key.
pub const AWS_MANAGED_KEY_ALIAS: &str = "alias/aws/s3";

/// The purpose (associated data) with which data keys are sealed.
const DATA_KEY_PURPOSE: &str = "data key of an object";

/// The format version, which is the first byte of the stored metadata.
const FORMAT_VERSION: u8 = 1;
/// The format version for metadata that is followed by a wrapped key.
const FORMAT_WITH_WRAPPED_KEY: u8 = 2;

/// The kind of key that seals a data key. Serialized by variant index, so add new variants at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SealingKeyKind {
    Bucket,
    Named {
        /// The KMS key id, as given by the client or by the bucket's default encryption.
        id: String,
        /// The encryption context, as base64-encoded JSON. The data key cannot be opened with a different one.
        context: Option<String>,
        /// Whether S3 Bucket Keys are enabled: one key from the key service covers many objects.
        bucket_key: bool,
    },
    Customer,
    /// The data key of an object, which seals the data keys of that object's annotations.
    Object {
        tells_md5: bool,
    },
}

/// The keys that seal (encrypt) an object's data key.
#[derive(Clone)]
pub struct SealingKey {
    pub keyring: Keyring,
    /// The sealing key in wrapped (encrypted) form, if the key service generated it. The service can unwrap it again.
    pub wrapped: Option<String>,
}

impl From<Keyring> for SealingKey {
    fn from(keyring: Keyring) -> Self {
        Self { keyring, wrapped: None }
    }
}

impl SealingKey {
    pub fn seal_data_key(&self, key_kind: &SealingKeyKind, data_key: &DataKey) -> Result<Bytes, S3Error> {
        Ok(self.keyring.seal(&key_kind.associated_data(), data_key.secret()).map_err(log_key_unavailable)?.into())
    }
}

/// How much of an object's encryption the client chose. Policies can test both fields. Stored in this order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientEncryptionChoice {
    pub requests_encryption: bool,
    pub names_kms_key: bool,
}

/// The encryption metadata of an object or upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredEncryption {
    pub by: SealingKeyKind,
    pub client_choice: ClientEncryptionChoice,
    /// Whether the ETag is the MD5 of the object's content. This does not change when the data key is re-encrypted.
    pub tells_md5: bool,
    pub data_key: Bytes,
    /// The nonce and tag of the object's body, if the body is stored inline with the metadata instead of in chunks.
    pub seal: Option<NonceAndTag>,
    /// The object's encrypted metadata.
    pub attributes: Bytes,
    /// The wrapped form of the key that sealed the data key; see [`SealingKey::wrapped`].
    #[serde(skip)]
    pub wrapped: Option<String>,
}

impl StoredEncryption {
    /// Decodes the encryption metadata in `attributes`. Returns `None` if the object or upload is not encrypted.
    ///
    /// # Errors
    /// `InternalError` if the stored metadata cannot be decoded.
    pub fn from_attributes(attributes: &ObjectAttributes) -> Result<Option<Self>, S3Error> {
        let Some(label) = attributes.label(VersionLabel::Encryption) else { return Ok(None) };
        let stored = match &label[..] {
            [FORMAT_VERSION, stored @ ..] => postcard::from_bytes(stored).ok(),
            [FORMAT_WITH_WRAPPED_KEY, stored @ ..] => {
                postcard::from_bytes(stored).ok().map(|(stored, wrapped)| Self { wrapped, ..stored })
            }
            _ => None,
        };
        stored.map(Some).ok_or_else(|| log_internal_error("failed to decode an object's encryption metadata"))
    }

    pub fn encode(&self) -> Result<Bytes, S3Error> {
        let encoded = match &self.wrapped {
            None => postcard::to_extend(self, vec![FORMAT_VERSION]),
            wrapped => postcard::to_extend(&(self, wrapped), vec![FORMAT_WITH_WRAPPED_KEY]),
        };
        Ok(encoded.map_err(|_| Code::InternalError)?.into())
    }

    /// Decrypts the object's data key with the keyring that encrypted it.
    pub fn unseal_data_key(&self, keyring: &Keyring) -> Result<DataKey, S3Error> {
        let secret = keyring.unseal(&self.by.associated_data(), &self.data_key).map_err(|error| match self.by {
            SealingKeyKind::Customer => S3Error::with_message(
                Code::InvalidRequest,
                "The provided encryption parameters did not match the ones used originally.",
            ),
            _ => log_key_unavailable(error),
        })?;
        let secret =
            <[u8; 32]>::try_from(&**secret).map_err(|_| log_internal_error("stored data key has the wrong length"))?;
        DataKey::new(Zeroizing::new(secret), self.tells_md5).ok_or_else(|| Code::InternalError.into())
    }
}

impl SealingKeyKind {
    /// Whether one key from the key service covers many objects.
    pub fn uses_kms_bucket_key(&self) -> bool {
        matches!(self, Self::Named { bucket_key: true, .. })
    }

    /// Returns the key id if this is an operator-defined KMS key.
    pub fn kms_key_id(&self) -> Option<&str> {
        match self {
            Self::Named { id, .. } if id != AWS_MANAGED_KEY_ALIAS => Some(id),
            _ => None,
        }
    }

    pub fn associated_data(&self) -> String {
        match self {
            Self::Named { context: Some(context), .. } => format!("{DATA_KEY_PURPOSE}, {context}"),
            _ => DATA_KEY_PURPOSE.to_owned(),
        }
    }

    /// Returns whether the ETag is the content's MD5 with this kind of encryption (API Reference, "Object").
    pub fn has_md5_etag(&self) -> bool {
        matches!(self, Self::Bucket | Self::Object { tells_md5: true })
    }
}

pub fn log_internal_error(message: &'static str) -> S3Error {
    tracing::error!("{message}");
    Code::InternalError.into()
}

/// Logs that an encryption key is missing or unusable, and returns `ServiceUnavailable`.
pub fn log_key_unavailable(error: SealError) -> S3Error {
    tracing::error!(%error, "failed to unseal or seal an object encryption key");
    record_failure_cause(format_args!("{error}"));
    Code::ServiceUnavailable.into()
}
