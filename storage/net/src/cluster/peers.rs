//! Tracks the other nodes: where each disk is, when each node last responded, and what it reported. This comes from the
//! heartbeats that nodes exchange every second, in large clusters through relays (`relay`). Raft membership and the
//! cluster map refer only to disks.
//!
//! A disk's location is that of its latest incarnation ([`Incarnation`]). Each time a disk is opened, it begins a new
//! incarnation and keeps a history of the earlier ones. A moved disk is therefore found, while a clone or a restored
//! backup is rejected however often it starts, because its history lacks the incarnation that other nodes remember. A
//! copy taken during that incarnation is detected by its sync position (how far its metadata is durable), which is
//! behind the position that the original disk later reported.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_storage_api::cluster::report::STALE_COPY_MESSAGE;
use cairn_storage_api::status::{DiskHeartbeatState, NodeHeartbeatState, RefusedNode};
use cairn_storage_base::durable;
use cairn_storage_base::types::{
    ClusterMap, ClusterMapV1, DiskId, Epoch, GroupId, Incarnation, NodeEntry, NodeId, ReplicaId,
};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::relay::RelayState;
use crate::wire::{self, DiskLocation, FullHeartbeat, LeaderClaim, StaleContextError};

/// The file in a data directory that saves the cluster map and the disk locations for the next start.
pub const CLUSTER_MAP_FILE: &str = "cluster-map";
/// Maximum size of [`CLUSTER_MAP_FILE`], in bytes.
const MAX_CLUSTER_MAP_FILE_LEN: u64 = 64 << 20;
/// How long a node counts as up after its last response.
pub(super) const LIVENESS_TIMEOUT: Duration = Duration::from_millis(3500);
/// How long a node whose heartbeat was rejected appears in the status, and how many such nodes are remembered.
const REFUSED_NODE_TTL: Duration = Duration::from_secs(30);
const MAX_REFUSED_NODES: usize = 64;

/// The cluster state saved across restarts. Encoded and versioned by [`wire::encode_request`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedClusterState {
    pub map: ClusterMap,
    pub places: Vec<DiskLocation>,
}

/// [`SavedClusterState`] as release 0.1.0 encoded it. Must not change.
#[derive(Deserialize)]
struct SavedClusterStateV1 {
    map: ClusterMapV1,
    places: Vec<DiskLocationV1>,
}

#[derive(Deserialize)]
struct DiskLocationV1 {
    disk: DiskId,
    node: NodeId,
    address: String,
    incarnation: u64,
}

impl From<DiskLocationV1> for DiskLocation {
    fn from(location: DiskLocationV1) -> Self {
        let DiskLocationV1 { disk, node, address, incarnation } = location;
        Self { disk, node, address, life: Incarnation { incarnation, instance: 0 }, synced: 0 }
    }
}

/// Returns the reason if a disk is a stale copy of the one that `location` describes. `incarnations` are the disk's incarnations,
/// and `opened_position` is the position of its metadata when it was opened.
fn stale_reason(location: &DiskLocation, incarnations: &[Incarnation], opened_position: u64) -> Option<&'static str> {
    // A disk that lost all its metadata is exempt: its Raft groups detect the loss, and the disk forgets its earlier
    // incarnations.
    let is_earlier =
        incarnations.split_last().is_some_and(|(_, before)| before.iter().any(|life| life.matches(location.life)));
    let is_behind = is_earlier && 0 < opened_position && opened_position < location.synced;
    (!location.life.is_in_history(incarnations) || is_behind).then_some(STALE_COPY_MESSAGE)
}

impl SavedClusterState {
    /// Loads the newest cluster map saved in the directories, with the latest location of each disk from any of them.
    pub fn load(directories: &[PathBuf]) -> Option<Self> {
        let saved = directories.iter().filter_map(|directory| {
            let path = directory.join(CLUSTER_MAP_FILE);
            if std::fs::metadata(&path).ok()?.len() > MAX_CLUSTER_MAP_FILE_LEN {
                return None;
            }
            let saved = Self::decode(&std::fs::read(&path).ok()?);
            if saved.is_none() {
                tracing::warn!(path = %path.display(), "the saved cluster map is damaged; it is fetched again");
            }
            saved
        });
        Self::merge_newest(saved)
    }

    pub fn merge_newest(all: impl Iterator<Item = Self>) -> Option<Self> {
        all.reduce(|first, second| {
            let (mut newest, other) = if second.map.supersedes(&first.map) { (second, first) } else { (first, second) };
            for location in other.places {
                match newest.places.iter_mut().find(|known| known.disk == location.disk) {
                    Some(known) if is_later(&location, known) => *known = location,
                    Some(_) => {}
                    None => newest.places.push(location),
                }
            }
            newest
        })
    }

    /// Whether two states are equal apart from the disks' sync positions (how far their metadata is durable).
    pub fn eq_ignoring_sync_positions(&self, other: &Self) -> bool {
        self.map == other.map && self.has_same_locations(other)
    }

    /// Like [`Self::eq_ignoring_sync_positions`], for the disks' locations alone.
    pub fn has_same_locations(&self, other: &Self) -> bool {
        let places = |saved: &Self| {
            let clear_sync = |location: &DiskLocation| DiskLocation { synced: 0, ..location.clone() };
            saved.places.iter().map(clear_sync).collect::<Vec<_>>()
        };
        places(self) == places(other)
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let decode_v1 = || {
            wire::decode_with_version(1, bytes).map(|SavedClusterStateV1 { map, places }| Self {
                map: map.into(),
                places: places.into_iter().map(DiskLocation::from).collect(),
            })
        };
        wire::decode(bytes).or_else(|_| decode_v1()).ok()
    }

    /// Saves the state in a directory.
    ///
    /// # Errors
    /// The state cannot be encoded, or the file cannot be written.
    pub fn save(&self, directory: &Path) -> std::io::Result<()> {
        let bytes = wire::encode(self).map_err(std::io::Error::other)?;
        durable::write_atomic(&directory.join(CLUSTER_MAP_FILE), &bytes, 0o600)
    }
}

fn is_later(location: &DiskLocation, other: &DiskLocation) -> bool {
    (location.life.incarnation, location.synced) > (other.life.incarnation, other.synced)
}

/// Another node, as of its last heartbeat.
#[derive(Debug, Clone)]
pub(super) struct PeerNode {
    pub(super) address: String,
    version: String,
    epoch: Epoch,
    settled_per_minute: u64,
    session: u64,
    pub(super) disks: Vec<DiskHeartbeatState>,
    pub(super) leads: Vec<LeaderClaim>,
    /// When that node last responded to a heartbeat from this node.
    pub(super) last_response_at: Option<Instant>,
    /// Whether the node counts as up even without a recent response. Only in a large cluster.
    pub(super) is_presumed_up: bool,
}

impl PeerNode {
    pub(super) fn is_responding(&self) -> bool {
        self.last_response_at.is_some_and(|at| at.elapsed() < LIVENESS_TIMEOUT)
    }

    pub(super) fn is_up(&self) -> bool {
        self.is_presumed_up || self.is_responding()
    }
}

/// Why a heartbeat is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HeartbeatConflict {
    #[error("two running processes claim to be node {0}")]
    SameNode(NodeId),
}

/// This node's knowledge of the other nodes.
#[derive(Debug)]
pub struct PeerTable {
    pub(super) own_node: NodeId,
    session: u64,
    pub(super) nodes: BTreeMap<NodeId, PeerNode>,
    disk_locations: HashMap<DiskId, DiskLocation>,
    /// When each disk was last known to be up.
    pub(super) last_up_at: HashMap<DiskId, Instant>,
    started_at: Instant,
    /// The nodes whose heartbeats were rejected recently.
    refused_nodes: BTreeMap<NodeId, (Instant, RefusedNode)>,
    /// Addresses at which a node other than a disk's owner reports a newer incarnation of the disk.
    pub(super) reported_addresses: HashMap<DiskId, String>,
    /// The local disks, with their incarnations and the write position of their metadata when they were opened.
    local_disks: HashMap<DiskId, (Vec<Incarnation>, u64)>,
    /// The local disks known to be stale copies, with the reason.
    stale_disks: HashMap<DiskId, &'static str>,
    pub(super) relaying: RelayState,
}

impl PeerTable {
    pub fn new(own_node: NodeId, session: u64, disk_locations: Vec<DiskLocation>) -> Self {
        let disk_locations = disk_locations.into_iter().map(|location| (location.disk, location)).collect();
        let last_up_at = HashMap::new();
        let started_at = Instant::now();
        Self {
            own_node,
            session,
            nodes: BTreeMap::new(),
            disk_locations,
            last_up_at,
            started_at,
            refused_nodes: BTreeMap::new(),
            reported_addresses: HashMap::new(),
            local_disks: HashMap::new(),
            stale_disks: HashMap::new(),
            relaying: RelayState::default(),
        }
    }

    /// Registers a newly opened local disk.
    pub fn register_local_disk_up_or_stale(
        &mut self,
        location: DiskLocation,
        incarnations: &[Incarnation],
        opened_position: u64,
    ) {
        let disk = location.disk;
        self.local_disks.insert(disk, (incarnations.to_vec(), opened_position));
        self.stale_disks.remove(&disk);
        match self.disk_locations.get(&disk).and_then(|known| stale_reason(known, incarnations, opened_position)) {
            Some(reason) => drop(self.stale_disks.insert(disk, reason)),
            None => self.record_local_location_and_mark_up(location),
        }
    }

    /// Returns the reason if a local disk is known to be a stale copy and must not be used.
    pub fn stale_copy_reason(&self, disk: DiskId) -> Option<&'static str> {
        self.stale_disks.get(&disk).copied()
    }

    /// Marks a local disk as stale if `location`, which a trusted node reported, describes a newer state of that disk.
    pub(super) fn mark_local_disk_if_stale(&mut self, location: &DiskLocation) {
        if let Some((incarnations, opened_position)) = self.local_disks.get(&location.disk)
            && let Some(reason) = stale_reason(location, incarnations, *opened_position)
        {
            self.stale_disks.insert(location.disk, reason);
        }
    }

    /// Checks that messages from this incarnation of a disk are acceptable.
    ///
    /// # Errors
    /// The incarnation is stale, or no heartbeat has announced it yet.
    pub fn check_sender_incarnation(&self, disk: DiskId, life: Incarnation) -> Result<(), StaleContextError> {
        match self.disk_locations.get(&disk) {
            Some(location) if life.incarnation > location.life.incarnation => Err(StaleContextError::UnknownLife(disk)),
            Some(location) if !life.matches(location.life) => Err(StaleContextError::OldDisk(disk)),
            _ => Ok(()),
        }
    }

    /// Checks that a local disk's history includes the incarnation that a trusted sender remembers for it.
    ///
    /// # Errors
    /// The disk is a stale copy, and is marked as such.
    pub fn check_incarnation_or_mark_stale(
        &mut self,
        disk: DiskId,
        remembered: Incarnation,
    ) -> Result<(), StaleContextError> {
        let Some((incarnations, _)) = self.local_disks.get(&disk) else { return Ok(()) };
        if remembered.is_in_history(incarnations) {
            return Ok(());
        }
        self.stale_disks.insert(disk, STALE_COPY_MESSAGE);
        Err(StaleContextError::OldDisk(disk))
    }

    /// Records a rejected node for status output.
    pub fn record_refused_node(&mut self, node: &NodeEntry, reason: &str) {
        self.refused_nodes.retain(|_, (at, _)| at.elapsed() < REFUSED_NODE_TTL);
        if self.refused_nodes.len() < MAX_REFUSED_NODES || self.refused_nodes.contains_key(&node.id) {
            let refused = RefusedNode { node: node.id, address: node.address.clone(), why: reason.to_owned() };
            self.refused_nodes.insert(node.id, (Instant::now(), refused));
        }
    }

    /// Returns the recently rejected nodes, with the reasons.
    pub fn refused_nodes(&self) -> Vec<RefusedNode> {
        let recent = self.refused_nodes.values().filter(|(at, _)| at.elapsed() < REFUSED_NODE_TTL);
        recent.map(|(_, refused)| refused.clone()).collect()
    }

    /// Returns the address and session (random process id) of another process that recently responded as the node that
    /// sent `heartbeat`.
    pub fn conflicting_process(&self, heartbeat: &FullHeartbeat) -> Option<(String, u64)> {
        self.other_live_process_of_node(&heartbeat.node, heartbeat.session)
    }

    /// Like [`Self::conflicting_process`], for the process of `node` with the random id `session`.
    pub fn other_live_process_of_node(&self, node: &NodeEntry, session: u64) -> Option<(String, u64)> {
        let peer = self.nodes.get(&node.id)?;
        let is_other = peer.session != session && peer.address != node.address;
        (is_other && peer.is_responding()).then(|| (peer.address.clone(), peer.session))
    }

    /// Checks that the sender of a heartbeat is the only running process of its node.
    pub(super) fn reject_duplicate_process(&self, node: &NodeEntry, session: u64) -> Result<(), HeartbeatConflict> {
        let is_second = if node.id == self.own_node {
            session != self.session
        } else {
            self.other_live_process_of_node(node, session).is_some()
        };
        if is_second { Err(HeartbeatConflict::SameNode(node.id)) } else { Ok(()) }
    }

    /// Whether a disk that a node reports is a stale copy.
    pub(super) fn is_stale_disk_copy(&self, report: &DiskHeartbeatState) -> bool {
        self.disk_locations
            .get(&report.id)
            .is_some_and(|location| stale_reason(location, &report.lives, report.began).is_some())
    }

    /// Records that the node's process with the random id `session` has exited, so that the node may return at another
    /// address without waiting for the liveness timeout.
    pub fn record_process_exit(&mut self, node: NodeId, session: u64) {
        if let Some(peer) = self.nodes.get_mut(&node).filter(|peer| peer.session == session) {
            peer.last_response_at = None;
        }
    }

    /// Processes a heartbeat from another node. `is_response` means that it is the response to this node's heartbeat; only
    /// a response proves that the other node is reachable.
    ///
    /// # Errors
    /// See [`HeartbeatConflict`]. The whole heartbeat is then ignored.
    pub fn update_peer_from_heartbeat(
        &mut self,
        heartbeat: &FullHeartbeat,
        is_response: bool,
    ) -> Result<(), HeartbeatConflict> {
        self.reject_duplicate_process(&heartbeat.node, heartbeat.session)?;
        if heartbeat.node.id == self.own_node {
            return Ok(());
        }
        let now = Instant::now();
        let location_of = |report: &DiskHeartbeatState| DiskLocation {
            disk: report.id,
            node: heartbeat.node.id,
            address: heartbeat.node.address.clone(),
            life: report.lives.last().copied().unwrap_or_default(),
            synced: report.synced.max(report.began),
        };
        let (stale_disks, disks): (Vec<&DiskHeartbeatState>, Vec<&DiskHeartbeatState>) =
            heartbeat.disks.iter().partition(|report| self.is_stale_disk_copy(report));
        let (disks, places): (Vec<DiskHeartbeatState>, Vec<DiskLocation>) =
            disks.into_iter().map(|report| (report.clone(), location_of(report))).unzip();
        let reported = heartbeat.old_copies.iter().cloned();
        if let Some(stale_disk) = stale_disks.iter().map(|report| format!("disk {}", report.id)).chain(reported).next()
        {
            self.record_refused_node(&heartbeat.node, &format!("{stale_disk}: {STALE_COPY_MESSAGE}"));
        }
        let known = self.nodes.get(&heartbeat.node.id);
        let last_response_at = if is_response { Some(now) } else { known.and_then(|peer| peer.last_response_at) };
        let peer = PeerNode {
            address: heartbeat.node.address.clone(),
            version: heartbeat.version.clone(),
            epoch: heartbeat.epoch,
            settled_per_minute: heartbeat.settled_per_minute,
            session: heartbeat.session,
            disks,
            leads: heartbeat.leads.clone(),
            last_response_at,
            is_presumed_up: known.is_some_and(|peer| peer.is_presumed_up),
        };
        if is_response {
            self.last_up_at.extend(peer.disks.iter().filter(|report| report.up).map(|report| (report.id, now)));
        }
        self.nodes.insert(heartbeat.node.id, peer);
        for location in places {
            self.mark_local_disk_if_stale(&location);
            self.reported_addresses.remove(&location.disk);
            self.record_location_unless_older(location);
        }
        // The previous loop handled the sender's own disks; this one handles those of other nodes.
        for location in heartbeat.places.iter().filter(|location| location.node != heartbeat.node.id) {
            self.mark_local_disk_if_stale(location);
            self.apply_second_hand_location(location);
        }
        Ok(())
    }

    /// Records the location of a local disk, and marks the disk as up.
    pub fn record_local_location_and_mark_up(&mut self, location: DiskLocation) {
        self.last_up_at.insert(location.disk, Instant::now());
        self.record_location_unless_older(location);
    }

    /// Records how far a local disk's metadata is durable, without marking the disk as up.
    pub fn record_local_sync_position(&mut self, location: DiskLocation) {
        self.record_location_unless_older(location);
    }

    /// Records that local disks are up, so that one that fails gets the same timeout as a remote disk.
    pub fn mark_local_disks_up(&mut self, up: impl Iterator<Item = DiskId>) {
        let now = Instant::now();
        self.last_up_at.extend(up.map(|disk| (disk, now)));
    }

    /// Records a disk's location. The recorded incarnation never decreases, nor does the durable position of its
    /// metadata within an incarnation.
    fn record_location_unless_older(&mut self, location: DiskLocation) {
        let synced = match self.disk_locations.get(&location.disk) {
            Some(known) if known.life.incarnation > location.life.incarnation => return,
            Some(known) if known.life == location.life => location.synced.max(known.synced),
            _ => location.synced,
        };
        self.disk_locations.insert(location.disk, DiskLocation { synced, ..location });
    }

    /// Applies one node's report about another node's disk. The report can locate an unknown disk, or advance the sync
    /// position of a known incarnation. For a newer incarnation it only adds an address to contact, because the disk
    /// must prove its history itself.
    fn apply_second_hand_location(&mut self, location: &DiskLocation) {
        match self.disk_locations.get(&location.disk) {
            _ if location.node == self.own_node => {}
            Some(known) if known.life.incarnation < location.life.incarnation => {
                self.reported_addresses.insert(location.disk, location.address.clone());
            }
            Some(known) if known.life != location.life => {}
            _ => self.record_location_unless_older(location.clone()),
        }
    }

    pub fn disk_location(&self, disk: DiskId) -> Option<&DiskLocation> {
        self.disk_locations.get(&disk)
    }

    /// Returns the last report of a remote disk by the node that has it, and whether that node is up.
    fn last_disk_report(&self, disk: DiskId) -> Option<(&DiskHeartbeatState, bool)> {
        let peer = self.nodes.get(&self.disk_locations.get(&disk)?.node)?;
        Some((peer.disks.iter().find(|report| report.id == disk)?, peer.is_up()))
    }

    /// Returns the address of another node, if it has recently responded to this one.
    pub fn responding_address(&self, node: NodeId) -> Option<&str> {
        self.nodes.get(&node).filter(|peer| peer.is_responding()).map(|peer| peer.address.as_str())
    }

    /// Whether a remote disk is up.
    pub fn is_disk_up(&self, disk: DiskId) -> bool {
        self.last_disk_report(disk).is_some_and(|(report, is_node_up)| report.up && is_node_up)
    }

    pub fn disk_locations(&self) -> Vec<DiskLocation> {
        let mut places: Vec<_> = self.disk_locations.values().cloned().collect();
        places.sort_by_key(|location| location.disk);
        places
    }

    /// Returns the address of each remote disk.
    pub fn remote_disk_addresses(&self) -> HashMap<DiskId, String> {
        let others = self.disk_locations.values().filter(|location| location.node != self.own_node);
        others.map(|location| (location.disk, location.address.clone())).collect()
    }

    /// Returns the heartbeat targets: every known address of another node, including those in `map` and `join_addresses`.
    pub fn heartbeat_targets(&self, map: &ClusterMap, join_addresses: &[String], own_address: &str) -> HashSet<String> {
        let mut addresses: HashSet<String> = self.nodes.values().map(|peer| peer.address.clone()).collect();
        addresses.extend(
            self.disk_locations
                .values()
                .filter(|location| location.node != self.own_node)
                .map(|location| location.address.clone()),
        );
        let is_unheard = |id: &NodeId| !self.nodes.contains_key(id) && *id != self.own_node;
        addresses.extend(map.nodes.iter().filter(|node| is_unheard(&node.id)).map(|node| node.address.clone()));
        addresses.extend(join_addresses.iter().chain(self.reported_addresses.values()).cloned());
        addresses.remove(own_address);
        addresses
    }

    /// Returns the remote disks that their nodes recently reported as up.
    pub fn remote_disks_up(&self) -> HashSet<DiskId> {
        let up = self.nodes.values().filter(|peer| peer.is_up());
        up.flat_map(|peer| peer.disks.iter().filter(|report| report.up).map(|report| report.id)).collect()
    }

    /// Returns the free space of a remote disk in bytes, as last reported by its node.
    pub fn free_bytes(&self, disk: DiskId) -> Option<u64> {
        self.last_disk_report(disk).map(|(report, _)| report.free)
    }

    /// Returns a disk's capacity and free bytes, as of its last heartbeat.
    pub fn capacity_and_free(&self, disk: DiskId) -> Option<(u64, u64)> {
        self.last_disk_report(disk).map(|(report, _)| (report.capacity, report.free))
    }

    /// Returns the time since the disk was last known to be up. Zero on a node of a large cluster that is not a relay, or
    /// has only just become one: it may not have heard from the disk's node yet.
    pub fn time_since_last_up(&self, disk: DiskId) -> Duration {
        if self.relaying.has_partial_view() {
            return Duration::ZERO;
        }
        self.last_up_at.get(&disk).unwrap_or(&self.started_at).elapsed()
    }

    /// Returns `Some` if a node that is up reports the replica as stopped. The value is `true` if the replica failed on
    /// data that all replicas of its Raft group share.
    pub fn broken_flag_if_replica_stopped(&self, group: GroupId, replica: ReplicaId) -> Option<bool> {
        let up = self.nodes.values().filter(|peer| peer.is_up());
        let mut ended = up.flat_map(|peer| &peer.disks).flat_map(|disk| &disk.ended);
        ended.find(|ended| (ended.group, ended.replica) == (group, replica)).map(|ended| ended.broken)
    }

    /// Returns the Raft group's leader according to the other nodes that are up. The latest election wins, because a
    /// deposed leader may still claim to lead, and a silent node counts as up for a while.
    pub fn reported_leader(&self, group: GroupId) -> Option<(ReplicaId, DiskId)> {
        self.latest_election(group).map(|lead| (lead.replica, lead.disk))
    }

    /// Like [`Self::reported_leader`], with the term.
    pub fn latest_election(&self, group: GroupId) -> Option<&LeaderClaim> {
        let up = self.nodes.values().filter(|peer| peer.is_up());
        let claims = up.flat_map(|peer| &peer.leads).filter(|lead| lead.group == group);
        // As openraft orders them: a term may have several leaders, one after the other.
        claims.max_by_key(|lead| (lead.term, lead.replica))
    }

    /// Returns each other node's last reported state, and whether it is up.
    pub fn heartbeat_states(&self) -> Vec<NodeHeartbeatState> {
        let report = |(id, peer): (&NodeId, &PeerNode)| NodeHeartbeatState {
            id: *id,
            up: peer.is_up(),
            version: peer.version.clone(),
            epoch: peer.epoch,
            settled_per_minute: peer.settled_per_minute,
            disks: peer.disks.clone(),
        };
        self.nodes.iter().map(report).collect()
    }
}

#[cfg(test)]
#[path = "peers_test.rs"]
mod tests;
