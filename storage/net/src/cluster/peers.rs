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

use cairn_storage_api::cluster::report::OLD_COPY;
use cairn_storage_api::status::{DiskNews, NodeNews, RefusedNode};
use cairn_storage_base::durable;
use cairn_storage_base::types::{
    ClusterMap, ClusterMapV1, DiskId, Epoch, GroupId, Incarnation, NodeEntry, NodeId, ReplicaId,
};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::relay::Relaying;
use crate::wire::{self, Hello, Lead, Place, Stale};

/// The file in a data directory that saves the cluster map and the disk locations for the next start.
pub const FILE: &str = "cluster-map";
/// Maximum size of [`FILE`], in bytes.
const MAX_LEN: u64 = 64 << 20;
/// How long a node counts as up after its last response.
pub(super) const LIVENESS_TIMEOUT: Duration = Duration::from_millis(3500);
/// How long a node whose heartbeat was rejected appears in the status, and how many such nodes are remembered.
const REFUSED_NODE_TTL: Duration = Duration::from_secs(30);
const MAX_REFUSED: usize = 64;

/// The cluster state saved across restarts. Encoded and versioned by [`wire::encode`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedState {
    pub map: ClusterMap,
    pub places: Vec<Place>,
}

/// [`SavedState`] as release 0.1.0 encoded it. Must not change.
#[derive(Deserialize)]
struct SavedStateV1 {
    map: ClusterMapV1,
    places: Vec<PlaceV1>,
}

#[derive(Deserialize)]
struct PlaceV1 {
    disk: DiskId,
    node: NodeId,
    address: String,
    incarnation: u64,
}

impl From<PlaceV1> for Place {
    fn from(place: PlaceV1) -> Self {
        let PlaceV1 { disk, node, address, incarnation } = place;
        Self { disk, node, address, life: Incarnation { incarnation, instance: 0 }, synced: 0 }
    }
}

/// Returns the reason if a disk is a stale copy of the one that `place` describes. `lives` are the disk's incarnations,
/// and `began` is the position of its metadata when it was opened.
fn stale_reason(place: &Place, lives: &[Incarnation], began: u64) -> Option<&'static str> {
    // A disk that lost all its metadata is exempt: its Raft groups detect the loss, and the disk forgets its earlier
    // incarnations.
    let was_before = lives.split_last().is_some_and(|(_, before)| before.iter().any(|life| life.is(place.life)));
    let has_less = was_before && 0 < began && began < place.synced;
    (!place.life.was_lived(lives) || has_less).then_some(OLD_COPY)
}

impl SavedState {
    /// Loads the newest cluster map saved in the directories, with the latest location of each disk from any of them.
    pub fn load(directories: &[PathBuf]) -> Option<Self> {
        let kept = directories.iter().filter_map(|directory| {
            let path = directory.join(FILE);
            if std::fs::metadata(&path).ok()?.len() > MAX_LEN {
                return None;
            }
            let kept = Self::decode(&std::fs::read(&path).ok()?);
            if kept.is_none() {
                tracing::warn!(path = %path.display(), "the saved cluster map is damaged; it is fetched again");
            }
            kept
        });
        Self::newest(kept)
    }

    pub fn newest(all: impl Iterator<Item = Self>) -> Option<Self> {
        all.reduce(|first, second| {
            let (mut newest, other) = if second.map.supersedes(&first.map) { (second, first) } else { (first, second) };
            for place in other.places {
                match newest.places.iter_mut().find(|known| known.disk == place.disk) {
                    Some(known) if is_later(&place, known) => *known = place,
                    Some(_) => {}
                    None => newest.places.push(place),
                }
            }
            newest
        })
    }

    /// Whether two states are equal apart from the disks' sync positions (how far their metadata is durable).
    pub fn is_like(&self, other: &Self) -> bool {
        self.map == other.map && self.has_places_like(other)
    }

    /// Like [`Self::is_like`], for the disks' locations alone.
    pub fn has_places_like(&self, other: &Self) -> bool {
        let places = |kept: &Self| {
            let without = |place: &Place| Place { synced: 0, ..place.clone() };
            kept.places.iter().map(without).collect::<Vec<_>>()
        };
        places(self) == places(other)
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let old = || {
            wire::decode_version(1, bytes).map(|SavedStateV1 { map, places }| Self {
                map: map.into(),
                places: places.into_iter().map(Place::from).collect(),
            })
        };
        wire::decode(bytes).or_else(|_| old()).ok()
    }

    /// Saves the state in a directory.
    ///
    /// # Errors
    /// The state cannot be encoded, or the file cannot be written.
    pub fn save(&self, directory: &Path) -> std::io::Result<()> {
        let bytes = wire::encode(self).map_err(std::io::Error::other)?;
        durable::write_atomic(&directory.join(FILE), &bytes, 0o600)
    }
}

fn is_later(place: &Place, than: &Place) -> bool {
    (place.life.incarnation, place.synced) > (than.life.incarnation, than.synced)
}

/// Another node, as of its last heartbeat.
#[derive(Debug, Clone)]
pub(super) struct Peer {
    pub(super) address: String,
    version: String,
    epoch: Epoch,
    settled_per_minute: u64,
    session: u64,
    pub(super) disks: Vec<DiskNews>,
    pub(super) leads: Vec<Lead>,
    /// When that node last responded to a heartbeat from this node.
    pub(super) answered: Option<Instant>,
    /// Whether the node counts as up even without a recent response. Only in a large cluster.
    pub(super) is_presumed_up: bool,
}

impl Peer {
    pub(super) fn responds(&self) -> bool {
        self.answered.is_some_and(|at| at.elapsed() < LIVENESS_TIMEOUT)
    }

    pub(super) fn is_up(&self) -> bool {
        self.is_presumed_up || self.responds()
    }
}

/// Why a heartbeat is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Conflict {
    #[error("two running processes claim to be node {0}")]
    SameNode(NodeId),
}

/// This node's knowledge of the other nodes.
#[derive(Debug)]
pub struct Peers {
    pub(super) own: NodeId,
    session: u64,
    pub(super) nodes: BTreeMap<NodeId, Peer>,
    places: HashMap<DiskId, Place>,
    /// When each disk was last known to be up.
    pub(super) seen: HashMap<DiskId, Instant>,
    began: Instant,
    /// The nodes whose heartbeats were rejected recently.
    refused: BTreeMap<NodeId, (Instant, RefusedNode)>,
    /// Addresses at which a node other than a disk's owner reports a newer incarnation of the disk.
    pub(super) reported_addresses: HashMap<DiskId, String>,
    /// The local disks, with their incarnations and the write position of their metadata when they were opened.
    disks: HashMap<DiskId, (Vec<Incarnation>, u64)>,
    /// The local disks known to be stale copies, with the reason.
    superseded: HashMap<DiskId, &'static str>,
    pub(super) relaying: Relaying,
}

impl Peers {
    pub fn new(own: NodeId, session: u64, places: Vec<Place>) -> Self {
        let places = places.into_iter().map(|place| (place.disk, place)).collect();
        let (seen, began) = (HashMap::new(), Instant::now());
        Self {
            own,
            session,
            nodes: BTreeMap::new(),
            places,
            seen,
            began,
            refused: BTreeMap::new(),
            reported_addresses: HashMap::new(),
            disks: HashMap::new(),
            superseded: HashMap::new(),
            relaying: Relaying::default(),
        }
    }

    /// Registers a newly opened local disk.
    pub fn introduce(&mut self, place: Place, lives: &[Incarnation], began: u64) {
        let disk = place.disk;
        self.disks.insert(disk, (lives.to_vec(), began));
        self.superseded.remove(&disk);
        match self.places.get(&disk).and_then(|known| stale_reason(known, lives, began)) {
            Some(why) => drop(self.superseded.insert(disk, why)),
            None => self.place_own(place),
        }
    }

    /// Returns the reason if a local disk is known to be a stale copy and must not be used.
    pub fn superseded(&self, disk: DiskId) -> Option<&'static str> {
        self.superseded.get(&disk).copied()
    }

    /// Marks a local disk as stale if `place`, which a trusted node reported, describes a newer state of that disk.
    pub(super) fn check_own_disk(&mut self, place: &Place) {
        if let Some((lives, began)) = self.disks.get(&place.disk)
            && let Some(why) = stale_reason(place, lives, *began)
        {
            self.superseded.insert(place.disk, why);
        }
    }

    /// Checks that messages from this incarnation of a disk are acceptable.
    ///
    /// # Errors
    /// The incarnation is stale, or no heartbeat has announced it yet.
    pub fn admit(&self, disk: DiskId, life: Incarnation) -> Result<(), Stale> {
        match self.places.get(&disk) {
            Some(place) if life.incarnation > place.life.incarnation => Err(Stale::UnknownLife(disk)),
            Some(place) if !life.is(place.life) => Err(Stale::OldDisk(disk)),
            _ => Ok(()),
        }
    }

    /// Checks that a local disk's history includes the incarnation that a trusted sender remembers for it.
    ///
    /// # Errors
    /// The disk is a stale copy, and is marked as such.
    pub fn admit_to(&mut self, disk: DiskId, remembered: Incarnation) -> Result<(), Stale> {
        let Some((lives, _)) = self.disks.get(&disk) else { return Ok(()) };
        if remembered.was_lived(lives) {
            return Ok(());
        }
        self.superseded.insert(disk, OLD_COPY);
        Err(Stale::OldDisk(disk))
    }

    /// Records a rejected node for status output.
    pub fn note_refused(&mut self, node: &NodeEntry, why: &str) {
        self.refused.retain(|_, (at, _)| at.elapsed() < REFUSED_NODE_TTL);
        if self.refused.len() < MAX_REFUSED || self.refused.contains_key(&node.id) {
            let refused = RefusedNode { node: node.id, address: node.address.clone(), why: why.to_owned() };
            self.refused.insert(node.id, (Instant::now(), refused));
        }
    }

    /// Returns the recently rejected nodes, with the reasons.
    pub fn refused(&self) -> Vec<RefusedNode> {
        let lately = self.refused.values().filter(|(at, _)| at.elapsed() < REFUSED_NODE_TTL);
        lately.map(|(_, refused)| refused.clone()).collect()
    }

    /// Returns the address and session (random process id) of another process that recently responded as the node that
    /// sent `hello`.
    pub fn conflicting_process(&self, hello: &Hello) -> Option<(String, u64)> {
        self.other_process(&hello.node, hello.session)
    }

    /// Like [`Self::conflicting_process`], for the process of `node` with the random id `session`.
    pub fn other_process(&self, node: &NodeEntry, session: u64) -> Option<(String, u64)> {
        let peer = self.nodes.get(&node.id)?;
        let is_other = peer.session != session && peer.address != node.address;
        (is_other && peer.responds()).then(|| (peer.address.clone(), peer.session))
    }

    /// Checks that the sender of a heartbeat is the only running process of its node.
    pub(super) fn check_sender(&self, node: &NodeEntry, session: u64) -> Result<(), Conflict> {
        let is_second =
            if node.id == self.own { session != self.session } else { self.other_process(node, session).is_some() };
        if is_second { Err(Conflict::SameNode(node.id)) } else { Ok(()) }
    }

    /// Whether a disk that a node reports is a stale copy.
    pub(super) fn is_stale(&self, news: &DiskNews) -> bool {
        self.places.get(&news.id).is_some_and(|place| stale_reason(place, &news.lives, news.began).is_some())
    }

    /// Records that the node's process with the random id `session` has exited, so that the node may return at another
    /// address without waiting for the liveness timeout.
    pub fn note_exit(&mut self, node: NodeId, session: u64) {
        if let Some(peer) = self.nodes.get_mut(&node).filter(|peer| peer.session == session) {
            peer.answered = None;
        }
    }

    /// Processes a heartbeat from another node. `answers` means that it is the response to this node's heartbeat; only
    /// a response proves that the other node is reachable.
    ///
    /// # Errors
    /// See [`Conflict`]. The whole heartbeat is then ignored.
    pub fn hear(&mut self, hello: &Hello, answers: bool) -> Result<(), Conflict> {
        self.check_sender(&hello.node, hello.session)?;
        if hello.node.id == self.own {
            return Ok(());
        }
        let now = Instant::now();
        let place_of = |news: &DiskNews| Place {
            disk: news.id,
            node: hello.node.id,
            address: hello.node.address.clone(),
            life: news.lives.last().copied().unwrap_or_default(),
            synced: news.synced.max(news.began),
        };
        let (old, disks): (Vec<&DiskNews>, Vec<&DiskNews>) = hello.disks.iter().partition(|news| self.is_stale(news));
        let (disks, places): (Vec<DiskNews>, Vec<Place>) =
            disks.into_iter().map(|news| (news.clone(), place_of(news))).unzip();
        let reported = hello.old_copies.iter().cloned();
        if let Some(which) = old.iter().map(|news| format!("disk {}", news.id)).chain(reported).next() {
            self.note_refused(&hello.node, &format!("{which}: {OLD_COPY}"));
        }
        let known = self.nodes.get(&hello.node.id);
        let answered = if answers { Some(now) } else { known.and_then(|peer| peer.answered) };
        let peer = Peer {
            address: hello.node.address.clone(),
            version: hello.version.clone(),
            epoch: hello.epoch,
            settled_per_minute: hello.settled_per_minute,
            session: hello.session,
            disks,
            leads: hello.leads.clone(),
            answered,
            is_presumed_up: known.is_some_and(|peer| peer.is_presumed_up),
        };
        if answers {
            self.seen.extend(peer.disks.iter().filter(|news| news.up).map(|news| (news.id, now)));
        }
        self.nodes.insert(hello.node.id, peer);
        for place in places {
            self.check_own_disk(&place);
            self.reported_addresses.remove(&place.disk);
            self.place(place);
        }
        // The previous loop handled the sender's own disks; this one handles those of other nodes.
        for place in hello.places.iter().filter(|place| place.node != hello.node.id) {
            self.check_own_disk(place);
            self.learn(place);
        }
        Ok(())
    }

    /// Records the location of a local disk, and marks the disk as up.
    pub fn place_own(&mut self, place: Place) {
        self.seen.insert(place.disk, Instant::now());
        self.place(place);
    }

    /// Records how far a local disk's metadata is durable, without marking the disk as up.
    pub fn note_own(&mut self, place: Place) {
        self.place(place);
    }

    /// Records that local disks are up, so that one that fails gets the same timeout as a remote disk.
    pub fn see_own(&mut self, up: impl Iterator<Item = DiskId>) {
        let now = Instant::now();
        self.seen.extend(up.map(|disk| (disk, now)));
    }

    /// Records a disk's location. The recorded incarnation never decreases, nor does the durable position of its
    /// metadata within an incarnation.
    fn place(&mut self, place: Place) {
        let synced = match self.places.get(&place.disk) {
            Some(known) if known.life.incarnation > place.life.incarnation => return,
            Some(known) if known.life == place.life => place.synced.max(known.synced),
            _ => place.synced,
        };
        self.places.insert(place.disk, Place { synced, ..place });
    }

    /// Applies one node's report about another node's disk. The report can locate an unknown disk, or advance the sync
    /// position of a known incarnation. For a newer incarnation it only adds an address to contact, because the disk
    /// must prove its history itself.
    fn learn(&mut self, place: &Place) {
        match self.places.get(&place.disk) {
            _ if place.node == self.own => {}
            Some(known) if known.life.incarnation < place.life.incarnation => {
                self.reported_addresses.insert(place.disk, place.address.clone());
            }
            Some(known) if known.life != place.life => {}
            _ => self.place(place.clone()),
        }
    }

    pub fn place_of(&self, disk: DiskId) -> Option<&Place> {
        self.places.get(&disk)
    }

    /// Returns the last report of a remote disk by the node that has it, and whether that node is up.
    fn report_of(&self, disk: DiskId) -> Option<(&DiskNews, bool)> {
        let peer = self.nodes.get(&self.places.get(&disk)?.node)?;
        Some((peer.disks.iter().find(|news| news.id == disk)?, peer.is_up()))
    }

    /// Returns the address of another node, if it has recently responded to this one.
    pub fn responding_address(&self, node: NodeId) -> Option<&str> {
        self.nodes.get(&node).filter(|peer| peer.responds()).map(|peer| peer.address.as_str())
    }

    /// Whether a remote disk is up.
    pub fn is_up(&self, disk: DiskId) -> bool {
        self.report_of(disk).is_some_and(|(news, is_node_up)| news.up && is_node_up)
    }

    pub fn places(&self) -> Vec<Place> {
        let mut places: Vec<_> = self.places.values().cloned().collect();
        places.sort_by_key(|place| place.disk);
        places
    }

    /// Returns the address of each remote disk.
    pub fn addresses(&self) -> HashMap<DiskId, String> {
        let others = self.places.values().filter(|place| place.node != self.own);
        others.map(|place| (place.disk, place.address.clone())).collect()
    }

    /// Returns the heartbeat targets: every known address of another node, including those in `map` and `joins`.
    pub fn to_greet(&self, map: &ClusterMap, joins: &[String], own_address: &str) -> HashSet<String> {
        let mut addresses: HashSet<String> = self.nodes.values().map(|peer| peer.address.clone()).collect();
        addresses
            .extend(self.places.values().filter(|place| place.node != self.own).map(|place| place.address.clone()));
        let silent = |id: &NodeId| !self.nodes.contains_key(id) && *id != self.own;
        addresses.extend(map.nodes.iter().filter(|node| silent(&node.id)).map(|node| node.address.clone()));
        addresses.extend(joins.iter().chain(self.reported_addresses.values()).cloned());
        addresses.remove(own_address);
        addresses
    }

    /// Returns the remote disks that their nodes recently reported as up.
    pub fn up(&self) -> HashSet<DiskId> {
        let up = self.nodes.values().filter(|peer| peer.is_up());
        up.flat_map(|peer| peer.disks.iter().filter(|news| news.up).map(|news| news.id)).collect()
    }

    /// Returns the free space of a remote disk in bytes, as last reported by its node.
    pub fn free(&self, disk: DiskId) -> Option<u64> {
        self.report_of(disk).map(|(news, _)| news.free)
    }

    /// Returns a disk's capacity and free bytes, as of its last heartbeat.
    pub fn capacity_and_free(&self, disk: DiskId) -> Option<(u64, u64)> {
        self.report_of(disk).map(|(news, _)| (news.capacity, news.free))
    }

    /// Returns the time since the disk was last known to be up. Zero on a node of a large cluster that is not a relay, or
    /// has only just become one: it may not have heard from the disk's node yet.
    pub fn silent_for(&self, disk: DiskId) -> Duration {
        if self.relaying.has_partial_view() {
            return Duration::ZERO;
        }
        self.seen.get(&disk).unwrap_or(&self.began).elapsed()
    }

    /// Returns `Some` if a node that is up reports the replica as stopped. The value is `true` if the replica failed on
    /// data that all replicas of its Raft group share.
    pub fn ended(&self, group: GroupId, replica: ReplicaId) -> Option<bool> {
        let up = self.nodes.values().filter(|peer| peer.is_up());
        let mut ended = up.flat_map(|peer| &peer.disks).flat_map(|disk| &disk.ended);
        ended.find(|ended| (ended.group, ended.replica) == (group, replica)).map(|ended| ended.broken)
    }

    /// Returns the Raft group's leader according to the other nodes that are up. The latest election wins, because a
    /// deposed leader may still claim to lead, and a silent node counts as up for a while.
    pub fn leader(&self, group: GroupId) -> Option<(ReplicaId, DiskId)> {
        self.latest_election(group).map(|lead| (lead.replica, lead.disk))
    }

    /// Like [`Self::leader`], with the term.
    pub fn latest_election(&self, group: GroupId) -> Option<&Lead> {
        let up = self.nodes.values().filter(|peer| peer.is_up());
        let claims = up.flat_map(|peer| &peer.leads).filter(|lead| lead.group == group);
        // As openraft orders them: a term may have several leaders, one after the other.
        claims.max_by_key(|lead| (lead.term, lead.replica))
    }

    /// Returns each other node's last reported state, and whether it is up.
    pub fn news(&self) -> Vec<NodeNews> {
        let news = |(id, peer): (&NodeId, &Peer)| NodeNews {
            id: *id,
            up: peer.is_up(),
            version: peer.version.clone(),
            epoch: peer.epoch,
            settled_per_minute: peer.settled_per_minute,
            disks: peer.disks.clone(),
        };
        self.nodes.iter().map(news).collect()
    }
}

#[cfg(test)]
#[path = "peers_test.rs"]
mod tests;
