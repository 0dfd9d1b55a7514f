//! The chunks on a disk, and the progress of its scrub and garbage collection.

use cairn_storage_base::types::{ChunkId, DiskId, UnixMillis};
use serde::{Deserialize, Serialize};

/// A chunk that a disk has. Times are by the disk's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedChunk {
    pub id: ChunkId,
    /// The chunk's length, in bytes.
    pub len: u32,
    /// When the chunk was last put, or its protection from garbage collection was last renewed.
    pub touched_ms: UnixMillis,
    /// When garbage collection marked the chunk as unreferenced; `None` if it is not marked.
    pub condemned_ms: Option<UnixMillis>,
}

/// The metadata of a chunk's copy on a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkCopyStat {
    /// The chunk's length, in bytes.
    pub len: u32,
    /// When the copy was written, by the disk's clock.
    pub stored_ms: UnixMillis,
}

impl ChunkCopyStat {
    /// How long before a chunk was queued for repair a copy may have been written and still count as part of the same
    /// write, acknowledged too late. In milliseconds.
    const LATE_COPY_WINDOW_MS: u64 = 60_000;

    /// Whether the copy on `disk` is trusted without verification, for a chunk queued for repair at `queued_ms` with
    /// good copies on `known_disks`. For a chunk queued because of damage, `known_disks` is empty and no copy is trusted, since
    /// disks also list unreadable copies.
    pub fn is_trusted(self, disk: DiskId, known_disks: &[DiskId], queued_ms: UnixMillis) -> bool {
        !known_disks.is_empty()
            && (known_disks.contains(&disk) || self.stored_ms.saturating_add(Self::LATE_COPY_WINDOW_MS) >= queued_ms)
    }
}

/// The progress of a disk's scrub.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScrubStatus {
    /// When the current scrub round began.
    pub started_ms: Option<UnixMillis>,
    /// When the last scrub round ended.
    pub finished_ms: Option<UnixMillis>,
    /// Copies read in the current round, or else in the last one.
    pub checked: u64,
    /// How many of the checked copies were corrupt or unreadable.
    pub corrupt: u64,
    /// Total number of chunks on the disk.
    pub chunks: u64,
}

/// The progress of a disk's garbage collection scan, which marks and deletes unreferenced chunks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanStatus {
    pub requested: ScanRequestState,
    /// When the last complete scan ended.
    pub finished_ms: Option<UnixMillis>,
    /// Chunks checked in the current scan, or else in the last one.
    pub checked: u64,
    /// Total number of chunks on the disk.
    pub chunks: u64,
    /// Total size of the chunks that the last complete scan left marked for deletion.
    pub condemned_bytes: u64,
    /// Total size of the chunks deleted since the disk was opened.
    pub freed_bytes: u64,
}

/// The state of the last scan request since the disk was opened.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ScanRequestState {
    #[default]
    Never,
    Waiting,
    Running,
    Done,
    /// Some chunks were not checked, because their Raft group or the disk did not respond.
    Failed,
}
