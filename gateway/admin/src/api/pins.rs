//! `POST /_cairn/admin/v1/metadata-groups/GROUP/pin` and `.../unpin`: choose the disks of a group's voters. The response
//! is the new status.

use cairn_gateway_admin_types::status::HealthReport;
use cairn_gateway_core::gate::AuthorizedPass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::routing::extract::{PathParams, QueryParams};
use cairn_gateway_core::routing::response::{JsonResult, SortedJson};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::cluster::controller::find_pin_obstacle;
use cairn_storage_api::cluster::diagnosis::ClusterFacts;
use cairn_storage_api::cluster::space::SpaceByDisk;
use cairn_storage_base::types::{ClusterLevel, ClusterMap, DiskId, DiskState, GroupId};

use super::config::commit_map_change;
use super::health::fetch_health_report;

pub(super) async fn pin_group(
    gateway: Gateway,
    pass: AuthorizedPass,
    PathParams([group]): PathParams<1>,
    QueryParams(query): QueryParams,
) -> JsonResult<HealthReport> {
    let ids = query.get("disks").unwrap_or_default().split(',');
    let disks: Result<Vec<DiskId>, _> = ids.map(str::parse).collect();
    let mut disks = disks.map_err(|_| invalid_argument("A disk ID is not valid; `cairn disk list` shows the IDs."))?;
    disks.sort_unstable();
    disks.dedup();
    Box::pin(set_pinned_disks(&gateway, pass, &group, disks)).await
}

pub(super) async fn unpin_group(
    gateway: Gateway,
    pass: AuthorizedPass,
    PathParams([group]): PathParams<1>,
) -> JsonResult<HealthReport> {
    Box::pin(set_pinned_disks(&gateway, pass, &group, Vec::new())).await
}

async fn set_pinned_disks(
    gateway: &Gateway,
    pass: AuthorizedPass,
    group: &str,
    disks: Vec<DiskId>,
) -> JsonResult<HealthReport> {
    let client = gateway.client(pass);
    let level_check = client.level().require(ClusterLevel::V7, "Pinning a metadata group");
    level_check.map_err(|error| S3Error::with_message(Code::InvalidRequest, format!("{error}.")))?;
    let overview = client.fetch_overview().await?;
    let reports = client.node_reports().await;
    let facts = ClusterFacts { overview: &overview, reports: &reports, unavailable: &[] };
    let map = commit_map_change(client, |map| pin_if_possible(map, group, &disks, &facts)).await?;
    tracing::info!(group, disks = disks.len(), epoch = %map.epoch, "changed the pinned disks of a metadata group");
    client.refresh_map().await;
    fetch_health_report(gateway, pass).await.map(SortedJson)
}

fn pin_if_possible(
    map: &mut ClusterMap,
    group: &str,
    disks: &[DiskId],
    facts: &ClusterFacts<'_>,
) -> Result<(), S3Error> {
    let Some(entry) = group.parse().ok().and_then(|number| map.group(GroupId(number))).cloned() else {
        let last = map.groups.len().saturating_sub(1);
        return Err(invalid_argument(format!("There is no such metadata group; choose 0 to {last}.")));
    };
    let is_member = |disk: DiskId| map.disk(disk).is_some_and(|entry| entry.state != DiskState::Removed);
    if let Some(unknown) = disks.iter().find(|disk| !is_member(**disk)) {
        return Err(invalid_argument(format!("The cluster has no disk {unknown}; `cairn disk list` shows the IDs.")));
    }
    map.group_layout.set_pinned_disks(entry.id, disks.to_vec());
    match find_pin_obstacle(map, &entry, facts, &SpaceByDisk::new(facts.overview, facts.reports)) {
        Some(obstacle) => Err(S3Error::with_message(
            Code::InvalidRequest,
            format!("Metadata group {} cannot move to those disks, because {obstacle}. Nothing was changed.", entry.id),
        )),
        None => Ok(()),
    }
}

fn invalid_argument(message: impl Into<String>) -> S3Error {
    S3Error::with_message(Code::InvalidArgument, message.into())
}
