//! Messages about damaged copies and the condition of a disk. Releases that support only cluster level 1 do not serve
//! them.

use cairn_storage_base::types::ChunkId;
use serde::{Deserialize, Serialize};

/// A copy of a chunk that a disk keeps although it is damaged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DamagedCopy {
    /// The chunk's length, in bytes.
    pub len: u32,
    /// Bit `n` is set if the chunk's `n`th block of 64 KiB is known to be bad.
    pub bad_blocks: u128,
}

/// The known damage and file system properties of a disk that is up.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskCondition {
    /// The disk's data directory.
    pub path: String,
    /// The device number of the disk's file system; comparable only within a node.
    pub file_system: u64,
    /// Whether the file system can punch holes, so that deleting a chunk frees its space.
    pub can_punch: bool,
    /// How many copies are known to be corrupt, and up to [`DiskCondition::MAX_LISTED`] of them.
    pub corrupt_copies: u64,
    pub corrupt_sample: Vec<ChunkId>,
    /// The paths of up to [`DiskCondition::MAX_LISTED`] deleted or truncated segment files whose chunks may still need
    /// repair.
    pub lost_segments: Vec<String>,
    /// Whether the chunks of a lost segment file have yet to be queued for repair.
    pub has_unqueued_loss: bool,
    pub metadata: MetadataDamage,
}

impl DiskCondition {
    pub const MAX_LISTED: usize = 256;
}

/// The known damage in a disk's metadata database.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetadataDamage {
    /// The damaged column families; empty if there is no known damage.
    pub families: Vec<String>,
    /// How many key ranges the last metadata scan could not read.
    pub ranges: u64,
    /// Some of the objects whose bodies are affected, as `s3://BUCKET/KEY`. Set only in the result of a metadata scan.
    pub objects: Vec<String>,
    /// Why the last attempt to repair the damage failed.
    pub obstacle: Option<String>,
}

/// The state of a scan of a disk's metadata.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetadataCheck {
    Running,
    Done(MetadataDamage),
    Failed(String),
}
