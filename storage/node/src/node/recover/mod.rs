//! `cairn recover`: lets the surviving local voters continue alone after metadata groups have lost their majority for
//! good. The operator asserts that the other voters are lost. Where possible this is verified by contacting them; a
//! voter that responds does not count as lost.
//!
//! Each group continues from the most complete log of all its survivors. If that log is on another node, the group is
//! left to a run on that node.
//!
//! A recovered group continues from the most complete surviving log, and a recovered map has the newest known placement
//! tables.

mod peers;
mod salvage;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use cairn_storage_api::cluster::failure::{DiskFailure, DiskFailureKind};
use cairn_storage_api::cluster::{ClusterSecret, StartError, secret};
use cairn_storage_base::types::{
    ClusterMap, DiskId, DiskState, Epoch, GroupId, NodeEntry, NodeId, ROOT_GROUP, ReplicaId, UnixMillis,
};
use cairn_storage_net::cluster::identity::{DirectoryContents, inspect_directory};
use cairn_storage_net::cluster::peers::SavedClusterState;
use cairn_storage_net::cluster::recovery::RecoveryRecord;
pub use cairn_storage_net::cluster::recovery::SoleVoter;
use cairn_storage_net::cluster::{ClaimedDirectories, DiskIdentity, FirstStartMode, SiblingDisk, claim_directories};
use cairn_storage_raft::{
    LEADER_LEASE, OfflineReplicaView, is_below_recovery_floor, make_only_voter, read_replica_view,
};
use futures::future::BoxFuture;
use peers::{ProbedPeers, RemoteVoterState};
pub use salvage::{PlannedSalvage, SalvageReport};

use super::disk::{DiskResources, LocalDisk};
use super::metadata_dir::describe_with_advice;
use super::options::NodeOptions;
use super::{form, rollback, run_blocking, store};

const RESTORE_ADVICE: &str = "Chunks do not name their objects, so restore the cluster from a backup (see \"Back up and \
    restore\" in the documentation)";

/// The changes that `cairn recover` will make.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RecoveryPlan {
    /// The Raft groups that continue with a single voter, each with that voter.
    pub alone: Vec<SoleVoter>,
    /// This node's disks whose directories were not given. They are permanently excluded from the cluster.
    pub left_out: Vec<SiblingDisk>,
    /// The lost nodes, which are removed with all their disks.
    pub lost_nodes: Vec<NodeEntry>,
    /// Disks that are down although their nodes respond. These disks are permanently excluded from the cluster.
    pub lost_disks: Vec<(DiskId, NodeEntry)>,
    /// The surviving replica of each Raft group in `alone`.
    pub survivors: BTreeMap<GroupId, SurvivingReplica>,
    /// Raft groups that have lost their majority and have no replica on this node, so cannot be recovered here.
    pub unrecovered: Vec<GroupId>,
    /// Raft groups that have lost their majority and must be recovered on another node, which has a more complete log.
    pub newer_elsewhere: Vec<(GroupId, NodeEntry)>,
    /// The errors of unreadable metadata on this node. The affected disks stay in the cluster with their chunks.
    pub damaged: Vec<String>,
}

/// The replica from which a recovered Raft group continues.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SurvivingReplica {
    pub path: PathBuf,
    /// The timestamp of the last command in the replica's log; see [`OfflineReplicaView::last_write_ms`].
    pub last_write_ms: Option<UnixMillis>,
    /// Whether the replica certainly has every acknowledged write, because half of the group's voters survive.
    pub is_complete: bool,
}

/// A planned `cairn recover` run. The data directories stay locked until it is executed or dropped.
pub struct PlannedRecovery {
    plan: RecoveryPlan,
    /// The decisions of an earlier recovery that was interrupted, or is not yet committed to the cluster map.
    earlier_recovery: RecoveryRecord,
    /// The node's saved state, with the newest cluster map that any surviving node has.
    saved_state: Option<SavedClusterState>,
    disks: Vec<Arc<LocalDisk>>,
    /// The disks whose metadata cannot be opened, with the reasons.
    damaged: Vec<(DiskId, String)>,
    /// The groups whose survivor is below its recovery floor.
    behind_collection: Vec<GroupId>,
    accepts_data_loss: bool,
}

/// A local replica and the state of its log.
struct OfflineReplica {
    replica: ReplicaId,
    disk: Arc<LocalDisk>,
    view: OfflineReplicaView,
}

impl PlannedRecovery {
    /// Inspects the surviving directories of a stopped node and plans the recovery.
    ///
    /// # Errors
    /// [`StartError::Recovery`] if no recovery is needed, or only live voters elsewhere can have the newest data. See
    /// [`StartError`] for the rest. No data is changed.
    pub async fn plan(directories: Vec<PathBuf>) -> Result<Self, StartError> {
        Self::plan_with_secret(directories, None).await
    }

    /// Plans the recovery as [`Self::plan`] does, given the cluster secret for directories that do not store it.
    /// Without a secret, all voters of a responding node count as alive.
    ///
    /// # Errors
    /// See [`Self::plan`].
    #[inline(never)]
    pub fn plan_with_secret(
        directories: Vec<PathBuf>,
        secret: Option<ClusterSecret>,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::plan_with_secret_unboxed(directories, secret))
    }

    async fn plan_with_secret_unboxed(
        directories: Vec<PathBuf>,
        secret: Option<ClusterSecret>,
    ) -> Result<Self, StartError> {
        for path in &directories {
            if !matches!(inspect_directory(path)?, DirectoryContents::Disk(identity) if identity.formed) {
                return Err(recovery_error(format!(
                    "{} holds no disk of a cluster; name only the surviving directories",
                    path.display()
                )));
            }
        }
        let saved_state = SavedClusterState::load(&directories);
        let earlier_recovery = RecoveryRecord::load(&directories).unwrap_or_default();
        let secret = secret.or_else(|| secret::load_cluster_secret(&directories));
        let claim_paths = directories.clone();
        let ClaimedDirectories { present, absent, .. } =
            run_blocking(move || claim_directories(&claim_paths, FirstStartMode::Cluster { groups: 1 })).await??;
        if let Some(absent) = absent.first() {
            return Err(recovery_error(format!("{}: {}", absent.path.display(), absent.reason)));
        }
        let Some(identity) = present.first().map(|directory| directory.identity.clone()) else {
            return Err(StartError::NoDirectory);
        };
        let options = NodeOptions { directories, ..NodeOptions::default() };
        let resources = DiskResources::new(&options);
        let open = move || {
            let mut disks = Vec::new();
            let mut damaged = Vec::new();
            for directory in present {
                let id = directory.identity.disk;
                let path = directory.path.clone();
                match LocalDisk::open(directory, &options, &resources) {
                    Ok(disk) => disks.push(disk),
                    Err(DiskFailure { kind: DiskFailureKind::MetadataLost, why }) => damaged.push((id, why)),
                    Err(why) => return Err(StartError::Directory { path, message: describe_with_advice(&why) }),
                }
            }
            Ok((disks, damaged))
        };
        let (disks, damaged) = run_blocking(open).await??;
        let saved_state = saved_state.filter(|saved_state| saved_state.map.cluster == identity.cluster);
        let mut recovering = Self {
            plan: RecoveryPlan::default(),
            earlier_recovery,
            saved_state,
            disks,
            damaged,
            behind_collection: Vec::new(),
            accepts_data_loss: false,
        };
        match recovering.build_plan(&identity, secret.as_ref()).await {
            Ok(plan) => {
                recovering.plan = plan;
                Ok(recovering)
            }
            Err(error) => {
                recovering.close_disks().await;
                Err(error)
            }
        }
    }

    /// Returns the changes that the recovery will make.
    pub fn changes(&self) -> &RecoveryPlan {
        &self.plan
    }

    /// Returns the groups whose survivor had no space for deletions whose chunks may have been swept since. Those objects
    /// would come back without their data, so [`Self::execute`] requires [`Self::accept_data_loss`] if there are any.
    pub fn groups_behind_collection(&self) -> &[GroupId] {
        &self.behind_collection
    }

    /// Allows the recovery of [`Self::groups_behind_collection`].
    pub fn accept_data_loss(&mut self) {
        self.accepts_data_loss = true;
    }

    /// Checks that the plan may be executed.
    ///
    /// # Errors
    /// There are [`Self::groups_behind_collection`], and their loss was not accepted.
    pub fn reject_unaccepted_data_loss(&self) -> Result<(), StartError> {
        let Some(group) = self.behind_collection.first().filter(|_| !self.accepts_data_loss) else { return Ok(()) };
        Err(recovery_error(format!(
            "the surviving voter of group {group} had no space to catch up, and garbage collection went on without it. \
             Objects that were deleted or overwritten since would come back without their data. Recover from another \
             voter if one is left; otherwise repeat this command with --accept-data-loss"
        )))
    }

    /// Executes the plan. The node's next start with the same directories updates the cluster map. An interrupted
    /// recovery resumes if it is planned and executed again.
    ///
    /// # Errors
    /// A disk cannot be read or written, or [`Self::reject_unaccepted_data_loss`] fails.
    #[inline(never)]
    pub fn execute(self) -> BoxFuture<'static, Result<(), StartError>> {
        Box::pin(self.execute_unboxed())
    }

    async fn execute_unboxed(self) -> Result<(), StartError> {
        // A leader that is merely partitioned may still hold a lease granted by a local voter.
        tokio::time::sleep(LEADER_LEASE).await;
        let result = self.apply_recovery_to_disks().await;
        self.close_disks().await;
        result
    }

    /// Closes the disks without changing anything.
    #[inline(never)]
    pub fn close_disks(self) -> BoxFuture<'static, ()> {
        Box::pin(self.close_unboxed())
    }

    async fn close_unboxed(self) {
        for disk in self.disks {
            disk.close().await;
            let db = disk.db.clone();
            if let Err(error) = run_blocking(move || db.close()).await {
                tracing::warn!(disk = %disk.id(), %error, "failed to close the metadata database");
            }
        }
    }

    fn is_local_disk(&self, disk: DiskId) -> bool {
        self.disks.iter().any(|local| local.id() == disk) || self.damaged.iter().any(|(local, _)| *local == disk)
    }

    async fn build_plan(
        &mut self,
        identity: &DiskIdentity,
        secret: Option<&ClusterSecret>,
    ) -> Result<RecoveryPlan, StartError> {
        let own_entry = NodeEntry { id: identity.node, address: String::new(), rack: String::new() };
        let saved_state = self.saved_state.as_ref().map(|saved_state| saved_state.map.clone());
        let map = saved_state.unwrap_or_else(|| form::initial_map(identity, own_entry, Epoch(0), |_| 1));
        let peers = ProbedPeers::probe(map, identity.node, secret).await?;
        let map = &peers.map;
        if let Some(saved_state) = &mut self.saved_state {
            saved_state.map.clone_from(map);
        }
        // Returns the node of a remote disk; `None` for a local disk, or one that the cluster map does not list.
        let other_node = |disk: DiskId| {
            map.disk(disk).map(|disk| disk.node).filter(|node| *node != identity.node && !self.is_local_disk(disk))
        };
        let remote_voter =
            |group, replica, disk| other_node(disk).map(|node| peers.voter_state(node, group, replica, disk));

        let mut plan = RecoveryPlan {
            damaged: self.damaged.iter().map(|(_, why)| why.clone()).collect(),
            ..RecoveryPlan::default()
        };
        let replicas = self.read_local_replicas(&mut plan.damaged).await?;
        let mut lost_nodes: BTreeSet<NodeId> = BTreeSet::new();
        let mut lost_disks: BTreeSet<DiskId> = BTreeSet::new();
        for disk in &self.earlier_recovery.lost {
            match other_node(*disk) {
                Some(node) if peers.is_responding(node) => _ = lost_disks.insert(*disk),
                node => lost_nodes.extend(node),
            }
        }
        let mut may_survive_elsewhere = false;
        let mut behind_collection = Vec::new();
        let groups: BTreeSet<GroupId> =
            map.groups.iter().map(|group| group.id).chain(replicas.keys().copied()).collect();
        for group in groups {
            let locals = replicas.get(&group).map_or(&[][..], Vec::as_slice);
            let voters: BTreeMap<ReplicaId, DiskId> = match locals.iter().max_by_key(|local| local.view.last) {
                Some(best) if !best.view.voters.is_empty() => best.view.voters.clone(),
                _ => map.group(group).into_iter().flat_map(|entry| entry.replicas.iter().copied()).collect(),
            };
            // Count replicas rather than disks, because a disk may have lost its metadata.
            let is_voter =
                |local: &&OfflineReplica| voters.contains_key(&local.replica) && !local.view.voters.is_empty();
            let local_voters: Vec<&OfflineReplica> = locals.iter().filter(is_voter).collect();
            let others: Vec<(DiskId, RemoteVoterState)> = voters
                .iter()
                .filter_map(|(replica, disk)| Some((*disk, remote_voter(group, *replica, *disk)?)))
                .collect();
            let alive_elsewhere = others.iter().filter(|(_, voter)| *voter == RemoteVoterState::Alive).count();
            let Some(survivor) = local_voters.iter().max_by_key(|local| local.view.last) else {
                if alive_elsewhere <= voters.len() / 2 {
                    plan.unrecovered.push(group);
                    may_survive_elsewhere |= others.iter().any(|(_, voter)| *voter != RemoteVoterState::ReplicaLost);
                }
                continue;
            };
            let OfflineReplicaView { last, last_write_ms, is_joint, .. } = survivor.view;
            // A resumed recovery no longer knows how many voters survived.
            let is_complete =
                voters.len() > 1 && !is_joint && 2 * (local_voters.len() + alive_elsewhere) >= voters.len();
            let surviving = SurvivingReplica { path: survivor.disk.path().to_owned(), last_write_ms, is_complete };
            if voters.len() == 1 {
                // Either it was always the only voter, or a recovery was interrupted before the map was updated.
                if let Some(sole_voter) =
                    self.earlier_recovery.alone.iter().find(|sole_voter| sole_voter.group == group)
                {
                    plan.alone.push(*sole_voter);
                    plan.survivors.insert(group, surviving);
                }
                continue;
            }
            let alive = voters.iter().map(|(replica, disk)| (*replica, *disk));
            let alive =
                alive.filter(|(replica, disk)| remote_voter(group, *replica, *disk) == Some(RemoteVoterState::Alive));
            // A full voter cannot complete a majority, but its log counts and its node stays in the cluster.
            let full = alive.clone().filter(|(_, disk)| peers.lacks_space(*disk)).count();
            let running = local_voters.len() + alive_elsewhere;
            // If the others are a majority by themselves, they would carry on once they have space.
            if running == voters.len() || alive_elsewhere.max(running - full) > voters.len() / 2 {
                continue;
            }
            if let Some(node) = query_node_with_newer_log(&peers, group, alive.collect(), last).await? {
                plan.newer_elsewhere.push((group, node));
                continue;
            }
            let is_known = |disk: DiskId| map.disk(disk).is_some() || identity.has_sibling(disk);
            if let Some(disk) = voters.values().find(|disk| !is_known(**disk)) {
                let why = "no cluster map saved here lists that disk, so its node cannot be checked";
                return Err(recovery_error(format!("disk {disk} has a voter of group {group}, and {why}")));
            }
            for (disk, voter) in others {
                match voter {
                    RemoteVoterState::NodeDown => lost_nodes.extend(other_node(disk)),
                    RemoteVoterState::DiskDown => _ = lost_disks.insert(disk),
                    RemoteVoterState::Alive | RemoteVoterState::ReplicaLost => {}
                }
            }
            let db = survivor.disk.db.clone();
            let replica = survivor.replica;
            let is_behind =
                run_blocking(move || is_below_recovery_floor(db, &store::open_group_store, group, replica)).await?;
            behind_collection.extend(is_behind.map_err(|error| recovery_error(error.to_string()))?.then_some(group));
            let voters = u32::try_from(voters.len()).unwrap_or(u32::MAX);
            plan.alone.push(SoleVoter { group, replica: survivor.replica, disk: survivor.disk.id(), voters });
            plan.survivors.insert(group, surviving);
        }
        if let Some((group, node)) = plan.newer_elsewhere.first().filter(|_| plan.alone.is_empty()) {
            return Err(recovery_error(format!(
                "the node at {} has a more complete log of group {group}. Start this node again, then stop that one and \
                 run `cairn recover` there",
                node.address
            )));
        }
        if plan.alone.is_empty() && plan.unrecovered.is_empty() {
            return Err(not_needed_error(&peers));
        }
        plan.left_out = self.find_left_out_disks(identity, map)?;
        if plan.alone.is_empty() {
            return Err(no_survivor_error(&plan.unrecovered, may_survive_elsewhere));
        }
        plan.lost_nodes = map.nodes.iter().filter(|node| lost_nodes.contains(&node.id)).cloned().collect();
        let with_node = |disk: DiskId| Some((disk, map.node(other_node(disk)?)?.clone()));
        plan.lost_disks = lost_disks.into_iter().filter_map(with_node).collect();
        self.behind_collection = behind_collection;
        Ok(plan)
    }

    /// Returns this node's disks that the cluster still uses but whose directories were not given. Fails if one of them
    /// is present at its recorded path.
    fn find_left_out_disks(&self, identity: &DiskIdentity, map: &ClusterMap) -> Result<Vec<SiblingDisk>, StartError> {
        let is_gone =
            |disk| map.disk(disk).is_some_and(|it| it.state == DiskState::Removed || it.node != identity.node);
        let left_out = identity.siblings.iter().filter(|it| !self.is_local_disk(it.disk) && !is_gone(it.disk));
        let left_out: Vec<SiblingDisk> = left_out.cloned().collect();
        for SiblingDisk { path, disk, .. } in &left_out {
            if matches!(inspect_directory(path), Ok(DirectoryContents::Disk(identity)) if identity.disk == *disk) {
                let path = path.display();
                return Err(recovery_error(format!(
                    "{path} is a disk of this node, too; name it, or unmount it if it has failed"
                )));
            }
        }
        Ok(left_out)
    }

    /// Returns the local replicas by Raft group. The errors of unreadable replicas are added to `damaged`.
    async fn read_local_replicas(
        &self,
        damaged: &mut Vec<String>,
    ) -> Result<BTreeMap<GroupId, Vec<OfflineReplica>>, StartError> {
        let mut by_group: BTreeMap<GroupId, Vec<OfflineReplica>> = BTreeMap::new();
        for disk in &self.disks {
            let db = disk.db.clone();
            let records = run_blocking(move || db.list_replica_records())
                .await?
                .map_err(|error| StartError::from_io(disk.path(), &error))?;
            for record in records.into_iter().filter(|record| !record.retired) {
                let group = record.group;
                let replica = record.replica;
                match read_replica_view(disk.db.clone(), &store::open_group_store, group, replica).await {
                    Ok(view) => {
                        by_group.entry(group).or_default().push(OfflineReplica { replica, disk: disk.clone(), view });
                    }
                    Err(error) if error.is_damage() => damaged.push(format!("{}: {error}", disk.path().display())),
                    // This replica may be intact, and newer than the one that would be chosen instead.
                    Err(error) => return Err(StartError::Recovery(format!("{}: {error}", disk.path().display()))),
                }
            }
        }
        Ok(by_group)
    }

    async fn apply_recovery_to_disks(&self) -> Result<(), StartError> {
        self.reject_unaccepted_data_loss()?;
        let paths: Vec<PathBuf> = self.disks.iter().map(|disk| disk.path().to_owned()).collect();
        run_blocking(move || paths.iter().try_for_each(|path| rollback::mark_audit_due(path))).await??;
        let left_out: Vec<DiskId> = self.plan.left_out.iter().map(|sibling| sibling.disk).collect();
        let is_lost = |node: NodeId| self.plan.lost_nodes.iter().any(|lost| lost.id == node);
        let disks = self
            .saved_state
            .iter()
            .flat_map(|saved_state| &saved_state.map.disks)
            .filter(|disk| disk.state != DiskState::Removed);
        let lost_disks = disks.filter(|disk| is_lost(disk.node)).map(|disk| disk.id);
        let lost_disks = lost_disks.chain(self.plan.lost_disks.iter().map(|(disk, _)| *disk));
        let lost: BTreeSet<DiskId> =
            lost_disks.chain(left_out.iter().copied()).chain(self.earlier_recovery.lost.iter().copied()).collect();
        let includes_root = self.plan.alone.iter().any(|sole_voter| sole_voter.group == ROOT_GROUP);
        // A resumed recovery keeps its id.
        let generation = self.earlier_recovery.generation.or_else(|| includes_root.then(rand::random));
        let recovery = RecoveryRecord { alone: self.plan.alone.clone(), lost: lost.into_iter().collect(), generation };
        if let Some(path) = self.disks.first().map(|disk| disk.path().to_owned()) {
            // The next start builds on the saved map, and must not forget a scheme or a disk that only others knew.
            if let Some(saved_state) = self.saved_state.clone() {
                let path = path.clone();
                run_blocking(move || saved_state.save(&path).map_err(|error| StartError::from_io(path, &error)))
                    .await??;
            }
            // Save it in one directory only: a copy on a disk that returns much later would be applied too late.
            run_blocking(move || recovery.save(&path).map_err(|error| StartError::from_io(path, &error))).await??;
        }
        for sole_voter in &self.plan.alone {
            let Some(disk) = self.disks.iter().find(|disk| disk.id() == sole_voter.disk) else { continue };
            make_only_voter(disk.db.clone(), &store::open_group_store, sole_voter.group, sole_voter.replica)
                .await
                .map_err(|error| recovery_error(error.to_string()))?;
        }
        for disk in &self.disks {
            let path = disk.path().to_owned();
            let mut identity = disk.identity().clone();
            identity.siblings.retain(|sibling| !left_out.contains(&sibling.disk));
            identity.founders.retain(|founder| !left_out.contains(&founder.disk));
            run_blocking(move || identity.write(&path).map_err(|error| StartError::from_io(path, &error))).await??;
        }
        Ok(())
    }
}

/// Returns the node of the voter in `alive` that has the most complete log, if that log is more complete than the local
/// one, which ends at `local`. Fails if one of the logs cannot be compared.
async fn query_node_with_newer_log(
    peers: &ProbedPeers,
    group: GroupId,
    alive: Vec<(ReplicaId, DiskId)>,
    local: (u64, u64),
) -> Result<Option<NodeEntry>, StartError> {
    let mut newest = local;
    let mut newest_node = None;
    for (replica, disk) in alive {
        let node = peers.map.disk(disk).and_then(|disk| peers.map.node(disk.node));
        let Some(position) = peers.fetch_log_position(group, replica, disk).await else {
            return Err(recovery_error(format!(
                "a voter of group {group} on the node at {} may have newer data, but its log cannot be compared. Set \
                 CAIRN_CLUSTER_SECRET, or restart that node, and try again",
                node.map_or("an unknown address", |node| &node.address)
            )));
        };
        if position > newest {
            (newest, newest_node) = (position, node.cloned());
        }
    }
    Ok(newest_node)
}

fn recovery_error(why: String) -> StartError {
    StartError::Recovery(why)
}

fn not_needed_error(peers: &ProbedPeers) -> StartError {
    let mut why = "no group here has lost a majority of its voters; start the node".to_owned();
    if peers.is_any_unverified() {
        why += ". A node that responds could not be asked about its voters, so they count as alive: set \
                CAIRN_CLUSTER_SECRET, or stop that node if its voters are lost";
    }
    for disk in peers.disks_that_may_return() {
        why += &format!(". {disk} is down, but not known to be lost: fix the cause, or stop its node to give it up");
    }
    recovery_error(why)
}

fn no_survivor_error(groups: &[GroupId], may_survive_elsewhere: bool) -> StartError {
    let noun = if groups.len() == 1 { "group" } else { "groups" };
    let groups = groups.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    recovery_error(if may_survive_elsewhere {
        format!(
            "these directories hold no replica of the groups that have no majority ({groups}). Start this node: \
             `cairn status` names the nodes that hold one. If none does, the metadata is lost. {RESTORE_ADVICE}"
        )
    } else {
        format!("all metadata of {noun} {groups} is lost: no disk holds a readable replica. {RESTORE_ADVICE}")
    })
}
