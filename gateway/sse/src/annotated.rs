//! Encryption of object annotations. Their data keys are sealed (encrypted) with the object's data key, so they need no
//! update when the object's data key is resealed. If the object is not encrypted, the annotations' data keys are sealed
//! with the bucket's key.
//!
//! Source: API Reference, PutObjectAnnotation.

use cairn_gateway_core::encryption::stored::{SealedBy, Sealer, StoredEncryption, broken, locked};
use cairn_gateway_core::encryption::{SSE, insert};
use cairn_gateway_core::gate::Access;
use cairn_gateway_data::DataKey;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::query::ObjectAnswer;
use cairn_storage_api::meta::record::VersionRecord;
use cairn_storage_api::seal::Keyring;
use http::{HeaderMap, HeaderValue};

use super::{ClientEncryptionChoice, Opened, Sealing, data_key};

/// The data key, if any, of an object whose annotations are read or written.
pub struct Annotated(Option<DataKey>);

impl Annotated {
    /// Takes the data key of an object that is being created.
    ///
    /// # Errors
    /// `InvalidRequest` for an SSE-C object.
    pub fn new(sealing: Option<&Sealing>) -> Result<Self, S3Error> {
        sealing.map(|sealing| check(&sealing.by).map(|()| sealing.key())).transpose().map(Self)
    }

    /// Decrypts the data key of an existing object.
    ///
    /// # Errors
    /// As [`Self::new`], or if the data key is unavailable.
    pub async fn open(access: &Access, object: &VersionRecord) -> Result<Self, S3Error> {
        let Some(kept) = StoredEncryption::of(&object.attributes)? else { return Ok(Self(None)) };
        check(&kept.by)?;
        Ok(Self(Some(data_key::open(&kept, access, None).await?)))
    }

    /// Returns the encryption for new annotations.
    ///
    /// # Errors
    /// `ServiceUnavailable` if the master key is unavailable.
    pub async fn sealing(&self, access: &Access) -> Result<Sealing, S3Error> {
        let Some(key) = &self.0 else { return Sealing::of_copy(access).await };
        let by = SealedBy::Object { tells_md5: key.tells_md5() };
        Sealing::by(access, by, Sealer::from(keyring(key)?), None, ClientEncryptionChoice::default())
    }

    /// Decrypts one of the object's annotations.
    ///
    /// # Errors
    /// `ServiceUnavailable` if the master key is unavailable; `InternalError` if decryption fails.
    pub async fn open_annotation(&self, access: &Access, annotation: ObjectAnswer) -> Result<Opened, S3Error> {
        let kept = StoredEncryption::of(&annotation.record.attributes)?
            .ok_or_else(|| broken("stored annotation has no data key"))?;
        let key = match &self.0 {
            Some(key) => kept.open_with_keyring(&keyring(key)?)?,
            None => data_key::open(&kept, access, None).await?,
        };
        Opened::by(key, &kept, annotation)
    }
}

/// Adds the response headers that describe how an object's annotations are encrypted.
pub fn insert_of_annotation(headers: &mut HeaderMap, object: &VersionRecord) {
    headers.insert(SSE, HeaderValue::from_static("AES256"));
    insert(headers, &object.attributes, &HeaderMap::new());
}

fn keyring(key: &DataKey) -> Result<Keyring, S3Error> {
    Keyring::of_secrets([&key.secret()[..]]).map_err(locked)
}

fn check(by: &SealedBy) -> Result<(), S3Error> {
    match by {
        SealedBy::Customer => Err(S3Error::with(Code::InvalidRequest, "Objects with SSE-C cannot have annotations.")),
        _ => Ok(()),
    }
}
