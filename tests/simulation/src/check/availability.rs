//! Decides when a request may fail.

use std::time::Duration;

use parking_lot::Mutex;

use crate::cluster::{Call, Cluster, Response};
use crate::machine::journal::{self, fail};
use crate::machine::scheduler::{HostId, now};

/// For how long requests may fail after a fault has begun or ended.
pub const FAILOVER: Duration = Duration::from_secs(20);
/// How long a request that must succeed may take, beyond the client's own delays.
const MAX_LATENCY: Duration = Duration::from_secs(10);

/// The time from which requests must succeed, and the faulty hosts, whose own gateways are exempt.
static REQUIRED: Mutex<(Duration, Vec<HostId>)> = Mutex::new((Duration::MAX, Vec::new()));

/// Lets requests fail until the next call of [`require`].
pub fn waive() {
    REQUIRED.lock().0 = Duration::MAX;
}

/// Requires success of the requests that begin after [`FAILOVER`].
pub fn require(faulty: Vec<HostId>) {
    *REQUIRED.lock() = (now() + FAILOVER, faulty);
}

/// Requires success of all further requests.
pub fn require_now() {
    *REQUIRED.lock() = (now(), Vec::new());
}

/// Sends a request. Returns `None` if it failed, and may have taken effect.
pub async fn send(cluster: &'static Cluster, gateway: HostId, call: Call) -> Option<Response> {
    let (called, method, target) = (now(), call.method, call.target.clone());
    let (limit, is_conditional) = (MAX_LATENCY + call.stall + call.transfer_time, !call.headers.is_empty());
    let is_required = || {
        let (since, faulty) = &*REQUIRED.lock();
        called >= *since && !faulty.contains(&gateway)
    };
    let mut pending = Box::pin(cluster.send(gateway, call));
    let response = match tokio::time::timeout(limit, &mut pending).await {
        Ok(response) => response,
        Err(_) if is_required() => fail!("availability: {method} {target} via host {gateway} has taken {limit:?}"),
        Err(_) => pending.await,
    };
    journal::count("requests");
    let is_absent = response.status == 404 && response.elements("Code") == ["NoSuchKey"];
    if response.is_success()
        || (is_absent && method == "GET")
        || (is_conditional && (is_absent || response.status == 412))
    {
        if is_required() && !REQUIRED.lock().1.is_empty() {
            journal::count("requests that had to succeed during a fault");
        }
        return Some(response);
    }
    // A client does not retry a 4xx error, so no fault may cause one.
    if is_required() || (400..500).contains(&response.status) {
        fail!("availability: {method} {target} via host {gateway}, from {called:.3?} to {:.3?}: {response}", now());
    }
    None
}
