//! Batches a leader's incoming commands into log entries. The next entry fills while the previous one is replicated and
//! fsynced, so the busier a group is, the more commands share an fsync.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cairn_storage_api::meta::{CommandBatch, CommandEnvelope, CommandOutcome, Rejection};
use cairn_storage_base::memory::{self, MemoryPart};
use cairn_storage_base::supervisor::tasks;
use cairn_storage_base::types::{DiskId, GroupId, ReplicaId, now_ms};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, ForwardToLeader, RaftError};
use tokio::sync::{mpsc, oneshot};

use crate::consensus::{ProposedBatch, RaftTypes, codec};
use crate::entry_limit::EntryCommandLimit;
use crate::entry_window::{EntrySize, EntryWindow};
use crate::lease::{PendingWriteGuard, ReadLeases};
use crate::log_store::RaftLogStore;
use crate::replica_tasks::ReplicaTasks;
use crate::round_trips::RoundTripEstimator;
use crate::settings::RaftSettings;
use crate::state_machine::Raft;

/// Why a replica did not serve a request. Unless it is `Busy` or `Full`, a command may still have taken effect.
#[derive(Debug, Clone)]
pub(crate) enum GroupRequestError {
    /// The replica is not the leader. Names the leader if it is known.
    NotLeader(Option<(ReplicaId, DiskId)>),
    /// A queue is full, or a prefetch is unfinished: nothing was done.
    Busy,
    /// The disks are full: nothing was done.
    Full,
    /// The replica is stopping, or could not reach a majority.
    Unavailable,
    /// The request was refused for the given reason; retrying will not help.
    Refused(String),
}

impl From<ForwardToLeader<RaftTypes>> for GroupRequestError {
    fn from(forward: ForwardToLeader<RaftTypes>) -> Self {
        Self::NotLeader(forward.leader_id.zip(forward.leader_node))
    }
}

/// A proposer's counters since it was started.
#[derive(Debug, Default)]
pub struct ProposerStatistics {
    /// The number of log entries proposed.
    pub entries: AtomicU64,
    /// The number of commands in those entries.
    pub commands: AtomicU64,
}

type CommandResponder = oneshot::Sender<Result<Result<CommandOutcome, Rejection>, GroupRequestError>>;

struct QueuedCommand {
    envelope: CommandEnvelope,
    encoded: Bytes,
    responder: CommandResponder,
    write_guard: PendingWriteGuard,
    /// The command's share of the queue's byte budget, released when the command leaves the queue.
    _reservation: QueueReservation,
}

/// A reservation from a byte budget, released on drop.
struct QueueReservation {
    queued_bytes: Arc<AtomicUsize>,
    len: usize,
}

impl QueueReservation {
    fn new(queued_bytes: &Arc<AtomicUsize>, len: usize, max: usize) -> Option<Self> {
        let grow = |current: usize| current.checked_add(len).filter(|sum| *sum <= max);
        queued_bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, grow).ok()?;
        Some(Self { queued_bytes: queued_bytes.clone(), len })
    }
}

impl Drop for QueueReservation {
    fn drop(&mut self) {
        self.queued_bytes.fetch_sub(self.len, Ordering::Relaxed);
    }
}

/// Handle to a replica's proposer task. Dropping it ends the task.
pub(crate) struct Proposer {
    queue: mpsc::Sender<QueuedCommand>,
    leases: Arc<ReadLeases>,
    queued_bytes: Arc<AtomicUsize>,
    max_bytes: usize,
    statistics: Arc<ProposerStatistics>,
}

impl Proposer {
    pub(crate) fn start(
        group: GroupId,
        raft: Raft,
        log: RaftLogStore,
        entry_limit: Arc<EntryCommandLimit>,
        round_trips: Arc<RoundTripEstimator>,
        settings: &RaftSettings,
        owner: &ReplicaTasks,
    ) -> Self {
        let (queue, receiver) = mpsc::channel(settings.queued_commands);
        let statistics = Arc::new(ProposerStatistics::default());
        let leases = log.leases().clone();
        let task = ProposerTask {
            raft,
            log,
            log_limit_bytes: settings.log_held_bytes,
            queue: receiver,
            carried_over: None,
            entry_limit,
            round_trips,
            max_commands: settings.entry_commands,
            max_bytes: settings.entry_bytes,
            max_in_flight: settings.entries_in_flight,
            metrics: ProposerMetrics::new(group),
            statistics: statistics.clone(),
        };
        owner.spawn(tasks::RAFT_PROPOSER, Box::pin(task.run()));
        let queued_bytes = Arc::new(AtomicUsize::new(0));
        // A queued command is held both encoded and decoded.
        memory::register_meter(MemoryPart::Queues, &queued_bytes, |queued_bytes| {
            2 * queued_bytes.load(Ordering::Relaxed)
        });
        Self { queue, leases, queued_bytes, max_bytes: settings.queued_bytes, statistics }
    }

    /// Queues a command and waits until it is committed and applied. `encoded` is the envelope's encoding.
    pub(crate) async fn propose_and_await_apply(
        &self,
        envelope: CommandEnvelope,
        encoded: Bytes,
    ) -> Result<Result<CommandOutcome, Rejection>, GroupRequestError> {
        let reservation =
            QueueReservation::new(&self.queued_bytes, encoded.len(), self.max_bytes).ok_or(GroupRequestError::Busy)?;
        let write_guard = self.leases.register_write_and_await_leases(&envelope.command).await;
        let (responder, response) = oneshot::channel();
        self.queue
            .try_send(QueuedCommand { envelope, encoded, responder, write_guard, _reservation: reservation })
            .map_err(|error| match error {
                mpsc::error::TrySendError::Full(_) => GroupRequestError::Busy,
                mpsc::error::TrySendError::Closed(_) => GroupRequestError::Unavailable,
            })?;
        response.await.unwrap_or(Err(GroupRequestError::Unavailable))
    }

    /// Whether a command waits to enter the log.
    pub(crate) fn has_queued_commands(&self) -> bool {
        self.queued_bytes.load(Ordering::Relaxed) > 0
    }

    pub(crate) fn statistics(&self) -> &ProposerStatistics {
        &self.statistics
    }
}

struct ProposerMetrics {
    entries: metrics::Counter,
    commands: metrics::Histogram,
    commit_seconds: metrics::Histogram,
}

impl ProposerMetrics {
    fn new(group: GroupId) -> Self {
        let group = group.to_string();
        Self {
            entries: metrics::counter!("cairn_raft_proposals_total", "group" => group.clone()),
            commands: metrics::histogram!("cairn_raft_proposal_commands", "group" => group.clone()),
            commit_seconds: metrics::histogram!("cairn_raft_commit_seconds", "group" => group),
        }
    }
}

/// The delay before proposing each entry once the log has reached its size limit.
const MAX_THROTTLE_DELAY: Duration = Duration::from_millis(500);

/// Returns the backpressure delay for the next entry: zero up to half of `limit_bytes`, then growing linearly. A log grows
/// past its purge threshold only while a replica is catching up.
fn throttle_delay(log_bytes: u64, limit_bytes: u64) -> Duration {
    let over = log_bytes.saturating_sub(limit_bytes / 2) as f64 / (limit_bytes / 2).max(1) as f64;
    MAX_THROTTLE_DELAY.mul_f64(over.min(1.0))
}

struct ProposerTask {
    raft: Raft,
    log: RaftLogStore,
    log_limit_bytes: u64,
    queue: mpsc::Receiver<QueuedCommand>,
    /// The command that did not fit into the previous log entry, and starts the next one.
    carried_over: Option<QueuedCommand>,
    entry_limit: Arc<EntryCommandLimit>,
    round_trips: Arc<RoundTripEstimator>,
    max_commands: usize,
    max_bytes: usize,
    max_in_flight: usize,
    metrics: ProposerMetrics,
    statistics: Arc<ProposerStatistics>,
}

impl ProposerTask {
    async fn run(mut self) {
        let mut in_flight = EntryWindow::new(self.max_in_flight);
        loop {
            let max_size = EntrySize { commands: self.command_limit(), bytes: self.max_bytes };
            in_flight.wait_until_ready(max_size, || self.majority_round_trip_time()).await;
            let delay =
                throttle_delay(self.log.size_bytes(), self.log.holds().log_size_limit_for_holds(self.log_limit_bytes));
            if !delay.is_zero() {
                metrics::counter!("cairn_raft_slowed_total").increment(1);
                let drain = async { while in_flight.wait_for_next_commit().await.is_some() {} };
                let until = tokio::time::Instant::now() + delay;
                // Keep completing the entries in flight during the delay.
                let _ = tokio::time::timeout_at(until, drain).await;
                tokio::time::sleep_until(until).await;
            }
            let first = match self.carried_over.take() {
                Some(carried_over) => carried_over,
                None => tokio::select! {
                    biased;
                    Some(()) = in_flight.wait_for_next_commit() => continue,
                    first = self.queue.recv() => match first {
                        Some(first) => first,
                        None => break,
                    },
                },
            };
            let entry = self.take_commands_for_entry(first);
            let size = EntrySize { commands: entry.len(), bytes: entry.iter().map(|next| next.encoded.len()).sum() };
            in_flight.push(size, Self::commit_entry(self.raft.clone(), entry, self.metrics.commit_seconds.clone()));
        }
        while in_flight.wait_for_next_commit().await.is_some() {}
    }

    fn command_limit(&self) -> usize {
        self.max_commands.min(self.entry_limit.max_commands())
    }

    /// Returns the network's round-trip time to a majority, if it is known.
    fn majority_round_trip_time(&self) -> Option<Duration> {
        let voters: Vec<_> = self.raft.server_metrics().borrow_watched().membership_config.voter_ids().collect();
        self.round_trips.round_trip_to_majority(&voters, tokio::time::Instant::now())
    }

    /// Takes queued commands, up to the limits of one entry.
    fn take_commands_for_entry(&mut self, first: QueuedCommand) -> Vec<QueuedCommand> {
        let mut bytes = first.encoded.len();
        let mut entry = vec![first];
        while entry.len() < self.command_limit()
            && let Ok(next) = self.queue.try_recv()
        {
            if next.responder.is_closed() {
                // The caller gave up while the command was queued, so it can be skipped.
                continue;
            }
            bytes += next.encoded.len();
            if bytes > self.max_bytes {
                self.carried_over = Some(next);
                break;
            }
            entry.push(next);
        }
        self.statistics.entries.fetch_add(1, Ordering::Relaxed);
        self.statistics.commands.fetch_add(entry.len() as u64, Ordering::Relaxed);
        self.metrics.entries.increment(1);
        self.metrics.commands.record(entry.len() as f64);
        entry
    }

    async fn commit_entry(raft: Raft, entry: Vec<QueuedCommand>, commit_seconds: metrics::Histogram) {
        let started = Instant::now();
        let stamped_ms = now_ms();
        let mut responders = Vec::with_capacity(entry.len());
        let mut envelopes = Vec::with_capacity(entry.len());
        let mut encoded = Vec::with_capacity(entry.len());
        // These guards block leases until the entry is applied, even if no caller waits for it any more.
        let mut write_guards = Vec::with_capacity(entry.len());
        for pending in entry {
            write_guards.push(pending.write_guard);
            envelopes.push(pending.envelope);
            encoded.push(pending.encoded);
            responders.push(pending.responder);
        }
        let joined = match codec::join_batch(stamped_ms, &encoded) {
            Ok(joined) => joined,
            Err(error) => return fail_all(responders, &GroupRequestError::Refused(error.to_string())),
        };
        drop(encoded);
        let proposal = ProposedBatch::new(CommandBatch { stamped_ms, envelopes }, joined);
        match raft.client_write(proposal).await {
            Ok(response) => {
                commit_seconds.record(started.elapsed());
                for (responder, result) in responders.into_iter().zip(response.data) {
                    // The caller may have stopped waiting.
                    let _ = responder.send(Ok(result));
                }
            }
            Err(RaftError::APIError(
                ClientWriteError::ForwardToLeader(forward) | ClientWriteError::LogEntryDiscarded(forward),
            )) => fail_all(responders, &forward.into()),
            Err(_) => fail_all(responders, &GroupRequestError::Unavailable),
        }
    }
}

fn fail_all(responders: Vec<CommandResponder>, failure: &GroupRequestError) {
    for responder in responders {
        let _ = responder.send(Err(failure.clone()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longer_the_log_is_past_half_of_its_bound_the_longer_each_entry_waits() {
        assert_eq!(throttle_delay(0, 1 << 30), Duration::ZERO);
        assert_eq!(throttle_delay(1 << 29, 1 << 30), Duration::ZERO);
        assert_eq!(throttle_delay(3 << 28, 1 << 30), MAX_THROTTLE_DELAY / 2);
        assert_eq!(throttle_delay(1 << 30, 1 << 30), MAX_THROTTLE_DELAY);
        assert_eq!(throttle_delay(u64::MAX, 1 << 30), MAX_THROTTLE_DELAY, "the delay is capped");
        assert_eq!(throttle_delay(5, 0), MAX_THROTTLE_DELAY);
    }
}
