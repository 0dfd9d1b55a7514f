//! Request handling for Raft groups: commands, queries and membership changes from this process or others, and messages
//! from remote replicas. Finds the leader and retries across elections.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_storage_api::client::{CommandResult, MetaService, ServiceError};
use cairn_storage_api::meta::backup::ExportResponse;
use cairn_storage_api::meta::{CommandEnvelope, Query, QueryResponse};
use cairn_storage_base::backoff::Backoff;
use cairn_storage_base::timer;
use cairn_storage_base::types::{ClusterLevel, DiskId, GroupId, MAX_COMMAND_LEN, ReplicaId};
use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::raft::TransferLeaderRequest;
use serde_bytes::ByteBuf;
use tokio::time::Instant;

use super::export;
use super::membership::{MEMBERSHIP_CHANGE_TIMEOUT, MembershipChange};
use super::message::{RaftMessage, RaftMessageBody, RaftReply, ReplicaAddress};
use super::read::{confirm_read_index, serve_leased_object};
use super::replica::Replica;
use super::replicas::{LocalReplicas, MembershipChangeError, ReplicaRegistry};
use crate::consensus::{LogId, codec};
use crate::proposer::GroupRequestError;

/// How many bytes an encoded envelope may exceed the maximum command size by.
const ENVELOPE_SLACK: usize = 4096;

/// How long to wait for another process's response before trying another replica.
const REMOTE_TIMEOUT: Duration = Duration::from_secs(3);

/// The delays before retrying a group that has no leader.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(100));

/// How often a caller that waits for a leader checks whether the leader has changed.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How long a `Query::UserEpoch` long poll is held. Well within [`REMOTE_TIMEOUT`]; a node's shutdown may wait this
/// long for a poll.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the local leader. If several replicas claim to lead, returns the one with the latest term.
pub(super) fn local_leader(replicas: &[Arc<Replica>]) -> Option<Arc<Replica>> {
    let leaders = replicas.iter().filter_map(|replica| Some((replica.term_if_leader()?, replica)));
    leaders.max_by_key(|(term, _)| *term).map(|(_, replica)| replica.clone())
}

/// Returns the leader of the latest term that any of the replicas knows.
fn latest_known_leader(replicas: &[Arc<Replica>]) -> Option<(u64, ReplicaId, DiskId)> {
    replicas.iter().filter_map(|replica| replica.known_leader()).max()
}

/// Where to send a request for a group's leader.
enum RequestDestination {
    Local(Arc<Replica>),
    Remote(ReplicaId, DiskId),
}

/// The retry state of one request.
struct RetryState<'a> {
    registry: &'a ReplicaRegistry,
    group: GroupId,
    deadline: Instant,
    retry_delay: Duration,
    /// The leader named by the last replica that was tried.
    leader_hint: Option<(ReplicaId, DiskId)>,
    /// The remote replicas tried so far, in order.
    tried: Vec<ReplicaId>,
}

impl<'a> RetryState<'a> {
    fn new(registry: &'a ReplicaRegistry, group: GroupId) -> Self {
        let deadline = Instant::now() + registry.settings.retry_for;
        Self { registry, group, deadline, retry_delay: RETRY_BACKOFF.first, leader_hint: None, tried: Vec::new() }
    }

    /// Picks the next replica to try: a local leader, then the reported leader, then any member.
    fn next_destination(&mut self, replicas: &[Arc<Replica>]) -> Option<RequestDestination> {
        if let Some(leader) = local_leader(replicas) {
            return Some(RequestDestination::Local(leader));
        }
        let hint =
            self.leader_hint.take().or_else(|| latest_known_leader(replicas).map(|(_, replica, disk)| (replica, disk)));
        let (replica, disk) =
            hint.filter(|(_, disk)| !self.registry.has_disk(*disk)).or_else(|| self.least_recently_tried_remote())?;
        self.tried.push(replica);
        Some(RequestDestination::Remote(replica, disk))
    }

    /// Returns the first untried remote member, or else the least recently tried one.
    fn least_recently_tried_remote(&self) -> Option<(ReplicaId, DiskId)> {
        let members = self.registry.known_members(self.group);
        let remote_members = members.iter().filter(|(_, disk)| !self.registry.has_disk(*disk));
        remote_members.min_by_key(|(member, _)| self.tried.iter().rposition(|tried| tried == member)).copied()
    }

    /// Waits for a local leader's response until the deadline or until another replica leads. A leader that hangs on
    /// its disk does not notice that it was deposed.
    async fn wait_for_leader_response<T>(
        &self,
        leader: &Arc<Replica>,
        response: impl Future<Output = Result<T, GroupRequestError>>,
    ) -> Result<T, GroupRequestError> {
        let mut response = std::pin::pin!(response);
        loop {
            let until = self.deadline.min(Instant::now() + LEADER_CHECK_INTERVAL);
            if let Ok(response) = tokio::time::timeout_at(until, &mut response).await {
                return response;
            }
            let newest = local_leader(&self.registry.group_replicas(self.group));
            if until == self.deadline || !newest.is_some_and(|newest| Arc::ptr_eq(&newest, leader)) {
                return Err(GroupRequestError::Unavailable);
            }
        }
    }

    /// Queries a remote replica, and gives up when a different replica is reported as leader, because a paused or
    /// partitioned replica never responds.
    async fn query_remote_until_new_leader(
        &self,
        replica: ReplicaId,
        disk: DiskId,
        query: Query,
    ) -> Result<RaftReply, GroupRequestError> {
        // Track the known leader too: the likely leader may be a guess, and its election must count as a change.
        let leader_view = || {
            (latest_known_leader(&self.registry.group_replicas(self.group)), self.registry.likely_leader(self.group))
        };
        let before = leader_view();
        let mut response = std::pin::pin!(self.registry.send_request(
            self.group,
            replica,
            disk,
            RaftMessageBody::Query(Box::new(query))
        ));
        loop {
            if let Ok(response) = tokio::time::timeout(LEADER_CHECK_INTERVAL, &mut response).await {
                return response;
            }
            let current = leader_view();
            if current != before && current.1.is_some_and(|(leader, _)| leader != replica) {
                return Err(GroupRequestError::Unavailable);
            }
        }
    }

    /// Handles a failed attempt: returns an error, or backs off before the next attempt.
    async fn back_off_or_fail(&mut self, failure: GroupRequestError) -> Result<(), ServiceError> {
        match failure {
            GroupRequestError::Busy => return Err(ServiceError::Busy),
            GroupRequestError::Full => return Err(ServiceError::Full),
            GroupRequestError::Refused(reason) => return Err(ServiceError::Refused(reason)),
            GroupRequestError::NotLeader(hint) => self.leader_hint = hint,
            GroupRequestError::Unavailable => {}
        }
        let now = Instant::now();
        if now >= self.deadline {
            return Err(ServiceError::Unavailable);
        }
        tokio::time::sleep_until(self.deadline.min(now + self.retry_delay)).await;
        self.retry_delay = RETRY_BACKOFF.next_delay(self.retry_delay);
        Ok(())
    }
}

impl LocalReplicas {
    async fn command_with_retries(&self, group: GroupId, envelope: CommandEnvelope) -> CommandResult {
        let refused = |error: codec::FormatError| ServiceError::Refused(error.to_string());
        let encoded = codec::encode_envelope(&envelope).map_err(refused)?;
        if encoded.len() > MAX_COMMAND_LEN + ENVELOPE_SLACK {
            return Err(ServiceError::Refused(format!("the command is too large (limit {MAX_COMMAND_LEN} bytes)")));
        }
        let mut envelope = Some(envelope);
        let mut retry = RetryState::new(&self.registry, group);
        loop {
            let replicas = self.registry.group_replicas(group);
            if self.registry.is_read_only(group, &replicas) {
                // An earlier attempt may have reached a log, and take effect when space returns.
                let was_sent = envelope.is_none() || !retry.tried.is_empty();
                return Err(if was_sent { ServiceError::Unavailable } else { ServiceError::Full });
            }
            let failure = match retry.next_destination(&replicas) {
                None => GroupRequestError::Unavailable,
                Some(RequestDestination::Local(leader)) => {
                    let envelope = match envelope.take() {
                        Some(envelope) => envelope,
                        None => codec::decode_envelope(&encoded).map_err(refused)?,
                    };
                    let proposed =
                        leader.propose_and_await_apply(envelope, encoded.clone(), self.registry.cluster_level());
                    match retry.wait_for_leader_response(&leader, proposed).await {
                        Ok(result) => return Ok(result),
                        Err(failure) => failure,
                    }
                }
                Some(RequestDestination::Remote(replica, disk)) => {
                    let body = RaftMessageBody::Command(ByteBuf::from(encoded.to_vec()));
                    match self.registry.send_request(group, replica, disk, body).await {
                        Ok(RaftReply::Command(result)) => return Ok(result),
                        Ok(reply) => reply_to_failure(reply),
                        Err(failure) => failure,
                    }
                }
            };
            retry.back_off_or_fail(failure).await?;
        }
    }

    async fn query_with_retries(&self, group: GroupId, query: Query) -> Result<QueryResponse, ServiceError> {
        if let Some((replica, disk)) = export::frame_source(&query) {
            return Box::pin(self.query_export_source(group, replica, disk, query)).await;
        }
        let mut retry = RetryState::new(&self.registry, group);
        loop {
            let replicas = self.registry.group_replicas(group);
            if let Some(leader) = self.registry.find_read_only_leader(group, &replicas) {
                let response = Box::pin(leader.query_read_only(query.clone()));
                match tokio::time::timeout_at(retry.deadline, response)
                    .await
                    .unwrap_or(Err(GroupRequestError::Unavailable))
                {
                    Ok(response) => return Ok(response),
                    Err(failure) => retry.back_off_or_fail(failure).await?,
                }
                continue;
            }
            let failure = match retry.next_destination(&replicas) {
                None => GroupRequestError::Unavailable,
                Some(RequestDestination::Local(leader)) => {
                    let response = query_local_leader(&leader, &replicas, query.clone());
                    match retry.wait_for_leader_response(&leader, response).await {
                        Ok(response) => return Ok(response),
                        Err(failure) => failure,
                    }
                }
                Some(RequestDestination::Remote(replica, disk)) => {
                    match Box::pin(retry.query_remote_until_new_leader(replica, disk, query.clone())).await {
                        Ok(RaftReply::Query(response)) => return Ok(*response),
                        Ok(reply) => reply_to_failure(reply),
                        Err(failure) => failure,
                    }
                }
            };
            retry.back_off_or_fail(failure).await?;
        }
    }

    /// Requests a frame of an export from the replica that opened it, which may no longer lead.
    async fn query_export_source(
        &self,
        group: GroupId,
        replica: ReplicaId,
        disk: DiskId,
        query: Query,
    ) -> Result<QueryResponse, ServiceError> {
        if let Some(source) = self.registry.find_replica(group, replica) {
            return Ok(source.serve_export_frame(&query).await);
        }
        let stopped = || QueryResponse::Export(ExportResponse::Failed(format!("replica {replica} has stopped")));
        if self.registry.has_disk(disk) {
            return Ok(stopped());
        }
        match self.registry.send_request(group, replica, disk, RaftMessageBody::Query(Box::new(query))).await {
            Ok(RaftReply::Query(response)) => Ok(*response),
            Ok(RaftReply::Refused(_)) => Ok(stopped()),
            _ => Err(ServiceError::Unavailable),
        }
    }

    /// Adds a replica that has been started, as a learner, and waits until it has caught up.
    pub async fn add_learner(
        &self,
        group: GroupId,
        replica: ReplicaId,
        disk: DiskId,
    ) -> Result<(), MembershipChangeError> {
        self.change_with_retries(group, MembershipChange::AddLearner(replica, disk)).await
    }

    /// Makes these replicas the voters of a group, in one change; members that are not among them leave it. The
    /// request follows the leader, so a caller whose plan may be outdated by then uses [`Self::set_voters_as_leader`].
    pub async fn change_membership(
        &self,
        group: GroupId,
        voters: BTreeMap<ReplicaId, DiskId>,
    ) -> Result<(), MembershipChangeError> {
        self.change_with_retries(group, MembershipChange::SetVoters(voters)).await
    }

    async fn change_with_retries(&self, group: GroupId, change: MembershipChange) -> Result<(), MembershipChangeError> {
        let mut retry = RetryState::new(&self.registry, group);
        loop {
            let replicas = self.registry.group_replicas(group);
            let failure = match retry.next_destination(&replicas) {
                None => GroupRequestError::Unavailable,
                Some(RequestDestination::Local(leader)) => {
                    match change.clone().execute(&leader, MEMBERSHIP_CHANGE_TIMEOUT).await {
                        Ok(()) => return Ok(()),
                        Err(failure) => failure,
                    }
                }
                Some(RequestDestination::Remote(replica, disk)) => {
                    match self
                        .registry
                        .send_request_within(group, replica, disk, change.to_message_body(), MEMBERSHIP_CHANGE_TIMEOUT)
                        .await
                    {
                        Ok(RaftReply::MembershipChanged) => return Ok(()),
                        Ok(reply) => reply_to_failure(reply),
                        Err(failure) => failure,
                    }
                }
            };
            // `Busy` means that another membership change is in progress. It will end soon, so retry.
            let failure =
                if matches!(failure, GroupRequestError::Busy) { GroupRequestError::Unavailable } else { failure };
            retry.back_off_or_fail(failure).await.map_err(|error| match error {
                ServiceError::Refused(reason) | ServiceError::WrongCluster(reason) => {
                    MembershipChangeError::Refused(reason)
                }
                ServiceError::Busy | ServiceError::Full | ServiceError::Unavailable => {
                    MembershipChangeError::Unavailable
                }
            })?;
        }
    }

    /// Handles a message from another process to a replica here, and returns the encoded reply.
    pub async fn handle_message(&self, message: Bytes) -> Bytes {
        let reply = match RaftMessage::decode(&message) {
            Ok(message) => self.dispatch(message).await,
            Err(error) => RaftReply::Refused(error.to_string()),
        };
        reply.encode()
    }

    async fn dispatch(&self, message: RaftMessage) -> RaftReply {
        let ReplicaAddress { cluster, group, replica } = message.to;
        if cluster != self.registry.cluster {
            return RaftReply::Refused(format!("the message is for another cluster ({cluster})"));
        }
        if let RaftMessageBody::Space(request) = message.body {
            return Box::pin(self.registry.serve_space_request(group, replica, request)).await;
        }
        let replicas = self.registry.group_replicas(group);
        let Some(target) = replicas.iter().find(|candidate| candidate.id == replica) else {
            return RaftReply::Refused(format!("replica {replica} of group {group} does not run here"));
        };
        match message.body {
            RaftMessageBody::Query(query) if export::frame_source(&query).is_some() => {
                RaftReply::Query(Box::new(target.serve_export_frame(&query).await))
            }
            RaftMessageBody::Command(_)
            | RaftMessageBody::Query(_)
            | RaftMessageBody::AddLearner { .. }
            | RaftMessageBody::SetVoters(_) => {
                serve_leader_request(target, &replicas, message.body, self.registry.cluster_level()).await
            }
            RaftMessageBody::PipelinedAppend(append) => {
                let reply = target.append_in_order(append, &self.registry.incoming_budget).await;
                reply.map_or_else(|error| RaftReply::Unavailable(error.to_string()), RaftReply::Append)
            }
            body => {
                serve_peer_message(target, body).await.unwrap_or_else(|error| RaftReply::Unavailable(error.to_string()))
            }
        }
    }
}

impl LocalReplicas {
    /// Appends an entry without commands, stamped as if the leader's clock read `stamped_ms`. For tests of wrong
    /// clocks. Returns `None` if no local replica leads the group, or the entry was not committed.
    #[doc(hidden)]
    pub async fn propose_stamped(&self, group: GroupId, stamped_ms: u64) -> Option<()> {
        let leader = local_leader(&self.registry.group_replicas(group))?;
        let joined = codec::join_batch(stamped_ms, &[]).ok()?;
        let batch = cairn_storage_api::meta::CommandBatch { stamped_ms, envelopes: Vec::new() };
        leader.wake_from_quiescence().await;
        leader.raft.client_write(crate::consensus::ProposedBatch::new(batch, joined)).await.ok().map(drop)
    }
}

impl ReplicaRegistry {
    /// Returns the leader known to the local replicas, or else the first member, which either was reported as leader or
    /// can name the leader.
    fn likely_leader(&self, group: GroupId) -> Option<(ReplicaId, DiskId)> {
        let known = latest_known_leader(&self.group_replicas(group)).map(|(_, replica, disk)| (replica, disk));
        known.or_else(|| self.known_members(group).first().copied())
    }

    async fn send_request(
        &self,
        group: GroupId,
        replica: ReplicaId,
        disk: DiskId,
        body: RaftMessageBody,
    ) -> Result<RaftReply, GroupRequestError> {
        self.send_request_within(group, replica, disk, body, REMOTE_TIMEOUT).await
    }

    #[inline(never)]
    pub(crate) fn send_request_within(
        &self,
        group: GroupId,
        replica: ReplicaId,
        disk: DiskId,
        body: RaftMessageBody,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<RaftReply, GroupRequestError>> {
        Box::pin(self.send_request_within_unboxed(group, replica, disk, body, timeout))
    }

    async fn send_request_within_unboxed(
        &self,
        group: GroupId,
        replica: ReplicaId,
        disk: DiskId,
        body: RaftMessageBody,
        timeout: Duration,
    ) -> Result<RaftReply, GroupRequestError> {
        let transport = self.transport.as_ref().ok_or(GroupRequestError::Unavailable)?;
        let to = ReplicaAddress { cluster: self.cluster, group, replica };
        let message =
            RaftMessage { to, body }.encode().map_err(|error| GroupRequestError::Refused(error.to_string()))?;
        let reply = transport.send(None, disk, message, timeout).await.map_err(|_| GroupRequestError::Unavailable)?;
        RaftReply::decode(&reply).map_err(|_| GroupRequestError::Unavailable)
    }
}

/// Converts an unsuccessful reply into the reason for the failure.
fn reply_to_failure(reply: RaftReply) -> GroupRequestError {
    match reply {
        RaftReply::NotLeader(hint) => GroupRequestError::NotLeader(hint),
        RaftReply::Busy => GroupRequestError::Busy,
        RaftReply::Full => GroupRequestError::Full,
        RaftReply::Refused(reason) => {
            // The replica may have moved or not started yet, so try the others.
            tracing::debug!(why = reason, "remote replica refused the request; trying another");
            GroupRequestError::NotLeader(None)
        }
        _ => GroupRequestError::Unavailable,
    }
}

impl From<GroupRequestError> for RaftReply {
    fn from(failure: GroupRequestError) -> Self {
        match failure {
            GroupRequestError::NotLeader(hint) => Self::NotLeader(hint),
            GroupRequestError::Busy => Self::Busy,
            GroupRequestError::Full => Self::Full,
            GroupRequestError::Unavailable => {
                Self::Unavailable("no majority of the group's replicas is reachable".to_owned())
            }
            GroupRequestError::Refused(reason) => Self::Refused(reason),
        }
    }
}

async fn query_local_leader(
    leader: &Arc<Replica>,
    replicas: &[Arc<Replica>],
    query: Query,
) -> Result<QueryResponse, GroupRequestError> {
    leader.load.count_query(&query);
    if let Query::UserEpoch { known } = query {
        return Box::pin(long_poll_user_epoch(leader, known)).await;
    }
    if let Query::LeasedObject(query) = query {
        return Box::pin(serve_leased_object(leader, query)).await;
    }
    if let Query::Export(request) = query {
        return Box::pin(export::serve_export_step(leader, replicas, *request)).await.map(QueryResponse::Export);
    }
    leader.wait_until_applied(confirm_read_index(leader, replicas).await?).await?;
    if matches!(query, Query::Load) {
        return Box::pin(leader.serve_load_query()).await;
    }
    leader.query(query).await
}

/// Returns the version (epoch) of the user table as soon as it differs from `known`, or within [`LONG_POLL_TIMEOUT`].
/// Holds no lock or reader meanwhile.
async fn long_poll_user_epoch(leader: &Replica, known: u64) -> Result<QueryResponse, GroupRequestError> {
    // Align the timeout with other timers, so that the next poll shares their wake-up too.
    let deadline = Instant::now() + LONG_POLL_TIMEOUT / 2 + timer::until_next_tick(LONG_POLL_TIMEOUT / 2);
    let mut applied = leader.next_apply_index.clone();
    loop {
        applied.mark_unchanged();
        let response = leader.query(Query::UserEpoch { known }).await?;
        let should_wait =
            matches!(response, QueryResponse::UserTable { epoch, .. } if epoch == known) && Instant::now() < deadline;
        if !should_wait || !matches!(tokio::time::timeout_at(deadline, applied.changed()).await, Ok(Ok(()))) {
            return Ok(response);
        }
    }
}

/// Serves a remote command, query or membership change if a local replica leads the group; otherwise replies
/// `NotLeader`.
async fn serve_leader_request(
    target: &Replica,
    replicas: &[Arc<Replica>],
    body: RaftMessageBody,
    level: ClusterLevel,
) -> RaftReply {
    // Any local leader will do, even if it is not the addressed replica.
    let Some(leader) = local_leader(replicas) else {
        return RaftReply::NotLeader(target.known_leader().map(|(_, replica, disk)| (replica, disk)));
    };
    let result = match body {
        RaftMessageBody::Command(encoded) => {
            let encoded = Bytes::from(encoded.into_vec());
            match codec::decode_envelope(&encoded) {
                Ok(envelope) => with_remote_timeout(leader.propose_and_await_apply(envelope, encoded, level))
                    .await
                    .map(RaftReply::Command),
                Err(error) => Err(GroupRequestError::Refused(error.to_string())),
            }
        }
        RaftMessageBody::Query(query) => with_remote_timeout(query_local_leader(&leader, replicas, *query))
            .await
            .map(|response| RaftReply::Query(Box::new(response))),
        RaftMessageBody::AddLearner { replica, disk } => MembershipChange::AddLearner(replica, disk)
            .execute(&leader, MEMBERSHIP_CHANGE_TIMEOUT)
            .await
            .map(|()| RaftReply::MembershipChanged),
        RaftMessageBody::SetVoters(voters) => {
            let change = MembershipChange::SetVoters(voters.into_iter().collect());
            change.execute(&leader, MEMBERSHIP_CHANGE_TIMEOUT).await.map(|()| RaftReply::MembershipChanged)
        }
        _ => Err(GroupRequestError::Refused("the message is not a command, query or membership change".to_owned())),
    };
    result.unwrap_or_else(RaftReply::from)
}

/// Applies [`REMOTE_TIMEOUT`], after which the remote caller has stopped waiting.
async fn with_remote_timeout<T>(
    response: impl Future<Output = Result<T, GroupRequestError>>,
) -> Result<T, GroupRequestError> {
    tokio::time::timeout(REMOTE_TIMEOUT, response).await.unwrap_or(Err(GroupRequestError::Unavailable))
}

/// Handles a message from another replica of the group.
async fn serve_peer_message(
    target: &Replica,
    body: RaftMessageBody,
) -> Result<RaftReply, Box<dyn std::error::Error + Send + Sync>> {
    Ok(match body {
        RaftMessageBody::Append(append) => {
            RaftReply::Append(target.handle_append(append.into_request()?).await?.into())
        }
        RaftMessageBody::Vote(request) => RaftReply::Vote(target.raft.vote(request.into()).await?.into()),
        RaftMessageBody::PreVote(request) => RaftReply::Vote(target.raft.pre_vote(request.into()).await?.into()),
        RaftMessageBody::TransferLeader { from, to, last } => {
            let request = TransferLeaderRequest::new(from.into(), to, last.map(LogId::from));
            RaftReply::TransferLeader(target.raft.handle_transfer_leader(request).await?.is_ok())
        }
        RaftMessageBody::Repair(request) => RaftReply::Repair(target.serve_repair(request).await),
        body => Box::pin(target.receive_snapshot(body)).await?,
    })
}

impl MetaService for LocalReplicas {
    fn leader(&self, group: GroupId) -> Option<DiskId> {
        self.registry.likely_leader(group).map(|(_, disk)| disk)
    }

    fn command(&self, group: GroupId, envelope: CommandEnvelope) -> BoxFuture<'_, CommandResult> {
        self.command_with_retries(group, envelope).boxed()
    }

    fn query(&self, group: GroupId, query: Query) -> BoxFuture<'_, Result<QueryResponse, ServiceError>> {
        self.query_with_retries(group, query).boxed()
    }
}

#[cfg(test)]
#[path = "service_test.rs"]
mod tests;
