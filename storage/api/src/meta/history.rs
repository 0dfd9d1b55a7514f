//! Bucket history: snapshots, the history window, and copying from the past for restores and forks. Needs cluster
//! level 4. All enums here are encoded by position: add new variants at the end.
//!
//! History covers the current version of each key. Noncurrent versions, open uploads and bucket settings are not part
//! of it.

use bytes::Bytes;
use cairn_storage_base::types::{BucketId, ClusterLevel, UnixMillis, UserId, VersionId};
use serde::{Deserialize, Serialize};

use super::changes::{BucketActivity, DeletedKeys, PastState, VersionSummary};
use super::command::{DeleteOutcome, Rejection};
use super::query::{ListFrom, ObjectQuery, Query, QueryResponse};
use super::record::{BucketSetting, VersionRecord, VersionSelector};
use super::scope::CacheScope;
use super::undelete::DeletedBucket;

/// The most snapshots of one bucket. From cluster level 5, undo and job snapshots have a reserve beyond it.
pub const MAX_SNAPSHOTS: usize = 1_000;
/// The most snapshot schedules of one bucket.
pub const MAX_SCHEDULES: usize = 8;
/// The longest snapshot name, in bytes.
pub const MAX_SNAPSHOT_NAME_LEN: usize = 63;
/// The longest schedule name, in bytes. Its snapshots are named `NAME-YYYYMMDD-HHMMSS`.
pub const MAX_SCHEDULE_NAME_LEN: usize = 32;
/// The longest history window: ten years.
pub const MAX_HISTORY_WINDOW_MS: u64 = 3_653 * 24 * 60 * 60 * 1000;
/// The most keys in one [`HistoryCommand::Copy`] or one page of [`HistoryQuery::Diff`].
pub const MAX_HISTORY_KEYS: usize = 1_000;

/// Whether `name` may name a snapshot: lowercase letters, digits and hyphens, with no hyphen at either end. `now`
/// is reserved for the present.
pub fn is_valid_snapshot_name(name: &str) -> bool {
    name != "now"
        && (1..=MAX_SNAPSHOT_NAME_LEN).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
        && !name.starts_with('-')
        && !name.ends_with('-')
}

/// A moment in a bucket's life.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum HistoryPoint {
    /// The bucket as it is.
    Now,
    Snapshot(String),
    /// The bucket at the start of the second that contains this time, which must be within the history window.
    Time(UnixMillis),
}

/// Why a snapshot was taken.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotKind {
    Manual,
    /// Taken by the schedule with this name, which also deletes it.
    Scheduled(String),
    /// Taken before a restore or rewind, so that it can be undone.
    Undo,
    /// Keeps the source of a restore, rewind or fork while that runs.
    Job,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketSnapshot {
    pub name: String,
    /// The moment that the snapshot shows.
    pub at_ms: UnixMillis,
    /// The log position of the command that created it, which tells it from a later snapshot of the same name.
    pub id: VersionId,
    pub kind: SnapshotKind,
    /// When the snapshot is deleted automatically.
    pub expires_ms: Option<UnixMillis>,
}

/// Takes a snapshot once in each period, counted from the Unix epoch, and keeps the newest `keep`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotSchedule {
    pub name: String,
    /// The period, at least a second.
    pub every_ms: u64,
    /// At least 1.
    pub keep: u32,
}

/// A key for [`HistoryCommand::Copy`], with the versions for which the change was authorized.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyKey {
    pub key: String,
    /// The version at the source; `None` if the key is absent there, and so is deleted.
    pub source: Option<VersionId>,
    /// The current version at the destination, if any.
    pub replaces: Option<VersionId>,
}

/// A change to a bucket's history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HistoryCommand {
    /// Names the moment `at`, in constant time. Returns [`HistoryOutcome::Snapshot`]; `Rejection::Exists` if the name
    /// is taken, and `Rejection::LimitExceeded` beyond [`MAX_SNAPSHOTS`], of which schedules reserve their `keep`.
    CreateSnapshot { bucket: BucketId, name: String, at: HistoryPoint, kind: SnapshotKind, lifetime_ms: Option<u64> },
    /// Deletes a snapshot. Garbage collection then releases what only it kept.
    DeleteSnapshot { bucket: BucketId, name: String },
    /// Sets the bucket's history window: 0 turns it off, and `None` follows the cluster's default. A window that was off
    /// can be read from the next whole second on.
    SetWindow { bucket: BucketId, window_ms: Option<u64> },
    /// Sets this group's copy of the cluster's default history window; 0 turns it off.
    SetDefaultWindow { window_ms: u64 },
    /// Adds or replaces the schedule of this name. `Rejection::LimitExceeded` beyond [`MAX_SCHEDULES`], or if the
    /// bucket could get more than [`MAX_SNAPSHOTS`].
    PutSchedule { bucket: BucketId, schedule: SnapshotSchedule },
    /// Removes a schedule. Its snapshots stay.
    DeleteSchedule { bucket: BucketId, name: String },
    /// Makes each of at most [`MAX_HISTORY_KEYS`] distinct keys of `bucket` equal to that key of `source` at `at`, sharing data.
    /// Returns [`HistoryOutcome::Copied`]. Within one bucket this is a restore: it writes new versions and delete
    /// markers as a PUT or DELETE would, and so never removes a locked version. Between two buckets it is a fork, whose
    /// objects get `owner`, keep their modification times, and have no ACL, lock or replication status.
    Copy { source: BucketId, at: HistoryPoint, bucket: BucketId, owner: UserId, keys: Vec<CopyKey> },
    /// Removes up to `limit` past states of a key from all snapshots and from the window, which then show it as absent.
    /// The current version is not affected. Returns `CommandOutcome::Progress`.
    Purge { bucket: BucketId, key: String, limit: u32 },
    /// Reopens a retained bucket (see the `undelete` module) with this name and owner. Also succeeds if that is already
    /// done. `Rejection::UnknownBucket` if this incarnation is not retained.
    Undelete { bucket: BucketId, incarnation: u32, name: String, owner: UserId },
    /// Ends the retention of a deleted bucket, so that it is purged. `Rejection::UnknownBucket` as for `Undelete`.
    DiscardDeleted { bucket: BucketId, incarnation: u32 },
    /// Replaces `BucketSetting::Keys` of a retained bucket. `Rejection::SettingsChanged` unless it is retained and has `old`.
    ResealDeleted { bucket: BucketId, old: Bytes, new: Bytes },
}

impl HistoryCommand {
    /// See `Command::required_level`.
    pub fn required_level(&self) -> ClusterLevel {
        match self {
            Self::Undelete { .. } | Self::DiscardDeleted { .. } | Self::ResealDeleted { .. } => ClusterLevel::V5,
            Self::CreateSnapshot { .. }
            | Self::DeleteSnapshot { .. }
            | Self::SetWindow { .. }
            | Self::SetDefaultWindow { .. }
            | Self::PutSchedule { .. }
            | Self::DeleteSchedule { .. }
            | Self::Copy { .. }
            | Self::Purge { .. } => ClusterLevel::V4,
        }
    }

    /// See `Command::is_client_delete`.
    pub fn is_client_delete(&self) -> bool {
        matches!(self, Self::DeleteSnapshot { .. } | Self::DiscardDeleted { .. })
    }

    /// See `Command::consumes_space`.
    pub fn consumes_space(&self) -> bool {
        matches!(self, Self::CreateSnapshot { .. } | Self::Copy { .. })
    }

    /// See `Command::affected_scopes`. Reads of the past are never cached.
    pub fn affected_scopes(&self) -> Vec<CacheScope<'_>> {
        match self {
            Self::Copy { bucket, keys, .. } => keys.iter().map(|copy| CacheScope::Key(*bucket, &copy.key)).collect(),
            Self::Undelete { bucket, .. } => vec![CacheScope::Bucket(*bucket)],
            _ => Vec::new(),
        }
    }
}

/// What [`HistoryCommand::Copy`] did to one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyCopyOutcome {
    /// The key has a new current version, which has this size.
    Written {
        version: VersionId,
        null: bool,
        size: u64,
    },
    Deleted(DeleteOutcome),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HistoryOutcome {
    Snapshot(BucketSnapshot),
    /// The result for each key, in order: `Rejection::SourceChanged` if either of its versions differs, or a quota's
    /// rejection.
    Copied(Vec<Result<KeyCopyOutcome, Rejection>>),
}

/// Why a command or a query about history failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum HistoryError {
    #[error("no such snapshot")]
    NoSuchSnapshot,
    #[error("no such snapshot schedule")]
    NoSuchSchedule,
    /// `oldest_ms` is the earliest time that can be read; `None` if the bucket has no history window.
    #[error("the time is outside the bucket's history window")]
    OutsideWindow { oldest_ms: Option<UnixMillis> },
    /// The bucket cannot be deleted while it has snapshots.
    #[error("the bucket has {count} snapshots")]
    HasSnapshots { count: u32 },
}

/// A read that can be made at a past moment. Each variant has the fields and the result of the `Query` of its name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PastRead {
    Object(ObjectQuery),
    ObjectParts {
        bucket: BucketId,
        key: String,
        which: VersionSelector,
        after: u16,
        limit: u32,
    },
    Annotations {
        bucket: BucketId,
        key: String,
        which: VersionSelector,
        prefix: String,
        after: String,
        limit: u32,
        with_bytes: bool,
    },
    List {
        bucket: BucketId,
        prefix: String,
        delimiter: Option<String>,
        from: ListFrom,
        limit: u32,
    },
    /// Lists the one version that each key had.
    Versions {
        bucket: BucketId,
        prefix: String,
        delimiter: Option<String>,
        from: ListFrom,
        limit: u32,
    },
}

impl Query {
    /// Returns this query as a read at `point`, or `None` if it does not read objects.
    pub fn at_point(self, point: HistoryPoint) -> Option<Self> {
        let read = match self {
            Self::Object { bucket, key, which, wanted, limit } => {
                PastRead::Object(ObjectQuery { bucket, key, which, wanted, limit })
            }
            Self::ObjectParts { bucket, key, which, after, limit } => {
                PastRead::ObjectParts { bucket, key, which, after, limit }
            }
            Self::Annotations { bucket, key, which, prefix, after, limit, with_bytes } => {
                PastRead::Annotations { bucket, key, which, prefix, after, limit, with_bytes }
            }
            Self::List { bucket, prefix, delimiter, from, limit } => {
                PastRead::List { bucket, prefix, delimiter, from, limit }
            }
            Self::Versions { bucket, prefix, delimiter, from, limit, .. } => {
                PastRead::Versions { bucket, prefix, delimiter, from, limit }
            }
            _ => return None,
        };
        Some(Self::History(Box::new(HistoryQuery::Read { point, read })))
    }

    /// If `response` is [`HistoryResponse::Skipped`], moves this listing past the skipped keys and returns true. The caller
    /// must then send it again.
    pub fn advance_past_skipped(&mut self, response: &QueryResponse) -> bool {
        let (Self::History(query), QueryResponse::History(response)) = (self, response) else { return false };
        match (&mut **query, &**response) {
            (
                HistoryQuery::Read { read: PastRead::List { from, .. } | PastRead::Versions { from, .. }, .. },
                HistoryResponse::Skipped { after, .. },
            ) => {
                *from = ListFrom::AfterKey(after.clone());
                true
            }
            _ => false,
        }
    }
}

/// A read of a bucket's history. A point that cannot be read gives [`HistoryResponse::Failed`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HistoryQuery {
    /// Returns the `QueryResponse` of the corresponding `Query`, with the bucket's current settings epoch. A listing may
    /// return a short page, or [`HistoryResponse::Skipped`].
    Read { point: HistoryPoint, read: PastRead },
    /// [`HistoryResponse::Overview`].
    Overview { bucket: BucketId },
    /// [`HistoryResponse::Diff`]: the keys after `after` that differ between two points, in byte order. Without `from`,
    /// every key at `to`.
    Diff {
        bucket: BucketId,
        from: Option<HistoryPoint>,
        to: HistoryPoint,
        prefix: String,
        after: Option<String>,
        limit: u32,
    },
    /// [`HistoryResponse::DefaultWindow`].
    DefaultWindow,
    /// [`HistoryResponse::Saved`]: the past states that history holds, by key and then oldest first. `after` is the key
    /// and position of the last state of the previous page.
    Saved { bucket: BucketId, after: Option<(String, u128)>, limit: u32 },
    /// [`HistoryResponse::Activity`] for the part of the Unix seconds `from_s..to_s` that is within the window, in at most
    /// `bins` bins. Needs cluster level 5.
    Activity { bucket: BucketId, from_s: u64, to_s: u64, bins: u32 },
    /// [`HistoryResponse::DeletedKeys`], in byte order from the key `start` on. Needs cluster level 5.
    DeletedKeys { bucket: BucketId, prefix: String, delimiter: Option<String>, start: String, limit: u32 },
    /// [`HistoryResponse::Previous`]. Needs cluster level 5.
    Previous { bucket: BucketId, key: String },
    /// [`HistoryResponse::LastTags`]. Needs cluster level 5.
    LastTags { bucket: BucketId, key: String, point: HistoryPoint },
    /// [`HistoryResponse::DeletedBuckets`]: the retained buckets with greater ids, in order. Needs cluster level 5.
    DeletedBuckets { after: BucketId, limit: u16 },
    /// [`HistoryResponse::DeletedBucket`]: a retained bucket with its settings. Needs cluster level 5.
    DeletedBucket { bucket: BucketId },
}

/// A past state of a key that history holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedState {
    pub key: String,
    /// Orders the states of one key.
    pub position: u128,
    /// The version, with the attributes that a listing has; `None` if the key was absent.
    pub record: Option<Box<VersionRecord>>,
}

/// A bucket's history settings, snapshots and usage.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketHistoryOverview {
    /// The bucket's own window; `None` if it follows `default_window_ms`.
    pub window_ms: Option<u64>,
    pub default_window_ms: u64,
    /// The earliest time that can be read, if the bucket has a window.
    pub oldest_ms: Option<UnixMillis>,
    /// Oldest first.
    pub snapshots: Vec<BucketSnapshot>,
    pub schedules: Vec<SnapshotSchedule>,
    /// The number and total size of the past versions that history holds.
    pub objects: u64,
    pub bytes: u64,
}

/// A key whose state differs between two points. A state is its content and metadata, not its version id, time,
/// lock or replication status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionDifference {
    pub key: String,
    pub from: Option<Box<VersionRecord>>,
    pub to: Option<Box<VersionRecord>>,
}

/// In each variant, `settings` is the bucket's settings epoch; `None` if the bucket is unknown or deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HistoryResponse {
    Overview {
        settings: Option<u64>,
        overview: BucketHistoryOverview,
    },
    /// A page is bounded in bytes and in keys examined, so it may be short or empty although `next` is set.
    Diff {
        settings: Option<u64>,
        entries: Vec<VersionDifference>,
        next: Option<String>,
    },
    DefaultWindow(u64),
    Failed {
        settings: Option<u64>,
        error: HistoryError,
    },
    /// A listing reached its bound on keys examined before it found an entry: all keys up to `after` were absent at the
    /// point. See [`Query::advance_past_skipped`].
    Skipped {
        settings: Option<u64>,
        after: String,
    },
    Saved {
        settings: Option<u64>,
        entries: Vec<SavedState>,
        more: bool,
    },
    Activity {
        settings: Option<u64>,
        activity: BucketActivity,
    },
    DeletedKeys {
        settings: Option<u64>,
        page: DeletedKeys,
    },
    Previous {
        settings: Option<u64>,
        current: Option<VersionSummary>,
        previous: Option<PastState>,
    },
    /// `VersionLabel::Tags` of the first objects with new tags that were deleted or replaced under the key after the
    /// point. `labels` is empty if there was no such object.
    LastTags {
        settings: Option<u64>,
        labels: Vec<Option<bytes::Bytes>>,
    },
    DeletedBuckets(Vec<DeletedBucket>),
    DeletedBucket(Option<(DeletedBucket, Vec<(BucketSetting, Bytes)>)>),
}

impl HistoryResponse {
    /// Returns the bucket's settings epoch, if the result is about a bucket.
    pub fn settings_epoch(&self) -> Option<Option<u64>> {
        match self {
            Self::Overview { settings, .. }
            | Self::Diff { settings, .. }
            | Self::Failed { settings, .. }
            | Self::LastTags { settings, .. }
            | Self::Skipped { settings, .. }
            | Self::Activity { settings, .. }
            | Self::DeletedKeys { settings, .. }
            | Self::Previous { settings, .. }
            | Self::Saved { settings, .. } => Some(*settings),
            Self::DefaultWindow(_) | Self::DeletedBuckets(_) | Self::DeletedBucket(_) => None,
        }
    }
}
