//! Runs the heartbeats of a large cluster with simulated time and an instant network.

use cairn_storage_base::types::{
    ClusterId, DiskEntry, DiskState, Epoch, GroupEntry, Incarnation, NodeEntry, ROOT_GROUP, ReplicaId,
};
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::*;
use crate::wire::{DiskLocation, LeaderClaim, encode};

const DISKS: usize = 4;

fn node_id(node: usize) -> NodeId {
    NodeId(u64::MAX - node as u64)
}

fn disk(node: usize, number: usize) -> DiskId {
    DiskId(((node * DISKS + number) as u128).to_be_bytes())
}

fn heartbeat(node: usize) -> FullHeartbeat {
    let report = |number| DiskHeartbeatState {
        lives: vec![Incarnation { incarnation: 1, instance: 1 << 50 }],
        began: 1,
        synced: 1 << 24,
        chunks: 1 << 20,
        ..cairn_storage_testing::fixtures::disk_heartbeat_state(disk(node, number), 1 << 43, 1 << 42)
    };
    FullHeartbeat {
        cluster: ClusterId([1; 16]),
        node: NodeEntry { id: node_id(node), address: format!("10.0.0.{node}:7100"), rack: String::new() },
        session: node_id(node).0,
        version: "1".to_owned(),
        epoch: Epoch(1),
        generation: Default::default(),
        disks: (0..DISKS).map(report).collect(),
        old_copies: Vec::new(),
        places: Vec::new(),
        settled_per_minute: 0,
        leads: Vec::new(),
    }
}

fn disk_locations(hello: &FullHeartbeat) -> Vec<DiskLocation> {
    let node = hello.node.id;
    let address = &hello.node.address;
    let place = |report: &DiskHeartbeatState| {
        let life = *report.lives.last().unwrap();
        DiskLocation { disk: report.id, node, address: address.clone(), life, synced: report.synced }
    };
    hello.disks.iter().map(place).collect()
}

fn group(id: GroupId, nodes: [usize; 3]) -> GroupEntry {
    GroupEntry::new(id, nodes.map(|node| (ReplicaId(node as u64), disk(node, 0))).into())
}

struct RelayTestCluster {
    map: ClusterMap,
    heartbeats: Vec<FullHeartbeat>,
    peers: Vec<PeerTable>,
    /// The disks that each node has published as up: updated by each heartbeat, and replaced in each round.
    up: Vec<HashSet<DiskId>>,
    dead: HashSet<usize>,
    /// The nodes that accept no connections.
    firewalled: HashSet<usize>,
    /// The bytes that each node has sent and received.
    bytes: Vec<usize>,
    random: StdRng,
}

impl RelayTestCluster {
    /// Starts a cluster whose root group is on nodes 0 to 2, and group 1 on nodes 3 to 5.
    async fn start(nodes: usize) -> Self {
        let heartbeats: Vec<FullHeartbeat> = (0..nodes).map(heartbeat).collect();
        let entry =
            |place: DiskLocation| DiskEntry { id: place.disk, node: place.node, weight: 1, state: DiskState::Active };
        let map = ClusterMap {
            nodes: heartbeats.iter().map(|hello| hello.node.clone()).collect(),
            disks: heartbeats.iter().flat_map(disk_locations).map(entry).collect(),
            groups: vec![group(ROOT_GROUP, [0, 1, 2]), group(GroupId(1), [3, 4, 5])],
            ..ClusterMap::default()
        };
        let peers = heartbeats.iter().map(|hello| PeerTable::new(hello.node.id, hello.session, Vec::new())).collect();
        let up = vec![HashSet::new(); nodes];
        let bytes = vec![0; nodes];
        let random = StdRng::seed_from_u64(1);
        let mut cluster =
            Self { map, heartbeats, peers, up, dead: HashSet::new(), firewalled: HashSet::new(), bytes, random };
        cluster.run_for_seconds(6).await;
        cluster
    }

    async fn run_for_seconds(&mut self, seconds: usize) {
        for _ in 0..seconds {
            for node in self.live_nodes() {
                for report in &mut self.heartbeats[node].disks {
                    (report.synced, report.free, report.chunks) =
                        (report.synced + 100, report.free - (1 << 27), report.chunks + 16);
                }
                self.run_round(node);
            }
            tokio::time::advance(Duration::from_secs(1)).await;
        }
    }

    /// Runs the cluster, and checks each second that every living node counts the disks of all others as up.
    async fn run_undisturbed(&mut self, seconds: usize) {
        for _ in 0..seconds {
            self.run_for_seconds(1).await;
            let living = self.live_nodes();
            for &node in &living {
                let missing = living.iter().find(|other| **other != node && !self.up[node].contains(&disk(**other, 0)));
                assert_eq!(missing, None, "is down for node {node}");
            }
        }
    }

    fn live_nodes(&self) -> Vec<usize> {
        (0..self.heartbeats.len()).filter(|node| !self.dead.contains(node)).collect()
    }

    fn run_round(&mut self, from: usize) {
        let Some(targets) =
            self.peers[from].update_relay_role_and_pick_targets(&self.map, ClusterLevel::V3, &[], &mut self.random)
        else {
            for to in self.live_nodes().into_iter().filter(|to| *to != from) {
                let request =
                    FullHeartbeat { places: self.peers[from].disk_locations(), ..self.heartbeats[from].clone() };
                self.peers[to].update_peer_from_heartbeat(&request, false).unwrap();
                self.peers[from].update_peer_from_heartbeat(&self.heartbeats[to], true).unwrap();
            }
            self.up[from] = self.peers[from].remote_disks_up();
            return;
        };
        self.up[from] = self.peers[from].remote_disks_up();
        for target in targets {
            let to = (u64::MAX - target.node.unwrap().0) as usize;
            if self.dead.contains(&to)
                || self.firewalled.contains(&to)
                || self.heartbeats[to].node.address != target.address
            {
                self.peers[from].record_call_failure(node_id(to), &target.address);
                continue;
            }
            let request = self.peers[from].build_heartbeat_request(&self.heartbeats[from], &target);
            self.deliver(from, to, &request, false);
            let response = self.peers[to].build_heartbeat_response(&self.heartbeats[to], &request);
            self.deliver(to, from, &response, true);
        }
    }

    fn deliver(&mut self, from: usize, to: usize, beat: &DeltaHeartbeat, is_response: bool) {
        let len = encode(beat).unwrap().len();
        self.bytes[from] += len;
        self.bytes[to] += len;
        for disk in self.peers[to].process_delta_heartbeat(beat, is_response).unwrap().disks {
            if self.peers[to].is_disk_up(disk) {
                self.up[to].insert(disk)
            } else {
                self.up[to].remove(&disk)
            };
        }
    }

    /// Starts a new process of a node, whose disks have the histories in `own` plus a new incarnation.
    fn restart(&mut self, node: usize) {
        let own = &mut self.heartbeats[node];
        own.session = self.random.random();
        self.peers[node] = PeerTable::new(node_id(node), own.session, Vec::new());
        for report in &mut own.disks {
            (report.lives, report.began) = (Incarnation::history_with_new_incarnation(&report.lives, 0), report.synced);
        }
        for (place, report) in disk_locations(own).into_iter().zip(&own.disks) {
            self.peers[node].register_local_disk_up_or_stale(place, &report.lives, report.began);
        }
        self.dead.remove(&node);
    }

    /// Returns how many living nodes count a disk as up.
    fn count_up(&self, disk: DiskId) -> usize {
        self.live_nodes().into_iter().filter(|node| self.up[*node].contains(&disk)).count()
    }
}

/// Returns the bytes a second that an ordinary node sends and receives in the steady state, and those of a relay.
async fn measure_traffic(nodes: usize) -> (usize, usize) {
    let mut cluster = RelayTestCluster::start(nodes).await;
    cluster.bytes.fill(0);
    cluster.run_for_seconds(3).await;
    let ordinary = cluster.bytes[3..].iter().sum::<usize>() / (nodes - 3) / 3;
    let relay = cluster.bytes[0] / 3;
    eprintln!("{nodes} nodes: {ordinary} B/s, relay {relay} B/s; full mesh: {} B/s", full_mesh_traffic(nodes));
    (ordinary, relay)
}

fn full_mesh_traffic(nodes: usize) -> usize {
    let places = (0..nodes).flat_map(|node| disk_locations(&heartbeat(node))).collect();
    4 * (nodes - 1) * encode(&FullHeartbeat { places, ..heartbeat(0) }).unwrap().len()
}

/// `CAIRN_HEARTBEAT_NODES` sets the size of the larger cluster.
#[tokio::test(start_paused = true)]
async fn in_full_the_traffic_of_a_node_does_not_grow_with_the_cluster() {
    let nodes = std::env::var("CAIRN_HEARTBEAT_NODES").map_or(100, |text| text.parse().unwrap());
    let small = measure_traffic(17).await;
    let large = measure_traffic(nodes).await;
    eprintln!("16 nodes: {} B/s", full_mesh_traffic(16));
    assert!(large.0 < small.0 * 3 / 2 && large.0 < full_mesh_traffic(16) / 10, "{small:?} {large:?}");
    assert!(large.1 / nodes <= small.1 / 17, "a relay's traffic is linear: {small:?} {large:?}");
}

#[tokio::test(start_paused = true)]
async fn all_nodes_learn_of_failures_moves_leaders_and_free_space() {
    let mut cluster = RelayTestCluster::start(100).await;
    cluster.run_undisturbed(1).await;
    cluster.dead.insert(50);
    cluster.heartbeats[60].disks[1].up = false;
    cluster.heartbeats[61].disks[1].free = 1 << 40;
    cluster.heartbeats[4].leads =
        vec![LeaderClaim { group: GroupId(1), term: 2, replica: ReplicaId(4), disk: disk(4, 0) }];
    cluster.run_for_seconds(6).await;
    assert_eq!([disk(50, 0), disk(60, 1), disk(60, 0)].map(|disk| cluster.count_up(disk)), [0, 0, 98]);
    for peers in &cluster.peers[70..] {
        assert_eq!(peers.reported_leader(GroupId(1)), Some((ReplicaId(4), disk(4, 0))));
        assert!(peers.free_bytes(disk(61, 1)).unwrap() <= 1 << 40);
    }
    assert!(cluster.peers[0].time_since_last_up(disk(50, 0)) >= Duration::from_secs(1));
    cluster.heartbeats[50].node.address = "elsewhere:7100".to_owned();
    cluster.restart(50);
    cluster.run_for_seconds(2).await;
    cluster.run_undisturbed(1).await;
    assert!(cluster.peers[70..].iter().all(|peers| peers.remote_disk_addresses()[&disk(50, 0)] == "elsewhere:7100"));
}

#[tokio::test(start_paused = true)]
async fn nodes_stay_up_while_relays_fail_and_restart() {
    let mut cluster = RelayTestCluster::start(40).await;
    cluster.dead.extend([0, 1, 30]);
    cluster.run_undisturbed(7).await;
    assert_eq!([0, 1, 30].map(|node| cluster.count_up(disk(node, 0))), [0; 3], "one relay is enough");
    cluster.dead.insert(2);
    cluster.run_undisturbed(10).await;
    assert_eq!([2, 30].map(|node| cluster.count_up(disk(node, 0))), [0; 2]);
    cluster.dead.insert(31);
    cluster.restart(0);
    cluster.run_for_seconds(2).await;
    cluster.run_undisturbed(6).await;
    assert_eq!(cluster.count_up(disk(31, 0)), 0);
}

#[tokio::test(start_paused = true)]
async fn new_relays_take_over_without_counting_anyone_as_silent() {
    let mut cluster = RelayTestCluster::start(40).await;
    cluster.map.groups[0] = group(ROOT_GROUP, [20, 21, 22]);
    for _ in 0..8 {
        cluster.run_undisturbed(1).await;
        assert!((0..20).all(|node| cluster.peers[20].time_since_last_up(disk(node, 0)) <= Duration::from_secs(1)));
    }
    assert!(
        cluster.peers[20]
            .heartbeat_states()
            .iter()
            .all(|node| node.up && node.disks[0].settled && node.epoch == Epoch(1))
    );
    assert!(cluster.peers[0].depends_on_relays() && !cluster.peers[20].depends_on_relays());
}

#[tokio::test(start_paused = true)]
async fn nobody_appears_down_when_the_cluster_crosses_16_nodes() {
    let mut cluster = RelayTestCluster::start(17).await;
    let last = cluster.map.nodes.pop().unwrap();
    cluster.dead.insert(16);
    cluster.run_undisturbed(6).await;
    assert!(!cluster.peers[9].depends_on_relays() && cluster.count_up(disk(16, 0)) == 0);
    cluster.map.nodes.push(last);
    cluster.run_undisturbed(6).await;
    cluster.restart(16);
    cluster.run_for_seconds(2).await;
    cluster.run_undisturbed(6).await;
    assert!(cluster.peers[9].depends_on_relays());
}

#[tokio::test(start_paused = true)]
async fn a_node_that_accepts_no_connections_is_down() {
    let mut cluster = RelayTestCluster::start(40).await;
    cluster.firewalled.insert(30);
    cluster.restart(30);
    cluster.run_for_seconds(9).await;
    assert_eq!(cluster.count_up(disk(30, 0)), 0);
    cluster.firewalled.clear();
    cluster.run_for_seconds(3).await;
    assert_eq!(cluster.count_up(disk(30, 0)), 39);
}

#[tokio::test(start_paused = true)]
async fn restored_disks_are_rejected_everywhere_and_learn_that_they_are_stale() {
    let mut cluster = RelayTestCluster::start(40).await;
    let of_earlier_incarnation = cluster.heartbeats[30].disks[0].clone();
    cluster.restart(30);
    cluster.run_for_seconds(2).await;
    let of_this_incarnation = cluster.heartbeats[30].disks[1].clone();
    cluster.run_for_seconds(2).await;
    cluster.heartbeats[30].disks[..2].clone_from_slice(&[of_earlier_incarnation, of_this_incarnation]);
    cluster.restart(30);
    cluster.run_for_seconds(4).await;
    assert_eq!(
        [0, 1, 2].map(|number| cluster.peers[30].stale_copy_reason(disk(30, number)).is_some()),
        [true, true, false]
    );
    assert_eq!([0, 1, 2].map(|number| cluster.count_up(disk(30, number))), [0, 0, 39]);
}

#[tokio::test(start_paused = true)]
async fn a_relay_rejects_a_second_process_of_a_node() {
    let mut cluster = RelayTestCluster::start(20).await;
    let mut clone = FullHeartbeat { session: 7, ..heartbeat(10) };
    clone.node.address = "clone:7100".to_owned();
    let target = HeartbeatTarget { address: String::new(), node: Some(node_id(0)), is_relay: true };
    let beat = PeerTable::new(node_id(10), 7, Vec::new()).build_heartbeat_request(&clone, &target);
    assert_eq!(
        cluster.peers[0].process_delta_heartbeat(&beat, false).err(),
        Some(HeartbeatConflict::SameNode(node_id(10)))
    );
}
