//! The state machine's records, as sent between nodes. `cairn-storage-meta` versions their stored encodings.
//!
//! Users and their policies are bounded so that a gateway can always load all of them.

mod annotation;
mod chunk;
mod details;
mod event;
mod lock;
mod provider;
mod quota;
mod setting;
mod sharing;

use bytes::Bytes;
use cairn_storage_base::types::{BucketId, DiskId, GroupId, ManifestId, UnixMillis, UploadId, UserId, VersionId};
use serde::{Deserialize, Serialize};

pub use self::annotation::{AnnotationSet, MAX_ANNOTATION_LEN, MAX_ANNOTATION_NAME_LEN, MAX_ANNOTATIONS};
pub use self::chunk::{ChunkEntry, ChunkSpan};
pub use self::details::{
    EntityDetails, IamEntityKind, MAX_ENTITY_TAGS, MAX_IAM_PATH_LEN, MAX_POLICY_VERSIONS, MAX_TAG_KEY_LEN,
    MAX_TAG_VALUE_LEN, NamedEntityDetails, PolicyVersion,
};
pub use self::event::{
    BucketEvent, ChangedAnnotation, EventAuthor, EventFeed, EventId, EventKind, EventOrigin, EventQueue, FEED_LEASE_MS,
    FeedCursor, MAX_FEEDS, TransitionTarget,
};
pub use self::lock::{BucketObjectLock, DefaultRetention, LockMode, Retention, RetentionPeriod, VersionLock};
pub use self::provider::{
    MAX_CLIENT_IDS, MAX_PROVIDER_TEXT_LEN, MAX_PROVIDERS, MAX_THUMBPRINTS, OidcProvider, ProviderChange,
};
pub use self::quota::{BucketUsage, Quota, QuotaShare, QuotaShareChange, UsageAmount, net_growth};
pub use self::setting::{BucketSetting, MAX_SETTING_LEN};
pub use self::sharing::{PartDigests, ShareableChunks};
use super::query::MAX_USER_TABLE_LEN;

/// An MD5 and, for a multipart object, the number of parts. S3 shows it as `md5` or `md5-count`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ETag {
    pub md5: [u8; 16],
    pub parts: Option<u16>,
}

impl std::fmt::Display for ETag {
    /// Formats the ETag without quotes.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.md5))?;
        match self.parts {
            Some(count) => write!(f, "-{count}"),
            None => Ok(()),
        }
    }
}

/// S3's checksum algorithms. Encoded by position: add new variants at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ChecksumAlgorithm {
    Crc32,
    Crc32c,
    Crc64Nvme,
    Sha1,
    Sha256,
    Sha512,
    Md5,
    XxHash64,
    XxHash3,
    XxHash128,
}

/// Whether a checksum covers the object's bytes or the checksums of its parts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ChecksumKind {
    FullObject,
    Composite,
}

/// A checksum that is kept with an object or a part. `value` is raw, 4 to 64 bytes, big-endian
/// for the CRCs and the XXHashes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checksum {
    pub algorithm: ChecksumAlgorithm,
    pub kind: ChecksumKind,
    pub value: Bytes,
}

/// Client-supplied object metadata. Stored as given; the gateway enforces the limits.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ObjectAttributes {
    pub content_type: Option<String>,
    pub cache_control: Option<String>,
    pub content_disposition: Option<String>,
    pub content_encoding: Option<String>,
    pub content_language: Option<String>,
    pub expires: Option<String>,
    pub website_redirect: Option<String>,
    /// The `x-amz-meta-` headers as name and value. Names are in lower case, without the prefix.
    pub user: Vec<(String, String)>,
    /// Additional metadata: sorted, without duplicates, at most [`MAX_LABELS_LEN`] bytes in total.
    pub labels: Vec<(VersionLabel, Bytes)>,
}

/// `ObjectAttributes` of release 0.1.0, without labels.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ObjectAttributesV1 {
    pub content_type: Option<String>,
    pub cache_control: Option<String>,
    pub content_disposition: Option<String>,
    pub content_encoding: Option<String>,
    pub content_language: Option<String>,
    pub expires: Option<String>,
    pub website_redirect: Option<String>,
    pub user: Vec<(String, String)>,
}

impl From<ObjectAttributesV1> for ObjectAttributes {
    fn from(old: ObjectAttributesV1) -> Self {
        let ObjectAttributesV1 { content_type, cache_control, content_disposition, content_encoding, .. } = old;
        Self {
            content_type,
            cache_control,
            content_disposition,
            content_encoding,
            content_language: old.content_language,
            expires: old.expires,
            website_redirect: old.website_redirect,
            user: old.user,
            labels: Vec::new(),
        }
    }
}

/// A kind of version metadata other than its headers. Encoded by position: add new variants at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum VersionLabel {
    Acl,
    /// Object Lock state, which the state machine enforces: see [`VersionLock`].
    Lock,
    Tags,
    /// An upload's initiator, if different from its owner. Never set on a version.
    Initiator,
    /// The encryption key and other encryption metadata, encrypted. Without this label the bytes are plaintext.
    Encryption,
    /// The storage class name, unless it is STANDARD. The only label that listings include.
    StorageClass,
    /// The version's [`AnnotationSet`]. Only the state machine sets it; it does not count toward [`MAX_LABELS_LEN`].
    Annotations,
    /// The version's `ReplicationStatus`. It does not count toward [`MAX_LABELS_LEN`]. Needs cluster level 4.
    Replication,
    /// The version's `lineage::Lineage`. It does not count toward [`MAX_LABELS_LEN`]. Needs cluster level 5.
    Lineage,
    /// The `WriteCondition` that an upload was created with, which its completion must meet. Never set on a version.
    /// Needs cluster level 7.
    Condition,
    /// The `ReplacedVersion` whose content an upload replaces. Never set on a version. Needs cluster level 8.
    Replaces,
    /// Present, and empty, if an import kept an ETag that does not follow from the parts. Needs cluster level 8.
    ForeignETag,
}

/// The maximum total size of a version's labels, in bytes. The gateway defines their contents.
pub const MAX_LABELS_LEN: usize = 32 << 10;

impl ObjectAttributes {
    /// The label's value, if it is set.
    pub fn label(&self, label: VersionLabel) -> Option<&Bytes> {
        self.labels.iter().find(|(existing, _)| *existing == label).map(|(_, value)| value)
    }

    /// Sets a label, or removes it.
    pub fn set_label(&mut self, label: VersionLabel, value: Option<Bytes>) {
        self.labels.retain(|(existing, _)| *existing != label);
        self.labels.extend(value.map(|value| (label, value)));
        self.labels.sort_unstable_by_key(|(existing, _)| *existing);
    }

    /// Removes the replication status and the lineage, which a new version never inherits.
    pub fn clear_replication(&mut self) {
        self.labels.retain(|(label, _)| !matches!(label, VersionLabel::Replication | VersionLabel::Lineage));
    }

    /// Whether the labels are sorted, unique, and within [`MAX_LABELS_LEN`].
    pub fn has_valid_labels(&self) -> bool {
        let counted_labels = self.labels.iter().filter(|(label, _)| {
            !matches!(label, VersionLabel::Annotations | VersionLabel::Replication | VersionLabel::Lineage)
        });
        self.labels.is_sorted_by(|(one, _), (next, _)| one < next)
            && counted_labels.map(|(_, value)| value.len()).sum::<usize>() <= MAX_LABELS_LEN
    }
}

/// Where the bytes of a version or part are stored. Encoded by position: add new variants at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoredBody {
    /// No bytes at all.
    Empty,
    /// At most 16 KiB, stored in the Raft group's database under this id.
    Inline(ManifestId),
    /// In chunks, which this reference-counted manifest lists.
    Manifest(ManifestId),
    /// The version is a delete marker. Never the body of a current version.
    DeleteMarker,
}

/// One version of an object, or a delete marker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionRecord {
    /// The version's id. The null version has one too, although clients know it only as `null`.
    pub version: VersionId,
    pub modified_ms: UnixMillis,
    pub size: u64,
    pub etag: ETag,
    pub checksum: Option<Checksum>,
    pub owner: UserId,
    pub attributes: ObjectAttributes,
    pub body: StoredBody,
    /// Whether this is the null version: created while versioning was not enabled. At most one per key.
    pub null: bool,
}

impl VersionRecord {
    pub fn is_delete_marker(&self) -> bool {
        self.body == StoredBody::DeleteMarker
    }
}

/// Selects a version of an object.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum VersionSelector {
    #[default]
    Current,
    Null,
    Id(VersionId),
    /// The given version, but only if it is not current.
    Noncurrent(VersionId),
}

/// `VersionRecord` from before versioning was supported. Every such record is a null version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionRecordV2 {
    pub version: VersionId,
    pub modified_ms: UnixMillis,
    pub size: u64,
    pub etag: ETag,
    pub checksum: Option<Checksum>,
    pub owner: UserId,
    pub attributes: ObjectAttributes,
    pub body: StoredBody,
}

impl From<VersionRecordV2> for VersionRecord {
    fn from(old: VersionRecordV2) -> Self {
        let VersionRecordV2 { version, modified_ms, size, etag, checksum, owner, attributes, body } = old;
        Self { version, modified_ms, size, etag, checksum, owner, attributes, body, null: true }
    }
}

/// `VersionRecord` of release 0.1.0.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionRecordV1 {
    pub version: VersionId,
    pub modified_ms: UnixMillis,
    pub size: u64,
    pub etag: ETag,
    pub checksum: Option<Checksum>,
    pub owner: UserId,
    pub attributes: ObjectAttributesV1,
    pub body: StoredBody,
}

impl From<VersionRecordV1> for VersionRecord {
    fn from(old: VersionRecordV1) -> Self {
        let VersionRecordV1 { version, modified_ms, size, etag, checksum, owner, attributes, body } = old;
        Self { version, modified_ms, size, etag, checksum, owner, attributes: attributes.into(), body, null: true }
    }
}

/// A bucket's configuration, kept by the Raft group that holds the bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketRecord {
    pub id: BucketId,
    pub name: String,
    pub owner: UserId,
    pub region: String,
    pub created_ms: UnixMillis,
    /// Set when the empty bucket is deleted. Until an undelete, commands on this id fail with `UnknownBucket`.
    pub sealed: bool,
}

/// A bucket's versioning state. A versioned bucket never returns to `Unversioned`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Versioning {
    #[default]
    Unversioned,
    /// Each write creates a version, and a delete creates a delete marker.
    Enabled,
    /// A write replaces the null version; the others stay.
    Suspended,
}

impl Versioning {
    /// Parses the value of [`BucketSetting::Versioning`], which uses S3's names.
    pub fn from_setting(value: &[u8]) -> Option<Self> {
        match value {
            b"Enabled" => Some(Self::Enabled),
            b"Suspended" => Some(Self::Suspended),
            _ => None,
        }
    }
}

/// An open multipart upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadRecord {
    pub id: UploadId,
    pub key: String,
    pub owner: UserId,
    pub initiated_ms: UnixMillis,
    pub attributes: ObjectAttributes,
    /// The checksum algorithm and type that the client requested at creation, if any.
    pub checksum: Option<(ChecksumAlgorithm, ChecksumKind)>,
}

/// A part of an open upload. Uploading the same number again replaces it, under a new `id`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartRecord {
    /// The part number, from 1 to 10,000.
    pub number: u16,
    /// Identifies this particular upload of the part. For a part stored in chunks, it is the manifest id.
    pub id: ManifestId,
    pub modified_ms: UnixMillis,
    pub size: u64,
    pub md5: [u8; 16],
    pub checksum: Option<Checksum>,
    pub body: StoredBody,
}

/// A completed upload, remembered for a day so that a repeated Complete gets the same response. Renames are remembered
/// the same way, with an empty key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompletedUpload {
    pub id: UploadId,
    pub key: String,
    pub completed_ms: UnixMillis,
    /// BLAKE3 hash of the request's part list. Only the gateway interprets it.
    pub request_digest: [u8; 32],
    pub etag: ETag,
    pub version: VersionId,
    pub size: u64,
    pub checksum: Option<Checksum>,
}

/// A user of the cluster. The root user is one of them.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserRecord {
    pub id: UserId,
    pub name: String,
    pub display_name: String,
    pub access_key: String,
    pub secret_key: String,
    /// Whether this is the root user, who may do everything, including use the admin API.
    pub root: bool,
    pub created_ms: UnixMillis,
}

impl UserRecord {
    /// Returns a user other than root, who is displayed by name and has no creation time.
    pub fn new(id: UserId, name: &str, access_key: impl Into<String>, secret_key: impl Into<String>) -> Self {
        let name = name.to_owned();
        let access_key = access_key.into();
        let secret_key = secret_key.into();
        Self { id, display_name: name.clone(), name, access_key, secret_key, root: false, created_ms: 0 }
    }
}

impl std::fmt::Debug for UserRecord {
    /// Omits the secret key.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("UserRecord")
            .field("id", &self.id)
            .field("name", &self.name)
            .field("access_key", &self.access_key)
            .field("root", &self.root)
            .finish_non_exhaustive()
    }
}

/// The maximum length of a policy name, IAM group name or access key, in bytes. None may be empty.
pub const MAX_IDENTITY_NAME_LEN: usize = 128;
/// The maximum stored length of an additional access key's secret, in bytes. Encryption lengthens a secret.
pub const MAX_SECRET_KEY_LEN: usize = 256;
/// The maximum length of a policy document, in bytes. Only the gateway interprets it.
pub const MAX_POLICY_LEN: usize = 20 << 10;
/// The maximum total bytes of the inline policies of one user, IAM group or role, or of one access key's policy.
pub const MAX_INLINE_POLICIES_LEN: usize = 10_240;
/// The maximum number of policies attached to one user, IAM group or role.
pub const MAX_ATTACHED_POLICIES: usize = 20;
/// The maximum number of IAM groups per user, as in IAM.
pub const MAX_GROUPS_PER_USER: usize = 10;
/// The maximum number of access keys per user, besides the primary one in the user's record.
pub const MAX_KEYS_PER_USER: usize = 50;
/// The longest description of an access key, in bytes.
pub const MAX_KEY_DESCRIPTION_LEN: usize = 256;
/// The longest description of a role or a policy, in bytes.
pub const MAX_ROLE_DESCRIPTION_LEN: usize = 4_000;
/// The maximum number of policies. `MAX_IAM_GROUPS` is the same for IAM groups.
pub const MAX_POLICIES: u64 = 10_000;
pub const MAX_IAM_GROUPS: u64 = 10_000;
/// The maximum total bytes of [`UserRights`], access keys, IAM groups, roles and policies: gateways fetch all at once.
pub const MAX_IDENTITIES_LEN: u64 = 16 << 20;

/// The maximum total bytes of all user records: about 100,000 users.
pub const MAX_USERS_LEN: u64 = 18 << 20;

/// The maximum total bytes of users and identities after re-encrypting secrets. The rest of [`MAX_USER_TABLE_LEN`] is
/// reserved for disabling users, which ignores all limits but adds less per user than the user's record.
pub const MAX_RESEALED_TABLE_LEN: u64 = MAX_USER_TABLE_LEN as u64 - MAX_USERS_LEN;
const _: () = assert!(MAX_USERS_LEN + MAX_IDENTITIES_LEN <= MAX_RESEALED_TABLE_LEN);

/// A user's status and policies, stored apart from [`UserRecord`], whose encoding is fixed. Not stored if all unset.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserRights {
    pub disabled: bool,
    /// The names of the attached policies, sorted and unique.
    pub policies: Vec<String>,
    /// Inline policies as name and text, sorted by name.
    pub inline: Vec<(String, String)>,
}

/// An additional access key of a user, besides the primary key in its record.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessKey {
    pub access_key: String,
    pub secret_key: String,
    pub user: UserId,
    pub description: String,
    pub created_ms: UnixMillis,
    pub disabled: bool,
    /// When the key stops working. It stays stored until it is removed.
    pub expires_ms: Option<UnixMillis>,
    /// The text of a policy that narrows what the key may do.
    pub policy: Option<String>,
}

impl AccessKey {
    /// Returns an enabled key without a description, an expiry or a policy.
    pub fn new(
        user: UserId,
        access_key: impl Into<String>,
        secret_key: impl Into<String>,
        created_ms: UnixMillis,
    ) -> Self {
        let access_key = access_key.into();
        let secret_key = secret_key.into();
        let description = String::new();
        Self { access_key, secret_key, user, description, created_ms, disabled: false, expires_ms: None, policy: None }
    }
}

impl std::fmt::Debug for AccessKey {
    /// Omits the secret key.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AccessKey")
            .field("access_key", &self.access_key)
            .field("user", &self.user)
            .field("disabled", &self.disabled)
            .field("expires_ms", &self.expires_ms)
            .finish_non_exhaustive()
    }
}

/// Changes to an access key. `None` leaves a field unchanged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessKeyChange {
    pub disabled: Option<bool>,
    /// `Some(None)` removes the expiry.
    pub expires_ms: Option<Option<UnixMillis>>,
    /// `Some(None)` removes the restricting policy.
    pub policy: Option<Option<String>>,
    pub description: Option<String>,
}

/// An IAM group of users.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IamGroup {
    pub name: String,
    pub created_ms: UnixMillis,
    /// The members' ids, sorted and unique.
    pub members: Vec<UserId>,
    /// The attached policies, followed by the inline ones, as in [`UserRights`].
    pub policies: Vec<String>,
    pub inline: Vec<(String, String)>,
    /// If set, the group's policies have no effect.
    pub disabled: bool,
}

/// A managed policy with the text of its default version. The other versions are in its [`EntityDetails`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedPolicy {
    pub name: String,
    pub text: String,
    pub created_ms: UnixMillis,
    pub updated_ms: UnixMillis,
}

/// An IAM role: an identity that others assume temporarily. It has policies, but no access keys, and owns nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IamRole {
    /// Never reused, even by a later role with the same name.
    pub id: UserId,
    pub name: String,
    pub created_ms: UnixMillis,
    pub description: String,
    /// The trust policy, which defines who may assume the role.
    pub trust: String,
    /// The maximum session duration.
    pub max_session_seconds: u32,
    /// The attached policies, followed by the inline ones, as in [`UserRights`].
    pub policies: Vec<String>,
    pub inline: Vec<(String, String)>,
}

/// Changes to a role. `None` leaves a field unchanged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleChange {
    pub description: Option<String>,
    pub trust: Option<String>,
    pub max_session_seconds: Option<u32>,
}

/// The progress of a bucket's creation, which involves the root group and then its metadata group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DirectoryState {
    /// Reserved by the root group, not yet known to be created by its metadata group.
    Creating,
    Active,
    /// Reserved for the undelete of this incarnation of a deleted bucket. Needs cluster level 5.
    Undeleting {
        incarnation: u32,
    },
}

/// An entry of the bucket directory, kept by the root group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryEntry {
    pub name: String,
    pub id: BucketId,
    pub group: GroupId,
    pub owner: UserId,
    pub region: String,
    pub created_ms: UnixMillis,
    pub state: DirectoryState,
}

/// A chunk that has, or may have, fewer verified copies than it should.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairEntry {
    pub hash: [u8; 32],
    pub queued_ms: UnixMillis,
    /// The disks known to have had the chunk. Empty after a report of damage, which puts every copy in doubt.
    pub known: Vec<DiskId>,
}

impl BucketRecord {
    /// Returns an open bucket in the default region, without a creation time.
    pub fn new(id: BucketId, name: impl Into<String>, owner: UserId) -> Self {
        Self { id, name: name.into(), owner, region: "us-east-1".to_owned(), created_ms: 0, sealed: false }
    }
}

impl From<DirectoryEntry> for BucketRecord {
    fn from(DirectoryEntry { id, name, owner, region, created_ms, .. }: DirectoryEntry) -> Self {
        Self { id, name, owner, region, created_ms, sealed: false }
    }
}
