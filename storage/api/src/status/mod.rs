//! The status that nodes and disks report. These types are sent between nodes, so their encoding must stay compatible
//! across releases.

mod cluster;
mod damage;
mod disk;
mod ranges;

pub use cluster::{DiskNews, EndedNews, LevelReport, MAX_WHY_LEN, NodeNews, Overview, RefusedNode};
pub use damage::{DamagedCopy, DiskCondition, MetadataCheck, MetadataDamage};
pub use disk::{Listed, Requested, ScrubStatus, Stat, WalkStatus};
pub use ranges::{PieceInfo, RangeReport, Release, RowVersion};
