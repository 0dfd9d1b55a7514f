//! Clients that race on a few keys, for the linearizability checker.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use md5::{Digest, Md5};
use parking_lot::Mutex;

use crate::check::history::{KeyAction, KeyActionOutcome, KeyEvent};
use crate::check::{availability, linearizable};
use crate::cluster::{ClientRequest, SimCluster};
use crate::machine::journal::{fail, note};
use crate::machine::scheduler::{HostId, now};

/// The clients move on to the next key after this many requests, which keeps the checker's search small.
const REQUESTS_PER_KEY: u64 = 40;

static REQUEST_COUNTER: AtomicU64 = AtomicU64::new(1);
/// Each key's requests. Those in flight have an unknown outcome.
static HISTORY: Mutex<BTreeMap<u64, Vec<KeyEvent>>> = Mutex::new(BTreeMap::new());

/// Most values are inline. A fifth are a chunk, and another fifth become one when their group reaches its inline limit.
fn body_for_value(value: u64) -> Bytes {
    value.to_le_bytes().repeat([2_500, 10, 500, 10, 10][(value % 5) as usize]).into()
}

pub async fn run_random_operation(cluster: &'static SimCluster, gateway: HostId) {
    let value = REQUEST_COUNTER.fetch_add(1, Relaxed);
    let key = value / REQUESTS_PER_KEY;
    let last_seen = HISTORY.lock().entry(key).or_default().iter().rev().find_map(|event| match event.outcome {
        KeyActionOutcome::Observed(seen @ 1..) => Some(seen),
        _ => None,
    });
    let action = match (rand::random_range(0..20), last_seen) {
        (0, _) => KeyAction::Delete,
        (1, _) => KeyAction::Create(value),
        (2..4, Some(seen)) => KeyAction::Replace(seen, value),
        (2..8, _) => KeyAction::Write(value),
        _ => KeyAction::Read,
    };
    perform_and_record(cluster, gateway, key, action).await;
}

async fn perform_and_record(cluster: &'static SimCluster, gateway: HostId, key: u64, action: KeyAction) {
    let target = format!("/registers/{key:05}");
    let is_listing = action == KeyAction::Read && rand::random_ratio(1, 8);
    let put =
        |value, headers| ClientRequest { body: body_for_value(value), headers, ..ClientRequest::new("PUT", &target) };
    let request = match action {
        KeyAction::Read if is_listing => ClientRequest::new("GET", &format!("/registers?prefix={key:05}")),
        KeyAction::Read => ClientRequest::new("GET", &target),
        KeyAction::Delete => ClientRequest::new("DELETE", &target),
        KeyAction::Write(value) => put(value, Vec::new()),
        KeyAction::Create(value) => put(value, vec![("if-none-match", "*".to_owned())]),
        KeyAction::Replace(old, new) => put(new, vec![("if-match", hex::encode(Md5::digest(body_for_value(old))))]),
    };
    let event = KeyEvent { action, outcome: KeyActionOutcome::Unknown, called_at: now(), returned_at: now() };
    let position = HISTORY.lock()[&key].len();
    HISTORY.lock().entry(key).or_default().push(event);
    let Some(response) = availability::send_checked(cluster, gateway, request).await else { return };
    let outcome = match (action, response.is_success()) {
        (KeyAction::Read, true) if is_listing && response.xml_elements("Key").is_empty() => {
            KeyActionOutcome::Observed(0)
        }
        (KeyAction::Read, true) if is_listing => KeyActionOutcome::Listed,
        (KeyAction::Read, true) => {
            let value = response.body.first_chunk().copied().map(u64::from_le_bytes);
            let intact = value.filter(|value| response.body == body_for_value(*value));
            KeyActionOutcome::Observed(
                intact.unwrap_or_else(|| fail!("linearizability: {target} has bytes that nobody wrote")),
            )
        }
        (KeyAction::Read, false) => KeyActionOutcome::Observed(0),
        (_, true) => KeyActionOutcome::Succeeded,
        (_, false) => KeyActionOutcome::ConditionFailed,
    };
    HISTORY.lock().entry(key).or_default()[position] = KeyEvent { outcome, returned_at: now(), ..event };
}

pub fn check_linearizable() {
    for (key, events) in HISTORY.lock().iter() {
        if let Err(explained) = linearizable::check_key_history(events) {
            events.iter().for_each(|event| note!("{event:.3?}"));
            fail!("linearizability: no order explains more than {explained} requests on /registers/{key:05}");
        }
    }
}

pub async fn read_and_check_all(cluster: &'static SimCluster) {
    let keys: Vec<u64> = HISTORY.lock().keys().copied().collect();
    for key in keys {
        perform_and_record(cluster, cluster.gateways()[1], key, KeyAction::Read).await;
    }
    check_linearizable();
}
