//! Background tasks that keep a node in contact: heartbeats every second, saving the cluster state for the next
//! start, and refreshing the cluster map.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use cairn_storage_api::client::Disks;
use cairn_storage_base::timer;
use cairn_storage_base::types::{ClusterId, NodeEntry, NodeId, Relation};
use cairn_storage_net::cluster::peers::SavedState;
use cairn_storage_net::cluster::relay::Target;
use cairn_storage_net::remote::{CallError, refuses_connections, resolve};
use cairn_storage_net::wire::Stale;
use cairn_storage_net::wire::beat::Beat;
use cairn_storage_net::wire::context::OLDER;
use cairn_storage_net::wire::map_delta::differ_only_in_rows;
use futures::future::join_all;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::inner::{Inner, View};
use super::{control, form};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum gap between heartbeat rounds, even if one is requested immediately.
const MIN_HEARTBEAT_GAP: Duration = Duration::from_millis(50);
/// The time between lookups of the `--join` host names.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(10);
/// How often the cluster map is fetched from the root group.
const MAP_REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// Delay before saving a changed cluster map, since changes come in bursts.
const SAVE_DELAY: Duration = Duration::from_millis(200);
/// How long the disks may take to save the cluster map.
const SAVE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the cluster state is saved if only the disks' fsynced sequence numbers have changed.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);
/// How often the cluster state is saved while only the rows of the placement tables change.
const SAVE_ROWS_INTERVAL: Duration = Duration::from_secs(5);
/// How long a large cluster's node reports a failed heartbeat to an address that it has not called again.
const FAILURE_LIFETIME: Duration = Duration::from_secs(30);
/// Rejected heartbeats are logged once in this many rounds.
const LOG_REJECTION_ROUNDS: u32 = 60;

/// Timeout of the initial heartbeat round, which precedes any local Raft vote so that stale disks are found first.
const FIRST_ROUND_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for connecting to a node's previous address. Well within the timeout of the heartbeat that waits for it.
const PROBE_TIMEOUT: Duration = Duration::from_millis(250);

/// Lets a node that restarted on another port rejoin immediately. Its heartbeats are rejected while its previous
/// process counts as up, because one of the two processes may be a clone. If the previous address refuses connections,
/// that process cannot respond to heartbeats. Any other result leaves the decision to the liveness timeout.
pub async fn check_previous_address(inner: &Inner, cluster: ClusterId, node: &NodeEntry, session: u64) {
    if cluster != inner.cluster {
        return;
    }
    let Some((address, session)) = inner.peers.lock().other_process(node, session) else { return };
    if tokio::time::timeout(PROBE_TIMEOUT, refuses_connections(&address)).await == Ok(true) {
        inner.peers.lock().note_exit(node.id, session);
        inner.heartbeat_due.notify_one();
    }
}

/// Sends one whole heartbeat to all known nodes, or in a large cluster to the planned ones. Their responses may reveal
/// that local disks are stale copies. A node that does not respond now still rejects a stale disk's messages, if it
/// remembers a newer incarnation of that disk.
pub async fn send_initial_heartbeats(inner: &Inner) {
    let joins = tokio::time::timeout(FIRST_ROUND_TIMEOUT, resolve(&inner.options.join)).await.unwrap_or_default();
    let round = async {
        let addresses = match begin_round(inner, &joins) {
            Some(targets) => targets.into_iter().map(|target| target.address).collect(),
            None => all_addresses(inner, &joins),
        };
        send_hellos(inner, &addresses, false).await;
    };
    let _ = tokio::time::timeout(FIRST_ROUND_TIMEOUT, round).await;
}

/// Returns the targets of a round of heartbeats in a large cluster, or `None` in a full mesh.
fn begin_round(inner: &Inner, joins: &[String]) -> Option<Vec<Target>> {
    let (map, level, own) = (inner.map(), inner.level(), inner.local_disks());
    let mut peers = inner.peers.lock();
    peers.see_own(own.iter().filter(|disk| disk.is_up()).map(|disk| disk.id()));
    let mut targets = peers.begin_round(&map, level, joins, &mut rand::rng())?;
    targets.retain(|target| target.address != inner.entry.address);
    Some(targets)
}

fn all_addresses(inner: &Inner, joins: &[String]) -> HashSet<String> {
    let map = inner.map();
    inner.peers.lock().to_greet(&map, joins, &inner.entry.address)
}

/// Sends a whole heartbeat to each address, and waits for the responses.
async fn send_hellos(inner: &Inner, addresses: &HashSet<String>, log_rejections: bool) {
    let hello = inner.own_hello();
    let heartbeats = addresses.iter().map(async |address| {
        let answer = inner.remote.hello(address, &hello).await;
        let heard = match &answer {
            Ok(answer) => {
                check_previous_address(inner, answer.cluster, &answer.node, answer.session).await;
                inner.hear(answer, true).map_err(|(_, why)| why)
            }
            Err(error) => check_failure(inner, error),
        };
        log_rejection(address, &heard, log_rejections);
        answer.err().map(|error| (address.clone(), error))
    });
    inner.reports.set_unreachable(join_all(heartbeats).await.into_iter().flatten());
}

/// Returns the reason if a heartbeat failed because it was rejected.
fn check_failure(inner: &Inner, error: &CallError) -> Result<(), String> {
    if matches!(error, CallError::Typed { code, .. } if code == OLDER) {
        inner.refresh.notify_one();
    }
    match error {
        CallError::NotSent(_) | CallError::Unreachable(_) => Ok(()),
        error => Err(error.to_string()),
    }
}

fn log_rejection(address: &str, heard: &Result<(), String>, is_due: bool) {
    if let Err(why) = heard
        && is_due
    {
        tracing::warn!(%address, %why, "heartbeat exchange with another node was rejected");
    }
}

/// The heartbeats of a large cluster's node. A round does not wait for responses: the relays take this node's requests
/// as its signs of life, so an unresponsive target must not delay the next ones.
#[derive(Default)]
struct Beats {
    calls: JoinSet<(String, Option<CallError>)>,
    /// The addresses with a call in progress.
    pending: HashSet<String>,
    failures: HashMap<String, (Instant, CallError)>,
}

impl Beats {
    fn send(&mut self, inner: &Arc<Inner>, targets: Vec<Target>, log_rejections: bool) {
        while let Some(finished) = self.calls.try_join_next() {
            let Ok((address, failure)) = finished else {
                self.pending.clear();
                continue;
            };
            self.pending.remove(&address);
            match failure {
                Some(error) => self.failures.insert(address, (Instant::now(), error)),
                None => self.failures.remove(&address),
            };
        }
        self.failures.retain(|_, (at, _)| at.elapsed() < FAILURE_LIFETIME);
        inner
            .reports
            .set_unreachable(self.failures.iter().map(|(address, (_, error))| (address.clone(), error.clone())));
        let own = inner.own_state();
        for target in targets.into_iter().filter(|target| self.pending.insert(target.address.clone())) {
            let beat = inner.peers.lock().request(&own, &target);
            self.calls.spawn(send_beat(inner.clone(), target, beat, log_rejections));
        }
    }
}

/// Exchanges heartbeats with one node of a large cluster. Returns the address, and the error if the call failed.
async fn send_beat(inner: Arc<Inner>, target: Target, beat: Beat, log_rejections: bool) -> (String, Option<CallError>) {
    let answer = inner.remote.beat(&target.address, &beat).await;
    let heard = match &answer {
        Ok(answer) => {
            check_previous_address(&inner, answer.cluster, &answer.node, answer.version.session).await;
            inner.hear_beat(answer, true).map_err(|(_, why)| why)
        }
        Err(error) => check_failure(&inner, error),
    };
    log_rejection(&target.address, &heard, log_rejections);
    let responder: Option<NodeId> = answer.as_ref().ok().filter(|_| heard.is_ok()).map(|answer| answer.node.id);
    if let Some(node) = target.node.filter(|node| responder != Some(*node)) {
        inner.peers.lock().note_failure(node, &target.address);
    }
    (target.address, answer.err())
}

/// Publishes the addresses of `--join`. Runs until cancelled, and apart from the heartbeats: a name server that does not
/// respond would delay them until every peer counted as down.
pub async fn resolve_seeds((inner, seeds): (Arc<Inner>, watch::Sender<Vec<String>>)) {
    loop {
        let addresses = resolve(&inner.options.join).await;
        if seeds.send_replace(addresses.clone()) != addresses {
            inner.heartbeat_due.notify_one();
        }
        tokio::time::sleep(timer::until_next(RESOLVE_INTERVAL)).await;
    }
}

/// Sends heartbeats, and waits for nothing but their responses. Runs until cancelled.
pub async fn run((inner, seeds): (Arc<Inner>, watch::Receiver<Vec<String>>)) {
    let mut round = 0u32;
    let mut beats = Beats::default();
    loop {
        let joins = seeds.borrow().clone();
        let log_rejections = round.is_multiple_of(LOG_REJECTION_ROUNDS);
        match begin_round(&inner, &joins) {
            Some(targets) => {
                beats.send(&inner, targets, log_rejections);
                inner.prefer_leaders(inner.map().groups.iter().map(|group| group.id));
            }
            None => send_hellos(&inner, &all_addresses(&inner, &joins), log_rejections).await,
        }
        inner.publish_up();
        round = round.wrapping_add(1);
        let earliest = tokio::time::Instant::now() + MIN_HEARTBEAT_GAP;
        let _ = tokio::time::timeout(timer::until_next(HEARTBEAT_INTERVAL), inner.heartbeat_due.notified()).await;
        tokio::time::sleep_until(earliest).await;
    }
}

/// Keeps this node's cluster map up to date. Runs until cancelled.
pub async fn follow_map(view: Arc<View>) {
    let mut generation = view.inner.map().generation.stamp();
    loop {
        let is_requested = tokio::time::timeout(MAP_REFRESH_INTERVAL, view.inner.refresh.notified()).await.is_ok();
        if let Some(address) = view.inner.remote.take_newer() {
            adopt_recovered_map(&view.inner, &address).await;
        }
        // After `cairn recover`, the cluster map may describe this node incorrectly, so update its entry.
        let now = view.inner.map().generation.stamp();
        if now != generation && form::settle_once(&view, None, &mut None).await.is_ok() {
            generation = now;
        }
        if view.inner.exchanges_changes() {
            // The relays poll the root group, and their heartbeats announce what they find.
            let is_due = is_requested || !view.inner.peers.lock().depends_on_relays();
            if !view.inner.fetch_announced_map().await && is_due && !view.inner.fetch_committed_map().await {
                tokio::time::sleep(MIN_HEARTBEAT_GAP).await;
            }
        } else if let Err(error) = form::refresh_map(&view).await {
            tracing::debug!(%error, "failed to fetch the cluster map from the root group");
            // A new node that restarted before it saved a map knows neither the root group's voters nor the level.
            view.inner.fetch_announced_map().await;
            tokio::time::sleep(MIN_HEARTBEAT_GAP).await;
        }
    }
}

/// Adopts the cluster map of the node at `address`, which knows of a `cairn recover` that this node has missed.
async fn adopt_recovered_map(inner: &Inner, address: &str) {
    if inner.recovering.load(Ordering::Acquire) {
        return;
    }
    match inner.remote.view(address).await {
        Ok(view) if view.map.cluster == inner.cluster => {
            if inner.map().generation.of(&view.map.generation) == Relation::Foreign {
                tracing::error!(%address, "{}", Stale::Foreign);
            }
            // Stop the excluded replicas first; otherwise their messages would pass as the recovered cluster's.
            control::stop_unlisted_replicas(inner, &view.map).await;
            inner.set_map((*view.map).clone());
        }
        Ok(_) => {}
        Err(error) => tracing::debug!(%address, %error, "failed to fetch the recovered cluster map"),
    }
}

/// Saves the cluster map and the disk locations in all data directories. Runs until cancelled.
pub async fn keep(inner: Arc<Inner>) {
    let mut kept: Option<SavedState> = None;
    let mut written_at = Instant::now();
    loop {
        let map = inner.map();
        let now = SavedState { map: (*map).clone(), places: inner.peers.lock().places() };
        let is_kept = |kept: &SavedState| {
            let only_rows =
                map.layout.uses_ranges() && kept.has_places_like(&now) && differ_only_in_rows(&kept.map, &map);
            let age = written_at.elapsed();
            (only_rows && age < SAVE_ROWS_INTERVAL) || (kept.is_like(&now) && age < SAVE_INTERVAL)
        };
        if now.map.epoch.0 > 0 && !kept.as_ref().is_some_and(is_kept) {
            let (disks, shared) = (inner.local_disks(), Arc::new(now.clone()));
            let saves = disks.iter().filter(|disk| disk.is_up()).map(|disk| {
                let (path, written) = (disk.path().to_owned(), shared.clone());
                disk.state_writes.run(move || {
                    if let Err(error) = written.save(&path) {
                        tracing::warn!(path = %path.display(), %error, "failed to save the cluster map");
                    }
                })
            });
            // Do not wait for a hung disk; its supervisor handles it.
            let _ = tokio::time::timeout(SAVE_TIMEOUT, join_all(saves)).await;
            kept = Some(now);
            written_at = Instant::now();
        }
        let mut epoch = inner.epoch.subscribe();
        if tokio::time::timeout(timer::until_next(HEARTBEAT_INTERVAL), epoch.changed()).await.is_ok() {
            tokio::time::sleep(SAVE_DELAY).await;
        }
    }
}
