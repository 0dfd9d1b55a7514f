//! On-demand garbage collection. It collects what is due now, and does not shorten the time for which deleted data is
//! kept.
//!
//! - `GET /_cairn/admin/v1/gc`: the current state; docs/operations/space.md has the fields.
//! - `POST .../gc/groups`: runs one bounded step in each Raft group. Returns `{"taken", "more", "complete"}`. Repeat it
//!   while `more` is true. `complete` is false if a group did not respond.
//! - `POST .../gc/disks`: makes each disk scan its chunks for garbage. Returns the same as `GET`.

use cairn_gateway_core::gate::Pass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::xml::iso_8601;
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::{Answer, Command, Outcome, Query};
use cairn_storage_base::types::{DiskEntry, DiskState, Grace, GroupId};
use futures::future::join_all;
use serde_json::{Value, json};

use super::config;

/// The maximum number of chunk references or expired metadata entries that one garbage collection command removes.
const STEP: u32 = 1000;

pub async fn collect(gateway: &Gateway, pass: Pass) -> Result<Value, S3Error> {
    let (client, map) = (gateway.client(pass), config::newest(gateway, pass).await?);
    let grace = Grace::of(&map.settings, &config::pressure(gateway, pass).await?);
    let steps = join_all(map.metadata_groups().map(|group| step(client, group, grace))).await;
    Ok(json!({
        "taken": steps.iter().flatten().map(|(taken, _)| u64::from(*taken)).sum::<u64>(),
        "more": steps.iter().flatten().any(|(_, more)| *more),
        "complete": steps.iter().all(Option::is_some),
    }))
}

/// Runs one garbage collection step in a Raft group. Returns the number of entries removed and whether more are due, or
/// `None` if the group does not respond.
async fn step(client: &Client, group: GroupId, grace: Grace) -> Option<(u32, bool)> {
    // The group's leader may not have applied the grace period for space pressure yet.
    client.command(group, Command::SetGrace { grace_ms: grace.chunks_ms() }).await.ok()?.ok()?;
    match client.command(group, Command::CollectGarbage { limit: STEP, grace_ms: grace.manifests_ms() }).await {
        Ok(Ok(Outcome::Progress { taken, more })) => Some((taken, more)),
        _ => None,
    }
}

pub async fn status(gateway: &Gateway, pass: Pass, start: bool) -> Result<Value, S3Error> {
    let (client, map) = (gateway.client(pass), config::newest(gateway, pass).await?);
    let pressure = config::pressure(gateway, pass).await?;
    let grace = Grace::of(&map.settings, &pressure);
    let groups = join_all(map.metadata_groups().map(|group| of_group(client, group)));
    let disks = map.disks.iter().filter(|disk| disk.state != DiskState::Removed);
    let disks = join_all(disks.map(|disk| of_disk(client, disk, start)));
    let (groups, disks) = tokio::join!(groups, disks);
    Ok(json!({
        "pressure": pressure.active,
        "grace_ms": grace.0,
        "manifest_grace_ms": grace.manifests_ms(),
        "chunk_grace_ms": grace.chunks_ms(),
        "groups": groups,
        "disks": disks,
    }))
}

async fn of_group(client: &Client, group: GroupId) -> Value {
    let dead = match client.query(group, Query::Statistics).await {
        Ok(Answer::Statistics(statistics)) => Some(statistics.garbage_manifests),
        _ => None,
    };
    json!({ "group": group.0, "garbage_manifests": dead })
}

async fn of_disk(client: &Client, disk: &DiskEntry, start: bool) -> Value {
    let status = match client.repair_disk(disk.id).filter(|_| client.is_up(disk.id)) {
        Some(service) => service.walk(start).await.ok(),
        None => None,
    };
    let status = status.as_ref();
    json!({
        "disk": disk.id.to_string(),
        "node": disk.node.0,
        "reached": status.is_some(),
        "run": status.map(|status| status.requested),
        "finished": status.and_then(|status| status.finished_ms).map(iso_8601),
        "checked": status.map(|status| status.checked),
        "chunks": status.map(|status| status.chunks),
        "condemned_bytes": status.map(|status| status.condemned_bytes),
        "freed_bytes": status.map(|status| status.freed_bytes),
    })
}
