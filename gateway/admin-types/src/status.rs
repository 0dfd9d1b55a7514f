//! The cluster's health report: `GET /_cairn/admin/v1/status`. The server computes all conclusions, and everything else
//! only renders them. Sizes are in bytes, and `None` means unknown.

use serde::{Deserialize, Serialize};

/// The state of a cluster, for scripts. It has only these three values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// Everything is up, and every chunk is known to be complete and in place.
    Healthy,
    /// Something is down, full, damaged, moving or unchecked.
    Degraded,
    /// Some requests fail until a node or disk returns.
    #[default]
    Unavailable,
}

impl Health {
    pub const ALL: [Self; 3] = [Self::Healthy, Self::Degraded, Self::Unavailable];

    pub fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::Unavailable => "unavailable",
        }
    }
}

/// The most serious thing to say about a cluster, as a headline. Later releases may add values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Condition {
    MetadataUnavailable,
    DataUnavailable,
    DataLost,
    /// Too few disks have space.
    WritesFail,
    NoTolerance,
    ToleranceUnknown,
    NearlyFull,
    /// Requests succeed, and there is a problem or a warning.
    NeedsAttention,
    Good,
    #[default]
    #[serde(other)]
    Unknown,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    pub health: Health,
    pub condition: Condition,
    /// The most serious first.
    pub problems: Vec<Problem>,
    /// Risks in the cluster's layout, each a sentence without its period.
    pub warnings: Vec<String>,
    pub tolerance: Tolerance,

    pub cluster: String,
    pub epoch: u64,
    /// How many times the root group was recovered.
    pub generation: u64,
    pub level: u32,
    pub newest_level: u32,
    /// The copies of each chunk that is not erasure coded.
    pub copies: u64,
    pub failures: u8,
    pub placement: String,
    pub redundancy: String,
    /// Differs from `redundancy` while a scheme waits for disks.
    pub redundancy_in_effect: String,

    pub nodes: Vec<Node>,
    /// Omits removed disks.
    pub disks: Vec<Disk>,
    pub groups: Vec<Group>,
    pub refused: Vec<RefusedNode>,
    pub space: Space,

    /// Lower bounds of the needed chunks that no disk can restore, that only disks which are down may restore, and that
    /// have a corrupt piece but can be repaired.
    pub lost_chunks: u64,
    pub unreadable_chunks: u64,
    pub corrupt_chunks: u64,

    /// Includes lost chunks, and those whose last piece is still in flight.
    pub queued_repairs: u64,
    /// The pieces that disks have yet to fetch, hand over or convert.
    pub misplaced: u64,
    /// Whether a disk has not finished checking its pieces since the last change.
    pub checking: bool,
    pub settled_per_minute: u64,
    /// `None` if there is no work, nothing has moved in the last minute, or some of the work is blocked.
    pub seconds_left: Option<u64>,
    pub conversion: Option<Conversion>,
    /// The hash ranges of the placement tables, those that a disk is fetching, and those that a disk is handing over.
    pub rows: u64,
    pub rows_filling: u64,
    pub rows_leaving: u64,

    pub events: Vec<EventQueue>,
    pub replication: Vec<ReplicationQueue>,
    pub backup: Option<Backup>,
}

impl Status {
    pub fn node(&self, id: u64) -> Option<&Node> {
        self.nodes.iter().find(|node| node.id == id)
    }

    pub fn disk(&self, id: &str) -> Option<&Disk> {
        self.disks.iter().find(|disk| disk.id == id)
    }

    /// The erasure coding scheme of long chunks, if there is one.
    pub fn scheme(&self) -> Option<&str> {
        Some(self.redundancy_in_effect.as_str()).filter(|form| !["", "copies"].contains(form))
    }

    /// The queued chunks that repair can complete. In a healthy cluster all queued chunks are only in flight.
    pub fn repairs_left(&self) -> u64 {
        if self.health == Health::Healthy { 0 } else { self.queued_repairs.saturating_sub(self.lost_chunks) }
    }
}

/// Something that makes requests fail, puts data at risk, or is in progress.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Problem {
    /// A stable name for scripts, listed in `docs/reference/status.md`.
    pub kind: String,
    pub cause: String,
    /// What the operator should do. Commands are in backticks.
    pub action: String,
}

/// How many disks, nodes or racks may fail now, whichever they are, with all data still readable.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tolerance {
    pub disks: u64,
    pub nodes: u64,
    pub racks: u64,
    /// If set, the counts are zero and `text` gives the reason.
    pub unknown: bool,
    pub text: String,
    /// Why the cluster survives less than its `failures` setting asks for.
    pub shortfall: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Node {
    pub id: u64,
    pub address: String,
    pub rack: String,
    pub up: bool,
    pub version: Option<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DiskState {
    #[default]
    Active,
    Draining,
    /// Down for so long that other disks take over.
    Out,
    Removed,
}

impl DiskState {
    pub fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Draining => "draining",
            Self::Out => "out",
            Self::Removed => "removed",
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Disk {
    pub id: String,
    pub node: u64,
    pub state: DiskState,
    pub up: bool,
    pub path: Option<String>,
    /// Why the disk is down.
    pub reason: Option<String>,
    pub weight: u32,
    /// Of the whole file system.
    pub capacity: Option<u64>,
    pub used: Option<u64>,
    /// Whether the rest of the disk's space is left to client writes.
    pub nearly_full: bool,
    pub chunks: Option<u64>,
    pub misplaced: Option<u64>,
    pub checked: Option<bool>,
    /// Includes garbage.
    pub corrupt_copies: Option<u64>,
    /// The damaged column families.
    pub damaged_metadata: Option<Vec<String>>,
    pub lost_segments: Option<Vec<String>>,
}

/// A Raft group. Its counts are `None` if it does not respond.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Group {
    pub group: u32,
    pub leader: Option<Replica>,
    pub voters: Vec<Replica>,
    pub ended: Vec<StoppedReplica>,
    /// Whether voters are being added or removed.
    pub changing: bool,
    pub queued_repairs: Option<u64>,
    pub buckets: Option<u64>,
    pub objects: Option<u64>,
    pub object_bytes: Option<u64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Replica {
    pub replica: u64,
    pub disk: String,
}

/// A replica that does not run although its disk is up.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StoppedReplica {
    pub replica: u64,
    pub disk: String,
    /// Whether it failed on data that its whole group shares.
    pub broken: bool,
    pub why: String,
}

/// A node whose heartbeats or disks are rejected.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RefusedNode {
    pub node: u64,
    pub address: String,
    pub why: String,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Space {
    /// The size of all versions.
    pub logical_bytes: Option<u64>,
    /// The size of the copies and shards on all disks.
    pub physical_bytes: Option<u64>,
    /// What the versions would take without deduplication and compression.
    pub unreduced_bytes: Option<u64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Conversion {
    pub to: String,
    /// The earlier schemes. Empty if only copies are converted.
    pub retiring: Vec<String>,
    /// A lower bound.
    pub pieces_left: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EventQueue {
    pub target: String,
    pub waiting: u64,
    /// The events that were ever dropped because the queue was full.
    pub lost: u64,
}

/// The backlog of one replicated bucket for one destination.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplicationQueue {
    pub bucket: String,
    pub target: String,
    pub destination: String,
    pub entries: u64,
    pub bytes: u64,
    pub failed: u64,
    /// The age of the oldest entry.
    pub lag_ms: u64,
    pub scanning: bool,
    /// As far as the responding gateway knows.
    pub last_error: Option<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Backup {
    pub running: bool,
    /// In milliseconds since the Unix epoch; `None` if no online backup has ever completed.
    pub last_completed_ms: Option<u64>,
}
