//! Elects a leader right after a restart in groups whose members all run in this process. Election timeouts and the
//! wait for an earlier leader lease protect a leader in another process, which such a group cannot have. See case 7 in
//! `lease`.

use std::collections::BTreeSet;
use std::sync::Arc;

use cairn_storage_base::types::ReplicaId;
use futures::future::join_all;
use openraft::raft::TransferLeaderRequest;

use super::replica::Replica;
use super::replicas::LocalReplicas;
use crate::lease::ReadLeases;

/// The target of a transfer that makes no replica campaign.
const NO_SUCCESSOR: ReplicaId = ReplicaId(u64::MAX);

impl LocalReplicas {
    /// Starts an election in each group whose members have all just restarted in this process. Call it once the
    /// replicas of all disks are started. Other groups are left to their election timeouts, as is any group in which
    /// this election fails. Does not return while a replica hangs.
    pub async fn elect_local_groups(&self) {
        let groups: BTreeSet<_> = self.registry.all_replicas().iter().map(|replica| replica.group).collect();
        join_all(groups.into_iter().map(|group| elect_if_restarted(self.registry.group_replicas(group)))).await;
    }
}

async fn elect_if_restarted(replicas: Arc<[Arc<Replica>]>) {
    let stored_votes: Vec<_> = replicas.iter().map(|replica| replica.log.vote()).collect();
    if !is_whole_restarted_group(&replicas).await {
        return;
    }
    let leases: Vec<&ReadLeases> = replicas.iter().map(|replica| &**replica.log.leases()).collect();
    ReadLeases::record_group_restart(&leases);
    for (replica, vote) in replicas.iter().zip(stored_votes) {
        // A transfer releases a follower from its promise to the previous leader, and is ignored if it has voted since.
        if let Some(vote) = vote {
            let _ = replica.raft.handle_transfer_leader(TransferLeaderRequest::new(vote, NO_SUCCESSOR, None)).await;
        }
    }
    // The replica with the newest log and term gets every vote. Among equals, prefer the previous leader.
    let candidate = replicas.iter().max_by_key(|replica| {
        let vote = replica.log.vote().map(|vote| (vote.leader_id.term, vote.leader_id.node_id == replica.id));
        (replica.log.last_log_id(), vote)
    });
    if let Some(candidate) = candidate {
        let with_pre_vote = true;
        // This fails only if the replica has stopped, which `upkeep` reports.
        let _ = candidate.raft.trigger().elect(with_pre_vote).await;
    }
}

/// Whether `replicas` are exactly the members of their group, all voters, and none has voted since it started.
///
/// Every log must end in this membership. A later one would have needed a joint membership in a majority of these logs,
/// and the leader of an earlier one gave up its lease before it proposed the change.
async fn is_whole_restarted_group(replicas: &[Arc<Replica>]) -> bool {
    let local: BTreeSet<_> = replicas.iter().map(|replica| replica.id).collect();
    for replica in replicas {
        // Ask openraft itself: its metrics are empty just after a start.
        let newest = replica.raft.with_raft_state(|state| state.membership_state.effective().membership().clone());
        let Ok(membership) = newest.await else { return false };
        let has_local_voters = matches!(&membership.get_joint_config()[..], [voters] if *voters == local);
        if !has_local_voters || membership.non_write_voter_ids().next().is_some() {
            return false;
        }
    }
    replicas.iter().all(|replica| !replica.is_stopped() && !replica.log.has_new_vote())
}

#[cfg(test)]
#[path = "restart_test.rs"]
mod tests;
