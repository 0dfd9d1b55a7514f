//! Cluster status for `mc admin info`.
//!
//! `mc` derives a pool's capacity from the drives that come first in their erasure set. Cairn places copies on any of
//! its disks, so no choice of sets gives the right sum. The response therefore has one set in which every drive comes
//! first, and `mc` shows the raw capacity. The stripe size is the number of shards, or else of copies.

use std::collections::HashMap;
use std::path::Path;
use std::time::Duration;

use cairn_gateway_admin::api;
use cairn_gateway_admin_types::status::{Health, HealthReport, ReportedDisk, ReportedGroup};
use cairn_gateway_core::gate::AuthorizedPass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_protocol::error::S3Error;
use cairn_storage_api::client::Client;
use cairn_storage_base::text_file;
use cairn_storage_base::types::StorageForm;
use futures::future::join_all;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::versions::{self, VersionCounts};

/// How long a disk may take to report its file system.
const DISK_REPORT_TIMEOUT: Duration = Duration::from_secs(1);
/// The unit of times in `/proc/self/stat`.
const TICKS_PER_SECOND: u64 = 100;

/// The values that the admin API's status lacks.
#[derive(Default)]
struct ServerInfoExtras {
    region: String,
    version_counts: VersionCounts,
    /// Each disk's file system, by disk ID.
    file_systems: HashMap<String, FileSystemId>,
    /// The uptime of the node that runs in this process. Nodes do not report their uptime to each other.
    uptime: Option<NodeUptime>,
}

/// Identifies a file system within the cluster.
#[derive(PartialEq)]
struct FileSystemId {
    node: u64,
    device: u64,
}

#[derive(Clone, Copy)]
struct NodeUptime {
    node: u64,
    seconds: u64,
}

/// Handles `info`.
pub(super) async fn fetch_server_info(gateway: &Gateway, pass: AuthorizedPass) -> Result<Value, S3Error> {
    let client = gateway.client(pass);
    let (status, version_counts, file_systems) = tokio::join!(
        api::fetch_health_report(gateway, pass),
        versions::count_versions(client),
        query_file_systems(client)
    );
    let own_node = client.map().disks.iter().find(|disk| client.is_local(disk.id)).map(|disk| disk.node.0);
    let region = gateway.settings().region.clone();
    let status = status?;
    let uptime = own_node.zip(process_uptime()).map(|(node, seconds)| NodeUptime { node, seconds });
    Ok(render_server_info(&status, &ServerInfoExtras { region, version_counts, file_systems, uptime }))
}

async fn query_file_systems(client: &Client) -> HashMap<String, FileSystemId> {
    let map = client.map();
    let queries = map.disks.iter().filter(|disk| client.is_up(disk.id)).map(|disk| async move {
        let service = client.repair_service(disk.id)?;
        let condition = timeout(DISK_REPORT_TIMEOUT, service.condition()).await.ok()?.ok()??;
        Some((disk.id.to_string(), FileSystemId { node: disk.node.0, device: condition.file_system }))
    });
    join_all(queries).await.into_iter().flatten().collect()
}

/// Returns the seconds since this process started.
fn process_uptime() -> Option<u64> {
    let [stat, uptime] = ["/proc/self/stat", "/proc/uptime"].map(|path| text_file::read(Path::new(path)).ok());
    // The start time is the 20th field after the program's name, which may contain spaces.
    let started: u64 = stat?.rsplit_once(')')?.1.split_whitespace().nth(19)?.parse().ok()?;
    let now: u64 = uptime?.split_once('.')?.0.parse().ok()?;
    now.checked_sub(started / TICKS_PER_SECOND)
}

fn render_server_info(status: &HealthReport, extras: &ServerInfoExtras) -> Value {
    let HealthReport { nodes, disks, groups, .. } = status;
    let sum = |field: fn(&ReportedGroup) -> Option<u64>| groups.iter().filter_map(field).sum::<u64>();
    let buckets = sum(|it| it.buckets);
    let versions = sum(|it| it.objects);
    let bytes = sum(|it| it.object_bytes);
    let copies = status.copies.max(1);
    let (width, parity) = match status.redundancy_in_effect.parse() {
        Ok(StorageForm::Shards(scheme)) => (scheme.width() as u64, scheme.parity_shards() as u64),
        _ => (copies, copies - 1),
    };
    let online = disks.iter().filter(|disk| disk.up).count();
    let servers = nodes.iter().map(|node| {
        let node_disks = disks.iter().filter(|disk| disk.node == node.id);
        json!({
            "state": if node.up { "online" } else { "offline" },
            "endpoint": node.address,
            "uptime": extras.uptime.filter(|uptime| uptime.node == node.id).map(|uptime| uptime.seconds),
            "version": node.version,
            "drives": node_disks.map(|disk| render_drive(disk, extras)).collect::<Vec<_>>(),
            "poolNumber": 1,
        })
    });
    let VersionCounts { noncurrent, delete_markers, is_complete } = extras.version_counts;
    let is_partial = groups.iter().any(|group| group.objects.is_none());
    let error = is_partial.then_some("some metadata groups did not respond, and are not counted");
    let scan_error = error.or((!is_complete).then_some("not all versions were scanned, so this count is approximate"));
    json!({
        "mode": if status.health == Health::Unavailable { "offline" } else { "online" },
        "region": extras.region,
        "deploymentID": status.cluster,
        "buckets": { "count": buckets, "error": error },
        // A Raft group's counter of objects includes noncurrent versions.
        "objects": { "count": versions.saturating_sub(noncurrent), "error": scan_error },
        "versions": { "count": versions, "error": error },
        "deletemarkers": { "count": delete_markers, "error": scan_error },
        "usage": { "size": bytes, "error": error },
        "backend": {
            "backendType": "Erasure",
            "onlineDisks": online,
            "offlineDisks": disks.len() - online,
            "standardSCParity": parity,
            "rrSCParity": parity,
            "totalSets": [1],
            "totalDrivesPerSet": [width],
        },
        "servers": servers.collect::<Vec<_>>(),
    })
}

/// Describes a disk. Disks that share a file system each get an equal part of it, so that sums count it once. A disk
/// that is down has no space.
fn render_drive(disk: &ReportedDisk, extras: &ServerInfoExtras) -> Value {
    let is_up = disk.up;
    let file_system = extras.file_systems.get(&disk.id);
    let sharing = extras.file_systems.values().filter(|other| Some(*other) == file_system).count().max(1) as u64;
    let [capacity, used] = [disk.capacity, disk.used].map(|bytes| bytes.filter(|_| is_up).unwrap_or(0) / sharing);
    json!({
        "endpoint": disk.id,
        "uuid": disk.id,
        "path": disk.path,
        "state": if is_up { "ok" } else { "offline" },
        "totalspace": capacity,
        "usedspace": used,
        "availspace": capacity.saturating_sub(used),
        "pool_index": 0,
        "set_index": 0,
        "disk_index": 0,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status_from_json(status: Value) -> HealthReport {
        let mut merged = json!(HealthReport::default());
        merged.as_object_mut().unwrap().extend(status.as_object().unwrap().clone());
        serde_json::from_value(merged).unwrap()
    }

    #[test]
    fn a_shared_file_system_counts_once_and_partial_counts_are_marked() {
        let disk = |id: &str, up| json!({ "id": id, "node": 7, "up": up, "capacity": 100, "used": 30 });
        let status = json!({
            "copies": 3,
            "nodes": [{ "id": 7, "up": true }],
            "disks": [disk("a", true), disk("b", true), disk("c", true), disk("d", false)],
            "groups": [{ "group": 1, "buckets": 1, "objects": 2 }, { "group": 2 }, { "group": 3, "buckets": 4, "objects": 5 }],
        });
        let file_systems =
            [("a", 1), ("b", 1), ("c", 2)].map(|(id, device)| (id.to_owned(), FileSystemId { node: 7, device })).into();
        let info = render_server_info(
            &status_from_json(status),
            &ServerInfoExtras { file_systems, ..ServerInfoExtras::default() },
        );
        let drives = info["servers"][0]["drives"].as_array().unwrap();
        assert_eq!(drives.iter().map(|drive| &drive["totalspace"]).collect::<Vec<_>>(), [50, 50, 100, 0]);
        assert_eq!([&info["buckets"]["count"], &info["versions"]["count"]], [5, 7]);
        assert!(info["buckets"]["error"].is_string());
    }

    #[test]
    fn the_stripe_is_that_of_the_redundancy_in_effect() {
        for (form, width, parity) in [("copies", 3, 2), ("8+3", 11, 3)] {
            let info = render_server_info(
                &status_from_json(json!({ "copies": 3, "redundancy_in_effect": form })),
                &ServerInfoExtras::default(),
            );
            assert_eq!(
                [&info["backend"]["totalDrivesPerSet"][0], &info["backend"]["standardSCParity"]],
                [width, parity]
            );
        }
    }

    #[test]
    fn an_empty_status_is_rendered() {
        assert_eq!(render_server_info(&HealthReport::default(), &ServerInfoExtras::default())["servers"], json!([]));
    }
}
