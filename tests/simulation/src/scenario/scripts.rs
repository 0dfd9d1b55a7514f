//! Fixed sequences of faults, for regression tests. A seed is no such test, because any change to the code changes its run.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use clap::ValueEnum;
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use tokio::time::sleep;

use super::early::{self, Trigger};
use super::faults::inject;
use super::transfers::{self, PausePoint, PausedUpload};
use super::{LOAD, full_disks, lost_majority, must, objects};
use crate::check::availability::{self, FAILOVER};
use crate::check::pieces;
use crate::check::status::{self, list};
use crate::cluster::{Call, Cluster, Member, identity};
use crate::machine::journal::{self, fail};
use crate::machine::network::{Effect, disturb};
use crate::machine::scheduler;
use crate::plan::{Fault, speed};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Script {
    NewNodeRestarts,
    NewVoterHangs,
    NewDiskHangs,
    LeaderIsFirewalled,
    LeaderIsCutOff,
    SeedIsCutOff,
    VoterNeedsSnapshot,
    SnapshotIsInterrupted,
    SnapshotIsAbandoned,
    CommitAfterSweep,
    SlowTransfers,
    DuplicateUploads,
    RecoverUndoesDeletions,
    SnapshotDoesNotFit,
    VoterIsFull,
    FullVoterSurvivesAlone,
}

impl Script {
    /// Whether the cluster has only three nodes, so that no voter can move to another disk.
    pub fn fills_disks(self) -> bool {
        matches!(self, Self::SnapshotDoesNotFit | Self::VoterIsFull | Self::FullVoterSurvivesAlone)
    }

    pub fn collects_early(self) -> bool {
        matches!(
            self,
            Self::CommitAfterSweep | Self::SlowTransfers | Self::DuplicateUploads | Self::RecoverUndoesDeletions
        ) || self.fills_disks()
    }
}

/// Runs a script on a healthy cluster, which must then recover.
pub async fn run(cluster: &'static Cluster, script: Script) {
    availability::waive();
    match script {
        Script::NewNodeRestarts => new_node_restarts(cluster).await,
        Script::NewDiskHangs => new_disk_hangs(cluster).await,
        Script::LeaderIsFirewalled => leader_is_firewalled(cluster).await,
        Script::LeaderIsCutOff => leader_is_cut_off(cluster).await,
        Script::SeedIsCutOff => seed_is_cut_off(cluster).await,
        Script::VoterNeedsSnapshot => voter_needs_snapshot(cluster).await,
        Script::SnapshotIsInterrupted => interrupt_snapshot(cluster, false).boxed().await,
        Script::SnapshotIsAbandoned => interrupt_snapshot(cluster, true).boxed().await,
        Script::NewVoterHangs => new_voter_hangs(cluster).await,
        Script::CommitAfterSweep => on_full_disks(cluster, commit_after_sweep(cluster).boxed()).await,
        Script::SlowTransfers => on_full_disks(cluster, slow_transfers(cluster).boxed()).await,
        Script::DuplicateUploads => on_full_disks(cluster, duplicate_uploads(cluster).boxed()).await,
        Script::RecoverUndoesDeletions => recover_undoes_deletions(cluster).boxed().await,
        Script::SnapshotDoesNotFit => full_disks::snapshot_does_not_fit(cluster).boxed().await,
        Script::VoterIsFull => full_disks::voter_is_full(cluster).boxed().await,
        Script::FullVoterSurvivesAlone => full_disks::full_voter_survives_alone(cluster).boxed().await,
    }
}

/// Returns the nodes: a group's leader, its other voters, and then the rest.
pub(super) async fn by_role(cluster: &'static Cluster, group: usize) -> Vec<Member> {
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

/// The node from which a gateway gets its map still responds, but reaches no other. Meanwhile, the cluster changes.
async fn seed_is_cut_off(cluster: &'static Cluster) {
    let (gateway, seed) = (cluster.gateways()[1], by_role(cluster, 1).await.remove(0));
    let host = seed.host;
    cluster.restart(gateway);
    disturb(Effect::Block, 8 * SECOND, move |client, server| client == gateway && server != host).await;
    assert!(cluster.is_running(gateway), "the gateway has not joined through the only node that it reaches");
    // The seed is also the leader, so the requests must find its successor.
    availability::require(vec![host]);
    let checked = async {
        sleep(10 * SECOND).await;
        cluster.add(1, false);
        sleep(FAILOVER).await;
        let status =
            cluster.admin("GET", "status").await.unwrap_or_else(|error| fail!("availability: status: {error}"));
        let up = list(&status["disks"]).iter().filter(|disk| disk["up"] == true).count();
        if status["health"] == "unavailable" || list(&status["disks"]).len() < 5 || up < 4 {
            fail!("availability: the gateway sees {up} disks up: {}", status::summary(&status));
        }
    };
    tokio::join!(inject(cluster, Fault::NoOutbound, seed, FAILOVER + 20 * SECOND), checked);
}

async fn voter_needs_snapshot(cluster: &'static Cluster) {
    let installed = journal::counter("cairn_raft_snapshots_installed_total");
    let before = installed.load(Relaxed);
    inject(cluster, Fault::PowerCut, by_role(cluster, 1).await.remove(1), 60 * SECOND).await;
    sleep(10 * SECOND).await;
    assert!(installed.load(Relaxed) > before, "the voter has installed no snapshot");
}

/// Writes `bytes` to the metadata, with pauses in which the log can be purged.
async fn write_inline(cluster: &'static Cluster, bytes: u64) {
    const INLINE_LEN: usize = 16_000;
    for number in 1..=bytes / INLINE_LEN as u64 {
        let put = Call { body: vec![7; INLINE_LEN].into(), ..Call::new("PUT", &format!("/objects/inline-{number}")) };
        availability::send(cluster, cluster.gateways()[1], put).await;
        if number.is_multiple_of(25) {
            sleep(SECOND * 3 / 2).await;
        }
    }
}

/// A distant voter is cut off in the middle of a snapshot, while the log outgrows `log_held_bytes`. The transfer
/// continues afterwards, unless the outage is so long that it `is_abandoned`.
async fn interrupt_snapshot(cluster: &'static Cluster, is_abandoned: bool) {
    const STATE_BYTES: u64 = 4_000_000;
    let count = |name: &str| journal::counter(name).load(Relaxed);
    let received = || count("cairn_raft_snapshot_received_bytes_total");
    let installed = || count("cairn_raft_snapshots_installed_total");
    let voter = by_role(cluster, 1).await.remove(1);
    let (host, spools) = (voter.host, voter.disks[0].path.join("meta/incoming"));
    let spools = || std::fs::read_dir(&spools).expect("a directory").count();
    let involves = move |client, server| client == host || server == host;
    cluster.stop(host).await;
    write_inline(cluster, STATE_BYTES).await;
    let before = (received(), installed());
    cluster.restart(host);
    let interrupt = async {
        let deadline = scheduler::now() + 20 * SECOND;
        while received() - before.0 < STATE_BYTES / 2 {
            assert!(scheduler::now() < deadline, "the voter receives no snapshot");
            sleep(SECOND / 200).await;
        }
        let slowed = count("cairn_raft_slowed_total");
        let outage = disturb(Effect::Block, if is_abandoned { 310 * SECOND } else { 8 * SECOND }, involves);
        tokio::join!(outage, write_inline(cluster, STATE_BYTES / 3));
        assert!(is_abandoned || count("cairn_raft_slowed_total") == slowed, "writes were throttled");
        assert_eq!(spools() == 0, is_abandoned, "the spool lasts as long as the transfer");
        sleep(15 * SECOND).await;
    };
    tokio::join!(disturb(Effect::Slow(speed(15_000, 20_000)), 20 * SECOND, involves), interrupt);
    assert!(installed() > before.1, "the voter has installed no snapshot");
    let bytes = received() - before.0;
    assert_eq!(bytes > STATE_BYTES * 3 / 2, is_abandoned, "the voter has received {bytes} bytes");
    assert!(is_abandoned || count("cairn_raft_snapshots_resumed_total") > 0, "the transfer has not resumed");
}

/// Runs a script on nearly full disks, without other clients.
async fn on_full_disks(cluster: &'static Cluster, script: BoxFuture<'_, ()>) {
    let _stopped = LOAD.write().await;
    availability::require_now();
    early::during(cluster, Trigger::NearlyFullDisks, script).await;
    objects::read_all(cluster).await;
    assert_counted(early::SWEEPS);
}

fn assert_counted(counter: &str) {
    assert!(journal::counter(counter).load(Relaxed) > 0, "the counter `{counter}` is zero");
}

/// A gateway is paused with a commit in hand, until its chunk is gone.
async fn commit_after_sweep(cluster: &'static Cluster) {
    availability::waive();
    let upload = PausedUpload::start(cluster, PausePoint::AtCommit).await;
    let deadline = scheduler::now() + 120 * SECOND;
    while pieces::tolerance(&upload.body).is_some() && scheduler::now() < deadline {
        sleep(SECOND).await;
    }
    upload.resume(cluster).await;
    assert_counted("uploads resumed after their chunk was swept");
    availability::require_now();
}

/// Slow transfers keep their chunks, while those of another object are swept.
async fn slow_transfers(cluster: &'static Cluster) {
    let (gateway, key, body) = (cluster.gateways()[0], objects::new_key(), objects::unique_content(cluster, 0));
    objects::put(cluster, gateway, &key, &body).await;
    objects::delete(cluster, gateway, &key).await;
    transfers::run_each(cluster).await;
    assert_eq!(pieces::tolerance(&body), None, "a deleted object has outlasted the transfers");
    assert_counted("cairn_gc_holds_total");
}

/// Deleted contents are uploaded again, at each second of their collection.
async fn duplicate_uploads(cluster: &'static Cluster) {
    let reupload = |delay: u32| async move {
        let (gateway, key, body) = (cluster.gateways()[0], objects::new_key(), objects::unique_content(cluster, 0));
        objects::put(cluster, gateway, &key, &body).await;
        objects::delete(cluster, gateway, &key).await;
        sleep(delay * SECOND).await;
        objects::put(cluster, gateway, &key, &body).await;
    };
    join_all((0..70).map(reupload)).await;
    sleep(60 * SECOND).await;
}

/// A voter is down while objects are deleted, for long enough to sweep them, and then is the only survivor.
async fn recover_undoes_deletions(cluster: &'static Cluster) {
    lost_majority::run(cluster, 100 * SECOND, 90 * SECOND).await;
    assert_counted("deletions undone by recover");
}
