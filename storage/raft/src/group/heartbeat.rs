//! Sends the heartbeats of all groups from one timer, and pauses the election timers of followers that hear from their
//! leaders. A timer for each replica would dominate an idle process's CPU use. The pause counts this timer's intervals,
//! so a process that was itself suspended starts no election.
//!
//! **Quiescence.** A group whose members all run in this process needs no messages to detect failures. Once all members
//! have applied the leader's whole log and the group has been idle for a while, the leader stops sending heartbeats,
//! and this module tells the followers directly that the leader is alive. That affects only when they start an
//! election. No read or write relies on it: a lease requires its own ReadIndex round.

use std::sync::atomic::{AtomicU8, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_storage_base::supervisor::tasks;
use cairn_storage_base::timer;
use cairn_storage_base::types::{GroupId, ReplicaId};
use openraft::ServerState;
use openraft::raft::AppendEntriesRequest;
use tokio::sync::mpsc;

use super::replica::Replica;
use super::replicas::{LocalReplicas, ReplicaRegistry};
use crate::consensus::Vote;
use crate::replica_tasks::ReplicaTasks;
use crate::settings::RaftSettings;
use crate::state_machine::Raft;

/// The number of heartbeat intervals for which a follower's election timer stays off after it hears from its leader.
/// It resumes at the next interval, before an election is due.
const ELECTION_PAUSE_INTERVALS: u8 = 2;
/// The same for a follower of a quiescent group. Its election is overdue as soon as the timer resumes, so this value
/// approximates one election timeout.
const QUIESCENT_ELECTION_PAUSE_INTERVALS: u8 = 7;
/// The number of idle intervals after which a Raft group becomes quiescent and stops its heartbeats. It exceeds the
/// election timeout, because a leader that hangs on a request changes no log and must still be detected.
const IDLE_INTERVALS_TO_QUIESCE: u8 = 25;

/// How long a follower may take to apply the committed entries and still count as caught up. Under load it is always a
/// little behind.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// One replica's heartbeat state. Dropping it ends the task that sends the replica's heartbeats.
pub(crate) struct HeartbeatState {
    /// Triggers heartbeats in a separate task, so that a hung replica does not delay the others.
    trigger: mpsc::Sender<()>,
    /// The number of heartbeat intervals for which this follower's election timer still stays off.
    election_pause: AtomicU8,
    /// Consecutive intervals, up to [`IDLE_INTERVALS_TO_QUIESCE`], in which this replica led an idle group.
    idle_intervals: AtomicU8,
}

impl HeartbeatState {
    pub(crate) fn start(raft: Raft, owner: &ReplicaTasks) -> Self {
        let (trigger, mut due) = mpsc::channel(1);
        let send = async move { while due.recv().await.is_some() && raft.trigger().heartbeat().await.is_ok() {} };
        owner.spawn(tasks::RAFT_HEARTBEATS, Box::pin(send));
        Self { trigger, election_pause: 0.into(), idle_intervals: 0.into() }
    }

    /// Records that the replica accepted an append from its leader.
    pub(crate) fn record_leader_contact(&self) {
        self.election_pause.store(ELECTION_PAUSE_INTERVALS, Relaxed);
    }

    /// Resets this leader's idle count after a request. Returns whether the group was quiescent (sending no
    /// heartbeats).
    pub(crate) fn reset_idle_count(&self) -> bool {
        self.idle_intervals.swap(0, Relaxed) == IDLE_INTERVALS_TO_QUIESCE
    }

    /// Counts an idle heartbeat interval. Returns whether the group is now quiescent (sends no heartbeats).
    fn count_idle_and_check_quiescent(&self) -> bool {
        self.idle_intervals
            .fetch_update(Relaxed, Relaxed, |count| (count < IDLE_INTERVALS_TO_QUIESCE).then(|| count + 1))
            .is_err()
    }
}

impl Replica {
    /// Confirms leadership with a majority if the group was quiescent. Call it before a proposal, because openraft
    /// rejects entries unless a majority has responded recently.
    pub(crate) async fn wake_from_quiescence(&self) {
        if self.heartbeat.reset_idle_count() {
            // If the round fails, the proposal fails too and reports the cause.
            let _ = self.read_rounds.confirm_read_index().await;
        }
    }
}

impl LocalReplicas {
    /// Tells the local replicas that `leader` has won `term`, as its first heartbeat would if it could reach them. A
    /// leader that is transferring its leadership sends nothing, so it has no other way to learn of its successor.
    pub async fn relay_election(&self, group: GroupId, term: u64, leader: ReplicaId) {
        for replica in self.registry.group_replicas(group).iter() {
            if replica.id != leader && replica.with_metrics(|metrics| metrics.current_term) < term {
                let vote = Vote::new_committed(term, leader);
                let heartbeat =
                    AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
                // This fails only if the replica has stopped, which `upkeep` reports.
                let _ = replica.handle_append(heartbeat).await;
            }
        }
    }

    /// Whether a replica runs here and has applied everything that its leader's heartbeats report as committed.
    pub async fn wait_briefly_for_catch_up(&self, group: GroupId, replica: ReplicaId) -> bool {
        let Some(replica) = self.registry.find_replica(group, replica) else { return false };
        // After a restart there is no `cluster_committed` until a leader reports it. A new leader knows the true commit
        // index only once it has committed an entry of its own term.
        let target = replica.with_metrics(|metrics| {
            let committed = metrics.cluster_committed.as_ref()?;
            (committed.committed_leader_id().term == metrics.current_term).then(|| committed.index())
        });
        let Some(target) = target else { return false };
        matches!(tokio::time::timeout(CATCH_UP_TIMEOUT, replica.wait_until_applied(target)).await, Ok(Ok(())))
    }
}

/// Drives the heartbeats of all groups until the replica set is dropped. Never waits for a replica. While all groups
/// are quiescent, it runs only when `upkeep` wakes the process anyway.
pub(crate) async fn run(registry: Weak<ReplicaRegistry>) {
    while let Some(registry) = registry.upgrade() {
        let replicas = registry.all_replicas();
        let quiescent_count: usize = replicas.iter().map(|replica| tick_replica(replica, &registry)).sum();
        let all_quiescent = quiescent_count > 0 && quiescent_count == replicas.len();
        let RaftSettings { heartbeat_ms, election_min_ms, upkeep_every, .. } = registry.settings;
        // Even the slow interval is short enough to keep a leader confirmed if it wakes between two runs.
        let slow_interval = upkeep_every.min(Duration::from_millis(election_min_ms));
        let interval =
            Duration::from_millis(heartbeat_ms).max(if all_quiescent { slow_interval } else { Duration::ZERO });
        drop((registry, replicas));
        tokio::time::sleep(timer::until_next_tick(interval)).await;
    }
}

/// Does one heartbeat interval's work for a replica: sends a leader's heartbeat, and turns its election timer on or off.
/// Returns the number of members if the replica leads a quiescent group, otherwise 0.
fn tick_replica(replica: &Replica, registry: &ReplicaRegistry) -> usize {
    // Unlike `Replica::term_if_leader`, also true of a leader that is still committing its own removal.
    let (is_leader, leader) =
        replica.with_metrics(|metrics| (metrics.state == ServerState::Leader, metrics.current_leader));
    let heartbeat = &replica.heartbeat;
    let is_paused = heartbeat.election_pause.fetch_update(Relaxed, Relaxed, |count| count.checked_sub(1)).is_ok();
    let is_following = is_paused && leader.is_some_and(|leader| leader != replica.id);
    let switches = replica.raft.runtime_config();
    // Setting a switch wakes the replica, even if nothing changes.
    if switches.is_elect_enabled() == is_following {
        switches.elect(!is_following);
    }
    match is_leader.then(|| idle_local_members(replica, &registry.group_replicas(replica.group))).flatten() {
        Some(members) if heartbeat.count_idle_and_check_quiescent() => {
            members
                .iter()
                .for_each(|member| member.heartbeat.election_pause.store(QUIESCENT_ELECTION_PAUSE_INTERVALS, Relaxed));
            return members.len();
        }
        Some(_) => {}
        None => heartbeat.idle_intervals.store(0, Relaxed),
    }
    if is_leader {
        // If the channel is full, a heartbeat is already pending.
        let _ = heartbeat.trigger.try_send(());
    }
    0
}

/// Returns the members of the leader's group, if each runs in this process, has the leader's vote and has applied the
/// leader's whole log. `local_replicas` lists the group's local replicas.
fn idle_local_members(leader: &Replica, local_replicas: &[Arc<Replica>]) -> Option<Vec<Arc<Replica>>> {
    let vote = leader.log.state_for_reads().elected_vote(leader.id)?;
    let next = leader.with_metrics(|metrics| metrics.last_log_index)? + 1;
    let is_up_to_date = |member: &&Arc<Replica>| {
        !member.is_stopped() && member.log.vote() == Some(vote) && *member.next_apply_index.borrow() == next
    };
    let member = |id| local_replicas.iter().find(|replica| replica.id == id).filter(is_up_to_date).cloned();
    leader.membership().nodes().map(|(id, _)| member(*id)).collect()
}

#[cfg(test)]
#[path = "heartbeat_test.rs"]
mod tests;
