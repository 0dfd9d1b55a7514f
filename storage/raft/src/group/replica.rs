//! One running replica: its log, state machine, openraft instance and request queues. `replicas` starts and stops it.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_storage_api::meta::{CommandEnvelope, CommandOutcome, Query, QueryResponse, Rejection, StoreError};
use cairn_storage_base::memory;
use cairn_storage_base::types::{ClusterLevel, DiskId, GroupId, ReplicaId};
use futures::FutureExt;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::AppendEntriesRequest;
use openraft::{RaftMetrics, ServerState};
use tokio::sync::{Notify, watch};

use super::export::BackupExports;
use super::heartbeat::HeartbeatState;
use super::lag::LagTracker;
use super::load::LoadMeter;
use super::read::ReadIndexRounds;
use super::snapshot::receive::SnapshotReceiver;
use super::space::{CommitWatch, DiskSpaceLevels, PeerRecoveryFloors, ShortageTracker, StateSizeCache};
use crate::apply_gate::ApplyGate;
use crate::consensus::{AppendResult, LogId, RaftTypes, StoredMembership};
use crate::disk_db::DiskDb;
use crate::log_store::RaftLogStore;
use crate::proposer::{GroupRequestError, Proposer};
use crate::reader::StoreReader;
use crate::replica_tasks::ReplicaTasks;
use crate::state_machine::{Raft, StateErrorCell};
use crate::store::StateMachineStore;

/// How long to wait for a replica to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 5 });

/// A follower refuses further entries while more than this many bytes of committed ones wait to be applied, because
/// openraft reads all of those into memory at once. A leader is limited by its entries in flight.
pub(super) const MAX_UNAPPLIED_BYTES: usize = 16 << 20;

pub(crate) struct Replica {
    pub(crate) group: GroupId,
    pub(crate) id: ReplicaId,
    pub(crate) db: Arc<DiskDb>,
    pub(crate) raft: Raft,
    pub(crate) log: RaftLogStore,
    pub(crate) store: Arc<dyn StateMachineStore>,
    pub(crate) proposer: Proposer,
    pub(crate) reader: Arc<StoreReader>,
    pub(crate) read_rounds: ReadIndexRounds,
    /// The index after the last applied entry.
    pub(crate) next_apply_index: watch::Receiver<u64>,
    pub(crate) installed_snapshots: Arc<AtomicU64>,
    pub(crate) state_error: StateErrorCell,
    pub(crate) apply_gate: Arc<ApplyGate>,
    /// The last entry whose commands may have been rejected because of damage on this disk; see `StateMachineAdapter`.
    pub(crate) unrepeatable_index: Arc<AtomicU64>,
    pub(crate) snapshot_receiver: SnapshotReceiver,
    pub(super) shortage: ShortageTracker,
    pub(super) commit_watch: CommitWatch,
    pub(super) lags: LagTracker,
    pub(super) state_size: StateSizeCache,
    pub(super) load: LoadMeter,
    /// Held while this leader checks whether its starved members should resign.
    pub(super) starved_check_lock: Arc<tokio::sync::Mutex<()>>,
    pub(super) peer_floors: PeerRecoveryFloors,
    pub(super) exports: Arc<BackupExports>,
    pub(super) stopped: AtomicBool,
    /// Notified once `stopped` is set.
    pub(super) stop_signal: Notify,
    pub(crate) tasks: ReplicaTasks,
    pub(crate) heartbeat: HeartbeatState,
    pub(crate) space_levels: Arc<DiskSpaceLevels>,
}

impl Replica {
    pub(crate) fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Acquire)
    }

    /// Waits for a call of this replica's openraft instance, unless the replica is stopped first. An instance that is
    /// blocked on its disk may never respond. openraft never gives up on a call either, so the caller's task would keep
    /// the database of its own, healthy disk from being reopened.
    pub(crate) async fn until_stopped<T, E>(&self, call: impl Future<Output = Result<T, E>>) -> io::Result<T>
    where
        E: std::error::Error + Send + Sync + 'static,
    {
        let stop_signal = self.stop_signal.notified();
        if !self.is_stopped() {
            tokio::select! {
                biased;
                result = call => return result.map_err(io::Error::other),
                () = stop_signal => {}
            }
        }
        Err(io::Error::other("the replica has stopped"))
    }

    /// Handles an append or a heartbeat.
    pub(crate) async fn handle_append(&self, request: AppendEntriesRequest<RaftTypes>) -> io::Result<AppendResult> {
        self.check_space_for_append(&request).inspect_err(|_| self.shortage.record_full_disk())?;
        if !request.entries.is_empty() && self.is_apply_backlogged() {
            return Err(io::Error::new(io::ErrorKind::WouldBlock, "earlier entries are still being applied"));
        }
        self.admit_catch_up_bytes(&request)?;
        let reply = self.until_stopped(self.raft.append_entries(request)).await?;
        if reply.is_ok() {
            self.heartbeat.record_leader_contact();
            self.shortage.resolve_if_no_recent_shortage();
        }
        Ok(reply)
    }

    fn is_apply_backlogged(&self) -> bool {
        let next_apply_index = *self.next_apply_index.borrow();
        self.log.committed_bytes_from(next_apply_index) > memory::scale_to_budget(MAX_UNAPPLIED_BYTES, 4 << 20) as u64
    }

    /// Returns the term in which this replica leads, if it was elected since it was started and knows of no later
    /// leader. This is only a hint: certainty requires a majority.
    pub(crate) fn term_if_leader(&self) -> Option<u64> {
        let vote = self.log.state_for_reads().elected_vote(self.id).filter(|_| !self.is_stopped())?;
        // A leader that was removed from its group keeps its vote, but no longer leads.
        let is_voter = self.membership().get_joint_config().iter().any(|voters| voters.contains(&self.id));
        is_voter.then_some(vote.leader_id.term)
    }

    /// Calls `read` with openraft's metrics, which may lag slightly.
    pub(crate) fn with_metrics<T>(&self, read: impl FnOnce(&RaftMetrics<RaftTypes>) -> T) -> T {
        read(&self.raft.metrics().borrow_watched())
    }

    /// Returns the cause if openraft has stopped on its own, or a task has panicked. A busy replica has not ended.
    pub(crate) fn detect_unexpected_stop(&self) -> Option<StoppedLocalReplica> {
        if self.is_stopped() {
            // It was stopped deliberately.
            return None;
        }
        let mut metrics = self.raft.metrics();
        // Skip to the latest metrics. A closed channel without an error means that openraft panicked.
        let mut is_gone = false;
        while let Some(changed) = metrics.changed().now_or_never() {
            is_gone = changed.is_err();
            if is_gone {
                break;
            }
        }
        let stopped = metrics.borrow_watched().running_state.clone().err();
        let why = match stopped {
            Some(error) => error.to_string(),
            None if is_gone => "the Raft task panicked".to_owned(),
            None => self.tasks.first_panic()?.to_string(),
        };
        let broken = self.state_error.get();
        let why = broken.cloned().unwrap_or(why);
        let group = self.group;
        let replica = self.id;
        let disk = self.db.disk();
        Some(StoppedLocalReplica { group, replica, disk, broken: broken.is_some(), is_lost: false, why })
    }

    pub(crate) fn membership(&self) -> Arc<StoredMembership> {
        self.raft.server_metrics().borrow_watched().membership_config.clone()
    }

    /// Returns the term, id and disk of the leader, as far as this replica knows.
    pub(crate) fn known_leader(&self) -> Option<(u64, ReplicaId, DiskId)> {
        self.with_metrics(|metrics| {
            let leader = metrics.current_leader?;
            let disk = *metrics.membership_config.get_node(&leader)?;
            Some((metrics.current_term, leader, disk))
        })
    }

    /// Commits and applies a command, if the disks have space for the data that it adds.
    pub(crate) async fn propose_and_await_apply(
        &self,
        envelope: CommandEnvelope,
        encoded: Bytes,
        level: ClusterLevel,
    ) -> Result<Result<CommandOutcome, Rejection>, GroupRequestError> {
        self.check_space_for_command(&envelope.command)?;
        if self.store.needs_prefetch(&envelope.command) {
            let prefetched = Box::pin(self.reader.prefetch(&envelope)).await;
            // Gateways from before level 6 do not repeat a command after `Busy`.
            if level >= ClusterLevel::V6 {
                prefetched?;
            }
        }
        self.wake_from_quiescence().await;
        match self.proposer.propose_and_await_apply(envelope, encoded).await {
            // Report this as a refusal, because a process at cluster level 1 could not decode the rejection.
            Ok(Err(rejection @ Rejection::Damaged)) => Err(GroupRequestError::Refused(rejection.to_string())),
            result => result,
        }
    }

    /// Waits until everything up to `index` is applied.
    pub(crate) async fn wait_until_applied(&self, index: u64) -> Result<(), GroupRequestError> {
        if *self.next_apply_index.borrow() > index {
            return Ok(());
        }
        let mut next = self.next_apply_index.clone();
        next.wait_for(|next| *next > index).await.map(drop).map_err(|_| GroupRequestError::Unavailable)
    }

    /// Serves a query from the current state: inline if the data is in memory, otherwise on the blocking pool.
    pub(crate) async fn query(&self, query: Query) -> Result<QueryResponse, GroupRequestError> {
        let in_memory =
            self.db.with_tombstone_count(|| catch_unwind(AssertUnwindSafe(|| self.store.query_in_memory(&query))));
        let response = match in_memory {
            Ok(Ok(Some(response))) => Ok(response),
            Ok(Ok(None)) => {
                Box::pin(self.reader.query(query)).await.transpose().ok_or(GroupRequestError::Unavailable)?
            }
            Ok(Err(error)) => Err(error),
            Err(_) => Err(StoreError::State("the query panicked".to_owned())),
        };
        if let Err(error @ StoreError::Disk(why)) = &response
            && self.db.record_if_damage(error.database_error_kind(), why)
        {
            // The rest of the disk is fine. Another replica probably has this record.
            if self.membership().voter_ids().count() == 1 {
                return Err(GroupRequestError::Refused(format!("metadata is damaged, see `cairn status`: {why}")));
            }
            self.transfer_leadership_if_leader(|_| true).await;
            return Err(GroupRequestError::Unavailable);
        }
        response.map_err(|error| match error {
            // Fail this disk, so that a replica on another disk can take over and serve the query.
            StoreError::Disk(why) => {
                self.db.mark_failed(&format!("a metadata query failed: {why}"));
                GroupRequestError::Unavailable
            }
            // Every replica has the same state, so no other replica could serve it either.
            StoreError::State(why) => {
                let why = format!("the state of group {} cannot be read: {why}", self.group);
                tracing::error!(disk = %self.db.disk(), %why, "metadata query failed on invalid state");
                metrics::counter!("cairn_raft_broken_total").increment(1);
                let _ = self.state_error.set(why.clone());
                GroupRequestError::Refused(why)
            }
        })
    }

    /// If this replica leads, transfers leadership to the most up-to-date voter that `is_eligible` accepts, which avoids an
    /// election timeout. Waits at most about half a second for the transfer. If the successor does not take over,
    /// openraft holds an election.
    pub(crate) async fn transfer_leadership_if_leader(&self, is_eligible: impl Fn(ReplicaId) -> bool) {
        let successor = self.with_metrics(|metrics| {
            let matched = metrics.replication.as_ref()?;
            let voters = metrics.membership_config.voter_ids().filter(|voter| *voter != self.id && is_eligible(*voter));
            voters.max_by_key(|voter| matched.get(voter).copied().flatten())
        });
        let Some(successor) = successor.filter(|_| self.term_if_leader().is_some() && !self.db.writer().has_failed())
        else {
            return;
        };
        // End quiescence, so that the followers notice if this replica hangs instead.
        self.heartbeat.reset_idle_count();
        if self.raft.trigger().transfer_leader(successor).await.is_ok() {
            let mut polls = 0;
            while self.term_if_leader().is_some() && polls < 50 {
                tokio::time::sleep(Duration::from_millis(10)).await;
                polls += 1;
            }
        }
    }

    /// Stops the replica and fails pending requests. A leader first transfers leadership to a voter that `is_staying`
    /// accepts.
    pub(crate) async fn hand_off_leadership_and_stop(&self, is_staying: impl Fn(ReplicaId) -> bool) {
        self.apply_gate.resume(None);
        self.transfer_leadership_if_leader(is_staying).await;
        self.stopped.store(true, Ordering::Release);
        self.stop_signal.notify_waiters();
        self.exports.close();
        match tokio::time::timeout(STOP_TIMEOUT, self.raft.try_shutdown()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::error!(group = %self.group, replica = %self.id, %error, "replica failed to shut down cleanly");
            }
            // The replica is blocked on its disk. It is marked as stopped, so it no longer acts as leader.
            Err(_) => {
                tracing::error!(group = %self.group, replica = %self.id, "replica shutdown timed out; abandoning it")
            }
        }
    }

    pub(crate) fn status(&self) -> ReplicaStatus {
        self.with_metrics(|metrics| ReplicaStatus {
            group: self.group,
            replica: self.id,
            disk: self.db.disk(),
            leads: metrics.state == ServerState::Leader,
            term: metrics.current_term,
            leader: metrics.current_leader,
            last_index: metrics.last_log_index,
            committed_index: metrics.local_committed.as_ref().map(LogId::index),
            applied_index: metrics.last_applied.as_ref().map(LogId::index),
            purged_index: metrics.purged.as_ref().map(LogId::index),
            log_bytes: self.log.size_bytes(),
            proposed_entries: self.proposer.statistics().entries.load(Ordering::Relaxed),
            proposed_commands: self.proposer.statistics().commands.load(Ordering::Relaxed),
            installed_snapshots: self.installed_snapshots.load(Ordering::Relaxed),
            voters: metrics.membership_config.voter_ids().collect(),
            members: metrics.membership_config.nodes().map(|(replica, disk)| (*replica, *disk)).collect(),
            broken: self.state_error.get().cloned(),
        })
    }
}

/// The current status of a replica in this process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaStatus {
    pub group: GroupId,
    pub replica: ReplicaId,
    pub disk: DiskId,
    pub leads: bool,
    pub term: u64,
    /// The leader, as far as this replica knows.
    pub leader: Option<ReplicaId>,
    /// The index of the last entry in the replica's log.
    pub last_index: Option<u64>,
    /// The index of the last entry that the replica knows to be committed.
    pub committed_index: Option<u64>,
    /// The index of the last entry that the state machine has applied.
    pub applied_index: Option<u64>,
    /// The index of the last entry that was purged from the log.
    pub purged_index: Option<u64>,
    /// The size of the replica's log in bytes, to within a mebibyte.
    pub log_bytes: u64,
    /// The number of log entries proposed since the replica started; `proposed_commands` counts their commands.
    pub proposed_entries: u64,
    pub proposed_commands: u64,
    /// The number of snapshots that the replica has received and installed since it started.
    pub installed_snapshots: u64,
    pub voters: Vec<ReplicaId>,
    /// Voters and learners, with their disks.
    pub members: Vec<(ReplicaId, DiskId)>,
    /// The error, if the state machine failed because of the state's contents rather than the disk.
    pub broken: Option<String>,
}

/// A replica that is not running although its disk is online.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoppedLocalReplica {
    pub group: GroupId,
    pub replica: ReplicaId,
    pub disk: DiskId,
    /// Whether the replica failed on state that all replicas of the group share, so that a replacement would fail too.
    pub broken: bool,
    /// Whether the replica has lost acknowledged data, and must never run again.
    pub is_lost: bool,
    pub why: String,
}
