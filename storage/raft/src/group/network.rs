//! openraft's network layer. Replicas in this process are called directly; others are reached through the node's
//! transport. This module only routes messages.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cairn_storage_base::runtime;
use cairn_storage_base::types::{DiskId, GroupId, ReplicaId};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, stream};
use openraft::errors::{ErrorSource, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::impls::BoxedErrorSource;
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, StorageError};
use parking_lot::Mutex;
use serde_bytes::ByteBuf;

use super::append_size::AppendSize;
use super::message::{Address, AppendV1, Body, Message, Reply};
use super::replica::Replica;
use super::replicas::Inner;
use crate::consensus::{Consensus, Entry, LogId, Payload, Snapshot, Vote};
use crate::lease::Leases;
use crate::state_machine::SnapshotData;
use crate::transfer::{Digest, Sent};

/// A message did not arrive, or its reply did not come back.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
pub struct TransportError(pub String);

/// Transport to replicas in other processes. The receiving side passes each message to `Replicas::handle`.
pub trait RemoteTransport: Send + Sync + 'static {
    /// Sends a message of at most a few mebibytes to the process that owns `disk`, and returns the reply. `from` is the
    /// sender's disk, if the sender is a replica.
    fn send(
        &self,
        from: Option<DiskId>,
        disk: DiskId,
        message: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Bytes, TransportError>>;
}

type Failure = RPCError<Consensus>;

/// The timeout for one snapshot message. A transfer has no overall timeout: the final message is repeated until the
/// snapshot is installed.
const FRAME_TIMEOUT: Duration = Duration::from_secs(30);

fn unreachable(why: impl ToString) -> Unreachable<Consensus> {
    Unreachable::from_string(why)
}

fn payload_len(entry: &Entry) -> usize {
    if let Payload::Normal(proposal) = &entry.payload { proposal.encoded().len() } else { 0 }
}

/// Creates one replica's connections to the other members of its group.
pub(crate) struct Connections {
    pub(crate) registry: Weak<Inner>,
    pub(crate) group: GroupId,
    /// The disk of the sending replica.
    pub(crate) disk: DiskId,
    pub(crate) leases: Arc<Leases>,
}

impl Connections {
    fn to(&self, target: ReplicaId, disk: DiskId, pipelined: bool) -> Connection {
        let (registry, leases) = (self.registry.clone(), self.leases.clone());
        let append_size = AppendSize::new();
        Connection { registry, leases, group: self.group, from: self.disk, target, disk, pipelined, append_size }
    }
}

impl RaftNetworkFactory<Consensus> for Connections {
    type Network = Connection;

    async fn new_client(&mut self, target: ReplicaId, disk: &DiskId) -> Connection {
        self.to(target, *disk, true)
    }

    async fn new_heartbeat_client(&mut self, target: ReplicaId, disk: &DiskId) -> Connection {
        self.to(target, *disk, false)
    }
}

/// A connection to one replica.
pub struct Connection {
    registry: Weak<Inner>,
    group: GroupId,
    from: DiskId,
    /// The read leases of the sending replica.
    leases: Arc<Leases>,
    target: ReplicaId,
    disk: DiskId,
    /// Whether the connection carries a stream of appends, rather than single heartbeats.
    pipelined: bool,
    append_size: AppendSize,
}

enum Route {
    Local(Arc<Replica>),
    Remote(Arc<dyn RemoteTransport>, Address),
}

impl Connection {
    fn route(&self) -> Result<Route, Unreachable<Consensus>> {
        let registry = self.registry.upgrade().ok_or_else(|| unreachable("this process is shutting down"))?;
        if let Some(replica) = registry.find(self.group, self.target) {
            return Ok(Route::Local(replica));
        }
        match &registry.transport {
            Some(transport) => {
                let to = Address { cluster: registry.cluster, group: self.group, replica: self.target };
                Ok(Route::Remote(transport.clone(), to))
            }
            None => Err(unreachable("the replica does not run in this process")),
        }
    }

    async fn send(
        &self,
        transport: &dyn RemoteTransport,
        to: Address,
        body: Body,
        timeout: Duration,
    ) -> Result<Reply, Unreachable<Consensus>> {
        let message = Message { to, body }.encode().map_err(unreachable)?;
        let reply = transport.send(Some(self.from), self.disk, message, timeout).await.map_err(unreachable)?;
        match Reply::decode(&reply).map_err(unreachable)? {
            Reply::Refused(why) | Reply::Unavailable(why) => Err(unreachable(why)),
            reply => Ok(reply),
        }
    }

    async fn send_frame(&self, transfer: u64, number: u64, frame: Vec<u8>) -> Result<(), Unreachable<Consensus>> {
        match self.route()? {
            Route::Local(replica) => replica.receive_frame(transfer, number, frame).await.map_err(unreachable),
            Route::Remote(transport, to) => {
                let body = Body::SnapshotFrame { transfer, number, frame: ByteBuf::from(frame) };
                match self.send(&*transport, to, body, FRAME_TIMEOUT).await? {
                    Reply::SnapshotFrame => Ok(()),
                    _ => Err(unreachable("unexpected reply type")),
                }
            }
        }
    }

    async fn send_end(
        &self,
        transfer: u64,
        sent: Sent,
        vote: Vote,
        meta: &crate::consensus::SnapshotMeta,
    ) -> Result<Vote, Unreachable<Consensus>> {
        loop {
            let vote = match self.route()? {
                Route::Local(replica) => {
                    replica.finish_transfer(transfer, sent, vote, meta.clone()).await.map_err(unreachable)?
                }
                Route::Remote(transport, to) => {
                    let body = Body::snapshot_end(transfer, sent, &vote, meta);
                    match self.send(&*transport, to, body, FRAME_TIMEOUT).await? {
                        Reply::SnapshotEnd(vote) => Some(vote.into()),
                        Reply::Installing => None,
                        _ => return Err(unreachable("unexpected reply type")),
                    }
                }
            };
            if let Some(vote) = vote {
                return Ok(vote);
            }
        }
    }
}

impl RaftNetworkV2<Consensus> for Connection {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        mut request: AppendEntriesRequest<Consensus>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<Consensus>, Failure> {
        match self.route()? {
            Route::Local(replica) => Ok(replica.append(request).await.map_err(unreachable)?),
            Route::Remote(transport, to) => {
                let (count, bytes, timeout) = self.append_size.next(request.entries.iter().map(payload_len));
                let is_partial = count < request.entries.len();
                request.entries.truncate(count);
                let last = request.entries.last().map(|entry| entry.log_id);
                if is_partial {
                    // The follower's entries after these are not known to match.
                    request.leader_commit = request.leader_commit.min(last);
                }
                // An append waits for an fsync at the receiver. A heartbeat waits only if it queues behind an append.
                let timeout = if count == 0 { option.soft_ttl() } else { timeout };
                let (body, started) = (Body::Append(AppendV1::new(&request).map_err(unreachable)?), Instant::now());
                let reply = self.send(&*transport, to, body, timeout).await;
                self.append_size.record(bytes, started.elapsed(), reply.is_ok());
                match reply? {
                    Reply::Append(reply) => Ok(match reply.into() {
                        AppendEntriesResponse::Success if is_partial => AppendEntriesResponse::PartialSuccess(last),
                        response => response,
                    }),
                    _ => Err(unreachable("unexpected reply type").into()),
                }
            }
        }
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<StreamAppendResult<Consensus>, Failure>>, Failure>>
    where
        S: Stream<Item = AppendEntriesRequest<Consensus>> + OptionalSend + Unpin + 'static,
    {
        if self.pipelined
            && let Ok(Route::Local(replica)) = self.route()
        {
            // If the disk has no space for an append, the stream ends with an error and the leader backs off.
            let refused = Arc::new(Mutex::new(None));
            // Hold the replica weakly: openraft keeps the stream after the replica stops, when its disk must close.
            let (target, noted) = (Arc::downgrade(&replica), refused.clone());
            let input = input.take_while(move |request| {
                let checked = target.upgrade().map_or(Ok(()), |target| target.check_space_for_append(request));
                let goes_on = checked.is_ok();
                *noted.lock() = checked.err();
                std::future::ready(goes_on)
            });
            let refusal = stream::once(async move { refused.lock().take().map(|why| Err(unreachable(why).into())) });
            // The next append need not wait for the fsync of the one before.
            let output =
                replica.raft.stream_append(input).map(|result| result.map_err(|fatal| unreachable(fatal).into()));
            let output = output.chain(refusal.filter_map(std::future::ready));
            return Box::pin(async move { Ok(output.boxed()) });
        }
        stream_append_sequential(self, input, option)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Consensus>,
        option: RPCOption,
    ) -> Result<VoteResponse<Consensus>, Failure> {
        match self.route()? {
            Route::Local(replica) => Ok(replica.raft.vote(request).await.map_err(unreachable)?),
            Route::Remote(transport, to) => {
                match self.send(&*transport, to, Body::Vote((&request).into()), option.soft_ttl()).await? {
                    Reply::Vote(reply) => Ok(reply.into()),
                    _ => Err(unreachable("unexpected reply type").into()),
                }
            }
        }
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Consensus>,
        option: RPCOption,
    ) -> Result<VoteResponse<Consensus>, Failure> {
        match self.route()? {
            Route::Local(replica) => Ok(replica.raft.pre_vote(request).await.map_err(unreachable)?),
            Route::Remote(transport, to) => {
                match self.send(&*transport, to, Body::PreVote((&request).into()), option.soft_ttl()).await? {
                    Reply::Vote(reply) => Ok(reply.into()),
                    _ => Err(unreachable("unexpected reply type").into()),
                }
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Consensus>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Consensus>, Failure> {
        // Give up the leases here, because openraft also starts transfers on its own.
        self.leases.relinquish().await;
        match self.route()? {
            Route::Local(replica) => Ok(replica.raft.handle_transfer_leader(request).await.map_err(unreachable)?),
            Route::Remote(transport, to) => {
                match self.send(&*transport, to, Body::transfer_leader(&request), option.soft_ttl()).await? {
                    Reply::TransferLeader(true) => Ok(Ok(())),
                    _ => Err(unreachable("the leadership transfer was not accepted").into()),
                }
            }
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Consensus>, StreamingError<Consensus>> {
        let Snapshot { meta, snapshot: mut frames } = snapshot;
        let replicas = self.registry.upgrade().map(|registry| registry.replicas(self.group)).unwrap_or_default();
        let sender = replicas.iter().find(|replica| replica.disk.disk() == self.from);
        let _hold = sender.map(|sender| sender.sending.begin(meta.last_log_id.as_ref().map_or(0, LogId::index)));
        let transfer = rand::random();
        let mut number = 0;
        let mut digest = Digest::default();
        let send = async {
            loop {
                let read = runtime::spawn_blocking(move || {
                    let frame = frames.next_frame();
                    (frames, frame)
                });
                let frame;
                (frames, frame) = read.await.map_err(unreachable)?;
                if let (Err(error), Some(sender)) = (&frame, sender)
                    && sender.disk.note_read_error(&error.to_string())
                {
                    // Report a network error, so that the transfer is retried after the repair. A storage error would
                    // stop this replica.
                    return Err(unreachable(error.clone()).into());
                }
                let frame = frame.map_err(|error| {
                    StorageError::read_snapshot(Some(meta.signature()), BoxedErrorSource::from_error(&error))
                })?;
                let Some(frame) = frame else { break };
                digest.update(&frame);
                self.send_frame(transfer, number, frame).await?;
                number += 1;
            }
            let sent = Sent { frames: number, digest: digest.finish() };
            let vote = self.send_end(transfer, sent, vote, &meta).await?;
            metrics::counter!("cairn_raft_snapshots_sent_total").increment(1);
            Ok(SnapshotResponse::new(vote))
        };
        tokio::select! {
            closed = cancel => Err(closed.into()),
            result = send => result,
        }
    }
}
