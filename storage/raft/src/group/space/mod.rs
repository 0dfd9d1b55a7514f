//! Admission control by free disk space, as reported by the node.
//!
//! A leader rejects commands that grow the state while a majority of its voters' disks are short of space. So when all
//! disks fill up together, deletes still commit and every replica keeps up.
//!
//! If only a minority is short, the group continues and a disk may fill up further. At half of the reserve, before its
//! database could fail, the disk is *starved*: its replicas reject entries that grow the state. They fall behind like a
//! partitioned replica but keep their data, and catch up when space is available again. Freeing that space
//! must not depend on them: `floor` lets garbage collection go on, and `offer` replaces a voter whose own state is in
//! the way.
//!
//! If another voter is down or lags, a starved one may be needed after all; see `quorum`. It then takes the entries that
//! the leader has accepted, and the leader rejects further growth, so that deletes still commit.
//!
//! Another program may still fill a disk entirely. Below [`min_free_for_writes`] the disk is *exhausted*: its replicas reject
//! all commands, so that the database does not fail and they keep serving reads. A delete then releases a part of the
//! ballast, and is retried. If a write fails first, `read_only` takes over.

mod blob_files;
mod floor;
mod offer;
mod quorum;
mod read_only;
mod reclaim;
mod shortage;
mod state_size;

use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::time::Duration;
use std::{io, sync::Arc};

use cairn_storage_api::meta::Command;
use cairn_storage_base::ballast;
use cairn_storage_base::types::{DiskId, GroupId, ReplicaId};
use openraft::raft::AppendEntriesRequest;
use parking_lot::RwLock;

pub(super) use self::floor::PeerRecoveryFloors;
pub(super) use self::quorum::CommitWatch;
pub use self::reclaim::{ReclaimProgress, ReclaimUrgency};
pub(super) use self::shortage::ShortageTracker;
pub(super) use self::state_size::StateSizeCache;
use super::message::{RaftMessageBody, RaftReply, SpaceReply, SpaceRequest};
use super::replica::Replica;
use super::replicas::{LocalReplicas, ReplicaRegistry};
use crate::consensus::{Entry, Payload, RaftTypes, StoredMembership};
use crate::disk_db::DiskDb;
use crate::proposer::GroupRequestError;

/// How long a member may take to respond to a [`SpaceRequest`].
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// A disk's free space, relative to its reserve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SpaceLevel {
    /// At least the reserve is free.
    Ample,
    /// Less than the reserve is free.
    Short,
    /// Less than half of the reserve is free.
    Starved,
}

impl SpaceLevel {
    /// Classifies a disk that has `free` bytes and should keep `reserve` bytes free.
    pub fn classify(free: u64, reserve: u64) -> Self {
        match free {
            _ if free >= reserve => Self::Ample,
            _ if free >= reserve / 2 => Self::Short,
            _ => Self::Starved,
        }
    }
}

/// Returns the free bytes below which a disk is exhausted and rejects all commands. This is well below the size of the
/// ballast file, whose space is meant for deletes.
fn min_free_for_writes(reserve: u64) -> u64 {
    (reserve / 16).clamp(1 << 20, 8 << 20)
}

impl DiskDb {
    /// Whether the disk had too little space for any write when it was last measured.
    pub fn is_space_exhausted(&self) -> bool {
        self.writer().is_exhausted.load(Ordering::Relaxed)
    }

    /// Whether the disk was too full for any write, or `free` bytes suggest that it is now, so that
    /// [`DiskDb::refresh_space_exhaustion`] should run.
    pub fn may_be_exhausted(&self, free: u64) -> bool {
        self.is_space_exhausted() || free < min_free_for_writes(self.reserve_bytes)
    }

    /// Measures the file system's free space and updates [`DiskDb::is_space_exhausted`]. Blocks the thread.
    pub fn refresh_space_exhaustion(&self) {
        let floor = min_free_for_writes(self.reserve_bytes);
        let directory = self.path.parent().unwrap_or(&self.path);
        let Ok(mut free) = ballast::free_bytes(&self.path) else { return };
        if self.ballast_demand.is_requested.swap(false, Ordering::Relaxed) && free < floor {
            ballast::release_for_deletes(directory, self.reserve_bytes, floor + floor / 4 - free);
            free = ballast::free_bytes(&self.path).unwrap_or(free);
        }
        let is_enough = free + ballast::releasable_for_deletes(directory, self.reserve_bytes) >= floor;
        self.ballast_demand.is_enough.store(is_enough, Ordering::Relaxed);
        let is_exhausted = free < floor;
        let disk = self.disk();
        let path = self.path.display();
        match (self.writer().is_exhausted.swap(is_exhausted, Ordering::Relaxed), is_exhausted) {
            (false, true) => {
                tracing::error!(%disk, %path, free, "a disk is full and refuses all writes; free space on its file system");
            }
            (true, false) => tracing::info!(%disk, %path, free, "a full disk has space again"),
            _ => {}
        }
    }
}

fn grows_state(entry: &Entry) -> bool {
    match &entry.payload {
        Payload::Normal(proposal) => {
            proposal.batch().envelopes.iter().any(|envelope| envelope.command.consumes_space())
        }
        Payload::Blank | Payload::Membership(_) => false,
    }
}

/// Returns the size of an entry that grows the state, and 0 for any other.
fn growth_bytes(entry: &Entry) -> usize {
    match &entry.payload {
        Payload::Normal(proposal) if grows_state(entry) => proposal.encoded().len(),
        _ => 0,
    }
}

/// Returns the error with which a replica rejects data for lack of space.
fn no_space_error() -> io::Error {
    io::Error::new(io::ErrorKind::StorageFull, "the disk has too little free space")
}

/// The reported free space of each disk. Disks that are not listed are assumed to have enough.
#[derive(Default)]
pub(crate) struct DiskSpaceLevels {
    by_disk: RwLock<HashMap<DiskId, SpaceLevel>>,
    /// Replicas that stopped because their disk is full, kept to serve reads; see `read_only`.
    pub(crate) read_only_replicas: RwLock<Vec<Arc<Replica>>>,
}

impl DiskSpaceLevels {
    pub(crate) fn level_of(&self, disk: DiskId) -> SpaceLevel {
        self.by_disk.read().get(&disk).copied().unwrap_or(SpaceLevel::Ample)
    }

    fn majority_has_space(&self, membership: &StoredMembership) -> bool {
        quorum::is_majority(membership, |voter| {
            membership.get_node(voter).is_none_or(|disk| self.level_of(*disk) == SpaceLevel::Ample)
        })
    }
}

impl Replica {
    /// Checks that the disks have enough space for this leader to accept the command.
    pub(crate) fn check_space_for_command(&self, command: &Command) -> Result<(), GroupRequestError> {
        if command.consumes_space() {
            let membership = self.membership();
            if !self.space_levels.majority_has_space(&membership) || self.depends_on_starved_voter(&membership) {
                return Err(GroupRequestError::Full);
            }
        }
        let is_starved = self.space_levels.level_of(self.db.disk()) == SpaceLevel::Starved;
        if !(self.db.is_space_exhausted() || is_starved && command.consumes_space()) {
            return Ok(());
        }
        // If this leader is about to transfer leadership, let the caller retry with the next leader.
        let will_transfer = is_starved && self.space_levels.majority_has_space(&self.membership());
        let may_succeed_soon = will_transfer || command.is_client_delete() && self.db.ballast_demand.request_space();
        Err(if may_succeed_soon { GroupRequestError::Unavailable } else { GroupRequestError::Full })
    }

    /// Checks that the disk has enough space to append these entries.
    ///
    /// # Errors
    /// Fails if an entry grows the state, less than half of the disk's reserve is free, and the other voters can commit
    /// without this one. If they cannot, entries that the leader accepted earlier must get through, or they would block
    /// later deletes.
    ///
    /// An exhausted disk rejects all commands. But a new leader serves no reads before it has committed an entry of its
    /// own term, so such a disk accepts Raft's own entries and, if the group needs this voter, the commands that
    /// precede the leader's first entry.
    pub(crate) fn check_space_for_append(&self, request: &AppendEntriesRequest<RaftTypes>) -> io::Result<()> {
        let entries = &request.entries;
        let majority_has_space = || self.space_levels.majority_has_space(&self.membership());
        let blocks_new_leader = || {
            self.log.last_log_id().is_none_or(|last| *last.committed_leader_id() < request.vote.leader_id)
                && !majority_has_space()
        };
        if self.db.is_space_exhausted()
            && entries.iter().any(|entry| matches!(entry.payload, Payload::Normal(_)))
            && !blocks_new_leader()
        {
            // The leader has accepted these entries, and its later deletes wait for them.
            if !majority_has_space() || self.record_wait_and_check_overdue(request) {
                self.db.ballast_demand.request_space();
            }
            return Err(no_space_error());
        }
        if self.space_levels.level_of(self.db.disk()) == SpaceLevel::Starved
            && majority_has_space()
            && entries.iter().any(grows_state)
            && !self.admit_overdue_entries(request)
        {
            return Err(no_space_error());
        }
        Ok(())
    }

    /// Checks that the entries which the group has committed without this replica do not arrive too fast for its disk.
    pub(crate) fn admit_catch_up_bytes(&self, request: &AppendEntriesRequest<RaftTypes>) -> io::Result<()> {
        let backlog = request.entries.iter().filter(|entry| Some(entry.log_id) <= request.leader_commit);
        let bytes = backlog.map(growth_bytes).sum();
        if bytes == 0 || self.db.catch_up_pacer.try_admit(bytes) {
            return Ok(());
        }
        Err(io::Error::new(io::ErrorKind::WouldBlock, "the disk has too little free space to catch up faster"))
    }

    /// Checks that the disk has space to receive a snapshot, which is a second copy of the group's state.
    ///
    /// # Errors
    /// Fails if less than half of the disk's reserve is free.
    pub(crate) fn check_space_for_snapshot(&self) -> io::Result<()> {
        if self.space_levels.level_of(self.db.disk()) == SpaceLevel::Starved { Err(no_space_error()) } else { Ok(()) }
    }
}

impl ReplicaRegistry {
    /// Sends a request to a member, in this process or another. Returns `None` if the member does not handle it.
    async fn send_space_request(
        &self,
        group: GroupId,
        replica: ReplicaId,
        disk: DiskId,
        request: SpaceRequest,
    ) -> Option<SpaceReply> {
        let reply = if self.has_disk(disk) {
            tokio::time::timeout(REQUEST_TIMEOUT, self.serve_space_request(group, replica, request)).await.ok()
        } else {
            self.send_request_within(group, replica, disk, RaftMessageBody::Space(request), REQUEST_TIMEOUT).await.ok()
        };
        if let Some(RaftReply::Space(reply)) = reply { Some(reply) } else { None }
    }

    pub(super) async fn serve_space_request(
        &self,
        group: GroupId,
        replica: ReplicaId,
        request: SpaceRequest,
    ) -> RaftReply {
        let reply = match (request, self.find_replica(group, replica)) {
            (SpaceRequest::RaiseRecoveryFloor { disk, floor }, _) => {
                self.raise_floor_if_cannot_catch_up(group, replica, disk, floor.into()).await
            }
            (SpaceRequest::OfferSnapshot { bytes, is_measured }, Some(target)) => {
                target.handle_snapshot_offer(bytes, is_measured).await
            }
            (SpaceRequest::CheckSnapshot { bytes }, Some(target)) => {
                target.record_shortage_if_state_blocks(bytes).await
            }
            (SpaceRequest::Resign { committed }, Some(target)) => {
                Ok(target.resign_if_blocked_by_own_state(committed.into()))
            }
            (_, None) => return RaftReply::Refused(format!("replica {replica} of group {group} does not run here")),
        };
        reply.map_or_else(|error| RaftReply::Unavailable(error.to_string()), RaftReply::Space)
    }
}

impl LocalReplicas {
    /// Updates the free space level of one disk, ahead of the next [`Self::set_space_levels`].
    pub fn set_space_level(&self, disk: DiskId, level: SpaceLevel) {
        self.registry.space_levels.by_disk.write().insert(disk, level);
    }

    /// Replaces the known free space levels of the cluster's disks.
    pub fn set_space_levels(&self, levels: HashMap<DiskId, SpaceLevel>) {
        *self.registry.space_levels.by_disk.write() = levels;
    }

    /// Transfers leadership of all groups led from a disk. Used for a hung disk, whose leaders would otherwise keep
    /// sending heartbeats.
    pub async fn move_leaders_off_disk(&self, disk: DiskId) {
        let replicas = self.registry.all_replicas();
        let leaving = replicas.iter().filter(|replica| replica.db.disk() == disk && replica.term_if_leader().is_some());
        futures::future::join_all(leaving.map(|replica| replica.transfer_leadership_if_leader(|_| true))).await;
    }

    /// Transfers leadership away from disks with less than half of their reserve free, in groups where a majority of
    /// the voters has enough space.
    pub async fn move_leaders_off_starved_disks(&self) {
        let levels: &Arc<DiskSpaceLevels> = &self.registry.space_levels;
        for replica in self.registry.all_replicas() {
            let membership = replica.membership();
            if levels.level_of(replica.db.disk()) == SpaceLevel::Starved
                && replica.term_if_leader().is_some()
                && levels.majority_has_space(&membership)
            {
                let has_space =
                    |voter| membership.get_node(&voter).is_some_and(|disk| levels.level_of(*disk) == SpaceLevel::Ample);
                replica.transfer_leadership_if_leader(has_space).await;
            }
        }
    }
}

#[cfg(test)]
#[path = "space_test.rs"]
mod tests;
