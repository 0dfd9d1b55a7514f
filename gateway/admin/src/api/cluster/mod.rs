//! `POST /_cairn/admin/v1/nodes/ID/drain`, `.../undrain`, `.../remove`, and the same for `disks/ID`: change the state of a
//! node's disks, or of one disk, in the cluster map. The response is the new status.

pub(super) mod layout;
mod removal;

use cairn_gateway_admin_types::status::{Health, Status};
use cairn_gateway_core::gate::Pass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::routing::extract::{Path, Query};
use cairn_gateway_core::routing::response::{Json, JsonReply};
use cairn_gateway_protocol::error::{Code, S3Error, unexpected_rejection};
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::{Rejection, commands};
use cairn_storage_api::status::{DiskNews, Overview};
use cairn_storage_base::types::{ClusterMap, DiskId, DiskState, GroupEntry, NodeId};
use futures::future::BoxFuture;

use self::removal::Loss;
use super::health::status;
use super::{capacity, config};

/// A change to the state of disks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// Moves the disks' data to other disks.
    Drain,
    /// Drains even if that reduces the number of copies of each chunk, or leaves too few disks or too little space.
    ForceDrain,
    /// Lets drained disks accept data again, or takes back removed ones that are running.
    Undrain,
    /// Removes the disks from the cluster, unless that loses data. Without `force`, only disks that are fully drained or
    /// marked `out` can be removed.
    Remove { force: bool },
    /// Removes the disks even if that loses data.
    RemoveWithLoss,
}

/// The disks that a change applies to: all disks of a node, or a single disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    Node(NodeId),
    Disk(DiskId),
}

impl Target {
    /// `kind` is `nodes` or `disks`.
    fn parse(kind: &str, id: &str) -> Result<Self, S3Error> {
        let target = match kind {
            "nodes" => id.parse().ok().map(|id| Self::Node(NodeId(id))),
            _ => id.parse().ok().map(Self::Disk),
        };
        target.ok_or_else(|| S3Error::with(Code::InvalidArgument, "The node or disk ID is not valid."))
    }
}

/// Parses the names of a change and of its target.
///
/// # Errors
/// `InvalidArgument` for a malformed id, `MethodNotAllowed` for an unknown action.
pub fn parse_change(kind: &str, id: &str, action: &str, force: bool) -> Result<(Target, Change), S3Error> {
    let target = Target::parse(kind, id)?;
    let change = match action {
        "drain" if force => Change::ForceDrain,
        "drain" => Change::Drain,
        "undrain" => Change::Undrain,
        "remove" => Change::Remove { force },
        _ => return Err(Code::MethodNotAllowed.into()),
    };
    Ok((target, change))
}

pub(super) async fn drain(
    gateway: Gateway,
    pass: Pass,
    Path([kind, id]): Path<2>,
    Query(query): Query,
) -> JsonReply<Status> {
    let drain = if query.has("force") { Change::ForceDrain } else { Change::Drain };
    change(&gateway, pass, Target::parse(&kind, &id)?, drain).await.map(Json)
}

pub(super) async fn undrain(gateway: Gateway, pass: Pass, Path([kind, id]): Path<2>) -> JsonReply<Status> {
    change(&gateway, pass, Target::parse(&kind, &id)?, Change::Undrain).await.map(Json)
}

pub(super) async fn remove(
    gateway: Gateway,
    pass: Pass,
    Path([kind, id]): Path<2>,
    Query(query): Query,
) -> JsonReply<Status> {
    let force = query.has("force");
    let removal = if query.has("accept-data-loss") { Change::RemoveWithLoss } else { Change::Remove { force } };
    change(&gateway, pass, Target::parse(&kind, &id)?, removal).await.map(Json)
}

/// Changes the cluster map and returns the resulting status.
pub async fn change(gateway: &Gateway, pass: Pass, target: Target, change: Change) -> Result<Status, S3Error> {
    let client = gateway.client(pass);
    // The disks as they were checked, with the result. The placement tables may change faster than a check runs.
    let mut checked = None;
    for () in config::attempts() {
        let map = config::newest(client).await.map_err(explain_outage)?;
        let mut new = changed(&map, &client.overview().await?, target, change)?;
        cairn_storage_balance::refill_returned(&map, &mut new);
        if new == map {
            return status(gateway, pass).await;
        }
        let loss = match checked.take() {
            Some((disks, loss)) if disks == map.disks => loss,
            _ => check(client, &map, &new, change).await?,
        };
        match gateway.submit_to_root(pass, commands::ReplaceMap { expected: map.epoch, map: new }).await? {
            Ok(new) => {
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
                    Change::RemoveWithLoss => "remove --accept-data-loss",
                };
                tracing::info!(%target, %change, epoch = %new.epoch, "the cluster map was changed");
                loss.record(client).await;
                scan_returned_disks(client, &map, &new).await;
                let mut status = after_change(status(gateway, pass).await?, &map, &new);
                status.warnings.extend(loss.warning());
                return Ok(status);
            }
            Err(Rejection::MapChanged) => checked = Some((map.disks, loss)),
            Err(rejection) => return Err(unexpected_rejection(rejection)),
        }
    }
    Err(config::too_many_conflicts())
}

fn explain_outage(error: S3Error) -> S3Error {
    let message =
        "The cluster map cannot be changed while the root group does not respond. `cairn status` gives the cause.";
    if error.code == Code::ServiceUnavailable { S3Error::with(error.code, message) } else { error }
}

/// Adds the effects of the change from `map` to `new` to a status, whose node may not have the new map yet.
fn after_change(mut status: Status, map: &ClusterMap, new: &ClusterMap) -> Status {
    if status.epoch < new.epoch.0 {
        status.health = status.health.max(Health::Degraded);
    }
    let (before, after) = (map.copies(), new.copies());
    status.warnings = layout::warnings(new);
    status.warnings.extend(
        (after < before).then(|| format!("copies of each chunk fall from {before} to {after}: add a node or a disk")),
    );
    status
}

/// Makes each disk that was taken back look for its pieces, which the placement tables no longer list.
async fn scan_returned_disks(client: &Client, map: &ClusterMap, new: &ClusterMap) {
    let disks = map.disks.iter().zip(&new.disks);
    for (disk, _) in disks.filter(|(old, new)| old.state == DiskState::Removed && new.state != old.state) {
        if let Some(service) = client.repair_disk(disk.id)
            && let Err(error) = service.walk(true).await
        {
            tracing::warn!(disk = %disk.id, %error, "failed to start the scan of a disk; `cairn gc run` starts one");
        }
    }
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
    check(gateway.client(pass), &overview.map, &new, change).await?;
    Ok(new)
}

/// Checks the effects of a change on the stored data, and returns the loss that the operator has accepted.
async fn check(client: &Client, map: &ClusterMap, new: &ClusterMap, change: Change) -> Result<Loss, S3Error> {
    check_copies(map, new, change)?;
    if change == Change::Drain
        && let Some(spaces) = capacity::spaces(client, map).await?
    {
        capacity::check(client, &spaces, new, spaces.chunk_bytes())?;
    }
    removal::check(client, map, new, change == Change::RemoveWithLoss).await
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
        let returns = is_meant && change == Change::Undrain && may_return(map, overview, target, disk.id)?;
        if !is_meant || disk.state == DiskState::Removed && !returns {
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
            Change::RemoveWithLoss => DiskState::Removed,
        };
    }
    if let Target::Node(id) = target {
        found |= new.node(id).is_some();
        if matches!(change, Change::Remove { .. } | Change::RemoveWithLoss) {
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

/// Whether an undrain of `target` takes back `disk`: it was removed, and is open on its node. The undrain of a node that
/// still has other disks takes back none.
fn may_return(map: &ClusterMap, overview: &Overview, target: Target, disk: DiskId) -> Result<bool, S3Error> {
    let Some(entry) = map.disk(disk).filter(|entry| entry.state == DiskState::Removed) else { return Ok(false) };
    let mut nodes = overview.nodes.iter().filter(|node| node.up && node.id == entry.node);
    let is_open = nodes.any(|node| node.disks.iter().any(|news| news.id == disk && news.up));
    let is_known = map.node(entry.node).is_some();
    match target {
        Target::Node(_) if map.disks.iter().any(|other| other.node == entry.node && other.state != entry.state) => {
            Ok(false)
        }
        Target::Node(_) if is_known => Ok(is_open),
        _ if is_open && is_known => Ok(true),
        _ => Err(S3Error::with(
            Code::OperationAborted,
            format!(
                "Disk {disk} was removed. To take it back, restart node {} with its directory, and try again.",
                entry.node
            ),
        )),
    }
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
