//! Shared state of a node: its open disks, its replicas and the newest cluster map.

mod backend;
mod heartbeats;
mod maps;

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use cairn_storage_api::client::{Client, ClusterDisks, DiskError, DiskService, RepairService, ServiceError};
use cairn_storage_api::cluster::failure::{DiskFailure, DiskFailureKind};
use cairn_storage_api::cluster::report::NodeReport;
use cairn_storage_api::cluster::space::WritePurpose;
use cairn_storage_api::status::{ClusterOverview, LevelReport, MAX_REASON_LEN, StoppedReplicaReport};
use cairn_storage_base::types::{
    ChunkId, ClusterId, ClusterLevel, ClusterMap, DiskId, DiskState, Epoch, GroupId, NodeEntry, NodeId, ReplicaId,
    SpacePressure, UpgradeLevels,
};
use cairn_storage_net::cluster::DiskIdentity;
use cairn_storage_net::cluster::peers::PeerTable;
use cairn_storage_net::remote::RpcClient;
use cairn_storage_net::wire::{DiskLocation, LeaderClaim};
use cairn_storage_raft::LocalReplicas;
use cairn_storage_repair::{MaintenanceNode, RepairLimiter};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, watch};

use self::maps::{MapExchange, pass_voters_to_replicas};
use super::disk::{AbsentDisk, DiskResources, LocalDisk, StartingDisks};
use super::formation::FormationTracker;
use super::level::{self, NodeLevels};
use super::options::NodeOptions;
use super::reachability::ReachabilityTracker;
use super::report::{self, NodeReportState};

pub struct NodeState {
    pub cluster: ClusterId,
    pub node_id: NodeId,
    /// Random id of this run of the process.
    pub session: u64,
    /// This node's id, address and rack, as it reports them to other nodes.
    pub node_entry: NodeEntry,
    /// The ids of all of this node's disks, open or not.
    pub own_disk_ids: Vec<DiskId>,
    pub options: NodeOptions,
    pub resources: DiskResources,
    pub replicas: LocalReplicas,
    pub rpc: Arc<RpcClient>,
    pub peers: Mutex<PeerTable>,
    pub levels: Arc<NodeLevels>,
    pub reports: NodeReportState,
    pub reachability: ReachabilityTracker,
    pub formation: FormationTracker,
    /// Whether a `cairn recover` on this node has yet to be committed to the cluster map. Until then, the map of any
    /// other recovery is not adopted.
    pub is_recovering: AtomicBool,
    /// Whether metadata that `cairn recover` may have rolled back has yet to be audited.
    pub is_audit_due: AtomicBool,
    /// Notified to send heartbeats immediately. `map_refresh_due` is notified to fetch a newer cluster map.
    pub heartbeat_due: Notify,
    pub map_refresh_due: Notify,
    /// Publishes the epoch of the cluster map whenever the map changes.
    pub epoch: watch::Sender<Epoch>,
    map: RwLock<Arc<ClusterMap>>,
    map_exchange: MapExchange,
    /// The disks that are open.
    open_disks: RwLock<HashMap<DiskId, Arc<LocalDisk>>>,
    pub starting_disks: StartingDisks,
    /// The disks that are down because they ran out of space, and still serve chunks.
    pub read_only_disks: RwLock<HashMap<DiskId, Arc<LocalDisk>>>,
    /// The remote disks that are up.
    remote_disks_up: RwLock<HashSet<DiskId>>,
    /// The configured data directories that are not open, each with the reason.
    absent_disks: Mutex<HashMap<PathBuf, DiskFailure>>,
    cluster_change_count: AtomicU64,
    repair_limiter: RepairLimiter,
    pressure: Mutex<SpacePressure>,
}

/// The inputs of [`NodeState::new`].
pub struct NodeStateParts {
    pub node_entry: NodeEntry,
    pub session: u64,
    pub options: NodeOptions,
    pub resources: DiskResources,
    pub replicas: LocalReplicas,
    pub rpc: Arc<RpcClient>,
    pub map: ClusterMap,
    pub locations: Vec<DiskLocation>,
    pub is_recovering: bool,
    pub levels: Arc<NodeLevels>,
}

impl NodeState {
    pub fn new(identity: &DiskIdentity, parts: NodeStateParts) -> Self {
        let NodeStateParts {
            node_entry,
            session,
            options,
            resources,
            replicas,
            rpc,
            levels,
            map,
            locations,
            is_recovering,
        } = parts;
        let peers = PeerTable::new(identity.node, session, locations);
        rpc.set_disk_locations(peers.remote_disk_addresses(), &peers.disk_locations());
        rpc.set_cluster_stamp(&map);
        pass_voters_to_replicas(&replicas, &map);
        let map = Arc::new(map);
        resources.set_map(map.clone());
        let repair_limiter = RepairLimiter::new(options.repair.least_rate, options.repair.rate);
        Self {
            cluster: identity.cluster,
            node_id: identity.node,
            session,
            node_entry,
            own_disk_ids: identity.siblings.iter().map(|sibling| sibling.disk).collect(),
            formation: FormationTracker::load(&options.directories, identity.cluster),
            reachability: ReachabilityTracker::default(),
            reports: NodeReportState::new(&identity.siblings, &options.directories),
            is_audit_due: AtomicBool::new(super::rollback::is_audit_due(&options.directories)),
            options,
            resources,
            replicas,
            rpc,
            peers: Mutex::new(peers),
            levels,
            is_recovering: AtomicBool::new(is_recovering),
            heartbeat_due: Notify::new(),
            map_refresh_due: Notify::new(),
            epoch: watch::Sender::new(map.epoch),
            map_exchange: MapExchange::new(map.clone()),
            map: RwLock::new(map),
            open_disks: RwLock::default(),
            starting_disks: StartingDisks::default(),
            read_only_disks: RwLock::default(),
            remote_disks_up: RwLock::default(),
            absent_disks: Mutex::default(),
            cluster_change_count: AtomicU64::new(0),
            repair_limiter,
            pressure: Mutex::default(),
        }
    }

    /// Updates the set of remote disks that are up.
    fn set_remote_disks_up(&self, up: HashSet<DiskId>) {
        let mut current = self.remote_disks_up.write();
        if *current != up {
            for disk in up.symmetric_difference(&current) {
                tracing::info!(%disk, up = up.contains(disk), "a remote disk changed state");
            }
            *current = up;
            self.cluster_change_count.fetch_add(1, Ordering::AcqRel);
        }
    }

    /// Registers a newly opened disk and checks that it is not a stale copy. Call this before starting anything on it.
    ///
    /// # Errors
    /// Returns the reason if the disk is a stale copy. The disk is then marked as stale and stopped.
    pub fn register_disk_and_reject_stale(&self, disk: &LocalDisk) -> Result<(), DiskFailure> {
        let identity = disk.identity();
        self.peers.lock().register_local_disk_up_or_stale(
            self.local_disk_location(disk),
            &identity.lives,
            disk.db.sequence_at_open(),
        );
        self.copy_disk_locations_to_rpc();
        self.disable_and_fail_if_stale(disk)
    }

    /// Checks again that the disk is not a stale copy, using what other nodes' heartbeats have reported since it was
    /// opened.
    ///
    /// # Errors
    /// See [`NodeState::register_disk_and_reject_stale`].
    pub fn disable_and_fail_if_stale(&self, disk: &LocalDisk) -> Result<(), DiskFailure> {
        let Some(reason) = self.peers.lock().stale_copy_reason(disk.id()) else { return Ok(()) };
        disk.disable_as_stale_copy(reason);
        Err(DiskFailureKind::StaleCopy.with_reason(reason))
    }

    /// Whether the cluster map marks the disk as removed.
    pub fn is_disk_removed(&self, disk: DiskId) -> bool {
        self.map().disk(disk).is_some_and(|entry| entry.state == DiskState::Removed)
    }

    fn stale_copy_paths(&self) -> Vec<String> {
        let stale = self.absent_disks().into_iter().filter(|(_, reason)| reason.kind == DiskFailureKind::StaleCopy);
        stale.map(|(path, _)| path.display().to_string()).collect()
    }

    fn stop_stale_disks(&self) {
        for disk in self.open_local_disks() {
            // A stale disk stops itself, and its supervisor then closes it.
            let _ = self.disable_and_fail_if_stale(&disk);
        }
    }

    fn local_disk_location(&self, disk: &LocalDisk) -> DiskLocation {
        let node = self.node_id;
        let address = self.node_entry.address.clone();
        DiskLocation {
            disk: disk.id(),
            node,
            address,
            life: disk.identity().current_incarnation(),
            synced: disk.db.synced_sequence().max(disk.db.sequence_at_open()),
        }
    }

    fn copy_disk_locations_to_rpc(&self) {
        // Hold the lock, so that older locations cannot replace newer ones.
        let peers = self.peers.lock();
        self.rpc.set_disk_locations(peers.remote_disk_addresses(), &peers.disk_locations());
    }

    pub fn add_disk(&self, disk: Arc<LocalDisk>) {
        metrics::gauge!("cairn_disk_up", "disk" => disk.id().to_string()).set(1.0);
        self.absent_disks.lock().remove(disk.path());
        self.peers.lock().record_local_location_and_mark_up(self.local_disk_location(&disk));
        self.open_disks.write().insert(disk.id(), disk);
        self.cluster_change_count.fetch_add(1, Ordering::AcqRel);
        self.heartbeat_due.notify_one();
    }

    pub fn move_disk_to_absent(&self, disk: &LocalDisk, reason: DiskFailure) {
        metrics::gauge!("cairn_disk_up", "disk" => disk.id().to_string()).set(0.0);
        self.absent_disks.lock().insert(disk.path().to_owned(), reason);
        self.open_disks.write().remove(&disk.id());
        self.cluster_change_count.fetch_add(1, Ordering::AcqRel);
        self.heartbeat_due.notify_one();
    }

    /// Drops the references to all disks, which must be closed already.
    pub fn clear_disks(&self) {
        self.open_disks.write().clear();
        self.read_only_disks.write().clear();
    }

    pub fn mark_disk_absent(&self, path: PathBuf, reason: DiskFailure) {
        self.absent_disks.lock().insert(path, reason);
    }

    pub fn absent_disks(&self) -> Vec<(PathBuf, DiskFailure)> {
        let mut absent: Vec<_> =
            self.absent_disks.lock().iter().map(|(path, reason)| (path.clone(), reason.clone())).collect();
        absent.sort_by(|left, right| left.0.cmp(&right.0));
        absent
    }

    pub fn open_local_disks(&self) -> Vec<Arc<LocalDisk>> {
        let mut disks: Vec<_> = self.open_disks.read().values().cloned().collect();
        disks.sort_by(|left, right| left.path().cmp(right.path()));
        disks
    }

    /// Returns each Raft group, and whether it has a leader and a majority of its voters is up. Both are checked
    /// because a leader that has lost its followers does not step down, nor does a follower forget it.
    pub fn group_readiness(&self) -> Vec<(GroupId, bool)> {
        let has_leader = |group| self.replicas.has_leader(group) || self.peers.lock().reported_leader(group).is_some();
        let map = self.map();
        let stopped_here = self.stopped_replicas(&map);
        let is_running = |group: GroupId, (replica, disk): (ReplicaId, DiskId)| {
            ClusterDisks::is_up(self, disk)
                && !stopped_here.iter().any(|(_, stopped)| (stopped.group, stopped.replica) == (group, replica))
                && self.peers.lock().broken_flag_if_replica_stopped(group, replica).is_none()
        };
        let groups = map.groups.iter().map(|group| {
            let running = group.replicas.iter().filter(|voter| is_running(group.id, **voter)).count();
            (group.id, 2 * running > group.replicas.len() && has_leader(group.id))
        });
        groups.collect()
    }

    /// Whether the cluster map is known, every Raft group is [`Self::group_readiness`], and no other cluster claims this node's
    /// address.
    pub fn is_ready(&self) -> bool {
        let ready = self.group_readiness();
        !ready.is_empty() && ready.iter().all(|(_, ready)| *ready) && self.formation.recent_address_conflict().is_none()
    }

    /// Whether the leader of the group is a replica of this process.
    pub fn leads_group(&self, group: GroupId) -> bool {
        let leader = self.replicas.leader(group);
        leader.is_some_and(|(_, disk)| self.open_disks.read().contains_key(&disk))
    }

    pub fn find_open_disk(&self, id: DiskId) -> Option<Arc<LocalDisk>> {
        self.open_disks.read().get(&id).cloned()
    }

    /// Returns the capacity and the writable bytes of any node's disk, if they are known.
    pub fn capacity_and_free(&self, id: DiskId) -> Option<(u64, u64)> {
        let own = self.find_open_disk(id).map(|disk| (disk.store.usage().capacity, disk.writable_bytes()));
        own.or_else(|| self.peers.lock().capacity_and_free(id))
    }

    /// Whether background work may store `len` more bytes on a disk.
    fn has_space(&self, id: DiskId, len: u32, purpose: WritePurpose) -> bool {
        // If the free space is unknown, let the disk decide.
        self.capacity_and_free(id).is_none_or(|(capacity, free)| {
            free >= purpose
                .min_free_bytes(capacity, self.resources.reserve.bytes_for_capacity(capacity))
                .saturating_add(len.into())
        })
    }

    /// Lists the Raft groups whose leader is on one of this node's open disks.
    fn locally_led_groups(&self, map: &ClusterMap) -> Vec<LeaderClaim> {
        let lead = |group| {
            self.replicas.leader_with_term(group).map(|(term, replica, disk)| LeaderClaim {
                group,
                term,
                replica,
                disk,
            })
        };
        let leads = map.groups.iter().filter_map(|group| lead(group.id));
        leads.filter(|lead| self.open_disks.read().contains_key(&lead.disk)).collect()
    }

    /// Returns the known leader of each group that has one.
    pub fn known_leaders(&self) -> Vec<(GroupId, ReplicaId, DiskId)> {
        let map = self.map();
        let local = self.locally_led_groups(&map);
        let peers = self.peers.lock();
        let by_group = map.groups.iter().filter_map(|group| {
            let local = local.iter().find(|lead| lead.group == group.id).map(|lead| (lead.replica, lead.disk));
            local.or_else(|| peers.reported_leader(group.id)).map(|(replica, disk)| (group.id, replica, disk))
        });
        by_group.collect()
    }

    /// Returns the replicas that the cluster map assigns to open local disks but that are not running: all such voters,
    /// and joining replicas that stopped before their promotion.
    pub fn stopped_replicas(&self, map: &ClusterMap) -> Vec<(DiskId, StoppedReplicaReport)> {
        let known = self.replicas.stopped_replicas();
        let reported = |group: GroupId, replica: ReplicaId| {
            known.iter().find(|stopped| (stopped.group, stopped.replica) == (group, replica))
        };
        let mut stopped = Vec::new();
        for group in &map.groups {
            let joining = group.joining.iter().map(|joining| (joining.replica, joining.disk));
            let joining = joining.filter(|(replica, _)| reported(group.id, *replica).is_some());
            for (replica, disk) in group.replicas.iter().copied().chain(joining) {
                if !self.open_disks.read().contains_key(&disk) || self.replicas.is_running(group.id, replica) {
                    continue;
                }
                let reported = reported(group.id, replica);
                let reason = reported.map_or("the disk has no memory of it", |stopped| stopped.why.as_str());
                let reason = reason.chars().scan(0, |len, char| {
                    *len += char.len_utf8();
                    (*len <= MAX_REASON_LEN).then_some(char)
                });
                let broken = reported.is_some_and(|stopped| stopped.broken);
                stopped.push((disk, StoppedReplicaReport { group: group.id, replica, broken, why: reason.collect() }));
            }
        }
        stopped
    }
}

impl ClusterDisks for NodeState {
    fn map(&self) -> Arc<ClusterMap> {
        self.map.read().clone()
    }

    fn refresh_map(&self) -> BoxFuture<'_, ()> {
        self.fetch_and_adopt_committed_map().map(drop).boxed()
    }

    fn disk(&self, id: DiskId) -> Option<Arc<dyn DiskService>> {
        if let Some(disk) = self.read_only_disks.read().get(&id) {
            return Some(disk.clone());
        }
        match ClusterDisks::repair_disk(self, id) {
            Some(disk) => Some(disk),
            None => self.map.read().disk(id).map(|_| Arc::new(AbsentDisk) as Arc<dyn DiskService>),
        }
    }

    fn repair_disk(&self, id: DiskId) -> Option<Arc<dyn RepairService>> {
        match self.find_open_disk(id) {
            Some(disk) => Some(disk),
            None => self.rpc.repair_service(id),
        }
    }

    fn is_up(&self, id: DiskId) -> bool {
        match self.open_disks.read().get(&id) {
            Some(disk) => disk.is_up(),
            None => self.remote_disks_up.read().contains(&id),
        }
    }

    fn is_local(&self, id: DiskId) -> bool {
        self.open_disks.read().contains_key(&id)
    }

    fn level(&self) -> ClusterLevel {
        self.levels.current().active
    }

    fn level_report(
        &self,
        node: NodeId,
        raise_to: Option<UpgradeLevels>,
    ) -> BoxFuture<'_, Result<Option<LevelReport>, ServiceError>> {
        if node == self.node_id {
            return async move { level::report_or_raise_levels(self, raise_to).await.map(Some) }.boxed();
        }
        async move { self.rpc.raise_or_fetch_levels(&ClusterDisks::map(self), node, raise_to).await }.boxed()
    }

    fn scarce_memory(&self, node: NodeId) -> BoxFuture<'_, Vec<String>> {
        async move { self.rpc.fetch_scarce_memory(&ClusterDisks::map(self), node).await }.boxed()
    }

    fn own_report(&self) -> Option<NodeReport> {
        Some(report::build_own_report(self))
    }

    fn reports(&self) -> BoxFuture<'_, Vec<NodeReport>> {
        report::collect_reports(self).boxed()
    }

    fn overview(&self) -> BoxFuture<'_, Result<ClusterOverview, ServiceError>> {
        self.fetch_relay_or_own_overview().map(Ok).boxed()
    }
}

/// The node's shared state together with its cluster client, as used by the internal server and the background tasks.
pub struct NodeContext {
    pub state: Arc<NodeState>,
    pub client: Client,
}

impl MaintenanceNode for NodeContext {
    fn client(&self) -> &Client {
        &self.client
    }

    fn repair_disk(&self, id: DiskId) -> Option<Arc<dyn RepairService>> {
        ClusterDisks::repair_disk(&*self.state, id).filter(|_| ClusterDisks::is_up(&*self.state, id))
    }

    fn has_room(&self, id: DiskId, len: u32) -> bool {
        self.state.has_space(id, len, WritePurpose::Repair)
    }

    fn reserve(&self, capacity: u64) -> u64 {
        self.state.resources.reserve.bytes_for_capacity(capacity)
    }

    fn has_space_for_move(&self, id: DiskId, len: u32) -> bool {
        self.state.has_space(id, len, WritePurpose::Move)
    }

    fn release(&self, disk: DiskId, chunk: ChunkId, epoch: Epoch) -> BoxFuture<'_, Result<bool, DiskError>> {
        async move {
            let disk_down = || DiskError::Unavailable("the disk went down".to_owned());
            self.state.find_open_disk(disk).ok_or_else(disk_down)?.delete_misplaced_unless_pinned(chunk, epoch).await
        }
        .boxed()
    }

    fn set_checked(&self, disk: DiskId, misplaced: u64, settled: Option<u64>) {
        if let Some(disk) = self.state.find_open_disk(disk) {
            disk.misplaced_chunks.store(misplaced, Ordering::Release);
            disk.settled_generation.store(settled.unwrap_or(u64::MAX), Ordering::Release);
        }
    }

    fn leads(&self, group: GroupId) -> bool {
        self.state.leads_group(group)
    }

    fn is_stored_by_all_voters(&self, group: GroupId, index: u64) -> bool {
        self.state.replicas.is_stored_by_all_voters(group, index)
    }

    fn survives_recovery(&self, group: GroupId, index: u64) -> bool {
        self.state.replicas.survives_recovery(group, index)
    }

    fn request_recovery_floors(&self, group: GroupId, index: u64) {
        self.state.replicas.request_recovery_floors(group, index);
    }

    fn pressure(&self) -> &Mutex<SpacePressure> {
        &self.state.pressure
    }

    fn pace(&self) -> &RepairLimiter {
        &self.state.repair_limiter
    }

    fn generation(&self) -> u64 {
        self.state.cluster_change_count.load(Ordering::Acquire)
    }
}
