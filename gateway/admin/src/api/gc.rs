//! On-demand garbage collection: of the data whose grace time has passed, or [early](garbage), of all deleted data.

use cairn_gateway_admin_types::chunks::{
    Collected, DeletedSize, DiskGarbage, DiskSweep, EarlyCollection, Garbage, GroupCollection, GroupGarbage, Run,
};
use cairn_gateway_protocol::error::{Code, S3Error, unexpected_rejection};
use cairn_gateway_protocol::xml::iso_8601;
use cairn_storage_api::client::{Client, usage};
use cairn_storage_api::meta::commands::Progress;
use cairn_storage_api::meta::{Command, commands, garbage, queries};
use cairn_storage_api::status::Requested;
use cairn_storage_base::types::{DiskEntry, DiskId, DiskState, Grace, GroupId, Level};
use futures::future::join_all;

use super::config;

/// The maximum number of chunk references or expired metadata entries that one garbage collection command removes.
const STEP: u32 = 1000;

pub async fn collect(client: &Client) -> Result<Collected, S3Error> {
    let map = config::newest(client).await?;
    let grace = Grace::of(&map.settings, &config::pressure(client).await?);
    let steps = join_all(map.metadata_groups().map(|group| step(client, group, grace))).await;
    Ok(Collected {
        taken: steps.iter().flatten().map(|step| u64::from(step.taken)).sum::<u64>(),
        more: steps.iter().flatten().any(|step| step.more),
        complete: steps.iter().all(Option::is_some),
    })
}

/// Runs one garbage collection step in a Raft group. Returns `None` if the group does not respond.
async fn step(client: &Client, group: GroupId, grace: Grace) -> Option<Progress> {
    // The group's leader may not have applied the grace period for space pressure yet.
    client.submit(group, Command::SetGrace { grace_ms: grace.chunks_ms() }).await.ok()?.ok()?;
    client.submit(group, commands::CollectGarbage { limit: STEP, grace_ms: grace.manifests_ms() }).await.ok()?.ok()
}

pub async fn status(client: &Client, start: bool) -> Result<Garbage, S3Error> {
    let map = config::newest(client).await?;
    let pressure = config::pressure(client).await?;
    let grace = Grace::of(&map.settings, &pressure);
    let groups = join_all(map.metadata_groups().map(|group| of_group(client, group)));
    let disks = map.disks.iter().filter(|disk| disk.state != DiskState::Removed);
    let disks = join_all(disks.map(|disk| of_disk(client, disk, start)));
    let (groups, disks) = tokio::join!(groups, disks);
    Ok(Garbage {
        pressure: pressure.active,
        grace_ms: grace.0,
        manifest_grace_ms: grace.manifests_ms(),
        chunk_grace_ms: grace.chunks_ms(),
        groups,
        disks,
    })
}

async fn of_group(client: &Client, group: GroupId) -> GroupGarbage {
    let dead = client.read(group, queries::Statistics {}).await.ok().map(|statistics| statistics.garbage_manifests);
    GroupGarbage { group: group.0, garbage_manifests: dead }
}

async fn of_disk(client: &Client, disk: &DiskEntry, start: bool) -> DiskGarbage {
    let status = match client.repair_disk(disk.id).filter(|_| client.is_up(disk.id)) {
        Some(service) => service.walk(start).await.ok(),
        None => None,
    };
    let status = status.as_ref();
    DiskGarbage {
        disk: disk.id.to_string(),
        node: disk.node.0,
        reached: status.is_some(),
        run: status.map(|status| run_of(status.requested)),
        finished: status.and_then(|status| status.finished_ms).map(iso_8601),
        checked: status.map(|status| status.checked),
        chunks: status.map(|status| status.chunks),
        condemned_bytes: status.map(|status| status.condemned_bytes),
        freed_bytes: status.map(|status| status.freed_bytes),
    }
}

fn run_of(requested: Requested) -> Run {
    match requested {
        Requested::Never => Run::Never,
        Requested::Waiting => Run::Waiting,
        Requested::Running => Run::Running,
        Requested::Done => Run::Done,
        Requested::Failed => Run::Failed,
    }
}

pub async fn deleted_size(client: &Client) -> DeletedSize {
    let measured = usage::garbage(client).await;
    DeletedSize { bytes: measured.bytes, partial: measured.is_partial }
}

fn require_early_collection(client: &Client) -> Result<(), S3Error> {
    let available = client.level().require(Level::V6, "Early garbage collection");
    available.map_err(|error| S3Error::with(Code::InvalidRequest, error.to_string()))
}

/// Requests an early collection in every group. Fails unless all have committed the request.
pub async fn collect_early(client: &Client) -> Result<EarlyCollection, S3Error> {
    require_early_collection(client)?;
    let map = config::newest(client).await?;
    let requests = map.metadata_groups().map(|group| client.submit(group, garbage::RequestCollection {}));
    for response in join_all(requests).await {
        response?.map_err(unexpected_rejection)?;
    }
    early_status(client, false).await
}

/// Returns the state of early collection, after requesting a sweep on each disk if `start`.
pub async fn early_status(client: &Client, start: bool) -> Result<EarlyCollection, S3Error> {
    require_early_collection(client)?;
    let map = config::newest(client).await?;
    let members: Vec<_> = map.disks.iter().filter(|disk| disk.state != DiskState::Removed).collect();
    let sweeps = join_all(members.iter().map(|disk| sweep(client, disk.id, start)));
    let states = join_all(map.metadata_groups().map(|group| client.read(group, garbage::State { manifests: vec![] })));
    let (sweeps, states) = tokio::join!(sweeps, states);

    let (mut blockers, mut groups, mut disks) = (Vec::new(), Vec::new(), Vec::new());
    for (DiskEntry { id, node, .. }, sweep) in members.into_iter().zip(sweeps) {
        let mut voters = map.metadata_groups().filter_map(|group| map.group(group)).flat_map(|group| &group.replicas);
        if sweep.is_none() && voters.any(|(_, disk)| disk == id) {
            blockers.push(format!("a metadata voter is down: bring back or remove disk {id} of node {}", node.0));
        }
        disks.push(DiskSweep { disk: id.to_string(), sweep });
    }
    if states.iter().flatten().any(|state| state.is_held_for_backup && state.deleted_manifests > 0) {
        blockers.push(
            "a running backup holds the deleted data: wait for its end, or for five minutes after a kill".to_owned(),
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

async fn sweep(client: &Client, disk: DiskId, start: bool) -> Option<Run> {
    let service = client.repair_disk(disk).filter(|_| client.is_up(disk))?;
    service.early_sweep(start).await.ok().map(run_of)
}
