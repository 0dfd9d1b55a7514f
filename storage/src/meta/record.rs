//! What the state machine keeps, in the form in which it travels. The encoded forms are versioned; see `schema`.

mod annotation;
mod details;
mod event;
mod lock;
mod provider;
mod quota;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub use self::annotation::{AnnotationSet, MAX_ANNOTATION_LEN, MAX_ANNOTATION_NAME_LEN, MAX_ANNOTATIONS};
pub use self::details::{
    Details, Entity, MAX_ENTITY_TAGS, MAX_PATH_LEN, MAX_POLICY_VERSIONS, MAX_TAG_KEY_LEN, MAX_TAG_VALUE_LEN,
    NamedDetails, PolicyVersion,
};
pub use self::event::{
    Author, ChangedAnnotation, Cursor, Destination, Event, EventKind, EventQueue, FEED_LEASE_MS, Feed, MAX_FEEDS, Way,
};
pub use self::lock::{DefaultRetention, Lock, LockMode, ObjectLock, Period, Retention};
pub use self::provider::{
    MAX_CLIENT_IDS, MAX_PROVIDER_TEXT_LEN, MAX_PROVIDERS, MAX_THUMBPRINTS, OidcProvider, ProviderChange,
};
pub use self::quota::{Quota, Share, ShareChange, Usage, growth};
use super::query::MAX_TABLE_LEN;
use crate::types::{BucketId, DiskId, GroupId, ManifestId, UnixMillis, UploadId, UserId, VersionId};

/// An MD5 and, for an object made of parts, how many there were: S3 shows it as `md5` or `md5-count`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ETag {
    pub md5: [u8; 16],
    pub parts: Option<u16>,
}

impl std::fmt::Display for ETag {
    /// Without the quotes.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.md5))?;
        match self.parts {
            Some(count) => write!(f, "-{count}"),
            None => Ok(()),
        }
    }
}

/// S3's checksum algorithms. Kept by their position: new ones go to the end.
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

/// Whether a checksum is of the bytes, or of the checksums of the parts.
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

/// What a client said of an object besides its bytes. Kept as given; bounds are checked by the gateway.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Attributes {
    pub content_type: Option<String>,
    pub cache_control: Option<String>,
    pub content_disposition: Option<String>,
    pub content_encoding: Option<String>,
    pub content_language: Option<String>,
    pub expires: Option<String>,
    pub website_redirect: Option<String>,
    /// `x-amz-meta-` headers: name without the prefix, lower case; value.
    pub user: Vec<(String, String)>,
    /// What else there is: sorted, each once, at most [`MAX_LABELS_LEN`] together.
    pub labels: Vec<(Label, Bytes)>,
}

/// `Attributes` of release 0.1.0, without labels.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AttributesV1 {
    pub content_type: Option<String>,
    pub cache_control: Option<String>,
    pub content_disposition: Option<String>,
    pub content_encoding: Option<String>,
    pub content_language: Option<String>,
    pub expires: Option<String>,
    pub website_redirect: Option<String>,
    pub user: Vec<(String, String)>,
}

impl From<AttributesV1> for Attributes {
    fn from(old: AttributesV1) -> Self {
        let AttributesV1 { content_type, cache_control, content_disposition, content_encoding, .. } = old;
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

/// What is kept with a version besides what its headers say. Kept by its position: new ones go to the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Label {
    Acl,
    /// The one that the state machine heeds: see [`Lock`].
    Lock,
    Tags,
    /// Of an upload, where it is not the owner: whose it was to begin it. No version has it.
    Initiator,
    /// By which key the bytes are encrypted, and what else is said of them, sealed. Without it they lie in the clear.
    Encryption,
    /// Where it is not STANDARD, its name. The one that lists show.
    StorageClass,
    /// See [`AnnotationSet`]. The state machine alone sets it, beyond [`MAX_LABELS_LEN`] if need be.
    Annotations,
}

/// The labels of a version together, in bytes. What is in them is the gateway's business.
pub const MAX_LABELS_LEN: usize = 32 << 10;

impl Attributes {
    /// The label's value, if it is set.
    pub fn label(&self, label: Label) -> Option<&Bytes> {
        self.labels.iter().find(|(own, _)| *own == label).map(|(_, value)| value)
    }

    /// Sets a label, or removes it.
    pub fn set_label(&mut self, label: Label, value: Option<Bytes>) {
        self.labels.retain(|(own, _)| *own != label);
        self.labels.extend(value.map(|value| (label, value)));
        self.labels.sort_unstable_by_key(|(own, _)| *own);
    }

    /// Whether the labels are sorted, each once, and within their bound.
    pub fn has_good_labels(&self) -> bool {
        let given = self.labels.iter().filter(|(label, _)| *label != Label::Annotations);
        self.labels.is_sorted_by(|(one, _), (next, _)| one < next)
            && given.map(|(_, value)| value.len()).sum::<usize>() <= MAX_LABELS_LEN
    }
}

/// Where the bytes of a version or of a part are. Kept by its position: new ones go to the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Body {
    /// No bytes at all.
    Empty,
    /// At most 16 KiB, kept by the group itself under this id.
    Inline(ManifestId),
    /// A counted reference to a manifest.
    Manifest(ManifestId),
    /// This version is no object: it says that there is none from then on. Never that of a current version.
    DeleteMarker,
}

/// One version of an object, or a delete marker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionRecord {
    /// Also of the null version, which clients know by its name alone.
    pub version: VersionId,
    pub modified_ms: UnixMillis,
    pub size: u64,
    pub etag: ETag,
    pub checksum: Option<Checksum>,
    pub owner: UserId,
    pub attributes: Attributes,
    pub body: Body,
    /// It was made while its bucket was not versioned. Each key has one such version at most.
    pub null: bool,
}

impl VersionRecord {
    pub fn is_delete_marker(&self) -> bool {
        self.body == Body::DeleteMarker
    }
}

/// Which version of a key is meant.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Which {
    #[default]
    Current,
    Null,
    Id(VersionId),
    /// That one, as long as it is not the current one.
    Noncurrent(VersionId),
}

/// `VersionRecord` as it was before buckets could be versioned: all are null versions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionRecordV2 {
    pub version: VersionId,
    pub modified_ms: UnixMillis,
    pub size: u64,
    pub etag: ETag,
    pub checksum: Option<Checksum>,
    pub owner: UserId,
    pub attributes: Attributes,
    pub body: Body,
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
    pub attributes: AttributesV1,
    pub body: Body,
}

impl From<VersionRecordV1> for VersionRecord {
    fn from(old: VersionRecordV1) -> Self {
        let VersionRecordV1 { version, modified_ms, size, etag, checksum, owner, attributes, body } = old;
        Self { version, modified_ms, size, etag, checksum, owner, attributes: attributes.into(), body, null: true }
    }
}

/// A bucket's configuration, kept by the group that holds the bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketRecord {
    pub id: BucketId,
    pub name: String,
    pub owner: UserId,
    pub region: String,
    pub created_ms: UnixMillis,
    /// Set by a delete that found it empty: every later command on the id answers `UnknownBucket`.
    pub sealed: bool,
}

/// Whether the objects of a bucket keep their versions. Once they did they are never unversioned again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Versioning {
    #[default]
    Unversioned,
    /// Each write makes a version, and a delete makes a delete marker.
    Enabled,
    /// A write replaces the null version; the others stay.
    Suspended,
}

impl Versioning {
    /// From the value of [`Setting::Versioning`]; as S3 names it.
    pub fn named(value: &[u8]) -> Option<Self> {
        match value {
            b"Enabled" => Some(Self::Enabled),
            b"Suspended" => Some(Self::Suspended),
            _ => None,
        }
    }
}

/// What is set of a bucket besides its record. Kept by its position: new ones go to the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[repr(u8)]
pub enum Setting {
    Policy,
    PublicAccessBlock,
    OwnershipControls,
    Acl,
    Tagging,
    Cors,
    /// See [`Versioning`]. The state machine heeds it, and the next one.
    Versioning,
    /// Versions can be locked: it never goes away, and keeps the bucket versioned.
    ObjectLock,
    /// See `lifecycle`.
    Lifecycle,
    Grants,
    /// Of objects of which nothing is said.
    Encryption,
    /// That objects' keys are sealed with, themselves sealed.
    Keys,
    /// Of access logs.
    Logging,
    Website,
    /// See `notification`. The state machine heeds it.
    Notification,
    Inventory,
    Metrics,
    Analytics,
    /// Empty; there while the bucket has a [`Feed`].
    Listened,
    /// There, and empty, where policies see the tags of the bucket.
    Abac,
}

impl Setting {
    pub const ALL: [Self; 20] = [
        Self::Policy,
        Self::PublicAccessBlock,
        Self::OwnershipControls,
        Self::Acl,
        Self::Tagging,
        Self::Cors,
        Self::Versioning,
        Self::ObjectLock,
        Self::Lifecycle,
        Self::Grants,
        Self::Encryption,
        Self::Keys,
        Self::Logging,
        Self::Website,
        Self::Notification,
        Self::Inventory,
        Self::Metrics,
        Self::Analytics,
        Self::Listened,
        Self::Abac,
    ];

    pub(super) fn tag(self) -> u8 {
        self as u8
    }

    pub(super) fn from_tag(tag: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|setting| setting.tag() == tag)
    }
}

/// The longest value of a setting, in bytes. What is in it is the gateway's business.
pub const MAX_SETTING_LEN: usize = 256 << 10;

/// An open multipart upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadRecord {
    pub id: UploadId,
    pub key: String,
    pub owner: UserId,
    pub initiated_ms: UnixMillis,
    pub attributes: Attributes,
    /// What the client asked for at creation, if it did.
    pub checksum: Option<(ChecksumAlgorithm, ChecksumKind)>,
}

/// A part of an open upload. Uploading the same number again replaces it, under a new `id`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartRecord {
    /// 1 to 10,000.
    pub number: u16,
    /// Names this very upload of the part. For a part in chunks it is its manifest.
    pub id: ManifestId,
    pub modified_ms: UnixMillis,
    pub size: u64,
    pub md5: [u8; 16],
    pub checksum: Option<Checksum>,
    pub body: Body,
}

/// What is remembered of a completed upload for a day, so that an identical Complete can be answered again. So is a rename,
/// without a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompletedUpload {
    pub id: UploadId,
    pub key: String,
    pub completed_ms: UnixMillis,
    /// BLAKE3 of the request's list of parts; the gateway's business.
    pub request_digest: [u8; 32],
    pub etag: ETag,
    pub version: VersionId,
    pub size: u64,
    pub checksum: Option<Checksum>,
}

/// One chunk of a body, in the order of the bytes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkEntry {
    pub hash: [u8; 32],
    /// 1 to 8 MiB.
    pub len: u32,
}

/// A chunk where it lies within an object or a part.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkSpan {
    /// Of the chunk's first byte, from the start of the object.
    pub offset: u64,
    pub hash: [u8; 32],
    pub len: u32,
}

/// A user of the cluster. The root user is one of them.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserRecord {
    pub id: UserId,
    pub name: String,
    pub display_name: String,
    pub access_key: String,
    pub secret_key: String,
    /// May do everything, everywhere, and use the admin API.
    pub root: bool,
    pub created_ms: UnixMillis,
}

impl std::fmt::Debug for UserRecord {
    /// Without the secret key.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("UserRecord")
            .field("id", &self.id)
            .field("name", &self.name)
            .field("access_key", &self.access_key)
            .field("root", &self.root)
            .finish_non_exhaustive()
    }
}

/// The longest name of a policy, of a group, or of an access key, in bytes. None is empty.
pub const MAX_IDENTITY_NAME_LEN: usize = 128;
/// The longest secret key of a key that is added, in bytes, as it is kept: sealed, it is longer than it was.
pub const MAX_SECRET_KEY_LEN: usize = 256;
/// The longest text of a policy, in bytes. What is in it is the gateway's business.
pub const MAX_POLICY_LEN: usize = 20 << 10;
/// How much the inline policies of one user, group or role are together, and the policy of a key, in bytes of their texts.
pub const MAX_INLINE_POLICIES_LEN: usize = 10_240;
/// How many policies are attached to one user, group or role.
pub const MAX_ATTACHED_POLICIES: usize = 20;
/// How many groups a user is in: as in IAM.
pub const MAX_GROUPS_OF_USER: usize = 10;
/// How many keys a user has, besides the one in its record.
pub const MAX_KEYS_OF_USER: usize = 50;
/// The longest description of a key, in bytes.
pub const MAX_DESCRIPTION_LEN: usize = 256;
/// The longest description of a role or a policy, in bytes.
pub const MAX_ROLE_DESCRIPTION_LEN: usize = 4_000;
/// How many policies there are; and how many groups.
pub const MAX_POLICIES: u64 = 10_000;
pub const MAX_GROUPS: u64 = 10_000;
/// What all rights, keys, groups, roles and policies take together, in bytes: gateways read all of it at once, with all users.
pub const MAX_IDENTITIES_LEN: u64 = 16 << 20;

/// What the records of users take together, in bytes: some 100,000 users.
pub const MAX_USERS_LEN: u64 = 18 << 20;

/// The same of users and identities together, past which nothing that is there is sealed anew. What is left of
/// [`MAX_TABLE_LEN`] is for disabling: that takes room past every bound, and of each user less than its record.
pub const MAX_SEALED_LEN: u64 = MAX_TABLE_LEN as u64 - MAX_USERS_LEN;
const _: () = assert!(MAX_USERS_LEN + MAX_IDENTITIES_LEN <= MAX_SEALED_LEN);

/// What a user may do and be, besides its record, whose form is frozen. Absent where nothing is set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserRights {
    pub disabled: bool,
    /// The names of those that are attached: sorted, each once.
    pub policies: Vec<String>,
    /// Name and text, by name.
    pub inline: Vec<(String, String)>,
}

/// One more key of a user, besides the one in its record.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessKey {
    pub access_key: String,
    pub secret_key: String,
    pub user: UserId,
    pub description: String,
    pub created_ms: UnixMillis,
    pub disabled: bool,
    /// From then on it opens nothing. It stays until it is removed.
    pub expires_ms: Option<UnixMillis>,
    /// The text of a policy that narrows what the key may do.
    pub policy: Option<String>,
}

impl std::fmt::Debug for AccessKey {
    /// Without the secret key.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AccessKey")
            .field("access_key", &self.access_key)
            .field("user", &self.user)
            .field("disabled", &self.disabled)
            .field("expires_ms", &self.expires_ms)
            .finish_non_exhaustive()
    }
}

/// What is to be another of a key; `None` stays.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyChange {
    pub disabled: Option<bool>,
    /// `Some(None)`: it never ends.
    pub expires_ms: Option<Option<UnixMillis>>,
    /// `Some(None)`: nothing narrows it.
    pub policy: Option<Option<String>>,
    pub description: Option<String>,
}

/// A group of users.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    pub name: String,
    pub created_ms: UnixMillis,
    /// Sorted, each once.
    pub members: Vec<UserId>,
    /// As those of [`UserRights`].
    pub policies: Vec<String>,
    pub inline: Vec<(String, String)>,
    /// None of its policies counts.
    pub disabled: bool,
}

/// A policy that can be attached, as its default version has it. The other versions are in its [`Details`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedPolicy {
    pub name: String,
    pub text: String,
    pub created_ms: UnixMillis,
    pub updated_ms: UnixMillis,
}

/// What others may act as for a time: it has rights, and neither a key nor anything of its own.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Role {
    /// Never another's, be it one that gets the same name.
    pub id: UserId,
    pub name: String,
    pub created_ms: UnixMillis,
    pub description: String,
    /// The text of the policy that says who may act as it.
    pub trust: String,
    /// The longest that somebody may at a time.
    pub max_session_seconds: u32,
    /// As those of [`UserRights`].
    pub policies: Vec<String>,
    pub inline: Vec<(String, String)>,
}

/// What is to be another of a role; `None` stays.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleChange {
    pub description: Option<String>,
    pub trust: Option<String>,
    pub max_session_seconds: Option<u32>,
}

/// Where a bucket stands on its way between the root group and its metadata group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DirectoryState {
    /// Reserved by the root group, not yet known to be created by its group.
    Creating,
    Active,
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
    /// The disks that are known to have had it. Empty after a report of damage: then every copy is in doubt.
    pub known: Vec<DiskId>,
}
