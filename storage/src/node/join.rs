//! Joins a node with empty directories to a cluster, by polling the `--join` addresses until a member responds. Such a
//! node forms a cluster only with `--bootstrap-expect`, once it has the votes of that many waiting nodes (see
//! `cluster::ballot`).

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_storage_api::cluster::StartError;
use cairn_storage_base::types::{ClusterId, Epoch};
use cairn_storage_net::cluster::ballot::Next;
use cairn_storage_net::cluster::{Ballot, Credentials, Founding};
use cairn_storage_net::mdns;
use cairn_storage_net::remote::{CallError, Remote, resolve};
use cairn_storage_net::server::{self, Server, Sockets};
use cairn_storage_net::wire::View;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;

use super::blocking;
use super::options::NodeOptions;

/// Pause between rounds of polling the `--join` addresses.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// How often the node logs that it is still waiting for a cluster.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
const SERVER_GRACE: Duration = Duration::from_secs(1);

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
        let mut view = None;
        let addresses = resolve(&options.join).await;
        // Poll concurrently and stop at the first member: other addresses may hang, or belong to this node.
        let mut asked: FuturesUnordered<_> = addresses.iter().map(|address| poll_address(&remote, address)).collect();
        while let Some((address, answer)) = asked.next().await {
            match answer {
                PollResult::Cluster(found) => {
                    view = Some(*found);
                    break;
                }
                PollResult::Waiting(other) => others.push(other),
                // A node discovered on the LAN may belong to any cluster.
                PollResult::Refusal(text) if mdns::is_among(&options.join) => {
                    failures.push(format!("{address}: {text}"))
                }
                PollResult::Refusal(text) => return Err(refused(address, &text)),
                PollResult::Nothing(why) => failures.push(format!("{address}: {why}")),
            }
        }
        if let Some(view) = view {
            break (Founding::Node(view.map.cluster), Some(view));
        }
        if let Some(waiting) = &waiting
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

/// The result of polling one `--join` address.
enum PollResult {
    Cluster(Box<View>),
    /// The polled node is also waiting for a cluster to form.
    Waiting(Ballot),
    Refusal(String),
    Nothing(String),
}

async fn poll_address<'a>(remote: &Remote, address: &'a str) -> (&'a str, PollResult) {
    let heard = match remote.view(address).await {
        Ok(view) if view.map.epoch > Epoch(0) => PollResult::Cluster(Box::new(view)),
        Ok(_) => PollResult::Nothing("the node is still forming its cluster".to_owned()),
        Err(CallError::Unauthorized(text)) => PollResult::Refusal(text),
        Err(CallError::Typed { text, .. }) => match remote.waiting(address).await {
            Ok(ballot) => PollResult::Waiting(ballot),
            Err(_) => PollResult::Nothing(text),
        },
        Err(error) => PollResult::Nothing(error.to_string()),
    };
    (address, heard)
}

/// Checks that the directories belong to the same cluster as the `--join` nodes that respond. If one node rejects this
/// node while another accepts it, the rejecting node has a wrong clock or certificate itself, and does not block the
/// start.
///
/// # Errors
/// [`StartError::Join`] if a node belongs to another cluster, or one rejects this node and none accepts it.
pub async fn check_cluster(
    options: &NodeOptions,
    credentials: &Arc<Credentials>,
    cluster: ClusterId,
) -> Result<(), StartError> {
    if mdns::is_among(&options.join) {
        return Ok(());
    }
    let remote = Remote::new(credentials.clone(), "joining", options.protocol);
    let (mut is_accepted, mut refusal) = (false, None);
    for address in resolve(&options.join).await {
        match remote.view(&address).await {
            Ok(view) if view.map.cluster != cluster => {
                let text = format!(
                    "the directories belong to cluster {cluster}, but the node at {address} belongs to {}. If they formed a \
                     new cluster by mistake, copy out anything that was written to it, and empty them. Otherwise \
                     correct --join, or run `cairn status` to check that node",
                    view.map.cluster
                );
                return Err(StartError::Join(text));
            }
            Ok(_) => is_accepted = true,
            Err(CallError::Unauthorized(text)) => refusal = Some(refused(&address, &text)),
            Err(_) => {}
        }
    }
    refusal.filter(|_| !is_accepted).map_or(Ok(()), Err)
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

/// Returns the address to advertise when listening on all interfaces: the local address of the route to `join`, or else
/// of the default route.
pub async fn own_address(join: &[String], port: u16) -> String {
    let mut targets = resolve(join).await;
    // An address reserved for documentation. Connecting a UDP socket sends nothing.
    targets.push("192.0.2.1:9".to_owned());
    for target in targets {
        let address = async {
            let socket = tokio::net::UdpSocket::bind("0.0.0.0:0").await?;
            socket.connect(&target).await?;
            socket.local_addr()
        };
        if let Ok(address) = address.await {
            return std::net::SocketAddr::new(address.ip(), port).to_string();
        }
    }
    format!("127.0.0.1:{port}")
}

/// Carries Raft's messages to other nodes.
pub struct Transport(pub Arc<Remote>);

impl cairn_storage_raft::RemoteTransport for Transport {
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
