//! A seeded simulation of thirty days of a cluster, in virtual time, with the real planners.
//!
//! This command prints the figures for 100 and 1,000 nodes. They are modelled, and say nothing about throughput.
//!
//! ```text
//! CAIRN_SIMULATE_FULL=1 scripts/cargo test --release -p cairn-storage-balance --lib nothing_is_lost -- --nocapture
//! ```
//!
//! # Scenario
//!
//! Each cluster has a billion objects of 1 MiB, four equal disks in each node, and twenty racks. It loses single disks,
//! then as many disks of one chunk as that tolerates, and then a rack. A tenth more nodes join while another disk
//! fails, and a node stops for two hours. After each event, every chunk must regain all its pieces. At the end, every
//! disk must be within 5% or one slot of its share, and hold no piece that belongs elsewhere.
//!
//! # Method
//!
//! The controller, the balancer, the count of tolerated failures, the order of filling and the choice of heartbeat
//! targets are the server's code. Disks, the network and Raft are models. The simulator records which disks really hold
//! each row, and follows 100,000 chunk ids singly. A piece is created only from pieces on disks that are up. Repair
//! times include the ten minutes before a disk is marked out.
//!
//! # Assumptions
//!
//! - A disk fetches 100 MB/s, one row at a time, and serves 100 MB/s. Rebuilding a shard reads k shards.
//! - The network and the CPUs are no limit. Disks never fill up, and clients neither read nor write.
//! - Every object is one chunk in the chosen form.
//! - A Raft group changes its members at once if a majority of its voters is up.
//! - The planners run every five minutes. A real leader runs them every 250 ms for each hundred disks, so a map change
//!   is counted for each such interval in which a row was finished.

mod cluster;
mod contents;

use cairn_storage_api::cluster::heartbeat_plan;
use cairn_storage_base::placement::FailureTolerance;
use cairn_storage_base::types::{ClusterLevel, DiskId, MAX_COMMAND_LEN, NodeId};
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{Rng, SeedableRng};

use self::cluster::{HOUR_MS, ModelCluster};
use super::{assert_balanced, count_slots, feasible_shares, pieces_needed};

const DAY_MS: u64 = 24 * HOUR_MS;
const DISKS_PER_NODE: u64 = 4;

#[derive(Clone, Copy)]
struct ModelSetup {
    nodes: u64,
    racks: u64,
    objects: u64,
    /// How many chunk ids are followed singly.
    samples: usize,
    redundancy: &'static str,
    seed: u64,
}

fn small_setup(redundancy: &'static str, seed: u64) -> ModelSetup {
    ModelSetup { nodes: 10, racks: 10, objects: 1_000_000, samples: 1_000, redundancy, seed }
}

/// The results of one run.
#[derive(Debug, PartialEq)]
struct ModelMetrics {
    lost_objects: u64,
    lost_samples: usize,
    /// Bytes stored by repair and rebalancing, as a multiple of the least that the events require.
    moved_ratio: f64,
    /// The time from the loss of one disk, and of one rack, until every chunk has all its pieces again.
    disk_repair_ms: u64,
    rack_repair_ms: u64,
    /// The slots of the fullest disk, as a multiple of its share.
    fullest_ratio: f64,
    largest_map_bytes: usize,
    map_changes: u64,
    /// The heartbeats that all nodes together send in one round.
    heartbeats: usize,
    /// A hash of every map change and its time.
    trace_hash: u64,
}

fn random_disk(cluster: &ModelCluster, rng: &mut StdRng) -> DiskId {
    cluster.map.disks.iter().filter(|disk| disk.accepts_chunks()).choose(rng).unwrap().id
}

/// Destroys disks that all hold pieces of one chunk: as many as it tolerates, and `extra_disks` more.
fn destroy_holders(cluster: &mut ModelCluster, extra_disks: usize, rng: &mut StdRng) {
    let chunk = cluster.contents.random_sample(rng);
    let holders: Vec<DiskId> = cluster.table().row_of(&chunk).slots.iter().map(|slot| slot.disk).collect();
    let tolerance =
        FailureTolerance::for_disks(&cluster.map, &holders, pieces_needed(cluster.map.layout.redundancy)).unwrap();
    cluster.destroy_disks(&holders[..tolerance.disks + extra_disks]);
}

/// Runs the cluster until `day`, removes the destroyed disks, and returns how long the repair took.
fn run_repair_until_day(cluster: &mut ModelCluster, day: u64) -> u64 {
    let start_ms = cluster.now_ms;
    cluster.run_until(day * DAY_MS);
    cluster.remove_destroyed();
    assert!(cluster.contents.is_fully_redundant(cluster.table()), "the repair is not finished on day {day}");
    cluster.last_rebuild_ms.saturating_sub(start_ms)
}

fn simulate(setup: ModelSetup) -> ModelMetrics {
    let mut rng = StdRng::seed_from_u64(setup.seed);
    let mut cluster = ModelCluster::new(setup, &mut rng);
    let disks_of = |cluster: &ModelCluster, nodes: &[NodeId]| -> Vec<DiskId> {
        let disks = cluster.map.disks.iter().filter(|disk| disk.accepts_chunks() && nodes.contains(&disk.node));
        disks.map(|disk| disk.id).collect()
    };

    let mut disk_repair_ms = 0;
    for day in [2, 4] {
        cluster.destroy_disks(&[random_disk(&cluster, &mut rng)]);
        disk_repair_ms = disk_repair_ms.max(run_repair_until_day(&mut cluster, day));
    }
    destroy_holders(&mut cluster, 0, &mut rng);
    run_repair_until_day(&mut cluster, 8);

    let rack = format!("rack-{}", rng.random_range(0..setup.racks));
    let nodes: Vec<NodeId> = cluster.map.nodes.iter().filter(|node| node.rack == rack).map(|node| node.id).collect();
    cluster.destroy_disks(&disks_of(&cluster, &nodes));
    let rack_repair_ms = run_repair_until_day(&mut cluster, 14);

    // A disk fails while the data moves to new nodes.
    cluster.add_nodes(setup.nodes..setup.nodes + setup.nodes / 10, setup.racks);
    cluster.run_until(cluster.now_ms + 1);
    cluster.destroy_disks(&[random_disk(&cluster, &mut rng)]);
    run_repair_until_day(&mut cluster, 24);

    let node = cluster.map.disk(random_disk(&cluster, &mut rng)).unwrap().node;
    let stopped_disks = disks_of(&cluster, &[node]);
    cluster.stop_disks(&stopped_disks);
    cluster.run_until(cluster.now_ms + 2 * HOUR_MS);
    cluster.start_disks(&stopped_disks);
    run_repair_until_day(&mut cluster, 30);

    let map = &cluster.map;
    let table = cluster.table();
    assert_balanced(map);
    assert!(cluster.largest_map_bytes < MAX_COMMAND_LEN);
    assert!(cluster.contents.has_only_assigned_pieces(table));
    let shares = feasible_shares(map, map.layout.redundancy);
    let rows = table.rows().len() as f64;
    let fullness = count_slots(table, 0..16).into_iter().map(|(disk, slots)| slots as f64 / rows / shares[&disk]);
    let running = map.nodes.iter().filter(|node| !nodes.contains(&node.id));
    let (lost_objects, lost_samples) = cluster.contents.count_lost();
    ModelMetrics {
        lost_objects,
        lost_samples,
        moved_ratio: cluster.moved_bytes as f64 / cluster.minimum_bytes as f64,
        disk_repair_ms,
        rack_repair_ms,
        fullest_ratio: fullness.fold(0.0, f64::max),
        largest_map_bytes: cluster.largest_map_bytes,
        map_changes: cluster.map_changes,
        heartbeats: running
            .map(|node| heartbeat_plan::heartbeat_targets(map, ClusterLevel::V3, node.id, &mut rng).len())
            .sum(),
        trace_hash: cluster.trace_hash(),
    }
}

#[test]
fn nothing_is_lost_within_the_tolerance() {
    let mut setups = vec![small_setup("copies", 1), small_setup("4+2", 2)];
    if std::env::var_os("CAIRN_SIMULATE_FULL").is_some() {
        let sizes = [100, 1_000].into_iter().flat_map(|nodes| ["copies", "4+2", "8+3"].map(|form| (nodes, form)));
        let racks = 20;
        let objects = 1_000_000_000;
        let samples = 100_000;
        let seed = 1;
        setups =
            sizes.map(|(nodes, redundancy)| ModelSetup { nodes, racks, objects, samples, redundancy, seed }).collect();
    }
    println!(
        "| Nodes | Redundancy | Objects lost | Moved / minimum | Disk repair | Rack repair | Fullest disk / share \
         | Largest map | Map changes | Heartbeats a second |\n|{}",
        " --- |".repeat(10)
    );
    for setup in setups {
        let metrics = simulate(setup);
        println!(
            "| {} | {} | {} | {:.2} | {} min | {} min | {:.3} | {} KiB | {} | {} |",
            setup.nodes,
            setup.redundancy,
            metrics.lost_objects,
            metrics.moved_ratio,
            metrics.disk_repair_ms.div_ceil(60_000),
            metrics.rack_repair_ms.div_ceil(60_000),
            metrics.fullest_ratio,
            metrics.largest_map_bytes >> 10,
            metrics.map_changes,
            metrics.heartbeats,
        );
        assert_eq!((metrics.lost_objects, metrics.lost_samples), (0, 0));
        assert!(metrics.moved_ratio < 1.5, "{metrics:?}");
    }
}

#[test]
fn one_failure_beyond_the_tolerance_is_reported_as_loss() {
    for redundancy in ["copies", "4+2"] {
        let mut rng = StdRng::seed_from_u64(3);
        let mut cluster = ModelCluster::new(small_setup(redundancy, 3), &mut rng);
        destroy_holders(&mut cluster, 1, &mut rng);
        cluster.run_until(DAY_MS);
        let (objects, samples) = cluster.contents.count_lost();
        assert!(objects > 0 && samples > 0 && !cluster.contents.is_fully_redundant(cluster.table()));
    }
}

#[test]
fn one_seed_gives_one_trace() {
    let first = simulate(small_setup("copies", 4));
    assert_eq!(simulate(small_setup("copies", 4)), first);
    assert_ne!(simulate(small_setup("copies", 5)).trace_hash, first.trace_hash);
}
