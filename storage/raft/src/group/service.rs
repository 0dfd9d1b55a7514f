//! Request handling for Raft groups: commands, queries and membership changes from this process or others, and messages
//! from remote replicas. Finds the leader and retries across elections.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_storage_api::client::{CommandResult, MetaService, ServiceError};
use cairn_storage_api::meta::backup::ExportAnswer;
use cairn_storage_api::meta::{Answer, Envelope, Query};
use cairn_storage_base::backoff::Backoff;
use cairn_storage_base::timer;
use cairn_storage_base::types::{DiskId, GroupId, Level, MAX_COMMAND_LEN, ReplicaId};
use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::raft::TransferLeaderRequest;
use serde_bytes::ByteBuf;
use tokio::time::Instant;

use super::export;
use super::membership::{CHANGE_TIMEOUT, Change};
use super::message::{Address, Body, Message, Reply};
use super::read::{leased_object, read_index};
use super::replica::Replica;
use super::replicas::{ChangeError, Inner, Replicas};
use crate::consensus::{LogId, codec};
use crate::proposer::RequestFailure;

/// How many bytes an encoded envelope may exceed the maximum command size by.
const ENVELOPE_SLACK: usize = 4096;

/// How long to wait for another process's response before trying another replica.
const REMOTE_TIMEOUT: Duration = Duration::from_secs(3);

/// The delays before retrying a group that has no leader.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(100));

/// How often a caller that waits for a leader checks whether the leader has changed.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How long a `Query::UserEpoch` long poll is held. Well within [`REMOTE_TIMEOUT`]; a node's shutdown may wait this
/// long for a poll.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the local leader. If several replicas claim to lead, returns the one with the latest term.
pub(super) fn leader_of(replicas: &[Arc<Replica>]) -> Option<Arc<Replica>> {
    let leaders = replicas.iter().filter_map(|replica| Some((replica.leads()?, replica)));
    leaders.max_by_key(|(term, _)| *term).map(|(_, replica)| replica.clone())
}

/// Returns the leader of the latest term that any of the replicas knows.
fn known_leader(replicas: &[Arc<Replica>]) -> Option<(u64, ReplicaId, DiskId)> {
    replicas.iter().filter_map(|replica| replica.known_leader()).max()
}

/// Where to send a request for a group's leader.
enum Destination {
    Here(Arc<Replica>),
    Elsewhere(ReplicaId, DiskId),
}

/// The retry state of one request.
struct Attempts<'a> {
    inner: &'a Inner,
    group: GroupId,
    deadline: Instant,
    pause: Duration,
    /// The leader named by the last replica that was tried.
    hint: Option<(ReplicaId, DiskId)>,
    /// The remote replicas tried so far, in order.
    asked: Vec<ReplicaId>,
}

impl<'a> Attempts<'a> {
    fn new(inner: &'a Inner, group: GroupId) -> Self {
        let deadline = Instant::now() + inner.settings.retry_for;
        Self { inner, group, deadline, pause: BACKOFF.first, hint: None, asked: Vec::new() }
    }

    /// Picks the next replica to try: a local leader, then the reported leader, then any member.
    fn place(&mut self, replicas: &[Arc<Replica>]) -> Option<Destination> {
        if let Some(leader) = leader_of(replicas) {
            return Some(Destination::Here(leader));
        }
        let hint = self.hint.take().or_else(|| known_leader(replicas).map(|(_, replica, disk)| (replica, disk)));
        let (replica, disk) = hint.filter(|(_, disk)| !self.inner.has_disk(*disk)).or_else(|| self.next_member())?;
        self.asked.push(replica);
        Some(Destination::Elsewhere(replica, disk))
    }

    /// Returns the first untried remote member, or else the least recently tried one.
    fn next_member(&self) -> Option<(ReplicaId, DiskId)> {
        let members = self.inner.members(self.group);
        let elsewhere = members.iter().filter(|(_, disk)| !self.inner.has_disk(*disk));
        elsewhere.min_by_key(|(member, _)| self.asked.iter().rposition(|asked| asked == member)).copied()
    }

    /// Waits for a local leader's response until the deadline or until another replica leads. A leader that hangs on
    /// its disk does not notice that it was deposed.
    async fn wait_for<T>(
        &self,
        leader: &Arc<Replica>,
        answer: impl Future<Output = Result<T, RequestFailure>>,
    ) -> Result<T, RequestFailure> {
        let mut answer = std::pin::pin!(answer);
        loop {
            let until = self.deadline.min(Instant::now() + LEADER_CHECK_INTERVAL);
            if let Ok(answer) = tokio::time::timeout_at(until, &mut answer).await {
                return answer;
            }
            let newest = leader_of(&self.inner.replicas(self.group));
            if until == self.deadline || !newest.is_some_and(|newest| Arc::ptr_eq(&newest, leader)) {
                return Err(RequestFailure::Unavailable);
            }
        }
    }

    /// Queries a remote replica, and gives up when a different replica is reported as leader, because a paused or
    /// partitioned replica never responds.
    async fn query_remote(&self, replica: ReplicaId, disk: DiskId, query: Query) -> Result<Reply, RequestFailure> {
        // Track the known leader too: the likely leader may be a guess, and its election must count as a change.
        let news = || (known_leader(&self.inner.replicas(self.group)), self.inner.likely_leader(self.group));
        let before = news();
        let mut answer =
            std::pin::pin!(self.inner.send_request(self.group, replica, disk, Body::Query(Box::new(query))));
        loop {
            if let Ok(answer) = tokio::time::timeout(LEADER_CHECK_INTERVAL, &mut answer).await {
                return answer;
            }
            let now = news();
            if now != before && now.1.is_some_and(|(leader, _)| leader != replica) {
                return Err(RequestFailure::Unavailable);
            }
        }
    }

    /// Handles a failed attempt: returns an error, or backs off before the next attempt.
    async fn missed(&mut self, missed: RequestFailure) -> Result<(), ServiceError> {
        match missed {
            RequestFailure::Busy => return Err(ServiceError::Busy),
            RequestFailure::Full => return Err(ServiceError::Full),
            RequestFailure::Refused(why) => return Err(ServiceError::Refused(why)),
            RequestFailure::NotLeader(hint) => self.hint = hint,
            RequestFailure::Unavailable => {}
        }
        let now = Instant::now();
        if now >= self.deadline {
            return Err(ServiceError::Unavailable);
        }
        tokio::time::sleep_until(self.deadline.min(now + self.pause)).await;
        self.pause = BACKOFF.after(self.pause);
        Ok(())
    }
}

impl Replicas {
    async fn command_anywhere(&self, group: GroupId, envelope: Envelope) -> CommandResult {
        let refused = |error: codec::FormatError| ServiceError::Refused(error.to_string());
        let encoded = codec::encode_envelope(&envelope).map_err(refused)?;
        if encoded.len() > MAX_COMMAND_LEN + ENVELOPE_SLACK {
            return Err(ServiceError::Refused(format!("the command is too large (limit {MAX_COMMAND_LEN} bytes)")));
        }
        let mut envelope = Some(envelope);
        let mut attempts = Attempts::new(&self.inner, group);
        loop {
            let replicas = self.inner.replicas(group);
            if self.inner.is_read_only(group, &replicas) {
                // An earlier attempt may have reached a log, and take effect when space returns.
                let was_sent = envelope.is_none() || !attempts.asked.is_empty();
                return Err(if was_sent { ServiceError::Unavailable } else { ServiceError::Full });
            }
            let missed = match attempts.place(&replicas) {
                None => RequestFailure::Unavailable,
                Some(Destination::Here(leader)) => {
                    let envelope = match envelope.take() {
                        Some(envelope) => envelope,
                        None => codec::decode_envelope(&encoded).map_err(refused)?,
                    };
                    let proposed = leader.propose(envelope, encoded.clone(), self.inner.level());
                    match attempts.wait_for(&leader, proposed).await {
                        Ok(result) => return Ok(result),
                        Err(missed) => missed,
                    }
                }
                Some(Destination::Elsewhere(replica, disk)) => {
                    let body = Body::Command(ByteBuf::from(encoded.to_vec()));
                    match self.inner.send_request(group, replica, disk, body).await {
                        Ok(Reply::Command(result)) => return Ok(result),
                        Ok(reply) => failure_of(reply),
                        Err(missed) => missed,
                    }
                }
            };
            attempts.missed(missed).await?;
        }
    }

    async fn query_anywhere(&self, group: GroupId, query: Query) -> Result<Answer, ServiceError> {
        if let Some(source) = export::source_of(&query) {
            return Box::pin(self.query_source(group, source, query)).await;
        }
        let mut attempts = Attempts::new(&self.inner, group);
        loop {
            let replicas = self.inner.replicas(group);
            if let Some(leader) = self.inner.last_leader(group, &replicas) {
                let answer = Box::pin(leader.query_as_last_leader(query.clone()));
                match tokio::time::timeout_at(attempts.deadline, answer)
                    .await
                    .unwrap_or(Err(RequestFailure::Unavailable))
                {
                    Ok(answer) => return Ok(answer),
                    Err(missed) => attempts.missed(missed).await?,
                }
                continue;
            }
            let missed = match attempts.place(&replicas) {
                None => RequestFailure::Unavailable,
                Some(Destination::Here(leader)) => {
                    let answer = query_here(&leader, &replicas, query.clone());
                    match attempts.wait_for(&leader, answer).await {
                        Ok(answer) => return Ok(answer),
                        Err(missed) => missed,
                    }
                }
                Some(Destination::Elsewhere(replica, disk)) => {
                    match Box::pin(attempts.query_remote(replica, disk, query.clone())).await {
                        Ok(Reply::Query(answer)) => return Ok(*answer),
                        Ok(reply) => failure_of(reply),
                        Err(missed) => missed,
                    }
                }
            };
            attempts.missed(missed).await?;
        }
    }

    /// Requests a frame of an export from the replica that opened it, which may no longer lead.
    async fn query_source(
        &self,
        group: GroupId,
        (replica, disk): (ReplicaId, DiskId),
        query: Query,
    ) -> Result<Answer, ServiceError> {
        if let Some(source) = self.inner.find(group, replica) {
            return Ok(source.export_frame(&query).await);
        }
        let stopped = || Answer::Export(ExportAnswer::Failed(format!("replica {replica} has stopped")));
        if self.inner.has_disk(disk) {
            return Ok(stopped());
        }
        match self.inner.send_request(group, replica, disk, Body::Query(Box::new(query))).await {
            Ok(Reply::Query(answer)) => Ok(*answer),
            Ok(Reply::Refused(_)) => Ok(stopped()),
            _ => Err(ServiceError::Unavailable),
        }
    }

    /// Adds a replica that has been started, as a learner, and waits until it has caught up.
    pub async fn add_learner(&self, group: GroupId, replica: ReplicaId, disk: DiskId) -> Result<(), ChangeError> {
        self.change(group, Change::AddLearner(replica, disk)).await
    }

    /// Makes these replicas the voters of a group, in one change; members that are not among them leave it. The
    /// request follows the leader, so a caller whose plan may be outdated by then uses [`Self::set_voters_as_leader`].
    pub async fn change_membership(
        &self,
        group: GroupId,
        voters: BTreeMap<ReplicaId, DiskId>,
    ) -> Result<(), ChangeError> {
        self.change(group, Change::SetVoters(voters)).await
    }

    async fn change(&self, group: GroupId, change: Change) -> Result<(), ChangeError> {
        let mut attempts = Attempts::new(&self.inner, group);
        loop {
            let replicas = self.inner.replicas(group);
            let missed = match attempts.place(&replicas) {
                None => RequestFailure::Unavailable,
                Some(Destination::Here(leader)) => match change.clone().execute(&leader, CHANGE_TIMEOUT).await {
                    Ok(()) => return Ok(()),
                    Err(missed) => missed,
                },
                Some(Destination::Elsewhere(replica, disk)) => {
                    match self.inner.send_request_within(group, replica, disk, change.body(), CHANGE_TIMEOUT).await {
                        Ok(Reply::MembershipChanged) => return Ok(()),
                        Ok(reply) => failure_of(reply),
                        Err(missed) => missed,
                    }
                }
            };
            // `Busy` means that another membership change is in progress. It will end soon, so retry.
            let missed = if matches!(missed, RequestFailure::Busy) { RequestFailure::Unavailable } else { missed };
            attempts.missed(missed).await.map_err(|error| match error {
                ServiceError::Refused(why) | ServiceError::WrongCluster(why) => ChangeError::Refused(why),
                ServiceError::Busy | ServiceError::Full | ServiceError::Unavailable => ChangeError::Unavailable,
            })?;
        }
    }

    /// Handles a message from another process to a replica here, and returns the encoded reply.
    pub async fn handle(&self, message: Bytes) -> Bytes {
        let reply = match Message::decode(&message) {
            Ok(message) => self.dispatch(message).await,
            Err(error) => Reply::Refused(error.to_string()),
        };
        reply.encode()
    }

    async fn dispatch(&self, message: Message) -> Reply {
        let Address { cluster, group, replica } = message.to;
        if cluster != self.inner.cluster {
            return Reply::Refused(format!("the message is for another cluster ({cluster})"));
        }
        if let Body::Space(request) = message.body {
            return Box::pin(self.inner.serve_space_request(group, replica, request)).await;
        }
        let replicas = self.inner.replicas(group);
        let Some(target) = replicas.iter().find(|candidate| candidate.id == replica) else {
            return Reply::Refused(format!("replica {replica} of group {group} does not run here"));
        };
        match message.body {
            Body::Query(query) if export::source_of(&query).is_some() => {
                Reply::Query(Box::new(target.export_frame(&query).await))
            }
            Body::Command(_) | Body::Query(_) | Body::AddLearner { .. } | Body::SetVoters(_) => {
                serve_request(target, &replicas, message.body, self.inner.level()).await
            }
            Body::PipelinedAppend(append) => {
                let reply = target.append_in_order(append, &self.inner.incoming_appends).await;
                reply.map_or_else(|error| Reply::Unavailable(error.to_string()), Reply::Append)
            }
            body => serve_peer(target, body).await.unwrap_or_else(|error| Reply::Unavailable(error.to_string())),
        }
    }
}

impl Replicas {
    /// Appends an entry without commands, stamped as if the leader's clock read `stamped_ms`. For tests of wrong
    /// clocks. Returns `None` if no local replica leads the group, or the entry was not committed.
    #[doc(hidden)]
    pub async fn propose_stamped(&self, group: GroupId, stamped_ms: u64) -> Option<()> {
        let leader = leader_of(&self.inner.replicas(group))?;
        let joined = codec::join_batch(stamped_ms, &[]).ok()?;
        let batch = cairn_storage_api::meta::Batch { stamped_ms, envelopes: Vec::new() };
        leader.wake().await;
        leader.raft.client_write(crate::consensus::Proposal::new(batch, joined)).await.ok().map(drop)
    }
}

impl Inner {
    /// Returns the leader known to the local replicas, or else the first member, which either was reported as leader or
    /// can name the leader.
    fn likely_leader(&self, group: GroupId) -> Option<(ReplicaId, DiskId)> {
        let known = known_leader(&self.replicas(group)).map(|(_, replica, disk)| (replica, disk));
        known.or_else(|| self.members(group).first().copied())
    }

    async fn send_request(
        &self,
        group: GroupId,
        replica: ReplicaId,
        disk: DiskId,
        body: Body,
    ) -> Result<Reply, RequestFailure> {
        self.send_request_within(group, replica, disk, body, REMOTE_TIMEOUT).await
    }

    #[inline(never)]
    pub(crate) fn send_request_within(
        &self,
        group: GroupId,
        replica: ReplicaId,
        disk: DiskId,
        body: Body,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Reply, RequestFailure>> {
        Box::pin(self.send_request_within_unboxed(group, replica, disk, body, timeout))
    }

    async fn send_request_within_unboxed(
        &self,
        group: GroupId,
        replica: ReplicaId,
        disk: DiskId,
        body: Body,
        timeout: Duration,
    ) -> Result<Reply, RequestFailure> {
        let transport = self.transport.as_ref().ok_or(RequestFailure::Unavailable)?;
        let to = Address { cluster: self.cluster, group, replica };
        let message = Message { to, body }.encode().map_err(|error| RequestFailure::Refused(error.to_string()))?;
        let reply = transport.send(None, disk, message, timeout).await.map_err(|_| RequestFailure::Unavailable)?;
        Reply::decode(&reply).map_err(|_| RequestFailure::Unavailable)
    }
}

/// Converts an unsuccessful reply into the reason for the failure.
fn failure_of(reply: Reply) -> RequestFailure {
    match reply {
        Reply::NotLeader(hint) => RequestFailure::NotLeader(hint),
        Reply::Busy => RequestFailure::Busy,
        Reply::Full => RequestFailure::Full,
        Reply::Refused(why) => {
            // The replica may have moved or not started yet, so try the others.
            tracing::debug!(why, "remote replica refused the request; trying another");
            RequestFailure::NotLeader(None)
        }
        _ => RequestFailure::Unavailable,
    }
}

impl From<RequestFailure> for Reply {
    fn from(missed: RequestFailure) -> Self {
        match missed {
            RequestFailure::NotLeader(hint) => Self::NotLeader(hint),
            RequestFailure::Busy => Self::Busy,
            RequestFailure::Full => Self::Full,
            RequestFailure::Unavailable => {
                Self::Unavailable("no majority of the group's replicas is reachable".to_owned())
            }
            RequestFailure::Refused(why) => Self::Refused(why),
        }
    }
}

async fn query_here(leader: &Arc<Replica>, replicas: &[Arc<Replica>], query: Query) -> Result<Answer, RequestFailure> {
    if let Query::UserEpoch { known } = query {
        return Box::pin(watch_users(leader, known)).await;
    }
    if let Query::LeasedObject(query) = query {
        return Box::pin(leased_object(leader, query)).await;
    }
    if let Query::Export(request) = query {
        return Box::pin(export::serve(leader, replicas, *request)).await.map(Answer::Export);
    }
    leader.applied(read_index(leader, replicas).await?).await?;
    leader.query(query).await
}

/// Returns the version (epoch) of the user table as soon as it differs from `known`, or within [`LONG_POLL_TIMEOUT`].
/// Holds no lock or reader meanwhile.
async fn watch_users(leader: &Replica, known: u64) -> Result<Answer, RequestFailure> {
    // Align the timeout with other timers, so that the next poll shares their wake-up too.
    let until = Instant::now() + LONG_POLL_TIMEOUT / 2 + timer::until_next(LONG_POLL_TIMEOUT / 2);
    let mut applied = leader.next.clone();
    loop {
        applied.mark_unchanged();
        let answer = leader.query(Query::UserEpoch { known }).await?;
        let waits = matches!(answer, Answer::UserTable { epoch, .. } if epoch == known) && Instant::now() < until;
        if !waits || !matches!(tokio::time::timeout_at(until, applied.changed()).await, Ok(Ok(()))) {
            return Ok(answer);
        }
    }
}

/// Serves a remote command, query or membership change if a local replica leads the group; otherwise replies
/// `NotLeader`.
async fn serve_request(target: &Replica, replicas: &[Arc<Replica>], body: Body, level: Level) -> Reply {
    // Any local leader will do, even if it is not the addressed replica.
    let Some(leader) = leader_of(replicas) else {
        return Reply::NotLeader(target.known_leader().map(|(_, replica, disk)| (replica, disk)));
    };
    let result = match body {
        Body::Command(encoded) => {
            let encoded = Bytes::from(encoded.into_vec());
            match codec::decode_envelope(&encoded) {
                Ok(envelope) => with_remote_timeout(leader.propose(envelope, encoded, level)).await.map(Reply::Command),
                Err(error) => Err(RequestFailure::Refused(error.to_string())),
            }
        }
        Body::Query(query) => with_remote_timeout(query_here(&leader, replicas, *query))
            .await
            .map(|answer| Reply::Query(Box::new(answer))),
        Body::AddLearner { replica, disk } => {
            Change::AddLearner(replica, disk).execute(&leader, CHANGE_TIMEOUT).await.map(|()| Reply::MembershipChanged)
        }
        Body::SetVoters(voters) => {
            let change = Change::SetVoters(voters.into_iter().collect());
            change.execute(&leader, CHANGE_TIMEOUT).await.map(|()| Reply::MembershipChanged)
        }
        _ => Err(RequestFailure::Refused("the message is not a command, query or membership change".to_owned())),
    };
    result.unwrap_or_else(Reply::from)
}

/// Applies [`REMOTE_TIMEOUT`], after which the remote caller has stopped waiting.
async fn with_remote_timeout<T>(answer: impl Future<Output = Result<T, RequestFailure>>) -> Result<T, RequestFailure> {
    tokio::time::timeout(REMOTE_TIMEOUT, answer).await.unwrap_or(Err(RequestFailure::Unavailable))
}

/// Handles a message from another replica of the group.
async fn serve_peer(target: &Replica, body: Body) -> Result<Reply, Box<dyn std::error::Error + Send + Sync>> {
    Ok(match body {
        Body::Append(append) => Reply::Append(target.append(append.into_request()?).await?.into()),
        Body::Vote(request) => Reply::Vote(target.raft.vote(request.into()).await?.into()),
        Body::PreVote(request) => Reply::Vote(target.raft.pre_vote(request.into()).await?.into()),
        Body::TransferLeader { from, to, last } => {
            let request = TransferLeaderRequest::new(from.into(), to, last.map(LogId::from));
            Reply::TransferLeader(target.raft.handle_transfer_leader(request).await?.is_ok())
        }
        Body::Repair(request) => Reply::Repair(target.serve_repair(request).await),
        body => Box::pin(target.receive_snapshot(body)).await?,
    })
}

impl MetaService for Replicas {
    fn leader(&self, group: GroupId) -> Option<DiskId> {
        self.inner.likely_leader(group).map(|(_, disk)| disk)
    }

    fn command(&self, group: GroupId, envelope: Envelope) -> BoxFuture<'_, CommandResult> {
        self.command_anywhere(group, envelope).boxed()
    }

    fn query(&self, group: GroupId, query: Query) -> BoxFuture<'_, Result<Answer, ServiceError>> {
        self.query_anywhere(group, query).boxed()
    }
}

#[cfg(test)]
#[path = "service_test.rs"]
mod tests;
