//! Builds this node's diagnostic report, and collects those of the other nodes.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_storage_api::client::ClusterDisks;
use cairn_storage_api::cluster::failure::{DiskFailure, DiskFailureKind};
use cairn_storage_api::cluster::report::{DiskReport, DiskWork, NodeReport, UnreachablePeer};
use cairn_storage_api::status::NodeHeartbeatState;
use cairn_storage_base::types::{DiskId, DiskState, GroupId, Incarnation, NodeId, ReplicaId};
use cairn_storage_base::{supervisor, timer};
use cairn_storage_net::cluster::{SiblingDisk, directory};
use cairn_storage_net::remote::RpcError;
use cairn_storage_net::wire::StaleContextError;
use cairn_storage_raft::SpaceLevel;
use futures::future::join_all;
use parking_lot::Mutex;

use super::state::NodeState;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The state from which this node's diagnostic report is built, and the cached reports of other nodes.
pub struct NodeReportState {
    /// The node's disks at startup, open or not.
    siblings: Vec<SiblingDisk>,
    /// Maps each configured data directory to its path with symlinks resolved. Resolved only once, so that a hung disk
    /// cannot block a report.
    paths: HashMap<PathBuf, PathBuf>,
    unreachable: Mutex<Vec<UnreachablePeer>>,
    /// Each other node's last report, with its disks' incarnations at that time. This keeps a node's disk paths known
    /// while it is down.
    cache: Mutex<HashMap<NodeId, (Vec<Incarnation>, NodeReport)>>,
}

impl NodeReportState {
    /// Creates the state for diagnostic reports, and resolves the paths of `directories`. Blocks on the file system.
    pub fn new(siblings: &[SiblingDisk], directories: &[PathBuf]) -> Self {
        Self {
            siblings: siblings.to_vec(),
            paths: directories.iter().map(|path| (path.clone(), directory::resolve_path(path))).collect(),
            unreachable: Mutex::default(),
            cache: Mutex::default(),
        }
    }

    /// Records the failures of a round of heartbeats.
    pub fn set_unreachable(&self, failures: impl Iterator<Item = (String, RpcError)>) {
        let describe = |(address, error): (String, RpcError)| UnreachablePeer {
            address,
            why: error.to_string(),
            other_cluster: matches!(&error, RpcError::Typed { code, .. } if code == StaleContextError::OtherCluster.code()),
            unauthorized: matches!(error, RpcError::Unauthorized(_)),
        };
        *self.unreachable.lock() = failures.map(describe).collect();
    }

    fn resolved_path<'a>(&'a self, configured: &'a Path) -> &'a Path {
        self.paths.get(configured).map_or(configured, PathBuf::as_path)
    }
}

/// Whether any disk of the cluster is known to have a separate metadata directory.
pub fn has_metadata_directories(state: &NodeState) -> bool {
    state.open_local_disks().iter().any(|disk| disk.metadata_volume.is_some())
        || state.reports.cache.lock().values().flat_map(|(_, report)| &report.disks).any(|disk| disk.metadata.is_some())
}

/// Builds this node's diagnostic report.
pub fn build_own_report(state: &NodeState) -> NodeReport {
    let disks = report_disks_and_set_space_levels(state);
    let conflict = state.formation.recent_address_conflict();
    let unreachable = state.reports.unreachable.lock().clone();
    // The threads of a hung disk are abandoned, and the disk itself is reported.
    let is_up = |id: &String| state.open_local_disks().iter().any(|disk| disk.is_up() && disk.id().to_string() == *id);
    let tasks = supervisor::task_problems().into_iter().filter(|task| task.disk.as_ref().is_none_or(is_up)).collect();
    NodeReport {
        node: state.node_id,
        disks,
        unreachable,
        conflict,
        lagging: state.replicas.lagging_voters(),
        expected_nodes: state.options.bootstrap_expect.unwrap_or(0),
        stalled: state.replicas.stalled_leaders(),
        space_shortages: state.replicas.space_shortages(),
        voters: state.replicas.committed_voters(),
        unreached_by: state.reachability.peers_that_cannot_reach_us(),
        tasks,
        lost_replicas: Some(lost_replicas(state)),
        is_audit_due: state.is_audit_due.load(Ordering::Acquire),
    }
}

/// Returns the replicas on open disks that a restart would not bring back.
fn lost_replicas(state: &NodeState) -> Vec<(GroupId, ReplicaId)> {
    let known = state.replicas.stopped_replicas();
    let lost = state.stopped_replicas(&state.map()).into_iter().filter(|(disk, stopped)| {
        match known.iter().find(|known| (known.group, known.replica) == (stopped.group, stopped.replica)) {
            Some(known) => known.is_lost,
            // The disk has no record of the replica, unless the failure of its database has just stopped it.
            None => state.find_open_disk(*disk).is_some_and(|disk| disk.db.watch_failure().borrow().is_none()),
        }
    });
    lost.map(|(_, stopped)| (stopped.group, stopped.replica)).collect()
}

/// Reports on this node's open disks, the other disks that the cluster map expects here, and the configured directories
/// that hold neither.
pub fn report_disks_and_set_space_levels(state: &NodeState) -> Vec<DiskReport> {
    let reports = &state.reports;
    let map = state.map();
    let open = state.open_local_disks();
    let absent = state.absent_disks();
    let entry = |disk: Option<DiskId>, path: &Path, failure: Option<DiskFailure>| DiskReport {
        disk,
        path: path.display().to_string(),
        down_kind: failure.as_ref().map(|failure| failure.kind),
        down: failure.map(|failure| failure.why),
        ..DiskReport::default()
    };
    let mut disks = Vec::new();
    for disk in &open {
        let down = (!disk.is_up())
            .then(|| disk.store_failure().unwrap_or_else(|| disk.describe_hang_as_failure("does not respond")));
        let space = disk.space();
        let work = if map.layout.uses_ranges() {
            disk.range_progress.pending_work(&map, disk.id())
        } else {
            DiskWork::default()
        };
        let metadata = disk.metadata_report();
        // The admission of writes must not lag behind what the status says.
        state.replicas.set_space_level(disk.id(), SpaceLevel::classify(disk.writable_bytes(), space.reserve));
        disks.push(DiskReport {
            full: disk.is_full(),
            metadata,
            space: Some(space),
            work,
            ..entry(Some(disk.id()), reports.resolved_path(disk.path()), down)
        });
    }
    for SiblingDisk { disk, path, .. } in &reports.siblings {
        let is_expected = map.disk(*disk).is_some_and(|it| it.node == state.node_id && it.state != DiskState::Removed);
        if !is_expected || open.iter().any(|open| open.id() == *disk) {
            continue;
        }
        let replaced_by = open.iter().find(|open| reports.resolved_path(open.path()) == path).map(|open| open.id());
        let reason =
            match (replaced_by, absent.iter().find(|(configured, _)| reports.resolved_path(configured) == path)) {
                (Some(other), _) => {
                    DiskFailureKind::Missing.with_reason(format!("its directory now holds disk {other}"))
                }
                (None, Some((_, reason))) => reason.clone(),
                // The node is still starting.
                (None, None) if reports.paths.values().any(|configured| configured == path) => continue,
                (None, None) => {
                    DiskFailureKind::NotConfigured.with_reason("the node was started without this directory")
                }
            };
        disks.push(DiskReport { replaced_by, ..entry(Some(*disk), path, Some(reason)) });
    }
    for (configured, reason) in &absent {
        let unused = entry(None, reports.resolved_path(configured), Some(reason.clone()));
        if disks.iter().all(|disk| disk.path != unused.path) {
            disks.push(unused);
        }
    }
    disks
}

/// Returns this node's report, followed by the other nodes' reports: a fresh one from each node that is up, and the
/// last known one from the rest.
pub async fn collect_reports(state: &NodeState) -> Vec<NodeReport> {
    // In a large cluster only the relays keep the reports of nodes that are down.
    if let Some(address) = state.relay_addresses().first()
        && let Ok(mut reports) = state.rpc.fetch_relay_reports(address).await
    {
        reports.retain(|report| report.node != state.node_id);
        reports.insert(0, build_own_report(state));
        return reports;
    }
    collect_reports_directly(state).await
}

/// Like [`collect`], without the help of a relay.
pub async fn collect_reports_directly(state: &NodeState) -> Vec<NodeReport> {
    refresh_cached_reports(state, |_| true).await;
    let mut reports = vec![build_own_report(state)];
    reports.extend(state.reports.cache.lock().values().map(|(_, report)| report.clone()));
    reports
}

/// Caches the report of each node that has restarted or opened a disk. Runs until cancelled.
pub async fn run_report_caching(state: Arc<NodeState>) {
    loop {
        tokio::time::sleep(timer::until_next_tick(POLL_INTERVAL)).await;
        let is_cached = |status: &NodeHeartbeatState| {
            state
                .reports
                .cache
                .lock()
                .get(&status.id)
                .is_some_and(|(cached, _)| *cached == current_incarnations(status))
        };
        if !state.peers.lock().depends_on_relays() {
            refresh_cached_reports(&state, |status| !is_cached(status)).await;
        }
    }
}

fn current_incarnations(status: &NodeHeartbeatState) -> Vec<Incarnation> {
    status.disks.iter().filter_map(|disk| disk.lives.last().copied()).collect()
}

async fn refresh_cached_reports(state: &NodeState, is_due: impl Fn(&NodeHeartbeatState) -> bool) {
    let map = state.map();
    let (mut nodes, addresses) = {
        let peers = state.peers.lock();
        (peers.heartbeat_states(), peers.remote_disk_addresses())
    };
    nodes.retain(|status| status.up && map.node(status.id).is_some() && is_due(status));
    let map = &map;
    let addresses = &addresses;
    let fetches = nodes.into_iter().map(|status| async move {
        let last_heard = status.disks.iter().find_map(|disk| addresses.get(&disk.id));
        let Some(address) = last_heard.or_else(|| map.node(status.id).map(|node| &node.address)) else { return };
        let report = match state.rpc.fetch_report(address).await {
            Ok(report) if report.node == status.id => report,
            Err(error) if error.is_unknown_route() => NodeReport { node: status.id, ..NodeReport::default() },
            _ => return,
        };
        state.reports.cache.lock().insert(status.id, (current_incarnations(&status), report));
    });
    join_all(fetches).await;
    state.reports.cache.lock().retain(|node, _| map.node(*node).is_some());
}
