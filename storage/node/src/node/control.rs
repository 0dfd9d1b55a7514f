//! Reconciles replicas with the cluster map: starts those assigned to local disks, retires those that left their
//! groups, and changes the membership of groups that this node leads. `root_leader` plans the next cluster map.
//!
//! A new replica joins as a learner, becomes a voter when it has caught up, and then replaces the departing one, which
//! is deleted only after its removal is committed. A deposed leader drops its pending change, which may be outdated,
//! and the next leader resolves any joint membership to the map's voters.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_storage_api::client::Disks;
use cairn_storage_api::cluster::controller::{self, Observed, Standing};
use cairn_storage_api::meta::{Rejection, commands};
use cairn_storage_base::supervisor::tasks;
use cairn_storage_base::types::{ClusterMap, DiskId, DiskState, Epoch, GroupEntry, GroupId, ROOT_GROUP, ReplicaId};
use cairn_storage_base::{runtime, timer};
use cairn_storage_raft::{Origin, ReplicaStatus};
use tokio_util::task::AbortOnDropHandle;

use super::disk::LocalDisk;
use super::form::{self, SettleError};
use super::inner::{Inner, View};

/// How often local replicas and group memberships are brought in line with the cluster map while it is unchanged.
pub const RECONCILE_INTERVAL: Duration = Duration::from_secs(1);
/// How many times a change to a group's entry is tried while other writers keep replacing the cluster map.
const CHANGE_ATTEMPTS: usize = 4;
/// Pause between leadership transfers, long enough for all nodes to learn of the last one.
const HAND_OVER_INTERVAL: Duration = Duration::from_secs(5);
/// How long a replica that was offered leadership is not offered it again, in case it cannot stay leader.
const HAND_OVER_COOLDOWN: Duration = Duration::from_secs(5 * 60);

/// Starts and deletes this node's replicas as the cluster map changes. Runs until cancelled.
pub async fn follow(view: Arc<View>) {
    let inner = &view.inner;
    let mut epoch = inner.epoch.subscribe();
    let mut placed_for = None;
    loop {
        let (map, disks) = (inner.map(), inner.local_disks());
        // Skip the work unless an input has changed. A disk's replica records change only when the disk is reopened, or
        // when a replica starts or retires.
        let lives: HashMap<_, _> = disks.iter().map(|disk| (disk.id(), disk.identity().life())).collect();
        let now = Some((map.clone(), lives, running(inner)));
        if map.epoch.0 > 0 && now != placed_for {
            placed_for = now;
            for disk in disks {
                // A hung disk must not hold up the others, and starting a replica cannot be cancelled.
                let placing = tokio::spawn(place_replicas(inner.clone(), disk.clone(), map.clone()));
                let Some(placed) = disk.stop.run_until_cancelled(placing).await else { continue };
                let placed = placed.unwrap_or_else(|error| match error.try_into_panic() {
                    Ok(panic) => std::panic::resume_unwind(panic),
                    Err(cancelled) => Err(cancelled.to_string()),
                });
                if let Err(why) = placed {
                    tracing::warn!(
                        disk = %disk.id(), %why,
                        "failed to start or delete the replicas of a disk; will retry"
                    );
                    placed_for = None;
                }
            }
        }
        let _ = tokio::time::timeout(timer::until_next(RECONCILE_INTERVAL), epoch.changed()).await;
    }
}

fn running(inner: &Inner) -> HashSet<(GroupId, ReplicaId)> {
    inner.replicas.local_replicas().iter().map(|status| (status.group, status.replica)).collect()
}

/// Deletes the disk's replicas that the cluster map no longer lists, and starts those newly assigned to it.
async fn place_replicas(inner: Arc<Inner>, disk: Arc<LocalDisk>, map: Arc<ClusterMap>) -> Result<(), String> {
    let (inner, map, db) = (&*inner, &*map, disk.db.clone());
    let records = runtime::spawn_blocking(move || db.replicas()).await;
    let records = records.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
    let running = running(inner);
    for record in records.iter().filter(|record| !record.retired) {
        let Some(group) = map.group(record.group) else { continue };
        let is_member = group.all().any(|member| member == (record.replica, disk.id()));
        // A lost replica is retired early if its replacement is to use the same disk.
        let is_replaced_here = !running.contains(&(record.group, record.replica))
            && group.joining.iter().any(|one| one.disk == disk.id() && one.replaces == Some(record.replica));
        if !is_replaced_here && (is_member || !controller::is_known_by(record.replica, map)) {
            continue;
        }
        // Keep the data of a disk that an operator removed: it may be needed for a manual recovery.
        if map.disk(disk.id()).is_some_and(|entry| entry.state == DiskState::Removed) {
            if running.contains(&(record.group, record.replica)) {
                stop(inner, record.group, record.replica, "its disk was removed from the cluster").await;
            }
            continue;
        }
        tracing::info!(
            group = %record.group, replica = %record.replica, disk = %disk.id(),
            "deleting a replica that has left its group"
        );
        inner.replicas.stop_replica(record.group, record.replica).await;
        let retired = inner.replicas.retire_replica(disk.db.clone(), record.group, record.replica).await;
        retired.map_err(|error| error.to_string())?;
    }
    for group in &map.groups {
        for joining in group.joining.iter().filter(|joining| joining.disk == disk.id()) {
            let known = records.iter().any(|record| (record.group, record.replica) == (group.id, joining.replica));
            if known || running.contains(&(group.id, joining.replica)) {
                continue;
            }
            tracing::info!(group = %group.id, replica = %joining.replica, disk = %disk.id(), "starting a new replica");
            let started = inner.replicas.start_replica(disk.db.clone(), group.id, joining.replica, Origin::New).await;
            started.map_err(|error| error.to_string())?;
            // If the disk was closed meanwhile, the new replica would keep its database locked against reopening.
            if disk.stop.is_cancelled() || inner.open_disk(disk.id()).is_none() {
                inner.replicas.remove_disk(disk.id()).await;
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Stops the local replicas that the cluster map no longer lists because `cairn recover` continued their groups without
/// them.
pub async fn stop_unlisted_replicas(inner: &Inner, map: &ClusterMap) {
    for status in inner.replicas.local_replicas() {
        let member = (status.replica, status.disk);
        let is_member = map.group(status.group).is_some_and(|group| group.all().any(|one| one == member));
        if !is_member && controller::is_known_by(status.replica, map) {
            stop(inner, status.group, status.replica, "the cluster was recovered without this replica").await;
        }
    }
}

async fn stop(inner: &Inner, group: GroupId, replica: ReplicaId, why: &str) {
    tracing::warn!(%group, %replica, why, "stopping a replica");
    inner.replicas.stop_replica(group, replica).await;
}

/// Transfers leadership to other nodes when this node leads too many groups. Runs until cancelled.
pub async fn spread_leaders(view: Arc<View>) {
    let inner = &view.inner;
    let mut handed: HashMap<(GroupId, ReplicaId), Instant> = HashMap::new();
    loop {
        tokio::time::sleep(HAND_OVER_INTERVAL).await;
        handed.retain(|_, at| at.elapsed() < HAND_OVER_COOLDOWN);
        // A lagging voter cannot win the election, and any new leader would have to send its snapshot from the start.
        let lagging = inner.replicas.lagging_voters();
        let may = |group, to| {
            !handed.contains_key(&(group, to))
                && !lagging.iter().any(|voter| (voter.group, voter.replica) == (group, to))
                && !inner.replicas.is_sending_snapshot(group)
        };
        let found = controller::group_to_hand_over(&inner.map(), &**inner, &inner.leaders(), inner.node, may);
        if let Some((group, to)) = found {
            handed.insert((group, to), Instant::now());
            if !is_unreachable_for_some(inner, group, to).await {
                tracing::info!(%group, replica = %to, "transferring group leadership to another node");
                inner.replicas.hand_over(group, to).await;
            }
        }
    }
}

/// Whether a voter's node reports that others cannot reach it. It would give the leadership back.
async fn is_unreachable_for_some(inner: &Inner, group: GroupId, voter: ReplicaId) -> bool {
    let member = inner.map().group(group).and_then(|entry| entry.all().find(|(replica, _)| *replica == voter));
    let Some(address) = member.and_then(|(_, disk)| inner.remote.responsive_address(disk)) else { return false };
    inner.remote.report(&address).await.is_ok_and(|report| !report.unreached_by.is_empty())
}

/// Brings the membership of each Raft group that this node leads in line with the cluster map. Runs until cancelled.
pub async fn lead(view: Arc<View>) {
    let mut changes: HashMap<GroupId, AbortOnDropHandle<()>> = HashMap::new();
    let mut epoch = view.inner.epoch.subscribe();
    loop {
        for group in view.inner.map().groups.iter().filter(|group| view.inner.leads(group.id)) {
            if changes.get(&group.id).is_some_and(|change| !change.is_finished()) {
                continue;
            }
            let change = tasks::MEMBERSHIP_CHANGE.spawn((view.clone(), group.clone()), |(view, group)| async move {
                let id = group.id;
                if let Err(error) = advance_membership(&view, group).await {
                    tracing::debug!(group = %id, %error, "failed to reconcile group membership; will retry");
                }
            });
            changes.insert(group.id, AbortOnDropHandle::new(change));
        }
        let _ = tokio::time::timeout(timer::until_next(RECONCILE_INTERVAL), epoch.changed()).await;
    }
}

/// Takes steps for as long as they change the group's entry, so that promoted learners begin to vote at once.
async fn advance_membership(view: &View, mut entry: GroupEntry) -> Result<(), SettleError> {
    loop {
        reconcile_membership(view, &entry).await?;
        match view.inner.map().group(entry.id) {
            Some(changed) if *changed != entry => entry = changed.clone(),
            _ => return Ok(()),
        }
    }
}

/// Whether a replica's disk is up and the replica is running, as far as this node knows.
fn runs(inner: &Inner, group: GroupId, replica: ReplicaId, disk: DiskId) -> bool {
    Disks::is_up(inner, disk) && inner.standing(group, replica) == Standing::Runs
}

impl Observed for Inner {
    fn is_up(&self, disk: DiskId) -> bool {
        Disks::is_up(self, disk)
    }

    fn is_out(&self, disk: DiskId) -> bool {
        !Disks::is_up(self, disk)
            && self.peers.lock().silent_for(disk) > Duration::from_millis(self.map().settings.out_after_ms())
    }

    fn is_full(&self, disk: DiskId) -> bool {
        self.capacity_and_free(disk).is_some_and(|(capacity, free)| free < self.memory.reserve.of(capacity))
    }

    fn standing(&self, group: GroupId, replica: ReplicaId) -> Standing {
        let own = self.ended(&self.map());
        let own = own.iter().find(|(_, ended)| (ended.group, ended.replica) == (group, replica));
        match own.map(|(_, ended)| ended.broken).or_else(|| self.peers.lock().ended(group, replica)) {
            Some(true) => Standing::Broken,
            Some(false) => Standing::Lost,
            None => Standing::Runs,
        }
    }
}

/// Replaces the cluster map with `new`, if its epoch is still `expected`.
///
/// # Errors
/// Fails if the root group does not respond, or the cluster map has changed.
pub async fn replace_map(view: &View, expected: Epoch, new: ClusterMap) -> Result<(), SettleError> {
    match view.client.submit(ROOT_GROUP, commands::ReplaceMap { expected, map: new }).await? {
        Ok(map) => {
            view.inner.set_map(map);
            Ok(())
        }
        Err(rejection) => {
            if rejection == Rejection::MapChanged {
                view.inner.refresh.notify_one();
            }
            Err(rejection.into())
        }
    }
}

/// Moves the membership of a Raft group that this node leads one step toward the group's entry in the cluster map.
/// If the node loses leadership meanwhile, the step is left to the next leader, which may already have a newer entry.
pub(super) async fn reconcile_membership(view: &View, entry: &GroupEntry) -> Result<(), SettleError> {
    let Some(status) = view.inner.replicas.status(entry.id).filter(|status| status.leads) else { return Ok(()) };
    // If `cairn recover` lost the map versions that added these members, the group's own membership is authoritative.
    let is_known = |replica| entry.all().any(|(known, _)| known == replica);
    let generation = &view.inner.map().generation;
    let was_lost = |replica| generation.has_lost(controller::allotted_by(replica)) && !is_known(replica);
    if status.members.iter().any(|(replica, _)| was_lost(*replica)) {
        let voters: Vec<_> = status.members.iter().filter(|(id, _)| status.voters.contains(id)).copied().collect();
        return change_entry(view, entry, move |entry| *entry = GroupEntry::new(entry.id, voters.clone())).await;
    }
    if !entry.joining.is_empty() {
        for joining in &entry.joining {
            tokio::select! {
                biased;
                // A learner that the map has withdrawn never catches up.
                () = until_outdated(&view.inner, entry) => return Ok(()),
                added = view.inner.replicas.add_learner_as_leader(entry.id, joining.replica, joining.disk) => added?,
            }
        }
        // Promote the learners in the map before they vote: a promoted replica may never again start with empty state.
        return change_entry(view, entry, promote).await;
    }
    let wanted: BTreeSet<ReplicaId> = entry.replicas.iter().map(|(replica, _)| *replica).collect();
    // The status lists the voters of both halves of a joint membership, so an unfinished change can look complete.
    if !has_membership(&status, &wanted) || view.inner.replicas.leads_joint_membership(entry.id) {
        // Without a running majority of the new voters, the change would leave the group stuck for good.
        let up = entry.replicas.iter().filter(|(replica, disk)| runs(&view.inner, entry.id, *replica, *disk)).count();
        if up <= wanted.len() / 2 {
            return Ok(());
        }
        // The local map may be stale, and this change long since reverted.
        form::refresh_map(view).await?;
        if view.inner.map().group(entry.id) != Some(entry) {
            return Ok(());
        }
        let voters: BTreeMap<ReplicaId, DiskId> = entry.replicas.iter().copied().collect();
        let wanted = wanted.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        tracing::info!(group = %entry.id, %wanted, "changing the voters of a group");
        view.inner.replicas.set_voters_as_leader(entry.id, voters).await?;
        return Ok(());
    }
    if !entry.leaving.is_empty() && view.inner.replicas.leads_committed_membership(entry.id) {
        return change_entry(view, entry, |entry| entry.leaving.clear()).await;
    }
    Ok(())
}

/// Waits until this node's cluster map has a different entry for the group.
async fn until_outdated(inner: &Inner, entry: &GroupEntry) {
    let mut epoch = inner.epoch.subscribe();
    while inner.map().group(entry.id) == Some(entry) && epoch.changed().await.is_ok() {}
}

fn has_membership(status: &ReplicaStatus, wanted: &BTreeSet<ReplicaId>) -> bool {
    let voters: BTreeSet<ReplicaId> = status.voters.iter().copied().collect();
    let members: BTreeSet<ReplicaId> = status.members.iter().map(|(replica, _)| *replica).collect();
    voters == *wanted && members == *wanted
}

fn promote(entry: &mut GroupEntry) {
    for joining in std::mem::take(&mut entry.joining) {
        let goes = |replica: ReplicaId| Some(replica) == joining.replaces;
        entry.leaving.extend(entry.replicas.iter().filter(|(replica, _)| goes(*replica)));
        entry.replicas.retain(|(replica, _)| !goes(*replica));
        entry.replicas.push((joining.replica, joining.disk));
    }
}

/// Applies `change` to a Raft group's entry in the cluster map, unless the entry no longer equals `acted_on`.
async fn change_entry(view: &View, acted_on: &GroupEntry, change: impl Fn(&mut GroupEntry)) -> Result<(), SettleError> {
    let mut map = (*view.inner.map()).clone();
    for _ in 0..CHANGE_ATTEMPTS {
        match map.groups.iter_mut().find(|group| group.id == acted_on.id) {
            Some(entry) if *entry == *acted_on => change(entry),
            _ => return Ok(()),
        }
        match replace_map(view, map.epoch, map).await {
            // While data moves, the placement tables change the map several times a second.
            Err(SettleError::Rejected(Rejection::MapChanged)) => map = form::refresh_map(view).await?,
            result => return result,
        }
    }
    Err(Rejection::MapChanged.into())
}
