//! Background tasks that keep a node in contact: heartbeats every second, saving the cluster state for the next
//! start, and refreshing the cluster map.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use cairn_storage_api::client::ClusterDisks;
use cairn_storage_base::timer;
use cairn_storage_base::types::{ClusterId, GenerationRelation, NodeEntry, NodeId};
use cairn_storage_net::cluster::peers::SavedClusterState;
use cairn_storage_net::cluster::relay::HeartbeatTarget;
use cairn_storage_net::remote::{RpcError, probe_connection_refused, resolve_addresses};
use cairn_storage_net::wire::StaleContextError;
use cairn_storage_net::wire::beat::DeltaHeartbeat;
use cairn_storage_net::wire::context::OLDER_GENERATION_CODE;
use cairn_storage_net::wire::map_delta::differ_only_in_rows;
use futures::future::join_all;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::state::{NodeContext, NodeState};
use super::{control, form};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum gap between heartbeat rounds, even if one is requested immediately.
const MIN_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(50);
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
pub async fn record_exit_if_old_address_refuses(state: &NodeState, cluster: ClusterId, node: &NodeEntry, session: u64) {
    if cluster != state.cluster {
        return;
    }
    let Some((address, session)) = state.peers.lock().other_live_process_of_node(node, session) else { return };
    if tokio::time::timeout(PROBE_TIMEOUT, probe_connection_refused(&address)).await == Ok(true) {
        state.peers.lock().record_process_exit(node.id, session);
        state.heartbeat_due.notify_one();
    }
}

/// Sends one whole heartbeat to all known nodes, or in a large cluster to the planned ones. Their responses may reveal
/// that local disks are stale copies. A node that does not respond now still rejects a stale disk's messages, if it
/// remembers a newer incarnation of that disk.
pub async fn send_initial_heartbeats(state: &NodeState) {
    let join_addresses =
        tokio::time::timeout(FIRST_ROUND_TIMEOUT, resolve_addresses(&state.options.join)).await.unwrap_or_default();
    let round = async {
        let addresses = match begin_round_unless_full_mesh(state, &join_addresses) {
            Some(targets) => targets.into_iter().map(|target| target.address).collect(),
            None => full_mesh_targets(state, &join_addresses),
        };
        send_full_heartbeats(state, &addresses, false).await;
    };
    let _ = tokio::time::timeout(FIRST_ROUND_TIMEOUT, round).await;
}

/// Returns the targets of a round of heartbeats in a large cluster, or `None` in a full mesh.
fn begin_round_unless_full_mesh(state: &NodeState, join_addresses: &[String]) -> Option<Vec<HeartbeatTarget>> {
    let map = state.map();
    let level = state.level();
    let local_disks = state.open_local_disks();
    let mut peers = state.peers.lock();
    peers.mark_local_disks_up(local_disks.iter().filter(|disk| disk.is_up()).map(|disk| disk.id()));
    let mut targets = peers.update_relay_role_and_pick_targets(&map, level, join_addresses, &mut rand::rng())?;
    targets.retain(|target| target.address != state.node_entry.address);
    Some(targets)
}

fn full_mesh_targets(state: &NodeState, join_addresses: &[String]) -> HashSet<String> {
    let map = state.map();
    state.peers.lock().heartbeat_targets(&map, join_addresses, &state.node_entry.address)
}

/// Sends a whole heartbeat to each address, and waits for the responses.
async fn send_full_heartbeats(state: &NodeState, addresses: &HashSet<String>, log_rejections: bool) {
    let heartbeat = state.build_full_heartbeat();
    let heartbeats = addresses.iter().map(async |address| {
        let response = state.rpc.send_heartbeat(address, &heartbeat).await;
        let outcome = match &response {
            Ok(response) => {
                record_exit_if_old_address_refuses(state, response.cluster, &response.node, response.session).await;
                state.process_heartbeat(response, true).map_err(|(_, why)| why)
            }
            Err(error) => handle_heartbeat_error(state, error),
        };
        log_if_rejected_and_due(address, &outcome, log_rejections);
        response.err().map(|error| (address.clone(), error))
    });
    state.reports.set_unreachable(join_all(heartbeats).await.into_iter().flatten());
}

/// Returns the reason if a heartbeat failed because it was rejected.
fn handle_heartbeat_error(state: &NodeState, error: &RpcError) -> Result<(), String> {
    if matches!(error, RpcError::Typed { code, .. } if code == OLDER_GENERATION_CODE) {
        state.map_refresh_due.notify_one();
    }
    match error {
        RpcError::NotSent(_) | RpcError::Unreachable(_) => Ok(()),
        error => Err(error.to_string()),
    }
}

fn log_if_rejected_and_due(address: &str, outcome: &Result<(), String>, is_due: bool) {
    if let Err(why) = outcome
        && is_due
    {
        tracing::warn!(%address, %why, "heartbeat exchange with another node was rejected");
    }
}

/// The heartbeats of a large cluster's node. A round does not wait for responses: the relays take this node's requests
/// as its signs of life, so an unresponsive target must not delay the next ones.
#[derive(Default)]
struct DeltaHeartbeatSender {
    calls: JoinSet<(String, Option<RpcError>)>,
    /// The addresses with a call in progress.
    pending: HashSet<String>,
    failures: HashMap<String, (Instant, RpcError)>,
}

impl DeltaHeartbeatSender {
    fn send_round(&mut self, state: &Arc<NodeState>, targets: Vec<HeartbeatTarget>, log_rejections: bool) {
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
        state
            .reports
            .set_unreachable(self.failures.iter().map(|(address, (_, error))| (address.clone(), error.clone())));
        let own_state = state.build_own_status();
        for target in targets.into_iter().filter(|target| self.pending.insert(target.address.clone())) {
            let beat = state.peers.lock().build_heartbeat_request(&own_state, &target);
            self.calls.spawn(exchange_delta_heartbeat(state.clone(), target, beat, log_rejections));
        }
    }
}

/// Exchanges heartbeats with one node of a large cluster. Returns the address, and the error if the call failed.
async fn exchange_delta_heartbeat(
    state: Arc<NodeState>,
    target: HeartbeatTarget,
    beat: DeltaHeartbeat,
    log_rejections: bool,
) -> (String, Option<RpcError>) {
    let response = state.rpc.send_delta_heartbeat(&target.address, &beat).await;
    let outcome = match &response {
        Ok(response) => {
            record_exit_if_old_address_refuses(&state, response.cluster, &response.node, response.version.session)
                .await;
            state.process_delta_heartbeat(response, true).map_err(|(_, why)| why)
        }
        Err(error) => handle_heartbeat_error(&state, error),
    };
    log_if_rejected_and_due(&target.address, &outcome, log_rejections);
    let responder: Option<NodeId> = response.as_ref().ok().filter(|_| outcome.is_ok()).map(|response| response.node.id);
    if let Some(node) = target.node.filter(|node| responder != Some(*node)) {
        state.peers.lock().record_call_failure(node, &target.address);
    }
    (target.address, response.err())
}

/// Publishes the addresses of `--join`. Runs until cancelled, and apart from the heartbeats: a name server that does not
/// respond would delay them until every peer counted as down.
pub async fn run_seed_lookup((state, seeds): (Arc<NodeState>, watch::Sender<Vec<String>>)) {
    loop {
        let addresses = resolve_addresses(&state.options.join).await;
        if seeds.send_replace(addresses.clone()) != addresses {
            state.heartbeat_due.notify_one();
        }
        tokio::time::sleep(timer::until_next_tick(RESOLVE_INTERVAL)).await;
    }
}

/// Sends heartbeats, and waits for nothing but their responses. Runs until cancelled.
pub async fn run_heartbeats((state, seeds): (Arc<NodeState>, watch::Receiver<Vec<String>>)) {
    let mut round = 0u32;
    let mut sender = DeltaHeartbeatSender::default();
    loop {
        let join_addresses = seeds.borrow().clone();
        let log_rejections = round.is_multiple_of(LOG_REJECTION_ROUNDS);
        match begin_round_unless_full_mesh(&state, &join_addresses) {
            Some(targets) => {
                sender.send_round(&state, targets, log_rejections);
                state.prefer_reported_leaders(state.map().groups.iter().map(|group| group.id));
            }
            None => send_full_heartbeats(&state, &full_mesh_targets(&state, &join_addresses), log_rejections).await,
        }
        state.refresh_remote_disks_up();
        round = round.wrapping_add(1);
        let earliest = tokio::time::Instant::now() + MIN_HEARTBEAT_INTERVAL;
        let _ = tokio::time::timeout(timer::until_next_tick(HEARTBEAT_INTERVAL), state.heartbeat_due.notified()).await;
        tokio::time::sleep_until(earliest).await;
    }
}

/// Keeps this node's cluster map up to date. Runs until cancelled.
pub async fn run_map_refresh(context: Arc<NodeContext>) {
    let mut generation = context.state.map().generation.stamp();
    loop {
        let is_requested =
            tokio::time::timeout(MAP_REFRESH_INTERVAL, context.state.map_refresh_due.notified()).await.is_ok();
        if let Some(address) = context.state.rpc.take_recovered_node() {
            adopt_recovered_map(&context.state, &address).await;
        }
        // After `cairn recover`, the cluster map may describe this node incorrectly, so update its entry.
        let current = context.state.map().generation.stamp();
        if current != generation && form::try_register_node(&context, None, &mut None).await.is_ok() {
            generation = current;
        }
        if context.state.supports_map_deltas() {
            // The relays poll the root group, and their heartbeats announce what they find.
            let is_due = is_requested || !context.state.peers.lock().depends_on_relays();
            if !context.state.fetch_and_adopt_announced_map().await
                && is_due
                && !context.state.fetch_and_adopt_committed_map().await
            {
                tokio::time::sleep(MIN_HEARTBEAT_INTERVAL).await;
            }
        } else if let Err(error) = form::refresh_map(&context).await {
            tracing::debug!(%error, "failed to fetch the cluster map from the root group");
            // A new node that restarted before it saved a map knows neither the root group's voters nor the level.
            context.state.fetch_and_adopt_announced_map().await;
            tokio::time::sleep(MIN_HEARTBEAT_INTERVAL).await;
        }
    }
}

/// Adopts the cluster map of the node at `address`, which knows of a `cairn recover` that this node has missed.
async fn adopt_recovered_map(state: &NodeState, address: &str) {
    if state.is_recovering.load(Ordering::Acquire) {
        return;
    }
    match state.rpc.fetch_view(address).await {
        Ok(peer_view) if peer_view.map.cluster == state.cluster => {
            if state.map().generation.compare_peer(&peer_view.map.generation) == GenerationRelation::Foreign {
                tracing::error!(%address, "{}", StaleContextError::Foreign);
            }
            // Stop the excluded replicas first; otherwise their messages would pass as the recovered cluster's.
            control::stop_unlisted_replicas(state, &peer_view.map).await;
            state.adopt_map_if_newer((*peer_view.map).clone());
        }
        Ok(_) => {}
        Err(error) => tracing::debug!(%address, %error, "failed to fetch the recovered cluster map"),
    }
}

/// Saves the cluster map and the disk locations in all data directories. Runs until cancelled.
pub async fn run_map_saver(state: Arc<NodeState>) {
    let mut saved: Option<SavedClusterState> = None;
    let mut written_at = Instant::now();
    loop {
        let map = state.map();
        let current = SavedClusterState { map: (*map).clone(), places: state.peers.lock().disk_locations() };
        let is_saved = |saved: &SavedClusterState| {
            let only_rows =
                map.layout.uses_ranges() && saved.has_same_locations(&current) && differ_only_in_rows(&saved.map, &map);
            let age = written_at.elapsed();
            (only_rows && age < SAVE_ROWS_INTERVAL)
                || (saved.eq_ignoring_sync_positions(&current) && age < SAVE_INTERVAL)
        };
        if current.map.epoch.0 > 0 && !saved.as_ref().is_some_and(is_saved) {
            let disks = state.open_local_disks();
            let shared = Arc::new(current.clone());
            let saves = disks.iter().filter(|disk| disk.is_up()).map(|disk| {
                let path = disk.path().to_owned();
                let to_save = shared.clone();
                disk.state_writes.run_blocking(move || {
                    if let Err(error) = to_save.save(&path) {
                        tracing::warn!(path = %path.display(), %error, "failed to save the cluster map");
                    }
                })
            });
            // Do not wait for a hung disk; its supervisor handles it.
            let _ = tokio::time::timeout(SAVE_TIMEOUT, join_all(saves)).await;
            saved = Some(current);
            written_at = Instant::now();
        }
        let mut epoch = state.epoch.subscribe();
        if tokio::time::timeout(timer::until_next_tick(HEARTBEAT_INTERVAL), epoch.changed()).await.is_ok() {
            tokio::time::sleep(SAVE_DELAY).await;
        }
    }
}
