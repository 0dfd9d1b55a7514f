//! openraft's network layer. Replicas in this process are called directly; others are reached through the node's
//! transport. This module only routes messages.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use cairn_storage_base::types::{ClusterLevel, DiskId, GroupId, ReplicaId};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use openraft::errors::{ErrorSource, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::impls::BoxedErrorSource;
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, StorageError};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::append_size::AppendSizer;
use super::message::{AppendV1, RaftMessage, RaftMessageBody, RaftReply, ReplicaAddress};
use super::pipeline::flow::{PipelinedAppendBudget, wait_for_log};
use super::pipeline::send::{AppendProgress, AppendRequest, FollowerLink, replicate};
use super::replica::Replica;
use super::replicas::ReplicaRegistry;
use super::snapshot::send::{SnapshotPeer, SnapshotSendError, SnapshotSender, TransferStatistics};
use crate::consensus::{LogId, RaftTypes, Snapshot, Vote};
use crate::lease::ReadLeases;
use crate::round_trips::RoundTripEstimator;
use crate::state_machine::SnapshotData;

/// A message did not arrive, or its reply did not come back.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
pub struct RaftTransportError(pub String);

/// Transport to replicas in other processes. The receiving side passes each message to `LocalReplicas::handle_message`.
pub trait RaftTransport: Send + Sync + 'static {
    /// Sends a message of at most a few mebibytes to the process that owns `disk`, and returns the reply. `from` is the
    /// sender's disk, if the sender is a replica.
    fn send(
        &self,
        from: Option<DiskId>,
        disk: DiskId,
        message: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Bytes, RaftTransportError>>;

    /// Returns the cluster's active level, which decides the messages that a snapshot is sent with.
    fn level(&self) -> ClusterLevel {
        ClusterLevel::V1
    }
}

type RaftRpcError = RPCError<RaftTypes>;

/// The timeout for one snapshot message. A transfer has no overall timeout: the final message is repeated until the
/// snapshot is installed.
const SNAPSHOT_FRAME_TIMEOUT: Duration = Duration::from_secs(30);

/// The response time of an append with more bytes than this measures the link's rate rather than its delay.
const MAX_SAMPLE_BYTES: usize = 32 << 10;

fn unreachable_error(reason: impl ToString) -> Unreachable<RaftTypes> {
    Unreachable::from_string(reason)
}

/// Creates one replica's connections to the other members of its group.
pub(crate) struct ReplicaConnectionFactory {
    pub(crate) registry: Weak<ReplicaRegistry>,
    pub(crate) group: GroupId,
    /// The disk of the sending replica.
    pub(crate) disk: DiskId,
    pub(crate) leases: Arc<ReadLeases>,
    pub(crate) round_trips: Arc<RoundTripEstimator>,
    pub(crate) budget: PipelinedAppendBudget,
}

impl ReplicaConnectionFactory {
    fn new_connection(&self, target: ReplicaId, disk: DiskId, is_append_stream: bool) -> ReplicaConnection {
        ReplicaConnection {
            registry: self.registry.clone(),
            leases: self.leases.clone(),
            group: self.group,
            from_disk: self.disk,
            target,
            target_disk: disk,
            is_append_stream,
            append_sizer: Mutex::new(AppendSizer::new()),
            round_trips: self.round_trips.clone(),
            budget: self.budget.clone(),
        }
    }
}

impl RaftNetworkFactory<RaftTypes> for ReplicaConnectionFactory {
    type Network = ReplicaConnection;

    async fn new_client(&mut self, target: ReplicaId, disk: &DiskId) -> ReplicaConnection {
        self.new_connection(target, *disk, true)
    }

    async fn new_heartbeat_client(&mut self, target: ReplicaId, disk: &DiskId) -> ReplicaConnection {
        self.new_connection(target, *disk, false)
    }
}

/// A connection to one replica.
pub struct ReplicaConnection {
    registry: Weak<ReplicaRegistry>,
    group: GroupId,
    from_disk: DiskId,
    /// The read leases of the sending replica.
    leases: Arc<ReadLeases>,
    target: ReplicaId,
    target_disk: DiskId,
    /// Whether the connection carries a stream of appends, rather than single heartbeats.
    is_append_stream: bool,
    append_sizer: Mutex<AppendSizer>,
    round_trips: Arc<RoundTripEstimator>,
    budget: PipelinedAppendBudget,
}

enum ReplicaRoute {
    Local(Arc<Replica>),
    Remote(Arc<dyn RaftTransport>, ReplicaAddress),
}

impl ReplicaConnection {
    fn route(&self) -> Result<ReplicaRoute, Unreachable<RaftTypes>> {
        let registry = self.registry.upgrade().ok_or_else(|| unreachable_error("this process is shutting down"))?;
        if let Some(replica) = registry.find_replica(self.group, self.target) {
            return Ok(ReplicaRoute::Local(replica));
        }
        match &registry.transport {
            Some(transport) => {
                let to = ReplicaAddress { cluster: registry.cluster, group: self.group, replica: self.target };
                Ok(ReplicaRoute::Remote(transport.clone(), to))
            }
            None => Err(unreachable_error("the replica does not run in this process")),
        }
    }

    /// Returns the sending replica, if it is running.
    fn sending_replica(&self) -> Option<Arc<Replica>> {
        self.registry
            .upgrade()?
            .group_replicas(self.group)
            .iter()
            .find(|sender| sender.db.disk() == self.from_disk)
            .cloned()
    }

    async fn offer_snapshot(&self) -> bool {
        let Some((registry, sender)) = self.registry.upgrade().zip(self.sending_replica()) else { return false };
        registry.offer_snapshot(&sender, self.target, self.target_disk).await
    }

    async fn send_remote(
        &self,
        transport: &dyn RaftTransport,
        to: ReplicaAddress,
        body: RaftMessageBody,
        timeout: Duration,
    ) -> Result<RaftReply, Unreachable<RaftTypes>> {
        let message = RaftMessage { to, body }.encode().map_err(unreachable_error)?;
        let reply = transport
            .send(Some(self.from_disk), self.target_disk, message, timeout)
            .await
            .map_err(unreachable_error)?;
        match RaftReply::decode(&reply).map_err(unreachable_error)? {
            RaftReply::Refused(reason) | RaftReply::Unavailable(reason) => Err(unreachable_error(reason)),
            reply => Ok(reply),
        }
    }
}

impl FollowerLink for ReplicaConnection {
    fn append(&self, request: AppendRequest, is_pipelined: bool, timeout: Duration) -> BoxFuture<'_, AppendProgress> {
        Box::pin(async move {
            let (transport, to) = match self.route()? {
                ReplicaRoute::Remote(transport, to) => (transport, to),
                ReplicaRoute::Local(replica) => {
                    let response = replica.handle_append(request).await.map_err(unreachable_error)?;
                    self.round_trips.record(self.target, Duration::ZERO, Instant::now());
                    return Ok(response);
                }
            };
            let append = AppendV1::new(&request).map_err(unreachable_error)?;
            let (previous, last) = (request.prev_log_id, request.last_log_id());
            // The budget covers only the encoded message.
            drop(request);
            // Nothing is pipelined without samples, so an older release gets only messages that it knows.
            let is_sample = append.entries_len() <= MAX_SAMPLE_BYTES && transport.level() >= ClusterLevel::V6;
            let body =
                if is_pipelined { RaftMessageBody::PipelinedAppend(append) } else { RaftMessageBody::Append(append) };
            let started = Instant::now();
            let RaftReply::Append(reply) = self.send_remote(&*transport, to, body, timeout).await? else {
                return Err(unreachable_error("unexpected reply type").into());
            };
            if is_sample {
                let now = Instant::now();
                self.round_trips.record(self.target, now - started, now);
            }
            Ok(reply.into_result(previous, last).map_err(unreachable_error)?)
        })
    }

    fn is_local(&self) -> bool {
        matches!(self.route(), Ok(ReplicaRoute::Local(_)))
    }

    fn round_trip(&self) -> Option<Duration> {
        self.round_trips.round_trip_to_follower(self.target, Instant::now())
    }

    fn wait_for_entry_after(&self, sent: Option<LogId>) -> BoxFuture<'_, ()> {
        match self.sending_replica() {
            Some(sender) => Box::pin(wait_for_log(sender.raft.data_metrics(), move |last| last > sent)),
            None => Box::pin(std::future::pending()),
        }
    }
}

impl SnapshotPeer for ReplicaConnection {
    fn call(&self, body: RaftMessageBody) -> BoxFuture<'_, Result<RaftReply, SnapshotSendError>> {
        fn aborted_error(reason: impl ToString) -> SnapshotSendError {
            SnapshotSendError::Aborted(reason.to_string())
        }
        Box::pin(async move {
            match self.route().map_err(aborted_error)? {
                ReplicaRoute::Local(replica) => {
                    let reply = tokio::time::timeout(SNAPSHOT_FRAME_TIMEOUT, replica.receive_snapshot(body)).await;
                    reply.map_err(|elapsed| SnapshotSendError::Interrupted(elapsed.to_string()))?.map_err(aborted_error)
                }
                ReplicaRoute::Remote(transport, to) => {
                    let message = RaftMessage { to, body }.encode().map_err(aborted_error)?;
                    let reply =
                        transport.send(Some(self.from_disk), self.target_disk, message, SNAPSHOT_FRAME_TIMEOUT).await;
                    RaftReply::decode(&reply.map_err(|error| SnapshotSendError::Interrupted(error.0))?)
                        .map_err(aborted_error)
                }
            }
        })
    }
}

impl RaftNetworkV2<RaftTypes> for ReplicaConnection {
    type SnapshotData = SnapshotData;

    async fn append_entries(&mut self, request: AppendRequest, option: RPCOption) -> AppendProgress {
        self.append(request, false, option.soft_ttl()).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, AppendProgress>, RaftRpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<RaftTypes>> + OptionalSend + Unpin + 'static,
    {
        if !self.is_append_stream {
            return stream_append_sequential(self, input, option);
        }
        let output = replicate(&*self, &self.append_sizer, &self.budget, option.soft_ttl(), input.boxed());
        Box::pin(async move { Ok(output) })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<RaftTypes>,
        option: RPCOption,
    ) -> Result<VoteResponse<RaftTypes>, RaftRpcError> {
        match self.route()? {
            ReplicaRoute::Local(replica) => {
                Ok(replica.until_stopped(replica.raft.vote(request)).await.map_err(unreachable_error)?)
            }
            ReplicaRoute::Remote(transport, to) => {
                match self
                    .send_remote(&*transport, to, RaftMessageBody::Vote((&request).into()), option.soft_ttl())
                    .await?
                {
                    RaftReply::Vote(reply) => Ok(reply.into()),
                    _ => Err(unreachable_error("unexpected reply type").into()),
                }
            }
        }
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<RaftTypes>,
        option: RPCOption,
    ) -> Result<VoteResponse<RaftTypes>, RaftRpcError> {
        match self.route()? {
            ReplicaRoute::Local(replica) => {
                Ok(replica.until_stopped(replica.raft.pre_vote(request)).await.map_err(unreachable_error)?)
            }
            ReplicaRoute::Remote(transport, to) => {
                match self
                    .send_remote(&*transport, to, RaftMessageBody::PreVote((&request).into()), option.soft_ttl())
                    .await?
                {
                    RaftReply::Vote(reply) => Ok(reply.into()),
                    _ => Err(unreachable_error("unexpected reply type").into()),
                }
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<RaftTypes>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<RaftTypes>, RaftRpcError> {
        // Give up the leases here, because openraft also starts transfers on its own.
        self.leases.relinquish_and_await_expiry().await;
        match self.route()? {
            ReplicaRoute::Local(replica) => {
                let transfer = replica.raft.handle_transfer_leader(request);
                Ok(replica.until_stopped(transfer).await.map_err(unreachable_error)?)
            }
            ReplicaRoute::Remote(transport, to) => {
                match self
                    .send_remote(&*transport, to, RaftMessageBody::transfer_leader(&request), option.soft_ttl())
                    .await?
                {
                    RaftReply::TransferLeader(true) => Ok(Ok(())),
                    _ => Err(unreachable_error("the leadership transfer was not accepted").into()),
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
    ) -> Result<SnapshotResponse<RaftTypes>, StreamingError<RaftTypes>> {
        let Snapshot { meta, snapshot: frames } = snapshot;
        let group = self.group;
        let replica = self.target;
        let sender_state = self.registry.upgrade().and_then(|registry| {
            let sender = self.sending_replica()?;
            let hold = sender.log.holds().add_hold(replica, meta.last_log_id.as_ref().map_or(0, LogId::index));
            let level = registry.cluster_level();
            Some((Arc::downgrade(&sender.db), hold, level, registry.snapshot_budget.clone()))
        });
        let (disk, hold, level, budget) =
            sender_state.ok_or_else(|| unreachable_error("the sending replica is not running"))?;
        let mut transfer = SnapshotSender::new(&*self, level >= ClusterLevel::V6, &budget, hold);
        let sent = async {
            if level >= ClusterLevel::V7 && !self.offer_snapshot().await {
                return Err(SnapshotSendError::Aborted("the receiver has not accepted the snapshot".to_owned()));
            }
            transfer.send_and_install(frames, vote, &meta).await
        };
        let result = tokio::select! {
            closed = cancel => return Err(closed.into()),
            result = Box::pin(sent) => result,
        };
        let TransferStatistics { frames, bytes, sent_bytes, round_trips, resumptions } = transfer.statistics;
        match result {
            Ok(vote) => {
                tracing::info!(%group, %replica, bytes, sent_bytes, frames, round_trips, resumptions, "sent a Raft snapshot");
                metrics::counter!("cairn_raft_snapshots_sent_total").increment(1);
                Ok(SnapshotResponse::new(vote))
            }
            // A storage error stops this replica. Damage is reported as a network error instead, so that the transfer
            // is retried after the repair.
            Err(SnapshotSendError::Read(error))
                if !disk
                    .upgrade()
                    .is_some_and(|disk| disk.record_if_damage(error.database_error_kind(), &error.to_string())) =>
            {
                Err(StorageError::read_snapshot(Some(meta.signature()), BoxedErrorSource::from_error(&error)).into())
            }
            Err(error) => {
                if transfer.is_first_frame_acknowledged() {
                    tracing::warn!(%group, %replica, sent_bytes, %error, "failed to send a Raft snapshot; will start over");
                }
                Err(unreachable_error(error).into())
            }
        }
    }
}
