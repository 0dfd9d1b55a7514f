//! An operator who runs commands at any time, and follows the runbooks after faults.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::Mutex;
use rand::seq::SliceRandom;
use serde_json::Value;
use tokio::time::sleep;

use super::faults::HAS_SILENT_DAMAGE;
use crate::check::availability;
use crate::check::status::{self, json_items};
use crate::cluster::{SimCluster, SimMember, read_disk_identity};
use crate::machine::journal::{self, fail, note};
use crate::machine::scheduler::{HostId, now};
use crate::plan::pick_random;

/// How long a cluster may take to become healthy once its faults have ended.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(300);
/// How long the nodes may take to notice a fault.
const DETECTION_DELAY: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const MAX_NODES: usize = 7;

/// The hosts that the operator has tried to drain.
static DRAINED_HOSTS: Mutex<BTreeSet<HostId>> = Mutex::new(BTreeSet::new());

async fn post_command(cluster: &'static SimCluster, route: &str) -> bool {
    let result = cluster.admin_request("POST", route).await;
    note!("operator: {route}: {}", result.as_ref().err().map_or("done", String::as_str));
    journal::increment_counter("commands");
    result.is_ok()
}

/// Runs a random command, which the cluster may refuse.
pub async fn run_random_command(cluster: &'static SimCluster) {
    let plan = &cluster.plan;
    let nodes = cluster.nodes();
    if !plan.has_commands {
        return;
    }
    if plan.has_growing_groups && rand::random() {
        return run_random_group_command(cluster).await;
    }
    let target = pick_random(&nodes);
    let joined =
        nodes.iter().filter(|node| cluster.is_running(node.host) && !DRAINED_HOSTS.lock().contains(&node.host));
    let has_spare = joined.count() > 2 * plan.failures + 1;
    let route = match (rand::random_range(0..8), read_disk_identity(target.disks[0])) {
        (0..3, Some((_, node))) if has_spare => {
            DRAINED_HOSTS.lock().insert(target.host);
            format!("nodes/{node}/drain")
        }
        (0..4, _) if nodes.len() < MAX_NODES => {
            note!("operator: adds a node");
            return cluster.add_member(plan.disks_per_node, false);
        }
        (0..6, _) => {
            format!("config/redundancy?value={}", pick_random(&["copies", "2+2", plan.redundancy]).replace('+', "%2B"))
        }
        _ => pick_random(&["gc/groups", "gc/disks", "scrub/start"]).to_owned(),
    };
    post_command(cluster, &route).await;
}

/// Sets an inline limit that a few keys of the registers reach.
pub async fn lower_inline_limit(cluster: &'static SimCluster) {
    post_command(cluster, "config/inline-limit?value=6000").await;
}

/// Changes the inline limit, or pins a group to one disk on each of some nodes, or unpins it.
async fn run_random_group_command(cluster: &'static SimCluster) {
    let group = rand::random_range(0..=cluster.plan.groups);
    let route = match rand::random_range(0..6) {
        0 => format!("config/inline-limit?value={}", pick_random(&["0", "6000", "auto"])),
        1 => format!("metadata-groups/{group}/unpin"),
        _ => {
            let mut nodes = cluster.nodes();
            nodes.shuffle(&mut rand::rng());
            let disks = nodes.iter().filter_map(|node| Some(read_disk_identity(pick_random(&node.disks))?.0));
            let disks: Vec<String> = disks.take(2 * cluster.plan.failures + 1).collect();
            format!("metadata-groups/{group}/pin?disks={}", disks.join("%2C"))
        }
    };
    if post_command(cluster, &route).await && route.contains("/pin") {
        journal::increment_counter("groups pinned");
    }
}

/// Replaces dead disks, ends drains, and waits until the cluster is healthy.
pub async fn restore_health(cluster: &'static SimCluster) {
    let started = now();
    let mut last_state = String::new();
    for node in cluster.nodes().into_iter().filter(|node| node.disks.iter().any(|disk| disk.is_dead())) {
        note!("operator: replaces the dead disk of {}", node.name);
        availability::allow_failures();
        cluster.shut_down(node.host).await;
        cluster.replace_dead_disks(node.host);
        cluster.restart(node.host);
        availability::require_after_failover(Vec::new());
    }
    sleep(DETECTION_DELAY).await;
    let recovery = async {
        while let Err(state) = take_recovery_step(cluster).await {
            journal::print(1, format_args!("status: {state}"));
            last_state = state;
            sleep(POLL_INTERVAL).await;
        }
    };
    if tokio::time::timeout(RECOVERY_TIMEOUT, recovery).await.is_err() {
        fail!("recovery: after {RECOVERY_TIMEOUT:?}: {last_state}");
    }
    note!("healthy after {:.0?}", now() - started);
}

/// Takes the next step toward a healthy cluster. Fails with its state unless nothing is left to do.
async fn take_recovery_step(cluster: &'static SimCluster) -> Result<(), String> {
    let must_scrub = HAS_SILENT_DAMAGE.load(Relaxed);
    let status = if must_scrub {
        cluster.admin_request("GET", "status").await?
    } else {
        status::fetch_and_check(cluster).await?
    };
    let state = status::summary(&status);
    let ids: Vec<_> = cluster.disks().into_iter().filter_map(read_disk_identity).collect();
    let is_up =
        |(id, _): (String, u64)| json_items(&status["disks"]).iter().any(|it| it["id"] == id && it["up"] == true);
    let is_missing = |member: &SimMember| {
        !cluster.is_running(member.host) || !member.disks.iter().all(|disk| read_disk_identity(disk).is_some_and(is_up))
    };
    if let Some(member) = cluster.members().into_iter().find(is_missing) {
        return Err(format!("{} is missing; {state}", member.name));
    }
    // A node whose only disk was replaced has joined as a new one.
    if let Some(lost_disk) =
        json_items(&status["disks"]).iter().find(|disk| ids.iter().all(|(_, node)| disk["node"] != *node))
    {
        post_command(cluster, &format!("nodes/{}/remove?force", lost_disk["node"])).await;
    } else if let Some(group) = json_items(&status["groups"])
        .iter()
        .find(|group| group["changing"] == false && !json_items(&group["pinned_disks"]).is_empty())
    {
        // Later rounds expect the cluster to move voters off full disks.
        post_command(cluster, &format!("metadata-groups/{}/unpin", group["group"])).await;
    } else if must_scrub {
        scrub_all_disks(cluster).await?;
    } else if !end_drain(cluster, &status).await && state == "healthy" {
        return Ok(());
    }
    Err(state)
}

/// Removes a drained node, or takes it back. Returns false if there is none.
async fn end_drain(cluster: &'static SimCluster, status: &Value) -> bool {
    let Some(disk) = json_items(&status["disks"]).iter().find(|disk| disk["state"] == "draining") else {
        DRAINED_HOSTS.lock().clear();
        return false;
    };
    let id = &disk["node"];
    let nodes = cluster.nodes();
    let node =
        nodes.iter().find(|node| read_disk_identity(node.disks[0]).is_some_and(|it| *id == it.1)).expect("a member");
    if node.has_gateway || nodes.len() <= cluster.plan.nodes.max(4) || id.as_u64().is_some_and(|id| id % 4 == 0) {
        post_command(cluster, &format!("nodes/{id}/undrain")).await;
    } else if json_items(&status["disks"]).iter().any(|disk| disk["node"] == *id && disk["state"] == "active") {
        // The replacement of a dead disk joins as active.
        post_command(cluster, &format!("nodes/{id}/drain")).await;
    } else if post_command(cluster, &format!("nodes/{id}/remove")).await {
        journal::increment_counter("drained nodes removed");
        availability::require_after_failover(Vec::new());
        cluster.remove_member(node.host);
    }
    true
}

/// Scrubs all disks twice, because the first command may only speed up a scrub that has passed the damage.
async fn scrub_all_disks(cluster: &'static SimCluster) -> Result<(), String> {
    note!("operator: scrubs all disks");
    for _ in 0..2 {
        let mut scrubs = cluster.admin_request("POST", "scrub/start").await?;
        if json_items(&scrubs["disks"]).iter().any(|disk| disk["reached"] != true) {
            return Err("a disk has not started its scrub".to_owned());
        }
        loop {
            sleep(POLL_INTERVAL).await;
            scrubs = cluster.admin_request("GET", "scrub").await?;
            if json_items(&scrubs["disks"]).iter().all(|disk| disk["running"] == false) {
                break;
            }
        }
    }
    HAS_SILENT_DAMAGE.store(false, Relaxed);
    Ok(())
}
