//! An operator who runs commands at any time, and follows the runbooks after faults.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::sleep;

use super::faults::HAS_SILENT_DAMAGE;
use crate::check::availability;
use crate::check::status::{self, list};
use crate::cluster::{Cluster, Member, identity};
use crate::machine::journal::{self, fail, note};
use crate::machine::scheduler::{HostId, now};
use crate::plan::pick;

/// How long a cluster may take to become healthy once its faults have ended.
const RECOVERY: Duration = Duration::from_secs(300);
/// How long the nodes may take to notice a fault.
const DETECTION: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const MAX_NODES: usize = 7;

/// The hosts that the operator has tried to drain.
static DRAINED: Mutex<BTreeSet<HostId>> = Mutex::new(BTreeSet::new());

async fn post(cluster: &'static Cluster, route: &str) -> bool {
    let result = cluster.admin("POST", route).await;
    note!("operator: {route}: {}", result.as_ref().err().map_or("done", String::as_str));
    journal::count("commands");
    result.is_ok()
}

/// Runs a random command, which the cluster may refuse.
pub async fn command(cluster: &'static Cluster) {
    let (plan, nodes) = (&cluster.plan, cluster.nodes());
    if !plan.has_commands {
        return;
    }
    let target = pick(&nodes);
    let joined = nodes.iter().filter(|node| cluster.is_running(node.host) && !DRAINED.lock().contains(&node.host));
    let has_spare = joined.count() > 2 * plan.failures + 1;
    let route = match (rand::random_range(0..8), identity(target.disks[0])) {
        (0..3, Some((_, node))) if has_spare => {
            DRAINED.lock().insert(target.host);
            format!("nodes/{node}/drain")
        }
        (0..4, _) if nodes.len() < MAX_NODES => {
            note!("operator: adds a node");
            return cluster.add(plan.disks_per_node, false);
        }
        (0..6, _) => {
            format!("config/redundancy?value={}", pick(&["copies", "2+2", plan.redundancy]).replace('+', "%2B"))
        }
        _ => pick(&["gc/groups", "gc/disks", "scrub/start"]).to_owned(),
    };
    post(cluster, &route).await;
}

/// Replaces dead disks, ends drains, and waits until the cluster is healthy.
pub async fn recover(cluster: &'static Cluster) {
    let (began, mut last) = (now(), String::new());
    for node in cluster.nodes().into_iter().filter(|node| node.disks.iter().any(|disk| disk.is_dead())) {
        note!("operator: replaces the dead disk of {}", node.name);
        availability::waive();
        cluster.stop(node.host).await;
        cluster.replace_dead_disks(node.host);
        cluster.restart(node.host);
        availability::require(Vec::new());
    }
    sleep(DETECTION).await;
    let recovered = async {
        while let Err(state) = step(cluster).await {
            journal::print(1, format_args!("status: {state}"));
            last = state;
            sleep(POLL_INTERVAL).await;
        }
    };
    if tokio::time::timeout(RECOVERY, recovered).await.is_err() {
        fail!("recovery: after {RECOVERY:?}: {last}");
    }
    note!("healthy after {:.0?}", now() - began);
}

/// Takes the next step toward a healthy cluster. Fails with its state unless nothing is left to do.
async fn step(cluster: &'static Cluster) -> Result<(), String> {
    let must_scrub = HAS_SILENT_DAMAGE.load(Relaxed);
    let status = if must_scrub { cluster.admin("GET", "status").await? } else { status::checked(cluster).await? };
    let state = status::summary(&status);
    let ids: Vec<_> = cluster.disks().into_iter().filter_map(identity).collect();
    let is_up = |(id, _): (String, u64)| list(&status["disks"]).iter().any(|it| it["id"] == id && it["up"] == true);
    let is_missing = |member: &Member| {
        !cluster.is_running(member.host) || !member.disks.iter().all(|disk| identity(disk).is_some_and(is_up))
    };
    if let Some(member) = cluster.members().into_iter().find(is_missing) {
        return Err(format!("{} is missing; {state}", member.name));
    }
    // A node whose only disk was replaced has joined as a new one.
    if let Some(lost) = list(&status["disks"]).iter().find(|disk| ids.iter().all(|(_, node)| disk["node"] != *node)) {
        post(cluster, &format!("nodes/{}/remove?force", lost["node"])).await;
    } else if must_scrub {
        scrub(cluster).await?;
    } else if !end_drain(cluster, &status).await && state == "healthy" {
        return Ok(());
    }
    Err(state)
}

/// Removes a drained node, or takes it back. Returns false if there is none.
async fn end_drain(cluster: &'static Cluster, status: &Value) -> bool {
    let Some(disk) = list(&status["disks"]).iter().find(|disk| disk["state"] == "draining") else {
        DRAINED.lock().clear();
        return false;
    };
    let (id, nodes) = (&disk["node"], cluster.nodes());
    let node = nodes.iter().find(|node| identity(node.disks[0]).is_some_and(|it| *id == it.1)).expect("a member");
    if node.has_gateway || nodes.len() <= cluster.plan.nodes.max(4) || id.as_u64().is_some_and(|id| id % 4 == 0) {
        post(cluster, &format!("nodes/{id}/undrain")).await;
    } else if list(&status["disks"]).iter().any(|disk| disk["node"] == *id && disk["state"] == "active") {
        // The replacement of a dead disk joins as active.
        post(cluster, &format!("nodes/{id}/drain")).await;
    } else if post(cluster, &format!("nodes/{id}/remove")).await {
        journal::count("drained nodes removed");
        availability::require(Vec::new());
        cluster.discard(node.host);
    }
    true
}

/// Scrubs all disks twice, because the first command may only speed up a scrub that has passed the damage.
async fn scrub(cluster: &'static Cluster) -> Result<(), String> {
    note!("operator: scrubs all disks");
    for _ in 0..2 {
        let mut scrubs = cluster.admin("POST", "scrub/start").await?;
        if list(&scrubs["disks"]).iter().any(|disk| disk["reached"] != true) {
            return Err("a disk has not started its scrub".to_owned());
        }
        loop {
            sleep(POLL_INTERVAL).await;
            scrubs = cluster.admin("GET", "scrub").await?;
            if list(&scrubs["disks"]).iter().all(|disk| disk["running"] == false) {
                break;
            }
        }
    }
    HAS_SILENT_DAMAGE.store(false, Relaxed);
    Ok(())
}
