//! Garbage collection on request. It does now what is due, and shortens no grace time.
//!
//! - `GET /_cairn/admin/v1/gc`: how it stands; docs/operations/space.md has the fields.
//! - `POST .../gc/groups`: one bounded step of each group. Answers `{"taken", "more", "complete"}`; it is repeated while there is
//!   `more`, and not `complete` where a group did not answer.
//! - `POST .../gc/disks`: has each disk begin a walk. Answers as the first.

use cairn_storage::client::Client;
use cairn_storage::meta::{Answer, Command, Outcome, Query};
use cairn_storage::types::{DiskEntry, DiskState, Grace, GroupId};
use futures::future::join_all;
use serde_json::{Value, json};

use super::config;
use crate::error::S3Error;
use crate::gate::Pass;
use crate::gateway::Gateway;
use crate::xml::iso_8601;

/// How many references or records one command takes apart.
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

/// How much the group took apart, and whether more is due; `None` where it does not answer.
async fn step(client: &Client, group: GroupId, grace: Grace) -> Option<(u32, bool)> {
    // Its leader may not have told it of pressure yet.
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
