//! Shared state of a node: its open disks, its replicas and the newest cluster map.

mod backend;
mod heartbeats;
mod maps;

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use cairn_storage_api::client::{Client, DiskError, DiskService, Disks, RepairService, ServiceError};
use cairn_storage_api::cluster::failure::{DiskFailure, FailureKind};
use cairn_storage_api::cluster::report::NodeReport;
use cairn_storage_api::cluster::space::Purpose;
use cairn_storage_api::status::{EndedNews, LevelReport, MAX_WHY_LEN, Overview};
use cairn_storage_base::types::{
    ChunkId, ClusterId, ClusterMap, DiskId, DiskState, Epoch, GroupId, Level, Levels, NodeEntry, NodeId, Pressure,
    ReplicaId,
};
use cairn_storage_net::cluster::Identity;
use cairn_storage_net::cluster::peers::Peers;
use cairn_storage_net::remote::Remote;
use cairn_storage_net::wire::{Lead, Place};
use cairn_storage_raft::Replicas;
use cairn_storage_repair::{Pace, World};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, watch};

use self::maps::{MapExchange, publish_members};
use super::disk::{AbsentDisk, LocalDisk, Memory};
use super::formation::FormationState;
use super::level::{self, NodeLevels};
use super::options::NodeOptions;
use super::reachability::Reachability;
use super::report::{self, Reports};

pub struct Inner {
    pub cluster: ClusterId,
    pub node: NodeId,
    /// Random id of this run of the process.
    pub session: u64,
    /// This node's id, address and rack, as it reports them to other nodes.
    pub entry: NodeEntry,
    /// The ids of all of this node's disks, open or not.
    pub siblings: Vec<DiskId>,
    pub options: NodeOptions,
    pub memory: Memory,
    pub replicas: Replicas,
    pub remote: Arc<Remote>,
    pub peers: Mutex<Peers>,
    pub levels: Arc<NodeLevels>,
    pub reports: Reports,
    pub reachability: Reachability,
    pub formation: FormationState,
    /// Whether a `cairn recover` on this node has yet to be committed to the cluster map. Until then, the map of any
    /// other recovery is not adopted.
    pub recovering: AtomicBool,
    /// Whether metadata that `cairn recover` may have rolled back has yet to be audited.
    pub is_audit_due: AtomicBool,
    /// Notified to send heartbeats immediately. `refresh` is notified to fetch a newer cluster map.
    pub heartbeat_due: Notify,
    pub refresh: Notify,
    /// Publishes the epoch of the cluster map whenever the map changes.
    pub epoch: watch::Sender<Epoch>,
    map: RwLock<Arc<ClusterMap>>,
    maps: MapExchange,
    /// The disks that are open.
    local: RwLock<HashMap<DiskId, Arc<LocalDisk>>>,
    /// The disks that are down because they ran out of space, and still serve chunks.
    pub read_only: RwLock<HashMap<DiskId, Arc<LocalDisk>>>,
    /// The remote disks that are up.
    up: RwLock<HashSet<DiskId>>,
    /// The configured data directories that are not open, each with the reason.
    absent: Mutex<HashMap<PathBuf, DiskFailure>>,
    generation: AtomicU64,
    pace: Pace,
    pressure: Mutex<Pressure>,
}

/// The inputs of [`Inner::new`].
pub struct Parts {
    pub entry: NodeEntry,
    pub session: u64,
    pub options: NodeOptions,
    pub memory: Memory,
    pub replicas: Replicas,
    pub remote: Arc<Remote>,
    pub map: ClusterMap,
    pub places: Vec<Place>,
    pub recovering: bool,
    pub levels: Arc<NodeLevels>,
}

impl Inner {
    pub fn new(identity: &Identity, parts: Parts) -> Self {
        let Parts { entry, session, options, memory, replicas, remote, levels, map, places, recovering } = parts;
        let peers = Peers::new(identity.node, session, places);
        remote.set_places(peers.addresses(), &peers.places());
        remote.set_cluster(&map);
        publish_members(&replicas, &map);
        let map = Arc::new(map);
        memory.set_map(map.clone());
        let pace = Pace::new(options.repair.least_rate, options.repair.rate);
        Self {
            cluster: identity.cluster,
            node: identity.node,
            session,
            entry,
            siblings: identity.siblings.iter().map(|sibling| sibling.disk).collect(),
            formation: FormationState::load(&options.directories, identity.cluster),
            reachability: Reachability::default(),
            reports: Reports::new(&identity.siblings, &options.directories),
            is_audit_due: AtomicBool::new(super::rollback::is_audit_due(&options.directories)),
            options,
            memory,
            replicas,
            remote,
            peers: Mutex::new(peers),
            levels,
            recovering: AtomicBool::new(recovering),
            heartbeat_due: Notify::new(),
            refresh: Notify::new(),
            epoch: watch::Sender::new(map.epoch),
            maps: MapExchange::new(map.clone()),
            map: RwLock::new(map),
            local: RwLock::default(),
            read_only: RwLock::default(),
            up: RwLock::default(),
            absent: Mutex::default(),
            generation: AtomicU64::new(0),
            pace,
            pressure: Mutex::default(),
        }
    }

    /// Updates the set of remote disks that are up.
    fn set_up(&self, up: HashSet<DiskId>) {
        let mut current = self.up.write();
        if *current != up {
            for disk in up.symmetric_difference(&current) {
                tracing::info!(%disk, up = up.contains(disk), "a remote disk changed state");
            }
            *current = up;
            self.generation.fetch_add(1, Ordering::AcqRel);
        }
    }

    /// Registers a newly opened disk and checks that it is not a stale copy. Call this before starting anything on it.
    ///
    /// # Errors
    /// Returns the reason if the disk is a stale copy. The disk is then marked as stale and stopped.
    pub fn introduce(&self, disk: &LocalDisk) -> Result<(), DiskFailure> {
        let identity = disk.identity();
        self.peers.lock().introduce(self.place_of(disk), &identity.lives, disk.db.began());
        self.publish_places();
        self.check_incarnations(disk)
    }

    /// Checks again that the disk is not a stale copy, using what other nodes' heartbeats have reported since it was
    /// opened.
    ///
    /// # Errors
    /// See [`Inner::introduce`].
    pub fn check_incarnations(&self, disk: &LocalDisk) -> Result<(), DiskFailure> {
        let Some(why) = self.peers.lock().superseded(disk.id()) else { return Ok(()) };
        disk.supersede(why);
        Err(FailureKind::StaleCopy.because(why))
    }

    /// Whether the cluster map marks the disk as removed.
    pub fn is_removed(&self, disk: DiskId) -> bool {
        self.map().disk(disk).is_some_and(|entry| entry.state == DiskState::Removed)
    }

    fn old_copies(&self) -> Vec<String> {
        let old = self.absent().into_iter().filter(|(_, why)| why.kind == FailureKind::StaleCopy);
        old.map(|(path, _)| path.display().to_string()).collect()
    }

    fn check_all_incarnations(&self) {
        for disk in self.local_disks() {
            // A stale disk stops itself, and its supervisor then closes it.
            let _ = self.check_incarnations(&disk);
        }
    }

    fn place_of(&self, disk: &LocalDisk) -> Place {
        let (node, address) = (self.node, self.entry.address.clone());
        Place {
            disk: disk.id(),
            node,
            address,
            life: disk.identity().life(),
            synced: disk.db.synced().max(disk.db.began()),
        }
    }

    fn publish_places(&self) {
        // Hold the lock, so that older locations cannot replace newer ones.
        let peers = self.peers.lock();
        self.remote.set_places(peers.addresses(), &peers.places());
    }

    pub fn add_disk(&self, disk: Arc<LocalDisk>) {
        metrics::gauge!("cairn_disk_up", "disk" => disk.id().to_string()).set(1.0);
        self.absent.lock().remove(disk.path());
        self.peers.lock().place_own(self.place_of(&disk));
        self.local.write().insert(disk.id(), disk);
        self.generation.fetch_add(1, Ordering::AcqRel);
        self.heartbeat_due.notify_one();
    }

    pub fn remove_disk(&self, disk: &LocalDisk, why: DiskFailure) {
        metrics::gauge!("cairn_disk_up", "disk" => disk.id().to_string()).set(0.0);
        self.absent.lock().insert(disk.path().to_owned(), why);
        self.local.write().remove(&disk.id());
        self.generation.fetch_add(1, Ordering::AcqRel);
        self.heartbeat_due.notify_one();
    }

    /// Drops the references to all disks, which must be closed already.
    pub fn forget_disks(&self) {
        self.local.write().clear();
        self.read_only.write().clear();
    }

    pub fn set_absent(&self, path: PathBuf, why: DiskFailure) {
        self.absent.lock().insert(path, why);
    }

    pub fn absent(&self) -> Vec<(PathBuf, DiskFailure)> {
        let mut absent: Vec<_> = self.absent.lock().iter().map(|(path, why)| (path.clone(), why.clone())).collect();
        absent.sort_by(|left, right| left.0.cmp(&right.0));
        absent
    }

    pub fn local_disks(&self) -> Vec<Arc<LocalDisk>> {
        let mut disks: Vec<_> = self.local.read().values().cloned().collect();
        disks.sort_by(|left, right| left.path().cmp(right.path()));
        disks
    }

    /// Returns each Raft group, and whether it has a leader and a majority of its voters is up. Both are checked
    /// because a leader that has lost its followers does not step down, nor does a follower forget it.
    pub fn ready(&self) -> Vec<(GroupId, bool)> {
        let led = |group| self.replicas.ready(group) || self.peers.lock().leader(group).is_some();
        let map = self.map();
        let own = self.ended(&map);
        let runs = |group: GroupId, (replica, disk): (ReplicaId, DiskId)| {
            Disks::is_up(self, disk)
                && !own.iter().any(|(_, ended)| (ended.group, ended.replica) == (group, replica))
                && self.peers.lock().ended(group, replica).is_none()
        };
        let groups = map.groups.iter().map(|group| {
            let running = group.replicas.iter().filter(|voter| runs(group.id, **voter)).count();
            (group.id, 2 * running > group.replicas.len() && led(group.id))
        });
        groups.collect()
    }

    /// Whether the cluster map is known, every Raft group is [`Self::ready`], and no other cluster claims this node's
    /// address.
    pub fn is_ready(&self) -> bool {
        let ready = self.ready();
        !ready.is_empty() && ready.iter().all(|(_, ready)| *ready) && self.formation.conflict().is_none()
    }

    /// Whether the leader of the group is a replica of this process.
    pub fn leads(&self, group: GroupId) -> bool {
        let leader = self.replicas.leader(group);
        leader.is_some_and(|(_, disk)| self.local.read().contains_key(&disk))
    }

    pub fn open_disk(&self, id: DiskId) -> Option<Arc<LocalDisk>> {
        self.local.read().get(&id).cloned()
    }

    /// Returns the capacity and the writable bytes of any node's disk, if they are known.
    pub fn capacity_and_free(&self, id: DiskId) -> Option<(u64, u64)> {
        let own = self.open_disk(id).map(|disk| (disk.store.usage().capacity, disk.writable_bytes()));
        own.or_else(|| self.peers.lock().capacity_and_free(id))
    }

    /// Whether background work may store `len` more bytes on a disk.
    fn has_space(&self, id: DiskId, len: u32, purpose: Purpose) -> bool {
        // If the free space is unknown, let the disk decide.
        self.capacity_and_free(id).is_none_or(|(capacity, free)| {
            free >= purpose.limit(capacity, self.memory.reserve.of(capacity)).saturating_add(len.into())
        })
    }

    /// Lists the Raft groups whose leader is on one of this node's open disks.
    fn locally_led_groups(&self, map: &ClusterMap) -> Vec<Lead> {
        let lead =
            |group| self.replicas.elected(group).map(|(term, replica, disk)| Lead { group, term, replica, disk });
        let leads = map.groups.iter().filter_map(|group| lead(group.id));
        leads.filter(|lead| self.local.read().contains_key(&lead.disk)).collect()
    }

    /// Returns the known leader of each group that has one.
    pub fn leaders(&self) -> Vec<(GroupId, ReplicaId, DiskId)> {
        let map = self.map();
        let here = self.locally_led_groups(&map);
        let peers = self.peers.lock();
        let led = map.groups.iter().filter_map(|group| {
            let here = here.iter().find(|lead| lead.group == group.id).map(|lead| (lead.replica, lead.disk));
            here.or_else(|| peers.leader(group.id)).map(|(replica, disk)| (group.id, replica, disk))
        });
        led.collect()
    }

    /// Returns the replicas that the cluster map assigns to open local disks but that are not running: all such voters,
    /// and joining replicas that stopped before their promotion.
    pub fn ended(&self, map: &ClusterMap) -> Vec<(DiskId, EndedNews)> {
        let known = self.replicas.ended();
        let reported = |group: GroupId, replica: ReplicaId| {
            known.iter().find(|ended| (ended.group, ended.replica) == (group, replica))
        };
        let mut ended = Vec::new();
        for group in &map.groups {
            let joining = group.joining.iter().map(|joining| (joining.replica, joining.disk));
            let joining = joining.filter(|(replica, _)| reported(group.id, *replica).is_some());
            for (replica, disk) in group.replicas.iter().copied().chain(joining) {
                if !self.local.read().contains_key(&disk) || self.replicas.runs(group.id, replica) {
                    continue;
                }
                let reported = reported(group.id, replica);
                let why = reported.map_or("the disk has no memory of it", |ended| ended.why.as_str());
                let why = why.chars().scan(0, |len, char| {
                    *len += char.len_utf8();
                    (*len <= MAX_WHY_LEN).then_some(char)
                });
                let broken = reported.is_some_and(|ended| ended.broken);
                ended.push((disk, EndedNews { group: group.id, replica, broken, why: why.collect() }));
            }
        }
        ended
    }
}

impl Disks for Inner {
    fn map(&self) -> Arc<ClusterMap> {
        self.map.read().clone()
    }

    fn refresh_map(&self) -> BoxFuture<'_, ()> {
        self.fetch_committed_map().map(drop).boxed()
    }

    fn disk(&self, id: DiskId) -> Option<Arc<dyn DiskService>> {
        if let Some(disk) = self.read_only.read().get(&id) {
            return Some(disk.clone());
        }
        match Disks::repair_disk(self, id) {
            Some(disk) => Some(disk),
            None => self.map.read().disk(id).map(|_| Arc::new(AbsentDisk) as Arc<dyn DiskService>),
        }
    }

    fn repair_disk(&self, id: DiskId) -> Option<Arc<dyn RepairService>> {
        match self.open_disk(id) {
            Some(disk) => Some(disk),
            None => self.remote.repair_disk(id),
        }
    }

    fn is_up(&self, id: DiskId) -> bool {
        match self.local.read().get(&id) {
            Some(disk) => disk.is_up(),
            None => self.up.read().contains(&id),
        }
    }

    fn is_local(&self, id: DiskId) -> bool {
        self.local.read().contains_key(&id)
    }

    fn level(&self) -> Level {
        self.levels.get().active
    }

    fn level_report(
        &self,
        node: NodeId,
        raise_to: Option<Levels>,
    ) -> BoxFuture<'_, Result<Option<LevelReport>, ServiceError>> {
        if node == self.node {
            return async move { level::report(self, raise_to).await.map(Some) }.boxed();
        }
        async move { self.remote.level_report(&Disks::map(self), node, raise_to).await }.boxed()
    }

    fn scarce_memory(&self, node: NodeId) -> BoxFuture<'_, Vec<String>> {
        async move { self.remote.scarce_memory(&Disks::map(self), node).await }.boxed()
    }

    fn own_report(&self) -> Option<NodeReport> {
        Some(report::own(self))
    }

    fn reports(&self) -> BoxFuture<'_, Vec<NodeReport>> {
        report::collect(self).boxed()
    }

    fn overview(&self) -> BoxFuture<'_, Result<Overview, ServiceError>> {
        self.complete_overview().map(Ok).boxed()
    }
}

/// The node's shared state together with its cluster client, as used by the internal server and the background tasks.
pub struct View {
    pub inner: Arc<Inner>,
    pub client: Client,
}

impl World for View {
    fn client(&self) -> &Client {
        &self.client
    }

    fn repair_disk(&self, id: DiskId) -> Option<Arc<dyn RepairService>> {
        Disks::repair_disk(&*self.inner, id).filter(|_| Disks::is_up(&*self.inner, id))
    }

    fn has_room(&self, id: DiskId, len: u32) -> bool {
        self.inner.has_space(id, len, Purpose::Repair)
    }

    fn reserve(&self, capacity: u64) -> u64 {
        self.inner.memory.reserve.of(capacity)
    }

    fn has_space_for_move(&self, id: DiskId, len: u32) -> bool {
        self.inner.has_space(id, len, Purpose::Move)
    }

    fn release(&self, disk: DiskId, chunk: ChunkId, epoch: Epoch) -> BoxFuture<'_, Result<bool, DiskError>> {
        async move {
            let gone = || DiskError::Unavailable("the disk went down".to_owned());
            self.inner.open_disk(disk).ok_or_else(gone)?.release(chunk, epoch).await
        }
        .boxed()
    }

    fn set_checked(&self, disk: DiskId, misplaced: u64, settled: Option<u64>) {
        if let Some(disk) = self.inner.open_disk(disk) {
            disk.misplaced.store(misplaced, Ordering::Release);
            disk.settled.store(settled.unwrap_or(u64::MAX), Ordering::Release);
        }
    }

    fn leads(&self, group: GroupId) -> bool {
        self.inner.leads(group)
    }

    fn is_stored_by_all_voters(&self, group: GroupId, index: u64) -> bool {
        self.inner.replicas.is_stored_by_all_voters(group, index)
    }

    fn survives_recovery(&self, group: GroupId, index: u64) -> bool {
        self.inner.replicas.survives_recovery(group, index)
    }

    fn request_recovery_floors(&self, group: GroupId, index: u64) {
        self.inner.replicas.request_recovery_floors(group, index);
    }

    fn pressure(&self) -> &Mutex<Pressure> {
        &self.inner.pressure
    }

    fn pace(&self) -> &Pace {
        &self.inner.pace
    }

    fn generation(&self) -> u64 {
        self.inner.generation.load(Ordering::Acquire)
    }
}
