//! Linearizable reads. Finds the entry that a leader must have applied before it may serve a read, using Raft's
//! ReadIndex (section 6.4 of the dissertation): take the committed index, then confirm leadership with a majority.
//!
//! If a majority of the voters run in this process, their votes are checked directly, without messages. Otherwise
//! openraft sends one round of heartbeats for all reads that arrived before the round began. A round also grants a
//! `lease`, under which reads need no round. Only reads renew the lease, so an idle group sends nothing for it.

use std::sync::Arc;

use cairn_storage_api::meta::query::ObjectQuery;
use cairn_storage_api::meta::record::BucketSetting;
use cairn_storage_api::meta::{Query, QueryResponse};
use cairn_storage_base::supervisor::tasks;
use cairn_storage_base::types::ReplicaId;
use openraft::ReadPolicy;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{LinearizableReadError, RaftError};
use tokio::sync::{mpsc, oneshot};

use super::replica::Replica;
use crate::consensus::{StoredMembership, Vote};
use crate::log_store::RaftLogStore;
use crate::proposer::GroupRequestError;
use crate::replica_tasks::ReplicaTasks;
use crate::settings::RaftSettings;
use crate::state_machine::Raft;

/// Returns the read index of `leader`, which also confirms that it led at some time during this call.
pub(super) async fn confirm_read_index(leader: &Replica, replicas: &[Arc<Replica>]) -> Result<u64, GroupRequestError> {
    match local_read_index(leader, replicas) {
        Some(index) => Ok(index),
        None => leader.read_rounds.confirm_read_index().await,
    }
}

/// Returns the read index of `leader` using only the replicas in this process, or `None` if they cannot confirm it.
///
/// Correctness: let the read begin at t0. After t0 we take the committed index. The log store records that index before
/// any command is acknowledged, and the index is that of an entry of this leader's own term. Then we check the votes. A
/// replica passes a new vote to its log before any peer sees it. So a replica whose log still has this leader's vote
/// had not helped elect a later leader by t0. If such replicas are a majority, no later leader existed at t0, and every
/// command acknowledged by t0 is at or before the committed index.
///
/// The majority must be counted under the newest membership in the leader's log; an older one may be obsolete.
pub(crate) fn local_read_index(leader: &Replica, replicas: &[Arc<Replica>]) -> Option<u64> {
    let (vote, committed, membership) = established_leadership(leader.id, &leader.raft, &leader.log)?;
    let voter_sets = membership.get_joint_config();
    let confirmed = voter_sets.iter().all(|voters| {
        let is_follower = |replica: &&Arc<Replica>| {
            voters.contains(&replica.id) && !replica.is_stopped() && replica.log.vote() == Some(vote)
        };
        2 * replicas.iter().filter(is_follower).count() > voters.len()
    });
    (confirmed && !voter_sets.is_empty()).then_some(committed)
}

/// Returns the vote, committed index and newest membership of replica `id`, if it is a leader that has committed an
/// entry of its own term.
pub(crate) fn established_leadership(
    id: ReplicaId,
    raft: &Raft,
    log: &RaftLogStore,
) -> Option<(Vote, u64, Arc<StoredMembership>)> {
    let log_state = log.state_for_reads();
    let vote = log_state.elected_vote(id)?;
    let committed = log_state.committed.filter(|id| *id.committed_leader_id() == vote.leader_id)?;
    let membership = raft.server_metrics().borrow_watched().membership_config.clone();
    if let Some(newest) = log_state.membership_index
        && membership.log_id().is_none_or(|id| id.index() != newest)
    {
        return None;
    }
    Some((vote, committed.index(), membership))
}

/// Whether the replica may take a leader lease: it must have committed an entry of its own term, and be a voter of a
/// membership that is not joint. See points 4 and 5 in `lease`.
fn may_hold_lease(id: ReplicaId, raft: &Raft, log: &RaftLogStore) -> bool {
    established_leadership(id, raft, log)
        .is_some_and(|(.., membership)| matches!(&membership.get_joint_config()[..], [voters] if voters.contains(&id)))
}

/// Serves `Query::LeasedObject`: looks up an object and, if possible, grants a lease under which the gateway may reuse
/// the response.
pub(crate) async fn serve_leased_object(
    leader: &Replica,
    query: ObjectQuery,
) -> Result<QueryResponse, GroupRequestError> {
    leader.wait_until_applied(leader.read_rounds.confirm_read_index().await?).await?;
    // Grant no lease in a bucket with event listeners, which `Command::affected_scopes` does not cover. The settings epoch,
    // compared in the final `match`, proves that none was added before the grant.
    let granted = match leader.query(Query::BucketSettings { bucket: query.bucket }).await? {
        QueryResponse::BucketSettings { settings: Some(epoch), values }
            if values.iter().all(|(setting, _)| *setting != BucketSetting::Listened) =>
        {
            leader.log.leases().grant_key_lease(query.bucket, &query.key).map(|lease| (epoch, lease))
        }
        _ => None,
    };
    // The grant may be of a later term than the read index, with other leaders' entries in between.
    if let Some(committed) = granted.and(leader.log.state_for_reads().committed) {
        leader.wait_until_applied(committed.index()).await?;
    }
    Ok(match (leader.query(query.into()).await?, granted) {
        (QueryResponse::Object { settings: Some(settings), object, marker }, Some((epoch, lease)))
            if settings == epoch =>
        {
            QueryResponse::LeasedObject { settings, object, marker, lease }
        }
        (response, _) => response,
    })
}

/// Handle to the task that runs a leader's ReadIndex rounds. Dropping it ends the task.
pub(crate) struct ReadIndexRounds {
    queue: mpsc::Sender<oneshot::Sender<Result<u64, GroupRequestError>>>,
    log: RaftLogStore,
    lease_reads: metrics::Counter,
}

impl ReadIndexRounds {
    pub(crate) fn start(
        id: ReplicaId,
        raft: Raft,
        log: RaftLogStore,
        settings: &RaftSettings,
        owner: &ReplicaTasks,
    ) -> Self {
        let (queue, receiver) = mpsc::channel(settings.queued_queries);
        owner.spawn(tasks::RAFT_READS, Box::pin(run_read_rounds(id, raft, log.clone(), settings.leases, receiver)));
        Self { queue, log, lease_reads: metrics::counter!("cairn_raft_lease_reads_total") }
    }

    /// Returns the read index: immediately under a lease, otherwise once a majority confirms the leader after this
    /// call.
    pub(crate) async fn confirm_read_index(&self) -> Result<u64, GroupRequestError> {
        let renew = || drop(self.queue.try_send(oneshot::channel().0));
        // Check the lease first: every command acknowledged by then is at or before the committed index read next.
        if self.log.leases().check_lease_and_renew_if_due(renew)
            && let Some(committed) = self.log.state_for_reads().committed
        {
            self.lease_reads.increment(1);
            return Ok(committed.index());
        }
        let (waiter, response) = oneshot::channel();
        self.queue.try_send(waiter).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => GroupRequestError::Busy,
            mpsc::error::TrySendError::Closed(_) => GroupRequestError::Unavailable,
        })?;
        response.await.unwrap_or(Err(GroupRequestError::Unavailable))
    }
}

async fn run_read_rounds(
    id: ReplicaId,
    raft: Raft,
    log: RaftLogStore,
    takes_leases: bool,
    mut queue: mpsc::Receiver<oneshot::Sender<Result<u64, GroupRequestError>>>,
) {
    let rounds = metrics::counter!("cairn_raft_read_rounds_total");
    let mut waiters = Vec::new();
    while queue.recv_many(&mut waiters, usize::MAX).await > 0 {
        rounds.increment(1);
        let round = log.leases().capture_round_start();
        let result = match raft.get_read_linearizer(ReadPolicy::ReadIndex).await {
            Ok(linearizer) => Ok(linearizer.read_log_id().index()),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => Err(forward.into()),
            Err(_) => Err(GroupRequestError::Unavailable),
        };
        if takes_leases && result.is_ok() && may_hold_lease(id, &raft, &log) {
            log.leases().renew_lease_from_round(round);
        }
        for waiter in waiters.drain(..) {
            // The caller may have stopped waiting.
            let _ = waiter.send(result.clone());
        }
    }
}
