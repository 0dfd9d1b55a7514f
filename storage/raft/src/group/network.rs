//! openraft's network layer. Replicas in this process are called directly; others are reached through the node's
//! transport. This module only routes messages.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use cairn_storage_base::types::{DiskId, GroupId, Level, ReplicaId};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use openraft::errors::{ErrorSource, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::impls::BoxedErrorSource;
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, StreamAppendResult, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, StorageError};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::append_size::AppendSize;
use super::message::{Address, AppendV1, Body, Message, Reply};
use super::pipeline::flow::{Budget, wait_for_log};
use super::pipeline::send::{Link, Request, Response, replicate};
use super::replica::Replica;
use super::replicas::Inner;
use super::snapshot::send::{Peer, SendError, Statistics, Transfer};
use crate::consensus::{Consensus, LogId, Snapshot, Vote};
use crate::lease::Leases;
use crate::round_trips::RoundTrips;
use crate::state_machine::SnapshotData;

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

    /// Returns the cluster's active level, which decides the messages that a snapshot is sent with.
    fn level(&self) -> Level {
        Level::V1
    }
}

type Failure = RPCError<Consensus>;

/// The timeout for one snapshot message. A transfer has no overall timeout: the final message is repeated until the
/// snapshot is installed.
const FRAME_TIMEOUT: Duration = Duration::from_secs(30);

/// The response time of an append with more bytes than this measures the link's rate rather than its delay.
const MAX_SAMPLE_BYTES: usize = 32 << 10;

fn unreachable(why: impl ToString) -> Unreachable<Consensus> {
    Unreachable::from_string(why)
}

/// Creates one replica's connections to the other members of its group.
pub(crate) struct Connections {
    pub(crate) registry: Weak<Inner>,
    pub(crate) group: GroupId,
    /// The disk of the sending replica.
    pub(crate) disk: DiskId,
    pub(crate) leases: Arc<Leases>,
    pub(crate) round_trips: Arc<RoundTrips>,
    pub(crate) budget: Budget,
}

impl Connections {
    fn to(&self, target: ReplicaId, disk: DiskId, pipelined: bool) -> Connection {
        Connection {
            registry: self.registry.clone(),
            leases: self.leases.clone(),
            group: self.group,
            from: self.disk,
            target,
            disk,
            pipelined,
            append_size: Mutex::new(AppendSize::new()),
            round_trips: self.round_trips.clone(),
            budget: self.budget.clone(),
        }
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
    append_size: Mutex<AppendSize>,
    round_trips: Arc<RoundTrips>,
    budget: Budget,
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

    /// Returns the sending replica, if it is running.
    fn sender(&self) -> Option<Arc<Replica>> {
        self.registry.upgrade()?.replicas(self.group).iter().find(|sender| sender.disk.disk() == self.from).cloned()
    }

    async fn is_snapshot_accepted(&self) -> bool {
        let Some((registry, sender)) = self.registry.upgrade().zip(self.sender()) else { return false };
        registry.offer_snapshot(&sender, (self.target, self.disk)).await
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
}

impl Link for Connection {
    fn append(&self, request: Request, is_pipelined: bool, timeout: Duration) -> BoxFuture<'_, Response> {
        Box::pin(async move {
            let (transport, to) = match self.route()? {
                Route::Remote(transport, to) => (transport, to),
                Route::Local(replica) => {
                    let response = replica.append(request).await.map_err(unreachable)?;
                    self.round_trips.record(self.target, Duration::ZERO, Instant::now());
                    return Ok(response);
                }
            };
            let append = AppendV1::new(&request).map_err(unreachable)?;
            // The budget covers only the encoded message.
            drop(request);
            // Nothing is pipelined without samples, so an older release gets only messages that it knows.
            let is_sample = append.bytes() <= MAX_SAMPLE_BYTES && transport.level() >= Level::V6;
            let body = if is_pipelined { Body::PipelinedAppend(append) } else { Body::Append(append) };
            let started = Instant::now();
            let Reply::Append(reply) = self.send(&*transport, to, body, timeout).await? else {
                return Err(unreachable("unexpected reply type").into());
            };
            if is_sample {
                let now = Instant::now();
                self.round_trips.record(self.target, now - started, now);
            }
            Ok(reply.into())
        })
    }

    fn is_local(&self) -> bool {
        matches!(self.route(), Ok(Route::Local(_)))
    }

    fn round_trip(&self) -> Option<Duration> {
        self.round_trips.to_follower(self.target, Instant::now())
    }

    fn wait_for_entry_after(&self, sent: Option<LogId>) -> BoxFuture<'_, ()> {
        match self.sender() {
            Some(sender) => Box::pin(wait_for_log(sender.raft.data_metrics(), move |last| last > sent)),
            None => Box::pin(std::future::pending()),
        }
    }
}

impl Peer for Connection {
    fn call(&self, body: Body) -> BoxFuture<'_, Result<Reply, SendError>> {
        fn aborted(why: impl ToString) -> SendError {
            SendError::Aborted(why.to_string())
        }
        Box::pin(async move {
            match self.route().map_err(aborted)? {
                Route::Local(replica) => {
                    let reply = tokio::time::timeout(FRAME_TIMEOUT, replica.receive_snapshot(body)).await;
                    reply.map_err(|late| SendError::Interrupted(late.to_string()))?.map_err(aborted)
                }
                Route::Remote(transport, to) => {
                    let message = Message { to, body }.encode().map_err(aborted)?;
                    let reply = transport.send(Some(self.from), self.disk, message, FRAME_TIMEOUT).await;
                    Reply::decode(&reply.map_err(|lost| SendError::Interrupted(lost.0))?).map_err(aborted)
                }
            }
        })
    }
}

impl RaftNetworkV2<Consensus> for Connection {
    type SnapshotData = SnapshotData;

    async fn append_entries(&mut self, request: Request, option: RPCOption) -> Response {
        self.append(request, false, option.soft_ttl()).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<StreamAppendResult<Consensus>, Failure>>, Failure>>
    where
        S: Stream<Item = AppendEntriesRequest<Consensus>> + OptionalSend + Unpin + 'static,
    {
        if !self.pipelined {
            return stream_append_sequential(self, input, option);
        }
        let output = replicate(&*self, &self.append_size, &self.budget, option.soft_ttl(), input.boxed());
        Box::pin(async move { Ok(output) })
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
        let Snapshot { meta, snapshot: frames } = snapshot;
        let (group, replica) = (self.group, self.target);
        let found = self.registry.upgrade().and_then(|registry| {
            let sender = self.sender()?;
            let hold = sender.log.holds().begin(replica, meta.last_log_id.as_ref().map_or(0, LogId::index));
            let level = registry.level();
            Some((Arc::downgrade(&sender.disk), hold, level, registry.snapshot_frames.clone()))
        });
        let (disk, hold, level, budget) = found.ok_or_else(|| unreachable("the sending replica is not running"))?;
        let mut transfer = Transfer::new(&*self, level >= Level::V6, &budget, hold);
        let sent = async {
            if level >= Level::V7 && !self.is_snapshot_accepted().await {
                return Err(SendError::Aborted("the receiver has not accepted the snapshot".to_owned()));
            }
            transfer.run(frames, vote, &meta).await
        };
        let result = tokio::select! {
            closed = cancel => return Err(closed.into()),
            result = Box::pin(sent) => result,
        };
        let Statistics { frames, bytes, sent_bytes, round_trips, resumptions } = transfer.statistics;
        match result {
            Ok(vote) => {
                tracing::info!(%group, %replica, bytes, sent_bytes, frames, round_trips, resumptions, "sent a Raft snapshot");
                metrics::counter!("cairn_raft_snapshots_sent_total").increment(1);
                Ok(SnapshotResponse::new(vote))
            }
            // A storage error stops this replica. Damage is reported as a network error instead, so that the transfer
            // is retried after the repair.
            Err(SendError::Read(error))
                if !disk
                    .upgrade()
                    .is_some_and(|disk| disk.record_if_damage(error.database_error_kind(), &error.to_string())) =>
            {
                Err(StorageError::read_snapshot(Some(meta.signature()), BoxedErrorSource::from_error(&error)).into())
            }
            Err(error) => {
                if transfer.has_begun() {
                    tracing::warn!(%group, %replica, sent_bytes, %error, "failed to send a Raft snapshot; will start over");
                }
                Err(unreachable(error).into())
            }
        }
    }
}
