//! The stored records of bucket history. The `history` module describes how they fit together.

use cairn_storage_api::meta::history::{BucketSnapshot, SnapshotSchedule};
use cairn_storage_base::types::{BucketId, UnixMillis};
use serde::{Deserialize, Serialize};

use super::{StoredValue, decode, stored};
use crate::history::HistoryMark;

stored! {
    BucketHistory, "bucket history";
    DefaultWindow, "default history window";
    StoredSnapshot, "snapshot";
    StoredSchedules, "snapshot schedules";
    LastTags, "last tags";
    HolderCount, "count of holders";
    HistorySweepPass, "history collection pass";
    HistoryGap, "history gap";
    ActivityCounts, "history activity";
}

/// The history state of one bucket. Absent for a bucket without history.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketHistory {
    /// The bucket's own window; `None` if it follows the default.
    pub window_ms: Option<u64>,
    /// No earlier Unix second can be read: the window was off, or its rows were collected.
    pub floor_s: u64,
    /// The [`DefaultWindow::generation`] when the window was last set. While it is current, `floor_s` alone tells since
    /// when changes are recorded.
    pub default_seen: u64,
    /// The latest tick of the bucket's clock.
    pub clock: u64,
    /// One entry for each time that the group's clock went back, oldest first: from this Unix second on, ticks are
    /// this many seconds ahead.
    pub shifts: Vec<(u64, u64)>,
    /// The last [`HistoryMark::serial`] that was used.
    pub serial: u64,
    pub newest_snapshot: Option<HistoryMark>,
    /// No row has a greater mark.
    pub top: HistoryMark,
    /// The position in the row index before which every row has the mark of a snapshot; `None` if all rows do.
    pub sweep: Option<(HistoryMark, String)>,
    pub snapshots: u32,
    /// How many more snapshots the schedules take before they begin to replace their oldest.
    pub reserved: u32,
    pub has_schedules: bool,
    /// No snapshot expires earlier.
    pub next_expiry_ms: Option<UnixMillis>,
    /// The number and total size of the versions in rows.
    pub objects: u64,
    pub bytes: u64,
}

/// A group's copy of the cluster's default history window.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefaultWindow {
    pub window_ms: u64,
    /// The first whole Unix second after it was last turned on.
    pub since_s: u64,
    /// How many times it was turned on.
    pub generation: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredSnapshot {
    pub mark: HistoryMark,
    pub snapshot: BucketSnapshot,
}

/// A bucket's schedules, sorted by name, each with the time at which it last took a snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredSchedules(pub Vec<(SnapshotSchedule, Option<UnixMillis>)>);

/// The distinct `VersionLabel::Tags` that a key's objects had when they were deleted or replaced, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastTags(pub Vec<Option<bytes::Bytes>>);

/// The number of holders of a shared inline body or annotation set, or the number of those that a group has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HolderCount(pub u64);

/// Ranges of object keys that end with an anchor, shortest first. For each pair, no key after the string, up to and
/// including the anchor, existed at the mark or before it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryGap(pub Vec<(String, HistoryMark)>);

/// The writes and deletes in one second of a history window.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActivityCounts {
    pub writes: u64,
    pub deletes: u64,
}

/// An unfinished pass of garbage collection over the buckets that have history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistorySweepPass {
    pub next: BucketId,
    /// Whether a bucket that was already visited has work left.
    pub is_behind: bool,
}

/// The state that an object key had at a mark: its current version, decoded as `T`, or `None` if it had none. The
/// version is stored as in `MetaCf::Current`, with its own format version.
#[derive(Debug, PartialEq, Eq)]
pub struct HistoryRow<T>(pub Option<T>);

impl<T: StoredValue> StoredValue for HistoryRow<T> {
    const TYPE_NAME: &'static str = "history row";

    /// Always fails, because rows are written as [`EncodedHistoryRow`].
    fn write(&self, _: Vec<u8>) -> postcard::Result<Vec<u8>> {
        Err(postcard::Error::WontImplement)
    }

    fn read(version: u8, bytes: &[u8]) -> Option<Self> {
        match (version, bytes) {
            (1, []) => Some(Self(None)),
            (1, _) => decode(bytes, &[]).ok().map(|record| Self(Some(record))),
            _ => None,
        }
    }
}

/// A [`HistoryRow`] whose version is not decoded. Empty if the key had no current version.
#[derive(Debug, Default)]
pub struct EncodedHistoryRow(pub Vec<u8>);

impl StoredValue for EncodedHistoryRow {
    const TYPE_NAME: &'static str = "history row";

    fn write(&self, mut out: Vec<u8>) -> postcard::Result<Vec<u8>> {
        out.extend_from_slice(&self.0);
        Ok(out)
    }

    fn read(version: u8, bytes: &[u8]) -> Option<Self> {
        (version == 1).then(|| Self(bytes.to_vec()))
    }
}

impl BucketHistory {
    /// Makes garbage collection examine the rows from `mark` on.
    pub fn schedule_sweep_from(&mut self, mark: HistoryMark) {
        if self.sweep.as_ref().is_none_or(|(from, _)| mark <= *from) {
            self.sweep = Some((mark, String::new()));
        }
    }
}
