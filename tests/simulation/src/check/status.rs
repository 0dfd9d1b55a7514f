//! Compares the cluster's status with what is on its disks.

use std::time::Duration;

use serde_json::Value;

use super::pieces::{self, FULL_TOLERANCE};
use crate::cluster::{SimCluster, read_disk_identity};
use crate::machine::journal::{self, fail};
use crate::machine::scheduler::{self, now};

/// For how long a new chunk may lack a piece in a healthy cluster.
const MAX_IN_FLIGHT_TIME: Duration = Duration::from_secs(15);

pub fn json_items(array: &Value) -> &[Value] {
    array.as_array().map_or(&[], Vec::as_slice)
}

/// Fetches and checks the status. The cluster must have had time to notice every fault.
pub async fn fetch_and_check(cluster: &'static SimCluster) -> Result<Value, String> {
    let called_at = now();
    let status = cluster.admin_request("GET", "status").await?;
    let mut disks = cluster.disks();
    let age = now() - called_at;
    disks.retain(|disk| !disk.is_dead());
    let claimed = status["tolerance"]["disks"].as_u64().expect("a tolerance") as usize;
    if let Some(weak_chunk) = pieces::find_chunk_weaker_than(claimed, &disks, age) {
        fail!("status: it claims to survive the loss of {claimed} disks, but {weak_chunk}");
    }
    if let Some(weak_chunk) = pieces::find_chunk_weaker_than(FULL_TOLERANCE, &disks, age + MAX_IN_FLIGHT_TIME)
        .filter(|_| status["health"] == "healthy")
    {
        fail!("status: it is healthy, but {weak_chunk}");
    }
    if status["lost_chunks"].as_u64().expect("a count") > 0 {
        fail!("status: it reports lost chunks: {}", summary(&status));
    }
    disks.retain(|disk| scheduler::lock_host(disk.host).is_running());
    if let Some(weak_chunk) = pieces::find_chunk_weaker_than(claimed, &disks, age).filter(|_| claimed > 0) {
        fail!("status: it claims to survive the loss of {claimed} more disks, but {weak_chunk}");
    }
    let ids: Vec<_> = disks.iter().filter_map(|disk| read_disk_identity(disk)).collect();
    for group in json_items(&status["groups"]) {
        if group["at_inline_limit"] == true {
            journal::increment_counter("groups at their inline limit");
        }
        let voters = json_items(&group["voters"]);
        let running = voters.iter().filter(|voter| ids.iter().any(|(id, _)| voter["disk"] == **id)).count();
        if running.saturating_sub(voters.len() / 2 + 1) < claimed {
            fail!("status: it claims to survive the loss of {claimed} disks, but only {running} voters run in {group}");
        }
    }
    journal::increment_counter("statuses checked");
    Ok(status)
}

/// Returns the health and its causes in one line.
pub fn summary(status: &Value) -> String {
    let causes = json_items(&status["problems"]).iter().map(|problem| &problem["cause"]);
    let parts = [&status["health"]].into_iter().chain(causes).chain([&status["tolerance"]["shortfall"]]);
    parts.filter_map(Value::as_str).collect::<Vec<_>>().join("; ")
}
