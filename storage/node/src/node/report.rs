//! Builds this node's diagnostic report, and collects those of the other nodes.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_storage_api::client::Disks;
use cairn_storage_api::cluster::failure::{DiskFailure, FailureKind};
use cairn_storage_api::cluster::report::{DiskReport, DiskWork, NodeReport, Unreachable};
use cairn_storage_api::status::NodeNews;
use cairn_storage_base::types::{DiskId, DiskState, GroupId, Incarnation, NodeId, ReplicaId};
use cairn_storage_base::{supervisor, timer};
use cairn_storage_net::cluster::{Sibling, directory};
use cairn_storage_net::remote::CallError;
use cairn_storage_net::wire::Stale;
use cairn_storage_raft::SpaceLevel;
use futures::future::join_all;
use parking_lot::Mutex;

use super::inner::Inner;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The state from which this node's diagnostic report is built, and the cached reports of other nodes.
pub struct Reports {
    /// The node's disks at startup, open or not.
    siblings: Vec<Sibling>,
    /// Maps each configured data directory to its path with symlinks resolved. Resolved only once, so that a hung disk
    /// cannot block a report.
    paths: HashMap<PathBuf, PathBuf>,
    unreachable: Mutex<Vec<Unreachable>>,
    /// Each other node's last report, with its disks' incarnations at that time. This keeps a node's disk paths known
    /// while it is down.
    cache: Mutex<HashMap<NodeId, (Vec<Incarnation>, NodeReport)>>,
}

impl Reports {
    /// Creates the state for diagnostic reports, and resolves the paths of `directories`. Blocks on the file system.
    pub fn new(siblings: &[Sibling], directories: &[PathBuf]) -> Self {
        Self {
            siblings: siblings.to_vec(),
            paths: directories.iter().map(|path| (path.clone(), directory::resolved(path))).collect(),
            unreachable: Mutex::default(),
            cache: Mutex::default(),
        }
    }

    /// Records the failures of a round of heartbeats.
    pub fn set_unreachable(&self, failures: impl Iterator<Item = (String, CallError)>) {
        let describe = |(address, error): (String, CallError)| Unreachable {
            address,
            why: error.to_string(),
            other_cluster: matches!(&error, CallError::Typed { code, .. } if code == Stale::OtherCluster.code()),
            unauthorized: matches!(error, CallError::Unauthorized(_)),
        };
        *self.unreachable.lock() = failures.map(describe).collect();
    }

    fn resolved<'a>(&'a self, given: &'a Path) -> &'a Path {
        self.paths.get(given).map_or(given, PathBuf::as_path)
    }
}

/// Whether any disk of the cluster is known to have a separate metadata directory.
pub fn has_metadata_directories(inner: &Inner) -> bool {
    inner.local_disks().iter().any(|disk| disk.metadata_volume.is_some())
        || inner.reports.cache.lock().values().flat_map(|(_, report)| &report.disks).any(|disk| disk.metadata.is_some())
}

/// Builds this node's diagnostic report.
pub fn own(inner: &Inner) -> NodeReport {
    let (disks, conflict) = (disks(inner), inner.formation.conflict());
    let unreachable = inner.reports.unreachable.lock().clone();
    // The threads of a hung disk are abandoned, and the disk itself is reported.
    let is_up = |id: &String| inner.local_disks().iter().any(|disk| disk.is_up() && disk.id().to_string() == *id);
    let tasks = supervisor::problems().into_iter().filter(|task| task.disk.as_ref().is_none_or(is_up)).collect();
    NodeReport {
        node: inner.node,
        disks,
        unreachable,
        conflict,
        lagging: inner.replicas.lagging_voters(),
        expected_nodes: inner.options.bootstrap_expect.unwrap_or(0),
        stalled: inner.replicas.stalled_leaders(),
        space_shortages: inner.replicas.space_shortages(),
        voters: inner.replicas.committed_voters(),
        unreached_by: inner.reachability.unreached_by(),
        tasks,
        lost_replicas: Some(lost_replicas(inner)),
        is_audit_due: inner.is_audit_due.load(Ordering::Acquire),
    }
}

/// Returns the replicas on open disks that a restart would not bring back.
fn lost_replicas(inner: &Inner) -> Vec<(GroupId, ReplicaId)> {
    let known = inner.replicas.ended();
    let lost = inner.ended(&inner.map()).into_iter().filter(|(disk, ended)| {
        match known.iter().find(|known| (known.group, known.replica) == (ended.group, ended.replica)) {
            Some(known) => known.is_lost,
            // The disk has no record of the replica, unless the failure of its database has just stopped it.
            None => inner.open_disk(*disk).is_some_and(|disk| disk.db.failure().borrow().is_none()),
        }
    });
    lost.map(|(_, ended)| (ended.group, ended.replica)).collect()
}

/// Reports on this node's open disks, the other disks that the cluster map expects here, and the configured directories
/// that hold neither.
pub fn disks(inner: &Inner) -> Vec<DiskReport> {
    let (reports, map, open, absent) = (&inner.reports, inner.map(), inner.local_disks(), inner.absent());
    let entry = |disk: Option<DiskId>, path: &Path, failure: Option<DiskFailure>| DiskReport {
        disk,
        path: path.display().to_string(),
        down_kind: failure.as_ref().map(|failure| failure.kind),
        down: failure.map(|failure| failure.why),
        ..DiskReport::default()
    };
    let mut disks = Vec::new();
    for disk in &open {
        let down = (!disk.is_up()).then(|| disk.store_failure().unwrap_or_else(|| disk.hang("does not respond")));
        let space = disk.space();
        let work = if map.layout.uses_ranges() { disk.ranges.work(&map, disk.id()) } else { DiskWork::default() };
        let metadata = disk.metadata_report();
        // The admission of writes must not lag behind what the status says.
        inner.replicas.set_space_level(disk.id(), SpaceLevel::of(disk.writable_bytes(), space.reserve));
        disks.push(DiskReport {
            full: disk.is_full(),
            metadata,
            space: Some(space),
            work,
            ..entry(Some(disk.id()), reports.resolved(disk.path()), down)
        });
    }
    for Sibling { disk, path, .. } in &reports.siblings {
        let is_expected = map.disk(*disk).is_some_and(|it| it.node == inner.node && it.state != DiskState::Removed);
        if !is_expected || open.iter().any(|open| open.id() == *disk) {
            continue;
        }
        let replaced_by = open.iter().find(|open| reports.resolved(open.path()) == path).map(|open| open.id());
        let why = match (replaced_by, absent.iter().find(|(given, _)| reports.resolved(given) == path)) {
            (Some(other), _) => FailureKind::Missing.because(format!("its directory now holds disk {other}")),
            (None, Some((_, why))) => why.clone(),
            // The node is still starting.
            (None, None) if reports.paths.values().any(|given| given == path) => continue,
            (None, None) => FailureKind::NotConfigured.because("the node was started without this directory"),
        };
        disks.push(DiskReport { replaced_by, ..entry(Some(*disk), path, Some(why)) });
    }
    for (given, why) in &absent {
        let unused = entry(None, reports.resolved(given), Some(why.clone()));
        if disks.iter().all(|disk| disk.path != unused.path) {
            disks.push(unused);
        }
    }
    disks
}

/// Returns this node's report, followed by the other nodes' reports: a fresh one from each node that is up, and the
/// last known one from the rest.
pub async fn collect(inner: &Inner) -> Vec<NodeReport> {
    // In a large cluster only the relays keep the reports of nodes that are down.
    if let Some(address) = inner.relay_addresses().first()
        && let Ok(mut reports) = inner.remote.relay_reports(address).await
    {
        reports.retain(|report| report.node != inner.node);
        reports.insert(0, own(inner));
        return reports;
    }
    collect_directly(inner).await
}

/// Like [`collect`], without the help of a relay.
pub async fn collect_directly(inner: &Inner) -> Vec<NodeReport> {
    refresh(inner, |_| true).await;
    let mut reports = vec![own(inner)];
    reports.extend(inner.reports.cache.lock().values().map(|(_, report)| report.clone()));
    reports
}

/// Caches the report of each node that has restarted or opened a disk. Runs until cancelled.
pub async fn follow(inner: Arc<Inner>) {
    loop {
        tokio::time::sleep(timer::until_next(POLL_INTERVAL)).await;
        let is_cached = |news: &NodeNews| {
            inner.reports.cache.lock().get(&news.id).is_some_and(|(lives, _)| *lives == incarnations(news))
        };
        if !inner.peers.lock().depends_on_relays() {
            refresh(&inner, |news| !is_cached(news)).await;
        }
    }
}

fn incarnations(news: &NodeNews) -> Vec<Incarnation> {
    news.disks.iter().filter_map(|disk| disk.lives.last().copied()).collect()
}

async fn refresh(inner: &Inner, is_due: impl Fn(&NodeNews) -> bool) {
    let map = inner.map();
    let (mut nodes, addresses) = {
        let peers = inner.peers.lock();
        (peers.news(), peers.addresses())
    };
    nodes.retain(|news| news.up && map.node(news.id).is_some() && is_due(news));
    let (map, addresses) = (&map, &addresses);
    let fetches = nodes.into_iter().map(|news| async move {
        let last_heard = news.disks.iter().find_map(|disk| addresses.get(&disk.id));
        let Some(address) = last_heard.or_else(|| map.node(news.id).map(|node| &node.address)) else { return };
        let report = match inner.remote.report(address).await {
            Ok(report) if report.node == news.id => report,
            Err(error) if error.is_unknown_route() => NodeReport { node: news.id, ..NodeReport::default() },
            _ => return,
        };
        inner.reports.cache.lock().insert(news.id, (incarnations(&news), report));
    });
    join_all(fetches).await;
    inner.reports.cache.lock().retain(|node, _| map.node(*node).is_some());
}
