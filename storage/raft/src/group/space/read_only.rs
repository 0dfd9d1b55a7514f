//! Linearizable reads from replicas that stopped because their disk ran out of space.
//!
//! The database on such a disk takes no more writes but can still be read. Its replicas are retained until the disk is
//! closed. They neither vote nor append, and they are not started again before they have been released here.
//!
//! A read that begins at t0 is served from the state of a replica L, running or retained, if after t0:
//!
//! 1. L was elected since it was started, and has applied an entry of its own term. Its state then includes all that
//!    earlier leaders committed, and every write and read of its own term, because it responds only after it has
//!    applied.
//! 2. A majority of the voters is in this process and has no entry of a later term. A later leader responds to nothing
//!    before it has committed such an entry, and a committed entry is never truncated. So none had responded by t0.

use std::sync::Arc;

use cairn_storage_api::meta::{Query, QueryResponse};
use cairn_storage_base::ballast;
use cairn_storage_base::types::{GroupId, ReplicaId};

use crate::group::read::established_leadership;
use crate::group::replica::Replica;
use crate::group::replicas::ReplicaRegistry;
use crate::proposer::GroupRequestError;

impl ReplicaRegistry {
    /// Keeps each stopping replica whose disk failed for lack of space, so that it can still serve reads.
    pub(crate) fn retain_for_reads(&self, stopping: &[Arc<Replica>]) {
        let mut retained = self.space_levels.read_only_replicas.write();
        for replica in stopping {
            let is_full = replica.db.watch_failure().borrow().as_deref().is_some_and(ballast::reports_out_of_space);
            if is_full
                && self.has_disk(replica.db.disk())
                && !retained.iter().any(|existing| Arc::ptr_eq(existing, replica))
            {
                retained.push(replica.clone());
            }
        }
    }

    /// Drops the stopped replicas that were kept to serve reads, if their disks were removed.
    pub(crate) fn release_read_only_replicas(&self) {
        let released: Vec<_> = self
            .space_levels
            .read_only_replicas
            .write()
            .extract_if(.., |replica| !self.has_disk(replica.db.disk()))
            .collect();
        // Drop them outside the lock, because that may close a database.
        drop(released);
    }

    fn read_only_replicas(&self, group: GroupId) -> Vec<Arc<Replica>> {
        self.space_levels.read_only_replicas.read().iter().filter(|replica| replica.group == group).cloned().collect()
    }

    /// Whether so many of the group's local voters have stopped on full disks that the group can commit nothing.
    pub(crate) fn is_read_only(&self, group: GroupId, running: &[Arc<Replica>]) -> bool {
        let retained = self.read_only_replicas(group);
        if retained.is_empty() {
            return false;
        }
        let memberships = retained.iter().chain(running).map(|replica| replica.membership());
        let Some(newest) = memberships.max_by_key(|membership| *membership.log_id()) else { return false };
        let can_write = |voter: &&ReplicaId| retained.iter().all(|replica| replica.id != **voter);
        newest.get_joint_config().iter().any(|voters| 2 * voters.iter().filter(can_write).count() <= voters.len())
    }

    /// Returns the replica whose state may serve a linearizable read, if some of the group's local replicas have
    /// stopped on full disks. `running` must have been collected after the read began, or a newer leader could be
    /// missed.
    pub(crate) fn find_read_only_leader(&self, group: GroupId, running: &[Arc<Replica>]) -> Option<Arc<Replica>> {
        let mut local_replicas = self.read_only_replicas(group);
        // A leader that can still commit serves reads in the usual way, with leases.
        let has_writable_leader =
            || running.iter().any(|replica| replica.term_if_leader().is_some()) && !self.is_read_only(group, running);
        if local_replicas.is_empty() || has_writable_leader() {
            return None;
        }
        local_replicas.extend(running.iter().cloned());
        local_replicas.iter().find(|replica| can_serve_reads(replica, &local_replicas)).cloned()
    }
}

/// Whether `leader` meets both conditions in the module's documentation, so that its state may serve a read.
fn can_serve_reads(leader: &Replica, local_replicas: &[Arc<Replica>]) -> bool {
    let Some((vote, _, membership)) = established_leadership(leader.id, &leader.raft, &leader.log) else {
        return false;
    };
    let applied = leader.with_metrics(|metrics| metrics.last_applied);
    let has_nothing_later = |voter: &&ReplicaId| {
        let mut instances = local_replicas.iter().filter(|replica| replica.id == **voter).peekable();
        instances.peek().is_some()
            && instances.all(|replica| {
                replica.log.last_log_id().is_none_or(|last| *last.committed_leader_id() <= vote.leader_id)
            })
    };
    let voter_sets = membership.get_joint_config();
    applied.is_some_and(|applied| *applied.committed_leader_id() == vote.leader_id)
        && voter_sets.iter().any(|voters| voters.contains(&leader.id))
        && voter_sets.iter().all(|voters| 2 * voters.iter().filter(has_nothing_later).count() > voters.len())
}

impl Replica {
    /// Serves a query on the replica that [`ReplicaRegistry::find_read_only_leader`] selected. Never grants a lease.
    pub(crate) async fn query_read_only(&self, query: Query) -> Result<QueryResponse, GroupRequestError> {
        match query {
            Query::LeasedObject(query) => self.query(query.into()).await,
            query => self.query(query).await,
        }
    }
}
