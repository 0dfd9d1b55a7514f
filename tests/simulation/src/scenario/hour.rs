//! A fault that lasts an hour, in which queues fill, timeouts pass and caches forget. Service must return by itself.

use std::time::Duration;

use futures::FutureExt;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::{faults, objects, operator, random_seconds, scripts};
use crate::check::availability::{self, FAILOVER_TIMEOUT};
use crate::cluster::{ClientRequest, SimCluster};
use crate::machine::journal::{self, fail, note};
use crate::machine::scheduler::{self, now};
use crate::plan::{HOUR, HourLongFault, pick_random};

/// For how long the clients keep their usual rate at each end of the hour.
const FULL_LOAD_TIME: Duration = Duration::from_secs(30);

static THIN_LOAD_UNTIL: Mutex<Duration> = Mutex::new(Duration::ZERO);

/// Delays a client's next request by minutes during most of the hour, which saves real time.
pub async fn pause_if_load_is_thin() {
    let remaining = THIN_LOAD_UNTIL.lock().saturating_sub(now());
    if !remaining.is_zero() {
        sleep(remaining.min(random_seconds(0.0..240.0))).await;
    }
}

pub async fn run(cluster: &'static SimCluster, fault: HourLongFault) {
    note!("== {}", fault.counter_name());
    let HourLongFault { kind, is_everywhere } = fault;
    let group = rand::random_range(0..=cluster.plan.groups as usize);
    // The leader, or another voter.
    let node = scripts::nodes_by_role(cluster, group).await.remove(pick_random(&[0, 0, 1]));
    let is_target = |host| is_everywhere || host == node.host;
    let survivors: Vec<_> = (cluster.members().iter().map(|member| member.host))
        .filter(|host| !(kind.ends_process() && is_target(*host)))
        .map(scheduler::process_on)
        .collect();
    match !is_everywhere && kind.is_tolerated() {
        true => availability::require_after_failover(vec![node.host]),
        false => availability::allow_failures(),
    }
    let injection = match is_everywhere {
        true => faults::inject_everywhere(cluster, kind, HOUR).boxed(),
        false => faults::inject_fault(cluster, kind, node, HOUR).boxed(),
    };
    let thin_out_load = async {
        let end = now() + HOUR;
        sleep(FULL_LOAD_TIME).await;
        *THIN_LOAD_UNTIL.lock() = end - FULL_LOAD_TIME;
    };
    tokio::join!(injection, thin_out_load);

    note!("the hour is over");
    availability::require_after_failover(Vec::new());
    sleep(FAILOVER_TIMEOUT).await;
    for gateway in cluster.gateways() {
        let key = objects::new_key();
        let body = objects::unique_content(cluster, 1);
        objects::put_private(cluster, gateway, &key, &body).await.expect("a failure ends the run");
        let response = availability::send_checked(cluster, gateway, ClientRequest::new("GET", &key)).await;
        assert!(response.is_some_and(|response| response.body == body), "{key} is missing or has wrong bytes");
        objects::register_object(cluster, &key, &body);
    }
    operator::restore_health(cluster).await;
    if let Some(process) = survivors.into_iter().find(|process| !process.is_alive()) {
        fail!("recovery: host {} was restarted after {}", process.host, fault.counter_name());
    }
    journal::increment_counter(&fault.counter_name());
}
