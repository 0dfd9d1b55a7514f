//! Disaster recovery for a group that has permanently lost a majority of its voters. Appends a membership that contains
//! only the surviving replica to that replica's log, under a vote that no other replica has. Use it only when the
//! operator knows that the other replicas will not return with their old state.
//!
//! Every majority includes one of any half of the voters. So if half of them survive, the most complete of their logs
//! has every committed entry. With fewer survivors, the last committed entries may be lost.
//!
//! A replica's state may be ahead of its log, after a crash between applying an entry or a snapshot and writing the log.
//! The log then counts as ending at the applied entry.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use cairn_storage_api::meta::StoreError;
use cairn_storage_base::types::{ClusterId, DiskId, GroupId, ReplicaId, UnixMillis};
use futures::StreamExt;
use futures::future::BoxFuture;
use openraft::RaftLogReader;
use openraft::raft::{VoteRequest, VoteResponse};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::vote::RaftLeaderId;

use crate::consensus::{Entry, LeaderId, LogId, Membership, Payload, RaftTypes, Vote, codec};
use crate::disk_db::DiskDb;
use crate::disk_db::damage::classify_io_error;
use crate::group::message::{RaftMessage, RaftMessageBody, RaftReply, ReplicaAddress};
use crate::group::network::RaftTransport;
use crate::log_store::RaftLogStore;
use crate::settings::RaftSettings;
use crate::store::StateMachineFactory;

/// How many terms the sole voter skips. Another survivor may have been elected in a term that this one never saw, and
/// must not be able to overwrite the new membership.
const TERM_GAP: u64 = 1 << 10;

/// Failure to inspect a stopped replica or to make it the only voter.
#[derive(Debug, thiserror::Error)]
#[error("failed to read or update replica {replica} of group {group}: {reason}")]
pub struct SoleVoterError {
    group: GroupId,
    replica: ReplicaId,
    reason: String,
    is_damage: bool,
}

impl SoleVoterError {
    /// Whether the replica's data is known to be damaged. After any other failure it may be intact.
    pub fn is_damage(&self) -> bool {
        self.is_damage
    }

    fn from_io(group: GroupId, replica: ReplicaId, error: &io::Error) -> Self {
        let is_damage = error.kind() == io::ErrorKind::InvalidData || classify_io_error(error).is_damage();
        Self { group, replica, reason: error.to_string(), is_damage }
    }

    fn from_store(group: GroupId, replica: ReplicaId, error: StoreError) -> Self {
        let kind = error.database_error_kind();
        match error {
            StoreError::Disk(reason) => Self { group, replica, is_damage: kind.is_damage(), reason },
            StoreError::State(reason) => Self { group, replica, is_damage: true, reason },
        }
    }
}

/// A stopped replica's view of its group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OfflineReplicaView {
    /// The voters and their disks, from the newest membership in the log. Includes both sets during a joint change.
    pub voters: BTreeMap<ReplicaId, DiskId>,
    /// Whether that membership is a joint one.
    pub is_joint: bool,
    /// Term and index of the last log entry. Of two replicas, the one with the greater value is more up to date.
    pub last: (u64, u64),
    /// The leader's timestamp on the last command in the replica's log. `None` if the log holds no command, as just
    /// after a snapshot.
    pub last_write_ms: Option<UnixMillis>,
}

/// The log of a stopped replica, and how far its state machine has come.
struct StoppedReplica {
    log: RaftLogStore,
    applied: Option<LogId>,
    applied_membership: Membership,
}

impl StoppedReplica {
    /// Blocks the thread.
    fn open(
        db: Arc<DiskDb>,
        stores: &dyn StateMachineFactory,
        group: GroupId,
        replica: ReplicaId,
    ) -> Result<Self, SoleVoterError> {
        let io_error = |error: io::Error| SoleVoterError::from_io(group, replica, &error);
        let log = RaftLogStore::open(db.clone(), group, replica, &RaftSettings::default()).map_err(io_error)?;
        let marker = stores.open(db.database().clone(), group).and_then(|store| store.applied());
        let (applied, membership) = match marker.map_err(|error| SoleVoterError::from_store(group, replica, error))? {
            Some(marker) => codec::decode_marker(&marker).map_err(|error| io_error(error.into()))?,
            None => Default::default(),
        };
        Ok(Self { log, applied, applied_membership: membership.membership().clone() })
    }

    /// Returns the applied entry, if the log neither contains nor continues it.
    fn applied_beyond_log(&self) -> Option<LogId> {
        let last = self.log.last_log_id();
        let is_continued = |applied: &LogId| last.is_some_and(|last| last > *applied && last.index() > applied.index());
        self.applied.filter(|applied| last != Some(*applied) && !is_continued(applied))
    }

    /// Returns the last entry that the replica has, in its log or in its state.
    fn last_log_id(&self) -> Option<LogId> {
        self.applied_beyond_log().or(self.log.last_log_id())
    }
}

/// Reads a stopped replica's view of its group.
///
/// # Errors
/// The disk cannot be read.
pub async fn read_replica_view(
    db: Arc<DiskDb>,
    stores: &dyn StateMachineFactory,
    group: GroupId,
    replica: ReplicaId,
) -> Result<OfflineReplicaView, SoleVoterError> {
    let io_error = |error: io::Error| SoleVoterError::from_io(group, replica, &error);
    let stopped = StoppedReplica::open(db, stores, group, replica)?;
    let last = stopped.last_log_id();
    let mut membership = stopped.applied_membership;
    let mut reader = stopped.log;
    let mut entries = pin!(reader.entries_stream(0..u64::MAX).await);
    let mut last_write_ms = None;
    while let Some(entry) = entries.next().await {
        let Entry { log_id, payload } = entry.map_err(io_error)?;
        match payload {
            Payload::Membership(newer) if Some(log_id) > stopped.applied && Some(log_id) <= last => membership = newer,
            Payload::Normal(proposal) => last_write_ms = Some(proposal.batch().stamped_ms),
            Payload::Membership(_) | Payload::Blank => {}
        }
    }
    let disk = |voter: &ReplicaId| membership.get_node(voter).copied();
    let voters = membership.voter_ids().filter_map(|voter| Some((voter, disk(&voter)?))).collect();
    Ok(OfflineReplicaView {
        voters,
        is_joint: membership.get_joint_config().len() > 1,
        last: term_and_index(last),
        last_write_ms,
    })
}

/// Whether early garbage collection has gone on without a stopped replica, which lacked the space for the entries. Its
/// state may then have objects that were deleted since, and whose chunks are gone. Blocks the thread.
///
/// # Errors
/// The disk cannot be read.
pub fn is_below_recovery_floor(
    db: Arc<DiskDb>,
    stores: &dyn StateMachineFactory,
    group: GroupId,
    replica: ReplicaId,
) -> Result<bool, SoleVoterError> {
    let io_error = |error: io::Error| SoleVoterError::from_io(group, replica, &error);
    let Some(floor) = db.load_recovery_floor(group, replica).map_err(io_error)? else { return Ok(false) };
    Ok(StoppedReplica::open(db, stores, group, replica)?.last_log_id() < Some(floor))
}

fn term_and_index(last: Option<LogId>) -> (u64, u64) {
    last.map_or((0, 0), |id| (id.committed_leader_id().term, id.index()))
}

/// Asks a replica that runs in another process for the term and index of its last log entry, as in
/// [`OfflineReplicaView::last`]. Returns `None` if the replica does not respond.
pub async fn fetch_log_position(
    transport: &dyn RaftTransport,
    cluster: ClusterId,
    group: GroupId,
    replica: ReplicaId,
    disk: DiskId,
    timeout: Duration,
) -> Option<(u64, u64)> {
    // A pre-vote changes nothing at the receiver, and every release replies to it with its last entry.
    let request = VoteRequest::<RaftTypes>::new(Vote::new(0, replica), None);
    let message = RaftMessage {
        to: ReplicaAddress { cluster, group, replica },
        body: RaftMessageBody::PreVote((&request).into()),
    };
    let reply = transport.send(None, disk, message.encode().ok()?, timeout).await.ok()?;
    let RaftReply::Vote(reply) = RaftReply::decode(&reply).ok()? else { return None };
    Some(term_and_index(VoteResponse::<RaftTypes>::from(reply).last_log_id))
}

/// Durably makes a stopped replica the only voter of its group. Safe to repeat.
///
/// # Errors
/// The disk cannot be read or written.
#[inline(never)]
pub fn make_only_voter(
    db: Arc<DiskDb>,
    stores: &dyn StateMachineFactory,
    group: GroupId,
    replica: ReplicaId,
) -> BoxFuture<'_, Result<(), SoleVoterError>> {
    Box::pin(make_only_voter_unboxed(db, stores, group, replica))
}

async fn make_only_voter_unboxed(
    db: Arc<DiskDb>,
    stores: &dyn StateMachineFactory,
    group: GroupId,
    replica: ReplicaId,
) -> Result<(), SoleVoterError> {
    let io_error = |error: io::Error| SoleVoterError::from_io(group, replica, &error);
    let stopped = StoppedReplica::open(db.clone(), stores, group, replica)?;
    let mut log = stopped.log.clone();
    if let Some(applied) = stopped.applied_beyond_log() {
        // openraft ignores a membership at or below the applied index.
        log.truncate_after(Some(applied)).await.map_err(io_error)?;
        log.purge(applied).await.map_err(io_error)?;
    }
    let last = log.last_log_id();
    let last_term = last.map_or(0, |id| id.committed_leader_id().term);
    let term = log.vote().map_or(0, |vote| vote.leader_id.term).max(last_term) + TERM_GAP;
    let vote = Vote::new(term, replica);
    let members = BTreeMap::from([(replica, db.disk())]);
    let sole_membership =
        Membership::new(vec![BTreeSet::from([replica])], members).map_err(|error| io_error(io::Error::other(error)))?;
    let index = last.map_or(0, |id| id.index() + 1);
    let entry = Entry {
        log_id: LogId::new(LeaderId::new(term, replica), index),
        payload: Payload::Membership(sole_membership),
    };
    // Save the vote first: no entry may have a later term than the vote.
    log.save_vote(&vote).await.map_err(io_error)?;
    log.append([entry], IOFlushed::noop()).await.map_err(io_error)?;
    // The writer preserves order, so fsyncing the vote again also fsyncs the entry.
    log.save_vote(&vote).await.map_err(io_error)
}

#[cfg(test)]
#[path = "sole_voter_test.rs"]
mod tests;
