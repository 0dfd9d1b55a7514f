//! The encoding of stored values: one version byte, then postcard. The crate root encodes the keys.
//!
//! A `record` struct that is stored in the form in which it is sent between nodes must not change either: a test pins
//! the bytes of each. To change one, keep the old struct here under the format version it was written with.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub mod backup;
mod fields;
pub mod garbage;
mod group;
mod group_state;
pub mod history;
pub mod pending;
pub mod replication;
pub mod undelete;
mod version;

use cairn_storage_api::meta::command::{CommandOutcome, Rejection};
use cairn_storage_api::meta::lifecycle::LifecycleBookmark;
use cairn_storage_api::meta::record::{
    AccessKey, BucketEvent, BucketRecord, BucketUsage, Checksum, ChecksumAlgorithm, ChecksumKind, ChunkEntry,
    CompletedUpload, DirectoryEntry, EventFeed, EventQueue, IamRole, NamedEntityDetails, NamedPolicy,
    ObjectAttributesV1, OidcProvider, PartDigests, PartRecord, QuotaShare, StoredBody, UploadRecord, UserRecord,
    UserRights, Versioning,
};
use cairn_storage_base::types::{
    ClusterLevel, ClusterMap, ClusterMapV1, DiskId, ManifestId, SpacePressure, UnixMillis, UploadId, UserId, VersionId,
};

pub use self::group_state::{GroupState, MAX_CLOCK_SKEW_MS};
pub use self::version::{TrimmedVersion, VersionHead};
use crate::PagePosition;
use crate::error::MetaError;

/// A value that has an encoded form.
pub trait StoredValue: Sized {
    /// The type's name in corruption errors.
    const TYPE_NAME: &'static str;
    /// The format version that this release writes.
    const VERSION: u8 = 1;

    /// The format version of this value, for a type whose newer format needs a cluster level.
    fn format_version(&self) -> u8 {
        Self::VERSION
    }

    /// Appends the encoded form, without the version byte.
    fn write(&self, out: Vec<u8>) -> postcard::Result<Vec<u8>>;

    /// Decodes a value written in format `version`. Returns `None` if the bytes are not valid for it.
    fn read(version: u8, bytes: &[u8]) -> Option<Self>;
}

/// Encodes a value for the database: its format version, then its bytes.
pub fn encode<T: StoredValue>(value: &T) -> Result<Vec<u8>, MetaError> {
    encode_into(value, Vec::with_capacity(128))
}

/// Encodes a value for the database, as [`encode`] does, reusing the allocation of `out` and discarding its contents.
pub fn encode_into<T: StoredValue>(value: &T, mut out: Vec<u8>) -> Result<Vec<u8>, MetaError> {
    out.clear();
    out.push(value.format_version());
    // Fails only for types that postcard cannot encode, and no stored type is one of them.
    value.write(out).map_err(|_| MetaError::corrupt(T::TYPE_NAME, &[]))
}

/// The inverse of [`encode`]; `key` is for the error only.
pub fn decode<T: StoredValue>(bytes: &[u8], key: &[u8]) -> Result<T, MetaError> {
    bytes
        .split_first()
        .and_then(|(version, rest)| T::read(*version, rest))
        .ok_or_else(|| MetaError::corrupt(T::TYPE_NAME, key))
}

pub fn decode_exact<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let (value, rest) = postcard::take_from_bytes(bytes).ok()?;
    rest.is_empty().then_some(value)
}

/// Implements `StoredValue` for types whose only version is their derived serde encoding.
macro_rules! stored {
    ($($type:ty, $what:literal;)*) => {$(
        impl $crate::stored::StoredValue for $type {
            const TYPE_NAME: &'static str = $what;

            fn write(&self, out: Vec<u8>) -> postcard::Result<Vec<u8>> {
                postcard::to_extend(self, out)
            }

            fn read(version: u8, bytes: &[u8]) -> Option<Self> {
                (version == 1).then(|| $crate::stored::decode_exact(bytes)).flatten()
            }
        }
    )*};
}

pub(crate) use stored;

stored! {
    GenerationPointer, "generation pointer";
    AppliedMarker, "applied marker";
    ChunkPage, "page of chunks";
    PartPage, "page of parts";
    StoredResult, "operation result";
    UploadHandle, "upload handle";
    UploadCount, "upload count";
    PartRecord, "part";
    CompletedUpload, "completed upload";
    KeySuffix, "key";
    PresenceFlag, "flag";
    StoredRepair, "repair";
    SpacePressure, "pressure";
    ClusterLevel, "level";
    UserRecord, "user";
    UserId, "user id";
    DirectoryEntry, "directory entry";
    UserEpoch, "user table epoch";
    UserRights, "rights";
    AccessKey, "access key";
    NamedPolicy, "policy";
    PolicyAttachment, "attachment";
    IdentityTotals, "identity totals";
    VersionId, "null version";
    IamRole, "role";
    NamedEntityDetails, "details";
    OidcProvider, "identity provider";
    BucketUsage, "usage";
    LedgerEntry, "quota ledger entry";
    LifecycleBookmark, "bookmark";
    QuotaShare, "quota share";
    BucketEvent, "event";
    EventQueue, "event queue";
    EventFeed, "feed";
}

impl StoredValue for ClusterMap {
    const TYPE_NAME: &'static str = "cluster map";
    const VERSION: u8 = 2;

    fn write(&self, out: Vec<u8>) -> postcard::Result<Vec<u8>> {
        postcard::to_extend(self, out)
    }

    fn read(version: u8, bytes: &[u8]) -> Option<Self> {
        match version {
            1 => decode_exact::<ClusterMapV1>(bytes).map(Self::from),
            2 => decode_exact(bytes),
            _ => None,
        }
    }
}

/// Names a Raft group's active generation of keys, and the schema version of its keys and values.
#[derive(Debug, Serialize, Deserialize)]
pub struct GenerationPointer {
    pub schema: u32,
    pub generation: u32,
}

/// The marker with which the caller of an apply or install records its log position. Opaque to this crate.
#[derive(Debug, Serialize, Deserialize)]
pub struct AppliedMarker(pub bytes::Bytes);

/// A bucket or its permanent tombstone. Ids are never reused, and a delayed create must not revive the bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoredBucket {
    Present {
        record: BucketRecord,
        /// The settings epoch: the number of changes to the bucket's settings.
        epoch: u64,
        /// A parsed copy of `BucketSetting::Versioning`.
        versioning: Versioning,
    },
    Purged,
}

/// Format version 2 of [`StoredBucket`], from before versioning.
#[derive(Debug, Serialize, Deserialize)]
enum StoredBucketV2 {
    Present { record: BucketRecord, epoch: u64 },
    Purged,
}

/// Format version 1 of [`StoredBucket`], from before settings. Release 0.1.0, among others, wrote it.
#[derive(Debug, Serialize, Deserialize)]
enum StoredBucketV1 {
    Present(BucketRecord),
    Purged,
}

impl StoredValue for StoredBucket {
    const TYPE_NAME: &'static str = "bucket";
    const VERSION: u8 = 3;

    fn write(&self, out: Vec<u8>) -> postcard::Result<Vec<u8>> {
        postcard::to_extend(self, out)
    }

    fn read(version: u8, bytes: &[u8]) -> Option<Self> {
        match version {
            1 => decode_exact(bytes).map(|old| match old {
                StoredBucketV1::Present(record) => {
                    Self::Present { record, epoch: 0, versioning: Versioning::default() }
                }
                StoredBucketV1::Purged => Self::Purged,
            }),
            2 => decode_exact(bytes).map(|old| match old {
                StoredBucketV2::Present { record, epoch } => {
                    Self::Present { record, epoch, versioning: Versioning::default() }
                }
                StoredBucketV2::Purged => Self::Purged,
            }),
            3 => decode_exact(bytes),
            _ => None,
        }
    }
}

/// The empty value of a key whose presence is the only information.
#[derive(Debug, Serialize, Deserialize)]
pub struct PresenceFlag;

/// A value that refers to another database key of the same generation, without the group and generation prefix.
#[derive(Debug, Serialize, Deserialize)]
pub struct KeySuffix(pub bytes::Bytes);

/// When an upload was initiated.
#[derive(Debug, Serialize, Deserialize)]
pub struct UploadHandle {
    pub initiated_ms: UnixMillis,
}

/// How many uploads of a bucket, or of a user, are open.
#[derive(Debug, Serialize, Deserialize)]
pub struct UploadCount(pub u64);

/// A reference count in a bucket's quota ledger; see `apply/ledger.rs`.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct LedgerEntry {
    pub holders: u64,
    /// The only manifest that begins with this part, if its other parts have no entries.
    pub whole: Option<ManifestId>,
}

/// The header of a manifest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestHeader {
    /// The reference count from versions, parts and other manifests. At zero the manifest is in the garbage queue.
    pub holders: u64,
    /// The size of the body that the manifest describes, in bytes.
    pub size: u64,
    pub kind: ManifestKind,
    /// Set by `Command::StorePart`. Only such a header has format version 2, which needs cluster level 6.
    #[serde(skip)]
    pub digests: Option<PartDigests>,
}

impl ManifestHeader {
    /// Returns the header of a manifest with one holder.
    pub fn new(size: u64, kind: ManifestKind) -> Self {
        Self { holders: 1, size, kind, digests: None }
    }
}

impl StoredValue for ManifestHeader {
    const TYPE_NAME: &'static str = "manifest";

    fn format_version(&self) -> u8 {
        if self.digests.is_some() { 2 } else { 1 }
    }

    fn write(&self, out: Vec<u8>) -> postcard::Result<Vec<u8>> {
        match &self.digests {
            None => postcard::to_extend(self, out),
            Some(digests) => postcard::to_extend(&(self, digests), out),
        }
    }

    fn read(version: u8, bytes: &[u8]) -> Option<Self> {
        match version {
            1 => decode_exact(bytes),
            2 => decode_exact(bytes).map(|(header, digests): (Self, _)| Self { digests: Some(digests), ..header }),
            _ => None,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ManifestKind {
    /// The manifest lists chunks, in [`ChunkPage`]s.
    Chunks,
    /// The manifest lists parts, in [`PartPage`]s. `index` has the number of the first part of each page.
    Parts { count: u16, index: Vec<(u16, PagePosition)> },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkPage(pub Vec<ChunkEntry>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartPage(pub Vec<PartEntry>);

/// One part in a parts manifest, which holds a reference to the part's own manifest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartEntry {
    pub number: u16,
    pub size: u64,
    pub body: StoredBody,
    pub checksum: Option<Checksum>,
}

/// The stored result of an operation, returned again on a retry.
#[derive(Debug, Serialize, Deserialize)]
pub struct StoredResult(pub Result<CommandOutcome, Rejection>);

/// A chunk in the repair queue.
#[derive(Debug, Serialize, Deserialize)]
pub struct StoredRepair {
    pub queued_ms: UnixMillis,
    pub known: Vec<DiskId>,
}

/// An inline body, stored as raw bytes.
#[derive(Debug)]
pub struct InlineBody(pub bytes::Bytes);

impl StoredValue for InlineBody {
    const TYPE_NAME: &'static str = "inline body";

    fn write(&self, mut out: Vec<u8>) -> postcard::Result<Vec<u8>> {
        out.extend_from_slice(&self.0);
        Ok(out)
    }

    fn read(version: u8, bytes: &[u8]) -> Option<Self> {
        (version == 1).then(|| Self(bytes::Bytes::copy_from_slice(bytes)))
    }
}

/// The value of a bucket setting, stored as raw bytes.
#[derive(Debug, PartialEq, Eq)]
pub struct StoredSetting(pub bytes::Bytes);

impl StoredValue for StoredSetting {
    const TYPE_NAME: &'static str = "setting";

    fn write(&self, mut out: Vec<u8>) -> postcard::Result<Vec<u8>> {
        out.extend_from_slice(&self.0);
        Ok(out)
    }

    fn read(version: u8, bytes: &[u8]) -> Option<Self> {
        (version == 1).then(|| Self(bytes::Bytes::copy_from_slice(bytes)))
    }
}

/// Identifies the current state of the user table among all its earlier states; see `apply/root.rs`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct UserEpoch(pub u64);

/// Records that a policy is attached to a user, IAM group or role.
#[derive(Debug, Serialize, Deserialize)]
pub struct PolicyAttachment {
    /// The policy is built into the gateway, and not stored.
    pub builtin: bool,
}

/// Running totals of IAM data, used to enforce its limits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdentityTotals {
    /// The size of all rights, access keys, IAM groups, roles and policies: their values, plus their database keys
    /// without the prefix.
    pub bytes: u64,
    pub policies: u64,
    pub groups: u64,
    /// The size of all user records; `None` until first counted, when the next user is added.
    pub users: Option<u64>,
}

/// Format version 1 of [`UploadRecord`], from before labels: the same fields in order.
type UploadRecordV1 =
    (UploadId, String, UserId, UnixMillis, ObjectAttributesV1, Option<(ChecksumAlgorithm, ChecksumKind)>);

impl StoredValue for UploadRecord {
    const TYPE_NAME: &'static str = "upload";
    const VERSION: u8 = 2;

    fn write(&self, out: Vec<u8>) -> postcard::Result<Vec<u8>> {
        postcard::to_extend(self, out)
    }

    fn read(version: u8, bytes: &[u8]) -> Option<Self> {
        match version {
            1 => decode_exact(bytes).map(|(id, key, owner, initiated_ms, attributes, checksum): UploadRecordV1| Self {
                id,
                key,
                owner,
                initiated_ms,
                attributes: attributes.into(),
                checksum,
            }),
            2 => decode_exact(bytes),
            _ => None,
        }
    }
}

#[cfg(test)]
#[path = "stored_test.rs"]
mod tests;
