//! Types shared by all crates: strongly typed identifiers and the cluster map.

mod data_layout;
mod generation;
mod grace;
mod group_layout;
mod id;
mod incarnation;
mod level;
mod map;
mod map_codec;
mod piece;
mod storage_rule;
mod table;

pub use data_layout::{DataLayout, ShardTable};
pub use generation::{ClusterGeneration, GenerationRelation, GenerationStamp, RecoveryEvent};
pub use grace::{GcGrace, PressureChange, SpacePressure};
pub use group_layout::{GroupLayout, MAX_INLINE_LEN_AT_LIMIT};
pub use id::{
    BucketId, ChunkId, ClusterId, DiskId, Epoch, GroupId, ManifestId, NodeId, OperationId, ReplicaId, UploadId, UserId,
    VersionId,
};
pub use incarnation::Incarnation;
pub use level::{ClusterLevel, LevelTooLow, UpgradeLevels};
pub use map::{ClusterMap, ClusterMapV1, ClusterSettings, DiskEntry, DiskState, GroupEntry, JoiningReplica, NodeEntry};
pub use piece::{ErasureScheme, InvalidForm, Shard, StorageForm};
pub use storage_rule::{
    AverageChunkSize, BucketStorageRule, BucketStorageRules, Compression, DedupMode, InvalidStorageRule, StorageRule,
};
pub use table::{Leaver, PlacementRow, PlacementTable, Slot};

/// Milliseconds since the Unix epoch, UTC.
pub type UnixMillis = u64;

/// The largest chunk, in bytes (8 MiB).
pub const MAX_CHUNK_LEN: usize = 8 << 20;

/// The largest object body, in bytes, that is sent inline in a metadata command (16 KiB).
pub const MAX_INLINE_LEN: usize = 16 << 10;

/// The maximum number of chunks in one put or part; a manifest of that size still fits in one command.
pub const MAX_CHUNKS_PER_BODY: usize = 16_384;

/// The largest encoded command, in bytes (1 MiB).
pub const MAX_COMMAND_LEN: usize = 1 << 20;

/// The Raft group that holds the cluster map, the users and the bucket directory.
pub const ROOT_GROUP: GroupId = GroupId(0);

/// Returns this process's wall clock time.
#[inline]
pub fn now_ms() -> UnixMillis {
    std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .map(|since| u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
        .unwrap_or(0)
}

/// September 2020. A clock that shows an earlier time has not been set. The state machines depend on this value.
pub const EARLIEST_SET_CLOCK_MS: UnixMillis = 1_600_000_000_000;
