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

mod annotated;
mod bucket;
mod data_key;
pub mod key_check;
pub mod offline;

use bytes::Bytes;
use cairn_gateway_core::bucket::Bucket;
use cairn_gateway_core::encryption::stored::{MANAGED, SealedBy, Sealer, StoredEncryption, broken};
use cairn_gateway_core::encryption::{
    ALGORITHM, CONTEXT, Customer, KEY_ID, Kind, RequestedEncryption, SSE, insert, not_here,
};
use cairn_gateway_core::gate::Access;
use cairn_gateway_data::{DataKey, Seal};
use cairn_gateway_policy::key_name as name_of;
use cairn_gateway_protocol::checksum;
use cairn_gateway_protocol::error::{Code, S3Error, lost_race};
use cairn_storage_api::meta::Command;
use cairn_storage_api::meta::query::{ObjectAnswer, WantedBytes};
use cairn_storage_api::meta::record::{Attributes, Checksum, Label, MAX_LABELS_LEN, UploadRecord, VersionRecord};
use cairn_storage_base::types::BucketId;
use http::{HeaderMap, HeaderName};

pub use self::annotated::{Annotated, insert_of_annotation};
pub use self::bucket::{InheritError, Resealed, inherit_keys, master_key_id, reseal};
use self::data_key::{GENERATE_DATA_KEY, not_applicable};

/// How a new object is encrypted.
pub struct Sealing {
    by: SealedBy,
    key: DataKey,
    sealer: Sealer,
    data_key: Bytes,
    /// The object's bucket. With SSE-S3, the bucket's key encrypts the data key.
    bucket: BucketId,
    client_choice: ClientEncryptionChoice,
    /// The bucket's default encryption, if it applied because the request specified none.
    default: Option<Kind>,
}

/// How much of an object's encryption the client chose. Policies can test both; see [`StoredEncryption::asked`].
#[derive(Clone, Copy, Default)]
struct ClientEncryptionChoice {
    requests_encryption: bool,
    names_kms_key: bool,
}

impl ClientEncryptionChoice {
    fn from_headers(headers: &HeaderMap) -> Self {
        Self { requests_encryption: is_asked_for(headers), names_kms_key: headers.contains_key(KEY_ID) }
    }
}

impl Sealing {
    /// Returns the encryption that the request specifies, or else the bucket's default; `None` if there is neither.
    ///
    /// # Errors
    /// `InvalidArgument`, `InvalidRequest`, `KMS.NotFoundException`, or `AccessDenied` if the bucket blocks SSE-C.
    pub async fn new(access: &Access, headers: &HeaderMap) -> Result<Option<Self>, S3Error> {
        let mut default = None;
        let (by, customer) = match RequestedEncryption::from_headers(headers, access.is_confidential())? {
            RequestedEncryption::Nothing => {
                if default_of(access, &access.found()).is_none() && !access.found().is_fresh() {
                    // The cached settings may be stale, and data that must be encrypted may never reach a disk as
                    // plaintext.
                    access.settings().await?;
                }
                default = default_of(access, &access.found());
                match default.clone() {
                    None => return Ok(None),
                    Some(Kind::S3) => (SealedBy::Bucket, None),
                    Some(Kind::Kms { key, bucket_key }) => (named(access, key, None, bucket_key), None),
                }
            }
            RequestedEncryption::S3 => (SealedBy::Bucket, None),
            RequestedEncryption::Kms { key, context, bucket_key } => (named(access, key, context, bucket_key), None),
            RequestedEncryption::Customer(customer) => (SealedBy::Customer, Some(customer)),
        };
        if customer.is_some() && blocks_customers(&access.found()) {
            return Err(Code::AccessDenied.into());
        }
        let sealer = match &customer {
            Some(customer) => customer.keyring()?.into(),
            None => data_key::sealer(&by, access).await?,
        };
        Self::by(access, by, sealer, default, ClientEncryptionChoice::from_headers(headers)).map(Some)
    }

    /// Returns SSE-S3 encryption, for a copy of an encrypted object when no encryption is specified.
    ///
    /// # Errors
    /// `ServiceUnavailable` if the master key is unavailable.
    pub async fn of_copy(access: &Access) -> Result<Self, S3Error> {
        let sealer = data_key::sealer(&SealedBy::Bucket, access).await?;
        Self::by(access, SealedBy::Bucket, sealer, None, ClientEncryptionChoice::default())
    }

    fn by(
        access: &Access,
        by: SealedBy,
        sealer: Sealer,
        default: Option<Kind>,
        client_choice: ClientEncryptionChoice,
    ) -> Result<Self, S3Error> {
        let key = DataKey::random(by.tells_md5()).ok_or(Code::InternalError)?;
        let data_key = sealer.seal(&by, &key)?;
        Ok(Self { by, key, sealer, data_key, bucket: access.found().entry.id, client_choice, default })
    }

    pub fn key(&self) -> DataKey {
        self.key.clone()
    }

    /// Returns whether a copied object with this encryption can share the source's bytes, which are encrypted with
    /// `key`. Source and copy must agree on whether the ETag is the MD5. A copy that an external key service protects
    /// never shares the source's data key.
    pub fn takes(&self, key: &DataKey) -> bool {
        self.key.tells_md5() == key.tells_md5() && self.sealer.wrapped.is_none()
    }

    /// Returns the stored attributes of a copied object that shares the source's bytes, and therefore its data key.
    ///
    /// # Errors
    /// `MetadataTooLarge`.
    pub fn share(&self, metadata: &Attributes, source: &Opened) -> Result<Attributes, S3Error> {
        let key = source.key.as_ref().ok_or(Code::InternalError)?;
        let data_key = self.sealer.seal(&self.by, key)?;
        self.attributes(key, data_key, metadata, source.seal)
    }

    fn attributes(
        &self,
        key: &DataKey,
        data_key: Bytes,
        metadata: &Attributes,
        seal: Option<Seal>,
    ) -> Result<Attributes, S3Error> {
        let metadata = Attributes { labels: Vec::new(), ..metadata.clone() };
        let metadata = postcard::to_stdvec(&metadata).map_err(|_| Code::InternalError)?;
        let attributes = key.seal_apart(metadata).ok_or(Code::InternalError)?.into();
        let kept = StoredEncryption {
            by: self.by.clone(),
            asked: (self.client_choice.requests_encryption, self.client_choice.names_kms_key),
            tells_md5: key.tells_md5(),
            data_key,
            seal,
            attributes,
            wrapped: self.sealer.wrapped.clone(),
        };
        let mut attributes = Attributes::default();
        attributes.set_label(Label::Encryption, Some(kept.encode()?));
        // Leave space for tags, an ACL and a lock.
        let len = attributes.label(Label::Encryption).map_or(0, Bytes::len);
        let limit = MAX_LABELS_LEN / 2;
        if len <= limit {
            Ok(attributes)
        } else {
            Err(cairn_gateway_protocol::limits::encrypted_headers_too_large(len, limit))
        }
    }

    /// Returns whether this encryption is still valid under the bucket's last known settings.
    pub fn holds(&self, access: &Access) -> bool {
        let found = &access.found();
        // The sealing key may have been lost in a cluster recovery.
        let is_there = || {
            let keys = bucket::open(&access.gateway().settings().keyring, found);
            keys.is_ok_and(|keys| keys.open(&self.by.purpose(), &self.data_key).is_ok())
        };
        match &self.by {
            SealedBy::Customer => !blocks_customers(found),
            SealedBy::Object { .. } => true,
            by if by.named().is_some() => true,
            _ => self.bucket == found.entry.id && is_there(),
        }
    }
}

/// Returns the attributes to store for a new object, encrypted if `sealing` is set. The caller adds the remaining
/// attributes, such as tags and the ACL.
///
/// # Errors
/// `MetadataTooLarge`.
pub fn kept(sealing: Option<&Sealing>, metadata: Attributes, seal: Option<Seal>) -> Result<Attributes, S3Error> {
    match sealing {
        Some(sealing) => sealing.attributes(&sealing.key, sealing.data_key.clone(), &metadata, seal),
        None => Ok(metadata),
    }
}

/// Returns a checksum in its stored form. With a data key the value is encrypted, since it could reveal a short
/// plaintext. The algorithm is not secret.
///
/// # Errors
/// `InternalError`.
pub fn kept_checksum(key: Option<&DataKey>, checksum: Option<&Checksum>) -> Result<Option<Checksum>, S3Error> {
    let (Some(key), Some(checksum)) = (key, checksum) else { return Ok(checksum.cloned()) };
    let value = key.seal_apart(checksum.value.to_vec()).ok_or(Code::InternalError)?.into();
    Ok(Some(Checksum { value, ..checksum.clone() }))
}

/// Decrypts a stored checksum in place. Clears it if it cannot be decrypted.
pub fn open_checksum(key: Option<&DataKey>, kept: &mut Option<Checksum>) {
    let Some(checksum) = kept else { return };
    if let Some(value) = key.and_then(|key| key.open_apart(&checksum.value)) {
        checksum.value = value.into();
    }
    if checksum.value.len() != checksum::len(checksum.algorithm) {
        *kept = None;
    }
}

/// Returns `command` if the object's encryption is still valid, and otherwise a no-op command. After the no-op, the
/// caller fails the request with [`changed`].
pub fn guarded(access: &Access, sealing: Option<&Sealing>, command: Command) -> Command {
    if holds(access, sealing) { command } else { Command::Nothing }
}

/// Returns whether a new object would still be encrypted as `sealing` describes under the bucket's last known settings.
pub fn holds(access: &Access, sealing: Option<&Sealing>) -> bool {
    let found = access.found();
    let default = default_of(access, &found);
    match sealing {
        None => default.is_none(),
        Some(sealing) => {
            (sealing.client_choice.requests_encryption || sealing.default == default) && sealing.holds(access)
        }
    }
}

/// Returns whether `sealing` uses another kind of encryption, or another named key, than the object with `attributes`.
pub fn differs(sealing: Option<&Sealing>, attributes: &Attributes) -> Result<bool, S3Error> {
    let kept = StoredEncryption::of(attributes)?;
    Ok(match (sealing.map(|sealing| &sealing.by), kept.as_ref().map(|kept| &kept.by)) {
        // Both are SSE-S3.
        (Some(SealedBy::Bucket), Some(SealedBy::Object { .. })) => false,
        (new, old) => new != old,
    })
}

/// Returns whether a request carries an SSE-C key for its own object, as opposed to the source of a copy.
pub fn has_customer_key(headers: &HeaderMap) -> bool {
    headers.contains_key(ALGORITHM)
}

/// Returns the error for encryption settings that changed during a request. A retry uses the new settings.
pub fn changed() -> S3Error {
    lost_race(Some("The bucket's encryption configuration changed during the request. Please try again."))
}

/// An object with its metadata and any inline body decrypted.
pub struct Opened {
    pub record: VersionRecord,
    pub bytes: WantedBytes,
    /// The data key, for decrypting chunks.
    pub key: Option<DataKey>,
    /// The nonce and tag of an inline body.
    seal: Option<Seal>,
}

/// Decrypts an object's metadata and inline body. `customer` is the request's SSE-C key, if any.
///
/// # Errors
/// `InvalidRequest` if the SSE-C key is wrong, missing or unexpected.
pub async fn open(access: &Access, object: ObjectAnswer, customer: Option<&Customer>) -> Result<Opened, S3Error> {
    let Some(kept) = StoredEncryption::of(&object.record.attributes)? else {
        let opened = Opened { record: object.record, bytes: object.bytes, key: None, seal: None };
        return if customer.is_none() { Ok(opened) } else { Err(not_applicable()) };
    };
    Opened::by(Box::pin(data_key::open(&kept, access, customer)).await?, &kept, object)
}

/// Decrypts an object's metadata, for a response without the object's bytes or checksums. Unlike [`open`], it checks no
/// `kms:` action.
pub async fn open_metadata(
    access: &Access,
    object: ObjectAnswer,
    customer: Option<&Customer>,
) -> Result<Opened, S3Error> {
    match StoredEncryption::of(&object.record.attributes)? {
        Some(kept) => Opened::by(Box::pin(data_key::open_for_metadata(&kept, access, customer)).await?, &kept, object),
        None => open(access, object, customer).await,
    }
}

/// Checks that the caller may encrypt more data under the SSE-KMS key, if any, of an object or a multipart upload.
pub fn admit_write(access: &Access, attributes: &Attributes) -> Result<(), S3Error> {
    StoredEncryption::of(attributes)?.map_or(Ok(()), |kept| data_key::admit(&kept.by, access, GENERATE_DATA_KEY))
}

impl Opened {
    fn by(
        key: DataKey,
        kept: &StoredEncryption,
        ObjectAnswer { mut record, mut bytes }: ObjectAnswer,
    ) -> Result<Self, S3Error> {
        let metadata =
            key.open_apart(&kept.attributes).and_then(|metadata| postcard::from_bytes::<Attributes>(&metadata).ok());
        let metadata = metadata.ok_or_else(|| broken("failed to decrypt an object's metadata"))?;
        record.attributes = Attributes { labels: record.attributes.labels, ..metadata };
        open_checksum(Some(&key), &mut record.checksum);
        if let WantedBytes::Inline { part: Some(part), .. } | WantedBytes::Chunks { part: Some(part), .. } = &mut bytes
        {
            open_checksum(Some(&key), &mut part.checksum);
        }
        if let (WantedBytes::Inline { bytes, .. }, Some(seal)) = (&mut bytes, &kept.seal)
            && !bytes.is_empty()
        {
            let text = key.open_inline(bytes, seal).ok_or_else(|| broken("failed to decrypt an inline object"))?;
            *bytes = text.into();
        }
        Ok(Self { record, bytes, key: Some(key), seal: kept.seal })
    }
}

/// Checks that an append is compatible with the object's encryption, which the appended data inherits.
///
/// # Errors
/// `EncryptionTypeMismatch` if the request specifies different encryption, or if the bucket encrypts new objects and
/// this one is unencrypted; `InvalidRequest` for SSE-C, which S3 does not support for appends.
pub async fn check_growth(access: &Access, attributes: &Attributes, headers: &HeaderMap) -> Result<(), S3Error> {
    let kept = StoredEncryption::of(attributes)?;
    let asked = RequestedEncryption::from_headers(headers, access.is_confidential())?;
    let fits = match (&asked, kept.as_ref().map(|kept| &kept.by)) {
        (RequestedEncryption::Customer(_), _) | (_, Some(SealedBy::Customer)) => {
            let problem = "Appending is not supported for objects encrypted with a customer-provided key.";
            return Err(S3Error::with(Code::InvalidRequest, problem));
        }
        (_, None) => Sealing::new(access, headers).await?.is_none(),
        (RequestedEncryption::Nothing, _) | (RequestedEncryption::S3, Some(SealedBy::Bucket)) => true,
        (RequestedEncryption::Kms { key, context, .. }, Some(SealedBy::Named { id, context: kept, .. })) => {
            key.as_ref().is_none_or(|key| name_of(key) == name_of(id)) && (context.is_none() || context == kept)
        }
        _ => false,
    };
    if fits { admit_write(access, attributes) } else { Err(Code::EncryptionTypeMismatch.into()) }
}

/// Re-encrypts an object's data key with another SSE-KMS key, and returns the new encryption metadata. The object's
/// bytes and ETag are unchanged.
///
/// # Errors
/// `InvalidRequest` for an unencrypted or SSE-C object; `KMS.NotFoundException`.
pub async fn sealed_anew(
    access: &Access,
    attributes: &Attributes,
    id: &str,
    bucket_key: bool,
) -> Result<Bytes, S3Error> {
    const ONLY: &str = "Only source objects encrypted with SSE-S3 or SSE-KMS are supported.";
    let refused = |what| {
        let problem = format!("The UpdateObjectEncryption operation doesn't support {what} source objects. {ONLY}");
        S3Error::with(Code::InvalidRequest, problem)
    };
    let kept = StoredEncryption::of(attributes)?.ok_or_else(|| refused("unencrypted"))?;
    if kept.by == SealedBy::Customer {
        return Err(refused("SSE-C"));
    }
    data_key::admit(&kept.by, access, "kms:ReEncryptFrom")?;
    let by = SealedBy::Named { id: id.to_owned(), context: None, bucket_key };
    ["kms:Encrypt", "kms:ReEncryptTo"].into_iter().try_for_each(|action| data_key::admit(&by, access, action))?;
    let key = data_key::open(&kept, access, None).await?;
    let sealer = data_key::sealer(&by, access).await?;
    StoredEncryption { data_key: sealer.seal(&by, &key)?, by, wrapped: sealer.wrapped, ..kept }.encode()
}

/// Returns the data key for writing a part of a multipart upload, or `None` if the upload is not encrypted.
///
/// # Errors
/// As [`open`]; `InvalidArgument` if a part requests encryption but the upload is unencrypted.
pub async fn of_upload(
    access: &Access,
    upload: &UploadRecord,
    headers: &HeaderMap,
) -> Result<Option<DataKey>, S3Error> {
    admit_write(access, &upload.attributes)?;
    open_upload(access, upload, headers).await
}

async fn open_upload(access: &Access, upload: &UploadRecord, headers: &HeaderMap) -> Result<Option<DataKey>, S3Error> {
    let customer = Customer::from_headers(headers, || access.is_confidential())?;
    match StoredEncryption::of(&upload.attributes)? {
        Some(kept) => Ok(Some(data_key::open(&kept, access, customer.as_ref()).await?)),
        None if customer.is_some() => Err(not_applicable()),
        None if headers.contains_key(SSE) => Err(not_here(SSE)),
        None => Ok(None),
    }
}

/// Returns a multipart upload's data key, as [`of_upload`] does, for listing parts or completing the upload. An SSE-C
/// key is required only if `with_checksums` is set.
///
/// # Errors
/// As [`of_upload`].
pub async fn of_parts(
    access: &Access,
    upload: &UploadRecord,
    headers: &HeaderMap,
    with_checksums: bool,
) -> Result<Option<DataKey>, S3Error> {
    let is_customers = StoredEncryption::of(&upload.attributes)?.is_some_and(|kept| kept.by == SealedBy::Customer);
    if is_customers && !with_checksums && !headers.contains_key(ALGORITHM) {
        return Ok(None);
    }
    open_upload(access, upload, headers).await
}

/// Adds the encryption headers of a newly written object to a response: those of [`insert`], and the request's
/// encryption context.
pub fn insert_new(headers: &mut HeaderMap, attributes: &Attributes, request: &HeaderMap) {
    insert(headers, attributes, request);
    if let (true, Some(context)) = (headers.contains_key(KEY_ID), request.get(CONTEXT)) {
        headers.insert(HeaderName::from_static(CONTEXT), context.clone());
    }
}

/// Whether a request asks for any kind of server-side encryption.
pub fn is_asked_for(headers: &HeaderMap) -> bool {
    headers.contains_key(SSE) || headers.contains_key(ALGORITHM)
}

fn named(access: &Access, id: Option<String>, context: Option<String>, bucket_key: bool) -> SealedBy {
    let first = || access.gateway().settings().named_keys.first().map(str::to_owned);
    SealedBy::Named { id: id.or_else(first).unwrap_or_else(|| MANAGED.to_owned()), context, bucket_key }
}

/// Returns the encryption that applies when a request specifies none.
fn default_of(access: &Access, found: &Bucket) -> Option<Kind> {
    let always = || access.gateway().settings().encrypt.then_some(Kind::S3);
    found.encryption.as_ref().map(|default| default.kind.clone()).or_else(always)
}

fn blocks_customers(found: &Bucket) -> bool {
    found.encryption.as_ref().is_some_and(|default| default.blocks_customers)
}
