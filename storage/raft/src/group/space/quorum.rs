//! Finds out whether a group can commit without its starved voters. Free space alone does not tell: a voter with ample
//! space may be down, or wait for a snapshot. So the leader also looks at which voters lag, and a follower at whether the
//! commit index moves.
//!
//! A starved follower takes only the entries that the leader accepted before it noticed. It takes no backlog of committed
//! entries, which could exhaust its disk whenever another voter restarts. A new leader does not know the commit index
//! yet, so a follower cannot always recognize a backlog. An allowance of bytes limits what it takes then.

use std::time::Duration;

use cairn_storage_base::types::ReplicaId;
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{SpaceLevel, growth_bytes};
use crate::consensus::{LogId, RaftTypes, StoredMembership, Vote};
use crate::group::replica::Replica;

/// How long a starved follower gives the other voters to commit an entry without it.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns how many bytes of overdue entries a replica takes while its disk is starved. Many replicas share the disk.
pub(super) fn overdue_allowance(reserve: u64) -> u64 {
    (reserve / 64).max(1 << 20)
}

/// A starved follower's record of its leader's progress.
#[derive(Default)]
pub(crate) struct CommitWatch(Mutex<CommitWatchState>);

#[derive(Default)]
struct CommitWatchState {
    wait: Option<CommitWait>,
    /// The part of the allowance that is used.
    admitted_bytes: u64,
}

/// Entries after `committed` have been waiting for this follower `since` then.
#[derive(Clone, Copy)]
struct CommitWait {
    leader: Vote,
    committed: Option<LogId>,
    since: Instant,
}

impl CommitWatch {
    /// Restores the allowance. Call it when the disk is not starved.
    pub(crate) fn reset(&self) {
        *self.0.lock() = CommitWatchState::default();
    }

    /// Uses a part of the allowance. The next append waits again, so that the disk is measured in between.
    pub(super) fn charge(&self, bytes: u64) {
        let mut watch = self.0.lock();
        watch.admitted_bytes += bytes;
        watch.wait = None;
    }
}

/// Whether the voters that `counts` accepts are a majority; in a joint configuration, of both sets.
pub(super) fn is_majority(membership: &StoredMembership, counts: impl Fn(&ReplicaId) -> bool) -> bool {
    let mut voter_sets = membership.get_joint_config().iter();
    voter_sets.all(|voters| 2 * voters.iter().filter(|voter| counts(voter)).count() > voters.len())
}

impl Replica {
    /// Whether this leader needs a starved voter for a majority, because others lag.
    pub(super) fn depends_on_starved_voter(&self, membership: &StoredMembership) -> bool {
        let is_starved = |voter: &ReplicaId| {
            membership.get_node(voter).is_some_and(|disk| self.space_levels.level_of(*disk) == SpaceLevel::Starved)
        };
        membership.voter_ids().any(|voter| is_starved(&voter))
            && !is_majority(membership, |voter| !is_starved(voter) && !self.lags.is_lagging(*voter))
    }

    /// Records that the entries of `request` are waiting. Returns whether the other voters have failed to commit them in
    /// time, and this follower may still take them.
    pub(super) fn record_wait_and_check_overdue(&self, request: &AppendEntriesRequest<RaftTypes>) -> bool {
        let (leader, committed) = (request.vote, request.leader_commit);
        if self.log.last_log_id() < committed {
            return false;
        }
        let mut watch = self.commit_watch.0.lock();
        let unchanged = watch.wait.filter(|wait| (wait.leader, wait.committed) == (leader, committed));
        let wait = unchanged.unwrap_or_else(|| CommitWait { leader, committed, since: Instant::now() });
        watch.wait = Some(wait);
        wait.since.elapsed() >= COMMIT_TIMEOUT && watch.admitted_bytes < overdue_allowance(self.db.reserve_bytes)
    }

    /// Returns whether the entries of `request` are overdue, and charges them to the allowance if so.
    pub(super) fn admit_overdue_entries(&self, request: &AppendEntriesRequest<RaftTypes>) -> bool {
        if !self.record_wait_and_check_overdue(request) {
            return false;
        }
        let last = self.log.last_log_id();
        let bytes: usize = request.entries.iter().filter(|entry| Some(entry.log_id) > last).map(growth_bytes).sum();
        // A new leader searches for the end of this log with appends that repeat entries or leave a gap. They add nothing.
        if bytes > 0 && request.prev_log_id <= last {
            self.commit_watch.charge(bytes as u64);
        }
        true
    }
}
