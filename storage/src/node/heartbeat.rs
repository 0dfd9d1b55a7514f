//! Background tasks that keep a node in contact: heartbeats to all nodes every second, saving the cluster state for the
//! next start, and refreshing the cluster map.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use cairn_storage_api::client::Disks;
use cairn_storage_base::timer;
use cairn_storage_base::types::Relation;
use cairn_storage_net::cluster::peers::SavedState;
use cairn_storage_net::remote::{CallError, resolve};
use cairn_storage_net::wire::context::OLDER;
use cairn_storage_net::wire::{Hello, Stale};
use futures::future::join_all;
use tokio::net::TcpStream;

use super::inner::{Inner, View};
use super::{control, form};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum gap between heartbeat rounds, even if one is requested immediately.
const MIN_HEARTBEAT_GAP: Duration = Duration::from_millis(50);
/// The number of heartbeat rounds between lookups of the `--join` host names.
const RESOLVE_ROUNDS: u32 = 10;
/// How often the cluster map is fetched from the root group.
const MAP_REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// Delay before saving a changed cluster map, since changes come in bursts.
const SAVE_DELAY: Duration = Duration::from_millis(200);
/// How long the disks may take to save the cluster map.
const SAVE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the cluster state is saved if only the disks' fsynced sequence numbers have changed.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);
/// Rejected heartbeats are logged once in this many rounds.
const LOG_REJECTION_ROUNDS: u32 = 60;

/// Timeout of the initial heartbeat round, which precedes any local Raft vote so that stale disks are found first.
const FIRST_ROUND_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for connecting to a node's previous address. Well within the timeout of the heartbeat that waits for it.
const PROBE_TIMEOUT: Duration = Duration::from_millis(250);

/// Lets a node that restarted on another port rejoin immediately. Its heartbeats are rejected while its previous
/// process counts as up, because one of the two processes may be a clone. If the previous address refuses connections,
/// that process cannot respond to heartbeats. Any other result leaves the decision to the liveness timeout.
pub async fn check_previous_address(inner: &Inner, hello: &Hello) {
    if hello.cluster != inner.cluster {
        return;
    }
    let Some((address, session)) = inner.peers.lock().conflicting_process(hello) else { return };
    // A node listens on its TCP port with every protocol.
    let connected = tokio::time::timeout(PROBE_TIMEOUT, TcpStream::connect(&address)).await;
    if matches!(connected, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused) {
        inner.peers.lock().note_exit(hello.node.id, session);
        inner.heartbeat_due.notify_one();
    }
}

/// Sends one heartbeat to all known nodes, whose responses may reveal that local disks are stale copies. A node that
/// does not respond now still rejects a stale disk's messages, if it remembers a newer incarnation of that disk.
pub async fn send_initial_heartbeats(inner: &Inner) {
    let round = async {
        let joins = resolve(&inner.options.join).await;
        send_heartbeats(inner, &joins, false).await;
    };
    let _ = tokio::time::timeout(FIRST_ROUND_TIMEOUT, round).await;
}

async fn send_heartbeats(inner: &Inner, joins: &[String], log_rejections: bool) {
    let map = inner.map();
    let own = inner.local_disks();
    inner.peers.lock().see_own(own.iter().filter(|disk| disk.is_up()).map(|disk| disk.id()));
    let addresses = inner.peers.lock().to_greet(&map, joins, &inner.entry.address);
    let hello = inner.own_hello();
    let heartbeats = addresses.iter().map(async |address| {
        let answer = inner.remote.hello(address, &hello).await;
        let failure = answer.as_ref().err().map(|error| (address.clone(), error.clone()));
        let heard = match answer {
            Ok(answer) => {
                check_previous_address(inner, &answer).await;
                inner.hear(&answer, true).map_err(|(_, why)| why)
            }
            Err(CallError::NotSent(_) | CallError::Unreachable(_)) => Ok(()),
            Err(error) => {
                if matches!(&error, CallError::Typed { code, .. } if code == OLDER) {
                    inner.refresh.notify_one();
                }
                Err(error.to_string())
            }
        };
        if let Err(why) = heard
            && log_rejections
        {
            tracing::warn!(%address, %why, "heartbeat exchange with another node was rejected");
        }
        failure
    });
    inner.reports.set_unreachable(join_all(heartbeats).await.into_iter().flatten());
}

/// Sends heartbeats to all nodes. Runs until cancelled.
pub async fn run(inner: Arc<Inner>) {
    let mut round = 0u32;
    let mut joins = Vec::new();
    loop {
        if round.is_multiple_of(RESOLVE_ROUNDS) {
            joins = resolve(&inner.options.join).await;
        }
        send_heartbeats(&inner, &joins, round.is_multiple_of(LOG_REJECTION_ROUNDS)).await;
        let up = inner.peers.lock().up();
        inner.set_up(up);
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
        let _ = tokio::time::timeout(MAP_REFRESH_INTERVAL, view.inner.refresh.notified()).await;
        if let Some(address) = view.inner.remote.take_newer() {
            adopt_recovered_map(&view.inner, &address).await;
        }
        // After `cairn recover`, the cluster map may describe this node incorrectly, so update its entry.
        let now = view.inner.map().generation.stamp();
        if now != generation && form::settle_once(&view, None, None).await.is_ok() {
            generation = now;
        }
        if let Err(error) = form::refresh_map(&view).await {
            tracing::debug!(%error, "failed to fetch the cluster map from the root group");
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
        let is_kept = |kept: &SavedState| kept.is_like(&now) && written_at.elapsed() < SAVE_INTERVAL;
        if now.map.epoch.0 > 0 && !kept.as_ref().is_some_and(is_kept) {
            let saves = inner.local_disks().into_iter().filter(|disk| disk.is_up()).map(|disk| {
                let (path, written) = (disk.path().to_owned(), now.clone());
                tokio::task::spawn_blocking(move || {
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
