//! Reconciles replicas with the cluster map: starts those assigned to local disks, retires those that left their
//! groups, and changes the membership of groups that this node leads. `root_leader` plans the next cluster map.
//!
//! A new replica joins as a learner, becomes a voter when it has caught up, and then replaces the departing one, which
//! is deleted only after its removal is committed. A deposed leader drops its pending change, which may be outdated,
//! and the next leader resolves any joint membership to the map's voters.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_storage_api::client::ClusterDisks;
use cairn_storage_api::cluster::controller::{self, ObservedHealth, ReplicaHealth};
use cairn_storage_api::meta::{Rejection, commands};
use cairn_storage_base::supervisor::tasks;
use cairn_storage_base::types::{ClusterMap, DiskId, DiskState, Epoch, GroupEntry, GroupId, ROOT_GROUP, ReplicaId};
use cairn_storage_base::{runtime, timer};
use cairn_storage_raft::{ReplicaOrigin, ReplicaStatus};
use tokio_util::task::AbortOnDropHandle;

use super::disk::LocalDisk;
use super::form::{self, ClusterUpdateError};
use super::state::{NodeContext, NodeState};

/// How often local replicas and group memberships are brought in line with the cluster map while it is unchanged.
pub const RECONCILE_INTERVAL: Duration = Duration::from_secs(1);
/// How many times a change to a group's entry is tried while other writers keep replacing the cluster map.
const MAX_MAP_CHANGE_ATTEMPTS: usize = 4;
/// Pause between leadership transfers, long enough for all nodes to learn of the last one.
const LEADER_TRANSFER_INTERVAL: Duration = Duration::from_secs(5);
/// How long a replica that was offered leadership is not offered it again, in case it cannot stay leader.
const LEADER_TRANSFER_COOLDOWN: Duration = Duration::from_secs(5 * 60);

/// Starts and deletes this node's replicas as the cluster map changes. Runs until cancelled.
pub async fn run_replica_placement(context: Arc<NodeContext>) {
    let state = &context.state;
    let mut epoch = state.epoch.subscribe();
    let mut last_inputs = None;
    loop {
        let map = state.map();
        let disks = state.open_local_disks();
        // Skip the work unless an input has changed. A disk's replica records change only when the disk is reopened, or
        // when a replica starts or retires.
        let incarnations: HashMap<_, _> =
            disks.iter().map(|disk| (disk.id(), disk.identity().current_incarnation())).collect();
        let inputs = Some((map.clone(), incarnations, running_replicas(state)));
        if map.epoch.0 > 0 && inputs != last_inputs {
            last_inputs = inputs;
            for disk in disks {
                // A hung disk must not hold up the others, and starting a replica cannot be cancelled.
                let task = runtime::spawn(reconcile_disk_replicas(state.clone(), disk.clone(), map.clone()));
                let Some(result) = disk.stop.run_until_cancelled(task).await else { continue };
                let result = result.unwrap_or_else(|error| match error.try_into_panic() {
                    Ok(panic) => std::panic::resume_unwind(panic),
                    Err(cancelled) => Err(cancelled.to_string()),
                });
                if let Err(why) = result {
                    tracing::warn!(
                        disk = %disk.id(), %why,
                        "failed to start or delete the replicas of a disk; will retry"
                    );
                    last_inputs = None;
                }
            }
        }
        let _ = tokio::time::timeout(timer::until_next_tick(RECONCILE_INTERVAL), epoch.changed()).await;
    }
}

fn running_replicas(state: &NodeState) -> HashSet<(GroupId, ReplicaId)> {
    state.replicas.replica_statuses().iter().map(|status| (status.group, status.replica)).collect()
}

/// Deletes the disk's replicas that the cluster map no longer lists, and starts those newly assigned to it.
async fn reconcile_disk_replicas(
    state: Arc<NodeState>,
    disk: Arc<LocalDisk>,
    map: Arc<ClusterMap>,
) -> Result<(), String> {
    let state = &*state;
    let map = &*map;
    let db = disk.db.clone();
    let records = runtime::spawn_blocking(move || db.list_replica_records()).await;
    let records = records.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
    let running = running_replicas(state);
    for record in records.iter().filter(|record| !record.retired) {
        let Some(group) = map.group(record.group) else { continue };
        let is_member = group.all_replicas().any(|member| member == (record.replica, disk.id()));
        // A lost replica is retired early if its replacement is to use the same disk.
        let is_replaced_here = !running.contains(&(record.group, record.replica))
            && group.joining.iter().any(|one| one.disk == disk.id() && one.replaces == Some(record.replica));
        if !is_replaced_here && (is_member || !controller::is_replica_known_by(record.replica, map)) {
            continue;
        }
        // Keep the data of a disk that an operator removed: it may be needed for a manual recovery.
        if map.disk(disk.id()).is_some_and(|entry| entry.state == DiskState::Removed) {
            if running.contains(&(record.group, record.replica)) {
                log_and_stop_replica(state, record.group, record.replica, "its disk was removed from the cluster")
                    .await;
            }
            continue;
        }
        tracing::info!(
            group = %record.group, replica = %record.replica, disk = %disk.id(),
            "deleting a replica that has left its group"
        );
        state.replicas.stop_replica(record.group, record.replica).await;
        let retired = state.replicas.erase_and_retire_replica(disk.db.clone(), record.group, record.replica).await;
        retired.map_err(|error| error.to_string())?;
    }
    for group in &map.groups {
        for joining in group.joining.iter().filter(|joining| joining.disk == disk.id()) {
            let has_record = records.iter().any(|record| (record.group, record.replica) == (group.id, joining.replica));
            if has_record || running.contains(&(group.id, joining.replica)) {
                continue;
            }
            tracing::info!(group = %group.id, replica = %joining.replica, disk = %disk.id(), "starting a new replica");
            let started =
                state.replicas.start_replica(disk.db.clone(), group.id, joining.replica, ReplicaOrigin::New).await;
            started.map_err(|error| error.to_string())?;
            // If the disk was closed meanwhile, the new replica would keep its database locked against reopening.
            if disk.stop.is_cancelled() || state.find_open_disk(disk.id()).is_none() {
                state.replicas.stop_disk_replicas_and_close(disk.id()).await;
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Stops the local replicas that the cluster map no longer lists because `cairn recover` continued their groups without
/// them.
pub async fn stop_unlisted_replicas(state: &NodeState, map: &ClusterMap) {
    for status in state.replicas.replica_statuses() {
        let member = (status.replica, status.disk);
        let is_member = map.group(status.group).is_some_and(|group| group.all_replicas().any(|one| one == member));
        if !is_member && controller::is_replica_known_by(status.replica, map) {
            log_and_stop_replica(state, status.group, status.replica, "the cluster was recovered without this replica")
                .await;
        }
    }
}

async fn log_and_stop_replica(state: &NodeState, group: GroupId, replica: ReplicaId, why: &str) {
    tracing::warn!(%group, %replica, why, "stopping a replica");
    state.replicas.stop_replica(group, replica).await;
}

/// Transfers leadership to other nodes when this node leads too many groups. Runs until cancelled.
pub async fn run_leader_balancing(context: Arc<NodeContext>) {
    let state = &context.state;
    let mut offered_at: HashMap<(GroupId, ReplicaId), Instant> = HashMap::new();
    loop {
        tokio::time::sleep(LEADER_TRANSFER_INTERVAL).await;
        offered_at.retain(|_, at| at.elapsed() < LEADER_TRANSFER_COOLDOWN);
        // A lagging voter cannot win the election, and any new leader would have to send its snapshot from the start.
        let lagging = state.replicas.lagging_voters();
        let is_eligible = |group, to| {
            !offered_at.contains_key(&(group, to))
                && !lagging.iter().any(|voter| (voter.group, voter.replica) == (group, to))
                && !state.replicas.is_sending_snapshot(group)
        };
        let transfer = controller::pick_leadership_transfer(
            &state.map(),
            &**state,
            &state.known_leaders(),
            state.node_id,
            is_eligible,
        );
        if let Some((group, to)) = transfer {
            offered_at.insert((group, to), Instant::now());
            if !query_voter_is_unreachable(state, group, to).await {
                tracing::info!(%group, replica = %to, "transferring group leadership to another node");
                state.replicas.transfer_leadership(group, to).await;
            }
        }
    }
}

/// Whether a voter's node reports that others cannot reach it. It would give the leadership back.
async fn query_voter_is_unreachable(state: &NodeState, group: GroupId, voter: ReplicaId) -> bool {
    let member = state.map().group(group).and_then(|entry| entry.all_replicas().find(|(replica, _)| *replica == voter));
    let Some(address) = member.and_then(|(_, disk)| state.rpc.disk_address_unless_avoided(disk)) else { return false };
    state.rpc.fetch_report(&address).await.is_ok_and(|report| !report.unreached_by.is_empty())
}

/// Brings the membership of each Raft group that this node leads in line with the cluster map. Runs until cancelled.
pub async fn run_membership_changes(context: Arc<NodeContext>) {
    let mut changes: HashMap<GroupId, AbortOnDropHandle<()>> = HashMap::new();
    let mut epoch = context.state.epoch.subscribe();
    loop {
        for group in context.state.map().groups.iter().filter(|group| context.state.leads_group(group.id)) {
            if changes.get(&group.id).is_some_and(|change| !change.is_finished()) {
                continue;
            }
            let change =
                tasks::MEMBERSHIP_CHANGE.spawn((context.clone(), group.clone()), |(context, group)| async move {
                    let id = group.id;
                    if let Err(error) = advance_membership(&context, group).await {
                        tracing::debug!(group = %id, %error, "failed to reconcile group membership; will retry");
                    }
                });
            changes.insert(group.id, AbortOnDropHandle::new(change));
        }
        let _ = tokio::time::timeout(timer::until_next_tick(RECONCILE_INTERVAL), epoch.changed()).await;
    }
}

/// Takes steps for as long as they change the group's entry, so that promoted learners begin to vote at once.
async fn advance_membership(context: &NodeContext, mut entry: GroupEntry) -> Result<(), ClusterUpdateError> {
    loop {
        reconcile_membership_one_step(context, &entry).await?;
        match context.state.map().group(entry.id) {
            Some(changed) if *changed != entry => entry = changed.clone(),
            _ => return Ok(()),
        }
    }
}

/// Whether a replica's disk is up and the replica is running, as far as this node knows.
fn is_replica_running(state: &NodeState, group: GroupId, replica: ReplicaId, disk: DiskId) -> bool {
    ClusterDisks::is_up(state, disk) && state.standing(group, replica) == ReplicaHealth::Runs
}

impl ObservedHealth for NodeState {
    fn is_up(&self, disk: DiskId) -> bool {
        ClusterDisks::is_up(self, disk)
    }

    fn is_out(&self, disk: DiskId) -> bool {
        !ClusterDisks::is_up(self, disk)
            && self.peers.lock().time_since_last_up(disk) > Duration::from_millis(self.map().settings.out_after_ms())
    }

    fn is_full(&self, disk: DiskId) -> bool {
        self.capacity_and_free(disk)
            .is_some_and(|(capacity, free)| free < self.resources.reserve.bytes_for_capacity(capacity))
    }

    fn standing(&self, group: GroupId, replica: ReplicaId) -> ReplicaHealth {
        let stopped_here = self.stopped_replicas(&self.map());
        let stopped_here = stopped_here.iter().find(|(_, ended)| (ended.group, ended.replica) == (group, replica));
        match stopped_here
            .map(|(_, ended)| ended.broken)
            .or_else(|| self.peers.lock().broken_flag_if_replica_stopped(group, replica))
        {
            Some(true) => ReplicaHealth::Broken,
            Some(false) => ReplicaHealth::Lost,
            None => ReplicaHealth::Runs,
        }
    }
}

/// Replaces the cluster map with `new`, if its epoch is still `expected`.
///
/// # Errors
/// Fails if the root group does not respond, or the cluster map has changed.
pub async fn replace_map(context: &NodeContext, expected: Epoch, new: ClusterMap) -> Result<(), ClusterUpdateError> {
    match context.client.submit(ROOT_GROUP, commands::ReplaceMap { expected, map: new }).await? {
        Ok(map) => {
            context.state.adopt_map_if_newer(map);
            Ok(())
        }
        Err(rejection) => {
            if rejection == Rejection::MapChanged {
                context.state.map_refresh_due.notify_one();
            }
            Err(rejection.into())
        }
    }
}

/// Moves the membership of a Raft group that this node leads one step toward the group's entry in the cluster map.
/// If the node loses leadership meanwhile, the step is left to the next leader, which may already have a newer entry.
pub(super) async fn reconcile_membership_one_step(
    context: &NodeContext,
    entry: &GroupEntry,
) -> Result<(), ClusterUpdateError> {
    let Some(status) = context.state.replicas.group_status(entry.id).filter(|status| status.leads) else {
        return Ok(());
    };
    // If `cairn recover` lost the map versions that added these members, the group's own membership is authoritative.
    let is_known = |replica| entry.all_replicas().any(|(known, _)| known == replica);
    let generation = &context.state.map().generation;
    let was_lost = |replica| generation.has_lost_epoch(controller::allocation_epoch(replica)) && !is_known(replica);
    if status.members.iter().any(|(replica, _)| was_lost(*replica)) {
        let voters: Vec<_> = status.members.iter().filter(|(id, _)| status.voters.contains(id)).copied().collect();
        return commit_group_entry_if_unchanged(context, entry, move |entry| {
            *entry = GroupEntry::new(entry.id, voters.clone())
        })
        .await;
    }
    if !entry.joining.is_empty() {
        for joining in &entry.joining {
            tokio::select! {
                biased;
                // A learner that the map has withdrawn never catches up.
                () = wait_until_entry_changes(&context.state, entry) => return Ok(()),
                added = context.state.replicas.add_learner_as_leader(entry.id, joining.replica, joining.disk) => added?,
            }
        }
        // Promote the learners in the map before they vote: a promoted replica may never again start with empty state.
        return commit_group_entry_if_unchanged(context, entry, promote_joining).await;
    }
    let wanted: BTreeSet<ReplicaId> = entry.replicas.iter().map(|(replica, _)| *replica).collect();
    // The status lists the voters of both halves of a joint membership, so an unfinished change can look complete.
    if !has_exactly_these_voters(&status, &wanted) || context.state.replicas.leads_joint_membership(entry.id) {
        // Without a running majority of the new voters, the change would leave the group stuck for good.
        let up = entry
            .replicas
            .iter()
            .filter(|(replica, disk)| is_replica_running(&context.state, entry.id, *replica, *disk))
            .count();
        if up <= wanted.len() / 2 {
            return Ok(());
        }
        // The local map may be stale, and this change long since reverted.
        form::refresh_map(context).await?;
        if context.state.map().group(entry.id) != Some(entry) {
            return Ok(());
        }
        let voters: BTreeMap<ReplicaId, DiskId> = entry.replicas.iter().copied().collect();
        let wanted = wanted.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        tracing::info!(group = %entry.id, %wanted, "changing the voters of a group");
        context.state.replicas.set_voters_as_leader(entry.id, voters).await?;
        return Ok(());
    }
    if !entry.leaving.is_empty() && context.state.replicas.leads_committed_membership(entry.id) {
        return commit_group_entry_if_unchanged(context, entry, |entry| entry.leaving.clear()).await;
    }
    Ok(())
}

/// Waits until this node's cluster map has a different entry for the group.
async fn wait_until_entry_changes(state: &NodeState, entry: &GroupEntry) {
    let mut epoch = state.epoch.subscribe();
    while state.map().group(entry.id) == Some(entry) && epoch.changed().await.is_ok() {}
}

fn has_exactly_these_voters(status: &ReplicaStatus, target_voters: &BTreeSet<ReplicaId>) -> bool {
    let voters: BTreeSet<ReplicaId> = status.voters.iter().copied().collect();
    let members: BTreeSet<ReplicaId> = status.members.iter().map(|(replica, _)| *replica).collect();
    voters == *target_voters && members == *target_voters
}

fn promote_joining(entry: &mut GroupEntry) {
    for joining in std::mem::take(&mut entry.joining) {
        let is_replaced = |replica: ReplicaId| Some(replica) == joining.replaces;
        entry.leaving.extend(entry.replicas.iter().filter(|(replica, _)| is_replaced(*replica)));
        entry.replicas.retain(|(replica, _)| !is_replaced(*replica));
        entry.replicas.push((joining.replica, joining.disk));
    }
}

/// Applies `change` to a Raft group's entry in the cluster map, unless the entry no longer equals `expected`.
async fn commit_group_entry_if_unchanged(
    context: &NodeContext,
    expected: &GroupEntry,
    change: impl Fn(&mut GroupEntry),
) -> Result<(), ClusterUpdateError> {
    let mut map = (*context.state.map()).clone();
    for _ in 0..MAX_MAP_CHANGE_ATTEMPTS {
        match map.groups.iter_mut().find(|group| group.id == expected.id) {
            Some(entry) if *entry == *expected => change(entry),
            _ => return Ok(()),
        }
        match replace_map(context, map.epoch, map).await {
            // While data moves, the placement tables change the map several times a second.
            Err(ClusterUpdateError::Rejected(Rejection::MapChanged)) => map = form::refresh_map(context).await?,
            result => return result,
        }
    }
    Err(Rejection::MapChanged.into())
}
