//! Commands and queries for online backup and restore. They need cluster level 4, and are encoded by position: add new
//! variants at the end.

use bytes::Bytes;
use cairn_storage_base::types::{BucketId, ClusterLevel, DiskId, ReplicaId, UnixMillis, VersionId};
use serde::{Deserialize, Serialize};

use super::scope::CacheScope;

/// The most backups that hold a group at a time.
pub const MAX_BACKUP_HOLDS: usize = 16;
/// The longest lease of a hold, in milliseconds.
pub const MAX_HOLD_MS: u64 = 60 * 60 * 1000;
/// The longest name of a backup, in bytes.
pub const MAX_BACKUP_NAME_LEN: usize = 128;
/// The most destinations that a cluster remembers. It forgets the least recently used.
pub const MAX_BACKUP_DESTINATIONS: usize = 256;

/// A step of a backup or a restore. Each returns `CommandOutcome::Done`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupCommand {
    /// Stops the collection of manifests for `lease_ms`, on behalf of the backup `id`. With `renew`, it is
    /// `Rejection::PreconditionFailed` if that backup's hold has lapsed. `Rejection::LimitExceeded` beyond
    /// [`MAX_BACKUP_HOLDS`]. Any group.
    Hold { id: u64, lease_ms: u64, renew: bool },
    /// Ends a hold, if it exists. Any group.
    Release { id: u64 },
    /// Starts loading a backup. `Rejection::InUse` if the group has or had buckets, users or a finished load. Until
    /// `FinishLoad`, commands on buckets and users get that rejection too. Repeating it changes nothing. Any group.
    BeginLoad,
    /// Loads the next frame of this group's export. A frame that is already loaded is ignored, so an interrupted load
    /// can be repeated from its start. `Rejection::Invalid` for a malformed frame or one of another group;
    /// `Rejection::PreconditionFailed` if it does not follow the last loaded frame. Any group.
    Load { frame: Bytes },
    /// Ends loading, and makes new version ids greater than all loaded ones. `Rejection::PreconditionFailed` unless the
    /// export's last frame is loaded. The group keeps its own grace period. Any group.
    FinishLoad,
    /// Gives a version that was restored into a running cluster its original modification time. `Rejection::NoSuchKey`
    /// if the version does not exist, and `Rejection::Invalid` if the time is in the future.
    SetModified { bucket: BucketId, key: String, version: VersionId, modified_ms: UnixMillis },
    /// Records that the backup `id` was completed under `name`, and ends its hold. `Rejection::PreconditionFailed` if
    /// the hold has lapsed. Root group only.
    Complete { id: u64, name: String },
    /// Records the newest backup in a repository; see [`BackupDestinationRecord`]. Root group only; needs cluster level 5.
    RecordDestination { location: [u8; 32], name: String, lost_chunks: u64 },
    /// Records that the chunks of a loaded backup have yet to be stored, or with `None` that this has ended. Root group
    /// only; needs cluster level 6.
    SetRestore(Option<UnfinishedRestore>),
    /// Makes the group list the chunks of the frames that it loads from now on as awaited from the backup. A chunk
    /// leaves that list through `StopAwaiting`, or when a client writes it. Needs cluster level 7, like the next two.
    TrackAwaitedChunks,
    /// Takes chunks off that list, because the restore has stored them or has given them up.
    StopAwaiting { hashes: Vec<[u8; 32]> },
    /// Deletes the group's list of awaited chunks, if it has one.
    ForgetAwaitedChunks,
}

impl BackupCommand {
    /// See `Command::required_level`.
    pub fn required_level(&self) -> ClusterLevel {
        match self {
            Self::TrackAwaitedChunks | Self::StopAwaiting { .. } | Self::ForgetAwaitedChunks => ClusterLevel::V7,
            Self::SetRestore(_) => ClusterLevel::V6,
            Self::RecordDestination { .. } => ClusterLevel::V5,
            Self::Hold { .. }
            | Self::Release { .. }
            | Self::BeginLoad
            | Self::Load { .. }
            | Self::FinishLoad
            | Self::SetModified { .. }
            | Self::Complete { .. } => ClusterLevel::V4,
        }
    }

    /// See `Command::consumes_space`.
    pub fn consumes_space(&self) -> bool {
        matches!(self, Self::Load { .. })
    }

    /// See `Command::affected_scopes`. A group serves no objects while it is loaded.
    pub fn affected_scopes(&self) -> Vec<CacheScope<'_>> {
        match self {
            Self::SetModified { bucket, key, .. } => vec![CacheScope::Key(*bucket, key)],
            _ => Vec::new(),
        }
    }
}

/// A running backup's lease on a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupHold {
    pub id: u64,
    pub until_ms: UnixMillis,
}

/// The last backup that was reported as complete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompletedBackup {
    pub id: u64,
    pub name: String,
    /// When it was completed.
    pub time_ms: UnixMillis,
}

/// A repository that holds backups of this cluster, and the newest of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupDestinationRecord {
    /// A hash of the repository's path or URL.
    pub location: [u8; 32],
    pub name: String,
    /// When the backup ended.
    pub time_ms: UnixMillis,
    /// Above zero for a partial backup.
    pub lost_chunks: u64,
}

/// A backup of which the cluster has the metadata, but not yet all chunks. `client::restore` tells which chunks those
/// are.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnfinishedRestore {
    pub backup: String,
}

/// The result of `Query::Backup`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupStatus {
    /// The holds, some of which may have lapsed since the group's last command.
    pub holds: Vec<BackupHold>,
    /// Recorded in the root group only.
    pub last_completed: Option<CompletedBackup>,
}

/// A step of the export of a group for the backup `id`; see `client::backup`. Each can be repeated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportRequest {
    pub id: u64,
    /// Counts the backup's attempts to capture all groups at one moment.
    pub attempt: u32,
    pub step: ExportStep,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExportStep {
    /// Has the leader apply all committed entries, and then no more for at most `pause_ms`.
    Pause { pause_ms: u32 },
    /// Opens the state at the pause for reading, and ends the pause. The backup must hold the group.
    Open(PausePosition),
    /// Ends the pause without opening the state.
    Resume,
    /// Reads a frame from the replica that opened the state: the one after the last requested, or that one again.
    Frame { replica: ReplicaId, disk: DiskId, number: u64 },
}

/// The leader that is paused, and its last applied log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PausePosition {
    pub replica: ReplicaId,
    pub disk: DiskId,
    pub term: u64,
    pub index: u64,
}

/// The result of `Query::Export`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExportResponse {
    Paused(PausePosition),
    /// The state was opened, or the pause was ended.
    Done,
    /// Another backup has paused the group, the pause has lapsed, or the leader has changed. Start a new attempt.
    Interrupted,
    Frame(Bytes),
    /// The frame is still being read. Request it again.
    Pending,
    /// The previous frame was the last.
    End,
    /// The request cannot be served, now or later. Holds the cause.
    Failed(String),
}
