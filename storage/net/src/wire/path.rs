//! The paths of the internal HTTP API, routed by `server`.

use std::ops::Range;

use cairn_storage_base::types::{ChunkId, DiskId, GroupId};

/// GET, unauthenticated: whether the node is ready, and nothing more.
pub const HEALTH: &str = "/v1/health";
/// GET, unauthenticated: the node's current [`super::auth::AuthChallenge`], as raw bytes.
pub const CHALLENGE: &str = "/v1/challenge";
/// GET: returns the node's [`super::RoutingView`] of the cluster.
pub const VIEW: &str = "/v1/map";
/// POST: takes the sender's heartbeat, a [`super::FullHeartbeat`], and returns the receiver's.
pub const HELLO: &str = "/v1/hello";
/// GET: returns the node's [`cairn_storage_api::status::ClusterOverview`] of the cluster.
pub const OVERVIEW: &str = "/v1/overview";
/// GET: like [`OVERVIEW`], but the node does not pass the request on to a relay. Cluster level 3.
pub const OWN_OVERVIEW: &str = "/v1/overview/own";
/// GET: the diagnostic reports of all nodes. The node does not pass the request on to a relay. Cluster level 3.
pub const OWN_REPORTS: &str = "/v1/reports/own";
/// POST: takes the sender's [`super::beat::DeltaHeartbeat`], and returns the receiver's. Cluster level 3.
pub const BEAT: &str = "/v1/beat";
/// POST: takes a [`super::map_delta::MapRequest`], and returns a [`super::map_delta::MapUpdate`]. Cluster level 3.
pub const MAP_CHANGES: &str = "/v1/map/changes";
/// POST: takes a gateway's [`super::map_delta::ViewRequest`], and returns a [`super::map_delta::ViewUpdate`]. Cluster
/// level 3.
pub const VIEW_CHANGES: &str = "/v1/view/changes";
/// GET: returns the [`crate::cluster::FormationBallot`] of a node that waits for a cluster to be formed.
pub const WAITING: &str = "/v1/waiting";
/// GET: whether the node's cluster may have been formed by mistake, as JSON.
pub const FORMATION: &str = "/v1/formation";
/// GET: the node's [`cairn_storage_base::memory_wait::scarce_parts`], as JSON. Older releases have no such route.
pub const SCARCE_MEMORY: &str = "/v1/scarce-memory";
/// GET: returns the node's [`cairn_storage_api::status::LevelReport`]. A release that supports only cluster level 1 has
/// no such route.
pub const LEVEL: &str = "/v1/level";
/// POST: takes the [`cairn_storage_base::types::UpgradeLevels`] to raise the node to, and returns the node's
/// [`cairn_storage_api::status::LevelReport`] after the change.
pub const RAISE_LEVEL: &str = "/v1/level/raise";
/// POST: takes a Raft message and returns the reply. Both are opaque here.
pub const RAFT: &str = "/v1/raft";

/// PUT: stores the body as this chunk. To read a chunk, see [`chunk_range`].
pub fn chunk(disk: DiskId, chunk: &ChunkId) -> String {
    format!("/v1/disks/{disk}/chunks/{chunk}")
}

/// GET: returns the bytes in `range` of a chunk.
pub fn chunk_range(disk: DiskId, chunk: &ChunkId, range: &Range<u32>) -> String {
    format!("/v1/disks/{disk}/chunks/{chunk}?start={}&end={}", range.start, range.end)
}

/// POST: takes chunk ids and renews their protection from garbage collection. Returns for each whether it exists and
/// was renewed.
pub fn touch(disk: DiskId) -> String {
    format!("/v1/disks/{disk}/touch")
}

/// POST: takes chunk ids, and returns a [`cairn_storage_api::status::ChunkCopyStat`] for each that exists.
pub fn stat(disk: DiskId) -> String {
    format!("/v1/disks/{disk}/stat")
}

/// POST: takes chunk ids, and returns a [`cairn_storage_api::status::DamagedCopy`] for each of which the disk keeps a
/// damaged copy.
pub fn damaged(disk: DiskId) -> String {
    format!("/v1/disks/{disk}/damaged")
}

/// POST: takes an empty message, and returns the disk's [`cairn_storage_api::status::DiskCondition`].
pub fn condition(disk: DiskId) -> String {
    format!("/v1/disks/{disk}/condition")
}

/// POST: takes an empty message, and returns the total length of the disk's copies and shards.
pub fn chunk_bytes(disk: DiskId) -> String {
    format!("/v1/disks/{disk}/chunk-bytes")
}

/// POST: takes whether to start a check of the disk's metadata, and returns a
/// [`cairn_storage_api::status::MetadataCheck`].
pub fn check_metadata(disk: DiskId) -> String {
    format!("/v1/disks/{disk}/metadata")
}

/// POST: takes the chunk id to resume after, if any, and a limit. Returns the disk's next chunks.
pub fn list(disk: DiskId) -> String {
    format!("/v1/disks/{disk}/list")
}

/// POST: takes whether to start a new scrub, and returns a [`cairn_storage_api::status::ScrubStatus`].
pub fn scrub(disk: DiskId) -> String {
    format!("/v1/disks/{disk}/scrub")
}

/// POST: takes whether to request a scan of the disk's chunks, and returns a [`cairn_storage_api::status::ScanStatus`].
pub fn scan(disk: DiskId) -> String {
    format!("/v1/disks/{disk}/walk")
}

/// POST: takes whether to request an early sweep, and returns a [`cairn_storage_api::status::ScanRequestState`]. Cluster
/// level 6.
pub fn early_sweep(disk: DiskId) -> String {
    format!("/v1/disks/{disk}/early-sweep")
}

/// POST: takes a chunk id. Succeeds with an empty body if the chunk exists and is intact.
pub fn verify(disk: DiskId) -> String {
    format!("/v1/disks/{disk}/verify")
}

/// POST: takes a cluster map epoch and a chunk id. Succeeds with an empty body if the node's map has that epoch, and
/// the chunk exists and is intact.
pub fn hold(disk: DiskId) -> String {
    format!("/v1/disks/{disk}/hold")
}

/// POST: takes the arguments of an operation of [`cairn_storage_api::client::RangeService`], and returns its result.
pub fn pieces(disk: DiskId, operation: &str) -> String {
    format!("/v1/disks/{disk}/pieces/{operation}")
}

/// POST: takes a command for a Raft group, in its envelope, and returns the command's result.
pub fn command(group: GroupId) -> String {
    format!("/v1/groups/{group}/command")
}

/// POST: takes up to [`super::message::MAX_BATCHED_COMMANDS`] encoded envelopes, and returns the result or error of each.
/// Needs cluster level 7.
pub fn commands(group: GroupId) -> String {
    format!("/v1/groups/{group}/commands")
}

/// POST: takes a query for a Raft group, and returns its result.
pub fn query(group: GroupId) -> String {
    format!("/v1/groups/{group}/query")
}

/// POST: takes up to [`super::message::MAX_LOOKUPS`] object queries, and returns the result or error of each.
pub fn lookups(group: GroupId) -> String {
    format!("/v1/groups/{group}/lookups")
}
