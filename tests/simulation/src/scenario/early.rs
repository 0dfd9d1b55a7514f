//! Constant early garbage collection, and faults that let it continue. Most other faults stop a voter, and so stall it.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::faults::inject;
use super::seconds;
use super::transfers::{self, PausePoint};
use crate::check::availability::{self, FAILOVER};
use crate::cluster::{Call, Cluster};
use crate::machine::disk::ARE_NEARLY_FULL;
use crate::machine::journal::note;
use crate::machine::scheduler::now;
use crate::plan::{Fault, pick};

/// Counts the pieces that were swept early.
pub const SWEEPS: &str = "cairn_gc_early_sweeps_total";
/// The requests of `cairn gc run --now`.
const ROUTES: [&str; 3] = ["gc/early/groups", "gc/disks", "gc/early/disks"];
const REQUEST_INTERVAL: Duration = Duration::from_secs(3);

/// The cause of early collection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trigger {
    /// The disks take writes and repairs, but no moves. The cluster is not healthy meanwhile.
    NearlyFullDisks,
    Requests,
}

impl Trigger {
    pub fn random() -> Self {
        pick(&[Self::NearlyFullDisks, Self::Requests])
    }
}

/// Runs `work`, under early collection if the plan has it.
pub async fn during<T>(cluster: &'static Cluster, trigger: Trigger, work: impl Future<Output = T>) -> T {
    if !cluster.plan.collects_early {
        return work.await;
    }
    note!("early collection by {trigger:?}");
    ARE_NEARLY_FULL.store(trigger == Trigger::NearlyFullDisks, Relaxed);
    let requests = (trigger == Trigger::Requests).then(|| tokio::spawn(request_forever(cluster)));
    let output = work.await;
    requests.inspect(JoinHandle::abort);
    ARE_NEARLY_FULL.store(false, Relaxed);
    output
}

async fn request_forever(cluster: &'static Cluster) {
    for route in ROUTES.iter().cycle() {
        let request = cluster.send(pick(&cluster.gateways()), Call::new("POST", &format!("/_cairn/admin/v1/{route}")));
        // The gateway may be paused.
        let _ = tokio::join!(timeout(REQUEST_INTERVAL, request), sleep(REQUEST_INTERVAL));
    }
}

/// Runs each kind of slow transfer without faults, so that all must succeed.
pub async fn without_faults(cluster: &'static Cluster) {
    note!("== slow transfers without faults");
    availability::require(Vec::new());
    sleep(FAILOVER).await;
    transfers::run_each(cluster).await;
}

/// Pauses a gateway during an upload, for up to several collection cycles. In half of the cases, clocks step meanwhile.
pub async fn pause_gateway(cluster: &'static Cluster) {
    note!("== a paused gateway");
    let (duration, has_clock_steps) = (seconds(10.0..120.0), rand::random());
    if has_clock_steps {
        availability::waive();
    } else {
        availability::require(vec![cluster.gateways()[1]]);
    }
    let point = pick(&[PausePoint::AfterWrite, PausePoint::AtCommit, PausePoint::AtCommit]);
    let upload = transfers::PausedUpload::start(cluster, point).await;
    let end = now() + duration;
    while has_clock_steps && now() < end {
        inject(cluster, Fault::ClockStep, pick(&cluster.members()), seconds(0.0..20.0)).await;
        sleep(seconds(0.0..20.0)).await;
    }
    sleep(end.saturating_sub(now())).await;
    upload.resume(cluster).await;
}
