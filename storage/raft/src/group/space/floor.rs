//! Lets early garbage collection go on without a voter that cannot store the log, from cluster level 7. In place of an
//! entry, that voter stores the fact that it lacks the entry: its *recovery floor*. The protocol and its argument are in
//! [`cairn_storage_api::meta::garbage`].

use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use cairn_storage_base::runtime;
use cairn_storage_base::types::{ClusterLevel, DiskId, GroupId, ReplicaId};
use futures::future::join_all;
use parking_lot::Mutex;

use crate::consensus::LogId;
use crate::group::message::{SpaceReply, SpaceRequest};
use crate::group::replica::Replica;
use crate::group::replicas::{LocalReplicas, ReplicaRegistry};
use crate::group::service::local_leader;

/// A leader's knowledge of the other voters' recovery floors.
#[derive(Default)]
pub(crate) struct PeerRecoveryFloors {
    /// The index of the committed entry that each voter has last recorded.
    indexes: Mutex<HashMap<ReplicaId, u64>>,
    /// Held while requests are in flight.
    request_lock: Arc<tokio::sync::Mutex<()>>,
}

impl Replica {
    /// Returns the voters that this leader does not know to have durably stored the log up to `index`.
    fn voters_missing_entry(&self, index: u64) -> Vec<ReplicaId> {
        self.with_metrics(|metrics| {
            let matched = |voter: &ReplicaId| Some(metrics.replication.as_ref()?.get(voter)?.as_ref()?.index());
            metrics.membership_config.voter_ids().filter(|voter| matched(voter) < Some(index)).collect()
        })
    }

    /// Returns the voters from which `cairn recover` might continue without the entry at `index`.
    fn voters_that_could_undo(&self, index: u64) -> Vec<ReplicaId> {
        let mut voters = self.voters_missing_entry(index);
        let floors = self.peer_floors.indexes.lock();
        voters.retain(|voter| floors.get(voter) < Some(&index));
        voters
    }
}

impl LocalReplicas {
    /// Whether this process leads `group`, and every voter has durably stored the log up to `index`.
    pub fn is_stored_by_all_voters(&self, group: GroupId, index: u64) -> bool {
        local_leader(&self.registry.group_replicas(group))
            .is_some_and(|leader| leader.voters_missing_entry(index).is_empty())
    }

    /// Whether this process leads `group`, and every voter has stored either the log or a recovery floor up to `index`.
    pub fn survives_recovery(&self, group: GroupId, index: u64) -> bool {
        local_leader(&self.registry.group_replicas(group))
            .is_some_and(|leader| leader.voters_that_could_undo(index).is_empty())
    }

    /// Requests a recovery floor from each voter that lacks the committed entry at `index`, in the background. Only a
    /// voter that has no space, or does not run, agrees.
    pub fn request_recovery_floors(&self, group: GroupId, index: u64) {
        let Some(leader) = local_leader(&self.registry.group_replicas(group))
            .filter(|_| self.registry.cluster_level() >= ClusterLevel::V7)
        else {
            return;
        };
        // This leader has committed the entry, so any log that reaches its index in this term or a later one has it.
        let is_own_term = |committed: &LogId| Some(committed.committed_leader_id().term) == leader.term_if_leader();
        let committed =
            leader.log.state_for_reads().committed.filter(|committed| committed.index() >= index).filter(is_own_term);
        let Some(floor) = committed.map(|committed| LogId::new(*committed.committed_leader_id(), index)) else {
            return;
        };
        let Ok(request_guard) = leader.peer_floors.request_lock.clone().try_lock_owned() else { return };
        let registry = self.registry.clone();
        runtime::spawn(async move {
            let _request_guard = request_guard;
            let voters = leader.voters_that_could_undo(index);
            join_all(voters.into_iter().map(|voter| registry.request_recovery_floor(&leader, voter, floor))).await;
        });
    }
}

impl ReplicaRegistry {
    async fn request_recovery_floor(&self, leader: &Replica, voter: ReplicaId, floor: LogId) {
        let membership = leader.membership();
        let Some(disk) = membership.get_node(&voter).copied() else { return };
        let request = SpaceRequest::RaiseRecoveryFloor { disk, floor: (&floor).into() };
        if self.send_space_request(leader.group, voter, disk, request).await == Some(SpaceReply::Accepted) {
            let mut indexes = leader.peer_floors.indexes.lock();
            indexes.retain(|member, _| membership.get_node(member).is_some());
            indexes.insert(voter, floor.index());
        }
    }

    /// Raises the recovery floor of a voter that cannot catch up. One that is merely slow declines, and stays a safe
    /// source for a recovery.
    pub(super) async fn raise_floor_if_cannot_catch_up(
        &self,
        group: GroupId,
        replica: ReplicaId,
        disk: DiskId,
        floor: LogId,
    ) -> io::Result<SpaceReply> {
        let Some(db) = self.disk_db(disk) else { return Ok(SpaceReply::Declined) };
        let cannot_catch_up = match self.find_replica(group, replica) {
            Some(running) => running.shortage.has_recent_shortage(),
            None => self.has_stopped(group, replica),
        };
        let raise = move || {
            if !db.list_replica_records()?.iter().any(|it| (it.group, it.replica) == (group, replica) && !it.retired) {
                // The voter's state is gone, so no recovery can continue from it.
                return Ok(SpaceReply::Accepted);
            }
            if !cannot_catch_up {
                return Ok(SpaceReply::Declined);
            }
            if db.is_space_exhausted() {
                db.ballast_demand.request_space();
                return Ok(SpaceReply::Declined);
            }
            db.raise_recovery_floor(group, replica, floor)?;
            metrics::counter!("cairn_raft_recovery_floors_total").increment(1);
            Ok(SpaceReply::Accepted)
        };
        runtime::spawn_blocking(raise).await?
    }
}
