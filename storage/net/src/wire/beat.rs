//! The heartbeat of large clusters (cluster level 3), which carries only what the receiver lacks.

use std::sync::Arc;

use cairn_storage_api::status::DiskHeartbeatState;
use cairn_storage_base::types::{ClusterId, DiskId, Epoch, GenerationStamp, NodeEntry, NodeId};
use serde::{Deserialize, Serialize};

use super::{DiskLocation, FullHeartbeat};

/// A disk's free space in a [`NodeSummary`] is updated when it has changed by more than one part in this many.
const FREE_SPACE_CHANGE_DIVISOR: u64 = 16;

/// A position in a sequence that begins anew with each process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionVersion {
    /// The random id of the process.
    pub session: u64,
    pub number: u64,
}

/// A heartbeat, as both request and response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeltaHeartbeat {
    pub cluster: ClusterId,
    pub generation: GenerationStamp,
    pub node: NodeEntry,
    /// The epoch of the sender's newest cluster map.
    pub epoch: Epoch,
    /// The version of the sender's summary.
    pub version: SessionVersion,
    /// The sender's summary, unless the receiver has acknowledged that version.
    pub summary: Option<Arc<NodeSummary>>,
    /// The counters of each disk in the summary, in its order.
    pub counters: Vec<HeartbeatDiskCounters>,
    pub settled_per_minute: u64,
    /// The version of the receiver's summary that the sender has.
    pub acknowledged: Option<SessionVersion>,
    /// What the sender remembers of the receiver's disks that it rejects as stale copies.
    pub corrections: Vec<DiskLocation>,
    /// In a request to a relay: how far the sender has read the relay's feed. Another session stands for the start.
    pub cursor: Option<SessionVersion>,
    /// In a relay's response: the changes after the request's cursor.
    pub feed: Option<RelayFeed>,
}

/// The part of a node's state that rarely changes, and that every node needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSummary {
    /// Rises with each change within the session of `hello`.
    pub number: u64,
    /// The node's heartbeat without places and counters. Free space is approximate.
    pub hello: FullHeartbeat,
}

/// The fields of a [`DiskHeartbeatState`] that change all the time. Only the nodes that are called receive them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeartbeatDiskCounters {
    pub synced: u64,
    pub free: u64,
    pub chunks: u64,
    pub misplaced: u64,
    pub settled: bool,
}

/// The nodes whose state has changed, as one relay sees them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RelayFeed {
    /// The cursor for the next request.
    pub cursor: SessionVersion,
    /// Whether `entries` begins at the start of the feed, and so replaces all that the relay reported before.
    pub is_full: bool,
    /// Whether the relay has been one for long enough to have heard from every node that is up.
    pub is_complete: bool,
    pub entries: Vec<RelayFeedEntry>,
}

/// A relay's knowledge of one node, from that node's own heartbeats.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RelayFeedEntry {
    pub summary: Arc<NodeSummary>,
    pub up: bool,
    /// The disks of the summary that the relay rejects as stale copies.
    pub rejected: Vec<DiskId>,
}

impl HeartbeatDiskCounters {
    pub fn from_report(disk: &DiskHeartbeatState) -> Self {
        let DiskHeartbeatState { synced, free, chunks, misplaced, settled, .. } = *disk;
        Self { synced, free, chunks, misplaced, settled }
    }
}

impl NodeSummary {
    /// Summarizes a node's own heartbeat. Returns `previous` if that is still accurate.
    pub fn from_heartbeat(hello: &FullHeartbeat, previous: Option<&Arc<Self>>) -> Arc<Self> {
        let disk = |disk: &DiskHeartbeatState| {
            let before = previous.and_then(|previous| previous.hello.disks.iter().find(|before| before.id == disk.id));
            let free = before
                .map(|before| before.free)
                .filter(|free| free.abs_diff(disk.free) <= free / FREE_SPACE_CHANGE_DIVISOR);
            let free = free.unwrap_or(disk.free);
            DiskHeartbeatState { synced: 0, free, chunks: 0, misplaced: 0, settled: false, ..disk.clone() }
        };
        let disks = hello.disks.iter().map(disk).collect();
        let hello =
            FullHeartbeat { epoch: Epoch(0), disks, places: Vec::new(), settled_per_minute: 0, ..hello.clone() };
        match previous {
            Some(previous) if previous.hello == hello => previous.clone(),
            _ => Arc::new(Self { number: previous.map_or(0, |previous| previous.number + 1), hello }),
        }
    }

    pub fn node(&self) -> NodeId {
        self.hello.node.id
    }

    pub fn version(&self) -> SessionVersion {
        SessionVersion { session: self.hello.session, number: self.number }
    }

    /// Restores the sender's whole heartbeat, without places. Returns `None` if `beat` is not based on this summary.
    pub fn to_full_heartbeat(&self, beat: &DeltaHeartbeat) -> Option<FullHeartbeat> {
        if (self.version(), self.node(), self.hello.disks.len()) != (beat.version, beat.node.id, beat.counters.len()) {
            return None;
        }
        let mut hello =
            FullHeartbeat { epoch: beat.epoch, settled_per_minute: beat.settled_per_minute, ..self.hello.clone() };
        for (disk, counters) in hello.disks.iter_mut().zip(&beat.counters) {
            HeartbeatDiskCounters {
                synced: disk.synced,
                free: disk.free,
                chunks: disk.chunks,
                misplaced: disk.misplaced,
                settled: disk.settled,
            } = *counters;
        }
        Some(hello)
    }
}
