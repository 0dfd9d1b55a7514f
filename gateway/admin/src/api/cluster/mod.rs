//! Admin routes for the cluster's status and membership:
//!
//! - `GET /_cairn/admin/v1/status`: nodes, disks, groups and work in progress; see [`status`] for the fields.
//! - `POST /_cairn/admin/v1/nodes/ID/drain`, `.../undrain`, `.../remove`, and the same for `disks/ID`: change the state
//!   of a node's disks, or of one disk, in the cluster map. The response is the new status.

mod layout;
mod problems;

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use cairn_gateway_core::gate::Pass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_protocol::error::{Code, S3Error, unexpected};
use cairn_storage_api::cluster::diagnosis::Facts;
use cairn_storage_api::meta::query::GroupStatistics;
use cairn_storage_api::meta::{Answer, Outcome, Query, Rejection, RootCommand};
use cairn_storage_api::status::{DiskNews, Overview};
use cairn_storage_base::types::{ClusterMap, DiskId, DiskState, GroupEntry, GroupId, Level, NodeId, ROOT_GROUP};
use futures::future::BoxFuture;
use serde_json::{Value, json};

use super::{events, repairs, replication};

/// Timeout for a Raft group's statistics, so that a group without a leader does not block the status of the others.
const GROUP_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of attempts to change the cluster map when concurrent changes conflict.
const ATTEMPTS: usize = 5;

/// A change to the state of disks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// Moves the disks' data to other disks.
    Drain,
    /// Drains even if that reduces the number of copies of each chunk, or leaves too few disks for the shards.
    ForceDrain,
    /// Lets drained disks accept data again.
    Undrain,
    /// Removes the disks from the cluster permanently. Without `force`, only disks that are fully drained or marked
    /// `out` can be removed.
    Remove { force: bool },
}

/// The disks that a change applies to: all disks of a node, or a single disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    Node(NodeId),
    Disk(DiskId),
}

/// Returns the cluster status. `health` is `unavailable` if a Raft group has no leader, `degraded` if anything is down,
/// out, moving, missing or not yet checked, and otherwise `healthy`. A chunk's third copy that is still being written
/// does not count as missing. Sizes are in bytes.
#[inline(never)]
pub fn status(gateway: &Gateway, pass: Pass) -> BoxFuture<'_, Result<Value, S3Error>> {
    Box::pin(status_unboxed(gateway, pass))
}

async fn status_unboxed(gateway: &Gateway, pass: Pass) -> Result<Value, S3Error> {
    let overview = gateway.client(pass).overview().await?;
    let groups: Vec<GroupId> = overview.map.groups.iter().map(|group| group.id).collect();
    let queries = groups.iter().map(|group| async {
        let query = gateway.client(pass).query(*group, Query::Statistics);
        match tokio::time::timeout(GROUP_TIMEOUT, query).await {
            Ok(Ok(Answer::Statistics(statistics))) => Some((*group, statistics)),
            _ => None,
        }
    });
    let newest_map = tokio::time::timeout(GROUP_TIMEOUT, gateway.client(pass).query(ROOT_GROUP, Query::Map));
    let (statistics, events, (backlogs, _), reports, newest_map) = tokio::join!(
        futures::future::join_all(queries),
        events::waiting(gateway, pass),
        replication::backlogs(gateway, pass),
        gateway.client(pass).reports(),
        newest_map
    );
    let statistics: HashMap<_, _> = statistics.into_iter().flatten().collect();
    let unavailable: Vec<GroupId> = groups.iter().copied().filter(|group| !statistics.contains_key(group)).collect();
    // Fetch the overview again, because by now the nodes may have detected which node failed.
    let overview =
        if unavailable.is_empty() { overview } else { gateway.client(pass).overview().await.unwrap_or(overview) };
    let mut status = render(&overview, &statistics);
    let facts = Facts { overview: &overview, reports: &reports, unavailable: &unavailable };
    problems::add(&mut status, &facts, gateway.master_key_problem());
    layout::add(&mut status, &overview.map, &facts.tolerance());
    // The node that reported the overview may not know yet of a change that gives the disks work.
    let is_outdated = matches!(&newest_map, Ok(Ok(Answer::Map(Some(map)))) if map.epoch > overview.map.epoch);
    if is_outdated && status["health"] == "healthy" {
        status["health"] = "degraded".into();
    }
    let is_in_doubt = status["health"] == "healthy" && status["queued_repairs"] != 0;
    if is_in_doubt && !repairs::are_only_in_flight(gateway.client(pass), &overview.map).await {
        status["health"] = "degraded".into();
    }
    status["events"] = events;
    status["replication"] = backlogs;
    status["level"] = gateway.client(pass).level().0.into();
    status["newest_level"] = Level::NEWEST.0.into();
    Ok(status)
}

/// Builds the status JSON. Its `health` does not yet account for chunks that are queued for repair.
fn render(overview: &Overview, statistics: &HashMap<GroupId, GroupStatistics>) -> Value {
    let map = &*overview.map;
    let news: HashMap<DiskId, (bool, &DiskNews)> = overview
        .nodes
        .iter()
        .flat_map(|node| node.disks.iter().map(move |disk| (disk.id, (node.up && disk.up, disk))))
        .collect();
    let is_up = |disk: DiskId| news.get(&disk).is_some_and(|(up, _)| *up);
    let in_use = |disk: DiskId| map.disk(disk).is_some_and(|entry| entry.state != DiskState::Removed);
    // The last heartbeat of a removed node stays in the overview.
    let members = || overview.nodes.iter().flat_map(|node| &node.disks).filter(|disk| in_use(disk.id));
    let nodes: Vec<Value> = map
        .nodes
        .iter()
        .map(|node| {
            let report = overview.nodes.iter().find(|news| news.id == node.id);
            json!({
                "id": node.id.0,
                "address": node.address,
                "rack": node.rack,
                "up": report.is_some_and(|news| news.up),
                "version": report.map(|news| news.version.as_str()),
            })
        })
        .collect();
    let disks: Vec<Value> = map
        .disks
        .iter()
        .filter(|disk| disk.state != DiskState::Removed)
        .map(|disk| {
            let report = news.get(&disk.id).map(|(_, report)| report);
            json!({
                "id": disk.id.to_string(),
                "node": disk.node.0,
                "state": state(disk.state),
                "up": is_up(disk.id),
                "weight": disk.weight,
                "capacity": report.map(|report| report.capacity),
                "used": report.map(|report| report.capacity.saturating_sub(report.free)),
                "chunks": report.map(|report| report.chunks),
                "misplaced": report.map(|report| report.misplaced),
                "checked": report.map(|report| report.settled),
            })
        })
        .collect();
    let groups: Vec<Value> = map
        .groups
        .iter()
        .map(|group| {
            let replica = |(replica, disk): (cairn_storage_base::types::ReplicaId, DiskId)| json!({ "replica": replica.0, "disk": disk.to_string() });
            let leader = overview.leaders.iter().find(|(led, ..)| *led == group.id);
            let figures = statistics.get(&group.id);
            json!({
                "group": group.id.0,
                "leader": leader.map(|(_, id, disk)| replica((*id, *disk))),
                "voters": group.replicas.iter().map(|one| replica(*one)).collect::<Vec<_>>(),
                "ended": members().flat_map(|disk| {
                    let ended = disk.ended.iter().filter(|ended| ended.group == group.id);
                    ended.map(|ended| json!({
                        "replica": ended.replica.0,
                        "disk": disk.id.to_string(),
                        "broken": ended.broken,
                        "why": ended.why,
                    }))
                }).collect::<Vec<_>>(),
                "changing": !group.joining.is_empty() || !group.leaving.is_empty(),
                "queued_repairs": figures.map(|figures| figures.queued_repairs),
                "buckets": figures.map(|figures| figures.buckets),
                "objects": figures.map(|figures| figures.objects),
                "object_bytes": figures.map(|figures| figures.object_bytes),
            })
        })
        .collect();
    let queued: u64 = statistics.values().map(|figures| figures.queued_repairs).sum();
    let misplaced: u64 = members().map(|disk| disk.misplaced).sum();
    let speed: u64 = overview.nodes.iter().filter(|node| node.up).map(|node| node.settled_per_minute).sum();
    let left = queued + misplaced;
    let unavailable = map.groups.is_empty() || map.groups.iter().any(|group| !statistics.contains_key(&group.id));
    let none_ended = members().all(|disk| disk.ended.is_empty());
    let all_active = none_ended
        && map.disks.iter().filter(|disk| disk.state != DiskState::Removed).all(|disk| is_up(disk.id))
        && map.disks.iter().all(|disk| matches!(disk.state, DiskState::Active | DiskState::Removed))
        && map.groups.iter().all(|group| group.joining.is_empty() && group.leaving.is_empty());
    // An empty cluster has no placement to check.
    let has_chunks = news.values().any(|(_, disk)| disk.chunks > 0);
    // A node's report counts only once the node has the current cluster map.
    let checking = overview.nodes.iter().filter(|node| node.up).any(|node| {
        node.disks
            .iter()
            .any(|disk| disk.up && in_use(disk.id) && (has_chunks && !disk.settled || node.epoch < map.epoch))
    });
    let health = match (unavailable, all_active && misplaced == 0 && !checking) {
        (true, _) => "unavailable",
        (false, true) => "healthy",
        (false, false) => "degraded",
    };
    json!({
        "health": health,
        "cluster": map.cluster.to_string(),
        "epoch": map.epoch.0,
        "generation": map.generation.stamp().number,
        "copies": map.copies(),
        "warnings": warnings(map),
        "nodes": nodes,
        "disks": disks,
        "groups": groups,
        "queued_repairs": queued,
        "misplaced": misplaced,
        "checking": checking,
        "settled_per_minute": speed,
        "refused": overview.refused.iter().map(|refused| json!({ "node": refused.node.0, "address": refused.address, "why": refused.why })).collect::<Vec<_>>(),
        "seconds_left": (left > 0 && speed > 0).then(|| (left * 60).div_ceil(speed)),
    })
}

/// Returns warnings about layouts in which the loss of one node stops the cluster. The check looks at the nodes that
/// can take voters, not at the current voters, so a warning appears before any voter moves.
fn warnings(map: &ClusterMap) -> Vec<&'static str> {
    let active = map.disks.iter().filter(|disk| disk.state == DiskState::Active && disk.weight > 0);
    let nodes: HashSet<NodeId> = active.map(|disk| disk.node).collect();
    let crowded = "fewer than three nodes take data, so one machine gets two voters of a group and two copies of a chunk, \
                   and its loss stops the cluster: add a node, or undrain one";
    // The operator of a single machine needs no such warning.
    (map.nodes.len() > 1 && nodes.len() < map.copies()).then_some(crowded).into_iter().collect()
}

fn state(state: DiskState) -> &'static str {
    match state {
        DiskState::Active => "active",
        DiskState::Draining => "draining",
        DiskState::Out => "out",
        DiskState::Removed => "removed",
    }
}

/// Changes the cluster map and returns the resulting status.
pub async fn change(gateway: &Gateway, pass: Pass, target: Target, change: Change) -> Result<Value, S3Error> {
    for _ in 0..ATTEMPTS {
        let Answer::Map(Some(map)) = gateway.root_query(pass, Query::Map).await? else {
            return Err(unexpected("Map"));
        };
        let overview = gateway.client(pass).overview().await?;
        let mut new = changed(&map, &overview, target, change)?;
        cairn_storage_balance::refill_returned(&map, &mut new);
        check_copies(&map, &new, change)?;
        let copies = map.copies();
        if new == *map {
            return status(gateway, pass).await;
        }
        match gateway.root_command(pass, RootCommand::ReplaceMap { expected: map.epoch, map: new }).await? {
            Ok(Outcome::Map(map)) => {
                let target = match target {
                    Target::Node(node) => format!("node {}", node.0),
                    Target::Disk(disk) => format!("disk {disk}"),
                };
                let change = match change {
                    Change::Drain => "drain",
                    Change::ForceDrain => "drain --force",
                    Change::Undrain => "undrain",
                    Change::Remove { force: false } => "remove",
                    Change::Remove { force: true } => "remove --force",
                };
                tracing::info!(%target, %change, epoch = %map.epoch, "the cluster map was changed");
                let mut status = status(gateway, pass).await?;
                // The node that reported the status may not have the new map yet.
                if status["health"] == "healthy" && status["epoch"].as_u64() < Some(map.epoch.0) {
                    status["health"] = "degraded".into();
                }
                let fewer = (map.copies() < copies).then(|| {
                    format!("copies of each chunk fall from {copies} to {}: add a node or a disk", map.copies())
                });
                let all = warnings(&map).into_iter().map(str::to_owned).chain(layout::warnings(&map));
                status["warnings"] = all.chain(fewer).collect();
                return Ok(status);
            }
            Err(Rejection::MapChanged) => {}
            _ => return Err(unexpected("ReplaceMap")),
        }
    }
    Err(Code::OperationAborted.into())
}

/// Returns the cluster map that [`change`] would produce, or its error, without changing anything.
#[inline(never)]
pub fn preview(
    gateway: &Gateway,
    pass: Pass,
    target: Target,
    change: Change,
) -> BoxFuture<'_, Result<ClusterMap, S3Error>> {
    Box::pin(preview_unboxed(gateway, pass, target, change))
}

async fn preview_unboxed(gateway: &Gateway, pass: Pass, target: Target, change: Change) -> Result<ClusterMap, S3Error> {
    let overview = gateway.client(pass).overview().await?;
    let new = changed(&overview.map, &overview, target, change)?;
    check_copies(&overview.map, &new, change)?;
    Ok(new)
}

/// Refuses an unforced drain that leaves too few disks for the current number of copies, or for the current scheme.
fn check_copies(map: &ClusterMap, new: &ClusterMap, change: Change) -> Result<(), S3Error> {
    if change == Change::Drain {
        layout::check_drain(map, new).map_err(|message| S3Error::with(Code::OperationAborted, message))?;
    }
    let (before, after) = (map.copies(), new.copies());
    if change != Change::Drain || after >= before {
        return Ok(());
    }
    let message = format!(
        "No other disk can take over, so copies of each chunk would fall from {before} to {after}, and the loss of one \
         more disk would stop the cluster. Add a node or a disk first, or drain with --force to accept that."
    );
    Err(S3Error::with(Code::OperationAborted, message))
}

/// Returns the cluster map after the change. Fails with `InvalidArgument` if the target is not in the map, and with
/// `OperationAborted` if the change would lose data.
fn changed(map: &ClusterMap, overview: &Overview, target: Target, change: Change) -> Result<ClusterMap, S3Error> {
    let mut new = map.clone();
    let mut found = false;
    for disk in &mut new.disks {
        let is_meant = match target {
            Target::Node(node) => disk.node == node,
            Target::Disk(id) => disk.id == id,
        };
        if !is_meant || disk.state == DiskState::Removed {
            continue;
        }
        found = true;
        disk.state = match change {
            Change::Drain | Change::ForceDrain => DiskState::Draining,
            Change::Undrain => DiskState::Active,
            Change::Remove { force } => {
                if !force {
                    check_removable(map, overview, disk.id)?;
                }
                DiskState::Removed
            }
        };
    }
    if let Target::Node(id) = target {
        found |= new.node(id).is_some();
        if matches!(change, Change::Remove { .. }) {
            new.nodes.retain(|node| node.id != id);
        }
    }
    if !found {
        return Err(S3Error::with(Code::InvalidArgument, "The cluster has no such node or disk."));
    }
    let active = |map: &ClusterMap| map.disks.iter().filter(|disk| disk.state == DiskState::Active).count();
    if active(&new) == 0 && active(map) > 0 {
        return Err(S3Error::with(Code::OperationAborted, "No disk would be left to take the data."));
    }
    Ok(new)
}

/// Checks that a disk holds nothing that is still needed, so that it can be removed.
fn check_removable(map: &ClusterMap, overview: &Overview, disk: DiskId) -> Result<(), S3Error> {
    let refuse = |text: &str| Err(S3Error::with(Code::OperationAborted, format!("Disk {disk} {text}")));
    if map.groups.iter().flat_map(GroupEntry::all).any(|(_, member)| member == disk) {
        let mut nodes = overview.nodes.iter().filter(|node| node.up);
        let is_up = nodes.any(|node| node.disks.iter().any(|news| news.id == disk && news.up));
        return refuse(match map.disk(disk).map(|entry| entry.state) {
            _ if !is_up => "is down and still has metadata; bring it back, or remove it with --force if it is lost.",
            Some(DiskState::Draining) => "is draining and still has metadata; `cairn status` shows the progress.",
            _ => "still has metadata; drain it first, and wait until its replicas have moved.",
        });
    }
    let report = overview.nodes.iter().find_map(|node| {
        let news = node.disks.iter().find(|news| news.id == disk)?;
        Some((node.up && news.up, news.settled && node.epoch >= map.epoch, news))
    });
    let state = map.disk(disk).map(|entry| entry.state);
    if matches!((state, report), (Some(DiskState::Out), _) | (Some(DiskState::Draining), Some((true, ..))))
        && let Some(reason) = layout::why_needed(map, disk)
    {
        return refuse(&reason);
    }
    match (state, report) {
        (Some(DiskState::Out), _) => Ok(()),
        // Anything left on the disk at this point is garbage.
        (Some(DiskState::Draining), Some((true, true, DiskNews { misplaced: 0, .. }))) => Ok(()),
        (Some(DiskState::Draining), Some((true, _, DiskNews { misplaced: 0, .. }))) => {
            refuse("is still looking for chunks that have to move; wait until it is done.")
        }
        (Some(DiskState::Draining), Some((true, _, DiskNews { misplaced, .. }))) => {
            refuse(&format!("still has {misplaced} chunks that have to move; wait until they have moved."))
        }
        (Some(DiskState::Draining), _) => {
            refuse("is down, so it may still hold data; bring it back, or remove it with --force if it is lost.")
        }
        _ => refuse("is in use; drain it first, or remove it with --force if it is lost."),
    }
}

#[cfg(test)]
#[path = "cluster_test.rs"]
mod tests;
