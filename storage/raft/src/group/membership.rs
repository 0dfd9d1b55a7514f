//! Membership changes on a group's leader: adding a learner, and replacing the voters through a joint membership.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_storage_api::cluster::report::CommittedVoters;
use cairn_storage_base::types::{DiskId, GroupId, ReplicaId};
use openraft::ChangeMembers;
use openraft::errors::RaftError;

use super::message::RaftMessageBody;
use super::replica::Replica;
use super::replicas::{LocalReplicas, MembershipChangeError};
use super::service::local_leader;
use crate::consensus;
use crate::proposer::GroupRequestError;

/// How often to check whether a learner has caught up.
const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long a membership change may take before it is retried.
pub(super) const MEMBERSHIP_CHANGE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(super) enum MembershipChange {
    AddLearner(ReplicaId, DiskId),
    SetVoters(BTreeMap<ReplicaId, DiskId>),
}

impl MembershipChange {
    pub(super) async fn execute(self, leader: &Replica, timeout: Duration) -> Result<(), GroupRequestError> {
        tokio::time::timeout(timeout, leader.wake_from_quiescence())
            .await
            .map_err(|_| GroupRequestError::Unavailable)?;
        match self {
            Self::AddLearner(replica, disk) => add_learner_and_await_catch_up(leader, replica, disk, timeout).await,
            Self::SetVoters(voters) => set_voters(leader, voters, timeout).await,
        }
    }

    pub(super) fn to_message_body(&self) -> RaftMessageBody {
        match self {
            Self::AddLearner(replica, disk) => RaftMessageBody::AddLearner { replica: *replica, disk: *disk },
            Self::SetVoters(voters) => {
                RaftMessageBody::SetVoters(voters.iter().map(|(id, disk)| (*id, *disk)).collect())
            }
        }
    }
}

impl LocalReplicas {
    /// Like [`Self::add_learner`], but makes one attempt, and only if a replica in this process leads the group.
    pub async fn add_learner_as_leader(
        &self,
        group: GroupId,
        replica: ReplicaId,
        disk: DiskId,
    ) -> Result<(), MembershipChangeError> {
        self.change_as_leader(group, MembershipChange::AddLearner(replica, disk)).await
    }

    /// Like [`Self::change_membership`], but makes one attempt, and only if a replica in this process leads the group.
    /// A deposed leader thus cannot undo its successor's changes. A failure may leave the membership joint; the next
    /// successful call resolves it.
    pub async fn set_voters_as_leader(
        &self,
        group: GroupId,
        voters: BTreeMap<ReplicaId, DiskId>,
    ) -> Result<(), MembershipChangeError> {
        self.change_as_leader(group, MembershipChange::SetVoters(voters)).await
    }

    /// Whether a replica here leads the group under a joint membership, which needs a majority of both the old and the
    /// new voters. openraft does not complete an interrupted change on its own.
    pub fn leads_joint_membership(&self, group: GroupId) -> bool {
        local_leader(&self.registry.group_replicas(group))
            .is_some_and(|leader| leader.membership().get_joint_config().len() > 1)
    }

    /// Whether a replica here leads the group and has committed its newest membership. Until then, the next leader may
    /// still need the voters that this membership removes.
    pub fn leads_committed_membership(&self, group: GroupId) -> bool {
        local_leader(&self.registry.group_replicas(group)).is_some_and(|leader| {
            leader.with_metrics(|metrics| {
                metrics.committed_membership_config.log_id() == metrics.membership_config.log_id()
            })
        })
    }

    /// Returns the committed voters of each group that a replica here leads.
    pub fn committed_voters(&self) -> Vec<CommittedVoters> {
        let mut groups = Vec::new();
        for replica in self.registry.all_replicas() {
            let Some(term) = replica.term_if_leader() else { continue };
            let membership = replica.with_metrics(|metrics| metrics.committed_membership_config.clone());
            let votes_in_all = |id: &ReplicaId| membership.get_joint_config().iter().all(|half| half.contains(id));
            let replicas = membership.voter_ids().filter(votes_in_all).collect();
            groups.push(CommittedVoters { group: replica.group, term, replicas });
        }
        groups
    }

    async fn change_as_leader(&self, group: GroupId, change: MembershipChange) -> Result<(), MembershipChangeError> {
        let leader = local_leader(&self.registry.group_replicas(group)).ok_or(MembershipChangeError::Unavailable)?;
        change.execute(&leader, MEMBERSHIP_CHANGE_TIMEOUT).await.map_err(|failure| match failure {
            GroupRequestError::Refused(reason) => MembershipChangeError::Refused(reason),
            _ => MembershipChangeError::Unavailable,
        })
    }
}

async fn add_learner_and_await_catch_up(
    replica: &Replica,
    learner: ReplicaId,
    disk: DiskId,
    timeout: Duration,
) -> Result<(), GroupRequestError> {
    if replica.unrepeatable_index.load(Ordering::Acquire)
        > replica.with_metrics(|metrics| metrics.purged.map_or(0, |id| id.index()))
    {
        // The learner would apply commands that this replica rejected for damage. Wait until those are purged.
        return Err(GroupRequestError::Unavailable);
    }
    let caught_up = async {
        map_membership_result(replica.raft.add_learner(learner, disk, true).await)?;
        // openraft accepts a learner that lags slightly, even one that has never responded. Once it votes, a group
        // of one would block on it, so wait until it has the whole current log.
        let target = replica.with_metrics(|metrics| metrics.last_log_index);
        while replica.term_if_leader().is_some() {
            let matched = replica.with_metrics(|metrics| {
                metrics.replication.as_ref().and_then(|all| all.get(&learner).copied().flatten())
            });
            if matched.is_some_and(|matched| Some(matched.index()) >= target) {
                return Ok(());
            }
            if replica.membership().get_node(&learner).is_none() {
                // Another change has removed it, so it receives no entries until it is added again.
                return Err(GroupRequestError::Unavailable);
            }
            tokio::time::sleep(CATCH_UP_POLL_INTERVAL).await;
        }
        Err(GroupRequestError::NotLeader(None))
    };
    tokio::time::timeout(timeout, caught_up).await.unwrap_or_else(|_| {
        tracing::warn!(group = %replica.group, %learner, %disk, "a new replica has not caught up yet; still waiting");
        Err(GroupRequestError::Unavailable)
    })
}

async fn set_voters(
    replica: &Replica,
    voters: BTreeMap<ReplicaId, DiskId>,
    timeout: Duration,
) -> Result<(), GroupRequestError> {
    let ids: BTreeSet<ReplicaId> = voters.keys().copied().collect();
    let change =
        ChangeMembers::Batch(vec![ChangeMembers::AddNodes(voters), ChangeMembers::ReplaceAllVoters(ids.clone())]);
    let changed = tokio::time::timeout(timeout, replica.raft.change_membership(change, false)).await;
    map_membership_result(changed.map_err(|_| GroupRequestError::Unavailable)?)?;
    // Remove learners that are no longer needed.
    let membership = replica.membership();
    let unneeded: BTreeSet<ReplicaId> =
        membership.nodes().map(|(replica, _)| *replica).filter(|replica| !ids.contains(replica)).collect();
    if unneeded.is_empty() || replica.term_if_leader().is_none() {
        return Ok(());
    }
    let change = ChangeMembers::RemoveNodes(unneeded);
    let changed = tokio::time::timeout(timeout, replica.raft.change_membership(change, false)).await;
    map_membership_result(changed.map_err(|_| GroupRequestError::Unavailable)?)
}

type MembershipResult = Result<
    openraft::raft::ClientWriteResponse<consensus::RaftTypes>,
    RaftError<consensus::RaftTypes, openraft::errors::ClientWriteError<consensus::RaftTypes>>,
>;

fn map_membership_result(result: MembershipResult) -> Result<(), GroupRequestError> {
    use openraft::errors::{ChangeMembershipError, ClientWriteError};
    match result {
        Ok(_) => Ok(()),
        Err(RaftError::APIError(
            ClientWriteError::ForwardToLeader(forward) | ClientWriteError::LogEntryDiscarded(forward),
        )) => Err(forward.into()),
        Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(ChangeMembershipError::InProgress(_)))) => {
            Err(GroupRequestError::Busy)
        }
        Err(RaftError::APIError(error)) => Err(GroupRequestError::Refused(error.to_string())),
        Err(RaftError::Fatal(_)) => Err(GroupRequestError::Unavailable),
    }
}
