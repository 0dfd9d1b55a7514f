//! The stored records of deleted buckets that can be brought back.

use cairn_storage_base::types::UnixMillis;
use serde::{Deserialize, Serialize};

use super::history::StoredSchedules;
use super::stored;

stored! {
    RetainedBucket, "retained bucket";
    DeleteRun, "run of deletes";
}

/// Marks a deleted bucket that is not purged yet. `DeletedBucket` documents the fields that it shares.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetainedBucket {
    pub deleted_ms: UnixMillis,
    pub expires_ms: UnixMillis,
    pub emptied_ms: Option<UnixMillis>,
    pub later_writes: u64,
    /// The schedules, which are suspended.
    pub schedules: StoredSchedules,
    /// The group's version base, which a restore from a backup changes.
    pub version_base: u64,
}

/// A bucket's latest run of deletes; see `apply/history/delete_run.rs`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteRun {
    pub first_ms: UnixMillis,
    pub last_ms: UnixMillis,
    pub deletes: u64,
    pub writes: u64,
}
