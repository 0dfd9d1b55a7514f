//! Membership changes on a group's leader: adding a learner, and replacing the voters through a joint membership.
//!
//! openraft would add or remove a single voter in one step, which the remaining voters can commit without a majority of
//! the old ones. `cairn recover` could then find half of the old voters, and wrongly conclude that their logs have every
//! committed entry. So this module builds the memberships itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_storage_api::cluster::report::CommittedVoters;
use cairn_storage_base::types::{DiskId, GroupId, ReplicaId};
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::raft::Precondition;

use super::message::RaftMessageBody;
use super::replica::Replica;
use super::replicas::{LocalReplicas, MembershipChangeError};
use super::service::local_leader;
use crate::consensus::{Membership, Payload, RaftTypes};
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
        replica.raft.add_learner(learner, disk, true).await.map_err(to_request_error)?;
        // openraft accepts a learner that lags slightly, and also returns if the learner or the leadership is gone.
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
    let change = async {
        let newest = replica.membership();
        let mut last_membership_log_id = *newest.log_id();
        let mut membership = newest.membership().clone();
        loop {
            membership = next_membership(&membership, &voters)?;
            let unchanged = Precondition::LastMembershipLogId { last_membership_log_id };
            let committed = replica.raft.append_membership(membership.clone(), Payload::Blank, [unchanged]).await;
            last_membership_log_id = Some(committed.map_err(to_request_error)?.log_id);
            if membership.get_joint_config().len() == 1 {
                return Ok(());
            }
        }
    };
    tokio::time::timeout(timeout, change).await.unwrap_or(Err(GroupRequestError::Unavailable))
}

/// Returns the next step from `current` to a group of exactly these `voters`: first a joint membership, then the goal.
fn next_membership(
    current: &Membership,
    voters: &BTreeMap<ReplicaId, DiskId>,
) -> Result<Membership, GroupRequestError> {
    let goal: BTreeSet<ReplicaId> = voters.keys().copied().collect();
    let mut members = voters.clone();
    members.extend(current.nodes().map(|(replica, disk)| (*replica, *disk)));
    let voter_sets = if current.get_joint_config().contains(&goal) {
        members.retain(|replica, _| goal.contains(replica));
        vec![goal]
    } else {
        current.get_joint_config().last().cloned().into_iter().chain([goal]).collect()
    };
    Membership::new(voter_sets, members).map_err(|error| GroupRequestError::Refused(error.to_string()))
}

fn to_request_error(error: RaftError<RaftTypes, ClientWriteError<RaftTypes>>) -> GroupRequestError {
    let RaftError::APIError(error) = error else { return GroupRequestError::Unavailable };
    match error {
        ClientWriteError::ForwardToLeader(forward) | ClientWriteError::LogEntryDiscarded(forward) => forward.into(),
        // Another change is in progress, or a new leader has not yet committed an entry.
        ClientWriteError::PreconditionFailed(_)
        | ClientWriteError::ChangeMembershipError(
            ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
        ) => GroupRequestError::Busy,
        error => GroupRequestError::Refused(error.to_string()),
    }
}
