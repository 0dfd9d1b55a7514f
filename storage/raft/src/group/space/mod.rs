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
//! Another program may still fill a disk entirely. Below [`write_floor`] the disk is *exhausted*: its replicas reject
//! all commands, so that the database does not fail and they keep serving reads. A delete then releases a part of the
//! ballast, and is retried. If a write fails first, `read_only` takes over.

mod blob_files;
mod floor;
mod offer;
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

pub(super) use self::floor::PeerFloors;
pub use self::reclaim::{Reclaimed, Urgency};
pub(super) use self::shortage::Shortage;
pub(super) use self::state_size::StateSize;
use super::message::{Body, Reply, SpaceReply, SpaceRequest};
use super::replica::Replica;
use super::replicas::{Inner, Replicas};
use crate::consensus::{Consensus, Entry, Payload, StoredMembership};
use crate::disk_db::DiskDb;
use crate::proposer::RequestFailure;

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
    pub fn of(free: u64, reserve: u64) -> Self {
        match free {
            _ if free >= reserve => Self::Ample,
            _ if free >= reserve / 2 => Self::Short,
            _ => Self::Starved,
        }
    }
}

/// Returns the free bytes below which a disk is exhausted and rejects all commands. This is well below the size of the
/// ballast file, whose space is meant for deletes.
fn write_floor(reserve: u64) -> u64 {
    (reserve / 16).clamp(1 << 20, 8 << 20)
}

impl DiskDb {
    /// Whether the disk had too little space for any write when it was last measured.
    pub fn is_exhausted(&self) -> bool {
        self.writer().is_exhausted.load(Ordering::Relaxed)
    }

    /// Whether the disk was too full for any write, or `free` bytes suggest that it is now, so that
    /// [`DiskDb::measure_space`] should run.
    pub fn may_be_exhausted(&self, free: u64) -> bool {
        self.is_exhausted() || free < write_floor(self.reserve)
    }

    /// Measures the file system's free space and updates [`DiskDb::is_exhausted`]. Blocks the thread.
    pub fn measure_space(&self) {
        let (floor, directory) = (write_floor(self.reserve), self.path.parent().unwrap_or(&self.path));
        let Ok(mut free) = ballast::free(&self.path) else { return };
        if self.ballast.is_wanted.swap(false, Ordering::Relaxed) && free < floor {
            ballast::release_for_deletes(directory, self.reserve, floor + floor / 4 - free);
            free = ballast::free(&self.path).unwrap_or(free);
        }
        let is_enough = free + ballast::left_for_deletes(directory, self.reserve) >= floor;
        self.ballast.is_enough.store(is_enough, Ordering::Relaxed);
        let is_exhausted = free < floor;
        let (disk, path) = (self.disk(), self.path.display());
        match (self.writer().is_exhausted.swap(is_exhausted, Ordering::Relaxed), is_exhausted) {
            (false, true) => {
                tracing::error!(%disk, %path, free, "a disk is full and refuses all writes; free space on its file system");
            }
            (true, false) => tracing::info!(%disk, %path, free, "a full disk has space again"),
            _ => {}
        }
    }
}

fn grows(entry: &Entry) -> bool {
    match &entry.payload {
        Payload::Normal(proposal) => proposal.batch().envelopes.iter().any(|envelope| envelope.command.grows()),
        Payload::Blank | Payload::Membership(_) => false,
    }
}

/// Returns the error with which a replica rejects data for lack of space.
fn no_space_error() -> io::Error {
    io::Error::new(io::ErrorKind::StorageFull, "the disk has too little free space")
}

/// The reported free space of each disk. Disks that are not listed are assumed to have enough.
#[derive(Default)]
pub(crate) struct SpaceLevels {
    known: RwLock<HashMap<DiskId, SpaceLevel>>,
    /// Replicas that stopped because their disk is full, kept to serve reads; see `read_only`.
    pub(crate) retained: RwLock<Vec<Arc<Replica>>>,
}

impl SpaceLevels {
    pub(crate) fn of(&self, disk: DiskId) -> SpaceLevel {
        self.known.read().get(&disk).copied().unwrap_or(SpaceLevel::Ample)
    }

    fn majority_has_space(&self, membership: &StoredMembership) -> bool {
        membership.get_joint_config().iter().all(|voters| {
            let has_room = |voter| membership.get_node(voter).is_none_or(|disk| self.of(*disk) == SpaceLevel::Ample);
            2 * voters.iter().filter(|voter| has_room(*voter)).count() > voters.len()
        })
    }
}

impl Replica {
    /// Checks that the disks have enough space for this leader to accept the command.
    pub(crate) fn check_space_for_command(&self, command: &Command) -> Result<(), RequestFailure> {
        if command.grows() && !self.rooms.majority_has_space(&self.membership()) {
            return Err(RequestFailure::Full);
        }
        let is_starved = self.rooms.of(self.disk.disk()) == SpaceLevel::Starved;
        if !(self.disk.is_exhausted() || is_starved && command.grows()) {
            return Ok(());
        }
        // If this leader is about to transfer leadership, let the caller retry with the next leader.
        let hands_over = is_starved && self.rooms.majority_has_space(&self.membership());
        let may_succeed_soon = hands_over || command.deletes() && self.disk.ballast.request();
        Err(if may_succeed_soon { RequestFailure::Unavailable } else { RequestFailure::Full })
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
    pub(crate) fn check_space_for_append(&self, request: &AppendEntriesRequest<Consensus>) -> io::Result<()> {
        let entries = &request.entries;
        let blocks_new_leader = || {
            self.log.last().is_none_or(|last| *last.committed_leader_id() < request.vote.leader_id)
                && !self.rooms.majority_has_space(&self.membership())
        };
        if self.disk.is_exhausted()
            && entries.iter().any(|entry| matches!(entry.payload, Payload::Normal(_)))
            && !blocks_new_leader()
        {
            // The leader has accepted these entries, and its later deletes wait for them.
            if !self.rooms.majority_has_space(&self.membership()) {
                self.disk.ballast.request();
            }
            return Err(no_space_error());
        }
        if self.rooms.of(self.disk.disk()) == SpaceLevel::Starved
            && self.rooms.majority_has_space(&self.membership())
            && entries.iter().any(grows)
        {
            return Err(no_space_error());
        }
        Ok(())
    }

    /// Checks that the entries which the group has committed without this replica do not arrive too fast for its disk.
    pub(crate) fn check_catch_up_pace(&self, request: &AppendEntriesRequest<Consensus>) -> io::Result<()> {
        let backlog =
            request.entries.iter().filter(|entry| Some(entry.log_id) <= request.leader_commit && grows(entry));
        let len =
            |entry: &Entry| if let Payload::Normal(proposal) = &entry.payload { proposal.encoded().len() } else { 0 };
        let bytes = backlog.map(len).sum();
        if bytes == 0 || self.disk.catch_up_pace.admit(bytes) {
            return Ok(());
        }
        Err(io::Error::new(io::ErrorKind::WouldBlock, "the disk has too little free space to catch up faster"))
    }

    /// Checks that the disk has space to receive a snapshot, which is a second copy of the group's state.
    ///
    /// # Errors
    /// Fails if less than half of the disk's reserve is free.
    pub(crate) fn check_space_for_snapshot(&self) -> io::Result<()> {
        if self.rooms.of(self.disk.disk()) == SpaceLevel::Starved { Err(no_space_error()) } else { Ok(()) }
    }
}

impl Inner {
    /// Sends a request to a member, in this process or another. Returns `None` if the member does not handle it.
    async fn send_space_request(
        &self,
        group: GroupId,
        (replica, disk): (ReplicaId, DiskId),
        request: SpaceRequest,
    ) -> Option<SpaceReply> {
        let reply = if self.has_disk(disk) {
            tokio::time::timeout(REQUEST_TIMEOUT, self.serve_space_request(group, replica, request)).await.ok()
        } else {
            self.send_request_within(group, replica, disk, Body::Space(request), REQUEST_TIMEOUT).await.ok()
        };
        if let Some(Reply::Space(reply)) = reply { Some(reply) } else { None }
    }

    pub(super) async fn serve_space_request(&self, group: GroupId, replica: ReplicaId, request: SpaceRequest) -> Reply {
        let reply = match (request, self.find(group, replica)) {
            (SpaceRequest::RaiseRecoveryFloor { disk, floor }, _) => {
                self.raise_recovery_floor(group, (replica, disk), floor.into()).await
            }
            (SpaceRequest::OfferSnapshot { bytes, is_measured }, Some(target)) => {
                target.consider_snapshot(bytes, is_measured).await
            }
            (SpaceRequest::CheckSnapshot { bytes }, Some(target)) => target.check_snapshot(bytes).await,
            (SpaceRequest::Resign { committed }, Some(target)) => Ok(target.resign(committed.into())),
            (_, None) => return Reply::Refused(format!("replica {replica} of group {group} does not run here")),
        };
        reply.map_or_else(|error| Reply::Unavailable(error.to_string()), Reply::Space)
    }
}

impl Replicas {
    /// Updates the free space level of one disk, ahead of the next [`Self::set_rooms`].
    pub fn set_space_level(&self, disk: DiskId, level: SpaceLevel) {
        self.inner.rooms.known.write().insert(disk, level);
    }

    /// Replaces the known free space levels of the cluster's disks.
    pub fn set_rooms(&self, rooms: HashMap<DiskId, SpaceLevel>) {
        *self.inner.rooms.known.write() = rooms;
    }

    /// Transfers leadership of all groups led from a disk. Used for a hung disk, whose leaders would otherwise keep
    /// sending heartbeats.
    pub async fn leave_disk(&self, disk: DiskId) {
        let replicas = self.inner.all();
        let leaving = replicas.iter().filter(|replica| replica.disk.disk() == disk && replica.leads().is_some());
        futures::future::join_all(leaving.map(|replica| replica.hand_over(|_| true))).await;
    }

    /// Transfers leadership away from disks with less than half of their reserve free, in groups where a majority of
    /// the voters has enough space.
    pub async fn leave_starved(&self) {
        let rooms: &Arc<SpaceLevels> = &self.inner.rooms;
        for replica in self.inner.all() {
            let membership = replica.membership();
            if rooms.of(replica.disk.disk()) == SpaceLevel::Starved
                && replica.leads().is_some()
                && rooms.majority_has_space(&membership)
            {
                let has_room =
                    |voter| membership.get_node(&voter).is_some_and(|disk| rooms.of(*disk) == SpaceLevel::Ample);
                replica.hand_over(has_room).await;
            }
        }
    }
}

#[cfg(test)]
#[path = "space_test.rs"]
mod tests;
