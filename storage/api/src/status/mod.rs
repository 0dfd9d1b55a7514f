//! The status that nodes and disks report. These types are sent between nodes, so their encoding must stay compatible
//! across releases.

mod cluster;
mod damage;
mod disk;
mod ranges;

pub use cluster::{
    ClusterOverview, DiskHeartbeatState, LevelReport, MAX_REASON_LEN, NodeHeartbeatState, RefusedNode,
    StoppedReplicaReport,
};
pub use damage::{DamagedCopy, DiskCondition, MetadataCheck, MetadataDamage};
pub use disk::{ChunkCopyStat, ListedChunk, ScanRequestState, ScanStatus, ScrubStatus};
pub use ranges::{PieceRelease, PieceStat, RangeReport, RowVersion};
