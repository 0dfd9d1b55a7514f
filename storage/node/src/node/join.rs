//! Joins a node with empty directories to a cluster, by polling the `--join` addresses until a member responds. Such a
//! node forms a cluster only with `--bootstrap-expect`, once it has the votes of that many waiting nodes (see
//! `cluster::ballot`).

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_storage_api::cluster::{StartError, secret};
use cairn_storage_base::types::{ClusterId, Epoch, Level};
use cairn_storage_net::cluster::ballot::Next;
use cairn_storage_net::cluster::formation::{Formation, Record};
use cairn_storage_net::cluster::peers::SavedState;
use cairn_storage_net::cluster::{Ballot, Credentials, Founding, survey};
use cairn_storage_net::mdns;
use cairn_storage_net::remote::seeds::{Seed, Seeds};
use cairn_storage_net::remote::{CallError, Remote, resolve};
use cairn_storage_net::server::{self, Server, Sockets};
use cairn_storage_net::wire::View;
use futures::future::join_all;
use parking_lot::Mutex;

use super::level::NodeLevels;
use super::options::NodeOptions;
use super::stage::{StageObserver, StartStage};
use super::{blocking, metadata_dir};

/// Pause between rounds of polling the `--join` addresses.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// How often the node logs that it is still waiting for a cluster.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
const SERVER_GRACE: Duration = Duration::from_secs(1);

/// Decides whether a node with new directories forms or joins a cluster. For existing directories, checks that they
/// belong to the same cluster as the `--join` nodes.
pub async fn introduce(
    options: &NodeOptions,
    sockets: &Sockets,
    own_address: &str,
    observer: &StageObserver,
) -> Result<(Founding, Option<View>), StartError> {
    let alone = Founding::Cluster { groups: options.metadata_groups };
    if options.join.is_empty() {
        return Ok((alone, None));
    }
    let paths = options.directories.clone();
    let known = blocking(move || survey(&paths)).await??;
    let secret = match &options.secret {
        Some(secret) => secret.clone(),
        None => {
            let paths = options.directories.clone();
            let kept = blocking(move || secret::kept_cluster_secret(&paths)).await?;
            let missing = || StartError::Join("the cluster secret is required; set CAIRN_CLUSTER_SECRET".to_owned());
            kept.ok_or_else(missing)?
        }
    };
    let credentials = Credentials::new(&secret, options.certificates.as_ref())?;
    match known {
        Some(cluster) => check_cluster(options, &credentials, cluster, own_address).await.map(|()| (alone, None)),
        None => {
            observer(if options.bootstrap_expect.is_some() { StartStage::Forming } else { StartStage::Joining });
            let (founding, view) = found(options, &credentials, sockets).await?;
            if let Some(view) = view.as_ref().filter(|_| !options.metadata_directories.is_empty()) {
                let remote = Remote::new(credentials, "joining", options.protocol);
                metadata_dir::check_cluster_level(&remote, &view.map).await?;
            }
            Ok((founding, view))
        }
    }
}

/// Decides whether a node with only new directories forms or joins a cluster, and returns the existing cluster's map
/// and disk locations if it joins. Waits indefinitely for a response.
///
/// # Errors
/// [`StartError::Join`] if a node responds and rejects this one.
pub async fn found(
    options: &NodeOptions,
    credentials: &Arc<Credentials>,
    sockets: &Sockets,
) -> Result<(Founding, Option<View>), StartError> {
    let cluster = Founding::Cluster { groups: options.metadata_groups };
    if options.join.is_empty() {
        return Ok((cluster, None));
    }
    let remote = Remote::new(credentials.clone(), "joining", options.protocol);
    let waiting = match options.bootstrap_expect {
        Some(expected) => Some(Waiting::begin(expected, &options.directories, credentials, sockets).await?),
        None => None,
    };
    let mut logged_at: Option<Instant> = None;
    let found = loop {
        let mut others = Vec::new();
        let mut failures = Vec::new();
        let seeds = remote.seeds(&resolve(&options.join).await).await;
        if let Some(seed) = seeds.best() {
            let Some(why) = reason_to_wait(&seeds, seed) else {
                seeds.log_outsiders(seed);
                break (Founding::Node(seed.view.map.cluster), Some(seed.view.clone()));
            };
            failures.push(format!("{}: {why}", seed.address));
        }
        let polls = seeds.failures.iter().map(|(address, error)| poll_ballot(&remote, address, error));
        for ((address, error), ballot) in seeds.failures.iter().zip(join_all(polls).await) {
            match (ballot, error) {
                (Some(ballot), _) => others.push(ballot),
                // A node discovered on the LAN may belong to any cluster.
                (None, CallError::Unauthorized(text)) if !mdns::is_among(&options.join) => {
                    return Err(refused(address, text));
                }
                (None, error) => failures.push(format!("{address}: {error}")),
            }
        }
        if let Some(waiting) = &waiting
            && seeds.members.is_empty()
            && waiting.forms(&others).await?
        {
            break (cluster, None);
        }
        if logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            logged_at = Some(Instant::now());
            let failure = failures.join("; ");
            let ballot = waiting.as_ref().map(|waiting| describe_ballot(&waiting.ballot.lock()));
            let heard = others.iter().map(describe_ballot).collect::<Vec<_>>().join("; ");
            tracing::info!(%failure, ballot = ballot.as_deref(), %heard, "no cluster member has responded yet; still trying");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    if let Some(waiting) = waiting {
        waiting.server.stop(SERVER_GRACE).await;
    }
    Ok(found)
}

/// Formats a ballot (a node's vote on which node forms the cluster) for the log.
fn describe_ballot(ballot: &Ballot) -> String {
    let granted = ballot.granted.map_or_else(|| "no node".to_owned(), |candidate| format!("{:x}", candidate.node));
    format!("candidate {:x} in round {} votes for {granted}", ballot.own.node, ballot.own.round)
}

/// A node that waits for a cluster to form. It serves its ballot (its vote on which node forms the cluster) to the
/// other waiting nodes.
struct Waiting {
    expected: usize,
    directory: PathBuf,
    /// The in-memory copy of the ballot that is stored in `directory`.
    ballot: Arc<Mutex<Ballot>>,
    server: Server,
}

impl Waiting {
    async fn begin(
        expected: usize,
        directories: &[PathBuf],
        credentials: &Arc<Credentials>,
        sockets: &Sockets,
    ) -> Result<Self, StartError> {
        let directories = directories.to_vec();
        let begin = move || {
            let directory = Ballot::place(&directories).ok_or(StartError::NoDirectory)?.to_owned();
            match Ballot::load_or_make(&directory) {
                Ok(ballot) => Ok((directory, Arc::new(Mutex::new(ballot)))),
                Err(error) => Err(StartError::io(directory, &error)),
            }
        };
        let (directory, ballot) = blocking(begin).await??;
        let router = server::waiting_router(ballot.clone(), credentials.secret());
        let server = Server::start(sockets, router, credentials.clone())?;
        Ok(Self { expected, directory, ballot, server })
    }

    /// Updates this node's ballot from the other waiting nodes' ballots. Returns whether this node must form the
    /// cluster.
    async fn forms(&self, others: &[Ballot]) -> Result<bool, StartError> {
        let ballot = *self.ballot.lock();
        match ballot.next(others, self.expected) {
            Next::Form => return Ok(true),
            Next::Wait => {}
            Next::Change(ballot) => {
                let place = self.directory.clone();
                blocking(move || ballot.store(&place).map_err(|error| StartError::io(place, &error))).await??;
                *self.ballot.lock() = ballot;
            }
        }
        Ok(false)
    }
}

/// Returns why a new node must not join through `seed` yet. Joining establishes a cluster for good, so any claim to the
/// seed's address is reason enough.
fn reason_to_wait(seeds: &Seeds, seed: &Seed) -> Option<String> {
    if seed.view.map.epoch == Epoch(0) {
        return Some("the node is still forming its cluster".to_owned());
    }
    if let Some(problem) = seeds.mistake(seed) {
        return Some(problem.to_string());
    }
    let conflict = seeds.claims(seed).pop()?.conflict;
    Some(format!(
        "the node at {} expects a member of its own cluster {} there; remove the wrong one of the two from --join",
        conflict.caller, conflict.cluster
    ))
}

/// Returns the ballot of a node that refused its view with `error`, if it is also waiting for a cluster to form.
async fn poll_ballot(remote: &Remote, address: &str, error: &CallError) -> Option<Ballot> {
    match error {
        CallError::Typed { .. } => remote.waiting(address).await.ok(),
        _ => None,
    }
}

/// Checks that the directories belong to the same cluster as the `--join` nodes that respond. One node of that cluster
/// is enough: any other then has a wrong cluster, clock or certificate itself. Nor is an established cluster blocked by
/// a node that formed a cluster by mistake, or by the remains of the cluster that it replaced.
///
/// # Errors
/// [`StartError::Join`] if no node accepts this one, and one rejects it or belongs to an unrelated cluster.
pub async fn check_cluster(
    options: &NodeOptions,
    credentials: &Arc<Credentials>,
    cluster: ClusterId,
    own_address: &str,
) -> Result<(), StartError> {
    if mdns::is_among(&options.join) {
        return Ok(());
    }
    let remote = Remote::new(credentials.clone(), "joining", options.protocol);
    // This node's own port is bound, but does not respond yet.
    let names: Vec<String> = options.join.iter().filter(|name| *name != own_address).cloned().collect();
    let seeds = remote.seeds(&resolve(&names).await).await;
    if let Some(own) = seeds.members.iter().find(|seed| seed.view.map.cluster == cluster) {
        seeds.log_outsiders(own);
        return Ok(());
    }
    let paths = options.directories.clone();
    let (record, saved) = blocking(move || (Record::load(&paths, cluster), SavedState::load(&paths))).await?;
    let members = saved.map(|saved| saved.map.nodes).unwrap_or_default();
    let is_own = |address: &str| address == own_address || members.iter().any(|node| node.address == address);
    for Seed { address, view, formation } in &seeds.members {
        let shares_address = view.map.nodes.iter().any(|node| is_own(&node.address));
        let is_harmless = match members.len() {
            2.. => shares_address || matches!(formation, Formation::Provisional | Formation::Mistaken(_)),
            _ => shares_address && record >= Record::Established,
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
        CallError::Unauthorized(text) => Err(refused(address, text)),
        _ => Ok(()),
    })
}

fn refused(address: &str, text: &str) -> StartError {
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

/// Carries Raft's messages to other nodes. Only a running node has levels.
pub struct Transport(pub Arc<Remote>, pub Option<Arc<NodeLevels>>);

impl cairn_storage_raft::RemoteTransport for Transport {
    fn level(&self) -> Level {
        self.1.as_ref().map_or(Level::V1, |levels| levels.get().active)
    }

    fn send(
        &self,
        from: Option<cairn_storage_base::types::DiskId>,
        disk: cairn_storage_base::types::DiskId,
        message: bytes::Bytes,
        timeout: Duration,
    ) -> futures::future::BoxFuture<'_, Result<bytes::Bytes, cairn_storage_raft::TransportError>> {
        Box::pin(async move {
            let sent = self.0.raft(from, disk, message, timeout).await;
            sent.map_err(|error| cairn_storage_raft::TransportError(error.to_string()))
        })
    }
}
