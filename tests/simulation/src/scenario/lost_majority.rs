//! A group loses all voters but one under early collection, and the operator runs `cairn recover`.
//!
//! The deletions that the survivor has missed are undone, and those objects must still have their chunks. The voters lose
//! only their metadata, so a missing piece was swept. The other clients stop first, so none of their writes may be lost.

use std::time::Duration;

use serde_json::Value;
use tokio::time::sleep;

use super::early::{self, EarlyGcTrigger};
use super::transfers::{PausePoint, PausedUpload};
use super::{LOAD_LOCK, objects, operator, random_seconds, send_expecting_success};
use crate::check::availability::{self, FAILOVER_TIMEOUT};
use crate::check::pieces::{self, FULL_TOLERANCE};
use crate::check::status::json_items;
use crate::cluster::{ClientRequest, SimCluster, read_disk_identity};
use crate::machine::disk::HostDisk;
use crate::machine::journal::{self, fail, note};
use crate::machine::scheduler;
use crate::plan::pick_random;

/// The number of objects that are deleted before the loss, at equal intervals.
const DELETIONS: u32 = 8;
/// Longer than the move of a voter takes.
const SETTLE_DELAY: Duration = Duration::from_secs(6);
/// How long the operator waits for a node to open its disks.
const NODE_START_DELAY: Duration = Duration::from_secs(10);

/// Deletes objects for `duration`, and then destroys the majority. The survivor is down for the last `lag` of that time.
pub async fn run(cluster: &'static SimCluster, duration: Duration, lag: Duration) {
    note!("== a group loses its majority");
    let _load_guard = early::collect_during(cluster, EarlyGcTrigger::Requests, LOAD_LOCK.write()).await;
    let gateway = cluster.gateways()[0];
    let deleted: Vec<_> = (0..DELETIONS).map(|_| (objects::new_key(), objects::unique_content(cluster, 0))).collect();
    for (key, body) in &deleted {
        while objects::put_private(cluster, gateway, key, body).await.is_none() {
            sleep(Duration::from_secs(1)).await;
        }
    }
    operator::restore_health(cluster).await;
    let tolerances = || deleted.iter().map(|(_, body)| pieces::tolerance(body).min(Some(FULL_TOLERANCE))).collect();
    let before: Vec<_> = tolerances();

    availability::allow_failures();
    let upload = PausedUpload::start(cluster, PausePoint::AtCommit).await;
    let deletions = async {
        for (key, _) in &deleted {
            tokio::join!(objects::delete(cluster, gateway, key), sleep(duration / DELETIONS));
        }
    };
    let outage = async {
        sleep(duration.saturating_sub(lag + SETTLE_DELAY)).await;
        let groups = wait_for_stable_voters(cluster).await;
        let mut lost = pick_random(&groups[1..]);
        let survivor = lost.swap_remove(rand::random_range(0..lost.len()));
        note!("the survivor on {} goes down", survivor.path.display());
        scheduler::kill(survivor.host);
        (groups, lost, survivor)
    };
    let ((), (groups, lost, survivor)) =
        early::collect_during(cluster, EarlyGcTrigger::NearlyFullDisks, async { tokio::join!(deletions, outage) })
            .await;
    // Later, repair would hide a sweep that has missed the survivor's copy.
    let after: Vec<_> = tolerances();
    let recovery = async {
        destroy_metadata(cluster, &lost).await;
        cluster.restart(survivor.host);
        recover_lost_groups(cluster, &groups, &lost).await;
        sleep(random_seconds(0.0..10.0)).await;
        upload.resume(cluster).await;
        tokio::join!(operator::restore_health(cluster), sleep(FAILOVER_TIMEOUT));
    };
    early::collect_during(cluster, EarlyGcTrigger::Requests, Box::pin(recovery)).await;

    availability::require_now();
    for (((key, body), before), after) in deleted.iter().zip(before).zip(after) {
        if cluster.send(gateway, ClientRequest::new("HEAD", key)).await.status == 404 {
            continue;
        }
        journal::increment_counter("deletions undone by recover");
        if after < before || send_expecting_success(cluster, "GET", key).await.body != body {
            fail!("deletion: `recover` has brought back {key}, whose tolerance fell from {before:?} to {after:?}");
        }
        objects::register_object(cluster, key, body);
    }
    objects::verify_all(cluster).await;
}

/// Returns each group's voters once they have stopped moving, which they do when disks become nearly full.
async fn wait_for_stable_voters(cluster: &'static SimCluster) -> Vec<Vec<&'static HostDisk>> {
    let mut previous = Vec::new();
    for _ in 0..20 {
        // The operator's usual gateway is paused.
        let response = cluster.send(cluster.gateways()[0], ClientRequest::new("GET", "/_cairn/admin/v1/status")).await;
        if response.is_success() {
            let status: Value = serde_json::from_slice(&response.body).expect("JSON");
            let groups: Vec<_> =
                json_items(&status["groups"]).iter().map(|group| voter_disks(cluster, group)).collect();
            let numbers: Vec<_> = groups.iter().flatten().map(|disk| disk.number).collect();
            if numbers == previous {
                return groups;
            }
            previous = numbers;
        }
        sleep(SETTLE_DELAY).await;
    }
    fail!("recovery: the voters keep moving")
}

fn voter_disks(cluster: &SimCluster, group: &Value) -> Vec<&'static HostDisk> {
    let is_voter = |(id, _): (String, u64)| json_items(&group["voters"]).iter().any(|voter| voter["disk"] == id);
    cluster.disks().into_iter().filter(|disk| read_disk_identity(disk).is_some_and(is_voter)).collect()
}

async fn destroy_metadata(cluster: &'static SimCluster, disks: &[&HostDisk]) {
    disks.iter().for_each(|disk| scheduler::kill(disk.host));
    scheduler::sleep_exactly(Duration::ZERO).await;
    for disk in disks {
        note!("the metadata on {} is destroyed", disk.path.display());
        std::fs::write(disk.path.join("meta/db/CURRENT"), "damaged").expect("a database");
        cluster.restart(disk.host);
    }
}

/// Runs `cairn recover` on the survivors of each group that has lost its majority, until one has recovered the group.
async fn recover_lost_groups(cluster: &'static SimCluster, groups: &[Vec<&'static HostDisk>], lost: &[&HostDisk]) {
    let mut recovered = Vec::new();
    for (group, voters) in groups.iter().enumerate() {
        let is_intact = |voter: &&HostDisk| lost.iter().all(|disk| disk.number != voter.number);
        let mut survivors: Vec<_> = voters.iter().copied().filter(is_intact).collect();
        let has_majority = survivors.len() > voters.len() / 2;
        while !has_majority && !recovered.contains(&group) {
            let Some(survivor) = survivors.pop() else { fail!("recovery: no node has recovered group {group}") };
            sleep(NODE_START_DELAY).await;
            let result = cluster.run_recover(survivor.host).await;
            note!("operator: recover {}: {result:?}", survivor.path.display());
            recovered.extend(result.unwrap_or_default());
        }
    }
    journal::increment_counter("lost majorities recovered");
}
