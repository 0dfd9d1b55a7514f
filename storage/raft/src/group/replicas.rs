//! The replicas of this process: creation, startup and shutdown. `service` handles their requests.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_storage_base::database_error::DatabaseErrorKind;
use cairn_storage_base::runtime;
use cairn_storage_base::supervisor::tasks;
use cairn_storage_base::types::{ClusterId, DiskId, GroupId, Level, ReplicaId};
use futures::future::BoxFuture;
use openraft::errors::{InitializeError, RaftError};
use parking_lot::{Mutex, RwLock};
use tokio::task::AbortHandle;

use super::heartbeat::{self, HeartbeatState};
use super::network::{Connections, RemoteTransport};
use super::pipeline::flow::Budget;
use super::preparation::Preparation;
use super::read::ReadRounds;
use super::replica::{Ended, Replica, ReplicaStatus};
use super::snapshot::receive::SnapshotReceiver;
use super::space::{SpaceLevel, SpaceLevels};
use super::upkeep;
use crate::consensus;
use crate::consensus::codec::{self, ReplicaRecord};
use crate::disk_db::writer::Change;
use crate::disk_db::{DiskDb, keys};
use crate::lease::LEADER_LEASE;
use crate::proposer::Proposer;
use crate::reader::Reader;
use crate::replica_tasks::ReplicaTasks;
use crate::round_trips::RoundTrips;
use crate::settings::Settings;
use crate::state_machine::Raft;
use crate::store::Stores;

/// Why a replica was not started. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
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

impl StartError {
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
pub enum ChangeError {
    #[error("the group has no leader that responds")]
    Unavailable,
    #[error("membership change refused: {0}")]
    Refused(String),
}

/// Whether a replica is expected to have state on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// The replica's id was just allocated. It may be started as new again for as long as it has never voted.
    New,
    /// The replica has run before. If the disk has no record of it, it lost votes and entries and is not started.
    Existing,
}

/// The replicas of a process. Cheap to clone; clones share the same state.
#[derive(Clone)]
pub struct Replicas {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub(crate) cluster: ClusterId,
    pub(crate) settings: Settings,
    pub(crate) transport: Option<Arc<dyn RemoteTransport>>,
    config: Arc<openraft::Config>,
    stores: Arc<dyn Stores>,
    groups: RwLock<HashMap<GroupId, Group>>,
    disks: Mutex<HashMap<DiskId, DiskTasks>>,
    /// Replicas that should be running on this process's disks but are not.
    ended: Mutex<BTreeMap<(GroupId, ReplicaId), Ended>>,
    upkeep: Mutex<Vec<AbortHandle>>,
    pub(crate) rooms: Arc<SpaceLevels>,
    pub(super) lags: Mutex<super::lag::Lags>,
    pub(super) stalls: Mutex<super::stall::Stalls>,
    /// Limits the frames that all outgoing snapshots hold in memory.
    pub(super) snapshot_frames: Arc<tokio::sync::Semaphore>,
    outgoing_appends: Budget,
    pub(super) incoming_appends: Budget,
    /// Held while a disk's damaged metadata is repaired.
    pub(crate) repair_turn: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Default, Clone)]
struct Group {
    replicas: Arc<[Arc<Replica>]>,
    /// The group's members, for routing requests when no replica runs here.
    members: Arc<[(ReplicaId, DiskId)]>,
}

struct DiskTasks {
    db: Arc<DiskDb>,
    /// The task that stops the disk's replicas if the disk fails.
    watch: AbortHandle,
}

impl Inner {
    pub(crate) fn replicas(&self, group: GroupId) -> Arc<[Arc<Replica>]> {
        self.groups.read().get(&group).map(|group| group.replicas.clone()).unwrap_or_default()
    }

    /// Returns the cluster's active level. Without a transport, there is no older process to consider.
    pub(crate) fn level(&self) -> Level {
        self.transport.as_ref().map_or(Level::NEWEST, |transport| transport.level())
    }

    pub(crate) fn all(&self) -> Vec<Arc<Replica>> {
        self.groups.read().values().flat_map(|group| group.replicas.iter().cloned()).collect()
    }

    pub(crate) fn find(&self, group: GroupId, replica: ReplicaId) -> Option<Arc<Replica>> {
        self.replicas(group).iter().find(|candidate| candidate.id == replica).cloned()
    }

    pub(crate) fn disks(&self) -> Vec<Arc<DiskDb>> {
        self.disks.lock().values().map(|disk| disk.db.clone()).collect()
    }

    pub(crate) fn has_disk(&self, disk: DiskId) -> bool {
        self.disks.lock().contains_key(&disk)
    }

    pub(crate) fn disk(&self, disk: DiskId) -> Option<Arc<DiskDb>> {
        self.disks.lock().get(&disk).map(|tasks| tasks.db.clone())
    }

    pub(crate) fn has_ended(&self, group: GroupId, replica: ReplicaId) -> bool {
        self.ended.lock().contains_key(&(group, replica))
    }

    pub(crate) fn members(&self, group: GroupId) -> Arc<[(ReplicaId, DiskId)]> {
        self.groups.read().get(&group).map(|group| group.members.clone()).unwrap_or_default()
    }

    pub(crate) fn note_ended(&self, ended: Ended) {
        self.ended.lock().insert((ended.group, ended.replica), ended);
    }

    /// Stops the replicas that `which` selects.
    pub(crate) async fn stop_replicas(&self, which: impl Fn(&Replica) -> bool) {
        let going: Vec<_> = self.all().into_iter().filter(|replica| which(replica)).collect();
        self.retain_for_reads(&going);
        let goes = |group, id| going.iter().any(|replica| (replica.group, replica.id) == (group, id));
        futures::future::join_all(going.iter().map(|replica| replica.stop(|id| !goes(replica.group, id)))).await;
        for group in self.groups.write().values_mut() {
            let stays = |replica: &&Arc<Replica>| !going.iter().any(|gone| Arc::ptr_eq(gone, replica));
            group.replicas = group.replicas.iter().filter(stays).cloned().collect();
        }
    }
}

impl Replicas {
    /// Creates an empty set of replicas. `stores` opens their state machines. Must be called within a Tokio runtime.
    pub fn new(
        cluster: ClusterId,
        transport: Option<Arc<dyn RemoteTransport>>,
        settings: Settings,
        stores: Arc<dyn Stores>,
    ) -> Result<Self, String> {
        if Duration::from_millis(settings.election_min_ms) < LEADER_LEASE {
            return Err(format!("an election timeout below {LEADER_LEASE:?} would break the leases of other nodes"));
        }
        let config = Arc::new(consensus::config(&settings).map_err(|error| error.to_string())?);
        let inner = Arc::new(Inner {
            cluster,
            settings,
            transport,
            config,
            stores,
            groups: RwLock::default(),
            disks: Mutex::default(),
            ended: Mutex::default(),
            upkeep: Mutex::default(),
            rooms: Arc::default(),
            lags: Mutex::default(),
            stalls: Mutex::default(),
            snapshot_frames: super::snapshot::send::frame_budget(),
            outgoing_appends: Budget::outgoing(),
            incoming_appends: Budget::incoming(),
            repair_turn: Arc::default(),
        });
        *inner.upkeep.lock() = vec![
            tasks::RAFT_TIMERS.spawn(Arc::downgrade(&inner), heartbeat::run).abort_handle(),
            tasks::RAFT_UPKEEP.spawn(Arc::downgrade(&inner), upkeep::run).abort_handle(),
        ];
        Ok(Self { inner })
    }

    /// Starts a replica on a disk of this process. It stops automatically if the disk fails.
    #[inline(never)]
    pub fn start_replica(
        &self,
        db: Arc<DiskDb>,
        group: GroupId,
        replica: ReplicaId,
        origin: Origin,
    ) -> BoxFuture<'_, Result<(), StartError>> {
        Box::pin(self.start_replica_unboxed(db, group, replica, origin))
    }

    async fn start_replica_unboxed(
        &self,
        db: Arc<DiskDb>,
        group: GroupId,
        replica: ReplicaId,
        origin: Origin,
    ) -> Result<(), StartError> {
        let disk = db.disk();
        let started = self.try_start(db, group, replica, origin).await;
        match &started {
            Ok(()) => drop(self.inner.ended.lock().remove(&(group, replica))),
            Err(StartError::Lost { why, .. } | StartError::Broken { why, .. }) => {
                let broken = matches!(started, Err(StartError::Broken { .. }));
                self.inner.note_ended(Ended { group, replica, disk, broken, is_lost: !broken, why: why.clone() });
            }
            Err(StartError::Refused { .. } | StartError::Failed { .. }) => {}
        }
        started
    }

    async fn try_start(
        &self,
        db: Arc<DiskDb>,
        group: GroupId,
        replica: ReplicaId,
        origin: Origin,
    ) -> Result<(), StartError> {
        let failed = |why: String| StartError::Failed { group, replica, why };
        if self.inner.find(group, replica).is_some() {
            return Err(StartError::Refused { group, replica, why: "it is already running".to_owned() });
        }
        let preparation = Preparation {
            db: db.clone(),
            cluster: self.inner.cluster,
            group,
            replica,
            origin,
            settings: self.inner.settings.clone(),
            stores: self.inner.stores.clone(),
        };
        let prepared = runtime::spawn_blocking(move || preparation.run()).await;
        let (log, machine, store) = prepared.map_err(|error| failed(error.to_string()))??;
        let stopped_by = db.note_replica_start(group);
        if !log.is_empty() {
            log.leases().note_restart(stopped_by);
        }
        let (next, installed, broken) = (machine.next(), machine.installed(), machine.broken());
        let (gate, unrepeatable, entry_limit) = (machine.gate(), machine.unrepeatable(), machine.entry_limit());
        let round_trips = Arc::new(RoundTrips::default());
        let connections = Connections {
            registry: Arc::downgrade(&self.inner),
            group,
            disk: db.disk(),
            leases: log.leases().clone(),
            round_trips: round_trips.clone(),
            budget: self.inner.outgoing_appends.clone(),
        };
        let raft = Raft::new(replica, self.inner.config.clone(), connections, log.clone(), machine).await;
        // `Raft::new` replays committed entries, so state machine and log errors can surface here.
        let raft = raft.map_err(|error| match broken.get() {
            Some(why) => StartError::Broken { group, replica, why: why.clone() },
            None if log.is_damaged() => StartError::Lost { group, replica, why: error.to_string() },
            None => failed(error.to_string()),
        })?;
        let (settings, tasks) = (&self.inner.settings, ReplicaTasks::default());
        let started = Arc::new(Replica {
            group,
            id: replica,
            disk: db.clone(),
            proposer: Proposer::start(group, raft.clone(), log.clone(), entry_limit, round_trips, settings, &tasks),
            reader: Reader::new(db.clone(), store.clone()),
            rounds: ReadRounds::start(replica, raft.clone(), log.clone(), settings, &tasks),
            pulse: HeartbeatState::start(raft.clone(), &tasks),
            tasks,
            raft,
            log,
            store,
            next,
            installed,
            broken,
            gate,
            unrepeatable,
            receiver: SnapshotReceiver::default(),
            shortage: Default::default(),
            state_size: Default::default(),
            checking_starved: Arc::default(),
            peer_floors: Default::default(),
            exports: Arc::default(),
            stopped: AtomicBool::new(false),
            rooms: self.inner.rooms.clone(),
        });
        self.watch_disk(db);
        let mut groups = self.inner.groups.write();
        let entry = groups.entry(group).or_default();
        entry.replicas = entry.replicas.iter().cloned().chain([started]).collect();
        Ok(())
    }

    fn watch_disk(&self, db: Arc<DiskDb>) {
        let disk = db.disk();
        let mut disks = self.inner.disks.lock();
        if disks.contains_key(&disk) {
            return;
        }
        let inner: Weak<Inner> = Arc::downgrade(&self.inner);
        let task = tasks::DISK_FAILURE.spawn((inner, db.failure()), move |(inner, mut failure)| async move {
            if failure.wait_for(Option::is_some).await.is_ok()
                && let Some(inner) = inner.upgrade()
            {
                inner.stop_replicas(|replica| replica.disk.disk() == disk).await;
            }
        });
        disks.insert(disk, DiskTasks { db, watch: task.abort_handle() });
    }

    /// Stops the replicas of a disk that is lost or being removed. Its database closes when the last reference is
    /// dropped.
    pub async fn remove_disk(&self, disk: DiskId) {
        let tasks = self.inner.disks.lock().remove(&disk);
        self.inner.ended.lock().retain(|_, ended| ended.disk != disk);
        self.inner.stop_replicas(|replica| replica.disk.disk() == disk).await;
        self.inner.release_retained();
        if let Some(DiskTasks { db, watch }) = tasks {
            watch.abort();
            close(db, DiskDb::close).await;
        }
    }

    /// Stops one replica. It can be started again.
    pub async fn stop_replica(&self, group: GroupId, replica: ReplicaId) {
        self.inner.stop_replicas(|candidate| candidate.group == group && candidate.id == replica).await;
    }

    /// Transfers leadership of the group to the voter `to`, if a replica here leads it.
    pub async fn hand_over(&self, group: GroupId, to: ReplicaId) {
        self.hand_over_to_any(group, vec![to]).await;
    }

    /// Like [`Self::hand_over`], to the most up-to-date of `voters`.
    pub async fn hand_over_to_any(&self, group: GroupId, voters: Vec<ReplicaId>) {
        if let Some(leader) = self.inner.replicas(group).iter().find(|replica| replica.leads().is_some()) {
            // Skip a voter whose disk is nearly full: it would immediately transfer leadership again.
            let membership = leader.membership();
            let starves = |voter| {
                membership.get_node(&voter).is_some_and(|disk| self.inner.rooms.of(*disk) == SpaceLevel::Starved)
            };
            leader.hand_over(|voter| voters.contains(&voter) && !starves(voter)).await;
        }
    }

    /// Permanently removes a stopped replica's log and state from a disk, and retires its id. The replica must no
    /// longer be a member of its group.
    pub async fn retire_replica(&self, db: Arc<DiskDb>, group: GroupId, replica: ReplicaId) -> Result<(), StartError> {
        let failed = |why: String| StartError::Failed { group, replica, why };
        if self.inner.find(group, replica).is_some() {
            return Err(StartError::Refused { group, replica, why: "it is still running".to_owned() });
        }
        self.inner.ended.lock().remove(&(group, replica));
        let stores = self.inner.stores.clone();
        let cluster = self.inner.cluster;
        runtime::spawn_blocking(move || {
            stores.open(db.database().clone(), group).and_then(|store| store.wipe()).map_err(io::Error::other)?;
            db.note_dropped_state();
            let record = codec::encode_replica(&ReplicaRecord { cluster, group, replica, retired: true })?;
            let state = |kind| keys::state(group, replica, kind);
            let mut changes = vec![
                Change::PutState { key: state(keys::RECORD), value: record },
                Change::DeleteEntries {
                    from: keys::entry(group, replica, 0),
                    to: keys::entry(group, replica, u64::MAX),
                },
            ];
            let kinds = [keys::VOTE, keys::COMMITTED, keys::PURGED, keys::PROMISED, keys::RECOVERY_FLOOR];
            changes.extend(kinds.map(|kind| Change::DeleteState { key: state(kind) }));
            Ok(db.writer().write(changes, true))
        })
        .await
        .map_err(|error| failed(error.to_string()))?
        .map_err(|error: io::Error| failed(error.to_string()))?
        .await
        .map_err(|error| failed(error.to_string()))
    }

    /// Initializes a group with these voters, one of which must run here. Safe to repeat.
    pub async fn initialize(&self, group: GroupId, members: BTreeMap<ReplicaId, DiskId>) -> Result<(), ChangeError> {
        let replicas = self.inner.replicas(group);
        let Some(replica) = replicas.iter().find(|replica| members.contains_key(&replica.id)) else {
            return Err(ChangeError::Refused("no member of the group runs on this node".to_owned()));
        };
        match replica.raft.initialize(members).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(RaftError::APIError(error)) => Err(ChangeError::Refused(error.to_string())),
            Err(RaftError::Fatal(_)) => Err(ChangeError::Unavailable),
        }
    }

    /// Sets the members to contact for a group that has no replica here. They come from the cluster map.
    pub fn set_members(&self, group: GroupId, members: Vec<(ReplicaId, DiskId)>) {
        self.inner.groups.write().entry(group).or_default().members = members.into();
    }

    /// Sends the group's requests to `leader` first, until the members are set again. Only an optimization.
    pub fn prefer_member(&self, group: GroupId, leader: ReplicaId) {
        let mut groups = self.inner.groups.write();
        if let Some(group) = groups.get_mut(&group)
            && let Some(at) = group.members.iter().position(|(member, _)| *member == leader)
        {
            Arc::make_mut(&mut group.members).swap(0, at);
        }
    }

    /// Whether the replica runs in this process.
    pub fn runs(&self, group: GroupId, replica: ReplicaId) -> bool {
        self.inner.find(group, replica).is_some()
    }

    /// Lists the replicas that should be running in this process but are not.
    pub fn ended(&self) -> Vec<Ended> {
        self.inner.ended.lock().values().cloned().collect()
    }

    /// Returns the status of each replica that runs in this process.
    pub fn local_replicas(&self) -> Vec<ReplicaStatus> {
        let mut all: Vec<_> = self.inner.all().iter().map(|replica| replica.status()).collect();
        all.sort_by_key(|status| (status.group, status.replica));
        all
    }

    /// Returns the status of the group's local leader, or else of its local replica with the highest term.
    pub fn status(&self, group: GroupId) -> Option<ReplicaStatus> {
        let replicas = self.inner.replicas(group);
        replicas.iter().map(|replica| replica.status()).max_by_key(|status| (status.leads, status.term))
    }

    /// Returns the group's leader, as far as its replicas here know.
    pub fn leader(&self, group: GroupId) -> Option<(ReplicaId, DiskId)> {
        self.elected(group).map(|(_, replica, disk)| (replica, disk))
    }

    /// Returns the term in which the group's leader was elected, and that leader, as far as its replicas here know.
    pub fn elected(&self, group: GroupId) -> Option<(u64, ReplicaId, DiskId)> {
        let replicas = self.inner.replicas(group);
        let newest = replicas.iter().filter_map(|replica| replica.known_leader()).max();
        let (term, replica, disk) = newest?;
        // Check a local leader directly: it may have stopped, or not been re-elected since the restart.
        let here = replicas.iter().any(|candidate| candidate.id == replica && candidate.leads().is_some());
        (here || !self.inner.has_disk(disk)).then_some((term, replica, disk))
    }

    /// Whether a group has a leader, as far as its replicas here know.
    pub fn ready(&self, group: GroupId) -> bool {
        self.leader(group).is_some()
    }

    /// Stops all replicas, then closes their disks' metadata databases.
    pub async fn shutdown(&self) {
        self.inner.upkeep.lock().drain(..).for_each(|task| task.abort());
        self.inner.stop_replicas(|_| true).await;
        let disks: Vec<DiskTasks> = self.inner.disks.lock().drain().map(|(_, disk)| disk).collect();
        disks.iter().for_each(|disk| disk.watch.abort());
        self.inner.release_retained();
        futures::future::join_all(disks.into_iter().map(|disk| close(disk.db, DiskDb::flush_and_close))).await;
    }
}

/// How long to wait for a disk's metadata database to close.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Closes a disk's metadata database on the blocking pool, with a timeout.
async fn close(db: Arc<DiskDb>, close: fn(&DiskDb)) {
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
