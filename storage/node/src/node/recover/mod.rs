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

use cairn_storage_api::cluster::failure::{DiskFailure, FailureKind};
use cairn_storage_api::cluster::{Secret, StartError, secret};
use cairn_storage_base::types::{
    ClusterMap, DiskId, DiskState, Epoch, GroupId, NodeEntry, NodeId, ROOT_GROUP, ReplicaId, UnixMillis,
};
use cairn_storage_net::cluster::identity::{Found, inspect};
use cairn_storage_net::cluster::peers::SavedState;
use cairn_storage_net::cluster::recovery::Recovery;
pub use cairn_storage_net::cluster::recovery::SoleVoter;
use cairn_storage_net::cluster::{Claim, Founding, Identity, Sibling, claim};
use cairn_storage_raft::{LEADER_LEASE, ReplicaView, is_below_recovery_floor, knowledge, make_only_voter};
use futures::future::BoxFuture;
use peers::{Peers, RemoteVoter};
pub use salvage::{Salvage, Salvaging};

use super::disk::{LocalDisk, Memory};
use super::metadata_dir::with_advice;
use super::options::NodeOptions;
use super::{blocking, form, rollback, store};

const RESTORE: &str = "Chunks do not name their objects, so restore the cluster from a backup (see \"Back up and \
    restore\" in the documentation)";

/// The changes that `cairn recover` will make.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// The Raft groups that continue with a single voter, each with that voter.
    pub alone: Vec<SoleVoter>,
    /// This node's disks whose directories were not given. They are permanently excluded from the cluster.
    pub left_out: Vec<Sibling>,
    /// The lost nodes, which are removed with all their disks.
    pub lost_nodes: Vec<NodeEntry>,
    /// Disks that are down although their nodes respond. These disks are permanently excluded from the cluster.
    pub lost_disks: Vec<(DiskId, NodeEntry)>,
    /// The surviving replica of each Raft group in `alone`.
    pub survivors: BTreeMap<GroupId, Survivor>,
    /// Raft groups that have lost their majority and have no replica on this node, so cannot be recovered here.
    pub unrecovered: Vec<GroupId>,
    /// Raft groups that have lost their majority and must be recovered on another node, which has a more complete log.
    pub newer_elsewhere: Vec<(GroupId, NodeEntry)>,
    /// The errors of unreadable metadata on this node. The affected disks stay in the cluster with their chunks.
    pub damaged: Vec<String>,
}

/// The replica from which a recovered Raft group continues.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Survivor {
    pub path: PathBuf,
    /// The timestamp of the last command in the replica's log; see [`ReplicaView::last_write_ms`].
    pub last_write_ms: Option<UnixMillis>,
    /// Whether the replica certainly has every acknowledged write, because half of the group's voters survive.
    pub is_complete: bool,
}

/// A planned `cairn recover` run. The data directories stay locked until it is executed or dropped.
pub struct Recovering {
    plan: Plan,
    /// The decisions of an earlier recovery that was interrupted, or is not yet committed to the cluster map.
    begun: Recovery,
    /// The node's saved state, with the newest cluster map that any surviving node has.
    kept: Option<SavedState>,
    disks: Vec<Arc<LocalDisk>>,
    /// The disks whose metadata cannot be opened, with the reasons.
    damaged: Vec<(DiskId, String)>,
    /// The groups whose survivor is below its recovery floor.
    behind_collection: Vec<GroupId>,
    accepts_data_loss: bool,
}

/// A local replica and the state of its log.
struct Local {
    replica: ReplicaId,
    disk: Arc<LocalDisk>,
    knowledge: ReplicaView,
}

impl Recovering {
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
        secret: Option<Secret>,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::plan_with_secret_unboxed(directories, secret))
    }

    async fn plan_with_secret_unboxed(directories: Vec<PathBuf>, secret: Option<Secret>) -> Result<Self, StartError> {
        for path in &directories {
            if !matches!(inspect(path)?, Found::Disk(identity) if identity.formed) {
                return Err(refusal(format!(
                    "{} holds no disk of a cluster; name only the surviving directories",
                    path.display()
                )));
            }
        }
        let kept = SavedState::load(&directories);
        let begun = Recovery::load(&directories).unwrap_or_default();
        let secret = secret.or_else(|| secret::kept_cluster_secret(&directories));
        let claimed = directories.clone();
        let Claim { present, absent, .. } =
            blocking(move || claim(&claimed, Founding::Cluster { groups: 1 })).await??;
        if let Some(absent) = absent.first() {
            return Err(refusal(format!("{}: {}", absent.path.display(), absent.reason)));
        }
        let Some(identity) = present.first().map(|directory| directory.identity.clone()) else {
            return Err(StartError::NoDirectory);
        };
        let options = NodeOptions { directories, ..NodeOptions::default() };
        let memory = Memory::new(&options);
        let open = move || {
            let (mut disks, mut damaged) = (Vec::new(), Vec::new());
            for directory in present {
                let (id, path) = (directory.identity.disk, directory.path.clone());
                match LocalDisk::open(directory, &options, &memory) {
                    Ok(disk) => disks.push(disk),
                    Err(DiskFailure { kind: FailureKind::MetadataLost, why }) => damaged.push((id, why)),
                    Err(why) => return Err(StartError::Directory { path, message: with_advice(&why) }),
                }
            }
            Ok((disks, damaged))
        };
        let (disks, damaged) = blocking(open).await??;
        let kept = kept.filter(|kept| kept.map.cluster == identity.cluster);
        let mut recovering = Self {
            plan: Plan::default(),
            begun,
            kept,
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
                recovering.close().await;
                Err(error)
            }
        }
    }

    /// Returns the changes that the recovery will make.
    pub fn what(&self) -> &Plan {
        &self.plan
    }

    /// Returns the groups whose survivor had no space for deletions whose chunks may have been swept since. Those objects
    /// would come back without their data, so [`Self::go`] requires [`Self::accept_data_loss`] if there are any.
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
    pub fn check_data_loss(&self) -> Result<(), StartError> {
        let Some(group) = self.behind_collection.first().filter(|_| !self.accepts_data_loss) else { return Ok(()) };
        Err(refusal(format!(
            "the surviving voter of group {group} had no space to catch up, and garbage collection went on without it. \
             Objects that were deleted or overwritten since would come back without their data. Recover from another \
             voter if one is left; otherwise repeat this command with --accept-data-loss"
        )))
    }

    /// Executes the plan. The node's next start with the same directories updates the cluster map. An interrupted
    /// recovery resumes if it is planned and executed again.
    ///
    /// # Errors
    /// A disk cannot be read or written, or [`Self::check_data_loss`] fails.
    #[inline(never)]
    pub fn go(self) -> BoxFuture<'static, Result<(), StartError>> {
        Box::pin(self.go_unboxed())
    }

    async fn go_unboxed(self) -> Result<(), StartError> {
        // A leader that is merely partitioned may still hold a lease granted by a local voter.
        tokio::time::sleep(LEADER_LEASE).await;
        let result = self.write().await;
        self.close().await;
        result
    }

    /// Closes the disks without changing anything.
    #[inline(never)]
    pub fn close(self) -> BoxFuture<'static, ()> {
        Box::pin(self.close_unboxed())
    }

    async fn close_unboxed(self) {
        for disk in self.disks {
            disk.close().await;
            let db = disk.db.clone();
            if let Err(error) = blocking(move || db.close()).await {
                tracing::warn!(disk = %disk.id(), %error, "failed to close the metadata database");
            }
        }
    }

    fn is_here(&self, disk: DiskId) -> bool {
        self.disks.iter().any(|here| here.id() == disk) || self.damaged.iter().any(|(here, _)| *here == disk)
    }

    async fn build_plan(&mut self, identity: &Identity, secret: Option<&Secret>) -> Result<Plan, StartError> {
        let own = NodeEntry { id: identity.node, address: String::new(), rack: String::new() };
        let kept = self.kept.as_ref().map(|kept| kept.map.clone());
        let map = kept.unwrap_or_else(|| form::first_map(identity, own, Epoch(0), |_| 1));
        let peers = Peers::probe(map, identity.node, secret).await?;
        let map = &peers.map;
        if let Some(kept) = &mut self.kept {
            kept.map.clone_from(map);
        }
        // Returns the node of a remote disk; `None` for a local disk, or one that the cluster map does not list.
        let other_node = |disk: DiskId| {
            map.disk(disk).map(|disk| disk.node).filter(|node| *node != identity.node && !self.is_here(disk))
        };
        let remote = |group, replica, disk| other_node(disk).map(|node| peers.voter(node, group, replica, disk));

        let mut plan = Plan { damaged: self.damaged.iter().map(|(_, why)| why.clone()).collect(), ..Plan::default() };
        let replicas = self.replicas(&mut plan.damaged).await?;
        let mut lost_nodes: BTreeSet<NodeId> = BTreeSet::new();
        let mut lost_disks: BTreeSet<DiskId> = BTreeSet::new();
        for disk in &self.begun.lost {
            match other_node(*disk) {
                Some(node) if peers.responds(node) => _ = lost_disks.insert(*disk),
                node => lost_nodes.extend(node),
            }
        }
        let mut may_survive_elsewhere = false;
        let mut behind_collection = Vec::new();
        let groups: BTreeSet<GroupId> =
            map.groups.iter().map(|group| group.id).chain(replicas.keys().copied()).collect();
        for group in groups {
            let locals = replicas.get(&group).map_or(&[][..], Vec::as_slice);
            let voters: BTreeMap<ReplicaId, DiskId> = match locals.iter().max_by_key(|local| local.knowledge.last) {
                Some(best) if !best.knowledge.voters.is_empty() => best.knowledge.voters.clone(),
                _ => map.group(group).into_iter().flat_map(|entry| entry.replicas.iter().copied()).collect(),
            };
            // Count replicas rather than disks, because a disk may have lost its metadata.
            let votes = |local: &&Local| voters.contains_key(&local.replica) && !local.knowledge.voters.is_empty();
            let here: Vec<&Local> = locals.iter().filter(votes).collect();
            let others: Vec<(DiskId, RemoteVoter)> =
                voters.iter().filter_map(|(replica, disk)| Some((*disk, remote(group, *replica, *disk)?))).collect();
            let alive_elsewhere = others.iter().filter(|(_, voter)| *voter == RemoteVoter::Alive).count();
            let Some(survivor) = here.iter().max_by_key(|local| local.knowledge.last) else {
                if alive_elsewhere <= voters.len() / 2 {
                    plan.unrecovered.push(group);
                    may_survive_elsewhere |= others.iter().any(|(_, voter)| *voter != RemoteVoter::ReplicaLost);
                }
                continue;
            };
            let ReplicaView { last, last_write_ms, is_joint, .. } = survivor.knowledge;
            // A resumed recovery no longer knows how many voters survived.
            let is_complete = voters.len() > 1 && !is_joint && 2 * (here.len() + alive_elsewhere) >= voters.len();
            let state = Survivor { path: survivor.disk.path().to_owned(), last_write_ms, is_complete };
            if voters.len() == 1 {
                // Either it was always the only voter, or a recovery was interrupted before the map was updated.
                if let Some(alone) = self.begun.alone.iter().find(|alone| alone.group == group) {
                    plan.alone.push(*alone);
                    plan.survivors.insert(group, state);
                }
                continue;
            }
            let alive = voters.iter().map(|(replica, disk)| (*replica, *disk));
            let alive = alive.filter(|(replica, disk)| remote(group, *replica, *disk) == Some(RemoteVoter::Alive));
            // A full voter cannot complete a majority, but its log counts and its node stays in the cluster.
            let full = alive.clone().filter(|(_, disk)| peers.lacks_space(*disk)).count();
            let running = here.len() + alive_elsewhere;
            // If the others are a majority by themselves, they would carry on once they have space.
            if running == voters.len() || alive_elsewhere.max(running - full) > voters.len() / 2 {
                continue;
            }
            if let Some(node) = node_with_newer_log(&peers, group, alive.collect(), last).await? {
                plan.newer_elsewhere.push((group, node));
                continue;
            }
            let is_known = |disk: DiskId| map.disk(disk).is_some() || identity.has_sibling(disk);
            if let Some(disk) = voters.values().find(|disk| !is_known(**disk)) {
                let why = "no cluster map saved here lists that disk, so its node cannot be checked";
                return Err(refusal(format!("disk {disk} has a voter of group {group}, and {why}")));
            }
            for (disk, voter) in others {
                match voter {
                    RemoteVoter::NodeDown => lost_nodes.extend(other_node(disk)),
                    RemoteVoter::DiskDown => _ = lost_disks.insert(disk),
                    RemoteVoter::Alive | RemoteVoter::ReplicaLost => {}
                }
            }
            let db = survivor.disk.db.clone();
            let replica = survivor.replica;
            let is_behind = blocking(move || is_below_recovery_floor(db, group, replica)).await?;
            behind_collection.extend(is_behind.map_err(|error| refusal(error.to_string()))?.then_some(group));
            let voters = u32::try_from(voters.len()).unwrap_or(u32::MAX);
            plan.alone.push(SoleVoter { group, replica: survivor.replica, disk: survivor.disk.id(), voters });
            plan.survivors.insert(group, state);
        }
        if let Some((group, node)) = plan.newer_elsewhere.first().filter(|_| plan.alone.is_empty()) {
            return Err(refusal(format!(
                "the node at {} has a more complete log of group {group}. Start this node again, then stop that one and \
                 run `cairn recover` there",
                node.address
            )));
        }
        if plan.alone.is_empty() && plan.unrecovered.is_empty() {
            return Err(not_needed(&peers));
        }
        plan.left_out = self.left_out(identity, map)?;
        if plan.alone.is_empty() {
            return Err(no_survivor(&plan.unrecovered, may_survive_elsewhere));
        }
        plan.lost_nodes = map.nodes.iter().filter(|node| lost_nodes.contains(&node.id)).cloned().collect();
        let with_node = |disk: DiskId| Some((disk, map.node(other_node(disk)?)?.clone()));
        plan.lost_disks = lost_disks.into_iter().filter_map(with_node).collect();
        self.behind_collection = behind_collection;
        Ok(plan)
    }

    /// Returns this node's disks that the cluster still uses but whose directories were not given. Fails if one of them
    /// is present at its recorded path.
    fn left_out(&self, identity: &Identity, map: &ClusterMap) -> Result<Vec<Sibling>, StartError> {
        let is_gone =
            |disk| map.disk(disk).is_some_and(|it| it.state == DiskState::Removed || it.node != identity.node);
        let left_out = identity.siblings.iter().filter(|it| !self.is_here(it.disk) && !is_gone(it.disk));
        let left_out: Vec<Sibling> = left_out.cloned().collect();
        for Sibling { path, disk, .. } in &left_out {
            if matches!(inspect(path), Ok(Found::Disk(identity)) if identity.disk == *disk) {
                let path = path.display();
                return Err(refusal(format!(
                    "{path} is a disk of this node, too; name it, or unmount it if it has failed"
                )));
            }
        }
        Ok(left_out)
    }

    /// Returns the local replicas by Raft group. The errors of unreadable replicas are added to `damaged`.
    async fn replicas(&self, damaged: &mut Vec<String>) -> Result<BTreeMap<GroupId, Vec<Local>>, StartError> {
        let mut by_group: BTreeMap<GroupId, Vec<Local>> = BTreeMap::new();
        for disk in &self.disks {
            let db = disk.db.clone();
            let records =
                blocking(move || db.replicas()).await?.map_err(|error| StartError::io(disk.path(), &error))?;
            for record in records.into_iter().filter(|record| !record.retired) {
                let (group, replica) = (record.group, record.replica);
                match knowledge(disk.db.clone(), &store::open, group, replica).await {
                    Ok(knowledge) => {
                        by_group.entry(group).or_default().push(Local { replica, disk: disk.clone(), knowledge });
                    }
                    Err(error) if error.is_damage() => damaged.push(format!("{}: {error}", disk.path().display())),
                    // This replica may be intact, and newer than the one that would be chosen instead.
                    Err(error) => return Err(StartError::Recovery(format!("{}: {error}", disk.path().display()))),
                }
            }
        }
        Ok(by_group)
    }

    async fn write(&self) -> Result<(), StartError> {
        self.check_data_loss()?;
        let paths: Vec<PathBuf> = self.disks.iter().map(|disk| disk.path().to_owned()).collect();
        blocking(move || paths.iter().try_for_each(|path| rollback::require_audit(path))).await??;
        let left_out: Vec<DiskId> = self.plan.left_out.iter().map(|sibling| sibling.disk).collect();
        let is_lost = |node: NodeId| self.plan.lost_nodes.iter().any(|lost| lost.id == node);
        let disks = self.kept.iter().flat_map(|kept| &kept.map.disks).filter(|disk| disk.state != DiskState::Removed);
        let of_lost = disks.filter(|disk| is_lost(disk.node)).map(|disk| disk.id);
        let of_lost = of_lost.chain(self.plan.lost_disks.iter().map(|(disk, _)| *disk));
        let lost: BTreeSet<DiskId> =
            of_lost.chain(left_out.iter().copied()).chain(self.begun.lost.iter().copied()).collect();
        let root = self.plan.alone.iter().any(|alone| alone.group == ROOT_GROUP);
        // A resumed recovery keeps its id.
        let generation = self.begun.generation.or_else(|| root.then(rand::random));
        let recovery = Recovery { alone: self.plan.alone.clone(), lost: lost.into_iter().collect(), generation };
        if let Some(path) = self.disks.first().map(|disk| disk.path().to_owned()) {
            // The next start builds on the saved map, and must not forget a scheme or a disk that only others knew.
            if let Some(kept) = self.kept.clone() {
                let path = path.clone();
                blocking(move || kept.save(&path).map_err(|error| StartError::io(path, &error))).await??;
            }
            // Save it in one directory only: a copy on a disk that returns much later would be applied too late.
            blocking(move || recovery.save(&path).map_err(|error| StartError::io(path, &error))).await??;
        }
        for alone in &self.plan.alone {
            let Some(disk) = self.disks.iter().find(|disk| disk.id() == alone.disk) else { continue };
            make_only_voter(disk.db.clone(), alone.group, alone.replica)
                .await
                .map_err(|error| refusal(error.to_string()))?;
        }
        for disk in &self.disks {
            let (path, mut identity) = (disk.path().to_owned(), disk.identity().clone());
            identity.siblings.retain(|sibling| !left_out.contains(&sibling.disk));
            identity.founders.retain(|founder| !left_out.contains(&founder.disk));
            blocking(move || identity.write(&path).map_err(|error| StartError::io(path, &error))).await??;
        }
        Ok(())
    }
}

/// Returns the node of the voter in `alive` that has the most complete log, if that log is more complete than the local
/// one, which ends at `local`. Fails if one of the logs cannot be compared.
async fn node_with_newer_log(
    peers: &Peers,
    group: GroupId,
    alive: Vec<(ReplicaId, DiskId)>,
    local: (u64, u64),
) -> Result<Option<NodeEntry>, StartError> {
    let (mut newest, mut found) = (local, None);
    for (replica, disk) in alive {
        let node = peers.map.disk(disk).and_then(|disk| peers.map.node(disk.node));
        let Some(position) = peers.log_position(group, (replica, disk)).await else {
            return Err(refusal(format!(
                "a voter of group {group} on the node at {} may have newer data, but its log cannot be compared. Set \
                 CAIRN_CLUSTER_SECRET, or restart that node, and try again",
                node.map_or("an unknown address", |node| &node.address)
            )));
        };
        if position > newest {
            (newest, found) = (position, node.cloned());
        }
    }
    Ok(found)
}

fn refusal(why: String) -> StartError {
    StartError::Recovery(why)
}

fn not_needed(peers: &Peers) -> StartError {
    let mut why = "no group here has lost a majority of its voters; start the node".to_owned();
    if peers.is_any_unverified() {
        why += ". A node that responds could not be asked about its voters, so they count as alive: set \
                CAIRN_CLUSTER_SECRET, or stop that node if its voters are lost";
    }
    for disk in peers.disks_that_may_return() {
        why += &format!(". {disk} is down, but not known to be lost: fix the cause, or stop its node to give it up");
    }
    refusal(why)
}

fn no_survivor(groups: &[GroupId], may_survive_elsewhere: bool) -> StartError {
    let groups = groups.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    refusal(if may_survive_elsewhere {
        format!(
            "these directories hold no replica of the groups that have no majority ({groups}). Start this node: \
             `cairn status` names the nodes that hold one. If none does, the metadata is lost. {RESTORE}"
        )
    } else {
        format!("all metadata of groups {groups} is lost: no disk holds a readable replica. {RESTORE}")
    })
}
