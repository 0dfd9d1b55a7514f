//! Reasons for which the state machine rejects a command.

use serde::{Deserialize, Serialize};

use super::super::history::HistoryError;
use super::super::record::DirectoryEntry;

/// Why the state machine rejected a command. A rejected command changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Rejection {
    #[error("the metadata group has no bucket with this id")]
    UnknownBucket,
    #[error("the bucket is not empty")]
    BucketNotEmpty,
    #[error("the key has no current version")]
    NoSuchKey,
    #[error("a precondition failed")]
    PreconditionFailed,
    #[error("no such upload")]
    NoSuchUpload,
    #[error("a part of the upload changed concurrently")]
    UploadChanged,
    #[error("the source version changed concurrently")]
    SourceChanged,
    #[error("the chunks were written too long ago and may have been garbage-collected")]
    TouchTooOld,
    #[error("the operation was issued too long ago to be applied safely")]
    OperationTooOld,
    #[error("the resource already exists")]
    Exists,
    #[error("no such user")]
    NoSuchUser,
    #[error("the user still owns buckets")]
    UserHasBuckets,
    #[error("the bucket name is taken")]
    BucketTaken(Box<DirectoryEntry>),
    #[error("the cluster map changed concurrently")]
    MapChanged,
    #[error("the command is not valid for this group or has an invalid argument")]
    Invalid,
    #[error("the bucket's settings changed concurrently")]
    SettingsChanged,
    #[error("the resource is in use")]
    InUse,
    #[error("no such policy")]
    NoSuchPolicy,
    #[error("no such IAM group")]
    NoSuchGroup,
    #[error("no such access key")]
    NoSuchAccessKey,
    #[error("a count or size limit would be exceeded")]
    LimitExceeded,
    #[error("the version is locked by Object Lock")]
    Locked,
    #[error("no such role")]
    NoSuchRole,
    #[error("the bucket's quota would be exceeded")]
    QuotaExceeded,
    #[error("the user has too many open uploads")]
    TooManyUploads,
    /// The write exceeds this Raft group's share of the owner's quota. Holds the objects and bytes by which the bucket
    /// would grow.
    #[error("this metadata group's share of the owner's quota is used up")]
    ShareExceeded(u64, u64),
    #[error("no such identity provider")]
    NoSuchProvider,
    #[error("the command needs a higher cluster level; run `cairn upgrade finish`")]
    LevelTooLow,
    /// The command needs a damaged block of the database. Unlike other rejections, it is not stored to serve retries;
    /// see `GroupStore::apply_rejecting_damaged_commands`.
    #[error("the command needs metadata that is damaged; see `cairn status`")]
    Damaged,
    #[error(transparent)]
    History(#[from] HistoryError),
}
