//! The messages with which disks move pieces between each other under placement by ranges. They need cluster level 3.

use cairn_storage_base::types::{ChunkId, Epoch, ErasureScheme, StorageForm, UnixMillis};
use serde::{Deserialize, Serialize};

/// A copy or shard on a disk, which is not known to be damaged. Times are by the disk's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PieceStat {
    pub id: ChunkId,
    /// The piece's length, in bytes.
    pub len: u32,
    pub stored_ms: UnixMillis,
    /// When the piece was last put, or its protection from garbage collection was last renewed.
    pub touched_ms: UnixMillis,
    /// Whether garbage collection has marked the piece as unreferenced.
    pub is_marked: bool,
}

/// A request to delete a piece that other pieces have made unnecessary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PieceRelease {
    pub id: ChunkId,
    /// The chunk's assignment epoch, under which the other pieces were confirmed.
    pub epoch: Epoch,
    /// The piece's [`PieceStat::touched_ms`], read before the other pieces were confirmed.
    pub touched_ms: UnixMillis,
}

/// One version of a row of a placement table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RowVersion {
    pub form: StorageForm,
    /// The number of rows in the table.
    pub rows: u32,
    pub number: u32,
    /// The row's epoch.
    pub epoch: Epoch,
}

/// The work that a disk has finished, which the root group's leader polls and commits to the placement tables. It
/// travels as JSON, and every field has a default, so that fields can be added without a cluster level.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RangeReport {
    /// The rows in which the disk's slot is filling, and whose pieces the disk has fetched.
    pub filled: Vec<RowVersion>,
    /// The rows that the disk is leaving, and of which it has no needed piece left.
    pub released: Vec<RowVersion>,
    /// The retiring schemes of which the disk accepts no shard and has no needed one left, each with the
    /// `DataLayout::epoch` under which it checked that.
    pub retired: Vec<(ErasureScheme, Epoch)>,
    /// Whether the disk has a new chunk store or index, and may still lack pieces of slots that are not filling.
    pub is_refilling: bool,
}
