//! A run: rounds of faults under load, each followed by recovery, and finally the deletion of all data.

mod early;
mod faults;
mod full_disks;
mod hour;
mod lost_majority;
mod objects;
mod operator;
mod registers;
pub mod scripts;
mod transfers;

use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use rand::seq::SliceRandom;
use tokio::sync::RwLock;
use tokio::task::JoinSet;
use tokio::time::sleep;

use self::early::EarlyGcTrigger;
use crate::check::availability::{self, FAILOVER_TIMEOUT};
use crate::check::{pieces, status};
use crate::cluster::{ClientRequest, ClientResponse, SimCluster};
use crate::machine::disk;
use crate::machine::journal::{self, fail, note};
use crate::machine::scheduler::now;
use crate::plan::{HourLongFault, SimFault, SimulationPlan, pick_random};

const BUCKETS: [&str; 2] = ["registers", "objects"];
/// The servers' counters of conditions that no fault may cause.
const FORBIDDEN_COUNTERS: [&str; 3] =
    ["cairn_raft_broken_total", "cairn_meta_counter_underflows_total", "cairn_scrub_stripe_mismatches_total"];

/// Each client holds a read lock during an operation, so the write lock stops the load.
static LOAD_LOCK: RwLock<()> = RwLock::const_new(());

fn random_seconds(range: Range<f64>) -> Duration {
    Duration::from_secs_f64(rand::random_range(range))
}

pub async fn run(plan: SimulationPlan, script: Option<scripts::FaultScript>) {
    note!("{plan:?}");
    disk::SEGMENT_OBSERVER.get_or_init(|| pieces::observe_segment_change);
    let cluster = SimCluster::start(plan);
    let plan = &cluster.plan;
    operator::restore_health(cluster).await;
    for bucket in BUCKETS {
        send_expecting_success(cluster, "PUT", &format!("/{bucket}")).await;
    }
    if plan.has_growing_groups {
        operator::lower_inline_limit(cluster).await;
    }
    objects::populate(cluster).await;
    for gateway in cluster.gateways() {
        tokio::spawn(run_client(plan.think_time * 4, move || objects::run_random_operation(cluster, gateway)));
        if plan.collects_early && script.is_none() {
            tokio::spawn(run_client(plan.think_time * 4, move || transfers::run_random_transfer(cluster, gateway)));
        }
        for _ in 0..2 {
            tokio::spawn(run_client(plan.think_time, move || registers::run_random_operation(cluster, gateway)));
        }
    }
    for round in script.map_or_else(|| ScenarioRound::choose_all(plan), |script| vec![ScenarioRound::Script(script)]) {
        round.run(cluster).boxed().await;
        availability::require_after_failover(Vec::new());
        let recovery = early::collect_during(cluster, EarlyGcTrigger::Requests, operator::restore_health(cluster));
        tokio::join!(recovery, sleep(pick_random(&[Duration::ZERO, Duration::ZERO, FAILOVER_TIMEOUT * 3 / 2])));
        registers::check_linearizable();
    }
    let _load_guard = early::collect_during(cluster, EarlyGcTrigger::Requests, LOAD_LOCK.write()).await;
    if plan.collects_early && script.is_none() && journal::counter(early::SWEEPS_METRIC).load(Relaxed) == 0 {
        fail!("garbage: no piece was swept early under load");
    }
    availability::require_now();
    registers::read_and_check_all(cluster).await;
    objects::verify_all(cluster).await;
    early::collect_during(cluster, EarlyGcTrigger::Requests, delete_everything(cluster)).await;
    if let Some(name) = FORBIDDEN_COUNTERS.iter().find(|name| journal::counter(name).load(Relaxed) > 0) {
        fail!("the counter {name} is not zero");
    }
}

/// A part of a run that begins with a healthy cluster.
enum ScenarioRound {
    Script(scripts::FaultScript),
    WithinTolerance(Vec<SimFault>),
    BeyondTolerance,
    Outage,
    WithoutFaults,
    PausedGateway,
    LostMajority,
    FullDisks,
    Hour(HourLongFault),
}

impl ScenarioRound {
    fn choose_all(plan: &SimulationPlan) -> Vec<Self> {
        let tolerated: Vec<_> = plan.faults.iter().copied().filter(|fault| fault.is_tolerated()).collect();
        let fault_round = |round| match round as u64 % 3 == plan.seed % 3 && !tolerated.is_empty() {
            true => Self::WithinTolerance(tolerated.clone()),
            false => Self::BeyondTolerance,
        };
        let mut rounds: Vec<_> = (0..plan.rounds).map(fault_round).collect();
        if plan.collects_early {
            rounds.extend([Self::WithoutFaults, Self::PausedGateway]);
            rounds.push(if plan.loses_majority { Self::LostMajority } else { Self::PausedGateway });
            rounds.shuffle(&mut rand::rng());
        }
        if plan.fills_disks {
            rounds.insert(rand::random_range(0..=rounds.len()), Self::FullDisks);
        }
        if let Some(fault) = plan.hour_long_fault {
            rounds.insert(rand::random_range(0..=rounds.len()), Self::Hour(fault));
        }
        rounds.extend(plan.has_outage.then_some(Self::Outage));
        rounds
    }

    async fn run(self, cluster: &'static SimCluster) {
        let work = match &self {
            Self::WithinTolerance(kinds) => inject_tolerated_faults(cluster, kinds).boxed(),
            Self::BeyondTolerance => inject_overlapping_faults(cluster).boxed(),
            Self::WithoutFaults => early::run_slow_transfers(cluster).boxed(),
            Self::PausedGateway => early::pause_gateway(cluster).boxed(),
            Self::Script(script) => return scripts::run(cluster, *script).await,
            Self::FullDisks => return full_disks::run(cluster).await,
            Self::Hour(fault) => return hour::run(cluster, *fault).await,
            Self::Outage => return simulate_site_outage(cluster).await,
            Self::LostMajority => {
                return lost_majority::run(
                    cluster,
                    random_seconds(30.0..100.0),
                    random_seconds(0.0..pick_random(&[8.0, 100.0])),
                )
                .await;
            }
        };
        early::collect_during(cluster, EarlyGcTrigger::random(), work).await;
    }
}

/// Runs a client.
async fn run_client<F: Future<Output = ()>>(think_time: Duration, operation: impl Fn() -> F) {
    loop {
        // Bursts make requests overlap, and hit the read cache.
        sleep(think_time.mul_f64(rand::random_range(0.0..pick_random(&[0.05, 4.0])))).await;
        hour::pause_if_load_is_thin().await;
        let _load_guard = LOAD_LOCK.read().await;
        operation().await;
    }
}

/// Gives as many nodes a lasting fault as the cluster guarantees to survive.
async fn inject_tolerated_faults(cluster: &'static SimCluster, kinds: &[SimFault]) {
    note!("== faults within the cluster's tolerance");
    let mut nodes = cluster.nodes();
    let duration = FAILOVER_TIMEOUT + random_seconds(12.0..20.0);
    nodes.shuffle(&mut rand::rng());
    nodes.truncate(cluster.plan.failures);
    availability::require_after_failover(nodes.iter().map(|node| node.host).collect());
    let mut chosen: Vec<_> = nodes.into_iter().map(|node| (pick_random(kinds), node)).collect();
    // A write may settle for two copies, so only one fault destroys data.
    chosen.dedup_by(|leftover, right| leftover.0.destroys_data() && right.0.destroys_data());
    let run_command = async {
        sleep(random_seconds(0.0..FAILOVER_TIMEOUT.as_secs_f64())).await;
        operator::run_random_command(cluster).await;
    };
    let check_status = async {
        sleep(FAILOVER_TIMEOUT).await;
        if !faults::HAS_SILENT_DAMAGE.load(Relaxed) {
            let status =
                status::fetch_and_check(cluster).await.unwrap_or_else(|error| fail!("availability: status: {error}"));
            note!("status: {}", status::summary(&status));
        }
    };
    let end_requirement = async {
        sleep(duration).await;
        availability::allow_failures();
    };
    let faults = join_all(chosen.into_iter().map(|(fault, node)| faults::inject_fault(cluster, fault, node, duration)));
    tokio::join!(faults, run_command, check_status, end_requirement);
}

/// Injects many short faults, on any number of hosts at once. At most one destroys data.
async fn inject_overlapping_faults(cluster: &'static SimCluster) {
    note!("== overlapping faults");
    availability::allow_failures();
    let mut running = JoinSet::new();
    let mut may_destroy = true;
    let gap = pick_random(&[0.5, 2.0, 4.0]);
    for _ in 0..rand::random_range(15..45) {
        let fault = pick_random(&cluster.plan.faults);
        let target = pick_random(&if fault.needs_disk() { cluster.nodes() } else { cluster.members() });
        if matches!(fault, SimFault::Kill | SimFault::PowerCut) && rand::random_ratio(1, 3) {
            // Chance alone would almost never hit the moment between a write and its fsync.
            let deadline = now() + Duration::from_secs(3);
            while now() < deadline && !pieces::has_unsynced_piece(target.host) {
                sleep(Duration::from_millis(2)).await;
            }
        }
        let duration = random_seconds(0.0..pick_random(&[1.0, 6.0, 20.0]));
        if fault.steps_clock() && rand::random_ratio(1, 4) {
            running.spawn(faults::inject_everywhere(cluster, fault, duration));
        } else if !fault.destroys_data() || std::mem::take(&mut may_destroy) {
            running.spawn(faults::inject_fault(cluster, fault, target, duration));
        }
        if rand::random_ratio(1, 8) {
            running.spawn(operator::run_random_command(cluster));
        }
        sleep(random_seconds(0.0..gap)).await;
    }
    running.join_all().await;
}

/// Cuts the power of all hosts, for longer than any grace time, and maybe than the period of the scrub.
async fn simulate_site_outage(cluster: &'static SimCluster) {
    note!("== an outage of the whole site");
    availability::allow_failures();
    let days = Duration::from_secs(86_400) * pick_random(&[2, 40]);
    let cut = |member| faults::inject_fault(cluster, SimFault::PowerCut, member, days + random_seconds(0.0..10.0));
    let _load_guard = tokio::join!(join_all(cluster.members().into_iter().map(cut)), LOAD_LOCK.write());
}

async fn send_expecting_success(cluster: &'static SimCluster, method: &'static str, target: &str) -> ClientResponse {
    let response = cluster.send(cluster.gateways()[1], ClientRequest::new(method, target)).await;
    if !response.is_success() {
        fail!("availability: {method} {target} in a healthy cluster: {response}");
    }
    response
}

async fn delete_everything(cluster: &'static SimCluster) {
    for bucket in BUCKETS {
        let uploads = send_expecting_success(cluster, "GET", &format!("/{bucket}?uploads")).await;
        for (key, id) in uploads.xml_elements("Key").into_iter().zip(uploads.xml_elements("UploadId")) {
            send_expecting_success(cluster, "DELETE", &format!("/{bucket}/{key}?uploadId={id}")).await;
        }
        for key in send_expecting_success(cluster, "GET", &format!("/{bucket}")).await.xml_elements("Key") {
            pieces::release_object(&format!("/{bucket}/{key}"), Duration::ZERO);
            send_expecting_success(cluster, "DELETE", &format!("/{bucket}/{key}")).await;
        }
    }
    let plan = &cluster.plan;
    let grace = if plan.collects_early { plan.grace } else { plan.final_grace };
    note!("== everything is deleted, and the grace time is {grace:?}");
    if grace != plan.grace {
        send_expecting_success(
            cluster,
            "POST",
            &format!("/_cairn/admin/v1/config/gc-grace?force&ms={}", grace.as_millis()),
        )
        .await;
    }
    // A disk that has missed a hint finds the garbage in its next full scan, within seven grace times.
    let wait = if plan.collects_early { Duration::ZERO } else { grace * 10 };
    let deleted_at = now();
    // A group's time stands still until a clock that went back by up to six minutes has caught up.
    let standstill = Duration::from_secs(if plan.has_fault(SimFault::steps_clock) { 360 } else { 0 });
    let limit = wait + standstill + Duration::from_secs(300);
    while let Some(leftover) = pieces::find_any_piece_on(&cluster.disks()) {
        if now() - deleted_at > limit {
            fail!("garbage: after {limit:?}, {leftover}");
        }
        sleep(Duration::from_secs(2)).await;
    }
    note!("all space is free after {:.0?}", now() - deleted_at);
}
