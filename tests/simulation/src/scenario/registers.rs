//! Clients that race on a few keys, for the linearizability checker.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use md5::{Digest, Md5};
use parking_lot::Mutex;

use crate::check::history::{Action, Event, Outcome};
use crate::check::{availability, linearizable};
use crate::cluster::{Call, Cluster};
use crate::machine::journal::{fail, note};
use crate::machine::scheduler::{HostId, now};

/// The clients move on to the next key after this many requests, which keeps the checker's search small.
const REQUESTS_PER_KEY: u64 = 40;

static REQUESTS: AtomicU64 = AtomicU64::new(1);
/// Each key's requests. Those in flight have an unknown outcome.
static HISTORY: Mutex<BTreeMap<u64, Vec<Event>>> = Mutex::new(BTreeMap::new());

/// Most values are inline, and the others are a chunk.
fn body(value: u64) -> Bytes {
    value.to_le_bytes().repeat(if value.is_multiple_of(5) { 2_500 } else { 10 }).into()
}

pub async fn operate(cluster: &'static Cluster, gateway: HostId) {
    let value = REQUESTS.fetch_add(1, Relaxed);
    let key = value / REQUESTS_PER_KEY;
    let last_seen = HISTORY.lock().entry(key).or_default().iter().rev().find_map(|event| match event.outcome {
        Outcome::Saw(seen @ 1..) => Some(seen),
        _ => None,
    });
    let action = match (rand::random_range(0..20), last_seen) {
        (0, _) => Action::Delete,
        (1, _) => Action::Create(value),
        (2..4, Some(seen)) => Action::Replace(seen, value),
        (2..8, _) => Action::Write(value),
        _ => Action::Read,
    };
    request(cluster, gateway, key, action).await;
}

async fn request(cluster: &'static Cluster, gateway: HostId, key: u64, action: Action) {
    let target = format!("/registers/{key:05}");
    let is_listing = action == Action::Read && rand::random_ratio(1, 8);
    let put = |value, headers| Call { body: body(value), headers, ..Call::new("PUT", &target) };
    let call = match action {
        Action::Read if is_listing => Call::new("GET", &format!("/registers?prefix={key:05}")),
        Action::Read => Call::new("GET", &target),
        Action::Delete => Call::new("DELETE", &target),
        Action::Write(value) => put(value, Vec::new()),
        Action::Create(value) => put(value, vec![("if-none-match", "*".to_owned())]),
        Action::Replace(old, new) => put(new, vec![("if-match", hex::encode(Md5::digest(body(old))))]),
    };
    let event = Event { action, outcome: Outcome::Unknown, called: now(), returned: now() };
    let position = HISTORY.lock()[&key].len();
    HISTORY.lock().entry(key).or_default().push(event);
    let Some(response) = availability::send(cluster, gateway, call).await else { return };
    let outcome = match (action, response.is_success()) {
        (Action::Read, true) if is_listing && response.elements("Key").is_empty() => Outcome::Saw(0),
        (Action::Read, true) if is_listing => Outcome::SawSome,
        (Action::Read, true) => {
            let value = response.body.first_chunk().copied().map(u64::from_le_bytes);
            let intact = value.filter(|value| response.body == body(*value));
            Outcome::Saw(intact.unwrap_or_else(|| fail!("linearizability: {target} has bytes that nobody wrote")))
        }
        (Action::Read, false) => Outcome::Saw(0),
        (_, true) => Outcome::Done,
        (_, false) => Outcome::Refused,
    };
    HISTORY.lock().entry(key).or_default()[position] = Event { outcome, returned: now(), ..event };
}

pub fn check() {
    for (key, events) in HISTORY.lock().iter() {
        if let Err(explained) = linearizable::check(events) {
            events.iter().for_each(|event| note!("{event:.3?}"));
            fail!("linearizability: no order explains more than {explained} requests on /registers/{key:05}");
        }
    }
}

pub async fn read_all(cluster: &'static Cluster) {
    let keys: Vec<u64> = HISTORY.lock().keys().copied().collect();
    for key in keys {
        request(cluster, cluster.gateways()[1], key, Action::Read).await;
    }
    check();
}
