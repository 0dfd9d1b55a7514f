//! Batches a leader's incoming commands into log entries. The next entry fills while the previous one is replicated and
//! fsynced, so the busier a group is, the more commands share an fsync.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cairn_storage_api::meta::{Batch, Envelope, Outcome, Rejection};
use cairn_storage_base::memory::{self, Part};
use cairn_storage_base::supervisor::tasks;
use cairn_storage_base::types::{DiskId, GroupId, ReplicaId, now_ms};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, ForwardToLeader, RaftError};
use tokio::sync::{mpsc, oneshot};

use crate::consensus::{Consensus, Proposal, codec};
use crate::entry_limit::EntryLimit;
use crate::entry_window::{EntrySize, EntryWindow};
use crate::lease::{Leases, WriteGuard};
use crate::log_store::Log;
use crate::replica_tasks::ReplicaTasks;
use crate::round_trips::RoundTrips;
use crate::settings::Settings;
use crate::state_machine::Raft;

/// Why a replica did not serve a request. Unless it is `Busy` or `Full`, a command may still have taken effect.
#[derive(Debug, Clone)]
pub(crate) enum RequestFailure {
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

impl From<ForwardToLeader<Consensus>> for RequestFailure {
    fn from(forward: ForwardToLeader<Consensus>) -> Self {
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

type Waiter = oneshot::Sender<Result<Result<Outcome, Rejection>, RequestFailure>>;

struct Pending {
    envelope: Envelope,
    encoded: Bytes,
    waiter: Waiter,
    writing: WriteGuard,
    /// The command's share of the queue's byte budget, released when the command leaves the queue.
    _reserved: Reserved,
}

/// A reservation from a byte budget, released on drop.
struct Reserved {
    bytes: Arc<AtomicUsize>,
    len: usize,
}

impl Reserved {
    fn new(bytes: &Arc<AtomicUsize>, len: usize, max: usize) -> Option<Self> {
        let grow = |now: usize| now.checked_add(len).filter(|sum| *sum <= max);
        bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, grow).ok()?;
        Some(Self { bytes: bytes.clone(), len })
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        self.bytes.fetch_sub(self.len, Ordering::Relaxed);
    }
}

/// Handle to a replica's proposer task. Dropping it ends the task.
pub(crate) struct Proposer {
    queue: mpsc::Sender<Pending>,
    leases: Arc<Leases>,
    bytes: Arc<AtomicUsize>,
    max_bytes: usize,
    statistics: Arc<ProposerStatistics>,
}

impl Proposer {
    pub(crate) fn start(
        group: GroupId,
        raft: Raft,
        log: Log,
        entry_limit: Arc<EntryLimit>,
        round_trips: Arc<RoundTrips>,
        settings: &Settings,
        owner: &ReplicaTasks,
    ) -> Self {
        let (queue, receiver) = mpsc::channel(settings.queued_commands);
        let statistics = Arc::new(ProposerStatistics::default());
        let leases = log.leases().clone();
        let task = Task {
            raft,
            log,
            log_bound: settings.log_held_bytes,
            queue: receiver,
            held: None,
            entry_limit,
            round_trips,
            max_commands: settings.entry_commands,
            max_bytes: settings.entry_bytes,
            max_in_flight: settings.entries_in_flight,
            figures: ProposerMetrics::new(group),
            statistics: statistics.clone(),
        };
        owner.spawn(tasks::RAFT_PROPOSER, Box::pin(task.run()));
        let bytes = Arc::new(AtomicUsize::new(0));
        // A queued command is held both encoded and decoded.
        memory::meter(Part::Queues, &bytes, |bytes| 2 * bytes.load(Ordering::Relaxed));
        Self { queue, leases, bytes, max_bytes: settings.queued_bytes, statistics }
    }

    /// Queues a command and waits until it is committed and applied. `encoded` is the envelope's encoding.
    pub(crate) async fn propose(
        &self,
        envelope: Envelope,
        encoded: Bytes,
    ) -> Result<Result<Outcome, Rejection>, RequestFailure> {
        let reserved = Reserved::new(&self.bytes, encoded.len(), self.max_bytes).ok_or(RequestFailure::Busy)?;
        let writing = self.leases.before_write(&envelope.command).await;
        let (waiter, answer) = oneshot::channel();
        self.queue.try_send(Pending { envelope, encoded, waiter, writing, _reserved: reserved }).map_err(|error| {
            match error {
                mpsc::error::TrySendError::Full(_) => RequestFailure::Busy,
                mpsc::error::TrySendError::Closed(_) => RequestFailure::Unavailable,
            }
        })?;
        answer.await.unwrap_or(Err(RequestFailure::Unavailable))
    }

    /// Whether a command waits to enter the log.
    pub(crate) fn has_queued(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) > 0
    }

    pub(crate) fn statistics(&self) -> &ProposerStatistics {
        &self.statistics
    }
}

struct ProposerMetrics {
    entries: metrics::Counter,
    commands: metrics::Histogram,
    seconds: metrics::Histogram,
}

impl ProposerMetrics {
    fn new(group: GroupId) -> Self {
        let group = group.to_string();
        Self {
            entries: metrics::counter!("cairn_raft_proposals_total", "group" => group.clone()),
            commands: metrics::histogram!("cairn_raft_proposal_commands", "group" => group.clone()),
            seconds: metrics::histogram!("cairn_raft_commit_seconds", "group" => group),
        }
    }
}

/// The delay before proposing each entry once the log has reached its size limit.
const MAX_THROTTLE_DELAY: Duration = Duration::from_millis(500);

/// Returns the backpressure delay for the next entry: zero up to half of `bound`, then growing linearly. A log grows
/// past its purge threshold only while a replica is catching up.
fn rest(log_bytes: u64, bound: u64) -> Duration {
    let over = log_bytes.saturating_sub(bound / 2) as f64 / (bound / 2).max(1) as f64;
    MAX_THROTTLE_DELAY.mul_f64(over.min(1.0))
}

struct Task {
    raft: Raft,
    log: Log,
    log_bound: u64,
    queue: mpsc::Receiver<Pending>,
    /// The command that did not fit into the previous log entry, and starts the next one.
    held: Option<Pending>,
    entry_limit: Arc<EntryLimit>,
    round_trips: Arc<RoundTrips>,
    max_commands: usize,
    max_bytes: usize,
    max_in_flight: usize,
    figures: ProposerMetrics,
    statistics: Arc<ProposerStatistics>,
}

impl Task {
    async fn run(mut self) {
        let mut in_flight = EntryWindow::new(self.max_in_flight);
        loop {
            let full = EntrySize { commands: self.command_limit(), bytes: self.max_bytes };
            in_flight.ready(full, || self.round_trip()).await;
            let rest = rest(self.log.bytes(), self.log.holds().limit(self.log_bound));
            if !rest.is_zero() {
                metrics::counter!("cairn_raft_slowed_total").increment(1);
                let answers = async { while in_flight.next().await.is_some() {} };
                let until = tokio::time::Instant::now() + rest;
                // Keep completing the entries in flight during the delay.
                let _ = tokio::time::timeout_at(until, answers).await;
                tokio::time::sleep_until(until).await;
            }
            let first = match self.held.take() {
                Some(held) => held,
                None => tokio::select! {
                    biased;
                    Some(()) = in_flight.next() => continue,
                    first = self.queue.recv() => match first {
                        Some(first) => first,
                        None => break,
                    },
                },
            };
            let entry = self.gather(first);
            let size = EntrySize { commands: entry.len(), bytes: entry.iter().map(|next| next.encoded.len()).sum() };
            in_flight.push(size, Self::write(self.raft.clone(), entry, self.figures.seconds.clone()));
        }
        while in_flight.next().await.is_some() {}
    }

    fn command_limit(&self) -> usize {
        self.max_commands.min(self.entry_limit.commands())
    }

    /// Returns the network's round-trip time to a majority, if it is known.
    fn round_trip(&self) -> Option<Duration> {
        let voters: Vec<_> = self.raft.server_metrics().borrow_watched().membership_config.voter_ids().collect();
        self.round_trips.to_majority(&voters, tokio::time::Instant::now())
    }

    /// Takes queued commands, up to the limits of one entry.
    fn gather(&mut self, first: Pending) -> Vec<Pending> {
        let mut bytes = first.encoded.len();
        let mut entry = vec![first];
        while entry.len() < self.command_limit()
            && let Ok(next) = self.queue.try_recv()
        {
            if next.waiter.is_closed() {
                // The caller gave up while the command was queued, so it can be skipped.
                continue;
            }
            bytes += next.encoded.len();
            if bytes > self.max_bytes {
                self.held = Some(next);
                break;
            }
            entry.push(next);
        }
        self.statistics.entries.fetch_add(1, Ordering::Relaxed);
        self.statistics.commands.fetch_add(entry.len() as u64, Ordering::Relaxed);
        self.figures.entries.increment(1);
        self.figures.commands.record(entry.len() as f64);
        entry
    }

    async fn write(raft: Raft, entry: Vec<Pending>, seconds: metrics::Histogram) {
        let started = Instant::now();
        let stamped_ms = now_ms();
        let mut waiters = Vec::with_capacity(entry.len());
        let mut envelopes = Vec::with_capacity(entry.len());
        let mut encoded = Vec::with_capacity(entry.len());
        // These guards block leases until the entry is applied, even if no caller waits for it any more.
        let mut writings = Vec::with_capacity(entry.len());
        for pending in entry {
            writings.push(pending.writing);
            envelopes.push(pending.envelope);
            encoded.push(pending.encoded);
            waiters.push(pending.waiter);
        }
        let joined = match codec::join_batch(stamped_ms, &encoded) {
            Ok(joined) => joined,
            Err(error) => return fail_all(waiters, &RequestFailure::Refused(error.to_string())),
        };
        drop(encoded);
        let proposal = Proposal::new(Batch { stamped_ms, envelopes }, joined);
        match raft.client_write(proposal).await {
            Ok(response) => {
                seconds.record(started.elapsed());
                for (waiter, result) in waiters.into_iter().zip(response.data) {
                    // The caller may have stopped waiting.
                    let _ = waiter.send(Ok(result));
                }
            }
            Err(RaftError::APIError(
                ClientWriteError::ForwardToLeader(forward) | ClientWriteError::LogEntryDiscarded(forward),
            )) => fail_all(waiters, &forward.into()),
            Err(_) => fail_all(waiters, &RequestFailure::Unavailable),
        }
    }
}

fn fail_all(waiters: Vec<Waiter>, missed: &RequestFailure) {
    for waiter in waiters {
        let _ = waiter.send(Err(missed.clone()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longer_the_log_is_past_half_of_its_bound_the_longer_each_entry_waits() {
        assert_eq!(rest(0, 1 << 30), Duration::ZERO);
        assert_eq!(rest(1 << 29, 1 << 30), Duration::ZERO);
        assert_eq!(rest(3 << 28, 1 << 30), MAX_THROTTLE_DELAY / 2);
        assert_eq!(rest(1 << 30, 1 << 30), MAX_THROTTLE_DELAY);
        assert_eq!(rest(u64::MAX, 1 << 30), MAX_THROTTLE_DELAY, "the delay is capped");
        assert_eq!(rest(5, 0), MAX_THROTTLE_DELAY);
    }
}
