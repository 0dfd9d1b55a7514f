//! Detects that other nodes cannot reach this one, as behind a one-way firewall, and gives up its leaderships.
//!
//! Such a leader's heartbeats still arrive and prevent an election, while no request reaches it. The sign is a peer that
//! responds but has stopped calling. Only then are the peers queried for their view, so a sound cluster sends nothing.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_storage_api::client::ClusterDisks;
use cairn_storage_api::cluster::controller::{ObservedHealth, ReplicaHealth};
use cairn_storage_api::cluster::heartbeat_plan;
use cairn_storage_base::timer;
use cairn_storage_base::types::{ClusterMap, NodeId};
use futures::future::join_all;
use parking_lot::Mutex;

use super::state::NodeState;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The longest gap between a peer's heartbeats, which it reaches while it waits for a third node.
const MAX_CALL_GAP: Duration = Duration::from_secs(3);

#[derive(Default)]
pub struct ReachabilityTracker {
    last_calls: Mutex<HashMap<NodeId, Instant>>,
    unreached_by: Mutex<Vec<NodeId>>,
}

impl ReachabilityTracker {
    /// Records a heartbeat request from `node`.
    pub fn record_heartbeat_from(&self, node: NodeId) {
        self.last_calls.lock().insert(node, Instant::now());
    }

    /// Returns the peers that respond to this node, and have confirmed that they cannot reach it.
    pub fn peers_that_cannot_reach_us(&self) -> Vec<NodeId> {
        self.unreached_by.lock().iter().copied().filter(|node| self.is_silent(*node)).collect()
    }

    fn is_silent(&self, node: NodeId) -> bool {
        self.last_calls.lock().get(&node).is_none_or(|at| at.elapsed() > MAX_CALL_GAP)
    }
}

/// The nodes that each responding node reaches, itself included.
struct ReachabilityGraph(BTreeMap<NodeId, BTreeSet<NodeId>>);

impl ReachabilityGraph {
    fn reaches(&self, from: NodeId, to: NodeId) -> bool {
        self.0.get(&from).is_some_and(|reached| reached.contains(&to))
    }

    /// Whether `candidate` should take over from `leader`. `voters` has the node of each running voter. The candidate
    /// must be able to win the election, and more voters must reach it, so that leadership cannot move back and forth.
    fn is_better_leader(&self, candidate: NodeId, leader: NodeId, voters: &[NodeId], majority: usize) -> bool {
        let inbound = |node| voters.iter().filter(|voter| self.reaches(**voter, node)).count();
        let outbound = voters.iter().filter(|voter| self.reaches(candidate, **voter)).count();
        inbound(candidate) > inbound(leader) && inbound(candidate).min(outbound) >= majority
    }
}

/// Runs until cancelled.
pub async fn run_reachability_checks(state: Arc<NodeState>) {
    let mut silent = Vec::new();
    loop {
        tokio::time::sleep(timer::until_next_tick(CHECK_INTERVAL)).await;
        let map = state.map();
        let peers = expected_callers(&state, &map);
        // A peer that has only just returned gets one interval to call.
        let mut suspects = std::mem::take(&mut silent);
        silent.extend(peers.keys().copied().filter(|node| state.reachability.is_silent(*node)));
        suspects.retain(|node| silent.contains(node));
        if !suspects.is_empty() {
            let graph = fetch_reachability_graph(&state, &map, &peers).await;
            suspects.retain(|node| graph.0.contains_key(node) && !graph.reaches(*node, state.node_id));
            if !suspects.is_empty() {
                relay_elections(&state, &map).await;
                transfer_to_reachable_voters(&state, &map, &graph).await;
            }
        }
        let mut unreached_by = state.reachability.unreached_by.lock();
        if unreached_by.is_empty() && !suspects.is_empty() {
            let address = &state.node_entry.address;
            let nodes = suspects.len();
            tracing::error!(address, nodes, "other nodes cannot reach this one; check its firewall and --advertise");
        }
        *unreached_by = suspects;
    }
}

/// Returns the addresses of the nodes that are up and send heartbeats to this one in every round.
fn expected_callers(state: &NodeState, map: &ClusterMap) -> BTreeMap<NodeId, String> {
    let nodes = match heartbeat_plan::is_full_mesh(map, state.level()) {
        true => map.nodes.iter().map(|node| node.id).collect(),
        false => heartbeat_plan::raft_peers(map, state.node_id),
    };
    let peers = state.peers.lock();
    nodes.into_iter().filter_map(|node| Some((node, peers.responding_address(node)?.to_owned()))).collect()
}

async fn fetch_reachability_graph(
    state: &NodeState,
    map: &ClusterMap,
    peers: &BTreeMap<NodeId, String>,
) -> ReachabilityGraph {
    let is_full_mesh = heartbeat_plan::is_full_mesh(map, state.level());
    let fetches = peers.iter().map(|(node, address)| async move {
        let overview = match is_full_mesh {
            true => state.rpc.fetch_overview(address).await,
            false => state.rpc.fetch_relay_overview(address).await,
        };
        Some((*node, overview.ok()?.nodes.iter().filter(|status| status.up).map(|status| status.id).collect()))
    });
    let mut graph: BTreeMap<_, _> = join_all(fetches).await.into_iter().flatten().collect();
    graph.insert(state.node_id, graph.keys().copied().chain([state.node_id]).collect());
    ReachabilityGraph(graph)
}

/// Passes the leaders that the peers report on to the local replicas, so that this node's own requests find them.
async fn relay_elections(state: &NodeState, map: &ClusterMap) {
    let mut relays = Vec::new();
    for group in &map.groups {
        let latest = state.peers.lock().latest_election(group.id).map(|lead| (lead.term, lead.replica));
        relays.extend(latest.map(|(term, leader)| state.replicas.relay_election(group.id, term, leader)));
    }
    // Do not wait for a hung disk.
    let _ = tokio::time::timeout(CHECK_INTERVAL, join_all(relays)).await;
}

async fn transfer_to_reachable_voters(state: &NodeState, map: &ClusterMap, graph: &ReachabilityGraph) {
    let transfers = map.groups.iter().filter(|group| state.leads_group(group.id)).filter_map(|group| {
        let running = group.replicas.iter().filter(|(replica, disk)| {
            ClusterDisks::is_up(state, *disk) && state.standing(group.id, *replica) == ReplicaHealth::Runs
        });
        let (replicas, nodes): (Vec<_>, Vec<_>) =
            running.filter_map(|(replica, disk)| Some((*replica, map.disk(*disk)?.node))).unzip();
        let is_better =
            |node: NodeId| graph.is_better_leader(node, state.node_id, &nodes, group.replicas.len() / 2 + 1);
        let better: Vec<_> =
            replicas.into_iter().zip(&nodes).filter(|(_, node)| is_better(**node)).map(|it| it.0).collect();
        (!better.is_empty()).then(|| {
            tracing::warn!(group = %group.id, "transferring group leadership to a node that the others reach");
            state.replicas.transfer_leadership_to_any(group.id, better)
        })
    });
    join_all(transfers.collect::<Vec<_>>()).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the nodes that may take over from node 0, given the nodes that each of three voters reaches.
    fn eligible_successors(reached: [&[u64]; 3]) -> Vec<u64> {
        let voters = [0, 1, 2].map(NodeId);
        let graph = ReachabilityGraph(
            voters.into_iter().zip(reached.map(|nodes| nodes.iter().copied().map(NodeId).collect())).collect(),
        );
        (0..3).filter(|node| graph.is_better_leader(NodeId(*node), NodeId(0), &voters, 2)).collect()
    }

    #[test]
    fn a_leader_hands_over_only_to_a_voter_that_more_nodes_reach_and_that_can_be_elected() {
        assert_eq!(eligible_successors([&[0, 1, 2], &[1, 2], &[1, 2]]), [1, 2]);
        assert_eq!(eligible_successors([&[0, 1, 2], &[1], &[1, 2]]), [2], "node 1 could collect no vote");
        assert!(eligible_successors([&[0, 1], &[1], &[]]).is_empty(), "with node 2 down, only node 0 has a majority");
        assert!(eligible_successors([&[0, 1], &[1, 2], &[2, 0]]).is_empty(), "in a ring, no node is better");
        assert!(eligible_successors([&[0, 1, 2]; 3]).is_empty());
    }
}
