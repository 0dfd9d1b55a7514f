//! Commands that change a Raft group's state, and their outcomes. A command carries its own time, ids and randomness.

mod annotation;
mod body;
mod cost;
mod events;
mod import;
mod level;
mod rejection;
mod root;
mod sharing;

use bytes::Bytes;
use cairn_storage_base::types::{
    BucketId, ClusterLevel, ClusterMap, ClusterMapV1, DiskId, ManifestId, OperationId, UnixMillis, UploadId, UserId,
    VersionId,
};
use serde::{Deserialize, Serialize};

pub use self::annotation::{NewContent, PutAnnotated, SetAnnotation};
pub use self::body::NewBody;
pub use self::cost::{MAX_PROPOSED_DELETES, PREFETCH_TIMEOUT};
pub use self::events::RemoveEvents;
pub use self::import::{CompleteImport, ReplacementKind};
pub use self::rejection::Rejection;
pub use self::root::{AuthorizedEntity, NewEntity, PolicyHolderName, ResealedSecret, RootCommand};
pub use self::sharing::{CopyChunks, SharedChunks, StorePart};
use super::backup::BackupCommand;
use super::garbage::GarbageCommand;
use super::history::{HistoryCommand, HistoryOutcome};
pub use super::label::ReplacedVersion;
use super::lifecycle::LifecycleBookmark;
use super::record::{
    BucketRecord, BucketSetting, Checksum, ChecksumAlgorithm, ChecksumKind, DirectoryEntry, ETag, EventAuthor,
    ObjectAttributes, ObjectAttributesV1, PartRecord, Quota, QuotaShare, QuotaShareChange, Retention, UserRecord,
    VersionLabel, VersionRecord, VersionRecordV1, VersionRecordV2, VersionSelector,
};
use super::replication::ReplicationCommand;

/// The payload of one Raft log entry: the commands that the leader batched while the previous entry was in flight.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandBatch {
    /// The leader's clock when it created the entry. The state machine decides how far to trust that clock.
    pub stamped_ms: UnixMillis,
    pub envelopes: Vec<CommandEnvelope>,
}

/// The maximum number of buckets whose settings authorize one command: its own, and the source of a copy.
pub const MAX_AUTHORIZING_BUCKETS: usize = 2;

/// A command and its operation id. If applied twice, it takes effect once and returns the same result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandEnvelope {
    pub operation: OperationId,
    pub command: Command,
    /// The buckets of this group whose settings authorized the command, with their settings epochs. If an epoch has
    /// changed since, the command fails with `Rejection::SettingsChanged`. At most [`MAX_AUTHORIZING_BUCKETS`].
    pub judged: Vec<(BucketId, u64)>,
    /// The requester, if the bucket has notification rules or listeners. Without it the command emits no events. A
    /// lifecycle also sets it in replicated buckets, where its deletes are treated differently.
    pub author: Option<Box<EventAuthor>>,
}

/// A condition on the current version of an object, evaluated when the command is applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum WriteCondition {
    Always,
    /// `If-None-Match: *`: there is no current version. Otherwise `Rejection::PreconditionFailed`.
    Absent,
    /// `If-Match: *`: there is a current version. Otherwise `Rejection::NoSuchKey`.
    Exists,
    /// `If-Match: "etag"`. A missing key is `Rejection::NoSuchKey`, another ETag `Rejection::PreconditionFailed`.
    ETag(ETag),
    /// `If-None-Match: "etag"`: there is no current version with that ETag. Otherwise `Rejection::PreconditionFailed`.
    NotETag(ETag),
}

impl WriteCondition {
    /// Checks that the write's precondition holds for `current`, the ETag of the current version if there is one.
    ///
    /// # Errors
    /// `Rejection::PreconditionFailed`, or `Rejection::NoSuchKey` if it requires a version and none exists.
    pub fn check(&self, current: Option<&ETag>) -> Result<(), Rejection> {
        match (self, current) {
            (Self::Always, _) | (Self::Absent, None) | (Self::Exists, Some(_)) => Ok(()),
            (Self::Absent, Some(_)) => Err(Rejection::PreconditionFailed),
            (Self::Exists | Self::ETag(_), None) => Err(Rejection::NoSuchKey),
            (Self::ETag(etag), Some(current)) if etag == current => Ok(()),
            (Self::NotETag(etag), current) if Some(etag) != current => Ok(()),
            (Self::ETag(_) | Self::NotETag(_), _) => Err(Rejection::PreconditionFailed),
        }
    }
}

/// A part listed in a `CompleteUpload`: its number, and the id that the gateway saw for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompletedPartRef {
    pub number: u16,
    pub id: ManifestId,
}

/// An object key to delete if its condition holds. `Absent` and `NotETag` are not valid for a delete. A key hidden by a
/// delete marker fails `Exists` and `ETag` with `Rejection::PreconditionFailed`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteTarget {
    pub key: String,
    pub condition: WriteCondition,
    /// Delete only if the current version was modified in this second; milliseconds are ignored.
    pub modified_ms: Option<UnixMillis>,
    /// Delete only if the current version has this size. With this or `modified_ms`, a missing key is
    /// `Rejection::NoSuchKey`.
    pub size: Option<u64>,
}

impl DeleteTarget {
    /// Whether the delete has any precondition.
    pub fn has_precondition(&self) -> bool {
        self.condition != WriteCondition::Always || self.modified_ms.is_some() || self.size.is_some()
    }
}

/// The longest setting value accepted while disks are full, in bytes: the maximum size of a bucket policy. Source: the
/// S3 user guide, "Bucket policies for Amazon S3".
pub const MAX_SETTING_LEN_WHEN_FULL: usize = 20 << 10;

/// A change to a Raft group's state. `Root` and `Iam` are for the root group, and the others for the groups that hold
/// buckets unless noted. Logs encode variants by position, so add new ones at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// A no-op. Committing it shows that the group is available.
    Nothing,
    Root(RootCommand),
    /// Creates the bucket that the root group reserved. Repeating it with the same id returns the same result.
    CreateBucket {
        bucket: BucketRecord,
    },
    /// Closes an empty bucket for deletion, even if it has open uploads. `Rejection::BucketNotEmpty` if it has
    /// versions.
    SealBucket {
        bucket: BucketId,
    },
    /// Removes at most `limit` records of a deleted bucket. Returns `CommandOutcome::Progress`.
    PurgeBucket {
        bucket: BucketId,
        limit: u32,
    },
    /// `PutObject` as release 0.1.0 wrote it to the Raft log.
    PutObjectV1 {
        bucket: BucketId,
        key: String,
        condition: WriteCondition,
        owner: UserId,
        size: u64,
        etag: ETag,
        checksum: Option<Checksum>,
        attributes: ObjectAttributesV1,
        body: NewBody,
    },
    /// `CopyObject` as release 0.1.0 wrote it to the Raft log.
    CopyObjectV1 {
        source_bucket: BucketId,
        source_key: String,
        source_version: VersionId,
        bucket: BucketId,
        key: String,
        condition: WriteCondition,
        owner: UserId,
        attributes: Option<ObjectAttributesV1>,
        inline_id: ManifestId,
        checksum: Option<Checksum>,
    },
    /// `DeleteVersions` for current versions, as release 0.1.0 wrote it to the Raft log. Returns `CommandOutcome::Deleted`.
    DeleteObjects {
        bucket: BucketId,
        targets: Vec<DeleteTarget>,
    },
    /// `CreateUpload` as release 0.1.0 wrote it to the Raft log.
    CreateUploadV1 {
        bucket: BucketId,
        key: String,
        upload: UploadId,
        owner: UserId,
        attributes: ObjectAttributesV1,
        checksum: Option<(ChecksumAlgorithm, ChecksumKind)>,
    },
    PutPart {
        bucket: BucketId,
        key: String,
        upload: UploadId,
        number: u16,
        /// Identifies this upload of the part; for `NewBody::Chunks` it equals the body's id.
        id: ManifestId,
        size: u64,
        md5: [u8; 16],
        checksum: Option<Checksum>,
        /// The part's bytes, in chunks or empty. `NewBody::Inline` is `Rejection::Invalid`.
        body: NewBody,
    },
    /// Assembles the object from the listed parts, in this order. The gateway has checked S3's rules (order, sizes,
    /// ETags); `Rejection::UploadChanged` if a part has changed since.
    CompleteUpload {
        bucket: BucketId,
        key: String,
        upload: UploadId,
        condition: WriteCondition,
        parts: Vec<CompletedPartRef>,
        /// The id for the new manifest, which lists the parts' manifests.
        manifest: ManifestId,
        size: u64,
        etag: ETag,
        checksum: Option<Checksum>,
        request_digest: [u8; 32],
    },
    AbortUpload {
        bucket: BucketId,
        key: String,
        upload: UploadId,
    },
    /// Removes at most `limit` chunk references of manifests that have been unreferenced for `grace_ms`, expires
    /// operation results after ten minutes and completed uploads after a day, and counts the usage of buckets with a
    /// new quota. Returns `CommandOutcome::Progress`.
    CollectGarbage {
        limit: u32,
        grace_ms: u64,
    },
    /// Queues chunks of this group for repair, after a reader or a scrub found them corrupt or missing.
    QueueRepair {
        hashes: Vec<[u8; 32]>,
        known: Vec<DiskId>,
    },
    /// Removes each chunk from the repair queue, unless it was queued after the given state machine time.
    FinishRepair {
        done: Vec<([u8; 32], UnixMillis)>,
    },
    /// Sets how long a chunk stays marked as garbage before deletion (`GcGrace::chunk_grace_ms`). Half of this grace period
    /// limits `oldest_touch_age_ms`. Default: 24 hours.
    SetGrace {
        grace_ms: u64,
    },
    /// Sets the group's time to the leader's clock, however far apart they are. For an operator who has corrected the
    /// clocks. Valid for any group.
    ResetClock,
    /// Sets or removes a bucket setting. Returns `CommandOutcome::Settings`; the bucket's settings epoch increases by one
    /// unless nothing changed. A value longer than [`super::record::MAX_SETTING_LEN`] is `Rejection::Invalid`.
    SetBucketSetting {
        bucket: BucketId,
        setting: BucketSetting,
        value: Option<Bytes>,
    },
    PutObject {
        bucket: BucketId,
        key: String,
        condition: WriteCondition,
        owner: UserId,
        size: u64,
        etag: ETag,
        checksum: Option<Checksum>,
        attributes: ObjectAttributes,
        body: NewBody,
    },
    /// Creates a version that shares the body of an existing one in the same group (an inline body is copied).
    /// `Rejection::SourceChanged` if the source key no longer has `source_version`.
    CopyObject {
        source_bucket: BucketId,
        source_key: String,
        source_version: VersionId,
        bucket: BucketId,
        key: String,
        condition: WriteCondition,
        owner: UserId,
        /// `None` copies the source's attributes, except its labels.
        attributes: Option<ObjectAttributes>,
        /// The new version's labels if `attributes` is `None`.
        labels: Vec<(VersionLabel, Bytes)>,
        /// The id for the copy of the body, if the source's body is inline.
        inline_id: ManifestId,
        /// `None` copies the source's checksum.
        checksum: Option<Checksum>,
    },
    CreateUpload {
        bucket: BucketId,
        key: String,
        upload: UploadId,
        owner: UserId,
        attributes: ObjectAttributes,
        checksum: Option<(ChecksumAlgorithm, ChecksumKind)>,
    },
    /// `CreateBucket` with initial settings. If the bucket exists the settings are ignored, and the sender must check
    /// them.
    CreateBucketWith {
        bucket: BucketRecord,
        settings: Vec<(BucketSetting, Bytes)>,
    },
    /// Sets or removes a label of a version. If the version is gone: `Rejection::SourceChanged`, or
    /// `Rejection::NoSuchKey` if the key has no current version. `Rejection::Invalid` above `MAX_LABELS_LEN`.
    SetLabel {
        bucket: BucketId,
        key: String,
        version: VersionId,
        label: VersionLabel,
        /// The label's value when the change was authorized; `Rejection::SourceChanged` if it differs.
        expected: Option<Bytes>,
        value: Option<Bytes>,
    },
    /// Permanently deletes versions, at most 1,000. In a bucket that is or was versioned, `VersionSelector::Current`
    /// adds a delete marker instead. An unconditional delete of a missing version succeeds. A locked version is
    /// `Rejection::Locked`.
    DeleteVersions {
        bucket: BucketId,
        /// The owner of any new delete markers.
        owner: UserId,
        targets: Vec<(DeleteTarget, VersionSelector)>,
        /// Whether the caller may bypass `LockMode::Governance`.
        bypass: bool,
    },
    /// Changes a version's retention or legal hold. `Rejection::Locked` if the current retention forbids the change;
    /// otherwise like `SetLabel`.
    SetLock {
        bucket: BucketId,
        key: String,
        version: VersionId,
        change: LockChange,
        bypass: bool,
    },
    /// `CreateUpload`, but `Rejection::LimitExceeded` if the bucket has `most` open uploads. 0 means no limit.
    CreateUploadWithin {
        bucket: BucketId,
        key: String,
        upload: UploadId,
        owner: UserId,
        attributes: ObjectAttributes,
        checksum: Option<(ChecksumAlgorithm, ChecksumKind)>,
        most: u32,
    },
    /// `DeleteVersions` for lifecycle expiration, which never bypasses a lock. A target gets
    /// `Rejection::PreconditionFailed` if its version's tags differ from the given `VersionLabel::Tags` value.
    ExpireVersions {
        bucket: BucketId,
        owner: UserId,
        targets: Vec<(DeleteTarget, VersionSelector, Option<Bytes>)>,
    },
    /// Moves an object and all its metadata to another key. The bucket must never have been versioned
    /// (`Rejection::Invalid`). `Rejection::SourceChanged` if the source is not `source_version`, or the destination
    /// does not match `replaces`.
    RenameObject {
        bucket: BucketId,
        source_key: String,
        source_version: VersionId,
        key: String,
        replaces: RenameOverwrite,
        /// An idempotency id and request digest, remembered for a day so that a retry is recognized. They are stored as
        /// a completed upload of the empty object key, which no object has. `Rejection::Exists` if the id is already
        /// recorded.
        remembered: Option<(UploadId, [u8; 32])>,
    },
    /// Sets or removes a bucket's quota. Once the existing contents are counted (see
    /// [`BucketUsage`](super::record::BucketUsage)), a write that grows the bucket beyond a limit is
    /// `Rejection::QuotaExceeded`.
    SetQuota {
        bucket: BucketId,
        quota: Option<Quota>,
    },
    /// Takes a 30-second exclusive lease on delivering a notification target's events; `Rejection::InUse` if another
    /// process holds it. Removes up to 1,000 events numbered below `delivered`.
    ServeEvents {
        target: String,
        /// A random id of the delivering process.
        server: u64,
        delivered: u64,
    },
    /// Appends a part to the current version of a key, up to 10,000 parts (`Rejection::LimitExceeded`). The bucket must
    /// never have been versioned (`Rejection::Invalid`). `Rejection::SourceChanged` if the current version is not
    /// `version`.
    AppendObject {
        bucket: BucketId,
        key: String,
        condition: WriteCondition,
        version: VersionId,
        /// The object's existing body rewritten as chunks, if it was inline, because parts cannot be inline.
        moved: Option<NewBody>,
        /// The number of bytes appended.
        size: u64,
        part_checksum: Option<Checksum>,
        /// The appended bytes, in chunks or empty.
        body: NewBody,
        /// The id for a new manifest, used unless the version already has a parts manifest that no other version
        /// shares.
        manifest: ManifestId,
        /// The ETag of the whole object. `checksum` also covers the whole object.
        etag: ETag,
        checksum: Option<Checksum>,
    },
    /// `CreateUploadWithin` for an upload that counts against `user` while open. `Rejection::TooManyUploads` if the
    /// user has `most_of_user` open uploads in this group; 0 means no limit.
    CreateUploadBy {
        bucket: BucketId,
        key: String,
        upload: UploadId,
        owner: UserId,
        attributes: ObjectAttributes,
        checksum: Option<(ChecksumAlgorithm, ChecksumKind)>,
        most: u32,
        user: UserId,
        most_of_user: u32,
    },
    /// Sets or deletes an annotation. Returns `CommandOutcome::Version` with the annotated version.
    SetAnnotation(Box<SetAnnotation>),
    PutAnnotated(Box<PutAnnotated>),
    /// Changes this group's share of a user's quota. Returns `CommandOutcome::Share`.
    Share {
        user: UserId,
        change: QuotaShareChange,
    },
    /// Records the progress of a bucket's lifecycle scan.
    SetBookmark {
        bucket: BucketId,
        bookmark: LifecycleBookmark,
    },
    /// Starts or renews the lease on the event feeds of at most `MAX_FEEDS` buckets. Skips deleted buckets.
    Listen {
        buckets: Vec<BucketId>,
    },
    /// `Root` with IAM's rules: `Rejection::PreconditionFailed` if the entity has changed since authorization, and
    /// `Rejection::Exists` if a new name differs from an existing one only in case.
    Iam {
        judged: Option<Box<AuthorizedEntity>>,
        command: RootCommand,
    },
    /// Raises the group's cluster level, up to which it accepts commands; see [`Command::required_level`]. Valid for
    /// any group.
    SetLevel {
        level: ClusterLevel,
    },
    Backup(Box<BackupCommand>),
    History(Box<HistoryCommand>),
    Replication(Box<ReplicationCommand>),
    Garbage(GarbageCommand),
    CopyChunks(Box<CopyChunks>),
    StorePart(Box<StorePart>),
    Pending(super::pending::PendingCommand),
    RemoveEvents(Box<RemoveEvents>),
    CompleteImport(Box<CompleteImport>),
}

/// Which object a rename may overwrite at the destination key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RenameOverwrite {
    Anything,
    Nothing,
    Version(VersionId),
}

/// A change to a version's Object Lock state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockChange {
    LegalHold(bool),
    Retention(Option<Retention>),
}

impl Command {
    /// Whether a client sends the command to delete data. Such commands may use a full disk's ballast.
    pub fn is_client_delete(&self) -> bool {
        matches!(
            self,
            Self::DeleteObjects { .. }
                | Self::DeleteVersions { .. }
                | Self::AbortUpload { .. }
                | Self::SealBucket { .. }
        ) || matches!(self, Self::History(command) if command.is_client_delete())
    }

    /// Whether the command consumes space, and so is rejected while disks are full. Deletes, aborts, garbage
    /// collection, repair and cluster changes stay allowed because they free space. The match is exhaustive so that
    /// each new command must choose.
    pub fn consumes_space(&self) -> bool {
        match self {
            Self::CreateBucket { .. }
            | Self::CreateBucketWith { .. }
            | Self::PutObjectV1 { .. }
            | Self::PutObject { .. }
            | Self::CopyObjectV1 { .. }
            | Self::CopyObject { .. }
            | Self::CreateUploadV1 { .. }
            | Self::CreateUpload { .. }
            | Self::CreateUploadWithin { .. }
            | Self::CreateUploadBy { .. }
            | Self::PutPart { .. }
            | Self::RenameObject { .. }
            | Self::AppendObject { .. }
            | Self::PutAnnotated(_)
            | Self::CopyChunks(_)
            | Self::StorePart(_)
            | Self::Listen { .. }
            | Self::CompleteImport(_)
            | Self::CompleteUpload { .. } => true,
            // A deny policy must be settable on a full disk. The space that settings take is bounded by the number of
            // buckets, which cannot grow while disks are full, and such a small command costs the log no more than a
            // delete.
            Self::SetBucketSetting { value, .. } => value.as_ref().is_some_and(|value| value.len() > MAX_SETTING_LEN_WHEN_FULL),
            // Removing a label is always allowed: without an ACL, only the owner has access.
            Self::SetLabel { value, .. } => value.is_some(),
            Self::SetAnnotation(command) => command.content.is_some(),
            Self::Root(command) | Self::Iam { command, .. } => command.consumes_space(),
            Self::Backup(command) => command.consumes_space(),
            Self::History(command) => command.consumes_space(),
            Self::Replication(command) => command.consumes_space(),
            Self::Nothing
            | Self::SealBucket { .. }
            | Self::PurgeBucket { .. }
            | Self::DeleteObjects { .. }
            | Self::DeleteVersions { .. }
            | Self::ExpireVersions { .. }
            // Locking a version must work on a full disk.
            | Self::SetLock { .. }
            | Self::AbortUpload { .. }
            | Self::CollectGarbage { .. }
            | Self::Garbage(_)
            | Self::Pending(_)
            | Self::QueueRepair { .. }
            | Self::FinishRepair { .. }
            | Self::SetGrace { .. }
            | Self::SetQuota { .. }
            | Self::Share { .. }
            | Self::SetBookmark { .. }
            | Self::ResetClock
            | Self::SetLevel { .. }
            | Self::RemoveEvents(_)
            | Self::ServeEvents { .. } => false,
        }
    }
}

/// The result of a command that was applied and took effect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommandOutcome {
    Done,
    /// The bucket that `CreateBucket` created or `SealBucket` deleted.
    Bucket(BucketRecord),
    /// `Version` as release 0.1.0 encoded it in the command results that are stored to serve retries.
    VersionV1(Box<VersionRecordV1>),
    /// The result of `DeleteObjects` for each target, in order; `Ok(true)` where there was something to delete.
    Deleted(Vec<Result<bool, Rejection>>),
    /// The part that `PutPart` stored.
    Part(Box<PartRecord>),
    /// `PurgeBucket`, `CollectGarbage`: how many records were processed, and whether more work is ready.
    Progress {
        taken: u32,
        more: bool,
    },
    /// The directory entry that `ReserveBucket` created.
    Directory(DirectoryEntry),
    /// `Map` as release 0.1.0 encoded it in the command results that are stored to serve retries.
    MapV1(Box<ClusterMapV1>),
    User(Box<UserRecord>),
    /// The cluster map that `FormCluster` or `ReplaceMap` stored.
    Map(Box<ClusterMap>),
    /// `SetBucketSetting`: the bucket's settings epoch (its count of settings changes) after the command.
    Settings(u64),
    /// `Version` as encoded before versioning was supported, in the command results stored to serve retries.
    VersionV2(Box<VersionRecordV2>),
    /// `PutObject`, `CopyObject`, `CompleteUpload`, `RenameObject`, `AppendObject`: the version that became current.
    Version(Box<VersionRecord>),
    /// The result of `DeleteVersions` or `ExpireVersions` for each target, in order.
    Deletions(Vec<Result<DeleteOutcome, Rejection>>),
    /// The creation time of an IAM entity or access key and, for a policy, its version number.
    Created {
        at_ms: UnixMillis,
        version: u32,
    },
    /// `Share`: this group's updated share of the user's quota, or `None` if the user has no quota.
    Share(Option<Box<QuotaShare>>),
    History(Box<HistoryOutcome>),
    /// The key already has this replica or a later version, so its current state is unchanged. Holds the version of this
    /// replica, if it is there.
    AlreadyReplicated(Option<VersionId>),
    /// The current round of early garbage collection.
    Round(u64),
}

/// The result for one target of a `DeleteVersions`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeleteOutcome {
    /// There was nothing to delete.
    Nothing,
    /// A version or delete marker was removed.
    Removed { version: VersionId, null: bool, marker: bool },
    /// A delete marker was added, and is now the latest version.
    Marked { version: VersionId, null: bool },
}
