//! Fixed sequences of faults, for regression tests. A seed is no such test, because any change to the code changes its run.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use clap::ValueEnum;
use futures::future::join_all;
use tokio::time::sleep;

use super::faults::inject;
use super::must;
use crate::check::availability::{self, FAILOVER};
use crate::check::status::list;
use crate::cluster::{Cluster, Member, identity};
use crate::machine::network::{Effect, disturb};
use crate::machine::{journal, scheduler};
use crate::plan::Fault;

const SECOND: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Script {
    NewNodeRestarts,
    NewVoterHangs,
    NewDiskHangs,
    LeaderIsFirewalled,
    LeaderIsCutOff,
    VoterNeedsSnapshot,
}

/// Runs a script on a healthy cluster of four nodes, which must then recover.
pub async fn run(cluster: &'static Cluster, script: Script) {
    availability::waive();
    match script {
        Script::NewNodeRestarts => new_node_restarts(cluster).await,
        Script::NewDiskHangs => new_disk_hangs(cluster).await,
        Script::LeaderIsFirewalled => leader_is_firewalled(cluster).await,
        Script::LeaderIsCutOff => leader_is_cut_off(cluster).await,
        Script::VoterNeedsSnapshot => voter_needs_snapshot(cluster).await,
        Script::NewVoterHangs => new_voter_hangs(cluster).await,
    }
}

/// Returns the nodes: a group's leader, its other voters, and then the rest.
async fn by_role(cluster: &'static Cluster, group: usize) -> Vec<Member> {
    let group = &cluster.admin("GET", "status").await.expect("a status")["groups"][group];
    let mut nodes = cluster.nodes();
    nodes.sort_by_cached_key(|node| {
        let (disk, _) = identity(node.disks[0]).expect("a member");
        (group["leader"]["disk"] != disk, list(&group["voters"]).iter().all(|voter| voter["disk"] != disk))
    });
    nodes
}

/// A new node is killed after it has claimed its disk, but before it has saved the cluster's map and level.
async fn new_node_restarts(cluster: &'static Cluster) {
    cluster.add(1, false);
    let node = cluster.nodes().pop().expect("the new node");
    while identity(node.disks[0]).is_none() {
        scheduler::delay(Duration::from_micros(50)).await;
    }
    inject(cluster, Fault::Kill, node, SECOND).await;
}

/// A disk hangs, and is closed, while a replica is being created on it.
async fn new_voter_hangs(cluster: &'static Cluster) {
    let nodes = by_role(cluster, 1).await;
    let (_, voter) = identity(nodes[1].disks[0]).expect("a member");
    let drain = async {
        sleep(SECOND).await;
        must(cluster, "POST", &format!("/_cairn/admin/v1/nodes/{voter}/drain")).await;
    };
    tokio::join!(inject(cluster, Fault::HungDisk, nodes[3].clone(), 15 * SECOND), drain);
}

/// A new node's disk is closed while the node registers with the cluster.
async fn new_disk_hangs(cluster: &'static Cluster) {
    let voters = by_role(cluster, 0).await.into_iter().take(3);
    let outage = join_all(voters.map(|voter| inject(cluster, Fault::Kill, voter, 20 * SECOND)));
    let join = async {
        cluster.add(1, false);
        sleep(5 * SECOND).await;
        inject(cluster, Fault::HungDisk, cluster.nodes().pop().expect("the new node"), 30 * SECOND).await;
    };
    tokio::join!(outage, join);
}

async fn leader_is_firewalled(cluster: &'static Cluster) {
    let leader = by_role(cluster, 1).await.remove(0);
    availability::require(vec![leader.host]);
    inject(cluster, Fault::Firewall, leader, FAILOVER + 15 * SECOND).await;
}

/// One gateway reads from a leader that has been replaced, while the other writes to its successor.
async fn leader_is_cut_off(cluster: &'static Cluster) {
    for _ in 0..3 {
        let side = [by_role(cluster, 1).await[0].host, cluster.gateways()[0]];
        disturb(Effect::Block, 8 * SECOND, move |client, server| side.contains(&client) != side.contains(&server))
            .await;
        sleep(6 * SECOND).await;
    }
}

async fn voter_needs_snapshot(cluster: &'static Cluster) {
    let installed = journal::counter("cairn_raft_snapshots_installed_total");
    let before = installed.load(Relaxed);
    inject(cluster, Fault::PowerCut, by_role(cluster, 1).await.remove(1), 60 * SECOND).await;
    sleep(10 * SECOND).await;
    assert!(installed.load(Relaxed) > before, "the voter has installed no snapshot");
}
