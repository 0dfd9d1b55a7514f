//! The messages with which `cairn restore --bucket` fills a bucket, and the rule for restoring each bucket setting.
//! Requests encode their fields and variants by position.

use bytes::Bytes;
use cairn_storage_api::meta::command::CompletedPartRef;
use cairn_storage_api::meta::lineage::Lineage;
use cairn_storage_api::meta::query::ObjectPart;
use cairn_storage_api::meta::record::{BucketSetting, ChunkEntry, ObjectAttributes, Quota, VersionRecord};
use cairn_storage_base::types::{BucketId, GroupId, UnixMillis, UploadId, UserId, VersionId};
use serde::{Deserialize, Serialize};

use crate::bucket_settings::setting_name_and_subresource;

/// The longest request, in bytes: enough for all settings of a bucket at their largest.
pub const MAX_RESTORE_REQUEST_LEN: usize = 6 << 20;
/// The most keys in [`BucketRestoreStep::Count`], and the most versions in [`BucketRestoreStep::PutMany`].
pub const MAX_KEYS_PER_STEP: usize = 1_000;

/// Requests a key that only the client and the cluster know. The response is an [`AgreedKey`].
#[derive(Serialize, Deserialize)]
pub struct KeyAgreementRequest {
    /// The client's ephemeral X25519 key.
    pub public_key: Vec<u8>,
}

#[derive(Serialize, Deserialize)]
pub struct AgreedKey {
    /// The gateway's ephemeral X25519 key.
    pub public_key: Vec<u8>,
    /// The agreed key, sealed to the client.
    pub sealed: Vec<u8>,
    /// The agreed key, sealed under the cluster's master key, so that any gateway can serve the next request.
    pub ticket: Vec<u8>,
}

/// The backup's master key, sealed under an agreed key.
#[derive(Serialize, Deserialize)]
pub struct SealedBackupKey {
    pub ticket: Vec<u8>,
    pub sealed: Vec<u8>,
}

/// The owner of a restored bucket.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum RestoreOwner {
    /// The owner in the backup, who must be a user of this cluster unless it was root.
    Original {
        id: UserId,
        name: String,
        is_root: bool,
    },
    Named(String),
}

/// Creates the bucket, or resumes its restore. The response is [`BeginRestoreResponse`].
#[derive(Serialize, Deserialize)]
pub struct BeginRestoreRequest {
    /// Names the backup and its bucket. A restore resumes only from the same source.
    pub source: String,
    /// The bucket's id and metadata group in the backup.
    pub id: BucketId,
    pub group: GroupId,
    pub owner: RestoreOwner,
    pub region: String,
    /// The settings that apply from the start; see [`BucketRestoreStep::Finish`] for the others.
    pub settings: Vec<(BucketSetting, Bytes)>,
    /// Opens `BucketSetting::Keys`, unless one of the cluster's own master keys does.
    pub key: Option<SealedBackupKey>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct BeginRestoreResponse {
    /// Identifies this run. The steps of all earlier runs are refused from now on.
    pub run: u32,
    /// The group in which to store the bucket's chunks.
    pub group: GroupId,
    pub owner: UserId,
    /// Whether an earlier run may have written versions.
    pub is_resumed: bool,
    /// The last [`BucketRestoreStep::Checkpoint`].
    pub after: Option<String>,
}

/// The bytes of a version, a part or an annotation, as they were stored.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum RestoreData {
    Empty,
    Inline(Bytes),
    /// Chunks that were stored in the bucket's group beforehand.
    Chunks(Vec<ChunkEntry>),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum RestoreContent {
    DeleteMarker,
    Whole(RestoreData),
    Parts { upload: UploadId, parts: Vec<CompletedPartRef> },
}

/// A step of a bucket's restore. The response is `null` unless noted.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum BucketRestoreStep {
    /// Returns an [`ExistingVersions`] for each key.
    Count { keys: Vec<String> },
    /// Enables versioning, or suspends it so that null versions can be written.
    SetVersioning { enabled: bool },
    /// Writes the newest version of a key, with everything of `record` but its id and annotations. Returns its
    /// `VersionId`.
    Put { key: String, record: Box<VersionRecord>, content: RestoreContent },
    /// Returns an `UploadId`.
    CreateUpload { key: String, owner: UserId, attributes: Box<ObjectAttributes> },
    /// Returns a `CompletedPartRef`.
    PutPart { key: String, upload: UploadId, part: ObjectPart, data: RestoreData },
    /// Adds an annotation. It may exist already.
    Annotate { key: String, version: VersionId, name: String, record: Box<VersionRecord>, data: RestoreData },
    /// Repeats the end of a `Put` that may have been interrupted.
    SetModified { key: String, version: VersionId, modified_ms: UnixMillis },
    /// Records that all keys up to this one are complete.
    Checkpoint { after: String },
    /// Applies the settings that would have interfered with the restore, and opens the bucket.
    Finish { settings: Vec<(BucketSetting, Bytes)>, quota: Option<Quota> },
    /// Like `SetModified`, with the lineage. Releases before cluster level 5 reject it.
    SetLineage { key: String, version: VersionId, modified_ms: UnixMillis, lineage: Lineage },
    /// Like `Put` for each version. Each key keeps its order. Releases before cluster level 5 reject it.
    PutMany { versions: Vec<RestoreVersion> },
}

/// The fields of [`BucketRestoreStep::Put`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RestoreVersion {
    pub key: String,
    pub record: VersionRecord,
    pub content: RestoreContent,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct RestoreStepRequest {
    pub run: u32,
    pub step: BucketRestoreStep,
}

/// The versions and delete markers that a key has so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExistingVersions {
    pub count: usize,
    pub newest: Option<VersionId>,
    /// How many of `count` are delete markers.
    #[serde(default)]
    pub markers: usize,
    #[serde(default)]
    pub is_newest_marker: bool,
}

/// When a bucket gets a setting from its backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SettingRestorePhase {
    AtBegin,
    /// It would lock or expire versions while they are written.
    AtFinish,
    /// It would send data elsewhere, or describes work in progress.
    Never,
}

impl SettingRestorePhase {
    pub fn for_setting(setting: BucketSetting) -> Self {
        match setting {
            BucketSetting::Policy
            | BucketSetting::PublicAccessBlock
            | BucketSetting::OwnershipControls
            | BucketSetting::Acl
            | BucketSetting::Tagging
            | BucketSetting::Cors
            | BucketSetting::Versioning
            | BucketSetting::Grants
            | BucketSetting::Encryption
            | BucketSetting::Keys
            | BucketSetting::Logging
            | BucketSetting::Website
            | BucketSetting::Metrics
            | BucketSetting::Analytics
            | BucketSetting::StorageRules
            | BucketSetting::Abac => Self::AtBegin,
            BucketSetting::ObjectLock | BucketSetting::Lifecycle | BucketSetting::Inventory => Self::AtFinish,
            BucketSetting::Notification
            | BucketSetting::Listened
            | BucketSetting::Replication
            | BucketSetting::Fork => Self::Never,
        }
    }

    /// Returns the name under which a restore reports that it left `setting` out. Work in progress is not reported.
    pub fn omitted_setting_name(setting: BucketSetting) -> Option<&'static str> {
        let is_reported = Self::for_setting(setting) == Self::Never
            && !matches!(setting, BucketSetting::Listened | BucketSetting::Fork);
        is_reported.then_some(setting_name_and_subresource(setting).name)
    }
}
