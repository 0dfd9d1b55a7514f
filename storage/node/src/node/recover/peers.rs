//! Asks the other nodes which of their voters are alive, so that a recovery never excludes a live voter, and
//! continues from the most complete log and the newest cluster map.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use cairn_storage_api::cluster::failure::DiskFailureKind;
use cairn_storage_api::cluster::report::{DiskReport, NodeReport};
use cairn_storage_api::cluster::{ClusterSecret, StartError};
use cairn_storage_api::status::DiskHeartbeatState;
use cairn_storage_base::types::{ClusterMap, DiskId, GroupId, NodeEntry, NodeId, ReplicaId};
use cairn_storage_net::cluster::ClusterCredentials;
use cairn_storage_net::remote::{RpcClient, probe_client_builder};
use cairn_storage_net::simulated;
use cairn_storage_net::wire::RpcProtocol;
use cairn_storage_raft::fetch_log_position;
use futures::future::join_all;

use super::recovery_error;
use crate::node::join::RaftRpcTransport;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// The state of a voter on another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RemoteVoterState {
    /// The voter runs, or its node responds and gives no proof that the voter is lost.
    Alive,
    /// The voter's disk is present, but its replica is gone.
    ReplicaLost,
    DiskDown,
    NodeDown,
}

impl RemoteVoterState {
    fn from_disk_failure(kind: DiskFailureKind) -> Self {
        use DiskFailureKind::*;
        match kind {
            MetadataLost => Self::ReplicaLost,
            Missing | NotConfigured | Hung | Device | StaleCopy => Self::DiskDown,
            MetadataDirectoryMissing | MetadataDirectoryFailed => Self::DiskDown,
            Full | NoDescriptors | Repairing | IndexDamaged | Unlinked | Unknown => Self::Alive,
        }
    }
}

/// The other nodes of the cluster.
pub(super) struct ProbedPeers {
    /// The newest cluster map that this node or any other has.
    pub(super) map: ClusterMap,
    /// The nodes whose addresses respond to HTTP, each with its disks' status if it accepted the cluster secret.
    nodes: HashMap<NodeId, Option<PeerDiskDetails>>,
    /// `None` without the cluster secret.
    transport: Option<RaftRpcTransport>,
}

struct PeerDiskDetails {
    disks: Vec<DiskHeartbeatState>,
    report: NodeReport,
}

impl ProbedPeers {
    pub(super) async fn probe(
        mut map: ClusterMap,
        own_node: NodeId,
        secret: Option<&ClusterSecret>,
    ) -> Result<Self, StartError> {
        let http = probe_client_builder().build().map_err(|error| recovery_error(error.to_string()))?;
        let credentials = secret.map(|secret| ClusterCredentials::new(secret, None)).transpose()?;
        let rpc =
            credentials.map(|credentials| Arc::new(RpcClient::new(credentials, "recover", RpcProtocol::default())));
        if let Some(rpc) = &rpc {
            let views = map.nodes.iter().filter(|node| node.id != own_node).map(|node| rpc.fetch_view(&node.address));
            for view in join_all(views).await.into_iter().flatten() {
                if view.map.cluster == map.cluster && view.map.supersedes(&map) {
                    map = (*view.map).clone();
                }
            }
            rpc.set_cluster_stamp(&map);
            let addresses = map.disks.iter().filter_map(|disk| Some((disk.id, map.node(disk.node)?.address.clone())));
            rpc.set_disk_locations(addresses.collect(), &[]);
        }
        let http = &http;
        let caller = rpc.as_deref();
        let calls = map.nodes.iter().filter(|node| node.id != own_node).map(|node| async move {
            if let Some(network) = simulated::installed_network() {
                tokio::time::timeout(RESPONSE_TIMEOUT, network.connect(node.address.parse().ok()?)).await.ok()?.ok()?;
            } else {
                http.get(format!("http://{}/", node.address)).timeout(RESPONSE_TIMEOUT).send().await.ok()?;
            }
            Some((node.id, fetch_disk_details(caller, node).await))
        });
        let nodes = join_all(calls).await.into_iter().flatten().collect();
        Ok(Self { map, nodes, transport: rpc.map(|rpc| RaftRpcTransport { rpc, levels: None }) })
    }

    /// Returns the term and index of the last log entry of a voter on another node, if that voter responds.
    pub(super) async fn fetch_log_position(
        &self,
        group: GroupId,
        replica: ReplicaId,
        disk: DiskId,
    ) -> Option<(u64, u64)> {
        fetch_log_position(self.transport.as_ref()?, self.map.cluster, group, replica, disk, RESPONSE_TIMEOUT).await
    }

    pub(super) fn voter_state(
        &self,
        node: NodeId,
        group: GroupId,
        replica: ReplicaId,
        disk: DiskId,
    ) -> RemoteVoterState {
        let details = match self.nodes.get(&node) {
            None => return RemoteVoterState::NodeDown,
            Some(None) => return RemoteVoterState::Alive,
            Some(Some(details)) => details,
        };
        if let Some(status) = details.disks.iter().find(|status| status.id == disk) {
            // A replica that stopped for another reason may run again after a restart.
            let stopped = status.ended.iter().find(|stopped| (stopped.group, stopped.replica) == (group, replica));
            return match stopped.is_some_and(|stopped| details.report.has_lost_replica(stopped)) {
                true => RemoteVoterState::ReplicaLost,
                false => RemoteVoterState::Alive,
            };
        }
        let report = details.report.disks.iter().find(|report| report.disk == Some(disk));
        report.and_then(DiskReport::failure_kind).map_or(RemoteVoterState::Alive, RemoteVoterState::from_disk_failure)
    }

    /// Whether the voters on another node's disk may be too full to vote. A voter near its limit refuses entries only
    /// at times, so this holds for all voters of a disk once it is below its reserve, or one of them cannot catch up.
    pub(super) fn lacks_space(&self, disk: DiskId) -> bool {
        self.nodes.values().flatten().any(|PeerDiskDetails { report, .. }| {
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
                    && disk.failure_kind().map(RemoteVoterState::from_disk_failure) == Some(RemoteVoterState::Alive)
                {
                    disks.push(format!("{} on {} ({why})", disk.path, node.address));
                }
            }
        }
        disks
    }

    pub(super) fn is_responding(&self, node: NodeId) -> bool {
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

async fn fetch_disk_details(rpc: Option<&RpcClient>, node: &NodeEntry) -> Option<PeerDiskDetails> {
    let rpc = rpc?;
    // A node is first in its own overview.
    let status =
        rpc.fetch_overview(&node.address).await.ok()?.nodes.into_iter().next().filter(|status| status.id == node.id)?;
    let report = match rpc.fetch_report(&node.address).await {
        Err(error) if error.is_unknown_route() => NodeReport::default(),
        report => report.ok()?,
    };
    Some(PeerDiskDetails { disks: status.disks, report })
}
