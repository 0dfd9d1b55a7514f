//! On-demand garbage collection: of the data whose grace time has passed, or [early](garbage), of all deleted data.

use cairn_gateway_admin_types::chunks::{
    DeletedSize, DiskGarbage, DiskSweep, EarlyCollection, GarbageReport, GcStepResponse, GroupCollection, GroupGarbage,
    RunState,
};
use cairn_gateway_protocol::error::{Code, S3Error, log_unexpected_rejection};
use cairn_gateway_protocol::xml::format_iso_8601;
use cairn_storage_api::client::{Client, usage};
use cairn_storage_api::meta::commands::StepProgress;
use cairn_storage_api::meta::{Command, commands, garbage, queries};
use cairn_storage_api::status::ScanRequestState;
use cairn_storage_base::types::{ClusterLevel, DiskEntry, DiskId, DiskState, GcGrace, GroupId};
use futures::future::join_all;

use super::config;

/// The maximum number of chunk references or expired metadata entries that one garbage collection command removes.
const MAX_ENTRIES_PER_STEP: u32 = 1000;

pub async fn run_gc_step_in_all_groups(client: &Client) -> Result<GcStepResponse, S3Error> {
    let map = config::read_newest_map(client).await?;
    let grace = GcGrace::effective(&map.settings, &config::read_gc_pressure(client).await?);
    let steps = join_all(map.metadata_groups().map(|group| set_grace_and_run_gc_step(client, group, grace))).await;
    Ok(GcStepResponse {
        taken: steps.iter().flatten().map(|step| u64::from(step.taken)).sum::<u64>(),
        more: steps.iter().flatten().any(|step| step.more),
        complete: steps.iter().all(Option::is_some),
    })
}

/// Runs one garbage collection step in a Raft group. Returns `None` if the group does not respond.
async fn set_grace_and_run_gc_step(client: &Client, group: GroupId, grace: GcGrace) -> Option<StepProgress> {
    // The group's leader may not have applied the grace period for space pressure yet.
    client.submit(group, Command::SetGrace { grace_ms: grace.chunk_grace_ms() }).await.ok()?.ok()?;
    client
        .submit(group, commands::CollectGarbage { limit: MAX_ENTRIES_PER_STEP, grace_ms: grace.manifest_grace_ms() })
        .await
        .ok()?
        .ok()
}

pub async fn start_scans_or_report_garbage(client: &Client, start_scan: bool) -> Result<GarbageReport, S3Error> {
    let map = config::read_newest_map(client).await?;
    let pressure = config::read_gc_pressure(client).await?;
    let grace = GcGrace::effective(&map.settings, &pressure);
    let groups = join_all(map.metadata_groups().map(|group| fetch_group_garbage(client, group)));
    let disks = map.disks.iter().filter(|disk| disk.state != DiskState::Removed);
    let disks = join_all(disks.map(|disk| query_or_start_disk_scan(client, disk, start_scan)));
    let (groups, disks) = tokio::join!(groups, disks);
    Ok(GarbageReport {
        pressure: pressure.active,
        grace_ms: grace.0,
        manifest_grace_ms: grace.manifest_grace_ms(),
        chunk_grace_ms: grace.chunk_grace_ms(),
        groups,
        disks,
    })
}

async fn fetch_group_garbage(client: &Client, group: GroupId) -> GroupGarbage {
    let garbage_manifests =
        client.read(group, queries::Statistics {}).await.ok().map(|statistics| statistics.garbage_manifests);
    GroupGarbage { group: group.0, garbage_manifests }
}

async fn query_or_start_disk_scan(client: &Client, disk: &DiskEntry, start_scan: bool) -> DiskGarbage {
    let status = match client.repair_service(disk.id).filter(|_| client.is_up(disk.id)) {
        Some(service) => service.walk(start_scan).await.ok(),
        None => None,
    };
    let status = status.as_ref();
    DiskGarbage {
        disk: disk.id.to_string(),
        node: disk.node.0,
        reached: status.is_some(),
        run: status.map(|status| to_run_state(status.requested)),
        finished: status.and_then(|status| status.finished_ms).map(format_iso_8601),
        checked: status.map(|status| status.checked),
        chunks: status.map(|status| status.chunks),
        condemned_bytes: status.map(|status| status.condemned_bytes),
        freed_bytes: status.map(|status| status.freed_bytes),
    }
}

fn to_run_state(requested: ScanRequestState) -> RunState {
    match requested {
        ScanRequestState::Never => RunState::Never,
        ScanRequestState::Waiting => RunState::Waiting,
        ScanRequestState::Running => RunState::Running,
        ScanRequestState::Done => RunState::Done,
        ScanRequestState::Failed => RunState::Failed,
    }
}

pub async fn measure_deleted_size(client: &Client) -> DeletedSize {
    let size = usage::measure_garbage(client).await;
    DeletedSize { bytes: size.bytes, partial: size.is_partial }
}

fn require_early_collection_level(client: &Client) -> Result<(), S3Error> {
    let level_check = client.level().require(ClusterLevel::V6, "Early garbage collection");
    level_check.map_err(|error| S3Error::with_message(Code::InvalidRequest, error.to_string()))
}

/// Requests an early collection in every group. Fails unless all have committed the request.
pub async fn request_early_collection(client: &Client) -> Result<EarlyCollection, S3Error> {
    require_early_collection_level(client)?;
    let map = config::read_newest_map(client).await?;
    let requests = map.metadata_groups().map(|group| client.submit(group, garbage::RequestCollection {}));
    for response in join_all(requests).await {
        response?.map_err(log_unexpected_rejection)?;
    }
    query_or_start_early_sweeps(client, false).await
}

/// Returns the state of early collection, after requesting a sweep on each disk if `start_sweep`.
pub async fn query_or_start_early_sweeps(client: &Client, start_sweep: bool) -> Result<EarlyCollection, S3Error> {
    require_early_collection_level(client)?;
    let map = config::read_newest_map(client).await?;
    let members: Vec<_> = map.disks.iter().filter(|disk| disk.state != DiskState::Removed).collect();
    let sweeps = join_all(members.iter().map(|disk| query_or_start_disk_sweep(client, disk.id, start_sweep)));
    let states = join_all(map.metadata_groups().map(|group| client.read(group, garbage::State { manifests: vec![] })));
    let (sweeps, states) = tokio::join!(sweeps, states);

    let mut blockers = Vec::new();
    let mut groups = Vec::new();
    let mut disks = Vec::new();
    for (DiskEntry { id, node, .. }, sweep) in members.into_iter().zip(sweeps) {
        let mut voters = map.metadata_groups().filter_map(|group| map.group(group)).flat_map(|group| &group.replicas);
        if sweep.is_none() && voters.any(|(_, disk)| disk == id) {
            blockers.push(format!("a metadata voter is down: bring back or remove disk {id} of node {}", node.0));
        }
        disks.push(DiskSweep { disk: id.to_string(), sweep });
    }
    if states.iter().flatten().any(|state| state.is_held_for_backup && state.deleted_manifests > 0) {
        blockers.push(
            "a running backup holds the deleted data: wait until it ends, or for five minutes if it was interrupted"
                .to_owned(),
        );
    }
    for (GroupId(group), state) in map.metadata_groups().zip(states) {
        match state {
            Ok(garbage::GarbageState { rounds, deleted_manifests: garbage_manifests, .. }) => {
                let collecting = rounds.requested_ms.is_some();
                groups.push(GroupCollection { group, round: rounds.current, collecting, garbage_manifests });
            }
            Err(error) => {
                blockers.push(format!("metadata group {group} did not respond ({error}): see `cairn status`"))
            }
        }
    }
    Ok(EarlyCollection { blockers, groups, disks })
}

async fn query_or_start_disk_sweep(client: &Client, disk: DiskId, start_sweep: bool) -> Option<RunState> {
    let service = client.repair_service(disk).filter(|_| client.is_up(disk))?;
    service.early_sweep(start_sweep).await.ok().map(to_run_state)
}
