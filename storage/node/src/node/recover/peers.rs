//! Asks the other nodes which of their voters are alive, so that a recovery never excludes a live voter, and
//! continues from the most complete log and the newest cluster map.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use cairn_storage_api::cluster::failure::FailureKind;
use cairn_storage_api::cluster::report::{DiskReport, NodeReport};
use cairn_storage_api::cluster::{Secret, StartError};
use cairn_storage_api::status::DiskNews;
use cairn_storage_base::types::{ClusterMap, DiskId, GroupId, NodeEntry, NodeId, ReplicaId};
use cairn_storage_net::cluster::Credentials;
use cairn_storage_net::remote::{Remote, plain};
use cairn_storage_net::simulated;
use cairn_storage_net::wire::Protocol;
use cairn_storage_raft::remote_log_position;
use futures::future::join_all;

use super::refusal;
use crate::node::join::Transport;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// The state of a voter on another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RemoteVoter {
    /// The voter runs, or its node responds and gives no proof that the voter is lost.
    Alive,
    /// The voter's disk is present, but its replica is gone.
    ReplicaLost,
    DiskDown,
    NodeDown,
}

impl RemoteVoter {
    fn on_failed_disk(kind: FailureKind) -> Self {
        use FailureKind::*;
        match kind {
            MetadataLost => Self::ReplicaLost,
            Missing | NotConfigured | Hung | Device | StaleCopy => Self::DiskDown,
            MetadataDirectoryMissing | MetadataDirectoryFailed => Self::DiskDown,
            Full | NoDescriptors | Repairing | IndexDamaged | Unlinked | Unknown => Self::Alive,
        }
    }
}

/// The other nodes of the cluster.
pub(super) struct Peers {
    /// The newest cluster map that this node or any other has.
    pub(super) map: ClusterMap,
    /// The nodes whose addresses respond to HTTP, each with its disks' status if it accepted the cluster secret.
    nodes: HashMap<NodeId, Option<Details>>,
    /// `None` without the cluster secret.
    transport: Option<Transport>,
}

struct Details {
    disks: Vec<DiskNews>,
    report: NodeReport,
}

impl Peers {
    pub(super) async fn probe(mut map: ClusterMap, own: NodeId, secret: Option<&Secret>) -> Result<Self, StartError> {
        let http = plain().build().map_err(|error| refusal(error.to_string()))?;
        let credentials = secret.map(|secret| Credentials::new(secret, None)).transpose()?;
        let remote = credentials.map(|credentials| Arc::new(Remote::new(credentials, "recover", Protocol::default())));
        if let Some(remote) = &remote {
            let views = map.nodes.iter().filter(|node| node.id != own).map(|node| remote.view(&node.address));
            for view in join_all(views).await.into_iter().flatten() {
                if view.map.cluster == map.cluster && view.map.supersedes(&map) {
                    map = (*view.map).clone();
                }
            }
            remote.set_cluster(&map);
            let addresses = map.disks.iter().filter_map(|disk| Some((disk.id, map.node(disk.node)?.address.clone())));
            remote.set_places(addresses.collect(), &[]);
        }
        let (http, caller) = (&http, remote.as_deref());
        let calls = map.nodes.iter().filter(|node| node.id != own).map(|node| async move {
            if let Some(network) = simulated::installed() {
                tokio::time::timeout(RESPONSE_TIMEOUT, network.connect(node.address.parse().ok()?)).await.ok()?.ok()?;
            } else {
                http.get(format!("http://{}/", node.address)).timeout(RESPONSE_TIMEOUT).send().await.ok()?;
            }
            Some((node.id, details(caller, node).await))
        });
        let nodes = join_all(calls).await.into_iter().flatten().collect();
        Ok(Self { map, nodes, transport: remote.map(|remote| Transport(remote, None)) })
    }

    /// Returns the term and index of the last log entry of a voter on another node, if that voter responds.
    pub(super) async fn log_position(&self, group: GroupId, voter: (ReplicaId, DiskId)) -> Option<(u64, u64)> {
        remote_log_position(self.transport.as_ref()?, (self.map.cluster, group), voter, RESPONSE_TIMEOUT).await
    }

    pub(super) fn voter(&self, node: NodeId, group: GroupId, replica: ReplicaId, disk: DiskId) -> RemoteVoter {
        let details = match self.nodes.get(&node) {
            None => return RemoteVoter::NodeDown,
            Some(None) => return RemoteVoter::Alive,
            Some(Some(details)) => details,
        };
        if let Some(news) = details.disks.iter().find(|news| news.id == disk) {
            // A replica that stopped for another reason may run again after a restart.
            let ended = news.ended.iter().find(|ended| (ended.group, ended.replica) == (group, replica));
            return match ended.is_some_and(|ended| details.report.has_lost(ended)) {
                true => RemoteVoter::ReplicaLost,
                false => RemoteVoter::Alive,
            };
        }
        let report = details.report.disks.iter().find(|report| report.disk == Some(disk));
        report.and_then(DiskReport::failure).map_or(RemoteVoter::Alive, RemoteVoter::on_failed_disk)
    }

    /// Whether the voters on another node's disk may be too full to vote. A voter near its limit refuses entries only
    /// at times, so this holds for all voters of a disk once it is below its reserve, or one of them cannot catch up.
    pub(super) fn lacks_space(&self, disk: DiskId) -> bool {
        self.nodes.values().flatten().any(|Details { report, .. }| {
            report.space_shortages.iter().any(|shortage| shortage.disk == disk)
                || report.disks.iter().any(|entry| entry.disk == Some(disk) && is_below_reserve(entry))
        })
    }

    /// Describes the disks that are down, but whose voters count as alive.
    pub(super) fn disks_that_may_return(&self) -> Vec<String> {
        let mut disks = Vec::new();
        for node in &self.map.nodes {
            for disk in self.nodes.get(&node.id).into_iter().flatten().flat_map(|details| &details.report.disks) {
                if let (Some(_), Some(why)) = (disk.disk, &disk.down)
                    && disk.failure().map(RemoteVoter::on_failed_disk) == Some(RemoteVoter::Alive)
                {
                    disks.push(format!("{} on {} ({why})", disk.path, node.address));
                }
            }
        }
        disks
    }

    pub(super) fn responds(&self, node: NodeId) -> bool {
        self.nodes.contains_key(&node)
    }

    /// Whether any node responded without reporting its disks, so that its voters could not be checked.
    pub(super) fn is_any_unverified(&self) -> bool {
        self.nodes.values().any(Option::is_none)
    }
}

fn is_below_reserve(disk: &DiskReport) -> bool {
    let metadata_space = disk.metadata.as_ref().map(|metadata| &metadata.space);
    disk.space.iter().chain(metadata_space).any(|space| space.free < space.reserve)
}

async fn details(remote: Option<&Remote>, node: &NodeEntry) -> Option<Details> {
    let remote = remote?;
    // A node is first in its own overview.
    let news = remote.overview(&node.address).await.ok()?.nodes.into_iter().next().filter(|news| news.id == node.id)?;
    let report = match remote.report(&node.address).await {
        Err(error) if error.is_unknown_route() => NodeReport::default(),
        report => report.ok()?,
    };
    Some(Details { disks: news.disks, report })
}
