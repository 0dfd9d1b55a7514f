//! Fixed sequences of faults, for regression tests. A seed is no such test, because any change to the code changes its run.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use clap::ValueEnum;
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use tokio::time::sleep;

use super::early::{self, EarlyGcTrigger};
use super::faults::inject_fault;
use super::transfers::{self, PausePoint, PausedUpload};
use super::{LOAD_LOCK, full_disks, lost_majority, objects, send_expecting_success};
use crate::check::availability::{self, FAILOVER_TIMEOUT};
use crate::check::pieces;
use crate::check::status::{self, json_items};
use crate::cluster::{ClientRequest, SimCluster, SimMember, read_disk_identity};
use crate::machine::journal::{self, fail};
use crate::machine::network::{NetworkEffect, inject_network_fault};
use crate::machine::scheduler;
use crate::plan::{SimFault, speed};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum FaultScript {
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
    FullVoterIsNeeded,
}

impl FaultScript {
    /// Whether the cluster has only three nodes, so that no voter can move to another disk.
    pub fn fills_disks(self) -> bool {
        matches!(
            self,
            Self::SnapshotDoesNotFit | Self::VoterIsFull | Self::FullVoterSurvivesAlone | Self::FullVoterIsNeeded
        )
    }

    pub fn collects_early(self) -> bool {
        matches!(
            self,
            Self::CommitAfterSweep | Self::SlowTransfers | Self::DuplicateUploads | Self::RecoverUndoesDeletions
        ) || self.fills_disks()
    }
}

/// Runs a script on a healthy cluster, which must then recover.
pub async fn run(cluster: &'static SimCluster, script: FaultScript) {
    availability::allow_failures();
    match script {
        FaultScript::NewNodeRestarts => new_node_restarts(cluster).await,
        FaultScript::NewDiskHangs => new_disk_hangs(cluster).await,
        FaultScript::LeaderIsFirewalled => leader_is_firewalled(cluster).await,
        FaultScript::LeaderIsCutOff => leader_is_cut_off(cluster).await,
        FaultScript::SeedIsCutOff => seed_is_cut_off(cluster).await,
        FaultScript::VoterNeedsSnapshot => voter_needs_snapshot(cluster).await,
        FaultScript::SnapshotIsInterrupted => interrupt_snapshot(cluster, false).boxed().await,
        FaultScript::SnapshotIsAbandoned => interrupt_snapshot(cluster, true).boxed().await,
        FaultScript::NewVoterHangs => new_voter_hangs(cluster).await,
        FaultScript::CommitAfterSweep => run_on_full_disks(cluster, commit_after_sweep(cluster).boxed()).await,
        FaultScript::SlowTransfers => run_on_full_disks(cluster, slow_transfers(cluster).boxed()).await,
        FaultScript::DuplicateUploads => run_on_full_disks(cluster, duplicate_uploads(cluster).boxed()).await,
        FaultScript::RecoverUndoesDeletions => recover_undoes_deletions(cluster).boxed().await,
        FaultScript::SnapshotDoesNotFit => full_disks::snapshot_does_not_fit(cluster).boxed().await,
        FaultScript::VoterIsFull => full_disks::voter_is_full(cluster).boxed().await,
        FaultScript::FullVoterSurvivesAlone => full_disks::full_voter_survives_alone(cluster).boxed().await,
        FaultScript::FullVoterIsNeeded => full_disks::full_voter_is_needed(cluster).boxed().await,
    }
}

/// Returns the nodes: a group's leader, its other voters, and then the rest.
pub(super) async fn nodes_by_role(cluster: &'static SimCluster, group: usize) -> Vec<SimMember> {
    let group = &cluster.admin_request("GET", "status").await.expect("a status")["groups"][group];
    let mut nodes = cluster.nodes();
    nodes.sort_by_cached_key(|node| {
        let (disk, _) = read_disk_identity(node.disks[0]).expect("a member");
        (group["leader"]["disk"] != disk, json_items(&group["voters"]).iter().all(|voter| voter["disk"] != disk))
    });
    nodes
}

/// A new node is killed after it has claimed its disk, but before it has saved the cluster's map and level.
async fn new_node_restarts(cluster: &'static SimCluster) {
    cluster.add_member(1, false);
    let node = cluster.nodes().pop().expect("the new node");
    while read_disk_identity(node.disks[0]).is_none() {
        scheduler::sleep_exactly(Duration::from_micros(50)).await;
    }
    inject_fault(cluster, SimFault::Kill, node, SECOND).await;
}

/// A disk hangs, and is closed, while a replica is being created on it.
async fn new_voter_hangs(cluster: &'static SimCluster) {
    let nodes = nodes_by_role(cluster, 1).await;
    let (_, voter) = read_disk_identity(nodes[1].disks[0]).expect("a member");
    let drain = async {
        sleep(SECOND).await;
        send_expecting_success(cluster, "POST", &format!("/_cairn/admin/v1/nodes/{voter}/drain")).await;
    };
    tokio::join!(inject_fault(cluster, SimFault::HungDisk, nodes[3].clone(), 15 * SECOND), drain);
}

/// A new node's disk is closed while the node registers with the cluster.
async fn new_disk_hangs(cluster: &'static SimCluster) {
    let voters = nodes_by_role(cluster, 0).await.into_iter().take(3);
    let outage = join_all(voters.map(|voter| inject_fault(cluster, SimFault::Kill, voter, 20 * SECOND)));
    let join = async {
        cluster.add_member(1, false);
        sleep(5 * SECOND).await;
        inject_fault(cluster, SimFault::HungDisk, cluster.nodes().pop().expect("the new node"), 30 * SECOND).await;
    };
    tokio::join!(outage, join);
}

async fn leader_is_firewalled(cluster: &'static SimCluster) {
    let leader = nodes_by_role(cluster, 1).await.remove(0);
    availability::require_after_failover(vec![leader.host]);
    inject_fault(cluster, SimFault::Firewall, leader, FAILOVER_TIMEOUT + 15 * SECOND).await;
}

/// One gateway reads from a leader that has been replaced, while the other writes to its successor.
async fn leader_is_cut_off(cluster: &'static SimCluster) {
    for _ in 0..3 {
        let side = [nodes_by_role(cluster, 1).await[0].host, cluster.gateways()[0]];
        inject_network_fault(NetworkEffect::Block, 8 * SECOND, move |client, server| {
            side.contains(&client) != side.contains(&server)
        })
        .await;
        sleep(6 * SECOND).await;
    }
}

/// The node from which a gateway gets its map still responds, but reaches no other. Meanwhile, the cluster changes.
async fn seed_is_cut_off(cluster: &'static SimCluster) {
    let gateway = cluster.gateways()[1];
    let seed = nodes_by_role(cluster, 1).await.remove(0);
    let host = seed.host;
    cluster.restart(gateway);
    inject_network_fault(NetworkEffect::Block, 8 * SECOND, move |client, server| client == gateway && server != host)
        .await;
    assert!(cluster.is_running(gateway), "the gateway has not joined through the only node that it reaches");
    // The seed is also the leader, so the requests must find its successor.
    availability::require_after_failover(vec![host]);
    let check_status = async {
        sleep(10 * SECOND).await;
        cluster.add_member(1, false);
        sleep(FAILOVER_TIMEOUT).await;
        let status =
            cluster.admin_request("GET", "status").await.unwrap_or_else(|error| fail!("availability: status: {error}"));
        let up = json_items(&status["disks"]).iter().filter(|disk| disk["up"] == true).count();
        if status["health"] == "unavailable" || json_items(&status["disks"]).len() < 5 || up < 4 {
            fail!("availability: the gateway sees {up} disks up: {}", status::summary(&status));
        }
    };
    tokio::join!(inject_fault(cluster, SimFault::NoOutbound, seed, FAILOVER_TIMEOUT + 20 * SECOND), check_status);
}

async fn voter_needs_snapshot(cluster: &'static SimCluster) {
    let installed = journal::counter("cairn_raft_snapshots_installed_total");
    let before = installed.load(Relaxed);
    inject_fault(cluster, SimFault::PowerCut, nodes_by_role(cluster, 1).await.remove(1), 60 * SECOND).await;
    sleep(10 * SECOND).await;
    assert!(installed.load(Relaxed) > before, "the voter has installed no snapshot");
}

/// Writes `bytes` to the metadata, with pauses in which the log can be purged.
async fn put_inline_objects(cluster: &'static SimCluster, bytes: u64) {
    const INLINE_LEN: usize = 16_000;
    for number in 1..=bytes / INLINE_LEN as u64 {
        let put = ClientRequest {
            body: vec![7; INLINE_LEN].into(),
            ..ClientRequest::new("PUT", &format!("/objects/inline-{number}"))
        };
        availability::send_checked(cluster, cluster.gateways()[1], put).await;
        if number.is_multiple_of(25) {
            sleep(SECOND * 3 / 2).await;
        }
    }
}

/// A distant voter is cut off in the middle of a snapshot, while the log outgrows `log_held_bytes`. The transfer
/// continues afterwards, unless the outage is so long that it `is_abandoned`.
async fn interrupt_snapshot(cluster: &'static SimCluster, is_abandoned: bool) {
    const STATE_BYTES: u64 = 4_000_000;
    let count = |name: &str| journal::counter(name).load(Relaxed);
    let received = || count("cairn_raft_snapshot_received_bytes_total");
    let installed = || count("cairn_raft_snapshots_installed_total");
    let voter = nodes_by_role(cluster, 1).await.remove(1);
    let host = voter.host;
    let spools = voter.disks[0].path.join("meta/incoming");
    let spools = || std::fs::read_dir(&spools).expect("a directory").count();
    let involves_host = move |client, server| client == host || server == host;
    cluster.shut_down(host).await;
    put_inline_objects(cluster, STATE_BYTES).await;
    let before = (received(), installed());
    cluster.restart(host);
    let interrupt = async {
        let deadline = scheduler::now() + 20 * SECOND;
        while received() - before.0 < STATE_BYTES / 2 {
            assert!(scheduler::now() < deadline, "the voter receives no snapshot");
            sleep(SECOND / 200).await;
        }
        let slowed = count("cairn_raft_slowed_total");
        let outage = inject_network_fault(
            NetworkEffect::Block,
            if is_abandoned { 310 * SECOND } else { 8 * SECOND },
            involves_host,
        );
        tokio::join!(outage, put_inline_objects(cluster, STATE_BYTES / 3));
        assert!(is_abandoned || count("cairn_raft_slowed_total") == slowed, "writes were throttled");
        assert_eq!(spools() == 0, is_abandoned, "the spool lasts as long as the transfer");
        sleep(15 * SECOND).await;
    };
    tokio::join!(
        inject_network_fault(NetworkEffect::Slow(speed(15_000, 20_000)), 20 * SECOND, involves_host),
        interrupt
    );
    assert!(installed() > before.1, "the voter has installed no snapshot");
    let bytes = received() - before.0;
    assert_eq!(bytes > STATE_BYTES * 3 / 2, is_abandoned, "the voter has received {bytes} bytes");
    assert!(is_abandoned || count("cairn_raft_snapshots_resumed_total") > 0, "the transfer has not resumed");
}

/// Runs a script on nearly full disks, without other clients.
async fn run_on_full_disks(cluster: &'static SimCluster, script: BoxFuture<'_, ()>) {
    let _load_guard = LOAD_LOCK.write().await;
    availability::require_now();
    early::collect_during(cluster, EarlyGcTrigger::NearlyFullDisks, script).await;
    objects::verify_all(cluster).await;
    assert_counter_nonzero(early::SWEEPS_METRIC);
}

fn assert_counter_nonzero(counter: &str) {
    assert!(journal::counter(counter).load(Relaxed) > 0, "the counter `{counter}` is zero");
}

/// A gateway is paused with a commit in hand, until its chunk is gone.
async fn commit_after_sweep(cluster: &'static SimCluster) {
    availability::allow_failures();
    let upload = PausedUpload::start(cluster, PausePoint::AtCommit).await;
    let deadline = scheduler::now() + 120 * SECOND;
    while pieces::tolerance(&upload.body).is_some() && scheduler::now() < deadline {
        sleep(SECOND).await;
    }
    upload.resume(cluster).await;
    assert_counter_nonzero("uploads resumed after their chunk was swept");
    availability::require_now();
}

/// Slow transfers keep their chunks, while those of another object are swept.
async fn slow_transfers(cluster: &'static SimCluster) {
    let gateway = cluster.gateways()[0];
    let key = objects::new_key();
    let body = objects::unique_content(cluster, 0);
    objects::put_private(cluster, gateway, &key, &body).await;
    objects::delete(cluster, gateway, &key).await;
    transfers::run_each_kind(cluster).await;
    assert_eq!(pieces::tolerance(&body), None, "a deleted object has outlasted the transfers");
    assert_counter_nonzero("cairn_gc_holds_total");
}

/// Deleted contents are uploaded again, at each second of their collection.
async fn duplicate_uploads(cluster: &'static SimCluster) {
    let reupload = |delay: u32| async move {
        let gateway = cluster.gateways()[0];
        let key = objects::new_key();
        let body = objects::unique_content(cluster, 0);
        objects::put_private(cluster, gateway, &key, &body).await;
        objects::delete(cluster, gateway, &key).await;
        sleep(delay * SECOND).await;
        objects::put_private(cluster, gateway, &key, &body).await;
    };
    join_all((0..70).map(reupload)).await;
    sleep(60 * SECOND).await;
}

/// A voter is down while objects are deleted, for long enough to sweep them, and then is the only survivor.
async fn recover_undoes_deletions(cluster: &'static SimCluster) {
    lost_majority::run(cluster, 100 * SECOND, 90 * SECOND).await;
    assert_counter_nonzero("deletions undone by recover");
}
