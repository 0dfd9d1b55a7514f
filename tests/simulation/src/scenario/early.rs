//! Constant early garbage collection, and faults that let it continue. Most other faults stop a voter, and so stall it.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::faults::inject_fault;
use super::random_seconds;
use super::transfers::{self, PausePoint};
use crate::check::availability::{self, FAILOVER_TIMEOUT};
use crate::cluster::{ClientRequest, SimCluster};
use crate::machine::disk::ARE_NEARLY_FULL;
use crate::machine::journal::note;
use crate::machine::scheduler::now;
use crate::plan::{SimFault, pick_random};

/// Counts the pieces that were swept early.
pub const SWEEPS_METRIC: &str = "cairn_gc_early_sweeps_total";
/// The requests of `cairn gc run --now`.
const EARLY_GC_ROUTES: [&str; 3] = ["gc/early/groups", "gc/disks", "gc/early/disks"];
const REQUEST_INTERVAL: Duration = Duration::from_secs(3);

/// The cause of early collection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EarlyGcTrigger {
    /// The disks take writes and repairs, but no moves. The cluster is not healthy meanwhile.
    NearlyFullDisks,
    Requests,
}

impl EarlyGcTrigger {
    pub fn random() -> Self {
        pick_random(&[Self::NearlyFullDisks, Self::Requests])
    }
}

/// Runs `work`, under early collection if the plan has it.
pub async fn collect_during<T>(
    cluster: &'static SimCluster,
    trigger: EarlyGcTrigger,
    work: impl Future<Output = T>,
) -> T {
    if !cluster.plan.collects_early {
        return work.await;
    }
    note!("early collection by {trigger:?}");
    ARE_NEARLY_FULL.store(trigger == EarlyGcTrigger::NearlyFullDisks, Relaxed);
    let requests = (trigger == EarlyGcTrigger::Requests).then(|| tokio::spawn(request_gc_forever(cluster)));
    let output = work.await;
    requests.inspect(JoinHandle::abort);
    ARE_NEARLY_FULL.store(false, Relaxed);
    output
}

async fn request_gc_forever(cluster: &'static SimCluster) {
    for route in EARLY_GC_ROUTES.iter().cycle() {
        let request = cluster
            .send(pick_random(&cluster.gateways()), ClientRequest::new("POST", &format!("/_cairn/admin/v1/{route}")));
        // The gateway may be paused.
        let _ = tokio::join!(timeout(REQUEST_INTERVAL, request), sleep(REQUEST_INTERVAL));
    }
}

/// Runs each kind of slow transfer without faults, so that all must succeed.
pub async fn run_slow_transfers(cluster: &'static SimCluster) {
    note!("== slow transfers without faults");
    availability::require_after_failover(Vec::new());
    sleep(FAILOVER_TIMEOUT).await;
    transfers::run_each_kind(cluster).await;
}

/// Pauses a gateway during an upload, for up to several collection cycles. In half of the cases, clocks step meanwhile.
pub async fn pause_gateway(cluster: &'static SimCluster) {
    note!("== a paused gateway");
    let duration = random_seconds(10.0..120.0);
    let has_clock_steps = rand::random();
    if has_clock_steps {
        availability::allow_failures();
    } else {
        availability::require_after_failover(vec![cluster.gateways()[1]]);
    }
    let point = pick_random(&[PausePoint::AfterWrite, PausePoint::AtCommit, PausePoint::AtCommit]);
    let upload = transfers::PausedUpload::start(cluster, point).await;
    let deadline = now() + duration;
    while has_clock_steps && now() < deadline {
        let step = pick_random(&[SimFault::ClockAhead, SimFault::ClockBehind]);
        inject_fault(cluster, step, pick_random(&cluster.members()), random_seconds(0.0..20.0)).await;
        sleep(random_seconds(0.0..20.0)).await;
    }
    sleep(deadline.saturating_sub(now())).await;
    upload.resume(cluster).await;
}
