//! Membership changes on a group's leader: adding a learner, and replacing the voters through a joint membership.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_storage_api::cluster::report::CommittedVoters;
use cairn_storage_base::types::{DiskId, GroupId, ReplicaId};
use openraft::ChangeMembers;
use openraft::errors::RaftError;

use super::message::Body;
use super::replica::Replica;
use super::replicas::{ChangeError, Replicas};
use super::service::leader_of;
use crate::consensus;
use crate::proposer::RequestFailure;

/// How often to check whether a learner has caught up.
const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long a membership change may take before it is retried.
pub(super) const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(super) enum Change {
    AddLearner(ReplicaId, DiskId),
    SetVoters(BTreeMap<ReplicaId, DiskId>),
}

impl Change {
    pub(super) async fn execute(self, leader: &Replica, timeout: Duration) -> Result<(), RequestFailure> {
        tokio::time::timeout(timeout, leader.wake()).await.map_err(|_| RequestFailure::Unavailable)?;
        match self {
            Self::AddLearner(replica, disk) => add_learner(leader, replica, disk, timeout).await,
            Self::SetVoters(voters) => set_voters(leader, voters, timeout).await,
        }
    }

    pub(super) fn body(&self) -> Body {
        match self {
            Self::AddLearner(replica, disk) => Body::AddLearner { replica: *replica, disk: *disk },
            Self::SetVoters(voters) => Body::SetVoters(voters.iter().map(|(id, disk)| (*id, *disk)).collect()),
        }
    }
}

impl Replicas {
    /// Like [`Self::add_learner`], but makes one attempt, and only if a replica in this process leads the group.
    pub async fn add_learner_as_leader(
        &self,
        group: GroupId,
        replica: ReplicaId,
        disk: DiskId,
    ) -> Result<(), ChangeError> {
        self.change_as_leader(group, Change::AddLearner(replica, disk)).await
    }

    /// Like [`Self::change_membership`], but makes one attempt, and only if a replica in this process leads the group.
    /// A deposed leader thus cannot undo its successor's changes. A failure may leave the membership joint; the next
    /// successful call resolves it.
    pub async fn set_voters_as_leader(
        &self,
        group: GroupId,
        voters: BTreeMap<ReplicaId, DiskId>,
    ) -> Result<(), ChangeError> {
        self.change_as_leader(group, Change::SetVoters(voters)).await
    }

    /// Whether a replica here leads the group under a joint membership, which needs a majority of both the old and the
    /// new voters. openraft does not complete an interrupted change on its own.
    pub fn leads_joint_membership(&self, group: GroupId) -> bool {
        leader_of(&self.inner.replicas(group)).is_some_and(|leader| leader.membership().get_joint_config().len() > 1)
    }

    /// Whether a replica here leads the group and has committed its newest membership. Until then, the next leader may
    /// still need the voters that this membership removes.
    pub fn leads_committed_membership(&self, group: GroupId) -> bool {
        leader_of(&self.inner.replicas(group)).is_some_and(|leader| {
            leader.metrics(|now| now.committed_membership_config.log_id() == now.membership_config.log_id())
        })
    }

    /// Returns the committed voters of each group that a replica here leads.
    pub fn committed_voters(&self) -> Vec<CommittedVoters> {
        let mut led = Vec::new();
        for replica in self.inner.all() {
            let Some(term) = replica.leads() else { continue };
            let membership = replica.metrics(|now| now.committed_membership_config.clone());
            let votes_in_all = |id: &ReplicaId| membership.get_joint_config().iter().all(|half| half.contains(id));
            let replicas = membership.voter_ids().filter(votes_in_all).collect();
            led.push(CommittedVoters { group: replica.group, term, replicas });
        }
        led
    }

    async fn change_as_leader(&self, group: GroupId, change: Change) -> Result<(), ChangeError> {
        let leader = leader_of(&self.inner.replicas(group)).ok_or(ChangeError::Unavailable)?;
        change.execute(&leader, CHANGE_TIMEOUT).await.map_err(|failure| match failure {
            RequestFailure::Refused(why) => ChangeError::Refused(why),
            _ => ChangeError::Unavailable,
        })
    }
}

async fn add_learner(
    replica: &Replica,
    learner: ReplicaId,
    disk: DiskId,
    timeout: Duration,
) -> Result<(), RequestFailure> {
    if replica.unrepeatable.load(Ordering::Acquire)
        > replica.metrics(|metrics| metrics.purged.map_or(0, |id| id.index()))
    {
        // The learner would apply commands that this replica rejected for damage. Wait until those are purged.
        return Err(RequestFailure::Unavailable);
    }
    let caught_up = async {
        membership_result(replica.raft.add_learner(learner, disk, true).await)?;
        // openraft accepts a learner that lags slightly, even one that has never responded. Once it votes, a group
        // of one would block on it, so wait until it has the whole current log.
        let target = replica.metrics(|metrics| metrics.last_log_index);
        while replica.leads().is_some() {
            let matched = replica
                .metrics(|metrics| metrics.replication.as_ref().and_then(|all| all.get(&learner).copied().flatten()));
            if matched.is_some_and(|matched| Some(matched.index()) >= target) {
                return Ok(());
            }
            if replica.membership().get_node(&learner).is_none() {
                // Another change has removed it, so it receives no entries until it is added again.
                return Err(RequestFailure::Unavailable);
            }
            tokio::time::sleep(CATCH_UP_POLL_INTERVAL).await;
        }
        Err(RequestFailure::NotLeader(None))
    };
    tokio::time::timeout(timeout, caught_up).await.unwrap_or_else(|_| {
        tracing::warn!(group = %replica.group, %learner, %disk, "a new replica has not caught up yet; still waiting");
        Err(RequestFailure::Unavailable)
    })
}

async fn set_voters(
    replica: &Replica,
    voters: BTreeMap<ReplicaId, DiskId>,
    timeout: Duration,
) -> Result<(), RequestFailure> {
    let ids: BTreeSet<ReplicaId> = voters.keys().copied().collect();
    let change =
        ChangeMembers::Batch(vec![ChangeMembers::AddNodes(voters), ChangeMembers::ReplaceAllVoters(ids.clone())]);
    let changed = tokio::time::timeout(timeout, replica.raft.change_membership(change, false)).await;
    membership_result(changed.map_err(|_| RequestFailure::Unavailable)?)?;
    // Remove learners that are no longer needed.
    let membership = replica.membership();
    let others: BTreeSet<ReplicaId> =
        membership.nodes().map(|(replica, _)| *replica).filter(|replica| !ids.contains(replica)).collect();
    if others.is_empty() || replica.leads().is_none() {
        return Ok(());
    }
    let change = ChangeMembers::RemoveNodes(others);
    let changed = tokio::time::timeout(timeout, replica.raft.change_membership(change, false)).await;
    membership_result(changed.map_err(|_| RequestFailure::Unavailable)?)
}

type MembershipResult = Result<
    openraft::raft::ClientWriteResponse<consensus::Consensus>,
    RaftError<consensus::Consensus, openraft::errors::ClientWriteError<consensus::Consensus>>,
>;

fn membership_result(result: MembershipResult) -> Result<(), RequestFailure> {
    use openraft::errors::{ChangeMembershipError, ClientWriteError};
    match result {
        Ok(_) => Ok(()),
        Err(RaftError::APIError(
            ClientWriteError::ForwardToLeader(forward) | ClientWriteError::LogEntryDiscarded(forward),
        )) => Err(forward.into()),
        Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(ChangeMembershipError::InProgress(_)))) => {
            Err(RequestFailure::Busy)
        }
        Err(RaftError::APIError(error)) => Err(RequestFailure::Refused(error.to_string())),
        Err(RaftError::Fatal(_)) => Err(RequestFailure::Unavailable),
    }
}
