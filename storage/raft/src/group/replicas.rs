//! The replicas of this process: creation, startup and shutdown. `service` handles their requests.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_storage_base::database_error::DatabaseErrorKind;
use cairn_storage_base::runtime;
use cairn_storage_base::supervisor::tasks;
use cairn_storage_base::types::{ClusterId, ClusterLevel, DiskId, GroupId, ReplicaId};
use futures::future::BoxFuture;
use openraft::errors::{InitializeError, RaftError};
use parking_lot::{Mutex, RwLock};
use tokio::task::AbortHandle;

use super::heartbeat::{self, HeartbeatState};
use super::network::{RaftTransport, ReplicaConnectionFactory};
use super::pipeline::flow::PipelinedAppendBudget;
use super::preparation::ReplicaOpener;
use super::read::ReadIndexRounds;
use super::replica::{Replica, ReplicaStatus, StoppedLocalReplica};
use super::snapshot::receive::SnapshotReceiver;
use super::space::{DiskSpaceLevels, SpaceLevel};
use super::upkeep;
use crate::consensus;
use crate::consensus::codec::{self, ReplicaRecord};
use crate::disk_db::writer::RaftDbChange;
use crate::disk_db::{DiskDb, keys};
use crate::lease::LEADER_LEASE;
use crate::proposer::Proposer;
use crate::reader::StoreReader;
use crate::replica_tasks::ReplicaTasks;
use crate::round_trips::RoundTripEstimator;
use crate::settings::RaftSettings;
use crate::state_machine::Raft;
use crate::store::StateMachineFactory;

/// Why a replica was not started. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum ReplicaStartError {
    /// The replica's log has lost acknowledged data or is not its own. It must be replaced and never run again.
    #[error("replica {replica} of group {group} has lost data and must be replaced: {why}")]
    Lost { group: GroupId, replica: ReplicaId, why: String },
    /// The request conflicts with the disk's records or the running replicas, such as another replica of the same
    /// group.
    #[error("replica {replica} of group {group} is refused: {why}")]
    Refused { group: GroupId, replica: ReplicaId, why: String },
    /// The state machine failed on state that all replicas share, so a replacement would fail too.
    #[error("replica {replica} of group {group} has invalid state: {why}")]
    Broken { group: GroupId, replica: ReplicaId, why: String },
    /// The disk failed.
    #[error("replica {replica} of group {group} cannot be started: {why}")]
    Failed { group: GroupId, replica: ReplicaId, why: String },
}

impl ReplicaStartError {
    /// Returns the kind of the RocksDB error with which the disk failed.
    pub fn database_error_kind(&self) -> DatabaseErrorKind {
        match self {
            Self::Failed { why, .. } => DatabaseErrorKind::from_wrapped_status(why),
            Self::Lost { .. } | Self::Refused { .. } | Self::Broken { .. } => DatabaseErrorKind::Other,
        }
    }
}

/// Why a membership change failed, or has an unknown outcome.
#[derive(Debug, Clone, thiserror::Error)]
pub enum MembershipChangeError {
    #[error("the group has no leader that responds")]
    Unavailable,
    #[error("membership change refused: {0}")]
    Refused(String),
}

/// Whether a replica is expected to have state on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicaOrigin {
    /// The replica's id was just allocated. It may be started as new again for as long as it has never voted.
    New,
    /// The replica has run before. If the disk has no record of it, it lost votes and entries and is not started.
    Existing,
}

/// The replicas of a process. Cheap to clone; clones share the same state.
#[derive(Clone)]
pub struct LocalReplicas {
    pub(crate) registry: Arc<ReplicaRegistry>,
}

pub(crate) struct ReplicaRegistry {
    pub(crate) cluster: ClusterId,
    pub(crate) settings: RaftSettings,
    pub(crate) transport: Option<Arc<dyn RaftTransport>>,
    config: Arc<openraft::Config>,
    stores: Arc<dyn StateMachineFactory>,
    groups: RwLock<HashMap<GroupId, LocalGroup>>,
    disks: Mutex<HashMap<DiskId, WatchedDisk>>,
    /// Replicas that should be running on this process's disks but are not.
    stopped: Mutex<BTreeMap<(GroupId, ReplicaId), StoppedLocalReplica>>,
    background_tasks: Mutex<Vec<AbortHandle>>,
    pub(crate) space_levels: Arc<DiskSpaceLevels>,
    pub(super) stalls: Mutex<super::stall::StallTracker>,
    /// Limits the frames that all outgoing snapshots hold in memory.
    pub(super) snapshot_budget: Arc<tokio::sync::Semaphore>,
    outgoing_budget: PipelinedAppendBudget,
    pub(super) incoming_budget: PipelinedAppendBudget,
    /// Held while a disk's damaged metadata is repaired.
    pub(crate) repair_lock: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Default, Clone)]
struct LocalGroup {
    replicas: Arc<[Arc<Replica>]>,
    /// The group's members, for routing requests when no replica runs here.
    members: Arc<[(ReplicaId, DiskId)]>,
}

struct WatchedDisk {
    db: Arc<DiskDb>,
    /// The task that stops the disk's replicas if the disk fails.
    failure_watcher: AbortHandle,
}

impl ReplicaRegistry {
    pub(crate) fn group_replicas(&self, group: GroupId) -> Arc<[Arc<Replica>]> {
        self.groups.read().get(&group).map(|group| group.replicas.clone()).unwrap_or_default()
    }

    /// Returns the cluster's active level. Without a transport, there is no older process to consider.
    pub(crate) fn cluster_level(&self) -> ClusterLevel {
        self.transport.as_ref().map_or(ClusterLevel::NEWEST, |transport| transport.level())
    }

    pub(crate) fn all_replicas(&self) -> Vec<Arc<Replica>> {
        self.groups.read().values().flat_map(|group| group.replicas.iter().cloned()).collect()
    }

    pub(crate) fn find_replica(&self, group: GroupId, replica: ReplicaId) -> Option<Arc<Replica>> {
        self.group_replicas(group).iter().find(|candidate| candidate.id == replica).cloned()
    }

    pub(crate) fn disk_dbs(&self) -> Vec<Arc<DiskDb>> {
        self.disks.lock().values().map(|disk| disk.db.clone()).collect()
    }

    pub(crate) fn has_disk(&self, disk: DiskId) -> bool {
        self.disks.lock().contains_key(&disk)
    }

    pub(crate) fn disk_db(&self, disk: DiskId) -> Option<Arc<DiskDb>> {
        self.disks.lock().get(&disk).map(|tasks| tasks.db.clone())
    }

    pub(crate) fn has_stopped(&self, group: GroupId, replica: ReplicaId) -> bool {
        self.stopped.lock().contains_key(&(group, replica))
    }

    pub(crate) fn known_members(&self, group: GroupId) -> Arc<[(ReplicaId, DiskId)]> {
        self.groups.read().get(&group).map(|group| group.members.clone()).unwrap_or_default()
    }

    pub(crate) fn record_stopped(&self, stopped: StoppedLocalReplica) {
        self.stopped.lock().insert((stopped.group, stopped.replica), stopped);
    }

    /// Stops the replicas that `filter` selects.
    pub(crate) async fn stop_replicas(&self, filter: impl Fn(&Replica) -> bool) {
        let stopping: Vec<_> = self.all_replicas().into_iter().filter(|replica| filter(replica)).collect();
        self.retain_for_reads(&stopping);
        let is_stopping = |group, id| stopping.iter().any(|replica| (replica.group, replica.id) == (group, id));
        futures::future::join_all(
            stopping.iter().map(|replica| replica.hand_off_leadership_and_stop(|id| !is_stopping(replica.group, id))),
        )
        .await;
        for group in self.groups.write().values_mut() {
            let remains = |replica: &&Arc<Replica>| !stopping.iter().any(|stopped| Arc::ptr_eq(stopped, replica));
            group.replicas = group.replicas.iter().filter(remains).cloned().collect();
        }
    }
}

impl LocalReplicas {
    /// Creates an empty set of replicas. `stores` opens their state machines. Must be called within a Tokio runtime.
    pub fn new(
        cluster: ClusterId,
        transport: Option<Arc<dyn RaftTransport>>,
        settings: RaftSettings,
        stores: Arc<dyn StateMachineFactory>,
    ) -> Result<Self, String> {
        if Duration::from_millis(settings.election_min_ms) < LEADER_LEASE {
            return Err(format!("an election timeout below {LEADER_LEASE:?} would break the leases of other nodes"));
        }
        let config = Arc::new(consensus::openraft_config(&settings).map_err(|error| error.to_string())?);
        let registry = Arc::new(ReplicaRegistry {
            cluster,
            settings,
            transport,
            config,
            stores,
            groups: RwLock::default(),
            disks: Mutex::default(),
            stopped: Mutex::default(),
            background_tasks: Mutex::default(),
            space_levels: Arc::default(),
            stalls: Mutex::default(),
            snapshot_budget: super::snapshot::send::snapshot_frame_budget(),
            outgoing_budget: PipelinedAppendBudget::for_outgoing(),
            incoming_budget: PipelinedAppendBudget::for_incoming(),
            repair_lock: Arc::default(),
        });
        *registry.background_tasks.lock() = vec![
            tasks::RAFT_TIMERS.spawn(Arc::downgrade(&registry), heartbeat::run).abort_handle(),
            tasks::RAFT_UPKEEP.spawn(Arc::downgrade(&registry), upkeep::run).abort_handle(),
        ];
        Ok(Self { registry })
    }

    /// Starts a replica on a disk of this process. It stops automatically if the disk fails.
    #[inline(never)]
    pub fn start_replica(
        &self,
        db: Arc<DiskDb>,
        group: GroupId,
        replica: ReplicaId,
        origin: ReplicaOrigin,
    ) -> BoxFuture<'_, Result<(), ReplicaStartError>> {
        Box::pin(self.start_replica_unboxed(db, group, replica, origin))
    }

    async fn start_replica_unboxed(
        &self,
        db: Arc<DiskDb>,
        group: GroupId,
        replica: ReplicaId,
        origin: ReplicaOrigin,
    ) -> Result<(), ReplicaStartError> {
        let disk = db.disk();
        let started = self.try_start(db, group, replica, origin).await;
        match &started {
            Ok(()) => drop(self.registry.stopped.lock().remove(&(group, replica))),
            Err(ReplicaStartError::Lost { why, .. } | ReplicaStartError::Broken { why, .. }) => {
                let broken = matches!(started, Err(ReplicaStartError::Broken { .. }));
                self.registry.record_stopped(StoppedLocalReplica {
                    group,
                    replica,
                    disk,
                    broken,
                    is_lost: !broken,
                    why: why.clone(),
                });
            }
            Err(ReplicaStartError::Refused { .. } | ReplicaStartError::Failed { .. }) => {}
        }
        started
    }

    async fn try_start(
        &self,
        db: Arc<DiskDb>,
        group: GroupId,
        replica: ReplicaId,
        origin: ReplicaOrigin,
    ) -> Result<(), ReplicaStartError> {
        let failed_error = |why: String| ReplicaStartError::Failed { group, replica, why };
        if self.registry.find_replica(group, replica).is_some() {
            return Err(ReplicaStartError::Refused { group, replica, why: "it is already running".to_owned() });
        }
        let opener = ReplicaOpener {
            db: db.clone(),
            cluster: self.registry.cluster,
            group,
            replica,
            origin,
            settings: self.registry.settings.clone(),
            stores: self.registry.stores.clone(),
        };
        let prepared = runtime::spawn_blocking(move || opener.open()).await;
        let (log, machine, store) = prepared.map_err(|error| failed_error(error.to_string()))??;
        let stopped_by = db.record_replica_start(group);
        if !log.is_empty() {
            log.leases().record_restart(stopped_by);
        }
        let next_apply_index = machine.watch_next_apply_index();
        let installed_snapshots = machine.installed_snapshots();
        let state_error = machine.state_error();
        let apply_gate = machine.apply_gate();
        let unrepeatable_index = machine.unrepeatable_index();
        let entry_limit = machine.entry_limit();
        let round_trips = Arc::new(RoundTripEstimator::default());
        let connections = ReplicaConnectionFactory {
            registry: Arc::downgrade(&self.registry),
            group,
            disk: db.disk(),
            leases: log.leases().clone(),
            round_trips: round_trips.clone(),
            budget: self.registry.outgoing_budget.clone(),
        };
        let raft = Raft::new(replica, self.registry.config.clone(), connections, log.clone(), machine).await;
        // `Raft::new` replays committed entries, so state machine and log errors can surface here.
        let raft = raft.map_err(|error| match state_error.get() {
            Some(why) => ReplicaStartError::Broken { group, replica, why: why.clone() },
            None if log.is_damaged() => ReplicaStartError::Lost { group, replica, why: error.to_string() },
            None => failed_error(error.to_string()),
        })?;
        let settings = &self.registry.settings;
        let tasks = ReplicaTasks::default();
        let started = Arc::new(Replica {
            group,
            id: replica,
            db: db.clone(),
            proposer: Proposer::start(group, raft.clone(), log.clone(), entry_limit, round_trips, settings, &tasks),
            reader: StoreReader::new(db.clone(), store.clone()),
            read_rounds: ReadIndexRounds::start(replica, raft.clone(), log.clone(), settings, &tasks),
            heartbeat: HeartbeatState::start(raft.clone(), &tasks),
            tasks,
            raft,
            log,
            store,
            next_apply_index,
            installed_snapshots,
            state_error,
            apply_gate,
            unrepeatable_index,
            snapshot_receiver: SnapshotReceiver::default(),
            shortage: Default::default(),
            commit_watch: Default::default(),
            lags: Default::default(),
            state_size: Default::default(),
            load: Default::default(),
            starved_check_lock: Arc::default(),
            peer_floors: Default::default(),
            exports: Arc::default(),
            stopped: AtomicBool::new(false),
            stop_signal: Default::default(),
            space_levels: self.registry.space_levels.clone(),
        });
        self.spawn_stop_on_disk_failure(db);
        let mut groups = self.registry.groups.write();
        let entry = groups.entry(group).or_default();
        entry.replicas = entry.replicas.iter().cloned().chain([started]).collect();
        Ok(())
    }

    fn spawn_stop_on_disk_failure(&self, db: Arc<DiskDb>) {
        let disk = db.disk();
        let mut disks = self.registry.disks.lock();
        if disks.contains_key(&disk) {
            return;
        }
        let registry: Weak<ReplicaRegistry> = Arc::downgrade(&self.registry);
        let task =
            tasks::DISK_FAILURE.spawn((registry, db.watch_failure()), move |(registry, mut failure)| async move {
                if failure.wait_for(Option::is_some).await.is_ok()
                    && let Some(registry) = registry.upgrade()
                {
                    registry.stop_replicas(|replica| replica.db.disk() == disk).await;
                }
            });
        disks.insert(disk, WatchedDisk { db, failure_watcher: task.abort_handle() });
    }

    /// Stops the replicas of a disk that is lost or being removed. Its database closes when the last reference is
    /// dropped.
    pub async fn stop_disk_replicas_and_close(&self, disk: DiskId) {
        let tasks = self.registry.disks.lock().remove(&disk);
        self.registry.stopped.lock().retain(|_, stopped| stopped.disk != disk);
        self.registry.stop_replicas(|replica| replica.db.disk() == disk).await;
        self.registry.release_read_only_replicas();
        if let Some(WatchedDisk { db, failure_watcher }) = tasks {
            failure_watcher.abort();
            close_database(db, DiskDb::close).await;
        }
    }

    /// Stops one replica. It can be started again.
    pub async fn stop_replica(&self, group: GroupId, replica: ReplicaId) {
        self.registry.stop_replicas(|candidate| candidate.group == group && candidate.id == replica).await;
    }

    /// Transfers leadership of the group to the voter `to`, if a replica here leads it.
    pub async fn transfer_leadership(&self, group: GroupId, to: ReplicaId) {
        self.transfer_leadership_to_any(group, vec![to]).await;
    }

    /// Like [`Self::transfer_leadership`], to the most up-to-date of `voters`.
    pub async fn transfer_leadership_to_any(&self, group: GroupId, voters: Vec<ReplicaId>) {
        if let Some(leader) =
            self.registry.group_replicas(group).iter().find(|replica| replica.term_if_leader().is_some())
        {
            // Skip a voter whose disk is nearly full: it would immediately transfer leadership again.
            let membership = leader.membership();
            let is_starved = |voter| {
                membership
                    .get_node(&voter)
                    .is_some_and(|disk| self.registry.space_levels.level_of(*disk) == SpaceLevel::Starved)
            };
            leader.transfer_leadership_if_leader(|voter| voters.contains(&voter) && !is_starved(voter)).await;
        }
    }

    /// Permanently removes a stopped replica's log and state from a disk, and retires its id. The replica must no
    /// longer be a member of its group.
    pub async fn erase_and_retire_replica(
        &self,
        db: Arc<DiskDb>,
        group: GroupId,
        replica: ReplicaId,
    ) -> Result<(), ReplicaStartError> {
        let failed_error = |why: String| ReplicaStartError::Failed { group, replica, why };
        if self.registry.find_replica(group, replica).is_some() {
            return Err(ReplicaStartError::Refused { group, replica, why: "it is still running".to_owned() });
        }
        self.registry.stopped.lock().remove(&(group, replica));
        let stores = self.registry.stores.clone();
        let cluster = self.registry.cluster;
        runtime::spawn_blocking(move || {
            stores.open(db.database().clone(), group).and_then(|store| store.wipe()).map_err(io::Error::other)?;
            db.record_dropped_state();
            let record = codec::encode_replica(&ReplicaRecord { cluster, group, replica, retired: true })?;
            let state = |kind| keys::state_key(group, replica, kind);
            let mut changes = vec![
                RaftDbChange::PutState { key: state(keys::REPLICA_RECORD), value: record },
                RaftDbChange::DeleteEntries {
                    from: keys::log_entry_key(group, replica, 0),
                    to: keys::log_entry_key(group, replica, u64::MAX),
                },
            ];
            let kinds = [keys::VOTE, keys::COMMITTED, keys::PURGED, keys::LAST_LOG_ID, keys::RECOVERY_FLOOR];
            changes.extend(kinds.map(|kind| RaftDbChange::DeleteState { key: state(kind) }));
            Ok(db.writer().write(changes, true))
        })
        .await
        .map_err(|error| failed_error(error.to_string()))?
        .map_err(|error: io::Error| failed_error(error.to_string()))?
        .await
        .map_err(|error| failed_error(error.to_string()))
    }

    /// Initializes a group with these voters, one of which must run here. Safe to repeat.
    pub async fn initialize_group(
        &self,
        group: GroupId,
        members: BTreeMap<ReplicaId, DiskId>,
    ) -> Result<(), MembershipChangeError> {
        let replicas = self.registry.group_replicas(group);
        let Some(replica) = replicas.iter().find(|replica| members.contains_key(&replica.id)) else {
            return Err(MembershipChangeError::Refused("no member of the group runs on this node".to_owned()));
        };
        match replica.raft.initialize(members).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(RaftError::APIError(error)) => Err(MembershipChangeError::Refused(error.to_string())),
            Err(RaftError::Fatal(_)) => Err(MembershipChangeError::Unavailable),
        }
    }

    /// Sets the members to contact for a group that has no replica here. They come from the cluster map.
    pub fn set_members_to_contact(&self, group: GroupId, members: Vec<(ReplicaId, DiskId)>) {
        self.registry.groups.write().entry(group).or_default().members = members.into();
    }

    /// Sends the group's requests to `leader` first, until the members are set again. Only an optimization.
    pub fn prefer_member(&self, group: GroupId, leader: ReplicaId) {
        let mut groups = self.registry.groups.write();
        if let Some(group) = groups.get_mut(&group)
            && let Some(at) = group.members.iter().position(|(member, _)| *member == leader)
        {
            Arc::make_mut(&mut group.members).swap(0, at);
        }
    }

    /// Whether the replica runs in this process.
    pub fn is_running(&self, group: GroupId, replica: ReplicaId) -> bool {
        self.registry.find_replica(group, replica).is_some()
    }

    /// Lists the replicas that should be running in this process but are not.
    pub fn stopped_replicas(&self) -> Vec<StoppedLocalReplica> {
        self.registry.stopped.lock().values().cloned().collect()
    }

    /// Returns the status of each replica that runs in this process.
    pub fn replica_statuses(&self) -> Vec<ReplicaStatus> {
        let mut all: Vec<_> = self.registry.all_replicas().iter().map(|replica| replica.status()).collect();
        all.sort_by_key(|status| (status.group, status.replica));
        all
    }

    /// Returns the status of the group's local leader, or else of its local replica with the highest term.
    pub fn group_status(&self, group: GroupId) -> Option<ReplicaStatus> {
        let replicas = self.registry.group_replicas(group);
        replicas.iter().map(|replica| replica.status()).max_by_key(|status| (status.leads, status.term))
    }

    /// Returns the group's leader, as far as its replicas here know.
    pub fn leader(&self, group: GroupId) -> Option<(ReplicaId, DiskId)> {
        self.leader_with_term(group).map(|(_, replica, disk)| (replica, disk))
    }

    /// Returns the term in which the group's leader was elected, and that leader, as far as its replicas here know.
    pub fn leader_with_term(&self, group: GroupId) -> Option<(u64, ReplicaId, DiskId)> {
        let replicas = self.registry.group_replicas(group);
        let newest = replicas.iter().filter_map(|replica| replica.known_leader()).max();
        let (term, replica, disk) = newest?;
        // Check a local leader directly: it may have stopped, or not been re-elected since the restart.
        let is_local_leader =
            replicas.iter().any(|candidate| candidate.id == replica && candidate.term_if_leader().is_some());
        (is_local_leader || !self.registry.has_disk(disk)).then_some((term, replica, disk))
    }

    /// Whether a group has a leader, as far as its replicas here know.
    pub fn has_leader(&self, group: GroupId) -> bool {
        self.leader(group).is_some()
    }

    /// Stops all replicas, then closes their disks' metadata databases.
    pub async fn shutdown(&self) {
        self.registry.background_tasks.lock().drain(..).for_each(|task| task.abort());
        self.registry.stop_replicas(|_| true).await;
        let disks: Vec<WatchedDisk> = self.registry.disks.lock().drain().map(|(_, disk)| disk).collect();
        disks.iter().for_each(|disk| disk.failure_watcher.abort());
        self.registry.release_read_only_replicas();
        futures::future::join_all(disks.into_iter().map(|disk| close_database(disk.db, DiskDb::flush_and_close))).await;
    }
}

/// How long to wait for a disk's metadata database to close.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Closes a disk's metadata database on the blocking pool, with a timeout.
async fn close_database(db: Arc<DiskDb>, close: fn(&DiskDb)) {
    let disk = db.disk();
    match tokio::time::timeout(CLOSE_TIMEOUT, runtime::spawn_blocking(move || close(&db))).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::error!(%disk, %error, "failed to close the metadata database"),
        Err(_) => tracing::error!(%disk, "closing the metadata database timed out; abandoning it"),
    }
}

#[cfg(test)]
#[path = "replicas_test.rs"]
mod tests;
