//! Server-side encryption: selects the keys that encrypt objects, and manages their encryption metadata.
//!
//! Each object has its own data key (`cairn_gateway_data::DataKey`), which encrypts its bytes and metadata. The data
//! key is stored with the object, sealed (encrypted) with another key: the bucket's, which the cluster's master key
//! seals in turn (SSE-S3); one that the operator has named (SSE-KMS); or the client's, which is never stored (SSE-C).
//! Rotating the master key therefore rewrites one setting per bucket and no object data.
//!
//! The content and user metadata of an encrypted object never reach a disk in plain text; a client's SSE-C key is never
//! stored.
//!
//! Source: S3 User Guide, "Protecting data with encryption".
//!
//! # Deduplication
//!
//! Encrypted chunks are named by the hash of their ciphertext, so equal uploads are stored twice. Only a copy within a
//! bucket shares its source's chunks. Even that copy is stored again if its KMS key is in a key service, if only one of
//! the two uses SSE-S3, if the source has annotations or several parts, or if the copy needs a checksum that the source
//! lacks.
//!
//! Convergent encryption, which derives a chunk's key from its content and a secret of the bucket, is avoided for two
//! reasons. It reveals which chunks are equal, so an uploader with access to the disks could confirm a guess at another
//! object. It would also leave an object readable after the KMS key that it was moved to is revoked. Storing each
//! chunk's key would fix that, but manifests have no field for keys, and a chunk could not be encrypted before its last
//! byte arrived.

mod annotations;
mod bucket;
mod data_key;
mod deprecated;
pub mod key_check;
pub mod offline;

use bytes::Bytes;
use cairn_gateway_core::bucket::Bucket;
use cairn_gateway_core::encryption::stored::{
    AWS_MANAGED_KEY_ALIAS, ClientEncryptionChoice, SealingKey, SealingKeyKind, StoredEncryption, log_internal_error,
};
use cairn_gateway_core::encryption::{
    CustomerKey, DefaultEncryptionKind, KMS_CONTEXT_HEADER, KMS_KEY_ID_HEADER, RequestedEncryption,
    SSE_C_ALGORITHM_HEADER, SSE_HEADER, insert_encryption_headers, unsupported_header_error,
};
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_data::{DataKey, NonceAndTag};
use cairn_gateway_policy::kms_key_name;
use cairn_gateway_protocol::checksum;
use cairn_gateway_protocol::error::{Code, S3Error, record_lost_race_error};
use cairn_storage_api::meta::Command;
use cairn_storage_api::meta::query::{LocatedBytes, LocatedObject};
use cairn_storage_api::meta::record::{
    Checksum, MAX_LABELS_LEN, ObjectAttributes, UploadRecord, VersionLabel, VersionRecord,
};
use cairn_storage_base::types::BucketId;
use http::{HeaderMap, HeaderName};

pub use self::annotations::{AnnotationEncryption, insert_annotation_headers};
pub use self::bucket::{
    InheritKeysError, ResealedBucketKeys, master_key_id, reseal_keys_for_other_bucket, reseal_keys_of_bucket,
};
use self::data_key::{KMS_GENERATE_DATA_KEY, not_applicable_error};

/// How a new object is encrypted.
pub struct ObjectEncryption {
    key_kind: SealingKeyKind,
    key: DataKey,
    sealing_key: SealingKey,
    sealed_data_key: Bytes,
    /// The object's bucket. With SSE-S3, the bucket's key encrypts the data key.
    bucket: BucketId,
    client_choice: ClientEncryptionChoice,
    /// The bucket's default encryption, if it applied because the request specified none.
    bucket_default: Option<DefaultEncryptionKind>,
}

fn parse_client_choice(headers: &HeaderMap) -> ClientEncryptionChoice {
    ClientEncryptionChoice {
        requests_encryption: is_encryption_requested(headers),
        names_kms_key: headers.contains_key(KMS_KEY_ID_HEADER),
    }
}

impl ObjectEncryption {
    /// Returns the encryption that the request specifies, or else the bucket's default; `None` if there is neither.
    ///
    /// # Errors
    /// `InvalidArgument`, `InvalidRequest`, `KMS.NotFoundException`, or `AccessDenied` if the bucket blocks SSE-C.
    pub async fn for_request(access: &BucketAccess, headers: &HeaderMap) -> Result<Option<Self>, S3Error> {
        let mut bucket_default = None;
        let (key_kind, customer_key) =
            match RequestedEncryption::from_headers(headers, access.is_transport_confidential())? {
                RequestedEncryption::Nothing => {
                    if default_encryption(access, &access.loaded_bucket()).is_none()
                        && !access.loaded_bucket().is_fresh()
                    {
                        // The cached settings may be stale, and data that must be encrypted may never reach a disk as
                        // plaintext.
                        access.refresh_bucket().await?;
                    }
                    bucket_default = default_encryption(access, &access.loaded_bucket());
                    match bucket_default.clone() {
                        None => return Ok(None),
                        Some(DefaultEncryptionKind::S3) => (SealingKeyKind::Bucket, None),
                        Some(DefaultEncryptionKind::Kms { key, bucket_key }) => {
                            (kms_key_kind(access, key, None, bucket_key), None)
                        }
                    }
                }
                RequestedEncryption::S3 => (SealingKeyKind::Bucket, None),
                RequestedEncryption::Kms { key, context, bucket_key } => {
                    (kms_key_kind(access, key, context, bucket_key), None)
                }
                RequestedEncryption::Customer(customer_key) => (SealingKeyKind::Customer, Some(customer_key)),
            };
        if customer_key.is_some() && blocks_sse_c(&access.loaded_bucket()) {
            return Err(Code::AccessDenied.into());
        }
        let sealing_key = match &customer_key {
            Some(customer_key) => customer_key.keyring()?.into(),
            None => data_key::authorize_and_obtain_sealing_key(&key_kind, access).await?,
        };
        Self::with_new_data_key(access, key_kind, sealing_key, bucket_default, parse_client_choice(headers)).map(Some)
    }

    /// Returns SSE-S3 encryption, for a copy of an encrypted object when no encryption is specified.
    ///
    /// # Errors
    /// `ServiceUnavailable` if the master key is unavailable.
    pub async fn with_bucket_key(access: &BucketAccess) -> Result<Self, S3Error> {
        let sealing_key = data_key::authorize_and_obtain_sealing_key(&SealingKeyKind::Bucket, access).await?;
        Self::with_new_data_key(access, SealingKeyKind::Bucket, sealing_key, None, ClientEncryptionChoice::default())
    }

    fn with_new_data_key(
        access: &BucketAccess,
        key_kind: SealingKeyKind,
        sealing_key: SealingKey,
        bucket_default: Option<DefaultEncryptionKind>,
        client_choice: ClientEncryptionChoice,
    ) -> Result<Self, S3Error> {
        let key = DataKey::random(key_kind.has_md5_etag()).ok_or(Code::InternalError)?;
        let sealed_data_key = sealing_key.seal_data_key(&key_kind, &key)?;
        Ok(Self {
            key_kind,
            key,
            sealing_key,
            sealed_data_key,
            bucket: access.loaded_bucket().entry.id,
            client_choice,
            bucket_default,
        })
    }

    pub fn data_key(&self) -> DataKey {
        self.key.clone()
    }

    /// Returns whether a copied object with this encryption can share the source's bytes, which are encrypted with
    /// `key`. Source and copy must agree on whether the ETag is the MD5. A copy that an external key service protects
    /// never shares the source's data key.
    pub fn can_share_data_key(&self, key: &DataKey) -> bool {
        self.key.reveals_md5() == key.reveals_md5() && self.sealing_key.wrapped.is_none()
    }

    /// Returns the stored attributes of a copied object that shares the source's bytes, and therefore its data key.
    ///
    /// # Errors
    /// `MetadataTooLarge`.
    pub fn attributes_sharing_data_key(
        &self,
        metadata: &ObjectAttributes,
        source: &DecryptedObject,
    ) -> Result<ObjectAttributes, S3Error> {
        let key = source.key.as_ref().ok_or(Code::InternalError)?;
        let sealed_data_key = self.sealing_key.seal_data_key(&self.key_kind, key)?;
        self.encrypt_into_stored_attributes(key, sealed_data_key, metadata, source.nonce_and_tag)
    }

    fn encrypt_into_stored_attributes(
        &self,
        key: &DataKey,
        sealed_data_key: Bytes,
        metadata: &ObjectAttributes,
        nonce_and_tag: Option<NonceAndTag>,
    ) -> Result<ObjectAttributes, S3Error> {
        let metadata = ObjectAttributes { labels: Vec::new(), ..metadata.clone() };
        let metadata = postcard::to_stdvec(&metadata).map_err(|_| Code::InternalError)?;
        let attributes = key.seal_metadata(metadata).ok_or(Code::InternalError)?.into();
        let stored = StoredEncryption {
            by: self.key_kind.clone(),
            client_choice: self.client_choice,
            tells_md5: key.reveals_md5(),
            data_key: sealed_data_key,
            seal: nonce_and_tag,
            attributes,
            wrapped: self.sealing_key.wrapped.clone(),
        };
        let mut attributes = ObjectAttributes::default();
        attributes.set_label(VersionLabel::Encryption, Some(stored.encode()?));
        // Leave space for tags, an ACL and a lock.
        let len = attributes.label(VersionLabel::Encryption).map_or(0, Bytes::len);
        let limit = MAX_LABELS_LEN / 2;
        if len <= limit {
            Ok(attributes)
        } else {
            Err(cairn_gateway_protocol::limits::encrypted_headers_too_large(len, limit))
        }
    }

    /// Returns whether this encryption is still valid under the bucket's last known settings.
    pub fn is_sealing_key_valid(&self, access: &BucketAccess) -> bool {
        let bucket = &access.loaded_bucket();
        // The sealing key may have been lost in a cluster recovery.
        let can_unseal = || {
            let keys = bucket::unseal_bucket_keys(&access.gateway().settings().keyring, bucket);
            keys.is_ok_and(|keys| keys.unseal(&self.key_kind.associated_data(), &self.sealed_data_key).is_ok())
        };
        match &self.key_kind {
            SealingKeyKind::Customer => !blocks_sse_c(bucket),
            SealingKeyKind::Object { .. } => true,
            key_kind if key_kind.kms_key_id().is_some() => true,
            _ => self.bucket == bucket.entry.id && can_unseal(),
        }
    }
}

/// Returns the attributes to store for a new object, encrypted if `encryption` is set. The caller adds the remaining
/// attributes, such as tags and the ACL.
///
/// # Errors
/// `MetadataTooLarge`.
pub fn encrypt_attributes_if_enabled(
    encryption: Option<&ObjectEncryption>,
    metadata: ObjectAttributes,
    nonce_and_tag: Option<NonceAndTag>,
) -> Result<ObjectAttributes, S3Error> {
    match encryption {
        Some(encryption) => encryption.encrypt_into_stored_attributes(
            &encryption.key,
            encryption.sealed_data_key.clone(),
            &metadata,
            nonce_and_tag,
        ),
        None => Ok(metadata),
    }
}

/// Returns a checksum in its stored form. With a data key the value is encrypted, since it could reveal a short
/// plaintext. The algorithm is not secret.
///
/// # Errors
/// `InternalError`.
pub fn encrypt_checksum_if_keyed(
    key: Option<&DataKey>,
    checksum: Option<&Checksum>,
) -> Result<Option<Checksum>, S3Error> {
    let (Some(key), Some(checksum)) = (key, checksum) else { return Ok(checksum.cloned()) };
    let value = key.seal_metadata(checksum.value.to_vec()).ok_or(Code::InternalError)?.into();
    Ok(Some(Checksum { value, ..checksum.clone() }))
}

/// Decrypts a stored checksum in place. Clears it if it cannot be decrypted.
pub fn decrypt_or_clear_checksum(key: Option<&DataKey>, stored: &mut Option<Checksum>) {
    let Some(checksum) = stored else { return };
    if let Some(value) = key.and_then(|key| key.unseal_metadata(&checksum.value)) {
        checksum.value = value.into();
    }
    if checksum.value.len() != checksum::digest_len(checksum.algorithm) {
        *stored = None;
    }
}

/// Returns `command` if the object's encryption is still valid, and otherwise a no-op command. After the no-op, the
/// caller fails the request with [`encryption_changed_error`].
pub fn noop_if_encryption_changed(
    access: &BucketAccess,
    encryption: Option<&ObjectEncryption>,
    command: Command,
) -> Command {
    if is_encryption_current(access, encryption) { command } else { Command::Nothing }
}

/// Returns whether a new object would still be encrypted as `encryption` describes under the bucket's last known settings.
pub fn is_encryption_current(access: &BucketAccess, encryption: Option<&ObjectEncryption>) -> bool {
    let bucket = access.loaded_bucket();
    let current_default = default_encryption(access, &bucket);
    match encryption {
        None => current_default.is_none(),
        Some(encryption) => {
            (encryption.client_choice.requests_encryption || encryption.bucket_default == current_default)
                && encryption.is_sealing_key_valid(access)
        }
    }
}

/// Returns whether `encryption` uses another kind of encryption, or another named key, than the object with `attributes`.
pub fn key_kind_differs_from_stored(
    encryption: Option<&ObjectEncryption>,
    attributes: &ObjectAttributes,
) -> Result<bool, S3Error> {
    let stored = StoredEncryption::from_attributes(attributes)?;
    Ok(match (encryption.map(|encryption| &encryption.key_kind), stored.as_ref().map(|stored| &stored.by)) {
        // Both are SSE-S3.
        (Some(SealingKeyKind::Bucket), Some(SealingKeyKind::Object { .. })) => false,
        (new, old) => new != old,
    })
}

/// Returns whether a request carries an SSE-C key for its own object, as opposed to the source of a copy.
pub fn has_customer_key(headers: &HeaderMap) -> bool {
    headers.contains_key(SSE_C_ALGORITHM_HEADER)
}

/// Returns the error for encryption settings that changed during a request. A retry uses the new settings.
pub fn encryption_changed_error() -> S3Error {
    record_lost_race_error(Some("The bucket's encryption configuration changed during the request. Please try again."))
}

/// An object with its metadata and any inline body decrypted.
pub struct DecryptedObject {
    pub record: VersionRecord,
    pub bytes: LocatedBytes,
    /// The data key, for decrypting chunks.
    pub key: Option<DataKey>,
    /// The nonce and tag of an inline body.
    nonce_and_tag: Option<NonceAndTag>,
}

/// Decrypts an object's metadata and inline body. `customer_key` is the request's SSE-C key, if any.
///
/// # Errors
/// `InvalidRequest` if the SSE-C key is wrong, missing or unexpected.
pub async fn authorize_and_decrypt_object(
    access: &BucketAccess,
    object: LocatedObject,
    customer_key: Option<&CustomerKey>,
) -> Result<DecryptedObject, S3Error> {
    let Some(stored) = StoredEncryption::from_attributes(&object.record.attributes)? else {
        let decrypted = DecryptedObject { record: object.record, bytes: object.bytes, key: None, nonce_and_tag: None };
        return if customer_key.is_none() { Ok(decrypted) } else { Err(not_applicable_error()) };
    };
    DecryptedObject::decrypt_with_key(
        Box::pin(data_key::authorize_and_unseal(&stored, access, customer_key)).await?,
        &stored,
        object,
    )
}

/// Decrypts an object's metadata, for a response without the object's bytes or checksums. Unlike [`authorize_and_decrypt_object`], it
/// checks no `kms:` action.
pub async fn decrypt_metadata(
    access: &BucketAccess,
    object: LocatedObject,
    customer_key: Option<&CustomerKey>,
) -> Result<DecryptedObject, S3Error> {
    match StoredEncryption::from_attributes(&object.record.attributes)? {
        Some(stored) => DecryptedObject::decrypt_with_key(
            Box::pin(data_key::unseal_without_kms_authorization(&stored, access, customer_key)).await?,
            &stored,
            object,
        ),
        None => authorize_and_decrypt_object(access, object, customer_key).await,
    }
}

/// Checks that the caller may encrypt more data under the SSE-KMS key, if any, of an object or a multipart upload.
pub fn authorize_kms_write(access: &BucketAccess, attributes: &ObjectAttributes) -> Result<(), S3Error> {
    StoredEncryption::from_attributes(attributes)?
        .map_or(Ok(()), |stored| data_key::authorize_key_use(&stored.by, access, KMS_GENERATE_DATA_KEY))
}

impl DecryptedObject {
    fn decrypt_with_key(
        key: DataKey,
        stored: &StoredEncryption,
        LocatedObject { mut record, mut bytes }: LocatedObject,
    ) -> Result<Self, S3Error> {
        let metadata = key
            .unseal_metadata(&stored.attributes)
            .and_then(|metadata| postcard::from_bytes::<ObjectAttributes>(&metadata).ok());
        let metadata = metadata.ok_or_else(|| log_internal_error("failed to decrypt an object's metadata"))?;
        record.attributes = ObjectAttributes { labels: record.attributes.labels, ..metadata };
        decrypt_or_clear_checksum(Some(&key), &mut record.checksum);
        if let LocatedBytes::Inline { part: Some(part), .. } | LocatedBytes::Chunks { part: Some(part), .. } =
            &mut bytes
        {
            decrypt_or_clear_checksum(Some(&key), &mut part.checksum);
        }
        if let (LocatedBytes::Inline { bytes, .. }, Some(nonce_and_tag)) = (&mut bytes, &stored.seal)
            && !bytes.is_empty()
        {
            let plaintext = key
                .decrypt_inline(bytes, nonce_and_tag)
                .ok_or_else(|| log_internal_error("failed to decrypt an inline object"))?;
            *bytes = plaintext.into();
        }
        Ok(Self { record, bytes, key: Some(key), nonce_and_tag: stored.seal })
    }
}

/// Checks that an append is compatible with the object's encryption, which the appended data inherits.
///
/// # Errors
/// `EncryptionTypeMismatch` if the request specifies different encryption, or if the bucket encrypts new objects and
/// this one is unencrypted; `InvalidRequest` for SSE-C, which S3 does not support for appends.
pub async fn check_append_encryption(
    access: &BucketAccess,
    attributes: &ObjectAttributes,
    headers: &HeaderMap,
) -> Result<(), S3Error> {
    let existing = StoredEncryption::from_attributes(attributes)?;
    let requested = RequestedEncryption::from_headers(headers, access.is_transport_confidential())?;
    let is_compatible = match (&requested, existing.as_ref().map(|existing| &existing.by)) {
        (RequestedEncryption::Customer(_), _) | (_, Some(SealingKeyKind::Customer)) => {
            let problem = "Appending is not supported for objects encrypted with a customer-provided key.";
            return Err(S3Error::with_message(Code::InvalidRequest, problem));
        }
        (_, None) => ObjectEncryption::for_request(access, headers).await?.is_none(),
        (RequestedEncryption::Nothing, _) | (RequestedEncryption::S3, Some(SealingKeyKind::Bucket)) => true,
        (RequestedEncryption::Kms { key, context, .. }, Some(SealingKeyKind::Named { id, context: existing, .. })) => {
            key.as_ref().is_none_or(|key| kms_key_name(key) == kms_key_name(id))
                && (context.is_none() || context == existing)
        }
        _ => false,
    };
    if is_compatible { authorize_kms_write(access, attributes) } else { Err(Code::EncryptionTypeMismatch.into()) }
}

/// Re-encrypts an object's data key with another SSE-KMS key, and returns the new encryption metadata. The object's
/// bytes and ETag are unchanged.
///
/// # Errors
/// `InvalidRequest` for an unencrypted or SSE-C object; `KMS.NotFoundException`.
pub async fn reseal_with_kms_key(
    access: &BucketAccess,
    attributes: &ObjectAttributes,
    id: &str,
    bucket_key: bool,
) -> Result<Bytes, S3Error> {
    const SUPPORTED_SOURCES: &str = "Only source objects encrypted with SSE-S3 or SSE-KMS are supported.";
    let unsupported_error = |source_kind| {
        let problem = format!(
            "The UpdateObjectEncryption operation doesn't support {source_kind} source objects. {SUPPORTED_SOURCES}"
        );
        S3Error::with_message(Code::InvalidRequest, problem)
    };
    let stored = StoredEncryption::from_attributes(attributes)?.ok_or_else(|| unsupported_error("unencrypted"))?;
    if stored.by == SealingKeyKind::Customer {
        return Err(unsupported_error("SSE-C"));
    }
    data_key::authorize_key_use(&stored.by, access, "kms:ReEncryptFrom")?;
    let key_kind = SealingKeyKind::Named { id: id.to_owned(), context: None, bucket_key };
    ["kms:Encrypt", "kms:ReEncryptTo"]
        .into_iter()
        .try_for_each(|action| data_key::authorize_key_use(&key_kind, access, action))?;
    let key = data_key::authorize_and_unseal(&stored, access, None).await?;
    let sealing_key = data_key::authorize_and_obtain_sealing_key(&key_kind, access).await?;
    StoredEncryption {
        data_key: sealing_key.seal_data_key(&key_kind, &key)?,
        by: key_kind,
        wrapped: sealing_key.wrapped,
        ..stored
    }
    .encode()
}

/// Returns the data key for writing a part of a multipart upload, or `None` if the upload is not encrypted.
///
/// # Errors
/// As [`authorize_and_decrypt_object`]; `InvalidArgument` if a part requests encryption but the upload is unencrypted.
pub async fn authorize_part_and_unseal_key(
    access: &BucketAccess,
    upload: &UploadRecord,
    headers: &HeaderMap,
) -> Result<Option<DataKey>, S3Error> {
    authorize_kms_write(access, &upload.attributes)?;
    unseal_upload_data_key(access, upload, headers).await
}

async fn unseal_upload_data_key(
    access: &BucketAccess,
    upload: &UploadRecord,
    headers: &HeaderMap,
) -> Result<Option<DataKey>, S3Error> {
    let customer_key = CustomerKey::from_headers(headers, || access.is_transport_confidential())?;
    match StoredEncryption::from_attributes(&upload.attributes)? {
        Some(stored) => Ok(Some(data_key::authorize_and_unseal(&stored, access, customer_key.as_ref()).await?)),
        None if customer_key.is_some() => Err(not_applicable_error()),
        None if headers.contains_key(SSE_HEADER) => Err(unsupported_header_error(SSE_HEADER)),
        None => Ok(None),
    }
}

/// Returns a multipart upload's data key, as [`authorize_part_and_unseal_key`] does, for listing parts or completing the upload. An SSE-C
/// key is required only if `with_checksums` is set.
///
/// # Errors
/// As [`authorize_part_and_unseal_key`].
pub async fn unseal_key_for_stored_parts(
    access: &BucketAccess,
    upload: &UploadRecord,
    headers: &HeaderMap,
    with_checksums: bool,
) -> Result<Option<DataKey>, S3Error> {
    let is_sse_c = StoredEncryption::from_attributes(&upload.attributes)?
        .is_some_and(|stored| stored.by == SealingKeyKind::Customer);
    if is_sse_c && !with_checksums && !headers.contains_key(SSE_C_ALGORITHM_HEADER) {
        return Ok(None);
    }
    unseal_upload_data_key(access, upload, headers).await
}

/// Adds the encryption headers of a newly written object to a response: those of [`insert`], and the request's
/// encryption context.
pub fn insert_new_object_headers(headers: &mut HeaderMap, attributes: &ObjectAttributes, request_headers: &HeaderMap) {
    insert_encryption_headers(headers, attributes, request_headers);
    if let (true, Some(context)) = (headers.contains_key(KMS_KEY_ID_HEADER), request_headers.get(KMS_CONTEXT_HEADER)) {
        headers.insert(HeaderName::from_static(KMS_CONTEXT_HEADER), context.clone());
    }
}

/// Whether a request specifies any kind of server-side encryption.
pub fn is_encryption_requested(headers: &HeaderMap) -> bool {
    headers.contains_key(SSE_HEADER) || headers.contains_key(SSE_C_ALGORITHM_HEADER)
}

fn kms_key_kind(
    access: &BucketAccess,
    id: Option<String>,
    context: Option<String>,
    bucket_key: bool,
) -> SealingKeyKind {
    let default_key = || access.gateway().settings().named_keys.default_key_name().map(str::to_owned);
    SealingKeyKind::Named {
        id: id.or_else(default_key).unwrap_or_else(|| AWS_MANAGED_KEY_ALIAS.to_owned()),
        context,
        bucket_key,
    }
}

/// Returns the encryption that applies when a request specifies none.
fn default_encryption(access: &BucketAccess, bucket: &Bucket) -> Option<DefaultEncryptionKind> {
    let server_default = || access.gateway().settings().encrypt.then_some(DefaultEncryptionKind::S3);
    bucket.encryption.as_ref().map(|default| default.kind.clone()).or_else(server_default)
}

fn blocks_sse_c(bucket: &Bucket) -> bool {
    bucket.encryption.as_ref().is_some_and(|default| default.blocks_customers)
}
