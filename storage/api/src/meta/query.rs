//! Read-only queries to a Raft group, and their results. A query sees everything committed before it was issued,
//! because the caller holds a read barrier.

use std::collections::BTreeSet;
use std::time::Duration;

use cairn_storage_base::types::{
    BucketId, ClusterLevel, ClusterMap, ManifestId, SpacePressure, UnixMillis, UploadId, UserId, VersionId,
};
use serde::{Deserialize, Serialize};

use super::backup::{BackupDestinationRecord, BackupStatus, ExportRequest, ExportResponse};
use super::garbage::{GarbageQuery, GarbageState};
use super::history::{HistoryQuery, HistoryResponse};
use super::lifecycle::LifecycleBookmark;
use super::record::{
    AccessKey, BucketEvent, BucketRecord, BucketSetting, BucketUsage, ChunkSpan, CompletedUpload, DirectoryEntry,
    EventQueue, FeedCursor, IamGroup, IamRole, NamedEntityDetails, NamedPolicy, OidcProvider, PartRecord, QuotaShare,
    RepairEntry, UploadRecord, UserRecord, UserRights, VersionRecord, VersionSelector,
};
use super::replication::{ReplicationQuery, ReplicationResponse};
use super::usage::SpaceUsage;

/// The bytes of an object that a query requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ByteSelection {
    /// No bytes, as for HEAD.
    Nothing,
    All,
    /// All bytes from this offset on.
    From(u64),
    /// The bytes from the first to the last offset, inclusive.
    Between(u64, u64),
    /// This many bytes at the end of the object.
    Suffix(u64),
    /// One part, by number. Part 1 of a non-multipart object is the whole object.
    Part(u16),
    /// One part, by number as in `Part`, but without its bytes, as for HEAD.
    PartHead(u16),
}

/// Where a listing resumes: after a key, or after all keys with a common prefix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ListFrom {
    Start,
    /// Strictly after this key.
    AfterKey(String),
    /// After every key that starts with this prefix.
    AfterPrefix(String),
}

/// A read of a Raft group's state. Each variant names the `QueryResponse` that it returns. A query is for the groups that hold
/// buckets unless noted; `Statistics` is for any group. No result has more than 10,000 entries, regardless of the
/// limit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Query {
    /// `QueryResponse::Map`: the cluster map. Root group.
    Map,
    /// `QueryResponse::User`: the user whose primary access key this is. Root group.
    UserByAccessKey {
        access_key: String,
    },
    UserById {
        id: UserId,
    },
    /// `QueryResponse::Users`: all users, sorted by name. Root group.
    Users,
    /// `QueryResponse::Directory`: the directory entry of the bucket with this name. Root group.
    Directory {
        name: String,
    },
    /// `QueryResponse::DirectoryList`: the active buckets of `owner` (all, if `None`), sorted by name. Root group.
    DirectoryList {
        owner: Option<UserId>,
        prefix: String,
        after: Option<String>,
        limit: u32,
    },
    /// `QueryResponse::DirectoryList`: the buckets whose names are reserved but that are not active yet. Root group.
    DirectoryUnfinished,

    /// `QueryResponse::Bucket`: a bucket's record and settings epoch (its count of settings changes).
    Bucket {
        bucket: BucketId,
    },
    /// `QueryResponse::Object`: a version's record, and the inline body or the first `limit` chunks of the requested range.
    Object {
        bucket: BucketId,
        key: String,
        which: VersionSelector,
        wanted: ByteSelection,
        limit: u32,
    },
    /// `QueryResponse::Chunks`: the chunks of a manifest that overlap the bytes from `offset` on.
    Chunks {
        manifest: ManifestId,
        offset: u64,
        limit: u32,
    },
    /// `QueryResponse::ObjectParts`: the parts of a multipart object with numbers above `after`.
    ObjectParts {
        bucket: BucketId,
        key: String,
        which: VersionSelector,
        after: u16,
        limit: u32,
    },
    /// `QueryResponse::List`: current objects, in byte order of their keys. `limit` counts keys and common prefixes together.
    List {
        bucket: BucketId,
        prefix: String,
        delimiter: Option<String>,
        from: ListFrom,
        limit: u32,
    },
    /// `QueryResponse::Upload`: the state of a multipart upload.
    Upload {
        bucket: BucketId,
        key: String,
        upload: UploadId,
    },
    /// `QueryResponse::Parts`: at most `limit` parts of an open upload, with numbers above `after`.
    Parts {
        bucket: BucketId,
        key: String,
        upload: UploadId,
        after: u16,
        limit: u32,
    },
    /// `QueryResponse::Uploads`: open uploads, sorted by object key, then by time of initiation and upload id. Of the
    /// attributes, the records have only the initiator and the storage class.
    Uploads {
        bucket: BucketId,
        prefix: String,
        delimiter: Option<String>,
        from: ListFrom,
        /// With `ListFrom::AfterKey(key)`: resume within `key` after this upload, or at the key's first upload if this
        /// one is no longer open.
        after_upload: Option<UploadId>,
        limit: u32,
    },
    /// `QueryResponse::Referenced`: for each of these chunks of this Raft group, whether a manifest refers to it.
    Referenced {
        hashes: Vec<[u8; 32]>,
    },
    /// `QueryResponse::References`: the distinct chunks that manifests reference, in hash order, starting after `after`.
    References {
        after: Option<[u8; 32]>,
        limit: u32,
    },
    /// `QueryResponse::Repairs`: the chunks that are queued for repair, oldest first.
    Repairs {
        limit: u32,
    },
    /// `QueryResponse::SealedBuckets`: deleted buckets that still have records to purge.
    SealedBuckets,
    /// `QueryResponse::Statistics`: the Raft group's counters.
    Statistics,
    /// `QueryResponse::Referrers`: the manifests that refer to any of these chunks of this group, each once.
    Referrers {
        hashes: Vec<[u8; 32]>,
        limit: u32,
    },
    /// `QueryResponse::Clock`: the Raft group's time and garbage collection grace period. Any group.
    Clock,
    /// `QueryResponse::Collectable`: like `Referenced`, for a disk that is deciding which chunks to collect.
    Collectable {
        hashes: Vec<[u8; 32]>,
    },
    /// `QueryResponse::BucketSettings`: all settings of a bucket.
    BucketSettings {
        bucket: BucketId,
    },
    /// `QueryResponse::UserTable`: all users and their permissions, unless the user table's epoch still equals `known`.
    /// `u64::MAX` never matches. `QueryResponse::TooLarge` above [`MAX_USER_TABLE_LEN`]. Root group.
    UserTable {
        known: u64,
    },
    /// `QueryResponse::Versions`: versions and delete markers, in byte order of their keys and newest first within a key.
    Versions {
        bucket: BucketId,
        prefix: String,
        delimiter: Option<String>,
        from: ListFrom,
        /// With `ListFrom::AfterKey(key)`: resume within `key`, after this version.
        after: Option<VersionSelector>,
        limit: u32,
    },
    /// `QueryResponse::Buckets`: the buckets that have this setting, including deleted ones that are not yet purged.
    BucketsWith {
        setting: BucketSetting,
    },
    /// `QueryResponse::Usage`: the bytes and objects in a bucket that has a quota.
    Usage {
        bucket: BucketId,
    },
    /// `QueryResponse::EventQueues`: the event queue of each notification target, sorted by target name.
    EventQueues,
    /// `QueryResponse::Events`: the oldest events queued for a notification target.
    Events {
        target: String,
        limit: u32,
    },
    /// `QueryResponse::Annotations`: a version's annotations, in byte order of their names.
    Annotations {
        bucket: BucketId,
        key: String,
        which: VersionSelector,
        prefix: String,
        /// Start strictly after this name. Names are never empty, so an empty string starts at the beginning.
        after: String,
        limit: u32,
        /// Also return the content or its location. Limits the result to one annotation.
        with_bytes: bool,
    },
    /// `QueryResponse::OfUser`: a user's quota share and open upload count in this metadata group.
    OfUser {
        user: UserId,
    },
    /// `QueryResponse::Bookmark`: the progress of a bucket's lifecycle scan.
    Bookmark {
        bucket: BucketId,
    },
    /// `QueryResponse::Feeds`: the events after these cursors, of at most `MAX_FEEDS` buckets. A cursor of `None` starts at
    /// the feed's end.
    Feeds {
        cursors: Vec<(BucketId, Option<FeedCursor>)>,
        /// The maximum number of events across all feeds.
        limit: u32,
    },
    /// `QueryResponse::UserTable` without the table. While the epoch equals `known`, the leader delays the response by up to a
    /// second. Unlike other queries it is not linearizable: it only signals when to fetch the table. Root group.
    UserEpoch {
        known: u64,
    },
    /// `QueryResponse::Pressure`: the settings and state of disk space pressure (whether a disk is nearly full). Root group.
    Pressure,
    /// Looks up a version as `Object` does, and requests a lease for caching the result. Returns `QueryResponse::LeasedObject`
    /// if the leader grants one, else `QueryResponse::Object`. The state machine never sees this query.
    LeasedObject(ObjectQuery),
    /// `QueryResponse::Level`: the cluster level that the group has committed. Any group. Send it only to a node that already
    /// requires a level above 1.
    Level,
    /// `QueryResponse::Referenced`: like `Referenced`, but ignores the manifests of deleted objects. Needs cluster level 2.
    Needed {
        hashes: Vec<[u8; 32]>,
    },
    /// `QueryResponse::DueGarbage`: the chunks whose references a `Command::CollectGarbage` with this `grace_ms` and `limit`
    /// would remove at `now_ms`. Needs cluster level 3.
    DueGarbage {
        now_ms: UnixMillis,
        grace_ms: u64,
        limit: u32,
    },
    /// Needs cluster level 4, as does `Replication`.
    History(Box<HistoryQuery>),
    Replication(Box<ReplicationQuery>),
    /// The group's backup holds and the last completed backup. Any group; needs cluster level 4.
    Backup,
    /// A step of a backup's export, served by the Raft layer. Any group; needs cluster level 4.
    Export(Box<ExportRequest>),
    /// The repositories of the cluster's backups, least recently used first. Root group; needs cluster level 5.
    BackupDestinations,
    /// Needs cluster level 6.
    Garbage(GarbageQuery),
    /// The size of each kind of data in the group. Needs cluster level 6.
    SpaceUsage,
    /// `QueryResponse::Shareable`: the chunks that a copy of these bytes can share, if any. Needs cluster level 6.
    Shareable {
        manifest: ManifestId,
        range: std::ops::Range<u64>,
    },
    /// Root group; needs cluster level 6.
    UnfinishedRestore,
    /// The number of [pending writes](super::pending); needs cluster level 6.
    PendingWrites,
    /// `QueryResponse::Repairs`: the chunks of pending writes, with a `queued_ms` of 0. Needs cluster level 6.
    PendingChunks {
        limit: u32,
    },
    /// Those of the chunks that a restore has yet to store; `None` if the group has no such list. Needs cluster level 7.
    AwaitedChunks {
        hashes: Vec<[u8; 32]>,
    },
    /// The group's size and request rate, served by the Raft layer. Any group; needs cluster level 7.
    Load,
}

/// The fields of `Query::Object`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ObjectQuery {
    pub bucket: BucketId,
    pub key: String,
    pub which: VersionSelector,
    pub wanted: ByteSelection,
    pub limit: u32,
}

impl From<ObjectQuery> for Query {
    fn from(ObjectQuery { bucket, key, which, wanted, limit }: ObjectQuery) -> Self {
        Self::Object { bucket, key, which, wanted, limit }
    }
}

impl Query {
    /// Whether the query reads only a few database keys.
    #[inline]
    pub fn is_point_lookup(&self) -> bool {
        matches!(
            self,
            Self::Map
                | Self::Pressure
                | Self::UserByAccessKey { .. }
                | Self::UserById { .. }
                | Self::UserEpoch { .. }
                | Self::Directory { .. }
                | Self::Bucket { .. }
                | Self::Object { .. }
                | Self::Upload { .. }
                | Self::Statistics
                | Self::PendingWrites
                | Self::Clock
                | Self::Level
                | Self::BucketSettings { .. }
                | Self::Usage { .. }
                | Self::OfUser { .. }
        )
    }
}

/// The result of a query.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueryResponse {
    Map(Option<Box<ClusterMap>>),
    User(Option<Box<UserRecord>>),
    Users(Vec<UserRecord>),
    Directory(Option<DirectoryEntry>),
    DirectoryList {
        entries: Vec<DirectoryEntry>,
        more: bool,
    },
    /// The bucket and its settings epoch (its count of settings changes); `None` if the bucket is unknown or deleted.
    Bucket(Option<(BucketRecord, u64)>),
    Object {
        /// The bucket's settings epoch (its count of settings changes); `None` if the bucket is unknown or deleted. The
        /// `settings` field of the other variants means the same.
        settings: Option<u64>,
        object: Option<Box<LocatedObject>>,
        /// If there is no object: the delete marker that hides it, or that was requested.
        marker: Option<DeleteMarker>,
    },
    Chunks(Vec<ChunkSpan>),
    ObjectParts {
        settings: Option<u64>,
        record: Option<Box<VersionRecord>>,
        parts: Vec<ObjectPart>,
        more: bool,
        total: u16,
    },
    List {
        settings: Option<u64>,
        entries: Vec<ListEntry>,
        more: bool,
    },
    Upload {
        settings: Option<u64>,
        upload: UploadState,
    },
    Parts {
        settings: Option<u64>,
        upload: UploadState,
        parts: Vec<PartRecord>,
        more: bool,
    },
    Uploads {
        settings: Option<u64>,
        entries: Vec<UploadEntry>,
        more: bool,
    },
    Referenced(Vec<bool>),
    References(Vec<[u8; 32]>),
    Repairs(Vec<RepairEntry>),
    SealedBuckets(Vec<BucketId>),
    Statistics(GroupStatistics),
    /// The query is not valid for this kind of group, or exceeds a limit.
    Invalid,
    Referrers(BTreeSet<ManifestId>),
    Clock {
        /// The time that the group uses to evaluate retention periods and lifecycle expiration.
        time_ms: UnixMillis,
        /// The most recently set garbage collection grace period.
        grace_ms: u64,
    },
    Collectable {
        referenced: Vec<bool>,
        /// How long a chunk must stay marked as garbage: the group's grace period at the time of the query. Until it
        /// changes, the group rejects commits whose chunks were last touched more than half that period ago. `u64::MAX`
        /// while the group's time lags behind its log.
        grace_ms: u64,
    },
    BucketSettings {
        /// The settings epoch: the number of changes to the bucket's settings so far. It never decreases.
        settings: Option<u64>,
        /// The settings that have a value, each once, in the order of [`BucketSetting`].
        values: Vec<(BucketSetting, bytes::Bytes)>,
    },
    UserTable {
        /// Changes whenever the table does. Compare it only for equality.
        epoch: u64,
        /// `None` if the epoch equals the query's `known`.
        table: Option<Box<UserTable>>,
    },
    /// The result would exceed the size that clients accept.
    TooLarge,
    Versions {
        settings: Option<u64>,
        entries: Vec<VersionEntry>,
        more: bool,
    },
    Buckets(Vec<BucketId>),
    Usage(Option<BucketUsage>),
    EventQueues(Vec<(String, EventQueue)>),
    Events {
        queue: EventQueue,
        /// The oldest queued events. The first has the number `queue.first`.
        events: Vec<BucketEvent>,
    },
    Annotations {
        settings: Option<u64>,
        /// The annotated version.
        record: Option<Box<VersionRecord>>,
        /// The delete marker that was found instead of a version, as in `Object`.
        marker: Option<DeleteMarker>,
        entries: Vec<(String, LocatedObject)>,
        more: bool,
    },
    OfUser {
        share: Option<Box<QuotaShare>>,
        open_uploads: u64,
    },
    Bookmark(Option<LifecycleBookmark>),
    /// For each cursor, the next cursor and the events in between; `None` if the feed or some of those events are gone.
    Feeds(Vec<Option<(FeedCursor, Vec<BucketEvent>)>>),
    Pressure(SpacePressure),
    /// An `Object` result that stays valid for `lease`, measured from before the query was sent.
    LeasedObject {
        settings: u64,
        object: Option<Box<LocatedObject>>,
        marker: Option<DeleteMarker>,
        lease: Duration,
    },
    /// The highest cluster level that the group has committed.
    Level(ClusterLevel),
    DueGarbage {
        /// May repeat a chunk, and may include chunks that keep a reference.
        hashes: Vec<[u8; 32]>,
        /// A command with this limit removes no reference to any other chunk. At most the query's limit.
        limit: u32,
    },
    History(Box<HistoryResponse>),
    Replication(Box<ReplicationResponse>),
    Backup(Box<BackupStatus>),
    Export(ExportResponse),
    BackupDestinations(Vec<BackupDestinationRecord>),
    Garbage(Box<GarbageState>),
    SpaceUsage(Box<SpaceUsage>),
    Shareable(Option<Box<super::record::ShareableChunks>>),
    UnfinishedRestore(Option<super::backup::UnfinishedRestore>),
    PendingWrites(u64),
    AwaitedChunks(Option<Vec<[u8; 32]>>),
    Load(super::load::GroupLoad),
}

/// A version that marks its key as deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteMarker {
    pub version: VersionId,
    pub modified_ms: UnixMillis,
    pub null: bool,
}

/// The maximum size of a [`UserTable`], in bytes. Additions stop well below it: see `record::MAX_RESEALED_TABLE_LEN`.
pub const MAX_USER_TABLE_LEN: usize = 63 << 20;

/// All users, and everything that determines their permissions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserTable {
    /// All users, sorted by name.
    pub users: Vec<UserRecord>,
    /// The users' status and policies, sorted by user id. Omits users with default rights.
    pub rights: Vec<(UserId, UserRights)>,
    /// Additional access keys (those not in a user's record), sorted by access key.
    pub keys: Vec<AccessKey>,
    /// The IAM groups, sorted by name.
    pub groups: Vec<IamGroup>,
    /// The managed policies, sorted by name.
    pub policies: Vec<NamedPolicy>,
    /// The roles, sorted by name.
    pub roles: Vec<IamRole>,
    /// The entities' paths, tags and policy versions, sorted by kind and name. Omits entities with default details.
    pub details: Vec<NamedEntityDetails>,
    /// The OpenID Connect providers, sorted by name.
    pub providers: Vec<OidcProvider>,
}

/// A version of an object and the location of the requested bytes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocatedObject {
    pub record: VersionRecord,
    pub bytes: LocatedBytes,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LocatedBytes {
    /// No bytes were requested.
    Nothing,
    /// The range starts at or after the end, is backwards, or there is no such part.
    Unsatisfiable,
    /// The whole inline body, of which `first..=last` was requested (`first > last` for an empty object). `part` is set
    /// if a part of a multipart object was requested.
    Inline { bytes: bytes::Bytes, first: u64, last: u64, part: Option<SelectedPart> },
    /// The chunks that overlap `first..=last`, in order, up to the limit. `Query::Chunks` returns the rest.
    /// Empty, with `first > last`, for an empty part or object; empty for `ByteSelection::PartHead`.
    Chunks { spans: Vec<ChunkSpan>, first: u64, last: u64, part: Option<SelectedPart> },
}

/// Describes the requested part of a multipart object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SelectedPart {
    pub number: u16,
    /// How many parts the object has.
    pub count: u16,
    pub checksum: Option<super::record::Checksum>,
}

/// A part of a completed object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectPart {
    pub number: u16,
    pub size: u64,
    pub checksum: Option<super::record::Checksum>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "nearly all entries of a list are keys")]
pub enum ListEntry {
    /// An object key and a reduced record, whose only attribute is the storage class label, and whose checksum value is
    /// empty.
    Key(String, VersionRecord),
    CommonPrefix(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum VersionEntry {
    Version {
        key: String,
        /// The version's record, reduced as in [`ListEntry::Key`]. A delete marker has `StoredBody::DeleteMarker`.
        record: Box<VersionRecord>,
        is_latest: bool,
    },
    CommonPrefix(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "nearly all entries of a list are uploads")]
pub enum UploadEntry {
    Upload(UploadRecord),
    CommonPrefix(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum UploadState {
    Unknown,
    Open(Box<UploadRecord>),
    /// The upload was completed less than a day ago.
    Completed(Box<CompletedUpload>),
}

/// Counters for metrics. They are updated as commands are applied, and never recomputed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupStatistics {
    pub buckets: u64,
    pub objects: u64,
    pub object_bytes: u64,
    pub open_uploads: u64,
    /// All stored manifests, including those that await garbage collection.
    pub manifests: u64,
    /// Manifests that no version, part or other manifest references, and that await garbage collection.
    pub garbage_manifests: u64,
    pub queued_repairs: u64,
}
