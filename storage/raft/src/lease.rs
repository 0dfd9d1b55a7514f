//! Read leases, which let a leader serve reads without a ReadIndex round, and a gateway serve them without the leader.
//! [`LeaseLedger`] makes the decisions from the times passed to it; [`ReadLeases`] reads the clocks and waits. Leases are never
//! persisted or revoked.
//!
//! **Assumptions.** No monotonic clock runs more than [`MAX_CLOCK_DRIFT`] times as fast as a lease holder's time, which is
//! the faster of its two clocks ([`DualClockInstant`]). A process may pause at any point, so a lease counts from before it was
//! requested and is checked after the read has arrived. Leases are unsafe on a machine where both clocks stop and later
//! resume from the same value, or where the monotonic clock jumps ahead.
//!
//! **The leader lease** (Raft dissertation, 6.4.1) starts before a ReadIndex round is sent, and is used for
//! `LEADER_LEASE / MAX_CLOCK_DRIFT`. Consider the next leader to be elected. As with ReadIndex itself, one of its
//! voters confirmed that round. That voter did not vote while the lease was in use:
//!
//! 1. After an append, a follower rejects votes for `election_max_ms`, and waits even longer before it campaigns.
//!    It excepts only that same leader, which surrenders before it campaigns again (case 3).
//!    `LocalReplicas::new` rejects election timeouts below [`LEADER_LEASE`], so nodes may use different timeouts. Cairn
//!    triggers an election only in case 7, and with a pre-vote, which honors that guarantee.
//! 2. A follower that restarts renews that guarantee. A leader that restarts has lost its leader lease, but waits for
//!    its key leases before it saves a vote for another candidate; no vote counts until it is saved.
//! 3. The leader is part of its own majority, and openraft lets it adopt any higher vote that it sees in a reply. So it
//!    *surrenders* before it saves a vote: it ends its lease, invalidates the round in progress, and waits for key
//!    leases to expire.
//! 4. A leadership transfer releases followers from their guarantee. The leader surrenders before it sends that message
//!    (`network`), and openraft starts no further round for it. A late candidate from an earlier transfer releases no
//!    follower of a later leader (`message`).
//! 5. A sole voter elects itself immediately. So the leader surrenders before a membership enters its log, and takes no
//!    lease under a membership that is joint or excludes it (`read`). After a sole voter restarts, only its own key
//!    leases can remain; writes and membership changes wait for those.
//! 6. `cairn recover` waits a full lease before it creates a sole voter.
//! 7. If all members of a group have restarted in one process, the replica that held the leader lease is among them and
//!    has forgotten it. The followers are released from their guarantee (`restart`). Only key leases can remain, and
//!    every member waits for those as in case 5.
//!
//! **A key lease** lets a gateway reuse a response about one object key. It never outlasts the leader lease, so no
//! other leader commits while it is valid. This leader does not invalidate the response either. A command is registered
//! under its [`CacheScope`]s from before it is proposed until it is applied or leadership is lost, even if its sender stops
//! waiting. If it was registered before the lease request, then either no lease is granted, or the command is already
//! applied and the response, which is read after the grant, reflects it. If it is registered later, it waits until
//! `MAX_CLOCK_DRIFT` times the lease duration has passed since the grant.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_storage_api::meta::{CacheScope, Command};
use cairn_storage_base::lease::{DualClockInstant, KEY_LEASE_DURATION};
use cairn_storage_base::types::BucketId;
use parking_lot::Mutex;

/// How long after responding to a leader a voter refuses to vote for another. Every process relies on all others to
/// honor it, so it is not configurable and no release may shorten it. This crate's tests use a shorter lease.
pub const LEADER_LEASE: Duration = Duration::from_millis(if cfg!(test) { 300 } else { 600 });

/// The maximum factor by which the rates of two clocks may differ.
pub(crate) const MAX_CLOCK_DRIFT: u32 = 2;

/// After a write, a previously leased scope (a bucket or an object key) gets no lease for this long, so that a frequent
/// writer waits only once.
const WRITE_COOLDOWN: Duration = Duration::from_secs(2);

/// The maximum number of scopes (buckets and object keys) tracked per Raft group. Beyond it, no new scope is leased.
const MAX_SCOPES: usize = 16_384;

/// The start of a ReadIndex round, from which a leader lease counts if a majority confirms the round.
#[derive(Clone, Copy)]
pub(crate) struct ReadRoundStart {
    started_at: DualClockInstant,
    surrenders: u64,
}

#[derive(Default)]
struct ScopeState {
    /// The number of pending commands that may change this scope (a bucket or an object key).
    writers: usize,
    /// The time by which this scope's leases have expired at every gateway.
    leased_until: Option<Instant>,
    written_at: Option<Instant>,
}

/// The leases that one replica holds and has granted. A method that returns an `Instant` requires the caller to wait
/// until then.
#[derive(Default)]
struct LeaseLedger {
    /// A time by which the replica's previous run had stopped, and so had granted its last object key lease.
    stopped_by: Option<Instant>,
    /// When the last ReadIndex round that a majority confirmed began.
    confirmed_at: Option<DualClockInstant>,
    is_renewing: bool,
    surrenders: u64,
    /// The state of each leased or written scope, by its hash. A collision only causes an unnecessary wait.
    scopes: HashMap<u64, ScopeState>,
    /// The time by which the leases of all scopes have expired.
    leased_until: Option<Instant>,
    pruned_at: Option<Instant>,
}

fn is_within_write_cooldown(time: Option<Instant>, now: Instant) -> bool {
    time.is_some_and(|time| now < time + WRITE_COOLDOWN)
}

impl LeaseLedger {
    fn capture_round_start(&self, now: DualClockInstant) -> ReadRoundStart {
        ReadRoundStart { started_at: now, surrenders: self.surrenders }
    }

    fn renew_lease_from_round(&mut self, round: ReadRoundStart) {
        if round.surrenders == self.surrenders {
            (self.confirmed_at, self.is_renewing) = (Some(round.started_at), false);
        }
    }

    /// Returns the remaining time of the leader lease.
    fn leader_lease_remaining(&self, now: DualClockInstant) -> Option<Duration> {
        (LEADER_LEASE / MAX_CLOCK_DRIFT)
            .checked_sub(now.duration_since(self.confirmed_at?))
            .filter(|remaining| !remaining.is_zero())
    }

    fn relinquish(&mut self) -> Option<Instant> {
        self.confirmed_at = None;
        self.surrenders += 1;
        self.leased_until
    }

    fn relinquish_for_vote(&mut self, elects_successor: bool) -> Option<Instant> {
        self.relinquish().max(self.inherited_leases_expiry().filter(|_| elects_successor))
    }

    /// Returns the time by which object key leases granted before the restart have expired.
    fn inherited_leases_expiry(&self) -> Option<Instant> {
        self.stopped_by.map(|at| at + KEY_LEASE_DURATION * MAX_CLOCK_DRIFT)
    }

    fn grant_key_lease(&mut self, scopes: [u64; 2], now: DualClockInstant) -> Option<Duration> {
        let lease = self.leader_lease_remaining(now)?.min(KEY_LEASE_DURATION);
        let now = now.monotonic;
        let is_written = |scope: &ScopeState| scope.writers > 0 || is_within_write_cooldown(scope.written_at, now);
        if !is_within_write_cooldown(self.pruned_at, now) {
            self.scopes.retain(|_, scope| is_written(scope) || is_within_write_cooldown(scope.leased_until, now));
            self.pruned_at = Some(now);
        }
        let is_full = self.scopes.len() >= MAX_SCOPES;
        if scopes.iter().any(|scope| self.scopes.get(scope).map_or(is_full, is_written)) {
            return None;
        }
        let until = Some(now + lease * MAX_CLOCK_DRIFT);
        for scope in scopes {
            let scope = self.scopes.entry(scope).or_default();
            scope.leased_until = scope.leased_until.max(until);
        }
        self.leased_until = self.leased_until.max(until);
        Some(lease)
    }

    fn begin_write(&mut self, scopes: &[u64]) -> Option<Instant> {
        let mut until = self.inherited_leases_expiry().filter(|_| !scopes.is_empty());
        for scope in scopes {
            let scope = self.scopes.entry(*scope).or_default();
            scope.writers += 1;
            until = until.max(scope.leased_until);
        }
        until
    }

    fn end_write(&mut self, scopes: &[u64], now: Instant) {
        for scope in scopes {
            let Entry::Occupied(mut entry) = self.scopes.entry(*scope) else { continue };
            let scope = entry.get_mut();
            (scope.writers, scope.written_at) = (scope.writers - 1, Some(now));
            if scope.writers == 0 && scope.leased_until.is_none() {
                entry.remove();
            }
        }
    }
}

/// The leases of one replica.
#[derive(Default)]
pub(crate) struct ReadLeases {
    ledger: Mutex<LeaseLedger>,
    hasher: RandomState,
}

/// Marks a command as pending. No lease is granted on the buckets and object keys that it may change until this is
/// dropped.
pub(crate) struct PendingWriteGuard {
    leases: Arc<ReadLeases>,
    scopes: Vec<u64>,
}

impl Drop for PendingWriteGuard {
    fn drop(&mut self) {
        self.leases.ledger.lock().end_write(&self.scopes, Instant::now());
    }
}

/// Sleeps until `until`. Returns whether it had to wait.
async fn sleep_if_future(until: Option<Instant>) -> bool {
    let Some(until) = until.filter(|until| *until > Instant::now()) else { return false };
    tokio::time::sleep_until(until.into()).await;
    true
}

impl ReadLeases {
    /// Records that the replica has just restarted, and has not run since `stopped_by`. Writes then wait until any
    /// lease that it granted before the restart has expired.
    pub(crate) fn record_restart(&self, stopped_by: Instant) {
        self.ledger.lock().stopped_by = Some(stopped_by);
    }

    /// Records that these replicas are all the members of a group, and that all have restarted. Their writes wait for
    /// the key leases of whichever member stopped last.
    pub(crate) fn record_group_restart(members: &[&Self]) {
        let stopped_by = members.iter().filter_map(|member| member.ledger.lock().stopped_by).max();
        for member in members {
            member.ledger.lock().stopped_by = stopped_by;
        }
    }

    pub(crate) fn capture_round_start(&self) -> ReadRoundStart {
        self.ledger.lock().capture_round_start(DualClockInstant::now())
    }

    /// Starts or renews the leader lease from the start of `round`, which a majority has confirmed. Does nothing if the
    /// replica gave up its lease during the round.
    pub(crate) fn renew_lease_from_round(&self, round: ReadRoundStart) {
        self.ledger.lock().renew_lease_from_round(round);
    }

    /// Returns whether the leader lease is valid. Calls `renew` once when more than half of it has elapsed.
    pub(crate) fn check_lease_and_renew_if_due(&self, renew: impl FnOnce()) -> bool {
        let mut ledger = self.ledger.lock();
        let Some(remaining) = ledger.leader_lease_remaining(DualClockInstant::now()) else { return false };
        if remaining < LEADER_LEASE / MAX_CLOCK_DRIFT / 2 && !std::mem::replace(&mut ledger.is_renewing, true) {
            renew();
        }
        true
    }

    /// Ends the leader lease, and waits until all object key leases granted to gateways have expired.
    pub(crate) async fn relinquish_and_await_expiry(&self) {
        let until = {
            let mut ledger = self.ledger.lock();
            ledger.relinquish().max(ledger.inherited_leases_expiry())
        };
        sleep_if_future(until).await;
    }

    /// Ends the leader lease, then waits until saving a new vote cannot violate any lease. `elects_successor` means
    /// that the replica's vote passes from itself to another candidate.
    pub(crate) async fn relinquish_and_wait_to_vote(&self, elects_successor: bool) {
        let until = self.ledger.lock().relinquish_for_vote(elects_successor);
        sleep_if_future(until).await;
    }

    /// Grants a gateway a lease on a response about the object key, and returns its duration. Returns `None` if no
    /// lease can be granted now. The response must be read after this call, so that it reflects every write that the
    /// lease does not delay.
    pub(crate) fn grant_key_lease(&self, bucket: BucketId, key: &str) -> Option<Duration> {
        let scopes =
            [CacheScope::Bucket(bucket), CacheScope::Key(bucket, key)].map(|scope| self.hasher.hash_one(scope));
        self.ledger.lock().grant_key_lease(scopes, DualClockInstant::now())
    }

    /// Registers a command as pending, and waits until no gateway holds a lease on a response that the command may
    /// change.
    pub(crate) async fn register_write_and_await_leases(self: &Arc<Self>, command: &Command) -> PendingWriteGuard {
        let scopes: Vec<_> = command.affected_scopes().into_iter().map(|scope| self.hasher.hash_one(scope)).collect();
        let until = self.ledger.lock().begin_write(&scopes);
        let guard = PendingWriteGuard { leases: self.clone(), scopes };
        if sleep_if_future(until).await {
            metrics::counter!("cairn_raft_lease_waits_total").increment(1);
        }
        guard
    }
}

#[cfg(test)]
#[path = "lease_test.rs"]
mod tests;
