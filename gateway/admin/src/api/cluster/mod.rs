//! `POST /_cairn/admin/v1/nodes/ID/drain`, `.../undrain`, `.../remove`, and the same for `disks/ID`: change the state of a
//! node's disks, or of one disk, in the cluster map. The response is the new status.

pub(super) mod layout;
mod removal;

use cairn_gateway_admin_types::status::{Health, HealthReport};
use cairn_gateway_core::gate::AuthorizedPass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::routing::extract::{PathParams, QueryParams};
use cairn_gateway_core::routing::response::{JsonResult, SortedJson};
use cairn_gateway_protocol::error::{Code, S3Error, log_unexpected_rejection};
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::{Rejection, commands};
use cairn_storage_api::status::{ClusterOverview, DiskHeartbeatState};
use cairn_storage_base::types::{ClusterMap, DiskId, DiskState, GroupEntry, NodeId};
use futures::future::BoxFuture;

use self::removal::RemovalLoss;
use super::health::{count_with_noun, fetch_health_report};
use super::{capacity, config};

/// A change to the state of disks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskStateChange {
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
pub enum DiskChangeTarget {
    Node(NodeId),
    Disk(DiskId),
}

impl DiskChangeTarget {
    /// `kind` is `nodes` or `disks`.
    fn parse(kind: &str, id: &str) -> Result<Self, S3Error> {
        let target = match kind {
            "nodes" => id.parse().ok().map(|id| Self::Node(NodeId(id))),
            _ => id.parse().ok().map(Self::Disk),
        };
        target.ok_or_else(|| S3Error::with_message(Code::InvalidArgument, "The node or disk ID is not valid."))
    }
}

/// Parses the names of a change and of its target.
///
/// # Errors
/// `InvalidArgument` for a malformed id, `MethodNotAllowed` for an unknown action.
pub fn parse_cluster_change(
    kind: &str,
    id: &str,
    action: &str,
    force: bool,
) -> Result<(DiskChangeTarget, DiskStateChange), S3Error> {
    let target = DiskChangeTarget::parse(kind, id)?;
    let change = match action {
        "drain" if force => DiskStateChange::ForceDrain,
        "drain" => DiskStateChange::Drain,
        "undrain" => DiskStateChange::Undrain,
        "remove" => DiskStateChange::Remove { force },
        _ => return Err(Code::MethodNotAllowed.into()),
    };
    Ok((target, change))
}

pub(super) async fn drain(
    gateway: Gateway,
    pass: AuthorizedPass,
    PathParams([kind, id]): PathParams<2>,
    QueryParams(query): QueryParams,
) -> JsonResult<HealthReport> {
    let drain = if query.has("force") { DiskStateChange::ForceDrain } else { DiskStateChange::Drain };
    change_disk_state(&gateway, pass, DiskChangeTarget::parse(&kind, &id)?, drain).await.map(SortedJson)
}

pub(super) async fn undrain(
    gateway: Gateway,
    pass: AuthorizedPass,
    PathParams([kind, id]): PathParams<2>,
) -> JsonResult<HealthReport> {
    change_disk_state(&gateway, pass, DiskChangeTarget::parse(&kind, &id)?, DiskStateChange::Undrain)
        .await
        .map(SortedJson)
}

pub(super) async fn remove(
    gateway: Gateway,
    pass: AuthorizedPass,
    PathParams([kind, id]): PathParams<2>,
    QueryParams(query): QueryParams,
) -> JsonResult<HealthReport> {
    let force = query.has("force");
    let removal =
        if query.has("accept-data-loss") { DiskStateChange::RemoveWithLoss } else { DiskStateChange::Remove { force } };
    change_disk_state(&gateway, pass, DiskChangeTarget::parse(&kind, &id)?, removal).await.map(SortedJson)
}

/// Changes the cluster map and returns the resulting status.
pub async fn change_disk_state(
    gateway: &Gateway,
    pass: AuthorizedPass,
    target: DiskChangeTarget,
    change: DiskStateChange,
) -> Result<HealthReport, S3Error> {
    let client = gateway.client(pass);
    // The disks as they were checked, with the result. The placement tables may change faster than a check runs.
    let mut last_check = None;
    for () in config::map_change_attempts() {
        let map = config::read_newest_map(client).await.map_err(explain_root_outage)?;
        let mut new_map = map_after_change(&map, &client.fetch_overview().await?, target, change)?;
        cairn_storage_balance::refill_returned_disks(&map, &mut new_map);
        if new_map == map {
            return fetch_health_report(gateway, pass).await;
        }
        let loss = match last_check.take() {
            Some((disks, loss)) if disks == map.disks => loss,
            _ => check_change_and_assess_loss(client, &map, &new_map, change).await?,
        };
        match gateway.submit_to_root(pass, commands::ReplaceMap { expected: map.epoch, map: new_map }).await? {
            Ok(new_map) => {
                let target = match target {
                    DiskChangeTarget::Node(node) => format!("node {}", node.0),
                    DiskChangeTarget::Disk(disk) => format!("disk {disk}"),
                };
                let change = match change {
                    DiskStateChange::Drain => "drain",
                    DiskStateChange::ForceDrain => "drain --force",
                    DiskStateChange::Undrain => "undrain",
                    DiskStateChange::Remove { force: false } => "remove",
                    DiskStateChange::Remove { force: true } => "remove --force",
                    DiskStateChange::RemoveWithLoss => "remove --accept-data-loss",
                };
                tracing::info!(%target, %change, epoch = %new_map.epoch, "the cluster map was changed");
                loss.queue_for_repair(client).await;
                start_scans_on_reinstated_disks(client, &map, &new_map).await;
                let mut status = status_after_change(fetch_health_report(gateway, pass).await?, &map, &new_map);
                status.warnings.extend(loss.warning());
                return Ok(status);
            }
            Err(Rejection::MapChanged) => last_check = Some((map.disks, loss)),
            Err(rejection) => return Err(log_unexpected_rejection(rejection)),
        }
    }
    Err(config::too_many_conflicts())
}

fn explain_root_outage(error: S3Error) -> S3Error {
    let message =
        "The cluster map cannot be changed while the root group does not respond. `cairn status` gives the cause.";
    if error.code == Code::ServiceUnavailable { S3Error::with_message(error.code, message) } else { error }
}

/// Adds the effects of the change from `map` to `new_map` to a status, whose node may not have the new map yet.
fn status_after_change(mut status: HealthReport, map: &ClusterMap, new_map: &ClusterMap) -> HealthReport {
    if status.epoch < new_map.epoch.0 {
        status.health = status.health.max(Health::Degraded);
    }
    let before = map.achievable_copy_count();
    let after = new_map.achievable_copy_count();
    status.warnings = layout::layout_warnings(new_map);
    status.warnings.extend(
        (after < before).then(|| format!("copies of each chunk fall from {before} to {after}: add a node or a disk")),
    );
    status
}

/// Makes each disk that was taken back look for its pieces, which the placement tables no longer list.
async fn start_scans_on_reinstated_disks(client: &Client, map: &ClusterMap, new_state: &ClusterMap) {
    let disks = map.disks.iter().zip(&new_state.disks);
    for (disk, _) in disks.filter(|(old, new_state)| old.state == DiskState::Removed && new_state.state != old.state) {
        if let Some(service) = client.repair_service(disk.id)
            && let Err(error) = service.walk(true).await
        {
            tracing::warn!(disk = %disk.id, %error, "failed to start the scan of a disk; `cairn gc run` starts one");
        }
    }
}

/// Returns the cluster map that [`change_disk_state`] would produce, or its error, without changing anything.
#[inline(never)]
pub fn preview_disk_change(
    gateway: &Gateway,
    pass: AuthorizedPass,
    target: DiskChangeTarget,
    change: DiskStateChange,
) -> BoxFuture<'_, Result<ClusterMap, S3Error>> {
    Box::pin(preview_unboxed(gateway, pass, target, change))
}

async fn preview_unboxed(
    gateway: &Gateway,
    pass: AuthorizedPass,
    target: DiskChangeTarget,
    change: DiskStateChange,
) -> Result<ClusterMap, S3Error> {
    let overview = gateway.client(pass).fetch_overview().await?;
    let new_map = map_after_change(&overview.map, &overview, target, change)?;
    check_change_and_assess_loss(gateway.client(pass), &overview.map, &new_map, change).await?;
    Ok(new_map)
}

/// Checks the effects of a change on the stored data, and returns the loss that the operator has accepted.
async fn check_change_and_assess_loss(
    client: &Client,
    map: &ClusterMap,
    new_map: &ClusterMap,
    change: DiskStateChange,
) -> Result<RemovalLoss, S3Error> {
    check_drain_redundancy(map, new_map, change)?;
    if change == DiskStateChange::Drain
        && let Some(spaces) = capacity::load_disk_spaces(client, map).await?
    {
        capacity::check_data_fits(client, &spaces, new_map, spaces.chunk_bytes())?;
    }
    removal::check_removal_and_assess_loss(client, map, new_map, change == DiskStateChange::RemoveWithLoss).await
}

/// Refuses an unforced drain that leaves too few disks for the current number of copies, or for the current scheme.
fn check_drain_redundancy(map: &ClusterMap, new_map: &ClusterMap, change: DiskStateChange) -> Result<(), S3Error> {
    if change == DiskStateChange::Drain {
        layout::check_scheme_fits_after_drain(map, new_map)
            .map_err(|message| S3Error::with_message(Code::OperationAborted, message))?;
    }
    let before = map.achievable_copy_count();
    let after = new_map.achievable_copy_count();
    if change != DiskStateChange::Drain || after >= before {
        return Ok(());
    }
    let message = format!(
        "No other disk can take over, so copies of each chunk would fall from {before} to {after}, and the loss of one \
         more disk would stop the cluster. Add a node or a disk first, or drain with --force to accept that."
    );
    Err(S3Error::with_message(Code::OperationAborted, message))
}

/// Returns the cluster map after the change. Fails with `InvalidArgument` if the target is not in the map, and with
/// `OperationAborted` if the change would lose data.
fn map_after_change(
    map: &ClusterMap,
    overview: &ClusterOverview,
    target: DiskChangeTarget,
    change: DiskStateChange,
) -> Result<ClusterMap, S3Error> {
    let mut new_map = map.clone();
    let mut target_exists = false;
    for disk in &mut new_map.disks {
        let is_targeted = match target {
            DiskChangeTarget::Node(node) => disk.node == node,
            DiskChangeTarget::Disk(id) => disk.id == id,
        };
        let is_taken_back = is_targeted
            && change == DiskStateChange::Undrain
            && undrain_restores_removed_disk(map, overview, target, disk.id)?;
        if !is_targeted || disk.state == DiskState::Removed && !is_taken_back {
            continue;
        }
        target_exists = true;
        disk.state = match change {
            DiskStateChange::Drain | DiskStateChange::ForceDrain => DiskState::Draining,
            DiskStateChange::Undrain => DiskState::Active,
            DiskStateChange::Remove { force } => {
                if !force {
                    check_removable(map, overview, disk.id)?;
                }
                DiskState::Removed
            }
            DiskStateChange::RemoveWithLoss => DiskState::Removed,
        };
    }
    if let DiskChangeTarget::Node(id) = target {
        target_exists |= new_map.node(id).is_some();
        if matches!(change, DiskStateChange::Remove { .. } | DiskStateChange::RemoveWithLoss) {
            new_map.nodes.retain(|node| node.id != id);
        }
    }
    if !target_exists {
        return Err(S3Error::with_message(Code::InvalidArgument, "The cluster has no such node or disk."));
    }
    let active_disks = |map: &ClusterMap| map.disks.iter().filter(|disk| disk.state == DiskState::Active).count();
    if active_disks(&new_map) == 0 && active_disks(map) > 0 {
        return Err(S3Error::with_message(Code::OperationAborted, "No disk would be left to take the data."));
    }
    Ok(new_map)
}

/// Whether an undrain of `target` takes back `disk`: it was removed, and is open on its node. The undrain of a node that
/// still has other disks takes back none.
fn undrain_restores_removed_disk(
    map: &ClusterMap,
    overview: &ClusterOverview,
    target: DiskChangeTarget,
    disk: DiskId,
) -> Result<bool, S3Error> {
    let Some(entry) = map.disk(disk).filter(|entry| entry.state == DiskState::Removed) else { return Ok(false) };
    let mut nodes = overview.nodes.iter().filter(|node| node.up && node.id == entry.node);
    let is_open = nodes.any(|node| node.disks.iter().any(|heartbeat| heartbeat.id == disk && heartbeat.up));
    let is_known = map.node(entry.node).is_some();
    match target {
        DiskChangeTarget::Node(_)
            if map.disks.iter().any(|other| other.node == entry.node && other.state != entry.state) =>
        {
            Ok(false)
        }
        DiskChangeTarget::Node(_) if is_known => Ok(is_open),
        _ if is_open && is_known => Ok(true),
        _ => Err(S3Error::with_message(
            Code::OperationAborted,
            format!(
                "Disk {disk} was removed. To take it back, restart node {} with its directory, and try again.",
                entry.node
            ),
        )),
    }
}

/// Checks that a disk holds nothing that is still needed, so that it can be removed.
fn check_removable(map: &ClusterMap, overview: &ClusterOverview, disk: DiskId) -> Result<(), S3Error> {
    let refuse = |text: &str| Err(S3Error::with_message(Code::OperationAborted, format!("Disk {disk} {text}")));
    if map.groups.iter().flat_map(GroupEntry::all_replicas).any(|(_, member)| member == disk) {
        let mut nodes = overview.nodes.iter().filter(|node| node.up);
        let is_up = nodes.any(|node| node.disks.iter().any(|heartbeat| heartbeat.id == disk && heartbeat.up));
        return refuse(match map.disk(disk).map(|entry| entry.state) {
            _ if !is_up => "is down and still has metadata; bring it back, or remove it with --force if it is lost.",
            Some(DiskState::Draining) => "is draining and still has metadata; `cairn status` shows the progress.",
            _ => "still has metadata; drain it first, and wait until its replicas have moved.",
        });
    }
    let report = overview.nodes.iter().find_map(|node| {
        let heartbeat = node.disks.iter().find(|heartbeat| heartbeat.id == disk)?;
        Some((node.up && heartbeat.up, heartbeat.settled && node.epoch >= map.epoch, heartbeat))
    });
    let state = map.disk(disk).map(|entry| entry.state);
    if matches!((state, report), (Some(DiskState::Out), _) | (Some(DiskState::Draining), Some((true, ..))))
        && let Some(reason) = layout::reason_disk_is_needed(map, disk)
    {
        return refuse(&reason);
    }
    match (state, report) {
        (Some(DiskState::Out), _) => Ok(()),
        // Anything left on the disk at this point is garbage.
        (Some(DiskState::Draining), Some((true, true, DiskHeartbeatState { misplaced: 0, .. }))) => Ok(()),
        (Some(DiskState::Draining), Some((true, _, DiskHeartbeatState { misplaced: 0, .. }))) => {
            refuse("is still looking for chunks that have to move; wait until it is done.")
        }
        (Some(DiskState::Draining), Some((true, _, DiskHeartbeatState { misplaced, .. }))) => {
            let chunks = count_with_noun(*misplaced, "chunk that has", "chunks that have");
            refuse(&format!("still has {chunks} to move; wait until the drain has finished."))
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
