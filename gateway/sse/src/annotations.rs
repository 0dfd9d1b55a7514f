//! Encryption of object annotations. Their data keys are sealed (encrypted) with the object's data key, so they need no
//! update when the object's data key is resealed. If the object is not encrypted, the annotations' data keys are sealed
//! with the bucket's key.
//!
//! Source: API Reference, PutObjectAnnotation.

use cairn_gateway_core::encryption::stored::{
    ClientEncryptionChoice, SealingKey, SealingKeyKind, StoredEncryption, log_internal_error, log_key_unavailable,
};
use cairn_gateway_core::encryption::{SSE_HEADER, insert_encryption_headers};
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_data::DataKey;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::query::LocatedObject;
use cairn_storage_api::meta::record::VersionRecord;
use cairn_storage_api::seal::Keyring;
use http::{HeaderMap, HeaderValue};

use super::{DecryptedObject, ObjectEncryption, data_key};

/// The data key, if any, of an object whose annotations are read or written.
pub struct AnnotationEncryption(Option<DataKey>);

impl AnnotationEncryption {
    /// Takes the data key of an object that is being created.
    ///
    /// # Errors
    /// `InvalidRequest` for an SSE-C object.
    pub fn for_new_object(encryption: Option<&ObjectEncryption>) -> Result<Self, S3Error> {
        encryption
            .map(|encryption| reject_sse_c(&encryption.key_kind).map(|()| encryption.data_key()))
            .transpose()
            .map(Self)
    }

    /// Decrypts the data key of an existing object.
    ///
    /// # Errors
    /// As [`Self::for_new_object`], or if the data key is unavailable.
    pub async fn unseal_for_stored_object(access: &BucketAccess, object: &VersionRecord) -> Result<Self, S3Error> {
        let Some(stored) = StoredEncryption::from_attributes(&object.attributes)? else { return Ok(Self(None)) };
        reject_sse_c(&stored.by)?;
        Ok(Self(Some(data_key::authorize_and_unseal(&stored, access, None).await?)))
    }

    /// Returns the encryption for new annotations.
    ///
    /// # Errors
    /// `ServiceUnavailable` if the master key is unavailable.
    pub async fn for_new_annotation(&self, access: &BucketAccess) -> Result<ObjectEncryption, S3Error> {
        let Some(key) = &self.0 else { return ObjectEncryption::with_bucket_key(access).await };
        let key_kind = SealingKeyKind::Object { tells_md5: key.reveals_md5() };
        ObjectEncryption::with_new_data_key(
            access,
            key_kind,
            SealingKey::from(keyring_from_data_key(key)?),
            None,
            ClientEncryptionChoice::default(),
        )
    }

    /// Decrypts one of the object's annotations.
    ///
    /// # Errors
    /// `ServiceUnavailable` if the master key is unavailable; `InternalError` if decryption fails.
    pub async fn decrypt_annotation(
        &self,
        access: &BucketAccess,
        annotation: LocatedObject,
    ) -> Result<DecryptedObject, S3Error> {
        let stored = StoredEncryption::from_attributes(&annotation.record.attributes)?
            .ok_or_else(|| log_internal_error("stored annotation has no data key"))?;
        let key = match &self.0 {
            Some(key) => stored.unseal_data_key(&keyring_from_data_key(key)?)?,
            None => data_key::authorize_and_unseal(&stored, access, None).await?,
        };
        DecryptedObject::decrypt_with_key(key, &stored, annotation)
    }
}

/// Adds the response headers that describe how an object's annotations are encrypted.
pub fn insert_annotation_headers(headers: &mut HeaderMap, object: &VersionRecord) {
    headers.insert(SSE_HEADER, HeaderValue::from_static("AES256"));
    insert_encryption_headers(headers, &object.attributes, &HeaderMap::new());
}

fn keyring_from_data_key(key: &DataKey) -> Result<Keyring, S3Error> {
    Keyring::from_raw_keys([&key.secret()[..]]).map_err(log_key_unavailable)
}

fn reject_sse_c(key_kind: &SealingKeyKind) -> Result<(), S3Error> {
    match key_kind {
        SealingKeyKind::Customer => {
            Err(S3Error::with_message(Code::InvalidRequest, "Objects with SSE-C cannot have annotations."))
        }
        _ => Ok(()),
    }
}
