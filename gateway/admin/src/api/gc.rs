//! On-demand garbage collection. It collects what is due now, and does not shorten the time for which deleted data is
//! kept.

use cairn_gateway_admin_types::chunks::{Collected, DiskGarbage, Garbage, GroupGarbage, Run};
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::xml::iso_8601;
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::commands::Progress;
use cairn_storage_api::meta::{Command, commands, queries};
use cairn_storage_api::status::Requested;
use cairn_storage_base::types::{DiskEntry, DiskState, Grace, GroupId};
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
        run: status.map(|status| match status.requested {
            Requested::Never => Run::Never,
            Requested::Waiting => Run::Waiting,
            Requested::Running => Run::Running,
            Requested::Done => Run::Done,
            Requested::Failed => Run::Failed,
        }),
        finished: status.and_then(|status| status.finished_ms).map(iso_8601),
        checked: status.map(|status| status.checked),
        chunks: status.map(|status| status.chunks),
        condemned_bytes: status.map(|status| status.condemned_bytes),
        freed_bytes: status.map(|status| status.freed_bytes),
    }
}
