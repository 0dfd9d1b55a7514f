//! A run: rounds of faults under load, each followed by recovery, and finally the deletion of all data.

mod early;
mod faults;
mod full_disks;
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

use self::early::Trigger;
use crate::check::availability::{self, FAILOVER};
use crate::check::{pieces, status};
use crate::cluster::{Call, Cluster, Response};
use crate::machine::disk;
use crate::machine::journal::{self, fail, note};
use crate::machine::scheduler::now;
use crate::plan::{Fault, Plan, pick};

const BUCKETS: [&str; 2] = ["registers", "objects"];
/// The servers' counters of conditions that no fault may cause.
const FORBIDDEN: [&str; 3] =
    ["cairn_raft_broken_total", "cairn_meta_counter_underflows_total", "cairn_scrub_stripe_mismatches_total"];

/// Each client holds a read lock during an operation, so the write lock stops the load.
static LOAD: RwLock<()> = RwLock::const_new(());

fn seconds(range: Range<f64>) -> Duration {
    Duration::from_secs_f64(rand::random_range(range))
}

pub async fn run(plan: Plan, script: Option<scripts::Script>) {
    note!("{plan:?}");
    disk::OBSERVER.get_or_init(|| pieces::observe);
    let cluster = Cluster::start(plan);
    let plan = &cluster.plan;
    operator::recover(cluster).await;
    for bucket in BUCKETS {
        must(cluster, "PUT", &format!("/{bucket}")).await;
    }
    objects::populate(cluster).await;
    for gateway in cluster.gateways() {
        tokio::spawn(repeat(plan.think_time * 4, move || objects::operate(cluster, gateway)));
        if plan.collects_early && script.is_none() {
            tokio::spawn(repeat(plan.think_time * 4, move || transfers::operate(cluster, gateway)));
        }
        for _ in 0..2 {
            tokio::spawn(repeat(plan.think_time, move || registers::operate(cluster, gateway)));
        }
    }
    for round in script.map_or_else(|| Round::draw_all(plan), |script| vec![Round::Script(script)]) {
        round.run(cluster).boxed().await;
        availability::require(Vec::new());
        let recovered = early::during(cluster, Trigger::Requests, operator::recover(cluster));
        tokio::join!(recovered, sleep(pick(&[Duration::ZERO, Duration::ZERO, FAILOVER * 3 / 2])));
        registers::check();
    }
    let _stopped = early::during(cluster, Trigger::Requests, LOAD.write()).await;
    if plan.collects_early && script.is_none() && journal::counter(early::SWEEPS).load(Relaxed) == 0 {
        fail!("garbage: no piece was swept early under load");
    }
    availability::require_now();
    registers::read_all(cluster).await;
    objects::read_all(cluster).await;
    early::during(cluster, Trigger::Requests, delete_everything(cluster)).await;
    if let Some(name) = FORBIDDEN.iter().find(|name| journal::counter(name).load(Relaxed) > 0) {
        fail!("the counter {name} is not zero");
    }
}

/// A part of a run that begins with a healthy cluster.
enum Round {
    Script(scripts::Script),
    WithinTolerance(Vec<Fault>),
    BeyondTolerance,
    Outage,
    WithoutFaults,
    PausedGateway,
    LostMajority,
    FullDisks,
}

impl Round {
    fn draw_all(plan: &Plan) -> Vec<Self> {
        let tolerated: Vec<_> = plan.faults.iter().copied().filter(|fault| fault.is_tolerated()).collect();
        let of_faults = |round| match round as u64 % 3 == plan.seed % 3 && !tolerated.is_empty() {
            true => Self::WithinTolerance(tolerated.clone()),
            false => Self::BeyondTolerance,
        };
        let mut rounds: Vec<_> = (0..plan.rounds).map(of_faults).collect();
        if plan.collects_early {
            rounds.extend([Self::WithoutFaults, Self::PausedGateway]);
            rounds.push(if plan.loses_majority { Self::LostMajority } else { Self::PausedGateway });
            rounds.shuffle(&mut rand::rng());
        }
        if plan.fills_disks {
            rounds.insert(rand::random_range(0..=rounds.len()), Self::FullDisks);
        }
        rounds.extend(plan.has_outage.then_some(Self::Outage));
        rounds
    }

    async fn run(self, cluster: &'static Cluster) {
        let work = match &self {
            Self::WithinTolerance(kinds) => within_tolerance(cluster, kinds).boxed(),
            Self::BeyondTolerance => beyond_tolerance(cluster).boxed(),
            Self::WithoutFaults => early::without_faults(cluster).boxed(),
            Self::PausedGateway => early::pause_gateway(cluster).boxed(),
            Self::Script(script) => return scripts::run(cluster, *script).await,
            Self::FullDisks => return full_disks::run(cluster).await,
            Self::Outage => return outage(cluster).await,
            Self::LostMajority => {
                return lost_majority::run(cluster, seconds(30.0..100.0), seconds(0.0..pick(&[8.0, 100.0]))).await;
            }
        };
        early::during(cluster, Trigger::random(), work).await;
    }
}

/// Runs a client.
async fn repeat<F: Future<Output = ()>>(think_time: Duration, operation: impl Fn() -> F) {
    loop {
        // Bursts make requests overlap, and hit the read cache.
        sleep(think_time.mul_f64(rand::random_range(0.0..pick(&[0.05, 4.0])))).await;
        let _running = LOAD.read().await;
        operation().await;
    }
}

/// Gives as many nodes a lasting fault as the cluster promises to survive.
async fn within_tolerance(cluster: &'static Cluster, kinds: &[Fault]) {
    note!("== faults within the cluster's tolerance");
    let (mut nodes, duration) = (cluster.nodes(), FAILOVER + seconds(12.0..20.0));
    nodes.shuffle(&mut rand::rng());
    nodes.truncate(cluster.plan.failures);
    availability::require(nodes.iter().map(|node| node.host).collect());
    let mut chosen: Vec<_> = nodes.into_iter().map(|node| (pick(kinds), node)).collect();
    // A write may settle for two copies, so only one fault destroys data.
    chosen.dedup_by(|left, right| left.0.destroys_data() && right.0.destroys_data());
    let commanded = async {
        sleep(seconds(0.0..FAILOVER.as_secs_f64())).await;
        operator::command(cluster).await;
    };
    let checked = async {
        sleep(FAILOVER).await;
        if !faults::HAS_SILENT_DAMAGE.load(Relaxed) {
            let status = status::checked(cluster).await.unwrap_or_else(|error| fail!("availability: status: {error}"));
            note!("status: {}", status::summary(&status));
        }
    };
    let ended = async {
        sleep(duration).await;
        availability::waive();
    };
    let faults = join_all(chosen.into_iter().map(|(fault, node)| faults::inject(cluster, fault, node, duration)));
    tokio::join!(faults, commanded, checked, ended);
}

/// Injects many short faults, on any number of hosts at once. At most one destroys data.
async fn beyond_tolerance(cluster: &'static Cluster) {
    note!("== overlapping faults");
    availability::waive();
    let (mut running, mut may_destroy, gap) = (JoinSet::new(), true, pick(&[0.5, 2.0, 4.0]));
    for _ in 0..rand::random_range(15..45) {
        let fault = pick(&cluster.plan.faults);
        let target = pick(&if fault.needs_disk() { cluster.nodes() } else { cluster.members() });
        if matches!(fault, Fault::Kill | Fault::PowerCut) && rand::random_ratio(1, 3) {
            // Chance alone would almost never hit the moment between a write and its fsync.
            let deadline = now() + Duration::from_secs(3);
            while now() < deadline && !pieces::is_writing(target.host) {
                sleep(Duration::from_millis(2)).await;
            }
        }
        if !fault.destroys_data() || std::mem::take(&mut may_destroy) {
            running.spawn(faults::inject(cluster, fault, target, seconds(0.0..pick(&[1.0, 6.0, 20.0]))));
        }
        if rand::random_ratio(1, 8) {
            running.spawn(operator::command(cluster));
        }
        sleep(seconds(0.0..gap)).await;
    }
    running.join_all().await;
}

/// Cuts the power of all hosts, for longer than any grace time, and maybe than the period of the scrub.
async fn outage(cluster: &'static Cluster) {
    note!("== an outage of the whole site");
    availability::waive();
    let days = Duration::from_secs(86_400) * pick(&[2, 40]);
    let cut = |member| faults::inject(cluster, Fault::PowerCut, member, days + seconds(0.0..10.0));
    let _stopped = tokio::join!(join_all(cluster.members().into_iter().map(cut)), LOAD.write());
}

async fn must(cluster: &'static Cluster, method: &'static str, target: &str) -> Response {
    let response = cluster.send(cluster.gateways()[1], Call::new(method, target)).await;
    if !response.is_success() {
        fail!("availability: {method} {target} in a healthy cluster: {response}");
    }
    response
}

async fn delete_everything(cluster: &'static Cluster) {
    for bucket in BUCKETS {
        let uploads = must(cluster, "GET", &format!("/{bucket}?uploads")).await;
        for (key, id) in uploads.elements("Key").into_iter().zip(uploads.elements("UploadId")) {
            must(cluster, "DELETE", &format!("/{bucket}/{key}?uploadId={id}")).await;
        }
        for key in must(cluster, "GET", &format!("/{bucket}")).await.elements("Key") {
            pieces::release(&format!("/{bucket}/{key}"), Duration::ZERO);
            must(cluster, "DELETE", &format!("/{bucket}/{key}")).await;
        }
    }
    let plan = &cluster.plan;
    let grace = if plan.collects_early { plan.grace } else { plan.final_grace };
    note!("== everything is deleted, and the grace time is {grace:?}");
    if grace != plan.grace {
        must(cluster, "POST", &format!("/_cairn/admin/v1/config/gc-grace?force&ms={}", grace.as_millis())).await;
    }
    // A disk that has missed a hint finds the garbage in its next full scan, within seven grace times.
    let wait = if plan.collects_early { Duration::ZERO } else { grace * 10 };
    let (deleted, limit) = (now(), wait + Duration::from_secs(300));
    while let Some(left) = pieces::any_on(&cluster.disks()) {
        if now() - deleted > limit {
            fail!("garbage: after {limit:?}, {left}");
        }
        sleep(Duration::from_secs(2)).await;
    }
    note!("all space is free after {:.0?}", now() - deleted);
}
