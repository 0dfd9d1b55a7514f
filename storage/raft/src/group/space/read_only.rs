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

use cairn_storage_api::meta::{Answer, Query};
use cairn_storage_base::ballast;
use cairn_storage_base::types::{GroupId, ReplicaId};

use crate::group::read::established;
use crate::group::replica::Replica;
use crate::group::replicas::Inner;
use crate::proposer::RequestFailure;

impl Inner {
    /// Keeps each stopping replica whose disk failed for lack of space, so that it can still serve reads.
    pub(crate) fn retain_for_reads(&self, stopping: &[Arc<Replica>]) {
        let mut retained = self.rooms.retained.write();
        for replica in stopping {
            let is_full = replica.disk.failure().borrow().as_deref().is_some_and(ballast::is_out_of_space);
            if is_full && self.has_disk(replica.disk.disk()) && !retained.iter().any(|kept| Arc::ptr_eq(kept, replica))
            {
                retained.push(replica.clone());
            }
        }
    }

    /// Drops the stopped replicas that were kept to serve reads, if their disks were removed.
    pub(crate) fn release_retained(&self) {
        let released: Vec<_> =
            self.rooms.retained.write().extract_if(.., |replica| !self.has_disk(replica.disk.disk())).collect();
        // Drop them outside the lock, because that may close a database.
        drop(released);
    }

    fn retained(&self, group: GroupId) -> Vec<Arc<Replica>> {
        self.rooms.retained.read().iter().filter(|replica| replica.group == group).cloned().collect()
    }

    /// Whether so many of the group's local voters have stopped on full disks that the group can commit nothing.
    pub(crate) fn is_read_only(&self, group: GroupId, running: &[Arc<Replica>]) -> bool {
        let retained = self.retained(group);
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
    pub(crate) fn last_leader(&self, group: GroupId, running: &[Arc<Replica>]) -> Option<Arc<Replica>> {
        let mut here = self.retained(group);
        // A leader that can still commit serves reads in the usual way, with leases.
        let is_led = || running.iter().any(|replica| replica.leads().is_some()) && !self.is_read_only(group, running);
        if here.is_empty() || is_led() {
            return None;
        }
        here.extend(running.iter().cloned());
        here.iter().find(|replica| is_last_leader(replica, &here)).cloned()
    }
}

/// Whether `leader` meets both conditions in the module's documentation, so that its state may serve a read.
fn is_last_leader(leader: &Replica, here: &[Arc<Replica>]) -> bool {
    let Some((vote, _, membership)) = established(leader.id, &leader.raft, &leader.log) else { return false };
    let applied = leader.metrics(|metrics| metrics.last_applied);
    let has_nothing_later = |voter: &&ReplicaId| {
        let mut incarnations = here.iter().filter(|replica| replica.id == **voter).peekable();
        incarnations.peek().is_some()
            && incarnations
                .all(|replica| replica.log.last().is_none_or(|last| *last.committed_leader_id() <= vote.leader_id))
    };
    let sets = membership.get_joint_config();
    applied.is_some_and(|applied| *applied.committed_leader_id() == vote.leader_id)
        && sets.iter().any(|voters| voters.contains(&leader.id))
        && sets.iter().all(|voters| 2 * voters.iter().filter(has_nothing_later).count() > voters.len())
}

impl Replica {
    /// Serves a query on the replica that [`Inner::last_leader`] selected. Never grants a lease.
    pub(crate) async fn query_as_last_leader(&self, query: Query) -> Result<Answer, RequestFailure> {
        match query {
            Query::LeasedObject(query) => self.query(query.into()).await,
            query => self.query(query).await,
        }
    }
}
