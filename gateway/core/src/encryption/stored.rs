//! The encryption metadata stored with an object.

use bytes::Bytes;
use cairn_gateway_data::{DataKey, Seal};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::record::{Attributes, Label};
use cairn_storage_api::seal::{Keyring, SealError};
use cairn_storage_base::request_context::note_failure;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

/// The alias of AWS's managed SSE-KMS key, which is the default if the operator has no key file. In Cairn it stands for
/// the bucket's own encryption key.
pub const MANAGED: &str = "alias/aws/s3";

/// The purpose (associated data) with which data keys are sealed.
const DATA_KEY: &str = "data key of an object";

/// The format version, which is the first byte of the stored metadata.
const VERSION: u8 = 1;
/// The format version for metadata that is followed by a wrapped key.
const WITH_WRAPPED: u8 = 2;

/// The kind of key that seals a data key. Serialized by variant index, so add new variants at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SealedBy {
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
pub struct Sealer {
    pub keyring: Keyring,
    /// The sealing key in wrapped (encrypted) form, if the key service generated it. The service can unwrap it again.
    pub wrapped: Option<String>,
}

impl From<Keyring> for Sealer {
    fn from(keyring: Keyring) -> Self {
        Self { keyring, wrapped: None }
    }
}

impl Sealer {
    pub fn seal(&self, by: &SealedBy, key: &DataKey) -> Result<Bytes, S3Error> {
        Ok(self.keyring.seal(&by.purpose(), key.secret()).map_err(locked)?.into())
    }
}

/// The encryption metadata of an object or upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredEncryption {
    pub by: SealedBy,
    /// Whether the client requested encryption, and whether it named a KMS key. Policies can test both.
    pub asked: (bool, bool),
    /// Whether the ETag is the MD5 of the object's content. This does not change when the data key is re-encrypted.
    pub tells_md5: bool,
    pub data_key: Bytes,
    /// The nonce and tag of the object's body, if the body is stored inline with the metadata instead of in chunks.
    pub seal: Option<Seal>,
    /// The object's encrypted metadata.
    pub attributes: Bytes,
    /// The wrapped form of the key that sealed the data key; see [`Sealer::wrapped`].
    #[serde(skip)]
    pub wrapped: Option<String>,
}

impl StoredEncryption {
    /// Decodes the encryption metadata in `attributes`. Returns `None` if the object or upload is not encrypted.
    ///
    /// # Errors
    /// `InternalError` if the stored metadata cannot be decoded.
    pub fn of(attributes: &Attributes) -> Result<Option<Self>, S3Error> {
        let Some(label) = attributes.label(Label::Encryption) else { return Ok(None) };
        let kept = match &label[..] {
            [VERSION, kept @ ..] => postcard::from_bytes(kept).ok(),
            [WITH_WRAPPED, kept @ ..] => {
                postcard::from_bytes(kept).ok().map(|(kept, wrapped)| Self { wrapped, ..kept })
            }
            _ => None,
        };
        kept.map(Some).ok_or_else(|| broken("failed to decode an object's encryption metadata"))
    }

    pub fn encode(&self) -> Result<Bytes, S3Error> {
        let encoded = match &self.wrapped {
            None => postcard::to_extend(self, vec![VERSION]),
            wrapped => postcard::to_extend(&(self, wrapped), vec![WITH_WRAPPED]),
        };
        Ok(encoded.map_err(|_| Code::InternalError)?.into())
    }

    /// Decrypts the object's data key with the keyring that encrypted it.
    pub fn open_with_keyring(&self, keyring: &Keyring) -> Result<DataKey, S3Error> {
        let secret = keyring.open(&self.by.purpose(), &self.data_key).map_err(|error| match self.by {
            SealedBy::Customer => S3Error::with(
                Code::InvalidRequest,
                "The provided encryption parameters did not match the ones used originally.",
            ),
            _ => locked(error),
        })?;
        let secret = <[u8; 32]>::try_from(&**secret).map_err(|_| broken("stored data key has the wrong length"))?;
        DataKey::new(Zeroizing::new(secret), self.tells_md5).ok_or_else(|| Code::InternalError.into())
    }
}

impl SealedBy {
    /// Whether one key from the key service covers many objects.
    pub fn is_bucket_key(&self) -> bool {
        matches!(self, Self::Named { bucket_key: true, .. })
    }

    /// Returns the key id if this is an operator-defined KMS key.
    pub fn named(&self) -> Option<&str> {
        match self {
            Self::Named { id, .. } if id != MANAGED => Some(id),
            _ => None,
        }
    }

    pub fn purpose(&self) -> String {
        match self {
            Self::Named { context: Some(context), .. } => format!("{DATA_KEY}, {context}"),
            _ => DATA_KEY.to_owned(),
        }
    }

    /// Returns whether the ETag is the content's MD5 with this kind of encryption (API Reference, "Object").
    pub fn tells_md5(&self) -> bool {
        matches!(self, Self::Bucket | Self::Object { tells_md5: true })
    }
}

pub fn broken(problem: &'static str) -> S3Error {
    tracing::error!("{problem}");
    Code::InternalError.into()
}

/// Logs that an encryption key is missing or unusable, and returns `ServiceUnavailable`.
pub fn locked(error: SealError) -> S3Error {
    tracing::error!(%error, "failed to unseal or seal an object encryption key");
    note_failure(format_args!("{error}"));
    Code::ServiceUnavailable.into()
}
