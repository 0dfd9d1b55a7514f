//! Decides when a request may fail.

use std::time::Duration;

use parking_lot::Mutex;

use crate::cluster::{ClientRequest, ClientResponse, SimCluster};
use crate::machine::journal::{self, fail};
use crate::machine::scheduler::{HostId, now};

/// For how long requests may fail after a fault has begun or ended.
pub const FAILOVER_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a request that must succeed may take, beyond the client's own delays.
const MAX_LATENCY: Duration = Duration::from_secs(10);

/// The time from which requests must succeed, and the faulty hosts, whose own gateways are exempt.
static REQUIREMENT: Mutex<(Duration, Vec<HostId>)> = Mutex::new((Duration::MAX, Vec::new()));

/// Lets requests fail until the next call of [`require_after_failover`].
pub fn allow_failures() {
    REQUIREMENT.lock().0 = Duration::MAX;
}

/// Requires success of the requests that begin after [`FAILOVER_TIMEOUT`].
pub fn require_after_failover(faulty_hosts: Vec<HostId>) {
    *REQUIREMENT.lock() = (now() + FAILOVER_TIMEOUT, faulty_hosts);
}

/// Requires success of all further requests.
pub fn require_now() {
    *REQUIREMENT.lock() = (now(), Vec::new());
}

/// Sends a request. Returns `None` if it failed, and may have taken effect.
pub async fn send_checked(
    cluster: &'static SimCluster,
    gateway: HostId,
    request: ClientRequest,
) -> Option<ClientResponse> {
    let called_at = now();
    let method = request.method;
    let target = request.target.clone();
    let limit = MAX_LATENCY + request.stall + request.transfer_time;
    let is_conditional = !request.headers.is_empty();
    let is_required = || {
        let (since, faulty_hosts) = &*REQUIREMENT.lock();
        called_at >= *since && !faulty_hosts.contains(&gateway)
    };
    let mut pending = Box::pin(cluster.send(gateway, request));
    let response = match tokio::time::timeout(limit, &mut pending).await {
        Ok(response) => response,
        Err(_) if is_required() => fail!("availability: {method} {target} via host {gateway} has taken {limit:?}"),
        Err(_) => pending.await,
    };
    journal::increment_counter("requests");
    let is_absent = response.status == 404 && response.xml_elements("Code") == ["NoSuchKey"];
    if response.is_success()
        || (is_absent && method == "GET")
        || (is_conditional && (is_absent || response.status == 412))
    {
        if is_required() && !REQUIREMENT.lock().1.is_empty() {
            journal::increment_counter("requests that had to succeed during a fault");
        }
        return Some(response);
    }
    // A client does not retry a 4xx error, so no fault may cause one.
    if is_required() || (400..500).contains(&response.status) {
        fail!("availability: {method} {target} via host {gateway}, from {called_at:.3?} to {:.3?}: {response}", now());
    }
    None
}
