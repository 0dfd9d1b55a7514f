//! Joins a node with empty directories to a cluster, by polling the `--join` addresses until a member responds. Such a
//! node forms a cluster only with `--bootstrap-expect`, once it has the votes of that many waiting nodes (see
//! `cluster::ballot`).

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_storage_api::cluster::{StartError, secret};
use cairn_storage_base::types::{ClusterId, ClusterLevel, Epoch};
use cairn_storage_net::cluster::ballot::BallotAction;
use cairn_storage_net::cluster::formation::{FormationRecord, FormationStatus};
use cairn_storage_net::cluster::peers::SavedClusterState;
use cairn_storage_net::cluster::{ClusterCredentials, FirstStartMode, FormationBallot, find_cluster_id};
use cairn_storage_net::mdns;
use cairn_storage_net::remote::seeds::{SeedNode, SeedResponses};
use cairn_storage_net::remote::{RpcClient, RpcError, resolve_addresses};
use cairn_storage_net::server::{self, RpcServer, RpcSockets};
use cairn_storage_net::wire::RoutingView;
use futures::future::join_all;
use parking_lot::Mutex;

use super::level::NodeLevels;
use super::options::NodeOptions;
use super::stage::{StartStage, StartStageObserver};
use super::{metadata_dir, run_blocking};

/// Pause between rounds of polling the `--join` addresses.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// How often the node logs that it is still waiting for a cluster.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
const SERVER_SHUTDOWN_GRACE: Duration = Duration::from_secs(1);

/// Decides whether a node with new directories forms or joins a cluster. For existing directories, checks that they
/// belong to the same cluster as the `--join` nodes.
pub async fn decide_first_start_mode(
    options: &NodeOptions,
    sockets: &RpcSockets,
    own_address: &str,
    observer: &StartStageObserver,
) -> Result<(FirstStartMode, Option<RoutingView>), StartError> {
    let form_alone = FirstStartMode::Cluster { groups: options.metadata_groups };
    if options.join.is_empty() {
        return Ok((form_alone, None));
    }
    let paths = options.directories.clone();
    let existing_cluster = run_blocking(move || find_cluster_id(&paths)).await??;
    let secret = match &options.secret {
        Some(secret) => secret.clone(),
        None => {
            let paths = options.directories.clone();
            let saved = run_blocking(move || secret::load_cluster_secret(&paths)).await?;
            let missing = || StartError::Join("the cluster secret is required; set CAIRN_CLUSTER_SECRET".to_owned());
            saved.ok_or_else(missing)?
        }
    };
    let credentials = ClusterCredentials::new(&secret, options.certificates.as_ref())?;
    match existing_cluster {
        Some(cluster) => {
            poll_seeds_for_same_cluster(options, &credentials, cluster, own_address).await.map(|()| (form_alone, None))
        }
        None => {
            observer(if options.bootstrap_expect.is_some() { StartStage::Forming } else { StartStage::Joining });
            let (mode, view) = wait_for_join_or_form_decision(options, &credentials, sockets).await?;
            if let Some(view) = view.as_ref().filter(|_| !options.metadata_directories.is_empty()) {
                let rpc = RpcClient::new(credentials, "joining", options.protocol);
                metadata_dir::require_peers_allow_metadata_dirs(&rpc, &view.map).await?;
            }
            Ok((mode, view))
        }
    }
}

/// Decides whether a node with only new directories forms or joins a cluster, and returns the existing cluster's map
/// and disk locations if it joins. Waits indefinitely for a response.
///
/// # Errors
/// [`StartError::Join`] if a node responds and rejects this one.
pub async fn wait_for_join_or_form_decision(
    options: &NodeOptions,
    credentials: &Arc<ClusterCredentials>,
    sockets: &RpcSockets,
) -> Result<(FirstStartMode, Option<RoutingView>), StartError> {
    let cluster = FirstStartMode::Cluster { groups: options.metadata_groups };
    if options.join.is_empty() {
        return Ok((cluster, None));
    }
    let rpc = RpcClient::new(credentials.clone(), "joining", options.protocol);
    let ballot_server = match options.bootstrap_expect {
        Some(expected) => Some(BallotServer::start(expected, &options.directories, credentials, sockets).await?),
        None => None,
    };
    let mut logged_at: Option<Instant> = None;
    let decision = loop {
        let mut ballots = Vec::new();
        let mut failures = Vec::new();
        let seeds = rpc.poll_seeds(&resolve_addresses(&options.join).await).await;
        if let Some(seed) = seeds.best_seed() {
            let Some(why) = reason_to_wait(&seeds, seed) else {
                seeds.log_foreign_seeds(seed);
                break (FirstStartMode::Node(seed.view.map.cluster), Some(seed.view.clone()));
            };
            failures.push(format!("{}: {why}", seed.address));
        }
        let polls = seeds.failures.iter().map(|(address, error)| fetch_ballot_if_waiting(&rpc, address, error));
        for ((address, error), ballot) in seeds.failures.iter().zip(join_all(polls).await) {
            match (ballot, error) {
                (Some(ballot), _) => ballots.push(ballot),
                // A node discovered on the LAN may belong to any cluster.
                (None, RpcError::Unauthorized(text)) if !mdns::is_requested(&options.join) => {
                    return Err(auth_failure_error(address, text));
                }
                (None, error) => failures.push(format!("{address}: {error}")),
            }
        }
        if let Some(ballot_server) = &ballot_server
            && seeds.members.is_empty()
            && ballot_server.advance_ballot(&ballots).await?
        {
            break (cluster, None);
        }
        if logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            logged_at = Some(Instant::now());
            let failure = failures.join("; ");
            let ballot = ballot_server.as_ref().map(|ballot_server| describe_ballot(&ballot_server.ballot.lock()));
            let heard = ballots.iter().map(describe_ballot).collect::<Vec<_>>().join("; ");
            tracing::info!(%failure, ballot = ballot.as_deref(), %heard, "no cluster member has responded yet; still trying");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    if let Some(ballot_server) = ballot_server {
        ballot_server.server.stop(SERVER_SHUTDOWN_GRACE).await;
    }
    Ok(decision)
}

/// Formats a ballot (a node's vote on which node forms the cluster) for the log.
fn describe_ballot(ballot: &FormationBallot) -> String {
    let granted = ballot.granted.map_or_else(|| "no node".to_owned(), |candidate| format!("{:x}", candidate.node));
    format!("candidate {:x} in round {} votes for {granted}", ballot.own.node, ballot.own.round)
}

/// A node that waits for a cluster to form. It serves its ballot (its vote on which node forms the cluster) to the
/// other waiting nodes.
struct BallotServer {
    expected: usize,
    directory: PathBuf,
    /// The in-memory copy of the ballot that is stored in `directory`.
    ballot: Arc<Mutex<FormationBallot>>,
    server: RpcServer,
}

impl BallotServer {
    async fn start(
        expected: usize,
        directories: &[PathBuf],
        credentials: &Arc<ClusterCredentials>,
        sockets: &RpcSockets,
    ) -> Result<Self, StartError> {
        let directories = directories.to_vec();
        let begin = move || {
            let directory = FormationBallot::choose_directory(&directories).ok_or(StartError::NoDirectory)?.to_owned();
            match FormationBallot::load_or_create(&directory) {
                Ok(ballot) => Ok((directory, Arc::new(Mutex::new(ballot)))),
                Err(error) => Err(StartError::from_io(directory, &error)),
            }
        };
        let (directory, ballot) = run_blocking(begin).await??;
        let router = server::waiting_router(ballot.clone(), credentials.secret());
        let server = RpcServer::start(sockets, router, credentials.clone())?;
        Ok(Self { expected, directory, ballot, server })
    }

    /// Updates this node's ballot from the other waiting nodes' ballots. Returns whether this node must form the
    /// cluster.
    async fn advance_ballot(&self, ballots: &[FormationBallot]) -> Result<bool, StartError> {
        let ballot = *self.ballot.lock();
        match ballot.next_action(ballots, self.expected) {
            BallotAction::Form => return Ok(true),
            BallotAction::Wait => {}
            BallotAction::Change(ballot) => {
                let directory = self.directory.clone();
                run_blocking(move || ballot.save(&directory).map_err(|error| StartError::from_io(directory, &error)))
                    .await??;
                *self.ballot.lock() = ballot;
            }
        }
        Ok(false)
    }
}

/// Returns why a new node must not join through `seed` yet. Joining establishes a cluster for good, so any claim to the
/// seed's address is reason enough.
fn reason_to_wait(seeds: &SeedResponses, seed: &SeedNode) -> Option<String> {
    if seed.view.map.epoch == Epoch(0) {
        return Some("the node is still forming its cluster".to_owned());
    }
    if let Some(problem) = seeds.formation_mistake(seed) {
        return Some(problem.to_string());
    }
    let conflict = seeds.address_claims(seed).pop()?.conflict;
    Some(format!(
        "the node at {} expects a member of its own cluster {} there; remove the wrong one of the two from --join",
        conflict.caller, conflict.cluster
    ))
}

/// Returns the ballot of a node that refused its view with `error`, if it is also waiting for a cluster to form.
async fn fetch_ballot_if_waiting(rpc: &RpcClient, address: &str, error: &RpcError) -> Option<FormationBallot> {
    match error {
        RpcError::Typed { .. } => rpc.fetch_ballot(address).await.ok(),
        _ => None,
    }
}

/// Checks that the directories belong to the same cluster as the `--join` nodes that respond. One node of that cluster
/// is enough: any other then has a wrong cluster, clock or certificate itself. Nor is an established cluster blocked by
/// a node that formed a cluster by mistake, or by the remains of the cluster that it replaced.
///
/// # Errors
/// [`StartError::Join`] if no node accepts this one, and one rejects it or belongs to an unrelated cluster.
pub async fn poll_seeds_for_same_cluster(
    options: &NodeOptions,
    credentials: &Arc<ClusterCredentials>,
    cluster: ClusterId,
    own_address: &str,
) -> Result<(), StartError> {
    if mdns::is_requested(&options.join) {
        return Ok(());
    }
    let rpc = RpcClient::new(credentials.clone(), "joining", options.protocol);
    // This node's own port is bound, but does not respond yet.
    let names: Vec<String> = options.join.iter().filter(|name| *name != own_address).cloned().collect();
    let seeds = rpc.poll_seeds(&resolve_addresses(&names).await).await;
    if let Some(own_seed) = seeds.members.iter().find(|seed| seed.view.map.cluster == cluster) {
        seeds.log_foreign_seeds(own_seed);
        return Ok(());
    }
    let paths = options.directories.clone();
    let (record, saved) =
        run_blocking(move || (FormationRecord::load(&paths, cluster), SavedClusterState::load(&paths))).await?;
    let members = saved.map(|saved| saved.map.nodes).unwrap_or_default();
    let is_own = |address: &str| address == own_address || members.iter().any(|node| node.address == address);
    for SeedNode { address, view, formation } in &seeds.members {
        let shares_address = view.map.nodes.iter().any(|node| is_own(&node.address));
        let is_harmless = match members.len() {
            2.. => shares_address || matches!(formation, FormationStatus::Provisional | FormationStatus::Mistaken(_)),
            _ => shares_address && record >= FormationRecord::Established,
        };
        if !is_harmless {
            return Err(StartError::Join(format!(
                "the directories belong to cluster {cluster}, but the node at {address} belongs to {}. If they formed a \
                 new cluster by mistake, start without --join to copy out anything that was written to it, and empty \
                 them. Otherwise correct --join, or run `cairn status` to check that node",
                view.map.cluster
            )));
        }
    }
    seeds.failures.iter().try_for_each(|(address, error)| match error {
        RpcError::Unauthorized(text) => Err(auth_failure_error(address, text)),
        _ => Ok(()),
    })
}

fn auth_failure_error(address: &str, text: &str) -> StartError {
    StartError::Join(if text.contains("certificate") {
        format!("the node at {address} and this node failed to authenticate each other: {text}")
    } else if text.contains("clocks") {
        format!("the clocks of this machine and of the node at {address} are more than five minutes apart")
    } else if text.contains("release") {
        format!("the node at {address} runs an incompatible release of Cairn")
    } else {
        format!(
            "the cluster secret differs from that of the node at {address}; set CAIRN_CLUSTER_SECRET, and \
             --rpc-ca if that node uses it"
        )
    })
}

/// Carries Raft's messages to other nodes.
pub struct RaftRpcTransport {
    pub rpc: Arc<RpcClient>,
    /// Only a running node has levels.
    pub levels: Option<Arc<NodeLevels>>,
}

impl cairn_storage_raft::RaftTransport for RaftRpcTransport {
    fn level(&self) -> ClusterLevel {
        self.levels.as_ref().map_or(ClusterLevel::V1, |levels| levels.current().active)
    }

    fn send(
        &self,
        from: Option<cairn_storage_base::types::DiskId>,
        disk: cairn_storage_base::types::DiskId,
        message: bytes::Bytes,
        timeout: Duration,
    ) -> futures::future::BoxFuture<'_, Result<bytes::Bytes, cairn_storage_raft::RaftTransportError>> {
        Box::pin(async move {
            let sent = self.rpc.send_raft_message(from, disk, message, timeout).await;
            sent.map_err(|error| cairn_storage_raft::RaftTransportError(error.to_string()))
        })
    }
}
