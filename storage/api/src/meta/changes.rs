//! The results of the queries that find a change to undo in a bucket's history. They need cluster level 5.

use cairn_storage_base::types::UnixMillis;
use serde::{Deserialize, Serialize};

use super::history::HistoryPoint;
use super::record::{ETag, VersionRecord};

/// The most bins in an [`BucketActivity`].
pub const MAX_ACTIVITY_BINS: u32 = 1_000;

/// The writes and deletes in the Unix seconds `from_s..to_s` of a history window.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketActivity {
    pub from_s: u64,
    pub to_s: u64,
    /// The length of a bin. The last one may be shorter.
    pub step_s: u64,
    /// Consecutive bins, starting at `from_s`.
    pub bins: Vec<ChangeCountBin>,
    /// Set if the query reached its bound on work: changes before this second are not counted.
    pub counted_from_s: Option<u64>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeCountBin {
    pub writes: u64,
    pub deletes: u64,
    pub first_delete_s: Option<u64>,
}

/// The fields of a version that a listing shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionSummary {
    pub size: u64,
    pub etag: ETag,
    pub modified_ms: UnixMillis,
}

impl From<&VersionRecord> for VersionSummary {
    fn from(record: &VersionRecord) -> Self {
        Self { size: record.size, etag: record.etag, modified_ms: record.modified_ms }
    }
}

/// The newest readable state of a key that differs from its current state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastState {
    /// The newest point that shows this state.
    pub point: HistoryPoint,
    /// `None` if the key was absent.
    pub object: Option<VersionSummary>,
    /// The Unix second in which the state ended, if that is within the history window.
    pub ended_s: Option<u64>,
}

/// A page of the keys that have no current version, but a version in history. It is bounded in keys examined, so it
/// may be short or empty although `next` is set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedKeys {
    pub keys: Vec<(String, PastState)>,
    /// The common prefixes that contain such a key.
    pub prefixes: Vec<String>,
    /// The key at which the next page starts.
    pub next: Option<String>,
}
